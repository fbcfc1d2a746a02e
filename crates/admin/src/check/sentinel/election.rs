//! Checks that the sentinels know each other, agree on the master, and are enough to elect a leader.

use std::collections::BTreeMap;

use super::named;
use crate::ErrorKind;
use crate::address::Address;
use crate::check::Severity::{Notice, Warning};
use crate::check::announced::may_be_frozen;
use crate::check::{Checker, WRONG_ADDRESS_HINT};
use crate::group::{Instance, Sentinel, Sentinels};

/// During a failover, a sentinel may take a second to see that the replica has become a master.
const FAILOVER_TIMEOUT_MS_MIN: u64 = 1000;

impl Checker<'_> {
    pub(super) fn timeouts(&mut self, sentinels: &Sentinels) {
        let all = &sentinels.reachable;
        let down_after_ms = |sentinel: &Sentinel| sentinel.master.fields.number("down-after-milliseconds");
        let shortest_ms = all.iter().map(down_after_ms).min().unwrap_or(0);
        if let Some(slower) = named(all.iter().filter(|sentinel| down_after_ms(sentinel) > shortest_ms)) {
            let message =
                format!("down-after-milliseconds exceeds {shortest_ms} only on {slower}, which can delay a failover");
            self.add(Warning, "config-differs", message, "Give all sentinels the same value with SENTINEL SET.");
        }
        let is_hasty =
            |sentinel: &&Sentinel| sentinel.master.fields.number("failover-timeout") < FAILOVER_TIMEOUT_MS_MIN;
        if let Some(hasty) = named(all.iter().filter(is_hasty)) {
            let message = format!("failover-timeout is below a second on {hasty}, so a failover can be aborted");
            self.add(Warning, "no-failover", message, "Raise it with SENTINEL SET. Its unit is milliseconds.");
        }
    }

    pub(in crate::check) fn election(&mut self, sentinels: &Sentinels) {
        self.votes(sentinels);
        self.failed_sentinels(sentinels);
        let all = &sentinels.reachable;
        for sentinel in all {
            self.state_files(&format!("sentinel {}", sentinel.address), &sentinel.info);
            self.ignored_password(&sentinel.address, &sentinel.info);
        }
        if let Some(tilted) = named(all.iter().filter(|sentinel| sentinel.is_tilted())) {
            let remedy = "It ends 30 seconds after the last stall or clock jump. If it recurs, check the CPU, disk, \
                          clock and DNS there.";
            self.add(Warning, "tilt", format!("TILT mode suspends failovers on {tilted}"), remedy);
        }
        if let Some(leaders) = named(all.iter().filter(|sentinel| sentinel.master.has_flag("failover_in_progress"))) {
            let message = format!("a failover is in progress on {leaders}");
            self.add(Warning, "disagreement", message, "Wait. If this persists, read the sentinel's log.");
        }
    }

    pub(super) fn agreement(&mut self, sentinels: &Sentinels) {
        let all = &sentinels.reachable;
        let mut by_id: BTreeMap<&str, Vec<&Sentinel>> = BTreeMap::new();
        for sentinel in all {
            by_id.entry(&sentinel.id).or_default().push(sentinel);
            self.standing(sentinel, all);
        }
        for copies in by_id.into_values().filter(|owners| owners.len() > 1).filter_map(named) {
            let remedy =
                "Stop all but one of them, remove the line `sentinel myid` from their files, and start them again.";
            self.add(Warning, "disagreement", format!("{copies} have the same ID, and count as one"), remedy);
        }
        if let Some(first) = all.first()
            && let Some(other) = all.iter().find(|other| !other.master.is_same(&first.master))
        {
            let claims = [first, other]
                .map(|sentinel| format!("{} names {}", sentinel.address, sentinel.master.announced_address()));
            let message = format!("the sentinels disagree about the master: {}", claims.join(", but "));
            let remedy = "If this persists, correct the mistaken sentinel with SENTINEL REMOVE and SENTINEL MONITOR.";
            self.add(Warning, "disagreement", message, remedy);
        }
    }

    fn votes(&mut self, sentinels: &Sentinels) {
        let all = &sentinels.reachable;
        let votes = |sentinel: &Sentinel| {
            1 + sentinel.peers.iter().filter(|peer| would_vote(peer, sentinel, sentinels)).count()
        };
        if let Some(sentinel) = all.iter().find(|sentinel| votes(sentinel) < sentinel.votes_needed()) {
            let message = format!(
                "sentinel {} can get {} of the {} votes that a failover needs (quorum {}, known sentinels {})",
                sentinel.address,
                votes(sentinel),
                sentinel.votes_needed(),
                sentinel.master.fields.number("quorum"),
                sentinel.peers.len() + 1,
            );
            let remedy = "Start or reconnect the missing sentinels, or lower a quorum that exceeds their number. A \
                          failover also needs a majority of all known sentinels, including removed ones.";
            self.add(Warning, "quorum", message, remedy);
        } else if let Some(error) = all.iter().find_map(|sentinel| sentinel.quorum_error.as_ref()) {
            match error.kind {
                ErrorKind::Denied => {
                    self.add(Warning, "not-checked", error.to_string(), "Grant +sentinel|ckquorum to this user.")
                }
                _ => self.add(Warning, "quorum", error.to_string(), "Start or reconnect the missing sentinels."),
            }
        } else if all.iter().any(|sentinel| votes(sentinel) == sentinel.votes_needed()) {
            let message = "a failover needs every running sentinel".to_owned();
            self.add(Notice, "quorum", message, "Run at least three sentinels, with a quorum below their number.");
        }
    }

    fn failed_sentinels(&mut self, sentinels: &Sentinels) {
        for (address, error) in &sentinels.failed {
            if error.kind == ErrorKind::Denied {
                let remedy = "Set RUSSET_SENTINEL_PASSWORD, and pass --sentinel-user if needed. \
                              docs/reference/findings.md lists the permissions.";
                self.add(Warning, "not-checked", format!("sentinel not checked: {error}"), remedy);
            } else if error.reply().starts_with("ERR No such master") {
                let message = format!("sentinel {address} does not monitor this master, but others count on its vote");
                self.add(
                    Warning,
                    "disagreement",
                    message,
                    "Add the master there with SENTINEL MONITOR, under the same name.",
                );
            } else if is_running(address, sentinels) && !may_be_frozen(error) {
                let remedy = "It is running, as the other sentinels show. If this persists, check its `sentinel \
                              announce-port` and announce-ip, its bind, and the network from here.";
                self.add(Warning, "unreachable", format!("sentinel: {error}"), remedy);
            } else {
                let remedy = format!(
                    "Restart the sentinel. If it was removed, run SENTINEL RESET on the others, one at a time and \
                     only while the master is up. {WRONG_ADDRESS_HINT}"
                );
                self.add(Warning, "unreachable", format!("sentinel: {error}"), &remedy);
            }
        }
    }

    /// Checks that the other sentinels know and reach `sentinel`.
    fn standing(&mut self, sentinel: &Sentinel, all: &[Sentinel]) {
        let address = &sentinel.address;
        let mut unaware = Vec::new();
        let mut suspecting = Vec::new();
        for observer in all.iter().filter(|observer| observer.id != sentinel.id) {
            match observer.peers.iter().find(|peer| peer.id() == sentinel.id) {
                None => unaware.push(observer),
                Some(peer) if !peer.is_responsive() => suspecting.push(observer),
                Some(_) => {}
            }
        }
        if let Some(unaware) = named(unaware) {
            let remedy = "If this persists, check announce-ip and resolve-hostnames, and that each sentinel can log \
                          in to the master.";
            self.add(Warning, "disagreement", format!("sentinel {address} is unknown to {unaware}"), remedy);
        }
        if let Some(suspecting) = named(suspecting) {
            let remedy =
                "Check sentinel-pass or requirepass, announce-ip, tls-replication and the network between them.";
            self.add(
                Warning,
                "suspected",
                format!("sentinel {address} is running, but does not answer {suspecting}"),
                remedy,
            );
        }
    }
}

/// Is the sentinel that announces `address` known to be running, although it could not be queried there?
fn is_running(address: &Address, sentinels: &Sentinels) -> bool {
    let all = &sentinels.reachable;
    let mut records =
        all.iter().flat_map(|sentinel| &sentinel.peers).filter(|peer| peer.address.as_ref() == Some(address));
    records
        .any(|peer| peer.is_responsive() || peer.is_only_heard() || all.iter().any(|sentinel| sentinel.id == peer.id()))
}

/// Would `peer` confirm to `leader` that the master is down, and vote for it?
fn would_vote(peer: &Instance, leader: &Sentinel, sentinels: &Sentinels) -> bool {
    if !peer.is_responsive() {
        return false;
    }
    if let Some(queried) = sentinels.reachable.iter().find(|sentinel| sentinel.id == peer.id()) {
        return !queried.is_tilted() && queried.master.is_same(&leader.master) && queried.shares_master_address(leader);
    }
    let Some(address) = &peer.address else { return false };
    match sentinels.failed.get(address) {
        // A peer that only this tool cannot reach or log in to still votes.
        Some(error) => error.kind != ErrorKind::Reply,
        // Behind NAT, the announced address can lead to another sentinel.
        None => sentinels.reachable.iter().all(|sentinel| sentinel.address != *address),
    }
}
