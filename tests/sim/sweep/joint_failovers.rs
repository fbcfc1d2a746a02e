//! A script sends CLUSTER FAILOVER to all three replicas, and stops each old master at the first sign of its failover.

use std::fmt;

use russet_core::base::log;

use super::deployment::{ALWAYS, Deployment, Topology};
use super::{Case, Checked, run_cases};
use crate::world::World;

/// Longer than a failover that times out, its arbitration and a shutdown together.
const SCRIPT_MS: u64 = 25_000;

/// What the script polls, and the part of the reply that it waits for.
#[derive(Clone, Copy, Debug)]
struct Sign {
    is_on_replica: bool,
    request: &'static str,
    reply: &'static str,
}

const SIGNS: [Sign; 4] = [
    Sign { is_on_replica: true, request: "ROLE", reply: "master" },
    Sign { is_on_replica: true, request: "INFO replication", reply: "role:master" },
    Sign { is_on_replica: true, request: "CLUSTER NODES", reply: "myself,master" },
    Sign { is_on_replica: false, request: "ROLE", reply: "slave" },
];

#[derive(Clone, Copy, Debug)]
enum Signal {
    Term,
    Kill,
}

struct JointCase {
    sign: Sign,
    signal: Signal,
    gap_ms: u64,
    fsync_ms: u64,
}

#[test]
fn all_shards_fail_over_at_once_and_lose_their_old_masters() {
    let mut cases = Vec::new();
    for sign in SIGNS {
        for signal in [Signal::Term, Signal::Kill] {
            for gap_ms in [0, 10, 50, 200, 1000, 3000] {
                for fsync_ms in [0, 20, 100] {
                    cases.push(JointCase { sign, signal, gap_ms, fsync_ms });
                }
            }
        }
    }
    run_cases("joint failovers", &cases, 100);
}

impl Case for JointCase {
    fn run(&self) -> Result<Checked, String> {
        let mut deployment = Deployment::start(Topology::Cluster, &[ALWAYS], super::seed());
        for node in 0..6 {
            deployment.world.slow_disk(node, self.fsync_ms * 1000);
        }
        for master in 0..3 {
            self.start_script(&mut deployment.world, master);
            deployment.run(self.gap_ms);
        }
        // A failover that gets no majority leaves its master running.
        let stopped_count = |world: &mut World| (0..3).filter(|node| world.node(*node).is_none()).count();
        deployment.history.run_until(&mut deployment.world, SCRIPT_MS, |world| stopped_count(world) == 3);
        if stopped_count(&mut deployment.world) == 0 {
            return Err(deployment.failure("no shard has failed over"));
        }
        if !deployment.await_service(&[0, 1, 2], deployment.world.now_us).is_empty() {
            return Err(deployment.failure("no service without the old masters"));
        }
        deployment.recover()?;
        deployment.check_shards()?;
        deployment.check_nothing_lost()?;
        Ok(Checked::SafetyAndProgress)
    }
}

impl JointCase {
    /// Starts the failover of one shard, and repeats the request of the sign as soon as each reply has arrived.
    fn start_script(&self, world: &mut World, master: usize) {
        let JointCase { sign, signal, .. } = *self;
        let replica = master + 3;
        let operator = world.connect(replica).expect("the replica runs");
        world.send(operator, b"CLUSTER FAILOVER\r\n");
        let poller = world.connect(if sign.is_on_replica { replica } else { master }).expect("the node runs");
        let request = format!("{}\r\n", sign.request);
        world.send(poller, request.as_bytes());
        let deadline_us = world.now_us + SCRIPT_MS / 2 * 1000;
        world.watchers.push(Box::new(move |world| {
            let Some(reply) = world.inboxes.remove(&poller).filter(|reply| !reply.is_empty()) else { return true };
            if !String::from_utf8_lossy(&reply).contains(sign.reply) {
                world.send(poller, request.as_bytes());
                return world.now_us < deadline_us;
            }
            log::notice(&format!("The test sends {signal:?} to node {master}"));
            match signal {
                Signal::Term => world.terminate(master),
                Signal::Kill => world.kill(master),
            }
            false
        }));
    }
}

impl fmt::Display for JointCase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let JointCase { sign: Sign { request, reply, .. }, signal, gap_ms, fsync_ms } = self;
        write!(formatter, "joint {request}={reply} gap:{gap_ms} fsync:{fsync_ms} {signal:?}")
    }
}
