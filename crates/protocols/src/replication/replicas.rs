//! A master's state for each replica: its handshake parameters, sync stage and acknowledged offsets.
//!
//! ```text
//! partial resync             Greeting ──> Online
//! full sync                  Greeting ──> Waiting ──> Snapshot ──> (Loading) ──> Online
//! dual channel, the stream   Greeting ──> (Apart) ──> Parallel ──> Online
//! ```
//!
//! `service::replication::master` makes the transitions. The stages in parentheses depend on the replica's protocol.

use std::collections::BTreeMap;

use crate::base::{MonoTime, PinnedDatabases, ReplOffset};

use super::compression::SnapshotCompressor;
use super::compression::sender::Sender;
use super::features::{Feature, FeatureSet, REDIS_8_12, oldest_redis_release};
use super::log::Log;
use super::master_link::Offers;
use super::spool::SpoolReader;
use super::sync_replication::Version;
use super::sync_replication::wire::Introduction;
use super::temp_file::ReadBack;

/// The send window: bytes that a replica is sent beyond its acknowledged offset. The log retains them in case the
/// connection breaks.
const UNAPPLIED_MAX: u64 = 16 << 20;
/// The maximum number of sent but unacknowledged bytes that the log retains for an online replica without a send
/// window, in case the connection breaks.
const GATHERED_MAX: u64 = 1 << 30;

/// What a connection carries to its replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Channel {
    /// The snapshot, and the stream after it.
    #[default]
    Both,
    /// The stream. The replica gets the snapshot on another connection meanwhile.
    Stream,
    /// Only the snapshot. The stream is sent to the client with this ID, once the ID is known.
    Snapshot(Option<u64>),
}

/// The sync stage, which determines what is sent to a replica.
pub enum Stage {
    /// Nothing is sent yet: the handshake is in progress.
    Greeting,
    /// Nothing is sent yet, because the replica must request the snapshot on another connection.
    Apart,
    /// The replica waits for the next snapshot to begin.
    Waiting,
    /// The snapshot is being sent.
    Snapshot(SnapshotTransfer),
    /// Nothing is sent: the replica loads the snapshot, and reports when it is ready for the stream.
    Loading,
    /// The stream is sent, and the replica buffers it until it has loaded the snapshot from another connection.
    Parallel,
    /// The replica is in sync, and the stream is sent.
    Online,
}

/// A snapshot transfer to one replica.
pub struct SnapshotTransfer {
    /// The read cursor in the spool.
    pub reader: SpoolReader,
    /// Is the length sent first, which requires a complete snapshot? Otherwise an end mark follows the data.
    pub by_length: bool,
    /// Was the header sent?
    pub has_begun: bool,
    /// The bytes sent, and the time, when the transfer last made progress or had nothing to send.
    pub taken: (u64, MonoTime),
}

/// One replica.
pub struct Replica {
    /// The replica's sync stage.
    pub stage: Stage,
    /// The replica's listening port.
    pub port: u16,
    /// The replica's announced address, if any.
    pub announced_ip: String,
    /// Whether the replica accepts a snapshot that is delimited by an EOF mark.
    pub capa_eof: bool,
    /// Whether the replica accepts a new replication ID in the reply to PSYNC.
    pub capa_psync2: bool,
    /// Whether the replica supports the RDB channel of Redis 8 and later.
    pub capa_rdb_channel: bool,
    /// Whether the replica supports Valkey's dual-channel sync.
    pub capa_dual_channel: bool,
    /// Whether the replica is a Russet server.
    pub capa_russet: bool,
    /// What this connection carries.
    pub channel: Channel,
    /// In a dual-channel sync, the ID of the client that received the snapshot. This connection will request the stream
    /// that follows that snapshot.
    pub joins: Option<u64>,
    /// The Valkey version that the replica announced. Redis announces none.
    pub version: Option<[u32; 3]>,
    /// Whether the replica used SYNC, whose reply is the snapshot without a preceding status line.
    pub uses_sync: bool,
    /// Whether the replica wants only the snapshot, without the stream.
    pub rdb_only: bool,
    /// Whether the replica has asked for an uncompressed snapshot.
    pub(crate) rdb_no_compress: bool,
    /// Present if both ends had `repl-compression` enabled during the handshake.
    pub(super) compression: Option<Box<Sender>>,
    capa_access_hints: bool,
    capa_redis_8_12: bool,
    /// Has it announced time series and suggestions?
    capa_timeseries: bool,
    /// The `Feature::NAMED_CAPABILITIES` that it has announced.
    named_capabilities: FeatureSet,
    missing_features: Option<FeatureSet>,
    /// Whether the replica's snapshot should include the functions, and whether it should include the keys.
    pub wants: (bool, bool),
    /// The next offset of the stream to send to the replica.
    pub cursor: ReplOffset,
    /// The end offset of the log at the last write to the replica's socket.
    pub log_end_seen: ReplOffset,
    /// The offset at which this replica's stream starts. It already has the earlier data, or loads it from the
    /// snapshot.
    pub joined_at: ReplOffset,
    /// The replica's buffer for reading spilled parts of the log.
    pub read_back: ReadBack,
    /// The send window: how many bytes may be sent beyond the offset that the replica has applied.
    window: u64,
    /// A copy of `Replicas::wide_window`.
    wide_window: WideWindow,
    /// The offset that the replica has acknowledged as applied.
    pub ack_offset: ReplOffset,
    /// The offset that the replica has acknowledged as fsynced to its AOF.
    pub fsynced_offset: ReplOffset,
    /// When the replica was last heard from.
    pub ack_at: MonoTime,
    /// Since when the replica's pending output has exceeded the soft limit.
    pub soft_limit_since: Option<MonoTime>,
    pub offers: Offers,
    /// The replica's cluster node ID; empty if it has not sent one.
    pub node_id: Vec<u8>,
    /// The replica's `cluster-pinned-databases`.
    pub pinned: PinnedDatabases,
    /// The token with which the replica's acknowledgement link refers to this connection.
    pub stream_token: Vec<u8>,
    /// The client ID of the replica's acknowledgement link.
    pub ack_link: Option<u64>,
    /// Since when the replica's socket has been unable to accept all pending bytes of the stream.
    pub behind_since: Option<MonoTime>,
    /// Whether the replica is reported to the cluster as in sync.
    pub keeps_up: bool,
    /// The replica's handshake capability, if it supports synchronous replication.
    pub introduction: Option<Introduction>,
    /// The version of the in-sync record that was last sent on the replica's acknowledgement link.
    pub told_record: Option<Version>,
    /// The `CopyId` in the replica's last synchronous acknowledgement.
    pub acknowledged_copy: Option<super::sync_replication::CopyId>,
}

impl Replica {
    fn new(now: MonoTime) -> Replica {
        Replica {
            stage: Stage::Greeting,
            port: 0,
            announced_ip: String::new(),
            capa_eof: false,
            capa_psync2: false,
            capa_rdb_channel: false,
            capa_dual_channel: false,
            capa_russet: false,
            channel: Channel::Both,
            joins: None,
            version: None,
            uses_sync: false,
            rdb_only: false,
            rdb_no_compress: false,
            compression: None,
            capa_access_hints: false,
            capa_redis_8_12: false,
            capa_timeseries: false,
            named_capabilities: FeatureSet::EMPTY,
            missing_features: None,
            wants: (true, true),
            cursor: ReplOffset::ZERO,
            log_end_seen: ReplOffset::MAX,
            joined_at: ReplOffset::ZERO,
            read_back: ReadBack::default(),
            window: UNAPPLIED_MAX,
            wide_window: WideWindow::default(),
            ack_offset: ReplOffset::ZERO,
            fsynced_offset: ReplOffset::ZERO,
            ack_at: now,
            soft_limit_since: None,
            offers: Offers::default(),
            node_id: Vec::new(),
            pinned: PinnedDatabases::default(),
            stream_token: Vec::new(),
            ack_link: None,
            behind_since: None,
            keeps_up: false,
            introduction: None,
            told_record: None,
            acknowledged_copy: None,
        }
    }

    /// Does the replica accept access hints on its acknowledgement link?
    pub fn capa_access_hints(&self) -> bool {
        self.capa_access_hints
    }

    pub fn set_capa_access_hints(&mut self) {
        self.capa_access_hints = true;
    }

    /// Records `REPLCONF capa redis-8.12`: the replica can apply the data features of that Redis version.
    pub fn set_capa_redis_8_12(&mut self) {
        self.capa_redis_8_12 = true;
    }

    /// Records `REPLCONF capa timeseries`.
    pub fn set_capa_timeseries(&mut self) {
        self.capa_timeseries = true;
    }

    /// Records a capability that names a feature. Unknown ones, which other servers may announce, are ignored.
    pub fn set_named_capability(&mut self, name: &[u8]) {
        if let Some(feature) = Feature::NAMED_CAPABILITIES.into_iter().find(|one| one.name().as_bytes() == name) {
            self.named_capabilities.insert(feature);
        }
    }

    /// The features that the replica lacks, according to its handshake. None if no server applies the stream of this
    /// connection.
    ///
    /// Redis announces neither its version nor its modules. It counts as the oldest release that fits its handshake and
    /// `assumed_rdb_version`, and the modules are assumed to be loaded.
    pub fn assess_features(&self, assumed_rdb_version: i32) -> Option<FeatureSet> {
        let is_snapshot_only = self.rdb_only || matches!(self.channel, Channel::Snapshot(_));
        // A server uses SYNC only after PSYNC has failed. Unlike `redis-cli --replica`, it has then announced PSYNC2.
        let is_tool = self.uses_sync && !self.capa_psync2;
        if is_snapshot_only || is_tool {
            return None;
        }
        let redis_release = oldest_redis_release(assumed_rdb_version, self.capa_rdb_channel);
        let has_redis_8_12 = self.capa_redis_8_12 || (self.is_redis() && redis_release >= REDIS_8_12);
        let has_timeseries = self.capa_timeseries || self.is_redis();
        let mut missing = match self.version {
            // `russet migrate` announces only the second of these capabilities.
            _ if self.capa_russet || self.capa_redis_8_12 => FeatureSet::missing_in_russet(self.named_capabilities),
            Some([major, minor, _]) => FeatureSet::missing_in_valkey((major, minor)),
            None => FeatureSet::missing_in_redis(redis_release),
        };
        if !has_redis_8_12 {
            missing = missing.union(FeatureSet::CAPA_REDIS_8_12);
        }
        if !has_timeseries {
            missing = missing.union(FeatureSet::CAPA_TIMESERIES);
        }
        Some(missing)
    }

    /// The recorded result of `assess_features`. None until a request for a sync is accepted.
    pub fn missing_features(&self) -> Option<FeatureSet> {
        self.missing_features
    }

    pub fn set_missing_features(&mut self, missing: Option<FeatureSet>) {
        self.missing_features = missing;
    }

    /// The features that the replica lacks, and that its unsent part of `log` uses. Nothing may be sent to the replica
    /// unless this set is empty.
    pub fn blocking_features(&self, log: &Log) -> FeatureSet {
        let Some(missing) = self.missing_features else { return FeatureSet::EMPTY };
        if missing.is_empty() {
            return FeatureSet::EMPTY;
        }
        let Some(unsent_from) = self.lacks_from() else { return FeatureSet::EMPTY };
        missing.intersection(log.features_after(unsent_from))
    }

    /// Is the replica presumably Redis? Russet announces itself by a capability, and Valkey by its version.
    fn is_redis(&self) -> bool {
        !self.capa_russet && self.version.is_none()
    }

    /// Has the replica asked for an uncompressed snapshot?
    pub fn rdb_no_compress(&self) -> bool {
        self.rdb_no_compress
    }

    /// Records `REPLCONF rdb-no-compress`.
    pub fn set_rdb_no_compress(&mut self, rdb_no_compress: bool) {
        self.rdb_no_compress = rdb_no_compress;
    }

    /// Accepts the replica's offer of compression, unless its sync has already been requested.
    pub fn enable_compression(&mut self) {
        if !self.is_attached() {
            self.compression = Some(Box::default());
        }
    }

    /// Reverts `enable_compression`, before the acceptance has been sent.
    pub fn disable_compression(&mut self) {
        self.compression = None;
    }

    /// None on a plain connection.
    #[inline]
    pub fn compression(&self) -> Option<&Sender> {
        self.compression.as_deref()
    }

    pub fn compression_mut(&mut self) -> Option<&mut Sender> {
        self.compression.as_deref_mut()
    }

    /// The running transfer of a snapshot, and its compressor if the connection is compressed.
    pub fn transfer_and_compressor(&mut self) -> Option<(&mut SnapshotTransfer, Option<&mut SnapshotCompressor>)> {
        let Stage::Snapshot(transfer) = &mut self.stage else { return None };
        let compressor = self.compression.as_mut().and_then(|sender| sender.snapshot.as_mut());
        Some((transfer, compressor))
    }

    /// Whether the replica has completed its sync, and so receives the stream.
    pub fn is_online(&self) -> bool {
        matches!(self.stage, Stage::Online)
    }

    /// Whether the replica has requested a sync.
    pub fn is_attached(&self) -> bool {
        !matches!(self.stage, Stage::Greeting)
    }

    /// Does this connection receive the replication stream from `cursor` on, either now or after the snapshot?
    fn reads_stream(&self) -> bool {
        // A snapshot connection holds the cursor until the connection for the stream has joined it.
        let waits_for_partner = self.channel == Channel::Snapshot(None);
        match self.stage {
            Stage::Greeting | Stage::Apart | Stage::Waiting => false,
            Stage::Snapshot(_) | Stage::Loading => !self.rdb_only || waits_for_partner,
            Stage::Parallel | Stage::Online => true,
        }
    }

    /// The first offset that has not been sent to the replica yet.
    pub fn lacks_from(&self) -> Option<ReplOffset> {
        self.reads_stream().then_some(self.cursor)
    }

    /// A lower bound of the offset that the replica would request if its connection broke now. None if the replica
    /// would need a full sync.
    pub fn resumes_from(&self) -> Option<ReplOffset> {
        let has_data = matches!(self.stage, Stage::Loading | Stage::Parallel | Stage::Online);
        (has_data && self.reads_stream()).then(|| self.ack_offset.max(self.joined_at))
    }

    /// The end of the replica's send window. `asks` is whether this server regularly requests acknowledgements.
    ///
    /// The window is unbounded for a replica that may never acknowledge, such as a tool that only reads.
    pub fn window_end(&self, asks: bool) -> ReplOffset {
        let has_acknowledged = self.ack_offset > self.joined_at;
        // Russet acknowledges without being asked. Other replicas must be asked, and must have shown that they answer.
        let will_acknowledge = self.capa_russet || (asks && has_acknowledged);
        if !will_acknowledge || !self.is_online() {
            return ReplOffset::MAX;
        }
        let Some(applied) = self.resumes_from() else { return ReplOffset::MAX };
        let wide_bytes = if applied < self.wide_window.until { self.wide_window.bytes } else { 0 };
        applied.saturating_add(self.window.max(wide_bytes))
    }

    /// Records that the replica has applied the stream up to this offset. It also adjusts the send window. `asks` is
    /// whether this server regularly requests acknowledgements.
    pub fn acknowledge(&mut self, offset: ReplOffset, asks: bool) {
        // A replica cannot have applied more than it was sent.
        let offset = offset.min(self.cursor);
        if offset > self.ack_offset {
            self.window = UNAPPLIED_MAX;
        } else if self.cursor >= self.window_end(asks) {
            // Double the window: the replica is waiting for the end of a command or transaction that exceeds it, and
            // that `Replicas::fit_windows` has not seen.
            self.window = self.window.saturating_mul(2);
        }
        self.ack_offset = self.ack_offset.max(offset);
    }

    /// The offset from which the log must be retained for this replica. `asks` is whether this server regularly
    /// requests acknowledgements, as in `window_end`. None if this connection does not read the stream.
    pub(crate) fn needs_from(&self, asks: bool) -> Option<ReplOffset> {
        let unapplied = match self.stage {
            // Without a send window, nothing bounds the unacknowledged bytes, so only the latest of them are retained.
            Stage::Online if self.window_end(asks) == ReplOffset::MAX => {
                // A server may need these bytes for a partial resync. A replica without PSYNC2 is assumed to be a tool,
                // for which only the size of one send window is retained.
                let kept = if self.capa_psync2 { GATHERED_MAX } else { UNAPPLIED_MAX };
                self.resumes_from()?.max(self.cursor.saturating_sub(kept))
            }
            Stage::Online => self.resumes_from()?,
            // The replica can resume the stream only from the snapshot's offset.
            Stage::Parallel => self.joined_at,
            _ => self.cursor,
        };
        self.lacks_from().map(|from| from.min(unapplied))
    }

    /// Are the next bytes for this replica being read from disk? The node is woken when the read completes.
    pub fn awaits_disk(&self) -> bool {
        match &self.stage {
            Stage::Snapshot(transfer) => transfer.reader.is_waiting(),
            _ => self.read_back.is_asked(),
        }
    }

    /// The replica's state, as INFO reports it.
    pub fn state_name(&self) -> &'static str {
        match &self.stage {
            Stage::Greeting | Stage::Apart | Stage::Waiting => "wait_bgsave",
            // Redis reports `wait_bgsave` until the save is complete, even while it streams the snapshot.
            Stage::Snapshot(transfer) if !transfer.by_length || !transfer.has_begun => "wait_bgsave",
            Stage::Snapshot(_) | Stage::Loading => "send_bulk",
            // Valkey and Redis name this state differently.
            Stage::Parallel if self.version.is_some() => "bg_transfer",
            Stage::Parallel => "send_bulk_and_stream",
            Stage::Online => "online",
        }
    }

    /// The connection's type, as INFO reports it.
    pub fn type_name(&self) -> &'static str {
        match self.channel {
            Channel::Snapshot(_) => "rdb-channel",
            Channel::Stream if !self.is_online() => "main-channel",
            _ => "replica",
        }
    }

    /// Does INFO list this connection? The RDB channel of a Redis replica is not listed separately.
    pub fn is_listed(&self) -> bool {
        // Redis announces no version.
        let is_valkey = self.version.is_some();
        let is_rdb_channel = matches!(self.channel, Channel::Snapshot(_));
        self.is_attached() && (is_valkey || !is_rdb_channel)
    }

    /// Seconds since the replica was last heard from.
    pub fn lag(&self, now: MonoTime) -> u64 {
        now.since(self.ack_at) / 1_000_000
    }
}

/// The send window for the part of the log that may contain a long command or transaction. A replica cannot acknowledge
/// any part of that before it has received the end.
#[derive(Clone, Copy, Debug, Default)]
struct WideWindow {
    bytes: u64,
    /// The end of the last such command.
    until: ReplOffset,
}

/// All replicas, by client ID.
#[derive(Default)]
pub struct Replicas {
    by_client: BTreeMap<u64, Replica>,
    /// The client IDs of the cluster replicas, which take a clean EOF as proof that they are in sync.
    pub tracked: Vec<u64>,
    /// It outlives the connections, because a replica that reconnects must receive the commands that it has missed.
    wide_window: WideWindow,
    /// The end offset of the log at the last call of `fit_windows`.
    log_end_fitted: Option<ReplOffset>,
}

impl Replicas {
    /// The replica state of a client, created on first use.
    pub fn of(&mut self, client: u64, now: MonoTime) -> &mut Replica {
        self.by_client.entry(client).or_insert_with(|| Replica { wide_window: self.wide_window, ..Replica::new(now) })
    }

    /// Widens the send windows if the bytes that were logged since the last call may be one long command or
    /// transaction.
    #[inline]
    pub fn fit_windows(&mut self, log: &Log) {
        // The log may have been trimmed, or replaced by that of another history.
        let is_still_logged = log.start() < self.wide_window.until && self.wide_window.until <= log.end();
        if !is_still_logged {
            self.wide_window = WideWindow::default();
        }
        let previous_end = self.log_end_fitted.replace(log.end()).unwrap_or(log.end());
        let logged = log.end().bytes_since(previous_end.max(log.start()));
        // The other half of the window is for earlier commands that a replica has not acknowledged yet.
        if logged <= UNAPPLIED_MAX / 2 {
            return;
        }
        let bytes = self.wide_window.bytes.max(logged + UNAPPLIED_MAX);
        self.wide_window = WideWindow { bytes, until: log.end() };
        for replica in self.by_client.values_mut() {
            replica.wide_window = self.wide_window;
        }
    }

    /// The replica with this client ID, if any.
    pub fn get(&self, client: u64) -> Option<&Replica> {
        self.by_client.get(&client)
    }

    /// Like `get`, but returns a mutable reference.
    pub fn get_mut(&mut self, client: u64) -> Option<&mut Replica> {
        self.by_client.get_mut(&client)
    }

    /// Removes a disconnected client.
    pub fn remove(&mut self, client: u64) -> Option<Replica> {
        self.tracked.retain(|tracked| *tracked != client);
        self.by_client.remove(&client)
    }

    /// The client ID of the replica that uses this client as its acknowledgement link.
    pub fn of_ack_link(&self, client: u64) -> Option<u64> {
        self.iter().find(|(_, replica)| replica.ack_link == Some(client)).map(|(stream, _)| stream)
    }

    /// All replicas, the oldest connection first.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Replica)> {
        self.by_client.iter().map(|(&client, replica)| (client, replica))
    }

    /// All replicas, mutably.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Replica)> {
        self.by_client.iter_mut().map(|(&client, replica)| (client, replica))
    }

    /// The replicas that have requested a sync.
    pub fn attached(&self) -> impl Iterator<Item = (u64, &Replica)> {
        self.iter().filter(|(_, replica)| replica.is_attached())
    }

    /// Are there no replicas?
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// The number of online replicas that have acknowledged this offset.
    pub fn count_acknowledged(&self, offset: ReplOffset) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.ack_offset >= offset).count()
    }

    /// The number of online replicas that have fsynced their AOF up to this offset.
    pub fn count_fsynced(&self, offset: ReplOffset) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.fsynced_offset >= offset).count()
    }

    /// The number of online replicas that were heard from in the last `max_lag` seconds.
    pub fn count_good(&self, now: MonoTime, max_lag: u64) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.lag(now) <= max_lag).count()
    }
}
