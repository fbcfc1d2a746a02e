//! Publish and subscribe: messages to the subscribers of a channel, a pattern or a shard channel.

use crate::base::CommitEpoch;
use crate::base::glob::{self, Case};
use crate::cluster::wire;
use crate::pubsub::{Kind, Pubsub};
use crate::resp::CommandError;
use crate::sentinel::{HELLO_CHANNEL, SYNC_REPLICATION_PREFIX};
use crate::service::memory::check_client_state;
use crate::spec::*;
use crate::state::client::messages;
use crate::state::proxy::{handlers, is_relayed};
use crate::state::{ClientFlags, ClientId, Clients, Command, CommandResult, Handler, Outcome, ServerContext};

use super::help;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] =
    &[PSUBSCRIBE, PUBLISH, PUBSUB, PUNSUBSCRIBE, SPUBLISH, SSUBSCRIBE, SUBSCRIBE, SUNSUBSCRIBE, UNSUBSCRIBE];

const PSUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "psubscribe",
        arity: Arity::AtLeast(2),
        since: "2.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of patterns given",
        summary: "Subscribes to all channels whose names match patterns.",
        flags: Flags::DENYOOM.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        arguments: &[pattern("pattern").multiple()],
        ..INFO
    },
    handler: Handler::Server(psubscribe),
};
fn psubscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    subscribe_to(cx, Kind::Pattern, b"psubscribe")
}

pub(super) const PUBLISH: Command = Command {
    info: CommandInfo {
        name: "publish",
        arity: Arity::Exactly(3),
        since: "2.0.0",
        group: Group::Pubsub,
        complexity: "O(N+M), N the number of receivers, M the number of patterns with subscribers",
        summary: "Sends a message to the subscribers of a channel.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::MAY_REPLICATE,
        arguments: &[string("channel"), string("message")],
        ..INFO
    },
    handler: Handler::Server(publish),
};
fn publish(cx: &mut ServerContext<'_>) -> CommandResult {
    publish_to(cx, Kind::Channel)
}

const PUBSUB: Command = Command {
    info: CommandInfo {
        name: "pubsub",
        arity: Arity::AtLeast(2),
        since: "2.8.0",
        group: Group::Pubsub,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that inspect channels and subscriptions.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[
        PUBSUB_CHANNELS,
        PUBSUB_HELP,
        PUBSUB_NUMPAT,
        PUBSUB_NUMSUB,
        PUBSUB_SHARDCHANNELS,
        PUBSUB_SHARDNUMSUB,
    ]),
};

const PUBSUB_CHANNELS: Command = Command {
    info: CommandInfo {
        name: "channels",
        arity: Arity::AtLeast(2),
        since: "2.8.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of channels with subscribers",
        summary: "Lists the channels that have subscribers.",
        flags: Flags::LOADING.or(Flags::PUBSUB).or(Flags::STALE),
        arguments: &[pattern("pattern").optional()],
        ..INFO
    },
    handler: Handler::Server(pubsub_channels),
};
fn pubsub_channels(cx: &mut ServerContext<'_>) -> CommandResult {
    list(cx, Kind::Channel)
}

const PUBSUB_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::Pubsub,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(pubsub_help),
};
fn pubsub_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "PUBSUB",
        &[
            (
                "CHANNELS [<pattern>]",
                &["Lists the channels that have subscribers and match the pattern (default: all)."],
            ),
            ("NUMPAT", &["Counts the patterns that have subscribers."]),
            ("NUMSUB [<channel> ...]", &["Counts the subscribers of each channel, excluding pattern subscriptions."]),
            (
                "SHARDCHANNELS [<pattern>]",
                &["Lists the shard channels that have subscribers and match the pattern (default: all)."],
            ),
            ("SHARDNUMSUB [<shardchannel> ...]", &["Counts the subscribers of each shard channel."]),
        ],
    );
    Ok(Outcome::Done)
}

const PUBSUB_NUMPAT: Command = Command {
    info: CommandInfo {
        name: "numpat",
        arity: Arity::Exactly(2),
        since: "2.8.0",
        group: Group::Pubsub,
        complexity: "O(1)",
        summary: "Counts the patterns that have subscribers.",
        flags: Flags::LOADING.or(Flags::PUBSUB).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(pubsub_numpat),
};
fn pubsub_numpat(cx: &mut ServerContext<'_>) -> CommandResult {
    // The proxy counts the distinct patterns of all nodes.
    if is_for_proxy(cx) {
        return list(cx, Kind::Pattern);
    }
    cx.reply.int(cx.server.pubsub.names(Kind::Pattern).len() as i64);
    Ok(Outcome::Done)
}

const PUBSUB_NUMSUB: Command = Command {
    info: CommandInfo {
        name: "numsub",
        arity: Arity::AtLeast(2),
        since: "2.8.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of channels given",
        summary: "Counts the subscribers of each given channel.",
        flags: Flags::LOADING.or(Flags::PUBSUB).or(Flags::STALE),
        arguments: &[string("channel").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(pubsub_numsub),
};
fn pubsub_numsub(cx: &mut ServerContext<'_>) -> CommandResult {
    count(cx, Kind::Channel)
}

const PUBSUB_SHARDCHANNELS: Command = Command {
    info: CommandInfo {
        name: "shardchannels",
        arity: Arity::AtLeast(2),
        since: "7.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of shard channels with subscribers",
        summary: "Lists the shard channels that have subscribers.",
        flags: Flags::LOADING.or(Flags::PUBSUB).or(Flags::STALE),
        arguments: &[pattern("pattern").optional()],
        ..INFO
    },
    handler: Handler::Server(pubsub_shardchannels),
};
fn pubsub_shardchannels(cx: &mut ServerContext<'_>) -> CommandResult {
    list(cx, Kind::Shard)
}

const PUBSUB_SHARDNUMSUB: Command = Command {
    info: CommandInfo {
        name: "shardnumsub",
        arity: Arity::AtLeast(2),
        since: "7.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of shard channels given",
        summary: "Counts the subscribers of each given shard channel.",
        flags: Flags::LOADING.or(Flags::PUBSUB).or(Flags::STALE),
        arguments: &[string("shardchannel").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(pubsub_shardnumsub),
};
fn pubsub_shardnumsub(cx: &mut ServerContext<'_>) -> CommandResult {
    count(cx, Kind::Shard)
}

const PUNSUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "punsubscribe",
        arity: Arity::AtLeast(1),
        since: "2.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of patterns unsubscribed",
        summary: "Unsubscribes from the given patterns, or from all patterns.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        arguments: &[pattern("pattern").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(punsubscribe),
};
fn punsubscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    unsubscribe_from(cx, Kind::Pattern, b"punsubscribe")
}

const SPUBLISH: Command = Command {
    info: CommandInfo {
        name: "spublish",
        arity: Arity::Exactly(3),
        since: "7.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of receivers",
        summary: "Sends a message to the subscribers of a shard channel.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::MAY_REPLICATE,
        keys: &[KeySpec::first(KeyFlags::NOT_KEY)],
        arguments: &[string("shardchannel"), string("message")],
        ..INFO
    },
    handler: Handler::Server(spublish),
};
fn spublish(cx: &mut ServerContext<'_>) -> CommandResult {
    publish_to(cx, Kind::Shard)
}

const SSUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "ssubscribe",
        arity: Arity::AtLeast(2),
        since: "7.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of shard channels given",
        summary: "Subscribes the connection to shard channels.",
        flags: Flags::DENYOOM.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::NOT_KEY)],
        arguments: &[string("shardchannel").multiple()],
        ..INFO
    },
    handler: Handler::Server(ssubscribe),
};
fn ssubscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    subscribe_to(cx, Kind::Shard, b"ssubscribe")
}

const SUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "subscribe",
        arity: Arity::AtLeast(2),
        since: "2.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of channels given",
        summary: "Subscribes the connection to channels.",
        flags: Flags::DENYOOM.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        arguments: &[string("channel").multiple()],
        ..INFO
    },
    handler: Handler::Server(subscribe),
};
fn subscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    subscribe_to(cx, Kind::Channel, b"subscribe")
}

const SUNSUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "sunsubscribe",
        arity: Arity::AtLeast(1),
        since: "7.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of shard channels unsubscribed",
        summary: "Unsubscribes from the given shard channels, or from all of them.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::NOT_KEY)],
        arguments: &[string("shardchannel").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(sunsubscribe),
};
fn sunsubscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    unsubscribe_from(cx, Kind::Shard, b"sunsubscribe")
}

const UNSUBSCRIBE: Command = Command {
    info: CommandInfo {
        name: "unsubscribe",
        arity: Arity::AtLeast(1),
        since: "2.0.0",
        group: Group::Pubsub,
        complexity: "O(N), N the number of channels unsubscribed",
        summary: "Unsubscribes from the given channels, or from all of them.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::PUBSUB).or(Flags::STALE),
        properties: Properties::ALLOW_SUBSCRIBED,
        arguments: &[string("channel").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(unsubscribe),
};
fn unsubscribe(cx: &mut ServerContext<'_>) -> CommandResult {
    unsubscribe_from(cx, Kind::Channel, b"unsubscribe")
}

fn publish_to(cx: &mut ServerContext<'_>, kind: Kind) -> CommandResult {
    if cx.server.cluster.is_some() && !wire::fits_packet(cx.argv[1], cx.argv[2]) {
        return Err(CommandError::err("In a cluster, a message and its channel must not exceed 1 GiB in total"));
    }
    // Drop the message: sentinels would mistake it for a synchronous replication request from this server.
    if cx.argv[1] == HELLO_CHANNEL && cx.argv[2].starts_with(SYNC_REPLICATION_PREFIX) {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    let epoch = cx
        .server
        .clients
        .index_of(cx.client)
        .map_or(CommitEpoch::NONE, |index| messages::known_to(&cx.server.clients, &cx.server.propagation, index));
    let receivers = messages::publish(cx.server, kind, cx.argv[1], cx.argv[2], epoch);
    let now = cx.now;
    let is_local = cx.server.is_voters_hello(cx.argv[1]);
    if let Some(cluster) = &mut cx.server.cluster {
        cluster.publish(now, cx.argv[1], cx.argv[2], kind == Kind::Shard);
    } else if cx.server.replication.is_active && !is_local {
        if cx.deny_blocking && !cx.server.is_replica() {
            let db = cx.db_index();
            cx.server.propagation.command_for_replicas(db, cx.argv);
        } else {
            cx.server.propagation.tell_replicas(cx.argv);
        }
    }
    cx.reply.int(receivers as i64);
    Ok(Outcome::Done)
}

fn subscribe_to(cx: &mut ServerContext<'_>, kind: Kind, label: &[u8]) -> CommandResult {
    check_client_state(cx.server, cx.client)?;
    for &name in &cx.argv[1..] {
        let id = cx.client;
        let client = cx.client();
        let subscriptions = client.subscriptions.get_or_insert_default();
        let is_new = subscriptions.insert(kind, name, &client.user);
        let total = subscriptions.count_like(kind);
        client.flags = client.flags.or(ClientFlags::PUBSUB);
        if is_new && !(client.flags.has(ClientFlags::PROXY) && is_relayed(kind, name)) {
            cx.server.pubsub.subscribe(kind, name, id.0);
        }
        confirm(cx, label, Some(name), total);
    }
    Ok(Outcome::Done)
}

fn unsubscribe_from(cx: &mut ServerContext<'_>, kind: Kind, label: &[u8]) -> CommandResult {
    let named: Vec<Vec<u8>> = if cx.argv.len() > 1 {
        cx.argv[1..].iter().map(|name| name.to_vec()).collect()
    } else {
        cx.client().subscriptions.iter_mut().flat_map(|all| all.of(kind).keys().cloned()).collect()
    };
    for name in &named {
        if let Some(index) = cx.server.clients.index_of(cx.client) {
            cx.server.proxy.unsubscribe(index, kind, name);
        }
        let total = remove_subscription(&mut cx.server.clients, &mut cx.server.pubsub, cx.client, kind, name);
        confirm(cx, label, Some(name), total);
    }
    if named.is_empty() {
        let total = cx.client().subscriptions.as_ref().map_or(0, |all| all.count_like(kind));
        confirm(cx, label, None, total);
    }
    Ok(Outcome::Done)
}

/// Removes one subscription. Returns the client's remaining subscription count for this kind.
fn remove_subscription(clients: &mut Clients, pubsub: &mut Pubsub, id: ClientId, kind: Kind, name: &[u8]) -> usize {
    pubsub.unsubscribe(kind, name, id.0);
    let Some(client) = clients.get_mut(id) else { return 0 };
    let Some(subscriptions) = &mut client.subscriptions else { return 0 };
    subscriptions.remove(kind, name);
    let left = subscriptions.count_like(kind);
    if subscriptions.is_empty() {
        client.subscriptions = None;
        client.flags = client.flags.without(ClientFlags::PUBSUB);
    }
    left
}

/// Removes all subscriptions without sending confirmations (RESET).
pub(super) fn unsubscribe_from_all(clients: &mut Clients, pubsub: &mut Pubsub, id: ClientId) {
    for kind in [Kind::Channel, Kind::Pattern, Kind::Shard] {
        let Some(client) = clients.get_mut(id) else { return };
        let names: Vec<Vec<u8>> =
            client.subscriptions.iter_mut().flat_map(|all| all.of(kind).keys().cloned()).collect();
        for name in &names {
            remove_subscription(clients, pubsub, id, kind, name);
        }
    }
}

/// Confirms a subscription change. This is a message, not a reply: CLIENT REPLY does not mute it.
fn confirm(cx: &mut ServerContext<'_>, label: &[u8], name: Option<&[u8]>, total: usize) {
    messages::send_now(cx.server, cx.client, CommitEpoch::NONE, |reply| {
        reply.push(3);
        reply.bulk(label);
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.int(total as i64);
    });
}

fn list(cx: &mut ServerContext<'_>, kind: Kind) -> CommandResult {
    if cx.argv.len() > 3 {
        return Err(crate::resp::CommandError::subcommand_syntax("PUBSUB", cx.argv[1]));
    }
    let pattern = cx.argv.get(2).copied();
    let is_wanted = |name: &[u8]| pattern.is_none_or(|pattern| glob::is_match(pattern, name, Case::Sensitive));
    let mark = cx.reply.mark();
    let mut count = 0;
    for (name, _) in cx.server.pubsub.names(kind).filter(|(name, _)| is_wanted(name)) {
        cx.reply.bulk(name);
        count += 1;
    }
    cx.reply.array_at(mark, count);
    Ok(Outcome::Done)
}

fn count(cx: &mut ServerContext<'_>, kind: Kind) -> CommandResult {
    cx.reply.array((cx.argv.len() - 2) * 2);
    for name in &cx.argv[2..] {
        cx.reply.bulk(name);
        let count = if is_for_proxy(cx) {
            handlers::subscriber_count(cx.server, kind, name)
        } else {
            cx.server.pubsub.listeners(kind, name).len()
        };
        cx.reply.int(count as i64);
    }
    Ok(Outcome::Done)
}

/// Will a proxy port merge this reply with those of the other nodes?
fn is_for_proxy(cx: &mut ServerContext<'_>) -> bool {
    !cx.deny_blocking && cx.client().flags.has(ClientFlags::PROXY_LINK)
}
