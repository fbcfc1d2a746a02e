//! Items that exist only for programs written against earlier releases.

use crate::node::Node;

#[doc(hidden)]
impl Node {
    pub fn go_on(&mut self) {
        self.resume_input();
    }
}
