//! FT.HYBRID.

use super::{ask, check_search, check_search3};
use crate::runner::TestNode;

/// The squared distances from the vector `d` are 9, 1 and 0. With DISMAX, the scores for `red` are 1, 2 and none.
const DOCUMENTS: &str = "
> FT.CREATE idx SCHEMA t TEXT c TAG n NUMERIC v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2
OK
> HSET {a}1 t 'red shoes' c x n 1 v a
(int) 4
> HSET {b}2 t 'red red hat' c y n 2 v c
(int) 4
> HSET {c}3 t 'blue shoes' c x n 3 v d
(int) 4
";

#[test]
fn both_fusions_rank_the_documents_of_both_searches() {
    check_search(&[DOCUMENTS, "
> FT.HYBRID idx SEARCH red SCORER DISMAX VSIM @v $V COMBINE RRF 2 CONSTANT 1 PARAMS 2 V d
[total_results (int) 3 results [[__key ...2\" __score 0.833333333333] [__key ...1\" __score 0.583333333333] [__key ...3\" __score 0.5]] warnings [] execution_time ...]
> FT.HYBRID idx 3 SEARCH red VSIM @v $V PARAMS 2 V d
(error) ERR FT.HYBRID with other than two subqueries...
> FT.HYBRID idx 2 SEARCH red SCORER DISMAX YIELD_SCORE_AS a VSIM @v $V YIELD_SCORE_AS b COMBINE LINEAR 6 ALPHA 1 BETA 10 YIELD_SCORE_AS s LOAD 1 @n PARAMS 2 V d
[total_results (int) 3 results [[b 1 s 10 n 3] [a 2 b 0.5 s 7 n 2] [a 1 b 0.1 s 2 n 1]] warnings [] execution_time ...]
> FT.HYBRID idx SEARCH red SCORER DISMAX VSIM @v $V COMBINE LINEAR 2 WINDOW 1 LOAD 2 @n @__score PARAMS 2 V d
[total_results (int) 2 results [[n 3 __score 0.7] [n 2 __score 0.6]] warnings [] execution_time ...]
> FT.HYBRID idx SEARCH @c:{y} VSIM @v $V KNN 2 K 1 COMBINE LINEAR 0 LOAD 2 @n @__score PARAMS 2 V d
[total_results (int) 2 results [[n 3 __score 0.7] [n 2 __score 0]] warnings [] execution_time ...]
"]);
}

#[test]
fn the_vector_search_takes_a_range_and_a_filter() {
    check_search(&[
        DOCUMENTS,
        "
> FT.HYBRID idx SEARCH none VSIM @v $V RANGE 4 RADIUS 1 EPSILON 0.1 LOAD 1 @n PARAMS 2 V d
[total_results (int) 2 results [[n 3] [n 2]] ...]
> FT.HYBRID idx SEARCH none VSIM @v $V KNN 2 K 2 FILTER @c:{$C} LOAD 1 @n PARAMS 4 V d C x
[total_results (int) 2 results [[n 3] [n 1]] ...]
> FT.HYBRID idx SEARCH none VSIM @v d FILTER 3 @c:{y} POLICY ADHOC NOSORT LOAD *
[total_results (int) 1 results [[t \"red red hat\" c y n 2 v c]] ...]
",
    ]);
}

#[test]
fn the_pipeline_runs_on_the_fused_rows() {
    check_search3(&[DOCUMENTS, "
> FT.HYBRID idx SEARCH red VSIM @v d GROUPBY 1 @c REDUCE SUM 1 @n AS sum SORTBY 2 @sum DESC
{total_results: (int) 2, results: [{c: x, sum: 4} {c: y, sum: 2}], warnings: [], execution_time: (double) ...}
> FT.HYBRID idx SEARCH none VSIM @v d LOAD 1 @n APPLY @n*2 AS m FILTER @m<6 LIMIT 1 5
{total_results: (int) 2, results: [{n: 1, m: 2}], ...}
> FT.HYBRID idx SEARCH none VSIM @v d COMBINE RRF 2 CONSTANT 1 LOAD 1 @n LIMIT 0 1 EXPLAINSCORE
{total_results: (int) 3, results: [{n: 3, score: [(double) 0.5 [\"final score 0.5: RRF with constant 1\" [\"text: no match (BM25STD)\" \"vector rank 1, score 1 (KNN with K 10): adds 0.5\"]]]}], ...}
"]);
}

#[test]
fn errors_name_the_clause() {
    check_search(&[
        DOCUMENTS,
        "
> FT.HYBRID idx red x VSIM @v d
(error) SEARCH keyword is required
> FT.HYBRID idx SEARCH red VSIM @t d
(error) Expected a VECTOR field `t`
> FT.HYBRID idx SEARCH red VSIM @v $V
(error) No such parameter `V`
> FT.HYBRID idx SEARCH red VSIM @v dd
(error) Error parsing vector similarity query: ...
> FT.HYBRID idx SEARCH red VSIM @v d KNN 2 K 0
(error) K must be between 1 and 1000000
> FT.HYBRID idx SEARCH red VSIM @v d COMBINE LINEAR 2 ALPHA 1
(error) LINEAR needs both ALPHA and BETA, or neither
> FT.HYBRID idx SEARCH red YIELD_SCORE_AS n VSIM @v d
(error) Property `n` already exists in schema or pipeline
> FT.HYBRID idx SEARCH '*=>[KNN 1 @v $V]' VSIM @v $V PARAMS 2 V d
(error) Vector expressions are not allowed ...
> FT.HYBRID idx SEARCH red VSIM @v d WITHCURSOR
(error) ERR WITHCURSOR in FT.HYBRID is not supported
",
    ]);
}

#[test]
fn a_large_window_is_fused_across_turns() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA t TEXT v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2");
    node.ask("EVAL \"for n = 1, 4000 do redis.call('HSET', n, 't', 'w' .. n % 2, 'v', n % 4) end\" 0");
    let query = "FT.HYBRID idx SEARCH w1 VSIM @v 0 RANGE 2 RADIUS 1 COMBINE RRF 2 WINDOW 5000 LIMIT 0 1";
    node.send("b", format!("{query}\r\n").as_bytes());
    assert_eq!(node.read("b"), None);
    let reply = ask(&mut node, query);
    assert!(reply.starts_with("[total_results (int) 3000 results [[__key 1 "), "{reply}");
}

#[test]
fn a_linear_fusion_ranks_the_nearest_vector_first_under_the_inner_product() {
    check_search(&[r#"
> FT.CREATE idx SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC IP
OK
> HSET {a}1 n 1 v "\x01"
(int) 2
> HSET {b}2 n 2 v "\xff"
(int) 2
> FT.HYBRID idx SEARCH none VSIM @v $V COMBINE LINEAR 0 LOAD 2 @n @__score PARAMS 2 V "\x01"
[total_results (int) 2 results [[n 1 __score 0.7] [n 2 __score 0]] warnings [] execution_time ...]
"#]);
}
