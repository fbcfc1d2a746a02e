//! The table of commands as this server runs them: names (after `rename-command`), numbers, and statistics.

use std::collections::BTreeMap;

use crate::spec::{Begin, CommandInfo, Find, KeySpec, Properties};

use super::command::Command;
use super::metrics::Histogram;
use super::proxy::Route;

/// The number of a command or subcommand in this table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandId(pub u16);

/// Counters of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandStats {
    pub calls: u64,
    pub(crate) usec: u64,
    pub(crate) rejected_calls: u64,
    pub(crate) failed_calls: u64,
    /// Durations in nanoseconds, if latency-tracking is on.
    pub histogram: Option<Box<Histogram>>,
}

/// The positions of a command's keys, if its declaration alone determines them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPlace {
    /// The command has no keys.
    Nowhere,
    /// The first argument is its only key.
    First,
    /// Any other layout of keys.
    Elsewhere,
}

impl KeyPlace {
    fn of(info: &CommandInfo) -> KeyPlace {
        const FIRST: (Begin, Find) = (Begin::Index(1), Find::Range { last: 0, step: 1, limit: 0 });
        match info.keys {
            [] => KeyPlace::Nowhere,
            [KeySpec { begin, find, .. }] if (*begin, *find) == FIRST => KeyPlace::First,
            _ => KeyPlace::Elsewhere,
        }
    }
}

/// One command of the table.
pub struct CommandEntry {
    /// The name, with the container's name in front of a subcommand's: `get`, `config|get`.
    pub full_name: String,
    /// The declaration.
    pub command: &'static Command,
    /// Where the command's keys are.
    pub(crate) key_place: KeyPlace,
    /// Where the proxy port sends the command.
    pub(crate) route: Route,
    pub(crate) is_audited: bool,
    /// The container of a subcommand.
    pub parent: Option<CommandId>,
    /// Its subcommands by name.
    pub subcommands: BTreeMap<Vec<u8>, CommandId>,
    /// Counters.
    pub stats: CommandStats,
}

impl CommandEntry {
    /// The description of the command.
    pub fn info(&self) -> &'static CommandInfo {
        &self.command.info
    }

    /// Whether COMMAND shows the command.
    pub fn is_listed(&self) -> bool {
        !self.info().has(Properties::REPLAY_ONLY)
    }

    /// Does the request have a valid number of arguments? The declared arity is Redis's, which some of Valkey's options
    /// exceed.
    #[inline]
    pub fn allows(&self, argv: &[&[u8]]) -> bool {
        self.info().arity.allows(argv.len()) || self.has_valkey_option(argv)
    }

    #[cold]
    fn has_valkey_option(&self, argv: &[&[u8]]) -> bool {
        match (self.full_name.as_str(), argv) {
            ("sismember", [_, _, _, option]) => option.eq_ignore_ascii_case(b"XX"),
            ("move", [_, _, _, option]) => option.eq_ignore_ascii_case(b"REPLACE"),
            ("exec", _) => super::exec_conditions::parse(argv).is_some(),
            _ => false,
        }
    }
}

/// All commands of a server.
pub struct CommandTable {
    entries: Vec<CommandEntry>,
    /// An open-addressing hash table keyed by the lower-case name. `u16::MAX` marks an empty slot.
    slots: Vec<u16>,
    names: Vec<(Vec<u8>, CommandId)>,
    /// The `name_key` of each name.
    keys: Vec<u64>,
    /// The commands that have another name than their original one.
    renamed: Vec<CommandId>,
    /// The commands with `Properties::REPLAY_ONLY`, which are not among the `names`.
    replay_only: Vec<CommandId>,
}

/// `name_key` is unique for names of up to this length, which therefore need no comparison of their bytes.
const SHORT_NAME_BYTES_MAX: usize = 7;

/// The length and the lower-case bytes of a name, folded into one word.
#[inline]
fn name_key(name: &[u8]) -> u64 {
    let key =
        name.iter().fold(name.len() as u64, |key, byte| key.rotate_left(8) ^ u64::from(byte.to_ascii_lowercase()));
    key | u64::from(name.len() > SHORT_NAME_BYTES_MAX) << 63
}

#[inline]
fn key_hash(key: u64) -> usize {
    (key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as usize
}

#[inline(never)]
fn is_same_name(known: &[u8], name: &[u8]) -> bool {
    known.eq_ignore_ascii_case(name)
}

impl CommandTable {
    /// Builds the table from the commands of all families.
    pub fn new(families: &[&'static [Command]]) -> CommandTable {
        CommandTable::of(families.iter().copied().flatten())
    }

    /// A table of these commands.
    pub fn of(commands: impl Iterator<Item = &'static Command>) -> CommandTable {
        CommandTable::without("", commands)
    }

    /// Builds a table of these commands, omitting the subcommand whose full name is `absent`.
    pub fn without(absent: &str, commands: impl Iterator<Item = &'static Command>) -> CommandTable {
        let mut table = CommandTable {
            entries: Vec::new(),
            slots: Vec::new(),
            names: Vec::new(),
            keys: Vec::new(),
            renamed: Vec::new(),
            replay_only: Vec::new(),
        };
        for command in commands {
            let id = table.add(command.info.name.to_owned(), command, None);
            if command.info.has(Properties::REPLAY_ONLY) {
                table.replay_only.push(id);
            } else {
                table.names.push((command.info.name.as_bytes().to_vec(), id));
            }
            for sub in command.handler.subcommands() {
                let full_name = format!("{}|{}", command.info.name, sub.info.name);
                if full_name == absent {
                    continue;
                }
                let sub_id = table.add(full_name, sub, Some(id));
                table.entries[usize::from(id.0)].subcommands.insert(sub.info.name.as_bytes().to_vec(), sub_id);
            }
        }
        table.index();
        table
    }

    fn add(&mut self, full_name: String, command: &'static Command, parent: Option<CommandId>) -> CommandId {
        let id = CommandId(self.entries.len() as u16);
        self.entries.push(CommandEntry {
            route: Route::of(&full_name, &command.info),
            is_audited: super::audit::commands::is_audited(&full_name),
            full_name,
            command,
            key_place: KeyPlace::of(&command.info),
            parent,
            subcommands: BTreeMap::new(),
            stats: CommandStats::default(),
        });
        id
    }

    fn index(&mut self) {
        let size = (self.names.len() * 4).next_power_of_two();
        self.slots = vec![u16::MAX; size];
        self.keys = self.names.iter().map(|(name, _)| name_key(name)).collect();
        for (number, &key) in self.keys.iter().enumerate() {
            let mut at = key_hash(key) % size;
            while self.slots[at] != u16::MAX {
                at = (at + 1) % size;
            }
            self.slots[at] = number as u16;
        }
    }

    /// Looks up a command by name, ignoring case.
    #[inline]
    pub fn lookup(&self, name: &[u8]) -> Option<CommandId> {
        let key = name_key(name);
        let mask = self.slots.len() - 1;
        let mut at = key_hash(key) & mask;
        loop {
            let number = self.slots[at];
            if number == u16::MAX {
                return None;
            }
            let (known, id) = &self.names[usize::from(number)];
            if self.keys[usize::from(number)] == key
                && (name.len() <= SHORT_NAME_BYTES_MAX || is_same_name(known, name))
            {
                return Some(*id);
            }
            at = (at + 1) & mask;
        }
    }

    /// Looks up a renamed command by its original name, ignoring case.
    pub(crate) fn lookup_renamed(&self, name: &[u8]) -> Option<CommandId> {
        self.renamed.iter().copied().find(|&id| name.eq_ignore_ascii_case(self.entry(id).full_name.as_bytes()))
    }

    /// Looks up a command that is unknown to clients, ignoring case.
    pub fn lookup_replay_only(&self, name: &[u8]) -> Option<CommandId> {
        self.replay_only.iter().copied().find(|&id| name.eq_ignore_ascii_case(self.entry(id).full_name.as_bytes()))
    }

    /// Looks up a subcommand of a container command, ignoring case.
    pub fn lookup_sub(&self, id: CommandId, name: &[u8]) -> Option<CommandId> {
        self.entry(id).subcommands.get(&name.to_ascii_lowercase()).copied()
    }

    /// A command by its full name, as `config|get` or `config get`.
    pub fn lookup_full(&self, name: &[u8]) -> Option<CommandId> {
        match name.iter().position(|&byte| byte == b'|') {
            None => self.lookup(name),
            Some(bar) => self.lookup_sub(self.lookup(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// The entry of a command.
    #[inline]
    pub fn entry(&self, id: CommandId) -> &CommandEntry {
        &self.entries[usize::from(id.0)]
    }

    /// Mutable access to a command's entry, for updating its counters.
    #[inline]
    pub(crate) fn entry_mut(&mut self, id: CommandId) -> &mut CommandEntry {
        &mut self.entries[usize::from(id.0)]
    }

    /// The subcommands of a container, in order of their names.
    pub fn children(&self, id: CommandId) -> Vec<CommandId> {
        self.entry(id).subcommands.values().copied().collect()
    }

    /// All commands and subcommands, in order of declaration.
    pub fn iter(&self) -> impl Iterator<Item = (CommandId, &CommandEntry)> {
        self.entries.iter().enumerate().map(|(index, entry)| (CommandId(index as u16), entry))
    }

    /// Number of commands, subcommands not counted.
    pub fn count(&self) -> usize {
        self.names.len()
    }

    /// Renames a command, or removes it if `to` is empty. False if there is no such command or the new name is taken.
    pub fn rename(&mut self, name: &[u8], to: &[u8]) -> bool {
        let Some(at) = self.names.iter().position(|(known, _)| known.eq_ignore_ascii_case(name)) else { return false };
        if !to.is_empty() && self.lookup(to).is_some() {
            return false;
        }
        let (_, id) = self.names.remove(at);
        if !to.is_empty() {
            self.names.push((to.to_ascii_lowercase(), id));
            self.renamed.push(id);
        }
        self.index();
        true
    }

    /// Removes the histograms of all commands.
    pub(crate) fn forget_histograms(&mut self) {
        for entry in &mut self.entries {
            entry.stats.histogram = None;
        }
    }

    /// Resets the counters of all commands.
    pub fn reset_stats(&mut self) {
        for entry in &mut self.entries {
            entry.stats = CommandStats::default();
        }
    }
}
