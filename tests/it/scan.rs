//! The guarantees of SCAN, HSCAN, SSCAN and ZSCAN, over a socket. Despite insertions, deletions and resizing, a scan
//! returns every element that exists from its first call to its last, and none that never existed. Its cursors fit
//! into a signed 32-bit integer.

use std::collections::BTreeSet;

use russet_core::base::{HashSeed, Rng};
use russet_core::storage::Dict;
use russet_core::storage::zset::Zset;

use crate::client::{Conn, Reply};
use crate::runner::check;
use crate::server::Server;

/// Sends requests in pipelines. Each must succeed.
fn run(conn: &mut Conn, requests: &[Vec<Vec<u8>>]) {
    for batch in requests.chunks(1000) {
        for reply in conn.pipeline(batch) {
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

/// Sends one request of a scan. Returns the next cursor, followed by the elements.
fn scan_page(conn: &mut Conn, request: &str) -> Vec<String> {
    let argv: Vec<&str> = request.split(' ').collect();
    let reply = conn.ask(&argv);
    let Reply::Array(Some(parts)) = &reply else { panic!("{reply:?}") };
    let [Reply::Bulk(Some(cursor)), elements] = &parts[..] else { panic!("{reply:?}") };
    let cursor = String::from_utf8_lossy(cursor).into_owned();
    assert!(cursor.parse::<i32>().is_ok(), "{request} returns the cursor {cursor}");
    let mut page = vec![cursor];
    page.extend(elements.texts());
    page
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

/// What is scanned.
struct Kind {
    /// The request up to the cursor.
    scan: &'static str,
    add: fn(&str) -> String,
    remove: fn(&str) -> String,
    /// Words of the reply for one element.
    parts: usize,
}

const KINDS: [Kind; 4] = [
    Kind { scan: "SCAN", add: |name| format!("SET {name} v"), remove: |name| format!("DEL {name}"), parts: 1 },
    Kind { scan: "HSCAN h", add: |name| format!("HSET h {name} v"), remove: |name| format!("HDEL h {name}"), parts: 2 },
    Kind { scan: "SSCAN s", add: |name| format!("SADD s {name}"), remove: |name| format!("SREM s {name}"), parts: 1 },
    Kind {
        scan: "ZSCAN z",
        add: |name| format!("ZADD z {} {name}", name.len()),
        remove: |name| format!("ZREM z {name}"),
        parts: 2,
    },
];

/// How many other elements there are, from call to call of a scan.
type Tide = fn(step: usize, rng: &mut Rng) -> usize;

const TIDES: [(&str, Tide); 5] = [
    ("rising", |step, _| step * 80),
    ("falling", |step, _| 2400usize.saturating_sub(step * 80)),
    ("rising and falling", |step, _| if step % 20 < 10 { step % 20 * 250 } else { (20 - step % 20) * 250 }),
    ("coming and going at once", |step, _| step % 2 * 2500),
    ("anyhow", |_, rng| rng.below(2500) as usize),
];

#[test]
fn scans_return_every_remaining_element_and_none_that_never_existed() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[]);
    let mut conn = Conn::to(&server);
    for (round, kind) in KINDS.iter().enumerate() {
        for (name, tide) in TIDES {
            for staying in [40, 700] {
                scan_once(&mut conn, kind, name, tide, staying, round as u64);
            }
        }
    }
}

#[test]
fn a_script_that_keeps_the_cursor_as_a_number_sees_each_element_once() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[]);
    let mut conn = Conn::to(&server);
    for kind in &KINDS {
        run(&mut conn, &Vec::from_iter((0..1000).map(|n| words(&(kind.add)(&format!("name:{n}"))))));
        let script = format!(
            "local cursor, count = 0, 0 \
             repeat \
                 local page = redis.call('{}', tostring(cursor), 'COUNT', 1) \
                 cursor, count = tonumber(page[1]), count + #page[2] \
             until cursor == 0 or count > 9999 \
             return count",
            kind.scan.replace(' ', "', '")
        );
        assert_eq!(conn.ask(&["EVAL", &script, "0"]), Reply::Int(1000 * kind.parts as i64), "{}", kind.scan);
    }
}

#[test]
fn elements_that_share_a_short_cursor_are_returned_once() {
    let seed = HashSeed::new(1);
    let mut by_cursor = Vec::from_iter((0..300_000u32).map(|n| (seed.hash(&n.to_be_bytes()) >> 33, n.to_be_bytes())));
    by_cursor.sort_unstable();
    let collisions = by_cursor.chunk_by(|a, b| a.0 == b.0).filter(|group| group.len() > 1);
    let mut names = Vec::from_iter(collisions.flatten().map(|(_, name)| name.to_vec()));
    names.sort();
    assert!(names.len() >= 20);
    let mut dict = Dict::new(seed);
    let mut zset = Zset::new(seed);
    for (score, name) in names.iter().enumerate() {
        dict.insert(name, b"", None);
        zset.insert(name, score as f64);
    }
    assert_eq!(scan_all(|cursor, seen| dict.scan(cursor, 1, |entry| seen.push(entry.field.to_vec()))), names);
    assert_eq!(scan_all(|cursor, seen| zset.scan(cursor, 1, |_, name| seen.push(name.to_vec()))), names);
}

/// The sorted elements of all pages.
fn scan_all(read_page: impl Fn(u64, &mut Vec<Vec<u8>>) -> u64) -> Vec<Vec<u8>> {
    let mut seen = Vec::new();
    let mut cursor = 0;
    loop {
        let next = read_page(cursor, &mut seen);
        if next == 0 {
            seen.sort();
            return seen;
        }
        assert!(next > cursor);
        cursor = next;
    }
}

fn scan_once(conn: &mut Conn, kind: &Kind, name: &str, tide: Tide, staying: usize, seed: u64) {
    let what = format!("{} with others {name}, {staying} staying", kind.scan);
    let mut rng = Rng::new(seed);
    assert_eq!(conn.ask_inline("FLUSHALL"), "+OK");
    let stays: BTreeSet<String> = (0..staying).map(|n| format!("stays:{n}")).collect();
    run(conn, &stays.iter().map(|stay| words(&(kind.add)(stay))).collect::<Vec<_>>());
    let (mut others, mut cursor, mut seen, mut steps) = (0, "0".to_owned(), BTreeSet::new(), 0);
    loop {
        // The others are numbered from zero on.
        let wanted = tide(steps, &mut rng);
        let changes: Vec<_> = if wanted > others {
            (others..wanted).map(|n| words(&(kind.add)(&format!("other:{n}")))).collect()
        } else {
            (wanted..others).map(|n| words(&(kind.remove)(&format!("other:{n}")))).collect()
        };
        run(conn, &changes);
        others = wanted;
        let count = 1 + rng.below(if steps % 7 == 0 { 300 } else { 100 });
        let reply = scan_page(conn, &format!("{} {cursor} COUNT {count}", kind.scan));
        let (next, elements) = reply.split_first().expect("a cursor");
        for element in elements.iter().step_by(kind.parts) {
            let is_other = element.strip_prefix("other:").is_some_and(|n| n.parse::<usize>().is_ok_and(|n| n < others));
            assert!(is_other || stays.contains(element), "{what}: {element} is not there");
            seen.insert(element.clone());
        }
        cursor.clone_from(next);
        steps += 1;
        if cursor == "0" {
            break;
        }
        assert!(steps < 2000, "{what}: no end");
    }
    let missing: Vec<&String> = stays.difference(&seen).collect();
    assert!(missing.is_empty(), "{what}: {} of {staying} are missing, {:?}", missing.len(), missing.first());
}

#[test]
fn cursors_are_spelled_as_in_redis() {
    let mut transcript = String::new();
    let scans = [
        ("HSET k f v", "SCAN {}", "[k]"),
        ("HSET k f v", "HSCAN k {}", "[f v]"),
        ("SADD k m", "SSCAN k {}", "[m]"),
        ("ZADD k 1 m", "ZSCAN k {}", "[m 1]"),
    ];
    let valid = ["00", "+0", "-0", "-00", r#"" \t\x0b0""#, r#""0\x00x""#, &"0".repeat(40)];
    let invalid = ["-1", "+", "-", "+-0", "0x0", "0.0", r#""""#, r#"" ""#, r#""0 ""#, "018446744073709551616"];
    for (write, scan, elements) in scans {
        transcript += &format!("> {write}\n(int) 1\n");
        for cursor in valid {
            transcript += &format!("> {}\n[... {elements}]\n", scan.replace("{}", cursor));
        }
        for cursor in invalid {
            transcript += &format!("> {}\n(error) ERR invalid cursor\n", scan.replace("{}", cursor));
        }
        transcript += "> DEL k\n(int) 1\n";
    }
    check(&transcript);
}
