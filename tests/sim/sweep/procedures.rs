//! The procedures whose steps `steps` enumerates. A is a master, and B is its replica in a cluster.

use russet_protocols::cluster::NodeFlags;
use russet_server::state::MoveState;

use super::deployment::{ALWAYS, Deployment, SYNCHRONOUS, Topology};
use super::steps::sweep;
use crate::episodes::{isolate, remove_data_files};
use crate::network::Verdict;
use crate::request;
use crate::scene::{A, B, serves};
use crate::slots::last_end;
use crate::world::World;

pub const EVERYSEC: &str = "appendonly yes\nappendfsync everysec";
/// Without this directive, Redis too refuses writes after a failed save.
pub const SNAPSHOTS: &str = "stop-writes-on-bgsave-error no";
/// A long linger would only add heartbeats to the steps.
const SHORT_LINGER: &str = "shutdown-linger 50";

#[derive(Clone, Copy)]
pub struct Procedure {
    pub name: &'static str,
    pub topology: Topology,
    pub directives: &'static [&'static str],
    /// The nodes that suffer faults.
    pub participants: &'static [usize],
    /// The node that the procedure itself stops. It starts again after the fault.
    pub stopped: Option<usize>,
    /// The node that receives a full sync.
    pub resynced: Option<usize>,
    /// Does a client write without pauses during the procedure?
    pub is_busy: bool,
    /// Causes the procedure, which may begin much later.
    pub trigger: fn(&mut Deployment),
    pub has_begun: fn(&mut World) -> bool,
    pub has_ended: fn(&mut World) -> bool,
}

const GRACEFUL_FAILOVER: Procedure = Procedure {
    name: "graceful-failover",
    topology: Topology::Cluster,
    directives: &[ALWAYS],
    participants: &[A, B, 1, 2],
    stopped: None,
    resynced: None,
    is_busy: false,
    trigger: |deployment| send(deployment, B, "CLUSTER FAILOVER"),
    has_begun: |_| true,
    has_ended: |world| serves(world, B) && is_replicating(world, A),
};

const FAST_ELECTION: Procedure = Procedure {
    name: "fast-election",
    participants: &[B, 1, 2],
    stopped: Some(A),
    trigger: |deployment| deployment.world.kill(A),
    has_ended: |world| serves(world, B),
    ..GRACEFUL_FAILOVER
};

const SLOT_MIGRATION: Procedure = Procedure {
    name: "slot-migration",
    participants: &[A, B, 1, 4],
    trigger: |deployment| {
        let target = deployment.world.cluster(1).expect("the target runs").nodes().myself().id;
        // The keys of shard 0 are in slot 3300.
        send(deployment, A, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3301 NODE {target}"));
    },
    has_ended: |world| last_end(world, A) == Some(MoveState::Success),
    ..GRACEFUL_FAILOVER
};

const FULL_SYNC: Procedure = Procedure {
    name: "full-sync",
    participants: &[A, B],
    resynced: Some(B),
    trigger: |deployment| {
        deployment.world.kill(B);
        remove_data_files(&deployment.world, B);
        deployment.world.start(B);
    },
    has_ended: |world| is_replicating(world, B) && !is_saving(world, B),
    ..GRACEFUL_FAILOVER
};

const SAVE: Procedure = Procedure {
    name: "save",
    directives: &[SNAPSHOTS],
    participants: &[A],
    is_busy: true,
    trigger: |deployment| start_snapshot(deployment, "BGSAVE"),
    has_begun: |world| is_saving(world, A),
    has_ended: |world| !is_saving(world, A),
    ..GRACEFUL_FAILOVER
};

const REWRITE: Procedure = Procedure {
    name: "rewrite-always",
    directives: &[ALWAYS],
    trigger: |deployment| start_snapshot(deployment, "BGREWRITEAOF"),
    ..SAVE
};

const SHUTDOWN: Procedure = Procedure {
    name: "shutdown",
    directives: &[ALWAYS, SHORT_LINGER],
    stopped: Some(A),
    trigger: |deployment| deployment.world.terminate(A),
    has_ended: |world| world.node(A).is_none(),
    ..GRACEFUL_FAILOVER
};

fn send(deployment: &mut Deployment, node: usize, command: &str) {
    let client = deployment.world.connect(node).expect("the node runs");
    deployment.world.send(client, &request(&command.split(' ').collect::<Vec<_>>()));
}

fn start_snapshot(deployment: &mut Deployment, command: &str) {
    // Writes then arrive between the steps of the snapshot.
    deployment.world.slow_disk(A, 8000);
    send(deployment, A, command);
}

fn is_replicating(world: &mut World, node: usize) -> bool {
    world.node(node).is_some_and(|node| node.server.replication.master.as_ref().is_some_and(|master| master.is_up()))
}

fn is_saving(world: &mut World, node: usize) -> bool {
    world.node(node).is_some_and(|node| node.server.persistence.running.is_some())
}

fn has_logged(world: &World, event: &str) -> bool {
    world.said.iter().any(|(_, _, text)| text.starts_with(event))
}

#[test]
fn an_election_survives_a_fault_at_every_step() {
    let by_timeout = Procedure {
        name: "timeout-election",
        trigger: |deployment| {
            isolate(&mut deployment.world, A, Verdict::Drop, None);
            deployment.world.crash(A);
        },
        has_begun: |world| {
            let nodes = world.cluster(B).expect("the replica runs").nodes();
            nodes.iter().any(|(_, node)| node.flags.has(NodeFlags::FAIL))
        },
        ..FAST_ELECTION
    };
    let synchronous = Procedure { name: "synchronous-election", directives: &[ALWAYS, SYNCHRONOUS], ..FAST_ELECTION };
    let by_sentinels = Procedure {
        name: "election",
        topology: Topology::Sentinel,
        participants: &[1, 2, 3, 4, 5],
        has_begun: |world| has_logged(world, "+try-failover"),
        has_ended: |world| has_logged(world, "+failover-end"),
        ..FAST_ELECTION
    };
    sweep("election", &[FAST_ELECTION, by_timeout, synchronous, by_sentinels]);
}

#[test]
fn a_graceful_failover_survives_a_fault_at_every_step() {
    let synchronous =
        Procedure { name: "synchronous-failover", directives: &[ALWAYS, SYNCHRONOUS], ..GRACEFUL_FAILOVER };
    sweep("graceful failover", &[GRACEFUL_FAILOVER, synchronous]);
}

#[test]
fn a_failback_survives_a_fault_at_every_step() {
    let failback = Procedure {
        name: "failback",
        trigger: |deployment| {
            deployment.world.kill(A);
            deployment.run(600);
            deployment.world.start(A);
        },
        // The whole failover may fit between two checks.
        has_begun: |world| world.cluster(B).is_some_and(|cluster| cluster.is_failing_over()) || serves(world, A),
        has_ended: |world| serves(world, A) && is_replicating(world, B),
        ..GRACEFUL_FAILOVER
    };
    sweep("failback", &[failback]);
}

#[test]
fn a_slot_migration_survives_a_fault_at_every_step() {
    let without_aof = Procedure { name: "slot-migration-rdb", directives: &[SNAPSHOTS], ..SLOT_MIGRATION };
    sweep("slot migration", &[SLOT_MIGRATION, without_aof]);
}

#[test]
fn a_full_sync_survives_a_fault_at_every_step() {
    let through_file = Procedure { name: "disk-sync", directives: &[SNAPSHOTS, "repl-diskless-sync no"], ..FULL_SYNC };
    sweep("full sync", &[FULL_SYNC, through_file]);
}

#[test]
fn a_save_survives_a_fault_at_every_step() {
    sweep("save", &[SAVE, Procedure { topology: Topology::Standalone, ..SAVE }]);
}

#[test]
fn an_aof_rewrite_survives_a_fault_at_every_step() {
    let everysec = Procedure { name: "rewrite-everysec", directives: &[EVERYSEC], ..REWRITE };
    let topologies = [Topology::Standalone, Topology::Cluster, Topology::Sentinel];
    let procedures = topologies.map(|topology| [Procedure { topology, ..REWRITE }, Procedure { topology, ..everysec }]);
    sweep("AOF rewrite", procedures.as_flattened());
}

#[test]
fn a_shutdown_survives_a_fault_at_every_step() {
    let with_aof = Procedure { topology: Topology::Standalone, participants: &[A], ..SHUTDOWN };
    let with_snapshot = Procedure { name: "shutdown-save", directives: &[SNAPSHOTS], ..with_aof };
    sweep("shutdown", &[SHUTDOWN, with_aof, with_snapshot]);
}
