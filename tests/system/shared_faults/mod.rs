//! Faults that hit several nodes of a cluster, or a node during a change of roles. Most scenes also run on Redis.
//!
//! A sleep in these tests is the duration of a fault, or of a period in which nothing may happen.

mod disks;
mod failback;
mod frozen_proxy;
mod imports;
mod old_volumes;
mod roles;
mod second_site;

use std::process::{Command, Stdio};
use std::thread;

use crate::environment::reference_server;
use crate::six::{RUSSET, Six};

/// A key of each shard.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// Runs a scene on Russet and on Redis at the same time.
fn beside_redis(scene: impl Fn(&str) + Sync) {
    thread::scope(|scope| {
        if let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") {
            let scene = &scene;
            thread::Builder::new()
                .name("Redis".to_owned())
                .spawn_scoped(scope, move || scene(&redis))
                .expect("a thread");
        }
        scene(RUSSET);
    });
}

/// A cluster in which every node knows every role, and each of `KEYS` has the value 1.
fn start(program: &str, options: &'static [&'static str]) -> Six {
    let mut six = Six::start_of([program; 6], options);
    for (master, key) in KEYS.into_iter().enumerate() {
        six.until_all_know(master + 3, master);
        six.ask::<()>(master, &format!("SET {key} 1"));
        six.until("the replica has the key", |six| six.key_count(master + 3) == 1 && six.is_aof_idle(master + 3));
    }
    six
}

fn serves(six: &mut Six, node: usize) -> bool {
    six.try_ask::<()>(node, &format!("INCRBY {} 0", KEYS[node % 3])).is_ok()
}

fn log(six: &Six, node: usize) -> String {
    String::from_utf8_lossy(&std::fs::read(six.dir(node).join("log")).expect("a log")).into_owned()
}

/// Breaks a replica's replication link, but not its bus links.
fn disconnect_replica(six: &mut Six, node: usize) {
    six.ask::<()>(node, "CONFIG SET masteruser nobody masterauth wrong");
    six.ask::<()>(node, "CLIENT KILL TYPE master");
}

fn reconnect_replica(six: &mut Six, node: usize) {
    six.ask::<()>(node, "CONFIG SET masteruser default");
    six.until("the replica is in sync", |six| six.is_replica_in_step(node));
}

/// Runs `russet cluster SUBCOMMAND` on a node, and returns all its output.
fn cluster_tool(six: &Six, subcommand: &str, node: usize, options: &str) -> String {
    let address = format!("127.0.0.1:{}", six.ports()[node]);
    let mut command = Command::new(RUSSET);
    command.args(["cluster", subcommand, &address]).args(options.split_whitespace()).stdin(Stdio::null());
    let output = command.output().expect("the tool runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}
