//! Directives of Redis 8.12, and how CONFIG treats them.

use super::check;
use crate::runner::TestNode;

const DEPRECATED_LUA: &[(&str, &str)] = &[("lua-enable-deprecated-api", "yes")];

#[test]
fn config_follows_redis_in_aliases_patterns_and_overflows() {
    check(
        &[],
        r#"
        > CONFIG SET busy-reply-threshold 100 lua-time-limit 200
        (error) ERR CONFIG SET failed (possibly related to argument 'lua-time-limit') - duplicate parameter
        > CONFIG GET backupdir*
        [backupdirname backupdir]
        > CONFIG SET client-output-buffer-limit "normal 99999999999999999999gb 0 0"
        OK
        > CONFIG GET client-output-buffer-limit
        [client-output-buffer-limit "normal 18446744073709551615 0 0 ..."]
        "#,
    );
}

#[test]
fn requests_that_a_cluster_would_refuse_are_counted_once() {
    let mut node = TestNode::new(&[("cluster-compatibility-sample-ratio", "100")]);
    let cases: &[(&[&str], u64)] = &[
        (&["MSET {t}a 1 {t}b 2", "SELECT 0", "COPY {t}a {t}c DB 0", "SORT {t}l BY {t}* GET # STORE {t}s"], 0),
        (&["MSET a 1 b 2"], 1),
        (&["SELECT 1", "SELECT 0"], 1),
        (&["MOVE a 1", "SWAPDB 2 3", "COPY b {b}c DB 1"], 3),
        (&["SORT l BY w*", "SORT_RO l GET w*", "SORT l BY nosort"], 2),
        (&["MULTI", "GET a", "GET b", "GET c", "EXEC"], 1),
        (&["EVAL \"redis.call('GET', 'a') redis.call('GET', 'b')\" 0"], 0),
        (&["EVAL \"#!lua\\nredis.call('GET', 'a') redis.call('GET', 'b')\" 0"], 1),
        (&["EVAL \"redis.call('MGET', 'a', 'b') redis.call('MGET', 'a', 'b')\" 0"], 1),
        (&["EVAL \"#!lua flags=no-cluster\\nreturn 1\" 0"], 1),
        (&["CONFIG SET cluster-compatibility-sample-ratio 0", "MSET a 1 b 2"], 0),
    ];
    for (requests, count) in cases {
        node.ask("CONFIG RESETSTAT");
        for request in *requests {
            assert!(!node.ask(request).starts_with("(error)"), "{request}");
        }
        assert!(node.ask("INFO stats").contains(&format!("cluster_incompatible_ops:{count}")), "{requests:?}");
    }
}

#[test]
fn nested_commands_can_leave_the_expired_keys_that_they_find() {
    for (value, size) in [("yes", "(int) 1"), ("no", "(int) 2")] {
        for call in ["'SCAN', 0", "'RANDOMKEY'"] {
            let mut node =
                TestNode::new(&[("enable-debug-command", "yes"), ("lazyexpire-nested-arbitrary-keys", value)]);
            for request in ["DEBUG SET-ACTIVE-EXPIRE 0", "SET lasting v", "SET expired v PX 1"] {
                node.ask(request);
            }
            node.advance_ms(10);
            node.ask(&format!("EVAL \"for _ = 1, 50 do redis.call({call}) end\" 0"));
            assert_eq!(node.ask("DBSIZE"), size, "{value}: {call}");
            node.ask("SCAN 0");
            assert_eq!(node.ask("DBSIZE"), "(int) 1");
        }
    }
}

#[test]
fn deprecated_lua_functions_exist_only_on_request() {
    check(&[], "> EVAL \"return getfenv\" 0\n(error) ...nonexistent global variable 'getfenv'...");
    check(
        DEPRECATED_LUA,
        r#"
        > EVAL "local f = function() return x end setfenv(f, {x = 5}) return {f(), getfenv(f).x}" 0
        [(int) 5 (int) 5]
        > EVAL "local get = getfenv local function f() setfenv(1, {x = 6}) return x + get().x end return f()" 0
        (int) 12
        > EVAL "local p = newproxy(true) local m = getmetatable(p) m.__len = function() return 7 end m.__index = {a = 8} local q = newproxy(p) return {#q, q.a, tostring(q), tostring(p == q)}" 0
        [(int) 7 (int) 8 "userdata: <opaque>" false]
        > EVAL "return {pcall(error, newproxy()) and 1 or 0, newproxy(true)}" 0
        [(int) 0 (nil)]
        "#,
    );
}

#[test]
fn deprecated_lua_functions_stay_inside_the_script() {
    check(
        DEPRECATED_LUA,
        r#"
        > EVAL "for _, target in ipairs({0, 1, pcall, newproxy, getfenv}) do assert(getfenv(target) == _G) end return 1" 0
        (int) 1
        > EVAL "return select(2, xpcall(error, function() for level = 1, 8 do local ok, env = pcall(getfenv, level) assert(not ok or env == _G) end return 1 end))" 0
        (int) 1
        > EVAL "setfenv(0, {})" 0
        (error) ...'setfenv' cannot change environment of given object...
        > EVAL "setfenv(newproxy, {})" 0
        (error) ...'setfenv' cannot change environment of given object...
        > EVAL "local ran = 0 getmetatable(newproxy(true)).__gc = function() ran = 1 end collectgarbage() return ran" 0
        (int) 0
        "#,
    );
}
