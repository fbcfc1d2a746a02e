//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.

use crate::scripting::engine::{Engine, Step};

pub use crate::scripting::ffi::released::{inserting, lists, moving, sort};

#[doc(hidden)]
impl Engine {
    pub fn go_on(&mut self) -> Step {
        self.proceed()
    }
}
