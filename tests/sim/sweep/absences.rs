//! A node of shard 2 misses one or two changes of the other shards, and returns. A client of its proxy port then
//! writes to every shard.

use std::fmt;

use russet_core::base::Slot;

use super::deployment::{ALWAYS, DETECTION_MS, Deployment, PARTIAL_COVERAGE, Topology};
use super::{Case, Checked, run_cases};
use crate::episodes::{is_master, isolate};
use crate::history::KEYS;
use crate::network::Verdict;
use crate::scene::serves;
use crate::world::{PROXY_PORT, World};
use crate::{ask, find, proxy};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    Kill,
    /// The node is killed, and returns at a new address.
    Move,
    Freeze,
    CutOff,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    /// A graceful failover of this shard.
    Failover(usize),
    /// The slot of the key `b` migrates from shard 0 to shard 1, or back.
    Migration,
    /// The replica of shard 0 restarts at a new address.
    Address,
}

const CHANGES: [Change; 4] = [Change::Failover(0), Change::Failover(1), Change::Migration, Change::Address];

struct AbsenceCase {
    node: usize,
    absence: Absence,
    changes: Vec<Change>,
}

#[test]
fn a_node_that_missed_changes_of_the_topology_rejoins() {
    let mut cases = Vec::new();
    for node in [2, 5] {
        for absence in [Absence::Kill, Absence::Move, Absence::Freeze, Absence::CutOff] {
            for first in CHANGES {
                cases.push(AbsenceCase { node, absence, changes: vec![first] });
                for second in CHANGES {
                    cases.push(AbsenceCase { node, absence, changes: vec![first, second] });
                }
            }
        }
    }
    run_cases("absences", &cases, 80);
}

impl Case for AbsenceCase {
    fn run(&self) -> Result<Checked, String> {
        let directives = [ALWAYS, PARTIAL_COVERAGE, &format!("proxy-port {PROXY_PORT}")];
        let mut deployment = Deployment::start(Topology::Cluster, &directives, super::seed());
        match self.absence {
            Absence::Kill | Absence::Move => deployment.world.kill(self.node),
            Absence::Freeze => deployment.world.freeze(self.node),
            Absence::CutOff => drop(isolate(&mut deployment.world, self.node, Verdict::Drop, None)),
        }
        if self.absence == Absence::Freeze {
            // This client times out, so its writes must not execute when the node resumes.
            let client = self.send_writes(&mut deployment.world);
            deployment.world.leave(client);
        }
        deployment.run(DETECTION_MS);
        let detected_us = deployment.world.now_us;
        for change in &self.changes {
            change.apply(&mut deployment.world);
            deployment.run(1000);
        }
        if !deployment.await_service(&[0, 1, 2], deployment.world.now_us).is_empty() {
            return Err(deployment.failure("no progress"));
        }

        let client = self.return_with_client(&mut deployment.world);
        deployment.recover()?;
        deployment.check_shards()?;
        let Deployment { world, history, .. } = &mut deployment;
        for shard in 0..3 {
            // A master that is replaced by timeout loses the writes that it accepted until then.
            history.check_writes_by_node(world, shard, |node, at_us| node != self.node || at_us > detected_us)?;
        }
        // The node may first try the former address of a master.
        world.run_until(Topology::Cluster.deadline_ms(), |world| world.inboxes.contains_key(&client));
        let replies = proxy::read(world, client, 1000);
        let values = KEYS.map(|key| find(world, &["GET".to_owned(), format!("{{{key}}}count")]).concat());
        if replies != ":1 :1 :1" || values != ["1"; 3] {
            return Err(format!("the proxy port replies {replies:?}, and the values are {values:?}"));
        }
        Ok(Checked::SafetyAndProgress)
    }
}

impl AbsenceCase {
    /// Ends the absence, and at once sends a write for each shard to the node's proxy port.
    fn return_with_client(&self, world: &mut World) -> u64 {
        if self.absence == Absence::Move {
            world.change_address(self.node);
        }
        if world.node(self.node).is_none() {
            world.start(self.node);
        }
        world.heal();
        self.send_writes(world)
    }

    fn send_writes(&self, world: &mut World) -> u64 {
        let client = world.connect_to(self.node, PROXY_PORT).expect("the node runs");
        proxy::send(world, client, &KEYS.map(|key| format!("INCR {{{key}}}count")).join("; "));
        client
    }
}

impl Change {
    fn apply(self, world: &mut World) {
        let master_of = |world: &World, shard: usize| if is_master(world, shard) { shard } else { shard + 3 };
        let replica_of = |world: &World, shard: usize| (master_of(world, shard) + 3) % 6;
        match self {
            Change::Failover(shard) => {
                let replica = replica_of(world, shard);
                assert_eq!(ask(world, replica, &["CLUSTER", "FAILOVER"]).as_deref(), Some("+OK"));
                assert!(world.run_until(5000, |world| serves(world, replica)), "the failover succeeds");
            }
            Change::Migration => {
                let [first, second] = [0, 1].map(|shard| master_of(world, shard));
                if world.cluster(first).expect("the master runs").serves(Slot::of_key(b"b")) {
                    proxy::migrate_b(world, first, second);
                } else {
                    proxy::migrate_b(world, second, first);
                }
            }
            Change::Address => {
                let replica = replica_of(world, 0);
                world.kill(replica);
                world.change_address(replica);
                world.start(replica);
            }
        }
    }
}

impl fmt::Display for AbsenceCase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "absence {:?}:{} {:?}", self.absence, self.node, self.changes)
    }
}
