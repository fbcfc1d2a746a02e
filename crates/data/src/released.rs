//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.

use crate::persistence::pace::Pace;

pub use crate::persistence::rdb::released::vectors_entry;

#[doc(hidden)]
impl Pace {
    pub fn may_go_on(&self) -> bool {
        self.may_continue()
    }
}
