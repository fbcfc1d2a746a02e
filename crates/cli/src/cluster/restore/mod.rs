//! `russet cluster restore`: verifies the files and the cluster, then writes every key with RESTORE. Deliberately absent:
//! following redirections. After a failover, acknowledged keys may be missing, so the restore fails and must be repeated.

mod checkpoints;
mod commands;
mod demand;
mod files;
mod index_conflicts;
mod indexes;
mod libraries;
mod marker;
mod memory;
mod permissions;
mod plan;
mod source;
mod target;
mod writer;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures_util::future::{join, try_join, try_join_all};

use super::Seed;
use crate::admin::check::RESTORE_MARKER as MARKER;
use crate::admin::{Error, Frame, FrameExt, Node, Result, Survey, bail};
use crate::output::{BYTES, Outcome, bar, counted};
use crate::session::{Session, unacknowledged_bytes};
use marker::{Holder, Marker};
use plan::Plan;
use source::Source;
use target::Target;
use writer::{Evictions, Writer, announce_restore, encode_payload};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// A backup directory, RDB files, or a directory of RDB files
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Delete all keys first, and replace the search indexes that the backup defines
    #[arg(long, conflicts_with = "merge")]
    flush: bool,
    /// Keep the existing keys, but overwrite those with the same name
    #[arg(long)]
    merge: bool,
    /// Continue even if a master evicts keys. The keys that it cannot evict must still fit
    #[arg(long)]
    allow_eviction: bool,
    /// Restore only keys with this prefix, and no functions or indexes; can be repeated
    #[arg(long, conflicts_with = "flush", value_parser = NonEmptyStringValueParser::new())]
    prefix: Vec<String>,
    /// With --prefix, do not restore keys with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX", requires = "prefix", conflicts_with = "flush")]
    exclude_prefix: Vec<String>,
}

/// The target after a complete restore.
#[derive(Default)]
struct Totals {
    /// The keys that were evicted during the restore, whether restored or not.
    evicted_keys: u64,
    present_keys: u64,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let unchanged = |error: Error| error.with_hint("Nothing was written.");
    let planned = Target::survey(session, seed).await?;
    let mut source = Source::verify(arguments, &planned).await.map_err(unchanged)?;
    let restrictions = async {
        if arguments.flush { permissions::find_restrictions(session, &planned).await } else { Ok(Vec::new()) }
    };
    let (plan, restrictions) = join(plan::check(session, &planned, &source, arguments), restrictions).await;
    let plan = plan.map_err(unchanged)?;
    let restrictions = restrictions.map_err(unchanged)?;
    permissions::check_keys(restrictions, &planned, &source).await.map_err(unchanged)?;
    if let Some(dry_run) = session.options.confirm(&plan.steps)? {
        return Ok(dry_run);
    }
    // Survey and check again, because verification and the prompt may have taken a long time.
    let mut target = Target::survey(session, seed).await?;
    if target.layout != planned.layout {
        source = Source::verify(arguments, &target).await.map_err(unchanged)?;
        let measured_layout = target.layout;
        target = Target::survey(session, seed).await?;
        if target.layout != measured_layout {
            bail!("the slots or settings of the {} keep changing; nothing was written", target.noun());
        }
    }
    // These connections postpone a failback until the restore returns.
    let announcements = try_join_all(target.survey.owners().map(|master| announce_restore(session, master)));
    let plan = plan::check(session, &target, &source, arguments);
    let (_announcements, plan) = try_join(announcements, plan).await.map_err(unchanged)?;
    let written = write(session, &target, &source, &plan, arguments).await;
    checkpoints::delete(session, &target).await;
    let totals = written.map_err(|error| {
        let remedy = if is_out_of_memory(&error) { "Raise maxmemory, and repeat" } else { "Repeat" };
        error.with_hint(&format!("The restore is incomplete. {remedy} the command to complete it."))
    })?;
    let mut text = format!("Restored {} into {}.", counted(source.keys, "key"), target.describe());
    if totals.evicted_keys > 0 {
        let evicted = counted(totals.evicted_keys, "key");
        text += &format!(" The {} evicted {evicted} meanwhile, and now has {}.", target.noun(), totals.present_keys);
    }
    Ok(Outcome::message(text)
        .with("keys", source.keys)
        .with("expired_keys", source.expired_keys)
        .with("evicted_keys", totals.evicted_keys)
        .with("present_keys", totals.present_keys)
        .with("libraries", source.libraries.len()))
}

fn is_out_of_memory(error: &Error) -> bool {
    error.code() == "OOM"
}

fn unless_refused(reply: Result<Frame>) -> Result<Option<Frame>> {
    match reply {
        Err(error) if error.is_connection_failure() => Err(error),
        reply => Ok(reply.ok()),
    }
}

async fn write(
    session: &Session<'_>,
    target: &Target,
    source: &Source,
    plan: &Plan,
    arguments: &Arguments,
) -> Result<Totals> {
    let mut marker = Marker::new(&session.client, target, source).await?;
    if plan.keeps_other_keys {
        marker.record_merge();
    }
    // A library that does not load, or an index that cannot be created, must stop the restore before any key is deleted.
    let tolerate_full_master = |result| match result {
        Err(error) if arguments.flush && is_out_of_memory(&error) => Ok(()),
        result => result,
    };
    let loads = running_masters(target)
        .map(async |master| tolerate_full_master(libraries::load(session, master, source).await));
    try_join_all(loads).await?;
    tolerate_full_master(indexes::create_all(session, target.marker_owner()?, &source.catalog).await)?;
    // After the flush, a refused definition must not leave the target empty. It is reported after the keys are written.
    let mut redefinition = Ok(());
    if arguments.flush {
        flush(session, target, source, &marker).await?;
        redefinition = indexes::replace_all(session, target.marker_owner()?, &source.catalog).await;
    }
    // The evictions of keys that were flushed afterwards do not count.
    let flushed = if arguments.flush { query_masters(session, target).await? } else { Vec::new() };
    let before: Vec<&Node> = if arguments.flush { flushed.iter().collect() } else { target.survey.owners().collect() };
    let evictions: Vec<Evictions> = before.iter().map(|master| Evictions::since(master, arguments)).collect();

    let open =
        |(index, master): (usize, _)| Writer::open(session, master, plan.window_bytes[index], evictions[index].clone());
    let (marked, writers) = join(marker.set(), try_join_all(target.survey.owners().enumerate().map(open))).await;
    marked?;
    let written = marker.maintain_during(write_keys(session, target, source, writers?, &evictions)).await;
    if written.is_err() || redefinition.is_err() {
        // Set the marker again, because it may have been evicted.
        let _ = marker.set().await;
    }
    let mut totals = written?;
    redefinition.map_err(|error| error.with_hint("The keys were restored, but not all search definitions."))?;
    // The marker is none of the user's keys, whether it was present or evicted.
    totals.evicted_keys = totals.evicted_keys.saturating_sub(marker.eviction_count());
    match marker.remove().await? {
        Holder::ThisRestore | Holder::ThisMerge => totals.present_keys = totals.present_keys.saturating_sub(1),
        Holder::Nobody => totals.evicted_keys = totals.evicted_keys.saturating_sub(1),
        Holder::AnotherRestore => {}
    }
    Ok(totals)
}

/// Includes the masters without slots.
fn running_masters(target: &Target) -> impl Iterator<Item = &Node> {
    target.survey.masters().filter(|node| node.is_cluster_up())
}

/// The current state of each master with slots.
async fn query_masters(session: &Session<'_>, target: &Target) -> Result<Vec<Node>> {
    try_join_all(target.survey.owners().map(|master| Node::query_any(&session.client, &master.address))).await
}

/// Deletes all keys. Then loads the libraries again, which a full master may have refused before.
async fn flush(session: &Session<'_>, target: &Target, source: &Source, marker: &Marker<'_>) -> Result<()> {
    let flush_master =
        async |master: &Node| session.transfer_connection(&master.address).await?.call(&["FLUSHALL", "SYNC"]).await;
    // The master that holds the marker is flushed first, so that even a partly flushed cluster is marked.
    let first = target.marker_owner()?;
    flush_master(first).await?;
    marker.set_flushing().await?;
    // A large flush blocks its master. One at a time leaves a majority of the masters responsive.
    for master in running_masters(target).filter(|master| master.address != first.address) {
        flush_master(master).await?;
    }
    try_join_all(running_masters(target).map(|master| libraries::load(session, master, source))).await?;
    Ok(())
}

/// Succeeds once the masters that were surveyed, and their connected replicas, have received every key.
async fn write_keys(
    session: &Session<'_>,
    target: &Target,
    source: &Source,
    mut writers: Vec<Writer<'_>>,
    evictions: &[Evictions],
) -> Result<Totals> {
    let survey = &target.survey;
    send_keys(target, source, &mut writers).await?;
    try_join_all(writers.iter_mut().map(|writer| await_replicas(session, survey, writer))).await?;
    let current_masters = query_masters(session, target).await?;
    let mut totals = Totals::default();
    for ((master, current), evictions) in survey.owners().zip(&current_masters).zip(evictions) {
        if current.info.text("run_id") != master.info.text("run_id")
            || current.member.slots != master.member.slots
            || !current.is_cluster_up()
        {
            bail!("{} has restarted, failed over or migrated slots during the restore", master.address);
        }
        evictions.check(&current.info)?;
        totals.evicted_keys += evictions.count(&current.info);
        totals.present_keys += current.info.key_count();
    }
    Ok(totals)
}

async fn send_keys(target: &Target, source: &Source, writers: &mut [Writer<'_>]) -> Result<()> {
    let layout = &target.layout;
    let bar = bar("restoring", source.bytes, BYTES);
    let mut payload = Vec::new();
    let mut checked_at = Instant::now();
    let mut keys = 0;
    for file in &source.files {
        let mut rdb = source.open(file, layout, &bar)?;
        while let Some((_, key)) = rdb.next_key()? {
            let entry = key.entry.read();
            if source.selects(entry) && !source.has_expired(entry) {
                encode_payload(&mut payload, entry);
                let slot = layout.pinned.slot_in(key.db.0, entry.key());
                writers[layout.master_of(slot)].restore(key.db.0, entry, &payload).await?;
                keys += 1;
            }
            if checked_at.elapsed() > CHECK_INTERVAL {
                for writer in &mut *writers {
                    writer.request_eviction_check().await?;
                }
                checked_at = Instant::now();
            }
        }
    }
    if keys != source.keys {
        bail!("the files have changed since they were verified");
    }
    Ok(())
}

/// Waits until the master has executed every request, and its connected replicas have acknowledged them.
async fn await_replicas(session: &Session<'_>, survey: &Survey, writer: &mut Writer<'_>) -> Result<()> {
    let master = writer.master;
    let mut deadline = session.options.deadline();
    let replicas = match master.is_standalone() {
        true => master.online_replicas().len(),
        false => survey.replicas_of(master).filter(|replica| replica.is_link_up()).count(),
    };
    while writer.call(&[b"WAIT", replicas.to_string().as_bytes(), b"500"]).await?.count() < replicas as u64 {
        let info = session.client.fields(&master.address, &["INFO", "replication"]).await?;
        deadline.approach(unacknowledged_bytes(&info, info.number("master_repl_offset")));
        deadline.observe(&info);
        deadline.pause(&format!("the replicas of {} have not received all keys", master.address)).await?;
    }
    Ok(())
}
