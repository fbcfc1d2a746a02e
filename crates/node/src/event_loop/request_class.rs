//! Classifies requests before their execution, for the scheduler.

use smallvec::SmallVec;

use crate::dispatch::find_command;
use crate::resp::{ArgAt, Parser, RequestLimits, Status};
use crate::spec::{Flags, Group, Properties};
use crate::state::{ClientFlags, ClientIndex, CommandId, Server, permission};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Sets up or probes a connection.
    Handshake,
    /// Reports the server's state.
    Monitoring,
    /// Has no effect other than its reply.
    Read,
    /// A read-only script command such as `EVAL_RO`. The scheduler orders these like writes.
    ReadOnlyScript,
    Admin,
    /// May change data or reach other clients.
    Write,
    BlockingPop,
    Other,
}

impl Class {
    /// Whether the request can be discarded once its client has disconnected.
    pub(super) fn is_discardable(self) -> bool {
        matches!(self, Class::Handshake | Class::Monitoring | Class::Read)
    }
}

/// The class and the length of the request at the start of `bytes`. None if it is incomplete or malformed, or has a
/// long argument.
pub(super) fn parse_first(
    server: &Server,
    parser: &mut Parser,
    index: ClientIndex,
    bytes: &[u8],
) -> Option<(Class, usize)> {
    parser.reset();
    let status = parser.parse(bytes, RequestLimits { bulk_max: bytes.len() as i64, authenticated: true }).ok()?;
    let in_buffer = |arg: &ArgAt| match *arg {
        ArgAt::Buffer { start, len } => bytes.get(start..start + len),
        ArgAt::Big(_) => None,
    };
    let (argv, consumed): (SmallVec<&[u8], 8>, _) = match &status {
        Status::Complete { consumed } => (parser.args.iter().filter_map(in_buffer).collect(), *consumed),
        Status::Inline { consumed, argv } => (argv.iter().map(Vec::as_slice).collect(), *consumed),
        Status::Nothing { consumed } => return Some((Class::Handshake, *consumed)),
        Status::Incomplete | Status::Big { .. } => return None,
    };
    // An unknown command counts as part of a handshake, because client libraries probe for optional commands. Its error
    // has no side effects.
    let Ok(id) = find_command(server, &argv) else { return Some((Class::Handshake, consumed)) };
    let class = match classify(server, id) {
        // A forbidden command must not get priority.
        Class::Monitoring | Class::Admin if !is_permitted(server, index, id, &argv) => Class::Other,
        class => class,
    };
    Some((class, consumed))
}

/// Whether the client is a sentinel. Any client can use a sentinel's connection name, so its user must also have
/// permission to fail over the server.
pub(super) fn is_sentinel(server: &Server, index: ClientIndex) -> bool {
    let Some(client) = server.clients.get_at(index).filter(|client| client.is_sentinel()) else { return false };
    let may_fail_over = |user| permission::may_act_as_sentinel(server, user);
    !client.flags.has(ClientFlags::RESTRICTED)
        || client.is_authenticated() && server.acl.user(&client.user).is_some_and(may_fail_over)
}

fn classify(server: &Server, id: CommandId) -> Class {
    let entry = server.commands.entry(id);
    let info = entry.info();
    let name = entry.full_name.as_str();
    match name {
        "exec" => Class::Write,
        _ if info.flags.has(Flags::PUBSUB) && info.has(Properties::MAY_REPLICATE) => Class::Write,
        _ if info.flags.has(Flags::BLOCKING) && matches!(info.group, Group::List | Group::SortedSet) => {
            Class::BlockingPop
        }
        _ if info.flags.has(Flags::SCRIPT_RUNNER) && info.flags.has(Flags::READONLY) => Class::ReadOnlyScript,
        _ if info.flags.has(Flags::WRITE.or(Flags::SCRIPT_RUNNER)) => Class::Write,
        // Internal commands get no admin priority, because one connection carries all the searches of another shard.
        _ if name.starts_with('_') => Class::Other,
        _ if info.flags.has(Flags::ADMIN) => Class::Admin,
        _ if info.flags.has(Flags::READONLY) => Class::Read,
        "cache.get" | "time" => Class::Read,
        _ if info.group == Group::Connection || info.has(Properties::CLUSTER_HANDSHAKE) => Class::Handshake,
        _ if info.has(Properties::SHOWS_ROLE) => Class::Monitoring,
        _ if name == "command" || name.starts_with("command|") => Class::Read,
        _ => Class::Other,
    }
}

fn is_permitted(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    server.clients.get_at(index).is_some_and(|client| client.is_authenticated())
        && permission::check(server, index, id, argv).is_ok()
}
