//! Shutdown: what the files hold afterwards, and which clients get replies until then.

use std::path::Path;

use russet_core::base::disk::{Disk, MemoryDisk, read_all};
use russet_core::resp::split_args;

use crate::info;
use crate::runner::{TestNode, encode, run};

const DUMP: &str = "dump.rdb";
const INCREMENTAL: &str = "appendonlydir/appendonly.aof.1.incr.aof";
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const SAVES: (&str, &str) = ("save", "3600 1");
const AOF: (&str, &str) = ("appendonly", "yes");

fn request(text: &str) -> Vec<u8> {
    encode(&split_args(text.as_bytes()).expect("a request that can be split"))
}

/// A disk with an RDB file of so many keys.
fn dump(keys: usize) -> MemoryDisk {
    let mut node = TestNode::new(&[("save", ""), ("enable-debug-command", "yes")]);
    run(&mut node, &format!("> DEBUG POPULATE {keys}\nOK\n> SAVE\nOK"));
    node.host.disk.clone()
}

/// A disk with an append-only file of these requests.
fn commands(requests: &[String]) -> MemoryDisk {
    let disk = MemoryDisk::default();
    disk.put(Path::new(INCREMENTAL), &requests.iter().flat_map(|text| request(text)).collect::<Vec<_>>());
    disk.put(Path::new(MANIFEST), b"file appendonly.aof.1.incr.aof seq 1 type i\n");
    disk
}

fn sets(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("SET key:{n} {n}")).collect()
}

/// Every file and what it holds.
fn files(disk: &MemoryDisk) -> Vec<(&'static str, Option<Vec<u8>>)> {
    [DUMP, INCREMENTAL, MANIFEST].map(|name| (name, read_all(disk, Path::new(name)).ok())).into()
}

#[test]
fn a_shutdown_during_loading_leaves_the_files_unchanged() {
    for (disk, kind) in [(dump(20_000), ("appendonly", "no")), (commands(&sets(5000)), AOF)] {
        let before = files(&disk);
        for end in ["SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOSAVE", "SHUTDOWN NOW FORCE"] {
            let mut node = TestNode::start_loading(disk.clone(), &[SAVES, kind]);
            node.send("a", &request(end));
            assert!(node.node.server.shutdown.requested.is_some(), "{end}");
            node.turn();
            assert!(files(&disk) == before, "{end} with {kind:?} changed a file");
        }
        for is_interrupt in [false, true] {
            let lines = [SAVES, kind, ("shutdown-on-sigterm", "save force"), ("shutdown-on-sigint", "save force")];
            let mut node = TestNode::start_loading(disk.clone(), &lines);
            node.node.shut_down_by_signal(is_interrupt);
            node.turn();
            assert_eq!(node.exit_code, Some(0));
            assert!(files(&disk) == before, "a signal with {kind:?} changed a file");
        }
    }
}

#[test]
fn info_reports_the_expected_memory_of_a_file_during_loading() {
    let mut node = TestNode::start_loading(dump(20_000), &[SAVES]);
    let info = node.ask("INFO persistence");
    assert!(info::number(&info, "loading_rdb_used_mem") > 1 << 20, "{info}");
}

#[test]
fn a_partially_loaded_dataset_is_never_saved() {
    for save in ["SAVE", "BGSAVE", "BGREWRITEAOF", "DEBUG RELOAD", "SHUTDOWN SAVE", "FLUSHALL"] {
        let disk = commands(&[vec![save.to_owned()], sets(100)].concat());
        let lines = [AOF, SAVES, ("enable-debug-command", "yes")];
        let mut node = TestNode::start_on(disk.clone(), &lines);
        assert_eq!(node.ask("DBSIZE"), "(int) 100", "{save}");
        node.advance_ms(100);
        if read_all(&disk, Path::new(DUMP)).is_ok() {
            let mut again = TestNode::start_on(disk.clone(), &[("save", "")]);
            assert_eq!(again.ask("DBSIZE"), "(int) 100", "{save}");
        }
        let mut again = TestNode::start_on(disk, &lines);
        assert_eq!(again.ask("DBSIZE"), "(int) 100", "{save}");
    }
}

#[test]
fn no_command_runs_after_the_final_save() {
    for (lines, by_signal) in [([SAVES, AOF], false), ([SAVES, ("appendonly", "no")], false), ([SAVES, AOF], true)] {
        let mut node = TestNode::new(&lines);
        run(&mut node, "> SET k 0\nOK\nb> PING\nPONG\nc> BLPOP l 0.3\n(none)\nd> BLPOP k2 0\n(none)");
        let pipeline: Vec<u8> =
            ["SET k 1", "SHUTDOWN", "SET k 2", "PING"].iter().flat_map(|text| request(text)).collect();
        let (first, second) = (node.client("a"), node.client("b"));
        node.node.begin_turn(node.now());
        if by_signal {
            node.node.receive(first, &request("SET k 1"));
            node.node.shut_down_by_signal(false);
            node.advance_ms(100);
        } else {
            node.node.receive(first, &pipeline);
        }
        node.node.receive(second, &request("SET k 3"));
        node.node.receive(second, &request("RPUSH k2 3"));
        node.settle();
        assert!(node.node.server.shutdown.requested.is_some());
        assert_eq!((node.read("a").as_deref(), node.read("a")), (Some("OK"), None));
        // New and waiting clients get no reply either.
        node.send("b", &request("GET k"));
        node.send("e", &request("GET k"));
        node.advance_ms(1000);
        for client in ["b", "c", "d", "e"] {
            assert_eq!(node.read(client), None, "{client}");
        }
        let mut again = TestNode::start_on(node.host.disk.clone(), &lines);
        run(&mut again, "> GET k\n1\n> EXISTS k2\n(int) 0");
    }
}

#[test]
fn a_script_does_not_resume_after_a_shutdown() {
    let mut node = TestNode::new(&[("busy-reply-threshold", "10")]);
    node.host.tick_us.set(1000);
    node.send("a", &request("EVAL 'for i=1,1000000 do end return 1' 0"));
    assert!(node.node.is_script_parked());
    node.send("b", &request("SHUTDOWN NOSAVE"));
    node.advance_ms(1000);
    assert_eq!(node.read("a"), None);
}

#[test]
fn startup_removes_the_temporary_files_of_interrupted_full_syncs() {
    let disk = MemoryDisk::default();
    for name in ["/proc/self/stat", "/proc/17/stat", "temp-17.master.rdb", "temp-18.master.rdb", "temp-x.master.rdb"] {
        disk.put(Path::new(name), b"");
    }
    TestNode::start_on(disk.clone(), &[]);
    let names = disk.list(Path::new(".")).expect("names");
    let left: Vec<_> = names.iter().filter(|name| name.to_string_lossy().starts_with("temp-")).collect();
    assert_eq!(left, [Path::new("temp-17.master.rdb"), Path::new("temp-x.master.rdb")]);
}

#[test]
fn a_read_only_script_does_not_prevent_a_shutdown() {
    let mut node = TestNode::new(&[
        ("busy-reply-threshold", "10"),
        ("repl-diskless-sync-delay", "0"),
        ("repl-timeout", "1000"),
        ("shutdown-timeout", "2"),
    ]);
    node.send("r", &request("REPLCONF capa eof listening-port 7000"));
    node.send("r", &request("PSYNC ? -1"));
    node.settle();
    node.send("r", &request("REPLCONF ACK 0"));
    assert_eq!(node.ask("SET k 1"), "OK");
    node.send("a", &request("SHUTDOWN NOSAVE"));
    assert!(node.node.server.shutdown.wait.is_some(), "the replica has not acknowledged the write");
    node.host.tick_us.set(1000);
    node.send("b", &request("EVAL_RO 'while true do end' 0"));
    assert!(node.node.is_script_parked());
    node.advance_ms(1000);
    assert!(node.node.server.shutdown.requested.is_none());
    node.advance_ms(2000);
    assert!(node.node.server.shutdown.requested.is_some());
}

#[test]
fn a_partially_loaded_dataset_is_never_served() {
    let broken = commands(&sets(5000));
    let mut bytes = read_all(&broken, Path::new(INCREMENTAL)).expect("the file");
    bytes.extend_from_slice(b"garbage");
    broken.put(Path::new(INCREMENTAL), &bytes);
    let torn = dump(20_000);
    let bytes = read_all(&torn, Path::new(DUMP)).expect("the file");
    torn.put(Path::new(DUMP), &bytes[..bytes.len() - 100]);
    for (disk, kind) in [(broken, AOF), (torn, ("appendonly", "no"))] {
        let before = files(&disk);
        let mut node = TestNode::start_loading(disk.clone(), &[SAVES, kind]);
        run(&mut node, "> GET key:1\n(error) LOADING Redis is loading the dataset in memory");
        while node.node.server.persistence.loading.is_some() {
            node.host.run_jobs();
            node.node.work_on_files();
        }
        // The turn that executes the shutdown has requests from both existing and new clients.
        for client in ["a", "b"] {
            let index = node.client(client);
            node.node.begin_turn(node.now());
            node.node.receive(index, &[request("GET key:1"), request("SAVE"), request("BGREWRITEAOF")].concat());
        }
        node.node.shut_down_by_signal(false);
        node.advance_ms(200);
        assert_eq!(node.exit_code, Some(1));
        assert_eq!((node.read("a"), node.read("b")), (None, None));
        assert!(files(&disk) == before, "{kind:?}");
    }
}

#[test]
fn shutdown_safe_is_refused_on_a_master_with_slots() {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[("cluster-enabled", "yes")]);
    node.ask("CLUSTER ADDSLOTS 1");
    assert!(node.ask("SHUTDOWN SAFE NOSAVE").contains("Errors trying to SHUTDOWN"));
    assert!(node.node.server.shutdown.requested.is_none());
    node.ask("CLUSTER DELSLOTS 1");
    node.send("a", &request("SHUTDOWN SAFE NOSAVE"));
    assert!(node.node.server.shutdown.requested.is_some());
}
