//! Where each command executes if it arrives on the proxy port.

use super::merge::Aggregate;
use crate::pubsub::Kind;
use crate::spec::{Categories, CommandInfo, Flags};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// On this node: the command concerns the connection, or reports on the node.
    Local,
    /// On this node, or with the rest of its transaction.
    Anywhere,
    /// On this node, after the masters have confirmed the subscriptions that are relayed.
    Subscribe(Kind),
    /// On the master of its keys, which must share a slot.
    Keys,
    /// Split by slot. Each key is the first of `step` arguments.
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
    /// On the masters that the client has written to.
    Wait,
    /// On all masters that can hold keys of the selected database.
    Database(Aggregate),
    AllMasters(Aggregate),
    /// On one master, which consults the others if it needs to.
    AnyMaster,
    /// The same, but all nodes choose the same master, because it keeps a cursor.
    FirstMaster,
    /// Refused as on a standalone server. Clients detect the mode by that error.
    Cluster,
    Unsupported,
}

impl Route {
    /// `name` is the full name, such as `script|load`.
    pub(in crate::server) fn of(name: &str, info: &CommandInfo) -> Route {
        let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
        match (command, subcommand) {
            ("cluster" | "clusterscan" | "asking" | "readonly" | "readwrite", _) => Route::Cluster,
            ("migrate" | "restore-asking" | "himport", _)
            | ("client", "tracking" | "caching")
            | ("script", "debug") => Route::Unsupported,
            ("ping" | "echo" | "time" | "publish" | "unwatch" | "lolwut", _) => Route::Anywhere,
            ("slowlog" | "commandlog" | "latency", _)
            | ("sunsubscribe", _)
            | ("config", "get")
            | ("module", "list")
            | ("client", "list" | "kill" | "no-evict")
            | ("acl", "list" | "users" | "getuser" | "dryrun" | "log")
            | (_, "help") => Route::Local,
            ("mget", _) => Route::Split { step: 1, aggregate: Aggregate::Concatenation },
            ("mset", _) => Route::Split { step: 2, aggregate: Aggregate::First },
            ("del" | "unlink" | "exists" | "touch", _) => Route::Split { step: 1, aggregate: Aggregate::Sum },
            ("subscribe", _) => Route::Subscribe(Kind::Channel),
            ("psubscribe", _) => Route::Subscribe(Kind::Pattern),
            ("ssubscribe", _) => Route::Subscribe(Kind::Shard),
            ("cache.get", _) => Route::CacheGet,
            ("watch", _) => Route::Watch,
            ("exec", _) => Route::Exec,
            ("scan", _) => Route::Scan,
            ("wait" | "waitaof", _) => Route::Wait,
            ("keys", _) => Route::Database(Aggregate::Concatenation),
            ("dbsize", _) => Route::Database(Aggregate::Sum),
            ("randomkey", _) => Route::Database(Aggregate::Random),
            ("flushdb", _) => Route::Database(Aggregate::First),
            ("script", "exists") => Route::AllMasters(Aggregate::Minimum),
            ("script" | "function", "kill" | "show") => Route::AllMasters(Aggregate::AnySuccess),
            ("function", "list" | "dump" | "stats") | ("cache.purge", _) => Route::AnyMaster,
            ("flushall" | "script" | "function", _) => Route::AllMasters(Aggregate::First),
            ("ft.aggregate" | "ft.cursor", _) => Route::FirstMaster,
            _ if info.flags.has(Flags::ADMIN) || command.starts_with('_') => Route::Unsupported,
            _ if info.categories.has(Categories::SEARCH) => Route::AnyMaster,
            _ if info.flags.has(Flags::SCRIPT_RUNNER) => Route::Script,
            _ if info.flags.has(Flags::BLOCKING) => Route::Blocking,
            _ if !info.keys.is_empty() => Route::Keys,
            // A command for data must never act on one shard by accident.
            _ if info.flags.has(Flags::READONLY.or(Flags::WRITE)) => Route::Unsupported,
            _ => Route::Local,
        }
    }
}
