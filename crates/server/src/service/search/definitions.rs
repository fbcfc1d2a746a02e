//! Changes of this server's catalog, their propagation, and listings of a catalog.

use std::sync::Arc;

use crate::acl::Acl;
use crate::cluster::Cluster;
use crate::keyspace::indexes::{INDEXED_DB, Origin};
use crate::keyspace::{Freeing, Keyspace, Notify};
use crate::replication::{Feature, FeatureSet};
use crate::resp::{CommandError, Reply};
use crate::search::Budget;
use crate::search::catalog::{Catalog, Change, Words, not_found, rename_for_shard};
use crate::service::task::SearchContext;
use crate::state::{CommandTable, Propagation, Server};

use super::access::{self, Caller};

/// A command that changes the catalog.
pub struct Edit {
    pub change: Change,
    pub args: Words,
    /// Whether the indexed documents are deleted too (FT.DROPINDEX DD).
    pub deletes_documents: bool,
    /// The calling user. None for a command from the master or the AOF.
    pub caller: Option<Caller>,
}

impl Edit {
    /// The catalog after this edit, and the name of the index that it concerns.
    pub(super) fn apply(
        &self,
        cluster: Option<&Cluster>,
        acl: &Acl,
        commands: &CommandTable,
        catalog: &Catalog,
    ) -> Result<(Catalog, Vec<u8>), CommandError> {
        let mut edited = catalog.clone();
        let args = self.args.iter().map(Vec::as_slice).collect::<Vec<_>>();
        let schema = edited.apply(self.change, &args)?;
        if let Some(caller) = &self.caller {
            caller.check(acl, commands, &schema, if self.deletes_documents { access::WRITE } else { access::READ })?;
            if let (Change::UpdateAlias, Ok(before)) = (self.change, catalog.find(args[0])) {
                caller.check(acl, commands, &before.schema, access::READ)?;
            }
            edited.version = edited.version.saturating_add(u64::from(cluster.is_some()));
        }
        Ok((edited, schema.name.clone()))
    }

    /// Applies this edit to this server alone, within a command.
    pub fn run_locally(&self, cx: &mut SearchContext<'_>, framing: Framing) -> Result<(), CommandError> {
        let (catalog, index) = self.apply(cx.cluster, cx.acl, cx.commands, cx.keyspace.indexes.catalog())?;
        if self.caller.is_some() {
            check_replicas(cx, &catalog)?;
        }
        let keys = if self.deletes_documents { documents_of(cx.keyspace, &index) } else { Vec::new() };
        let origin = if cx.persistence.loading.is_some() { Origin::Log } else { Origin::Command };
        // The index is dropped first, which saves removing each document from it.
        let changes = replace_catalog(cx, Arc::new(catalog), origin);
        let commands: Vec<_> = keys.into_iter().map(|key| delete_document(cx.keyspace, key)).chain(changes).collect();
        propagate(cx.propagation, &commands, framing);
        Ok(())
    }
}

/// How the commands of one change are propagated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// As separate commands without MULTI, because a replica that does not know one of them would discard the whole
    /// transaction.
    Apart,
    /// In the transaction that the running command may be part of.
    Together,
}

/// Fails if a replica could not apply the change to `catalog`.
pub(super) fn check_replicas(cx: &SearchContext<'_>, catalog: &Catalog) -> Result<(), CommandError> {
    if cx.older_replicas.known.is_empty() {
        return Ok(());
    }
    let old = cx.keyspace.indexes.catalog();
    let Some(subject) = catalog.newer_feature(old) else { return Ok(()) };
    for feature in features_of_change(old, catalog).iter() {
        cx.older_replicas.check(feature, subject)?;
    }
    Ok(())
}

/// The features that a replica needs in order to apply the commands that turn `old` into `new`.
fn features_of_change(old: &Catalog, new: &Catalog) -> FeatureSet {
    let mut features = FeatureSet::EMPTY;
    if new.newer_feature(old).is_some() {
        features.insert(Feature::SearchExtensions);
        if new.vector_option_records() != old.vector_option_records() {
            features.insert(Feature::VectorOptions);
        }
    }
    features
}

/// Replaces the catalog, and propagates the difference.
pub fn install(cx: &mut SearchContext<'_>, catalog: Arc<Catalog>, origin: Origin, framing: Framing) {
    let commands = replace_catalog(cx, catalog, origin);
    propagate(cx.propagation, &commands, framing);
}

/// Drops the definitions of the cluster that this node has left.
pub fn forget(cx: &mut SearchContext<'_>) {
    install(cx, Arc::default(), Origin::Copy, Framing::Together);
}

/// Replaces the catalog, and returns the equivalent commands for propagation.
fn replace_catalog(cx: &mut SearchContext<'_>, catalog: Arc<Catalog>, origin: Origin) -> Vec<Words> {
    let old = cx.keyspace.indexes.catalog();
    let mut commands = catalog.commands_since(old);
    if cx.cluster.is_some() {
        for command in commands.iter_mut() {
            rename_for_shard(command);
        }
    }
    commands.extend((catalog.version != old.version).then(|| catalog.version_command()));
    for feature in features_of_change(old, &catalog).iter() {
        cx.propagation.note_feature(feature);
    }
    cx.keyspace.dirty += commands.len() as u64;
    cx.keyspace.set_catalog(catalog, origin);
    // Run one backfill step now, so that a small database is fully indexed before the reply.
    cx.keyspace.backfill(None, &mut Budget::step());
    commands
}

/// The keys of all documents in an index. First completes any backfill that queries would wait for.
fn documents_of(keyspace: &mut Keyspace, index: &[u8]) -> Vec<Vec<u8>> {
    keyspace.index_changed_keys();
    while keyspace.indexes.get(index).is_some_and(|live| live.is_backfilling() && !live.is_new()) {
        keyspace.backfill(Some(index), &mut Budget::step());
    }
    keyspace.documents_of(index)
}

/// Deletes a document, and returns the equivalent command for propagation.
pub(super) fn delete_document(keyspace: &mut Keyspace, key: Vec<u8>) -> Words {
    let mut db = keyspace.db(INDEXED_DB);
    db.delete_by(&key, Freeing::Lazy);
    db.modified(&key);
    db.notify(Notify::GENERIC, "del", &key);
    vec![b"DEL".to_vec(), key]
}

/// Propagates these commands instead of the running one.
pub(super) fn propagate(propagation: &mut Propagation, commands: &[Words], framing: Framing) {
    for (position, words) in commands.iter().enumerate() {
        let argv: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        if framing == Framing::Apart && propagation.enabled && position + 1 < commands.len() {
            propagation.command(INDEXED_DB, &argv);
            propagation.end_unit();
            propagation.begin_unit();
        } else {
            propagation.instead(INDEXED_DB, &argv);
        }
    }
}

/// FT._LIST or FT.ALIASLIST.
pub struct Listing {
    pub caller: Caller,
    /// The index whose aliases are listed. None lists the indexes that the caller may query.
    pub aliases_of: Option<Vec<u8>>,
}

impl Listing {
    pub fn write(&self, server: &Server, catalog: &Catalog, reply: &mut Reply<'_>) -> Result<(), CommandError> {
        if let Some(name) = &self.aliases_of {
            let definition = &catalog.definitions()[catalog.position(name).ok_or_else(|| not_found(name))?];
            self.caller.check(&server.acl, &server.commands, &definition.schema, access::READ)?;
            reply.set(definition.aliases.len());
            for alias in &definition.aliases {
                reply.bulk(alias);
            }
            return Ok(());
        }
        let schemas = catalog.definitions().iter().map(|definition| &definition.schema);
        let visible: Vec<_> = schemas
            .filter(|schema| self.caller.check(&server.acl, &server.commands, schema, access::READ).is_ok())
            .collect();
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
