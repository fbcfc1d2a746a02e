//! `russet invalidator drop`. PostgreSQL's slot is removed even if the cache is gone, because it retains the database's
//! log.

use russet_invalidator::checkpoint;
use russet_invalidator::target::Protocol;

use super::Setup;
use super::cache::purge;
use super::database::{Primary, open_primary};
use crate::admin::{Error, Result, bail};
use crate::output::{Outcome, counted};
use crate::session::Options;

pub(super) async fn run<P: Primary>(setup: &Setup, options: &Options) -> Result<Outcome> {
    let name = &setup.settings.name;
    let mut primary: P = open_primary(&setup.database, &setup.settings).await?;
    let has_slot = primary.has_slot(&setup.settings)?;
    if !primary.try_lock(name).await? {
        bail!("an invalidator is running; stop all its instances first");
    }
    let prefix = checkpoint::key_prefix(name);
    let mut plan = Vec::from_iter(has_slot.then(|| format!("drop the replication slot {name} on {}", primary.host())));
    plan.push(format!("delete the checkpoints {prefix}* from the cache"));
    if let Some(outcome) = options.confirm(&plan)? {
        return Ok(outcome);
    }
    if has_slot {
        primary.drop_slot(name).await?;
    }
    let slot = match setup.database.target.protocol {
        Protocol::Postgres if has_slot => format!("Dropped the slot {name}. The publication remains."),
        Protocol::Postgres => format!("The slot {name} does not exist."),
        Protocol::Mysql => "The database keeps nothing for the invalidator.".to_owned(),
    };
    let count = delete_checkpoints(setup, &prefix).await.map_err(|error: Error| {
        error.with_hint(&format!("{slot} Checkpoints may remain. They take a few hundred bytes on each master."))
    })?;
    let text = format!("{slot} Deleted {}.", counted(count, "checkpoint"));
    Ok(Outcome::message(text).with("dropped_slot", has_slot).with("deleted_checkpoints", count))
}

/// A purge also finds the checkpoints that have moved with their slots.
async fn delete_checkpoints(setup: &Setup, prefix: &str) -> Result<u64> {
    let client = setup.cache.client();
    let owners = setup.cache.owners(&client).await?;
    purge(&client, &owners, prefix).await
}
