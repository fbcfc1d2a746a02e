//! How RDB files and AOFs record `cluster-pinned-databases`. Other servers and older versions ignore these records.
//!
//! An RDB file has an AUX field, unless no database is pinned. An AOF has annotations such as `#PINNED:1 2`. The last
//! record applies to all keys, because every process has checked the earlier keys before it appended to the AOF.

use crate::base::PinnedDatabases;

pub(super) const AUX_FIELD: &str = "pinned-databases";
const PREFIX: &str = "#PINNED:";

/// The `#PINNED` annotation line for an AOF.
pub fn annotation(pinned: PinnedDatabases) -> Vec<u8> {
    format!("{PREFIX}{pinned}\r\n").into_bytes()
}

pub(super) fn parse_annotation(line: &[u8]) -> Option<PinnedDatabases> {
    PinnedDatabases::parse(line.strip_prefix(PREFIX.as_bytes())?)
}
