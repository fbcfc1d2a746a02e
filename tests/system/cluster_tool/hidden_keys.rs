//! The tools under a user from whom the server hides some keys.

use super::harness::{Lab, RUSSET, expect};
use super::migrate::start;
use crate::environment::reference_server;

const USERS: &str = "user shop on >pw ~shop:* ~russet-copy:* ~{b}shop* &* +@all\nuser reader on >pw %R~* &* +@all";
const SHOP: &str = "--user shop -a pw";
const NOTICE: &str = "only the keys that this user may access";

/// Node 0 has a key of the shop and another key. Node 1 is empty.
fn two_servers(source: &str) -> Lab {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, source, USERS);
    start(&mut lab, 1..2, RUSSET, USERS);
    lab.call::<()>(0, "MSET shop:1 a session:1 b");
    lab
}

/// Standard output and standard error of a command that succeeds.
#[track_caller]
fn output_of(lab: &Lab, line: &str) -> String {
    let output = lab.tool(line).output().expect("the tool runs");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn reports_say_that_they_cover_only_the_keys_of_the_user() {
    let lab = two_servers(RUSSET);
    for line in ["cli @0 --scan", "cli @0 --bigkeys", "cli @0 --memkeys", "estimate @0"] {
        let restricted = output_of(&lab, &format!("{line} {SHOP}"));
        assert!(restricted.contains(NOTICE) && !restricted.contains("session"), "{line}: {restricted}");
        assert!(!output_of(&lab, &format!("{line} --user reader -a pw")).contains(NOTICE), "{line}");
    }
    assert_eq!(lab.ok(&format!("cli @0 --scan {SHOP}")), "shop:1\n");
}

#[test]
fn a_server_that_does_not_filter_causes_no_notice() {
    for variable in ["RUSSET_TEST_ORACLE", "RUSSET_TEST_VALKEY"] {
        let Some(program) = reference_server(variable) else { continue };
        let lab = two_servers(&program);
        let keys = output_of(&lab, &format!("cli @0 --scan {SHOP}"));
        assert!(keys.contains("session:1") && !keys.contains(NOTICE), "{keys}");
        lab.ok(&format!("migrate --copy @0 @1 {SHOP} --prefix shop: --yes --idle 0"));
    }
}

#[test]
fn a_migration_by_replication_needs_all_keys() {
    let lab = two_servers(RUSSET);
    lab.fails(&format!("migrate @0 @1 {SHOP} --yes"), "a user who may access all keys");
    assert!(lab.call::<String>(1, "INFO replication").contains("role:master"));
    lab.ok("migrate @0 @1 --user reader -a pw --dry-run");
}

#[test]
fn a_copy_needs_all_keys_that_it_selects() {
    let lab = two_servers(RUSSET);
    let copy = format!("migrate --copy @0 @1 {SHOP} --yes --idle 0");
    for selection in ["", "--prefix s", "--prefix shop: --prefix session:", "--exclude-prefix other:"] {
        lab.fails(&format!("{copy} {selection}"), "or select keys within its patterns with --prefix");
    }
    assert_eq!(lab.call::<u64>(1, "DBSIZE"), 0);
    assert!(lab.ok(&format!("{copy} --prefix shop:")).contains("Copied and verified 1 key"));
}

#[test]
fn a_copy_says_that_it_sees_only_a_part_of_the_target() {
    let lab = two_servers(RUSSET);
    lab.call::<()>(0, "DEL session:1");
    let plan_for = |user: &str| output_of(&lab, &format!("migrate --copy @0 redis://{user}:pw@localhost:@1 --dry-run"));
    assert!(plan_for("shop").contains("were not inspected"));
    assert!(!plan_for("reader").contains("were not inspected"));
    lab.ok("migrate --copy @0 redis://shop:pw@localhost:@1 --yes --idle 0");
}

#[test]
fn a_copy_is_not_verified_if_its_user_has_lost_keys_meanwhile() {
    let lab = two_servers(RUSSET);
    let copy = super::copy::Running::start(&lab, "redis://reader:pw@localhost:@0 @1 --changes none");
    lab.call::<()>(0, "ACL SETUSER reader resetkeys %R~shop:* %R~session:*");
    lab.call::<()>(0, "SET other:1 c");
    copy.fails("hides keys");
}

#[test]
fn fix_closes_no_slot_whose_keys_it_cannot_list() {
    let lab = Lab::cluster(3, 0, "");
    lab.ok("cluster call @0 ACL SETUSER shop on >pw ~{b}shop* +@all");
    lab.call::<()>(0, "MSET {b}shop 1 {b}session 2");
    let [source, target] = [0, 1].map(|node| lab.call::<String>(node, "CLUSTER MYID"));
    lab.call::<()>(1, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}"));
    lab.call::<()>(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {target}"));
    let fix = format!("cluster fix @0 {SHOP} --yes --wait 60");
    lab.fails(&fix, "a user who may access all keys");
    assert_eq!(lab.call::<u64>(0, "DBSIZE"), 2);

    // Without SCAN, the tool cannot ask in advance.
    lab.ok("cluster call @0 --yes -- ACL SETUSER shop -scan");
    lab.fails(&fix, "NOPERM");
    expect(&mut lab.tool("cli @0 GET {b}session"), 0, "2");

    lab.ok("cluster call @0 ACL SETUSER shop allkeys");
    lab.ok(&fix);
    assert_eq!(lab.call::<u64>(1, "DBSIZE"), 2);
}
