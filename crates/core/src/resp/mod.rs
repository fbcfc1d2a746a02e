//! The wire protocol, RESP2 and RESP3 (<https://redis.io/docs/latest/develop/reference/protocol-spec/>): requests in, replies
//! out, and the errors that clients see. Deliberately absent: sockets, clients, commands. Called by `dispatch`,
//! `commands` (replies) and `node` (requests).

pub mod client;
mod error;
pub mod output;
mod parser;
mod reply;
mod spelling;

pub use error::CommandError;
pub use output::Output;
pub use parser::{ArgAt, Parser, ProtocolError, RequestLimits, Status, parse_complete, split_args};
pub use reply::{Proto, Reply, write_command};
pub use spelling::{TEMPLATE_HMSET, TEMPLATE_RESTORE, UNLINK_MOVED};
