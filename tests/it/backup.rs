//! BACKUP: its files, their content, and the events that abort it.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::resp::split_args;

use crate::runner::{TestNode, check, encode, run};

const YES: (&str, &str) = ("appendonly", "yes");
const DEBUG: (&str, &str) = ("enable-debug-command", "yes");

fn start(lines: &[(&str, &str)]) -> TestNode {
    TestNode::start_on(MemoryDisk::default(), lines)
}

/// Names below a directory.
fn names_in(node: &TestNode, dir: &str) -> Vec<String> {
    let names = node.host.disk.names();
    names.iter().filter_map(|name| name.strip_prefix(dir)?.strip_prefix('/')).map(str::to_owned).collect()
}

fn state(node: &mut TestNode) -> String {
    let status = node.ask("BACKUP STATUS");
    status.split(' ').nth(1).expect("a state").to_owned()
}

/// A server that starts with the files of the backup.
fn restored(disk: &MemoryDisk) -> TestNode {
    let other = MemoryDisk::default();
    for name in disk.names().iter().filter(|name| name.starts_with("backupdir/")) {
        let content = read_all(disk, Path::new(name)).expect("a file");
        other.put(Path::new(&name.replace("backupdir", "appendonlydir")), &content);
    }
    let node = TestNode::start_on(other, &[YES, DEBUG]);
    assert_eq!(node.exit_code, None, "the server does not start");
    node
}

#[test]
fn subcommands_that_need_a_backup_are_refused_without_one() {
    check(
        "
        > BACKUP
        (error) ERR wrong number of arguments for 'backup' command
        > BACKUP START x
        (error) ERR wrong number of arguments for 'backup|start' command
        > BACKUP NOSUCH
        (error) ERR unknown subcommand 'NOSUCH'. Try BACKUP HELP.
        > BACKUP STATUS
        [state idle error \"\" start_time (int) 0 end_time (int) 0]
        > BACKUP LIST
        []
        > BACKUP SEAL
        (error) ERR No backup ready to seal (must be in the incrementing state)
        > BACKUP ABORT
        (error) ERR No backup in progress
        > BACKUP CLEANUP
        OK
        > HELLO 3
        ...
        > BACKUP STATUS
        {state: idle, error: \"\", start_time: (int) 0, end_time: (int) 0}
        > CONFIG GET backup*
        ...
        ",
    );
}

#[test]
fn a_backup_contains_the_data_at_the_time_of_its_seal() {
    for lines in [&[DEBUG][..], &[DEBUG, YES], &[DEBUG, YES, ("appendfsync", "always"), ("aof-use-rdb-preamble", "no")]]
    {
        let is_on = lines.len() > 1;
        let mut node = start(lines);
        run(
            &mut node,
            "
            > RPUSH l a b c
            (int) 3
            > BACKUP START
            OK
            > BACKUP STATUS
            [state incrementing error \"\" start_time (int) 1700000000 end_time (int) 0]
            > BACKUP START
            (error) ERR A backup is already in progress, ABORT it first
            > BACKUP CLEANUP
            (error) ERR Backup is in progress
            > LPOP l
            a
            > SELECT 4
            OK
            > SET other db
            OK
            > BGREWRITEAOF
            Background append only file rewriting scheduled
            ",
        );
        assert_eq!(node.ask("BACKUP LIST").matches(".base.").count(), 1);
        assert!(node.ask("INFO persistence").contains("backup_in_progress:1"));
        let before = node.ask("DEBUG DIGEST");
        run(
            &mut node,
            "
            > BACKUP SEAL
            OK
            > SET later 1
            OK
            > BACKUP STATUS
            [state sealed error \"\" start_time (int) 1700000000 end_time (int) 1700000000]
            > BACKUP START
            (error) ERR A sealed backup exists, CLEANUP it first
            ",
        );
        let (names, kind) = (names_in(&node, "backupdir"), if lines.len() > 3 { "aof" } else { "rdb" });
        let number = if is_on { 2 } else { 1 };
        let [base, incremental] =
            [format!("base.{kind}"), "incr.aof".to_owned()].map(|end| format!("appendonly.aof.{number}.{end}"));
        assert_eq!(names, [base.clone(), incremental.clone(), "appendonly.aof.manifest".to_owned()]);
        let manifest = read_all(&node.host.disk, Path::new("backupdir/appendonly.aof.manifest")).expect("the manifest");
        let text = String::from_utf8(manifest).expect("text");
        let begins = format!("file {base} seq {number} type b\nfile {incremental} seq {number} type i startoffset ");
        assert!(text.starts_with(&begins) && text.contains(" endoffset "), "{text}");
        assert_eq!(
            node.ask("BACKUP LIST"),
            format!("[backupdir/{base} backupdir/{incremental} backupdir/appendonly.aof.manifest]")
        );
        assert_eq!(restored(&node.host.disk.after_crash()).ask("DEBUG DIGEST"), before);
        let info = node.ask("INFO persistence");
        assert!(info.contains("backup_in_progress:0") && info.contains(&format!("aof_enabled:{}", u8::from(is_on))));
        assert!(info.contains("aof_rewrites:2"), "the postponed rewrite has run");
        if !is_on {
            let files_of_rewrite = ["appendonly.aof.1.base.rdb", "appendonly.aof.manifest"];
            assert_eq!(names_in(&node, "appendonlydir"), files_of_rewrite);
        }
        let end = node.ask("DEBUG DIGEST");
        if is_on {
            node.advance_ms(1100);
            let mut again = TestNode::start_on(node.host.disk.after_crash(), lines);
            assert_eq!(again.ask("DEBUG DIGEST"), end);
        }
        assert_eq!(node.ask("BACKUP CLEANUP"), "OK");
        assert!(names_in(&node, "backupdir").is_empty());
        assert_eq!(state(&mut node), "idle");
    }
}

#[test]
fn a_crash_at_any_moment_of_a_backup_loses_nothing() {
    let lines = [YES, ("appendfsync", "always"), DEBUG];
    let mut node = start(&lines);
    node.ask("SET n 0");
    node.host.disk.record();
    node.ask("BACKUP START");
    for _ in 0..3 {
        node.ask("INCR n");
    }
    assert_eq!(node.ask("BACKUP SEAL"), "OK");
    node.ask("INCR n");
    let mut last = 0;
    for (index, record) in node.host.disk.take_records().into_iter().enumerate() {
        let mut again = TestNode::start_on(record.clone(), &lines);
        assert_eq!(again.exit_code, None);
        let n: i64 = again.ask("GET n").parse().expect("a number");
        // Every second record is a crash of the machine.
        if index % 2 == 0 {
            assert!(n >= last, "step {index}: {n} after {last}");
            last = n;
        }
        if names_in(&again, "backupdir").iter().any(|name| name == "appendonly.aof.manifest") {
            assert_eq!(restored(&record).ask("GET n"), "3", "step {index}");
        }
    }
}

#[test]
fn a_backup_waits_for_a_running_save() {
    let mut node = start(&[]);
    node.ask("SET a 1");
    node.host.holds_jobs.set(true);
    assert_eq!(node.ask("BGSAVE"), "Background saving started");
    assert_eq!(node.ask("BACKUP START"), "OK");
    assert_eq!(node.ask("BACKUP STATUS"), "[state pending error \"\" start_time (int) 0 end_time (int) 0]");
    node.host.holds_jobs.set(false);
    node.advance_ms(20);
    assert_eq!(state(&mut node), "incrementing");
}

#[test]
fn a_sealed_backup_leaves_no_temporary_aof() {
    let mut node = start(&[]);
    for request in ["SET a 1", "BACKUP START", "SET b 2", "BACKUP SEAL"] {
        assert_eq!(node.ask(request), "OK");
    }
    node.advance_ms(1000);
    assert!(names_in(&node, "appendonlydir").is_empty());
}

#[test]
fn a_backup_reuses_a_running_rewrite() {
    let mut node = start(&[YES]);
    node.ask("SET before 1");
    node.host.holds_jobs.set(true);
    node.ask("BGREWRITEAOF");
    node.ask("SET during 2");
    assert_eq!(node.ask("BACKUP START"), "OK");
    assert_eq!(state(&mut node), "snapshotting");
    node.host.holds_jobs.set(false);
    node.advance_ms(1000);
    node.ask("SET after 3");
    assert_eq!(node.ask("BACKUP SEAL"), "OK");
    assert_eq!(node.node.server.persistence.aof.rewrites, 1);
    assert_eq!(restored(&node.host.disk.after_crash()).ask("MGET before during after"), "[1 2 3]");
}

#[test]
fn a_postponed_rewrite_runs_after_a_backup_without_an_aof() {
    for end in ["BACKUP SEAL", "BACKUP ABORT"] {
        let mut node = start(&[]);
        node.ask("SET a 1");
        node.ask("BACKUP START");
        node.advance_ms(1000);
        assert!(node.ask("BGREWRITEAOF").contains("scheduled"));
        node.ask("SET b 2");
        assert_eq!(node.ask(end), "OK");
        node.advance_ms(1000);
        assert_eq!(node.node.server.persistence.aof.rewrites, 2, "{end}");
        assert_eq!(TestNode::start_on(node.host.disk.after_crash(), &[YES]).ask("MGET a b"), "[1 2]", "{end}");
        if end == "BACKUP SEAL" {
            assert_eq!(restored(&node.host.disk.after_crash()).ask("MGET a b"), "[1 2]");
        }
    }
}

#[test]
fn a_backup_begins_without_waiting_for_the_fsync_of_a_large_unsynced_aof() {
    let mut node = start(&[YES, ("appendfsync", "no"), ("auto-aof-rewrite-percentage", "0")]);
    let request = encode(&[b"SET".to_vec(), b"k".to_vec(), vec![b'v'; 1 << 20]]);
    // The fsync for the first backup, which is aborted, must not count for the second.
    for is_aborted in [true, false] {
        node.host.held_job.set(Some("aof"));
        for _ in 0..65 {
            node.send("writer", &request);
        }
        assert_eq!(node.ask("BACKUP START"), "OK");
        node.advance_ms(1000);
        assert_eq!(state(&mut node), "snapshotting");
        assert!(node.ask("INFO persistence").contains("aof_rewrite_scheduled:0"));
        if is_aborted {
            node.send("operator", b"BACKUP ABORT\r\n");
        }
        node.host.held_job.set(None);
        node.advance_ms(1000);
    }
    assert_eq!(state(&mut node), "incrementing");
    assert_eq!(node.ask("BACKUP SEAL"), "OK");
    node.advance_ms(1000);
    assert_eq!(node.node.server.persistence.aof.rewrites, 2);
    assert_eq!(restored(&node.host.disk.after_crash()).ask("STRLEN k"), "(int) 1048576");
}

#[test]
fn an_aborted_backup_leaves_no_files() {
    for (end, why) in [
        ("BACKUP ABORT", "aborted by user"),
        ("CONFIG SET appendonly no", "appendonly is stopped"),
        ("DEBUG LOADAOF", "debug loadaof executed"),
    ] {
        for lines in [&[DEBUG][..], &[DEBUG, YES]] {
            let mut node = start(lines);
            run(&mut node, "> SET a 1\nOK\n> BACKUP START\nOK\n> SET b 2\nOK");
            if end.starts_with("CONFIG") {
                // Enabling and then disabling the AOF also stops the one that was started for the backup.
                assert_eq!(node.ask("CONFIG SET appendonly yes"), "OK");
            }
            assert_eq!(node.ask(end), "OK");
            let status = format!("[state failed error \"{why}\" start_time (int) 1700000000 end_time (int) 0]");
            assert_eq!(node.ask("BACKUP STATUS"), status, "{end}");
            assert!(names_in(&node, "backupdir").is_empty() && node.ask("BACKUP LIST") == "[]");
            let is_on = lines.len() > 1 && !end.starts_with("CONFIG");
            assert!(node.ask("INFO persistence").contains(&format!("aof_enabled:{}", u8::from(is_on))), "{end}");
            assert_eq!(names_in(&node, "appendonlydir").is_empty(), lines.len() == 1, "{end}");
            assert_eq!((node.ask("GET b"), node.ask("BACKUP START")), ("2".to_owned(), "OK".to_owned()), "{end}");
        }
    }
}

#[test]
fn a_full_sync_fails_the_backup_and_the_aof_continues() {
    let mut node = start(&[YES]);
    run(&mut node, "> SET a 1\nOK\n> BACKUP START\nOK");
    let snapshot = b"REDIS0011\xff\0\0\0\0\0\0\0\0";
    let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), snapshot.len());
    node.replicate_script(&[head.as_bytes(), snapshot, &encode(&[b"INCR".to_vec(), b"b".to_vec()])]);
    assert_eq!(TestNode::start_on(node.host.disk.after_kill(), &[YES]).ask("KEYS *"), "[b]");
    assert_eq!(state(&mut node), "failed");
}

#[test]
fn a_seal_fails_if_the_aof_is_disabled_before_it_completes() {
    let mut node = start(&[YES]);
    assert_eq!(node.ask("BACKUP START"), "OK");
    node.host.holds_jobs.set(true);
    node.send("s", b"BACKUP SEAL\r\n");
    node.send("c", b"CONFIG SET appendonly no\r\n");
    node.host.holds_jobs.set(false);
    node.advance_ms(2);
    assert_eq!(node.read("s").as_deref(), Some("(error) ERR appendonly is stopped"));
}

#[test]
fn an_aborted_backup_can_be_begun_again_at_once() {
    let mut node = start(&[]);
    node.ask("SET a 1");
    node.host.holds_jobs.set(true);
    run(&mut node, "> BACKUP START\nOK\n> BACKUP ABORT\nOK\n> BACKUP START\nOK");
    node.host.holds_jobs.set(false);
    node.advance_ms(20);
    assert_eq!((state(&mut node).as_str(), node.ask("BACKUP SEAL").as_str()), ("incrementing", "OK"));
    assert_eq!(restored(&node.host.disk).ask("GET a"), "1");
}

#[test]
fn a_disk_error_is_reported_to_the_sealing_client() {
    let mut node = start(&[YES]);
    run(&mut node, "> SET a 1\nOK\n> BACKUP START\nOK\n> SET b 2\nOK");
    node.host.disk.fail_syncs(true);
    assert_eq!(node.ask("BACKUP SEAL"), "(error) ERR Can't fsync the INCR file for the backup");
    assert!(node.ask("BACKUP STATUS").starts_with("[state failed error \"failed to fsync INCR AOF\""));
    assert!(names_in(&node, "backupdir").is_empty());
    let mut node = start(&[]);
    node.ask("SET a 1");
    node.host.disk.set_full(true);
    node.ask("BACKUP START");
    assert!(node.ask("BACKUP STATUS").starts_with("[state failed error \"snapshot rewrite failed: "));
    assert!(node.ask("INFO persistence").contains("aof_enabled:0"));
    node.host.disk.set_full(false);
    assert_eq!((node.ask("BACKUP START"), state(&mut node)), ("OK".to_owned(), "incrementing".to_owned()));
}

#[test]
fn only_the_sealing_client_and_writers_wait_for_the_disk() {
    let mut node = start(&[YES]);
    run(&mut node, "> SET a 1\nOK\n> BACKUP START\nOK\n> SET b 2\nOK");
    node.host.holds_jobs.set(true);
    let request = |text: &str| encode(&split_args(text.as_bytes()).expect("a request"));
    node.send("s", &request("BACKUP SEAL"));
    node.send("w", &request("SET c 3"));
    assert_eq!((node.read("s"), node.read("w"), node.ask("GET b")), (None, None, "2".to_owned()));
    assert_eq!(state(&mut node), "incrementing");
    assert_eq!(node.ask("BACKUP SEAL"), "(error) ERR No backup ready to seal (must be in the incrementing state)");
    node.host.holds_jobs.set(false);
    node.advance_ms(2);
    assert_eq!((node.read("s").as_deref(), state(&mut node).as_str()), (Some("OK"), "sealed"));
    assert_eq!(node.read("w").as_deref(), Some("OK"));
    let mut again = restored(&node.host.disk);
    assert_eq!((again.ask("GET b"), again.ask("GET c")), ("2".to_owned(), "(nil)".to_owned()));
    // An abort during sealing leaves no files, and the waiting client gets a reply.
    run(&mut node, "> BACKUP CLEANUP\nOK\n> BACKUP START\nOK");
    node.host.holds_jobs.set(true);
    node.send("s", &request("BACKUP SEAL"));
    assert_eq!(node.ask("BACKUP ABORT"), "OK");
    node.host.holds_jobs.set(false);
    node.advance_ms(2);
    assert_eq!(node.read("s").as_deref(), Some("(error) ERR aborted by user"));
    assert!(names_in(&node, "backupdir").is_empty() && state(&mut node) == "failed");
}

#[test]
fn a_transaction_is_in_a_backup_as_a_whole() {
    let mut node = start(&[]);
    run(
        &mut node,
        "
        > BACKUP START
        OK
        > MULTI
        OK
        > SET a 1
        QUEUED
        > BACKUP SEAL
        QUEUED
        > SET b 2
        QUEUED
        > EXEC
        [OK OK OK]
        > BACKUP STATUS
        [state sealed ...
        ",
    );
    let mut again = restored(&node.host.disk);
    assert_eq!((again.ask("GET a"), again.ask("GET b")), ("1".to_owned(), "2".to_owned()));
}

#[test]
fn a_directory_in_use_is_left_alone_until_it_is_cleaned_up() {
    let mut node = start(&[]);
    node.host.disk.put(Path::new("backupdir/appendonly.aof.1.base.rdb"), b"of somebody else");
    run(
        &mut node,
        "
        > BACKUP START
        (error) ERR Backup directory backupdir is not empty, CLEANUP it first
        > BACKUP STATUS
        [state idle error \"\" start_time (int) 0 end_time (int) 0]
        > BACKUP CLEANUP
        OK
        > BACKUP START
        OK
        > BACKUP SEAL
        OK
        ",
    );
}

#[test]
fn a_sealed_backup_is_removed_when_it_is_old_enough() {
    let mut node = start(&[("backup-sealed-ttl", "10")]);
    run(&mut node, "> BACKUP START\nOK\n> BACKUP SEAL\nOK");
    node.advance_ms(9_000);
    assert_eq!(state(&mut node), "sealed");
    node.advance_ms(2_000);
    assert_eq!((state(&mut node).as_str(), names_in(&node, "backupdir").len()), ("idle", 0));
}

#[test]
fn the_base_of_a_backup_that_a_transaction_starts_holds_the_whole_transaction() {
    let mut node = TestNode::new(&[]);
    for request in ["MULTI", "SET early v", "BACKUP START", "SET afterwards v"] {
        node.ask(request);
    }
    assert_eq!(node.ask("EXEC"), "[OK OK OK]");
    node.advance_ms(1000);
    let base = read_all(&node.host.disk, Path::new("backupdir/appendonly.aof.1.base.rdb")).expect("the backup's base");
    assert!(String::from_utf8_lossy(&base).contains("afterwards"));
}
