//! Changes of this server's catalog, their propagation, and listings of a catalog.

use std::sync::Arc;

use crate::keyspace::indexes::{INDEXED_DB, Origin};
use crate::keyspace::{Freeing, Notify};
use crate::resp::{CommandError, Reply};
use crate::search::Budget;
use crate::search::catalog::{Catalog, Change, Words, not_found};
use crate::server::Server;

use super::access::{self, Caller};

/// A command that changes the catalog.
pub(crate) struct Edit {
    pub change: Change,
    pub args: Words,
    /// FT.DROPINDEX DD.
    pub deletes_documents: bool,
    /// None for a command of the master or the AOF.
    pub caller: Option<Caller>,
}

impl Edit {
    /// The catalog after this edit, and the name of the index that it concerns.
    pub(super) fn apply(&self, server: &Server, catalog: &Catalog) -> Result<(Catalog, Vec<u8>), CommandError> {
        let (mut edited, args) = (catalog.clone(), self.args.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let schema = edited.apply(self.change, &args)?;
        if let Some(caller) = &self.caller {
            caller.check(server, &schema, if self.deletes_documents { access::WRITE } else { access::READ })?;
            if let (Change::UpdateAlias, Ok(before)) = (self.change, catalog.find(args[0])) {
                caller.check(server, &before.schema, access::READ)?;
            }
            edited.version = edited.version.saturating_add(u64::from(server.cluster.is_some()));
        }
        Ok((edited, schema.name.clone()))
    }

    /// Applies this edit to this server alone, within a command.
    pub(crate) fn run_locally(&self, server: &mut Server) -> Result<(), CommandError> {
        let (catalog, index) = self.apply(server, server.keyspace.indexes.catalog())?;
        if self.deletes_documents {
            delete_documents_of(server, &index);
        }
        let origin = if server.persistence.loading.is_some() { Origin::Log } else { Origin::Command };
        install(server, Arc::new(catalog), origin);
        Ok(())
    }
}

/// Replaces the catalog, and propagates the difference.
pub(crate) fn install(server: &mut Server, catalog: Arc<Catalog>, origin: Origin) {
    let old = server.keyspace.indexes.catalog();
    let mut commands = catalog.commands_since(old);
    commands.extend((catalog.version != old.version).then(|| catalog.version_command()));
    for words in &commands {
        server.propagation.instead(INDEXED_DB, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    server.keyspace.dirty += commands.len() as u64;
    server.keyspace.set_catalog(catalog, origin);
    // A small database is indexed before the reply.
    server.keyspace.backfill(None, &mut Budget::step());
}

/// Drops the definitions of the cluster that this node has left.
pub(crate) fn forget(server: &mut Server) {
    if **server.keyspace.indexes.catalog() != Catalog::default() {
        install(server, Arc::default(), Origin::Copy);
    }
}

/// Deletes the documents of an index on behalf of a user.
pub(super) fn delete_documents(server: &mut Server, caller: &Caller, index: &[u8]) -> Result<(), CommandError> {
    let schema = &server.keyspace.indexes.catalog().find(index)?.schema;
    caller.check(server, schema, access::WRITE)?;
    delete_documents_of(server, index);
    Ok(())
}

fn delete_documents_of(server: &mut Server, index: &[u8]) {
    server.keyspace.index_changed_keys();
    while server.keyspace.indexes.get(index).is_some_and(|live| live.is_backfilling() && !live.is_new()) {
        server.keyspace.backfill(Some(index), &mut Budget::step());
    }
    for key in server.keyspace.documents_of(index) {
        let mut db = server.keyspace.db(INDEXED_DB);
        db.delete_by(&key, Freeing::Lazy);
        db.modified(&key);
        db.notify(Notify::GENERIC, "del", &key);
        server.propagation.instead(INDEXED_DB, &[b"DEL", &key]);
    }
}

/// FT._LIST or FT.ALIASLIST.
pub(crate) struct Listing {
    pub caller: Caller,
    /// The index whose aliases are listed. None lists the indexes that the caller may query.
    pub aliases_of: Option<Vec<u8>>,
}

impl Listing {
    pub(crate) fn write(&self, server: &Server, catalog: &Catalog, reply: &mut Reply<'_>) -> Result<(), CommandError> {
        if let Some(name) = &self.aliases_of {
            let definition = &catalog.definitions()[catalog.position(name).ok_or_else(|| not_found(name))?];
            self.caller.check(server, &definition.schema, access::READ)?;
            reply.set(definition.aliases.len());
            definition.aliases.iter().for_each(|alias| reply.bulk(alias));
            return Ok(());
        }
        let schemas = catalog.definitions().iter().map(|definition| &definition.schema);
        let visible: Vec<_> =
            schemas.filter(|schema| self.caller.check(server, schema, access::READ).is_ok()).collect();
        reply.set(visible.len());
        for schema in visible {
            match std::str::from_utf8(&schema.name).ok().filter(|name| !name.contains(['\r', '\n'])) {
                Some(name) => reply.simple(name),
                None => reply.bulk(&schema.name),
            }
        }
        Ok(())
    }
}
