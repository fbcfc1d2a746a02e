//! Commands that change directives, users and passwords on all nodes.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::Commands;
use redis::cluster::ClusterClient;
use rustix::process::Signal;

use super::harness::{Lab, RUSSET, expect};

/// Increments counters over ever new connections, until the sender is dropped. Any error fails the test.
fn load(lab: &Lab, password: &'static str) -> (Sender<()>, JoinHandle<()>) {
    let client = ClusterClient::new([format!("redis://:{password}@127.0.0.1:{}", lab.port(1))]).expect("a client");
    let (stop, stopped) = mpsc::channel();
    let thread = thread::spawn(move || {
        for round in 1u64.. {
            let mut connection = client.get_connection().expect("a login");
            for key in 0..10 {
                assert_eq!(connection.incr::<_, _, u64>(format!("{password}{key}"), 1).expect("a write"), round);
            }
            if stopped.recv_timeout(Duration::from_millis(10)) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    });
    (stop, thread)
}

fn finish((stop, thread): (Sender<()>, JoinHandle<()>)) {
    drop(stop);
    thread.join().expect("no request fails");
}

/// A master and its replica, each with a configuration file. Only the replica has an ACL file.
fn shard_with_files() -> Lab {
    let mut lab = Lab::new();
    for (node, users) in [(0, ""), (1, "aclfile users.acl")] {
        let (dir, port) = (lab.dir.join(node.to_string()), lab.port(node));
        let config = format!(
            "port {port}\nbind 127.0.0.1\ndir {}\nlogfile log\ncluster-enabled yes\nrepl-diskless-sync-delay 0\n\
             requirepass old\nmasterauth old\n{users}",
            dir.display()
        );
        fs::create_dir(&dir).and_then(|()| fs::write(dir.join("conf"), config)).expect("a file");
        fs::write(dir.join("users.acl"), "user default on >old ~* &* +@all").expect("a file");
        lab.launch(node, lab.tool(&format!("{node}/conf")));
    }
    lab.ok("cluster create @0 @1 --replicas 1 -a old --yes --wait 60");
    lab
}

#[test]
fn a_plan_is_validated_and_shows_old_values_and_new_problems() {
    let lab = shard_with_files();
    let line = |command: &str, rest: &str| format!("cluster {command} @0 -a old --dry-run {rest}");
    for (change, text) in [
        ("min-replicas-to-write 2", "refuses writes: min-replicas-to-write is 2, with 1 available"),
        ("cluster-replica-no-failover yes", "[no-failover]"),
        ("maxclients 1", "[maxclients]"),
        ("maxmemory 1kb", "cannot evict"),
        ("timeout 5", "set timeout to \"5\" (now \"0\")"),
    ] {
        expect(&mut lab.tool(&line("set-config", change)), 0, text);
    }
    assert!(!lab.ok(&line("set-config", "maxmemory 1gb appendonly yes")).contains("warning"));
    for (change, cause) in
        [("maxmemroy 1gb", "no directive"), ("maxmemory 1gig", "failed"), ("databases 2", "immutable")]
    {
        lab.fails(&line("set-config", change), cause);
    }
    assert!(lab.ok(&line("set-user", "shop on")).contains("creates user"));
    assert!(lab.ok(&line("set-user", "default on")).contains("now: on"));
    lab.fails(&line("set-user", "shop +gett"), "is invalid");
}

#[test]
fn an_option_that_would_undo_a_change_is_named() {
    let mut lab = Lab::new();
    fs::write(
        lab.dir.join("conf"),
        "cluster-enabled yes\nrequirepass old\ncluster-databases 4\ncluster-pinned-databases 2",
    )
    .expect("a file");
    fs::write(lab.dir.join("password"), "new").expect("a file");
    lab.launch(0, lab.tool("conf --port @0 --bind 127.0.0.1 --masterauth old"));
    lab.ok("cluster create @0 --replicas 0 -a old --yes --wait 60");
    let report = lab.ok("cluster rotate-password @0 -a old --new-password-file password --yes");
    assert!(report.contains("the option --masterauth restores") && !report.contains("--requirepass"), "{report}");
    assert!(!lab.ok("cluster set-config @0 -a old timeout 5 --yes").contains("the option"));
}

#[test]
fn a_rotation_under_load_causes_no_error_through_failovers() {
    let (lab, config) = (Lab::new(), "--config .cluster/@0.conf");
    lab.ok("cluster local start --port @0 -a old --appendonly no");
    fs::write(lab.dir.join("password"), "hunter2").expect("a file");
    let rotate = "cluster rotate-password @0 --new-password-file password -a old --yes";
    let fail_over = || {
        lab.ok(&format!("cluster failover @0 {config} --yes"));
        lab.ok(&format!("cluster check @0 {config} --wait 60"));
    };
    let old_clients = load(&lab, "old");
    assert!(lab.ok(rotate).contains("still valid"));
    fs::write(lab.dir.join("typo"), "hunter3").expect("a file");
    lab.fails("cluster rotate-password @0 --new-password-file typo -a old --yes --revoke-old", "mistyped");
    let new_clients = load(&lab, "hunter2");
    fail_over();
    finish(old_clients);
    lab.ok(&format!("{rotate} --revoke-old"));
    fail_over();
    finish(new_clients);
    lab.ok(&format!("{rotate} --revoke-old"));
    lab.ok("cluster local stop");
    lab.ok("cluster local start");
    lab.ok(&format!("cluster check @0 {config} --wait 60"));
    for node in 0..6 {
        lab.fails(&format!("ping @{node} -a old"), "WRONGPASS");
        lab.ok(&format!("ping --config .cluster/@{node}/node.conf"));
    }
}

#[test]
fn a_change_names_the_missed_node_and_is_completed_by_repeating_it() {
    let mut lab = shard_with_files();
    fs::write(lab.dir.join("copy.toml"), "requirepass = 'old'\n").expect("a file");
    fs::write(lab.dir.join("password"), "a \"new\" one").expect("a file");
    let command = |line: &str| format!("cluster --config copy.toml --yes {line}");
    lab.ok(&command("set-user @0 former on"));
    lab.ok(&command("set-user @0 shop on >first"));
    lab.stop(1, Signal::KILL);
    lab.fails(&command("set-config @0 masterauth wrong"), "could not replicate");
    let changes = [
        "set-config @0 timeout 300 maxmemory 75%",
        "set-user @0 shop -- <first >second +@all -flushall (+get ~a)",
        "delete-user @0 former",
        "rotate-password @0 --new-password-file password --revoke-old",
    ];
    for line in changes {
        lab.fails(&command(line), &format!("Missed:\n  cannot connect to 127.0.0.1:{}", lab.port(1)));
    }
    lab.fails(&command(changes[3]), "No password was revoked");
    assert_eq!(lab.ok("cli @0 -a old CONFIG GET masterauth"), "masterauth\nold\n");
    lab.launch(1, lab.tool("1/conf"));
    lab.ok("ping @1 -a old --ready --wait 60");
    for line in changes.iter() {
        assert!(lab.ok(&command(line)).contains("2 of 2"));
    }
    lab.restart(0..2);
    lab.ok(&command("check @0 --ignore few-masters --wait 60"));
    assert_eq!(lab.ok("cli @1 --user shop -a second ACL USERS"), "default\nshop\n");
    assert!(fs::read_to_string(lab.dir.join("1/conf")).expect("a file").contains("maxmemory 75%"));
}

#[test]
fn a_change_that_would_lock_out_the_nodes_or_the_tool_is_refused() {
    let lab = shard_with_files();
    let command = |line: &str| format!("cluster --config 0/conf --yes {line}");
    fs::write(lab.dir.join("two-lines"), "new\nold\n").expect("a file");
    for (line, cause) in [
        ("rotate-password @0 --new-password-file two-lines", "several lines"),
        ("set-config @0 requirepass new", "rotate-password"),
        ("set-config @0 primaryauth new", "could not replicate"),
        ("set-config @0 cluster-announce-ip 127.0.0.1", "each node"),
        ("set-config @0 cluster-bus-secret 0123456789abcdef cluster-bus-require-auth yes", "partition"),
        ("set-config @0 bind 127.0.0.2", "each node"),
        ("set-config @0 dir /", "not attempted"),
        ("set-config @0 save 60 1", "one value"),
        ("set-user @0 default resetpass >new", "could not replicate"),
        ("set-user @0 default -- -acl", "lock itself out"),
        ("rotate-password @0", "is empty"),
    ] {
        lab.fails(&command(line), cause);
    }
    assert!(!lab.ok(&command("set-user @0 admin on >hunter2 --dry-run")).contains("hunter2"));
    expect(lab.tool(&command("set-user @0 admin")).arg("~* on >hunter2"), 1, "separate argument");
    lab.ok(&command("set-user @0 admin on >hunter2 ~* +@all"));
    lab.ok(&command("set-config @0 masteruser admin masterauth hunter2"));
    lab.fails(&command("delete-user @0 admin"), "does not exist");
    lab.ok(&command("set-user @0 default off --user admin"));
    lab.ok(&command("check @0 --ignore few-masters --wait 60"));
}

#[test]
fn a_first_password_must_not_lock_out_the_replicas() {
    let lab = Lab::cluster(1, 1, "--masteruser peer");
    fs::write(lab.dir.join("password"), "hunter2").expect("a file");
    let rotate = "cluster rotate-password @0 --new-password-file password --revoke-old --no-persist --yes";
    lab.fails(rotate, "masterauth is not set");
    lab.ok("cluster set-config @0 masteruser default --no-persist --yes");
    lab.ok(rotate);
    lab.ok("cluster check @0 -a hunter2 --ignore few-masters --wait 60");
}

#[test]
fn call_asks_only_before_most_keys_are_evicted() {
    let lab = Lab::cluster(1, 0, "--maxmemory-policy allkeys-lru");
    lab.fill(1000, &"x".repeat(10_000));
    for harmful in ["maxmemory 75", "timeout 0 MAXMEMORY 2mb"] {
        lab.fails(&format!("cluster call @0 CONFIG SET {harmful}"), "would evict");
    }
    for harmless in ["maxmemory 75%", "maxmemory 0", "maxmemory-policy volatile-lru maxmemory 75"] {
        lab.ok(&format!("cluster call @0 CONFIG SET {harmless}"));
    }
    lab.fails("cluster call @0 CONFIG SET maxmemory-policy allkeys-lfu", "would evict");
    lab.fails("cluster set-config @0 maxmemory-policy allkeys-lfu", "--no-persist");
    expect(
        &mut lab.tool("cluster set-config @0 maxmemory-policy allkeys-lfu --no-persist --dry-run"),
        0,
        "would evict",
    );
    assert_eq!(lab.key_count(), 1000);
    lab.ok("cluster call @0 CONFIG SET maxmemory 8mb maxmemory-policy allkeys-lru");
    lab.ok("cluster call @0 CONFIG SET maxmemory 75 --yes");
}

#[test]
fn add_node_checks_the_rights_of_masteruser_before_it_joins() {
    let options = "--masteruser peer --masterauth secret --user peer on >secret +ping";
    let mut lab = Lab::cluster(1, 0, options);
    lab.fill(100, "value");
    lab.start(1, RUSSET, options);
    lab.fails("cluster add-node @0 @1 --as-replica --yes --wait 60", "lacks +psync +replconf");
    lab.fails("cluster add-node @0 @1 --yes", "lacks +cluster|syncslots");
    assert_eq!(lab.call::<String>(1, "CLUSTER NODES").lines().count(), 1);
    lab.call::<()>(1, "ACL SETUSER peer +cluster|syncslots");
    lab.ok("cluster add-node @0 @1 --yes");
    assert!(lab.call::<u64>(1, "DBSIZE") > 0);
}

#[test]
fn settings_from_outside_the_main_file_are_not_saved_unnoticed() {
    for (included, options, code, text) in [
        ("user shop on", "", 1, "CONFIG REWRITE could fail on them"),
        ("", "--user shop on", 1, "CONFIG REWRITE could fail on them"),
        ("timeout 2000", "--include included", 0, "timeout in an included file restores"),
    ] {
        let mut lab = Lab::new();
        fs::write(lab.dir.join("conf"), "cluster-enabled yes\ntimeout 1000\ninclude included").expect("a file");
        fs::write(lab.dir.join("included"), included).expect("a file");
        lab.launch(0, lab.tool(&format!("conf --port @0 --bind 127.0.0.1 {options}")));
        lab.ok("cluster create @0 --replicas 0 --yes --wait 60");
        expect(&mut lab.tool("cluster set-config @0 timeout 3000 --yes"), code, text);
        lab.restart(0..1);
        lab.ok("ping @0 --wait 10");
    }
}

#[test]
fn set_config_overrides_a_file_that_the_main_file_includes() {
    let mut lab = Lab::new();
    fs::write(lab.dir.join("conf"), "cluster-enabled yes\ntimeout 1000\ninclude included").expect("a file");
    fs::write(lab.dir.join("included"), "timeout 2000").expect("a file");
    lab.launch(0, lab.tool("conf --port @0 --bind 127.0.0.1"));
    lab.ok("cluster create @0 --replicas 0 --yes --wait 60");
    assert!(!lab.ok("cluster set-config @0 timeout 3000 --yes").contains("included file"));
    lab.restart(0..1);
    lab.ok("ping @0 --wait 10");
    assert!(lab.ok("cli @0 CONFIG GET timeout").contains("3000"));
}

#[test]
fn spread_skips_a_replica_with_less_memory_or_missing_users() {
    let lab = Lab::cluster(3, 1, "");
    // Only the promotion of node 3 improves the spread.
    for node in 0..6 {
        let zone = if node == 3 { "two" } else { "one" };
        lab.call::<()>(node, &format!("CONFIG SET availability-zone {zone}"));
    }
    lab.call::<()>(3, "CONFIG SET maxmemory 200mb");
    assert!(lab.ok("cluster spread @0 --yes").contains("less maxmemory"));
    for master in 0..3 {
        lab.call::<()>(master, "CONFIG SET maxmemory 100mb");
        lab.call::<()>(master, "ACL SETUSER shop");
    }
    assert!(lab.ok("cluster spread @0 --yes").contains("lacks the user \"shop\""));
    // More memory and further users are no obstacle.
    lab.call::<()>(3, "ACL SETUSER shop");
    lab.call::<()>(3, "ACL SETUSER reports");
    assert!(lab.ok("cluster spread @0 --yes").contains("with 1 failover"));
}
