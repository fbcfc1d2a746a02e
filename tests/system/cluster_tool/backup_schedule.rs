//! Dated backups and their deletion.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::{Map, Value};

use super::harness::{Lab, RUSSET, expect, kill, wait_until};

pub(super) fn standalone() -> Lab {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --wait 60");
    lab.call::<()>(0, "SET key kept");
    lab
}

/// Returns the new backup's directory.
pub(super) fn back_up(lab: &Lab, arguments: &str) -> PathBuf {
    lab.dir.join(lab.json(&format!("cluster backup @0 {arguments}"))["directory"].as_str().expect("a directory"))
}

pub(super) fn listed(lab: &Lab) -> Vec<PathBuf> {
    let entries = fs::read_dir(lab.dir.join("all")).expect("a directory");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_dir()).collect();
    paths.sort();
    paths
}

pub(super) fn edit_manifest(backup: &Path, edit: impl FnOnce(&mut Map<String, Value>)) {
    let path = backup.join("manifest.json");
    let mut manifest = serde_json::from_slice(&fs::read(&path).expect("a manifest")).expect("an object");
    edit(&mut manifest);
    fs::write(path, Value::Object(manifest).to_string()).expect("a manifest");
}

#[test]
fn the_newest_backups_and_the_newest_with_keys_are_kept() {
    let mut lab = standalone();
    let full = [(); 3].map(|()| back_up(&lab, "all --keep 2"));
    let plan = lab.ok("cluster backup @0 all --keep 2 --dry-run");
    assert!(plan.contains(&format!("delete all/{}", full[1].file_name().expect("a name").display())), "{plan}");
    assert_eq!(listed(&lab), full[1..]);

    lab.restart(0..1);
    lab.ok("ping @0 --wait 60");
    assert_eq!(lab.call::<u64>(0, "DBSIZE"), 0);
    let empty = [(); 3].map(|()| back_up(&lab, "all --keep 2"));
    assert_eq!(listed(&lab), [&full[2..], &empty[1..]].concat());

    lab.ok(&format!("cluster restore @0 {} --yes", full[2].display()));
    assert_eq!(lab.call::<String>(0, "GET key"), "kept");
    let newest = back_up(&lab, "all --keep 1");
    assert_eq!(listed(&lab), [newest]);
}

#[test]
fn the_newest_backup_with_keys_of_each_shard_is_kept() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(100, "value");
    let [_, of_three] = [(); 2].map(|()| back_up(&lab, "all --keep 2"));
    lab.call::<()>(2, "FLUSHALL");
    let [_, of_two] = [(); 2].map(|()| back_up(&lab, "all --keep 1"));
    lab.call::<()>(1, "FLUSHALL");
    assert!(!lab.ok("cluster backup @0 all --keep 1 --dry-run").contains("delete"));
    let of_one = back_up(&lab, "all --keep 1");
    assert_eq!(listed(&lab), [of_three, of_two, of_one]);

    lab.fill(100, "value");
    let newest = back_up(&lab, "all --keep 1");
    assert_eq!(listed(&lab), [newest]);
}

#[test]
fn a_run_waits_for_a_master_that_is_down_at_its_start() {
    let mut lab = Lab::cluster(3, 0, "--appendonly yes");
    lab.fill(100, "value");
    let first = back_up(&lab, "all --keep 1");
    lab.stop(2, Signal::TERM);
    lab.fails("cluster backup @0 all --keep 1 --wait 1", "not saved yet");
    assert_eq!(listed(&lab), std::slice::from_ref(&first));

    let mut tool = lab.spawn("cluster backup @0 all --keep 1 --wait 60");
    wait_until(|| listed(&lab).len() == 2);
    lab.start(2, RUSSET, "--appendonly yes");
    assert!(tool.wait().expect("an exit status").success());
    assert!(!first.exists());
    lab.ok("cluster check @0 --wait 60 --ignore single-host,no-replica");
    lab.ok(&format!("cluster restore @0 {} --flush --yes", listed(&lab)[0].display()));
    assert_eq!(lab.key_count(), 100);
}

#[test]
fn only_this_schedules_backups_of_this_cluster_are_deleted() {
    let lab = Lab::cluster(3, 0, "");
    let other = Lab::cluster(3, 0, "");
    lab.fill(10, "value");
    let of_other_cluster = back_up(&other, &format!("{}/all --keep 1", lab.dir.display()));
    let weekly = back_up(&lab, "all --keep 1 --schedule weekly");
    let manual = lab.dir.join("all/backup-2001-01-01T000000Z");
    lab.ok(&format!("cluster backup @0 {}", manual.display()));
    let renamed = lab.dir.join("all/before-the-upgrade");
    fs::rename(back_up(&lab, "all --keep 1"), &renamed).expect("a rename");
    let damaged = back_up(&lab, "all --keep 1");
    fs::write(damaged.join("russet-shard-002.rdb"), "").expect("a file");
    let annotated = back_up(&lab, "all --keep 1");
    fs::write(annotated.join("notes.txt"), "").expect("a file");

    lab.ok("cluster backup @1 all --keep 1");
    for kept in [of_other_cluster, weekly, manual, renamed, damaged] {
        assert!(kept.join("manifest.json").exists(), "{}", kept.display());
    }
    assert!(annotated.join("notes.txt").exists());
    assert_eq!(fs::read_dir(annotated).expect("a directory").count(), 1);
}

#[test]
fn a_failed_or_killed_backup_deletes_nothing() {
    let lab = standalone();
    let first = back_up(&lab, "all --keep 1");
    lab.call::<()>(0, "ACL SETUSER default -sync");
    lab.fails("cluster backup @0 all --keep 1", "NOPERM");
    assert_eq!(listed(&lab), std::slice::from_ref(&first));
    for invalid in ["--keep 0", "--keep 1 --schedule ../up", "--schedule daily"] {
        expect(&mut lab.tool(&format!("cluster backup @0 all {invalid}")), 2, "error");
    }

    lab.call::<()>(0, "ACL SETUSER default +sync");
    lab.call::<()>(0, "CONFIG SET rdb-key-save-delay 100000000");
    let tool = lab.spawn("cluster backup @0 all --keep 1");
    wait_until(|| listed(&lab).iter().any(|dir| dir.join("manifest.json.partial").exists()));
    kill(tool);
    lab.call::<()>(0, "CONFIG SET rdb-key-save-delay 0");
    let second = back_up(&lab, "all --keep 2");
    assert_eq!(listed(&lab), [first, second]);
}

#[test]
fn an_incomplete_restore_displaces_no_backup() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(100, "value");
    let complete = back_up(&lab, "all --keep 1");
    let restore = format!("cluster restore @0 {} --yes", complete.display());
    lab.ok("cluster call @0 FLUSHALL SYNC --yes");
    // This pattern admits the tool's own keys, so the restore fails only after it has set its marker.
    lab.call::<()>(2, "ACL SETUSER default resetkeys ~*russet:restore-in-progress");
    lab.fails(&restore, "NOPERM");
    assert!(lab.key_count() < 100);

    lab.fails("cluster backup @0 all --keep 1", "a restore is running or was interrupted");
    assert_eq!(listed(&lab), [complete]);
    lab.ok("cluster backup @0 unscheduled");

    lab.call::<()>(2, "ACL SETUSER default allkeys");
    lab.ok(&restore);
    assert_eq!(lab.key_count(), 100);
    let newest = back_up(&lab, "all --keep 1");
    assert_eq!(listed(&lab), [newest]);
}

#[test]
fn an_unwritable_lock_file_prevents_no_backup() {
    let lab = standalone();
    // Not even root can open a directory for writing.
    fs::create_dir_all(lab.dir.join("all/.backup.lock")).expect("a directory");
    assert!(back_up(&lab, "all --keep 1").join("manifest.json").exists());
}

#[test]
fn an_undeletable_backup_prevents_no_later_backup_or_deletion() {
    let lab = standalone();
    let stuck = back_up(&lab, "all --keep 1");
    fs::create_dir(stuck.join("russet-shard-009.rdb")).expect("a directory");
    lab.fails("cluster backup @0 all --keep 1", "is complete");
    let before = listed(&lab);
    lab.fails("cluster backup @0 all --keep 1", "is complete");
    let after = listed(&lab);
    assert_eq!(after.len(), 2);
    assert!(after[1] > before[1]);
}

#[test]
fn a_retried_run_writes_no_second_backup() {
    let mut lab = standalone();
    let options = |id: &str| format!("all --keep 2 --cluster-name shop --run-id {id}");
    let [stuck, second] = ["monday", "tuesday"].map(|id| back_up(&lab, &options(id)));
    let obstacle = stuck.join("russet-shard-009.rdb");
    fs::create_dir(&obstacle).expect("a directory");
    let run = format!("cluster backup @0 {}", options("wednesday"));
    lab.fails(&run, "is complete");
    let third = listed(&lab).pop().expect("a backup");
    lab.fails(&run, "is complete");

    lab.stop(0, Signal::KILL);
    fs::remove_dir(obstacle).expect("a deletion");
    assert_eq!(lab.json(&run)["written"], false);
    assert_eq!(listed(&lab), [second, third]);
}

#[test]
fn a_scheduled_run_waits_for_its_first_address() {
    let mut lab = Lab::new();
    lab.fails("cluster backup @0 all --keep 1 --wait 1", "timed out after 1 s");
    let mut command = lab.tool("cluster backup @0 all --keep 1 --wait 120");
    let mut tool = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the tool starts");
    let mut line = String::new();
    BufReader::new(tool.stderr.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
    lab.start(0, RUSSET, "--cluster-enabled no");
    assert!(tool.wait().expect("an exit status").success());
    assert!(line.starts_with("Waiting: "), "{line}");
    assert_eq!(listed(&lab).len(), 1);
}

#[cfg(target_os = "linux")]
#[test]
fn a_failed_fsync_of_a_directory_deletes_no_complete_backup() {
    let lab = standalone();
    back_up(&lab, "all --keep 1");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/cluster_tool/directory_fsync.c");
    for (failure, code, text, backup_count) in [("EINVAL", 0, "Deleted", 1), ("EIO", 1, "is complete", 2)] {
        let library = lab.dir.join(format!("{failure}.so"));
        let mut compiler = std::process::Command::new("cc");
        expect(compiler.args(["-shared", "-fPIC", &format!("-DFAILURE={failure}"), source, "-o"]).arg(&library), 0, "");
        expect(lab.tool("cluster backup @0 all --keep 1").env("LD_PRELOAD", library), code, text);
        assert_eq!(lab.ok("cluster list-backups all --verify").matches("verified").count(), backup_count);
    }
}

#[test]
fn a_corrupt_backup_does_not_displace_the_last_intact_one() {
    let lab = standalone();
    let [intact, corrupt] = [(); 2].map(|()| back_up(&lab, "all --keep 2"));
    let path = corrupt.join("russet-shard-001.rdb");
    let mut bytes = fs::read(&path).expect("a file");
    bytes[20] ^= 1;
    fs::write(path, bytes).expect("a file");
    lab.call::<()>(0, "FLUSHALL");
    let empty = back_up(&lab, "all --keep 2");
    assert_eq!(listed(&lab), [intact, corrupt, empty]);
}
