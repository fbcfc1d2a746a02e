//! A request with many fields or members takes one pass over a compact value. Its result equals that of one request per
//! name, in every encoding.

use russet_core::base::Rng;

use crate::client::{Conn, Reply};
use crate::server::Server;

fn ask(conn: &mut Conn, request: &str) -> Reply {
    let reply = conn.ask(&request.split(' ').collect::<Vec<_>>());
    assert!(!matches!(reply, Reply::Error(_)), "{request}: {reply:?}");
    reply
}

/// Names with repetitions: text, integers, text that resembles integers, and the empty string.
fn names(rng: &mut Rng, count: u64) -> Vec<String> {
    let name = |_| match rng.below(60) {
        0 => String::new(),
        number => format!("{}{number}", ["field", "", "0", "-"][rng.below(4) as usize]),
    };
    (0..count).map(name).collect()
}

#[test]
fn reading_many_names_equals_reading_each() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[]);
    let mut conn = Conn::to(&server);
    let mut rng = Rng::new(1);
    let mut stored = names(&mut rng, 100);
    stored.sort();
    stored.dedup();
    for (index, name) in stored.iter().enumerate() {
        ask(&mut conn, &format!("HSET hash {name} {index}"));
        ask(&mut conn, &format!("HSETEX expiring-hash EX {} FIELDS 1 {name} v{index}", 9000 - index));
        ask(&mut conn, &format!("SADD set {name}"));
        ask(&mut conn, &format!("SADD expiring-set {name}"));
        ask(&mut conn, &format!("SEXPIRE expiring-set {} MEMBERS 1 {name}", 9000 + index));
        ask(&mut conn, &format!("GEOADD zset {index} 10 {name}"));
    }
    ask(&mut conn, &format!("HIMPORT PREPARE names {}", stored.join(" ")));
    ask(&mut conn, &format!("HIMPORT SET template names {}", stored.join(" ")));
    for request in [
        "HMGET hash",
        "HMGET expiring-hash",
        "HMGET template",
        "HGETEX hash FIELDS #",
        "HPEXPIRETIME expiring-hash FIELDS #",
        "HTTL template FIELDS #",
        "SMISMEMBER set",
        "SMISMEMBER expiring-set",
        "SPEXPIRETIME expiring-set MEMBERS #",
        "ZMSCORE zset",
        "GEOPOS zset",
        "GEOHASH zset",
    ] {
        let key = request.split(' ').nth(1).expect("a key");
        assert!(conn.ask(&["OBJECT", "ENCODING", key]).show().contains("listpack"), "{key}");
        let mut read = |names: &[String]| {
            let head = request.replace('#', &names.len().to_string());
            let Reply::Array(Some(items)) = ask(&mut conn, &format!("{head} {}", names.join(" "))) else { panic!() };
            items
        };
        let wanted = names(&mut rng, 150);
        let each: Vec<Reply> = wanted.chunks(1).flat_map(&mut read).collect();
        assert_eq!(read(&wanted), each, "{request}");
    }
}

#[test]
fn setting_many_fields_equals_setting_each() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--hash-max-listpack-entries", "150"]);
    let mut conn = Conn::to(&server);
    let mut rng = Rng::new(2);
    for round in 0..40 {
        if round % 5 == 0 {
            ask(&mut conn, "DEL together each");
        }
        let count = 25 + rng.below(60);
        let mut words = names(&mut rng, 2 * count);
        if round % 13 == 12 {
            words[41] = "long".repeat(20);
        }
        let pairs = words.chunks(2).map(|pair| pair.join(" "));
        let created = pairs.filter(|pair| ask(&mut conn, &format!("HSET each {pair}")) == Reply::Int(1)).count();
        assert_eq!(ask(&mut conn, &format!("HSET together {}", words.join(" "))), Reply::Int(created as i64));

        let encoding = ask(&mut conn, "OBJECT ENCODING each");
        assert_eq!(ask(&mut conn, "OBJECT ENCODING together"), encoding);
        let [together, each] = ["together", "each"].map(|key| conn.ask(&["HGETALL", key]));
        assert_eq!(together.sorted(2), each.sorted(2));
        assert!(together == each || encoding.show().contains("hashtable"), "a packed hash keeps its order");
    }
}
