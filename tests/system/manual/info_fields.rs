//! The table from which docs/reference/info.md is generated. It must describe exactly the fields that INFO reports.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;

use super::{ROOT, RUSSET};
use crate::info;
use crate::server::Server;

/// Fields that share one description.
pub(super) struct Row {
    pub(super) section: &'static str,
    pub(super) names: Vec<&'static str>,
    pub(super) origin: &'static str,
    pub(super) meaning: &'static str,
}

pub(super) fn rows() -> Vec<Row> {
    let lines = include_str!("../../data/info_fields.tsv").lines().filter(|line| !line.starts_with('#'));
    lines.map(parse_row).collect()
}

fn parse_row(line: &'static str) -> Row {
    let columns: Vec<&str> = line.split('\t').collect();
    let [section, names, origin, meaning] = columns[..] else { panic!("not four columns: {line}") };
    Row { section, names: names.split(' ').collect(), origin, meaning }
}

#[test]
fn the_table_describes_exactly_the_fields_of_info() {
    let mut fields = fields_of_a_server();
    fields.extend(fields_in_the_source());
    let names = rows().into_iter().flat_map(|row| row.names);
    let (families, names): (Vec<&str>, Vec<&str>) = names.partition(|name| name.contains('<'));
    for name in names {
        assert!(fields.remove(name), "tests/data/info_fields.tsv repeats {name}, or INFO has no such field");
    }
    let placeholder = Regex::new("<[a-z]+>").expect("a valid pattern");
    let families = families.join("|").replace("<n>", "[0-9]+");
    let families = Regex::new(&format!("^({})$", placeholder.replace_all(&families, ".+"))).expect("a valid pattern");
    fields.retain(|field| !families.is_match(field));
    assert!(fields.is_empty(), "add these fields to tests/data/info_fields.tsv: {fields:?}");
}

/// The fields of a running server, which include those whose names are computed.
fn fields_of_a_server() -> BTreeSet<String> {
    let server = Server::start(RUSSET, &["--bind", "127.0.0.1"]);
    let client = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let mut connection = client.get_connection().expect("a connection");
    redis::cmd("SET").arg(&["key", "value"]).exec(&mut connection).expect("SET");
    redis::cmd("HOTKEYS").arg(&["START", "METRICS", "1", "CPU"]).exec(&mut connection).expect("HOTKEYS");
    let sections = ["everything", "history_5m", "debug"];
    let text: String = redis::cmd("INFO").arg(&sections).query(&mut connection).expect("INFO");
    info::fields(&text).map(|(name, _)| name.to_owned()).collect()
}

/// The fields that the source names literally, which include those of brief states such as a full sync.
fn fields_in_the_source() -> BTreeSet<String> {
    const MACRO_FIELD: &str = r#""([a-z0-9_]+)": "#;
    const SOURCES: [(&str, &str); 4] = [
        ("server/src/state/metrics/info.rs", MACRO_FIELD),
        ("server/src/state/metrics/replication_info.rs", MACRO_FIELD),
        ("server/src/state/metrics/sync_replication_info.rs", MACRO_FIELD),
        ("protocols/src/sentinel/replies.rs", r"(sentinel_[a-z_]+):\{"),
    ];
    let mut fields = BTreeSet::new();
    for (path, pattern) in SOURCES {
        let source = fs::read_to_string(format!("{ROOT}/crates/{path}")).expect("a source file");
        let pattern = Regex::new(pattern).expect("a valid pattern");
        fields.extend(pattern.captures_iter(&source).map(|found| found[1].to_owned()));
    }
    fields
}
