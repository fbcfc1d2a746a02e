//! The invalidator's connections to PostgreSQL.
//!
//! `login` opens a `connection`. `control` has the queries on an ordinary connection to the primary, `replica` those
//! for a read replica, and `log` reads the replication stream.

mod connection;
mod control;
mod log;
mod login;
mod replica;

pub(super) use control::Control;
