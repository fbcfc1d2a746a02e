//! Commands that create, change, drop and list indexes and aliases.

use std::sync::Arc;

use crate::keyspace::indexes::{INDEXED_DB, Origin};
use crate::persistence::rdb;
use crate::resp::CommandError;
use crate::search::catalog::{Catalog, Change};
use crate::service::search::access::Caller;
use crate::service::search::definitions::{self, Edit, Framing, Listing};
use crate::service::search::{CatalogTask, DropTask, Purpose, SearchContext, is_alone, scheduler};
use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, Outcome, ServerContext, context};

use super::{GROWING_WRITE, READ, WRITE, idempotent, is_replayed};

pub(crate) const COMMANDS: &[Command] = &[
    FT_CREATE,
    FT_ALTER,
    FT_DROPINDEX,
    FT_DROP,
    FT_ALIASADD,
    FT_ALIASUPDATE,
    FT_ALIASDEL,
    FT_ALIASLIST,
    FT_LIST,
    // A Redis master sends these idempotent forms, with either prefix.
    idempotent("ft._createifnx", FT_CREATE, create_if_missing),
    idempotent("_ft._createifnx", FT_CREATE, create_if_missing),
    idempotent("ft._alterifnx", FT_ALTER, alter_if_missing),
    idempotent("_ft._alterifnx", FT_ALTER, alter_if_missing),
    idempotent("ft._dropindexifx", FT_DROPINDEX, drop_if_present),
    idempotent("_ft._dropindexifx", FT_DROPINDEX, drop_if_present),
    idempotent("ft._dropifx", FT_DROPINDEX, drop_if_present),
    idempotent("_ft._dropifx", FT_DROPINDEX, drop_if_present),
    idempotent("ft._aliasaddifnx", FT_ALIASADD, aliasupdate),
    idempotent("_ft._aliasaddifnx", FT_ALIASADD, aliasupdate),
    idempotent("_ft.aliasupdate", FT_ALIASUPDATE, aliasupdate),
    idempotent("ft._aliasdelifx", FT_ALIASDEL, aliasdel_if_present),
    idempotent("_ft._aliasdelifx", FT_ALIASDEL, aliasdel_if_present),
    FT_RESTOREIFNX,
    idempotent("ft._restoreifnx", FT_RESTOREIFNX, restore_if_missing),
];

const FT_CREATE: Command = Command {
    info: CommandInfo {
        name: "ft.create",
        arity: Arity::AtLeast(4),
        complexity: "O(K), K the number of fields; existing keys are indexed in the background",
        summary: "Creates an index over hashes or JSON documents.",
        arguments: &[
            string("index"),
            oneof("type", &[token("hash", "HASH"), token("json", "JSON")]).token("ON").optional(),
            block("prefixes", &[integer("count"), string("prefix").multiple()]).token("PREFIX").optional(),
            string("field").token("SCHEMA").multiple(),
        ],
        ..GROWING_WRITE
    },
    handler: Handler::Server(create),
};
fn create(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.db_index() != INDEXED_DB {
        return Err(CommandError::coded("Cannot create index on db != 0"));
    }
    if is_replayed(cx) && cx.server.keyspace.indexes.get(cx.argv[1]).is_some() {
        // The master's definition replaces any index of the same name that remained here after a Redis master's
        // FLUSHALL.
        edit_of(cx, Change::Drop, 2).run_locally(&mut SearchContext::of(cx.server), Framing::Together)?;
    }
    edit(cx, Change::Create)
}

const FT_ALTER: Command = Command {
    info: CommandInfo {
        name: "ft.alter",
        arity: Arity::AtLeast(5),
        complexity: "O(K), K the number of fields; existing keys are indexed in the background",
        summary: "Adds fields to an index.",
        arguments: &[string("index"), token("schema", "SCHEMA"), token("add", "ADD"), string("field").multiple()],
        ..GROWING_WRITE
    },
    handler: Handler::Server(|cx| edit(cx, Change::Alter)),
};

const FT_DROPINDEX: Command = Command {
    info: CommandInfo {
        name: "ft.dropindex",
        arity: Arity::AtLeast(2),
        complexity: "O(1), or O(N) with DD, N the number of documents",
        summary: "Drops an index, and with DD deletes its documents.",
        categories: WRITE.categories.or(Categories::SLOW).or(Categories::DANGEROUS),
        arguments: &[string("index"), token("dd", "DD").optional()],
        ..WRITE
    },
    handler: Handler::Server(dropindex),
};
fn dropindex(cx: &mut ServerContext<'_>) -> CommandResult {
    let deletes_documents = match cx.argv[2..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"DD") => true,
        [option] if option.is_empty() || option.eq_ignore_ascii_case(b"_FORCEKEEPDOCS") => false,
        _ => return Err(CommandError::Syntax),
    };
    let edit = Edit { deletes_documents, ..edit_of(cx, Change::Drop, 2) };
    run(cx, edit)
}

const FT_DROP: Command = Command {
    info: CommandInfo {
        name: "ft.drop",
        complexity: "O(N), N the number of documents",
        summary: "Drops an index, and without KEEPDOCS deletes its documents.",
        deprecated: Some(("2.0.0", "`FT.DROPINDEX`")),
        arguments: &[string("index"), token("keepdocs", "KEEPDOCS").optional()],
        ..FT_DROPINDEX.info
    },
    handler: Handler::Server(drop_with_documents),
};
fn drop_with_documents(cx: &mut ServerContext<'_>) -> CommandResult {
    let deletes_documents = match cx.argv[2..] {
        [] | [b""] => true,
        [option] if option.eq_ignore_ascii_case(b"KEEPDOCS") => false,
        _ => return Err(CommandError::Syntax),
    };
    let edit = Edit { deletes_documents, ..edit_of(cx, Change::Drop, 2) };
    run(cx, edit)
}

const FT_ALIASADD: Command = Command {
    info: CommandInfo {
        name: "ft.aliasadd",
        arity: Arity::Exactly(3),
        summary: "Adds an alias of an index.",
        growth: Some(|_, _| Growth::Value),
        arguments: &[string("alias"), string("index")],
        ..WRITE
    },
    handler: Handler::Server(|cx| edit(cx, Change::AddAlias)),
};

const FT_ALIASUPDATE: Command = Command {
    info: CommandInfo {
        name: "ft.aliasupdate",
        summary: "Adds an alias, or moves it to another index.",
        ..FT_ALIASADD.info
    },
    handler: Handler::Server(aliasupdate),
};
fn aliasupdate(cx: &mut ServerContext<'_>) -> CommandResult {
    edit(cx, Change::UpdateAlias)
}

const FT_ALIASDEL: Command = Command {
    info: CommandInfo {
        name: "ft.aliasdel",
        arity: Arity::Exactly(2),
        summary: "Removes an alias.",
        arguments: &[string("alias")],
        ..WRITE
    },
    handler: Handler::Server(|cx| edit(cx, Change::DeleteAlias)),
};

const FT_LIST: Command = Command {
    info: CommandInfo {
        name: "ft._list",
        arity: Arity::Exactly(1),
        complexity: "O(N), N the number of indexes",
        summary: "Lists the indexes.",
        categories: READ.categories.or(Categories::SLOW),
        ..READ
    },
    handler: Handler::Server(list),
};

const FT_ALIASLIST: Command = Command {
    info: CommandInfo {
        name: "ft.aliaslist",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the number of aliases",
        summary: "Lists the aliases of an index.",
        arguments: &[string("index")],
        ..READ
    },
    handler: Handler::Server(list),
};
fn list(cx: &mut ServerContext<'_>) -> CommandResult {
    let listing = Listing { caller: Caller::of(cx), aliases_of: cx.argv.get(1).map(|index| index.to_vec()) };
    if !is_alone(cx.server) && scheduler::may_wait(cx) {
        let task = CatalogTask::new(&cx.server.config, cx.server.now.mono, Purpose::List(listing));
        return scheduler::run_command(cx, task);
    }
    listing.write(cx.server, cx.server.keyspace.indexes.catalog(), &mut cx.reply)?;
    Ok(Outcome::Done)
}

const FT_RESTOREIFNX: Command = Command {
    info: CommandInfo {
        name: "_ft._restoreifnx",
        arity: Arity::Exactly(4),
        complexity: "O(K), K the number of fields; existing keys are indexed in the background",
        summary: "Creates an index whose definition a Redis node sends with migrating slots.",
        arguments: &[integer("version").token("SCHEMA"), string("definition")],
        is_internal: true,
        ..WRITE
    },
    handler: Handler::Server(restore_if_missing),
};
fn restore_if_missing(cx: &mut ServerContext<'_>) -> CommandResult {
    if !is_replayed(cx) && !cx.client().flags.has(ClientFlags::SLOT_SOURCE) {
        return Err(CommandError::err("Only a master or the source of a slot migration can send this command"));
    }
    if !cx.argv[1].eq_ignore_ascii_case(b"SCHEMA") {
        return Err(CommandError::Syntax);
    }
    let version = u64::try_from(context::integer(cx.argv[2])?).map_err(|_| CommandError::NotPositive)?;
    let mut catalog = Catalog::clone(cx.server.keyspace.indexes.catalog());
    // The version can stay unchanged, because among catalogs with equal versions, the one with more indexes takes
    // precedence.
    catalog.import(&rdb::read_payload(cx.argv[3], version));
    definitions::install(&mut SearchContext::of(cx.server), Arc::new(catalog), Origin::Copy, Framing::Together);
    succeed(cx)
}

fn create_if_missing(cx: &mut ServerContext<'_>) -> CommandResult {
    if !is_replayed(cx) && is_known(cx) { succeed(cx) } else { create(cx) }
}

fn alter_if_missing(cx: &mut ServerContext<'_>) -> CommandResult {
    match edit(cx, Change::Alter) {
        Err(CommandError::DuplicateField(_)) => succeed(cx),
        result => result,
    }
}

/// Drops an index if it exists, but not its documents: the master has already propagated their deletions.
fn drop_if_present(cx: &mut ServerContext<'_>) -> CommandResult {
    if !is_known(cx) {
        return succeed(cx);
    }
    let edit = edit_of(cx, Change::Drop, 2);
    run(cx, edit)
}

fn aliasdel_if_present(cx: &mut ServerContext<'_>) -> CommandResult {
    if is_known(cx) { edit(cx, Change::DeleteAlias) } else { succeed(cx) }
}

fn is_known(cx: &ServerContext<'_>) -> bool {
    cx.server.keyspace.indexes.catalog().resolve(cx.argv[1]).is_ok()
}

fn edit(cx: &mut ServerContext<'_>, change: Change) -> CommandResult {
    let edit = edit_of(cx, change, cx.argv.len());
    run(cx, edit)
}

/// Builds a catalog edit from the command's arguments before index `end`.
fn edit_of(cx: &mut ServerContext<'_>, change: Change, end: usize) -> Edit {
    let caller = (!is_replayed(cx)).then(|| Caller::of(cx));
    Edit { change, args: cx.argv[1..end].iter().map(|arg| arg.to_vec()).collect(), deletes_documents: false, caller }
}

fn run(cx: &mut ServerContext<'_>, edit: Edit) -> CommandResult {
    if edit.caller.is_none() || is_alone(cx.server) {
        if edit.caller.is_some()
            && scheduler::may_wait(cx)
            && let Some(task) = DropTask::new(cx.server, &edit)?
        {
            return scheduler::run_command(cx, task);
        }
        let framing = if cx.deny_blocking || edit.caller.is_none() { Framing::Together } else { Framing::Apart };
        edit.run_locally(&mut SearchContext::of(cx.server), framing)?;
        return succeed(cx);
    }
    if !scheduler::may_wait(cx) {
        return Err(scheduler::cannot_wait());
    }
    let task = CatalogTask::new(&cx.server.config, cx.server.now.mono, Purpose::Edit(edit));
    scheduler::run_command(cx, task)
}

fn succeed(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.ok();
    Ok(Outcome::Done)
}
