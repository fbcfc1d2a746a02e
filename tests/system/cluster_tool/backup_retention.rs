//! The backups that a schedule spares after a loss of keys.

use std::fs;
use std::path::{Path, PathBuf};

use redis::Commands;
use rustix::process::Signal;

use super::backup_schedule::{back_up, edit_manifest, listed, standalone};
use super::harness::{Lab, RUSSET, expect};

const KEEP_ONE: &str = "all --keep 1 --cluster-name test";

fn back_up_with_keys(lab: &Lab, count: u32) -> PathBuf {
    lab.call::<()>(0, "FLUSHALL");
    lab.call::<()>(0, &format!("DEBUG POPULATE {count}"));
    back_up(lab, KEEP_ONE)
}

/// Removes the fields that release 0.6.0 does not write.
fn downgrade(backup: &Path) {
    edit_manifest(backup, |manifest| {
        manifest.retain(|name, _| ["version", "started_at", "files"].contains(&name.as_str()))
    });
}

#[test]
fn the_backup_before_a_fall_stays_until_half_of_the_keys_are_back() {
    let lab = standalone();
    let full = back_up_with_keys(&lab, 1000);
    downgrade(&full);
    for count in [1, 200, 499] {
        let newest = back_up_with_keys(&lab, count);
        assert_eq!(listed(&lab), [full.clone(), newest]);
    }
    expect(&mut lab.tool(&format!("cluster backup @0 {KEEP_ONE}")), 0, "is spared: it has 1000 keys");
    let recovered = back_up_with_keys(&lab, 500);
    assert_eq!(listed(&lab), [recovered]);
    let tenth = back_up_with_keys(&lab, 50);
    assert_eq!(listed(&lab), [tenth]);
}

#[test]
fn a_second_fall_does_not_displace_the_first() {
    let lab = standalone();
    let [full, partial, _, newest] = [1000, 99, 1, 2].map(|count| back_up_with_keys(&lab, count));
    assert_eq!(listed(&lab), [full.clone(), partial, newest]);
    let newest = back_up_with_keys(&lab, 50);
    assert_eq!(listed(&lab), [full.clone(), newest]);

    // The operator accepts the loss.
    fs::remove_dir_all(full).expect("a deletion");
    assert_eq!(lab.json(&format!("cluster backup @0 {KEEP_ONE}"))["spared"], serde_json::json!([]));
}

#[test]
fn resharding_is_no_loss() {
    let mut lab = Lab::cluster(3, 0, "");
    // All keys share a slot, so most of the slots that move are empty.
    let pairs: Vec<(String, u32)> = (0..100).map(|index| (format!("{{b}}{index}"), index)).collect();
    let () = lab.client().mset(&pairs).expect("a write");
    downgrade(&back_up(&lab, KEEP_ONE));
    lab.start(3, RUSSET, "");
    for change in ["add-node @0 @3 --wait 60", "rebalance @0 --weight @0=0"] {
        lab.ok(&format!("cluster {change} --yes"));
        let newest = back_up(&lab, KEEP_ONE);
        assert_eq!(listed(&lab), [newest]);
    }
}

#[test]
fn a_shard_that_was_added_and_flushed_is_a_loss() {
    let mut lab = Lab::cluster(3, 0, "");
    lab.fill(1000, "value");
    let full = back_up(&lab, KEEP_ONE);
    lab.start(3, RUSSET, "");
    lab.ok("cluster add-node @0 @3 --wait 60 --yes");
    lab.call::<()>(3, "FLUSHALL");
    lab.fill(20, "value");
    let newest = back_up(&lab, KEEP_ONE);
    assert_eq!(listed(&lab), [full, newest]);
}

#[test]
fn slots_that_were_reassigned_empty_are_a_loss() {
    let mut lab = Lab::cluster(3, 0, "");
    lab.fill(1000, "value");
    let full = back_up(&lab, KEEP_ONE);
    let lost: String = lab.call(2, "CLUSTER MYID");
    lab.stop(2, Signal::KILL);
    for node in 0..2 {
        // The second node may have heard of it from the first.
        let _ = redis::cmd("CLUSTER").arg("FORGET").arg(&lost).exec(&mut lab.connect(node));
    }
    lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 10923 16383");
    let [_, newest] = [(); 2].map(|()| back_up(&lab, KEEP_ONE));
    assert_eq!(listed(&lab), [full, newest]);
}
