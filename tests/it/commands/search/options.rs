//! Payloads, languages, scorers, COLLECT, vector options, FT.EXPLAIN, FT.PROFILE and FT.CONFIG.

use super::{CREATE, ask, check_search, check_search3, count, fill};
use crate::runner::{TestNode, run};

#[test]
fn documents_have_payloads_and_their_own_languages() {
    check_search(&["
> FT.CREATE idx LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA t TEXT
OK
> HSET a t Kinder l german p abcd
(int) 3
> HSET b t Kinder l klingon p abce
(int) 3
> HSET c t children
(int) 1
> FT.SEARCH idx kind LANGUAGE german WITHPAYLOADS
[(int) 1 a abcd [t Kinder]]
> FT.SEARCH idx * SCORER HAMMING PAYLOAD abcd WITHSCORES WITHPAYLOADS NOCONTENT
[(int) 3 a 1 abcd b 0.5 abce c 0 (nil)]
> HSET b l german
(int) 0
> HDEL a l
(int) 1
> FT.SEARCH idx kind LANGUAGE german NOCONTENT
[(int) 1 b]
> FT.INFO idx
[... language_field l default_score 1 payload_field p] ...]
"]);
}

#[test]
fn bm25std_can_be_normalized() {
    let mut node = TestNode::new(&[]);
    for request in ["FT.CREATE idx SCHEMA t TEXT", "HSET a t 'x x'", "HSET b t 'x y'", "HSET c t z"] {
        node.ask(request);
    }
    let mut scores = |scorer: &str| -> Vec<f64> {
        let reply = node.ask(&format!("FT.SEARCH idx x NOCONTENT WITHSCORES SCORER {scorer}"));
        reply.trim_end_matches(']').split(' ').skip(3).step_by(2).map(|score| score.parse().expect("a score")).collect()
    };
    let plain = scores("BM25STD");
    assert_eq!(scores("BM25STD.NORM"), [1.0, plain[1] / plain[0]]);
    assert_eq!(scores("BM25STD.TANH")[0], (plain[0] / 4.0).tanh());
    assert_eq!(scores("BM25STD.TANH BM25STD_TANH_FACTOR 2")[1], (plain[1] / 2.0).tanh());
}

#[test]
fn collect_gathers_the_rows_of_each_group() {
    check_search3(&["
> FT.CREATE idx SCHEMA c TAG n NUMERIC o TAG
OK
> HSET {a}1 c x n 1 o one
(int) 3
> HSET {b}2 c x n 2
(int) 2
> HSET {c}3 c x n 3
(int) 2
> FT.AGGREGATE idx * GROUPBY 1 @c REDUCE COLLECT 11 FIELDS 2 @n @o SORTBY 2 @n DESC LIMIT 1 2 AS all
{... results: [{extra_attributes: {c: x, all: [{n: 2} {n: 1, o: one}]}, values: []}], ...}
> FT.AGGREGATE idx @n:[3 GROUPBY 1 @c REDUCE COLLECT 1 DISTINCT
(error) Bad arguments for COLLECT: FIELDS must come first
> FT.AGGREGATE idx '@n:[3 3]' LOAD 1 @n GROUPBY 1 @c REDUCE COLLECT 2 FIELDS * AS all
{... all: [{n: 3, c: x}]}...}
"]);
}

#[test]
fn vamana_and_compressed_fields_report_their_options_and_find_exact_distances() {
    check_search(&["
> FT.CREATE idx SCHEMA v VECTOR SVS-VAMANA 12 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 41 COMPRESSION leanvec4x8 REDUCE 1
OK
> FT.ALTER idx SCHEMA ADD w VECTOR HNSW 8 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 COMPRESSION SQ8
OK
> FT.INFO idx
[... algorithm SVS-VAMANA ... graph_max_degree (int) 41 construction_window_size (int) 200 compression LeanVec4x8 training_threshold (int) 10240 reduced_dim (int) 1] ... compression SQ8 ...]
> HSET a v \"\\x00\\x40\"
(int) 1
> FT.SEARCH idx '*=>[KNN 1 @v $V SEARCH_WINDOW_SIZE 5 USE_SEARCH_HISTORY ON AS d]' PARAMS 2 V \"\\x00\\x00\" RETURN 1 d DIALECT 2
[(int) 1 a [d 4]]
> FT.CREATE bad SCHEMA v VECTOR SVS-VAMANA 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2
(error) SVS-VAMANA and COMPRESSION support only the types FLOAT32 and FLOAT16
"]);
}

#[test]
fn a_query_is_explained_and_profiled() {
    check_search(&["
> FT.CREATE idx SCHEMA t TEXT u TEXT c TAG n NUMERIC
OK
> FT.EXPLAIN idx runs
\"UNION {\\n  runs\\n  +run(expanded)\\n  run(expanded)\\n}\\n\"
> FT.EXPLAINCLI idx '@t:x* -@c:{y} @n:[(1 inf]' DIALECT 2
[\"INTERSECT {\" \"  @t:PREFIX{x*}\" \"  NOT{\" \"    TAG:@c {\" \"      y\" \"    }\" \"  }\" \"  NUMERIC {1.000000 < @n <= inf}\" ... \"\"]
> HSET a t x
(int) 1
> FT.PROFILE idx SEARCH LIMITED QUERY x NOCONTENT
[[(int) 1 a] [Shards [...[Total profile time ... Steps (int) 1 Matches (int) 1]...] Coordinator [Total Coordinator time ...]]]
> FT.PROFILE idx AGGREGATE QUERY x LOAD 1 t
[[(int) 1 [t x]] [Shards ...]]
> FT.PROFILE idx AGGREGATE QUERY x WITHCURSOR
(error) FT.PROFILE does not support cursor
"]);
}

#[test]
fn ft_config_sets_the_directives() {
    let mut node = TestNode::new(&[("search-default-dialect", "2")]);
    run(
        &mut node,
        "
> FT.CREATE idx SCHEMA t TEXT
OK
> FT.SEARCH idx (*)
[(int) 0]
> FT.PROFILE idx SEARCH QUERY (*)
[[(int) 0] ...]
> FT.SEARCH idx (*) DIALECT 1
(error) Syntax error ...
> FT.CONFIG SET default_dialect 1
OK
> FT.EXPLAIN idx (*)
(error) Syntax error ...
> FT.CONFIG SET DEFAULT_DIALECT 0
(error) ERR CONFIG SET failed ...
> FT.CONFIG SET TIMEOUT 77
OK
> CONFIG GET search-timeout
[search-timeout 77]
> FT.CONFIG GET *
[[DEFAULT_DIALECT 1] [ENABLE_UNSTABLE_FEATURES false] ... [TIMEOUT 77] ...]
> FT.CONFIG GET none
[]
> FT.CONFIG SET none 1
(error) Invalid option
",
    );
}

#[test]
fn global_cursor_counts_cover_all_indexes() {
    check_search(&["
> FT.CREATE one SCHEMA t TEXT
OK
> FT.CREATE two SCHEMA t TEXT
OK
> HSET a t x
(int) 1
> HSET b t x
(int) 1
> FT.AGGREGATE one * WITHCURSOR COUNT 1
[...]
> FT.INFO two
[... cursor_stats [global_idle (int) 1 global_total (int) 1 index_capacity (int) 128 index_total (int) 0] ...]
"]);
}

#[test]
fn an_index_stays_exact_if_the_deletion_of_its_documents_fails() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 20_000);
    node.send("b", b"FT.DROPINDEX idx DD\r\n");
    node.turn();
    node.ask("CONFIG SET min-replicas-to-write 1");
    node.turn();
    assert!(node.read("b").is_some_and(|reply| reply.contains("NOREPLICAS")));
    node.ask("CONFIG SET min-replicas-to-write 0");
    assert_eq!(node.ask("EXISTS doc:1"), "(int) 0");
    for query in ["*", "@size:[1 inf]", "@color:{red|blue}", "-@color:{none}"] {
        assert_eq!(format!("(int) {}", count(&mut node, query)), node.ask("DBSIZE"), "{query}");
    }
    node.ask("HSET doc:1 size 0");
    assert_eq!([count(&mut node, "@size:[0 1]"), count(&mut node, "@size:[0 0] @color:{blue}")], [1, 0]);
    assert_eq!([ask(&mut node, "FT.DROPINDEX idx DD"), node.ask("DBSIZE")], ["OK", "(int) 0"]);
}
