//! `preload-file`: a start from a backup, and the starts after it.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};

use crate::runner::TestNode;

const AOF: (&str, &str) = ("appendonly", "yes");
const NO_AOF: (&str, &str) = ("appendonly", "no");
const BACKUPS: [&str; 4] =
    ["rdb:backup/dump.rdb", "aof:backup/appendonly.aof.manifest", "aof:backup/single.aof", "aof:backup/dump.rdb"];

/// A disk with backups in which `k` is `backup`, and a server's own files in which it is `own`.
fn disk_with_backups() -> MemoryDisk {
    let [backup, own] = ["SET k backup", "MSET k own other own"].map(|request| {
        let mut node = TestNode::new(&[AOF]);
        node.ask(request);
        node.ask("SHUTDOWN SAVE");
        node.host.disk.clone()
    });
    let disk = own.after_crash();
    for name in backup.names() {
        let file = name.rsplit('/').next().expect("a name");
        disk.put(Path::new(&format!("backup/{file}")), &read_all(&backup, Path::new(&name)).expect("a file"));
    }
    disk.put(Path::new("backup/single.aof"), b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$6\r\nbackup\r\n");
    disk
}

fn files_below(disk: &MemoryDisk, prefix: &str) -> Vec<(String, Vec<u8>)> {
    let names = disk.names().into_iter().filter(|name| name.starts_with(prefix));
    names.map(|name| (name.clone(), read_all(disk, Path::new(&name)).expect("a file"))).collect()
}

#[test]
fn a_backup_is_loaded_instead_of_the_own_files_and_stays_unchanged() {
    for backup in BACKUPS {
        for appendonly in [AOF, NO_AOF] {
            let disk = disk_with_backups();
            let before = files_below(&disk, "backup/");
            let mut node = TestNode::start_on(disk, &[appendonly, ("preload-file", backup)]);
            assert_eq!(node.ask("MGET k other"), "[backup (nil)]", "{backup} {appendonly:?}");
            node.ask("SET later 1");
            node.advance_ms(2000);
            assert_eq!(files_below(&node.host.disk, "backup/"), before);
        }
    }
}

#[test]
fn the_first_write_after_a_preload_survives_a_crash() {
    for backup in BACKUPS {
        let lines = [AOF, ("appendfsync", "always"), ("preload-file", backup)];
        let mut node = TestNode::start_on(disk_with_backups(), &lines);
        assert_eq!(node.ask("SET later 1"), "OK");
        let mut node = TestNode::start_on(node.host.disk.after_crash(), &[AOF]);
        assert_eq!(node.ask("MGET k other later"), "[backup (nil) 1]", "{backup}");
    }
}

#[test]
fn preloaded_data_are_saved_without_a_write() {
    let mut node = TestNode::start_on(disk_with_backups(), &[("save", "3600 1"), ("preload-file", BACKUPS[0])]);
    node.advance_ms(1000);
    node.finish_snapshot();
    let mut node = TestNode::start_on(node.host.disk.after_crash(), &[]);
    assert_eq!(node.ask("MGET k other"), "[backup (nil)]");
}

#[test]
fn the_superseded_files_can_still_be_loaded() {
    for kept in ["rdb:dump.rdb.superseded", "aof:appendonlydir/appendonly.aof.superseded-1.manifest"] {
        let mut node = TestNode::start_on(disk_with_backups(), &[AOF, ("preload-file", BACKUPS[0])]);
        assert_eq!(node.ask("SAVE"), "OK");
        let mut node = TestNode::start_on(node.host.disk.after_crash(), &[AOF, ("preload-file", kept)]);
        assert_eq!(node.ask("MGET k other"), "[own own]", "{kept}");
    }
}

#[test]
fn a_leftover_directive_destroys_no_file_that_an_earlier_start_has_kept() {
    let mut disk = disk_with_backups();
    for start in 1..=3 {
        let mut node = TestNode::start_on(disk, &[("preload-file", BACKUPS[0])]);
        node.ask(&format!("SET k {start}"));
        assert_eq!(node.ask("SAVE"), "OK");
        disk = node.host.disk.after_crash();
    }
    for (suffix, value) in [("", "own"), ("-2", "1"), ("-3", "2")] {
        let kept = format!("rdb:dump.rdb.superseded{suffix}");
        assert_eq!(TestNode::start_on(disk.after_crash(), &[("preload-file", &kept)]).ask("GET k"), value);
    }
}

#[test]
fn an_incomplete_backup_is_neither_loaded_nor_truncated() {
    let disk = disk_with_backups();
    disk.put(Path::new("backup/single.aof"), b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*3\r\n$3\r\nSE");
    let before = files_below(&disk, "backup/");
    let node = TestNode::start_on(disk, &[("preload-file", "aof:backup/single.aof")]);
    assert_eq!(node.exit_code, Some(1));
    assert_eq!(files_below(&node.host.disk, "backup/"), before);
}

#[test]
fn a_missing_or_damaged_backup_stops_the_start_and_changes_no_file() {
    for backup in ["rdb:missing.rdb", "aof:missing.aof", "rdb:bad", "aof:bad", "aof:bad.manifest", "aof:lost.manifest"]
    {
        let disk = disk_with_backups();
        disk.put(Path::new("bad"), b"no data of a server\r\n");
        disk.put(Path::new("bad.manifest"), b"no manifest\n");
        disk.put(Path::new("lost.manifest"), b"file lost.aof seq 1 type i\n");
        let data_files = |disk: &MemoryDisk| [files_below(disk, "appendonlydir/a"), files_below(disk, "dump.rdb")];
        let before = data_files(&disk);
        let node = TestNode::start_on(disk, &[AOF, ("preload-file", backup)]);
        assert_eq!(node.exit_code, Some(1), "{backup}");
        assert_eq!(data_files(&node.host.disk), before, "{backup}");
    }
}
