//! The limits of replication's spill files.

pub use crate::base::SpillBudget;

/// The maximum number of spill files that are open at a time: those of the log, and one for a snapshot.
pub const FILES_MAX: usize = super::log::FILES_MAX + 1;
