//! The invalidator's path from the events of a binlog to keys.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use russet_core::base::MonoTime;
use russet_invalidator::Settings;
use russet_invalidator::follower::{DecodeError, Follower, Stop};
use russet_invalidator::mysql::{
    Binlog, BinlogFollower, Catalog, Commits, Described, GtidSet, Server, Shape, Snapshot, Start, TableName,
};
use russet_invalidator::source::{Changes, Position};

const FILE: &str = "database = 'd'\ncache = 'c'\n[[rule]]\ntable = 't'\npurge = ['k:']\n\
                    keys = ['k:${id}', 'k:${name|lower}', '${name|text}', \
                    'k:${token|hex}:${size}:${price|text}:${day}']";
/// The tables of tests/data/binlogs.
const TABLES: [(&str, &str); 2] = [
    ("p", "CREATE TABLE `p` (`id` int) ENGINE=InnoDB"),
    (
        "t",
        "CREATE TABLE `t` (`id` mediumint, `name` varchar(9) CHARACTER SET latin1, `token` binary(16), \
         `size` enum('s','m'), `price` decimal(12,2), `day` date, `parent` int, \
         CONSTRAINT `c` FOREIGN KEY (`parent`) REFERENCES `p` (`id`) ON DELETE CASCADE) ENGINE=InnoDB CHARSET=utf8mb4",
    ),
];
/// Limits how far a small input is decompressed.
const BATCHES_MAX: usize = 16;

static RULES: LazyLock<(Settings, Catalog)> = LazyLock::new(|| {
    let settings = Settings::parse(FILE).expect("valid settings");
    let describe = |(table, text): (&str, &str)| {
        (TableName { schema: "d".to_owned(), table: table.to_owned() }, Described::parse(text, "d").expect(text))
    };
    let catalog = Catalog::new(&settings.rules, "d", &TABLES.map(describe).into()).expect("all tables");
    (settings, catalog)
});

/// Waiting for visibility must not change the effects, no key may leave its prefixes, and the bookmark must be usable.
/// The data also serve as a table's definition.
pub fn run(data: &[u8]) {
    let (eager, eager_error) = follow(data, Position(u64::MAX));
    let (waiting, waiting_error) = follow(data, Position(0));
    assert_eq!((&eager.keys, &eager.purges, eager_error), (&waiting.keys, &waiting.purges, waiting_error));
    assert!(eager.keys.iter().all(|key| key.name.starts_with(b"k:")));
    assert!(GtidSet::parse(&eager.bookmark).is_some(), "{}", eager.bookmark);
    Described::parse(&String::from_utf8_lossy(data), "d");
}

/// `data` is a sequence of events. At first, only the transactions before `visible` are visible.
pub fn follow(mut data: &[u8], visible: Position) -> (Changes, Option<DecodeError>) {
    let (settings, catalog) = &*RULES;
    let server =
        Server { variables: BTreeMap::new(), user: String::new(), binlog: Binlog::Disabled, is_replicating: false };
    let start = Start { gtids: GtidSet::default(), position: Position(0), barrier: None };
    let mut follower = BinlogFollower::new(MonoTime(0), settings, &server, catalog, start);
    let snapshot = |position| {
        let commits = Commits { position, group_count: 0, is_waiting: false };
        Snapshot::Mariadb { commits, logged: GtidSet::default(), prepared: Vec::new() }
    };
    follower.handle_inspection(snapshot(visible), Position(u64::MAX));
    let mut changes = Changes::default();
    let mut batches = 0;
    while let Some(&[.., a, b, c, d]) = data.first_chunk::<13>()
        && batches < BATCHES_MAX
    {
        let (event, rest) = data.split_at(data.len().min(u32::from_le_bytes([a, b, c, d]) as usize));
        match follower.handle_event(MonoTime(0), event, &mut changes) {
            Err(error) => return (changes, Some(error)),
            Ok(Stop::NeedsInput) => {
                data = rest;
                follower.handle_snapshot(snapshot(visible));
            }
            Ok(Stop::BatchIsFull) => batches += 1,
            Ok(Stop::Blocked(_)) => {
                let shapes = follower.take_wanted_shapes().into_iter().map(|table| (table, Shape::Plain));
                follower.handle_shapes(shapes.collect(), Position(0));
                follower.handle_snapshot(snapshot(Position(u64::MAX)));
            }
        }
    }
    follower.handle_inspection(snapshot(Position(u64::MAX)), Position(u64::MAX));
    follower.report(MonoTime(0), &mut changes);
    (changes, None)
}
