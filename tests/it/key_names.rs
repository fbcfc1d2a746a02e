//! Listings and reports show a key's name only to a user who may read that key.

use std::collections::BTreeSet;

use crate::runner::{TestNode, check, encode, run};

/// A node on which `key` is hot, and whose client has these ACL rules.
fn with_hot_key(key: &str, rules: &str) -> TestNode {
    let mut node = TestNode::new(&[]);
    for _ in 0..3000 {
        node.ask(&format!("SET {key} value"));
        node.ask(&format!("GET {key}"));
    }
    assert_eq!(node.ask(&format!("ACL SETUSER agent on nopass {rules}")), "OK");
    assert_eq!(node.ask("AUTH agent password"), "OK");
    node
}

#[test]
fn info_names_a_hot_key_only_for_a_user_who_may_read_it() {
    let long_key = format!("session:TOKEN{}", "x".repeat(200));
    for (key, rules, is_shown) in [
        ("session:TOKEN", "+info", false),
        ("session:TOKEN", "+info ~other:*", false),
        ("session:TOKEN", "+info %W~*", false),
        ("session:TOKEN", "+info ~* db=1", false),
        ("session:TOKEN", "+info %R~session:*", true),
        (&long_key, "+info ~session:*", true),
        (&long_key, &format!("+info ~{}", &long_key[..128]), false),
    ] {
        let info = with_hot_key(key, rules).ask("INFO ALL");
        assert!(info.contains("hotkey_by_requests_1:db=0,requests="), "{info}");
        assert_eq!(info.contains("TOKEN"), is_shown, "{rules}");
    }
}

#[test]
fn no_name_contains_a_separator_of_info() {
    let info = with_hot_key(r#""a,b=c\r\n# d""#, "+info ~*").ask("INFO hotkeys");
    let (_, line) = info.split_once("hotkey_by_requests_1").unwrap();
    let (line, _) = line.split_once("hotkey_by_bytes_1").unwrap();
    assert_eq!([',', '=', '#'].map(|separator| line.matches(separator).count()), [4, 5, 0], "{line}");
}

#[test]
fn no_report_names_a_key_for_a_user_without_key_permissions() {
    let mut node = with_hot_key("TOKEN:TOKEN", "+@all");
    node.advance_ms(5000);
    for request in [
        "INFO EVERYTHING history_5m history_1h debug",
        "CACHE.STATS",
        "CLIENT LIST",
        "LATENCY DOCTOR",
        "MEMORY DOCTOR",
        "MEMORY STATS",
    ] {
        let reply = node.ask(request);
        assert!(!reply.starts_with("(error)") && !reply.contains("TOKEN"), "{request}: {reply}");
    }
}

#[test]
fn the_error_of_a_script_adds_no_separator_to_info() {
    let mut node = TestNode::new(&[]);
    node.ask("EVAL \"return redis.error_reply('user:1#a is missing')\" 0");
    assert!(node.ask("INFO errorstats").contains("errorstat_user_1_a:count=1"));
}

#[test]
fn an_error_without_a_code_counts_as_err() {
    let mut node = TestNode::new(&[]);
    for id in 0..200 {
        node.ask(&format!("EVAL \"return {{err='locked:{id}'}}\" 0"));
    }
    let longest_code = "A".repeat(30);
    for error in [String::new(), format!("{longest_code}B text"), format!("{longest_code} text")] {
        node.ask(&format!("EVAL \"return {{err='{error}'}}\" 0"));
    }
    let info = node.ask("INFO errorstats");
    assert!(info.contains("errorstat_ERR:count=202"), "{info}");
    assert!(info.contains(&format!("errorstat_{longest_code}:count=1")), "{info}");
}

#[test]
fn listings_have_only_the_keys_that_the_user_may_read() {
    check(
        "> SET shop:1 v
         OK
         > SET session:TOKEN v
         OK
         !reference ends: it lists every key
         !proxy ends: users are changed on each node
         > ACL SETUSER shop on nopass +@all ~shop:* %W~session:*
         OK
         s> AUTH shop x
         OK
         s> KEYS *
         [shop:1]
         s> KEYS session:*
         []
         s> SCAN 0 COUNT 1000
         [0 [shop:1]]
         s> RANDOMKEY
         shop:1
         s> EVAL \"return {redis.call('KEYS', '*'), redis.call('SCAN', 0)[2], redis.call('RANDOMKEY')}\" 0
         [[shop:1] [shop:1] shop:1]
         > BLESS SET session:TOKEN NO-EVICT
         (int) 1
         s> BLESS SCAN 0 NO-EVICT
         [0 []]
         s> MULTI
         OK
         s> KEYS *
         QUEUED
         s> DEL shop:1
         QUEUED
         s> RANDOMKEY
         QUEUED
         s> EXEC
         [[shop:1] (int) 1 (nil)]",
    );
}

#[test]
fn selectors_roles_and_databases_decide_which_keys_are_listed() {
    for (rules, expected) in [
        ("~a", "a"),
        ("%R~a %W~b", "a"),
        ("~a (~b)", "a b"),
        ("(~b +get)", "b"),
        ("~a role=reader", "a c"),
        ("~a (~* db=1)", "a"),
        ("~a (%R~* db=0)", "a b c"),
        ("%R~*", "a b c"),
    ] {
        let mut node = TestNode::new(&[]);
        node.ask("MSET a v b v c v");
        node.ask("ACL SETROLE reader ~c");
        assert_eq!(node.ask(&format!("ACL SETUSER app on nopass +@read {rules}")), "OK");
        node.ask("AUTH app x");
        let expected: BTreeSet<String> = expected.split(' ').map(str::to_owned).collect();
        assert_eq!(words(&node.ask("KEYS *")), expected, "{rules}");
        assert_eq!(words(&node.ask("SCAN 0 COUNT 1000")[3..]), expected, "{rules}");
        assert_eq!((0..100).map(|_| node.ask("RANDOMKEY")).collect::<BTreeSet<_>>(), expected, "{rules}");
        let unfiltered = node.ask("SCAN 0 UNFILTERED COUNT 1000");
        if expected.len() == 3 {
            assert_eq!(unfiltered, node.ask("SCAN 0 COUNT 1000"), "{rules}");
        } else {
            assert_eq!(unfiltered, "(error) NOPERM UNFILTERED needs the permission to read all keys", "{rules}");
        }
    }
}

/// The elements of a flat array.
fn words(reply: &str) -> BTreeSet<String> {
    reply.trim_matches(['[', ']']).split_whitespace().map(str::to_owned).collect()
}

#[test]
fn a_user_who_may_read_no_key_cannot_list_keys() {
    for rules in ["", "%W~*", "(~* db=1)"] {
        let mut node = TestNode::new(&[]);
        node.ask(&format!("ACL SETUSER agent on nopass +@all {rules}"));
        assert_eq!(node.ask("ACL DRYRUN agent SCAN 0"), "\"User agent has no permissions to read any key\"");
        node.ask("AUTH agent x");
        for request in
            ["KEYS *", "SCAN 0", "RANDOMKEY", "BLESS SCAN 0 NO-EVICT", "CLUSTERSCAN 0", "CLUSTER GETKEYSINSLOT 0 1"]
        {
            assert_eq!(node.ask(request), "(error) NOPERM No permissions to access a key", "{rules}: {request}");
        }
        assert_eq!(node.ask("DBSIZE"), "(int) 0");
    }
}

#[test]
fn unfiltered_is_an_option_without_a_value() {
    run(
        &mut TestNode::new(&[]),
        "> SET UNFILTERED v
         OK
         > SCAN 0 COUNT 1000 unfiltered
         [0 [UNFILTERED]]
         > SCAN 0 UNFILTERED COUNT
         (error) ERR syntax error
         > ACL SETUSER default resetkeys ~U*
         OK
         > SCAN 0 MATCH UNFILTERED COUNT 1000
         [0 [UNFILTERED]]",
    );
}

#[test]
fn rare_keys_are_found_in_slices_as_of_the_time_of_the_command() {
    let mut node = TestNode::new(&[]);
    for batch in 0..100 {
        let pairs: String = (0..1000).map(|number| format!(" other:{batch}:{number} v")).collect();
        node.ask(&format!("MSET{pairs}"));
    }
    node.ask("MSET shop:1 v shop:2 v");
    node.ask("ACL SETUSER shop on nopass +@all ~shop:*");
    node.ask("AUTH shop x");
    let both = words("shop:1 shop:2");
    assert_eq!(words(&node.ask("KEYS *")), both);
    assert_eq!((0..16).map(|_| node.ask("RANDOMKEY")).collect::<BTreeSet<_>>(), both);

    let requests = ["AUTH shop x", "RANDOMKEY", "DEL shop:1 shop:2", "RANDOMKEY"];
    let encoded = requests.map(|request| encode(&request.split(' ').map(Vec::from).collect::<Vec<_>>()));
    node.send("p", &encoded.concat());
    node.settle();
    assert_eq!(node.read("p").as_deref(), Some("OK"));
    assert!(both.contains(&node.read("p").unwrap()));
    assert_eq!(node.read("p").as_deref(), Some("(int) 2"));
    assert_eq!(node.read("p").as_deref(), Some("(nil)"));

    // Each slice now uses up its turn.
    node.host.tick_us.set(500);
    for number in 0..65 {
        let client = format!("searcher {number}");
        node.send(&client, b"AUTH shop x\r\n");
        assert_eq!(node.read(&client).as_deref(), Some("OK"));
        node.send(&client, b"RANDOMKEY\r\n");
        let refusal = "(error) ERR Too many searches of the database are running. Try again, or use SCAN";
        assert_eq!(node.read(&client).as_deref(), (number == 64).then_some(refusal), "{client}");
    }
}

#[test]
fn hotkeys_lists_only_the_keys_that_the_user_may_read() {
    let mut node = TestNode::new(&[]);
    assert_eq!(node.ask("HOTKEYS START METRICS 1 NET"), "OK");
    node.ask("SET session:TOKEN v");
    node.ask("SET shop:1 v");
    assert!(node.ask("HOTKEYS GET").contains("TOKEN"));
    node.ask("ACL SETUSER default resetkeys ~shop:*");
    let reply = node.ask("HOTKEYS GET");
    assert!(reply.contains("shop:1") && !reply.contains("TOKEN"), "{reply}");
}
