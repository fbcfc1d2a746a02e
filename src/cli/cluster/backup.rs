//! `russet cluster backup`: fetches a snapshot from each master, as a replica would.
//!
//! A snapshot is valid for a slot only if the master owned the slot, and was not migrating it, both before and after
//! the snapshot began, in the same process and config epoch. A slot that left and returned would have changed the
//! epoch. Slots without a valid snapshot are fetched from their new owners in another round.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Buf;
use clap::Args;
use futures_util::future::try_join_all;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::json;

use super::Seed;
use super::backup_schedule::{self, Schedule};
use super::manifest::{self, Entry, Manifest, shard_files};
use super::rdb_file::RdbFile;
use crate::admin::address::Address;
use crate::admin::check::RESTORE_MARKER;
use crate::admin::connection::Connection;
use crate::admin::survey::{Node, Survey};
use crate::admin::topology::{abbreviate, all_slots, common_slots};
use crate::admin::{Result, bail};
use crate::cli::output::{BYTES, Outcome, PathContext, bar, counted, note};
use crate::cli::session::Session;
use crate::cluster::slots::SlotSet;

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const EOF_MARK_BYTES: usize = 40;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The directory to create; an existing backup is never overwritten
    dir: PathBuf,
    #[command(flatten)]
    schedule: backup_schedule::Arguments,
}

/// A backup's response to the data of an incomplete restore.
#[derive(Clone, Copy)]
enum IncompleteRestore {
    Warn,
    /// Such data would displace a schedule's complete backups, including the one that is being restored.
    Refuse,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let survey = survey(session, seed).await?;
    let schedule = Schedule::new(&arguments.schedule, &arguments.dir, &survey);
    // Nobody is present to repeat a scheduled run, so it waits for the successor of a failed master.
    if schedule.is_none() || session.options.dry_run {
        survey.owners().try_for_each(Node::require_reachable)?;
    }
    if survey.owners().count() == 0 {
        bail!("{seed} has not joined a cluster");
    }
    match schedule {
        Some(schedule) => write_scheduled(session, survey, &schedule).await,
        None => write(session, survey, &arguments.dir, IncompleteRestore::Warn).await,
    }
}

/// Writes a dated backup, and then deletes those that the schedule no longer keeps.
async fn write_scheduled(session: &Session<'_>, survey: Survey, schedule: &Schedule<'_>) -> Result<Outcome> {
    if session.options.dry_run {
        let mut steps = plan(&survey, &schedule.next_path());
        let filled = survey.owners().filter(|node| node.info.key_count() > 0);
        let empty = filled.fold(all_slots(), |slots, node| slots.without(&node.member.slots));
        let earlier = schedule.list()?;
        let obsolete = earlier.obsolete_after(empty);
        steps.extend(earlier.interrupted.iter().chain(&obsolete).map(|path| format!("delete {}", path.display())));
        if let Some(dry_run) = session.options.confirm(&steps)? {
            return Ok(dry_run);
        }
    }
    let _lock = schedule.lock(session.options.deadline()).await?;
    let earlier = schedule.list()?;
    // A directory that cannot be deleted prevents neither the backup nor the other deletions.
    let mut failures = Vec::new();
    for path in &earlier.interrupted {
        if let Err(error) = backup_schedule::delete(path) {
            failures.push(error.message);
        }
    }
    let dir = schedule.begin(&earlier).await?;
    let mut outcome = match write(session, survey, &dir, IncompleteRestore::Refuse).await {
        Ok(outcome) => outcome,
        Err(error) => {
            // If this fails too, the next run deletes the directory.
            let _ = backup_schedule::delete(&dir);
            return Err(error);
        }
    };
    // The new directory must survive a power failure that the deletions survive.
    sync(&dir.join(".."))?;
    let mut deleted = Vec::new();
    for path in earlier.obsolete_after(backup_schedule::slots_of_empty_shards(&dir)?) {
        if let Err(error) = backup_schedule::delete(&path) {
            failures.push(error.message);
            continue;
        }
        outcome.text += &format!("\nDeleted {}.", path.display());
        deleted.push(path.display().to_string());
    }
    if !failures.is_empty() {
        bail!("the backup in {} is complete, but older ones cannot be deleted: {}", dir.display(), failures.join("; "));
    }
    Ok(outcome.with("directory", dir.display().to_string()).with("deleted", deleted))
}

fn plan(survey: &Survey, dir: &Path) -> Vec<String> {
    let step = |node: &Node| {
        format!("save {} from {} in {}", counted(node.info.key_count(), "key"), node.address, dir.display())
    };
    survey.owners().map(step).collect()
}

/// Writes and verifies one backup.
async fn write(session: &Session<'_>, survey: Survey, dir: &Path, on_restore: IncompleteRestore) -> Result<Outcome> {
    let complete = dir.join(manifest::NAME);
    let partial = dir.join(manifest::PARTIAL_NAME);
    if complete.exists() || (dir.exists() && !partial.exists() && !shard_files(dir)?.is_empty()) {
        bail!("{} already contains a backup; choose another directory", dir.display());
    }
    if session.options.dry_run
        && let Some(dry_run) = session.options.confirm(&plan(&survey, dir))?
    {
        return Ok(dry_run);
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir).at(dir)?;
    let mut marker = File::options().append(true).create(true).mode(0o600).open(&partial).at(&partial)?;
    if matches!(marker.try_lock(), Err(fs::TryLockError::WouldBlock)) || complete.exists() {
        bail!("another backup is being written to {}", dir.display());
    }
    let discard = || shard_files(dir)?.iter().try_for_each(|path| fs::remove_file(path).at(path));
    discard()?;
    let started_at = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let files = collect(session, survey, dir, on_restore).await.map_err(|error| {
        // Deleting the partial backup frees space if the disk is full. If some files cannot be deleted, the partial
        // manifest stays and marks them as incomplete.
        let _ = discard().and_then(|()| fs::remove_file(&partial).at(&partial));
        error.with_hint("No backup was written.")
    })?;
    let (keys, bytes) = files.iter().fold((0, 0), |(keys, bytes), file| (keys + file.keys, bytes + file.bytes));
    let text = format!(
        "Saved {} to {} ({}, {}).",
        counted(keys, "key"),
        dir.display(),
        counted(files.len(), "file"),
        HumanBytes(bytes)
    );
    let manifest = json!(Manifest { version: manifest::VERSION, started_at, files });
    marker.set_len(0).at(&partial)?;
    marker.write_all(format!("{manifest:#}\n").as_bytes()).and_then(|()| marker.sync_all()).at(&partial)?;
    fs::rename(&partial, &complete).at(&complete)?;
    sync(dir)?;
    // Errors are ignored, because the parent directory may not be readable.
    let _ = sync(&dir.join(".."));
    Ok(Outcome::message(text).with("keys", keys).with("bytes", bytes).with("manifest", manifest))
}

async fn survey(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    match session.survey_standalone(seed).await? {
        Some(survey) => Ok(survey),
        None => session.survey(seed).await,
    }
}

fn sync(path: &Path) -> Result<()> {
    File::open(path).and_then(|file| file.sync_all()).at(path)
}

/// Fetches snapshots until they cover every slot.
async fn collect(
    session: &Session<'_>,
    mut survey: Survey,
    dir: &Path,
    on_restore: IncompleteRestore,
) -> Result<Vec<Entry>> {
    let mut missing = all_slots();
    let mut files = Vec::new();
    let mut file_count = 0;
    let mut deadline = None;
    let mut reported = String::new();
    loop {
        let mut tasks = Vec::new();
        for (node, slots) in assign(&survey, &missing) {
            file_count += 1;
            tasks.push((node, slots, manifest::shard_file_name(file_count)));
        }
        let style =
            ProgressStyle::with_template("{spinner} downloading: {bytes}, {bytes_per_sec}").expect("a valid template");
        let progress = ProgressBar::no_length().with_style(style);
        let results = try_join_all(tasks.iter().map(async |(node, slots, name)| {
            match fetch(session, node, slots, &dir.join(name), &progress).await {
                Err(error) if !error.is_transient() => Err(error),
                result => Ok(result),
            }
        }))
        .await?;
        progress.finish_and_clear();
        let mut cause = match survey.masters().any(|node| !node.member.open_slots().is_empty()) {
            true => "a key-by-key migration is open; if it was interrupted, run `russet cluster fix`".to_owned(),
            false => "their master is down or has changed".to_owned(),
        };
        for ((node, _, name), result) in tasks.into_iter().zip(results) {
            let path = dir.join(&name);
            match result {
                Ok(slots) if !slots.is_empty() => {
                    let (entry, slots) = verify(&path, name, &slots, &node.address, on_restore)?;
                    missing = missing.without(&slots);
                    if !slots.is_empty() {
                        deadline = None;
                    }
                    files.push(entry);
                    continue;
                }
                Ok(_) => {}
                Err(error) => cause = error.message,
            }
            if path.exists() {
                fs::remove_file(&path).at(&path)?;
            }
        }
        if missing.is_empty() {
            return Ok(files);
        }
        let cause = format!("slots {} are not saved yet: {cause}", abbreviate(&missing));
        let deadline = deadline.get_or_insert_with(|| session.options.deadline());
        if survey.owners().any(Node::is_loading) {
            deadline.extend();
        }
        deadline.pause(&cause).await?;
        if cause != reported {
            note(&format!("Retrying: {cause}"));
            reported = cause;
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
        survey = survey_again(session, &survey).await?;
    }
}

/// Chooses a master for each missing slot. If two masters claim a slot, the newer claim wins.
fn assign<'a>(survey: &'a Survey, missing: &SlotSet) -> Vec<(&'a Node, SlotSet)> {
    let mut unassigned = survey.masters().fold(missing.clone(), |slots, node| slots.without(&node.member.open_slots()));
    let mut owners: Vec<&Node> = survey.owners().collect();
    owners.sort_by_key(|node| Reverse(node.member.config_epoch));
    let mut tasks = Vec::new();
    for node in owners {
        let slots = common_slots(&unassigned, &node.member.slots);
        unassigned = unassigned.without(&slots);
        if !slots.is_empty() && node.is_cluster_up() {
            tasks.push((node, slots));
        }
    }
    tasks.sort_by_key(|(_, slots)| slots.iter().next());
    tasks
}

/// Surveys the cluster again through any node that was reachable, because the original seed may have failed or left the
/// cluster.
async fn survey_again(session: &Session<'_>, previous: &Survey) -> Result<Survey> {
    for node in previous.reachable() {
        if let Ok(survey) = survey(session, &node.address).await
            && survey.node(node.id()).is_some()
            && survey.owners().count() > 0
        {
            return Ok(survey);
        }
    }
    bail!("no node is reachable any more")
}

/// Downloads a snapshot, and returns the subset of the wanted slots for which it is valid.
async fn fetch(
    session: &Session<'_>,
    before: &Node,
    wanted: &SlotSet,
    path: &Path,
    progress: &ProgressBar,
) -> Result<SlotSet> {
    let mut connection = session.transfer_connection(&before.address).await?;
    // Announce support for the master's own RDB dialect. Otherwise the master aborts running slot imports or omits
    // newer types.
    connection.call(&["REPLCONF", "capa", "eof", "capa", "russet", "rdb-only", "1"]).await?;
    if let (("Valkey", version), Some(_)) = (before.product(), before.dialect()) {
        connection.call(&["REPLCONF", "version", version]).await?;
    }
    connection.send(b"*1\r\n$4\r\nSYNC\r\n").await?;
    // Empty lines are keepalives.
    let mut header = String::new();
    while header.is_empty() {
        header = connection.line().await?;
        progress.tick();
    }
    if let Some(message) = header.strip_prefix('-') {
        return Err(connection.error_reply(message));
    }
    let after = Node::query_any(&session.client, &before.address).await?;
    let is_unchanged = after.info.text("run_id") == before.info.text("run_id")
        && after.member.config_epoch == before.member.config_epoch;
    let slots = common_slots(wanted, &after.member.slots).without(&after.member.open_slots());
    if !is_unchanged || !after.is_cluster_up() || slots.is_empty() {
        return Ok(SlotSet::default());
    }
    download(&mut connection, &header, path, progress).await?;
    Ok(slots)
}

/// Downloads a snapshot to `path`. The header announces either the snapshot's length, or a random marker that follows
/// the snapshot.
async fn download(connection: &mut Connection, header: &str, path: &Path, progress: &ProgressBar) -> Result<()> {
    let (mark, mut remaining) = match (header.strip_prefix("$EOF:"), header.strip_prefix('$').map(str::parse)) {
        (Some(mark), _) if mark.len() == EOF_MARK_BYTES => (mark.as_bytes(), usize::MAX),
        (_, Some(Ok(length))) => (&[][..], length),
        _ => return Err(connection.failure("invalid reply to SYNC")),
    };
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path).at(path)?;
    loop {
        let length = connection.input.len().saturating_sub(mark.len()).min(remaining);
        file.write_all(&connection.input[..length]).at(path)?;
        connection.input.advance(length);
        remaining -= length;
        progress.inc(length as u64);
        if remaining == 0 || (!mark.is_empty() && connection.input == mark) {
            return Ok(());
        }
        connection.fill().await?;
    }
}

/// Makes a file durable, and verifies that `restore` can decode it. Returns the file's manifest entry and the slots
/// that the file holds.
fn verify(
    path: &Path,
    name: String,
    slots: &SlotSet,
    source: &Address,
    on_restore: IncompleteRestore,
) -> Result<(Entry, SlotSet)> {
    sync(path)?;
    let bytes = fs::metadata(path).at(path)?.len();
    let mut file = RdbFile::open(path, slots, &bar("verifying", bytes, BYTES))?;
    let mut keys = 0;
    while let Some((_, key)) = file.next_key()? {
        keys += 1;
        if key.db.0 == 0 && key.entry.read().key() == RESTORE_MARKER.as_bytes() {
            report_incomplete_restore(on_restore)?;
        }
    }
    let slots = file.complete_slots().clone();
    Ok((
        Entry {
            name,
            bytes,
            sha256: manifest::sha256(path)?,
            slots: slots.to_string(),
            keys,
            source: source.to_string(),
        },
        slots,
    ))
}

fn report_incomplete_restore(on_restore: IncompleteRestore) -> Result<()> {
    const CAUSE: &str = "a restore is running or was interrupted, so keys may be missing";
    match on_restore {
        IncompleteRestore::Warn => note(&format!("warning: {CAUSE}")),
        IncompleteRestore::Refuse => {
            bail!("{CAUSE}; complete it, or delete the key {RESTORE_MARKER} to accept the data")
        }
    }
    Ok(())
}
