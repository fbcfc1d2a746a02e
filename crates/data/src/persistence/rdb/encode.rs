//! Encodes values as RDB bytes, using the oldest RDB type that can represent each value.

use std::cell::RefCell;

use crate::base::{crc, lzf, number};
use crate::storage::listpack::backlen::{DISPUTED_BYTES_MIN, is_disputed};
use crate::storage::listpack::{self, Element};
use crate::storage::stream::{ConsumerGroup, Stream, StreamId};
use crate::storage::{
    Chunks, Encoding, EntryCopy, EntryRef, Fidelity, Item, LentString, ModuleValue, NodeRef, Object, Type, Value,
};
use crate::types::hash::{Field, HashRef, next_field_expiry};
use crate::types::set::SetRef;
use crate::types::zset::{Direction, ZsetRef};
use crate::types::{Member, array, is_table_template, stream, subkey};

use super::{code, element, module, version_of};

/// Strings shorter than this are not worth compressing.
const COMPRESS_MIN: usize = 21;

/// Whether long strings are compressed (rdbcompression).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Lzf,
    None,
}

/// The RDB dialect: which server's type codes are written where Redis and Valkey differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Redis's type codes. The oldest type that can represent the value is used.
    Redis,
    /// Valkey's type codes. The oldest type that can represent the value is used.
    Valkey,
    /// The types that Redis 7.0 reads. They cannot hold field expiries.
    Redis70,
}

/// The encoder's output. A large value is written in parts: `spill` is called between its elements.
pub trait Out {
    /// The output buffer.
    fn buffer(&mut self) -> &mut Vec<u8>;

    /// Flushes the buffer if it is large.
    fn spill(&mut self);

    /// Whether `spill` ever flushes. If not, writing a value in parts saves no memory.
    fn can_spill(&self) -> bool {
        true
    }

    /// Appends bytes of any length.
    #[inline]
    fn raw(&mut self, bytes: &[u8]) {
        self.buffer().extend_from_slice(bytes);
    }

    /// Appends a string in compressed form. Returns false, and appends nothing, if compression saves no space.
    fn compressed(&mut self, bytes: &[u8]) -> bool;

    /// Records that the caller has compressed this many bytes, since the output size does not reflect that work.
    fn count_compressed(&mut self, _bytes: usize) {}
}

/// Appends `bytes` as an LZF-compressed string. Returns false, and appends nothing, if compression saves no space.
pub(super) fn compress_to(out: &mut Vec<u8>, lzf: &mut lzf::Compressor, bytes: &[u8]) -> bool {
    let Some(packed) = lzf.compress(bytes, bytes.len() - 4) else { return false };
    out.push(0xc3);
    length(out, packed.len() as u64);
    length(out, bytes.len() as u64);
    out.extend_from_slice(packed);
    true
}

/// Like `compress_to`, without buffering the string. The compressed length must be written first, so the string is
/// compressed twice.
#[cold]
pub(super) fn compress_chunks(out: &mut impl Out, len: usize, chunks: Chunks<'_>) -> bool {
    let mut lzf = lzf::Compressor::default();
    let mut packed_len = 0;
    chunks(&mut |chunk| packed_len += lzf.compress_chunk(chunk).len());
    // Redis cannot decompress a string of 4 GiB or more.
    if packed_len + 4 > len || u32::try_from(len).is_err() {
        return false;
    }
    out.buffer().push(0xc3);
    length(out, packed_len as u64);
    length(out, len as u64);
    chunks(&mut |chunk| {
        out.buffer().extend_from_slice(lzf.compress_chunk(chunk));
        out.spill();
    });
    true
}

impl Out for Vec<u8> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self
    }

    fn spill(&mut self) {}

    fn can_spill(&self) -> bool {
        false
    }

    fn compressed(&mut self, bytes: &[u8]) -> bool {
        /// Up to this length, clearing the table of a new compressor takes a notable part of the time.
        const SHORT_MAX: usize = 4096;
        thread_local!(static COMPRESSOR: RefCell<lzf::Compressor> = RefCell::default());
        if bytes.len() <= SHORT_MAX {
            return COMPRESSOR.with_borrow_mut(|lzf| compress_to(self, lzf, bytes));
        }
        compress_to(self, &mut lzf::Compressor::default(), bytes)
    }
}

/// The payload of DUMP: the value with its type, version and checksum.
pub fn dump(entry: EntryRef<'_>) -> Vec<u8> {
    dump_as(entry, Form::Redis)
}

/// Like `dump`, in the most widely readable format that preserves the whole value.
pub fn dump_widely(entry: EntryRef<'_>) -> Vec<u8> {
    let has_extras = entry.value_type() == Type::Stream && stream::read(entry).is_some_and(stream::has_extras);
    dump_as(
        entry,
        match next_field_expiry(entry) {
            Some(_) if entry.value_type() == Type::Set => Form::Redis,
            Some(_) => Form::Valkey,
            None if has_extras => Form::Redis,
            None => Form::Redis70,
        },
    )
}

/// The payload with which RESTORE recreates a module value exactly, as a snapshot would.
pub(crate) fn dump_snapshot(type_: Type, value: &dyn ModuleValue) -> Vec<u8> {
    let mut out = vec![code::MODULE_2];
    module::write_snapshot(&mut out, type_, value.clone_shared(), Compression::Lzf, Fidelity::Exact);
    with_footer(out, version_of(code::MODULE_2))
}

/// The payload of DUMP in the types of Redis 7.0, which omit the expiry of fields.
pub fn dump_for_redis_7_0(entry: EntryRef<'_>) -> Vec<u8> {
    dump_as(entry, Form::Redis70)
}

pub(crate) fn dump_as(entry: EntryRef<'_>, form: Form) -> Vec<u8> {
    let kind = payload_kind_of(entry, form);
    let mut out = vec![kind];
    value(&mut out, entry, kind, Compression::Lzf);
    with_footer(out, version_of(kind))
}

pub(super) fn with_footer(mut out: Vec<u8>, version: u16) -> Vec<u8> {
    out.extend_from_slice(&version.to_le_bytes());
    let checksum = crc::crc64(0, &out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Like `kind_of`, for a DUMP payload. A payload has its own version, so a path hash always gets Valkey's type.
pub fn payload_kind_of(entry: EntryRef<'_>, form: Form) -> u8 {
    kind_of(entry, if entry.value_type() == Type::PathHash { Form::Valkey } else { form })
}

/// The type byte under which a value is written.
pub fn kind_of(entry: EntryRef<'_>, form: Form) -> u8 {
    match entry.value_type() {
        Type::String => code::STRING,
        Type::Stream if form == Form::Redis70 => code::STREAM_2,
        Type::Stream if form == Form::Redis && stream::read(entry).is_some_and(stream::has_extras) => code::STREAM_5,
        Type::Stream => code::STREAM_3,
        Type::Array => code::ARRAY,
        Type::Bitmap => code::BITMAP_ROARING,
        Type::PathHash if form == Form::Valkey => code::PATH_HASH,
        Type::PathHash => code::MODULE_2,
        Type::VectorSet
        | Type::Bloom
        | Type::Cuckoo
        | Type::CountMin
        | Type::TopK
        | Type::TDigest
        | Type::Json
        | Type::TimeSeries
        | Type::Suggestions => code::MODULE_2,
        Type::List => code::LIST_QUICKLIST_2,
        Type::Set => match entry.encoding() {
            Encoding::Intset => code::SET_INTSET,
            Encoding::Packed if form != Form::Redis70 && fits_listpack(entry) => code::SET_LISTPACK,
            _ if form == Form::Redis && next_field_expiry(entry).is_some() => code::SET_METADATA,
            _ => code::SET,
        },
        Type::Zset if !fits_listpack(entry) => code::ZSET_2,
        Type::Zset => code::ZSET_LISTPACK,
        Type::Hash => match next_field_expiry(entry).is_some() && form != Form::Redis70 {
            false if fits_listpack(entry) => code::HASH_LISTPACK,
            true if form == Form::Valkey => code::HASH_2,
            true if fits_listpack(entry) => code::HASH_LISTPACK_EX,
            false => code::HASH,
            true => code::HASH_METADATA,
        },
    }
}

/// Whether a hash, set or sorted set is small, and every server would read it as a listpack.
fn fits_listpack(entry: EntryRef<'_>) -> bool {
    if matches!(entry.encoding(), Encoding::Dict | Encoding::Tree) || is_table_template(entry) {
        return false;
    }
    if entry.encoding() != Encoding::Template
        && matches!(entry.value(), Value::Bytes(bytes) if bytes.len() < DISPUTED_BYTES_MIN)
    {
        return true;
    }
    !match entry.value_type() {
        Type::Hash => HashRef::of(entry)
            .is_some_and(|hash| hash.iter().any(|field| is_disputed(field.name) || is_disputed(field.value))),
        Type::Set => SetRef::of(entry).is_some_and(|set| set.iter().any(is_disputed)),
        _ => ZsetRef::of(entry).is_some_and(|zset| zset.iter().any(|(member, _)| is_disputed(member))),
    }
}

/// Whether some servers would misread this node of a list. Each of its elements is then written as a node.
fn is_disputed_node(listpack: &[u8]) -> bool {
    listpack.len() > DISPUTED_BYTES_MIN && listpack::iter(listpack).any(is_disputed)
}

/// Appends the body of a value. `kind` is the type byte that `kind_of` returned for it.
pub fn value(out: &mut impl Out, entry: EntryRef<'_>, kind: u8, compression: Compression) {
    let mut writer = Writer { out, compression };
    match entry.value_type() {
        Type::String => writer.string_value(entry),
        Type::Stream => writer.stream(entry, kind),
        Type::Array => writer.array(entry),
        Type::Bitmap if kind == code::STRING => module::write_bitmap_as_string(writer.out, entry, compression),
        Type::PathHash if kind == code::MODULE_2 => module::write(writer.out, entry, compression),
        Type::Bitmap | Type::PathHash => module::write_untagged(writer.out, entry, compression),
        Type::VectorSet
        | Type::Bloom
        | Type::Cuckoo
        | Type::CountMin
        | Type::TopK
        | Type::TDigest
        | Type::Json
        | Type::TimeSeries
        | Type::Suggestions => module::write(writer.out, entry, compression),
        Type::List => writer.list(entry),
        Type::Set => writer.set(entry, kind),
        Type::Zset => writer.zset(entry, kind),
        Type::Hash => writer.hash(entry, kind),
    }
}

/// Like `value`, but consumes the entry: a large value is freed incrementally as it is written, so that writes to the
/// original do not copy parts that are already saved.
pub(crate) fn value_of_copy(
    out: &mut impl Out,
    copy: &mut EntryCopy<'_>,
    kind: u8,
    compression: Compression,
    fidelity: Fidelity,
) {
    let entry = copy.entry();
    let type_ = entry.value_type();
    let soonest = next_field_expiry(entry).unwrap_or(0);
    if !matches!(entry.encoding(), Encoding::Dict | Encoding::Tree) && kind != code::MODULE_2 {
        return value(out, entry, kind, compression);
    }
    let mut writer = Writer { out, compression };
    match copy.take_object() {
        Some(Object::Dict(dict)) => {
            writer.elements_head(kind, soonest, dict.len());
            dict.consume(|field| match type_ {
                Type::Set => writer.member(field.into(), kind, soonest),
                _ => writer.field(Field::from(field), kind, soonest),
            });
        }
        Some(Object::Zset(zset)) => {
            writer.len(zset.len());
            zset.consume_backward(|score, member| writer.scored(Element::Str(member), score));
        }
        Some(Object::Module(value)) => module::write_snapshot(writer.out, type_, value, compression, fidelity),
        _ => writer.len(0),
    }
}

/// Appends a string in the RDB string encoding, as used for keys.
pub fn string(out: &mut impl Out, bytes: &[u8], compression: Compression) {
    Writer { out, compression }.string(bytes);
}

/// Appends a length.
pub fn length(out: &mut impl Out, len: u64) {
    Writer { out, compression: Compression::None }.len(len);
}

struct Writer<'o, O: Out> {
    out: &'o mut O,
    compression: Compression,
}

impl<O: Out> Writer<'_, O> {
    fn len(&mut self, len: u64) {
        match len {
            0..64 => self.out.buffer().push(len as u8),
            64..16_384 => self.out.buffer().extend_from_slice(&[0x40 | (len >> 8) as u8, len as u8]),
            16_384..=0xffff_ffff => {
                self.out.buffer().push(0x80);
                self.out.buffer().extend_from_slice(&(len as u32).to_be_bytes());
            }
            _ => {
                self.out.buffer().push(0x81);
                self.out.buffer().extend_from_slice(&len.to_be_bytes());
            }
        }
    }

    /// Writes an integer in binary form. False if it does not fit in 32 bits.
    fn int(&mut self, number: i64) -> bool {
        if let Ok(small) = i8::try_from(number) {
            self.out.buffer().extend_from_slice(&[0xc0, small as u8]);
        } else if let Ok(small) = i16::try_from(number) {
            self.out.buffer().push(0xc1);
            self.out.buffer().extend_from_slice(&small.to_le_bytes());
        } else if let Ok(small) = i32::try_from(number) {
            self.out.buffer().push(0xc2);
            self.out.buffer().extend_from_slice(&small.to_le_bytes());
        } else {
            return false;
        }
        true
    }

    fn string(&mut self, bytes: &[u8]) {
        if bytes.len() <= 11
            && let Some(number) = number::parse_i64(bytes)
            && self.int(number)
        {
            return;
        }
        self.blob(bytes);
    }

    /// Writes a string without trying the integer encoding.
    fn blob(&mut self, bytes: &[u8]) {
        let compress = self.compression == Compression::Lzf && bytes.len() >= COMPRESS_MIN;
        if compress && self.out.compressed(bytes) {
            return;
        }
        self.len(bytes.len() as u64);
        self.out.raw(bytes);
    }

    fn element(&mut self, element: Element<'_>) {
        match element {
            Element::Int(number) => {
                if !self.int(number) {
                    self.blob(itoa::Buffer::new().format(number).as_bytes());
                }
            }
            Element::Str(bytes) => self.string(bytes),
        }
    }

    fn string_value(&mut self, entry: EntryRef<'_>) {
        match entry.value() {
            Value::Int(number) => self.element(Element::Int(number)),
            Value::Bytes(bytes) => self.string(bytes),
            Value::Compressed(value) => self.string(&value.decompress()),
            Value::Object(Object::Blob(blob)) => self.string(blob),
            value @ Value::Object(_) => match LentString::of(value) {
                Some(string) => self.lent_string(string),
                None => self.string(b""),
            },
        }
    }

    fn lent_string(&mut self, string: &LentString) {
        if self.compression == Compression::Lzf
            && compress_chunks(self.out, string.bytes(), &|visit| string.chunks(visit))
        {
            return;
        }
        self.len(string.bytes() as u64);
        string.chunks(&mut |chunk| {
            self.out.raw(chunk);
            self.out.spill();
        });
    }

    fn list(&mut self, entry: EntryRef<'_>) {
        let added = |node: &[u8]| if is_disputed_node(node) { listpack::count(node) - 1 } else { 0 };
        match entry.value() {
            Value::Object(Object::List(list)) => {
                let mut count = list.node_count();
                list.for_each_long_listpack(DISPUTED_BYTES_MIN, |node| count += added(node));
                self.len(count as u64);
                list.for_each_node(|node| self.list_node(node));
            }
            Value::Bytes(bytes) => {
                self.len(1 + added(bytes) as u64);
                self.list_node(NodeRef::Listpack(bytes));
            }
            _ => self.len(0),
        }
    }

    fn list_node(&mut self, node: NodeRef<'_>) {
        const PLAIN: u64 = 1;
        const PACKED: u64 = 2;
        match node {
            NodeRef::Plain(bytes) => {
                self.len(PLAIN);
                self.string(bytes);
            }
            NodeRef::Listpack(bytes) if is_disputed_node(bytes) => {
                for element in listpack::iter(bytes) {
                    if is_disputed(element) {
                        self.len(PLAIN);
                        self.element(element);
                    } else {
                        self.list_node(NodeRef::Listpack(&listpack::from_elements([element].into_iter())));
                    }
                }
            }
            NodeRef::Listpack(bytes) => {
                self.len(PACKED);
                self.blob(bytes);
            }
        }
        self.out.spill();
    }

    fn set(&mut self, entry: EntryRef<'_>, kind: u8) {
        match SetRef::of(entry) {
            Some(SetRef::Intset(bytes)) => self.blob(bytes),
            Some(SetRef::Packed(bytes)) if kind == code::SET_LISTPACK => self.blob(&listpack::from_packed(bytes)),
            Some(set) => {
                let soonest = next_field_expiry(entry).unwrap_or(0);
                self.elements_head(kind, soonest, set.len());
                for member in subkey::members(entry) {
                    self.member(member, kind, soonest);
                }
            }
            None => self.len(0),
        }
    }

    fn zset(&mut self, entry: EntryRef<'_>, kind: u8) {
        let Some(zset) = ZsetRef::of(entry) else { return self.len(0) };
        if kind == code::ZSET_2 {
            self.len(zset.len() as u64);
            // Write in descending order, as Redis does, so that a reader always inserts at the head of its list.
            for (member, score) in zset.range(0..zset.len(), Direction::Backward) {
                self.scored(member, score);
            }
            return;
        }
        let pairs: Vec<_> = zset.iter().map(|(member, score)| (member, number::format_f64(score))).collect();
        self.blob(&listpack::from_elements(
            pairs.iter().flat_map(|(member, score)| [*member, Element::from_text(score.as_bytes())]),
        ));
    }

    fn hash(&mut self, entry: EntryRef<'_>, kind: u8) {
        let Some(hash) = HashRef::of(entry) else { return self.len(0) };
        let soonest = next_field_expiry(entry).unwrap_or(0);
        match kind {
            code::HASH_LISTPACK => match (entry.encoding(), entry.value()) {
                (Encoding::Packed, Value::Bytes(bytes)) => self.blob(&listpack::from_packed(bytes)),
                _ => self.blob(&listpack::from_elements(hash.iter().flat_map(|field| [field.name, field.value]))),
            },
            code::HASH_LISTPACK_EX => {
                self.out.buffer().extend_from_slice(&soonest.to_le_bytes());
                let mut fields: Vec<_> = hash.iter().collect();
                // Order by expiry, earliest first. Fields without an expiry come last.
                fields.sort_by_key(|field| field.expire_at.unwrap_or(i64::MAX));
                let triples =
                    fields.iter().map(|field| [field.name, field.value, Element::Int(field.expire_at.unwrap_or(0))]);
                self.blob(&listpack::from_elements(triples.flatten()));
            }
            _ => {
                self.elements_head(kind, soonest, hash.len());
                for field in hash.iter() {
                    self.field(field, kind, soonest);
                }
            }
        }
    }

    /// Writes an array: the element count, the insert cursor, then each element with its index and kind.
    fn array(&mut self, entry: EntryRef<'_>) {
        let Some(array) = array::read(entry) else { return self.len(0) };
        self.len(array.count());
        self.len(u64::from(array.cursor.is_some()));
        if let Some(cursor) = array.cursor {
            self.len(cursor);
        }
        array.for_each(|index, item| {
            self.len(index);
            match item {
                Item::Int(number) => {
                    self.out.buffer().push(element::INT);
                    self.out.buffer().extend_from_slice(&number.to_le_bytes());
                }
                Item::Float(number) => {
                    self.out.buffer().push(element::FLOAT);
                    self.out.buffer().extend_from_slice(&number.to_le_bytes());
                }
                Item::Short(..) => {
                    let text = item.text();
                    self.out.buffer().extend_from_slice(&[element::SHORT, text.len() as u8]);
                    self.out.buffer().extend_from_slice(&text);
                }
                Item::Long(text) => {
                    self.out.buffer().push(element::LONG);
                    self.string(text);
                }
            }
            self.out.spill();
        });
    }

    /// Writes the header that precedes the fields or members of a hash table.
    fn elements_head(&mut self, kind: u8, soonest: i64, len: usize) {
        if matches!(kind, code::HASH_METADATA | code::SET_METADATA) {
            self.out.buffer().extend_from_slice(&soonest.to_le_bytes());
        }
        self.len(len as u64);
    }

    /// Writes an expiry as its distance from the earliest one, plus one, because zero means no expiry.
    fn relative_expiry(&mut self, expire_at: Option<i64>, soonest: i64) {
        self.len(expire_at.map_or(0, |at| (at - soonest).max(0) as u64 + 1));
    }

    fn member(&mut self, member: Member<'_>, kind: u8, soonest: i64) {
        if kind == code::SET_METADATA {
            self.relative_expiry(member.expire_at, soonest);
        }
        self.element(member.name);
        self.out.spill();
    }

    fn scored(&mut self, member: Element<'_>, score: f64) {
        self.element(member);
        self.out.buffer().extend_from_slice(&score.to_le_bytes());
        self.out.spill();
    }

    fn field(&mut self, field: Field<'_>, kind: u8, soonest: i64) {
        if kind == code::HASH_METADATA {
            self.relative_expiry(field.expire_at, soonest);
        }
        self.element(field.name);
        self.element(field.value);
        if kind == code::HASH_2 {
            self.out.buffer().extend_from_slice(&field.expire_at.unwrap_or(-1).to_le_bytes());
        }
        self.out.spill();
    }
}

impl<O: Out> Writer<'_, O> {
    fn stream(&mut self, entry: EntryRef<'_>, kind: u8) {
        let Some(stream) = stream::read(entry) else { return self.len(0) };
        self.len(stream.node_count() as u64);
        for (id, node) in stream.nodes() {
            self.blob(&id.to_bytes());
            self.blob(node.listpack());
            self.out.spill();
        }
        self.len(stream.len());
        self.stream_id(stream.last_id);
        self.stream_id(stream.first_id().unwrap_or(StreamId::MIN));
        self.stream_id(stream.max_deleted_id);
        self.len(stream.entries_added);
        self.len(stream.group_count() as u64);
        for (name, group) in stream.groups() {
            self.string(name.bytes());
            self.stream_id(group.last_id);
            self.len(group.entries_read.unwrap_or(u64::MAX));
            self.len(group.pending().len() as u64);
            for (id, pending) in group.pending().iter() {
                self.out.buffer().extend_from_slice(&id.to_bytes());
                self.out.buffer().extend_from_slice(&pending.delivered_at().to_le_bytes());
                self.len(pending.deliveries);
                self.out.spill();
            }
            self.consumers(group, kind);
        }
        if kind == code::STREAM_5 {
            self.additions(stream);
        }
    }

    fn stream_id(&mut self, id: StreamId) {
        self.len(id.ms);
        self.len(id.seq);
    }

    fn ids(&mut self, ids: impl ExactSizeIterator<Item = StreamId>) {
        self.len(ids.len() as u64);
        for id in ids {
            self.out.buffer().extend_from_slice(&id.to_bytes());
            self.out.spill();
        }
    }

    /// Writes the consumers of a group. In formats without unowned pending entries, a consumer with an empty name owns
    /// those entries.
    fn consumers(&mut self, group: &ConsumerGroup, kind: u8) {
        let mut given_back: Vec<StreamId> = group.given_back().collect();
        let is_known = kind == code::STREAM_5;
        let nobodys = if is_known { &[][..] } else { &given_back[..] };
        let adds_nobody = !nobodys.is_empty() && group.consumer(b"").is_none();
        self.len((group.consumer_count() + usize::from(adds_nobody)) as u64);
        if adds_nobody {
            self.consumer_head(b"", 0, Some(0), kind);
            let mut ids = nobodys.to_vec();
            ids.sort_unstable();
            self.ids(ids.into_iter());
        }
        for (name, consumer) in group.consumers() {
            self.consumer_head(name.bytes(), consumer.seen_time, consumer.active_time, kind);
            let mut ids: Vec<StreamId> = consumer.pending().iter().map(|(id, ())| *id).collect();
            if name.bytes().is_empty() {
                ids.extend_from_slice(nobodys);
                ids.sort_unstable();
            }
            self.ids(ids.into_iter());
        }
        if is_known {
            self.ids(given_back.drain(..));
        }
    }

    fn consumer_head(&mut self, name: &[u8], seen: i64, active: Option<i64>, kind: u8) {
        self.string(name);
        self.out.buffer().extend_from_slice(&seen.to_le_bytes());
        if kind != code::STREAM_2 {
            self.out.buffer().extend_from_slice(&active.unwrap_or(-1).to_le_bytes());
        }
    }

    /// Writes a stream's idempotency settings and records.
    fn additions(&mut self, stream: &Stream) {
        self.len(u64::from(stream.idmp_duration));
        self.len(u64::from(stream.idmp_maxsize));
        let additions = stream.additions.as_deref();
        self.len(additions.map_or(0, |additions| additions.producers(0).count()) as u64);
        for (producer, remembered) in additions.iter().flat_map(|additions| additions.producers(0)) {
            self.string(producer.bytes());
            self.len(remembered.clone().count() as u64);
            for (id, entry) in remembered {
                self.string(id.bytes());
                self.stream_id(entry);
                self.out.spill();
            }
        }
        self.len(additions.map_or(0, |additions| additions.added));
        self.len(additions.map_or(0, |additions| additions.duplicates));
    }
}
