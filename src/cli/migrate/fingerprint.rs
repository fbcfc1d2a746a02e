//! Hashes keys so that equal data have equal hashes on every server. DUMP depends on the encoding, and DEBUG DIGEST is
//! usually disabled. Only a bounded part of a large value is read, so that the server is not blocked.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;

use super::keys::Database;
use crate::admin::Result;

/// The memory of the values in one pipeline. On a full Redis, unread replies evict keys.
const BATCH_BYTES: u64 = 256 << 10;

/// For each key, a hash of its type, expiry time, length and content.
pub(super) async fn of(database: &mut Database, keys: &[Bytes]) -> Result<Vec<u64>> {
    let types = database.each("TYPE _", keys).await?;
    let expiry_times = database.each("PEXPIRETIME _", keys).await?;
    let memory = database.each("MEMORY USAGE _", keys).await?;
    let commands: Vec<_> = types.iter().map(|name| length_command(name)).zip(keys).collect();
    let lengths = database.query(&commands).await?;
    let (mut hashes, mut batch, mut batch_bytes) = (Vec::new(), Vec::new(), 0u64);
    let length = |index: usize| lengths[index].scalars().next().unwrap_or_default();
    for (index, key) in keys.iter().enumerate() {
        batch.push((content_command(&types[index], parse(&length(index)).unwrap_or(0)), key));
        batch_bytes = batch_bytes.saturating_add(parse(&memory[index]).unwrap_or(0));
        if batch_bytes < BATCH_BYTES && index + 1 < keys.len() {
            continue;
        }
        for content in database.query(&std::mem::take(&mut batch)).await? {
            let index = hashes.len();
            let content = hash_content(&types[index], &content.scalars().collect::<Vec<_>>());
            hashes.push(hash((&types[index], &expiry_times[index], length(index), content)));
        }
        batch_bytes = 0;
    }
    Ok(hashes)
}

fn length_command(type_name: &[u8]) -> &'static str {
    match type_name {
        b"string" => "STRLEN _",
        b"list" => "LLEN _",
        b"set" => "SCARD _",
        b"zset" => "ZCARD _",
        b"hash" => "HLEN _",
        b"stream" => "XLEN _",
        b"array" => "ARCOUNT _",
        b"vectorset" => "VCARD _",
        b"MBbloom--" => "BF.CARD _",
        _ => "EXISTS _",
    }
}

fn content_command(type_name: &[u8], length: u64) -> &'static str {
    match (type_name, length) {
        (b"string", _) => "GETRANGE _ 0 1048575",
        (b"list", _) => "LRANGE _ 0 9999",
        (b"zset", _) => "ZRANGE _ 0 9999 WITHSCORES",
        (b"stream", _) => "XRANGE _ - + COUNT 10000",
        (b"set", ..=10_000) => "SMEMBERS _",
        (b"hash", ..=10_000) => "HGETALL _",
        (b"ReJSON-RL", _) => "JSON.GET _",
        _ => "EXISTS _",
    }
}

/// Servers differ in the order of members and in how they print floats.
fn hash_content(type_name: &[u8], elements: &[Bytes]) -> u64 {
    // Adding zero turns -0 into 0.
    let scored = |[member, score]: &[Bytes; 2]| hash((member, parse(score).map(|score: f64| (score + 0.0).to_bits())));
    match (type_name, elements) {
        (b"set", _) => elements.iter().map(hash).fold(0, u64::wrapping_add),
        (b"hash", _) => elements.chunks(2).map(hash).fold(0, u64::wrapping_add),
        (b"zset", _) => elements.as_chunks().0.iter().map(scored).fold(0, u64::wrapping_add),
        (b"ReJSON-RL", [text]) if let Some(document) = parse::<serde_json::Value>(text) => hash(document),
        _ => hash(elements),
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
