//! The snapshot that the replicas of a full sync share: when it starts, its format, and its end. `master` sends it.
//!
//! A background job writes the snapshot into a `Spool`, a buffer that each replica reads at its own pace.
//! `ReplicationState::sharing` holds the spool while replicas receive it.

use std::io;
use std::path::Path;

use crate::base::disk::reason;
use crate::base::job::Urgency;
use crate::base::{Host, ReplOffset, log};
use crate::config::{Config, RdbDialect};
use crate::keyspace::{DbIndex, SnapshotPiece};
use crate::persistence::rdb::encode::{Compression, Form};
use crate::persistence::rdb::{ByteSink, RdbOptions, RdbWriter};
use crate::persistence::{PieceSink, Purpose, SnapshotEnd};
use crate::replication::compression::SnapshotCompressor;
use crate::replication::replicas::{Channel, Replica, SnapshotTransfer, Stage};
use crate::replication::{Delivery, Replication, Sharing, Spool, SpoolReader, SpoolSink};
use crate::service::replication::lost_data::BEGAN_EMPTY;
use crate::service::replication::{DISCARD_OUTPUT, ReplicationContext, dual_channel, older_replicas};
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::snapshot::Waiting;
use crate::service::{PersistenceContext, aof, snapshot, workers};
use crate::state::{ClientId, Server};
use crate::storage::Fidelity;

use super::{SECOND_US, disk_queue, wake, wake_replicas};

/// The sink to which the snapshot job writes a snapshot for replicas.
struct ToReplicas(SpoolSink);

impl ByteSink for ToReplicas {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write(bytes)
    }

    fn commit(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn abandon(&mut self) {}
}

/// A snapshot that contains only the functions.
struct WithoutKeys(RdbWriter);

impl PieceSink for WithoutKeys {
    fn piece(&mut self, _: &mut SnapshotPiece, _: &mut dyn FnMut()) -> io::Result<()> {
        Ok(())
    }

    fn finish(&mut self) -> io::Result<u64> {
        self.0.finish()
    }

    fn abandon(&mut self) {
        self.0.abandon();
    }
}

/// What a replica needs of its snapshot. Replicas share a snapshot only if their requirements are equal.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Requirements {
    form: Form,
    wants_functions: bool,
    wants_keys: bool,
    is_valkey: bool,
}

/// How the next snapshot is written and delivered.
struct SnapshotPlan {
    /// The requirements of the first waiting replica.
    requirements: Requirements,
    /// Whether the data use a feature that the RDB format of Redis 7.0 lacks.
    exceeds_redis_7_0: bool,
    delivery: Delivery,
    skips_compression: bool,
    all_are_russet: bool,
    all_support_slot_imports: bool,
}

/// Starts a snapshot for waiting replicas, once no other snapshot is running and `repl-diskless-sync-delay` has passed.
pub fn begin_snapshot(server: &mut Server) {
    if server.replication.replicas.is_empty()
        || server.replication_state.sharing.is_some()
        || server.persistence.loading.is_some()
    {
        return;
    }
    if waiting_replicas(&server.replication).next().is_none() {
        return;
    }
    let has_disconnected = older_replicas::disconnect_before_snapshot(server);
    if has_disconnected {
        // The snapshot for the other replicas begins in a later turn, when the closed connections cannot join it.
        return;
    }
    let waiting: Vec<&Replica> = waiting_replicas(&server.replication).collect();
    if let Some(plan) = plan_snapshot(server, &waiting) {
        start_snapshot(server, plan);
    }
}

fn waiting_replicas(replication: &Replication) -> impl Iterator<Item = &Replica> {
    let replicas = replication.replicas.iter().map(|(_, replica)| replica);
    replicas.filter(|replica| matches!(replica.stage, Stage::Waiting))
}

/// Decides on the snapshot for the waiting replicas. None if it is not due yet, or if another snapshot is running.
fn plan_snapshot(server: &Server, waiting: &[&Replica]) -> Option<SnapshotPlan> {
    let config = &server.config;
    // For a waiting replica, `ack_at` is the time of its request for a sync.
    let waiting_since = waiting.iter().map(|replica| replica.ack_at).min()?;
    // Tools that need the snapshot's length get it at once, as from Redis.
    let all_accept_eof_mark = waiting.iter().all(|replica| replica.capa_eof);
    let is_streamed = config.repl_diskless_sync && server.shutdown.wait.is_none() && all_accept_eof_mark;
    let is_delayed = is_streamed && !is_urgent(server, waiting);
    let delay_us = if is_delayed { config.repl_diskless_sync_delay.max(0) as u64 * SECOND_US } else { 0 };
    let replicas_max = config.repl_diskless_sync_max_replicas;
    let has_enough_replicas = replicas_max > 0 && waiting.len() >= replicas_max as usize;
    let is_due = server.now.mono.since(waiting_since) >= delay_us || has_enough_replicas;
    if !is_due || !snapshot::is_free(server) {
        return None;
    }

    let keyspace = &server.keyspace;
    let exceeds_redis_7_0 = keyspace.has_stream_extras
        || keyspace.has_arrays
        || keyspace.has_bitmaps()
        || !keyspace.redis_8_12_features().is_empty()
        || (0..keyspace.databases()).any(|db| keyspace.keys_with_field_expiry(DbIndex(db as u16)) > 0);
    let delivery = if is_streamed {
        // The limit is at least the used memory, because one large value may be most of the data. Redis's copy-on-write
        // has the same worst case.
        Delivery::Streamed { memory_max: server.working_allowance().max(server.used_memory()) }
    } else {
        Delivery::Whole
    };
    Some(SnapshotPlan {
        requirements: requirements_of(waiting[0], exceeds_redis_7_0),
        exceeds_redis_7_0,
        delivery,
        // Only a streamed snapshot may skip compression, because any other is first written to disk.
        skips_compression: is_streamed && waiting.iter().all(|replica| prefers_plain_strings(replica)),
        all_are_russet: waiting.iter().all(|replica| replica.capa_russet),
        all_support_slot_imports: waiting.iter().all(|replica| replica.capa_russet || has_valkey_9(replica)),
    })
}

/// Whether LZF would only cost this replica time. On a compressed connection, it would also hide repetitions from zstd.
fn prefers_plain_strings(replica: &Replica) -> bool {
    replica.rdb_no_compress() || replica.compression().is_some()
}

/// Whether the snapshot for these replicas starts without `repl-diskless-sync-delay`.
fn is_urgent(server: &Server, waiting: &[&Replica]) -> bool {
    // After an early failover (one that followed the master's exit or shutdown), or if the in-sync set is small, the
    // shard may have no failover candidate until a waiting replica has synced.
    let was_promoted_early = server.cluster.as_ref().is_some_and(|cluster| cluster.was_just_promoted_early());
    let record = server.sync_replication.as_ref().and_then(|sync| sync.record());
    let is_set_small = record.is_some_and(|record| record.members.len() <= 2);
    // `russet cluster backup` is not delayed: no other replica will share its snapshot, and it must retry if slots
    // migrate here while it waits.
    let is_backup =
        waiting.iter().any(|replica| replica.rdb_only && replica.capa_russet && replica.channel == Channel::Both);
    was_promoted_early || is_set_small || is_backup
}

/// Starts the snapshot job and the transfers. After a failure the replicas keep waiting.
fn start_snapshot(server: &mut Server, plan: SnapshotPlan) {
    let queue = match disk_queue(&mut server.replication, &mut *server.host) {
        Ok(queue) => queue,
        Err(error) => {
            log::warning(&format!("Cannot start a snapshot for replicas: {}", reason(&error)));
            return;
        }
    };
    // The snapshot corresponds to the point in the stream between two turns.
    aof::write_now(server);
    // The stream that follows the snapshot must begin with a SELECT.
    server.propagation.forget_selected();
    let dirty = server.keyspace.dirty;
    if !plan.all_support_slot_imports {
        import::abort_all(
            &mut MigrationContext::of(server),
            "A replica that does not support atomic slot migration needs a full sync",
        );
    }
    // The snapshot includes the hidden keys of slot imports in progress ("arrivals").
    let size = server.keyspace.begin_snapshot_with_arrivals();
    let disk = server.host.disk();
    let path = disk.absolute(Path::new(&format!("temp-{}.replicas.rdb", server.identity.process_id)));
    let (spool, sink) = Spool::new(disk, path, queue, plan.delivery);
    let is_aof_base = false;
    let mut options = snapshot::rdb_options(server, size.clone(), is_aof_base);
    adapt_options(server, &plan, &mut options);
    let writer = RdbWriter::new(options, Box::new(ToReplicas(sink)));
    let writer: Box<dyn PieceSink> = if plan.requirements.wants_keys {
        workers::for_writer(&mut PersistenceContext::of(server), writer, Purpose::Replicas, Urgency::Low)
    } else {
        Box::new(WithoutKeys(writer))
    };
    let started =
        snapshot::start(&mut PersistenceContext::of(server), writer, Purpose::Replicas, Waiting::No, &size, dirty);
    if let Err(why) = started {
        log::warning(&format!("Cannot start a snapshot for replicas: {why}"));
        return;
    }
    let eof_mark = server.rng.hex_digits(40);
    server.replication_state.sharing = Some(Sharing { spool, mark: eof_mark, is_whole: false });
    begin_transfers(server, &plan);
}

/// Adapts the options of an ordinary RDB file to the replicas that will load it.
fn adapt_options(server: &Server, plan: &SnapshotPlan, options: &mut RdbOptions) {
    let requirements = plan.requirements;
    options.form = requirements.form;
    if plan.skips_compression {
        options.compression = Compression::None;
    }
    // `Exact` keeps all internal state of module values. `Settled` writes them as Redis would save them.
    options.fidelity = if plan.all_are_russet { Fidelity::Exact } else { Fidelity::Settled };
    // Valkey would reject a file with vector sets, filters, sketches or indexes, so those are left out.
    options.omits_module_types = requirements.is_valkey;
    // The header lists the slot imports in progress.
    options.arrivals = import::arrivals(server);
    if !requirements.wants_functions {
        options.functions.clear();
        options.catalog = Default::default();
    }
    // The first AUX field is the server's version.
    options.aux[0] = match requirements.form {
        Form::Valkey => snapshot::version_aux(RdbDialect::Valkey),
        Form::Redis | Form::Redis70 => snapshot::version_aux(RdbDialect::Redis),
    };
    if plan.all_are_russet {
        options.aux.push((BEGAN_EMPTY, began_empty(server).into_bytes()));
    }
}

/// Starts sending the new snapshot to each waiting replica whose requirements it meets. The others wait for the next.
fn begin_transfers(server: &mut Server, plan: &SnapshotPlan) {
    let offset = server.replication.log.end();
    let mut joined = Vec::new();
    for (client, replica) in server.replication.replicas.iter_mut() {
        let is_waiting = matches!(replica.stage, Stage::Waiting);
        if !is_waiting || requirements_of(replica, plan.exceeds_redis_7_0) != plan.requirements {
            continue;
        }
        replica.stage = Stage::Snapshot(SnapshotTransfer {
            reader: SpoolReader::default(),
            // The snapshot is preceded by its length, or else delimited by the EOF mark.
            by_length: !server.config.repl_diskless_sync || !replica.capa_eof,
            has_begun: false,
            // The bytes sent so far and the time of that progress serve to detect a stalled transfer.
            taken: (0, server.now.mono),
        });
        replica.cursor = offset;
        replica.joined_at = offset;
        replica.ack_offset = ReplOffset::ZERO;
        start_compressor(&mut *server.host, &server.config, replica);
        joined.push(client);

        let Some(index) = server.clients.index_of(ClientId(client)) else { continue };
        if let Some(line) = dual_channel::first_line(replica, client, &server.replication.replid, offset)
            && let Some(connection) = server.clients.at(index)
        {
            connection.out.tail().extend_from_slice(line.as_bytes());
        }
        wake(&mut server.clients, &mut server.pending_writes, index);
    }
    dual_channel::begin_streams(&mut server.replication, &joined, offset);
    log::notice(&format!(
        "Background RDB transfer started by pid {} for {} replicas",
        server.identity.process_id,
        joined.len()
    ));
}

/// Starts the thread that compresses a replica's snapshot. If that fails, the connection is not compressed.
fn start_compressor(host: &mut dyn Host, config: &Config, replica: &mut Replica) {
    let Some(sender) = replica.compression_mut() else { return };
    let cpu_list = config.bgsave_cpulist.display().into_owned();
    let (compressor, worker) = SnapshotCompressor::new(host.wake(), host.breathe(), cpu_list);
    match host.spawn("repl-compress", worker) {
        Ok(()) => sender.snapshot = Some(compressor),
        Err(error) => {
            log::warning(&format!(
                "Cannot start a thread for repl-compression; sending plain data: {}",
                reason(&error)
            ));
            replica.disable_compression();
        }
    }
}

fn requirements_of(replica: &Replica, exceeds_redis_7_0: bool) -> Requirements {
    let (wants_functions, wants_keys) = replica.wants;
    // Redis reports no version.
    let is_valkey = replica.version.is_some() && !replica.capa_russet;
    Requirements { form: form_for(replica, exceeds_redis_7_0), wants_functions, wants_keys, is_valkey }
}

/// Has the replica announced Valkey 9 or later as its version?
fn has_valkey_9(replica: &Replica) -> bool {
    replica.version.is_some_and(|version| version >= [9, 0, 0])
}

/// The RDB format for this replica. Russet, Redis 8 and Valkey 9 get their native format. Any other replica gets that
/// of Redis 7.0 if the data fit it, and otherwise the current Redis format, which it may be unable to load.
fn form_for(replica: &Replica, exceeds_redis_7_0: bool) -> Form {
    let supports_rdb_channel = replica.capa_rdb_channel || matches!(replica.channel, Channel::Snapshot(_));
    let is_redis_8 = supports_rdb_channel && replica.version.is_none();
    if replica.capa_russet || is_redis_8 {
        return Form::Redis;
    }
    if has_valkey_9(replica) {
        return Form::Valkey;
    }
    // The replica is Redis 7, an older Valkey, or a tool.
    if exceeds_redis_7_0 { Form::Redis } else { Form::Redis70 }
}

/// The value of the AUX field `BEGAN_EMPTY`: all replication IDs of a process that started without data, separated by
/// commas. A replica uses them to detect a master that has lost its data.
fn began_empty(server: &Server) -> String {
    let replication = &server.replication;
    if !replication.began_empty {
        return String::new();
    }
    let names = replication.former_replids.iter().chain([&replication.replid]);
    names.map(String::as_str).collect::<Vec<_>>().join(",")
}

/// Collects the snapshot job's new output and passes it to the replicas.
pub fn share(server: &mut Server) {
    let Some(sharing) = &mut server.replication_state.sharing else { return };
    let replication = &server.replication;
    let len_before = sharing.spool.len;
    sharing.spool.receive();
    let readers = replication.replicas.iter().filter_map(|(_, replica)| match &replica.stage {
        Stage::Snapshot(transfer) => Some(&transfer.reader),
        _ => None,
    });
    sharing.spool.forget_read(readers);
    // This runs after the turn's socket writes, so the replicas are scheduled for writing to keep the event loop from
    // sleeping.
    if sharing.spool.len > len_before {
        wake_replicas(server);
    }
}

/// Handles the completion or failure of the snapshot job.
pub(crate) fn snapshot_ended(cx: &mut ReplicationContext<'_>, end: &SnapshotEnd) {
    match end {
        SnapshotEnd::Written(_) => {
            if let Some(sharing) = cx.sharing {
                sharing.is_whole = true;
                let left = receivers(cx.replication).count();
                log::notice(&format!("Diskless rdb transfer, done reading from pipe, {left} replicas still up."));
            }
        }
        SnapshotEnd::Failed(why) => {
            cx.keyspace.discard_snapshot();
            log::warning(&format!("The snapshot for replicas failed: {why}"));
            disconnect_receivers(cx);
            *cx.sharing = None;
        }
    }
}

/// Frees the spool once no replica is receiving the snapshot, and aborts the snapshot job if it is still running.
pub(super) fn abort_unused_snapshot(cx: &mut ReplicationContext<'_>) {
    if cx.sharing.is_some() && receivers(cx.replication).next().is_none() {
        *cx.sharing = None;
        if cx.persistence.is_running(Purpose::Replicas) {
            log::notice("Diskless rdb transfer, last replica dropped, killing fork child.");
            cx.persistence.running = None;
            cx.keyspace.discard_snapshot();
        }
    }
}

/// Disconnects the replicas that are receiving a snapshot, after all data were flushed. They request a new snapshot. If
/// the snapshot job has already finished, the transfers continue.
pub fn drop_snapshot(cx: &mut ReplicationContext<'_>) {
    if cx.persistence.is_running(Purpose::Replicas) {
        disconnect_receivers(cx);
    }
}

fn disconnect_receivers(cx: &mut ReplicationContext<'_>) {
    for client in receivers(cx.replication) {
        cx.clients.close(cx.actions, client, DISCARD_OUTPUT);
    }
}

/// The replicas that are receiving the snapshot.
fn receivers(replication: &Replication) -> impl Iterator<Item = ClientId> {
    let receiving = replication.replicas.iter().filter(|(_, replica)| matches!(replica.stage, Stage::Snapshot(_)));
    receiving.map(|(client, _)| ClientId(client))
}
