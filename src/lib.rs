//! Russet, a cache server for the Redis protocol, as a library.
//!
//! The entry point is [`reactor::start::run`], which runs a server in the calling process until it shuts down:
//!
//! ```no_run
//! use russet::config::file::Role;
//!
//! fn main() -> std::process::ExitCode {
//!     let arguments = ["--port", "7000", "--maxmemory", "1gb"].map(Into::into);
//!     russet::reactor::start::run("russet", &arguments, Role::Server, "")
//! }
//! ```
//!
//! [`cli::main`] runs the whole command line instead. The manual's page `docs/applications/testing.md` shows how a
//! test starts its own server. The items that it shows keep working in later releases.
#![forbid(unsafe_code)]

pub mod cli;

/// The configuration of a server.
pub mod config {
    /// Configuration files and options.
    pub mod file {
        pub use russet_core::config::file::Role;
    }
}

/// The event loop of a server.
pub mod reactor {
    /// Starts a server.
    pub mod start {
        pub use russet_reactor::start::run;
    }
}
