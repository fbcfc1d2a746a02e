//! DEBUG DIGEST: a SHA-1 of the dataset that is independent of encodings and of the order within unordered collections.
//! Russet and Redis compute the same digest for the same data.

use sha1::{Digest as _, Sha1};

use crate::storage::packed::{self, Item};
use crate::storage::stream::StreamId;
use crate::storage::{EntryRef, Object, Type, Value, listpack};

use super::hash::HashRef;
use super::{array, module, stream, string, subkey};

/// A 20-byte SHA-1 accumulator into which parts of the dataset are mixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest([u8; 20]);

impl Digest {
    /// Adds a part whose order does not matter.
    pub(crate) fn add(&mut self, part: &[u8]) {
        let hash = Sha1::digest(part);
        for (byte, other) in self.0.iter_mut().zip(hash) {
            *byte ^= other;
        }
    }

    /// Adds a part whose order matters.
    pub fn chain(&mut self, part: &[u8]) {
        self.add(part);
        let hash = Sha1::digest(self.0);
        self.0.copy_from_slice(&hash);
    }

    /// Adds another digest, as a part whose order does not matter.
    pub fn merge(&mut self, other: Digest) {
        self.add(&other.0);
    }

    /// Forty hexadecimal digits.
    pub fn hex(&self) -> String {
        hex::encode(self.0)
    }
}

/// Mixes an entry's type, its value, and whether it has an expiry into `digest`.
pub fn mix_value(digest: &mut Digest, entry: EntryRef<'_>) {
    digest.chain(&type_number(entry.value_type()).to_be_bytes());
    match entry.value_type() {
        Type::String => digest.chain(&string::bytes(entry)),
        Type::List => mix_list(digest, entry),
        Type::Set => mix_set(digest, entry),
        Type::Hash => mix_hash(digest, entry),
        Type::Zset => mix_zset(digest, entry),
        Type::Stream => mix_stream(digest, entry),
        Type::Array => mix_array(digest, entry),
        Type::Bitmap => mix_bitmap(digest, entry),
        Type::VectorSet
        | Type::Bloom
        | Type::Cuckoo
        | Type::CountMin
        | Type::TopK
        | Type::TDigest
        | Type::Json
        | Type::TimeSeries
        | Type::Suggestions
        | Type::PathHash => mix_module(digest, entry),
    }
    if entry.expire_at().is_some() {
        digest.add(b"!!expire!!");
    }
}

fn mix_list(digest: &mut Digest, entry: EntryRef<'_>) {
    let mut digits = itoa::Buffer::new();
    match entry.value() {
        Value::Bytes(bytes) => {
            for element in listpack::iter(bytes) {
                digest.chain(element.as_bytes(&mut digits));
            }
        }
        Value::Object(Object::List(list)) => {
            list.for_range(0, list.len(), |element| digest.chain(element.as_bytes(&mut digits)))
        }
        _ => {}
    }
}

fn mix_set(digest: &mut Digest, entry: EntryRef<'_>) {
    let mut digits = itoa::Buffer::new();
    for member in subkey::members(entry) {
        let name = member.name.as_bytes(&mut digits);
        match member.expire_at {
            None => digest.add(name),
            Some(_) => {
                let mut expiring = Digest::default();
                expiring.chain(name);
                expiring.add(b"!!sexpire!!");
                digest.merge(expiring);
            }
        }
    }
}

fn mix_hash(digest: &mut Digest, entry: EntryRef<'_>) {
    let mut digits = itoa::Buffer::new();
    let mut mix = |name: &[u8], value: &[u8], expires: bool| {
        let mut field = Digest::default();
        field.chain(name);
        field.chain(value);
        if expires {
            field.add(b"!!hexpire!!");
        }
        digest.merge(field);
    };
    for field in HashRef::of(entry).into_iter().flat_map(HashRef::iter) {
        let name = field.name.as_bytes(&mut digits).to_vec();
        mix(&name, field.value.as_bytes(&mut digits), field.expire_at.is_some());
    }
}

fn mix_zset(digest: &mut Digest, entry: EntryRef<'_>) {
    let mut digits = itoa::Buffer::new();
    let mut mix = |member: &[u8], score: f64| {
        let mut both = Digest::default();
        both.chain(member);
        both.chain(crate::base::number::format_shortest(score).as_bytes());
        digest.merge(both);
    };
    match entry.value() {
        Value::Bytes(bytes) => {
            let mut items = packed::iter(bytes);
            while let (Some(member), Some(score)) = (items.next(), items.next()) {
                mix(text(member, &mut digits), score.as_f64().unwrap_or(0.0));
            }
        }
        Value::Object(Object::Zset(zset)) => {
            for (score, member) in zset.tree().iter() {
                mix(member, score);
            }
        }
        _ => {}
    }
}

fn mix_stream(digest: &mut Digest, entry: EntryRef<'_>) {
    let Some(stream) = stream::read(entry) else { return };
    let mut digits = itoa::Buffer::new();
    for entry in stream.range(StreamId::MIN, StreamId::MAX) {
        digest.chain(format!("{}.{}", entry.id.ms, entry.id.seq).as_bytes());
        for (name, value) in entry.fields() {
            digest.chain(name.as_bytes(&mut digits));
            digest.chain(value.as_bytes(&mut digits));
        }
    }
}

/// Mixes an array into a digest. As in Redis, each missing element is mixed in individually, but only up to a limit;
/// beyond it, a gap is mixed in as its length.
fn mix_array(digest: &mut Digest, entry: EntryRef<'_>) {
    const MISSING_MAX: u64 = 1_000_000;
    let Some(array) = array::read(entry) else { return };
    let mut left = MISSING_MAX;
    array::for_each_with_gaps(array, |gap, item| {
        if gap <= left {
            for _ in 0..gap {
                digest.chain(b"(null)");
            }
            left -= gap;
        } else {
            digest.chain(format!("{gap} missing").as_bytes());
        }
        digest.chain(&item.text());
    });
}

/// The number of a type in the server that introduced it.
fn type_number(value_type: Type) -> u32 {
    match value_type {
        Type::PathHash => 7,
        Type::Bitmap => 8,
        other => other as u32,
    }
}

/// Mixes in one hash of all parts of a bitmap, in their order.
fn mix_bitmap(digest: &mut Digest, entry: EntryRef<'_>) {
    let Some(bitmap) = module::value(entry) else { return };
    let mut hasher = Sha1::new();
    bitmap.digest(&mut |parts| {
        for part in parts {
            hasher.update(part);
        }
    });
    digest.chain(&hasher.finalize());
}

fn mix_module(digest: &mut Digest, entry: EntryRef<'_>) {
    let Some(value) = module::value(entry) else { return };
    value.digest(&mut |parts| {
        let mut element = Digest::default();
        for part in parts {
            element.chain(part);
        }
        digest.merge(element);
    });
}

fn text<'a>(item: Item<'a>, digits: &'a mut itoa::Buffer) -> &'a [u8] {
    item.element().map_or(&[], |element| element.as_bytes(digits))
}
