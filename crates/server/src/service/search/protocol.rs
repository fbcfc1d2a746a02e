//! The messages between a coordinating node and the shards. A request is the argument of `_FT.READ` or `_FT.WRITE`, after
//! the protocol version, and the response is a bulk string. Both are in the postcard format, so a change of these types needs a
//! new `VERSION`, unless it appends a variant: an older node then refuses only that message.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::keyspace::indexes::Origin;
use crate::search::catalog::{Encoded, Stamp};
use crate::search::{Kind, Partial, evaluation};

use super::access::Caller;
pub use crate::service::sweep::{Prefix, SweepRequest, Swept};
pub(crate) use crate::service::task::message::Failure;
pub use crate::service::task::message::{decode, encode};

pub(crate) const VERSION: &[u8] = b"1";
/// The version of a `Query` whose command is not named by its `Kind`, but by its `Caller`.
pub(crate) const VERSION_BY_CALLER: &[u8] = b"1.1";
/// The versions that this node accepts.
pub const VERSIONS: [&[u8]; 2] = [VERSION, VERSION_BY_CALLER];

#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    Query(Query),
    /// Asks for the node's catalog, unless that catalog's stamp is no newer than the given one.
    Pull(Stamp),
    /// Offers a catalog, which a master installs only if it is newer than its own. Under `Rule::Stamp`, a master
    /// without slots always installs it.
    Install {
        catalog: Encoded,
        rule: Rule,
        origin: Origin,
    },
    /// Deletes the documents of an index.
    Purge {
        caller: Caller,
        index: Vec<u8>,
    },
    Sweep(SweepRequest),
}

/// The rule that decides whether an offered catalog is newer than the node's own.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// The offered catalog is newer if its stamp is greater.
    Stamp,
    /// The offered catalog is newer if its version is greater and the node owns slot 0. Among concurrent changes with
    /// the same version, only the first succeeds.
    Version,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Query {
    pub(crate) kind: Kind,
    /// The stamp of the coordinator's catalog. The shard must have the same catalog.
    pub(crate) stamp: Stamp,
    pub(crate) caller: Caller,
    pub(crate) index: Vec<u8>,
    pub(crate) args: Vec<Vec<u8>>,
    /// If set, the query covers only these keys instead of the shard's slots.
    pub(crate) moved: Option<Moved>,
    /// Microseconds until the query times out at the coordinator.
    pub(crate) timeout_us: u64,
}

/// Keys of some slots that have migrated away from the shard that is responsible for those slots in this query.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Moved {
    /// The ID of the master that is importing the slots, or now owns them.
    pub(crate) target: Vec<u8>,
    pub(crate) slots: Vec<u16>,
    /// The keys of the documents that the source's result already covers, sorted.
    pub(crate) except: Vec<Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// The result for these slots, except for their keys that have moved.
    Rows {
        partial: Partial,
        slots: Vec<RangeInclusive<usize>>,
        moved: Vec<Moved>,
    },
    Catalog(Stamp, Option<Encoded>),
    /// The node has kept its own catalog, which has this stamp.
    Kept(Stamp),
    Installed,
    /// The documents of these slots are deleted.
    Purged(Vec<RangeInclusive<usize>>),
    Swept(Swept),
}

impl Request {
    /// The protocol version that a node needs for this request.
    pub(crate) fn version(&self) -> &'static [u8] {
        match self {
            Request::Query(query) if !evaluation::is_named_by_kind(query.caller.command()) => VERSION_BY_CALLER,
            _ => VERSION,
        }
    }

    /// Whether the request must be sent with `_FT.WRITE`.
    pub fn writes(&self) -> bool {
        matches!(self, Request::Install { .. } | Request::Purge { .. } | Request::Sweep(_))
    }
}
