//! A replica's requests to its master and the master's replies, from PING to the header of the snapshot.
//!
//! In a *dual-channel* sync, a second connection carries the snapshot, while `Master::early` buffers the stream of the
//! first. `Way` is the protocol of such a sync: Redis's or Valkey's. `Step::GiveUp` closes the link for a later retry.
//! Under `sync-replication`, the *in-sync set* lists the servers that have every acknowledged write.

use crate::base::{MonoTime, PinnedDatabases, ReplOffset, log};
use crate::replication::early::Way;
use crate::replication::sync_replication::wire::Introduction;
use crate::replication::{Feature, REDIS_WRITES_WORD, compression};

use super::{Compression, MARK_BYTES, Master, Phase, Step, parse_offset, write_request};

/// The replica's parameters for the handshake.
#[derive(Clone, Debug, Default)]
pub struct Greeting {
    /// The value of `masteruser`.
    pub user: Vec<u8>,
    /// The value of `masterauth`.
    pub password: Vec<u8>,
    /// The port on which clients reach this server.
    pub port: u16,
    /// The value of `replica-announce-ip`.
    pub announced_ip: Vec<u8>,
    /// The Valkey version to announce, which tells the master what RDB format this replica can load.
    pub version: &'static str,
    /// The replication ID of this replica's dataset.
    pub replid: String,
    /// This replica's replication offset; None requests a full sync.
    pub offset: Option<ReplOffset>,
    /// Is this handshake part of FAILOVER, so that PSYNC asks the other server to become a master?
    pub is_failover: bool,
    /// Whether this server offers dual-channel sync in Redis's protocol, and whether it offers it in Valkey's.
    pub second_connection: (bool, bool),
    /// Whether this replica accepts Valkey's forkless snapshots, which have commands between their keys and record
    /// their offset at their end.
    pub accepts_forkless: bool,
    /// What this replica does if the master has lost data.
    pub offers: Offers,
    /// The node IDs and settings to send in cluster mode. None outside cluster mode.
    pub cluster: Option<ClusterGreeting>,
    /// The offer to take part in synchronous replication.
    pub introduction: Introduction,
    /// Whether this replica has `sync-replication` enabled and is in its shard's in-sync set. Also set while a master
    /// recovers its data.
    pub is_member: bool,
}

/// What a replica offers to a master that has restarted with less data. Each is a capability in the handshake.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offers {
    /// This replica wants `-EMPTYMASTER` instead of a full sync from a master that has restarted without data.
    pub keeps_data: bool,
    /// This replica wants `-STALEMASTER` instead of a full sync from a master that has restarted with older data.
    pub keeps_newer: bool,
    /// This replica can be elected to replace a master that has restarted empty.
    pub replaces_empty: bool,
    /// This replica can be elected, or promoted by sentinels, to replace a master that has crashed and loaded older data.
    pub replaces_stale: bool,
    /// This replica has restarted too, or saw the master shut down.
    pub follows_planned_stop: bool,
    /// This server is itself a restarted master, and requests the data from a member of its in-sync set.
    pub is_recovering: bool,
}

/// The part of the handshake that identifies both nodes.
#[derive(Clone, Debug, Default)]
pub struct ClusterGreeting {
    /// The ID of the node that this replica intends to replicate.
    pub master_id: String,
    /// This node's ID.
    pub node_id: String,
    /// A token that identifies this replication link.
    pub stream_token: String,
    /// This node's `cluster-pinned-databases`.
    pub pinned: PinnedDatabases,
}

impl Master {
    /// Starts the handshake on a newly opened link.
    pub fn handle_opened(&mut self, now: MonoTime, greeting: &Greeting) -> Step {
        self.last_io = now;
        // If the master has already chosen a dual-channel sync, this is its second connection, which needs no PING.
        if let Some(way) = self.dual_channel_protocol() {
            let (text, left) = second_handshake_requests(greeting, way);
            self.phase = Phase::Greeted { auth: !greeting.password.is_empty(), left };
            return Step::Send(text);
        }
        self.phase = Phase::Ping;
        log::limited_notice("Non blocking connect for SYNC fired the event.");
        let mut out = Vec::new();
        write_request(&mut out, &[b"PING"]);
        Step::Send(out)
    }

    /// Handles a reply according to the current phase. None if there is nothing to do before the next line.
    pub(super) fn handle_line(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        let error = line.strip_prefix('-');
        let is_snapshot_connection = self.uses_dual_channel();
        match &mut self.phase {
            Phase::Ping => Some(self.handle_ping_reply(line, greeting)),
            Phase::Greeted { auth, left } => {
                // The reply to AUTH comes first.
                if *auth {
                    *auth = false;
                    if error.is_some() {
                        log::warning(&format!("Unable to AUTH to MASTER: {}", log::without_quoted_arguments(line)));
                        return Some(Step::GiveUp);
                    }
                } else if let Some(error) = error {
                    if is_snapshot_connection {
                        log::warning(&format!("MASTER rejected the RDB channel: {error}"));
                        return Some(Step::GiveUp);
                    }
                    if error.contains("NOAUTH") {
                        log::warning("The MASTER requires a password; set masterauth");
                    }
                    log::limited_notice(&format!(
                        "(Non critical) Master does not understand an option of REPLCONF: {error}"
                    ));
                }
                *left -= 1;
                if *left > 0 {
                    return None;
                }
                if !is_snapshot_connection {
                    // The last request is `REPLCONF version`, which only Redis lacks.
                    self.is_redis = line.starts_with("-ERR Unrecognized REPLCONF option");
                    if self.is_redis && greeting.offset.is_some() {
                        return Some(self.ask_for_version());
                    }
                }
                Some(self.identify(greeting))
            }
            Phase::AskingVersion => self.handle_hello_reply(line, greeting),
            Phase::Identifying => Some(self.handle_cluster_master_reply(line, greeting)),
            Phase::AskingId => self.handle_myid_reply(line, greeting),
            Phase::CheckingShard => {
                // An error does not end the handshake, because only a full sync would replace this replica's data.
                // `refuses_full_sync` decides once the reply to PSYNC is known.
                self.is_shard_unconfirmed = error.is_some();
                Some(self.request_sync(greeting))
            }
            Phase::Psync => {
                if self.refuses_full_sync(line, greeting) {
                    return Some(Step::GiveUp);
                }
                let step = self.handle_psync_reply(line, greeting);
                if !greeting.is_failover || step != Some(Step::GiveUp) {
                    return step;
                }
                // The target of FAILOVER has refused PSYNC. If it is already a master, an earlier request promoted it
                // and the reply was lost. `-TRYAGAIN`, which sets `is_nearly_ready`, also shows that it is a master.
                let is_master = self.is_nearly_ready || line.contains("PSYNC FAILOVER can't be sent to a master");
                Some(if is_master { Step::TakenOver } else { Step::Rejected })
            }
            Phase::SnapshotHeader { replid, offset } => {
                let replid = std::mem::take(replid);
                let offset = *offset;
                Some(self.handle_snapshot_header(line, replid, offset))
            }
            _ => Some(Step::GiveUp),
        }
    }

    /// Sends the login and the capabilities, unless the reply to PING shows that the master is not ready.
    fn handle_ping_reply(&mut self, line: &str, greeting: &Greeting) -> Step {
        let needs_login =
            ["-NOAUTH", "-NOPERM", "-ERR operation not permitted"].iter().any(|start| line.starts_with(start));
        // An in-sync member with `replica-serve-stale-data no` replies MASTERDOWN to PING, but still serves its
        // recovering master.
        let is_stale_member = greeting.offers.is_recovering && line.starts_with("-MASTERDOWN");
        if line.starts_with('-') && !needs_login && !is_stale_member {
            log::warning(&format!("Error reply to PING from master: '{line}'"));
            return Step::GiveUp;
        }
        log::limited_notice("Master replied to PING, replication can continue...");
        let offers_compression = matches!(self.compression, Compression::Offered);
        let (text, left) = handshake_requests(greeting, self.loads_directly, offers_compression);
        self.phase = Phase::Greeted { auth: !greeting.password.is_empty(), left };
        Step::Send(text)
    }

    /// Handles the line before a snapshot: `$LENGTH`, or `$EOF:MARK` if the length is unknown.
    fn handle_snapshot_header(&mut self, line: &str, replid: String, offset: Option<ReplOffset>) -> Step {
        let size = line.strip_prefix('$').and_then(|digits| digits.parse::<u64>().ok());
        let mark = line.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_BYTES);
        if let Some(left) = size {
            self.phase = Phase::SnapshotByLength { left };
        } else if let Some(mark) = mark {
            self.phase = Phase::SnapshotByMark { mark: mark.as_bytes().to_vec() };
        } else {
            log::warning(&format!("MASTER aborted replication with an error: {line}"));
            return Step::GiveUp;
        }
        let received_bytes = 0;
        self.snapshot_bytes = (size, received_bytes);
        Step::FullSync { replid, offset, size }
    }

    /// Sends HELLO, which needs no permission. The request that follows it changes nothing, and its `+OK` marks the end
    /// of HELLO's nested reply.
    fn ask_for_version(&mut self) -> Step {
        self.phase = Phase::AskingVersion;
        self.continues_redis_writes = None;
        let mut out = Vec::new();
        write_request(&mut out, &[b"HELLO"]);
        write_request(&mut out, &[b"REPLCONF", b"capa", b"psync2"]);
        Step::Send(out)
    }

    /// Handles a line of the replies to `ask_for_version`. None until they have ended.
    fn handle_hello_reply(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        if line == "+OK" {
            return Some(self.identify(greeting));
        }
        // The server's version precedes the list of modules.
        if self.continues_redis_writes.is_none() {
            self.continues_redis_writes = parse_release(line).map(|release| release >= (8, 12));
        }
        None
    }

    /// Asks the server at the master's address to confirm that it is the expected cluster node or, outside a cluster,
    /// that it belongs to this replica's shard. If no check is needed, requests the sync directly.
    fn identify(&mut self, greeting: &Greeting) -> Step {
        // Only the second connection of a dual-channel sync skips the check. The master chooses such a sync in its
        // reply to PSYNC, so the first connection has already been through this function.
        let is_snapshot_connection = self.uses_dual_channel();
        if is_snapshot_connection {
            return self.request_sync(greeting);
        }
        let Some(cluster) = &greeting.cluster else {
            self.is_shard_unconfirmed = false;
            // A replica that knows no in-sync set has no shard to compare. The target of FAILOVER was this server's own
            // replica. A master that an operator has named with REPLICAOF may belong to any shard.
            let has_shard = !greeting.introduction.shard.is_empty();
            let is_manual_replicaof = self.is_operators_choice;
            if !has_shard || greeting.is_failover || is_manual_replicaof {
                return self.request_sync(greeting);
            }
            self.phase = Phase::CheckingShard;
            let mut out = Vec::new();
            write_request(&mut out, &[b"REPLCONF", b"sync-shard", greeting.introduction.shard.as_bytes()]);
            return Step::Send(out);
        };
        self.phase = Phase::Identifying;
        let ClusterGreeting { master_id, node_id, stream_token, pinned } = cluster;
        let pinned = pinned.to_string();
        let mut words =
            vec!["REPLCONF", "cluster-master", master_id, "cluster-replica", node_id, "stream-token", stream_token];
        if !pinned.is_empty() {
            words.extend(["pinned-databases", &pinned]);
        }
        let mut out = Vec::new();
        write_request(&mut out, &words.into_iter().map(str::as_bytes).collect::<Vec<_>>());
        Step::Send(out)
    }

    /// Handles the reply to `REPLCONF cluster-master`. A server that does not know it is asked for its ID instead.
    fn handle_cluster_master_reply(&mut self, line: &str, greeting: &Greeting) -> Step {
        if line == "+OK" {
            // With a master that accepts this option, a clean EOF on the link proves that this replica has received all
            // acknowledged writes. That allows a failover before the node timeout.
            self.proves_sync = true;
            return self.request_sync(greeting);
        }
        if line.starts_with("-WRONGNODE") {
            return self.refuse_other_node(greeting);
        }
        // A master that rejects this option does not support pinned databases, and would send the keys of a database
        // that only this node pins.
        if greeting.cluster.as_ref().is_some_and(|cluster| !cluster.pinned.is_empty()) {
            log::warning(&format!(
                "The master {}:{} does not support cluster-pinned-databases ({line}); not syncing from it. Upgrade the \
                 master, or remove the directive from this node",
                self.host, self.port
            ));
            return Step::GiveUp;
        }
        self.phase = Phase::AskingId;
        let mut out = Vec::new();
        write_request(&mut out, &[b"CLUSTER", b"MYID"]);
        Step::Send(out)
    }

    /// Handles a line of the reply to CLUSTER MYID. None for the length line of the bulk string.
    fn handle_myid_reply(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        if line.starts_with('$') {
            return None;
        }
        // The replication user may lack permission for this check, which Redis does not perform at all. Only a server
        // without cluster support is certainly not the expected node.
        let is_tolerated_error = line.starts_with('-') && !line.contains("cluster support disabled");
        if line == expected_master_id(greeting) || is_tolerated_error {
            Some(self.request_sync(greeting))
        } else {
            Some(self.refuse_other_node(greeting))
        }
    }

    /// Logs that another node answers at the master's address, and aborts the handshake.
    fn refuse_other_node(&self, greeting: &Greeting) -> Step {
        let expected = expected_master_id(greeting);
        log::warning(&format!("The server at {}:{} is not node {expected}; not syncing from it", self.host, self.port));
        Step::GiveUp
    }

    /// Whether to refuse this PSYNC reply because it would replace an in-sync member's data with that of a server that
    /// may belong to another shard. An older-version master of the same shard cannot confirm its shard either, but it
    /// soon drops this replica from the in-sync set, after which the sync is accepted. Consecutive refusals are counted
    /// in `foreign_syncs`, which lengthens the retry delay.
    fn refuses_full_sync(&mut self, line: &str, greeting: &Greeting) -> bool {
        let is_full_sync = line.starts_with('+') && !line.starts_with("+CONTINUE");
        let is_refused = is_full_sync && self.is_shard_unconfirmed && greeting.is_member;
        if !is_refused {
            // An error from a server that is still unconfirmed does not end a series of refusals.
            let continues_series = self.is_shard_unconfirmed && line.starts_with('-');
            if !continues_series {
                self.foreign_syncs = 0;
            }
            return false;
        }
        let host = &self.host;
        let port = self.port;
        log::warning(&format!(
            "Refusing a full sync: this replica is in an in-sync set, and {host}:{port} does not confirm that it belongs to \
             the same shard. REPLICAOF {host} {port} discards this replica's data and syncs anyway"
        ));
        self.foreign_syncs = self.foreign_syncs.saturating_add(1);
        true
    }

    /// Sends PSYNC, or, on the second connection of a dual-channel sync, the request for the snapshot.
    fn request_sync(&mut self, greeting: &Greeting) -> Step {
        self.phase = Phase::Psync;
        let mut out = Vec::new();
        match self.dual_channel_protocol() {
            None => {}
            Some(Way::Redis(_)) => {
                write_request(&mut out, &[b"PSYNC", b"?", b"-1"]);
                return Step::Send(out);
            }
            Some(Way::Valkey) => return Step::Send(b"SYNC\r\n".to_vec()),
        }
        // PSYNC names the first byte that the replica lacks. `? -1` requests a full sync.
        let (replid, offset) = match greeting.offset {
            Some(offset) => (greeting.replid.as_str(), (offset + 1).to_string()),
            None => ("?", "-1".to_owned()),
        };
        log::limited_notice(&format!("Trying a partial resynchronization (request {replid}:{offset})."));
        let failover: &[&[u8]] = if greeting.is_failover { &[b"FAILOVER"] } else { &[] };
        write_request(&mut out, &[&[b"PSYNC", replid.as_bytes(), offset.as_bytes()], failover].concat());
        Step::Send(out)
    }

    /// Handles the reply to PSYNC, or to the snapshot request of a dual-channel sync. Returns None after `+FULLRESYNC`,
    /// because the snapshot's header follows.
    fn handle_psync_reply(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        let mut words = line.split_ascii_whitespace();
        // These two flags describe only the latest reply.
        self.has_yielded = false;
        self.has_pinning_conflict = line.starts_with("-NOMASTERLINK") && line.contains("cluster-pinned-databases");
        // `has_complete_stream` claims that the previous link delivered all of the master's writes. A master that
        // accepts a sync may have executed more writes since then, so the claim no longer holds.
        if !line.starts_with('-') {
            self.has_complete_stream = false;
        }
        if matches!(self.compression, Compression::Offered) {
            let is_accepted = line.split_ascii_whitespace().any(|word| word == compression::CAPABILITY);
            self.compression = if is_accepted { Compression::Accepted } else { Compression::Off };
        }
        match words.next() {
            Some("-YIELDING") => {
                log::limited_notice(
                    "MASTER has restarted with less data than this replica has, and waits for its election",
                );
                self.has_yielded = true;
                Some(Step::GiveUp)
            }
            Some("-TRYAGAIN") => {
                log::limited_notice(&format!(
                    "Master is currently unable to PSYNC but should be in the future: {line}"
                ));
                // This shortens the delay before the next attempt.
                self.is_nearly_ready = true;
                Some(Step::GiveUp)
            }
            // The master has restarted without data. It reports its uptime, and whether it has any keys by now.
            Some("-EMPTYMASTER") => {
                let uptime_ms: u64 = words.next().and_then(|ms| ms.parse().ok()).unwrap_or(0);
                Some(Step::EmptyMaster {
                    uptime_us: uptime_ms.saturating_mul(1000),
                    has_keys: words.next() == Some("1"),
                })
            }
            Some("-STALEMASTER") => {
                let wait_ms: u64 = words.next().and_then(|ms| ms.parse().ok()).unwrap_or(0);
                Some(Step::StaleMaster { wait_us: wait_ms.saturating_mul(1000) })
            }
            Some("+FULLRESYNC") => {
                let replid = words.next().filter(|replid| replid.len() == 40);
                let offset_word = words.next().unwrap_or_default();
                let offset = parse_offset(offset_word);
                let is_forkless = greeting.accepts_forkless && offset_word == "-1";
                let is_offset_valid = offset.is_some() || is_forkless;
                let (Some(replid), true) = (replid, is_offset_valid) else {
                    log::warning("Master replied with wrong +FULLRESYNC syntax.");
                    return Some(Step::GiveUp);
                };
                log::notice(&format!("Full resync from master: {replid}:{offset_word}"));
                self.phase = Phase::SnapshotHeader { replid: replid.to_owned(), offset };
                None
            }
            Some("+RDBCHANNELSYNC") if !self.uses_dual_channel() => {
                let client = words.next().and_then(|client| client.parse().ok());
                Some(self.begin_dual_channel(client.map(Way::Redis)))
            }
            Some("+DUALCHANNELSYNC") if !self.uses_dual_channel() => Some(self.begin_dual_channel(Some(Way::Valkey))),
            // This is Valkey's reply to SYNC on the second connection.
            Some(word) if word.starts_with("$ENDOFF:") => Some(self.ask_for_stream(line)),
            // `+CONTINUE` is valid only in reply to a request for a partial resync.
            Some("+CONTINUE") if greeting.offset.is_some() && !self.uses_dual_channel() => {
                log::notice("Successful partial resynchronization with master.");
                if !self.is_redis {
                    self.continues_redis_writes = Some(line.ends_with(REDIS_WRITES_WORD));
                }
                self.phase = Phase::Connected;
                Some(Step::Continue(words.next().filter(|replid| replid.len() == 40).map(str::to_owned)))
            }
            // The master is temporarily unable to serve a sync.
            Some("-NOMASTERLINK" | "-LOADING" | "-MASTERDOWN") => {
                log::limited_notice(&format!(
                    "Master is currently unable to PSYNC but should be in the future: {line}"
                ));
                Some(Step::GiveUp)
            }
            _ => {
                log::limited_notice(&format!("Unexpected reply to PSYNC from master: {line}"));
                Some(Step::GiveUp)
            }
        }
    }

    /// Handles the master's request to transfer the snapshot on a second connection. `way` is the master's protocol, or
    /// None if its reply was malformed. The first connection stays open for the stream, and the returned step opens the
    /// second.
    fn begin_dual_channel(&mut self, way: Option<Way>) -> Step {
        let Some(way) = way else { return Step::GiveUp };
        log::notice("PSYNC is not possible, initialize RDB channel.");
        // Reset the buffer for the stream that arrives during the snapshot, including its recorded peak size.
        self.early.clear();
        self.early.way = Some(way);
        self.early.peak = 0;
        Step::ConnectAgain
    }

    /// Handles `$ENDOFF:offset replid db client`: requests the stream from that offset on the main connection.
    fn ask_for_stream(&mut self, line: &str) -> Step {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let offset = words[0].split_once(':').and_then(|(_, offset)| parse_offset(offset));
        let (Some(offset), [_, replid, _, client]) = (offset, words.as_slice()) else {
            log::warning("Master replied with wrong $ENDOFF syntax.");
            return Step::GiveUp;
        };
        if replid.len() != 40 || self.dual_channel_protocol() != Some(Way::Valkey) {
            return Step::GiveUp;
        }
        self.phase = Phase::SnapshotHeader { replid: (*replid).to_owned(), offset: Some(offset) };
        let mut first = Vec::new();
        let mut second = Vec::new();
        write_request(&mut first, &[b"REPLCONF", b"set-rdb-client-id", client.as_bytes()]);
        write_request(&mut second, &[b"PSYNC", replid.as_bytes(), (offset + 1).to_string().as_bytes()]);
        // PSYNC is sent only after the reply to REPLCONF, because a master refuses it while a reply is pending.
        self.early.expect_replies(second);
        Step::SendForStream(first)
    }
}

/// The major and minor number of a version such as `8.12.2`.
fn parse_release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn expected_master_id(greeting: &Greeting) -> &str {
    greeting.cluster.as_ref().map_or("", |cluster| &cluster.master_id)
}

/// The AUTH request, if a password is configured.
pub(crate) fn login(greeting: &Greeting) -> Option<Vec<&[u8]>> {
    match (greeting.user.is_empty(), greeting.password.is_empty()) {
        (_, true) => None,
        (true, false) => Some(vec![b"AUTH", &greeting.password]),
        (false, false) => Some(vec![b"AUTH", &greeting.user, &greeting.password]),
    }
}

/// The handshake of the second connection, and the number of replies to expect.
fn second_handshake_requests(greeting: &Greeting, way: Way) -> (Vec<u8>, usize) {
    let mut out = Vec::new();
    let login = login(greeting);
    if let Some(argv) = &login {
        write_request(&mut out, argv);
    }
    let port = greeting.port.to_string();
    let main_client_id;
    let mut words: Vec<&[u8]> =
        vec![b"REPLCONF", b"capa", b"eof", b"capa", b"russet", b"rdb-only", b"1", b"rdb-channel", b"1"];
    match way {
        Way::Redis(client) => {
            main_client_id = client.to_string();
            words.extend([b"main-ch-client-id", main_client_id.as_bytes()]);
        }
        Way::Valkey => words.extend([&b"version"[..], greeting.version.as_bytes()]),
    }
    words.extend([&b"listening-port"[..], port.as_bytes()]);
    if !greeting.announced_ip.is_empty() {
        words.extend([&b"ip-address"[..], &greeting.announced_ip]);
    }
    write_request(&mut out, &words);
    (out, 1 + usize::from(login.is_some()))
}

/// The pipelined requests that follow the reply to PING, and the number of replies to expect.
fn handshake_requests(greeting: &Greeting, loads_directly: bool, offers_compression: bool) -> (Vec<u8>, usize) {
    let mut out = Vec::new();
    let mut replies = 0;
    let mut request = |argv: &[&[u8]]| {
        write_request(&mut out, argv);
        replies += 1;
    };
    if let Some(argv) = login(greeting) {
        request(&argv);
    }
    request(&[b"REPLCONF", b"listening-port", greeting.port.to_string().as_bytes()]);
    if !greeting.announced_ip.is_empty() {
        request(&[b"REPLCONF", b"ip-address", &greeting.announced_ip]);
    }
    // If the snapshot is loaded directly from the socket, compression costs more time than it saves.
    if loads_directly {
        request(&[b"REPLCONF", b"rdb-no-compress", b"1"]);
    }
    let mut capabilities: Vec<&[u8]> = vec![b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", b"capa", b"russet"];
    let (redis, valkey) = greeting.second_connection;
    let Offers { keeps_data, keeps_newer, replaces_empty, replaces_stale, follows_planned_stop, is_recovering } =
        greeting.offers;
    // Each capability is announced if its condition holds. The last two name data features that older replicas lack.
    let optional = [
        (redis, "rdb-channel-repl"),
        (valkey, "dual-channel"),
        (greeting.accepts_forkless, "inband-repl"),
        (keeps_data, "keep-data"),
        (keeps_newer, "keep-newer"),
        (replaces_empty, "replace-empty"),
        (replaces_stale, "replace-stale"),
        (follows_planned_stop, "planned-stop"),
        (is_recovering, "recover"),
        (!is_recovering, "access-hints"),
        (offers_compression, compression::CAPABILITY),
        (true, "redis-8.12"),
        (true, "timeseries"),
    ];
    for (_, name) in optional.into_iter().filter(|(has, _)| *has) {
        capabilities.extend([b"capa", name.as_bytes()]);
    }
    for feature in Feature::NAMED_CAPABILITIES {
        capabilities.extend([b"capa", feature.name().as_bytes()]);
    }
    let introduction = greeting.introduction.emit();
    capabilities.extend([b"capa", introduction.as_bytes()]);
    request(&capabilities);
    request(&[b"REPLCONF", b"version", greeting.version.as_bytes()]);
    (out, replies)
}
