//! The messages between a coordinating node and the shards. A request is the argument of `_FT.READ` or `_FT.WRITE`, after
//! the protocol version, and the response is a bulk string. Both are in the postcard format, so a change of these types needs a
//! new `VERSION`, unless it appends a variant: an older node then refuses only that message.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::keyspace::indexes::Origin;
use crate::resp::CommandError;
use crate::search::catalog::{Encoded, Stamp};
use crate::search::plan::{Kind, Partial};

use super::access::Caller;
pub use crate::service::sweep::{Prefix, SweepRequest, Swept};

pub const VERSION: &[u8] = b"1";

#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    Query(Query),
    /// Asks for the catalog, unless it is no newer than this one.
    Pull(Stamp),
    /// Offers a catalog. A master with slots takes it only if it is newer than its own, and others always.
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

/// When a catalog counts as newer.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// If its stamp is greater.
    Stamp,
    /// If its version is greater, and the node owns slot 0. Of concurrent changes with the same version, only the first succeeds.
    Version,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Query {
    pub kind: Kind,
    /// The coordinator's catalog, which the shard must have too.
    pub stamp: Stamp,
    pub caller: Caller,
    pub index: Vec<u8>,
    pub args: Vec<Vec<u8>>,
    /// If set, the query covers only these keys instead of the shard's slots.
    pub moved: Option<Moved>,
    /// Microseconds until the coordinator gives up.
    pub timeout_us: u64,
}

/// The keys of some slots that have left the shard which accounts for them.
#[derive(Clone, Serialize, Deserialize)]
pub struct Moved {
    /// The ID of the master that is importing them, or now owns them.
    pub target: Vec<u8>,
    pub slots: Vec<u16>,
    /// The documents that the source has answered for, in order.
    pub except: Vec<Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
pub enum Response {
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

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// The shard has another catalog than the coordinator.
    Outdated,
    /// The topology is changing, or a node is unavailable, for this reason. The command can be tried again.
    Unavailable(String),
    /// This error line is the command's reply.
    Error(String),
}

impl Request {
    /// Does it need `_FT.WRITE`?
    pub fn writes(&self) -> bool {
        matches!(self, Request::Install { .. } | Request::Purge { .. } | Request::Sweep(_))
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Failure {
        Failure::Error(error.to_string())
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> CommandError {
        match failure {
            Failure::Outdated => CommandError::coded("TRYAGAIN The index definitions are changing"),
            Failure::Unavailable(why) => CommandError::coded(format!("CLUSTERDOWN Search needs every shard: {why}")),
            Failure::Error(line) => CommandError::coded(line),
        }
    }
}

pub fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("the messages have only sequences of known length")
}

pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CommandError> {
    postcard::from_bytes(bytes).map_err(|error| CommandError::err(format!("Malformed search message: {error}")))
}
