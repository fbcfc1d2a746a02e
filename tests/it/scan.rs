//! The guarantees of SCAN, HSCAN, SSCAN and ZSCAN, over a socket. Despite insertions, deletions and resizing, a scan
//! returns every element that exists from its first call to its last, and none that never existed.

use std::collections::BTreeSet;

use russet::base::rng::Rng;

use crate::client::{Conn, Reply};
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
    let mut page = vec![String::from_utf8_lossy(cursor).into_owned()];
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
