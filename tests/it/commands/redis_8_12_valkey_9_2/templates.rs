//! Hash templates. They belong to the process, so each test has its own field names.

use super::check;
use crate::runner::{TestNode, run};

const DEBUG: (&str, &str) = ("enable-debug-command", "yes");

#[test]
fn an_imported_hash_keeps_a_template_when_its_fields_change() {
    for (entries_max, encoding) in [("128", "template-listpack"), ("0", "template-array")] {
        let mut node = TestNode::new(&[("hash-max-listpack-entries", entries_max)]);
        run(&mut node, "> HIMPORT PREPARE set kept-c kept-f\nOK\n> HIMPORT SET h set 3 6\nOK");
        let steps = [
            ("HSET h kept-h 8 kept-a 1", "acfh"),
            ("HINCRBY h kept-b 2", "abcfh"),
            ("HDEL h kept-c kept-h", "abf"),
            ("HSETNX h kept-c 3", "abcf"),
            ("HGETDEL h FIELDS 1 kept-a", "bcf"),
            ("HSETEX h FIELDS 1 kept-d 4", "bcdf"),
            ("HSET h kept-a 1", "abcdf"),
        ];
        for (request, letters) in steps {
            node.ask(request);
            let names: Vec<String> = letters.chars().map(|letter| format!("kept-{letter}")).collect();
            assert_eq!(node.ask("HKEYS h"), format!("[{}]", names.join(" ")), "{request}");
            assert_eq!(node.ask("OBJECT ENCODING h"), encoding, "{request}");
        }
        assert_eq!(node.ask("HVALS h"), "[1 2 3 4 6]");
        node.ask("HEXPIRE h 100 FIELDS 1 kept-a");
        assert!(!node.ask("OBJECT ENCODING h").starts_with("template"));
    }
}

#[test]
fn an_imported_hash_with_a_long_value_has_a_template_after_every_load() {
    let long = "x".repeat(100);
    for preamble in ["yes", "no"] {
        let mut node = TestNode::new(&[DEBUG, ("appendonly", "yes"), ("aof-use-rdb-preamble", preamble)]);
        node.ask(&format!("HIMPORT PREPARE set long-{preamble} short"));
        node.ask(&format!("HIMPORT SET h set {long} 1"));
        let digest = node.ask("DEBUG DIGEST");
        for request in ["PING", "DEBUG LOADAOF", "DEBUG RELOAD", "BGREWRITEAOF", "DEBUG LOADAOF"] {
            node.ask(request);
            node.advance_ms(500);
            assert_eq!(node.ask("OBJECT ENCODING h"), "template-array", "{request}");
            assert_eq!(node.ask("DEBUG DIGEST"), digest, "{request}");
        }
        node.ask(&format!("HSET h short {}", "x".repeat(20_000)));
        assert_eq!(node.ask("OBJECT ENCODING h"), "hashtable");
    }
}

#[test]
fn a_loaded_hash_that_was_not_imported_keeps_the_order_of_new_fields() {
    let mut node = TestNode::new(&[DEBUG]);
    for key in 0..200 {
        node.ask(&format!("HSET {key} plain-b 1 plain-c 2"));
    }
    node.ask("DEBUG RELOAD");
    for key in 0..200 {
        node.ask(&format!("HSET {key} plain-a 0"));
        assert_eq!(node.ask(&format!("HKEYS {key}")), "[plain-b plain-c plain-a]");
    }
}

#[test]
fn a_script_has_fieldsets_of_its_own() {
    check(
        &[],
        r#"
        > HIMPORT PREPARE outer of-client
        OK
        > EVAL "return redis.pcall('HIMPORT', 'SET', 'h', 'outer', 1)" 0
        (error) ERR no such fieldset
        > EVAL "redis.call('HIMPORT', 'PREPARE', 'inner', 'of-script') return redis.call('HIMPORT', 'SET', 'h', 'inner', 1)" 0
        OK
        > HIMPORT SET h inner 1
        (error) ERR no such fieldset
        > HIMPORT SET h outer 1
        OK
        "#,
    );
}
