//! Local deployments, and the scripts that wrap them.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use super::harness::{Lab, RUSSET, expect, kill, wait_until};

#[test]
fn a_cluster_with_a_password_and_tls_keeps_its_settings_and_data() {
    let lab = Lab::new();
    let identity = rcgen::generate_simple_self_signed(["node".to_owned()]).expect("a certificate");
    for (name, content) in [
        ("tls.crt", identity.cert.pem().as_str()),
        ("tls.key", &identity.signing_key.serialize_pem()),
        ("password", "\u{feff}a \"quoted\" pass\r\n"),
        ("wide", "a\0b\0"),
        ("windows.crt", &format!("\u{feff}{}", identity.cert.pem().replace('\n', "\r\n"))),
        ("base.conf", "port 1\ndaemonize yes\ndir /nonexistent\nappendonly yes\nuser shop on nopass\n"),
    ] {
        fs::write(lab.dir.join(name), content).expect("a file");
    }
    let tls = "--cacert windows.crt --cert tls.crt --key tls.key";
    lab.ok(&format!("cluster local start --maxmemory 1gb --port @0 --config base.conf --password-file password {tls}"));
    lab.fails("cluster status @0", "TLS");
    lab.fails(&format!("cluster status @0 {tls}"), "RUSSET_PASSWORD");
    lab.fails(&format!("cluster status @0 {tls} -a wrong"), "WRONGPASS");
    lab.fails(&format!("cluster status @0 {tls} --peer-name other"), "certificate");
    for variable in ["RUSSET_PASSWORD", "REDISCLI_AUTH"] {
        expect(lab.tool(&format!("ping @5 --ready {tls}")).env(variable, "a \"quoted\" pass"), 0, "PONG");
    }
    lab.fails(&format!("cluster status @0 {tls} --password-file wide"), "UTF-16");
    let config = "--config .cluster/@0.conf";
    assert!(lab.ok(&format!("ping --live {config}")).contains(&format!(":{}: NOAUTH", lab.port(0))));
    assert!(!lab.ok(&format!("cluster check @0 {config}")).contains("open-bus"));
    lab.ok(&format!("cluster restore @0 {}/tests/data/cluster-backup-v1 {config} --yes", env!("CARGO_MANIFEST_DIR")));
    lab.ok(&format!("cluster rebalance @0 --weight @0=1.1 {config} --yes"));
    let proxy = proxy_port(&lab, 5, "rediss");
    lab.fails(&format!("ping {proxy} {tls}"), "NOAUTH");
    lab.ok(&format!("ping {proxy} {config}"));
    lab.fails("cluster local start -a other", "stop the running nodes");
    lab.fails("cluster local start --masters 4", "already contains");
    assert_eq!(lab.json("cluster local stop")["stopped"], 6);
    lab.ok("cluster local start");
    lab.ok("ping --ready --config .cluster/@3/node.conf");
    assert_eq!(lab.json(&format!("cluster status @0 {config}"))["shards"][0]["nodes"][0]["maxmemory"], 1 << 30);
    assert_eq!(lab.json(&format!("cluster backup @0 backup {config}"))["keys"], 10);
    lab.fails("cluster local destroy", "pass --yes");
    assert_eq!(lab.json("cluster local destroy --yes")["stopped"], 6);
    assert!(!lab.dir.join(".cluster").exists());
}

fn proxy_port(lab: &Lab, node: usize, scheme: &str) -> u16 {
    let status = lab.json("cluster local status");
    let url = status["nodes"][node]["proxy_url"].as_str().expect("a URL");
    url.strip_prefix(&format!("{scheme}://127.0.0.1:")).and_then(|port| port.parse().ok()).expect(url)
}

#[test]
fn proxy_ports_are_kept_unless_they_are_occupied_given_or_disabled() {
    let lab = Lab::new();
    let restart = |options: &str| {
        lab.ok("cluster local stop");
        lab.ok(&format!("cluster local start {options}"))
    };
    let ports = || [0, 1].map(|node| proxy_port(&lab, node, "redis"));
    let text = lab.ok("cluster local start --port @0 --masters 1 --replicas 1");
    let first = ports();
    assert!(text.contains(&format!("any other client, at redis://127.0.0.1:{}\n", first[0])), "{text}");
    lab.ok("cluster call @0 CONFIG REWRITE");
    lab.ok("cluster local stop");

    // The layout of an earlier release has no field for the proxy ports.
    let layout = r#"{"server_port":@0,"masters":1,"replicas":1,"sentinel_port":null,"is_formed":true}"#;
    let port = lab.port(0).to_string();
    fs::write(lab.dir.join(format!(".cluster/{port}.json")), layout.replace("@0", &port)).expect("a file");
    let _occupied = TcpListener::bind(("127.0.0.1", first[0])).expect("a listener");
    lab.ok("cluster local start");
    let second = ports();
    assert!(second[0] != first[0] && second[1] == first[1], "{first:?}, then {second:?}");
    lab.ok(&format!("ping {}", second[0]));

    assert!(!restart("--proxy-port 0").contains("redis://"));
    assert!(!restart("").contains("redis://"));
    lab.ok("cluster local stop");
    lab.fails("cluster local start --proxy-port @1", "overlaps");
    lab.ok("cluster local start --proxy-port @4");
    assert_eq!(ports(), [lab.port(4), lab.port(5)]);
}

#[test]
fn only_the_deployments_own_processes_and_files_are_touched() {
    let lab = Lab::new();
    let path = |name: &str| lab.dir.join(".cluster").join(&lab.words(name)[0]);
    let start = "cluster local start --port @0 --replicas 0";
    lab.fails(&format!("{start} --maxmemory much"), "maxmemory");
    let occupied = TcpListener::bind(("127.0.0.1", lab.port(8))).expect("a listener");
    lab.fails("cluster local start --port @7 --replicas 0", "cannot listen");
    drop(occupied);
    fs::create_dir_all(path("@1")).and_then(|()| fs::write(path("@1/dump.rdb"), "foreign")).expect("a foreign file");
    lab.fails(start, "not created by this command");
    lab.ok("cluster local destroy --port @0 --yes");
    fs::rename(path("@1"), path("foreign")).expect("the foreign directory still exists");
    lab.ok(start);

    let bystander = Command::new("cat").current_dir(path("@0")).stdin(Stdio::piped()).spawn().expect("a process");
    fs::write(path("@0/pid"), bystander.id().to_string())
        .and_then(|()| fs::remove_file(path("@1/pid")))
        .expect("stale pid files");
    lab.fails("cluster local destroy --yes", "Nothing was deleted");
    assert_eq!(lab.json("cluster local stop")["stopped"], 3);
    kill(bystander);
    fs::write(path("@2/nodes.conf"), "corrupt").expect("damage");
    lab.fails(start, "corrupted cluster config");
    assert_eq!(lab.json("cluster local destroy --yes")["stopped"], 0);
    assert!(path("foreign/dump.rdb").exists() && !path("@0").exists());
}

#[test]
fn a_restart_keeps_rewritten_settings_unless_they_are_given_again() {
    let lab = Lab::new();
    let restart = |options: &str| {
        lab.ok("cluster local stop");
        lab.ok(&format!("cluster local start {options}"));
    };
    let call = |command: &str| lab.ok(&format!("cluster call @0 --config .cluster/@0.conf {command}"));
    lab.ok("cluster local start --port @0 --replicas 0");
    lab.call::<()>(1, "CONFIG SET maxmemory 987654321");
    call("ACL SETUSER shop on >cart +ping");
    call("CONFIG SET requirepass first masterauth first cluster-bus-secret 0123456789abcdef");
    call("-a first CONFIG REWRITE");
    for _ in 0..2 {
        restart("");
        lab.fails("ping @2", "NOAUTH");
        let values = call("CONFIG GET maxmemory cluster-bus-secret");
        assert_eq!(["987654321", "0123456789abcdef"].map(|value| values.matches(value).count()), [1, 3]);
    }
    restart("-a second --maxmemory 0");
    lab.fails("ping @2 -a first", "WRONGPASS");
    lab.ok("ping @2 --user shop -a cart");
    assert!(!call("CONFIG GET maxmemory").contains("987654321"));
    lab.ok("cluster local stop");
    fs::write(lab.dir.join("open.conf"), "appendonly yes").expect("a file");
    lab.fails("cluster local start --config open.conf", "lacks requirepass");
}

#[test]
fn a_cluster_beyond_loopback_authenticates_its_bus() {
    let lab = Lab::new();
    let requires_auth = || lab.call::<Vec<String>>(1, "CONFIG GET cluster-bus-require-auth")[1] == "yes";
    // The file of a Redis node, with which Russet would not start.
    fs::write(lab.dir.join("redis.conf"), "cluster-enabled yes\n").expect("a file");
    lab.ok("cluster local start --port @0 --replicas 0 --config redis.conf");
    lab.ok("cluster status @0 --config redis.conf");
    assert!(!requires_auth());
    lab.fails("cluster local start --bind 0.0.0.0", "stop the running nodes");
    for options in ["--bind 0.0.0.0", ""] {
        lab.ok("cluster local stop");
        lab.ok(&format!("cluster local start {options}"));
        assert!(requires_auth());
    }
}

#[test]
fn local_sentinels_get_no_waiver_that_the_operator_has_not_given() {
    let lab = Lab::new();
    // The sentinels hold the password of this user, but need none themselves.
    fs::write(lab.dir.join("base.conf"), "user admin on >secret ~* &* +@all\n").expect("a file");
    let start = "sentinel local start --user admin -a secret";
    lab.ok(&format!("{start} --port @0 --server-port @3 --replicas 1 --config base.conf"));
    lab.ok("sentinel local stop");
    lab.fails(&format!("{start} --bind 0.0.0.0"), "Set the same requirepass on all sentinels");
    lab.ok(&format!("{start} --protected-mode no"));
}

#[test]
fn a_removed_node_restarts_outside_the_cluster() {
    let lab = Lab::new();
    lab.ok("cluster local start --port @0 --masters 1 --replicas 2");
    let id: String = lab.call(2, "CLUSTER MYID");
    lab.ok("cluster remove-node @0 @2 --shutdown --yes");
    wait_until(|| lab.ok("cluster local status").contains("not running"));
    assert!(lab.ok(&format!("cluster remove-node @0 @2 {id} --shutdown --yes")).contains("Nothing to remove"));
    assert!(lab.ok("cluster local start").contains("1 master and 1 replica, and 1 node outside the cluster"));
    assert_eq!(lab.json("cluster local status")["nodes"][2]["role"], "outside");
}

#[test]
fn stop_waits_for_a_node_that_writes_its_first_aof() {
    let lab = Lab::new();
    lab.ok("cluster local start --port @0 --masters 1 --replicas 0 --appendonly no --enable-debug-command yes");
    lab.call::<()>(0, "DEBUG POPULATE 1000");
    lab.call::<()>(0, "CONFIG SET rdb-key-save-delay 100000 appendonly yes");
    wait_until(|| lab.call::<String>(0, "INFO persistence").contains("aof_rewrite_in_progress:1"));
    let mut stop = lab.spawn("cluster local stop");
    let log = lab.dir.join(format!(".cluster/{}/log", lab.port(0)));
    wait_until(|| fs::read_to_string(&log).expect("the log").contains("Writing initial AOF"));
    lab.call::<()>(0, "CONFIG SET rdb-key-save-delay 0 appendonly no");
    assert!(stop.wait().expect("a status").success());
}

fn script(lab: &Lab, name: &str, line: &str) -> Command {
    let (mut command, prefix) = (
        Command::new(format!("{}/scripts/{name}", env!("CARGO_MANIFEST_DIR"))),
        format!("RUSSET_{}", name.to_uppercase()),
    );
    command
        .args(lab.words(line))
        .env("RUSSET_BIN", RUSSET)
        .env(format!("{prefix}_DIR"), lab.dir.join(format!(".{name}")));
    command
        .env(format!("{prefix}_PORT"), lab.port(0).to_string())
        .env("RUSSET_SENTINEL_SERVER_PORT", lab.port(3).to_string());
    command
}

#[test]
fn the_cluster_script_works_with_a_password() {
    let lab = Lab::new();
    expect(&mut script(&lab, "cluster", "nosuch"), 2, "scripts/cluster start");
    expect(&mut script(&lab, "cluster", "status"), 0, "not running");
    expect(&mut script(&lab, "cluster", "start --requirepass secret --timeout 100"), 0, "link up");
    expect(script(&lab, "cluster", "join").env("RUSSET_PASSWORD", "secret"), 0, "already form");
    assert!(lab.ok("cluster call @0 -a secret CONFIG GET timeout").contains("100"));
    expect(&mut script(&lab, "cluster", "destroy"), 0, "Stopped 6 nodes");
    lab.fails("ping @0 --live", "Connection refused");
}

#[test]
fn local_sentinels_fail_over_and_keep_the_roles() {
    let lab = Lab::new();
    expect(&mut script(&lab, "sentinel", "start --requirepass secret"), 0, "slaves=2,sentinels=3");
    let nodes = || lab.json("sentinel local status")["nodes"].clone();
    expect(Command::new("sh").args(["-c", &format!("kill -9 {}", nodes()[3]["pid"])]), 0, "");
    wait_until(|| !nodes().to_string().contains(&format!("127.0.0.1:{},", lab.port(3))));
    expect(&mut script(&lab, "sentinel", "stop"), 0, "Stopped 5 nodes");
    lab.ok("sentinel local start");
    assert_eq!(nodes()[3]["role"], "replica");
    expect(&mut script(&lab, "sentinel", "destroy"), 0, "Stopped 6 nodes");
}
