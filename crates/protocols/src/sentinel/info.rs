//! Parses the fields that a sentinel needs from a monitored server's INFO.

use super::Address;

/// The role that a server reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Master,
    Replica,
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Replica => "slave",
        }
    }
}

/// A server has no data files if all these fields are 0. Only Russet reports the first.
const FILE_FIELDS: [&str; 4] = ["rdb_save_points", "rdb_saves", "rdb_last_load_keys_loaded", "aof_enabled"];

/// The INFO fields that a sentinel uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServerInfo {
    pub(super) run_id: String,
    pub(super) role: Option<Role>,
    /// The server's replicas, if it is a master.
    pub(super) replicas: Vec<Address>,
    /// The server's master, if it is a replica.
    pub(super) master: Option<Address>,
    pub(super) is_master_link_up: bool,
    pub(super) master_link_down_seconds: u64,
    /// Has this replica not completed a sync since it was started or demoted?
    pub(super) was_never_linked: bool,
    /// Does this replica refuse a full sync, to keep its data, because its master restarted with less?
    pub(super) is_sync_refused: bool,
    /// Has this master accepted no write since its crash, because a replica may have newer data?
    pub(super) holds_writes: bool,
    /// The time until the server's pause ends.
    pub(super) pause_ms: u64,
    pub(super) replid: String,
    pub(super) has_keys: bool,
    /// The number of fields in `FILE_FIELDS` that are reported as 0.
    pub(super) absent_files: usize,
    pub(super) uptime_seconds: u64,
    pub(super) priority: u64,
    pub(super) repl_offset: u64,
    pub(super) is_announced: bool,
    /// Whether the server supports the FAILOVER command.
    pub(super) knows_failover: bool,
    /// Whether the server has synchronous replication enabled. None if it does not support the feature.
    pub(super) is_sync_on: Option<bool>,
    /// Whether the server is confirmed to be in the in-sync set of `sync_shard`.
    pub(super) is_in_sync: bool,
    pub(super) sync_shard: String,
}

impl ServerInfo {
    pub(super) fn parse(text: &[u8]) -> ServerInfo {
        let mut info = ServerInfo { priority: 100, is_announced: true, ..ServerInfo::default() };
        let mut master_host = None;
        let mut master_port = None;
        for line in text.split(|byte| *byte == b'\n') {
            let Ok(line) = std::str::from_utf8(line.trim_ascii()) else { continue };
            let Some((name, value)) = line.split_once(':') else { continue };
            let number = || value.parse().unwrap_or(0);
            match name {
                "run_id" if value.len() == 40 => value.clone_into(&mut info.run_id),
                "role" if value == "master" => info.role = Some(Role::Master),
                "role" if value == "slave" => info.role = Some(Role::Replica),
                "master_host" => master_host = Some(value.to_owned()),
                "master_port" => master_port = value.parse().ok(),
                "master_link_status" => info.is_master_link_up = value == "up",
                "master_sync_refused" => info.is_sync_refused = value == "1",
                "paused_reason" => info.holds_writes = value == "restart_in_progress",
                "paused_timeout_milliseconds" => info.pause_ms = number(),
                "master_replid" => value.clone_into(&mut info.replid),
                "uptime_in_seconds" => info.uptime_seconds = number(),
                "master_link_down_since_seconds" if value == "-1" => info.was_never_linked = true,
                "master_link_down_since_seconds" => info.master_link_down_seconds = number(),
                "slave_priority" => info.priority = number(),
                "slave_repl_offset" => info.repl_offset = number(),
                "replica_announced" => info.is_announced = value != "0",
                "sync_replication_state" => info.is_sync_on = Some(value != "off"),
                "sync_replication_member" => info.is_in_sync = value == "1",
                "sync_replication_shard" => value.clone_into(&mut info.sync_shard),
                "master_failover_state" => info.knows_failover = true,
                _ if value == "0" && FILE_FIELDS.contains(&name) => info.absent_files += 1,
                _ if is_replica_line(name) => info.replicas.extend(replica_address(value)),
                _ => info.has_keys |= name.starts_with("db") && value.starts_with("keys="),
            }
        }
        info.master = master_host.zip(master_port).map(|(host, port)| Address { host, port });
        info
    }

    /// Is the server known to start without data?
    pub(super) fn has_no_files(&self) -> bool {
        self.absent_files == FILE_FIELDS.len()
    }

    /// Is this a replica with neither keys nor replication history? Redis reports offset 1 for that.
    pub(super) fn is_empty_replica(&self) -> bool {
        !self.has_keys && self.repl_offset <= 1 && self.was_never_linked
    }
}

/// Whether an INFO field describes a replica, as `slave0` does and `slave_priority` does not.
fn is_replica_line(name: &str) -> bool {
    let number = name.strip_prefix("slave").unwrap_or_default();
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

/// The address in `ip=127.0.0.1,port=6380,state=online,...`.
fn replica_address(value: &str) -> Option<Address> {
    let field = |name: &str| value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    Address::parse(field("ip")?, field("port")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_info_of_a_master_lists_its_replicas() {
        let text = format!(
            "# Server\r\nrun_id:{}\r\n# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
             slave0:ip=127.0.0.1,port=7001,state=online,offset=5,lag=0\r\nslave1:ip=::1,port=7002,state=online\r\n\
             slave2:ip=127.0.0.1,port=99999\r\n",
            "a".repeat(40)
        );
        let info = ServerInfo::parse(text.as_bytes());
        assert_eq!((info.run_id.len(), info.role), (40, Some(Role::Master)));
        assert_eq!(info.replicas, [Address::new("127.0.0.1", 7001), Address::new("::1", 7002)]);
    }

    #[test]
    fn the_info_of_a_replica_names_its_master() {
        let text = b"role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:down\r\n\
                     slave_repl_offset:77\r\nmaster_link_down_since_seconds:12\r\nslave_priority:5\r\nreplica_announced:0\r\n";
        let info = ServerInfo::parse(text);
        assert_eq!((info.role, info.master), (Some(Role::Replica), Some(Address::new("10.0.0.1", 6379))));
        assert_eq!((info.priority, info.repl_offset, info.master_link_down_seconds), (5, 77, 12));
        assert!(!info.is_master_link_up && !info.is_announced);
    }
}
