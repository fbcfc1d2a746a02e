//! Which commands are audited, and which of their arguments are known to be harmless. All others are redacted.
//!
//! A mistyped command can have a secret in any position. Only a command that has succeeded is therefore trusted to
//! have its arguments in their places.

use super::record::{Record, text};
use crate::acl::catalog::category;
use crate::config::{Directive, Shape};
use crate::state::secrets::{REDACTED, SENTINEL_OPTIONS};
use crate::state::table::CommandEntry;
use crate::state::{CommandId, Server};

/// A longer ACL selector is redacted as a whole, which bounds the length of a line.
const SELECTOR_BYTES_MAX: usize = 1024;

/// The harmless arguments of a command, which follow its name and subcommand.
#[derive(Clone, Copy)]
enum Harmless {
    /// So many at the beginning.
    First(usize),
    /// The first one, which must be among these words for the request to be audited at all.
    Action(&'static str),
    /// The names of directives, and values that are no free text.
    Settings,
    /// The first one, and the names of a sentinel's options.
    SentinelOptions,
    /// The name of a user or role, and the rules that contain no password or pattern.
    Rules,
    ExistingUsers,
}

/// A test makes every other command declare that it is not audited.
const TABLE: &[(Harmless, &str)] = &[
    // Users.
    (Harmless::Rules, "acl|setuser acl|setrole"),
    (Harmless::ExistingUsers, "acl|deluser"),
    (Harmless::First(0), "acl|delrole acl|load acl|save"),
    (Harmless::Action("reset"), "acl|log"),
    // Settings.
    (Harmless::Settings, "config|set"),
    (Harmless::First(0), "config|rewrite config|resetstat module|load module|loadex module|unload"),
    (Harmless::Action("set"), "ft.config"),
    (Harmless::SentinelOptions, "sentinel|set sentinel|config"),
    (Harmless::First(0), "sentinel|debug sentinel|flushconfig"),
    // Functions.
    (Harmless::First(0), "function|load function|restore"),
    (Harmless::First(1), "function|delete function|flush script|flush"),
    // Topology.
    (Harmless::First(usize::MAX), "replicaof slaveof failover cluster|meet cluster|forget cluster|replicate"),
    (Harmless::First(usize::MAX), "cluster|addslots cluster|addslotsrange cluster|delslots cluster|delslotsrange"),
    (Harmless::First(usize::MAX), "cluster|failover cluster|reset cluster|setslot cluster|set-config-epoch"),
    (Harmless::First(0), "cluster|bumpepoch cluster|flushslots cluster|cancelslotmigrations sentinel|reset"),
    (Harmless::First(5), "cluster|migrateslots"),
    (Harmless::Action("import cancel"), "cluster|migration"),
    (Harmless::First(usize::MAX), "sentinel|monitor sentinel|remove sentinel|failover"),
    // Flushes and purges. `_ft.write` brings a purge or a change of an index to the other shards.
    (Harmless::First(usize::MAX), "flushall flushdb swapdb cluster|flushslot trimslots"),
    (Harmless::First(0), "cache.purge ft.drop ft.dropindex ft._dropifx ft._dropindexifx"),
    (Harmless::First(0), "_ft.write _ft._dropifx _ft._dropindexifx"),
    // Copies of the data.
    (Harmless::First(0), "sync psync monitor save bgrewriteaof"),
    (Harmless::First(0), "backup|start backup|seal backup|abort backup|cleanup"),
    (Harmless::First(1), "bgsave"),
    (Harmless::First(2), "migrate"),
    (Harmless::Action("establish sync rdbchannel"), "cluster|syncslots"),
    // Interruptions of the service.
    (Harmless::First(usize::MAX), "shutdown client|pause client|unpause sentinel|simulate-failure"),
    (Harmless::First(0), "client|kill"),
    (Harmless::First(1), "debug"),
];

const PLAIN_RULES: &str = "on off nopass resetpass reset allkeys resetkeys allchannels resetchannels allcommands \
                           nocommands alldbs resetdbs clearselectors ~* &* %R~* %W~* %RW~*";

/// Whether any request of this command is audited. A subcommand's name has the form `config|set`.
pub fn is_audited(name: &str) -> bool {
    harmless(name).is_some()
}

pub(super) fn is_audited_request(entry: &CommandEntry, argv: &[&[u8]]) -> bool {
    if !entry.is_audited {
        return false;
    }
    let actions = match harmless(&entry.full_name) {
        Some(Harmless::Action(actions)) => actions,
        _ if entry.full_name == "sentinel|config" => "set",
        _ => return true,
    };
    arguments(entry, argv).first().is_some_and(|action| is_among(action, actions))
}

/// Whether the request's handler does not return.
pub(super) fn is_crash(entry: &CommandEntry, argv: &[&[u8]]) -> bool {
    let actions = "segfault panic oom assert restart crash-and-recover";
    entry.full_name == "debug" && argv.get(1).is_some_and(|action| is_among(action, actions))
}

/// Sets the arguments of a command that has yet to run: only names that the server knows.
pub(super) fn add_known_names(server: &Server, id: CommandId, argv: &[&[u8]], record: &mut Record) {
    let entry = server.commands.entry(id);
    let kind = harmless(&entry.full_name);
    let is_known = |index: usize, word: &[u8]| match kind {
        Some(Harmless::Action(_)) => index == 0,
        Some(Harmless::Settings) => index.is_multiple_of(2) && Directive::find(word).is_some(),
        Some(Harmless::Rules) => index == 0 && is_user(server, word),
        Some(Harmless::ExistingUsers) => is_user(server, word),
        _ => false,
    };
    let words = arguments(entry, argv).iter().enumerate();
    record.set_arguments(words.map(|(index, word)| shown_if(is_known(index, word), word)));
}

/// Sets the arguments of a command that has succeeded.
pub(super) fn add_validated_arguments(server: &Server, id: CommandId, argv: &[&[u8]], record: &mut Record) {
    let entry = server.commands.entry(id);
    let words = arguments(entry, argv);
    let show: &dyn Fn(usize, &[u8]) -> String = match harmless(&entry.full_name) {
        Some(Harmless::First(count)) => &move |index, word| shown_if(index < count, word),
        Some(Harmless::Settings) => {
            &|index, word| shown_if(index.is_multiple_of(2) || has_plain_value(words[index - 1]), word)
        }
        Some(Harmless::SentinelOptions) => {
            &|index, word| shown_if(index == 0 || is_among(word, SENTINEL_OPTIONS), word)
        }
        Some(Harmless::Rules) => &|index, word| if index == 0 { user_name(word) } else { rule(server, word) },
        Some(Harmless::Action(_) | Harmless::ExistingUsers) | None => return,
    };
    record.set_arguments(words.iter().enumerate().map(|(index, word)| show(index, word)));
}

fn harmless(name: &str) -> Option<Harmless> {
    TABLE.iter().find(|(_, names)| names.split(' ').any(|known| known == name)).map(|&(harmless, _)| harmless)
}

fn arguments<'a>(entry: &CommandEntry, argv: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    argv.get(1 + usize::from(entry.parent.is_some())..).unwrap_or_default()
}

fn has_plain_value(directive: &[u8]) -> bool {
    Directive::find(directive).is_some_and(|directive| !matches!(directive.shape, Shape::Text(_) | Shape::Words(_)))
}

fn is_user(server: &Server, name: &[u8]) -> bool {
    server.acl.user(name).is_some() && is_plain_name(name)
}

/// The name of an existing user or role.
pub(super) fn user_name(name: &[u8]) -> String {
    shown_if(is_plain_name(name), name)
}

/// If ACL SETUSER lacks the name or the space after it, it creates a user whose name contains a rule.
fn is_plain_name(name: &[u8]) -> bool {
    !has_sigil(name) && !name.iter().any(|byte| b"><#".contains(byte))
}

/// Whether a word begins like a rule with a password, a hash, or a pattern of keys or channels.
fn has_sigil(word: &[u8]) -> bool {
    word.first().is_some_and(|first| b"><#!~%&(".contains(first))
}

/// An ACL rule. Of a password or pattern, only the first character remains, which shows the kind of rule.
fn rule(server: &Server, word: &[u8]) -> String {
    match word {
        _ if is_among(word, PLAIN_RULES) => text(word),
        [b'+' | b'-', b'@', name @ ..] => shown_if(is_among(name, "all") || category(name).is_some(), word),
        // An unknown name, such as `get|name`, contains a first argument.
        [b'+' | b'-', name @ ..] => shown_if(server.acl.catalog.find(name).is_some(), word),
        [b'(', rules @ .., b')'] if word.len() <= SELECTOR_BYTES_MAX && !rules.contains(&b'(') => {
            let rules: Vec<String> = rules.split(|&byte| byte == b' ').map(|word| rule(server, word)).collect();
            format!("({})", rules.join(" "))
        }
        [sigil, ..] if has_sigil(word) => format!("{}{REDACTED}", char::from(*sigil)),
        _ => shown_if(word.starts_with(b"role=") || word.starts_with(b"db="), word),
    }
}

fn is_among(word: &[u8], words: &str) -> bool {
    words.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

fn shown_if(is_harmless: bool, word: &[u8]) -> String {
    if is_harmless { text(word) } else { REDACTED.to_owned() }
}
