//! Chooses the replica that should replace a lost master, and words the advice to promote it. Called by `check`,
//! `cluster failover` and the chart's pods.

use super::ErrorKind;
use super::survey::{Node, Survey};

const REPLICATION_IDS: [&str; 2] = ["master_replid", "master_replid2"];

/// The replica with the newest data of its shard. Offsets are comparable only within one history of replication, and a
/// replica that has not synced may have the history of another shard.
pub fn best_successor<'a>(replicas: impl IntoIterator<Item = &'a Node>) -> Option<&'a Node> {
    let replicas = Vec::from_iter(replicas);
    let synced = replicas.iter().filter(|replica| has_synced(replica));
    let histories: Vec<&str> =
        synced.flat_map(|replica| REPLICATION_IDS.map(|field| replica.info.text(field))).collect();
    replicas.iter().copied().max_by_key(|replica| {
        let is_confirmed_member = replica.info.number("sync_replication_member") == 1;
        // A replica that has restarted from its RDB file has not synced either, but has the shard's history.
        let has_shard_history = histories.contains(&replica.info.text("master_replid"));
        (is_confirmed_member, has_shard_history, is_in_own_record(replica), replica.info.number("slave_repl_offset"))
    })
}

/// Warns that a replica may lack all the data of its shard. None if it has synced with its master.
pub fn unsynced_warning(replica: &Node) -> Option<String> {
    let warning = format!(
        "{} has not synced since it started or joined this shard, so promoting it may EMPTY the shard. Prefer to \
         restart any other node of the shard.",
        replica.address
    );
    (!has_synced(replica)).then_some(warning)
}

/// The remedy for a lost master whose replica cannot be elected. `obstacle` says why it cannot.
pub fn takeover_advice(obstacle: &str, replica: &Node) -> String {
    let caution = unsynced_warning(replica).map(|warning| warning + " ").unwrap_or_default();
    format!(
        "Restart the master, or any other node of its shard that is down: {obstacle}. {caution}Only if they are all lost \
         for good, make sure that they stay stopped, and run `russet cli {} CLUSTER FAILOVER TAKEOVER`. That loses the \
         writes that the replica lacks. If the master still runs behind a partition, the writes of one side are lost too.",
        replica.address
    )
}

impl Survey {
    /// Why no election can promote `replica`, whose master is lost. None if one can.
    pub fn election_obstacle(&self, replica: &Node) -> Option<&'static str> {
        // A master that replies with an error is running.
        let is_running = |node: &&Node| {
            node.error.as_ref().is_none_or(|error| matches!(error.kind, ErrorKind::Denied | ErrorKind::Reply))
        };
        if 2 * self.owners().filter(is_running).count() <= self.owners().count() {
            Some("without a majority of the masters, no replica can be elected")
        } else if self.is_outside_in_sync_set(replica) {
            Some("no reachable replica is confirmed to be in the in-sync set, so acknowledged writes may be missing")
        } else {
            None
        }
    }
}

fn has_synced(replica: &Node) -> bool {
    replica.info.text("master_link_down_since_seconds") != "-1"
}

/// Without a majority, a replica cannot confirm that it is in the in-sync set. Its own record is then the best evidence.
fn is_in_own_record(replica: &Node) -> bool {
    let address = replica.member.address.to_string();
    replica.info.text("sync_replication_set").split(',').any(|member| member == address)
}
