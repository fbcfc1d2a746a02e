//! The configuration. One table of directives generates the typed [`Config`], the redis.conf and TOML names, CONFIG
//! GET, SET and REWRITE, and the sample files. Deliberately absent: I/O (callers pass in file contents), the effects of
//! a change (the caller of [`set`](set::set) applies them), Sentinel's own directives, and ACL rules. `main` loads the
//! configuration, `commands/config` reads and changes it, and all modules read its fields.

mod bus;
mod choice;
mod databases;
mod directive;
pub mod file;
mod modules;
mod overload;
mod prefixes;
mod protected_mode;
mod repl_compression;
mod rewrite;
mod rewrite_plan;
#[cfg(test)]
mod samples;
pub mod set;
mod setting;
mod source_lines;
mod special;
pub(crate) mod table;
mod timeseries;
mod toml;
pub mod words;

use std::net::IpAddr;

pub use choice::*;
pub use databases::Databases;
pub use directive::{Directive, Flags};
pub use modules::{BUILT_IN_MODULES, BuiltInModule};
pub use overload::{Subnets, UserLimit, UserLimits};
pub use prefixes::{PREFIX_BYTES_MAX, PREFIXES_MAX, split_prefixes};
pub use protected_mode::disable_protected_mode_by_default;
pub use rewrite::{Extent, Owned, rewrite_file};
pub use rewrite_plan::{Changes, RewritePlan, SentinelSettings};
pub use setting::check::{hostname as check_hostname, human_nodename as check_human_nodename};
pub use setting::{Line, Origin, Setting, Shape, Text};
pub use source_lines::{LineSource, SourceLine, config_of, read_source_lines, readers_of_config};
pub use special::*;
pub use table::{Config, DIRECTIVES};

/// The default of `active-defrag-ignore-bytes`.
pub const DEFRAG_IGNORE_BYTES_DEFAULT: u64 = 100 << 20;

impl Config {
    /// Clamps out-of-range values to the supported range, for the directives whose values Redis also clamps silently.
    pub(crate) fn settle(&mut self) {
        self.hz = self.hz.clamp(1, 500);
        self.repl_backlog_size = self.repl_backlog_size.max(16 << 10);
    }

    /// The number of connections beyond `maxclients` that are reserved for `priority-subnets`. Zero if no subnet is
    /// configured.
    pub fn reserved_clients(&self) -> usize {
        if self.priority_subnets.is_empty() { 0 } else { self.maxclients_reserved as usize }
    }

    /// Whether `bind` names an address that other machines may reach. A host name counts, unless it is `localhost`.
    pub fn binds_beyond_loopback(&self) -> bool {
        self.bind.0.iter().any(|address| {
            let address = address.display();
            // A leading `-` marks an address as optional.
            let host = address.strip_prefix('-').unwrap_or(&address);
            host != "localhost" && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        })
    }

    /// Asserts that every field holds a value that its directive accepts.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        assert!((1..=500).contains(&self.hz));
        assert!(self.bind.0.len() <= Addresses::COUNT_MAX);
        assert!(self.save.0.iter().all(|point| point.seconds >= 1 && point.changes >= 0));
        for directive in DIRECTIVES {
            let number = match directive.shape {
                Shape::Int { min, max } | Shape::Memory { min, max } => Some((min, max)),
                _ => None,
            };
            if let Some((min, max)) = number {
                let shown = directive.show(self);
                let value = crate::base::number::parse_i64(&shown).unwrap_or(i64::MIN);
                assert!((min..=max).contains(&value), "{}", directive.name());
            }
        }
    }
}
