//! Background saves near the process's limit.

use std::process::Command;

use super::{ours, peak_anonymous_kb};
use crate::client::{Conn, Reply};
use crate::info;
use crate::six::RUSSET;
use crate::wait::wait_until;

fn field(conn: &mut Conn, name: &str) -> String {
    info::field(&text_of(conn, &["INFO", "persistence"]), name)
}

fn text_of(conn: &mut Conn, request: &[&str]) -> String {
    let Reply::Bulk(Some(bytes)) = conn.ask(request) else { panic!("{request:?} returns no string") };
    String::from_utf8(bytes).expect("text")
}

fn save(conn: &mut Conn) {
    let saves = conn.info("rdb_saves");
    conn.ask_inline("BGSAVE");
    wait_until("the save is complete", || conn.info("rdb_saves") > saves);
}

#[test]
fn a_large_json_document_is_saved_in_chunks() {
    let server = ours(&["--process-memory-limit", "128mb", "--enable-debug-command", "yes"]);
    let mut conn = Conn::to(&server);
    let element = format!(r#"{{"text":"{}\n","number":1.5}}"#, "v".repeat(1000));
    let part = format!("[{}]", vec![element; 100].join(","));
    // This string exceeds a chunk, and has escapes at its boundaries.
    conn.ask(&["JSON.SET", "document", "$", &format!(r#"["{}"]"#, r#"é\"\u0001"#.repeat(100_000))]);
    for _ in 0..400 {
        conn.ask(&["JSON.ARRAPPEND", "document", "$", &part]);
    }
    let peak_kb = peak_anonymous_kb(&server);
    for compression in ["yes", "no"] {
        conn.ask(&["CONFIG", "SET", "rdbcompression", compression]);
        save(&mut conn);
        let growth_kb = peak_anonymous_kb(&server).saturating_sub(peak_kb);
        assert!(growth_kb < 10_000, "{growth_kb} KB");
    }

    conn.ask_inline("CONFIG SET process-memory-limit 1gb");
    conn.ask_inline("JSON.ARRTRIM document . 0 20");
    let text = text_of(&mut conn, &["JSON.GET", "document"]);
    for compression in ["yes", "no"] {
        conn.ask(&["CONFIG", "SET", "rdbcompression", compression]);
        assert_eq!(conn.ask_inline("DEBUG RELOAD"), "+OK");
        assert!(text_of(&mut conn, &["JSON.GET", "document"]) == text);
    }
    conn.ask(&["EVAL", "return redis.call('RESTORE', 'copy', 0, redis.call('DUMP', 'document'))", "0"]);
    assert!(text_of(&mut conn, &["JSON.GET", "copy"]) == text);
}

#[test]
fn a_save_that_is_postponed_three_times_is_reported_but_refuses_no_writes() {
    const WRITE_ALL: &str = "for key = 1, 60000 do redis.call('SET', key, string.rep('v', 1000)) end";
    let server = ours(&["--process-memory-limit", "110mb", "--save", "3600 1000000", "--rdb-key-save-delay", "1000"]);
    let mut conn = Conn::to(&server);
    conn.ask(&["EVAL", WRITE_ALL, "0"]);
    conn.ask_inline("BGSAVE");
    for _ in 0..3 {
        wait_until("the save runs", || conn.info("current_save_keys_total") > 0);
        assert_eq!(field(&mut conn, "rdb_last_bgsave_status"), "ok");
        // The copies of the old values do not fit.
        conn.ask(&["EVAL", WRITE_ALL, "0"]);
        wait_until("the save is postponed", || conn.info("current_save_keys_total") == 0);
    }
    assert_eq!(field(&mut conn, "rdb_last_bgsave_status"), "err");
    assert_eq!(conn.ask_inline("SET key value"), "+OK");
    let check = Command::new(RUSSET).args(["check", &format!("127.0.0.1:{}", server.port())]).output();
    let report = String::from_utf8(check.expect("the tool runs").stdout).expect("text");
    assert!(report.contains("rdb_last_bgsave_status:err"), "{report}");

    conn.ask_inline("CONFIG SET rdb-key-save-delay 0");
    wait_until("the save is complete", || conn.info("rdb_saves") == 1);
    assert_eq!(field(&mut conn, "rdb_last_bgsave_status"), "ok");
}
