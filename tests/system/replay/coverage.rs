//! A pass says what it rests on, and nothing passes because it was skipped.

use serde_json::{Value, json};

use super::{Site, all_text, totals};
use crate::cluster_tool::harness::RUSSET;

const UNKNOWN: &str = "ffffffffffffffffffffffffffffffffffffffff";
const PINNED: &str = "cluster-pinned-databases 1";
const SPLIT: &str = "proxy-split-transactions yes";

#[track_caller]
fn proxy_report(site: &Site, directives: &[&str], exit_code: i32) -> Value {
    let mut command = site.command("traffic.txt --json --proxy");
    for directive in directives {
        command.args(["--candidate-directive", directive]);
    }
    serde_json::from_slice(&site.run(&mut command, exit_code).stdout).expect("one JSON document")
}

/// The report's words, without its line breaks.
fn prose(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Each case is a database, the declared keys with their number, and a call. It is recorded three times: as an EVAL
/// that the port itself judges, as an unknown script, and as a known script that makes the call only in the recording.
fn scripts(cases: &[(u16, &str, &str)]) -> Site {
    let mut lines = String::new();
    for (db, keys, call) in cases {
        let arguments = call.replace(' ', "','");
        lines += &format!("a/{db} EVAL return_redis.call('{arguments}') {keys}\n");
        lines += &format!("a/{db} FCALL unknown {keys}\nlua/{db} {call}\n");
        lines += &format!("a/{db} EVALSHA {} {keys}\nlua/{db} {call}\n", russet_core::base::sha::sha1_hex(b"return"));
    }
    Site::of(&format!("a SCRIPT LOAD return\n{lines}"))
}

#[test]
fn the_recorded_calls_of_a_script_get_the_ports_verdict() {
    let refused = [
        (0, "2 a b", "ping"),
        (0, "1 a", "get b"),
        (0, "0", "get a"),
        (0, "1 a", "keys *"),
        (0, "1 a", "scan 0"),
        (0, "1 a", "flushdb"),
        (1, "0", "flushall"),
        (1, "0", "pubsub numpat"),
    ];
    let report = proxy_report(&scripts(&refused), &[PINNED], 1);
    for command in ["eval", "fcall", "evalsha"] {
        assert_eq!(report["commands"][command]["refusal"]["count"], refused.len(), "{command}: {report:#}");
    }

    let accepted = [
        (0, "2 {a}1 {a}2", "get {a}3"),
        (0, "0", "publish news 1"),
        (0, "0", "ping"),
        (1, "2 a b", "get c"),
        (1, "0", "get a"),
        (1, "0", "keys *"),
        (1, "0", "flushdb"),
    ];
    let report = proxy_report(&scripts(&accepted), &[PINNED], 0);
    assert_eq!(report["commands"]["fcall"]["unchecked"], accepted.len(), "{report:#}");
}

#[test]
fn a_script_cannot_query_other_shards_or_change_its_slot() {
    let refused =
        [(0, "1 a", "ft.search index word"), (0, "1 a", "ts.queryindex a=b"), (0, "1 a", "ft.dictadd d word")];
    let report = proxy_report(&scripts(&refused), &[], 1);
    for command in ["eval", "fcall", "evalsha"] {
        assert_eq!(report["commands"][command]["refusal"]["count"], refused.len(), "{command}: {report:#}");
    }
    proxy_report(&scripts(&[(0, "1 a", "ft.dictdump d"), (0, "1 a", "spublish {a}news 1")]), &[], 0);

    // The line of SELECT has the database after it.
    let site = Site::of(
        "a/1 FCALL leaves 0 \n lua/0 select 0 \n a/0 FCALL enters 1 a \n lua/1 select 1
         a/1 FCALL stays 0 \n lua/1 select 1
         a/0 FCALL unpinned 1 a \n lua/2 select 2 \n a/0 FCALL publishes 0 \n lua/0 spublish news 1
         a/1 EVAL redis.call('select','0') 0",
    );
    let report = proxy_report(&site, &[PINNED], 1);
    assert_eq!(totals(&report["commands"]["fcall"]), [0, 3, 2], "{report:#}");
    assert_eq!(report["commands"]["eval"]["refusal"]["count"], 1, "{report:#}");
}

#[test]
fn skipped_requests_and_their_transactions_get_the_ports_verdict() {
    let many = " k".repeat(200_000);
    let site = Site::of(&format!(
        "a SET a 1 \n a SET b 1 \n a KEYS * \n a EXEC
         b MULTI \n b EVALSHA {UNKNOWN} 1 a \n b SET b 1 \n b EXEC
         c WATCH a \n c MULTI \n c RPUSH b{many} \n c EXEC
         d SUNION a b{many} \n d NO.SUCH{many} \n d MIGRATE host 1 a 0 1 \n d CLIENT CACHING yes
         e SET a 1 \n e SET b 1 \n e EXEC \n e MULTI \n e EVALSHA {UNKNOWN} 1 a \n e SET a 1 \n e EXEC
         e AUTH (redacted) \n e CLIENT REPLY ON \n e DEL a b{many}"
    ));
    let report = proxy_report(&site, &[SPLIT], 1);
    let commands = &report["commands"];
    assert_eq!(totals(&commands["exec"]), [1, 3, 1], "{report:#}");
    for command in ["sunion", "no.such", "migrate", "client|caching"] {
        assert_eq!(totals(&commands[command]), [0, 1, 0], "{command}: {report:#}");
    }
    assert_eq!(report["different"], 7, "{report:#}");
}

#[test]
fn a_transaction_without_keys_gets_the_ports_verdict_whether_or_not_it_is_sent() {
    for multi in ["a MULTI", ""] {
        let site =
            Site::of(&format!("{multi} \n a DBSIZE \n a EXEC \n {multi} \n a PING \n a CLIENT GETNAME \n a EXEC"));
        let report = proxy_report(&site, &[], 1);
        assert_eq!(report["commands"]["exec"]["refusal"]["count"], 1, "{report:#}");
    }
}

#[test]
fn a_recorded_command_that_the_candidate_lacks_is_a_difference() {
    // The script makes its call only on the recorded server.
    let site = Site::of("a PING \n a GRAPH.QUERY g q \n a OBJECT NOSUCH k \n a EVAL return 0 \n lua GRAPH.DELETE g");
    let report = site.report("", 1);
    assert_eq!(totals(&report), [2, 3, 0]);
    assert_eq!(report["missing_commands"]["candidate"], json!(["graph.delete", "graph.query", "object"]));
}

#[test]
fn an_error_that_only_mentions_an_unknown_command_is_compared_like_any_other() {
    let site = Site::of(
        "a EVAL error('unknown_command') 0 \n a EVAL return_{err='ERR_unknown_command_push'} 0
         a JSON.DEBUG NOSUCH k",
    );
    let report = site.report("", 0);
    assert_eq!(totals(&report), [3, 0, 0]);
    assert_eq!(report["missing_commands"], json!({ "reference": [], "candidate": [] }));
}

#[test]
fn the_report_lists_the_directives_that_the_cluster_needs() {
    let text = Site::of("a/1 SELECT 1 \n a/1 SET key 1 \n a/1 SELECT 99").text("--proxy", 0);
    assert!(text.contains("needs proxy-port, and:\n  cluster-databases 2\n"), "{text}");
    let report = proxy_report(&Site::of("a SET key 1 \n a MOVE key 3"), &[SPLIT], 0);
    assert_eq!(report["directives"], json!(["cluster-databases 4", SPLIT]));
    assert_eq!(Site::of("a/15 PING").report("", 0)["directives"], json!([]));
}

#[test]
fn errors_and_misses_of_both_servers_are_counted() {
    let mut site = Site::of(
        "a XREADGROUP GROUP g c STREAMS jobs > \n a GET kept \n a HLEN absent \n a DEL absent \n a SPUBLISH news 1
         a MULTI \n a SET new 1 \n a GET new \n a EXEC \n a MGET new absent",
    );
    let counts = |report: &Value| ["errors", "misses"].map(|name| report["requests"][name].as_u64());
    assert_eq!(counts(&site.report("", 0)), [Some(1), Some(3)]);
    let text = prose(&site.text("", 0));
    assert!(text.contains("XREADGROUP 1 (NOGROUP)") && text.contains("pass its RDB file to --rdb"), "{text}");

    site.lab.start(0, RUSSET, "--cluster-enabled no");
    site.lab.ok("ping @0 --wait 55");
    for command in ["SET kept 1", "XGROUP CREATE jobs g 0 MKSTREAM", "SAVE"] {
        site.lab.call::<()>(0, command);
    }
    let text = prose(&site.text("--rdb 0/dump.rdb", 0));
    assert!(text.contains("0 failed and 2 found no key") && text.contains("a newer file to --rdb"), "{text}");
}

#[test]
fn the_compared_share_excludes_the_calls_of_scripts() {
    let calls = "lua incr count\n".repeat(50);
    let site = Site::of(&format!("a EVALSHA {UNKNOWN} 1 count\n{calls}a EVALSHA {UNKNOWN} 1 count\na GET count"));
    let text = site.text("", 0);
    let first_lines: Vec<&str> = text.lines().take(2).collect();
    assert_eq!(
        first_lines,
        [
            "NO DIFFERENCE: 51 equal, 0 different and 2 unchecked replies",
            "Compared: 1 of 3 requests of the applications (33%)"
        ]
    );
    assert!(!text.contains("--rdb"), "{text}");
}

#[test]
fn the_report_says_what_the_recording_cannot_show() {
    let site = Site::of("old:1 PING \n new:1 HELLO 3 \n new:2 AUTH (redacted) \n new:2 PING \n old:1 EVAL return 0");
    let text = prose(&all_text(&site.run(&mut site.command("traffic.txt"), 0)));
    let (_, list) = text.split_once("This recording cannot show:").expect("the list");
    for part in ["protocol, CLIENT TRACKING, user", "1 of 3 connections (old:1)", "--resp3", "MONITOR omits"] {
        assert!(list.contains(part), "{part}: {text}");
    }
}

/// A worker can wait in a BRPOP that the proxy port would refuse from before the recording until after it.
#[test]
fn blocked_connections_are_a_blind_spot_of_every_recording() {
    for script in ["old PING", "new HELLO 3"] {
        let text = prose(&Site::of(script).text("", 0));
        assert!(text.contains("idle or blocked"), "{text}");
    }
}

#[test]
fn the_flags_of_unknown_scripts_are_a_blind_spot_on_the_proxy_port() {
    for (script, is_listed) in [(format!("EVALSHA {UNKNOWN}"), true), ("EVAL return".to_owned(), false)] {
        let report = proxy_report(&Site::of(&format!("a PING \n a {script} 1 a")), &[], 0);
        assert_eq!(report["not_shown"].to_string().contains("no-cluster"), is_listed, "{report:#}");
    }
}

#[test]
fn resp3_applies_only_to_connections_that_began_earlier() {
    let site = Site::of("old GET key \n new AUTH (redacted) \n new HGET key field \n old RESET \n old LINDEX key 0");
    let renamings = [("GET", "STRLEN"), ("HGET", "HEXISTS"), ("LINDEX", "GETBIT")]
        .map(|(command, by)| format!("--rename-command {command} old{command} --rename-command {by} {command}"));
    site.write_server(&renamings.join(" "));
    for (options, earlier_null) in [("", "$-1\\r\\n"), ("--resp3", "_\\r\\n")] {
        let report = site.report(&format!("--candidate ./server {options}"), 1);
        let null = |command: &str| &report["commands"][command]["first_difference"]["reference"];
        assert_eq!([null("get"), null("hget"), null("lindex")], [earlier_null, "$-1\\r\\n", "$-1\\r\\n"]);
    }
}

/// redis-py sends CLIENT SETNAME before CLIENT SETINFO.
#[test]
fn a_handshake_may_follow_a_name_or_a_database() {
    let site = Site::of(
        "new CLIENT SETNAME web \n new/1 SELECT 1 \n new/1 CLIENT SETINFO LIB-NAME redis-py \n new/1 GET key
         old/1 SELECT 1 \n old/1 HGET key field \n old/1 AUTH (redacted)",
    );
    site.write_server(
        "--rename-command GET oldGET --rename-command STRLEN GET \
         --rename-command HGET oldHGET --rename-command HEXISTS HGET",
    );
    let report = site.report("--candidate ./server --resp3", 1);
    assert_eq!(report["connections"], json!({ "total": 2, "earlier": 1, "earlier_examples": ["old"] }));
    let null = |command: &str| &report["commands"][command]["first_difference"]["reference"];
    assert_eq!([null("get"), null("hget")], ["$-1\\r\\n", "_\\r\\n"]);
}

#[test]
fn the_report_names_the_reference_and_the_recorded_commands_that_it_lacks() {
    let site = Site::of("a PING \n a STRLEN key \n a EVAL return 0 \n lua LLEN key");
    let report = site.report("", 0);
    assert_eq!(report["releases"]["reference"], concat!("Russet ", env!("CARGO_PKG_VERSION")));
    assert_eq!(report["missing_commands"]["reference"], json!([]));
    site.write_server("--rename-command STRLEN unused --rename-command LLEN unused2");
    let text = prose(&site.text("--reference ./server", 0));
    assert!(text.contains("lacks recorded commands or their options: LLEN, STRLEN."), "{text}");

    if let Some(redis) = crate::environment::reference_server("RUSSET_TEST_REDIS_7") {
        let site = Site::of("a HEXPIRE key 1 FIELDS 1 field \n a SET key 1 IFEQ 2");
        let text = prose(&site.text(&format!("--reference {redis}"), 1));
        assert!(text.contains("Servers: reference Redis 7.0.") && text.contains("options: HEXPIRE, SET."), "{text}");
    }
}
