//! The commands that select time series by label, as tasks on this node and on the other shards. They use the scheduler
//! and the links of `search`. Deliberately absent: the commands that name their keys.
//! Called by `commands::timeseries`.

mod gather;
mod reply;
mod report;
mod scan;

pub use gather::{LabelQuery, ShardRequest};
pub use reply::{write_labels, write_last, write_row, write_value};
pub use scan::{STEP_BUDGET, command_error, latest_of};
