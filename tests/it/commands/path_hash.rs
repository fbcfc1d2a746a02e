//! Path hashes, as clients see them.

use russet_core::base::disk::MemoryDisk;

use crate::runner::{TestNode, check, check3, encode, run};

const TREE: &str = r#"
    !reference ends: only Valkey 9.2 has path hashes
    > PHMSET k "" FIELDS 1 f root /a FIELDS 2 f 1 g 2 /a/b FIELDS 1 f deep /c FIELDS 1 f other
    OK"#;

#[test]
fn fields_are_set_and_read_by_their_exact_path() {
    check(&format!(
        "{TREE}
        > TYPE k
        pathhash
        > OBJECT ENCODING k
        pathhash
        > PHGET k /a g missing f
        [2 (nil) 1]
        > PHMGET k /a FIELDS 1 f /missing FIELDS 2 f g
        [1 (nil) (nil)]
        > PHSET k /a FNX FIELDS 2 new 1 f 1
        (nil)
        > PHSET k /a FXX FIELDS 2 f 5 new 1
        (nil)
        > PHSET k /a FXX FIELDS 2 f 5 f 6
        OK
        > PHGETALL k /a
        [f 6 g 2]
        > PHSCAN k /a 0 MATCH g*
        [0 [g 2]]
        > PHPATHEXISTS k /
        (int) 0
        > PHPATHCOUNT k PREFIX /a
        (int) 2
        > HGET k f
        (error) WRONGTYPE ..."
    ));
}

#[test]
fn prefixes_are_listed_longest_first() {
    check3(&format!(
        r#"{TREE}
        > PHPREFIXES k /a/b/c
        [/a/b /a ""]
        > PHPREFIXES k /a/b LENGTHS EXCLUDESELF
        [(int) 2 (int) 0]
        > PHPREFIXES k /a/b MAXPATHLEN 3 COUNT 1 WITHVALUES
        [[/a {{f: 1, g: 2}}]]
        > PHPREFIXES k /cat FIELDS 2 f g
        [[/c [other (nil)]] ["" [root (nil)]]]
        > PHPREFIXES k "" EXCLUDESELF
        []"#
    ));
}

#[test]
fn a_path_scan_continues_after_its_last_path_even_if_that_is_deleted() {
    check(&format!(
        r#"{TREE}
        > PHPATHSCAN k 0 COUNT 2
        [1:2f61 ["" /a]]
        > PHDEL k /a
        (int) 1
        > PHPATHSCAN k 1:2f61 COUNT 2
        [0 [/a/b /c]]
        > PHPATHSCAN k 1:2f61 PREFIX /c
        (error) ERR cursor does not belong ...
        > PHPATHSCAN k 1:2
        (error) ERR invalid cursor"#
    ));
}

#[test]
fn emptied_paths_and_keys_vanish() {
    run(
        &mut TestNode::new(&[("notify-keyspace-events", "Kpg")]),
        &format!(
            r#"{TREE}
            b> SUBSCRIBE __keyspace@0__:k
            [subscribe __keyspace@0__:k (int) 1]
            > PHDEL k /a missing
            (int) 0
            > PHDEL k /c f f
            (int) 1
            < b [message __keyspace@0__:k phdel]
            > PHPATHDEL k / WITHSUBPATHS
            (int) 2
            < b [message __keyspace@0__:k phpathdel]
            > PHPATHDEL k "" WITHSUBPATHS
            (int) 1
            < b [message __keyspace@0__:k phpathdel]
            < b [message __keyspace@0__:k del]
            > PHSET k /a FXX FIELDS 1 f v
            (nil)
            > EXISTS k
            (int) 0"#
        ),
    );
}

#[test]
fn a_malformed_request_changes_nothing() {
    let mut node = TestNode::new(&[]);
    for request in [
        "PHMSET k /a FIELDS 1 f v /b",
        "PHMSET k /a FIELDS 1 f v /b FIELDS 2 f v",
        "PHSET k /a FIELDS 0 f v",
        "PHSET k /a FIELDS 9223372036854775807 f v",
        "PHSET k /a FIELDS 1 f v surplus",
        "PHSET k /a FNX FXX FIELDS 1 f v",
        "PHPATHDEL k /a ALL",
        "PHPREFIXES k /a COUNT 1 COUNT 1",
        "PHPREFIXES k /a FIELDS",
        "PHSCAN k /a 0 NOVALUES",
    ] {
        assert!(node.ask(request).starts_with("(error) ERR"), "{request}");
    }
    assert_eq!(node.ask("DBSIZE"), "(int) 0");
}

#[test]
fn the_payload_is_that_of_valkey() {
    let mut node = TestNode::new(&[]);
    node.ask("PHSET k /a FIELDS 1 f v");
    node.send("a", b"DUMP k\r\n");
    assert_eq!(node.take_bulk("a"), b"\x17\x01\x02/a\x01\x01f\x01v\x51\0\x7b\x0b\x71\xc6\xa1\xeb\xef\x32");
}

#[test]
fn a_rewrite_does_not_repeat_a_long_path_for_every_few_fields() {
    let config = [("appendonly", "yes"), ("aof-use-rdb-preamble", "no")];
    let mut node = TestNode::start_on(MemoryDisk::default(), &config);
    let path = "p".repeat(100_000);
    let fields: String = (0..1000).map(|number| format!(" {number} v")).collect();
    node.send(
        "a",
        &encode(&format!("PHSET k {path} FIELDS 1000{fields}").split(' ').map(Vec::from).collect::<Vec<_>>()),
    );
    assert_eq!(node.read("a").as_deref(), Some("OK"));
    node.ask("BGREWRITEAOF");
    while node.ask("INFO persistence").contains("aof_rewrite_in_progress:1") {
        node.advance_ms(100);
    }
    let commands = node.commands_of("appendonlydir/appendonly.aof.2.base.aof");
    assert_eq!(commands.iter().filter(|command| command.starts_with("PHSET")).count(), 1);
}

#[test]
fn a_malformed_payload_is_refused() {
    let mut node = TestNode::new(&[]);
    let mut restore = |body: &[u8], version: u8| {
        let payload = [b"\x17", body, &[version], &[0; 9]].concat();
        node.send("a", &encode(&["RESTORE".into(), "k".into(), "0".into(), payload]));
        node.read("a").expect("a reply")
    };
    let valid = b"\x01\x01p\x01\x01f\x01v";
    let bodies: [&[u8]; 5] = [
        b"\0",
        b"\x01\x01p\0",
        b"\x02\x01p\x01\x01f\x01v\x01p\x01\x01g\x01v",
        b"\x01\x01p\x02\x01f\x01v\x01f\x01w",
        b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x01p\x01\x01f\x01v",
    ];
    for body in bodies.into_iter().chain((0..valid.len()).map(|len| &valid[..len])) {
        assert_eq!(restore(body, 81), "(error) ERR Bad data format", "{}", body.escape_ascii());
    }
    // Redis has another meaning for the type byte.
    assert_eq!(restore(valid, 12), "(error) ERR Bad data format");
    assert_eq!(restore(valid, 81), "OK");
}

#[test]
fn a_denial_of_the_category_applies_and_is_kept() {
    run(
        &mut TestNode::new(&[]),
        "
        > ACL SETUSER u on nopass ~* +@all -@pathhash
        OK
        > ACL DRYRUN u PHGET k /a f
        ...no permissions...
        > ACL DRYRUN u HGET k f
        OK
        > ACL LIST
        [...+@all -@pathhash...]",
    );
}

#[test]
fn a_reply_that_multiplies_paths_and_fields_is_bounded() {
    let mut node = TestNode::new(&[]);
    node.ask("EVAL \"for i = 1, 1000 do redis.call('PHSET', 'k', string.rep('a', i), 'FIELDS', 1, 'f', 1) end\" 0");
    let request = format!("PHPREFIXES k {} FIELDS 20000{}", "a".repeat(1000), " f".repeat(20_000));
    assert!(node.ask(&request).ends_with("use COUNT"));
    assert!(node.ask(&format!("{request} COUNT 1")).starts_with("[[aaa"));
}

#[test]
fn the_digest_equals_that_of_valkey() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.ask("PHSET k a FIELDS 1 f v");
    assert_eq!(node.ask("DEBUG DIGEST-VALUE k"), "[973db2827b75e8946e838a92c7eb7e7e92a2cc45]");
}
