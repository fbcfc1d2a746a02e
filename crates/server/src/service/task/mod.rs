//! Commands that continue as tasks across turns: their scheduling, permissions and writes, and their calls to other
//! shards. Deliberately absent: what a task computes, and the contents of its requests. Called by `search`,
//! `timeseries`, `sweep` and `cache_purge` and, for scheduling and links, by `node`.

pub mod access;
pub(super) mod attempts;
pub(super) mod call;
mod context;
pub mod links;
pub(super) mod message;
pub(super) mod refusal;
pub mod scheduler;
pub(crate) mod shards;
pub(super) mod writes;

pub use access::Caller;
pub use context::SearchContext;
pub use shards::is_alone;

/// Evaluates to the result of a finished step. If the step is not finished, returns it from the enclosing function.
macro_rules! ready {
    ($step:expr) => {
        match $step {
            Step::Done(result) => result,
            Step::More => return Ok(Step::More),
            Step::Wait(until) => return Ok(Step::Wait(until)),
        }
    };
}
pub(super) use ready;
