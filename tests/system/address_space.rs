//! Requests that need much memory, under `ulimit -v` and `ulimit -d`.

use std::path::PathBuf;
use std::process::Command;

use crate::client::{Conn, Reply};
use crate::info;
use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

const MB: u64 = 1 << 20;
/// Each option of `prlimit`, and the field of /proc/PID/status that it limits.
const LIMITS: [(&str, &str); 2] = [("as", "VmSize"), ("data", "VmData")];

struct Limited {
    _server: Server,
    conn: Conn,
    pid: u64,
    field: &'static str,
}

impl Limited {
    /// A server that can map `free_bytes` more.
    fn start((option, field): (&str, &'static str), free_bytes: u64) -> Limited {
        let server = Server::start(RUSSET, &[]);
        let mut conn = Conn::to(&server);
        let pid = info::number(&conn.ask_inline("INFO server"), "process_id");
        // A thread that starts late maps its stack and a heap of 64 MB, which must not come out of `free_bytes`.
        wait_until("all threads of the server have started", || all_threads_sleep(pid));
        let limited = Limited { _server: server, conn, pid, field };
        let options = [format!("--pid={pid}"), format!("--{option}={}", limited.mapped_bytes() + free_bytes)];
        assert!(Command::new("prlimit").args(options).status().expect("prlimit, from util-linux").success());
        limited
    }

    fn mapped_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).expect("the server runs");
        let line = status.lines().find(|line| line.starts_with(self.field)).expect(self.field);
        line.split_whitespace().nth(1).and_then(|kb| kb.parse::<u64>().ok()).expect(line) * 1024
    }

    fn ask_bytes(&mut self, argv: &[&[u8]]) -> Reply {
        self.conn.pipeline(&[argv.iter().map(|word| word.to_vec()).collect()]).remove(0)
    }
}

/// Whether every thread sleeps, and none appeared while they were examined.
fn all_threads_sleep(pid: u64) -> bool {
    let list_threads = || -> Vec<PathBuf> {
        let entries = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs");
        entries.flatten().map(|entry| entry.path()).collect()
    };
    let sleeps = |thread: &PathBuf| {
        std::fs::read_to_string(thread.join("status")).is_ok_and(|status| status.contains("State:\tS"))
    };
    let threads = list_threads();
    threads.iter().all(sleeps) && threads == list_threads()
}

#[test]
fn a_refused_filter_leaves_the_address_space_to_other_keys() {
    for limit in LIMITS {
        let mut server = Limited::start(limit, 500 * MB);
        for request in [
            "BF.RESERVE f 0.000000001 1073741824",
            "BF.INSERT f CAPACITY 1073741824 ITEMS a",
            "CF.RESERVE f 1073741824",
            "CMS.INITBYDIM f 100000000 2",
            "TOPK.RESERVE f 1 50000000 2 0.9",
        ] {
            let before = server.mapped_bytes();
            assert!(server.conn.ask_inline(request).starts_with('-'), "{limit:?}: {request}");
            assert!(server.mapped_bytes() < before + 200 * MB, "{limit:?}: {request}");
        }
        assert_eq!(server.conn.ask_inline("SETRANGE k 50000000 x"), ":50000001");
    }
}

#[test]
fn a_refused_payload_or_header_maps_none_of_its_layers() {
    let mut source = Limited::start(LIMITS[1], 1000 * MB);
    // The second layer has 64 MB, and the first one 16 kB.
    source.conn.ask_inline("CF.RESERVE f 16384 EXPANSION 4096");
    while source.conn.ask_inline("CF.ADD f item") == ":1" && source.conn.info("used_memory") < 32 * MB {}
    let Reply::Bulk(Some(payload)) = source.ask_bytes(&[b"DUMP", b"f"]) else { panic!("no payload") };
    let Reply::Array(Some(chunk)) = source.ask_bytes(&[b"CF.SCANDUMP", b"f", b"0"]) else { panic!("no chunk") };
    let Reply::Bulk(Some(header)) = &chunk[1] else { panic!("no header") };

    let mut target = Limited::start(LIMITS[1], 56 * MB);
    let before = target.mapped_bytes();
    for argv in [[&b"RESTORE"[..], b"f", b"0", &payload], [b"CF.LOADCHUNK", b"f", b"1", header]] {
        assert!(matches!(target.ask_bytes(&argv), Reply::Error(_)));
        assert!(target.mapped_bytes() < before + 28 * MB, "{}", argv[0].escape_ascii());
    }
}

#[test]
fn a_filter_reuses_the_address_space_of_a_deleted_one() {
    for limit in LIMITS {
        let mut server = Limited::start(limit, 400 * MB);
        for cleanup in ["PING", "MEMORY PURGE", "PING"] {
            assert_eq!(server.conn.ask_inline("CF.RESERVE f 268435456"), "+OK", "{limit:?}");
            assert_eq!(server.conn.ask_inline("DEL f"), ":1");
            wait_until("the filter is freed", || server.conn.info("lazyfree_pending_objects") == 0);
            server.conn.ask_inline(cleanup);
        }
    }
}

#[test]
fn a_large_string_reuses_the_address_space_of_a_deleted_filter() {
    for limit in LIMITS {
        let mut server = Limited::start(limit, 400 * MB);
        assert_eq!(server.conn.ask_inline("CF.RESERVE f 268435456"), "+OK", "{limit:?}");
        assert_eq!(server.conn.ask_inline("DEL f"), ":1");
        wait_until("the filter is freed", || server.conn.info("lazyfree_pending_objects") == 0);
        for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            assert_eq!(server.conn.ask_inline(&format!("SETRANGE {key} 20000000 x")), ":20000001", "{limit:?}");
        }
    }
}

#[test]
fn a_vector_filter_does_not_hold_an_attribute_once_for_each_operand() {
    let mut server = Limited::start(LIMITS[1], 100 * MB);
    let attributes = format!(r#"{{"a":[{}0]}}"#, "0,".repeat(20_000));
    assert_eq!(server.conn.ask_inline(&format!("VADD v VALUES 2 1 0 e SETATTR '{attributes}'")), ":1");
    // Exponentiation is right-associative, so all operands wait for the last one.
    let filter = format!("{}.a", ".a**".repeat(400));
    server.conn.ask_inline(&format!("VSIM v ELE e NOTHREAD FILTER {filter}"));
    assert_eq!(server.conn.ask_inline("VCARD v"), ":1");
}
