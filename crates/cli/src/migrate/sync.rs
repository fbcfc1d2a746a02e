//! Makes the targets replicas, and waits until they have the data.

use std::time::Duration;

use indicatif::HumanBytes;

use super::facts::is_master;
use super::layout::Shard;
use super::settings::{Candidacy, set_candidacy};
use super::{Migration, list};
use crate::admin::address::Address;
use crate::admin::{Error, Node, Result, bail};
use crate::cluster::join;
use crate::output::bar;
use crate::session::{Session, concurrently};

/// The limit of full syncs per target. Exceeding it means that the syncs keep failing.
const FULL_SYNCS_MAX: u64 = 4;
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn replicate(migration: &Migration<'_>) -> Result<()> {
    let session = migration.session;
    let shards = &migration.layout.shards;
    let mut nodes: Vec<&Node> = shards.iter().map(|shard| &shard.master).collect();
    let mut joining = Vec::new();
    nodes.extend(shards.iter().flat_map(|shard| &shard.old_replicas));
    for Shard { master, targets, .. } in shards {
        for target in targets {
            // A target must not be promoted before its data have been compared.
            if is_master(target) {
                set_candidacy(migration, target, Candidacy::Excluded).await?;
            }
            if target.is_standalone() {
                follow(session, target, &master.member.address).await?;
            } else if target.member.master_id.as_deref() != Some(master.id()) {
                nodes.push(target);
                joining.push((target, master));
            }
        }
    }
    join::introduce(session, &nodes, nodes.len() - joining.len(), &joining).await?;
    let syncs = shards.iter().map(async |shard| {
        for target in &shard.targets {
            let hint = format!("See the log of {}.", target.address);
            await_sync(session, shard, target).await.map_err(|error| error.with_hint(&hint))?;
        }
        Ok(())
    });
    concurrently(syncs).await?;
    if !nodes[0].is_standalone() {
        // Wait until all masters know the new replicas, because a master votes only for a replica that it knows.
        session
            .survey_until(&nodes[0].address, &|survey| Ok(survey.owners().find_map(|node| survey.disagreement(node))))
            .await?;
    }
    Ok(())
}

/// Returns an error once a master keeps repeating full syncs, each of which makes Redis fork.
pub(super) async fn detect_sync_loop(migration: &Migration<'_>) -> Error {
    const LIMIT: &str = "client-output-buffer-limit";
    const OVERFLOWS: &str = "client_output_buffer_limit_disconnections";
    let client = &migration.session.client;
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        for Shard { master, targets, .. } in migration.layout.shards.iter().filter(|shard| !shard.targets.is_empty()) {
            let Ok(stats) = client.fields(&master.address, &["INFO", "stats"]).await else { continue };
            let added = |field| stats.number(field).saturating_sub(master.info.number(field));
            if added("sync_full") <= FULL_SYNCS_MAX * targets.len() as u64 {
                continue;
            }
            let error = Error::from(format!(
                "{} cannot sync with {}: the full sync keeps failing",
                list(targets),
                master.address
            ));
            let certainty = match (stats.text(OVERFLOWS), added(OVERFLOWS)) {
                ("", _) => "probably ",
                (_, 0) => return error.with_hint("See their logs."),
                _ => "",
            };
            let config = client.fields(&master.address, &["CONFIG", "GET", LIMIT]).await.unwrap_or_default();
            return error.with_hint(&format!(
                "The source's replica buffer {certainty}overflows. Raise its {LIMIT} for replicas (now \"{}\"), or use --copy.",
                config.text(LIMIT)
            ));
        }
    }
}

/// Keeps the targets from requesting further full syncs after a failure. A cluster replica cannot be detached, so the
/// targets are given invalid replication credentials. The next run restores them, as it does any credentials that
/// differ from the source's.
pub(super) async fn suspend(migration: &Migration<'_>, mut error: Error) -> Error {
    let client = &migration.session.client;
    let can_restore = !migration.arguments.skips("masteruser") && !migration.arguments.skips("masterauth");
    for shard in migration.layout.shards.iter().filter(|shard| !shard.is_switched) {
        let Ok(master) = shard.current_master(migration.session).await else { continue };
        let full_syncs = master.info.number("sync_full").saturating_sub(shard.master.info.number("sync_full"));
        // Skip a target that was in sync before this run, because it may be needed for a failover.
        for Node { address, .. } in shard.targets.iter().filter(|target| full_syncs > 0 && !target.is_link_up()) {
            if full_syncs <= shard.targets.len() as u64
                && Node::query_any(client, address).await.is_ok_and(|node| node.is_link_up())
            {
                continue;
            }
            let login = ["CONFIG", "SET", "masteruser", "suspended-by-russet-migrate", "masterauth", "none"];
            error = error.with_hint(&match can_restore && client.call(address, &login).await.is_ok() {
                true => format!("To spare the source, {address} starts no further sync until the next run."),
                false => format!("{address} keeps trying to sync until you stop it."),
            });
        }
    }
    error
}

/// Makes `replica` replicate the server at `master`, unless it already does.
pub(super) async fn follow(session: &Session<'_>, replica: &Node, master: &Address) -> Result<()> {
    let client = &session.client;
    let port = master.port.to_string();
    let info = client.fields(&replica.address, &["INFO", "replication"]).await?;
    if (info.text("master_host"), info.text("master_port")) != (&master.host, &port) {
        session.options.deadline().call(session, &replica.address, &["REPLICAOF", &master.host, &port]).await?;
    }
    Ok(())
}

/// Waits until the replica has every write that the master has now.
pub(super) async fn catch_up(session: &Session<'_>, master: &Node, replica: &Node) -> Result<()> {
    let state = async |node: &Node| session.client.fields(&node.address, &["INFO", "replication"]).await;
    let goal = state(master).await?;
    let mut deadline = session.options.deadline();
    loop {
        // Poll a few times without sleeping: writes may be paused, and the replica is usually less than a round trip
        // behind.
        for _ in 0..3 {
            let own = state(replica).await?;
            if own.text("master_link_status") == "up"
                && own.text("master_replid") == goal.text("master_replid")
                && own.number("slave_repl_offset") >= goal.number("master_repl_offset")
            {
                return Ok(());
            }
            deadline.approach(goal.number("master_repl_offset").saturating_sub(own.number("slave_repl_offset")));
            deadline.observe(&own);
        }
        deadline.pause(&format!("{} has not caught up with {}", replica.address, master.address)).await?;
    }
}

/// Waits until a target has synced. The time limit applies only while there is no progress.
async fn await_sync(session: &Session<'_>, shard: &Shard, target: &Node) -> Result<()> {
    let address = &target.address;
    let mut deadline = session.options.deadline();
    let bar = bar("syncing", shard.master.info.key_count(), "{prefix}, {pos} of {len} keys");
    loop {
        let master = shard.current_master(session).await?;
        let current = match Node::query_any(&session.client, address).await {
            Ok(current) => current,
            // Retry, because a server may not reply while it loads its data.
            Err(error) => {
                deadline.retry(error).await?;
                continue;
            }
        };
        let info = &current.info;
        let reason = current.info.text("master_link_down_reason");
        // Also wait for the AOF: until its first rewrite completes, the data would not survive a restart.
        let is_rewriting = info.number("aof_rewrite_in_progress") == 1;
        if current.is_link_up() && !is_rewriting && info.number("aof_rewrite_scheduled") == 0 {
            return catch_up(session, &master, target).await;
        }
        let cause = format!("{address} cannot sync with {} {reason}", master.address);
        if reason == "unsupported-snapshot" {
            bail!("{}", cause.trim_end());
        }
        if current.is_loading() || is_rewriting || master.info.number("rdb_bgsave_in_progress") == 1 {
            deadline.extend();
        }
        deadline.observe(&master.info);
        bar.set_prefix(format!("{} received", HumanBytes(info.number("master_sync_read_bytes"))));
        bar.set_position(info.key_count());
        deadline.pause(cause.trim_end()).await?;
    }
}
