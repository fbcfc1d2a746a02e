//! Hashes values so that equal data have equal hashes on every server, however they are split into pages. DUMP depends on
//! the encoding, and DEBUG DIGEST is usually disabled.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;

use super::keys::Database;
use super::throttle::Throttle;
use super::value::{self, Pages, Value};
use super::{capacity, stream};
use crate::admin::{Frame, FrameExt, Result};

const SAMPLE_BYTES: u64 = 1 << 20;
const SAMPLE_ELEMENTS: u64 = 10_000;
/// A small bitmap can have billions of set bits.
const OFFSETS_MAX: u64 = 1 << 20;
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Depth {
    /// Only the beginning of a large value is hashed, which is short enough to read while writes are paused.
    Sample,
    /// The whole value is hashed, except for fields and members that expire before the Unix time `horizon_ms`.
    Full { horizon_ms: i64 },
    /// Like `Full`, but the expiry times of fields and members are summed instead of hashed, so that they may differ by a
    /// tolerance.
    Tolerant { horizon_ms: i64 },
}

pub(crate) struct Fingerprint {
    pub(crate) expire_at: i64,
    /// A hash of the value's type and length.
    shape: u64,
    /// A hash of the value's content. None if the content was not read.
    pub(super) content: Option<u64>,
    element_expiry: ExpirySum,
    /// Whether the value is a hash or a set whose elements all expire before the horizon.
    pub(crate) is_vanishing: bool,
}

/// The expiry times of the fields or members that have one. Empty unless the depth is `Tolerant`.
#[derive(Clone, Copy, Default)]
struct ExpirySum {
    count: u64,
    total_ms: i128,
}

#[derive(Default)]
struct Digest {
    element_expiry: ExpirySum,
    ordered: DefaultHasher,
    unordered: u64,
    has_pages: bool,
}

impl Fingerprint {
    pub(crate) fn matches(&self, other: &Fingerprint, tolerance_ms: u64) -> bool {
        self.shape == other.shape
            && self.expire_at.abs_diff(other.expire_at) <= tolerance_ms
            && self.element_expiry.total_ms.abs_diff(other.element_expiry.total_ms)
                <= u128::from(self.element_expiry.count) * u128::from(tolerance_ms)
            && self.content.zip(other.content).is_none_or(|(one, other)| one == other)
    }
}

pub(crate) async fn of(
    database: &mut Database<'_>,
    keys: &[Bytes],
    depth: Depth,
    throttle: &Throttle,
) -> Result<Vec<Fingerprint>> {
    let values = value::measure(database, keys).await?;
    let mut all = Vec::with_capacity(keys.len());
    for batch in value::batches(&values, database.page_bytes) {
        let is_large = matches!(batch, [value] if value.bytes > database.page_bytes);
        let _permit = if is_large { Some(throttle.admit_large_value().await) } else { None };
        let (digests, expiry) = hash_contents(database, batch, depth, throttle).await?;
        for ((value, digest), expire_at) in batch.iter().zip(digests).zip(expiry) {
            let content = digest.as_ref().map(Digest::finish);
            let element_expiry = digest.map(|digest| digest.element_expiry).unwrap_or_default();
            let may_shrink = value.kind == "hash" || value.kind == "set";
            let length = (depth == Depth::Sample || !may_shrink).then_some(value.length);
            let is_vanishing = may_shrink && content == Some(Digest::default().finish());
            all.push(Fingerprint {
                expire_at,
                shape: hash((&value.kind, length)),
                content,
                element_expiry,
                is_vanishing,
            });
        }
    }
    Ok(all)
}

/// Returns the digest of each value, and its expiry time.
async fn hash_contents(
    database: &mut Database<'_>,
    values: &[Value],
    depth: Depth,
    throttle: &Throttle,
) -> Result<(Vec<Option<Digest>>, Vec<i64>)> {
    let mut digests: Vec<Option<Digest>> = values.iter().map(|_| None).collect();
    let mut readers = Vec::new();
    for (value, digest) in values.iter().zip(&mut digests) {
        if let Some(end) = extent(database, value, depth) {
            readers.push((value, Pages::new(value, database.page_bytes, end), digest.insert(Digest::default())));
        }
    }
    // The expiry times are read with every page, which saves a round trip after the last one.
    let expiry = loop {
        for (_, pages, _) in &mut readers {
            pages.request(database);
        }
        let (replies, key_expiry) = value::run_with_expiry(database, values).await?;
        throttle.spend(replies.iter().map(value::size).sum()).await;
        let pages =
            readers.iter_mut().zip(replies).map(|((value, pages, _), reply)| (*value, pages.handle_reply(reply)));
        let mut pages: Vec<_> = pages.collect();
        value::add_path_fields(database, &mut pages).await?;
        let (field_expiry, horizon_ms) = match depth {
            Depth::Full { horizon_ms } | Depth::Tolerant { horizon_ms } => {
                (value::field_expiry(database, &pages).await?, horizon_ms)
            }
            Depth::Sample => (vec![Vec::new(); pages.len()], 0),
        };
        for (((value, _, digest), (_, page)), mut expiry) in readers.iter_mut().zip(pages).zip(field_expiry) {
            if matches!(depth, Depth::Tolerant { .. }) {
                digest.take_expiry(&mut expiry, horizon_ms);
            }
            digest.add_page(&value.kind, &page, &expiry, horizon_ms);
        }
        readers.retain(|(_, pages, _)| !pages.is_done);
        if readers.is_empty() {
            break key_expiry;
        }
    };
    if depth != Depth::Sample {
        let streams = values.iter().zip(&mut digests).filter(|(value, _)| value.kind == "stream");
        let (keys, digests): (Vec<Bytes>, Vec<_>) = streams.map(|(value, digest)| (value.key.clone(), digest)).unzip();
        for (digest, groups) in digests.into_iter().zip(hash_groups(database, &keys).await?) {
            groups.hash(&mut digest.get_or_insert_default().ordered);
        }
    }
    Ok((digests, expiry))
}

/// For each stream, a hash of its last ID and of its groups with their consumers and pending entries.
async fn hash_groups(database: &mut Database<'_>, keys: &[Bytes]) -> Result<Vec<u64>> {
    let replies = database.each("XINFO STREAM", keys).await?;
    let mut hashes: Vec<u64> = replies.iter().map(|reply| hash(stream::field(reply, "last-generated-id"))).collect();
    let mut unread = Vec::new();
    for (index, groups) in stream::groups(database, keys).await?.into_iter().enumerate() {
        for group in groups {
            hashes[index] = hashes[index].wrapping_add(hash((&group.name, &group.last_id, &group.consumers)));
            unread.push((index, group));
        }
    }
    while !unread.is_empty() {
        for batch in unread.chunks_mut(stream::groups_per_pipeline(database)) {
            for (_, group) in batch.iter() {
                group.request_pending(database);
            }
            for ((index, group), reply) in batch.iter_mut().zip(database.run().await?) {
                for [id, consumer, _, count] in group.handle_pending(&reply) {
                    hashes[*index] = hashes[*index].wrapping_add(hash((&group.name, id, consumer, count)));
                }
            }
        }
        unread.retain(|(_, group)| !group.is_done());
    }
    Ok(hashes)
}

/// The number of elements of `value` to read for its fingerprint, or of bytes for a string. None if the content is not
/// compared.
fn extent(database: &Database<'_>, value: &Value, depth: Depth) -> Option<u64> {
    match (&value.kind[..], depth) {
        (b"ReJSON-RL", _) => {
            let bytes_max = capacity::reply_bytes_max(&database.node_of(&value.key).info);
            (value.bytes <= bytes_max.min(DOCUMENT_BYTES_MAX)).then_some(1)
        }
        (b"bitmap", Depth::Sample) => Some(value.length.min(SAMPLE_ELEMENTS)),
        (b"bitmap", _) => (value.length <= OFFSETS_MAX).then_some(value.length),
        (b"pathhash", Depth::Sample) => (value.length <= SAMPLE_ELEMENTS).then_some(value.length),
        (b"pathhash", _) => Some(value.length),
        _ if !value.has_pages() => None,
        (_, Depth::Full { .. } | Depth::Tolerant { .. }) => Some(value.length),
        (b"string", _) => Some(value.length.min(SAMPLE_BYTES)),
        (b"set" | b"hash", _) => (value.length <= SAMPLE_ELEMENTS).then_some(value.length),
        _ => Some(value.length.min(SAMPLE_ELEMENTS)),
    }
}

impl Digest {
    fn finish(&self) -> u64 {
        self.ordered.finish() ^ self.unordered
    }

    /// Adds the times from the horizon on to the sum, and replaces them with one constant.
    fn take_expiry(&mut self, times: &mut [i64], horizon_ms: i64) {
        for time in times.iter_mut().filter(|time| **time >= horizon_ms) {
            self.element_expiry.count += 1;
            self.element_expiry.total_ms += i128::from(*time);
            *time = i64::MAX;
        }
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
            (b"bitmap", _) => {
                for offset in page {
                    self.ordered.write_u64(offset.count());
                }
            }
            (b"pathhash", _) => {
                let (paths, fields) = page.split_at(page.len() / 2);
                for (path, fields) in paths.iter().zip(fields) {
                    for [field, value] in fields.elements().as_chunks().0 {
                        add(hash((path.bytes(), field.bytes(), value.bytes())));
                    }
                }
            }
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
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn parse<T: std::str::FromStr>(text: &Frame) -> Option<T> {
    str::from_utf8(text.bytes()).ok()?.parse().ok()
}
