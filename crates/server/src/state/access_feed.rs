//! The state of the access hints for one replica (`service::replication::access_hints`).

use crate::base::{Charge, MonoTime};
use crate::keyspace::AccessScan;

#[derive(Debug, Default)]
pub(crate) struct AccessFeed {
    pub(crate) scan: AccessScan,
    /// The memory of `scan`.
    pub(crate) charge: Option<Charge>,
    /// The client ID of the replica's acknowledgement link.
    pub(crate) link: Option<u64>,
    /// When the replica may next be asked to open that link.
    pub(crate) request_link_at: MonoTime,
    pub(crate) served_at: MonoTime,
    pub(crate) awaits_ack: bool,
}
