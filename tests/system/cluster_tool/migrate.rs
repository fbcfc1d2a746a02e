//! `russet migrate`.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::cluster::ClusterClient;
use redis::{ConnectionLike, RedisResult, cmd};
use rustix::process::{Pid, Signal, kill_process};

use super::harness::{Lab, RUSSET, expect, wait_until};
use crate::environment::reference_server;

const SECURED: &str = "requirepass hunter2\nuser shop on >apple ~* +@all -@admin (%R~report:* +get)\nmaxmemory 200mb";
const LIBRARY: &str = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)";
const SETS: usize = 50;

#[test]
fn a_server_moves_from_redis_and_back_despite_interruptions() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    fs::write(lab.dir.join("users.acl"), "").expect("an ACL file");
    start(&mut lab, 0..1, &redis, SECURED);
    start(&mut lab, 1..2, RUSSET, "requirepass temporary");
    start(&mut lab, 2..3, RUSSET, "aclfile ../users.acl");
    for line in
        ["HSET h a 1 b 2", "ZADD z 0.1 a 1e30 b", "XADD x * a 1", "RPUSH l a", "-n 3 SET s a EX 9999", "PFADD p a"]
    {
        admin(&lab, 0, line);
    }
    expect(lab.tool("cli @0 -a hunter2 FUNCTION LOAD").arg(LIBRARY), 0, "shop");
    let mut ports = [lab.port(0), lab.port(1)].into_iter().cycle();
    let shop = Shop::start(move || connect(ports.next().expect("a cycle")));

    let line = "migrate redis://:hunter2@localhost:@0 redis://:temporary@localhost:@1 @2";
    let plan = lab.ok(&format!("{line} --dry-run"));
    assert!(
        plan.contains("copy the user shop") && plan.contains("set maxmemory") && !plan.contains("hunter2"),
        "{plan}"
    );
    assert_eq!(lab.call::<Vec<String>>(2, "ACL USERS"), ["default"]);
    migrate_with_interruptions(&lab, line);
    shop.await_writes(&lab, 1);
    await_roles(&lab, 0..3, 1..2);
    assert_eq!(lab.ok("cli @1 --user shop -a apple FCALL answer 0"), "42\n");

    admin(&lab, 1, "ACL SETUSER later on >pear +ping");
    lab.ok("migrate @1 @0 -a hunter2 --yes");
    shop.await_writes(&lab, 0);
    let written = shop.stop();
    restart(&mut lab, 0..3);
    await_roles(&lab, 0..3, 0..1);
    lab.ok("ping @0 --user later -a pear");
    lab.ok("migrate @0 @1 @2 -a hunter2 --yes");
    restart(&mut lab, 0..3);
    await_roles(&lab, 0..3, 1..2);
    (0..3).for_each(|node| assert_eq!(stored(connect(lab.port(node))), written));
    assert_eq!(admin(&lab, 1, "CONFIG GET maxmemory"), "maxmemory\n209715200\n");
}

#[test]
fn a_cluster_moves_from_valkey_and_back() {
    let Some(valkey) = reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..6, &valkey, &format!("cluster-enabled yes\nmasterauth hunter2\n{SECURED}"));
    start(&mut lab, 6..12, RUSSET, "cluster-enabled yes");
    lab.ok("cluster create @0 @1 @2 @3 @4 @5 --replicas 1 -a hunter2 --yes");
    let client = ClusterClient::new([url(lab.port(0))]).expect("a client");
    let connect = move || -> Connected { Ok(Box::new(client.get_connection()?)) };
    let shop = Shop::start(connect.clone());
    lab.fails("migrate @0 @6 @7 -a hunter2 --yes", "has 3 shards");
    lab.ok("migrate @0 @6 @7 @8 @9 @10 @11 -a hunter2 --yes");
    await_roles(&lab, 0..12, 6..9);
    assert!(lab.ok("migrate @0 @6 @7 @8 @9 @10 @11 -a hunter2 --dry-run").contains("already is the master"));
    lab.ok("migrate @6 @0 @1 @2 @3 @4 @5 -a hunter2 --yes");
    let written = shop.stop();
    await_roles(&lab, 0..12, 0..3);
    restart(&mut lab, 0..12);
    await_roles(&lab, 0..12, 0..3);
    assert_eq!(stored(connect()), written);
    lab.ok("ping @11 --user shop -a apple");
}

#[test]
fn after_the_switch_only_the_commands_that_the_old_server_lacks_are_refused() {
    let Some(redis) = reference_server("RUSSET_TEST_ORACLE") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..1, &redis, "repl-rdb-channel no");
    start(&mut lab, 1..2, RUSSET, "");
    assert!(lab.ok("migrate @0 @1 --dry-run").contains("has repl-rdb-channel no; set it to yes"));
    lab.call::<()>(0, "CONFIG SET repl-rdb-channel yes");
    lab.ok("migrate @0 @1 --yes");
    for request in ["SET a 1", "BITOP ONE b a", "HSETEX h EX 999 FIELDS 1 f v"] {
        lab.call::<()>(1, request);
    }
    let refusal = cmd("ARSET").arg(&["r", "0", "v"]).exec(&mut lab.connect(1)).expect_err("Redis 8.2 has no arrays");
    assert!(refusal.to_string().contains("a replica whose version lacks it"), "{refusal}");
    lab.ok("migrate @1 @0 --yes --skip arset");
    assert_eq!(lab.call::<u64>(0, "EXISTS a b h"), 3);
}

#[test]
fn going_back_does_not_restore_a_deleted_user() {
    let Some(valkey) = reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..1, &valkey, SECURED);
    start(&mut lab, 1..2, RUSSET, "");
    lab.ok("migrate @0 @1 -a hunter2 --yes");
    admin(&lab, 1, "ACL DELUSER shop");
    let back = "migrate @1 @0 -a hunter2";
    lab.fails(&format!("{back} --yes"), "remove it there with ACL DELUSER, or keep it with --skip shop");
    assert!(lab.ok(&format!("{back} --dry-run --skip shop")).contains("keeps the user shop"));
    admin(&lab, 0, "ACL DELUSER shop");
    lab.ok(&format!("{back} --yes"));
}

#[test]
fn a_mixed_cluster_needs_the_waiver_until_the_old_nodes_are_retired() {
    let Some(valkey) = reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut lab = Lab::new();
    let exposed = "cluster-enabled yes\nbind 0.0.0.0\n";
    let secret = "cluster-bus-secret 0123456789abcdef\ncluster-bus-require-auth yes";
    start(&mut lab, 0..1, &valkey, exposed);
    start(&mut lab, 1..3, RUSSET, &format!("{exposed}{secret}"));
    lab.ok("cluster create @0 --yes --wait 60");
    lab.ok("cluster set-config @0 timeout 300 --yes");
    let waiver = "`cluster-bus-port-protected-mode no` and `cluster-bus-require-auth no`";
    lab.fails("migrate @0 @1 @2 --yes", waiver);
    for node in 1..3 {
        admin(&lab, node, "CONFIG SET cluster-bus-port-protected-mode no cluster-bus-require-auth no");
    }
    assert!(lab.ok("migrate @0 @1 @2 --dry-run").contains("is not authenticated; keep it behind a firewall"));
    lab.ok("migrate @0 @1 @2 --yes");
    let remedy = || {
        let output = lab.tool("check @1 --json").output().expect("the tool runs");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a report");
        let findings = report["findings"].as_array().expect("findings");
        let finding = findings.iter().find(|finding| finding["code"] == "open-bus")?;
        Some(finding["remedy"].as_str()?.to_owned())
    };
    assert!(remedy().is_some_and(|remedy| remedy.contains("Redis and Valkey cannot use cluster-bus-secret")));

    lab.ok("cluster remove-node @1 @0 --shutdown --yes --wait 60");
    let steps = remedy().expect("the finding").replace("SECRET", "a-new-random-bus-secret");
    for command in steps.split('`').filter_map(|text| text.strip_prefix("russet ")) {
        lab.ok(&format!("{command} --yes"));
        let is_authenticated = |node| admin(&lab, node, "INFO").contains("cluster_bus_unauthenticated_links:0");
        wait_until(|| (1..3).all(is_authenticated));
    }
    assert_eq!(remedy(), None);
    assert!(admin(&lab, 2, "CONFIG GET cluster-bus-port-protected-mode").contains("yes"));
    let reopen = "cluster set-config @1 --dry-run cluster-bus-require-auth no";
    lab.fails(reopen, "cluster-bus-port-protected-mode no");
    lab.ok(&format!("{reopen} cluster-bus-port-protected-mode no"));
}

#[test]
fn a_group_moves_under_a_redis_sentinel() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..1, &redis, SECURED);
    start(&mut lab, 1..2, RUSSET, "");
    // A sentinel would take ten seconds to discover a later replica.
    lab.ok("migrate @0 @1 -a hunter2 --no-switch --yes");
    let monitor = format!("sentinel monitor shop 127.0.0.1 {} 1\nsentinel auth-pass shop hunter2", lab.port(0));
    start(&mut lab, 2..3, &redis, &monitor);
    let mut sentinel = lab.connect(2);
    let shop = Shop::start(move || {
        let (_, port): (String, u16) =
            cmd("SENTINEL").arg(&["GET-MASTER-ADDR-BY-NAME", "shop"]).query(&mut sentinel)?;
        connect(port)
    });
    wait_until(|| admin(&lab, 0, "PUBSUB CHANNELS").contains("hello"));
    lab.fails("migrate @0 @1 -a hunter2 --yes", "sentinels monitor");
    lab.fails("migrate @2 @1 -a hunter2 --master-name other --yes", "monitors [\"shop\"]");
    lab.ok("migrate @2 @1 -a hunter2 --yes");
    shop.await_writes(&lab, 1);
    lab.ok("migrate @2 @1 -a hunter2 --yes");
    await_roles(&lab, 0..2, 1..2);
    assert_eq!(shop.stop(), stored(connect(lab.port(1))));
}

#[test]
fn obstacles_to_a_migration_are_reported_before_any_change() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "user reader on nopass +json.get\nmaxmemory 1gb");
    lab.start(1, &redis, "--cluster-enabled no --databases 2 --requirepass hunter2");
    lab.ok("ping @1 --live --wait 60");
    for line in ["JSON.SET doc $ 1", "HSETEX h EX 9999 FIELDS 1 a 1", "FT.CREATE books SCHEMA a TEXT"] {
        admin(&lab, 0, line);
    }
    let refusal = expect(&mut lab.tool("migrate @0 @1 -a hunter2 --yes --json"), 1, "nothing was changed");
    for cause in [
        "ReJSON-RL",
        "hash fields",
        "--skip books",
        "--skip hsetex",
        "--skip reader",
        "databases 16",
        "--no-persist",
        "requires a password",
    ] {
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }
    assert_eq!(admin(&lab, 1, "CONFIG GET maxmemory") + &admin(&lab, 1, "ACL USERS"), "maxmemory\n0\ndefault\n");
    lab.fails("migrate @1 @0 -a hunter2 --yes", "must be empty");
    lab.fails("migrate @0 localhost:@0 --yes", "same server");
}

#[test]
fn a_write_that_failed_on_the_target_between_two_runs_prevents_the_switch() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "");
    start(&mut lab, 1..2, RUSSET, "propagation-error-behavior ignore");
    admin(&lab, 0, "SET k 1");
    lab.ok("migrate @0 @1 --no-switch --yes");
    for line in ["CONFIG SET replica-read-only no", "SET k text", "CONFIG SET replica-read-only yes"] {
        admin(&lab, 1, line);
    }
    admin(&lab, 0, "INCR k");
    lab.fails("migrate @0 @1 --no-compare --yes", "could not apply");
}

#[test]
fn differing_data_or_a_lack_of_memory_prevent_the_switch() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "maxmemory-policy allkeys-lru");
    for line in ["SET s a", "HSET h a 1", "ZADD z 1 a", "SETRANGE large 9000000 a"] {
        admin(&lab, 0, line);
    }
    assert_eq!(lab.json("migrate @0 @1 --no-switch --yes")["compared_keys"], 4);
    for (damage, cause) in [
        ("SET s b", "\"s\""),
        ("PEXPIREAT s 9999999999999", "\"s\""),
        ("HSET h a 2", "\"h\""),
        ("ZADD z 2 a", "\"z\""),
        ("DEL s", "\"s\""),
        ("SET more a", "1 additional key"),
    ] {
        for line in ["CONFIG SET replica-read-only no", damage, "CONFIG SET replica-read-only yes"] {
            admin(&lab, 1, line);
        }
        lab.fails("migrate @0 @1 --yes", cause);
        admin(&lab, 0, damage);
    }
    admin(&lab, 1, "CONFIG SET maxmemory 8mb");
    lab.fails("migrate @0 @1 --yes", "--allow-eviction");
    await_roles(&lab, 0..2, 0..1);
    lab.ok("migrate @0 @1 --allow-eviction --yes");
}

#[test]
fn writes_resume_if_the_target_dies_during_the_switch() {
    let mut lab = Lab::new();
    let proxy = TcpListener::bind(("127.0.0.1", lab.port(2))).expect("a port");
    let announced = format!("replica-announce-port {}", lab.port(2));
    start(&mut lab, 0..1, RUSSET, "");
    start(&mut lab, 1..2, RUSSET, &announced);
    let tool = lab.tool("migrate @0 @1 --yes").stderr(Stdio::piped()).spawn().expect("the tool starts");
    // Only the tool's connection is forwarded, so that of the old master stalls.
    let mut accepted = None;
    proxy.set_nonblocking(true).expect("a socket option");
    wait_until(|| {
        accepted = proxy.accept().ok();
        accepted.is_some()
    });
    let (client, _) = accepted.expect("a connection");
    let server = TcpStream::connect(("127.0.0.1", lab.port(1))).expect("a connection");
    for pair in [[&client, &server], [&server, &client]] {
        let [mut from, mut to] = pair.map(|stream| stream.try_clone().expect("a socket"));
        thread::spawn(move || from.set_nonblocking(false).and_then(|()| io::copy(&mut from, &mut to)));
    }
    wait_until(|| admin(&lab, 0, "INFO replication").contains("failover-in-progress"));
    for signal in [Signal::INT, Signal::HUP] {
        kill_process(Pid::from_child(&tool), signal).expect("a signal");
    }
    lab.stop(1, Signal::KILL);
    drop(proxy);
    let output = tool.wait_with_output().expect("the tool exits");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is still the master"), "{output:?}");
    admin(&lab, 0, "SET a 1");
}

#[test]
fn a_failed_switch_leaves_the_sentinels_their_candidates() {
    let mut lab = Lab::new();
    let replica = format!("replicaof 127.0.0.1 {}\nreplica-priority 7", lab.port(0));
    let monitor = format!("sentinel monitor shop 127.0.0.1 {} 1", lab.port(0));
    start(&mut lab, 0..1, RUSSET, "");
    start(&mut lab, 1..2, RUSSET, &replica);
    start(&mut lab, 2..3, RUSSET, "user default on nopass ~* &* +@all -psync");
    await_roles(&lab, 0..2, 0..1);
    lab.ok("migrate @0 @2 --skip default --no-switch --yes");
    start(&mut lab, 3..4, RUSSET, &monitor);
    lab.fails("migrate @3 @2 --skip default --yes", "is still the master");
    assert_eq!(admin(&lab, 1, "CONFIG GET replica-priority"), "replica-priority\n7\n");
    await_roles(&lab, 0..3, 0..1);

    start(&mut lab, 4..5, RUSSET, "");
    wait_until(|| admin(&lab, 0, "PUBSUB CHANNELS").contains("hello"));
    lab.fails("migrate @4 @0 --yes", "sentinels monitor the target");
}

#[test]
fn a_remote_replica_is_not_directed_to_a_loopback_address() {
    let mut lab = Lab::new();
    // To the tool, 127.1 is the name of another host.
    let replica = format!("replicaof 127.0.0.1 {}\nreplica-announce-ip 127.1", lab.port(0));
    start(&mut lab, 0..2, RUSSET, "");
    start(&mut lab, 2..3, RUSSET, &replica);
    wait_until(|| admin(&lab, 0, "INFO replication").contains("state=online"));
    lab.fails("migrate @0 @1 --yes", "give its network address");
}

#[test]
fn the_printed_command_goes_back_to_a_server_without_a_configuration_file() {
    let mut lab = Lab::new();
    lab.launch(0, lab.tool("--port @0 --bind 127.0.0.1 --repl-diskless-sync-delay 0"));
    lab.ok("ping @0 --wait 60");
    start(&mut lab, 1..2, RUSSET, "");
    let summary = lab.ok("migrate @0 @1 --yes");
    let command = summary.lines().find_map(|line| line.strip_prefix("  russet ")).expect("a command");
    lab.ok(&format!("{command} --yes"));
    assert!(lab.call::<String>(0, "INFO replication").contains("role:master"));
}

#[test]
fn a_target_must_not_share_files_with_the_source() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "appendonly yes");
    admin(&lab, 0, "SET a 1");
    start(&mut lab, 1..2, RUSSET, "dir ../0\ndbfilename other.rdb");
    lab.fails("migrate @0 @1 --yes", "0/appendonlydir");
    lab.fails("migrate @0 @1 --copy --yes", "0/appendonlydir");
    let included = format!("include ../0/server.conf\nport {}", lab.port(2));
    start(&mut lab, 2..3, RUSSET, &included);
    lab.fails("migrate @0 @2 --yes", "0/server.conf");
    lab.launch(3, lab.tool("0/server.conf --port @3"));
    lab.ok("ping @3 --wait 60");
    lab.fails("migrate @0 @3 --yes", "0/server.conf");
    lab.ok("migrate @0 @3 --no-persist --dry-run");
    start(&mut lab, 4..5, RUSSET, "dir ../0\ndbfilename third.rdb\nappenddirname other");
    lab.ok("migrate @0 @4 --dry-run");
    lab.fails("migrate @4 @0 --yes", "swapped?");
}

#[test]
fn a_target_keeps_its_percentage_and_must_hold_the_data() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "maxmemory 100mb\nmaxmemory-policy allkeys-lru");
    start(
        &mut lab,
        1..2,
        RUSSET,
        "process-memory-limit 48mb\nmaxmemory 60%\nuser former on nopass\nvalue-compression yes",
    );
    let plan = lab.ok("migrate @0 @1 --dry-run");
    for text in ["keeps maxmemory 60%", "keeps the user former", "going back will need memory for the uncompressed"] {
        assert!(plan.contains(text), "{text}: {plan}");
    }
    admin(&lab, 1, "CONFIG SET value-compression no");
    admin(&lab, 0, "SETRANGE large 60000000 x");
    lab.fails("migrate @0 @1 --yes", "cannot hold the data");
    admin(&lab, 0, "DEL large");
    lab.ok("migrate @0 @1 --yes");
    let path = lab.dir.join("1/server.conf");
    let saved = fs::read_to_string(&path).expect("a file");
    assert!(saved.contains("maxmemory 60%"), "{saved}");

    fs::write(&path, saved + "\nrequirepass later\nuser default on >earlier").expect("a file");
    assert!(lab.ok("check-config 1/server.conf").contains("warning: requirepass is ignored"));
    lab.restart(1..2);
    wait_until(|| fs::read_to_string(lab.dir.join("1/log")).is_ok_and(|log| log.contains("requirepass is ignored")));
    fs::write(&path, "requirepass same\nuser default on >same").expect("a file");
    assert!(!lab.ok("check-config 1/server.conf").contains("ignored"));
}

#[test]
fn a_full_source_keeps_its_keys_and_pfcount_is_no_difference() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..1, &redis, "maxmemory-policy volatile-lru");
    start(&mut lab, 1..3, RUSSET, "");
    fill(&lab, 0, 200, 10_000);
    cmd("RPUSH").arg("list").arg(vec!["x".repeat(3000); 700]).exec(&mut lab.connect(0)).expect("a list");
    admin(&lab, 0, "PFADD visitors a b");
    lab.ok("migrate @0 @1 --no-switch --no-compare --yes");
    admin(&lab, 1, "PFCOUNT visitors");
    let used: u64 = lab.call::<redis::InfoDict>(0, "INFO memory").get("used_memory").expect("a field");
    admin(&lab, 0, &format!("CONFIG SET maxmemory {used}"));
    lab.ok("migrate @0 @1 --no-switch --skip maxmemory --yes");
    lab.ok("migrate @0 @2 --copy --idle 0 --yes");
    let kept: u32 = lab.call(0, "DBSIZE");
    assert!(kept >= 140, "{kept} keys: the replies and connections have taken more than 600 KB");
}

#[test]
fn an_overflowing_replica_buffer_is_named_and_the_syncs_stop() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = Lab::new();
    start(
        &mut lab,
        0..1,
        &redis,
        "client-output-buffer-limit replica 32kb 0 0\nrepl-backlog-size 16kb\nrdb-key-save-delay 300000\nsave \"\"",
    );
    start(&mut lab, 1..2, RUSSET, "");
    fill(&lab, 0, 2, 100_000);
    thread::scope(|scope| {
        let tool = scope.spawn(|| lab.fails("migrate @0 @1 --yes", "Raise its client-output-buffer-limit"));
        wait_until(|| {
            fill(&lab, 0, 2, 100_000);
            tool.is_finished()
        });
    });
    assert!(admin(&lab, 1, "CONFIG GET masteruser").contains("suspended"));
    admin(&lab, 0, "CONFIG SET rdb-key-save-delay 0");
    admin(&lab, 0, "CLIENT KILL TYPE replica");
    lab.ok("migrate @0 @1 --yes");
}

pub(super) fn fill(lab: &Lab, node: u16, count: usize, bytes: usize) {
    let (mut pipeline, value) = (redis::pipe(), "x".repeat(bytes));
    for index in 0..count {
        pipeline.set_ex(format!("key:{index}"), &value, 9999);
    }
    pipeline.exec(&mut lab.connect(node)).expect("the keys are written");
}

pub(super) fn start(lab: &mut Lab, nodes: Range<u16>, program: &str, directives: &str) {
    for node in nodes {
        let (dir, port) = (lab.dir.join(node.to_string()), lab.port(node));
        let common = format!("port {port}\nbind 127.0.0.1\nlogfile log\nrepl-diskless-sync-delay 0\n");
        fs::create_dir(&dir).and_then(|()| fs::write(dir.join("server.conf"), common + directives)).expect("a file");
        let mut command = Command::new(program);
        command.arg("server.conf").args(directives.starts_with("sentinel").then_some("--sentinel")).current_dir(dir);
        lab.launch(node, command);
        lab.ok(&format!("ping @{node} --live --wait 60"));
    }
}

fn restart(lab: &mut Lab, nodes: Range<u16>) {
    nodes.clone().for_each(|node| drop(admin(lab, node, "SAVE")));
    lab.restart(nodes);
}

#[track_caller]
fn admin(lab: &Lab, node: u16, line: &str) -> String {
    lab.ok(&format!("cli @{node} -a hunter2 -e {line}"))
}

#[track_caller]
pub(super) fn await_roles(lab: &Lab, nodes: Range<u16>, masters: Range<u16>) {
    for node in nodes {
        lab.ok(&format!("ping @{node} -a hunter2 --ready --wait 60"));
        assert_eq!(admin(lab, node, "ROLE").starts_with("master"), masters.contains(&node), "node {node}");
    }
}

/// Kills the tool as each phase begins, and then lets it finish.
fn migrate_with_interruptions(lab: &Lab, line: &str) {
    let line = format!("{line} --yes");
    for phase in ["Copying", "Replicating", "Comparing", "Switching", "is now"] {
        let mut tool = lab.tool(&line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the tool starts");
        let lines = BufReader::new(tool.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
        let seen: Vec<String> = lines.take_while(|line| !line.contains(phase)).collect();
        tool.kill().and_then(|()| tool.wait()).expect("the tool is killed");
        assert!(!seen.iter().any(|line| line.starts_with("error")), "{seen:#?}");
    }
    lab.ok(&line);
}

type Connected = RedisResult<Box<dyn ConnectionLike + Send>>;

fn url(port: u16) -> String {
    format!("redis://shop:apple@127.0.0.1:{port}")
}

fn connect(port: u16) -> Connected {
    Ok(Box::new(redis::Client::open(url(port))?.get_connection()?))
}

fn stored(connection: Connected) -> usize {
    let mut connection = connection.expect("a connection");
    (0..SETS).map(|set| cmd("SCARD").arg(set).query::<usize>(&mut *connection).expect("a size")).sum()
}

/// An application that adds consecutive numbers to sets. It reconnects after READONLY or a disconnect, and any other
/// error fails the test.
struct Shop {
    stop: Sender<()>,
    thread: JoinHandle<usize>,
}

impl Shop {
    fn start(mut connect: impl FnMut() -> Connected + Send + 'static) -> Shop {
        let (mut connection, (stop, stopped)) = (connect(), mpsc::channel());
        let thread = thread::spawn(move || {
            let mut count = 0;
            loop {
                let is_last = stopped.recv_timeout(Duration::from_millis(2)) != Err(RecvTimeoutError::Timeout);
                connection = match connection
                    .and_then(|mut open| cmd("SADD").arg(count % SETS).arg(count).exec(&mut *open).map(|()| open))
                {
                    Ok(_) if is_last => return count + 1,
                    Ok(open) => {
                        count += 1;
                        Ok(open)
                    }
                    Err(error)
                        if !is_last
                            && (error.is_io_error() || matches!(error.code(), Some("READONLY" | "UNBLOCKED"))) =>
                    {
                        connect()
                    }
                    Err(error) => panic!("a write failed: {error}"),
                };
            }
        });
        Shop { stop, thread }
    }

    fn await_writes(&self, lab: &Lab, node: u16) {
        let before = admin(lab, node, "SCARD 0");
        wait_until(|| self.thread.is_finished() || admin(lab, node, "SCARD 0") != before);
    }

    /// Returns the number of acknowledged writes.
    fn stop(self) -> usize {
        drop(self.stop);
        self.thread.join().expect("the application succeeds")
    }
}
