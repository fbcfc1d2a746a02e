//! Helpers that other crates use for the formats of Redis 8.12 and Valkey 9.2.

use super::encode::{self, Form};
use super::{VERSION_STREAM_5, VERSION_VALKEY, VERSION_VALKEY_MAX, opcode};
use crate::base::crc;
use crate::keyspace::Keyspace;
use crate::storage::EntryRef;

/// The RDB version of Redis 8.12, which added expiring set members and blessed keys.
pub(crate) const VERSION_REDIS_8_12: u16 = 17;
/// The AUX field that lists the features of that version in a file of Russet. The layouts of blessed keys and of
/// count-min sketches were not checked against a file of Redis, so a later release may need it to tell the two apart.
pub(crate) const FEATURES_FIELD: &str = "russet-features";
/// The file name of a `CommandBatch` that comes from between the keys of an RDB file.
pub const COMMANDS_IN_RDB: &str = "(RDB)";

/// The AUX field for a snapshot that begins now, if it needs one.
pub fn features_field(keyspace: &Keyspace) -> Option<(&'static str, Vec<u8>)> {
    let features = keyspace.redis_8_12_features();
    (!features.is_empty()).then(|| (FEATURES_FIELD, features.join(" ").into_bytes()))
}

/// Makes the DUMP payload of a blessed key carry the blessing, in a form that only Russet restores.
pub fn dump_with_blessing(entry: EntryRef<'_>) -> Option<Vec<u8>> {
    entry.is_blessed().then(|| {
        let kind = encode::kind_of(entry, Form::Redis);
        let mut out = vec![opcode::BLESSED, kind];
        encode::value(&mut out, entry, kind, encode::Compression::Lzf);
        encode::with_footer(out, VERSION_REDIS_8_12)
    })
}

/// Would a server from before Redis 8.12 reject the version of this DUMP payload?
pub fn is_newer_payload(payload: &[u8]) -> bool {
    payload
        .last_chunk::<10>()
        .map(|footer| u16::from_le_bytes([footer[0], footer[1]]))
        .is_some_and(|version| version > VERSION_STREAM_5 && !(VERSION_VALKEY..=VERSION_VALKEY_MAX).contains(&version))
}

/// Like `decode::has_valid_footer`, for any version.
pub fn is_intact_payload(payload: &[u8], skip_checksum: bool) -> bool {
    if payload.len() < 10 {
        return false;
    }
    let Some((body, checksum)) = payload.split_last_chunk::<8>() else { return false };
    skip_checksum || *checksum == [0; 8] || crc::crc64(0, body).to_le_bytes() == *checksum
}
