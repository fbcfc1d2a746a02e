//! What a master knows of its replicas: what each said of itself, how far it is, what it has acknowledged.

use std::collections::BTreeMap;

use crate::base::commit::ReplOffset;
use crate::base::pinned::PinnedDatabases;
use crate::base::time::MonoTime;

use super::master_link::Offers;
use super::spool::SpoolReader;
use super::sync_replication::record::Version;
use super::sync_replication::wire::Introduction;
use super::temp_file::ReadBack;

/// Bytes of the stream that a replica is sent beyond those that it is known to have applied. The log keeps as many, for the case that
/// its connection breaks.
const UNAPPLIED_MAX: u64 = 16 << 20;
/// Bytes that a replica may have to apply when it has loaded its snapshot, and that the log keeps for the same case.
const GATHERED_MAX: u64 = 1 << 30;

/// What a connection carries to its replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Channel {
    /// The snapshot, and the stream after it.
    #[default]
    Both,
    /// The stream. The replica gets the snapshot on another connection meanwhile.
    Stream,
    /// The snapshot. The stream goes to the client of this number, once that is known.
    Snapshot(Option<u64>),
}

/// What a replica gets at the moment.
pub enum Stage {
    /// Nothing: it only said who it is.
    Greeting,
    /// Nothing: the replica is to ask for the snapshot on another connection.
    Apart,
    /// It waits for the next snapshot to begin.
    Waiting,
    /// The snapshot, and what stands around it.
    Snapshot(SnapshotTransfer),
    /// Nothing: it loads the snapshot, and tells when it is ready for the stream.
    Loading,
    /// The stream, which the replica keeps until it has loaded the snapshot that another connection brings.
    Parallel,
    /// The stream.
    Online,
}

/// A snapshot on its way to one replica.
pub struct SnapshotTransfer {
    /// How far it is.
    pub reader: SpoolReader,
    /// Does the length come first, so that all of it must be there? Otherwise a mark ends it.
    pub by_length: bool,
    /// Was what comes before it sent?
    pub has_begun: bool,
    /// Bytes that the replica had taken when it last took some, or had none left to take, and when that was.
    pub taken: (u64, MonoTime),
}

/// One replica.
pub struct Replica {
    /// What it gets.
    pub stage: Stage,
    /// Its port, and its address if it told one.
    pub port: u16,
    /// See `port`.
    pub announced_ip: String,
    /// Does it read a snapshot that ends with a mark?
    pub capa_eof: bool,
    /// Does it take a new name of the history in answer to PSYNC?
    pub capa_psync2: bool,
    /// Is it a Redis 8 or later?
    pub capa_rdb_channel: bool,
    /// Does it take the snapshot on a second connection, in the way of Valkey?
    pub capa_dual_channel: bool,
    /// Is it a server like this one?
    pub capa_russet: bool,
    /// What this connection carries.
    pub channel: Channel,
    /// The client that got the snapshot behind which this one is about to ask for the stream.
    pub joins: Option<u64>,
    /// The version that it told, which only Valkey's do.
    pub version: Option<[u32; 3]>,
    /// Did it ask by SYNC, which is answered with the snapshot and no line before it?
    pub uses_sync: bool,
    /// Does it want the snapshot and no stream?
    pub rdb_only: bool,
    /// Does it want the functions, and the keys?
    pub wants: (bool, bool),
    /// The offset of the stream that it gets next.
    pub cursor: ReplOffset,
    /// The end of the log at the last write to its socket.
    pub log_end_seen: ReplOffset,
    /// The offset from which on it gets the stream: it has what lies before, or loads it.
    pub joined_at: ReplOffset,
    /// What of the stream comes from the disk.
    pub read_back: ReadBack,
    /// Bytes that it is sent beyond those that it has applied.
    window: u64,
    /// What it has acknowledged as applied, and as safe in its append-only file.
    pub ack_offset: ReplOffset,
    /// See `ack_offset`.
    pub fsynced_offset: ReplOffset,
    /// When it last said anything.
    pub ack_at: MonoTime,
    /// Since when more waits for it than the soft limit allows.
    pub soft_limit_since: Option<MonoTime>,
    pub offers: Offers,
    /// Its id in the cluster; empty if it has not sent one.
    pub node_id: Vec<u8>,
    /// Its `cluster-pinned-databases`.
    pub pinned: PinnedDatabases,
    /// The name by which its acknowledgement link refers to this connection.
    pub stream_token: Vec<u8>,
    /// The client of that link.
    pub ack_link: Option<u64>,
    /// Since when its socket has not taken the whole stream.
    pub behind_since: Option<MonoTime>,
    /// Is it reported to the cluster as in sync?
    pub keeps_up: bool,
    /// Set if it can take part in synchronous replication.
    pub introduction: Option<Introduction>,
    /// The record of the in-sync set that its acknowledgement link has carried.
    pub told_record: Option<Version>,
    /// The copy of the data that its last synchronous acknowledgement has named.
    pub acknowledged_copy: Option<super::sync_replication::record::CopyId>,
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
            wants: (true, true),
            cursor: ReplOffset::ZERO,
            log_end_seen: ReplOffset::MAX,
            joined_at: ReplOffset::ZERO,
            read_back: ReadBack::default(),
            window: UNAPPLIED_MAX,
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

    /// Does it get the stream, and is it known to be there?
    pub fn is_online(&self) -> bool {
        matches!(self.stage, Stage::Online)
    }

    /// Has it asked for data?
    pub fn is_attached(&self) -> bool {
        !matches!(self.stage, Stage::Greeting)
    }

    /// Does its connection get the stream from `cursor` on, now or once the snapshot is there?
    fn reads_stream(&self) -> bool {
        let waits_for_partner = self.channel == Channel::Snapshot(None);
        match self.stage {
            Stage::Greeting | Stage::Apart | Stage::Waiting => false,
            Stage::Snapshot(_) | Stage::Loading => !self.rdb_only || waits_for_partner,
            Stage::Parallel | Stage::Online => true,
        }
    }

    /// The offset of the stream from which on it has to be sent.
    pub fn lacks_from(&self) -> Option<ReplOffset> {
        self.reads_stream().then_some(self.cursor)
    }

    /// The offset that it asks for if its connection breaks now, or an earlier one. None if it needs a snapshot then.
    pub fn resumes_from(&self) -> Option<ReplOffset> {
        let has_data = matches!(self.stage, Stage::Loading | Stage::Parallel | Stage::Online);
        (has_data && self.reads_stream()).then(|| self.ack_offset.max(self.joined_at))
    }

    /// The offset up to which it is sent the stream for now. `asks`: does this server ask its replicas often how far they are?
    ///
    /// Nothing bounds what is sent to one that may never tell, as tools do that only read.
    pub fn window_end(&self, asks: bool) -> ReplOffset {
        let tells = self.capa_russet || asks && self.ack_offset > self.joined_at;
        match self.resumes_from().filter(|_| tells && self.is_online()) {
            Some(applied) => applied.saturating_add(self.window),
            None => ReplOffset::MAX,
        }
    }

    /// It has applied the stream up to this offset.
    pub fn acknowledge(&mut self, offset: ReplOffset, asks: bool) {
        // None can have what it was not sent.
        let offset = offset.min(self.cursor);
        if offset > self.ack_offset {
            self.window = UNAPPLIED_MAX;
        } else if self.cursor >= self.window_end(asks) {
            // It waits for the end of a command or transaction that is longer.
            self.window = self.window.saturating_mul(2);
        }
        self.ack_offset = self.ack_offset.max(offset);
    }

    /// The offset from which on the stream must be kept for it. See `window_end`.
    pub fn needs_from(&self, asks: bool) -> Option<ReplOffset> {
        let unapplied = match self.stage {
            Stage::Online if self.window_end(asks) == ReplOffset::MAX => {
                // One that cannot go on from an offset is a tool.
                let kept = if self.capa_psync2 { GATHERED_MAX } else { UNAPPLIED_MAX };
                self.resumes_from()?.max(self.cursor.saturating_sub(kept))
            }
            Stage::Online => self.resumes_from()?,
            // It can ask for the stream anew only from the snapshot on.
            Stage::Parallel => self.joined_at,
            _ => self.cursor,
        };
        self.lacks_from().map(|from| from.min(unapplied))
    }

    /// Is what it gets next on its way from the disk? The node is woken when it is there.
    pub fn awaits_disk(&self) -> bool {
        match &self.stage {
            Stage::Snapshot(transfer) => transfer.reader.is_waiting(),
            _ => self.read_back.is_asked(),
        }
    }

    /// Its state as INFO names it.
    pub fn state_name(&self) -> &'static str {
        match &self.stage {
            Stage::Greeting | Stage::Apart | Stage::Waiting => "wait_bgsave",
            // Redis saves first and sends then, or sends what a child process is saving.
            Stage::Snapshot(transfer) if !transfer.by_length || !transfer.has_begun => "wait_bgsave",
            Stage::Snapshot(_) | Stage::Loading => "send_bulk",
            // Valkey's name, and Redis's.
            Stage::Parallel if self.version.is_some() => "bg_transfer",
            Stage::Parallel => "send_bulk_and_stream",
            Stage::Online => "online",
        }
    }

    /// What its connection is for, as INFO names it.
    pub fn type_name(&self) -> &'static str {
        match self.channel {
            Channel::Snapshot(_) => "rdb-channel",
            Channel::Stream if !self.is_online() => "main-channel",
            _ => "replica",
        }
    }

    /// Does INFO list this connection? A second connection of a Redis is none of its own there.
    pub fn is_listed(&self) -> bool {
        self.is_attached() && (self.version.is_some() || !matches!(self.channel, Channel::Snapshot(_)))
    }

    /// Seconds since it last said anything.
    pub fn lag(&self, now: MonoTime) -> u64 {
        now.since(self.ack_at) / 1_000_000
    }
}

/// All replicas, by the numbers of their clients.
#[derive(Default)]
pub struct Replicas {
    by_client: BTreeMap<u64, Replica>,
    /// The clients of cluster replicas, which take a clean EOF as proof that they are in sync.
    pub tracked: Vec<u64>,
}

impl Replicas {
    /// What is known of a client that speaks as a replica does.
    pub fn of(&mut self, client: u64, now: MonoTime) -> &mut Replica {
        self.by_client.entry(client).or_insert_with(|| Replica::new(now))
    }

    /// A replica.
    pub fn get(&self, client: u64) -> Option<&Replica> {
        self.by_client.get(&client)
    }

    /// A replica, to change.
    pub fn get_mut(&mut self, client: u64) -> Option<&mut Replica> {
        self.by_client.get_mut(&client)
    }

    /// Forgets a client that is gone.
    pub fn remove(&mut self, client: u64) -> Option<Replica> {
        self.tracked.retain(|tracked| *tracked != client);
        self.by_client.remove(&client)
    }

    /// The replica whose acknowledgement link this client is.
    pub fn of_ack_link(&self, client: u64) -> Option<u64> {
        self.iter().find(|(_, replica)| replica.ack_link == Some(client)).map(|(stream, _)| stream)
    }

    /// All of them, the oldest connection first.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Replica)> {
        self.by_client.iter().map(|(&client, replica)| (client, replica))
    }

    /// All of them, to change.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Replica)> {
        self.by_client.iter_mut().map(|(&client, replica)| (client, replica))
    }

    /// Those that asked for data.
    pub fn attached(&self) -> impl Iterator<Item = (u64, &Replica)> {
        self.iter().filter(|(_, replica)| replica.is_attached())
    }

    /// Is nobody here?
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// How many have acknowledged everything up to this offset.
    pub fn count_acknowledged(&self, offset: ReplOffset) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.ack_offset >= offset).count()
    }

    /// How many have everything up to this offset in an append-only file that is synced.
    pub fn count_fsynced(&self, offset: ReplOffset) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.fsynced_offset >= offset).count()
    }

    /// How many are online and said something in the last `max_lag` seconds.
    pub fn count_good(&self, now: MonoTime, max_lag: u64) -> usize {
        self.iter().filter(|(_, replica)| replica.is_online() && replica.lag(now) <= max_lag).count()
    }
}
