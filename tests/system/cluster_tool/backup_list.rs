//! `russet cluster list-backups`.

use std::fs;

use serde_json::Value;

use super::backup_schedule::{back_up, edit_manifest, standalone};
use super::harness::expect;

#[test]
fn each_backup_is_listed_with_its_state() {
    let lab = standalone();
    let [intact, corrupt, truncated, partial] = [(); 4].map(|()| back_up(&lab, "all --keep 9"));
    lab.ok("cluster list-backups all --verify");
    let file = "russet-shard-001.rdb";
    let mut bytes = fs::read(corrupt.join(file)).expect("a file");
    bytes[20] ^= 1;
    fs::write(corrupt.join(file), bytes).expect("a file");
    fs::write(truncated.join(file), "").expect("a file");
    fs::rename(partial.join("manifest.json"), partial.join("manifest.json.partial")).expect("a rename");
    fs::create_dir(lab.dir.join("all/unrelated")).expect("a directory");

    let states = |options: &str, code| -> Vec<Value> {
        let output = expect(&mut lab.tool(&format!("cluster list-backups all --json {options}")), code, "");
        let report: Value = serde_json::from_str(&output).expect("JSON");
        report["backups"].as_array().expect("a list").iter().map(|backup| backup["state"].clone()).collect()
    };
    assert_eq!(states("", 0), ["incomplete", "damaged", "complete", "complete"]);
    assert_eq!(states("--verify", 1), ["incomplete", "damaged", "damaged", "verified"]);

    let single = &lab.json(&format!("cluster list-backups {}", intact.display()))["backups"][0];
    assert_eq!(single["keys"], 1);
    assert_eq!(single["bytes"], fs::metadata(intact.join(file)).expect("a file").len());
    lab.fails("cluster restore @0 all --flush --yes", single["name"].as_str().expect("a name"));
    lab.fails("cluster list-backups missing", "No such file");
    lab.fails("cluster list-backups all/unrelated --verify", "No backup found");
}

#[test]
fn only_a_recent_complete_backup_satisfies_max_age() {
    let lab = standalone();
    let backup = back_up(&lab, "all --keep 1 --schedule daily --cluster-name shop");
    let check = |options: &str, code| expect(&mut lab.tool(&format!("cluster list-backups all {options}")), code, "");
    let shift_hours = |hours: i64| {
        edit_manifest(&backup, |manifest| {
            manifest["started_at"] = (manifest["started_at"].as_i64().expect("a time") + hours * 3600).into();
        })
    };
    check("--max-age 3600 --schedule daily --cluster-name shop", 0);
    check("--max-age 1h --schedule hourly", 1);
    check("--max-age 1h --cluster-name blog", 1);
    check("--max-age soon", 2);
    shift_hours(10);
    assert!(check("--max-age 26h", 1).contains("future"));
    shift_hours(-37);
    assert!(check("--max-age 26h", 1).contains("27h"));
    check("--max-age 2d", 0);
    check("--max-age 1w", 0);
    check("--max-age 1mo", 2);
    fs::remove_file(backup.join("russet-shard-001.rdb")).expect("a deletion");
    check("--max-age 2d", 1);
}
