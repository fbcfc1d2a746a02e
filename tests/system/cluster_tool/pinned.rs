//! Pinned databases. Database 1 has slot 10125, which belongs to node 1 of three.

use std::fs;
use std::net::TcpStream;

use rustix::process::Signal;

use super::harness::{Lab, RUSSET, wait_until};
use crate::environment;

const PINNED: &str = "--cluster-databases 2 --cluster-pinned-databases 1";
const KEYS: usize = 300;

fn await_ready(lab: &Lab, node: u16) {
    wait_until(|| TcpStream::connect(("127.0.0.1", lab.port(node))).is_ok());
    wait_until(|| lab.call::<String>(node, "INFO persistence").contains("\nloading:0"));
}

fn fill(lab: &Lab) {
    let mut pipeline = redis::pipe();
    pipeline.cmd("SELECT").arg(1);
    for key in 0..KEYS {
        pipeline.set(key, key);
    }
    pipeline.exec(&mut lab.connect(1)).expect("the keys are written");
}

fn serves_all(lab: &Lab, node: u16) -> bool {
    let mut pipeline = redis::pipe();
    pipeline.cmd("SELECT").arg(1).ignore();
    for key in 0..KEYS {
        pipeline.get(key);
    }
    pipeline.query(&mut lab.connect(node)) == Ok((0..KEYS).collect::<Vec<_>>())
}

fn await_log(lab: &Lab, node: u16, part: &str) {
    wait_until(|| fs::read_to_string(lab.dir.join(format!("{node}/log"))).is_ok_and(|log| log.contains(part)));
}

#[test]
fn a_pinned_database_is_restored_migrated_and_reloaded() {
    let mut pinned = Lab::cluster(3, 0, &format!("{PINNED} --io-threads 2 --appendonly yes"));
    let plain = Lab::cluster(3, 0, "--cluster-databases 2");
    fill(&pinned);
    for (source, target) in [(&pinned, &plain), (&plain, &pinned)] {
        assert_eq!(source.json(&format!("cluster backup @0 {}/backup", target.dir.display()))["keys"], KEYS);
        target.ok("cluster restore @0 backup --flush --yes");
        assert_eq!(target.key_count(), KEYS as u64);
    }
    assert!(serves_all(&pinned, 1));

    pinned.start(3, RUSSET, "--cluster-databases 2");
    await_ready(&pinned, 3);
    pinned.fails("cluster add-node @0 @3 --yes", "cluster-pinned-databases differs");
    pinned.ok("cluster rebalance @0 --weight @1=0 --yes");
    pinned.restart(0..3);
    (0..3).for_each(|node| await_ready(&pinned, node));
    wait_until(|| serves_all(&pinned, 0) || serves_all(&pinned, 2));
}

#[test]
fn the_setting_changes_only_for_an_empty_database() {
    for (files, persist) in [
        ("--appendonly no", "SAVE"),
        ("--appendonly yes", "PING"),
        ("--appendonly yes", "BGREWRITEAOF"),
        ("--appendonly yes --aof-use-rdb-preamble no", "BGREWRITEAOF"),
    ] {
        let mut lab = Lab::new();
        let (pinned, plain) = (format!("{files} {PINNED}"), format!("{files} --cluster-databases 2"));
        let start = |lab: &mut Lab, options: &str| {
            lab.start(1, RUSSET, options);
            await_ready(lab, 1);
        };
        start(&mut lab, &pinned);
        lab.call::<()>(1, "CLUSTER ADDSLOTSRANGE 0 16383");
        for (current, other, recorded) in [(&pinned, &plain, "1"), (&plain, &pinned, "")] {
            wait_until(|| lab.call::<String>(1, "CLUSTER INFO").contains("cluster_state:ok"));
            fill(&lab);
            lab.call::<()>(1, persist);
            wait_until(|| lab.call::<String>(1, "INFO persistence").contains("aof_rewrite_in_progress:0"));
            lab.stop(1, Signal::TERM);
            lab.start(1, RUSSET, other);
            await_log(&lab, 1, &format!("written with cluster-pinned-databases \"{recorded}\""));
            lab.stop(1, Signal::TERM);
            start(&mut lab, current);
            wait_until(|| serves_all(&lab, 1));
            lab.call::<()>(1, "FLUSHALL");
            lab.stop(1, Signal::TERM);
            start(&mut lab, other);
        }
    }
}

#[test]
fn redis_and_valkey_get_no_pinned_keys() {
    for variable in ["RUSSET_TEST_VALKEY", "RUSSET_TEST_REDIS_8_10"] {
        let Some(program) = environment::reference_server(variable) else { continue };
        let mut lab = Lab::cluster(3, 0, PINNED);
        fill(&lab);
        lab.start(3, &program, "");
        lab.start(4, RUSSET, PINNED);
        for node in [3, 4] {
            await_ready(&lab, node);
            lab.call::<()>(node, "CLUSTER MEET 127.0.0.1 @1");
        }
        wait_until(|| (0..5).all(|node| lab.call::<String>(node, "CLUSTER NODES").matches("master").count() == 5));
        let report = lab.tool("cluster check @0 --json").output().expect("a report").stdout;
        let report = String::from_utf8_lossy(&report);
        assert!(report.contains("unset or unsupported"), "{report}");
        let [owner, foreign] = [1, 3].map(|node| lab.call::<String>(node, "CLUSTER MYID"));

        if variable.ends_with("VALKEY") {
            lab.call::<()>(1, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 10125 10125 NODE {foreign}"));
            await_log(&lab, 1, "does not support cluster-pinned-databases");
        } else {
            wait_until(|| lab.call::<String>(3, "CLUSTER INFO").contains("cluster_state:ok"));
            lab.call::<()>(3, "CLUSTER MIGRATION IMPORT 10125 10125");
            await_log(&lab, 3, "The source has cluster-pinned-databases");
        }
        lab.call::<()>(4, &format!("CLUSTER REPLICATE {foreign}"));
        await_log(&lab, 4, "does not support cluster-pinned-databases");
        lab.call::<()>(3, &format!("CLUSTER REPLICATE {owner}"));
        await_log(&lab, 3, "database 1 has keys");
        assert!(serves_all(&lab, 1));
    }
}
