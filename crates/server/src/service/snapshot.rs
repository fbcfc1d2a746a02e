//! Snapshots and RDB saves: starts a keyspace snapshot and its writer job, advances it in time slices, and handles the
//! result. Only this file knows both the keyspace and the writer.
//!
//! A *scan* on the main thread copies the keys into *pieces*, which the writer job serializes.
//!
//! | state | condition | next state |
//! |---|---|---|
//! | free | `is_free` | scanning (`start`) |
//! | scanning | `Persistence::running` is set | writing, once all keys are copied; discarding, if it is aborted |
//! | writing | `Running::all_taken` | free, when the writer ends (`finish`, `complete_save`) |
//! | discarding | `Keyspace::is_discarding_snapshot` | free, once the scan has ended and its copies are released |
//!
//! A save that is accepted but cannot run yet is *postponed* (`Persistence::rdb_waits`). `snapshot_queue` begins it.
//!
//! The scan pauses while the unwritten copies exceed `Memory::scan_window`. The end of a snapshot for an AOF rewrite or
//! for replicas is returned as an `Event`, which the caller delivers to that subsystem.

use std::path::{Path, PathBuf};

use crate::base::disk::reason;
use crate::base::job::Urgency;
use crate::base::{Account, Host, MonoTime, Now, log};
use crate::config::{Config, RdbDialect};
use crate::dispatch::memory::eviction_policy;
use crate::keyspace::{AccessPolicy, Keyspace, SnapshotSize, SnapshotStep, VictimOrder};
use crate::persistence::aof::AofState;
use crate::persistence::claims::lock_file::DeferredClaim;
use crate::persistence::claims::{Claimant, Written};
use crate::persistence::last_run::{SAVE_NUMBER_FIELD, SaveNumber};
use crate::persistence::rdb::encode::{Compression, Form};
use crate::persistence::rdb::{AccessNote, ByteSink, FileSink, REDIS_8_STREAM, REDIS_STREAM, RdbOptions, RdbWriter};
use crate::persistence::{Pace, Persistence, PieceSink, Purpose, Running, Snapshot, SnapshotEnd, SnapshotOptions};
use crate::replication::Sharing;
use crate::service::PersistenceContext;
use crate::state::memory::{Memory, SCAN_WINDOW_MAX};
use crate::state::{REDIS_VERSION, Server, VALKEY_VERSION};
use crate::storage::Fidelity;

use super::event::Event;
use super::{epoch, lineage, progress, workers};

/// How long after a save was aborted for lack of memory the next one may begin.
const RESUME_US: u64 = 5_000_000;

/// Why a save cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaveRefusal {
    /// Another save is postponed, or a snapshot is running that is not for an automatic AOF rewrite.
    Busy,
    /// No thread could be started, or the RDB dialect cannot represent the data.
    Failed(String),
    /// Another server writes to the same file.
    Taken(String),
}

/// Starts a background save of the current dataset.
///
/// # Errors
/// If the save cannot begin.
pub fn begin_rdb(server: &mut Server) -> Result<(), SaveRefusal> {
    begin(server, Waiting::No)
}

/// Whether all clients are blocked until the save completes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    Yes,
    No,
}

impl Waiting {
    /// The priority of the threads that write the snapshot. It is low while clients are being served.
    fn urgency(self) -> Urgency {
        if self == Waiting::Yes { Urgency::Usual } else { Urgency::Low }
    }
}

/// Starts an RDB save, unless it is refused (see `SaveRefusal`). If no snapshot can start yet, as during an automatic
/// AOF rewrite, the save is postponed, which also counts as success.
pub(super) fn begin(server: &mut Server, waiting: Waiting) -> Result<(), SaveRefusal> {
    if server.persistence.refuses_saves() || server.persistence.rdb_waits {
        return Err(SaveRefusal::Busy);
    }
    let deferred_claim = claim_rdb(&mut PersistenceContext::of(server), waiting).map_err(SaveRefusal::Taken)?;
    server.persistence.last_try_at = Some(server.now.mono);
    if !is_free(server) {
        server.persistence.rdb_waits = true;
        return Ok(());
    }
    // The file records the replication offset, so every change in the dataset must be in the log by then.
    // That is impossible in the middle of a transaction or of a write command; `rdb_sink` then omits the offset.
    let is_in_transaction = server.propagation.is_within_unit();
    let has_unpropagated_change = server.persistence.is_ahead;
    let is_mid_write = is_in_transaction || has_unpropagated_change;
    if !is_mid_write {
        // Append the buffered writes to the replication log.
        epoch::end(server);
    }
    let dirty = server.keyspace.dirty;
    let size = server.keyspace.begin_snapshot();
    let is_aof_base = false;
    let mut options = rdb_options(server, size.clone(), is_aof_base);
    if server.cluster.is_none() && has_replication_history(server) {
        options.aux.push((SAVE_NUMBER_FIELD, next_save_number(server).emit().into_bytes()));
    }
    let cx = &mut PersistenceContext::of(server);
    let sink = rdb_sink(cx, options, waiting, deferred_claim);
    if let Err(why) = start(cx, sink, Purpose::Rdb, waiting, &size, dirty) {
        log::warning(&format!("Can't save in background: {why}"));
        note_failure(cx.persistence);
        return Err(SaveRefusal::Failed(why));
    }
    Ok(())
}

/// The number of the running save, or else of the next one.
pub(super) fn next_save_number(server: &Server) -> SaveNumber {
    SaveNumber { run_id: server.identity.run_id.clone(), earlier_saves: server.persistence.saves }
}

/// Claims the RDB file for a save. Without save points, the writer of a background save may have to complete that.
fn claim_rdb(cx: &mut PersistenceContext<'_>, waiting: Waiting) -> Result<Option<DeferredClaim>, String> {
    if waiting == Waiting::Yes || has_save_points(cx.config) {
        claim(cx, Written::Rdb)?;
        return Ok(None);
    }
    let disk = cx.host.disk();
    let claimant = Claimant { disk: &*disk, config: cx.config, process_id: cx.identity.process_id };
    cx.persistence.claims.claim_for_writer(claimant).inspect_err(|why| log::warning(why))
}

/// Claims a file that this server is about to write. Fails if another server writes to it.
pub(super) fn claim(cx: &mut PersistenceContext<'_>, written: Written) -> Result<(), String> {
    let disk = cx.host.disk();
    let process_id = cx.identity.process_id;
    cx.persistence
        .claims
        .claim(written, Claimant { disk: &*disk, config: cx.config, process_id })
        .inspect_err(|why| log::warning(why))
}

/// Releases the claim on the RDB file or the AOF if the configuration does not call for that file and no write to it is
/// in progress.
pub fn give_back_claims(persistence: &mut Persistence, config: &Config) {
    if !has_save_points(config) && !persistence.is_saving() {
        persistence.claims.give_back(Written::Rdb);
    }
    let aof = &persistence.aof;
    let is_aof_in_use = aof.state != AofState::Off || aof.is_rewriting() || aof.turning_off.is_some();
    if !config.appendonly && !is_aof_in_use {
        persistence.claims.give_back(Written::Aof);
    }
}

fn has_save_points(config: &Config) -> bool {
    !config.save.0.is_empty()
}

/// Can a snapshot start? Not during loading, and not while another snapshot is running. After a snapshot is aborted,
/// its scan must still run to the end, which takes a few slices, and its writer must drop its current piece. A hung disk
/// delays that, which matters only if the piece holds a large value.
pub(super) fn is_free(server: &Server) -> bool {
    let holds_many_copies = server.keyspace.snapshot_bytes_held() >= SCAN_WINDOW_MAX / 2;
    let is_loading = server.persistence.loading.is_some();
    let has_snapshot = server.persistence.running.is_some() || server.keyspace.is_snapshotting();
    !is_loading && !has_snapshot && !holds_many_copies
}

/// Starts the writer job for a snapshot that the keyspace has already begun. `dirty` is the keyspace's count of
/// changes at that moment.
pub(super) fn start(
    cx: &mut PersistenceContext<'_>,
    sink: Box<dyn PieceSink>,
    purpose: Purpose,
    waiting: Waiting,
    size: &SnapshotSize,
    dirty: u64,
) -> Result<(), String> {
    let config = cx.config;
    let options = SnapshotOptions {
        key_delay_us: config.rdb_key_save_delay,
        urgency: waiting.urgency(),
        processors: workers::cpu_list(config, purpose),
    };
    // The writer's buffers count toward the memory account of snapshots, starting at zero bytes.
    let buffers = cx.keyspace.ledger().charge(Account::Snapshots, 0);
    let (snapshot, job) = Snapshot::new(sink, buffers, options, cx.host.wake(), cx.host.sleep());
    if let Err(error) = cx.host.spawn("snapshot", job) {
        cx.keyspace.discard_snapshot();
        return Err(reason(&error));
    }
    cx.persistence.running = Some(Running {
        // This field is unused.
        snapshot,
        purpose,
        started: cx.now.mono,
        keys: size.keys(),
        dirty,
        all_taken: false,
        copied_peak: 0,
    });
    Ok(())
}

/// Creates the sink that writes the RDB file.
fn rdb_sink(
    cx: &mut PersistenceContext<'_>,
    mut options: RdbOptions,
    waiting: Waiting,
    deferred_claim: Option<DeferredClaim>,
) -> Box<dyn PieceSink> {
    let path = path_of(&cx.config.dbfilename.display());
    // Each save has its own temporary file: the writer of a cancelled save may still be about to remove its file.
    cx.persistence.saves_begun += 1;
    let process = cx.identity.process_id;
    let number = cx.persistence.saves_begun;
    let temp = match waiting {
        Waiting::Yes => PathBuf::from(format!("temp-{process}.rdb")),
        Waiting::No => PathBuf::from(format!("temp-{process}.{number}.rdb")),
    };
    remove_cancelled_file(cx.persistence, cx.host);
    cx.persistence.temp_file = Some(cx.host.disk().absolute(&temp));
    let incremental = cx.config.rdb_save_incremental_fsync;
    let disk = cx.host.disk();
    let yield_cpu = cx.host.breathe();
    let mut file: Box<dyn ByteSink> = Box::new(FileSink::new(disk.clone(), &temp, &path, incremental, yield_cpu));
    file = lineage::record_save(cx, file);
    if let Some(claim) = deferred_claim {
        file = claim.guard(file, disk);
    }
    let propagation = &cx.propagation;
    let has_unpropagated_change = cx.persistence.is_ahead;
    let logged_offset = propagation.ended_at();
    let has_unlogged_changes = has_unpropagated_change || propagation.offset() != logged_offset;
    if has_unlogged_changes {
        // Omit the replication position, because the data does not match the offset: after a restart, a replica could
        // resume and miss the remaining writes.
        options.aux.retain(|(name, _)| !name.starts_with("repl-"));
    }
    workers::for_writer(cx, RdbWriter::new(options, file), Purpose::Rdb, waiting.urgency())
}

fn path_of(name: &str) -> PathBuf {
    Path::new(name).to_owned()
}

/// The field that names the program and version that wrote a file.
pub(super) fn version_aux(dialect: RdbDialect) -> (&'static str, Vec<u8>) {
    match dialect {
        RdbDialect::Valkey => ("valkey-ver", VALKEY_VERSION.as_bytes().to_vec()),
        RdbDialect::Redis | RdbDialect::Redis70 => ("redis-ver", REDIS_VERSION.as_bytes().to_vec()),
    }
}

/// The options and metadata for writing an RDB file. Also logs warnings for data that `rdb-dialect` cannot represent.
pub(crate) fn rdb_options(server: &Server, size: SnapshotSize, is_aof_base: bool) -> RdbOptions {
    let config = &server.config;
    let access = access_note(server);
    warn_of_dialect_limits(server, &size);
    let aux = aux_fields(server, is_aof_base);
    // The commands of an AOF or of a replication stream may be replayed on top of the file.
    let may_precede_commands = is_aof_base || has_replication_history(server);
    RdbOptions {
        form: match config.rdb_dialect {
            RdbDialect::Redis => Form::Redis,
            RdbDialect::Valkey => Form::Valkey,
            RdbDialect::Redis70 => Form::Redis70,
        },
        compression: if config.rdbcompression.0 { Compression::Lzf } else { Compression::None },
        checksum: config.rdbchecksum,
        functions: server.scripting.libraries.codes(),
        catalog: server.keyspace.indexes.catalog().clone(),
        // A caller that needs the slot imports in progress adds them.
        arrivals: Vec::new(),
        aux,
        size,
        access,
        policy: server.keyspace.policy,
        // `Exact` keeps the internal state of module values on which later writes depend. `Settled` saves them as Redis
        // does.
        fidelity: if may_precede_commands { Fidelity::Exact } else { Fidelity::Settled },
        omits_module_types: false,
        now: server.now.unix(),
    }
}

/// The eviction metadata that an RDB file stores for each key under the current policy.
fn access_note(server: &Server) -> AccessNote {
    match eviction_policy(server).map(|policy| policy.order) {
        Some(VictimOrder::Lfu | VictimOrder::Adaptive) => AccessNote::Frequency,
        // The LRM (least recently modified) policies also use `VictimOrder::Lru`, but their times are not idle times.
        Some(VictimOrder::Lru) if server.keyspace.policy.access == AccessPolicy::Lru => AccessNote::Idle,
        Some(VictimOrder::Lru | VictimOrder::Ttl | VictimOrder::Random | VictimOrder::Queues) | None => {
            AccessNote::None
        }
    }
}

/// Logs a warning for each kind of data in the snapshot that `rdb-dialect` cannot represent.
fn warn_of_dialect_limits(server: &Server, size: &SnapshotSize) {
    let config = &server.config;
    if config.rdb_dialect == RdbDialect::Redis70 && size.has_field_expiry {
        log::warning(
            "rdb-dialect redis-7.0 does not support hash field expiration: the fields are written without their TTLs.",
        );
    }
    if config.rdb_dialect != RdbDialect::Redis && size.has_stream_extras {
        log::warning(
            "This rdb-dialect lacks stream idempotency records and XNACK: the records are omitted, and released \
             entries are assigned to a consumer with an empty name.",
        );
    }
    if config.rdb_dialect != RdbDialect::Redis && size.has_arrays {
        log::warning("Arrays require rdb-dialect redis: other servers reject a file that contains one.");
    }
    if config.rdb_dialect != RdbDialect::Redis && size.has_bitmaps {
        log::warning(
            "The file has native bitmaps, so only Russet and Redis 8.12 can load it; `russet convert` writes them as \
             strings.",
        );
    }
    if config.rdb_dialect == RdbDialect::Redis70 && size.has_path_hashes {
        log::warning("The file has path hashes, so Redis cannot load it; Valkey 9.2 can with rdb-dialect valkey.");
    }
    if config.rdb_dialect != RdbDialect::Redis && !server.keyspace.indexes.all().is_empty() {
        log::warning(
            "The file has search indexes, so only Russet and Redis with RediSearch can load it; `russet convert` omits them.",
        );
    }
}

/// The names and values of the AUX fields at the start of an RDB file.
fn aux_fields(server: &Server, is_aof_base: bool) -> Vec<(&'static str, Vec<u8>)> {
    let number = |value: usize| value.to_string().into_bytes();
    let mut aux = vec![
        version_aux(server.config.rdb_dialect),
        ("redis-bits", number(usize::BITS as usize)),
        ("ctime", number(server.now.unix().seconds().max(0) as usize)),
        ("used-mem", number(server.used_memory())),
    ];
    // An AOF base omits the replication position, because the incremental files after it record their own.
    if has_replication_history(server) && !is_aof_base {
        let db = server.stream_db().map_or("-1".to_owned(), |db| db.0.to_string());
        aux.push(("repl-stream-db", db.into_bytes()));
    }
    if server.replication.is_resumable() && !is_aof_base {
        // With these fields, a server that starts from the file continues the same replication history.
        aux.push(("repl-id", server.replication.replid.clone().into_bytes()));
        aux.push(("repl-offset", server.replication.offset().to_string().into_bytes()));
    }
    // A replica records that its stream originates from Redis 8, whose JSON writes are replayed by different rules.
    if server.is_replica() && server.keyspace.policy.replays_redis_8_json {
        aux.push((REDIS_8_STREAM, number(1)));
    }
    if server.is_replica() && server.replication.has_redis_writes {
        aux.push((REDIS_STREAM, number(1)));
    }
    // This field is present only if the dataset uses features of Redis 8.12.
    aux.extend(crate::persistence::rdb::features_field(&server.keyspace));
    aux.push(("aof-base", number(usize::from(is_aof_base))));
    aux
}

fn has_replication_history(server: &Server) -> bool {
    server.replication.is_active && server.replication.has_history
}

/// Blocks until a running snapshot that is not an RDB save has ended.
#[must_use]
pub(super) fn wait_for_other(cx: &mut PersistenceContext<'_>) -> Option<Event> {
    while cx.persistence.running.as_ref().is_some_and(|running| running.purpose != Purpose::Rdb) {
        if let Some(event) = scan_to_end(cx) {
            return Some(event);
        }
        if let Some(event) = finish_if_written(cx) {
            return Some(event);
        }
        cx.host.wait_for_jobs();
    }
    None
}

/// Completes the RDB save that has just begun, while all clients wait.
pub(super) fn complete_save(cx: &mut PersistenceContext<'_>) -> Result<(), SaveRefusal> {
    let end = loop {
        let event = scan_to_end(cx);
        debug_assert!(event.is_none(), "an RDB save concerns no other subsystem");
        debug_assert!(!cx.keyspace.has_snapshot_overflowed(), "no key changes while all clients wait");
        let Some(running) = &cx.persistence.running else { return Ok(()) };
        if let Some(end) = running.snapshot.end() {
            break end;
        }
        cx.host.wait_for_jobs();
    };
    cx.persistence.running = None;
    cx.persistence.temp_file = None;
    give_back_claims(cx.persistence, cx.config);
    match end {
        SnapshotEnd::Written(_) => {
            note_success(cx.persistence, cx.now, cx.keyspace.dirty);
            log::notice("DB saved on disk");
            Ok(())
        }
        SnapshotEnd::Failed(why) => {
            // The caller gets the error. Only failed background saves make the server refuse writes.
            log::warning(&format!("Error saving DB on disk: {why}"));
            Err(SaveRefusal::Failed(why))
        }
    }
}

/// Scans the rest of the snapshot while all clients are blocked. Returns an event only if the snapshot was for a slow
/// replica, and had to be aborted.
fn scan_to_end(cx: &mut PersistenceContext<'_>) -> Option<Event> {
    let mut before = MonoTime(cx.host.mono_us());
    while !is_scan_complete(cx.persistence) && !cx.keyspace.has_snapshot_overflowed() {
        let now = MonoTime(cx.host.mono_us());
        progress::log_snapshot(cx.persistence, before, now);
        before = now;
        if awaits_replicas(cx.persistence, cx.sharing) {
            // Nothing is sent while the event loop is blocked, so the rest of the snapshot would pile up in memory.
            return finish(cx, SnapshotEnd::Failed("a foreground save cannot wait for a slow replica".to_owned()));
        }
        // A step can copy several pieces, and the writer wakes this thread after each one. So a single wait per step
        // would let the scan outrun the writer.
        if awaits_writer(cx) {
            cx.host.wait_for_jobs();
        } else {
            scan_step(cx.persistence, cx.keyspace);
        }
    }
    None
}

/// Whether a blocking scan must let its writer catch up. It waits only while that writer has work, because the window
/// also counts the copies of a slot export and of an aborted snapshot.
fn awaits_writer(cx: &PersistenceContext<'_>) -> bool {
    let is_window_full = cx.keyspace.snapshot_bytes_held() >= cx.memory.scan_window();
    is_window_full && cx.persistence.running.as_ref().is_some_and(|running| running.snapshot.has_queued_pieces())
}

/// Whether the writer has all pieces. The keyspace cannot tell, because the end of a slot import may take its last step.
fn is_scan_complete(persistence: &Persistence) -> bool {
    persistence.running.as_ref().is_none_or(|running| running.all_taken)
}

/// Advances the snapshot by one step and sends the full pieces to the writer.
fn scan_step(persistence: &mut Persistence, keyspace: &mut Keyspace) -> SnapshotStep {
    let step = keyspace.snapshot_step();
    send_pieces(persistence, keyspace);
    if let Some(running) = &mut persistence.running
        && step == SnapshotStep::Done
        && !running.all_taken
        && !keyspace.has_snapshot_overflowed()
    {
        running.all_taken = true;
        // Notify the writer that no more pieces follow. This does not wait for it.
        running.snapshot.finish();
    }
    step
}

/// Sends the full pieces to the writer: entries copied by the scan, and by commands before modifying them.
fn send_pieces(persistence: &mut Persistence, keyspace: &mut Keyspace) {
    let Some(running) = &mut persistence.running else { return };
    running.copied_peak = running.copied_peak.max(keyspace.ledger().bytes_of(Account::Snapshots));
    for piece in keyspace.take_snapshot_pieces() {
        running.snapshot.send(piece);
    }
}

/// Is there a snapshot to advance, and memory for more copies?
pub fn wants_slice(persistence: &Persistence, keyspace: &Keyspace, sharing: &Option<Sharing>, memory: &Memory) -> bool {
    // An aborted snapshot needs slices too, because its scan must still run to the end.
    let has_snapshot =
        keyspace.is_discarding_snapshot() || !is_scan_complete(persistence) && !keyspace.has_snapshot_overflowed();
    has_snapshot && keyspace.snapshot_bytes_held() < memory.scan_window() && !awaits_replicas(persistence, sharing)
}

/// Is the running snapshot paused until replicas have read more of it?
fn awaits_replicas(persistence: &Persistence, sharing: &Option<Sharing>) -> bool {
    persistence.is_running(Purpose::Replicas) && sharing.as_ref().is_some_and(|sharing| sharing.spool.is_congested())
}

/// Is the snapshot throttled because requests are being served?
pub fn is_held_back(server: &Server) -> bool {
    server.persistence.pace.is_held_back()
}

/// Called after a turn of `turn_us` microseconds: advances the snapshot for as long as its pace allows.
pub fn slice(cx: &mut PersistenceContext<'_>, turn_us: u64) {
    if cx.persistence.running.is_some() && cx.keyspace.snapshot_bytes_held() >= cx.memory.scan_window() / 2 {
        // Yield the CPU: the writer has fallen behind, perhaps because it runs on the same CPU.
        cx.host.give_way();
    }
    // No scan is running. Reset the time budget, so that the next scan does not inherit it.
    if !cx.keyspace.is_snapshotting() && is_scan_complete(cx.persistence) {
        cx.persistence.pace = Pace::new();
        return;
    }
    // Pieces are sent even while the scan waits for memory, because commands keep filling them.
    send_pieces(cx.persistence, cx.keyspace);
    let mut before = cx.host.mono_us();
    // `Pace` is the scan's time budget. It is updated for each event loop iteration (*turn*), and charged for each
    // step.
    cx.persistence.pace.turn(before, turn_us);
    while cx.persistence.pace.may_continue() && wants_slice(cx.persistence, cx.keyspace, cx.sharing, cx.memory) {
        let step = scan_step(cx.persistence, cx.keyspace);
        if step == SnapshotStep::Done {
            return;
        }
        let after = cx.host.mono_us();
        cx.persistence.pace.spent(after - before, after);
        before = after;
    }
}

/// Fails a snapshot that has delayed writers for `us` microseconds without writing anything.
#[must_use]
pub(super) fn fail_as_stopped(cx: &mut PersistenceContext<'_>, us: u64) -> Option<Event> {
    let why = format!("nothing was written for {} seconds, and no memory is left for further changes", us / 1_000_000);
    finish(cx, SnapshotEnd::Failed(why))
}

/// Fails a snapshot for replicas, which then request another.
#[must_use]
pub(super) fn abort_full_sync(cx: &mut PersistenceContext<'_>, why: &str) -> Option<Event> {
    if !cx.persistence.is_running(Purpose::Replicas) {
        return None;
    }
    finish(cx, SnapshotEnd::Failed(why.to_owned()))
}

/// Aborts the snapshot, because the process is near its memory limit. The disk is not at fault, so a save is retried
/// later. Until then it counts as in progress.
#[must_use]
pub(super) fn abort_for_memory(cx: &mut PersistenceContext<'_>) -> Option<Event> {
    const WHY: &str = "the process is near its memory limit";
    // Only an RDB save is postponed here. An AOF rewrite or a full sync fails, and its subsystem decides on a retry.
    if !cx.persistence.is_running(Purpose::Rdb) {
        return finish(cx, SnapshotEnd::Failed(WHY.to_owned()));
    }
    log::warning(&format!("Background saving postponed: {WHY}"));
    cancel(cx.persistence, cx.keyspace);
    cx.persistence.rdb_waits = true;
    cx.persistence.consecutive_postponements += 1;
    cx.persistence.saves_resume_at = cx.now.mono.plus_us(RESUME_US);
    None
}

/// Completes the running snapshot if its writer has finished, and aborts it if its copies have overflowed.
#[must_use]
pub(super) fn finish_if_written(cx: &mut PersistenceContext<'_>) -> Option<Event> {
    let running = cx.persistence.running.as_ref()?;
    if cx.keyspace.has_snapshot_overflowed() {
        return abort_for_memory(cx);
    }
    let end = running.snapshot.end()?;
    finish(cx, end)
}

/// Records the result of an RDB save. Any other snapshot is reported to its consumer.
fn finish(cx: &mut PersistenceContext<'_>, end: SnapshotEnd) -> Option<Event> {
    let running = cx.persistence.running.take()?;
    // Free the key names that were recorded for the values retained by the snapshot. They are not charged to any memory
    // account.
    cx.keyspace.garbage.retention.prune();
    if running.purpose != Purpose::Rdb {
        return Some(Event::SnapshotEnded(Box::new(running), end));
    }
    cx.persistence.temp_file = None;
    let seconds = cx.now.mono.since(running.started) / 1_000_000;
    cx.persistence.last_bgsave_seconds = seconds as i64;
    cx.persistence.last_copied = running.copied_peak;
    give_back_claims(cx.persistence, cx.config);
    match end {
        SnapshotEnd::Written(_) => {
            note_success(cx.persistence, cx.now, running.dirty);
            log::notice("DB saved on disk");
            log::notice("Background saving terminated with success");
        }
        SnapshotEnd::Failed(why) => {
            cx.keyspace.discard_snapshot();
            log::warning(&format!("Write error saving DB on disk: {why}"));
            log::warning("Background saving error");
            note_failure(cx.persistence);
        }
    }
    None
}

/// Cancels a running or postponed save as if it had never begun, and returns whether there was one. A pending BGSAVE
/// SCHEDULE is cancelled too, but does not count for the result.
pub fn cancel(persistence: &mut Persistence, keyspace: &mut Keyspace) -> bool {
    persistence.rdb_scheduled = false;
    let was_postponed = std::mem::take(&mut persistence.rdb_waits);
    if !persistence.is_running(Purpose::Rdb) {
        return was_postponed;
    }
    persistence.running = None;
    keyspace.discard_snapshot();
    true
}

/// Like `cancel`, for when the existing RDB file must no longer change, or the dataset is about to be replaced.
pub(super) fn cancel_and_remove_file(persistence: &mut Persistence, keyspace: &mut Keyspace, host: &dyn Host) -> bool {
    let had_save = cancel(persistence, keyspace);
    remove_cancelled_file(persistence, host);
    had_save
}

/// Removes the temporary file of the last save, if that was cancelled. Its writer thread may still rename it over a
/// later file, or the process may exit before the writer deletes it.
fn remove_cancelled_file(persistence: &mut Persistence, host: &dyn Host) {
    if let Some(temp) = persistence.temp_file.take() {
        // The file may already have been removed.
        let _ = host.disk().remove(&temp);
    }
}

/// Records a successful save. `dirty` is the keyspace's count of changes that the file includes.
fn note_success(persistence: &mut Persistence, now: Now, dirty: u64) {
    persistence.dirty_saved = dirty;
    persistence.last_save = now.unix().seconds();
    persistence.last_save_at = now.mono;
    persistence.saves += 1;
    persistence.consecutive_failures = 0;
    persistence.consecutive_postponements = 0;
    persistence.last_bgsave_ok = true;
}

fn note_failure(persistence: &mut Persistence) {
    persistence.last_bgsave_ok = false;
    persistence.consecutive_failures += 1;
}

/// Begins a save if a save point is reached.
pub fn cron(server: &mut Server) {
    if server.persistence.loading.is_some() {
        return;
    }
    give_back_claims(&mut server.persistence, &server.config);
    if let Some(running) = &server.persistence.running {
        // No save can begin now. Only apply any change of `rdb-key-save-delay` to the running snapshot.
        running.snapshot.set_key_delay(server.config.rdb_key_save_delay);
        return;
    }
    // A postponed save will include the current changes, so no other is needed.
    if server.persistence.rdb_waits {
        return;
    }
    let now = server.now.mono;
    let save_point = server.persistence.due_save_point(&server.config.save, server.keyspace.dirty, now);
    let Some((changes, seconds)) = save_point else { return };
    log::notice(&format!("{changes} changes in {seconds} seconds. Saving..."));
    if begin_rdb(server).is_ok() {
        log::notice("Background saving started");
    }
}

/// Retries a failed save, at most every `RETRY_US`, whether or not a save point is due. It is called when disk space
/// may have been freed, or while a replica cannot apply writes until a save succeeds.
pub(super) fn retry_failed(server: &mut Server) {
    const RETRY_US: u64 = 5_000_000;
    let persistence = &server.persistence;
    let is_due = persistence.last_try_at.is_none_or(|at| server.now.mono.since(at) >= RETRY_US);
    // A server without save points saves only on request.
    if persistence.last_bgsave_ok || !is_due || !has_save_points(&server.config) {
        return;
    }
    if begin_rdb(server).is_ok() {
        log::notice("Retrying the failed background save");
    }
}
