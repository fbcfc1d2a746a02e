//! Native bitmaps and path hashes in an atomic slot migration, and in the backup of a cluster.

use redis::Value;

use super::harness::{Lab, wait_until};

/// The slot of the tag `{b}`, which the first of three masters owns.
const SLOT: u16 = 3300;
const WRITES: [&str; 3] = ["SETBIT {b}bits 4000000000 1", "PHSET {b}paths /a FIELDS 1 f v", "SET {b}text x"];
const DIGESTS: &str = "DEBUG DIGEST-VALUE {b}bits {b}paths {b}text {b}not";

fn filled_cluster() -> Lab {
    let lab = Lab::cluster(3, 0, "--bitmap-default-roaring yes");
    for line in WRITES {
        lab.call::<Value>(0, line);
    }
    lab
}

#[test]
fn an_atomic_slot_migration_moves_them_with_the_conversions_that_happen_meanwhile() {
    let lab = filled_cluster();
    lab.call::<()>(1, "CONFIG SET bitmap-default-roaring no");
    lab.call::<()>(0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
    let target: String = lab.call(1, "CLUSTER MYID");
    lab.call::<()>(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target}"));
    wait_until(|| format!("{:?}", lab.call::<Value>(0, "CLUSTER GETSLOTMIGRATIONS")).contains("waiting-to-pause"));
    for line in ["BITOP NOT {b}not {b}text", "SETBIT {b}text 100 1", "PHSET {b}paths /b FIELDS 1 f v"] {
        lab.call::<Value>(0, line);
    }
    let digests: Vec<String> = lab.call(0, DIGESTS);
    lab.call::<()>(0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
    wait_until(|| lab.call::<Vec<String>>(1, DIGESTS) == digests);
}

#[test]
fn a_backup_restores_them() {
    let lab = filled_cluster();
    let digests: Vec<String> = lab.call(0, DIGESTS);
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "DEL {b}bits {b}paths");
    lab.ok("cluster restore @0 backup --flush --yes");
    assert_eq!(lab.call::<Vec<String>>(0, DIGESTS), digests);
}
