//! A cluster of six processes, used as applications use it: the cluster clients of three languages keep one client object while
//! a slot moves, a master is killed, a replica takes over, and the killed node comes back.

mod bus_auth;
mod busy;
mod crate_redis;
mod fast_failover;
mod leases;
mod mixed;
mod moves;
mod namespaces;
mod redis_cli;
mod restore;
mod rolling;
mod search;
mod shutdown;
mod stream_consumers;
mod sync_replication;
mod timeseries;

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};

use crate::scripts;
use crate::six::Six;

/// Keys with these tags lie at the first, the second and the third master.
const TAGS: [&str; 3] = ["b", "c", "a"];
/// The slot of the second tag.
const SECOND_SLOT: u16 = 7365;

#[test]
fn clients_keep_working_through_a_slot_migration_and_a_master_restart() {
    let mut six = Six::start();
    let ports = six.ports();
    let mut scripts = [
        Script::start("redis-py", scripts::python("system/cluster/redis_py.py", "RUSSET_TEST_PYTHON"), &ports),
        Script::start("ioredis", scripts::node("system/cluster/ioredis.cjs", "RUSSET_TEST_NODE_DIR"), &ports),
    ];
    let crate_redis = crate_redis::Load::start(&ports);
    scripts.iter_mut().for_each(Script::await_writing);
    crate_redis.await_writing();

    for (from, to) in [(1, 2), (2, 1)] {
        assert!(six.key_count_in(from, SECOND_SLOT) > 0, "clients write to the slot that moves");
        six.move_slot(SECOND_SLOT, from, to);
    }

    six.kill(0);
    six.until("a replica takes over", |six| six.is_master(3));
    scripts.iter_mut().for_each(Script::tell);
    crate_redis.tell_of_failover();
    six.restart(0);
    six.until("the killed node is a replica", |six| six.is_replica_in_step(0));

    scripts.into_iter().for_each(Script::finish);
    crate_redis.finish();
    for (master, replica) in [(3, 0), (1, 4), (2, 5)] {
        assert!(six.key_count(master) > 0);
        six.until("master and replica have equal data", |six| six.digest(master) == six.digest(replica));
    }
}

#[test]
fn quiet_ioredis_clients_with_the_documented_settings_leave_a_frozen_master() {
    let mut six = Six::start_with(&["--cluster-node-timeout", "2000"]);
    let command = scripts::node("system/cluster/quiet.cjs", "RUSSET_TEST_NODE_DIR");
    let mut script = Script::start("ioredis", command, &six.ports());
    script.await_writing();
    six.signal(0, "STOP");
    six.until("a replica takes over", |six| six.is_master(3));
    script.tell();
    script.finish();
}

/// A client in another language. It writes `writing` when each master has taken values, reads a line once the cluster has
/// changed, and ends when each master has taken values after that, with a count of its checks.
struct Script {
    name: &'static str,
    child: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl Script {
    fn start(name: &'static str, mut command: Command, ports: &[u16]) -> Script {
        let mut child = command
            .args(ports.iter().map(u16::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        let output = BufReader::new(child.stdout.take().expect("its output is a pipe"));
        Script { name, child, output }
    }

    fn await_writing(&mut self) {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("its output can be read");
        assert_eq!(line, "writing\n", "{}", self.name);
    }

    fn tell(&mut self) {
        let input = self.child.stdin.as_mut().expect("its input is a pipe");
        input.write_all(b"done\n").unwrap_or_else(|error| panic!("{} reads no more: {error}", self.name));
    }

    fn finish(mut self) {
        let mut text = String::new();
        self.output.read_to_string(&mut text).expect("its output can be read");
        let status = self.child.wait().expect("it ends");
        assert!(status.success() && text.contains("checks passed"), "{} failed:\n{text}", self.name);
        println!("{}: {}", self.name, text.trim_end());
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
