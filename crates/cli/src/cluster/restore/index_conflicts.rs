//! Compares the search definitions of the files with those of the target. A full master refuses to create any
//! definition until it has been flushed, so a trial cannot find these conflicts in time.

use super::Arguments;
use super::target::Target;
use crate::admin::{Connection, FrameExt, Result, bail};
use crate::search::catalog::{self, Catalog, INDEXES_MAX};
use crate::session::Session;

/// Asks a master which index a name refers to.
struct Resolver {
    connection: Connection,
    /// Whether the master refuses FT.INFO itself. Each further attempt would add a denial to its ACL LOG.
    is_refused: bool,
    has_unchecked_names: bool,
}

/// Fails if the target cannot accept `catalog` without losing another index. Returns warnings. `is_trial_refused` means
/// that the definitions will be created only after the flush.
pub(super) async fn check(
    session: &Session<'_>,
    target: &Target,
    catalog: &Catalog,
    arguments: &Arguments,
    is_trial_refused: bool,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    // Outside a cluster, the flush also drops every definition.
    let drops_all = arguments.flush && !target.layout.is_cluster;
    if drops_all && is_trial_refused {
        return Ok(warnings);
    }
    // No command lists the target's dictionaries, or reports the memory of its words.
    if is_trial_refused && has_words(catalog) {
        warnings.push("warning: not checked whether the full target accepts the synonyms and dictionaries".to_owned());
    }
    if catalog.definitions().is_empty() {
        return Ok(warnings);
    }
    check_count(target, catalog)?;
    let address = &target.marker_owner()?.address;
    let connection = session.client.connect(address).await?;
    let mut resolver = Resolver { connection, is_refused: false, has_unchecked_names: false };
    let is_replaced = |index: &[u8]| drops_all || (arguments.flush && catalog.position(index).is_some());
    let mut conflicts = Vec::new();
    for definition in catalog.definitions() {
        let name: &[u8] = &definition.schema.name;
        let index = name.escape_ascii();
        if let Some(owner) = resolver.resolve(name).await? {
            // The flush drops a replaced index with its aliases, but an earlier trial would fail.
            let is_freed_in_time = is_trial_refused && is_replaced(&owner);
            if owner != name && !is_freed_in_time {
                let owner = owner.escape_ascii();
                conflicts.push(format!(
                    "the name of the backup's index {index} is an alias of the target's index {owner}; \
                     run `russet cli {address} FT.ALIASDEL {index}` first"
                ));
            }
        }
        for alias in &definition.aliases {
            let Some(owner) = resolver.resolve(alias).await? else { continue };
            let is_index = owner == *alias;
            let alias = alias.escape_ascii();
            if is_index {
                conflicts.push(format!(
                    "the alias {alias} of the backup's index {index} is the name of an index of the target; \
                     if that index is obsolete, run `russet cli {address} FT.DROPINDEX {alias}` first"
                ));
            } else if owner != name && !is_replaced(&owner) {
                let owner = owner.escape_ascii();
                warnings.push(format!("warning: the alias {alias} moves from the index {owner} to {index}"));
            }
        }
    }
    if !conflicts.is_empty() {
        bail!("{}", conflicts.join("\n"));
    }
    if resolver.has_unchecked_names {
        warnings.push(
            "warning: not checked whether the target uses the names of the indexes and aliases; that needs ~* +ft.info"
                .to_owned(),
        );
    }
    Ok(warnings)
}

fn has_words(catalog: &Catalog) -> bool {
    let commands = catalog.commands_since(&Catalog::default());
    commands.iter().any(|words| words[0] == b"FT.SYNUPDATE" || words[0] == b"FT.DICTADD")
}

fn check_count(target: &Target, catalog: &Catalog) -> Result<()> {
    let others = target.layout.indexes.iter().filter(|index| catalog.position(&index.name).is_none());
    let count = others.count() + catalog.definitions().len();
    if count > INDEXES_MAX {
        let excess = count - INDEXES_MAX;
        bail!(
            "the target would have {count} search indexes, but the limit is {INDEXES_MAX}; \
             drop {excess} that the backup does not define"
        );
    }
    Ok(())
}

impl Resolver {
    /// The name of the index that has this name or alias. None if there is no such index, or if that is unknown.
    async fn resolve(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>> {
        if self.is_refused {
            return Ok(None);
        }
        match self.connection.call_bytes(&[b"FT.INFO", name]).await {
            Ok(info) => Ok(info.field("index_name").map(|index| index.bytes().to_vec())),
            Err(error) if error.is_connection_failure() => Err(error),
            Err(error) if error.reply().ends_with(&catalog::not_found(name).to_string()) => Ok(None),
            Err(error) => {
                self.is_refused = !error.reply().contains("permissions to query the index");
                self.has_unchecked_names = true;
                Ok(None)
            }
        }
    }
}
