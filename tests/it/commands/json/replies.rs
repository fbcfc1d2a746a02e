//! Replies, errors and events.

use crate::runner::{TestNode, check, check_with, check3};

use super::{call, call_raw, node_with};

const RECORDED: &str = include_str!("../../../data/json_replies.tsv");
const DOCUMENT: &str =
    r#"{"a":1,"f":1.5,"s":"hé","t":true,"n":null,"r":[1,2,"x",[3]],"o":{"a":"z","r":[],"o":{"a":[7]}}}"#;

#[test]
fn replies_and_resulting_documents_are_those_recorded_from_redisjson() {
    let mut wrong = Vec::new();
    for protocol in ["2", "3"] {
        let mut node = TestNode::new(&[]);
        call(&mut node, &["HELLO", protocol]);
        call(&mut node, &["SET", "str", "1"]);
        for line in RECORDED.lines().filter(|line| !line.starts_with('#')) {
            let [request, resp2, resp3, document] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
            call(&mut node, &["DEL", "k", "no"]);
            call(&mut node, &["JSON.SET", "k", "$", DOCUMENT]);
            let reply = call_raw(&mut node, &request.split(' ').collect::<Vec<_>>());
            let reply = String::from_utf8_lossy(&reply).replace("\r\n", " ");
            let after =
                if node.ask("EXISTS k") == "(int) 1" { call(&mut node, &["JSON.GET", "k"]) } else { "-".into() };
            let expected = if protocol == "3" && resp3 != "=" { resp3 } else { resp2 };
            let document = if document == "=" || expected.starts_with('-') { DOCUMENT } else { document };
            if reply.trim_end() != expected || after != document {
                wrong.push(format!("RESP{protocol} {request}: {reply} and {after}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_failing_command_changes_nothing() {
    check(
        r#"!reference ends: it has no JSON module
         > JSON.SET k $ '[[1,2],[],9223372036854775807,1.5,1]'
         OK
         > JSON.ARRINSERT k $[1,0] 1 0
         (error) ERR index out of bounds
         > JSON.NUMINCRBY k $[*] 1
         (error) ERR numeric overflow
         > JSON.NUMMULTBY k $[3:] 1.7e308
         (error) ERR result is not a number
         > JSON.NUMPOWBY k $[0][1] -1
         (error) ERR numeric overflow
         > JSON.MSET k $[0] 1 new $ 1 k $[9] 1
         (error) ERR array index out of range
         > JSON.SET k $ '1 2'
         (error) trailing characters at line 1 column 3
         > JSON.SET k $ "\"\xff\""
         (error) Couldn't parse as UTF-8 string
         > JSON.SET k $..new 1
         (error) ERR wrong static path
         > JSON.DEL k $.length()
         (error) ERR only JSON.GET, JSON.MGET and JSON.RESP accept a projection
         > JSON.MGET k new $
         ["[[[1,2],[],9223372036854775807,1.5,1]]" (nil)]"#,
    );
    check3(
        "!reference ends: it has no JSON module
         > JSON.SET k $ 1
         OK
         > JSON.GET k FORMAT EXPAND $ $[
         (error) Error occurred on position 2...",
    );
}

#[test]
fn mset_applies_its_triplets_in_order() {
    check(
        r#"!reference ends: it has no JSON module
         > JSON.SET k $ {}
         OK
         > JSON.MSET k $.a {} k $.a.b [1] k $.a.b[0] 2
         OK
         > JSON.GET k
         "{\"a\":{\"b\":[2]}}""#,
    );
}

#[test]
fn mset_replies_null_if_a_path_matches_nothing() {
    check(
        r#"!reference ends: it has no JSON module
         > JSON.SET k $ {}
         OK
         > JSON.MSET k $.a 2 k $.zz.y 3 l $ 4
         (nil)
         > JSON.MGET k l $
         ["[{\"a\":2}]" "[4]"]"#,
    );
}

#[test]
fn deleting_the_last_item_of_the_root_deletes_the_key() {
    for (document, request, reply, exists) in [
        (DOCUMENT, "JSON.DEL k $.*", ":7", ":0"),
        (DOCUMENT, "JSON.DEL k .*", ":7", ":0"),
        (DOCUMENT, "JSON.DEL k $..*", ":7", ":0"),
        ("[1]", "JSON.FORGET k $[0]", ":1", ":0"),
        ("[[1]]", "JSON.DEL k $[0][0]", ":1", ":1"),
        ("{}", "JSON.DEL k $.a", ":0", ":1"),
        ("[1]", "JSON.CLEAR k $", ":1", ":1"),
    ] {
        let mut node = node_with(document);
        assert_eq!(call(&mut node, &request.split(' ').collect::<Vec<_>>()), reply, "{request}");
        assert_eq!(call(&mut node, &["EXISTS", "k"]), exists, "{request}");
    }
}

#[test]
fn integers_of_64_unsigned_bits_stay_exact_in_arrays() {
    let mut node = node_with(r#"{"r":[9223372036854775808,5,18446744073709551615],"n":9223372036854775808}"#);
    for (request, reply) in [
        ("JSON.NUMINCRBY k .r[0] 1", "9223372036854775809"),
        ("JSON.NUMINCRBY k .r[0] -2", "9223372036854775807"),
        ("JSON.NUMINCRBY k .r[1] 9223372036854775808", "9223372036854775813"),
        ("JSON.NUMMULTBY k .r[2] 1", "18446744073709551615"),
        ("JSON.NUMINCRBY k $.r[1:] 1", "-ERR numeric overflow"),
        ("JSON.NUMPOWBY k .r[2] 3", "-ERR numeric overflow"),
        ("JSON.GET k $.r[?(@>9223372036854775807)]", "[9223372036854775813,18446744073709551615]"),
        ("JSON.NUMINCRBY k .n 1", "9.223372036854776e18"),
    ] {
        assert_eq!(call(&mut node, &request.split(' ').collect::<Vec<_>>()), reply, "{request}");
    }
}

#[test]
fn fpha_rounds_arrays_of_floats() {
    check(
        r#"!reference ends: it has no JSON module
         > JSON.SET k $ [[1,2049,4e3,1.1],[2049],[0.5,null],1.1] FPHA fp16
         OK
         > JSON.GET k
         "[[1.0,2048.0,4000.0,1.1],[2049],[0.5,null],1.1]"
         > JSON.SET k $[0] [1.1,0.123456789012] XX FPHA FP32
         OK
         > JSON.SET k $[1] [1.1,1e-50] FPHA BF16
         OK
         > JSON.GET k $[0,1]
         "[[1.1,0.12345679],[1.1,0.0]]"
         > JSON.SET k $ [0.3,-0.1,0.7,100.0,0.33333] FPHA FP16
         OK
         > JSON.GET k
         "[0.3,-0.1,0.7,100.0,0.3333]"
         > JSON.SET k $ [0.3,-0.1,0.7,100.0,0.33333] FPHA BF16
         OK
         > JSON.GET k
         "[0.3,-0.1,0.7,100.0,0.334]"
         > JSON.SET k $ [65520.0] FPHA FP16
         (error) value out of range for FP16
         > JSON.SET k $ [1e39] FPHA FP32
         (error) value out of range for FP32
         > JSON.SET k $ [1.0] FPHA FP8
         (error) ERR FPHA must be FP16, BF16, FP32 or FP64"#,
    );
}

#[test]
fn a_document_is_a_key_like_any_other() {
    check(
        r#"!reference ends: it has no JSON module
         > JSON.SET k $ '{"a":"text"}'
         OK
         > TYPE k
         ReJSON-RL
         > OBJECT ENCODING k
         raw
         > JSON.DEBUG MEMORY k $.a
         [(int) 5]
         > SCAN 0 TYPE ReJSON-RL
         [0 [k]]
         > GET k
         (error) WRONGTYPE ...
         > PEXPIREAT k 99999999999999
         (int) 1
         > JSON.SET k $ 2
         OK
         > PEXPIRETIME k
         (int) 99999999999999
         > COMMAND LIST FILTERBY MODULE ReJSON
         [...json.set...]
         > COMMAND GETKEYS JSON.MGET a b $
         [a b]
         > ACL SETUSER reader on nopass %R~k ~own +@json
         OK
         > AUTH reader any
         OK
         > JSON.MSET own $ 1 k $ 3
         (error) NOPERM ...
         > JSON.DEBUG MEMORY other
         (error) NOPERM ...
         > JSON.DEBUG HELP
         [...]
         > JSON.GET k
         2
         > JSON.MGET k other $
         (error) NOPERM ...
         > JSON.SET k $ 3
         (error) NOPERM ..."#,
    );
}

#[test]
fn each_change_publishes_its_event() {
    let changes = [
        ("SET k $.n 1", "set"),
        ("MSET k $.n 2", "mset"),
        ("MERGE k $.n 3", "merge"),
        ("NUMINCRBY k n 1", "numincrby"),
        ("NUMMULTBY k n 2", "nummultby"),
        ("NUMPOWBY k n 2", "numpowby"),
        ("TOGGLE k t", "toggle"),
        (r#"STRAPPEND k s '"x"'"#, "strappend"),
        ("ARRAPPEND k r 1", "arrappend"),
        ("ARRINSERT k r 0 1", "arrinsert"),
        ("ARRTRIM k r 0 0", "arrtrim"),
        ("ARRPOP k r", "arrpop"),
        ("CLEAR k n", "clear"),
        ("FORGET k n", "del"),
        ("DEL k", "del"),
    ];
    let step = |(request, event): (&str, &str)| {
        format!("> JSON.{request}\n...\n< b [message __keyspace@0__:k json.{event}]\n")
    };
    check_with(
        &[("notify-keyspace-events", "Kd")],
        &format!(
            r#"!reference ends: it has no JSON module
             > JSON.SET k $ '{{"t":true,"s":"","r":[]}}'
             OK
             b> SUBSCRIBE __keyspace@0__:k
             [subscribe __keyspace@0__:k (int) 1]
             > JSON.DEL k $.missing
             (int) 0
             > JSON.ARRAPPEND k $.t 1
             [(nil)]
             {}"#,
            changes.map(step).concat()
        ),
    );
}
