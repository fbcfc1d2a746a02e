//! A restore that passes its checks of memory finishes.

use std::fmt::Display;

use redis::InfoDict;
use regex::Regex;
use rustix::process::Signal;

use super::harness::{Lab, RUSSET, expect, kill, wait_until};
use super::migrate::start;
use crate::environment;

const SOURCE: u16 = 0;
const TARGET: u16 = 1;
const REPLICA: u16 = 2;
const DATASET_BYTES: u64 = 1536 << 10;
const BACK_UP: &str = "cluster backup @0 backup --timeout 60";
const RESTORE: &str = "cluster restore @1 backup --flush --allow-eviction --yes --timeout 60";

const EVICTING_POLICIES: [&str; 11] = [
    "allkeys-lru",
    "volatile-lru",
    "allkeys-lfu",
    "volatile-lfu",
    "allkeys-lrm",
    "volatile-lrm",
    "allkeys-random",
    "volatile-random",
    "allkeys-adaptive",
    "volatile-ttl",
    "allkeys-s3fifo",
];

/// Declares `SHAPES`, and a test of each.
macro_rules! shapes {
    ($($name:ident: $statements:literal,)*) => {
        const SHAPES: &[(&str, &str)] = &[$((stringify!($name), $statements)),*];

        mod a_restore_completes_or_is_refused {
            $(
                #[test]
                fn $name() {
                    super::check_shape(stringify!($name));
                }
            )*
        }
    };
}

// Each type and encoding, as Lua statements that write the key `k` with the number `n`. `text(length)` is random.
shapes! {
    integer: "call('SET', k, n)",
    short_string: "call('SET', k, text(30))",
    string: "call('SET', k, text(10000))",
    large_string: "call('SET', k, text(300000))",
    hyperloglog: "for i = 1, 50 do call('PFADD', k, text(8)) end",
    packed_list: "call('RPUSH', k, text(40), n, text(40))",
    quicklist: "for i = 1, 300 do call('RPUSH', k, text(100)) end",
    intset: "for i = 1, 20 do call('SADD', k, i * 2^33) end",
    packed_set: "call('SADD', k, text(40), text(40))",
    set_table: "for i = 1, 200 do call('SADD', k, text(70)) end",
    packed_sorted_set: "call('ZADD', k, 1.5, text(40), n, text(40))",
    sorted_set_tree: "for i = 1, 200 do call('ZADD', k, i, text(70)) end",
    packed_hash: "call('HSET', k, 'title', text(20), 'tag', n % 50, 'price', n, 'vector', text(32))",
    hash_table: "call('HSET', k, 'title', text(80) .. ' ' .. text(8), 'tag', text(8), 'price', n)",
    large_hash: "for i = 1, 600 do call('HSET', k, text(8), text(40)) end",
    expiring_fields: "call('HSETEX', k, 'EX', 99999, 'FIELDS', 2, 'title', text(20), 'price', n)",
    expiring_table: "call('HSETEX', k, 'EX', 99999, 'FIELDS', 2, 'title', text(99), 'price', n)",
    stream: "for i = 1, 5 do call('XADD', k, '*', 'f', text(40)) end call('XGROUP', 'CREATE', k, 'g', 0)",
    array: "call('ARSET', k, n, text(40), 7) call('ARSET', k, 900000, 1)",
    vector_set: "for i = 1, 20 do call('VADD', k, 'FP32', text(128), i) end",
    packed_json: "call('JSON.SET', k, '$', cjson.encode({title = text(20), tag = text(8), price = n}))",
    json_tree: "local t = {} for i = 1, 300 do t[text(8)] = text(40) end call('JSON.SET', k, '$', cjson.encode(t))",
    bloom_filter: "call('BF.ADD', k, n)",
    cuckoo_filter: "call('CF.ADD', k, n)",
    count_min_sketch: "call('CMS.INITBYDIM', k, 2000, 5) call('CMS.INCRBY', k, n, 1)",
    top_k: "call('TOPK.RESERVE', k, 10) call('TOPK.ADD', k, n)",
    t_digest: "call('TDIGEST.CREATE', k) call('TDIGEST.ADD', k, 1, 2, n)",
    time_series: "call('TS.ADD', k, 1, n, 'LABELS', 'id', n, 'zone', n % 3)",
    suggestions: "for i = 1, 10 do call('FT.SUGADD', k, text(20), 1) end",
}

const INDEXES: [&str; 2] = [
    "FT.CREATE hashes SCHEMA title TEXT SORTABLE tag TAG price NUMERIC \
     vector VECTOR HNSW 8 TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2 EF_CONSTRUCTION 10",
    "FT.CREATE documents ON JSON PREFIX 1 key: SCHEMA $.title AS title TEXT $.tag AS tag TAG $.price AS price NUMERIC",
];

const FILL_SCRIPT: &str = "
    local call = redis.call
    math.randomseed(tonumber(ARGV[2]))
    local function text(length)
        return string.rep(string.format('%08x', math.random(2^30)), length / 8 + 1):sub(1, length)
    end
    for n = tonumber(ARGV[1]), tonumber(ARGV[2]) - 1 do
        local k = string.format('key:%060d', n)
        STATEMENTS
    end";

#[derive(Clone, Copy, Debug)]
struct Variant {
    has_ttls: bool,
    has_blessings: bool,
    has_indexes: bool,
}

impl Variant {
    const COUNT: usize = 8;

    fn numbered(number: usize) -> Variant {
        Variant { has_ttls: number & 1 != 0, has_blessings: number & 2 != 0, has_indexes: number & 4 != 0 }
    }
}

/// Separate processes, because templates are shared within a process.
fn source_and_target(target_options: &str) -> Lab {
    let mut lab = Lab::new();
    lab.start(SOURCE, RUSSET, "--cluster-enabled no");
    lab.start(TARGET, RUSSET, &format!("--cluster-enabled no {target_options}"));
    lab.ok("ping @0 --wait 60");
    lab.ok("ping @1 --wait 60");
    // Otherwise each FLUSHALL waits for the disk.
    redis::cmd("CONFIG").arg(&["SET", "save", ""]).exec(&mut lab.connect(TARGET)).expect("no save points");
    lab
}

/// Until a background thread has freed the deleted values, a server can only estimate the size of its data.
fn await_lazy_freeing(lab: &Lab, node: u16) {
    wait_until(|| lab.call::<InfoDict>(node, "INFO memory").get("lazyfree_pending_objects") == Some(0));
}

/// Inexact directly after a backup, while the snapshot's buffers are being released.
fn data_bytes(lab: &Lab, node: u16) -> u64 {
    await_lazy_freeing(lab, node);
    let info: InfoDict = lab.call(node, "INFO memory");
    let number = |name| info.get::<u64>(name).expect(name);
    number("used_memory") - number("mem_not_counted_for_evict")
}

fn fill_and_back_up(lab: &Lab, statements: &str, bytes: u64) -> u64 {
    let keys = fill(lab, statements, bytes);
    lab.ok(BACK_UP);
    keys
}

/// Adds about `bytes` of data to the source. Returns the number of keys.
fn fill(lab: &Lab, statements: &str, bytes: u64) -> u64 {
    let script = FILL_SCRIPT.replace("STATEMENTS", statements);
    let goal = data_bytes(lab, SOURCE) + bytes;
    let mut connection = lab.connect(SOURCE);
    let mut count = 0;
    while data_bytes(lab, SOURCE) < goal {
        let end = count + count / 3 + 1;
        redis::cmd("EVAL").arg(&script).arg(0).arg(count).arg(end).exec(&mut connection).expect(statements);
        count = end;
    }
    count
}

/// The smallest `maxmemory` that a restore accepts on every master. Leaves the masters with too little.
fn smallest_limit(lab: &Lab, masters: &[u16], restore: &str) -> u64 {
    for &node in masters {
        lab.call::<()>(node, "CONFIG SET maxmemory 1");
    }
    let refusal = expect(&mut lab.tool(&format!("{restore} --dry-run --json")), 1, "raise maxmemory to");
    let pattern = Regex::new("need about ([0-9.]+) ([KM])iB").expect("a pattern");
    let bytes = |found: regex::Captures| {
        let unit = if &found[2] == "K" { 1 << 10 } else { 1 << 20 };
        (found[1].parse::<f64>().expect("a number") * f64::from(unit)) as u64
    };
    // The figures are rounded.
    pattern.captures_iter(&refusal).map(bytes).max().expect("a figure") + (8 << 10)
}

/// The message of a failed assertion, with the target's `INFO memory`.
fn failure(lab: &Lab, case: &str, what: impl Display) -> String {
    format!("{case}: {what}\n{}", lab.call::<String>(TARGET, "INFO memory"))
}

/// Returns whether the restore has completed. Otherwise it must have been refused, and must have deleted nothing.
fn completes_or_is_refused(lab: &Lab, keys: u64, maxmemory: u64, case: &str) -> bool {
    for line in ["FLUSHALL SYNC", "CONFIG SET maxmemory 0", "SET old 1", "BLESS SET old NO-EVICT"] {
        lab.call::<()>(TARGET, line);
    }
    await_lazy_freeing(lab, TARGET);
    lab.call::<()>(TARGET, &format!("CONFIG SET maxmemory {maxmemory}"));
    let output = lab.tool(&format!("{RESTORE} --json")).output().expect("the tool runs");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    if !output.status.success() {
        assert!(lab.call::<bool>(TARGET, "EXISTS old"), "{}", failure(lab, case, &report));
        assert!(report.to_string().contains("raise maxmemory to"), "{}", failure(lab, case, &report));
        return false;
    }
    let count = |name: &str| report[name].as_u64().expect(name);
    // The marker counts as a key if it is evicted between two of the tool's queries.
    let restored_keys = count("present_keys") + count("evicted_keys");
    assert!(keys.abs_diff(restored_keys) <= 1, "{}", failure(lab, case, format!("{keys} keys, but {report}")));
    true
}

fn check_dataset(name: &str, statements: &str, variant: Variant, policies: &[&str]) {
    let lab = source_and_target("");
    let empty_bytes = data_bytes(&lab, SOURCE);
    let mut statements = statements.to_owned();
    if variant.has_ttls {
        statements += " if n % 4 > 0 then call('EXPIRE', k, 99999) end";
    }
    if variant.has_blessings {
        statements += " if n % 3 > 0 then call('BLESS', 'SET', k, 'NO-EVICT') end";
    }
    if variant.has_indexes {
        for line in INDEXES {
            lab.call::<()>(SOURCE, line);
        }
    }
    let keys = fill(&lab, &statements, DATASET_BYTES);
    let dataset_bytes = data_bytes(&lab, SOURCE) - empty_bytes;
    lab.ok(BACK_UP);
    for policy in policies {
        let case = format!("{name}, {variant:?}, {policy}");
        lab.call::<()>(TARGET, &format!("CONFIG SET maxmemory-policy {policy}"));
        let completes = |maxmemory| completes_or_is_refused(&lab, keys, maxmemory, &case);
        let [at_half, at_same, at_more] = [1, 2, 3].map(|halves| completes(empty_bytes + dataset_bytes * halves / 2));
        assert!(at_more, "{}", failure(&lab, &case, "refused with 1.5 times the memory"));
        assert_eq!(lab.call::<u64>(TARGET, "DBSIZE"), keys, "{}", failure(&lab, &case, "keys are missing"));
        if policy.starts_with("allkeys") && !variant.has_blessings {
            assert!(at_half && at_same, "{}", failure(&lab, &case, "refused although every key can be evicted"));
        }
        let at_smallest = completes(smallest_limit(&lab, &[TARGET], RESTORE));
        assert!(at_smallest, "{}", failure(&lab, &case, "refused with the memory that it asked for"));
    }
}

/// By default, a shape runs in one variant, under `noeviction` and one other policy. These rotate among the shapes.
fn check_shape(name: &str) {
    let index = SHAPES.iter().position(|shape| shape.0 == name).expect("a shape");
    let statements = SHAPES[index].1;
    if environment::text("RUSSET_TEST_ALL_RESTORES").is_some() {
        let all_policies = [&["noeviction"][..], &EVICTING_POLICIES].concat();
        for number in 0..Variant::COUNT {
            check_dataset(name, statements, Variant::numbered(number), &all_policies);
        }
        return;
    }
    let policy = EVICTING_POLICIES[index % EVICTING_POLICIES.len()];
    let mut variant = Variant::numbered(index % Variant::COUNT);
    // Without TTLs, a volatile policy would only repeat the case of `noeviction`.
    variant.has_ttls |= policy.starts_with("volatile");
    check_dataset(name, statements, variant, &["noeviction", policy]);
}

#[test]
fn a_full_noeviction_server_keeps_its_keys_and_names_the_maxmemory() {
    let lab = source_and_target("");
    let keys = fill_and_back_up(&lab, "call('SET', k, text(1000))", 8 << 20);
    lab.ok(RESTORE);
    lab.call::<()>(TARGET, &format!("CONFIG SET maxmemory {}", data_bytes(&lab, TARGET) - 10_000));
    let refusal = expect(&mut lab.tool(&format!("{RESTORE} --json")), 1, "Nothing was written");
    assert_eq!(lab.call::<u64>(TARGET, "DBSIZE"), keys);

    let advice = Regex::new("[0-9]+mb").expect("a pattern").find(&refusal).expect("a maxmemory").as_str();
    lab.call::<()>(TARGET, &format!("CONFIG SET maxmemory {advice}"));
    assert_eq!(lab.json(RESTORE)["present_keys"], keys);
    // A merge may overwrite the existing keys, so they cause only a warning.
    expect(&mut lab.tool("cluster restore @1 backup --merge --allow-eviction --yes"), 0, "warning: ");
}

#[test]
fn imported_hashes_are_restored_with_their_templates() {
    let lab = source_and_target("");
    let mut connection = lab.connect(SOURCE);
    for table in 0..1000 {
        let fields: Vec<String> = (0..10).map(|column| format!("table_{table}_long_column_name_{column}")).collect();
        let mut pipeline = redis::pipe();
        pipeline.cmd("HIMPORT").arg(&["PREPARE", "fields"]).arg(fields);
        for row in 0..50 {
            pipeline.cmd("HIMPORT").arg("SET").arg(format!("{table}:{row}")).arg("fields").arg(&[row; 10]);
        }
        pipeline.exec(&mut connection).expect("an import");
    }
    lab.call::<()>(TARGET, &format!("CONFIG SET maxmemory {}", data_bytes(&lab, SOURCE) * 3 / 2));
    lab.ok(BACK_UP);
    lab.ok("cluster restore @1 backup --yes --timeout 60");
    assert_eq!(lab.call::<String>(TARGET, "DEBUG DIGEST"), lab.call::<String>(SOURCE, "DEBUG DIGEST"));
    assert!(completes_or_is_refused(&lab, 50_000, smallest_limit(&lab, &[TARGET], RESTORE), "templates"));
}

#[test]
fn restored_hashes_keep_the_order_that_their_new_fields_had() {
    let lab = source_and_target("");
    let mut connection = lab.connect(SOURCE);
    let mut pipeline = redis::pipe();
    pipeline.cmd("HIMPORT").arg(&["PREPARE", "fields", "x", "y"]);
    pipeline.cmd("HIMPORT").arg(&["SET", "imported", "fields", "1", "2"]);
    for row in 0..200 {
        pipeline.cmd("HSET").arg(format!("ordinary:{row}")).arg(&["b", "1", "c", "2"]);
    }
    pipeline.exec(&mut connection).expect("the hashes");
    // RESTORE gives a template to the ordinary hashes, so that the backup announces one.
    for row in 0..200 {
        let key = format!("ordinary:{row}");
        let payload: Vec<u8> = redis::cmd("DUMP").arg(&key).query(&mut connection).expect("a payload");
        redis::cmd("RESTORE").arg(&key).arg(0).arg(payload).arg("REPLACE").exec(&mut connection).expect("a hash");
    }
    assert_eq!(lab.call::<String>(SOURCE, "OBJECT ENCODING ordinary:199"), "template-listpack");
    lab.ok(BACK_UP);
    lab.ok(RESTORE);
    for (key, expected) in [("ordinary:199", ["b", "c", "a"]), ("imported", ["a", "x", "y"])] {
        for node in [SOURCE, TARGET] {
            lab.call::<()>(node, &format!("HSET {key} a 0"));
            assert_eq!(lab.call::<Vec<String>>(node, &format!("HKEYS {key}")), expected, "node {node}");
        }
    }
}

#[test]
fn evictions_are_predicted_and_reported() {
    let lab = source_and_target("--maxmemory 8mb --maxmemory-policy allkeys-lru");
    lab.call::<()>(SOURCE, "DEBUG POPULATE 20000 key 1000");
    lab.ok(BACK_UP);
    lab.fails("cluster restore @1 backup --yes", "or pass --allow-eviction");
    let text = expect(&mut lab.tool(RESTORE), 0, "it will evict keys");
    assert!(text.contains("Restored 20000 keys") && text.contains("The server evicted "), "{text}");
    let report = lab.json(RESTORE);
    let present = report["present_keys"].as_u64().expect("a count");
    let evicted = report["evicted_keys"].as_u64().expect("a count");
    assert!(evicted > 0 && (present + evicted).abs_diff(20_000) <= 1, "{report}");
    // A loaded server may still be evicting.
    assert!((1..=present + 1).contains(&lab.call(TARGET, "DBSIZE")));
}

#[test]
fn the_targets_own_settings_and_indexes_count() {
    let changes = [
        INDEXES[0],
        "CONFIG SET hash-max-listpack-entries 0",
        "CONFIG SET maxmemory-policy allkeys-lru maxmemory-exempt-databases 0",
    ];
    for change in changes {
        let lab = source_and_target("");
        let keys = fill_and_back_up(&lab, "call('HSET', k, 'title', text(20), 'vector', text(32))", DATASET_BYTES / 2);
        lab.call::<()>(TARGET, INDEXES[1]);
        lab.call::<()>(TARGET, change);
        let plan = lab.ok(&format!("{RESTORE} --dry-run"));
        assert!(!plan.contains("warning"), "{plan}");
        assert!(completes_or_is_refused(&lab, keys, smallest_limit(&lab, &[TARGET], RESTORE), change));
    }
}

#[test]
fn an_extrapolated_index_prevents_only_a_restore_that_deletes_keys() {
    let mut lab = source_and_target("");
    // Many indexes make each sample small.
    for number in 0..63 {
        lab.call::<()>(SOURCE, &format!("FT.CREATE unused{number} PREFIX 1 unused SCHEMA price NUMERIC"));
    }
    lab.call::<()>(SOURCE, "FT.CREATE tags SCHEMA tags TAG");
    // Nearly all tags of the sample are new, but each tag recurs later.
    let statements = "local tags = {} for i = 1, 100 do tags[i] = math.random(20000) end \
                      call('HSET', k, 'tags', table.concat(tags, ','))";
    let keys = fill(&lab, statements, 5 << 20);
    let maxmemory = data_bytes(&lab, SOURCE) * 5 / 4;
    lab.ok(BACK_UP);
    assert!(!completes_or_is_refused(&lab, keys, maxmemory, "a target with keys"));

    // An interrupted merge leaves the marker beside the target's own key, which is still protected.
    let dry_run = format!("{RESTORE} --dry-run");
    lab.call::<()>(TARGET, "ACL SETUSER limited on nopass +@all ~*russet:restore-in-progress %R~*");
    lab.fails("cluster restore @1 backup --merge --allow-eviction --yes --user limited", "The restore is incomplete");
    lab.fails(&dry_run, "cannot evict");

    lab.call::<()>(TARGET, "FLUSHALL SYNC");
    // A paused replica keeps the next attempt from finishing.
    lab.start(REPLICA, RUSSET, "--cluster-enabled no --replicaof 127.0.0.1 @1");
    wait_until(|| lab.call::<String>(TARGET, "INFO replication").contains("state=online"));
    lab.call::<()>(REPLICA, "CLIENT PAUSE 600000 WRITE");
    let mut interrupted = lab.spawn(RESTORE);
    wait_until(|| lab.call::<u64>(TARGET, "DBSIZE") > 1 || interrupted.try_wait().expect("a status").is_some());
    kill(interrupted);
    lab.stop(REPLICA, Signal::KILL);

    expect(&mut lab.tool(RESTORE), 0, "unless that prediction is too high");
    assert_eq!(lab.call::<u64>(TARGET, "DBSIZE"), keys);

    // This is what remains if the restore of an empty target is interrupted during its flush.
    lab.call::<()>(TARGET, "FLUSHALL SYNC");
    lab.call::<()>(TARGET, "SET russet:restore-in-progress flushing");
    lab.ok(&dry_run);
}

#[test]
fn an_evictable_key_that_exceeds_maxmemory_is_refused() {
    let lab = source_and_target("--maxmemory-policy allkeys-lru");
    let keys = fill_and_back_up(&lab, "call('SET', k, text(6000000))", 10 << 20);
    assert!(!completes_or_is_refused(&lab, keys, 5 << 20, "a large key"));
    assert!(completes_or_is_refused(&lab, keys, smallest_limit(&lab, &[TARGET], RESTORE), "a large key"));
}

#[test]
fn the_limit_of_the_process_counts_without_maxmemory() {
    let lab = source_and_target("--process-memory-limit 32mb");
    // These 26 MiB are below the server's own threshold of 28 MiB, but its resident memory would not be.
    lab.call::<()>(SOURCE, "DEBUG POPULATE 2600 key 10000");
    lab.ok(BACK_UP);
    lab.fails(&format!("{RESTORE} --dry-run"), "its process's memory limit");
}

/// With 32 MiB, a server was observed to evict above 22 to 23 MiB of data.
#[test]
fn a_migration_has_the_same_capacity_within_its_tolerance() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "enable-debug-command yes\nsave \"\"");
    start(&mut lab, 1..2, RUSSET, "process-memory-limit 32mb");
    let migration = "migrate @0 @1 --dry-run";
    lab.call::<()>(SOURCE, "DEBUG POPULATE 2150 key 10000");
    lab.ok(migration);
    lab.call::<()>(SOURCE, "DEBUG POPULATE 2420 key 10000");
    lab.fails(migration, "cannot hold the data");
}

#[test]
fn the_tables_of_a_cluster_count() {
    let source = source_and_target("");
    let keys = fill_and_back_up(&source, "redis.call('SELECT', n % 2) call('SET', k, n, 'EX', 99999)", DATASET_BYTES);
    let lab = Lab::cluster(3, 1, "--cluster-databases 2");
    lab.fill(1000, "old");
    let restore =
        format!("cluster restore @0 {}/backup --flush --allow-eviction --yes --timeout 60", source.dir.display());
    let limit = smallest_limit(&lab, &[0, 1, 2], &restore);
    lab.ok(&format!("cluster call @0 --yes CONFIG SET maxmemory {limit}"));
    assert_eq!(lab.json(&restore)["present_keys"], keys);
    assert!(limit < data_bytes(&lab, 0) * 3 / 2);
}
