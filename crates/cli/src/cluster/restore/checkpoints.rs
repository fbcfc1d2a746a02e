//! Deletes the checkpoints of `russet invalidator` after a restore. They would vouch for the old values that the
//! restore has written; without them, the invalidator purges.

use std::collections::BTreeSet;

use russet_invalidator::checkpoint::PREFIX;

use super::target::Target;
use crate::admin::Result;
use crate::output::note;
use crate::session::Session;

/// A failure is only reported, because most targets have no invalidator, and their users may lack the permission.
pub(super) async fn delete(session: &Session<'_>, target: &Target) {
    // The invalidator refuses other servers.
    if target.survey.owners().all(|master| master.product().0 == "Russet")
        && let Err(error) = purge_databases(session, target).await
    {
        note(&format!(
            "If `russet invalidator` serves this cache, run CACHE.PURGE {PREFIX} yourself, because of {error}"
        ));
    }
}

async fn purge_databases(session: &Session<'_>, target: &Target) -> Result<()> {
    let mut databases = BTreeSet::new();
    for master in target.survey.owners() {
        let keyspace = session.client.fields(&master.address, &["INFO", "keyspace"]).await?;
        databases.extend(keyspace.databases().map(|(db, _)| db.to_owned()));
    }
    let mut connection = session.transfer_connection(&target.marker_owner()?.address).await?;
    for db in databases {
        if db != "0" {
            connection.call(&["SELECT", &db]).await?;
        }
        connection.call(&["CACHE.PURGE", PREFIX]).await?;
    }
    Ok(())
}
