//! The maintenance of a deployment, at random moments and under load: machines are replaced, addresses are reused, and
//! configurations differ. Each task must lose no acknowledged write and need no operator.

use std::net::Ipv4Addr;
use std::path::Path;

use russet_core::base::disk::{Disk, MemoryDisk};
use russet_core::config::file::Role;

use super::{Scene, sentinel_config, server_config};
use crate::each_of_seeds;
use crate::episodes::Files;
use crate::world::{FILE, PORT};

const STATE: &str = "sync_replication_state";

type Task = fn(&mut Scene);

impl Scene {
    /// The master of the first shard, and one of its replicas.
    pub(super) fn pair(&mut self) -> (usize, usize) {
        (self.nodes(0, true)[0], self.nodes(0, false)[0])
    }

    pub(super) fn run_at_most(&mut self, ms: u64) {
        let ms = self.world.rng.below(ms);
        self.run(ms);
    }

    /// Runs under load until the condition holds.
    #[track_caller]
    pub(super) fn expect(&mut self, what: &str, ms: u64, is_so: impl Fn(&mut Scene) -> bool) {
        let until_us = self.world.now_us + ms * 1000;
        while !is_so(self) {
            assert!(self.world.now_us < until_us, "expected within {ms} ms: {what}\n{}", self.describe());
            self.run(20);
        }
    }

    /// Waits until a node of the first shard other than `former` serves, and returns it.
    #[track_caller]
    pub(super) fn successor(&mut self, former: usize, ms: u64) -> usize {
        let find = move |scene: &mut Scene| {
            scene.nodes(0, true).into_iter().find(|node| *node != former && scene.field(*node, STATE) == "active")
        };
        self.expect("a replica takes over", ms, |scene| find(scene).is_some());
        find(self).expect("a master")
    }

    /// Sends a command to a sentinel, and returns the first line of the reply.
    fn ask_sentinel(&mut self, node: usize, command: &str) -> String {
        let connection = self.send(node, &format!("SENTINEL {command}")).expect("the sentinel runs");
        self.expect("a reply", 1000, |scene| {
            scene.world.inboxes.get(&connection).is_some_and(|inbox| !inbox.is_empty())
        });
        self.world.leave(connection);
        String::from_utf8_lossy(&self.world.inboxes[&connection]).trim_end().to_owned()
    }

    pub(super) fn shut_down(&mut self, node: usize) {
        self.world.terminate(node);
        self.expect("the process exits", 15_000, |scene| scene.world.node(node).is_none());
    }

    /// Kills a node and deletes all its files but the configuration.
    pub(super) fn wipe(&mut self, node: usize) {
        self.world.kill(node);
        let disk = self.world.disk(node);
        let is_data = |name: &String| Path::new("/").join(name) != Path::new(FILE);
        disk.names().into_iter().filter(is_data).for_each(|name| disk.remove(Path::new(&name)).expect("a file"));
    }

    fn add_machine(&mut self, role: Role, config: &str) -> usize {
        let disk = MemoryDisk::default();
        disk.put(Path::new(FILE), config.as_bytes());
        self.world.add_machine(role, disk)
    }

    /// Starts a sentinel with a new ID and address in place of this one.
    fn replace_sentinel(&mut self, node: usize, master: Ipv4Addr) {
        self.wipe(node);
        self.world.edit_config(node, |_| sentinel_config("mymaster", master, 2));
        self.world.change_address(node);
        self.world.start(node);
    }

    fn reset_sentinels(&mut self) {
        for node in self.sentinel_nodes() {
            if self.world.node(node).is_none() {
                self.world.start(node);
            }
            assert_eq!(self.ask_sentinel(node, "RESET mymaster"), ":1");
            self.run(5000);
        }
    }
}

/// The master dies, and a server of another group starts at its address.
fn reuse_the_address(scene: &mut Scene) {
    let other = scene.add_machine(Role::Server, &server_config(Files::Aof));
    let address = scene.world.address(other);
    let other_replica =
        scene.add_machine(Role::Server, &format!("{}replicaof {address} {PORT}\n", server_config(Files::Aof)));
    let other_sentinel = scene.add_machine(Role::Sentinel, &sentinel_config("other", address, 1));
    scene.expect("the other group forms", 30_000, |scene| scene.field(other_replica, STATE) == "in-sync");
    assert_eq!(scene.ask(other, "SET theirs 1"), "+OK");
    let (master, stranger) = (scene.pair().0, other + scene.world.rng.below(2) as usize);
    scene.world.kill(master);
    scene.world.kill(stranger);
    scene.world.swap_addresses(master, stranger);
    scene.run_at_most(800);
    scene.world.start(stranger);
    let successor = scene.successor(master, 40_000);
    scene.run(15_000);
    assert_eq!(scene.ask(successor, "EXISTS theirs"), ":0");
    assert_eq!(scene.world.node(stranger).map(|node| node.server.keyspace.total_keys()), Some(1));
    for node in [other, other_replica, other_sentinel] {
        scene.world.kill(node);
    }
    scene.world.swap_addresses(master, stranger);
}

/// The master restarts with an empty directory, and hears no sentinel for a while.
fn restart_empty_and_unheard(scene: &mut Scene) {
    let master = scene.pair().0;
    scene.wipe(master);
    scene.sentinel_nodes().for_each(|sentinel| scene.world.cut(sentinel, master));
    scene.world.start(master);
    scene.run(4000);
    if scene.world.rng.below(2) == 0 {
        scene.world.kill(master);
        scene.world.start(master);
    }
    scene.run_at_most(8000);
}

/// A command fails on a replica, which restarts with a corrected configuration. Then the master dies.
fn fail_a_command(scene: &mut Scene) {
    const RENAMED: &str = "\nrename-command SETRANGE \"\"\n";
    let (master, replica) = scene.pair();
    // As in Redis, an AOF that has the command from an earlier task would not load.
    if scene.world.node(replica).is_some_and(|node| node.server.config.appendonly) {
        scene.ask(replica, "BGREWRITEAOF");
        scene.run(500);
    }
    scene.shut_down(replica);
    scene.world.edit_config(replica, |text| format!("{text}{RENAMED}"));
    scene.world.start(replica);
    assert!(scene.settle(30_000), "{}", scene.describe());
    let key = format!("{{b}}{}", scene.world.now_us);
    scene.send(master, &format!("SETRANGE {key} 0 value"));
    scene.run(5);
    let longest_ms = [5, 50, 3000][scene.world.rng.below(3) as usize];
    scene.run_at_most(longest_ms);
    match scene.world.rng.below(3) {
        0 => scene.world.crash(replica),
        1 => scene.world.kill(replica),
        _ => scene.shut_down(replica),
    }
    scene.world.edit_config(replica, |text| text.replace("rename-command", "# rename-command"));
    scene.world.start(replica);
    assert!(scene.settle(30_000), "{}", scene.describe());
    scene.world.kill(master);
    let successor = scene.successor(master, 20_000);
    assert_eq!(scene.ask(successor, &format!("GET {key}")), "value");
}

/// Two sentinels are replaced, one at a time. Then a third sentinel and a replica fail.
fn replace_two_sentinels(scene: &mut Scene) {
    let (master, replica) = scene.pair();
    let (first, address) = (scene.servers, scene.world.address(master));
    for node in [first, first + 1] {
        scene.replace_sentinel(node, address);
        scene.run(6000);
        scene.run_at_most(3000);
    }
    let since_us = scene.world.now_us;
    scene.world.kill(first + 2);
    scene.world.kill(replica);
    scene.run(5000);
    assert!(scene.load.longest_gap_ms(&scene.world, 0, since_us) < 3000, "{}", scene.describe());
    scene.world.start(replica);
    scene.run(3000);
    scene.reset_sentinels();
}

/// The master gets SIGTERM while its replicas are in a full sync.
fn terminate_during_a_full_sync(scene: &mut Scene) {
    let (master, replicas) = (scene.pair().0, scene.nodes(0, false));
    for &replica in &replicas {
        scene.world.kill(replica);
        crate::episodes::remove_data_files(&scene.world, replica);
        scene.world.start(replica);
        scene.world.hold_job(replica, Some("load"));
    }
    let is_syncing = |scene: &mut Scene, node| scene.field(node, "master_sync_in_progress") == "1";
    scene.expect("a full sync", 10_000, |scene| replicas.iter().all(|node| is_syncing(scene, *node)));
    scene.run_at_most(2000);
    scene.world.terminate(master);
    scene.run_at_most(2000);
    for replica in replicas.iter() {
        scene.world.hold_job(*replica, None);
    }
    scene.expect("the master exits", 9000, |scene| scene.world.node(master).is_none());
    scene.successor(master, 1000);
}

fn run(seed: u64, is_cluster: bool, tasks: &[Task]) {
    let files = [Files::Aof, Files::Rdb, Files::None][seed as usize % 3];
    let replicas = 1 + usize::from(seed.is_multiple_of(4));
    let scene = &mut if is_cluster {
        Scene::cluster(seed, files, replicas, 0)
    } else {
        Scene::sentinels(seed, files, replicas)
    };
    for task in tasks {
        scene.run_at_most(1000);
        task(scene);
        assert_eq!(scene.finish(), Ok(()));
    }
}

#[test]
fn a_member_does_not_sync_from_another_shard_at_its_masters_address() {
    each_of_seeds(6, |seed| run(seed, false, &[reuse_the_address]));
}

#[test]
fn an_empty_master_serves_nothing_once_a_replica_has_named_a_set() {
    each_of_seeds(6, |seed| run(seed, false, &[restart_empty_and_unheard]));
}

#[test]
fn a_replica_on_which_a_command_has_failed_rejoins_only_by_a_full_sync() {
    each_of_seeds(12, |seed| run(seed, seed % 2 == 0, &[fail_a_command]));
}

#[test]
fn the_voters_follow_replaced_sentinels() {
    each_of_seeds(4, |seed| run(seed, false, &[replace_two_sentinels]));
}

#[test]
fn a_master_that_shuts_down_waits_for_a_member_and_fails_over() {
    each_of_seeds(12, |seed| run(seed, seed % 2 == 0, &[terminate_during_a_full_sync]));
}

#[test]
fn consecutive_maintenance_operations_lose_no_write() {
    each_of_seeds(6, |seed| {
        let tasks: [Task; 4] =
            [fail_a_command, terminate_during_a_full_sync, restart_empty_and_unheard, replace_two_sentinels];
        run(seed, false, &[seed, seed / 4, seed / 16].map(|number| tasks[number as usize % tasks.len()]));
    });
}

#[test]
fn an_operator_can_move_a_member_to_another_shard() {
    let mut scene = Scene::sentinels(1, Files::Aof, 1);
    let other = scene.add_machine(Role::Server, "repl-diskless-sync-delay 0\n");
    assert_eq!(scene.ask(other, "SET theirs 1"), "+OK");
    scene.sentinel_nodes().for_each(|sentinel| scene.world.kill(sentinel));
    scene.world.kill(0);
    scene.world.swap_addresses(0, other);
    scene.run(60_000);
    assert_eq!(scene.field(1, "master_link_down_reason"), "master-of-another-shard");
    assert_eq!(scene.ask(1, &format!("REPLICAOF 10.0.0.1 {PORT}")), "+OK");
    scene.run(1000);
    assert_eq!(scene.ask(1, "KEYS *"), "*1\ntheirs");
}

#[test]
fn ckquorum_reports_that_most_voters_are_gone() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    for node in [2, 3] {
        scene.replace_sentinel(node, Ipv4Addr::new(10, 0, 0, 1));
    }
    scene.run(6000);
    let reply = scene.ask_sentinel(4, "CKQUORUM mymaster");
    assert!(reply.starts_with("-NOQUORUM 3 usable Sentinels") && reply.contains("in-sync set"), "{reply}");
    assert_eq!(scene.ask(0, "FAILOVER TAKEOVER"), "+OK");
    scene.run(6000);
    assert!(scene.ask_sentinel(4, "CKQUORUM mymaster").starts_with("+OK"), "{}", scene.describe());
}

#[test]
fn a_split_election_of_sentinels_is_repeated_within_seconds() {
    each_of_seeds(12, |seed| {
        let mut scene = Scene::sentinels(seed, Files::None, 1);
        for node in scene.sentinel_nodes() {
            assert_eq!(scene.ask_sentinel(node, "SET mymaster failover-timeout 180000"), "+OK");
        }
        scene.world.kill(0);
        scene.world.start(0);
        // Once each sentinel has heard another's opinion, slow turns let their requests for votes cross.
        scene.sentinel_nodes().for_each(|node| scene.world.slow(node, 150_000));
        scene.run(2000);
        scene.world.heal();
        scene.successor(0, 6000);
        assert_eq!(scene.finish(), Ok(()));
    });
}

#[test]
fn sentinels_replace_a_master_that_shuts_down_without_waiting_for_a_timeout() {
    each_of_seeds(4, |seed| {
        let mut scene = Scene::sentinels(seed, Files::None, 1 + seed as usize % 2);
        for node in scene.sentinel_nodes() {
            assert_eq!(scene.ask_sentinel(node, "SET mymaster down-after-milliseconds 30000"), "+OK");
        }
        scene.load.pause_us = 5000;
        scene.world.terminate(0);
        scene.successor(0, 2500);
        scene.expect("the master exits", 4000, |scene| scene.world.node(0).is_none());
        assert_eq!(scene.finish(), Ok(()));
    });
}

#[test]
fn servers_that_are_stopped_together_under_sentinel_keep_their_roles_and_their_set() {
    each_of_seeds(20, |seed| {
        let mut scene = Scene::sentinels(seed, Files::Rdb, 1);
        scene.load.remove_clients(&mut scene.world);
        scene.run(50);
        scene.world.terminate(0);
        scene.run_at_most(200);
        scene.world.terminate(1);
        scene.expect("both exit", 1000, |scene| (0..2).all(|node| scene.world.node(node).is_none()));
        (0..2).for_each(|node| scene.world.start(node));
        assert_eq!((scene.finish(), scene.nodes(0, true)), (Ok(()), vec![0]));
        assert_eq!(scene.field(0, "sync_replication_replicas_added"), "0");
    });
}

#[test]
fn a_master_under_a_write_pause_drops_a_dead_replica() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    assert_eq!(scene.ask(0, "CLIENT PAUSE 20000 WRITE"), "+OK");
    scene.run(2500);
    scene.world.kill(1);
    scene.expect("the set shrinks", 2000, |scene| scene.field(0, "sync_replication_replicas_dropped") == "1");
}

#[test]
fn a_deployment_without_persistence_restarts_with_the_directive_off() {
    for (mut scene, replica) in [(Scene::cluster(1, Files::None, 1, 0), 3), (Scene::sentinels(1, Files::None, 1), 1)] {
        scene.load.remove_clients(&mut scene.world);
        for node in 0..scene.world.nodes() {
            scene.world.kill(node);
            scene.world.edit_config(node, |text| text.replace("sync-replication yes", "sync-replication no"));
        }
        (0..scene.world.nodes()).for_each(|node| scene.world.start(node));
        scene.expect("the set is retired", 15_000, |scene| {
            [0, replica].map(|node| scene.field(node, STATE)) == ["off"; 2]
                && scene.field(replica, "master_link_status") == "up"
        });
        assert_eq!(scene.ask(0, "SET {b}key 1"), "+OK");
    }
}

#[test]
fn the_set_shows_the_current_addresses() {
    for (mut scene, replica) in [(Scene::cluster(1, Files::Aof, 1, 0), 3), (Scene::sentinels(1, Files::Aof, 1), 1)] {
        let (master, moved) = if scene.shards == 1 { (0, vec![replica]) } else { (0, vec![0, replica]) };
        for node in moved {
            scene.world.kill(node);
            scene.world.change_address(node);
            scene.world.start(node);
            scene.run(5000);
        }
        let mut wanted = [master, replica].map(|node| format!("{}:{PORT}", scene.world.address(node)));
        let set = scene.field(master, "sync_replication_set");
        let mut shown: Vec<&str> = set.split(',').collect();
        shown.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(shown, wanted);
    }
}
