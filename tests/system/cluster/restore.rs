//! The restore procedures of docs/operations/restoring.md, with real processes.

use std::fs;
use std::path::Path;

use super::TAGS;
use crate::server::Server;
use crate::six::{RUSSET, Six};
use crate::wait::{TIMEOUT, wait_for};

/// Replaces the data files in a stopped server's directory by an RDB file.
fn install(backup: &[u8], dir: &Path) {
    fs::rename(dir.join("appendonlydir"), dir.join("appendonlydir.old")).expect("an AOF");
    fs::write(dir.join("dump.rdb"), backup).expect("a writable directory");
}

#[test]
fn one_server_is_restored_from_an_rdb_file() {
    let dir = std::env::temp_dir().join(format!("russet-restore-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a directory");
    let run = |lines: &[&str]| -> Vec<String> {
        let server = Server::start(
            RUSSET,
            &["--appendonly", "yes", "--appendfsync", "always", "--dir", dir.to_str().expect("a path")],
        );
        let client = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
        let mut connection = client.get_connection().expect("a connection");
        let mut ask = |line: &str| {
            wait_for(TIMEOUT, || {
                match redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).query(&mut connection) {
                    Err(error) if error.code() == Some("LOADING") => Err(error),
                    reply => Ok(reply.expect("a reply")),
                }
            })
        };
        lines.iter().map(|line| ask(line)).collect()
    };
    run(&["SET key saved", "SAVE", "SET key damaged"]);
    assert_eq!(run(&["GET key"]), ["damaged"]);
    install(&fs::read(dir.join("dump.rdb")).expect("the backup"), &dir);
    assert_eq!(run(&["GET key", "SET later kept"]), ["saved", "OK"]);
    assert_eq!(run(&["GET key", "GET later"]), ["saved", "kept"]);
    fs::remove_dir_all(&dir).expect("the directory");
}

#[test]
fn a_cluster_is_restored_from_one_rdb_file_per_master() {
    let mut six = Six::start();
    let mut backups = Vec::new();
    for (master, key) in TAGS.into_iter().enumerate() {
        six.ask::<()>(master, &format!("SET {key} saved"));
        six.until("the backup is saved", |six| six.try_ask::<()>(master, "SAVE").is_ok());
        backups.push(fs::read(six.dir(master).join("dump.rdb")).expect("the backup"));
        six.ask::<()>(master, &format!("SET {key} damaged"));
        assert_eq!(six.ask::<u32>(master, "WAIT 1 0"), 1);
    }
    for node in (0..6).rev() {
        six.until("the first AOF is written", |six| six.is_aof_idle(node));
        six.terminate(node);
    }
    backups.iter().enumerate().for_each(|(master, backup)| install(backup, six.dir(master)));
    (0..6).for_each(|node| six.restart(node));
    for (master, key) in TAGS.into_iter().enumerate() {
        six.until("the shard serves", |six| {
            six.is_replica_in_step(master + 3) && six.cluster_info(master).contains("cluster_state:ok")
        });
        assert_eq!(six.get(master, key), "saved");
        assert_eq!(six.digest(master), six.digest(master + 3));
    }
}

#[test]
fn a_restored_master_keeps_its_writes_when_the_master_that_it_replaced_returns() {
    let mut six = Six::start_with(&["--appendonly", "no", "--save", "3600 1"]);
    let [restored, returning] = [0, 3];
    let key = TAGS[restored];
    let save = |six: &mut Six, node| six.until("the snapshot is saved", |six| six.try_ask::<()>(node, "SAVE").is_ok());
    save(&mut six, restored);
    let paths = ["nodes.conf", ".nodes.conf.run", "dump.rdb"].map(|name| six.dir(restored).join(name));
    let copies = paths.clone().map(|path| fs::read(path).expect("a file"));

    six.take_over(returning, restored);
    six.ask::<()>(returning, &format!("SET {key} outdated"));
    save(&mut six, returning);
    six.kill(returning);
    six.until("the first master is promoted again", |six| six.is_master(restored));
    let id: String = six.ask(restored, "CLUSTER MYID");
    for voter in [1, 2] {
        six.until("the voter knows of the promotion", |six| {
            let nodes: String = six.ask(voter, "CLUSTER NODES");
            nodes.lines().any(|line| line.starts_with(&id) && line.ends_with(" 0-5460"))
        });
    }

    six.terminate(restored);
    for (path, copy) in paths.iter().zip(copies) {
        fs::write(path, copy).expect("a writable directory");
    }
    six.restart(restored);
    six.until("the restored master serves", |six| six.try_ask::<()>(restored, &format!("SET {key} new")).is_ok());
    six.restart(returning);
    six.until("the returning node replicates the restored master", |six| six.is_replica_in_step(returning));
    assert_eq!(six.get(restored, key), "new");
    assert_eq!(six.digest(restored), six.digest(returning));
}
