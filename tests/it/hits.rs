//! `keyspace_hits` and `keyspace_misses` must count each request as the reference servers do, since dashboards compare
//! them.

use std::collections::BTreeSet;

use russet_core::resp::{Proto, split_args};
use russet_core::spec::Group;
use russet_node::commands::FAMILIES;
use russet_server::state::CommandTable;

use crate::environment;
use crate::remote::Remote;
use crate::runner::{Target, TestNode, Where};

pub const TABLE: &str = include_str!("../data/keyspace_hits.tsv");

/// Commands that name keys and are not in the table: no server at hand knows them, or they read what others in the table read.
const ELSEWHERE: [&str; 52] = [
    "bitconvert",
    "bitrangeintarray",
    "bitroarop",
    "bless|clear",
    "bless|get",
    "bless|set",
    "blmovem",
    "bzmove",
    "clusterscan",
    "eval_ro",
    "evalsha",
    "evalsha_ro",
    "fcall",
    "fcall_ro",
    "himport|set",
    "increx",
    "lmovem",
    "migrate",
    "phdel",
    "phget",
    "phgetall",
    "phmget",
    "phmset",
    "phpathcount",
    "phpathdel",
    "phpathexists",
    "phpathscan",
    "phprefixes",
    "phscan",
    "phset",
    "restore-asking",
    "saddex",
    "sdiffcard",
    "sexpire",
    "sexpireat",
    "sexpiretime",
    "spersist",
    "spexpire",
    "spexpireat",
    "spexpiretime",
    "spttl",
    "spublish",
    "ssubscribe",
    "sttl",
    "sunioncard",
    "sunsubscribe",
    "ts.nrange",
    "ts.nrevrange",
    "ts.read",
    "xnack",
    "zmove",
    "zmovemember",
];

/// What makes a key of each type.
pub const TYPES: [(&str, &[&str]); 19] = [
    ("string", &["SET {k} a"]),
    ("int", &["SET {k} 5"]),
    ("hll", &["PFADD {k} a b"]),
    ("list", &["RPUSH {k} a b c"]),
    ("set", &["SADD {k} a b c"]),
    ("hash", &["HSET {k} f v g w"]),
    ("zset", &["ZADD {k} 0 a 0 b 0 c"]),
    ("geo", &["GEOADD {k} 1 1 a 1.1 1.1 b"]),
    ("array", &["ARSET {k} 0 a b c"]),
    ("stream", &["XADD {k} 1-1 f v", "XADD {k} 2-1 f v", "XGROUP CREATE {k} g 0"]),
    ("vectorset", &["VADD {k} VALUES 2 1 1 a"]),
    ("bloom", &["BF.ADD {k} a"]),
    ("cuckoo", &["CF.ADD {k} a"]),
    ("cms", &["CMS.INITBYDIM {k} 8 2"]),
    ("topk", &["TOPK.RESERVE {k} 2"]),
    ("tdigest", &["TDIGEST.CREATE {k}", "TDIGEST.ADD {k} 1 2"]),
    ("timeseries", &["TS.ADD {k} 1 1"]),
    ("suggestions", &["FT.SUGADD {k} a 1"]),
    ("json", &[r#"JSON.SET {k} $ '{"a":1,"r":[1]}'"#]),
];

fn ask(target: &mut dyn Target, client: &str, request: &str) -> String {
    target.request(client, &split_args(request.as_bytes()).expect("a request that can be split"));
    target.reply(client, "").expect("a reply")
}

/// Hits and misses so far.
fn counts(target: &mut dyn Target) -> [u64; 2] {
    let stats = ask(target, "a", "INFO stats");
    ["keyspace_hits:", "keyspace_misses:"].map(|name| {
        let (_, rest) = stats.split_once(name).expect("the counter");
        let digits = rest.chars().take_while(char::is_ascii_digit);
        digits.collect::<String>().parse().expect("a number")
    })
}

/// What the request counts where its keys are of this type, or missing: `hits/misses/events`. None if the server does not know it.
fn measure(target: &mut dyn Target, request: &str, type_: Option<&str>) -> Option<String> {
    ask(target, "a", "FLUSHALL");
    let steps = type_.map_or(&[][..], |type_| TYPES.iter().find(|(name, _)| *name == type_).expect("a known type").1);
    for (step, key) in steps.iter().flat_map(|step| ["{k}", "{l}"].map(|key| (step, key))) {
        let made = ask(target, "a", &step.replace("{k}", key));
        if made.starts_with("(error) ERR unknown command") {
            return None;
        }
        assert!(!made.starts_with("(error)"), "{step}: {made}");
    }
    while target.reply("s", "(none)").is_some() {}
    let before = counts(target);
    target.request("b", &split_args(request.as_bytes()).expect("a request that can be split"));
    // One that waits for elements has none.
    let reply = target.reply("b", "(none)");
    let after = counts(target);
    let mut events = 0;
    while let Some(message) = target.reply("s", "(none)") {
        events += u32::from(message.contains("keymiss"));
    }
    if reply.is_none() {
        let id = target.client_id("b");
        ask(target, "a", &format!("CLIENT UNBLOCK {id}"));
    }
    while target.reply("b", "(none)").is_some() {}
    let is_known = !reply.is_some_and(|reply| reply.starts_with("(error) ERR unknown"));
    is_known.then(|| format!("{}/{}/{events}", after[0] - before[0], after[1] - before[1]))
}

fn compare(target: &mut dyn Target) {
    ask(target, "a", "CONFIG SET notify-keyspace-events Em");
    ask(target, "s", "PSUBSCRIBE __keyevent*");
    let mut wrong = Vec::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let [type_, request, expected @ ..] = &line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let other = if ["string", "int", "hll"].contains(type_) { "list" } else { "string" };
        let got = [Some(*type_), None, Some(other)].map(|type_| measure(target, request, type_));
        if got.iter().zip(expected).any(|(got, expected)| got.as_ref().is_some_and(|got| got != expected)) {
            wrong.push(format!("{request}: {got:?}, not {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "on {:?}:\n{}", target.place(), wrong.join("\n"));
}

#[test]
fn hits_and_misses_are_counted_as_on_the_reference_servers() {
    let config = [("enable-debug-command", "yes")];
    compare(&mut TestNode::new(&config));
    if let Some(program) = environment::reference_server("RUSSET_TEST_ORACLE") {
        compare(&mut Remote::start(Where::Reference, &program, &config, Proto::Resp2));
    }
}

#[test]
fn every_command_with_keys_is_in_the_table() {
    let requests = TABLE.lines().filter_map(|line| line.split('\t').nth(1));
    let names: BTreeSet<String> = requests
        .flat_map(|request| {
            let words: Vec<String> = request.split(' ').map(str::to_ascii_lowercase).collect();
            [words[0].clone(), words[..words.len().min(2)].join("|")]
        })
        .collect();
    let table = CommandTable::new(FAMILIES);
    let is_missing = |name: &str| !names.contains(name) && !ELSEWHERE.contains(&name);
    let with_keys = table.iter().filter(|(_, entry)| !entry.info().keys.is_empty());
    // No other server has the commands of the cache group.
    let with_keys = with_keys.filter(|(_, entry)| entry.info().group != Group::Cache);
    let missing: Vec<&str> =
        with_keys.map(|(_, entry)| entry.full_name.as_str()).filter(|name| is_missing(name)).collect();
    assert!(missing.is_empty(), "not in tests/data/keyspace_hits.tsv: {}", missing.join(" "));
}

#[test]
fn reads_are_not_counted_only_while_a_client_has_the_name_of_the_console() {
    let mut node = TestNode::new(&[]);
    for (naming, is_counted) in [
        ("HELLO 2 SETNAME russet-console", false),
        ("CLIENT SETNAME application", true),
        ("CLIENT SETNAME russet-console", false),
        ("RESET", true),
    ] {
        node.ask(naming);
        let misses_before = node.node.server.keyspace.stats.keyspace_misses;
        node.ask("GET absent");
        assert_eq!(node.node.server.keyspace.stats.keyspace_misses > misses_before, is_counted, "{naming}");
    }
}
