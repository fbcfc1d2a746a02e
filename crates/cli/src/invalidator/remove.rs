//! `russet invalidator drop`. The slot is removed even if the cache is gone, because it retains the database's log.

use russet_invalidator::checkpoint;

use super::Setup;
use super::cache::purge;
use super::postgres::Control;
use crate::admin::{Error, Result, bail};
use crate::output::{Outcome, counted};
use crate::session::Options;

pub(super) async fn run(setup: &Setup, options: &Options) -> Result<Outcome> {
    let name = &setup.settings.name;
    let mut control = Control::open(&setup.database, &setup.settings).await?;
    let has_slot = control.has_own_slot(&setup.settings)?;
    if !control.try_lock(name).await? {
        bail!("an invalidator is running; stop all its instances first");
    }
    let prefix = checkpoint::key_prefix(name);
    let mut plan = Vec::from_iter(has_slot.then(|| format!("drop the replication slot {name} on {}", control.host())));
    plan.push(format!("delete the checkpoints {prefix}* from the cache"));
    if let Some(outcome) = options.confirm(&plan)? {
        return Ok(outcome);
    }
    if has_slot {
        control.drop_slot(name).await?;
    }
    let slot = if has_slot { format!("Dropped the slot {name}") } else { format!("The slot {name} does not exist") };
    let count = delete_checkpoints(setup, &prefix).await.map_err(|error: Error| {
        error.with_hint(&format!("{slot}, but checkpoints may remain. They take a few hundred bytes on each master."))
    })?;
    let text = format!("{slot}. Deleted {}. The publication remains.", counted(count, "checkpoint"));
    Ok(Outcome::message(text).with("dropped_slot", has_slot).with("deleted_checkpoints", count))
}

/// A purge also finds the checkpoints that have moved with their slots.
async fn delete_checkpoints(setup: &Setup, prefix: &str) -> Result<u64> {
    let client = setup.cache.client();
    let owners = setup.cache.owners(&client).await?;
    purge(&client, &owners, prefix).await
}
