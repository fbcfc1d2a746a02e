//! Hybrid search, synonyms, dictionaries and the options of an index in a cluster of six processes.

use std::process::Command;

use redis::Value;

use super::TAGS;
use crate::six::Six;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
const DEFINITIONS: [&str; 4] = [
    "FT.CREATE idx LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA t TEXT n NUMERIC",
    "FT.ALTER idx SCHEMA ADD v VECTOR SVS-VAMANA 8 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2 COMPRESSION LVQ8",
    "FT.SYNUPDATE idx group boy child",
    "FT.DICTADD words chill",
];
/// Queries whose replies do not depend on the placement of the documents, and a part of each reply.
const QUERIES: [(&str, &str); 6] = [
    (
        "FT.HYBRID idx SEARCH boy SCORER DISMAX VSIM @v $v KNN 4 K 5 EF_RUNTIME 99 COMBINE LINEAR 2 WINDOW 99 SORTBY 1 @n LIMIT 0 99 PARAMS 2 v 0<",
        "total_results 33 ",
    ),
    ("FT.SEARCH idx kind LANGUAGE german WITHPAYLOADS NOCONTENT SORTBY n LIMIT 0 1", "30 {b}0 payload0"),
    ("FT.SPELLCHECK idx chils TERMS INCLUDE words", "TERM chils 0.5 child 0 chill"),
    ("FT.SYNDUMP idx", "boy group child group"),
    ("FT.DICTDUMP words", "chill"),
    ("FT.EXPLAIN idx boy", "~group(expanded)"),
];

#[test]
fn search_features_survive_a_failover_a_restart_from_a_save_and_a_rebalance() {
    let mut six = Six::start();
    DEFINITIONS.iter().enumerate().for_each(|(position, request)| six.ask::<()>(position % 3, request));
    for n in 0..60_u8 {
        let (owner, text) = (usize::from(n % 3), ["kinder l german", "child"][usize::from(n % 2)]);
        let vector = char::from(b'0' + n);
        six.ask::<()>(owner, &format!("HSET {{{}}}{n} n {n} p payload{n} v {vector}< t {text}", TAGS[owner]));
    }
    let expected = replies(&mut six, 0);
    for (reply, (query, part)) in expected.iter().zip(QUERIES) {
        assert!(reply.contains(part), "{query}: {reply}");
    }
    assert!(expected[QUERIES.len()].contains("algorithm SVS-VAMANA"));
    let assert_unchanged = |six: &mut Six, nodes: &[usize]| {
        for &node in nodes {
            six.until("the replies are unchanged", |six| replies(six, node) == expected);
        }
    };
    assert_unchanged(&mut six, &[1, 2, 3, 4, 5]);

    six.until("the replica has the data", |six| six.digest(0) == six.digest(3));
    six.kill(0);
    six.until("a replica takes over", |six| six.is_master(3));
    assert_unchanged(&mut six, &[1, 3]);

    let survivors = [1, 2, 3, 4, 5];
    for &node in survivors.iter() {
        six.ask::<()>(node, "SAVE");
    }
    for &node in survivors.iter() {
        six.signal(node, "STOP");
    }
    for &node in survivors.iter() {
        six.kill(node);
    }
    (0..6).rev().for_each(|node| six.restart(node));
    six.until("every shard has a replica", |six| (0..6).filter(|&node| six.is_replica_in_step(node)).count() == 3);
    assert_unchanged(&mut six, &[0, 1, 2, 3, 4, 5]);

    let new = six.add(RUSSET);
    six.introduce(&[new], 1);
    six.until_members(&[0, 1, 2, 3, 4, 5, new]);
    let [seed, target] = [1, new].map(|node| format!("127.0.0.1:{}", six.ports()[node]));
    let rebalance = ["cluster", "rebalance", &seed, "--weight", &format!("{target}=3"), "--yes"];
    let output = Command::new(RUSSET).args(rebalance).output().expect("the tool runs");
    assert!(output.status.success() && six.key_count(new) > 0, "{output:?}");
    assert_unchanged(&mut six, &[0, 1, 2, new]);
}

/// The replies to `QUERIES` and the definition in FT.INFO, without the parts that vary.
fn replies(six: &mut Six, node: usize) -> Vec<String> {
    let reply = |query| {
        let text = six.try_ask(node, query).map_or_else(|error| error.to_string(), |value| flatten(&value));
        ["execution_time", "max_doc_id"]
            .iter()
            .fold(&*text, |text, end| text.split(end).next().unwrap_or(text))
            .to_owned()
    };
    QUERIES.iter().map(|(query, _)| *query).chain(["FT.INFO idx"]).map(reply).collect()
}

fn flatten(value: &Value) -> String {
    match value {
        Value::Array(values) => values.iter().map(flatten).collect::<Vec<_>>().join(" "),
        _ => redis::FromRedisValue::from_redis_value_ref(value).unwrap_or_default(),
    }
}
