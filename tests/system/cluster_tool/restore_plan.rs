//! The plan of a restore finds missing commands and conflicting definitions before anything is deleted.

use std::collections::HashMap;

use super::backup_schedule::standalone;
use super::harness::{Lab, RUSSET, expect};

const RESTORE: &str = "cluster restore @0 backup --flush --yes";
/// The permissions that docs/reference/persistence-details.md requires.
const OPERATOR: &str = "ACL SETUSER operator on nopass ~* +info +cluster|nodes +cluster|info +config|get +ping \
                        +select +get +set +del +restore +wait +function|load +flushall +@search";

fn load_library(lab: &Lab, node: u16, library: &str, function: &str) {
    let code =
        format!("#!lua name={library}\nredis.register_function('{function}', function() return '{library}' end)");
    redis::cmd("FUNCTION").arg(&["LOAD", "REPLACE", &code]).exec(&mut lab.connect(node)).expect("a library");
}

/// Makes the server refuse writes until it is flushed.
fn fill_up(lab: &Lab) {
    for line in ["CONFIG SET maxmemory 0", "SETRANGE large 9000000 x", "CONFIG SET maxmemory 8mb"] {
        lab.call::<()>(0, line);
    }
}

/// Runs the commands that the refusal of `line` advises.
fn follow_advice(lab: &Lab, line: &str, cause: &str) {
    let refusal = expect(&mut lab.tool(&format!("{line} --json")), 1, cause);
    for advice in refusal.split('`').filter_map(|part| part.strip_prefix("russet ")) {
        lab.ok(advice);
    }
}

#[test]
fn a_conflicting_function_stops_the_restore_of_a_full_server() {
    let lab = standalone();
    load_library(&lab, 0, "shop", "price");
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "FUNCTION DELETE shop");
    load_library(&lab, 0, "store", "PRICE");
    load_library(&lab, 0, "blog", "post");
    fill_up(&lab);
    lab.fails(RESTORE, "already exists");
    assert_eq!(lab.call::<u64>(0, "DBSIZE"), 2);
    follow_advice(&lab, &format!("{RESTORE} --dry-run"), "already exists in the library store");
    lab.ok(RESTORE);
    assert_eq!(lab.call::<String>(0, "FCALL price 0"), "shop");

    // Neither the library of the same name nor an unrelated one is a conflict.
    fill_up(&lab);
    assert!(!lab.ok(&format!("{RESTORE} --dry-run")).contains("warning"));
    lab.call::<()>(0, OPERATOR);
    expect(&mut lab.tool(&format!("{RESTORE} --user operator")), 0, "that needs +function|list");
    assert_eq!(lab.call::<String>(0, "FCALL post 0"), "blog");
    lab.call::<()>(0, "ACL SETUSER operator +function|list +acl|whoami +acl|dryrun");
    assert!(!lab.ok(&format!("{RESTORE} --user operator --dry-run")).contains("warning"));
}

#[test]
fn every_master_of_a_cluster_is_checked() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(30, "value");
    load_library(&lab, 0, "shop", "price");
    lab.ok("cluster backup @0 backup");
    for node in 0..3 {
        lab.call::<()>(node, "ACL SETUSER default -flushall");
        lab.fails(&format!("{RESTORE} --dry-run"), "flushall");
        lab.call::<()>(node, "ACL SETUSER default +flushall");
    }
    load_library(&lab, 1, "store", "price");
    load_library(&lab, 2, "store", "price");
    follow_advice(&lab, RESTORE, "already exists in the library store");
    assert_eq!(lab.key_count(), 30);
    lab.ok(RESTORE);
}

#[test]
fn a_disabled_or_denied_command_fails_the_dry_run() {
    let mut lab = standalone();
    load_library(&lab, 0, "shop", "price");
    for line in ["FT.CREATE books SCHEMA title TEXT", "FT.ALIASADD novels books"] {
        lab.call::<()>(0, line);
    }
    lab.ok("cluster backup @0 backup");
    lab.start(1, RUSSET, "--cluster-enabled no --rename-command FLUSHALL hidden");
    lab.ok("ping @1 --wait 60");
    let dry_run = "cluster restore @1 backup --flush --dry-run";
    lab.fails(dry_run, "the restore needs FLUSHALL");
    // Either of ACL DRYRUN and COMMAND INFO suffices.
    for rule in ["-acl", "-command"] {
        lab.call::<()>(1, &format!("ACL SETUSER operator on nopass ~* +@all {rule}"));
        lab.fails(&format!("{dry_run} --user operator"), "the restore needs FLUSHALL");
    }
    lab.ok("cluster restore @1 backup --yes");

    for command in ["flushall", "function|load", "ft.create", "ft.aliasupdate"] {
        lab.call::<()>(0, &format!("ACL SETUSER operator on nopass ~* +@all -{command}"));
        lab.fails(&format!("{RESTORE} --user operator --dry-run"), "NOPERM");
    }
    assert!(!lab.call::<String>(0, "INFO commandstats").contains("flushall"));

    lab.call::<()>(0, "ACL DELUSER operator");
    lab.call::<()>(0, OPERATOR);
    expect(&mut lab.tool(&format!("{RESTORE} --user operator")), 0, "not checked whether the user may run FLUSHALL");
}

/// A full cluster with a backup of the index `books` and its alias `novels`. `definitions` then replace that index.
fn redefined(definitions: &[&str]) -> Lab {
    let lab = Lab::cluster(1, 0, "");
    lab.call::<()>(0, "SET key kept");
    for line in ["FT.CREATE books SCHEMA title TEXT", "FT.ALIASADD novels books", "FT.DICTADD terms word"] {
        lab.call::<()>(0, line);
    }
    lab.ok("cluster backup @0 backup");
    for line in ["FT.DROPINDEX books", "FT.DICTDEL terms word"].iter().chain(definitions) {
        lab.call::<()>(0, line);
    }
    fill_up(&lab);
    lab
}

fn index_names(lab: &Lab) -> Vec<String> {
    lab.call(0, "FT._LIST")
}

#[test]
fn an_index_with_the_name_of_a_restored_alias_is_refused() {
    let lab = redefined(&["FT.CREATE novels SCHEMA title TEXT"]);
    follow_advice(&lab, RESTORE, "is the name of an index of the target");
    assert_eq!(lab.call::<u64>(0, "DBSIZE"), 2);
    lab.ok(RESTORE);
}

#[test]
fn an_alias_with_the_name_of_a_restored_index_is_refused() {
    let lab = redefined(&["FT.CREATE other SCHEMA title TEXT", "FT.ALIASADD books other", "FT.ALIASADD novels other"]);
    follow_advice(&lab, RESTORE, "is an alias of the target's index other");
    expect(&mut lab.tool(RESTORE), 0, "the alias novels moves from the index other to books");
    assert_eq!(index_names(&lab), ["books", "other"]);

    // An alias of an index that the restore replaces is no conflict.
    lab.ok("cluster backup @0 both");
    for line in ["FT.DROPINDEX books", "FT.ALIASADD books other"] {
        lab.call::<()>(0, line);
    }
    fill_up(&lab);
    lab.ok("cluster restore @0 both --flush --yes");
    assert_eq!(index_names(&lab), ["books", "other"]);
}

#[test]
fn too_many_indexes_are_refused() {
    let lines: Vec<String> =
        (0..1024).map(|index| format!("FT.CREATE i{index} PREFIX 1 p: SCHEMA n NUMERIC")).collect();
    let lab = redefined(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    lab.fails(RESTORE, "would have 1025 search indexes");
    assert_eq!(lab.call::<u64>(0, "DBSIZE"), 2);
}

#[test]
fn a_dictionary_that_is_refused_after_the_flush_does_not_leave_the_target_empty() {
    let lines: Vec<String> = (0..1024).map(|index| format!("FT.DICTADD d{index} word")).collect();
    let lab = redefined(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    expect(&mut lab.tool(&format!("{RESTORE} --dry-run")), 0, "accepts the synonyms and dictionaries");
    lab.fails(RESTORE, "not all search definitions");
    assert_eq!(lab.call::<String>(0, "GET key"), "kept");
    assert!(lab.call::<bool>(0, "EXISTS russet:restore-in-progress"));
    lab.call::<()>(0, "FT.DICTDEL d0 word");
    lab.ok(RESTORE);
}

#[test]
fn the_plan_does_not_repeat_a_denied_question() {
    let lab = redefined(&[]);
    lab.call::<()>(0, &format!("{OPERATOR} +acl|whoami"));
    lab.ok(&format!("{RESTORE} --user operator --dry-run"));
    let denials: Vec<HashMap<String, redis::Value>> = lab.call(0, "ACL LOG");
    assert!(!denials.is_empty());
    for denial in denials {
        assert_eq!(denial["count"], redis::Value::Int(1), "{denial:?}");
    }
}

#[test]
fn a_disabled_or_denied_select_is_not_blamed_on_the_number_of_databases() {
    let mut lab = standalone();
    lab.ok("cluster backup @0 backup");
    lab.start(1, RUSSET, "--cluster-enabled no --rename-command SELECT hidden");
    lab.ok("ping @1 --wait 60");
    // Database 0 needs no SELECT.
    lab.ok("cluster restore @1 backup --dry-run");
    lab.call::<()>(0, "MOVE key 1");
    lab.ok("cluster backup @0 moved");
    lab.fails("cluster restore @1 moved --dry-run", "the restore needs SELECT");
    lab.call::<()>(0, &format!("{OPERATOR} -select"));
    lab.fails("cluster restore @0 moved --flush --dry-run --user operator", "NOPERM");
}

#[test]
fn the_indexes_that_the_flush_of_a_full_single_server_drops_are_no_conflict() {
    let lab = standalone();
    lab.call::<()>(0, "FT.CREATE books SCHEMA title TEXT");
    lab.ok("cluster backup @0 backup");
    for line in ["FT.DROPINDEX books", "FT.CREATE other SCHEMA title TEXT", "FT.ALIASADD books other"] {
        lab.call::<()>(0, line);
    }
    fill_up(&lab);
    lab.ok(RESTORE);
    assert_eq!(index_names(&lab), ["books"]);
}
