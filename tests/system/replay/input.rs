//! Recordings as people save them.

use std::fs::File;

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
fn any_other_line_is_an_error_that_does_not_quote_it() {
    let site = Site::new(&format!("{}SET secret 1\n", recording("a PING")));
    let text = site.text("", 2);
    assert!(text.contains("traffic.txt, line 3: this is not a line of MONITOR") && !text.contains("secret"), "{text}");
    assert!(Site::new("").text("", 2).contains("NOTHING CHECKED"));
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
