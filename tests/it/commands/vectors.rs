use russet_core::base::Rng;

use crate::runner::{TestNode, check, check_with, check3, encode};

#[test]
fn elements_are_added_read_and_removed() {
    check(
        r#"
        > VADD v VALUES 3 1 2 4 a
        (int) 1
        > VADD v VALUES 3 1 2 4 a
        (int) 0
        > VADD v VALUES 3 -3 0 0.5 b Q8 EF 50 M 16 CAS
        (int) 1
        > VCARD v
        (int) 2
        > VDIM v
        (int) 3
        > VISMEMBER v a
        (int) 1
        > VISMEMBER v c
        (int) 0
        > VEMB v a
        [1.0078740119934082 1.984251856803894 4]
        > VEMB v a RAW
        [int8 " ?\x7f" 4.582575798034668 0.8728715181350708]
        > VEMB v c
        (nil)
        !sockets differs: the levels of elements are drawn by chance
        !reference differs: the same
        > VLINKS v a
        [[b]]
        > VLINKS v c
        (nil)
        > TYPE v
        vectorset
        > OBJECT ENCODING v
        raw
        > SCAN 0 TYPE vectorset
        [0 [v]]
        > VREM v a
        (int) 1
        > VREM v a
        (int) 0
        > VREM v b
        (int) 1
        > EXISTS v
        (int) 0
        > VCARD v
        (int) 0
        > VDIM v
        (error) ERR key does not exist
        > VINFO v
        (nil)
        > VEMB v a
        (nil)
        > VISMEMBER v a
        (int) 0
        > VREM v a
        (int) 0
        "#,
    );
}

#[test]
fn similar_elements_come_in_order() {
    let added = r#"
        > VADD v VALUES 2 1 0 a SETATTR {}
        (int) 1
        > VADD v VALUES 2 1 1 b
        (int) 1
        > VADD v VALUES 2 0 1 c
        (int) 1
        > VADD v VALUES 2 -1 0 d
        (int) 1
        "#;
    let added3 = added.replace("(int) 1", "(true)");
    check(&format!(
        r#"{added}
        > VSIM v VALUES 2 1 0
        [a b c d]
        > VSIM v ELE a WITHSCORES
        [a 1 b 0.8535533845424652 c 0.5 d 0]
        > VSIM v VALUES 2 1 0 WITHATTRIBS WITHSCORES TRUTH COUNT 2
        [a 1 "{{}}" b 0.8535533845424652 (nil)]
        > VSIM v VALUES 2 1 0 NOTHREAD WITHATTRIBS COUNT 2
        [a "{{}}" b (nil)]
        > VSIM v VALUES 2 1 0 EPSILON 0.5
        [a b c]
        > VSIM nokey ELE x BADOPT
        []
        > VADD n VALUES 2 1 0 a NOQUANT
        (int) 1
        > VEMB n a RAW
        [f32 "\x00\x00\x80?\x00\x00\x00\x00" 1]
        > VADD n VALUES 2 3 3 b NOQUANT
        (int) 1
        > VSIM n VALUES 2 5 0 COUNT 1
        [a]
        > VADD s VALUES 5 1 1 1 1 1 a BIN
        (int) 1
        > VADD s VALUES 5 1 1 1 1 -1 b BIN
        (int) 1
        > VSIM s ELE a WITHSCORES
        [a 1 b 0.7999999970197678]
        > VEMB s b RAW
        [bin "\x0f\x00\x00\x00\x00\x00\x00\x00" 2.2360680103302]
        > VEMB s b
        [1 1 1 1 -1]
        "#
    ));
    check3(&format!(
        r#"{added3}
        > VSIM v VALUES 2 1 0 COUNT 2
        [a b]
        > VSIM v VALUES 2 1 0 COUNT 2 WITHSCORES
        {{a: (double) 1, b: (double) 0.8535533845424652}}
        > VSIM v VALUES 2 1 0 COUNT 2 WITHATTRIBS
        {{a: "{{}}", b: (nil)}}
        > VSIM v VALUES 2 1 0 COUNT 2 WITHATTRIBS WITHSCORES
        {{a: [(double) 1 "{{}}"], b: [(double) 0.8535533845424652 (nil)]}}
        > VEMB v a RAW
        [int8 "\x7f\x00" (double) 1 (double) 1]
        > VISMEMBER v x
        (false)
        > VSETATTR v x 1
        (false)
        > VREM v d
        (true)
        > VINFO nokey
        (nil)
        "#
    ));
}

#[test]
fn attributes_are_kept_and_filter() {
    check(
        r#"
        > VADD v VALUES 2 1 0 a SETATTR '{"year": 1980, "genre": "action"}'
        (int) 1
        > VADD v VALUES 2 1 1 b SETATTR '{"year": 1990, "genre": "drama"}'
        (int) 1
        > VADD v VALUES 2 0 1 c
        (int) 1
        > VGETATTR v c
        (nil)
        > VSETATTR v c '{"year": 2000, "tags": ["x", 1]}'
        (int) 1
        > VGETATTR v c
        "{\"year\": 2000, \"tags\": [\"x\", 1]}"
        > VSETATTR v d x
        (int) 0
        > VSETATTR nokey d x
        (int) 0
        > VSIM v VALUES 2 1 0 FILTER '.year > 1980'
        [b c]
        > VSIM v VALUES 2 1 0 FILTER '.genre in ["drama", "action"] and .year < 1985'
        [a]
        > VSIM v VALUES 2 1 0 FILTER '"x" in .tags or .year == 1'
        [c]
        !reference differs: it may have looked at another one first
        > VSIM v VALUES 2 1 0 FILTER '!(.year == 1990)' FILTER-EF 1
        [a]
        > VSIM v VALUES 2 1 0 FILTER '(.year - 1980) ** 2 == 100'
        [b]
        > VSIM v VALUES 2 1 0 FILTER '.year >'
        (error) ERR syntax error in FILTER expression near: .year >
        > VSIM v VALUES 2 1 0 FILTER '.year > 5 xor 2'
        (error) ERR syntax error in FILTER expression near:  2
        > VADD v VALUES 2 0 2 c SETATTR ''
        (int) 0
        > VGETATTR v c
        (nil)
        > VSETATTR v a ''
        (int) 1
        > VADD v VALUES 2 5 6 b
        (int) 0
        > VGETATTR v b
        "{\"year\": 1990, \"genre\": \"drama\"}"
        "#,
    );
}

#[test]
fn wrong_arguments_are_refused_as_redis_refuses_them() {
    check(
        r#"
        > VADD v
        (error) ERR wrong number of arguments for 'VADD' command
        > VADD v VALUES 3 1 1 1
        (error) ERR wrong number of arguments for 'VADD' command
        > VADD v VALUES 3 1 1
        (error) ERR invalid vector specification
        > VADD v VALUES 0 a b
        (error) ERR invalid vector specification
        > VADD v VALUES 65537 1 a
        (error) ERR invalid vector specification
        > VADD v VALUES 3 1 nan 1 a
        (error) ERR invalid vector specification
        > VADD v FP32 abc a
        (error) ERR invalid vector specification
        > VADD v REDUCE 0 VALUES 3 1 1 1 a
        (error) ERR invalid vector specification
        > VADD v VALUES 3 1 1 1 a EF
        (error) ERR invalid option after element
        > VADD v VALUES 3 1 1 1 a EF 0
        (error) ERR invalid EF
        > VADD v VALUES 3 1 1 1 a M 3
        (error) ERR invalid M
        > EXISTS v
        (int) 0
        > VADD v VALUES 3 1 1 1 a
        (int) 1
        > VADD v VALUES 2 1 1 b
        (error) ERR Vector dimension mismatch - got 2 but set has 3
        > VADD v VALUES 2 1 1 b M 7 BIN
        (error) ERR asked quantization mismatch with existing vector set
        > VADD v VALUES 2 1 1 b M 7
        (error) ERR asked M value mismatch with existing vector set
        > VADD v REDUCE 2 VALUES 3 1 1 1 b
        (error) ERR cannot add projection to existing set without projection
        > VSIM v VALUES 2 1 1
        (error) ERR Vector dimension mismatch - got 2 but set has 3
        > VSIM v ELE x
        (error) ERR element not found in set
        > VSIM v ELE a COUNT 0
        (error) ERR invalid COUNT
        > VSIM v ELE a EPSILON 0
        (error) ERR invalid EPSILON
        > VSIM v ELE a FILTER-EF 0
        (error) ERR invalid FILTER-EF
        > VSIM v ELE a ELE b
        (error) ERR syntax error in VSIM command
        > VEMB v a FOO
        (error) ERR invalid option
        > VLINKS v a FOO
        (error) ERR wrong number of arguments for 'VLINKS' command
        > SET s x
        OK
        > VADD s VALUES 2 1 1 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > VSIM s VALUES 2 1 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > VCARD s
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > GET v
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn vectors_are_projected_to_fewer_components() {
    check(
        r#"
        > VADD v REDUCE 2 VALUES 3 1 2 4 a NOQUANT
        (int) 1
        > VDIM v
        (int) 2
        > VEMB v a RAW
        [f32 "\x16Mk?\xca\xaf\xc9>" 4.396968841552734]
        > VADD v VALUES 3 1 1 1 b NOQUANT
        (error) ERR Vector dimension mismatch - got 3 but set has 2
        > VADD v REDUCE 2 VALUES 4 1 1 1 1 b NOQUANT
        (error) ERR Input dimension mismatch for projection - got 4 but projection expects 3
        > VADD v REDUCE 2 VALUES 3 -1 -2 -4 b NOQUANT
        (int) 1
        > VSIM v VALUES 3 -1 -2 -4 COUNT 1
        [b]
        > VSIM v VALUES 4 1 1 1 1
        (error) ERR Input dimension mismatch for projection - got 4 but projection expects 3
        "#,
    );
}

#[test]
fn elements_are_listed_in_order_and_sampled_at_random() {
    check(
        r#"
        > VRANDMEMBER v
        (nil)
        > VRANDMEMBER v 3
        []
        > VADD v VALUES 2 1 0 a
        (int) 1
        > VRANDMEMBER v
        a
        > VRANDMEMBER v -3
        [a a a]
        > VRANDMEMBER v 3
        [a]
        > VRANDMEMBER v 0
        []
        > VRANDMEMBER v x
        (error) ERR COUNT value is not an integer
        > VRANDMEMBER v 1 2
        (error) ERR wrong number of arguments for 'VRANDMEMBER' command
        > VADD v VALUES 2 1 0 c
        (int) 1
        > VADD v VALUES 2 1 0 b
        (int) 1
        > VRANGE v - +
        [a b c]
        > VRANGE v (a [c 1
        [b]
        > VRANGE v [b (c -1
        [b]
        > VRANGE v [c [a
        []
        > VRANGE nokey - +
        []
        > VRANGE v - + x
        (error) ERR invalid COUNT value
        > VRANGE v a +
        (error) ERR invalid start range format
        > VRANGE v + -
        (error) ERR '-' can only be used as first argument, '+' only as second
        !reference ends: Redis 8.2 takes some of these, and ends by itself at others
        > VADD w REDUCE 4 VALUES 3 1 1 1 a
        (error) ERR invalid vector specification
        > VRANDMEMBER v -9223372036854775808
        (error) ERR COUNT value is out of range
        > VADD v VALUES 9223372036854775807 1 a
        (error) ERR invalid vector specification
        > VSIM v ELE a EF 1000001
        (error) ERR invalid EF
        > VSIM v ELE a COUNT 9223372036854775807
        [a c b]
        "#,
    );
}

/// Adds 1,500 elements, each to the same place on every run.
const FILL: &str = "for i = 1, 1500 do local v = {'VADD', KEYS[1], 'VALUES', 16} \
    for j = 1, 16 do v[#v + 1] = (i * j * 7919) % 1009 - 504 end \
    for _, arg in ipairs({'e' .. i, 'EF', 20, 'SETATTR', '{\\\"i\\\": ' .. i .. '}'}) do v[#v + 1] = arg end \
    redis.call(unpack(v)) end return redis.call('VCARD', KEYS[1])";

#[test]
fn a_long_search_runs_on_another_thread_and_replies_keep_their_order() {
    let search = "VSIM v ELE e7 TRUTH COUNT 1 FILTER '.i == 9'";
    check(&format!(
        r#"
        > EVAL "{FILL}" 1 v
        (int) 1500
        > {search}
        [e9]
        > VSIM v ELE e7 FILTER '.i > 1499' FILTER-EF 2000 WITHATTRIBS
        [e1500 "{{\"i\": 1500}}"]
        > MULTI
        OK
        > {search}
        QUEUED
        > EXEC
        [[e9]]
        > EVAL "return redis.call('VSIM', 'v', 'ELE', 'e8', 'TRUTH', 'COUNT', 1, 'FILTER', '.i < 2')" 1 v
        [e1]
        > {search} NOTHREAD
        [e9]
        "#
    ));
    check_with(
        &[("vset-force-single-threaded-execution", "yes")],
        &format!("> EVAL \"{FILL}\" 1 v\n(int) 1500\n> {search}\n[e9]"),
    );
}

#[test]
fn vector_sets_are_dumped_copied_and_restored_whole() {
    check_with(
        &[("enable-debug-command", "yes")],
        r#"
        !reference ends: it copies no values of modules
        > VADD v VALUES 2 1 0 a SETATTR {}
        (int) 1
        > VADD v VALUES 2 1 1 b
        (int) 1
        > COPY v w
        (int) 1
        > VREM v a
        (int) 1
        > VRANGE w - +
        [a b]
        > VSIM w VALUES 2 1 1
        [b a]
        > DEBUG RELOAD
        OK
        > VGETATTR w a
        "{}"
        > VSIM w VALUES 2 1 1
        [b a]
        > RESTORE x 0 "\a\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x02\x02\x00\x02P\x00\x02\x00\x00\x0e\x00\x00\x00\x00\x00\x00\x00\x00\x00"
        (error) ERR ...
        "#,
    );
}

#[test]
fn with_cas_another_thread_finds_the_neighbours_and_the_request_passes_the_gates_again() {
    let vadd = |name: &str, seed: u64, options: &str| {
        let mut rng = Rng::new(seed);
        let vector = (0..4096).flat_map(|_| (rng.unit() as f32 - 0.5).to_le_bytes()).collect();
        let words = |text: &str| text.split(' ').map(Vec::from).collect::<Vec<_>>();
        encode(&[words("VADD v FP32"), vec![vector], words(&format!("{name} NOQUANT {options}"))].concat())
    };
    let mut node = TestNode::new(&[]);
    (0..120).for_each(|number| node.send("filler", &vadd(&number.to_string(), number, "EF 4")));
    let cases = [
        ("PING", "(int) 1", "(int) 1"),
        ("VREM v 3", "(int) 1", "(int) 1"),
        ("REPLICAOF 127.0.0.1 1", "(error) READONLY You can't write against a read only replica.", "(int) 0"),
    ];
    for (number, (meanwhile, reply, is_member)) in cases.into_iter().enumerate() {
        let name = format!("new{number}");
        node.host.holds_jobs.set(true);
        node.send("adder", &[vadd(&name, 7, "CAS"), b"PING\r\n".to_vec()].concat());
        assert_eq!(node.ask(&format!("VISMEMBER v {name}")), "(int) 0");
        node.ask(meanwhile);
        assert_eq!(node.read("adder"), None);
        node.host.holds_jobs.set(false);
        node.host.run_jobs();
        node.advance_ms(1);
        assert_eq!([node.read("adder"), node.read("adder")], [reply, "PONG"].map(|text| Some(text.to_owned())));
        assert_eq!(node.ask(&format!("VISMEMBER v {name}")), is_member);
    }
    assert!(node.ask("VLINKS v 7").contains("new0"));
    assert!(node.ask("INFO commandstats").to_lowercase().contains("cmdstat_vadd:calls=122,"));
}

fn call(node: &mut TestNode, words: &[&[u8]]) -> String {
    let argv: Vec<Vec<u8>> = words.iter().map(|word| word.to_vec()).collect();
    node.send("a", &encode(&argv));
    node.read("a").expect("a reply")
}

#[test]
fn a_projection_whose_matrix_the_process_could_not_load_is_refused() {
    let mut node = TestNode::new(&[("process-memory-limit", "64mb")]);
    russet_core::storage::alloc::count_from(0);
    let vector = 1f32.to_le_bytes().repeat(4096);
    let reply = call(&mut node, &[b"VADD", b"v", b"REDUCE", b"4096", b"FP32", &vector, b"e"]);
    assert!(reply.starts_with("(error) OOM"), "{reply}");
    assert_eq!(call(&mut node, &[b"VADD", b"v", b"REDUCE", b"512", b"FP32", &vector, b"e"]), "(int) 1");
}
