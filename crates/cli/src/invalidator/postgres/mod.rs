//! The invalidator's connections to PostgreSQL.
//!
//! `login` opens a `connection`, with `tls`. `control` has the queries on an ordinary connection. `source` keeps a
//! session with the primary, and `stream` reads its log and watches each `replica`.

mod connection;
mod control;
mod login;
mod replica;
mod source;
mod stream;
mod tls;

pub(super) use control::{Control, Probe};
pub(super) use login::{Login, Mode};
pub(super) use replica::Replica;
pub(super) use source::follow;
