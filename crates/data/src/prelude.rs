//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

pub use russet_core::prelude::*;

use crate::base::account::Ledger;
use crate::base::slot::Slot;
use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::aof::loader::AofSource;
use crate::persistence::load::RdbSource;
use crate::persistence::rdb::writer::RdbWriter;
use crate::persistence::workers::Workers;

russet_core::workspace_methods! {
    AofSourceMethods for AofSource {
        fn with_workers(self: Self, workers: Option<Workers>) -> Self;
    }
    KeyspaceMethods for Keyspace {
        fn delete_slot(self: &mut Self, slot: Slot, propagate: impl FnMut(DbIndex, &[u8]));
    }
    RdbSourceMethods for RdbSource {
        fn with_workers(self: Self, workers: Option<Workers>) -> Self;
    }
    RdbWriterMethods for RdbWriter {
        fn with_workers(self: Self, workers: Option<Workers>, ledger: &Ledger) -> Self;
    }
}
