//! Chooses between the RDB file and the AOF at startup, and keeps the record on which that choice rests
//! (`persistence::aof::lineage`).

use std::path::Path;

use crate::base::disk::reason;
use crate::base::log;
use crate::persistence::LoadedFrom;
use crate::persistence::aof::{AofState, Comparison, Files, Lineage, Manifest, Names, Order, Relation, Trust};
use crate::persistence::claims::{Claimant, Written};
use crate::persistence::rdb::{ByteSink, LoadError};
use crate::service::PersistenceContext;
use crate::service::decoder::rdb_path;

/// The extension that is added to the name of a superseded RDB file.
const SUPERSEDED: &str = "superseded";

/// Selects the file to load. If that is not the one which `appendonly` names, the other is kept under another name.
///
/// # Errors
/// If the server would append to an AOF that has diverged from the RDB file, or cannot keep a superseded AOF.
pub(super) fn choose(cx: &mut PersistenceContext<'_>) -> Result<LoadedFrom, LoadError> {
    // If there is a manifest, its files hold the whole dataset. The directory alone proves nothing: the first startup
    // may have been interrupted.
    if cx.persistence.aof.manifest.is_empty() {
        return Ok(LoadedFrom::Rdb);
    }
    let comparison = files(cx, &cx.persistence.aof.manifest).compare(&*cx.host.disk());
    if cx.config.appendonly { choose_with_aof(cx, comparison) } else { Ok(choose_without_aof(cx, comparison)) }
}

fn choose_with_aof(cx: &mut PersistenceContext<'_>, comparison: Comparison) -> Result<LoadedFrom, LoadError> {
    match comparison {
        Comparison::Diverged => {
            let rdb = rdb_path(cx.config);
            let rdb = rdb.display();
            let dir = cx.persistence.aof.names.dir().display();
            Err(LoadError::Aof(format!(
                "{rdb} and the AOF in {dir} each have writes that the other lacks, so loading either would lose data. \
                 To start from {rdb}, move {dir} away. To start from the AOF, move {rdb} away."
            )))
        }
        Comparison::RdbContinues => {
            let rdb = rdb_path(cx.config);
            keep_aof(cx, &format!("Loading {} instead of the AOF, because it continues the AOF", rdb.display()))?;
            cx.persistence.aof.lineage = Lineage::AHEAD;
            Ok(LoadedFrom::Rdb)
        }
        Comparison::Replaced | Comparison::AofShortened => {
            // The AOF will grow, and could reach the recorded extent with other writes.
            remove_records(cx);
            Ok(LoadedFrom::Aof)
        }
        Comparison::Unrecorded | Comparison::Equal | Comparison::AofContinues => Ok(LoadedFrom::Aof),
    }
}

/// This server does not write the AOF, so it can start even if the files have diverged.
fn choose_without_aof(cx: &mut PersistenceContext<'_>, comparison: Comparison) -> LoadedFrom {
    if comparison == Comparison::Unrecorded {
        return LoadedFrom::Rdb;
    }
    // An AOF that another server writes is not part of this server's data. Cron releases the claim after loading.
    let disk = cx.host.disk();
    let claimant = Claimant { disk: &*disk, config: cx.config, process_id: cx.identity.process_id };
    if cx.persistence.claims.claim(Written::Aof, claimant).is_err() {
        return LoadedFrom::Rdb;
    }
    let relation = match comparison {
        Comparison::Equal | Comparison::AofContinues | Comparison::RdbContinues | Comparison::AofShortened => {
            Relation::Ahead
        }
        Comparison::Unrecorded | Comparison::Replaced | Comparison::Diverged => Relation::Diverged,
    };
    let is_unchanged = matches!(comparison, Comparison::Equal | Comparison::AofContinues | Comparison::Replaced);
    let unchanged_at = is_unchanged.then_some(cx.keyspace.dirty);
    cx.persistence.aof.lineage = Lineage { relation: Some(relation), unchanged_at };
    if comparison != Comparison::AofContinues {
        return LoadedFrom::Rdb;
    }
    log::warning(&format!(
        "Loading the AOF although appendonly is no, because it has writes that were not saved to {}. To start without \
         them, move {} away.",
        rdb_path(cx.config).display(),
        cx.persistence.aof.names.dir().display()
    ));
    keep_rdb(cx);
    LoadedFrom::Aof
}

/// Copies the manifest to another name, and has a new AOF begin whose files are numbered after the old ones. The old
/// manifest stays in effect until then, so a restart meanwhile makes the same choice. `cause` is logged.
pub(super) fn keep_aof(cx: &mut PersistenceContext<'_>, cause: &str) -> Result<(), LoadError> {
    let disk = cx.host.disk();
    let aof = &mut cx.persistence.aof;
    let old = std::mem::take(&mut aof.manifest);
    aof.manifest.skip_numbers_of(&old);
    let seq = old.base.as_ref().map_or(0, |base| base.seq);
    let stem = [aof.names.stem(), format!(".superseded-{seq}").as_bytes()].concat();
    let mut copy = aof.new_manifest(&old, |path| disk.absolute(path));
    copy.path = disk.absolute(&aof.names.path(&Names::new(aof.names.dir(), &stem).manifest()));
    let path = copy.path.display();
    copy.persist(&*disk).map_err(|error| {
        LoadError::Aof(format!("Cannot keep the manifest of the superseded AOF as {path}: {}", reason(&error)))
    })?;
    log::warning(&format!(
        "{cause}. The old AOF is kept as {path}; delete that manifest and the files that it lists when you no longer \
         need them."
    ));
    Ok(())
}

/// Like `keep_rdb`, for an RDB file that `loaded` does not continue. Its data may exist nowhere else, so the files that
/// earlier starts have kept stay, and a failure is an error.
pub(super) fn keep_rdb_unless_loaded(cx: &PersistenceContext<'_>, loaded: &Path) -> Result<(), LoadError> {
    let disk = cx.host.disk();
    let rdb = rdb_path(cx.config);
    if disk.absolute(loaded) == disk.absolute(&rdb) || disk.size(&rdb).is_err() {
        return Ok(());
    }
    let mut kept = rdb.with_added_extension(SUPERSEDED);
    let mut number = 1;
    while disk.size(&kept).is_ok() {
        number += 1;
        kept = rdb.with_added_extension(format!("{SUPERSEDED}-{number}"));
    }
    if let Err(error) = disk.link(&rdb, &kept) {
        let text = format!("Cannot keep {} as {}: {}. Move it away.", rdb.display(), kept.display(), reason(&error));
        return Err(LoadError::Unwanted(text));
    }
    log::notice(&format!("The older snapshot is kept as {}", kept.display()));
    Ok(())
}

/// Gives the RDB file, if there is one, a second name, which the next save does not replace.
fn keep_rdb(cx: &PersistenceContext<'_>) {
    let disk = cx.host.disk();
    let rdb = rdb_path(cx.config);
    if disk.size(&rdb).is_err() {
        return;
    }
    let kept = rdb.with_added_extension(SUPERSEDED);
    // An earlier start may have kept a file.
    let _ = disk.remove(&kept);
    match disk.link(&rdb, &kept) {
        Ok(()) => log::notice(&format!("The older snapshot is kept as {}", kept.display())),
        // The loaded data supersede the snapshot, so the start continues.
        Err(error) => {
            log::warning(&format!("Cannot keep the older snapshot as {}: {}", kept.display(), reason(&error)))
        }
    }
}

/// Whether the record shows that one of the RDB file and the AOF continues the other, so that neither was restored.
pub(super) fn are_files_related(cx: &PersistenceContext<'_>) -> bool {
    let comparison = files(cx, &cx.persistence.aof.manifest).compare(&*cx.host.disk());
    matches!(comparison, Comparison::Equal | Comparison::AofContinues | Comparison::RdbContinues)
}

/// Handles an AOF that has been loaded although `appendonly` is no. Nothing is appended to it, so its data are saved to
/// the RDB file. A server without save points forgets the record instead, or every later start would load the same data.
pub(super) fn settle_unwritten_aof(cx: &mut PersistenceContext<'_>) {
    if cx.config.save.0.is_empty() {
        remove_records(cx);
    } else {
        cx.persistence.rdb_scheduled = true;
    }
}

fn remove_records(cx: &PersistenceContext<'_>) {
    let disk = cx.host.disk();
    for path in files(cx, &cx.persistence.aof.manifest).into_records() {
        // At most one of them usually exists.
        let _ = disk.remove(&path);
    }
}

/// Makes `sink`, which writes a snapshot of the current dataset to the RDB file, record its relation to the AOF.
pub(super) fn record_save(cx: &PersistenceContext<'_>, sink: Box<dyn ByteSink>) -> Box<dyn ByteSink> {
    let aof = &cx.persistence.aof;
    // The files that are being installed replace the current ones, and the open file is the last of them.
    let manifest = aof.committing.as_ref().map_or(&aof.manifest, |committing| &committing.manifest);
    if manifest.is_empty() {
        return sink;
    }
    let is_complete = aof.state == AofState::On && !matches!(aof.trust, Trust::Lost(_));
    let open_bytes = match &aof.writer {
        Some(_) if aof.committing.is_some() => Some(0),
        Some(writer) if is_complete => Some(writer.len() + writer.pending() as u64),
        _ => None,
    };
    let relation =
        if open_bytes.is_some() { Some(Relation::Within) } else { aof.lineage.relation_at(cx.keyspace.dirty) };
    let Some(relation) = relation else { return sink };
    files(cx, manifest).record_save(sink, cx.host.disk(), relation, open_bytes)
}

/// Removes the record when the operator disables the last kind of persistence. No save would supersede the AOF, so
/// every later start would load its outdated data.
pub(super) fn forget_if_volatile(cx: &mut PersistenceContext<'_>) {
    if cx.config.save.0.is_empty() {
        let records = files(cx, &cx.persistence.aof.manifest).into_records();
        cx.persistence.aof.send(Order::Remove(records));
    }
}

/// The paths of the RDB file, of the AOF that `manifest` lists, and of their record.
pub(super) fn files(cx: &PersistenceContext<'_>, manifest: &Manifest) -> Files {
    let aof = &cx.persistence.aof;
    Files::new(&*cx.host.disk(), &rdb_path(cx.config), &aof.names, manifest, aof.record_lock.clone())
}
