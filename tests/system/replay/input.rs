//! Recordings as people save them.

use std::fs::{self, File};

use russet_core::base::sha::sha1_hex;
use serde_json::json;

use super::{Site, all_text, recording, totals};

#[test]
fn the_forms_of_a_saved_recording_are_accepted() {
    let site = Site::new(concat!(
        "\u{feff}OK\r\n",
        "1700000000.1 [0 10.0.0.5:1] \"INCR\" \"inside a transaction\"\r\n",
        "1700000000.1 [0 10.0.0.5:1] \"EXEC\"\r\n",
        "+1700000000.2 [0 [::1]:2] \"hello\" \"3\" \"AUTH\" \"(redacted)\" \"(redacted)\"\r\n",
        "\r\n",
        "1700000000.3 [7 unix:/run/redis.sock] \"SET\" \"\\x00\\\"\" \"\"\r\n",
        "1700000000.4 [0 10.0.0.5:3] \"UNSUBSCRIBE\" \"news\"\r\n",
        "1700000000.5 [0 10.0.0.5:1] \"SET\" \"cut of",
    ));
    assert_eq!(totals(&site.report("", 0)), [4, 0, 1]);
    let input = File::open(site.lab.dir.join("traffic.txt")).expect("the recording");
    let text = all_text(&site.run(site.command("-").stdin(input), 0));
    assert!(text.contains("Line 8 was cut off") && text.contains("4 equal"), "{text}");
}

#[test]
fn zero_bytes_after_a_crash_are_not_taken_for_utf_16() {
    let text = Site::new(&format!("{}1\0\0\0", recording("a INCR key"))).text("", 0);
    assert!(text.contains("Line 3 was cut off"), "{text}");
}

#[test]
fn any_other_line_is_an_error_that_does_not_quote_it() {
    let site = Site::new(&format!("{}SET secret 1\n", recording("a PING")));
    let text = site.text("", 2);
    assert!(text.contains("traffic.txt, line 3: this is not a line of MONITOR") && !text.contains("secret"), "{text}");
    assert!(Site::new("").text("", 2).contains("NOTHING CHECKED"));
}

#[test]
fn an_overlong_address_is_an_error() {
    let text = Site::of(&format!("{} PING", "a".repeat(100_000))).text("", 2);
    assert!(text.contains("line 2") && text.contains("address is too long"), "{text}");
}

#[test]
fn the_messages_of_redis_cli_are_skipped_with_a_note() {
    let site = Site::new(&format!(
        "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe.\n\
         AUTH failed: secret\n{}Error: Server closed the connection\n",
        recording("a PING")
    ));
    let text = site.text("", 0);
    for part in ["Line 1 is a message (\"Warning: ...\")", "Line 2 is", "Line 5 is", "1 equal"] {
        assert!(text.contains(part) && !text.contains("secret"), "{part}: {text}");
    }
    let text = Site::new("NOAUTH Authentication required.\n").text("", 2);
    assert!(text.contains("(\"NOAUTH ...\")") && text.contains("NOTHING CHECKED"), "{text}");
}

#[test]
fn unescaped_quotes_are_an_error_that_names_the_releases_of_valkey() {
    for value in [r#"{"id":1}"#, r#"a" b "c"#] {
        let text = Site::new(&format!("OK\n1700000000.1 [0 a] \"SET\" \"key\" \"{value}\"\n")).text("", 2);
        assert!(text.contains("line 2") && text.contains("Valkey 8.1.1") && text.contains("8.1.2"), "{text}");
    }
}

#[test]
fn script_files_match_in_the_forms_in_which_editors_save_them() {
    let cases = [
        ("crlf.lua", "local n = 1\r\nreturn n\r\n", "local n = 1\nreturn n\n"),
        ("lf.lua", "local n = 2\nreturn n\n", "local n = 2\r\nreturn n"),
        ("bom.lua", "\u{feff}return 3", "return 3"),
        ("unterminated.lua", "return 4", "return 4\n"),
        ("edited.lua", "return 5", "return  5"),
    ];
    let calls: String = cases.iter().map(|(.., sent)| format!("a EVALSHA {} 0\n", sha1_hex(sent.as_bytes()))).collect();
    let site = Site::of(&format!("{calls}a EVAL return_6 0"));
    let dir = site.lab.dir.join("scripts");
    fs::create_dir(&dir).expect("a directory");
    for (name, saved, _) in cases {
        fs::write(dir.join(name), saved).expect("a script");
    }
    fs::write(dir.join("sent.lua"), "return 6\n").expect("a script");
    let text = site.text("--scripts scripts", 0);
    assert!(text.contains("5 equal, 0 different and 1 unchecked"), "{text}");
    assert!(text.contains("match no recorded script or function:\n  scripts/edited.lua\n\n"), "{text}");
}

#[test]
fn function_libraries_are_loaded_from_the_files() {
    let site = Site::of("a FCALL count 1 a \n lua incr a \n a FCALL count 1 b \n lua incr b");
    let dir = site.lab.dir.join("scripts");
    fs::create_dir(&dir).expect("a directory");
    for name in ["count", "idle"] {
        let function = "function(keys) return redis.call('incr', keys[1]) end";
        let library = format!("\u{feff}#!lua name={name}\r\nredis.register_function('{name}', {function})\r\n");
        fs::write(dir.join(format!("{name}.lua")), library).expect("a library");
    }
    fs::write(dir.join("broken.lua"), "#!lua name=broken\n(").expect("a library");
    let report = site.report("--scripts scripts --proxy", 0);
    assert_eq!(totals(&report["commands"]["fcall"]), [2, 0, 0]);
    assert_eq!(report["unmatched_files"], json!(["scripts/broken.lua", "scripts/idle.lua"]));
    assert!(site.text("--scripts scripts", 0).contains("The reference rejects the library scripts/broken.lua"));
}

#[test]
fn any_number_of_clients_may_leave_in_any_state() {
    let leave = |index: usize| format!("c{index} SUBSCRIBE news\nc{index} MULTI\nd PUBLISH news 1\n");
    let script: String = (0..500).map(leave).collect();
    let site = Site::of(&format!("{script}c499 INCR count\nd GET count"));
    assert_eq!(totals(&site.report("", 0)), [1002, 0, 500]);
}

#[test]
fn a_request_or_a_reply_that_is_too_large_is_unchecked() {
    let value = "x".repeat(17 << 20);
    let site = Site::of(&format!("a SET large {value}\na SETRANGE wide 9000000 x\na GET wide\na STRLEN wide"));
    assert_eq!(totals(&site.report("", 0)), [2, 0, 2]);
}
