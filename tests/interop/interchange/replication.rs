//! Replicas and masters of different servers: a full sync under writes, a link that breaks, a failover, equal data.

use redis::Connection;

use super::process::Process;
use super::{Kind, OPTIONS, kinds, text};
use crate::wait::wait_until;

/// Adds keys of several types, some with a time to live.
fn fill(conn: &mut Connection, numbers: std::ops::Range<u32>) {
    let mut pipe = redis::pipe();
    for number in numbers {
        let key = format!("k{number}");
        match number % 6 {
            0 => pipe.cmd("SET").arg(&key).arg(number).arg("EX").arg(1000),
            1 => pipe.cmd("RPUSH").arg(&key).arg(number).arg("b").arg("c"),
            2 => pipe.cmd("SADD").arg(&key).arg(number).arg("b").arg(7),
            3 => pipe.cmd("HSET").arg(&key).arg("field").arg(number),
            4 => pipe.cmd("ZADD").arg(&key).arg(number).arg("member"),
            _ => pipe.cmd("XADD").arg(&key).arg("1-1").arg("field").arg(number),
        }
        .ignore();
    }
    pipe.query::<()>(conn).expect("keys are added");
}

fn replicate(master: &Kind, replica: &Kind) {
    let name = format!("{} behind {}", replica.name, master.name);
    let root =
        std::env::temp_dir().join(format!("russet-replication-{}-{}", std::process::id(), name.replace(' ', "_")));
    let start = |kind: &Kind, role: &str| {
        let folder = root.join(role);
        std::fs::create_dir_all(&folder).expect("a folder");
        Process::start(&kind.program, &folder, &[&OPTIONS[..], &["--repl-diskless-sync-delay", "0"]].concat())
    };
    let (first, second) = (start(master, "master"), start(replica, "replica"));
    let (mut from, mut to) = (first.connect().expect("a master"), second.connect().expect("a replica"));
    fill(&mut from, 0..3000);
    if master.name != replica.name {
        // Between servers of one kind the snapshot goes through a file.
        assert_eq!(text(&mut to, &["CONFIG", "SET", "repl-diskless-load", "on-empty-db"]), "OK", "{name}");
    }
    assert_eq!(text(&mut to, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]), "OK", "{name}");
    fill(&mut from, 3000..4000);
    let is_up = |conn: &mut Connection| text(conn, &["INFO", "replication"]).contains("master_link_status:up");
    wait_until(&name, || is_up(&mut to));
    fill(&mut from, 4000..5000);
    // More than a replica keeps of the stream while it has something to execute.
    assert_eq!(text(&mut from, &["SET", "long", &"v".repeat(6 << 20)]), "OK", "{name}");
    assert_eq!(text(&mut from, &["WAIT", "1", "20000"]), "1", "{name}");
    let digest = text(&mut from, &["DEBUG", "DIGEST"]);
    assert_eq!(text(&mut to, &["DEBUG", "DIGEST"]), digest, "{name}: after the full sync");
    let full_syncs = |conn: &mut Connection| {
        let stats = text(conn, &["INFO", "stats"]);
        stats.lines().find(|line| line.starts_with("sync_full:")).map(str::to_owned)
    };
    let before = full_syncs(&mut from);
    text(&mut from, &["CLIENT", "KILL", "TYPE", "replica"]);
    fill(&mut from, 5000..6000);
    wait_until(&name, || text(&mut from, &["WAIT", "1", "100"]) == "1");
    let digest = text(&mut from, &["DEBUG", "DIGEST"]);
    assert_eq!(text(&mut to, &["DEBUG", "DIGEST"]), digest, "{name}: after a link that broke");
    assert_eq!(full_syncs(&mut from), before, "{name}: it goes on where it was");

    assert_eq!(text(&mut from, &["FAILOVER"]), "OK", "{name}");
    wait_until(&name, || text(&mut to, &["INFO", "replication"]).contains("role:master") && is_up(&mut from));
    fill(&mut to, 6000..7000);
    wait_until(&name, || text(&mut to, &["WAIT", "1", "100"]) == "1");
    let digest = text(&mut to, &["DEBUG", "DIGEST"]);
    assert_eq!(text(&mut from, &["DEBUG", "DIGEST"]), digest, "{name}: after the failover");
    assert_eq!(full_syncs(&mut to).as_deref(), Some("sync_full:0"), "{name}: the old master goes on where it was");
    drop((first, second));
    // Leftover files are harmless.
    let _ = std::fs::remove_dir_all(&root);
}

#[test]
fn russet_replicates_to_and_from_all_servers() {
    let Some(kinds) = kinds() else { return };
    let all: Vec<Kind> = kinds.into_iter().filter(|kind| kind.options.is_empty()).collect();
    let ours = all.iter().find(|kind| kind.name == "Russet").expect("our own program");
    for other in &all {
        replicate(ours, other);
        replicate(other, ours);
    }
}
