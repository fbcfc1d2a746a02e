//! The snapshot that the replicas of a full sync share: when it starts, its format, and its end. `master` sends it.

use std::io;
use std::path::Path;

use crate::base::commit::ReplOffset;
use crate::base::disk::reason;
use crate::base::job::Urgency;
use crate::base::log;
use crate::config::RdbDialect;
use crate::keyspace::{DbIndex, SnapshotPiece};
use crate::persistence::rdb::encode::{Compression, Form};
use crate::persistence::rdb::writer::{ByteSink, RdbWriter};
use crate::persistence::snapshot::{PieceSink, SnapshotEnd};
use crate::persistence::state::Purpose;
use crate::prelude::*;
use crate::replication::replicas::{Channel, Replica, SnapshotTransfer, Stage};
use crate::replication::spool::{Delivery, Sharing, Spool, SpoolReader, SpoolSink};
use crate::server::{ClientId, Server};
use crate::service::replication::{ReplicationContext, dual_channel, full_sync, older_replicas};
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::snapshot::Waiting;
use crate::service::{PersistenceContext, aof, snapshot, workers};
use crate::storage::module::Fidelity;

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

/// Starts a snapshot for waiting replicas, once no other snapshot is running and `repl-diskless-sync-delay` has passed.
pub fn begin_snapshot(server: &mut Server) {
    if server.replication.replicas.is_empty() || server.sharing.is_some() || server.persistence.loading.is_some() {
        return;
    }
    let waiting = |replica: &&Replica| matches!(replica.stage, Stage::Waiting);
    if !server.replication.replicas.iter().any(|(_, replica)| waiting(&replica)) {
        return;
    }
    let has_disconnected = older_replicas::disconnect_before_snapshot(server);
    if has_disconnected {
        // The snapshot for the other replicas begins in a later turn, when the closed connections cannot join it.
        return;
    }
    let all: Vec<&Replica> = server.replication.replicas.iter().map(|(_, replica)| replica).filter(waiting).collect();
    let Some(first) = all.iter().map(|replica| replica.ack_at).min() else { return };
    let config = &server.config;
    // Tools that need the snapshot's length get it at once, as from Redis.
    let waits =
        config.repl_diskless_sync && server.shutdown_wait.is_none() && all.iter().all(|replica| replica.capa_eof);
    // Do not delay the sync after an early failover, or if the in-sync set is small: the shard may have no failover
    // candidate until this replica has synced.
    let is_urgent = server.cluster.as_ref().is_some_and(|cluster| cluster.was_just_promoted_early())
        || server
            .sync_replication
            .as_ref()
            .and_then(|sync| sync.record())
            .is_some_and(|record| record.members.len() <= 2);
    // `russet cluster backup` is not delayed: no other replica will share its snapshot, and it must retry if slots
    // migrate here while it waits.
    let is_backup =
        all.iter().any(|replica| replica.rdb_only && replica.capa_russet && replica.channel == Channel::Both);
    let delay =
        if waits && !is_urgent && !is_backup { config.repl_diskless_sync_delay.max(0) as u64 * SECOND_US } else { 0 };
    let enough = config.repl_diskless_sync_max_replicas;
    let is_due = server.now.mono.since(first) >= delay || (enough > 0 && all.len() >= enough as usize);
    if !is_due || !snapshot::is_free(server) {
        return;
    }
    let has_newer = server.keyspace.has_stream_extras
        || server.keyspace.has_arrays
        || !server.keyspace.redis_8_12_features().is_empty()
        || (0..server.keyspace.databases()).any(|db| server.keyspace.keys_with_field_expiry(DbIndex(db as u16)) > 0);
    let form = form_for(all[0], has_newer);
    let by_length = !config.repl_diskless_sync;
    let delivery = match waits {
        // The limit is at least the used memory, because one large value may be most of the data. Redis's copy-on-write
        // has the same worst case.
        true => Delivery::Streamed { memory_max: server.working_allowance().max(server.used_memory()) },
        false => Delivery::Whole,
    };
    let wants = all[0].wants;
    let knows_arrivals = all.iter().all(|replica| replica.capa_russet || replica.version >= Some([9, 0, 0]));
    let all_know_it = all.iter().all(|replica| replica.capa_russet);
    // Only a streamed snapshot may skip compression, because any other is first written to disk.
    let skips_compression = waits && all.iter().all(|replica| replica.rdb_no_compress());
    // Only Valkey replicas report their version.
    let is_valkey = |replica: &Replica| replica.version.is_some() && !replica.capa_russet;
    let for_valkey = is_valkey(all[0]);
    let queue = match disk_queue(&mut server.replication, &mut *server.host) {
        Ok(queue) => queue,
        Err(error) => return log::warning(&format!("Cannot start a snapshot for replicas: {}", reason(&error))),
    };
    // The snapshot corresponds to the point in the stream between two turns.
    aof::write_now(server);
    server.propagation.forget_selected();
    let dirty = server.keyspace.dirty;
    if !knows_arrivals {
        import::abort_all(
            &mut MigrationContext::of(server),
            "A replica that does not support atomic slot migration needs a full sync",
        );
    }
    let size = server.keyspace.begin_snapshot_with_arrivals();
    let disk = server.host.disk();
    let path = disk.absolute(Path::new(&format!("temp-{}.replicas.rdb", server.identity.process_id)));
    let (spool, sink) = Spool::new(disk, path, queue, delivery);
    let mut options = snapshot::rdb_options(server, size.clone(), false);
    options.form = form;
    if skips_compression {
        options.compression = Compression::None;
    }
    options.fidelity = if all_know_it { Fidelity::Exact } else { Fidelity::Settled };
    options.omits_module_types = for_valkey;
    options.arrivals = import::arrivals(server);
    if !wants.0 {
        options.functions.clear();
        options.catalog = Default::default();
    }
    options.aux[0] = match form {
        Form::Valkey => snapshot::version_aux(RdbDialect::Valkey),
        Form::Redis | Form::Redis70 => snapshot::version_aux(RdbDialect::Redis),
    };
    if all_know_it {
        options.aux.push((full_sync::BEGAN_EMPTY, began_empty(server).into_bytes()));
    }
    let writer = RdbWriter::new(options, Box::new(ToReplicas(sink)));
    let writer: Box<dyn PieceSink> = if wants.1 {
        workers::for_writer(&mut PersistenceContext::of(server), writer, Purpose::Replicas, Urgency::Low)
    } else {
        Box::new(WithoutKeys(writer))
    };
    if let Err(why) =
        snapshot::start(&mut PersistenceContext::of(server), writer, Purpose::Replicas, Waiting::No, &size, dirty)
    {
        log::warning(&format!("Cannot start a snapshot for replicas: {why}"));
        return;
    }
    let offset = server.replication.log.end();
    let replid = server.replication.replid.clone();
    server.sharing = Some(Sharing { spool, mark: server.rng.hex_digits(40), is_whole: false });
    let mut joined = Vec::new();
    for (client, replica) in server.replication.replicas.iter_mut() {
        let fits = form_for(replica, has_newer) == form && replica.wants == wants && is_valkey(replica) == for_valkey;
        if !matches!(replica.stage, Stage::Waiting) || !fits {
            continue;
        }
        let by_length = by_length || !replica.capa_eof;
        let taken = (0, server.now.mono);
        replica.stage =
            Stage::Snapshot(SnapshotTransfer { reader: SpoolReader::default(), by_length, has_begun: false, taken });
        replica.cursor = offset;
        replica.joined_at = offset;
        replica.ack_offset = ReplOffset::ZERO;
        joined.push((client, dual_channel::first_line(replica, client, &replid, offset)));
    }
    let clients: Vec<u64> = joined.iter().map(|(client, _)| *client).collect();
    dual_channel::begin_streams(&mut server.replication, &clients, offset);
    log::notice(&format!(
        "Background RDB transfer started by pid {} for {} replicas",
        server.identity.process_id,
        joined.len()
    ));
    for (client, line) in joined {
        let Some(index) = server.clients.index_of(ClientId(client)) else { continue };
        if let (Some(client), Some(line)) = (server.clients.at(index), line) {
            client.out.tail().extend_from_slice(line.as_bytes());
        }
        wake(&mut server.clients, &mut server.pending_writes, index);
    }
}

/// The oldest RDB format that can hold the data and that the replica is certain to read.
fn form_for(replica: &Replica, has_newer: bool) -> Form {
    let is_redis_8 = replica.capa_rdb_channel || matches!(replica.channel, Channel::Snapshot(_));
    match (replica.capa_russet || is_redis_8 && replica.version.is_none(), replica.version) {
        (true, _) => Form::Redis,
        (false, Some(version)) if version >= [9, 0, 0] => Form::Valkey,
        // The replica did not identify itself: Redis 7, an older Valkey, or a tool.
        _ if has_newer => Form::Redis,
        _ => Form::Redis70,
    }
}

/// The value of the field `BEGAN_EMPTY`.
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
    let Server { sharing: Some(sharing), replication, .. } = server else { return };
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
                let takes = |(_, replica): &(u64, &Replica)| matches!(replica.stage, Stage::Snapshot(_));
                let left = cx.replication.replicas.iter().filter(takes).count();
                log::notice(&format!("Diskless rdb transfer, done reading from pipe, {left} replicas still up."));
            }
        }
        SnapshotEnd::Failed(why) => {
            cx.keyspace.discard_snapshot();
            log::warning(&format!("The snapshot for replicas failed: {why}"));
            let takes = |replica: &Replica| matches!(replica.stage, Stage::Snapshot(_));
            let clients =
                cx.replication.replicas.iter().filter(|(_, replica)| takes(replica)).map(|(client, _)| client);
            for client in clients.collect::<Vec<_>>() {
                cx.clients.close(cx.actions, ClientId(client), false);
            }
            *cx.sharing = None;
        }
    }
}

/// Aborts the snapshot if no replica is receiving it any more.
pub(super) fn abort_unused_snapshot(cx: &mut ReplicationContext<'_>) {
    let takes = |replica: &Replica| matches!(replica.stage, Stage::Snapshot(_));
    if cx.sharing.is_some() && !cx.replication.replicas.iter().any(|(_, replica)| takes(replica)) {
        *cx.sharing = None;
        if cx.persistence.is_running(Purpose::Replicas) {
            log::notice("Diskless rdb transfer, last replica dropped, killing fork child.");
            cx.persistence.running = None;
            cx.keyspace.discard_snapshot();
        }
    }
}

/// Disconnects the replicas that are receiving a snapshot, after all data were flushed. They request a new snapshot.
pub fn drop_snapshot(cx: &mut ReplicationContext<'_>) {
    if !cx.persistence.is_running(Purpose::Replicas) {
        return;
    }
    let takes = |(_, replica): &(u64, &Replica)| matches!(replica.stage, Stage::Snapshot(_));
    let clients: Vec<u64> = cx.replication.replicas.iter().filter(takes).map(|(client, _)| client).collect();
    for client in clients {
        cx.clients.close(cx.actions, ClientId(client), false);
    }
}
