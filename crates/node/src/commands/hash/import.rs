//! HIMPORT: creates many hashes with the same fields. The client declares the field names once, and they are stored
//! with its connection.

use crate::keyspace::{KeepTtl, Notify};
use crate::persistence::rdb::encode;
use crate::resp::{CommandError, TEMPLATE_RESTORE};
use crate::service::memory::check_client_state;
use crate::spec::*;
use crate::state::client::Fieldset;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};
use crate::storage::{Shared, Type};
use crate::types::hash::{self, HashRef};
use crate::types::{Limits, TemplateRange};

pub(super) const HIMPORT: Command = Command {
    info: CommandInfo {
        name: "himport",
        arity: Arity::AtLeast(2),
        since: "8.10.0",
        group: Group::Hash,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that bulk-load hashes with the same field names.",
        categories: Categories::HASH,
        ..INFO
    },
    handler: Handler::Container(&[DISCARD, DISCARDALL, PREPARE, SET]),
};

const DISCARD: Command = Command {
    info: CommandInfo {
        name: "discard",
        arity: Arity::Exactly(3),
        since: "8.10.0",
        group: Group::Hash,
        complexity: "O(1)",
        summary: "Discards a prepared fieldset.",
        categories: Categories::HASH,
        arguments: &[string("fieldset-name")],
        tips: &["request_policy:all_shards"],
        ..INFO
    },
    handler: Handler::Server(discard),
};

const DISCARDALL: Command = Command {
    info: CommandInfo {
        name: "discardall",
        arity: Arity::Exactly(2),
        since: "8.10.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fieldsets",
        summary: "Discards all prepared fieldsets of this connection.",
        categories: Categories::HASH,
        tips: &["request_policy:all_shards"],
        ..INFO
    },
    handler: Handler::Server(discard_all),
};

const PREPARE: Command = Command {
    info: CommandInfo {
        name: "prepare",
        arity: Arity::AtLeast(4),
        since: "8.10.0",
        group: Group::Hash,
        complexity: "O(N*log(N)), N the number of fields",
        summary: "Defines a named list of fields for HIMPORT SET on this connection.",
        flags: Flags::DENYOOM,
        categories: Categories::HASH,
        arguments: &[string("fieldset-name"), string("field").multiple()],
        tips: &["request_policy:all_shards"],
        ..INFO
    },
    handler: Handler::Server(prepare),
};

const SET: Command = Command {
    info: CommandInfo {
        name: "set",
        arity: Arity::AtLeast(5),
        since: "8.10.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields",
        summary: "Stores a hash built from a prepared fieldset and the given values.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::HASH,
        keys: &[KeySpec::at(2, KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), string("fieldset-name"), string("value").multiple()],
        ..INFO
    },
    handler: Handler::Server(set),
};

fn prepare(cx: &mut ServerContext<'_>) -> CommandResult {
    check_client_state(cx.server, cx.client)?;
    let fieldset = Fieldset::new(&cx.argv[3..]).ok_or(CommandError::err("duplicate field name in fieldset"))?;
    let name = cx.argv[2].to_vec();
    cx.client().fieldsets.get_or_insert_default().insert(name, Shared::new(fieldset));
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn discard(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let gone = cx.client().fieldsets.as_mut().and_then(|fieldsets| fieldsets.remove(name));
    cx.reply.int(i64::from(gone.is_some()));
    Ok(Outcome::Done)
}

fn discard_all(cx: &mut ServerContext<'_>) -> CommandResult {
    let count = cx.client().fieldsets.take().map_or(0, |fieldsets| fieldsets.len());
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn set(cx: &mut ServerContext<'_>) -> CommandResult {
    let key = cx.argv[2];
    let name = cx.argv[3];
    let values = &cx.argv[4..];
    let client = cx.client();
    let fieldset = client.fieldsets.as_ref().and_then(|fieldsets| fieldsets.get(name)).cloned();
    let index = client.db;
    let config = &cx.server.config;
    let limits = Limits::new(config.hash_max_listpack_entries, config.hash_max_listpack_value);
    let templates = TemplateRange::for_writes(config);
    let mut db = cx.server.keyspace.db(index);
    if db.lookup_before_write(key).is_some_and(|entry| entry.value_type() != Type::Hash) {
        return Err(CommandError::WrongType);
    }
    let fieldset = fieldset.ok_or(CommandError::err("no such fieldset"))?;
    if fieldset.len() != values.len() {
        return Err(CommandError::err("value count does not match fieldset field count"));
    }
    let seed = db.keyspace().hash_seed();
    let pairs = fieldset.pairs(values);
    hash::with_value(pairs.clone(), limits, seed, |value| db.set_value(key, Type::Hash, value, KeepTtl::Clear));
    if templates.is_enabled() {
        // The directives also convert hashes with more fields, up to `hash-max-listpack-entries`.
        db.change_hash(key, |entry| templates.convert(entry, seed));
    }
    db.modified(key);
    db.notify_subkeys(Notify::HASH, "hset", key, || pairs.map(|(name, _)| name.to_vec()).collect());
    if cx.server.propagation.enabled
        && let Some(entry) = cx.server.keyspace.db(index).view(key)
    {
        debug_assert!(HashRef::of(entry).is_some());
        // Fieldsets belong to the connection, so replicas and the AOF receive a RESTORE.
        let payload = encode::dump_widely(entry);
        cx.server.propagation.instead(index, &[TEMPLATE_RESTORE, key, b"0", &payload, b"REPLACE"]);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}
