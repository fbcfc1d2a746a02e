//! Measures values, and reads them in pages that are bounded by bytes. On a full Redis, a large reply evicts keys.

use bytes::Bytes;

use super::capacity::PAGE_BYTES_MIN;
use super::facts::version;
use super::keys::{Database, shared};
use super::stream;
use crate::admin::{Fields, Frame, FrameExt, Result, size_class};

/// Limits how far a page exceeds its byte budget when large elements follow small ones.
const PAGE_ELEMENTS_MAX: u64 = 256;
/// The number of set bits in a page of a bitmap.
const PAGE_OFFSETS: u64 = 1024;
/// The protocol's overhead for an element.
const FRAMING_BYTES: u64 = 16;
/// The element size that is assumed if the server forbids MEMORY USAGE.
const ELEMENT_BYTES: u64 = 4096;

/// A key as it was when it was measured.
pub(super) struct Value {
    pub(super) key: Bytes,
    /// The type name, as TYPE reports it.
    pub(super) kind: Bytes,
    /// The length of a string in bytes, the number of set bits of a bitmap, or that of elements of a collection.
    pub(super) length: u64,
    /// The estimated size of a reply that holds the whole value.
    pub(super) bytes: u64,
    /// The result of MEMORY USAGE, if it was needed and permitted.
    usage: u64,
}

/// A cursor in a value. If the value changes meanwhile, the pages are inconsistent but finite.
pub(super) struct Pages<'a> {
    value: &'a Value,
    page_bytes: u64,
    /// The number of elements that have been read. The next field is the number at which reading stops.
    offset: u64,
    end: u64,
    count: u64,
    cursor: Bytes,
    pub(super) is_done: bool,
}

pub(super) async fn measure(database: &mut Database<'_>, keys: &[Bytes]) -> Result<Vec<Value>> {
    let string = |key: &Bytes| Value { key: key.clone(), kind: "string".into(), length: 0, bytes: 0, usage: 0 };
    let mut values: Vec<Value> = keys.iter().map(string).collect();
    // STRLEN alone measures a string. It is tried only if strings are expected, because for other types it counts as an
    // error in the server's statistics.
    if database.expects_strings {
        for (value, length) in values.iter_mut().zip(database.each("STRLEN", keys).await?) {
            value.length = length.count();
            value.bytes = length.count();
        }
    }
    let mut rest: Vec<&mut Value> = values.iter_mut().filter(|value| value.length == 0).collect();
    for value in &rest {
        database.push("TYPE", &value.key, &[]);
    }
    for (value, kind) in rest.iter_mut().zip(database.run().await?) {
        value.kind = shared(&kind);
    }
    rest.retain(|value| value.kind != "none");
    for value in &rest {
        database.push(length_command(&value.kind), &value.key, &[]);
    }
    for (value, length) in rest.iter_mut().zip(database.run().await?) {
        value.length = length.count();
        value.bytes = length.count();
    }
    rest.retain(|value| value.kind != "string");
    for value in &rest {
        database.push("MEMORY USAGE", &value.key, &[b"SAMPLES", b"10000"]);
    }
    for (value, memory) in rest.iter_mut().zip(database.run_tolerating(&["ERR", "NOPERM"]).await?) {
        let per_element = if matches!(memory, Frame::Error(_)) { ELEMENT_BYTES } else { FRAMING_BYTES };
        let elements = match &value.kind[..] {
            b"bitmap" => value.length.min(PAGE_OFFSETS),
            kind if value.has_pages() || kind == b"pathhash" => value.length,
            _ => 1,
        };
        value.usage = memory.count();
        value.bytes = memory.count().saturating_add(elements.saturating_mul(per_element));
    }
    database.expects_strings = rest.is_empty();
    Ok(values)
}

/// Splits values into batches that fit into a page. A value larger than a page is alone in its batch.
pub(super) fn batches(values: &[Value], page_bytes: u64) -> impl Iterator<Item = &[Value]> {
    let mut rest = values;
    std::iter::from_fn(move || {
        let mut total = 0u64;
        let fitting = rest.iter().take_while(|value| {
            total = total.saturating_add(value.bytes).saturating_add(value.key.len() as u64 + FRAMING_BYTES);
            total <= page_bytes
        });
        rest.split_off(..fitting.count().max(1))
    })
}

/// Whether the server reports absolute expiry times. Before Redis 7.0, they must be computed from the TTL and the
/// clock.
pub(super) fn has_exact_expiry(database: &Database<'_>) -> bool {
    database.nodes.iter().all(|node| version(node) >= (7, 0))
}

/// Runs the queued commands, and returns their replies and each key's expiry time as PEXPIRETIME reports it.
pub(super) async fn run_with_expiry(database: &mut Database<'_>, values: &[Value]) -> Result<(Vec<Frame>, Vec<i64>)> {
    let is_exact = has_exact_expiry(database);
    for Value { key, .. } in values {
        database.push(if is_exact { "PEXPIRETIME" } else { "PTTL" }, key, &[]);
        if !is_exact {
            database.push_to(database.owner(key), &[b"TIME"], &[]);
        }
    }
    let mut replies = database.run().await?;
    let width = if is_exact { 1 } else { 2 };
    let times = replies.split_off(replies.len() - width * values.len());
    let times = times.chunks(width).map(|replies| match replies {
        [Frame::Integer(ttl @ 0..), time] => ttl.saturating_add(unix_ms(time)),
        _ => expiry(&replies[0]),
    });
    Ok((replies, times.collect()))
}

/// The expiry time that is reported for a missing key or field. A key or field without a TTL is reported as -1.
pub(super) const MISSING: i64 = -2;

fn expiry(reply: &Frame) -> i64 {
    if let Frame::Integer(time) = reply { *time } else { MISSING }
}

/// Converts the reply of TIME to Unix milliseconds.
pub(super) fn unix_ms(time: &Frame) -> i64 {
    let part = |index| time.elements().get(index).and_then(|part: &Frame| part.text().parse().ok()).unwrap_or(0i64);
    part(0).saturating_mul(1000).saturating_add(part(1) / 1000)
}

/// Does the server have expiring set members and blessed keys?
pub(super) fn is_redis_8_12(database: &Database<'_>) -> bool {
    database.nodes.iter().any(|node| node.product().0 != "Valkey" && version(node) >= (8, 12))
}

/// For each page, the expiry times of its hash fields or set members. A page's list is empty if the value has another
/// type, or the server has no such expiry times.
pub(super) async fn field_expiry(database: &mut Database<'_>, pages: &[(&Value, Vec<Frame>)]) -> Result<Vec<Vec<i64>>> {
    let is_supported = database.nodes.iter().any(|node| match node.product() {
        ("Valkey", version) => !version.starts_with(['7', '8']),
        _ => version(node) >= (7, 4),
    });
    let has_members = is_redis_8_12(database);
    let has_fields = |(value, page): &(&Value, Vec<Frame>)| {
        (is_supported && value.kind == "hash" || has_members && value.kind == "set") && !page.is_empty()
    };
    for (value, page) in pages.iter().filter(|page| has_fields(page)) {
        let (command, keyword, step) =
            if value.kind == "set" { ("SPEXPIRETIME", "MEMBERS", 1) } else { ("HPEXPIRETIME", "FIELDS", 2) };
        let count = (page.len() / step).to_string();
        let words =
            [keyword.as_bytes(), count.as_bytes()].into_iter().chain(page.iter().step_by(step).map(Frame::bytes));
        database.push(command, &value.key, &words.collect::<Vec<_>>());
    }
    let mut replies = database.run_tolerating(&["WRONGTYPE", "ERR unknown command"]).await?.into_iter();
    let replies = pages.iter().map(|page| has_fields(page).then(|| replies.next()).flatten().unwrap_or(Frame::Null));
    Ok(replies.map(|reply| reply.elements().iter().map(expiry).collect()).collect())
}

/// Appends the fields of each path to the pages of path hashes, which then have the paths followed by their fields.
pub(super) async fn add_path_fields(database: &mut Database<'_>, pages: &mut [(&Value, Vec<Frame>)]) -> Result<()> {
    let mut pages: Vec<_> =
        pages.iter_mut().filter(|(value, page)| value.kind == "pathhash" && !page.is_empty()).collect();
    if pages.is_empty() {
        return Ok(());
    }
    for (value, paths) in &pages {
        for path in paths {
            database.push("PHGETALL", &value.key, &[path.bytes()]);
        }
    }
    let mut replies = database.run().await?.into_iter();
    for (_, page) in &mut pages {
        page.extend(replies.by_ref().take(page.len()));
    }
    Ok(())
}

impl Value {
    /// The memory that the key takes on `target`, rather overestimated.
    pub(super) fn memory(&self, target: &Database<'_>) -> u64 {
        self.memory_on(&target.node_of(&self.key).info)
    }

    fn memory_on(&self, target: &Fields) -> u64 {
        /// A key's header, and its share of the key table and of the expiry index.
        const HEADER_BYTES: u64 = 16;
        const INDEX_BYTES: u64 = 24;
        /// The header of a string that is not stored together with its key, because it is long or written in pieces.
        const BUFFER_HEADER_BYTES: u64 = 80;
        if self.usage > 0 {
            return self.usage.saturating_add(INDEX_BYTES);
        }
        let allocation = |bytes: u64| size_class(bytes, target);
        let key = self.key.len() as u64 + HEADER_BYTES;
        let length = self.length.min(u64::MAX / 8);
        let separate = allocation(key + HEADER_BYTES) + allocation(length);
        let is_separate = length > PAGE_BYTES_MIN.min(crate::types::string::INLINE_MAX as u64);
        let own = if is_separate { separate + BUFFER_HEADER_BYTES } else { separate.min(allocation(key + length)) };
        own + INDEX_BYTES
    }

    pub(super) fn has_pages(&self) -> bool {
        matches!(&self.kind[..], b"string" | b"list" | b"set" | b"zset" | b"hash" | b"stream")
    }
}

impl<'a> Pages<'a> {
    /// Reads the first `end` elements of an ordered value, and all elements of a set or a hash.
    pub(super) fn new(value: &'a Value, page_bytes: u64, end: u64) -> Pages<'a> {
        let count = match &value.kind[..] {
            b"bitmap" => PAGE_OFFSETS,
            kind if value.bytes <= page_bytes || kind == b"string" => page_bytes,
            _ => 1,
        };
        Pages { value, page_bytes, offset: 0, end, count, cursor: "0".into(), is_done: false }
    }

    pub(super) async fn next(&mut self, database: &mut Database<'_>) -> Result<Vec<Frame>> {
        self.request(database);
        Ok(self.handle_reply(database.run().await?.pop().unwrap_or(Frame::Null)))
    }

    /// Queues the command that reads the next page.
    pub(super) fn request(&mut self, database: &mut Database<'_>) {
        self.count = self.count.min(self.end.saturating_sub(self.offset)).max(1);
        let [first, last, count] = &mut [itoa::Buffer::new(); 3];
        let first = first.format(self.offset).as_bytes();
        let last = last.format(self.offset + self.count - 1).as_bytes();
        let key = &self.value.key;
        let count = count.format(self.count).as_bytes();
        match (&self.value.kind[..], self.value.bytes <= self.page_bytes) {
            (b"string", _) => database.push("GETRANGE", key, &[first, last]),
            (b"bitmap", _) => database.push("BITRANGEINTARRAY", key, &[&self.cursor, b"-1", b"BIT", b"LIMIT", count]),
            (b"pathhash", _) => database.push("PHPATHSCAN", key, &[&self.cursor, b"COUNT", count]),
            (b"list", _) => database.push("LRANGE", key, &[first, last]),
            (b"zset", _) => database.push("ZRANGE", key, &[first, last, b"WITHSCORES"]),
            (b"stream", _) => database.push("XRANGE", key, &[&self.cursor, b"+", b"COUNT", count]),
            (b"set", true) => database.push("SMEMBERS", key, &[]),
            (b"set", false) => database.push("SSCAN", key, &[&self.cursor, b"COUNT", count]),
            (b"hash", true) => database.push("HGETALL", key, &[]),
            (b"hash", false) => database.push("HSCAN", key, &[&self.cursor, b"COUNT", count]),
            _ => database.push("JSON.GET", key, &[]),
        }
    }

    /// Returns the page's elements. A part of a string is one element.
    pub(super) fn handle_reply(&mut self, reply: Frame) -> Vec<Frame> {
        let (value, mut page) = match reply {
            Frame::Array(elements) => (self.value, elements),
            Frame::BulkString(_) => (self.value, vec![reply]),
            _ => (self.value, Vec::new()),
        };
        if let [Frame::BulkString(cursor), Frame::Array(elements)] = &mut page[..] {
            self.cursor = cursor.clone();
            self.is_done = *cursor == "0";
            page = std::mem::take(elements);
        } else {
            self.offset += self.count;
            self.is_done = page.is_empty() || self.offset >= self.end;
        }
        if let Some([id, _]) = page.last().map(Frame::elements) {
            match stream::next_id(id) {
                Some(next) => self.cursor = next.into(),
                None => self.is_done = true,
            }
        }
        if let Some(Frame::Integer(last_offset)) = page.last() {
            self.cursor = last_offset.saturating_add(1).to_string().into();
        } else if !self.is_done && value.kind != "string" {
            let element_bytes = page.iter().map(size).fold(value.bytes / value.length.max(1), u64::max).max(1);
            self.count = (self.page_bytes / element_bytes).min(2 * self.count).min(PAGE_ELEMENTS_MAX);
        }
        page
    }
}

pub(super) fn size(reply: &Frame) -> u64 {
    FRAMING_BYTES + reply.bytes().len() as u64 + reply.elements().iter().map(size).sum::<u64>()
}

fn length_command(kind: &[u8]) -> &'static str {
    match kind {
        b"string" => "STRLEN",
        b"list" => "LLEN",
        b"set" => "SCARD",
        b"zset" => "ZCARD",
        b"hash" => "HLEN",
        b"stream" => "XLEN",
        b"array" => "ARCOUNT",
        b"bitmap" => "BITCOUNT",
        b"pathhash" => "PHPATHCOUNT",
        b"vectorset" => "VCARD",
        b"MBbloom--" => "BF.CARD",
        b"trietype0" => "FT.SUGLEN",
        _ => "EXISTS",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(names: &[&str]) -> Fields {
        Fields(names.iter().map(|name| (name.to_string(), "8".to_owned())).collect())
    }

    #[test]
    fn the_memory_of_a_key_follows_the_size_classes_of_its_target() {
        let russet = info(&["redis_version", "russet_version"]);
        let redis = info(&["redis_version"]);
        let string = Value { key: "key".into(), kind: "string".into(), length: 1030, bytes: 1030, usage: 0 };
        assert_eq!(string.memory_on(&russet), 1152 + 24);
        assert_eq!(string.memory_on(&redis), 1280 + 24);
        let hash = Value { kind: "hash".into(), usage: 9000, ..string };
        assert_eq!(hash.memory_on(&redis), 9000 + 24);
    }
}
