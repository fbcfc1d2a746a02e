//! `russet cluster backup`: fetches a snapshot from each master, as a replica would.
//!
//! A snapshot is valid for a slot only if the master owned the slot, and was not migrating it, both before and after
//! the snapshot began, in the same process and config epoch. A slot that left and returned would have changed the
//! epoch. Slots without a valid snapshot are fetched from their new owners in another round.

pub(super) mod list;
pub(super) mod manifest;
mod retention;
mod schedule;

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Buf;
use clap::Args;
use futures_util::future::try_join_all;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::json;

use super::Seed;
use crate::admin::address::Address;
use crate::admin::check::RESTORE_MARKER;
use crate::admin::topology::{abbreviate, all_slots, common_slots};
use crate::admin::{Connection, Node, Result, Survey, bail};
use crate::cluster::rdb_file::RdbFile;
use crate::output::{BYTES, Outcome, PathContext, bar, counted, note};
use crate::session::Session;
use manifest::{Backup, Entry, SlotCounts, shard_files};
use retention::{Census, History};
use russet_protocols::cluster::SlotSet;
use schedule::{Backups, Schedule};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const EOF_MARK_BYTES: usize = 40;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The directory to create; an existing backup is never overwritten
    dir: PathBuf,
    #[command(flatten)]
    schedule: schedule::Arguments,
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
    let Some(keep) = arguments.schedule.keep else { return run_once(session, seed, &arguments.dir).await };
    let sources = match &arguments.schedule.cluster_name {
        Some(name) => vec![name.clone()],
        None if session.options.dry_run => schedule::identify(&survey_now(session, seed).await?),
        None => schedule::identify(&await_survey(session, seed).await?),
    };
    let schedule = Schedule::new(&arguments.schedule, &arguments.dir, sources);
    if session.options.dry_run
        && let Some(dry_run) = session.options.confirm(&plan_scheduled(session, seed, &schedule, keep).await?)?
    {
        return Ok(dry_run);
    }
    run_scheduled(session, seed, &schedule, keep).await
}

async fn run_once(session: &Session<'_>, seed: &Address, dir: &Path) -> Result<Outcome> {
    let survey = survey_now(session, seed).await?;
    let is_partial = dir.join(manifest::PARTIAL_NAME).exists();
    if dir.join(manifest::NAME).exists() || (dir.exists() && !is_partial && !shard_files(dir)?.is_empty()) {
        bail!("{} already contains a backup; choose another directory", dir.display());
    }
    if session.options.dry_run
        && let Some(dry_run) = session.options.confirm(&plan(&survey, dir))?
    {
        return Ok(dry_run);
    }
    let (mut backup, marker) = write_files(session, survey, dir, IncompleteRestore::Warn).await?;
    // Only a schedule compares the counts.
    backup.keys_by_slot = None;
    write_manifest(&backup, marker)?;
    sync_directory(dir)?;
    // Errors are ignored, because the parent directory may not be readable.
    let _ = sync_directory(&dir.join(".."));
    Ok(report("Saved", &backup))
}

/// Writes a dated backup, unless this run already has one. Then deletes those that the schedule no longer keeps.
async fn run_scheduled(
    session: &Session<'_>,
    seed: &Address,
    schedule: &Schedule<'_>,
    keep: NonZeroUsize,
) -> Result<Outcome> {
    let _lock = schedule.lock(session.options.deadline()).await?;
    let mut backups = schedule.list()?;
    // A directory that cannot be deleted prevents neither the backup nor the other deletions.
    let mut failures = Vec::new();
    for path in &backups.interrupted {
        if let Err(error) = schedule::delete(path) {
            failures.push(error.message);
        }
    }
    let is_retry = backups.of_this_run.is_some();
    let backup = match backups.of_this_run.take() {
        Some(backup) => backup,
        None => write_dated(session, seed, schedule, &mut backups).await?,
    };
    let dir = &backup.dir;
    // The new backup must survive a power failure that the deletions survive.
    if let Err(error) = sync_directory(dir).and_then(|()| sync_directory(&dir.join(".."))) {
        bail!("the backup in {} is complete, but may not be durable, so older ones are kept: {error}", dir.display());
    }
    let mut outcome = report(if is_retry { "This run has already saved" } else { "Saved" }, &backup);
    let rotation = backups.complete.rotation(keep);
    for warning in rotation.spared.values() {
        note(warning);
    }
    let mut deleted = Vec::new();
    for path in rotation.obsolete {
        if let Err(error) = schedule::delete(&path) {
            failures.push(error.message);
            continue;
        }
        outcome.text += &format!("\nDeleted {}.", path.display());
        deleted.push(path.display().to_string());
    }
    if !failures.is_empty() {
        bail!("the backup in {} is complete, but older ones cannot be deleted: {}", dir.display(), failures.join("; "));
    }
    let spared: Vec<String> = rotation.spared.keys().map(|path| path.display().to_string()).collect();
    Ok(outcome
        .with("directory", dir.display().to_string())
        .with("written", !is_retry)
        .with("deleted", deleted)
        .with("spared", spared))
}

/// Writes the schedule's next backup, and adds it to `backups`.
async fn write_dated(
    session: &Session<'_>,
    seed: &Address,
    schedule: &Schedule<'_>,
    backups: &mut Backups,
) -> Result<Backup> {
    let survey = await_survey(session, seed).await?;
    let dir = schedule.begin(backups).await?;
    let written = append_to_history(session, survey, &dir, &mut backups.complete).await;
    if written.is_err() {
        // If this fails too, the next run deletes the directory.
        let _ = schedule::delete(&dir);
    }
    written
}

async fn append_to_history(session: &Session<'_>, survey: Survey, dir: &Path, history: &mut History) -> Result<Backup> {
    let (mut backup, marker) = write_files(session, survey, dir, IncompleteRestore::Refuse).await?;
    history.0.push(Census::of(backup.clone()));
    backup.falls = history.falls_to_record();
    write_manifest(&backup, marker)?;
    Ok(backup)
}

async fn plan_scheduled(
    session: &Session<'_>,
    seed: &Address,
    schedule: &Schedule<'_>,
    keep: NonZeroUsize,
) -> Result<Vec<String>> {
    let mut backups = schedule.list()?;
    let mut steps = match &backups.of_this_run {
        Some(backup) => vec![format!("keep {}, which this run has already saved", backup.dir.display())],
        None => {
            let survey = survey_now(session, seed).await?;
            let dir = schedule.next_path();
            backups.complete.0.push(Census::predict(&dir, &survey));
            plan(&survey, &dir)
        }
    };
    let rotation = backups.complete.rotation(keep);
    for warning in rotation.spared.values() {
        note(warning);
    }
    steps.extend(backups.interrupted.iter().chain(&rotation.obsolete).map(|path| format!("delete {}", path.display())));
    Ok(steps)
}

fn plan(survey: &Survey, dir: &Path) -> Vec<String> {
    let step = |node: &Node| {
        format!("save {} from {} in {}", counted(node.info.key_count(), "key"), node.address, dir.display())
    };
    survey.owners().map(step).collect()
}

fn report(verb: &str, backup: &Backup) -> Outcome {
    let text = format!(
        "{verb} {} to {} ({}, {}).",
        counted(backup.keys(), "key"),
        backup.dir.display(),
        counted(backup.files.len(), "file"),
        HumanBytes(backup.bytes())
    );
    // The 16,384 counts would bury the rest of the output.
    let manifest = Backup { keys_by_slot: None, ..backup.clone() }.to_manifest();
    Outcome::message(text).with("keys", backup.keys()).with("bytes", backup.bytes()).with("manifest", json!(manifest))
}

/// Writes and verifies the RDB files of one backup. Also returns its partial manifest, which is locked.
async fn write_files(
    session: &Session<'_>,
    survey: Survey,
    dir: &Path,
    on_restore: IncompleteRestore,
) -> Result<(Backup, File)> {
    let complete = dir.join(manifest::NAME);
    let partial = dir.join(manifest::PARTIAL_NAME);
    DirBuilder::new().recursive(true).mode(0o700).create(dir).at(dir)?;
    let marker = File::options().append(true).create(true).mode(0o600).open(&partial).at(&partial)?;
    if matches!(marker.try_lock(), Err(fs::TryLockError::WouldBlock)) || complete.exists() {
        bail!("another backup is being written to {}", dir.display());
    }
    let discard = || shard_files(dir)?.iter().try_for_each(|path| fs::remove_file(path).at(path));
    discard()?;
    let backup = collect(session, survey, dir, on_restore).await.map_err(|error| {
        // Deleting the partial backup frees space if the disk is full. If some files cannot be deleted, the partial
        // manifest stays and marks them as incomplete.
        let _ = discard().and_then(|()| fs::remove_file(&partial).at(&partial));
        error.with_hint("No backup was written.")
    })?;
    Ok((backup, marker))
}

/// Completes a backup, by filling and renaming its partial manifest. No step can fail after the backup is complete.
fn write_manifest(backup: &Backup, mut marker: File) -> Result<()> {
    let complete = backup.dir.join(manifest::NAME);
    let partial = backup.dir.join(manifest::PARTIAL_NAME);
    let manifest = json!(backup.to_manifest());
    marker.set_len(0).at(&partial)?;
    marker.write_all(format!("{manifest:#}\n").as_bytes()).and_then(|()| marker.sync_all()).at(&partial)?;
    fs::rename(&partial, &complete).at(&complete)
}

/// Surveys a cluster whose masters must all be reachable.
async fn survey_now(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    let survey = survey(session, seed).await?;
    survey.owners().try_for_each(Node::require_reachable)?;
    require_slots(survey, seed)
}

/// Nobody is present to repeat a scheduled run, so it waits for the seed. It accepts a failed master too, for whose
/// successor `collect` waits.
async fn await_survey(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    let deadline = session.options.deadline();
    let mut is_reported = false;
    loop {
        let error = match survey(session, seed).await {
            Ok(survey) => return require_slots(survey, seed),
            Err(error) => error,
        };
        deadline.retry(error.clone()).await?;
        if !is_reported {
            note(&format!("Waiting: {error}"));
            is_reported = true;
        }
    }
}

fn require_slots(survey: Survey, seed: &Address) -> Result<Survey> {
    if survey.owners().count() == 0 {
        bail!("{seed} has not joined a cluster");
    }
    Ok(survey)
}

async fn survey(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    let seed = &session.bypass_proxy(seed).await?;
    match session.survey_standalone(seed).await? {
        Some(survey) => Ok(survey),
        None => session.survey(seed).await,
    }
}

fn sync_directory(dir: &Path) -> Result<()> {
    match File::open(dir).at(dir)?.sync_all() {
        // Some network and FUSE file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result.at(dir),
    }
}

/// Fetches snapshots until they cover every slot.
async fn collect(
    session: &Session<'_>,
    mut survey: Survey,
    dir: &Path,
    on_restore: IncompleteRestore,
) -> Result<Backup> {
    let started_at = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut keys_by_slot = SlotCounts::default();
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
                    let (entry, slots) = verify(&path, name, &slots, &node.address, on_restore, &mut keys_by_slot)?;
                    missing = missing.without(&slots);
                    if !slots.is_empty() {
                        deadline = None;
                    }
                    files.push((entry, slots));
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
            let keys_by_slot = Some(keys_by_slot);
            return Ok(Backup { dir: dir.to_owned(), started_at, files, keys_by_slot, falls: Vec::new() });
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
/// that the file holds, and adds its keys to `keys_by_slot`.
fn verify(
    path: &Path,
    name: String,
    slots: &SlotSet,
    source: &Address,
    on_restore: IncompleteRestore,
    keys_by_slot: &mut SlotCounts,
) -> Result<(Entry, SlotSet)> {
    File::open(path).and_then(|file| file.sync_all()).at(path)?;
    let bytes = fs::metadata(path).at(path)?.len();
    let mut file = RdbFile::open(path, slots, &bar("verifying", bytes, BYTES))?;
    let mut keys = 0;
    while let Some((slot, key)) = file.next_key()? {
        keys_by_slot.increment(slot);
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
