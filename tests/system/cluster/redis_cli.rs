//! `redis-cli --cluster` grows, fixes and shrinks a cluster while three client libraries increment keys and tolerate no
//! error. `RUSSET_RESHARDED_SLOTS` sets how many slots move in each direction.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::Commands;
use redis::cluster::ClusterClient;

use super::{SECOND_SLOT, Script};
use crate::environment;
use crate::scripts;
use crate::server::Server;
use crate::six::{RUSSET, Six};

const KEYS: usize = 200;

#[test]
fn redis_cli_grows_fixes_and_shrinks_a_cluster_without_client_errors() {
    let newest = environment::reference_server("RUSSET_TEST_REDIS_8_10")
        .map(|server| PathBuf::from(server).with_file_name("redis-cli"));
    for program in [PathBuf::from("redis-cli")].into_iter().chain(newest) {
        let mut six = Six::start();
        let ports = six.ports();
        let mut scripts = [
            Script::start("redis-py", scripts::python("system/cluster/counting.py", "RUSSET_TEST_PYTHON"), &ports),
            Script::start("ioredis", scripts::node("system/cluster/counting.cjs", "RUSSET_TEST_NODE_DIR"), &ports),
        ];
        let is_over = Arc::new(AtomicBool::new(false));
        let told = is_over.clone();
        let counter = std::thread::spawn(move || count(ports[0], &told));
        scripts.iter_mut().for_each(Script::await_writing);

        grow_and_shrink(&program, &mut six);
        fix(&program, &mut six);
        import(&program, &mut six);

        is_over.store(true, Ordering::Release);
        scripts.iter_mut().for_each(Script::tell);
        scripts.into_iter().for_each(Script::finish);
        println!("the redis crate: {} checks passed", counter.join().expect("no check failed"));
        for master in 0..3 {
            six.until("master and replica have equal data", |six| six.digest(master) == six.digest(master + 3));
        }
    }
}

fn grow_and_shrink(program: &Path, six: &mut Six) {
    let slots = environment::count("RUSSET_RESHARDED_SLOTS", 150);
    let new = six.add(RUSSET);
    let (id, first): (String, _) = (six.ask(new, "CLUSTER MYID"), address(six, 0));
    manage(program, six, &format!("add-node {} {first}", address(six, new)));
    six.until_members(&[0, 1, 2, 3, 4, 5, new]);
    six.until("the new node serves", |six| six.cluster_info(new).contains("cluster_state:ok"));
    manage(program, six, &format!("reshard {first} --cluster-from all --cluster-to {id} --cluster-slots {slots}"));
    assert!(six.key_count(new) > 0);
    manage(program, six, &format!("rebalance {first} --cluster-weight {id}=0 --cluster-threshold 0.1"));
    // A node that was deleted knows no slot, so an operator waits until no client takes it for a master.
    let redirected = |six: &mut Six| six.ask::<String>(new, "INFO errorstats");
    six.until("clients have left the empty node", |six| {
        let before = redirected(six);
        await_rounds(six);
        redirected(six) == before
    });
    manage(program, six, &format!("del-node {first} {id}"));
    six.until_members(&[0, 1, 2, 3, 4, 5]);
}

/// Waits until each client has used each of its keys once more.
fn await_rounds(six: &mut Six) {
    let mut conn = connect(six.ports()[0]);
    let mut rounds = || ["py:0", "io:0", "rs:0"].map(|key| conn.get::<_, usize>(key).expect("a count"));
    let before = rounds();
    six.until("clients go on", |_| rounds().iter().zip(before).all(|(now, before)| *now >= before + 2));
}

/// Leaves a slot with one key at each of two masters, as a tool does that is killed.
fn fix(program: &Path, six: &mut Six) {
    let from = (0..3).find(|master| six.try_ask::<()>(*master, "MSET {c}1 1 {c}2 2").is_ok()).expect("an owner");
    let to = (from + 1) % 3;
    six.open_slot(SECOND_SLOT, from, to);
    six.ask::<()>(from, &format!("MIGRATE 127.0.0.1 {} {{c}}1 0 20000", six.ports()[to]));
    manage(program, six, &format!("fix {}", address(six, 0)));
    assert_eq!(connect(six.ports()[0]).mget(["{c}1", "{c}2"].as_slice()), Ok((1, 2)));
}

fn import(program: &Path, six: &mut Six) {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let single = Server::start(&redis, &[]);
    let pairs: String = (0..KEYS).map(|key| format!(" imported:{key} {key}")).collect();
    let mut conn = single.connect();
    writeln!(conn, "MSET{pairs}").and_then(|()| conn.read_exact(&mut [0; 5])).expect("it takes keys");
    manage(program, six, &format!("import {} --cluster-from 127.0.0.1:{}", address(six, 0), single.port()));
    let mut conn = connect(six.ports()[0]);
    assert!((0..KEYS).all(|key| conn.get(format!("imported:{key}")) == Ok(key)));
}

/// Runs a subcommand, and waits until all nodes agree on its result.
fn manage(program: &Path, six: &mut Six, words: &str) {
    let run = |words: &str| {
        Command::new("timeout")
            .arg("300")
            .arg(program)
            .args(["--cluster-yes", "--cluster"])
            .args(words.split(' '))
            .output()
            .expect("redis-cli runs")
    };
    let check = format!("check {}", address(six, 0));
    if !words.starts_with("fix") {
        six.until("all nodes agree", |_| run(&check).status.success());
    }
    let output = run(words);
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{words}: {errors} {:?}", text.lines().rev().take(5).collect::<Vec<_>>());
    six.until("all nodes agree", |_| run(&check).status.success());
}

fn address(six: &Six, index: usize) -> String {
    format!("127.0.0.1:{}", six.ports()[index])
}

fn connect(port: u16) -> redis::cluster::ClusterConnection {
    ClusterClient::new([("127.0.0.1", port)]).and_then(|client| client.get_connection()).expect("a connection")
}

/// The load of the `redis` crate. Returns the number of replies that were checked.
fn count(port: u16, is_over: &AtomicBool) -> usize {
    let mut conn = connect(port);
    let (mut count, mut is_last) = (0, false);
    while !is_last {
        (count, is_last) = (count + 1, is_over.load(Ordering::Acquire));
        for key in 0..KEYS {
            assert_eq!(conn.incr(format!("rs:{key}"), 1), Ok(count));
            assert_eq!(conn.sadd(format!("rs:set:{key}"), count), Ok(1));
            assert_eq!(conn.scard(format!("rs:set:{key}")), Ok(count));
        }
    }
    count * KEYS * 3
}
