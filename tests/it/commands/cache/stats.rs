//! CACHE.STATS on one server. `tests/sim/cache_stats.rs` covers replicas and clusters.

use std::ops::Range;

use russet_core::base::{Account, Rng};
use russet_core::storage::alloc;
use russet_data::keyspace::cache_stats::{Figure, Figures, Report};
use russet_server::state::metrics::cache_stats::parse;

use super::{expect, info};
use crate::runner::{TestNode, check, check3};

fn report(node: &mut TestNode) -> Report {
    node.send("stats", b"CACHE.STATS\r\n");
    let reply = node.read_raw("stats");
    assert!(reply.starts_with(b"*8\r\n"), "{}", reply.escape_ascii());
    parse(reply.as_slice())
}

fn row(node: &mut TestNode, prefix: &str) -> Figures {
    *report(node).rows.get(prefix.as_bytes()).expect(prefix)
}

fn prefixes(node: &mut TestNode) -> Vec<String> {
    report(node).rows.keys().map(|name| name.escape_ascii().to_string()).collect()
}

/// Runs requests that are separated by semicolons.
fn run(node: &mut TestNode, requests: &str) {
    for request in requests.split("; ") {
        let reply = node.ask(request);
        assert!(!reply.starts_with("(error)"), "{request}: {reply}");
    }
}

/// Sends a thousand requests a second.
fn repeat(node: &mut TestNode, numbers: Range<u64>, mut request: impl FnMut(u64) -> String) {
    for start in numbers.clone().step_by(50) {
        let pipeline: String = (start..numbers.end.min(start + 50)).map(|n| request(n) + "\r\n").collect();
        *node.host.clock_us.borrow_mut() += 50_000;
        node.send("load", pipeline.as_bytes());
        node.read_raw("load");
    }
}

/// The cause that is counted when this key is read.
fn cause(node: &mut TestNode, key: &str) -> &'static str {
    run(node, &format!("CONFIG RESETSTAT; GET {key}"));
    let total = report(node).total();
    Figure::CAUSES.into_iter().find(|&cause| total[cause] == 1).expect(key).name().trim_start_matches("misses_")
}

fn evict_all(node: &mut TestNode) {
    run(node, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1; PING; CONFIG SET maxmemory 0");
}

fn limit_to_current_data(node: &mut TestNode) {
    let limit = node.node.server.memory_usage().data;
    run(node, &format!("CONFIG SET maxmemory {limit}"));
}

fn own_memory(node: &TestNode) -> usize {
    node.node.server.keyspace.ledger().bytes_of(Account::CacheStats)
}

#[track_caller]
fn assert_near(estimate: u64, truth: u64, percent: u64) {
    assert!(estimate.abs_diff(truth) * 100 <= truth * percent, "{estimate} is not within {percent} % of {truth}");
}

#[test]
fn replies_and_errors() {
    let start = "!reference ends: only Russet has this command\n> CACHE.STATS\n";
    check(&format!("{start}[seconds (int) ..."));
    check3(&format!("{start}{{seconds: (int) ..."));
    let too_many: Vec<_> = (0..33).map(|n| n.to_string()).collect();
    expect(
        &mut TestNode::new(&[("cache-stats", "no")]),
        &[
            ("CACHE.STATS", "(error) ERR Cache statistics are disabled..."),
            ("CACHE.STATS a", "(error) ERR wrong number of arguments..."),
            (
                &format!("CONFIG SET cache-stats-prefixes \"{}\"", too_many.join(" ")),
                "(error) ERR CONFIG SET failed...",
            ),
            (&format!("CONFIG SET cache-stats-prefixes {}", "x".repeat(65)), "(error) ERR CONFIG SET failed..."),
            ("GET a", "(nil)"),
            ("CONFIG SET cache-stats yes", "OK"),
            ("GET a", "(nil)"),
            ("CACHE.STATS", "[seconds (int) 1 total [reads (int) 1 hits (int) 0 misses (int) 1 ..."),
        ],
    );
}

#[test]
fn a_key_counts_under_its_longest_configured_prefix_or_else_up_to_its_first_colon() {
    let node = &mut TestNode::new(&[("cache-stats-prefixes", "a:b a:b:c unused a:b")]);
    run(
        node,
        &format!(r#"MSET a:1 v a:b:1 v a:b:c:1 v plain v :1:page:2 v "" v "\xff\r\n:1" v {}:1 v"#, "x".repeat(64)),
    );
    run(node, "GET a:1; GET a:2; HSET a:3 f v; SET a:1 w; CONFIG SET hz 20");
    assert_eq!(prefixes(node), ["", "*:", ":1:page:", "a:", "a:b", "a:b:c", "unused", r"\xff\r\n:"]);
    let figures = row(node, "a:");
    assert_eq!([Figure::Hits, Figure::Misses, Figure::Keys, Figure::InsertedKeys].map(|of| figures[of]), [1, 1, 2, 2]);
    assert!(figures.uncertain(&report(node).total()).is_empty(), "exact figures are not marked");
    assert_near(figures[Figure::InsertedBytes], figures[Figure::Memory], 2);
    assert_eq!(row(node, "")[Figure::Keys], 2);
}

#[test]
fn keys_are_grouped_by_the_parts_that_many_share() {
    let groups = [
        (
            ":1:views.decorators.cache.cache_page..GET.HEX.HEX.en-us.UTC",
            ":1:views.decorators.cache.cache_page..GET.*.*.en-us.",
        ),
        (":1:django.contrib.sessions.cacheHEX", ":1:django.contrib.sessions."),
        ("views/articles/show:HEX/articles/ID-20261230", "views/articles/show:*/articles/"),
        ("laravel_database_laravel_cache_user.ID", "laravel_database_laravel_cache_user."),
        ("spring:session:sessions:HEX", "spring:session:sessions:"),
        ("spring:session:sessions:expires:HEX", "spring:session:sessions:expires:"),
        ("users::ID", "users:"),
        ("stat:processed:2026-ID", "stat:processed:"),
        ("wp:posts:ID", "wp:posts:"),
        ("wp:post_meta:ID", "wp:post_meta:"),
        ("wp:userlogins:NAME", "wp:userlogins:"),
        ("{ID}:cart", "{*}:cart"),
        ("NAME:inbox", "*:inbox"),
    ];
    let (node, mut rng) = (&mut TestNode::new(&[]), Rng::new(1));
    let mut write = |n: u64| {
        let name: String = (0..7).map(|_| char::from(b'a' + rng.below(26) as u8)).collect();
        let key = groups[n as usize % groups.len()].0.replace("HEX", &format!("{:016x}7f", rng.next_u64()));
        format!("SET {0} v\r\nGET {0}", key.replace("ID", &n.to_string()).replace("NAME", &name))
    };
    repeat(node, 0..13_000, &mut write);
    let all = report(node);
    assert!(all.rows.len() < 50, "{:?}", prefixes(node));
    for (_, name) in groups {
        let rows = all.rows.iter().filter(|(own, _)| own.starts_with(name.as_bytes()) && own.len() <= name.len() + 3);
        let figures = rows.map(|(_, figures)| figures).max_by_key(|figures| figures[Figure::Keys]);
        assert!(figures.is_some_and(|figures| figures.reads() > 500), "{name}: {:?}", prefixes(node));
        assert_near(figures.expect(name)[Figure::Keys], 1000, 40);
    }
}

#[test]
fn a_configured_prefix_may_have_wildcards() {
    let node = &mut TestNode::new(&[("cache-stats-prefixes", "users:* {*}:ca*")]);
    run(node, "MSET users:a:b v {ann@example.com}:cart v");
    assert_eq!(prefixes(node), ["users:", "{*}:ca"]);
    assert_eq!([row(node, "users:")[Figure::Keys], row(node, "{*}:ca")[Figure::Keys]], [1, 1]);
}

#[test]
fn inspections_are_neither_hits_nor_misses() {
    let node = &mut TestNode::new(&[]);
    run(node, "SET s v; RPUSH l v; TYPE s; STRLEN s; LLEN l; HLEN h; TTL s; EXISTS x; OBJECT ENCODING s; GET s; GET x");
    run(node, "CLIENT NO-TOUCH ON; DUMP s; GET x");
    let total = report(node).total();
    assert_eq!([total[Figure::Hits], total[Figure::Misses], info(node, "keyspace_hits")], [1, 1, 7]);
}

#[test]
fn a_miss_is_blamed_on_eviction_only_if_more_memory_would_have_prevented_it() {
    let node = &mut TestNode::new(&[]);
    run(node, "MSET evicted v invalidated v returned v; SET long v EX 100; SET short v EX 1");
    evict_all(node);
    run(node, "MSET deleted v renamed v; DEL deleted invalidated absent; RENAME renamed new; SET returned v PX 1");
    run(node, "GETEX long EX 100; SET evicted v XX; RPUSH popped v; LPOP popped; HSETEX fields PX 1 FIELDS 1 f v");
    node.advance_ms(2000);
    node.node.server.debug.active_expire = false;
    run(node, "SET lazy v PX 1");
    node.advance_ms(2);
    for (expected, keys) in [
        ("evicted", "evicted long"),
        ("expired", "short returned fields lazy"),
        ("deleted", "deleted invalidated renamed popped"),
        ("never_seen", "absent"),
    ] {
        keys.split(' ').for_each(|key| assert_eq!(cause(node, key), expected, "{key}"));
    }
}

#[test]
fn the_history_of_a_database_follows_a_swap_and_ends_with_a_flush() {
    let node = &mut TestNode::new(&[]);
    run(node, "SET k v");
    evict_all(node);
    for (requests, expected) in [
        ("SELECT 1", "never_seen"),
        ("SWAPDB 0 1", "evicted"),
        ("SELECT 0; SET k v; DEL k", "deleted"),
        ("FLUSHDB", "never_seen"),
        ("SELECT 1", "evicted"),
        ("FLUSHALL", "never_seen"),
    ] {
        run(node, requests);
        assert_eq!(cause(node, "k"), expected, "{requests}");
    }
}

#[test]
fn loaded_keys_have_memory_but_are_no_traffic() {
    for config in [[("appendonly", "no")], [("appendonly", "yes")]] {
        let old = &mut TestNode::new(&config);
        run(old, "MSET a:1 v a:2 v; GET a:1; SAVE");
        let figures = row(&mut TestNode::start_on(old.host.disk.clone(), &config), "a:");
        assert_eq!([figures[Figure::Keys], figures[Figure::InsertedKeys], figures.reads()], [2, 0, 0]);
        assert_eq!(figures[Figure::Memory], row(old, "a:")[Figure::Memory]);
    }
}

#[test]
fn counters_cover_two_to_four_minutes() {
    let node = &mut TestNode::new(&[]);
    run(node, "GET a:1");
    node.advance_ms(120_000);
    assert_eq!((report(node).seconds, row(node, "a:").reads()), (120, 1));
    node.advance_ms(120_000);
    assert!((120..240).contains(&report(node).seconds) && prefixes(node).is_empty());
}

#[test]
fn a_user_sees_only_prefixes_of_which_it_may_read_every_key() {
    let node = &mut TestNode::new(&[("cache-stats-prefixes", "secret")]);
    run(node, "MSET a:1 v b:1 v c:1 v d:1 v; ACL SETUSER u on nopass +@read %R~a:* %W~b:* ~c:1* ~d: (~* +ping)");
    node.send("stats", b"AUTH u any\r\n");
    assert_eq!(node.read_raw("stats"), b"+OK\r\n");
    assert_eq!(prefixes(node), ["", "a:"]);
    assert_eq!(row(node, "")[Figure::Keys], 3);
    run(node, "ACL SETUSER u allkeys db=0");
    assert_eq!(prefixes(node), [""]);
}

#[test]
fn a_busy_prefix_is_found_among_thousands_and_totals_stay_exact() {
    let node = &mut TestNode::new(&[]);
    repeat(node, 0..3000, |n| format!("SET p{n}:k v\r\nGET p{n}:k"));
    repeat(node, 0..6000, |n| if n % 2 == 0 { format!("GET p{n}:k") } else { format!("GET busy:{n}") });
    let all = report(node);
    assert!(
        all.rows.len() <= 97 && all.rows.values().any(|figures| figures.uncertain(&all.total()).contains(&"memory"))
    );
    let expected = [info(node, "keyspace_hits"), info(node, "keyspace_misses"), 3000, 3000];
    assert_eq!([Figure::Hits, Figure::Misses, Figure::InsertedKeys, Figure::Keys].map(|of| all.total()[of]), expected);
    assert_near(row(node, "busy:").reads(), 3000, 20);
}

#[test]
fn hot_keys_do_not_distort_the_figures_of_a_large_keyspace() {
    let node = &mut TestNode::new(&[]);
    repeat(node, 0..4000, |n| format!("MSET a:{n} v b:{n} v b:x{n} v b:y{n} v"));
    repeat(node, 0..2000, |n| format!("DEL a:{n}"));
    repeat(node, 0..4000, |n| format!("MGET a:{n} b:0 b:0 hot{}:absent", n % 8));
    let (a, b) = (row(node, "a:"), row(node, "b:"));
    assert_near(a[Figure::Keys], 2000, 25);
    assert_near(a[Figure::MissesDeleted], 2000, 25);
    assert_near(b[Figure::Hits], 8000, 10);
    for hot in (0..8).map(|n| row(node, &format!("hot{n}:"))) {
        assert_eq!(hot[Figure::MissesNeverSeen] + hot[Figure::MissesUnknown], hot[Figure::Misses]);
        assert!(hot.uncertain(&hot).contains(&"causes"));
    }
    // A few misses are explained by those of earlier periods.
    node.advance_ms(300_000);
    run(node, "GET a:0");
    assert!(row(node, "a:")[Figure::MissesDeleted] == 1 && row(node, "a:")[Figure::SampledMisses] > 30);
    // The sample of a keyspace that has shrunk must not include keys whose removal it has not recorded.
    repeat(node, 0..4000, |n| format!("DEL b:{n} b:x{n} b:y{n}"));
    repeat(node, 0..1000, |n| format!("GET b:{n}"));
    assert_eq!(row(node, "b:")[Figure::MissesNeverSeen], 0);
}

#[test]
fn evicted_keys_have_an_idle_time_under_every_kind_of_policy() {
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-s3fifo", "allkeys-adaptive"] {
        let node = &mut TestNode::new(&[("maxmemory-policy", policy)]);
        repeat(node, 0..1000, |n| format!("SET old:{n} {n:0200}"));
        limit_to_current_data(node);
        node.advance_ms(50_000);
        repeat(node, 0..1000, |n| format!("GET old:{n}"));
        node.advance_ms(30_000);
        repeat(node, 0..1000, |n| format!("TTL old:{n}"));
        run(node, "CONFIG RESETSTAT");
        repeat(node, 0..1000, |n| format!("SET new:{n} {n:0200}\r\nMGET new:{n} new:{n}"));
        assert_near(row(node, "old:")[Figure::EvictedIdleMs], 32_000, 10);
        assert_eq!(report(node).total()[Figure::EvictedKeys], info(node, "evicted_keys"));
    }
}

#[test]
fn sizing_advice_predicts_uniform_reads_once_it_has_evidence() {
    let (node, mut rng) = (&mut TestNode::new(&[("maxmemory-policy", "allkeys-lru")]), Rng::new(1));
    repeat(node, 0..1000, |n| format!("SET k:{n} {n:0900}"));
    assert!(report(node).sizing.is_none());
    limit_to_current_data(node);
    assert!(report(node).sizing.is_some_and(|curve| !curve.is_reliable));
    for _ in 0..25_000 {
        let n = rng.below(3000);
        node.advance_ms(1);
        if node.ask(&format!("GET k:{n}")) == "(nil)" {
            run(node, &format!("SET k:{n} {n:0900}"));
        }
    }
    let curve = report(node).sizing.expect("advice");
    let [half, now, twice, four_times] = curve.hit_ratios;
    assert!(curve.is_reliable && (now - 0.33).abs() < 0.04, "{curve:?}");
    assert!(half < 0.2 && twice > 0.6 && four_times > 0.9, "{curve:?}");
}

#[test]
fn the_statistics_take_bounded_memory_and_little_in_an_empty_server() {
    let node = &mut TestNode::new(&[("maxmemory", "10gb"), ("maxmemory-policy", "allkeys-adaptive")]);
    node.advance_ms(1000);
    assert!(own_memory(node) < 1024);
    repeat(node, 0..10_000, |n| format!("MSET p{n}:a v p{n}:b v\r\nGET p{n}:a\r\nDEL p{n}:a p{n}:b"));
    assert!((250_000..2_000_000).contains(&own_memory(node)), "{}", own_memory(node));
    run(node, "FLUSHALL");
    node.advance_ms(200);
    assert!(own_memory(node) < 100_000);
    run(node, "CONFIG SET cache-stats no");
    assert!(own_memory(node) < 1024);
}

#[test]
fn the_statistics_do_not_change_which_keys_are_kept() {
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random", "allkeys-s3fifo"] {
        let [with, without] = ["yes", "no"].map(|is_enabled| {
            alloc::count_from(0);
            let node = &mut TestNode::new(&[("maxmemory-policy", policy), ("cache-stats", is_enabled)]);
            repeat(node, 0..1000, |n| format!("SET k:{n} {n:0100}"));
            // The first CONFIG SET changes the size of the configuration itself.
            run(node, "CONFIG SET maxmemory 1gb");
            limit_to_current_data(node);
            // The reply to the command would stay in this thread's memory, which counts as the node's data.
            russet_data::keyspace::cache_stats::report(&mut node.node.server.keyspace);
            repeat(node, 0..2000, |n| match n % 700 {
                600 => "SELECT 1\r\nSET k v\r\nFLUSHDB\r\nSELECT 0".into(),
                _ => format!("SET p{n}:k {n:0100}\r\nGET k:{}", n % 300),
            });
            (info(node, "evicted_keys"), node.ask("KEYS *"))
        });
        assert!(with.0 > 1000 && with == without, "{policy}: {} and {} evictions", with.0, without.0);
    }
}
