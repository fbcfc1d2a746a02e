//! Items that exist only for programs written against earlier releases.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::vectors::VectorSet;
use super::{Encoding, EntryRef, Object, Table};

#[doc(hidden)]
#[expect(non_upper_case_globals)]
impl Encoding {
    pub const Vectors: Encoding = Encoding::Module;
}

#[doc(hidden)]
#[expect(non_snake_case)]
impl Object {
    pub fn Vectors(set: Box<VectorSet>) -> Object {
        Object::Module(set)
    }

    pub fn clone_for_cut(&self) -> Object {
        self.clone_for_snapshot()
    }
}

// These are implemented explicitly, because the compiler cannot derive them for a type that contains `dyn ModuleValue`.
impl UnwindSafe for Object {}
impl RefUnwindSafe for Object {}

#[doc(hidden)]
impl Table {
    pub fn begin_cut(&mut self) {
        self.begin_snapshot();
    }

    pub fn end_cut(&mut self) {
        self.end_snapshot();
    }

    pub fn take_segment(&mut self, cursor: u64, visit: impl FnMut(EntryRef<'_>)) -> u64 {
        self.take_segments(cursor, visit)
    }
}
