//! `russet cluster hotkeys` under loads whose hot keys and busy shards are known.

use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::Value as Reply;
use redis::cluster::{ClusterPipeline, cluster_pipe};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::harness::{Lab, RUSSET, expect, wait_until};
use crate::environment;
use crate::wait::{TIMEOUT, wait_for};

const MEASURE: &str = "cluster hotkeys @0 --seconds 1";

/// Runs `measure` while a client repeats 300 reads of different keys, and the requests that `add` appends.
fn under_load<T>(lab: &Lab, add: impl Fn(&mut ClusterPipeline, usize) + Sync, measure: impl FnOnce() -> T) -> T {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    let mut pipeline = cluster_pipe();
    for number in 0..300 {
        pipeline.get(format!("key:{number}"));
        add(&mut pipeline, number);
    }
    let mut client = lab.client();
    pipeline.exec(&mut client).expect("a first round");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                pipeline.exec(&mut client).expect("a round");
            }
        });
        let _stop = StopOnDrop(&is_done);
        measure()
    })
}

/// A node that is preempted during a command reports the delay as that command's time. That can dwarf the time of a hot
/// key, so that the tool cannot tell whether the key causes the load, or whether it is read or written.
fn conclusive_report(lab: &Lab) -> Value {
    wait_for(TIMEOUT, || {
        let report = lab.json(MEASURE);
        let remedies = remedies(&report);
        let is_cause_hidden = remedies.contains("is hot") && remedies.contains("No single key causes that");
        let is_access_hidden = remedies.contains("If it is mostly read");
        if is_cause_hidden || is_access_hidden { Err(report) } else { Ok(report) }
    })
}

fn remedies(report: &Value) -> String {
    report["remedies"].to_string()
}

fn has_session(lab: &Lab, node: u16) -> bool {
    lab.call::<Reply>(node, "HOTKEYS GET") != Reply::Nil
}

/// The command in backticks, without the program's name.
fn printed_command(text: &str) -> &str {
    text.split('`').nth(1).and_then(|command| command.strip_prefix("russet ")).expect("a command")
}

#[test]
fn each_kind_of_load_gets_its_own_remedy() {
    let lab = Lab::cluster(3, 1, "");
    let report = |add: fn(&mut ClusterPipeline, usize)| under_load(&lab, add, || conclusive_report(&lab));
    let even = report(|_, _| {});
    assert!(!remedies(&even).contains("shard"), "{even}");
    assert_eq!(even["nodes"].as_array().map(Vec::len), Some(6));

    let read = report(|pipeline, _| _ = pipeline.get("sale\x1b[2J"));
    assert_eq!(read["by_net_bytes"][0]["key"], "sale\\u{1b}[2J");
    assert!(remedies(&read).contains("mostly read: keep it in a local cache"), "{read}");
    assert!(remedies(&read).contains("would only move the load"), "{read}");

    let written = report(|pipeline, _| _ = pipeline.incr("visits", 1));
    assert!(remedies(&written).contains("mostly written"), "{written}");

    redis::cmd("SET").arg("page").arg("x".repeat(200_000)).exec(&mut lab.client()).expect("a write");
    let large = report(|pipeline, number| {
        if number == 0 {
            pipeline.get("page");
        }
    });
    assert!(remedies(&large).contains("so split it"), "{large}");

    let tagged = report(|pipeline, number| _ = pipeline.get(format!("{{tenant}}:{number}")));
    assert_eq!(tagged["shards"].as_array().expect("shards").iter().filter(|shard| shard["busy"] == true).count(), 1);
    assert!(remedies(&tagged).contains("No single key causes that"), "{tagged}");
    assert!((0..6).all(|node| !has_session(&lab, node)));
    lab.ok(&format!("{} --yes", printed_command(&remedies(&tagged))));
}

#[test]
fn a_single_server_gets_no_size_from_another_database() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --wait 55");
    lab.call::<()>(0, "SETRANGE page 200000 x");
    let mut client = lab.connect(0);
    redis::pipe().cmd("SELECT").arg(1).set("page", "x".repeat(1000)).exec(&mut client).expect("a write");
    let mut tool = lab.tool(MEASURE).stdout(Stdio::piped()).spawn().expect("the tool starts");
    while tool.try_wait().expect("a status").is_none() {
        redis::cmd("GET").arg("page").exec(&mut client).expect("a read");
    }
    let text = String::from_utf8(tool.wait_with_output().expect("the tool exits").stdout).expect("text");
    assert!(text.contains("The key \"page\" is hot") && !text.contains("split it"), "{text}");
    assert!(text.contains("Measure each replica separately"), "{text}");
}

#[test]
fn the_printed_cleanup_of_a_leftover_session_works_on_a_single_server() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --wait 55");
    lab.call::<()>(0, "HOTKEYS START METRICS 1 NET");
    lab.call::<()>(0, "HOTKEYS STOP");
    let text = lab.ok(MEASURE);
    lab.ok(printed_command(&text[text.find("If nobody").expect("a remedy")..]));
    assert!(!lab.ok(MEASURE).contains("If nobody"));
}

#[test]
fn the_sessions_of_others_are_kept_and_info_is_used_instead() {
    let lab = Lab::cluster(3, 0, "");
    // This key belongs to the first master.
    let add = |pipeline: &mut ClusterPipeline, _| _ = pipeline.get("{b}a,b=\"c\"");
    lab.call::<()>(0, "HOTKEYS START METRICS 1 NET");
    lab.call::<()>(0, "HOTKEYS STOP");
    lab.call::<()>(1, "HOTKEYS START METRICS 1 NET");
    let finished: Reply = lab.call(0, "HOTKEYS GET");
    let (report, text) = under_load(&lab, add, || (lab.json(MEASURE), lab.ok(MEASURE)));
    let sources: Vec<&Value> = report["nodes"].as_array().expect("nodes").iter().map(|node| &node["source"]).collect();
    assert_eq!(sources, ["info", "info", "session"]);
    assert_eq!(report["by_net_bytes"][0]["key"], "{b}a,b=\\\"c\\\"");
    assert_eq!(lab.call::<Reply>(0, "HOTKEYS GET"), finished);
    assert_eq!(lab.call::<String>(1, "HOTKEYS STOP"), "OK");

    assert!(text.contains("INFO hotkeys"), "{text}");
    lab.ok(printed_command(&text[text.find("If nobody").expect("a remedy")..]));
    assert!(!lab.ok(MEASURE).contains("INFO hotkeys"));
}

#[test]
fn an_interrupted_run_removes_only_its_own_sessions() {
    let lab = Lab::cluster(3, 0, "");
    let tool = lab.tool("cluster hotkeys @0 --seconds 3600").stdout(Stdio::piped()).spawn().expect("the tool starts");
    wait_until(|| (0..3).all(|node| has_session(&lab, node)));
    // The start time tells sessions apart.
    let own_start = std::time::Instant::now();
    wait_until(|| own_start.elapsed().as_millis() > 10);
    lab.call::<()>(1, "HOTKEYS STOP");
    lab.call::<()>(1, "HOTKEYS START METRICS 1 NET");
    kill_process(Pid::from_child(&tool), Signal::INT).expect("a signal");
    assert!(tool.wait_with_output().expect("the tool exits").status.success());
    assert_eq!([0, 1, 2].map(|node| has_session(&lab, node)), [false, true, false]);
}

#[test]
fn a_frozen_node_is_named_and_the_others_are_measured() {
    let lab = Lab::cluster(3, 0, "");
    lab.signal(2, Signal::STOP);
    let text = expect(&mut lab.tool(&format!("{MEASURE} --timeout 3")), 1, "Measured 2 nodes");
    assert!(text.contains(&format!("Not included: 127.0.0.1:{}", lab.port(2))), "{text}");
    assert!(!text.contains("No key or shard stands out"), "{text}");
}

#[test]
fn redis_is_measured_if_it_has_sessions_and_otherwise_reported_as_unknown() {
    for (variable, source) in [("RUSSET_TEST_REDIS_8_10", "session"), ("RUSSET_TEST_REDIS_7", "none")] {
        let Some(redis) = environment::reference_server(variable) else { continue };
        let mut lab = Lab::new();
        lab.start(0, &redis, "");
        wait_until(|| std::net::TcpStream::connect(("127.0.0.1", lab.port(0))).is_ok());
        lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 0 16383");
        wait_until(|| lab.call::<String>(0, "CLUSTER INFO").contains("cluster_state:ok"));
        let measure = || lab.tool(&format!("{MEASURE} --json")).output().expect("the tool runs");
        let output = under_load(&lab, |pipeline, _| _ = pipeline.get("sale"), measure);
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(report["nodes"][0]["source"], source, "{report}");
        assert_eq!(output.status.success(), source == "session");
        assert_eq!(report["by_net_bytes"][0]["key"] == "sale", source == "session", "{report}");
    }
}

#[test]
fn a_proxy_port_leads_to_the_whole_cluster() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--proxy-port @3");
    lab.start(1, RUSSET, "");
    lab.start(2, RUSSET, "");
    lab.ok("cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
    // This key belongs to the last master.
    let add = |pipeline: &mut ClusterPipeline, _| _ = pipeline.get("{a}sale");
    let report = under_load(&lab, add, || lab.json("cluster hotkeys @3 --seconds 1"));
    assert_eq!(report["by_net_bytes"][0]["key"], "{a}sale", "{report}");
    assert_eq!(report["shards"].as_array().map(Vec::len), Some(3));
    lab.fill(30, "value");
    assert_eq!(lab.json("cluster backup @3 backup --wait 5")["keys"], 30);

    lab.call::<()>(0, "CONFIG SET port 0");
    lab.fails("cluster hotkeys @3", "is the proxy port of a cluster; give the ordinary port");
}

#[test]
fn a_measurement_outlasts_the_servers_timeout() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --timeout 1 --proxy-port @1");
    lab.ok("ping @0 --wait 55");
    // Outside a cluster, the proxy port is an ordinary port.
    let report = lab.json("cluster hotkeys @1 --seconds 3");
    assert_eq!(report["nodes"][0]["source"], "session", "{report}");
    assert_eq!(report["nodes"][0]["address"], format!("127.0.0.1:{}", lab.port(1)));
    assert!(!has_session(&lab, 0));
}

/// Imitates Valkey 9.2 as its manual describes it. Returns the port.
fn valkey_with_window(window: &'static str, top_k: u32) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let info = "valkey_version:9.2.2\r\nrole:master\r\n";
    let serve = move |stream: std::net::TcpStream| {
        let mut reader = BufReader::new(&stream);
        let mut parser = redis::Parser::new();
        while let Ok(request) = parser.parse_value(&mut reader) {
            let words: Vec<String> = redis::from_redis_value(request).expect("a command");
            let reply = match words.join(" ").as_str() {
                "HOTKEYS GET" => window.to_owned(),
                "CONFIG GET hotkeys-top-k" => format!("*2\r\n$13\r\nhotkeys-top-k\r\n$1\r\n{top_k}\r\n"),
                _ if words[0] == "INFO" => format!("${}\r\n{info}\r\n", info.len()),
                _ => "-ERR unknown command\r\n".to_owned(),
            };
            (&stream).write_all(reply.as_bytes()).expect("a reply");
        }
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || serve(stream));
        }
    });
    port
}

#[test]
fn the_request_rates_of_valkey_are_used_if_its_detection_is_enabled() {
    const WINDOW: &str = "*2\r\n*6\r\n+key\r\n+sale\r\n+db\r\n:0\r\n+qps\r\n:9000\r\n\
                          *6\r\n+key\r\n+other\r\n+db\r\n:0\r\n+qps\r\n:200\r\n";
    let lab = &Lab::new();
    let cases = [
        (WINDOW, 8, 0, "The key \"sale\" is hot"),
        ("*0\r\n", 8, 0, "No key or shard stands out"),
        ("*0\r\n", 0, 1, "hotkeys-top-k"),
    ];
    std::thread::scope(|scope| {
        for (window, top_k, exit_code, text) in cases {
            scope.spawn(move || {
                let port = valkey_with_window(window, top_k);
                let report = expect(&mut lab.tool(&format!("cluster hotkeys {port} --seconds 1")), exit_code, text);
                assert!(!report.contains("RESET"), "{report}");
                assert!(!report.contains("\"other\" is hot"), "{report}");
            });
        }
    });
}
