//! The reactor: the program's entry, the event loop over mio, sockets, signals, files and threads. It is the only layer
//! that does I/O, reads clocks and starts threads. Deliberately absent: anything about commands and keys (`node` and
//! below).

mod affinity;
mod audit_log;
mod bus_auth;
pub mod cgroup;
pub mod config_sources;
mod crash;
pub mod crypto;
mod descriptors;
pub mod disk;
mod file_calls;
mod freeing;
mod freeze;
pub mod host;
mod huge_pages;
mod jobs;
mod log_limit;
mod logging;
mod net;
mod ping_responder;
mod platform;
pub mod start;
mod supervisor;
pub mod sys;
mod threads;
mod title;
pub mod tls;

pub use tls::TlsSettings;
pub use tls::stream::TlsStream;
