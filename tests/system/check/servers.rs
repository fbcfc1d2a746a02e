//! Deployments without sentinels, and the command line.

use std::fs;

use rustix::process::Signal;

use super::{await_finding, await_ok, follow_remedy, for_each_product, remedy, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET, expect};
use crate::environment;

#[test]
fn a_single_server_is_ok_until_it_refuses_writes() {
    let references = ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_VALKEY"].map(environment::reference_server);
    for program in references.iter().flatten().map(String::as_str).chain([RUSSET]) {
        let mut lab = Lab::new();
        start_server(&mut lab, 0, program, "");
        assert_eq!(lab.ok("check @0 --ignore stall").trim(), "OK: 0 problems in 1 node");
        assert!(!lab.ok("cli @0 INFO errorstats").contains("errorstat_ERR"));
        fs::write(lab.dir.join("other.conf"), "sentinel monitor other 127.0.0.1 1 1\n").expect("a file");
        expect(&mut lab.tool("check @0 --sentinel-config other.conf"), 3, "found no sentinel");
        lab.call::<()>(0, "DEBUG SLEEP 0.3");
        assert_eq!(await_finding(&lab, "@0", "notice stall", "DEBUG blocked")["state"], "ok");
        await_finding(&lab, "@0 --survive host", "warning host-loss", "without sentinels");
        lab.call::<()>(0, "CONFIG SET maxmemory 1");
        await_finding(&lab, "@0", "warning memory", "cannot evict");
        lab.call::<()>(0, "CONFIG SET min-replicas-to-write 1");
        await_finding(&lab, "@0", "critical min-replicas", "refuses writes");
    }
}

#[test]
fn a_chain_of_replicas_is_found_from_any_server() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "--min-replicas-to-write 1");
    start_server(&mut lab, 1, RUSSET, "--replicaof localhost @0 --appendonly yes");
    start_server(&mut lab, 2, RUSSET, "--replicaof 127.0.0.1 @1");
    for seed in ["@0", "localhost:@1", "@2"] {
        await_ok(&lab, seed, 3);
    }
    await_finding(&lab, "@0", "notice no-failover", "no sentinel");
    lab.call::<()>(1, "CONFIG SET requirepass secret");
    await_finding(&lab, "@0", "warning not-checked", "NOAUTH");
    await_finding(&lab, "@0 -a secret", "warning peer-access", "masterauth is not set");
    expect(&mut lab.tool("check @1"), 3, "RUSSET_PASSWORD");
    lab.stop(0, Signal::KILL);
    await_finding(&lab, "@2 -a secret", "critical unreachable", ":@0");
    await_finding(&lab, "@2 -a secret", "warning replica-down", ":@1");
    lab.ok("cli @1 -a secret REPLICAOF 127.0.0.1 @2");
    await_finding(&lab, "@2 -a secret", "critical disagreement", "should be the master");
}

#[test]
fn a_replica_that_could_not_apply_a_write_is_reported_until_it_has_resynced() {
    for_each_product(|program| {
        let mut lab = Lab::new();
        let replica = "--replicaof 127.0.0.1 @0 --replica-read-only no";
        start_server(&mut lab, 0, program, "");
        start_server(&mut lab, 1, program, replica);
        await_ok(&lab, "@0", 2);
        let diverge = |lab: &Lab, key: &str| {
            lab.call::<()>(1, &format!("SET {key} string"));
            lab.call::<()>(0, &format!("SADD {key} member"));
            await_finding(lab, "@0", "warning replica-diverged", ":@1 could not apply 1 of")
        };
        let report = diverge(&lab, "first");
        lab.stop(1, Signal::TERM);
        if remedy(&report, "replica-diverged").contains("without its RDB file") {
            fs::remove_file(lab.dir.join("1/dump.rdb")).expect("an RDB file");
        }
        start_server(&mut lab, 1, program, replica);
        await_ok(&lab, "@0", 2);
        assert_eq!(lab.call::<String>(1, "TYPE first"), "set");

        follow_remedy(&lab, &diverge(&lab, "second"), "replica-diverged");
        await_ok(&lab, "@0", 2);
    });
}

#[test]
fn a_replica_needs_as_many_databases_as_its_master() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "--databases 32");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0");
    start_server(&mut lab, 2, RUSSET, "--replicaof 127.0.0.1 @0 --databases 64");
    let report = await_finding(&lab, "@0", "warning config-differs", ":@1 has 16 databases, but its master has 32");
    assert!(remedy(&report, "config-differs").contains("`databases 32`"));
    lab.stop(1, Signal::TERM);
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0 --databases 32");
    await_ok(&lab, "@0", 3);
}

#[test]
fn a_user_that_a_read_replica_lacks_is_a_notice() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0 --user reports on >r +get");
    await_ok(&lab, "@0", 2);
    assert!(!lab.ok("check @0").contains("acl-differs"));
    lab.call::<()>(0, "ACL SETUSER shop on >new +get");
    let text = "user \"shop\" is missing or different on 127.0.0.1:@1";
    assert_eq!(await_finding(&lab, "@0", "notice acl-differs", text)["state"], "ok");
    lab.call::<()>(1, "ACL SETUSER shop on >old +get");
    assert_eq!(await_finding(&lab, "@1", "notice acl-differs", text)["state"], "ok");
    lab.call::<()>(1, "ACL SETUSER shop resetpass >new");
    assert!(!lab.ok("check @0").contains("acl-differs"));
}

#[test]
fn the_order_of_independent_rules_is_no_difference_in_a_cluster() {
    let redis = environment::reference_server("RUSSET_TEST_REDIS_7");
    for program in redis.as_deref().into_iter().chain([RUSSET]) {
        let mut lab = Lab::new();
        for node in 0..3 {
            lab.start(node, program, "");
        }
        lab.ok("cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
        // Redis 7.0 lists even identical rules in a different order in each process.
        let rules = "+info +cluster|nodes +cluster|info +slowlog|get +config|get +acl|list";
        for node in 0..3 {
            let mut rules: Vec<&str> = rules.split(' ').collect();
            rules.rotate_left(node.into());
            lab.call::<()>(node, &format!("ACL SETUSER monitor on >look {}", rules.join(" ")));
        }
        let report = await_finding(&lab, "@0", "warning no-replica", "");
        assert!(!report.to_string().contains("acl-differs"), "{report}");
        lab.call::<()>(2, "ACL SETUSER monitor -config|get");
        await_finding(&lab, "@0", "warning acl-differs", "\"monitor\" differs between 127.0.0.1:@2");
    }
}

#[test]
fn a_cluster_gets_the_findings_of_cluster_check_and_no_hot_key() {
    let lab = Lab::cluster(3, 0, "");
    // During a session, every request is sampled.
    lab.ok("cluster call @0 --yes HOTKEYS START METRICS 1 NET");
    lab.call::<()>(1, "DEBUG SLEEP 0.3");
    lab.ok("cluster check @0 --ignore no-replica --wait 55");
    for options in ["", "--json --survive host"] {
        let expected = expect(&mut lab.tool(&format!("cluster check @0 {options}")), 1, "no-replica");
        assert_eq!(expect(&mut lab.tool(&format!("check @0 --ignore stall {options}")), 1, ""), expected);
    }
    await_finding(&lab, "@0", "notice stall", "DEBUG blocked 127.0.0.1:@1");
    for command in ["INFO hotkeys", "HOTKEYS GET"] {
        let hot_keys = lab.ok(&format!("cluster call @0 --yes {command}"));
        assert!(!hot_keys.contains("russet:restore"), "{hot_keys}");
    }
}

#[test]
fn a_check_that_cannot_run_exits_with_3() {
    let lab = Lab::new();
    fs::write(lab.dir.join("empty.conf"), "").expect("a file");
    for (arguments, cause) in [
        ("", "ADDR"),
        ("@0", "Connection refused"),
        ("@0 --ignore nothing", "invalid value"),
        ("@0 --sentinel-config empty.conf", "no `sentinel monitor` line"),
        ("@0 --sentinel-password-file absent", "absent"),
    ] {
        expect(&mut lab.tool(&format!("check {arguments}")), 3, cause);
    }
}

#[test]
fn a_configuration_file_named_check_still_starts_a_server() {
    let mut lab = Lab::new();
    fs::write(lab.dir.join("check"), "bind 127.0.0.1\nlogfile log\n").expect("a file");
    lab.launch(0, lab.tool("check --port @0"));
    await_ok(&lab, "@0", 1);
}

#[test]
fn an_announced_sentinel_cannot_redirect_the_password() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "--user admin on >secret allchannels +@all");
    start_server(&mut lab, 1, RUSSET, "");
    let text = format!("bind 127.0.0.1\nlogfile other.log\nsentinel monitor other 127.0.0.1 {} 1\n", lab.port(1));
    fs::write(lab.dir.join("other.conf"), text).expect("a file");
    lab.launch(2, lab.tool("other.conf --sentinel --port @2"));
    let mut subscriber = lab.connect(0);
    redis::cmd("SUBSCRIBE").arg("__sentinel__:hello").exec(&mut subscriber).expect("a subscription");
    let hello = format!("127.0.0.1,{},{},0,other,127.0.0.1,{},0", lab.port(2), "a".repeat(40), lab.port(0));
    let mut publisher = lab.connect(0);
    // The thread ends with the server.
    std::thread::spawn(move || {
        while redis::cmd("PUBLISH").arg("__sentinel__:hello").arg(&hello).exec(&mut publisher).is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    });
    await_finding(
        &lab,
        "@0 --user admin -a secret",
        "warning not-checked",
        "127.0.0.1:@1, which no other server lists",
    );
    assert_eq!(lab.call::<Vec<redis::Value>>(1, "ACL LOG"), []);
}
