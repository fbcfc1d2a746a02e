//! The command handlers: one module per family, with each command declared beside its handler.
//!
//! Admission checks and the delivery of effects are in `dispatch`, and value storage is in `types` and `keyspace`.
//! Called by `dispatch` through the command table.

mod acl;
mod acl_permissions;
mod acl_roles;
mod array;
mod bitmap;
mod cache;
mod cluster;
mod connection;
mod dump;
mod elements;
mod generic;
mod geo;
mod hash;
mod help;
mod hyperloglog;
mod json;
mod list;
mod path_hash;
mod proxy;
mod pubsub;
mod replication;
mod scripting;
mod search;
pub mod sentinel;
mod server;
mod set;
pub mod sketch;
mod stream;
mod string;
mod subkey_expiry;
mod suggestions;
mod timeseries;
mod transactions;
mod unexpired;
mod vectors;
mod zset;

use crate::config::file::Role;
use crate::keyspace::Notify;
use crate::keyspace::cache_stats::set_inspecting;
use crate::state::{Command, CommandResult, CommandTable, DataContext};

/// Every command of the server, by family.
pub const FAMILIES: &[&[Command]] = &[
    acl::COMMANDS,
    array::COMMANDS,
    bitmap::COMMANDS,
    cache::COMMANDS,
    cluster::COMMANDS,
    connection::COMMANDS,
    dump::COMMANDS,
    generic::COMMANDS,
    geo::COMMANDS,
    hash::COMMANDS,
    hyperloglog::COMMANDS,
    json::array::COMMANDS,
    json::get::COMMANDS,
    json::inspect::COMMANDS,
    json::scalar::COMMANDS,
    json::set::COMMANDS,
    list::COMMANDS,
    path_hash::COMMANDS,
    proxy::COMMANDS,
    pubsub::COMMANDS,
    replication::COMMANDS,
    scripting::COMMANDS,
    search::config::COMMANDS,
    search::definitions::COMMANDS,
    search::query::COMMANDS,
    search::shard::COMMANDS,
    search::vocabulary::COMMANDS,
    server::COMMANDS,
    set::COMMANDS,
    sketch::bloom::COMMANDS,
    sketch::count_min::COMMANDS,
    sketch::cuckoo::COMMANDS,
    sketch::tdigest::COMMANDS,
    sketch::topk::COMMANDS,
    stream::COMMANDS,
    string::COMMANDS,
    suggestions::COMMANDS,
    timeseries::create::COMMANDS,
    timeseries::range::COMMANDS,
    timeseries::read::COMMANDS,
    timeseries::rules::COMMANDS,
    timeseries::select::COMMANDS,
    timeseries::write::COMMANDS,
    transactions::COMMANDS,
    vectors::COMMANDS,
    zset::COMMANDS,
];

/// Commands available in both Sentinel and server mode.
const SHARED_WITH_SENTINELS: [&str; 12] = [
    "acl",
    "auth",
    "client",
    "command",
    "hello",
    "info",
    "ping",
    "psubscribe",
    "punsubscribe",
    "shutdown",
    "subscribe",
    "unsubscribe",
];

/// The command table of a server or a sentinel, before any command is renamed.
pub fn table_of(role: Role) -> CommandTable {
    match role {
        Role::Server => CommandTable::new(FAMILIES),
        // A sentinel has no keys, so it omits CLIENT NO-TOUCH.
        Role::Sentinel => CommandTable::without("client|no-touch", of_sentinel()),
    }
}

/// Every command of a sentinel.
pub fn of_sentinel() -> impl Iterator<Item = &'static Command> {
    let shared = FAMILIES.iter().copied().flatten();
    shared.filter(|command| SHARED_WITH_SENTINELS.contains(&command.info.name)).chain(sentinel::COMMANDS)
}

/// Completes a storing command whose result is empty, by deleting the key `destination`.
fn store_empty_result(cx: &mut DataContext<'_>, destination: &[u8]) {
    if cx.db.exists(destination) && cx.db.delete(destination) {
        cx.db.modified(destination);
        cx.db.notify(Notify::GENERIC, "del", destination);
    } else {
        cx.db.invalidate_missing(destination);
    }
}

/// Runs a command that only measures a key. CACHE.STATS ignores its lookup, because `--bigkeys` measures every key.
#[inline]
fn inspect(cx: &mut DataContext<'_>, handler: fn(&mut DataContext<'_>) -> CommandResult) -> CommandResult {
    set_inspecting(cx.db.keyspace(), true);
    let result = handler(cx);
    set_inspecting(cx.db.keyspace(), false);
    result
}
