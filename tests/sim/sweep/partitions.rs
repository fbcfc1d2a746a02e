//! Every partition, once alone and once with a restart. The seed chooses the restarted node, the signal and the time. A
//! quarter of the partitions also run with synchronous replication.

use std::fmt;

use russet_core::base::{Rng, log};

use super::cuts::{self, Cut, NODES, Scope};
use super::deployment::{ALWAYS, DETECTION_MS, Deployment, PARTIAL_COVERAGE, SYNCHRONOUS, TIMEOUT_MS, Topology};
use super::progress::{self, Expected, Link, Shard};
use super::{Case, Checked, pick, run_cases};
use crate::episodes::is_master;
use crate::world::{PORT, World};

/// How long a restarted process is down: long enough for a fast failover, but too short for one by timeout.
const DOWNTIME_MS: u64 = 600;
/// The time after SIGTERM within which a process must exit: `shutdown-timeout`, and a margin.
const EXIT_MS: u64 = 12_000;
/// A write that was acknowledged this shortly before a cut may not have reached a replica.
const IN_FLIGHT_US: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Signal {
    Kill,
    Term,
}

#[derive(Clone, Copy, Debug)]
struct Restart {
    node: usize,
    signal: Signal,
    /// The time since the cut.
    after_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Defaults,
    /// With `cluster-require-full-coverage no`, each shard's progress is independent of the others'.
    PartialCoverage,
    /// No write may be lost, at the price of progress.
    Synchronous,
}

#[derive(Clone)]
struct Partition {
    topology: Topology,
    cuts: Vec<Cut>,
    restart: Option<Restart>,
    mode: Mode,
    seed: u64,
}

fn all_cases(topology: Topology) -> Vec<Partition> {
    let mut rng = Rng::new(super::seed());
    let modes: &[Mode] =
        if topology == Topology::Cluster { &[Mode::Defaults, Mode::PartialCoverage] } else { &[Mode::Defaults] };
    let mut cases = Vec::new();
    for cuts in cuts::all_sets(topology) {
        let restart = Restart {
            node: rng.below(NODES as u64) as usize,
            signal: pick(&mut rng, &[Signal::Kill, Signal::Term]),
            // Before, during and after the detection of the cut.
            after_ms: pick(&mut rng, &[TIMEOUT_MS / 6, TIMEOUT_MS + 500, DETECTION_MS]),
        };
        let alone = Partition { topology, cuts, restart: None, mode: pick(&mut rng, modes), seed: rng.below(1 << 32) };
        let with_restart = Partition { restart: Some(restart), ..alone.clone() };
        if rng.below(4) == 0 {
            cases.push(Partition { mode: Mode::Synchronous, ..with_restart.clone() });
        }
        cases.extend([alone, with_restart]);
    }
    cases
}

impl Case for Partition {
    fn run(&self) -> Result<Checked, String> {
        let directives: &[&str] = match self.mode {
            Mode::Defaults => &[ALWAYS],
            Mode::PartialCoverage => &[ALWAYS, PARTIAL_COVERAGE],
            Mode::Synchronous => &[ALWAYS, SYNCHRONOUS],
        };
        let mut deployment = Deployment::start(self.topology, directives, self.seed);
        log::notice("The test cuts the links");
        let cut_us = deployment.world.now_us;
        for cut in &self.cuts {
            cut.apply(&mut deployment.world);
        }
        if let Some(restart) = self.restart {
            restart.run(&mut deployment)?;
        }

        let fault_us = deployment.world.now_us;
        deployment.run(DETECTION_MS);
        let expected = self.expected_of_russet(&deployment.world);
        let required = self.required_shards(&expected);
        let unserved = deployment.await_service(&required, fault_us);
        if !unserved.is_empty() {
            return Err(deployment.failure(&format!("no progress in shards {unserved:?}")));
        }

        let recovered_us = deployment.recover()?;
        for (shard, expected) in expected.into_iter().enumerate() {
            // A master that Redis would have kept has every write in its AOF.
            let keeps_all = expected == Expected::Stays || self.mode == Mode::Synchronous;
            let is_promised = |at_us| keeps_all || at_us + IN_FLIGHT_US < cut_us || at_us > recovered_us;
            deployment.history.check_writes(&mut deployment.world, shard, is_promised)?;
        }
        Ok(if required.is_empty() { Checked::Safety } else { Checked::SafetyAndProgress })
    }
}

impl Partition {
    /// The shards that must be served during the partition.
    fn required_shards(&self, expected: &[Expected]) -> Vec<usize> {
        let may_lack_coverage = self.mode == Mode::Defaults && expected.contains(&Expected::Unknown);
        if may_lack_coverage || self.mode == Mode::Synchronous {
            return Vec::new();
        }
        (0..expected.len()).filter(|shard| expected[*shard] != Expected::Unknown).collect()
    }

    /// As `expected`, with the exception of two protections. They can move a role to a node with worse links: a
    /// shutdown fails over before the cuts are detected, or a killed master yields to a replica with more data.
    fn expected_of_russet(&self, world: &World) -> Vec<Expected> {
        let expected = self.expected();
        let Some(Restart { node, signal, after_ms }) = self.restart else { return expected };
        let has_moved = expected.get(node) == Some(&Expected::Stays) && is_master(world, node + 3);
        let is_excepted = signal == Signal::Kill || after_ms < DETECTION_MS;
        let mut past_and_present_masters = (0..NODES).filter(|other| *other < 3 || is_master(world, *other));
        let is_cut_off = past_and_present_masters.any(|other| self.bus_link(node + 3, other) != Link::Up);
        if has_moved && is_excepted && is_cut_off { vec![Expected::Unknown; 3] } else { expected }
    }

    /// What Redis would do with each shard.
    fn expected(&self) -> Vec<Expected> {
        let shard = |master: usize, mut replicas: Vec<usize>| {
            replicas.retain(|replica| self.restart.is_none_or(|restart| restart.node != *replica));
            Shard { master, replicas }
        };
        if self.topology == Topology::Cluster {
            let shards = [0, 1, 2].map(|master| shard(master, vec![master + 3]));
            progress::in_cluster(&shards, |from, to| self.bus_link(from, to))
        } else if self.may_delay_shutdown() {
            vec![Expected::Unknown]
        } else {
            vec![progress::under_sentinel(&shard(0, vec![1, 2]), |from, to| self.sentinel_link(from, to))]
        }
    }

    /// A master that shuts down waits for an unreachable replica. Its pause also blocks the sentinels' connections, so
    /// they may replace it.
    fn may_delay_shutdown(&self) -> bool {
        let Some(Restart { node, signal: Signal::Term, .. }) = self.restart else { return false };
        let mut servers = self.topology.servers();
        servers.contains(&node) && servers.any(|other| self.cut_between(node, other).is_some())
    }

    /// Two cluster nodes have a connection in each direction, and a message on either is a sign of life.
    fn bus_link(&self, observer: usize, other: usize) -> Link {
        let Some(cut) = self.cut_between(observer, other) else { return Link::Up };
        match cut.scope {
            Scope::Port(PORT) => Link::Up,
            Scope::All | Scope::Port(_) => Link::Down,
            Scope::Packets if cut.to == observer => Link::Down,
            Scope::Packets | Scope::Calls => Link::Partial,
        }
    }

    /// A sentinel relies only on the replies on its own connections.
    fn sentinel_link(&self, sentinel: usize, other: usize) -> Link {
        let Some(cut) = self.cut_between(sentinel, other) else { return Link::Up };
        if cut.scope == Scope::Calls && cut.to == sentinel { Link::Up } else { Link::Down }
    }

    fn cut_between(&self, a: usize, b: usize) -> Option<&Cut> {
        self.cuts.iter().find(|cut| [cut.from, cut.to] == [a, b] || [cut.from, cut.to] == [b, a])
    }
}

impl Restart {
    fn run(self, deployment: &mut Deployment) -> Result<(), String> {
        deployment.run(self.after_ms);
        log::notice(&format!("The test injects {self:?}"));
        match self.signal {
            Signal::Kill => deployment.world.kill(self.node),
            Signal::Term => deployment.world.terminate(self.node),
        }
        if !deployment.history.run_until(&mut deployment.world, EXIT_MS, |world| world.node(self.node).is_none()) {
            return Err("the node does not exit".to_owned());
        }
        deployment.run(DOWNTIME_MS);
        deployment.world.start(self.node);
        Ok(())
    }
}

/// `scripts/sweep-calibrate` parses this text.
impl fmt::Display for Partition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cuts: Vec<String> = self.cuts.iter().map(Cut::to_string).collect();
        let restart = match self.restart {
            Some(Restart { node, signal, after_ms }) => format!("{signal:?}:{node}@{after_ms}"),
            None => "none".to_owned(),
        };
        let expected: Vec<String> = self.expected().iter().map(|expected| format!("{expected:?}")).collect();
        write!(
            formatter,
            "{:?} cuts={} restart={restart} mode={:?} redis={}",
            self.topology,
            cuts.join(","),
            self.mode,
            expected.join(",")
        )
    }
}

#[test]
fn a_cluster_is_safe_and_makes_progress_in_every_partition() {
    run_cases("cluster partitions", &all_cases(Topology::Cluster), 600);
}

#[test]
fn sentinels_are_safe_and_make_progress_in_every_partition() {
    run_cases("Sentinel partitions", &all_cases(Topology::Sentinel), 300);
}
