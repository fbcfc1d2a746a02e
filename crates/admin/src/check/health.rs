//! Checks what INFO shows of each server, in a cluster or not: replication, persistence and versions.

use std::collections::{BTreeMap, BTreeSet};

use super::Severity::{self, Notice, Warning};
use super::{Checker, LAG_BYTES_MAX, old_files};
use crate::client::Fields;
use crate::survey::Node;

const SILENCE_SECONDS_MAX: u64 = 5;

impl Checker<'_> {
    /// Checks a reachable node's replication and persistence. `impact` is the severity if the node cannot serve.
    pub(super) fn health(&mut self, node: &Node, impact: Severity) {
        let survey = self.survey;
        let address = &node.address;
        let info = &node.info;
        let has_known_cause = self.is_locked_out(node) || old_files::mutual_replica(survey, node).is_some();
        if node.is_loading() {
            self.add(
                impact,
                "loading",
                format!("{address} is loading data"),
                "Wait. If this repeats, read the node's log.",
            );
        } else if !node.member.is_master() && !node.is_link_up() && !has_known_cause {
            let cause = info.0.get("master_link_down_reason").map(|cause| format!(" ({cause})")).unwrap_or_default();
            let message = format!("replica {address} is disconnected from its master{cause}");
            self.add(
                Warning,
                "replica-down",
                message,
                "Read its log; check the network, masterauth, tls-replication and free disk space.",
            );
        } else if let Some(lag @ LAG_BYTES_MAX..) = survey.lag_bytes(node) {
            let message = format!("replica {address} is {} MiB behind its master", lag >> 20);
            self.add(
                Warning,
                "replica-lag",
                message,
                "Check its CPU load, disk and network, and whether it is paused.",
            );
        }
        self.divergence(node);
        self.deleted_keys(node);
        self.silent_replicas(node);
        self.lockouts(node);
        self.compression(node);
        self.sync_replication(node, impact);
        let statuses = ["aof_last_write_status", "rdb_last_bgsave_status", "aof_last_bgrewrite_status"];
        if let Some(field) = statuses.into_iter().find(|field| info.text(field) == "err") {
            let remedy = "Read its log; check its memory limit, and the free space and permissions of its directory.";
            self.add(impact, "persistence", format!("{address} reports {field}:err"), remedy);
        }
        self.state_files(&address.to_string(), info);
        self.ignored_password(address, info);
    }

    /// Checks the files in which a server or a sentinel stores its votes and its role. `name` begins the message.
    pub(super) fn state_files(&mut self, name: &str, info: &Fields) {
        let message = if info.text("state_file_last_write_status") == "err" {
            format!("{name} cannot write a state file, which can prevent a failover")
        } else if info.text("state_file_reserve_status") == "err" {
            format!("{name} cannot reserve disk space for its state files, so a full disk can prevent a failover")
        } else {
            return;
        };
        let remedy = "Its log names the file. Free disk space or inodes there, or make the directory writable.";
        self.add(Warning, "persistence", message, remedy);
    }

    fn divergence(&mut self, node: &Node) {
        let failures = node.info.number("unexpected_error_replies");
        if node.member.is_master() || failures == 0 {
            return;
        }
        let message = format!("replica {} could not apply {failures} of its master's commands", node.address);
        // Other servers would continue with a partial resync.
        let restart = if node.product().0 == "Russet" { "restart it" } else { "restart it without its RDB file" };
        let remedy = format!(
            "Remove the cause that its log names, and {restart}, which causes a full sync. If it has had one since, \
             run `russet cli {} CONFIG RESETSTAT`.",
            node.address
        );
        self.add(Warning, "replica-diverged", message, &remedy);
    }

    /// Keys with a TTL are left out, because the servers delete them at different times.
    fn deleted_keys(&mut self, replica: &Node) {
        let is_writable = replica.info.text("slave_read_only") == "0";
        if !is_writable {
            return;
        }
        let Some(master) = self.survey.master_of(replica) else { return };
        let is_current = master.info.text("master_repl_offset") == replica.info.text("slave_repl_offset");
        let persistent_keys =
            |node: &Node| node.info.key_count().saturating_sub(node.info.evictable_keys("volatile", ""));
        let missing = persistent_keys(master).saturating_sub(persistent_keys(replica));
        if is_current && replica.is_link_up() && missing > 0 {
            let message = format!("the writable replica {} lacks {missing} of its master's keys", replica.address);
            let remedy = "Set replica-read-only yes, and restart it without its RDB file and AOF, for a full sync.";
            self.add(Warning, "replica-diverged", message, remedy);
        }
    }

    /// A link that loses all packets counts as up until `repl-timeout`, but its replica acknowledges every second.
    fn silent_replicas(&mut self, master: &Node) {
        // After a reboot of its host, a replica's old connection remains listed beside its new one.
        let mut silence_by_replica = BTreeMap::new();
        for replica in master.replica_lines().filter(|replica| replica.is_online) {
            let shortest = silence_by_replica.entry(replica.address).or_insert(replica.lag_seconds);
            *shortest = replica.lag_seconds.min(*shortest);
        }
        for (replica, seconds) in silence_by_replica.into_iter().filter(|(_, seconds)| *seconds >= SILENCE_SECONDS_MAX)
        {
            let message = format!("replica {replica} has not answered {} for {seconds} s", master.address);
            self.add(Warning, "replica-lag", message, "Check the network between them, and whether it is blocked.");
        }
    }

    fn compression(&mut self, node: &Node) {
        if let Some(master) = self.survey.master_of(node)
            && master.info.number("compression_saved_bytes") > 0
            && !node.compresses_values()
        {
            let [plain, used] =
                ["used_memory_uncompressed", "used_memory"].map(|name| master.info.number(name).div_ceil(1 << 20));
            let address = &node.address;
            let message =
                format!("replica {address} does not compress values and needs {plain} MiB; its master uses {used} MiB");
            let remedy = "Run a current Russet with value-compression on the replica, or give it that much memory.";
            self.add(Warning, "replica-uncompressed", message, remedy);
        }
    }

    fn sync_replication(&mut self, node: &Node, impact: Severity) {
        let address = &node.address;
        let reason = node.info.text("sync_replication_reason");
        let (severity, remedy) = match node.sync_state() {
            Some("down") => (
                impact,
                "Restart the nodes of the in-sync set, or follow docs/operations/durability.md to force a takeover.",
            ),
            _ if self.survey.is_outside_in_sync_set(node) => {
                let remedy = "A current Russet rejoins once it has caught up with its master. If this persists, check its \
                              version, CPU load, disk and network.";
                return self.add(
                    Warning,
                    "sync-replication",
                    format!("replica {address} is outside the in-sync set"),
                    remedy,
                );
            }
            Some("active" | "inactive" | "unguaranteed") if !reason.is_empty() && !node.member.slots.is_empty() => {
                let remedy = match self.is_cluster {
                    true => "Every master must run a current Russet, and reach its replicas and the other masters.",
                    false => "The master needs replicas, and sentinels that all run a current Russet and reach it.",
                };
                (Warning, remedy)
            }
            _ => return,
        };
        let state = node.info.text("sync_replication_state");
        self.add(
            severity,
            "sync-replication",
            format!("synchronous replication is {state} on {address}: {reason}"),
            remedy,
        );
    }

    pub(super) fn versions(&mut self) {
        let products: BTreeSet<_> = self.survey.reachable().map(Node::product).collect();
        if products.len() > 1 {
            let names: Vec<String> = products.iter().map(|(name, version)| format!("{name} {version}")).collect();
            self.add(Notice, "mixed-versions", format!("the nodes run {}", names.join(", ")), "Complete the upgrade.");
        }
    }
}
