//! Each test breaks a Sentinel group, expects the finding, and kills the master to show that the finding was right.

use std::fs;

use super::group::{Group, MASTER, PLAIN, REPLICA, SENTINELS, Setup};
use super::{await_finding, await_ok, for_each_product};
use crate::cluster_tool::harness::{RUSSET, expect};
use crate::wait::wait_until;

const NO_CANDIDATE: &str = "-failover-abort-no-good-slave";
const NOT_PROMOTED: &str = "-failover-abort-slave-timeout";
const AS_ADMIN: &str = "--user admin -a admin";

const PASSWORDS: Setup<'_> =
    Setup { servers: "requirepass old; masterauth old", sentinels: "sentinel auth-pass cache old", ..PLAIN };

/// The least permissions that a failover needs, and those that docs/reference/findings.md lists for the check.
const LEAST_PRIVILEGE: Setup<'_> = Setup {
    servers: "requirepass secret; masterauth secret; rename-command FLUSHALL \"\"; \
              user watcher on >watch &__sentinel__:hello +ping +info +subscribe +publish +multi +exec +slaveof \
              +config|rewrite +client|kill +client|setname; \
              user monitor on >look +info +config|get +acl|list +slowlog|get +pubsub|numsub +subscribe \
              &__sentinel__:hello +command|info +client|list +memory|usage ~russet:restore-in-progress",
    sentinels: "requirepass other; sentinel auth-user cache watcher; sentinel auth-pass cache watch; \
                user monitor on >look +info +acl|list +sentinel|masters +sentinel|master +sentinel|replicas \
                +sentinel|sentinels +sentinel|myid +sentinel|ckquorum +sentinel|config",
    ..PLAIN
};

#[test]
fn a_healthy_group_is_found_from_any_node_and_fails_over() {
    for_each_product(|program| {
        let mut group = Group::healthy(&Setup { program, ..LEAST_PRIVILEGE }, "--user monitor -a look");
        // Sentinels that were found through a server do not get that server's password.
        await_finding(&group.lab, "@0 --user monitor -a look", "warning not-checked", "NOAUTH");
        for node in [MASTER, REPLICA] {
            let denials: Vec<redis::Value> = group.call(node, "ACL LOG");
            assert!(!format!("{denials:?}").contains("monitor"), "{denials:?}");
        }
        fs::write(group.lab.dir.join("password"), "other\n").expect("a password file");
        for seed in ["@0", "localhost:@1", "localhost:@4"] {
            await_ok(&group.lab, &format!("{seed} -a secret --sentinel-password-file password"), 5);
        }
        group.assert_fails_over();
    });
}

#[test]
fn a_missing_permission_of_the_sentinels_prevents_the_promotion() {
    for_each_product(|program| {
        let mut group = Group::healthy(&Setup { program, ..LEAST_PRIVILEGE }, AS_ADMIN);
        group.call_servers("ACL SETUSER watcher -config|rewrite");
        await_finding(&group.lab, &format!("@2 {AS_ADMIN}"), "warning peer-access", "lacks +config|rewrite");
        group.assert_failover_aborts(NOT_PROMOTED);
    });
}

#[test]
fn a_renamed_command_prevents_the_promotion() {
    for_each_product(|program| {
        let setup = Setup { program, servers: "rename-command CONFIG hidden", ..PLAIN };
        let mut group = Group::healthy(&setup, "--ignore renamed-command,not-checked");
        await_finding(&group.lab, "@2", "warning renamed-command", "CONFIG");
        group.call_sentinels("SENTINEL SET cache rename-command CONFIG mistyped");
        let report = await_finding(&group.lab, "@2 --sentinel-config 2/node.conf", "warning renamed-command", "CONFIG");
        assert!(!report.to_string().contains("mistyped"), "{report}");
        group.assert_failover_aborts(NOT_PROMOTED);
    });
}

#[test]
fn known_renames_and_an_unannounced_replica_are_healthy() {
    for_each_product(|program| {
        let servers = "rename-command CONFIG hidden; rename-command REPLICAOF \"\"; replica-announced no";
        let setup = Setup { program, servers, sentinels: "sentinel rename-command cache config hidden", ..PLAIN };
        Group::healthy(&setup, "--sentinel-config 2/node.conf").assert_fails_over();
    });
}

#[test]
fn a_quorum_above_the_number_of_sentinels_is_never_reached() {
    let mut group = Group::healthy(&PLAIN, "");
    group.call_sentinels("SENTINEL SET cache quorum 3");
    await_finding(&group.lab, "@2", "notice quorum", "needs every running sentinel");
    await_ok(&group.lab, "@2", 5);
    group.call_sentinels("SENTINEL SET cache quorum 4");
    await_finding(&group.lab, "@2", "warning quorum", "3 of the 4 votes");
    group.assert_no_failover_starts();
    await_finding(&group.lab, "@2", "critical unreachable", "master");
}

#[test]
fn removed_sentinels_still_count_toward_the_majority() {
    let mut group = Group::healthy(&PLAIN, "");
    group.call_sentinels("SENTINEL SET cache quorum 1");
    group.kill(4);
    await_finding(&group.lab, "@2", "warning unreachable", ":@4");
    await_ok(&group.lab, "@2 --ignore unreachable", 5);
    group.kill(3);
    await_finding(&group.lab, "@2", "warning quorum", "1 of the 2 votes");
    group.assert_failover_aborts("-failover-abort-not-elected");
}

#[test]
fn sentinels_with_a_copied_id_ignore_each_other() {
    let mut group = Group::start(&Setup { sentinels: &format!("sentinel myid {}", "a".repeat(40)), ..PLAIN });
    await_finding(&group.lab, "@2", "warning disagreement", "have the same ID");
    group.assert_no_failover_starts();
}

#[test]
fn sentinels_that_monitor_something_else_do_not_vote() {
    let mut group = Group::healthy(&PLAIN, "");
    group.call::<()>(3, "SENTINEL REMOVE cache");
    group.call::<()>(4, "SENTINEL REMOVE cache");
    group.call::<()>(4, "SENTINEL MONITOR cache 127.0.0.1 @5 2");
    await_finding(&group.lab, "@2", "warning disagreement", ":@3 does not monitor this master");
    await_finding(&group.lab, "@2", "warning disagreement", "disagree about the master");
    await_finding(&group.lab, "@2", "warning quorum", "1 of the 2 votes");
    expect(&mut group.lab.tool("check @3"), 3, "monitors no master");
    group.assert_no_failover_starts();
}

#[test]
fn sentinels_in_tilt_mode_do_not_vote() {
    let mut group = Group::healthy(&PLAIN, "");
    for node in &SENTINELS[1..] {
        group.call::<()>(*node, "SENTINEL DEBUG tilt-trigger 1");
    }
    await_finding(&group.lab, "@2", "warning tilt", ":@4");
    await_finding(&group.lab, "@2", "warning quorum", "1 of the 2 votes");
    group.assert_no_failover_starts();
}

#[test]
fn sentinels_need_a_login_and_the_permission_to_ask_for_votes() {
    let mut group = Group::healthy(&Setup { sentinels: "requirepass old", ..PLAIN }, AS_ADMIN);
    let arguments = format!("@2 {AS_ADMIN}");
    for node in [2, 3] {
        group.call::<()>(node, "ACL SETUSER default -sentinel|is-master-down-by-addr");
    }
    await_finding(&group.lab, &arguments, "warning peer-access", "lacks +sentinel|is-master-down-by-addr");
    group.call::<()>(4, "ACL SETUSER default resetpass >new");
    await_finding(&group.lab, &arguments, "warning peer-access", ":@4 for its vote: the login would be refused");
    group.call::<()>(4, "CLIENT KILL USER default");
    await_finding(&group.lab, &format!("{arguments} --wait 1"), "warning suspected", ":@4 is running");
    group.assert_no_failover_starts();
}

#[test]
fn a_replica_with_priority_zero_is_not_promoted() {
    let mut group = Group::healthy(&PLAIN, "");
    group.call::<()>(REPLICA, "CONFIG SET replica-priority 0");
    await_finding(&group.lab, "@2", "warning no-failover", "replica-priority 0");
    group.call::<()>(MASTER, "ACL SETUSER shop on >shop");
    await_finding(&group.lab, "@2", "notice acl-differs", "shop");
    for node in SENTINELS {
        let cache = || format!("{:?}", group.call::<redis::Value>(node, "SENTINEL INFO-CACHE cache"));
        wait_until("the sentinel knows the priority", || cache().contains("slave_priority:0"));
    }
    group.assert_failover_aborts(NO_CANDIDATE);
}

#[test]
fn a_master_without_a_running_replica_has_no_successor() {
    let mut group = Group::healthy(&PLAIN, "");
    group.kill(REPLICA);
    await_finding(&group.lab, "@2", "warning no-failover", "could promote no replica");
    group.await_info(MASTER, "connected_slaves:0");
    group.call_sentinels("SENTINEL RESET cache");
    await_finding(&group.lab, "@2", "warning no-replica", ":@0");
    await_ok(&group.lab, "@2 --ignore no-replica", 4);
    group.assert_failover_aborts(NO_CANDIDATE);
}

#[test]
fn a_replica_that_has_become_a_master_misses_writes() {
    let mut group = Group::healthy(&PLAIN, "");
    // Sentinels correct a server's role after a few of these periods.
    group.call_sentinels("SENTINEL DEBUG publish-period 600000");
    group.call::<()>(REPLICA, "REPLICAOF NO ONE");
    group.call::<()>(MASTER, "SET key value");
    await_finding(&group.lab, "@2", "warning disagreement", ":@1 should be a replica, but is a master too");
    await_finding(&group.lab, "@2", "warning no-failover", "could promote no replica");
    group.kill(MASTER);
    assert!(!group.call::<bool>(REPLICA, "EXISTS key"));
}

#[test]
fn an_outdated_auth_pass_locks_the_sentinels_out() {
    let mut group = Group::healthy(&PASSWORDS, "-a old --sentinel-config 2/node.conf");
    group.call_servers("CONFIG SET requirepass new masterauth new");
    await_finding(&group.lab, "@2 -a new", "notice not-checked", "auth-pass");
    await_finding(
        &group.lab,
        "@2 -a new --sentinel-config 2/node.conf",
        "warning peer-access",
        "would refuse the sentinel's login",
    );
    group.call::<()>(REPLICA, "CLIENT KILL TYPE normal");
    await_finding(&group.lab, "@2 -a new --wait 1", "warning suspected", ":@1 is running");
    group.assert_failover_aborts(NO_CANDIDATE);
}

#[test]
fn settings_that_fail_only_after_the_promotion_are_reported() {
    let mut group = Group::healthy(&PASSWORDS, "-a old");
    group.call_servers("CONFIG SET min-replicas-to-write 1");
    group.call::<()>(MASTER, "CONFIG SET masterauth wrong");
    group.call::<()>(MASTER, "ACL SETUSER shop on >shop");
    group.call::<()>(MASTER, "CONFIG REWRITE");
    await_finding(&group.lab, "@2 -a old", "warning min-replicas", "would refuse writes");
    await_finding(&group.lab, "@2 -a old", "warning peer-access", ":@0 could not replicate from");
    await_finding(&group.lab, "@2 -a old", "warning acl-differs", "shop");
    group.assert_fails_over();
    expect(&mut group.lab.tool("cli @1 -a old SET key value"), 0, "NOREPLICAS");
    group.lab.fails("cli @1 --user shop -a shop PING", "WRONGPASS");
    group.lab.start(MASTER, RUSSET, "--include node.conf --cluster-enabled no --replicaof 127.0.0.1 @1");
    let log = || fs::read_to_string(group.lab.dir.join("0/log")).expect("a log");
    wait_until("the former master cannot log in", || log().contains("WRONGPASS"));
}

#[test]
#[cfg(target_os = "linux")]
fn most_sentinels_on_the_masters_host_fail_with_it() {
    let mut group = Group::healthy(&Setup { hosts: [2, 1, 1, 2, 2], ..PLAIN }, "--ignore single-host");
    await_finding(&group.lab, "@2", "warning single-host", "leaves 1 of 3 sentinels");
    await_finding(&group.lab, "@2 --survive host", "warning host-loss", "127.0.0.2");
    group.kill(3);
    group.kill(4);
    group.assert_no_failover_starts();
}

#[test]
#[cfg(target_os = "linux")]
fn a_replica_on_the_masters_host_fails_with_it() {
    let mut group = Group::healthy(&Setup { hosts: [2, 2, 1, 3, 4], ..PLAIN }, "--ignore single-host");
    await_finding(&group.lab, "@2", "warning single-host", "no replica to promote");
    await_finding(&group.lab, "@2 --survive zone", "warning zone-loss", "unknown");
    group.kill(REPLICA);
    group.assert_failover_aborts(NO_CANDIDATE);
}

#[test]
#[cfg(target_os = "linux")]
fn a_group_on_three_hosts_survives_the_loss_of_the_masters_host() {
    let setup =
        Setup { hosts: [2, 3, 1, 2, 3], servers: "availability-zone a", sentinels: "availability-zone b", ..PLAIN };
    let mut group = Group::healthy(&setup, "--survive host");
    await_finding(&group.lab, "@2 --survive zone", "warning zone-loss", "no replica to promote");
    group.call::<()>(REPLICA, "CONFIG SET availability-zone c");
    await_ok(&group.lab, "@2 --survive host,zone", 5);
    group.kill(3);
    group.assert_fails_over();
}

#[test]
fn every_monitored_master_is_checked_unless_one_is_named() {
    let group = Group::healthy(&PLAIN, "");
    group.call::<()>(2, "SENTINEL MONITOR jobs 127.0.0.1 @5 2");
    await_finding(&group.lab, "@2", "critical unreachable", "jobs: master");
    await_ok(&group.lab, "@2 --master-name cache", 5);
    expect(&mut group.lab.tool("check @2 --master-name other"), 3, "not among the monitored masters");
}

#[test]
fn doubtful_timeouts_are_warnings() {
    let group = Group::healthy(&PLAIN, "");
    group.call::<()>(2, "SENTINEL SET cache down-after-milliseconds 30000 failover-timeout 60");
    await_finding(&group.lab, "@2", "warning config-differs", "down-after-milliseconds exceeds 30000");
    await_finding(&group.lab, "@2", "warning no-failover", "failover-timeout");
}

#[test]
fn from_a_server_with_a_password_a_dead_replica_hides_no_finding() {
    let mut group = Group::healthy(&PASSWORDS, "-a old");
    await_ok(&group.lab, "localhost:@0 -a old", 5);
    group.kill(REPLICA);
    await_finding(&group.lab, "@0 -a old", "warning not-checked", "which no other server lists");
    group.call_sentinels("SENTINEL SET cache quorum 4");
    await_finding(&group.lab, "@0 -a old", "warning quorum", "of the 4 votes");
}
