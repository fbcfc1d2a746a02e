//! Search indexes and the results of FT.SEARCH.

use super::{Site, totals};
use crate::cluster_tool::harness::RUSSET;

#[test]
fn queries_wait_for_background_indexing() {
    let count = "a FT.SEARCH i * LIMIT 0 0\n".repeat(20);
    let fill = "for_i=1,20000_do_redis.call('hset','d'..i,'n',i,'t','word'..i)_end";
    let site = Site::of(&format!(
        "a EVAL {fill} 0 \n a FT.CREATE i SCHEMA n NUMERIC \n {count} a FT.ALTER i SCHEMA ADD t TEXT \n {}",
        count.replace('*', "word*")
    ));
    assert_eq!(totals(&site.report("--timeout 60", 0)), [43, 0, 0]);

    let mut site = Site::of(&count);
    site.lab.start(0, RUSSET, "--cluster-enabled no");
    site.lab.ok("ping @0 --wait 55");
    site.lab.call::<()>(0, "FT.CREATE i SCHEMA n NUMERIC t TEXT");
    redis::cmd("EVAL").arg(fill.replace('_', " ")).arg(0).exec(&mut site.lab.connect(0)).expect("documents");
    site.lab.call::<()>(0, "SAVE");
    assert_eq!(totals(&site.report("--rdb 0/dump.rdb --timeout 60", 0)), [20, 0, 0]);
}

#[test]
fn documents_are_compared_whole() {
    let swapped = "a FT.CREATE i SCHEMA n NUMERIC \n a HMSET x n 1 \n a HMSET y n 2 \n a HSET x n 2 \n a HSET y n 1";
    assert_eq!(verdict(swapped, "*"), "different");
    assert_eq!(verdict(swapped, "* WITHSCORES WITHPAYLOADS RETURN 1 n"), "different");
    assert_eq!(verdict(swapped, "@n:[1_1] NOCONTENT"), "different");
    assert_eq!(verdict(swapped, "@n:[1_1] NOCONTENT WITHOUTCOUNT"), "different");
    assert_eq!(verdict(swapped, "@n:[1_1] NOCONTENT WITHOUTCOUNT LIMIT 0 1"), "unchecked");
    assert_eq!(verdict(swapped, "* RETURN 0"), "equal");
    assert_eq!(verdict(swapped, "* SORTBY n NOCONTENT WITHSORTKEYS"), "different");
    assert_eq!(verdict(swapped, "* SORTBY n NOCONTENT"), "unchecked");
    assert_eq!(verdict(swapped, "* SORTBY n LIMIT 0 1"), "unchecked");
}

#[test]
fn a_query_is_not_mistaken_for_an_option() {
    let writes = "a FT.CREATE i SCHEMA t TEXT \n a HMSET x t nocontent n 1 \n a HSET x n 2";
    assert_eq!(verdict(writes, "nocontent"), "different");
}

#[test]
fn another_order_is_a_difference_with_sortby() {
    // The candidate keeps the alias on the index that sorts 10 before 9.
    let site = Site::of(
        "a FT.CREATE text SCHEMA n TEXT \n a FT.CREATE number SCHEMA n NUMERIC \n a HSET x n 9 \n a HSET y n 10
         a FT.ALIASADD i text \n a FT.ALIASUPDATE i number
         a FT.SEARCH i * SORTBY n \n a FT.SEARCH i * SORTBY n LIMIT 0 1 \n a FT.SEARCH i *",
    );
    let report = site.report_with_fault("FT.ALIASUPDATE", "FT.SYNDUMP", 1);
    assert_eq!(totals(&report["commands"]["ft.search"]), [1, 2, 0]);
}

#[test]
fn vector_distances_may_differ_by_rounding() {
    const HALF: &str = r"\x00\x00\x00\x3f";
    const ABOVE_HALF: &str = r"\x01\x00\x00\x3f";
    const ONE: &str = r"\x00\x00\x80\x3f";
    // The reference has `nearest` in `x` and `other` in `y`. The candidate has them the other way around.
    let swapped = |nearest: &str, other: &str| {
        format!(
            "a FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE\\x5fMETRIC L2
             a HMSET x v {other} \n a HMSET y v {nearest} \n a HSET x v {nearest} \n a HSET y v {other}"
        )
    };
    let options = r"RETURN 1 d PARAMS 4 q \x00\x00\x00\x00 alias d DIALECT 2";
    let both = format!("*=>[KNN_2_@v_$q_AS_d] SORTBY d {options}");
    let unsorted = format!("*=>[KNN_2_@v_$q_AS_$alias] {options}");
    let range = format!(r"@v:[VECTOR\x5fRANGE_2_$q]=>{{$YIELD\x5fDISTANCE\x5fAS:_d}} SORTBY d WITHSORTKEYS {options}");
    for query in [both, unsorted, range] {
        assert_eq!(verdict(&swapped(HALF, ABOVE_HALF), &query), "equal", "{query}");
        assert_eq!(verdict(&swapped(HALF, ONE), &query), "different", "{query}");
    }
    let nearest = format!("*=>[KNN_1_@v_$q_AS_d] SORTBY d {options}");
    assert_eq!(verdict(&swapped(HALF, ABOVE_HALF), &nearest), "unchecked");
}

#[test]
fn only_a_near_deadline_excuses_a_different_result() {
    let round = format!("a HSET brief n 1 \n a PEXPIRE brief 3 \n {}", "a FT.SEARCH i * NOCONTENT\n".repeat(25));
    Site::of(&format!("a FT.CREATE i SCHEMA n NUMERIC \n {}", round.repeat(60))).report("", 0);

    let writes = "a FT.CREATE i SCHEMA n NUMERIC \n a HMSET x n 1 \n a EXPIRE x 86400 \n a HSET x n 2";
    assert_eq!(verdict(writes, "@n:[2_2]"), "different");
    let deleted_at_once = format!("{writes} \n a SET other 1 \n a EXPIRE other 0");
    assert_eq!(verdict(&deleted_at_once, "@n:[2_2]"), "different");
}

/// The verdict on a query in both protocols, if the candidate's HSET overwrites no field.
#[track_caller]
fn verdict(writes: &str, query: &str) -> &'static str {
    let site = Site::of(&format!("{writes} \n a FT.SEARCH i {query} \n a HELLO 3 \n a FT.SEARCH i {query}"));
    let report = site.report_with_fault("HSET", "HSETNX", 1);
    match totals(&report["commands"]["ft.search"]) {
        [2, 0, 0] => "equal",
        [0, 2, 0] => "different",
        [0, 0, 2] => "unchecked",
        _ => panic!("{report:#}"),
    }
}
