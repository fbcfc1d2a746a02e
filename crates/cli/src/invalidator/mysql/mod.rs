//! The invalidator's connections to MySQL and MariaDB.
//!
//! `login` opens a `connection`. `control` is the ordinary connection to the primary, with its `queries`. `replica`
//! watches a read replica, and `log` requests and reads the binlog.

mod connection;
mod control;
mod log;
mod login;
mod queries;
mod replica;

pub(super) use control::Control;
