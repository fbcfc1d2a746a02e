//! Where each command executes if it arrives on the proxy port.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::merge::Aggregate;
use crate::pubsub::Kind;
use crate::spec::{CommandInfo, Flags};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Executes on this node, because the command concerns the connection or reports on the node.
    Local,
    /// Executes on this node, or inside a transaction on the node that executes the rest of it.
    Anywhere,
    /// Executes on this node, after the masters have confirmed the subscriptions that are relayed to them.
    Subscribe(Kind),
    /// Executes on the master that owns its keys, which must be in one slot.
    Keys,
    /// Split by slot. The arguments form groups of `step`, each starting with a key.
    Split {
        step: u8,
        aggregate: Aggregate,
    },
    Blocking,
    CacheGet,
    Script,
    Watch,
    Exec,
    Scan,
    /// Executes on the masters that the client has written to.
    Wait,
    /// Executes on all masters that can hold keys of the selected database.
    Database(Aggregate),
    AllMasters(Aggregate),
    /// Executes on any one master, which consults the others if it needs to.
    AnyMaster,
    /// Like `AnyMaster`, but all nodes choose the same master, because that master holds a cursor.
    FirstMaster,
    /// Refused as on a standalone server. Clients detect the mode by that error.
    Cluster,
    Unsupported,
}

/// The route of every command that is not simply routed by its keys. An entry for a container command applies to all
/// its subcommands that are not listed.
const TABLE: &[(Route, &str)] = &[
    // These commands concern the connection, or have the same reply on every node.
    (Route::Local, "auth hello quit reset select multi discard role command unsubscribe punsubscribe sunsubscribe"),
    (Route::Local, "client|async-replication client|capa client|getname client|getredir client|id client|info"),
    (Route::Local, "client|no-evict client|no-touch client|reply client|setinfo client|setname client|trackinginfo"),
    (Route::Local, "acl|cat acl|dryrun acl|genpass acl|getuser acl|list acl|users acl|whoami config|get module|list"),
    (Route::Local, "acl|digest acl|getrole acl|roles config|info"),
    // These commands concern this process. Only the keyspace section of INFO covers the cluster.
    (Route::Local, "info lastsave slowlog commandlog latency acl|log client|list client|kill"),
    (Route::Local, "memory|doctor memory|malloc-stats memory|purge memory|stats"),
    (Route::Anywhere, "ping echo time publish unwatch lolwut"),
    (Route::Subscribe(Kind::Channel), "subscribe"),
    (Route::Subscribe(Kind::Pattern), "psubscribe"),
    (Route::Subscribe(Kind::Shard), "ssubscribe"),
    (Route::Split { step: 1, aggregate: Aggregate::Concatenation }, "mget"),
    (Route::Split { step: 2, aggregate: Aggregate::First }, "mset"),
    (Route::Split { step: 1, aggregate: Aggregate::Sum }, "del unlink exists touch"),
    // `blocking::Timeout` must know the position of the timeout argument of each of these commands.
    (Route::Blocking, "blmove blmovem blmpop blpop brpop brpoplpush bzmove bzmpop bzpopmax bzpopmin"),
    (Route::Blocking, "ts.read xread xreadgroup"),
    (Route::CacheGet, "cache.get"),
    (Route::Script, "eval eval_ro evalsha evalsha_ro fcall fcall_ro"),
    (Route::Watch, "watch"),
    (Route::Exec, "exec"),
    (Route::Scan, "scan bless|scan"),
    (Route::Wait, "wait waitaof"),
    (Route::Database(Aggregate::Concatenation), "keys"),
    (Route::Database(Aggregate::Sum), "dbsize"),
    (Route::Database(Aggregate::Random), "randomkey"),
    (Route::Database(Aggregate::First), "flushdb"),
    (Route::AllMasters(Aggregate::First), "flushall script|flush script|load"),
    (Route::AllMasters(Aggregate::First), "function|delete function|flush function|load function|restore"),
    (Route::AllMasters(Aggregate::Minimum), "script|exists"),
    (Route::AllMasters(Aggregate::AnySuccess), "script|kill script|show function|kill"),
    // `Merge::CacheStats` combines the replies.
    (Route::AllMasters(Aggregate::Sum), "cache.stats"),
    // Replicas have subscribers too, so these commands are sent to all nodes.
    (Route::AllMasters(Aggregate::Concatenation), "pubsub|channels pubsub|shardchannels"),
    (Route::AllMasters(Aggregate::Sum), "pubsub|numpat pubsub|numsub pubsub|shardnumsub"),
    (Route::AnyMaster, "cache.purge function|dump function|list function|stats"),
    (Route::AnyMaster, "ft.aliasadd ft.aliasdel ft.aliaslist ft.aliasupdate ft.alter ft.create ft.drop ft.dropindex"),
    (Route::AnyMaster, "ft.info ft.search ft.tagvals ft._list ft._aliasaddifnx ft._aliasdelifx ft._alterifnx"),
    (Route::AnyMaster, "ft._createifnx ft._dropifx ft._dropindexifx ft._restoreifnx"),
    (Route::AnyMaster, "ft.dictadd ft.dictdel ft.dictdump ft.explain ft.explaincli ft.hybrid ft.profile"),
    (Route::AnyMaster, "ft.spellcheck ft.syndump ft.synupdate"),
    (Route::Unsupported, "ft.config"),
    (Route::AnyMaster, "ts.mget ts.mrange ts.mrevrange ts.queryindex ts.querylabels"),
    (Route::FirstMaster, "ft.aggregate ft.cursor"),
    (Route::Cluster, "cluster clusterscan asking readonly readwrite"),
    (Route::Unsupported, "migrate restore-asking himport swapdb trimslots client|caching client|tracking script|debug"),
    (Route::Unsupported, "acl|deluser acl|load acl|save acl|setuser client|pause client|unblock client|unpause"),
    (Route::Unsupported, "backup bgrewriteaof bgsave config debug failover hotkeys module monitor pfdebug pfselftest"),
    (
        Route::Unsupported,
        "acl|delrole acl|setrole client|import-source psync replconf replicaof save shutdown slaveof sync",
    ),
];

static BY_NAME: LazyLock<BTreeMap<&str, Route>> = LazyLock::new(|| {
    TABLE.iter().flat_map(|&(route, names)| names.split(' ').map(move |name| (name, route))).collect()
});

impl Route {
    /// An unclassified command is refused, so that it cannot act on one shard by accident.
    pub(in crate::state) fn of(name: &str, info: &CommandInfo) -> Route {
        classify(name, info).unwrap_or(Route::Unsupported)
    }
}

/// The route of the command with this full name, such as `script|load`. None if the table lacks it.
pub fn classify(name: &str, info: &CommandInfo) -> Option<Route> {
    let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
    let is_plain = !info.keys.is_empty() && !info.flags.has(Flags::ADMIN.or(Flags::BLOCKING).or(Flags::SCRIPT_RUNNER));
    match BY_NAME.get(name).or_else(|| BY_NAME.get(command)).copied() {
        route if subcommand == "help" && route != Some(Route::Cluster) => Some(Route::Local),
        None if command.starts_with('_') => Some(Route::Unsupported),
        route => route.or(is_plain.then_some(Route::Keys)),
    }
}
