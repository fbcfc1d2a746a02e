//! The invalidator's path from PostgreSQL's replication stream to keys.

use std::sync::LazyLock;

use russet_core::base::MonoTime;
use russet_invalidator::Settings;
use russet_invalidator::follower::{Follower, Stop};
use russet_invalidator::postgres::{Catalog, PgoutputFollower, Snapshot, Visibility};
use russet_invalidator::source::{Changes, Position};

const FILE: &str = "database = 'd'\ncache = 'c'\n[[rule]]\ntable = 't'\npurge = ['k:']\n\
                    keys = ['k:${id}', 'k:${name|lower|null:-}', '${name}', 'k:${token|uuid}']";

static TABLE: LazyLock<(Settings, Catalog)> = LazyLock::new(|| {
    let column = |(name, type_oid, base_type): (&str, u32, &str)| {
        format!(
            r#"{{"name": "{name}", "version": "1", "type_oid": {type_oid}, "base_type": "{base_type}",
                 "is_deterministic": true, "is_nullable": true, "generated": ""}}"#
        )
    };
    let columns = [("id", 23, "int4"), ("name", 25, "text"), ("token", 17, "bytea")].map(column).join(",");
    let relation = r#"{"oid": 1, "name": "t", "kind": "r", "is_logged": true, "has_full_identity": true, "identity": [],
                       "has_primary_key": true, "memberships": [1], "is_filtered": false,
                       "has_other_publication": false, "has_column_list": false}"#;
    let json = format!(r#"{{"publication": null, "tables": [{{"columns": [{columns}], "relations": [{relation}]}}]}}"#);
    (Settings::parse(FILE).expect("valid settings"), Catalog::parse(&json, 1).expect("a catalog"))
});

/// The stream must have the same effects whether it arrives at once or in pieces, and no key may leave its prefixes.
pub fn run(data: &[u8]) {
    let (whole, whole_end) = follow(data, data.len().max(1));
    let (pieces, pieces_end) = follow(data, 7);
    assert_eq!((&whole.keys, &whole.purges, whole.reached), (&pieces.keys, &pieces.purges, pieces.reached));
    assert_eq!(whole_end, pieces_end);
    assert!(whole.keys.iter().all(|key| key.name.starts_with(b"k:")));
}

/// Returns the changes, and the number of bytes that were consumed. The transactions below 100 are visible.
pub fn follow(data: &[u8], piece_bytes: usize) -> (Changes, usize) {
    let (settings, catalog) = &*TABLE;
    let mut visibility = Visibility::new(MonoTime(0), 0);
    visibility.handle_inspection(Snapshot::parse("100:100:").expect("a snapshot"), Position(u64::MAX));
    let mut follower = PgoutputFollower::new(&settings.rules, catalog, visibility, Position(1));
    let mut changes = Changes::default();
    let mut consumed = 0;
    for received in (0..data.len()).step_by(piece_bytes).map(|start| data.len().min(start + piece_bytes)) {
        let mut input = &data[consumed..received];
        let stop = follower.consume(MonoTime(0), &mut input, &mut changes);
        consumed = received - input.len();
        if stop != Ok(Stop::NeedsInput) {
            break;
        }
    }
    follower.report(MonoTime(0), &mut changes);
    (changes, consumed)
}
