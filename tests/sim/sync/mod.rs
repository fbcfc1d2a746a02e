//! Synchronous replication in a cluster and under Sentinel: random faults, the rules of the protocol, and single scenarios.

mod episodes;
mod late_headers;
mod linearizability;
mod maintenance;
mod offers;
mod only_member;
mod open_slots;
mod recovery;
mod reshard;
mod rules;
mod scenarios;

use std::net::Ipv4Addr;
use std::ops::Range;

use russet_core::config::file::Role;

use crate::episodes::Files;
use crate::history::KEYS;
use crate::world::{PORT, World};
use crate::{ask, make_cluster};
use linearizability::Load;

/// A deployment with `sync-replication yes`, under load.
pub struct Scene {
    pub world: World,
    pub load: Load,
    /// The first machines are servers. Under Sentinel, the next three are the sentinels.
    pub servers: usize,
    pub shards: usize,
}

fn server_config(files: Files) -> String {
    let files = match files {
        Files::None => "save \"\"",
        Files::Rdb => "",
        Files::Aof => "appendonly yes\nappendfsync always",
    };
    format!("sync-replication yes\nenable-debug-command yes\nrepl-diskless-sync-delay 0\n{files}\n")
}

fn sentinel_config(name: &str, master: Ipv4Addr, quorum: usize) -> String {
    format!(
        "port {PORT}\nsentinel monitor {name} {master} {PORT} {quorum}\nsentinel down-after-milliseconds {name} 1000\n\
         sentinel failover-timeout {name} 5000\n"
    )
}

impl Scene {
    /// Three shards. Node N belongs to shard N % 3, which has the list `KEYS[N % 3]`. Most clients use the list `focus`.
    pub fn cluster(seed: u64, files: Files, replicas: usize, focus: usize) -> Scene {
        let config = format!("cluster-enabled yes\ncluster-node-timeout 2000\n{}", server_config(files));
        let servers = 3 + 3 * replicas;
        let mut world = World::of(seed, &vec![(Role::Server, config); servers]);
        make_cluster(&mut world);
        Scene { world, load: Load::new(&KEYS, servers, focus), servers, shards: 3 }.started()
    }

    /// One shard under three sentinels.
    pub fn sentinels(seed: u64, files: Files, replicas: usize) -> Scene {
        let server = server_config(files);
        let sentinel = sentinel_config("mymaster", Ipv4Addr::new(10, 0, 0, 1), 2);
        let servers = 1 + replicas;
        let mut files = vec![(Role::Server, server.clone())];
        files.resize(servers, (Role::Server, format!("{server}replicaof 10.0.0.1 {PORT}\n")));
        files.resize(servers + 3, (Role::Sentinel, sentinel));
        let world = World::of(seed, &files);
        Scene { world, load: Load::new(&KEYS[..1], servers, 0), servers, shards: 1 }.started()
    }

    fn started(mut self) -> Scene {
        assert!(self.settle(30_000), "the in-sync sets form\n{}", self.describe());
        self
    }

    fn sentinel_nodes(&self) -> Range<usize> {
        self.servers..self.servers + if self.shards == 1 { 3 } else { 0 }
    }

    pub fn run(&mut self, ms: u64) {
        self.load.run_for(&mut self.world, ms);
    }

    /// Runs under load until every master gives the guarantee with all its replicas in the set. False if that takes too long.
    pub fn settle(&mut self, ms: u64) -> bool {
        let (servers, until_us) = (self.servers, self.world.now_us + ms * 1000);
        while self.world.now_us < until_us {
            self.run(200);
            if is_settled(&mut self.world, servers) {
                return true;
            }
        }
        false
    }

    /// The running servers of a shard that are masters, or those that are replicas.
    pub fn nodes(&mut self, shard: usize, are_masters: bool) -> Vec<usize> {
        let has_role =
            |node: &usize| self.world.node(*node).is_some_and(|node| node.server.is_replica() != are_masters);
        (0..self.servers).filter(|node| node % self.shards == shard).filter(has_role).collect()
    }

    /// Sends a command with blanks between its words, and returns the reply.
    pub fn ask(&mut self, node: usize, command: &str) -> String {
        ask(&mut self.world, node, &command.split(' ').collect::<Vec<_>>()).unwrap_or_else(|| "no reply".to_owned())
    }

    /// Sends a command without waiting for its reply. Returns the connection.
    pub fn send(&mut self, node: usize, command: &str) -> Option<u64> {
        let connection = self.world.connect(node)?;
        self.world.send(connection, &crate::request(&command.split(' ').collect::<Vec<_>>()));
        Some(connection)
    }

    pub fn field(&mut self, node: usize, name: &str) -> String {
        field(&mut self.world, node, name)
    }

    /// Heals the network, starts what has stopped, waits for the deployment to recover by itself, and checks the history.
    pub fn finish(&mut self) -> Result<(), String> {
        self.world.heal();
        for node in 0..self.sentinel_nodes().end {
            if self.world.node(node).is_none() {
                self.world.start(node);
            }
        }
        let is_settled = (0..3).any(|_| {
            self.settle(60_000) && {
                self.run(400);
                is_settled(&mut self.world, self.servers)
            }
        });
        if !is_settled {
            return Err(format!("stuck\n{}", self.describe()));
        }
        self.load.check(&mut self.world)
    }

    pub fn describe(&mut self) -> String {
        let line = |scene: &mut Scene, node| {
            let fields =
                ["state", "reason", "set", "term"].map(|name| scene.field(node, &format!("sync_replication_{name}")));
            format!("{node}: {} {fields:?}\n", scene.field(node, "role"))
        };
        (0..self.servers).map(|node| line(self, node)).collect::<String>() + &crate::describe(&mut self.world)
    }
}

/// A field of INFO replication; empty if the node is down or has no such field.
fn field(world: &mut World, node: usize, name: &str) -> String {
    let Some(node) = world.node(node) else { return String::new() };
    let text = russet_server::state::metrics::info::text(&mut node.server, &[b"replication"]);
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default().to_owned()
}

fn is_settled(world: &mut World, servers: usize) -> bool {
    let is_cluster = world.cluster(0).is_some();
    let is_ready = |world: &mut World, node| {
        let Some(server) = world.node(node).map(|node| &node.server) else { return false };
        let is_linked = server.replication.master.as_ref().is_none_or(|master| master.is_up());
        let is_ok = server.cluster.as_ref().is_none_or(|cluster| cluster.is_ok());
        is_linked
            && is_ok
            && matches!(field(world, node, "sync_replication_state").as_str(), "active" | "in-sync")
            && field(world, node, "sync_replication_reason").is_empty()
    };
    let knows_all = |world: &mut World, node| {
        let fields = world.node(node).and_then(|node| node.server.sentinel.as_ref()?.master_fields(b"mymaster"));
        let wanted = [
            ("flags", "master".to_owned()),
            ("num-slaves", (servers - 1).to_string()),
            ("num-other-sentinels", "2".to_owned()),
        ];
        fields.is_some_and(|fields| wanted.iter().all(|field| fields.contains(field)))
    };
    (0..servers).all(|node| is_ready(world, node))
        && (is_cluster || (servers..servers + 3).all(|node| knows_all(world, node)))
        && (is_cluster || (0..servers).all(|node| field(world, node, "sync_replication_voters") == "3"))
}
