//! The same fault on the two nodes of a host, or on all nodes, in each order and with gaps of up to 3 s.

use std::fmt;

use russet_core::base::log;

use super::deployment::{ALWAYS, Deployment, PARTIAL_COVERAGE, SYNCHRONOUS, TIMEOUT_MS, Topology};
use super::{Case, Checked, run_cases};
use crate::scene::serves;
use crate::world::World;

/// The groups of nodes that get the fault one after another. The hosts have the nodes 0 and 5, 1 and 3, and 2 and 4.
/// The other orders of the hosts are rotations of these two.
const ORDERS: [&[&[usize]]; 6] = [
    &[&[0], &[5]],
    &[&[5], &[0]],
    &[&[0, 5], &[1, 3], &[2, 4]],
    &[&[0, 5], &[2, 4], &[1, 3]],
    &[&[0, 1, 2], &[3, 4, 5]],
    &[&[3, 4, 5], &[0, 1, 2]],
];
const GAPS_MS: [u64; 6] = [0, 100, 400, 700, 1500, 3000];
/// How long the fault lasts after it has reached the last group.
const DURATIONS_MS: [u64; 2] = [SHORT_MS, 3 * TIMEOUT_MS];
const SHORT_MS: u64 = 500;
/// The gaps between the groups' recoveries.
const RECOVERY_GAPS_MS: [u64; 2] = [0, 300];
const SLOW_DISK_US: u64 = 400_000;
/// Every restart in these cases is within this window.
const FAILBACK_WINDOW: &str = "cluster-failback-window 60000";
/// Each failback restarts the quiet periods of the others.
const FAILBACKS_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Stop,
    Kill,
    Freeze,
    SlowDisk,
    HungDisk,
}

#[derive(Clone, Copy)]
struct SharedCase {
    fault: Fault,
    order: &'static [&'static [usize]],
    gap_ms: u64,
    duration_ms: u64,
    recovery_gap_ms: u64,
    is_synchronous: bool,
}

#[test]
fn a_cluster_survives_the_same_fault_on_several_nodes() {
    let mut cases = Vec::new();
    for fault in [Fault::Stop, Fault::Kill, Fault::Freeze, Fault::SlowDisk, Fault::HungDisk] {
        for order in ORDERS {
            for gap_ms in GAPS_MS {
                for duration_ms in DURATIONS_MS {
                    for recovery_gap_ms in RECOVERY_GAPS_MS {
                        let case =
                            SharedCase { fault, order, gap_ms, duration_ms, recovery_gap_ms, is_synchronous: false };
                        cases.push(case);
                        cases.push(SharedCase { is_synchronous: true, ..case });
                    }
                }
            }
        }
    }
    run_cases("shared faults", &cases, 200);
}

impl Case for SharedCase {
    fn run(&self) -> Result<Checked, String> {
        let mode = if self.is_synchronous { SYNCHRONOUS } else { "" };
        let directives = [ALWAYS, PARTIAL_COVERAGE, FAILBACK_WINDOW, mode];
        let mut deployment = Deployment::start(Topology::Cluster, &directives, super::seed());
        self.inject(&mut deployment);
        let fault_us = deployment.world.now_us;
        deployment.run(self.duration_ms);
        let must_progress = self.must_progress();
        if must_progress && !deployment.await_service(&[0, 1, 2], fault_us).is_empty() {
            return Err(deployment.failure("no progress"));
        }

        self.remove(&mut deployment);
        deployment.recover()?;
        deployment.check_shards()?;
        if self.keeps_roles() {
            let has_first_masters = |world: &mut World| (0..3).all(|node| serves(world, node));
            if !deployment.history.run_until(&mut deployment.world, FAILBACKS_MS, has_first_masters) {
                return Err(deployment.failure("a host has lost its master"));
            }
        }
        // A failover by timeout loses the writes that were not replicated.
        if self.keeps_roles() || self.is_synchronous {
            deployment.check_nothing_lost()?;
        }
        Ok(if must_progress { Checked::SafetyAndProgress } else { Checked::Safety })
    }
}

impl SharedCase {
    fn inject(&self, deployment: &mut Deployment) {
        for (index, group) in self.order.iter().enumerate() {
            if index > 0 {
                deployment.run(self.gap_ms);
            }
            log::notice(&format!("The test injects {:?} at the nodes {group:?}", self.fault));
            for &node in *group {
                match self.fault {
                    Fault::Stop => deployment.world.terminate(node),
                    Fault::Kill => deployment.world.kill(node),
                    Fault::Freeze => deployment.world.freeze(node),
                    Fault::SlowDisk => deployment.world.slow_disk(node, SLOW_DISK_US),
                    Fault::HungDisk => deployment.world.hold_job(node, Some("aof")),
                }
            }
        }
    }

    fn remove(&self, deployment: &mut Deployment) {
        if self.fault == Fault::Stop {
            let nodes = self.order.concat();
            let have_exited = |world: &mut World| nodes.iter().all(|node| world.node(*node).is_none());
            assert!(deployment.history.run_until(&mut deployment.world, 15_000, have_exited), "the nodes exit");
        }
        for group in self.order {
            for &node in *group {
                match self.fault {
                    Fault::Stop | Fault::Kill => deployment.world.start(node),
                    Fault::Freeze => deployment.world.thaw(node),
                    Fault::SlowDisk => deployment.world.slow_disk(node, 0),
                    Fault::HungDisk => deployment.world.hold_job(node, None),
                }
            }
            deployment.run(self.recovery_gap_ms);
        }
    }

    fn is_on_one_host(&self) -> bool {
        self.order.concat().len() == 2
    }

    /// Would Redis serve all shards before the fault ends? A slow disk delays the replies beyond a probe's patience.
    fn must_progress(&self) -> bool {
        let is_long = self.duration_ms > SHORT_MS;
        self.is_on_one_host() && is_long && self.fault != Fault::SlowDisk && !self.is_synchronous
    }

    /// Must each host end with its master? A silent master may be replaced if the other two outlast its node timeout.
    fn keeps_roles(&self) -> bool {
        if !matches!(self.fault, Fault::Freeze | Fault::HungDisk) {
            return true;
        }
        let alone_ms = if self.is_on_one_host() { self.gap_ms + self.duration_ms } else { self.gap_ms };
        alone_ms < TIMEOUT_MS
    }
}

impl fmt::Display for SharedCase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SharedCase { fault, order, gap_ms, duration_ms, recovery_gap_ms, is_synchronous } = self;
        let mode = if *is_synchronous { "synchronous" } else { "always" };
        write!(
            formatter,
            "shared {fault:?} {order:?} gap:{gap_ms} for:{duration_ms} recovery-gap:{recovery_gap_ms} {mode}"
        )
    }
}
