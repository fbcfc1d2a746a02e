//! `--bigkeys` and `--memkeys`: the largest key and the total size of each type. No value is read.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;

use serde::Serialize;
use serde_json::json;

use super::Arguments;
use crate::admin::hidden_keys::has_hidden_keys;
use crate::admin::{Connection, Fields, Frame, FrameExt, Result};
use crate::key_scan::{self, Cursor, HIDDEN_KEYS_NOTICE, length_command, pipeline};
use crate::output::{Outcome, bar, note, table};

#[derive(Default, Serialize)]
struct Summary {
    keys: u64,
    unit: &'static str,
    total: u64,
    largest: u64,
    largest_key: String,
}

pub(super) async fn run(connection: &mut Connection, arguments: &Arguments) -> Result<Outcome> {
    let info = Fields::parse(&connection.call(&["INFO"]).await?);
    let is_cluster = info.number("cluster_enabled") == 1;
    if is_cluster {
        note("This report covers one shard. A proxy port covers the whole cluster.");
    }
    key_scan::prepare(connection, is_cluster).await?;
    if has_hidden_keys(connection).await? {
        note(HIDDEN_KEYS_NOTICE);
    }
    let bar = bar("Scanning", info.key_count(), "{pos} of {len} keys");
    let length_of = |kind: &Frame| if arguments.bigkeys { length_command(kind.bytes()) } else { None };
    let mut cursor = Cursor::default();
    let mut types = BTreeMap::<String, Summary>::new();
    let count = arguments.count.to_string();
    let options = [b"MATCH", arguments.pattern.as_bytes(), b"COUNT", count.as_bytes()];
    while let Some(names) = cursor.next_page(connection, &[b"SCAN"], &options).await? {
        let kinds = pipeline(connection, names.iter().map(|name| vec![b"TYPE", name.bytes()])).await?;
        let keys = || names.iter().zip(&kinds).filter(|(_, kind)| !matches!(kind.bytes(), b"" | b"none"));
        let commands = keys().map(|(name, kind)| match length_of(kind) {
            Some((command, _)) => vec![command, name.bytes()],
            None => vec![b"MEMORY".as_slice(), b"USAGE", name.bytes()],
        });
        for ((name, kind), size) in keys().zip(pipeline(connection, commands).await?) {
            let unit = length_of(kind).map_or("bytes", |(_, unit)| unit);
            types.entry(kind.text()).or_insert(Summary { unit, ..Summary::default() }).add(name.bytes(), size.count());
        }
        bar.inc(names.len() as u64);
        if let Some(interval) = arguments.interval {
            tokio::time::sleep(interval).await;
        }
    }
    let rows = types.iter().map(|(kind, summary)| summary.row(kind)).collect();
    Ok(Outcome::message(match arguments.json {
        true => json!(types).to_string(),
        false => table("TYPE KEYS UNIT TOTAL AVERAGE LARGEST KEY", rows),
    }))
}

impl Summary {
    fn add(&mut self, name: &[u8], size: u64) {
        if self.keys == 0 || size > self.largest {
            self.largest = size;
            self.largest_key = name.escape_ascii().to_string();
        }
        self.keys += 1;
        self.total = self.total.saturating_add(size);
    }

    fn row(&self, kind: &str) -> Vec<String> {
        let [keys, total, largest] = [self.keys, self.total, self.largest].map(|number| number.to_string());
        let average = format!("{:.1}", self.total as f64 / self.keys as f64);
        vec![kind.to_owned(), keys, self.unit.to_owned(), total, average, largest, format!("\"{}\"", self.largest_key)]
    }
}
