//! Commands that only read.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::harness::{Lab, RUSSET, expect, wait_until};

#[test]
fn check_reports_each_problem_with_its_severity() {
    let mut lab = Lab::cluster(3, 1, "--cluster-replica-no-failover yes");
    expect(&mut lab.tool("cluster check @0"), 1, "[no-failover]");
    let healthy = lab.ok("cluster check @0 --ignore no-failover");
    assert!(
        healthy.starts_with("OK") && healthy.contains("[single-host]") && healthy.contains("[open-bus]"),
        "{healthy}"
    );
    lab.call::<()>(1, "CONFIG SET maxmemory 1gb masterauth hunter2");
    lab.call::<()>(2, "ACL SETUSER shop on >secret");
    lab.call::<()>(4, "CONFIG SET masteruser nobody masterauth hunter2");
    lab.call::<()>(4, "CLIENT KILL TYPE master");
    lab.call::<()>(4, "CONFIG SET cluster-announce-hostname russet-4.russet-headless.shop.svc.cluster.local");
    let report = expect(&mut lab.tool("cluster check @0"), 1, "WARNING");
    for finding in ["maxmemory differs", "masterauth differs", "user \"shop\" differs", "[replica-down]"] {
        assert!(report.contains(finding) && !report.contains("hunter2"), "{finding}: {report}");
    }
    for text in [report, lab.ok("cluster status @0")] {
        // A command stays on one line, so that it can be copied.
        let fits = |line: &str| line.len() <= 80 || line.trim_start().starts_with('`');
        assert!(text.contains("russet-4.russet") && text.lines().all(fits), "{text}");
    }
    lab.fails("ping @4 --ready", "not in sync");
    lab.fails("cluster failover @1 --yes", "no connected replica");
    assert_eq!(lab.json("cluster status @0")["state"], "degraded");
    assert_eq!(lab.json("cluster call @0 --replicas ECHO -1")["nodes"][2]["reply"], "-1");
    assert!(!lab.ok("cluster call @0 ECHO \x1b[2J").contains('\x1b'));
    lab.fails("cluster call @0 FLUSHALL", "pass --yes");

    lab.stop(2, Signal::KILL);
    expect(&mut lab.tool("cluster check @0"), 2, "--force");
    expect(&mut lab.tool("cluster check @2"), 3, "Connection refused");
    expect(&mut lab.tool("cluster check @0 --ignore nosuch"), 3, "possible values");
    expect(&mut lab.tool("cluster --json check"), 3, "required");
    assert_eq!(lab.json("cluster status @0")["state"], "down");
    lab.fails("cluster call @0 PING", "Connection refused");
    lab.fails("cluster failover @5 --yes", "--force");
    lab.ok("cluster failover @5 --force --yes");
    expect(&mut lab.tool("cluster check @0"), 1, "[no-replica]");
    wait_until(|| lab.ok("cluster status @0").contains("3 shards"));
    lab.ok("cluster call @0 --masters PING");
    lab.call::<()>(3, "CLUSTER RESET SOFT");
    expect(&mut lab.tool("cluster check @0"), 2, "[disagreement]");
}

#[test]
fn check_finds_what_would_fail_the_next_failover_or_write() {
    let lab = Lab::cluster(3, 1, "");
    let everywhere = |line: &str| (0..6).for_each(|node| lab.call(node, line));
    everywhere("ACL SETUSER peer on >hunter2 +psync +replconf +ping");
    everywhere("CONFIG SET masteruser peer masterauth hunter2");
    lab.fill(30, "value");
    for (harm, remedy, code, text) in [
        ("CONFIG SET masterauth stale", "CONFIG SET masterauth hunter2", 1, "masterauth is not a password"),
        ("CONFIG SET masteruser nobody", "CONFIG SET masteruser peer", 1, "does not exist"),
        ("ACL SETUSER peer off", "ACL SETUSER peer on", 1, "is disabled"),
        ("ACL SETUSER peer -@admin", "ACL SETUSER peer +@all", 1, "lacks +psync +replconf"),
        ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", 1, "would refuse writes"),
        ("CONFIG SET min-replicas-to-write 2", "CONFIG SET min-replicas-to-write 0", 2, "refuses writes"),
        ("CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE", 1, "CLIENT PAUSE blocks"),
        ("CONFIG SET maxmemory-policy volatile-lru maxmemory 1", "CONFIG SET maxmemory 0", 1, "cannot evict"),
        ("CONFIG SET repl-ping-replica-period 60", "CONFIG SET repl-ping-replica-period 10", 1, "is idle"),
        (
            "CONFIG SET cluster-preferred-endpoint-type hostname",
            "CONFIG SET cluster-preferred-endpoint-type ip",
            1,
            "no hostname",
        ),
    ] {
        lab.ok("cluster check @0 --wait 60");
        everywhere(harm);
        assert!(!expect(&mut lab.tool("cluster check @0 --json"), code, text).contains("hunter2"));
        everywhere(remedy);
    }
    let _clients: Vec<_> = (0..40).map(|_| lab.connect(0)).collect();
    (3..6).for_each(|replica| lab.call(replica, "CONFIG SET maxclients 40"));
    expect(&mut lab.tool("cluster check @0"), 1, "[maxclients]");
}

#[test]
fn status_compares_only_the_data_with_maxmemory() {
    let lab = Lab::cluster(1, 1, "--maxmemory 4mb --maxmemory-policy allkeys-lru --repl-backlog-size 8mb");
    lab.fill(800, &"x".repeat(10_000));
    assert!(lab.shards()[0]["nodes"][0]["used_memory"].as_u64() > Some(8 << 20));
    let status = lab.ok("cluster status @0");
    let percent = status.split_whitespace().find_map(|word| word.strip_suffix('%')?.parse::<u32>().ok());
    assert!(matches!(percent, Some(80..=102)), "{status}");
    lab.ok("cluster check @0 --ignore few-masters --wait 60");
}

#[test]
fn a_slow_save_outlasts_the_timeout_of_call() {
    let lab = Lab::cluster(1, 0, "--rdb-key-save-delay 120000");
    lab.fill(10, "value");
    lab.ok("cluster call @0 SAVE --timeout 1");
}

#[test]
fn a_loading_server_is_live_but_not_ready() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --unixsocket socket");
    lab.ok("ping --socket 0/socket --ready --wait 60");
    for line in ["DEBUG POPULATE 20000", "SAVE"] {
        lab.call::<()>(0, line);
    }
    lab.fails("cluster status @0", "cluster support disabled");
    lab.stop(0, Signal::KILL);
    lab.fails("ping @0 --live", "Connection refused");
    lab.start(0, RUSSET, "--cluster-enabled no --key-load-delay 10000 --loading-process-events-interval-bytes 1024");
    wait_until(|| lab.ok("ping @0 --live --wait 60").contains("LOADING"));
    lab.fails("ping @0 --ready", "LOADING");
}

#[test]
fn check_config_finds_what_would_stop_a_server_and_writes_nothing() {
    let lab = Lab::new();
    for (content, options, code, text) in [
        ("bind ::1\nlogfile log\nappendonly yes\ncluster-enabled yes\nrequirepass a", "", 0, "without masterauth"),
        ("bind ::1\ncluster-enabled yes\nuser default on >a +@all", "", 0, "without masterauth"),
        ("bind ::1\ncluster-enabled yes\nuser default off", "", 0, "without masterauth"),
        ("port 1\nmaxmemory much", "", 1, "line 2"),
        ("user a on +nosuch", "", 1, "user declaration"),
        ("aclfile missing.acl", "", 1, "missing.acl"),
        ("tls-port 1", "", 1, "tls-cert-file"),
        ("rename-command nosuch x", "", 1, "No such command"),
        ("rename-command del xdel", "", 1, "already in use"),
        ("dir missing", "", 1, "not a directory"),
        ("dir missing\ndir /", "", 1, "not a directory"),
        ("dir \"\"", "", 1, "not a directory"),
        ("sentinel monitor m 127.0.0.1 1 2", "--sentinel", 0, "is valid"),
        ("sentinel auth-pass unknown x", "--sentinel --json", 1, "\"error\""),
    ] {
        fs::write(lab.dir.join("test.conf"), content).expect("a file");
        expect(&mut lab.tool(&format!("check-config test.conf {options}")), code, text);
    }
    assert_eq!(fs::read_dir(&lab.dir).expect("the directory").count(), 1);
    fs::write(lab.dir.join("cluster"), "nosuch 1").expect("a configuration named like a subcommand");
    lab.fails("cluster --port @0", "FATAL CONFIG");
}

#[test]
fn completions_and_man_pages_cover_the_subcommands() {
    let lab = Lab::new();
    let complete = "COMP_WORDS=(russet cluster reb) COMP_CWORD=2; _russet russet reb cluster; echo $COMPREPLY";
    fs::write(lab.dir.join("script"), lab.ok("completions bash") + complete).expect("a script");
    expect(Command::new("bash").arg(lab.dir.join("script")), 0, "rebalance");
    assert!(["zsh", "fish"].iter().all(|shell| lab.ok(&format!("completions {shell}")).contains("check-aof")));
    lab.ok("man pages");
    assert!(fs::read_to_string(lab.dir.join("pages/russet-cluster-restore.1")).expect("a page").contains("flush"));
    assert!(!expect(lab.tool("help cluster").env("RUSSET_PASSWORD", "hunter2"), 0, "remove-node").contains("hunter2"));
}

#[test]
fn help_and_mistyped_arguments_are_recognized() {
    let lab = Lab::new();
    for tool in ["check-rdb", "check-aof", "convert"] {
        assert!(lab.ok(&format!("{tool} --help")).contains(&format!("Usage: russet {tool}")));
    }
    lab.fails("clsuter status", "Did you mean `russet cluster`?");
    for rule in ["-append", "-hset"] {
        expect(&mut lab.tool(&format!("cluster call @0 ACL SETUSER shop {rule}")), 2, "put -- before");
        lab.fails(&format!("cluster call @0 -a -abc -- ACL SETUSER shop {rule}"), "Connection refused");
    }
}

#[test]
fn misses_sums_the_masters_and_names_those_that_are_missing() {
    let lab = Lab::cluster(3, 0, "--maxmemory 100mb --maxmemory-policy allkeys-lru");
    lab.fill(30, "value");
    lab.call::<()>(0, "GET \x1b[2J:{b}");
    let report = lab.json("cluster misses @0");
    assert_eq!([&report["total"]["keys"], &report["total"]["misses_never_seen"]], [30, 1]);
    assert_eq!(report["sizing"]["maxmemory"], 300 << 20);
    assert_eq!(lab.json("cluster misses @1 --this-node")["total"]["keys"], lab.call::<u64>(1, "DBSIZE"));
    let text = lab.ok("cluster misses @0");
    assert!(text.contains("key:") && text.contains("too little evidence") && !text.contains('\x1b'), "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    lab.call::<()>(2, "CONFIG SET cache-stats no");
    lab.fails("cluster misses @0", "Not included");
}

#[test]
fn check_reports_a_shard_in_one_of_several_zones() {
    let lab = Lab::cluster(3, 1, "--availability-zone north");
    let is_reported = || lab.ok("cluster check @0 --wait 60").contains("all its replicas run in \"north\"");
    assert!(!is_reported());
    lab.call::<()>(3, "CONFIG SET availability-zone south");
    assert!(is_reported());
    (4..6).for_each(|node| lab.call(node, "CONFIG SET availability-zone south"));
    assert!(!is_reported());
}
