//! The proxy port's verdict on what the replay does not send to it: skipped requests, the transactions that contain
//! them, and the calls that a script made on the recorded server. Everything here is pure.

use super::reply::Reply;
use super::request::{Key, Request};
use crate::base::{PinnedDatabases, Slot};
use crate::spec::Flags;
use crate::state::proxy::Route;
use crate::state::proxy::route::classify;

/// The commands that any master can execute without another shard. A script cannot wait for another shard.
const CATALOG_READS: [&str; 7] =
    ["ft._list", "ft.aliaslist", "ft.cursor", "ft.dictdump", "ft.explain", "ft.explaincli", "ft.syndump"];

/// The settings of the cluster that decide what its proxy port refuses.
#[derive(Clone, Copy, Default)]
pub(super) struct Port {
    pub(super) pinned: PinnedDatabases,
    pub(super) splits_transactions: bool,
}

/// The slots of some keys.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Slots {
    #[default]
    None,
    One(Slot),
    Several,
}

/// The properties of a transaction's commands that decide the proxy port's verdict.
#[derive(Default)]
pub(super) struct Footprint {
    slots: Slots,
    /// Whether a script or WATCH keeps the port from splitting the transaction.
    is_indivisible: bool,
    /// Whether the client's node cannot execute the transaction by itself.
    is_forwarded: bool,
    /// The first command that cannot be in a forwarded transaction.
    unqueueable: Option<String>,
}

impl Port {
    /// The slots of `keys`, together with `slots`.
    pub(super) fn slots<'k>(&self, mut slots: Slots, keys: impl IntoIterator<Item = &'k Key>) -> Slots {
        for key in keys {
            let own = Slots::One(self.pinned.slot_in(key.db, &key.name));
            slots = if slots == Slots::None || slots == own { own } else { Slots::Several };
        }
        slots
    }

    /// The verdict on a request by itself.
    pub(super) fn refusal_of_request(&self, request: &Request<'_>) -> Option<Reply> {
        let name = &request.name;
        match route(request)? {
            Route::Unsupported => {
                Some(error(&format!("'{name}' is not supported on the proxy port. Use the ordinary port of each node")))
            }
            Route::Split { .. } => None,
            _ if self.slots(Slots::None, &request.keys()) != Slots::Several => None,
            Route::Script => Some(refusal_of_scripts_slots()),
            _ => Some(refusal_of_slots(&format!("'{name}'"))),
        }
    }

    /// The verdict on a script that makes this call. `slots` has the script's declared keys and earlier calls.
    pub(super) fn refusal_of_call(&self, script: &Request<'_>, call: &Request<'_>, slots: &mut Slots) -> Option<Reply> {
        let uses_data = call.has_flag(Flags::READONLY) || call.has_flag(Flags::WRITE);
        let keys = call.keys();
        let is_pinned = self.pinned.contains(script.db);
        let cause = match route(call)? {
            _ if call.db != script.db && (is_pinned || self.pinned.contains(call.db)) => {
                "SELECT cannot enter or leave a pinned database. Use one script for each database"
            }
            Route::AnyMaster | Route::FirstMaster if needs_other_shards(call) => {
                "it would wait for other shards. Use it outside the script"
            }
            Route::AllMasters(_) if uses_data => "it would cover one shard. Use FLUSHDB in a pinned database",
            Route::AllMasters(_) => "it would cover one node. Use it outside the script",
            Route::Anywhere => return None,
            Route::Database(_) | Route::Scan if !is_pinned => "it would cover one shard. Use a pinned database",
            _ if (uses_data || !keys.is_empty()) && script.word(2) == b"0" && !is_pinned => {
                "the script declares no key. Declare its keys, or use a pinned database"
            }
            _ => {
                *slots = self.slots(*slots, &keys);
                return (*slots == Slots::Several).then(refusal_of_scripts_slots);
            }
        };
        Some(error(&format!("A script cannot call '{}' on the proxy port: {cause}", call.name)))
    }

    pub(super) fn add_to_transaction(&self, footprint: &mut Footprint, request: &Request<'_>) {
        let Some(route) = route(request) else { return };
        footprint.slots = self.slots(footprint.slots, &request.keys());
        footprint.is_forwarded |= !matches!(route, Route::Local | Route::Anywhere);
        match route {
            Route::Script => footprint.is_indivisible = true,
            Route::Keys | Route::Split { .. } | Route::Blocking | Route::CacheGet | Route::Anywhere => {}
            Route::Database(_) if self.pinned.contains(request.db) => {}
            _ => {
                footprint.unqueueable.get_or_insert_with(|| request.name.to_string());
            }
        }
    }

    /// The verdict on the EXEC of a transaction.
    pub(super) fn refusal_of_transaction(&self, footprint: &Footprint, watched: &[Key]) -> Option<Reply> {
        let slots = self.slots(footprint.slots, watched);
        if let Some(name) = &footprint.unqueueable
            && (footprint.is_forwarded || !watched.is_empty())
        {
            return Some(error(&format!("'{name}' is not supported in a transaction on the proxy port")));
        }
        let is_divisible = !footprint.is_indivisible && watched.is_empty();
        match slots {
            Slots::Several if !is_divisible => Some(refusal_of_slots("a transaction with WATCH or a script")),
            Slots::Several if !self.splits_transactions => Some(error(
                "The keys of a transaction must share a slot on the proxy port. Use a hash tag, a pinned database or \
                 proxy-split-transactions",
            )),
            _ => None,
        }
    }
}

pub(super) fn refusal_of_scripts_slots() -> Reply {
    refusal_of_slots("a script")
}

fn refusal_of_slots(subject: &str) -> Reply {
    error(&format!("The keys of {subject} must share a slot on the proxy port. Use a hash tag or a pinned database"))
}

fn error(message: &str) -> Reply {
    Reply::new(format!("-ERR {message}\r\n").as_bytes())
}

fn needs_other_shards(call: &Request<'_>) -> bool {
    let command = call.name.split('|').next().unwrap_or_default();
    !CATALOG_READS.contains(&command)
}

/// None for a command that Russet lacks.
fn route(request: &Request<'_>) -> Option<Route> {
    classify(&request.name, request.info?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_refused_unless_it_has_one_slot_or_can_be_split() {
        for (commands, watch, is_refused, is_refused_if_split) in [
            ("SET {a}1 1; PING; GET {a}2", "WATCH {a}3", false, false),
            ("SET a 1; SET b 1", "WATCH", true, false),
            ("MGET a b", "WATCH", true, false),
            ("SET a 1", "WATCH b", true, true),
            ("EVALSHA 0 1 a; SET b 1", "WATCH", true, true),
            ("SET a 1; DBSIZE", "WATCH", true, true),
            ("CLIENT ID", "WATCH", false, false),
        ] {
            for (splits_transactions, expected) in [(false, is_refused), (true, is_refused_if_split)] {
                let port = Port { splits_transactions, ..Port::default() };
                let mut footprint = Footprint::default();
                for command in commands.split("; ") {
                    port.add_to_transaction(&mut footprint, &Request::of(command));
                }
                let refusal = port.refusal_of_transaction(&footprint, &Request::of(watch).keys());
                assert_eq!(refusal.is_some(), expected, "{commands}");
            }
        }
    }
}
