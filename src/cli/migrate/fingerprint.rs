//! Hashes values so that equal data have equal hashes on every server, however they are split into pages. DUMP depends on
//! the encoding, and DEBUG DIGEST is usually disabled.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;

use super::keys::Database;
use super::throttle::Throttle;
use super::value::{self, MISSING, Pages, Value};
use super::{capacity, stream};
use crate::admin::Result;
use crate::admin::connection::{Frame, FrameExt};

const SAMPLE_BYTES: u64 = 1 << 20;
const SAMPLE_ELEMENTS: u64 = 10_000;
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Depth {
    /// Only the beginning of a large value is hashed, which is short enough to read while writes are paused.
    Sample,
    /// The whole value is hashed, except for fields and members that expire before the Unix time `horizon_ms`.
    Full { horizon_ms: i64 },
}

pub(super) struct Fingerprint {
    pub(super) expire_at: i64,
    /// A hash of the value's type and length.
    shape: u64,
    /// A hash of the value's content. None if the content was not read.
    pub(super) content: Option<u64>,
    /// Whether the value is a hash or a set whose elements all expire before the horizon.
    pub(super) is_vanishing: bool,
}

#[derive(Default)]
struct Digest {
    ordered: DefaultHasher,
    unordered: u64,
    has_pages: bool,
}

impl Fingerprint {
    pub(super) fn matches(&self, other: &Fingerprint, tolerance_ms: u64) -> bool {
        self.shape == other.shape
            && self.expire_at.abs_diff(other.expire_at) <= tolerance_ms
            && self.content.zip(other.content).is_none_or(|(one, other)| one == other)
    }
}

pub(super) async fn of(
    database: &mut Database<'_>,
    keys: &[Bytes],
    depth: Depth,
    throttle: &Throttle,
) -> Result<Vec<Fingerprint>> {
    let values = value::measure(database, keys).await?;
    let mut all = Vec::with_capacity(keys.len());
    for batch in value::batches(&values, database.page_bytes) {
        let contents = hash_contents(database, batch, depth, throttle).await?;
        for (value, content) in batch.iter().zip(contents) {
            let may_shrink = value.kind == "hash" || value.kind == "set";
            let length = (depth == Depth::Sample || !may_shrink).then_some(value.length);
            let is_vanishing = may_shrink && content == Some(Digest::default().finish());
            all.push(Fingerprint { expire_at: MISSING, shape: hash((&value.kind, length)), content, is_vanishing });
        }
    }
    for (fingerprint, expire_at) in all.iter_mut().zip(value::run_with_expiry(database, &values).await?.1) {
        fingerprint.expire_at = expire_at;
    }
    Ok(all)
}

async fn hash_contents(
    database: &mut Database<'_>,
    values: &[Value],
    depth: Depth,
    throttle: &Throttle,
) -> Result<Vec<Option<u64>>> {
    let mut digests: Vec<Option<Digest>> = values.iter().map(|_| None).collect();
    let mut readers = Vec::new();
    for (value, digest) in values.iter().zip(&mut digests) {
        if let Some(end) = extent(database, value, depth) {
            readers.push((value, Pages::new(value, database.page_bytes, end), digest.insert(Digest::default())));
        }
    }
    while !readers.is_empty() {
        for (_, pages, _) in &mut readers {
            pages.request(database);
        }
        let replies = database.run().await?;
        throttle.spend(replies.iter().map(value::size).sum()).await;
        let pages =
            readers.iter_mut().zip(replies).map(|((value, pages, _), reply)| (*value, pages.handle_reply(reply)));
        let pages: Vec<_> = pages.collect();
        let (field_expiry, horizon_ms) = match depth {
            Depth::Full { horizon_ms } => (value::field_expiry(database, &pages).await?, horizon_ms),
            Depth::Sample => (vec![Vec::new(); pages.len()], 0),
        };
        for (((value, pages, digest), (_, page)), expiry) in readers.iter_mut().zip(pages).zip(field_expiry) {
            digest.add_page(&value.kind, &page, &expiry, horizon_ms);
            if pages.is_done && value.kind == "stream" && depth != Depth::Sample {
                digest.add_groups(database, &value.key).await?;
            }
        }
        readers.retain(|(_, pages, _)| !pages.is_done);
    }
    Ok(digests.iter().map(|digest| digest.as_ref().map(Digest::finish)).collect())
}

/// The number of elements of `value` to read for its fingerprint, or of bytes for a string. None if the content is not
/// compared.
fn extent(database: &Database<'_>, value: &Value, depth: Depth) -> Option<u64> {
    match (&value.kind[..], depth) {
        (b"ReJSON-RL", _) => {
            let bytes_max = capacity::reply_bytes_max(&database.node_of(&value.key).info);
            (value.bytes <= bytes_max.min(DOCUMENT_BYTES_MAX)).then_some(1)
        }
        _ if !value.has_pages() => None,
        (_, Depth::Full { .. }) => Some(value.length),
        (b"string", _) => Some(value.length.min(SAMPLE_BYTES)),
        (b"set" | b"hash", _) => (value.length <= SAMPLE_ELEMENTS).then_some(value.length),
        _ => Some(value.length.min(SAMPLE_ELEMENTS)),
    }
}

impl Digest {
    fn finish(&self) -> u64 {
        self.ordered.finish() ^ self.unordered
    }

    fn add_page(&mut self, kind: &[u8], page: &[Frame], field_expiry: &[i64], horizon_ms: i64) {
        let is_first = !std::mem::replace(&mut self.has_pages, true);
        let mut add = |element: u64| self.unordered = self.unordered.wrapping_add(element);
        match (kind, page) {
            // Skip bytes 8 to 15 of a HyperLogLog, because PFCOUNT caches its result there, even on a replica.
            (b"string", [Frame::BulkString(text)]) if is_first && text.len() >= 16 && text.starts_with(b"HYLL") => {
                self.ordered.write(&text[..8]);
                self.ordered.write(&text[16..]);
            }
            (b"string", [text]) => self.ordered.write(text.bytes()),
            (b"set", _) => {
                for (index, member) in page.iter().enumerate() {
                    let expire_at = field_expiry.get(index).copied().unwrap_or(-1);
                    if expire_at == -1 || expire_at >= horizon_ms {
                        add(hash((member.bytes(), expire_at)));
                    }
                }
            }
            (b"hash", _) => {
                for (index, [field, value]) in page.as_chunks().0.iter().enumerate() {
                    let expire_at = field_expiry.get(index).copied().unwrap_or(-1);
                    if expire_at == -1 || expire_at >= horizon_ms {
                        add(hash((field.bytes(), value.bytes(), expire_at)));
                    }
                }
            }
            // Hash the parsed score, because servers differ in how they print floats. Adding zero turns -0 into 0.
            (b"zset", _) => {
                for [member, score] in page.as_chunks().0.iter() {
                    add(hash((member.bytes(), parse(score).map(|score: f64| (score + 0.0).to_bits()))))
                }
            }
            (b"ReJSON-RL", [text]) if let Some(document) = parse::<serde_json::Value>(text) => add(hash(document)),
            _ => {
                for element in page {
                    self.add_element(element);
                }
            }
        }
    }

    fn add_element(&mut self, element: &Frame) {
        (element.bytes(), element.elements().len()).hash(&mut self.ordered);
        for element in element.elements().iter() {
            self.add_element(element);
        }
    }

    async fn add_groups(&mut self, database: &mut Database<'_>, key: &[u8]) -> Result<()> {
        stream::field(&database.call("XINFO STREAM", key, &[]).await?, "last-generated-id").hash(&mut self.ordered);
        for mut group in stream::groups(database, key).await? {
            (&group.name, &group.last_id, &group.consumers).hash(&mut self.ordered);
            while let Some(entries) = group.pending(database, key).await? {
                for [id, consumer, _, count] in &entries {
                    (id, consumer, count).hash(&mut self.ordered);
                }
            }
        }
        Ok(())
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn parse<T: std::str::FromStr>(text: &Frame) -> Option<T> {
    str::from_utf8(text.bytes()).ok()?.parse().ok()
}
