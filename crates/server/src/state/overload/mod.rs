//! The state of overload control: the queueing delay, and each user's queue and limits. Deliberately absent: the
//! execution of queued requests (`event_loop::scheduler`). docs/internals/overload.md explains the design.

mod detector;
mod lanes;
mod users;

pub(crate) use detector::Detector;
pub use lanes::{Arrival, Lane};
pub use users::{Consumption, Ticket, UserIndex, Users};

#[derive(Debug, Default)]
pub struct Overload {
    pub detector: Detector,
    pub users: Users,
    /// Is new input queued by user, instead of being executed as it is read?
    pub is_scheduling: bool,
}
