//! The deployments that the sweeps run, under a light load, and the checks that all cases share.

use std::ops::Range;

use russet_core::config::file::Role;

use crate::episodes::is_in_sync;
use crate::history::History;
use crate::sentinels::{check_votes, settled_master};
use crate::world::{PORT, World};
use crate::{ask, check_copies, describe, environment, make_cluster};

/// `cluster-node-timeout` and `down-after-milliseconds`.
pub const TIMEOUT_MS: u64 = 3000;
/// Sentinel's `failover-timeout`.
const FAILOVER_TIMEOUT_MS: u64 = 5000;
/// The time after a fault by which the nodes have detected it. Until then, a master that has lost its majority serves.
pub const DETECTION_MS: u64 = 2 * TIMEOUT_MS;
/// The time for which a probe waits for its reply.
const PROBE_MS: u64 = 300;
/// The time after a fault's end within which every node must be in sync.
const RECOVERY_MS: u64 = 90_000;

pub const SERVERS_UNDER_SENTINEL: Range<usize> = 0..3;
pub const SENTINELS: Range<usize> = 3..6;

pub const ALWAYS: &str = "appendonly yes\nappendfsync always";
pub const SYNCHRONOUS: &str = "sync-replication yes";
pub const PARTIAL_COVERAGE: &str = "cluster-require-full-coverage no";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// Nodes 0 to 2 are masters, and node N + 3 replicates node N.
    Cluster,
    /// Node 0 is the master of nodes 1 and 2. Nodes 3 to 5 are sentinels.
    Sentinel,
    Standalone,
}

impl Topology {
    pub fn shard_count(self) -> usize {
        if self == Topology::Cluster { 3 } else { 1 }
    }

    pub fn servers(self) -> Range<usize> {
        match self {
            Topology::Cluster => 0..6,
            Topology::Sentinel => SERVERS_UNDER_SENTINEL,
            Topology::Standalone => 0..1,
        }
    }

    /// The time after a fault within which a shard must be served.
    pub fn deadline_ms(self) -> u64 {
        match self {
            // Redis pauses for 10 s in a manual failover, and repeats an election after four node timeouts.
            Topology::Cluster => 4 * TIMEOUT_MS,
            // Sentinels repeat a failed attempt after two failover timeouts, and may then find another failed master.
            Topology::Sentinel => 2 * DETECTION_MS + 2 * FAILOVER_TIMEOUT_MS,
            Topology::Standalone => 3 * TIMEOUT_MS,
        }
    }
}

pub struct Deployment {
    pub topology: Topology,
    pub world: World,
    pub history: History,
}

impl Deployment {
    /// Starts servers with these additional directives, and waits until they are in sync and have data.
    pub fn start(topology: Topology, directives: &[&str], seed: u64) -> Deployment {
        let mut world = World::of(seed, &config_files(topology, directives));
        if topology == Topology::Cluster {
            make_cluster(&mut world);
        }
        let mut deployment = Deployment { topology, world, history: History::light(topology.shard_count()) };
        assert!(deployment.await_sync(), "the deployment starts");
        // The in-sync sets form within a few seconds.
        deployment.run(if directives.contains(&SYNCHRONOUS) { 4000 } else { 1000 });
        deployment
    }

    pub fn run(&mut self, ms: u64) {
        self.history.run_for(&mut self.world, ms);
    }

    /// Does a node acknowledge a write to this shard? Under Sentinel, it must be the node that two sentinels report.
    pub fn is_served(&mut self, shard: usize) -> bool {
        let mut nodes: Vec<usize> = self.topology.servers().collect();
        nodes.retain(|node| self.world.node(*node).is_some_and(|node| !node.server.is_replica()));
        if self.topology == Topology::Sentinel {
            let reported: Vec<usize> = SENTINELS.filter_map(|sentinel| self.healthy_master_of(sentinel)).collect();
            nodes.retain(|node| reported.iter().filter(|master| *master == node).count() >= 2);
        }
        self.history.probe(&mut self.world, shard, &nodes, PROBE_MS)
    }

    fn healthy_master_of(&mut self, sentinel: usize) -> Option<usize> {
        let fields = self.world.node(sentinel)?.server.sentinel.as_ref()?.master_fields(b"mymaster")?;
        let field = |wanted: &str| fields.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        if field("flags")?.contains("s_down") {
            return None;
        }
        self.world.find(field("ip")?)
    }

    /// Waits until each of the shards is served, at most until the deadline for a fault at `fault_us`. Returns the
    /// shards that were not.
    pub fn await_service(&mut self, shards: &[usize], fault_us: u64) -> Vec<usize> {
        let deadline_us = fault_us + self.topology.deadline_ms() * 1000;
        let mut unserved = shards.to_vec();
        loop {
            let is_last_try = self.world.now_us >= deadline_us;
            unserved.retain(|shard| !self.is_served(*shard));
            if unserved.is_empty() || is_last_try {
                return unserved;
            }
        }
    }

    /// Heals the network, starts the nodes that are down, and checks that the deployment recovers without an operator.
    /// Returns the time from which it was in sync.
    pub fn recover(&mut self) -> Result<u64, String> {
        russet_core::base::log::notice("The test removes the fault");
        self.world.heal();
        self.start_stopped_nodes();
        // Delayed messages arrive now, and may still cause a failover.
        self.run(1000);
        if !self.await_sync() {
            return Err(self.failure("no recovery after the fault"));
        }
        let recovered_us = self.world.now_us;
        let shards: Vec<usize> = (0..self.topology.shard_count()).collect();
        if !self.await_service(&shards, recovered_us).is_empty() || !self.await_sync() {
            return Err(self.failure("no service after the fault"));
        }
        self.check_consistency()?;
        Ok(recovered_us)
    }

    /// Checks that no shard has lost an acknowledged write.
    pub fn check_nothing_lost(&mut self) -> Result<(), String> {
        for shard in 0..self.topology.shard_count() {
            self.history.check_writes(&mut self.world, shard, |_| true)?;
        }
        Ok(())
    }

    /// Checks that the two nodes of each of a cluster's shards are still a master and its replica.
    pub fn check_shards(&mut self) -> Result<(), String> {
        for shard in 0..3 {
            let mut replid = |node| self.world.node(node).map(|node| node.server.replication.replid.clone());
            if replid(shard) != replid(shard + 3) {
                return Err(self.failure(&format!("shard {shard} has lost its replica")));
            }
        }
        Ok(())
    }

    /// Returns the reason for a failure. If the log is shown, it also prints each node's view.
    pub fn failure(&mut self, why: &str) -> String {
        if environment::flag("RUSSET_SIM_LOG") {
            println!("{}", describe(&mut self.world));
        }
        why.to_owned()
    }

    fn start_stopped_nodes(&mut self) {
        for node in 0..self.world.nodes() {
            if self.world.node(node).is_none() {
                self.world.start(node);
            }
        }
    }

    fn await_sync(&mut self) -> bool {
        let deadline_us = self.world.now_us + RECOVERY_MS * 1000;
        while self.world.now_us < deadline_us {
            // A shutdown may end only now.
            self.start_stopped_nodes();
            self.world.run_for(100);
            if self.is_in_sync() {
                return true;
            }
        }
        false
    }

    fn is_in_sync(&mut self) -> bool {
        let world = &mut self.world;
        let is_idle = |node| {
            let Some(server) = world.node(node).map(|node| &node.server) else { return false };
            let is_migrating = server.slot_moves.all().any(|about| !about.state.is_over());
            let is_persisting = server.persistence.running.is_some() || server.persistence.loading.is_some();
            !is_migrating && !is_persisting && server.pause.until.is_none()
        };
        if !self.topology.servers().all(is_idle) {
            return false;
        }
        match self.topology {
            Topology::Cluster => is_in_sync(world),
            Topology::Sentinel => settled_master(world, SERVERS_UNDER_SENTINEL.end).is_some(),
            Topology::Standalone => true,
        }
    }

    fn check_consistency(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        match self.topology {
            Topology::Cluster => {
                check_copies(world, super::seed());
                for cluster in (0..world.nodes()).filter_map(|node| world.cluster(node)) {
                    cluster.check_invariants();
                }
            }
            Topology::Sentinel => {
                check_votes(world, SERVERS_UNDER_SENTINEL.end)?;
                let digests: Vec<_> =
                    SERVERS_UNDER_SENTINEL.map(|node| ask(world, node, &["DEBUG", "DIGEST"])).collect();
                if digests.iter().any(|digest| *digest != digests[0]) {
                    return Err("the master and its replicas differ".to_owned());
                }
            }
            Topology::Standalone => {}
        }
        Ok(())
    }
}

fn config_files(topology: Topology, directives: &[&str]) -> Vec<(Role, String)> {
    let server = format!("enable-debug-command yes\nrepl-diskless-sync-delay 0\n{}\n", directives.join("\n"));
    match topology {
        Topology::Cluster => {
            vec![(Role::Server, format!("cluster-enabled yes\ncluster-node-timeout {TIMEOUT_MS}\n{server}")); 6]
        }
        Topology::Sentinel => {
            let replica = format!("{server}replicaof 10.0.0.1 {PORT}\n");
            let sentinel = format!(
                "port {PORT}\nsentinel monitor mymaster 10.0.0.1 {PORT} 2\n\
                 sentinel down-after-milliseconds mymaster {TIMEOUT_MS}\n\
                 sentinel failover-timeout mymaster {FAILOVER_TIMEOUT_MS}\n\
                 sentinel known-replica mymaster 10.0.0.2 {PORT}\nsentinel known-replica mymaster 10.0.0.3 {PORT}\n"
            );
            let mut files = vec![(Role::Server, server)];
            files.resize(SERVERS_UNDER_SENTINEL.end, (Role::Server, replica));
            files.resize(SENTINELS.end, (Role::Sentinel, sentinel));
            files
        }
        Topology::Standalone => vec![(Role::Server, server)],
    }
}
