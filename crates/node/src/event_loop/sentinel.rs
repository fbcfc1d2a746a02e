//! Sentinel mode: the node has no data, uses the sentinel's command table, and drives the `Sentinel` state machine.

use crate::base::{LinkId, MonoTime, Now, ProgramEnd, log};
use crate::commands;
use crate::config::file::Role;
use crate::sentinel::{ScriptEnd, Sentinel, Settings};
use crate::service::sentinel::{apply_outputs, refuse_script};
use crate::state::permission;

use super::{LinkAddresses, Node};

impl Node {
    /// Turns this node into a sentinel. `lines` are its configuration lines, each without the leading `sentinel`.
    ///
    /// # Errors
    /// The index of the invalid line, and the reason.
    pub fn open_sentinel(&mut self, lines: &[Vec<Vec<u8>>]) -> Result<(), (usize, String)> {
        let server = &mut self.server;
        let settings = Settings::of(&server.config);
        let seed = server.rng.next_u64();
        for (index, line) in lines.iter().enumerate() {
            let words: Vec<_> = line.iter().map(|word| String::from_utf8_lossy(word)).collect();
            if let [option, _, path] = &words[..]
                && let Some(refusal) = refuse_script(&mut *server.host, option, path)
            {
                return Err((index, format!("{refusal}.")));
            }
        }
        let sentinel = Sentinel::restore(lines, settings, server.now, seed)?;
        log::notice(&format!("Sentinel ID is {}", sentinel.id()));
        server.sentinel = Some(Box::new(sentinel));
        server.commands = commands::table_of(Role::Sentinel);
        server.acl = crate::acl::Acl::new(permission::catalog(&server.commands));
        let password = server.config.requirepass.to_vec();
        server.acl.set_default_password(&password);
        Ok(())
    }

    /// The deadline of the sentinel's next timer.
    pub(super) fn sentinel_wakes_at(&self) -> Option<MonoTime> {
        self.server.sentinel.as_ref().map(|sentinel| sentinel.poll_timeout())
    }

    /// Reports finished scripts to the sentinel, runs its timers that are due, and executes its outputs.
    pub(super) fn run_sentinel(&mut self) {
        if self.server.sentinel.is_none() {
            return;
        }
        for (script, end) in self.server.host.ended_programs() {
            let end = match end {
                ProgramEnd::Exit(code) => ScriptEnd::Exit(code),
                ProgramEnd::Signal(signal) => ScriptEnd::Signal(signal),
            };
            self.with_sentinel(|sentinel, now| sentinel.handle_script_ended(now, script, end));
        }
        self.with_sentinel(Sentinel::handle_timeout);
    }

    pub(super) fn with_sentinel(&mut self, handle: impl FnOnce(&mut Sentinel, Now)) {
        let now = self.server.now;
        if let Some(sentinel) = &mut self.server.sentinel {
            handle(sentinel, now);
            apply_outputs(&mut self.server);
        }
    }

    pub(super) fn sentinel_link_opened(&mut self, link: LinkId, addresses: LinkAddresses) {
        self.with_sentinel(|sentinel, now| sentinel.handle_connected(now, link, addresses.peer, addresses.local));
    }
}
