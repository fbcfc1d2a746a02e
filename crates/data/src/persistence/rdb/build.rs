//! Builds entries from decoded elements, on any thread, for RESTORE and loading. A small collection is built at once,
//! and a large one element by element.

use crate::base::{HashSeed, Texts};
use crate::config::Config;
use crate::storage::packed::{self, Item};
use crate::storage::stream::Stream;
use crate::storage::zset::{Change, ZsetBuilder};
use crate::storage::{
    Array, Dict, Encoding, FieldSettings, ModuleValue, NewValue, NodeLimits, Object, OwnedEntry, Quicklist, Shared,
    SliceLimits, Type, Value, listpack,
};
use crate::types::hash::{self, FieldTtl};
use crate::types::list::{self, End};
use crate::types::set::{self, SetLimits};
use crate::types::{
    Limits, TemplateRange, adopt_sticky_template, array, compress_list, entry_with_template, module, path_hash, stream,
    string, subkey, zset,
};

use super::reader::LONG_BYTES;

/// A set or hash is *huge* once it takes `1 / HUGE_DIVISOR` of the process's limit.
const HUGE_DIVISOR: usize = 16;
/// Its size is first checked at this number of elements, and then whenever it has grown by `1 / GROWTH_DIVISOR`.
const FIRST_CHECKED_COUNT: usize = 4096;
const GROWTH_DIVISOR: usize = 16;

/// The configured limits of the compact encodings.
#[derive(Clone, Copy, Debug)]
pub struct BuildLimits {
    list: NodeLimits,
    list_compress_depth: usize,
    load_templates: TemplateRange,
    /// Applies to loading too, so that hashes which writes had converted take no more memory afterwards.
    write_templates: TemplateRange,
    set: SetLimits,
    zset: Limits,
    hash: Limits,
    idmp: (u32, u32),
    array: (u32, SliceLimits),
    seed: HashSeed,
    /// The memory that the process may use. Zero if unknown.
    process_limit: usize,
    /// The maximum memory of the arrays of one filter or sketch, in bytes.
    pub paged_bytes_max: usize,
}

impl BuildLimits {
    /// A per-process secret for seeding hashes.
    pub fn salt(&self) -> u64 {
        self.seed.hash(b"salt")
    }

    /// The limits of this configuration. `seed` is that of the keyspace.
    pub fn new(config: &Config, seed: HashSeed) -> BuildLimits {
        let packed = Limits::new(config.set_max_listpack_entries, config.set_max_listpack_value);
        let intset = config.set_max_intset_entries.min(1 << 27) as usize;
        BuildLimits {
            list: NodeLimits::new(config.list_max_listpack_size),
            list_compress_depth: config.list_compress_depth as usize,
            load_templates: TemplateRange::for_loading(config),
            write_templates: TemplateRange::for_writes(config),
            set: SetLimits { intset, packed },
            zset: Limits::new(config.zset_max_listpack_entries, config.zset_max_listpack_value),
            hash: Limits::new(config.hash_max_listpack_entries, config.hash_max_listpack_value),
            idmp: (
                config.stream_idmp_duration.clamp(1, 86_400) as u32,
                config.stream_idmp_maxsize.clamp(1, 10_000) as u32,
            ),
            array: (array::slice_size(config), array::limits(config)),
            seed,
            process_limit: 0,
            paged_bytes_max: usize::MAX,
        }
    }

    /// Sets the process's memory limit. Zero means that it is unknown.
    pub fn with_process_limit(self, bytes: usize) -> BuildLimits {
        BuildLimits { process_limit: bytes, ..self }
    }

    /// The keyspace's hash seed.
    pub(super) fn seed(&self) -> HashSeed {
        self.seed
    }

    fn is_huge(&self, dict: &Dict) -> bool {
        self.process_limit > 0
            && dict.len() >= FIRST_CHECKED_COUNT
            && dict.memory_bytes() > self.process_limit / HUGE_DIVISOR
    }

    /// The number of indexes per array slice, and the thresholds between sparse and dense slices.
    pub(crate) fn array(&self) -> (u32, SliceLimits) {
        self.array
    }

    /// How the fields of a path hash are stored.
    pub(super) fn path_fields(&self) -> FieldSettings {
        path_hash::settings(self.hash, self.seed)
    }

    /// The default idempotency settings of streams: the duration in seconds, and the records per producer.
    pub(crate) fn idmp(&self) -> (u32, u32) {
        self.idmp
    }
}

/// An entry's key and metadata.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The key's expiry time.
    pub expire: Option<i64>,
    /// The key's LRU or LFU bits.
    pub lru: u32,
}

impl Head<'_> {
    fn entry(self, type_: Type, value: NewValue<'_>) -> OwnedEntry {
        OwnedEntry::new(self.key, value, type_, self.expire, self.lru)
    }
}

/// A duplicate element in a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Duplicate;

/// Builds the entry for a stream.
pub(crate) fn stream_entry(head: Head<'_>, stream: Stream) -> OwnedEntry {
    head.entry(Type::Stream, stream::new_value(stream))
}

/// Builds the entry for an array.
pub(crate) fn array_entry(head: Head<'_>, array: Array) -> OwnedEntry {
    head.entry(Type::Array, array::new_value(array))
}

/// Builds the entry for a value of a module type.
pub(super) fn module_entry(head: Head<'_>, type_: Type, value: Box<dyn ModuleValue>) -> OwnedEntry {
    head.entry(type_, module::new_value(value))
}

/// Builds the entry for a string.
pub(crate) fn string_entry(head: Head<'_>, bytes: &[u8]) -> OwnedEntry {
    head.entry(Type::String, string::new_value(bytes, None))
}

/// Builds the entry for a string, taking ownership of its bytes.
pub(crate) fn owned_string_entry(head: Head<'_>, mut bytes: Vec<u8>) -> OwnedEntry {
    if bytes.len() >= LONG_BYTES {
        bytes.shrink_to_fit();
    }
    if bytes.len() <= string::INLINE_MAX || bytes.capacity() > bytes.len() {
        return head.entry(Type::String, string::new_value(&bytes, None));
    }
    let shared = Shared::new(bytes);
    head.entry(Type::String, string::new_value(&shared, Some(shared.clone())))
}

/// A collection under construction.
pub struct Building<'l> {
    limits: &'l BuildLimits,
    entry: OwnedEntry,
    /// The members or fields that were added, and the number at which the collection's size is next checked.
    count: usize,
    checked_count: usize,
}

impl<'l> Building<'l> {
    /// Starts a collection of this type with about `count` elements. `first` is one of them, and helps to choose the
    /// encoding.
    pub fn new(limits: &'l BuildLimits, head: Head<'_>, type_: Type, count: usize, first: &[u8]) -> Building<'l> {
        let seed = limits.seed;
        let value = match type_ {
            Type::Set => set::new_value(first, count, limits.set, seed),
            Type::Zset => zset::new_value(count, limits.zset, seed),
            Type::Hash => hash::NEW,
            Type::List
            | Type::String
            | Type::Stream
            | Type::Array
            | Type::VectorSet
            | Type::Bloom
            | Type::Cuckoo
            | Type::CountMin
            | Type::TopK
            | Type::TDigest
            | Type::Json
            | Type::TimeSeries
            | Type::Suggestions
            | Type::Bitmap
            | Type::PathHash => list::EMPTY,
        };
        let mut entry = head.entry(type_, value);
        if type_ == Type::Hash {
            hash::reserve(&mut entry.edit(), count, limits.hash, seed);
        }
        Building { limits, entry, count: 0, checked_count: FIRST_CHECKED_COUNT }
    }

    /// Adds an element at the end of a list.
    pub fn push(&mut self, element: &[u8]) {
        let mut entry = self.entry.edit();
        list::reserve(&mut entry, element.len(), 1, self.limits.list);
        list::push(&mut entry, End::Back, element, self.limits.list);
        compress_list(&mut entry, self.limits.list_compress_depth, 1);
    }

    /// Like `push`, but takes the buffer of a long element instead of copying it.
    pub(super) fn push_buffer(&mut self, element: &mut Vec<u8>) {
        if element.len() < LONG_BYTES {
            return self.push(element);
        }
        let mut entry = self.entry.edit();
        list::reserve(&mut entry, element.len(), 1, self.limits.list);
        if let Some(Object::List(list)) = entry.object_mut() {
            element.shrink_to_fit();
            list.push_plain(Shared::new(std::mem::take(element)));
        }
        compress_list(&mut entry, self.limits.list_compress_depth, 1);
    }

    /// Appends the elements of a valid listpack to a list. The listpack becomes a node of its own if it is within the
    /// node limits.
    pub(crate) fn push_listpack(&mut self, bytes: &[u8]) {
        let whole = self.limits.list.allow(bytes.len(), listpack::count(bytes));
        let mut entry = self.entry.edit();
        if whole && let Some(Object::List(list)) = entry.object_mut() {
            list.push_listpack(bytes.to_vec());
            return compress_list(&mut entry, self.limits.list_compress_depth, 1);
        }
        let is_empty = matches!(entry.value(), Value::Bytes(held) if listpack::count(held) == 0);
        if whole && is_empty {
            entry.replace_value(Type::List, NewValue::Bytes(Encoding::Listpack, bytes));
            return;
        }
        if whole && let Value::Bytes(held) = entry.value() {
            let mut list = Quicklist::from_listpack(held.to_vec());
            list.push_listpack(bytes.to_vec());
            entry.replace_value(Type::List, NewValue::Object(Encoding::Quicklist, Box::new(Object::List(list))));
            return;
        }
        for element in listpack::iter(bytes) {
            match element {
                listpack::Element::Int(number) => self.push(itoa::Buffer::new().format(number).as_bytes()),
                listpack::Element::Str(bytes) => self.push(bytes),
            }
        }
    }

    /// Adds a member to a set.
    ///
    /// # Errors
    /// If the member is a duplicate.
    pub(crate) fn member(&mut self, member: &[u8]) -> Result<(), Duplicate> {
        let is_new = set::add(&mut self.entry.edit(), member, self.limits.set, self.limits.seed);
        self.count_element();
        if is_new { Ok(()) } else { Err(Duplicate) }
    }

    /// Like `member`, with an expiry.
    pub(super) fn expiring_member(&mut self, member: &[u8], expire: Option<i64>) -> Result<(), Duplicate> {
        self.member(member)?;
        if expire.is_some() {
            subkey::set_expiry(&mut self.entry.edit(), member, expire, self.limits.set, self.limits.seed);
        }
        Ok(())
    }

    /// Adds a member to a sorted set.
    ///
    /// # Errors
    /// If the member is a duplicate.
    pub(crate) fn scored(&mut self, member: &[u8], score: f64) -> Result<(), Duplicate> {
        let change = zset::insert(&mut self.entry.edit(), member, score, self.limits.zset, self.limits.seed);
        if matches!(change, Change::Added) { Ok(()) } else { Err(Duplicate) }
    }

    /// Adds a field to a hash.
    ///
    /// # Errors
    /// If the field is a duplicate.
    pub(crate) fn field(&mut self, name: &[u8], value: &[u8], expire: Option<i64>) -> Result<(), Duplicate> {
        let ttl = expire.map_or(FieldTtl::Clear, FieldTtl::At);
        let is_new = hash::set(&mut self.entry.edit(), name, value, ttl, self.limits.hash, self.limits.seed);
        self.count_element();
        if is_new { Ok(()) } else { Err(Duplicate) }
    }

    #[inline]
    fn count_element(&mut self) {
        self.count += 1;
        if self.count == self.checked_count {
            self.checked_count += self.count / GROWTH_DIVISOR;
            self.defragment_if_huge();
        }
    }

    /// The segments of a growing set or hash change their size classes together, which leaves gaps of up to 40 %. No
    /// pass of the keyspace reaches the collection before it is complete.
    #[cold]
    fn defragment_if_huge(&mut self) {
        if let Some(Object::Dict(dict)) = self.entry.edit().object_mut()
            && self.limits.is_huge(dict)
        {
            dict.defragment();
        }
    }

    /// Completes the collection and returns its entry.
    pub fn finish(mut self) -> OwnedEntry {
        adopt_sticky_template(&mut self.entry.edit(), self.limits.seed);
        for templates in [self.limits.load_templates, self.limits.write_templates] {
            templates.convert(&mut self.entry.edit(), self.limits.seed);
        }
        // Free the spare capacity. Its amount depends on the hash seed, so a full cache could otherwise need more
        // memory after a restart than before. In a huge collection that amount averages out, and copying every segment
        // could exceed the process's limit.
        if let Some(Object::Dict(dict)) = self.entry.edit().object_mut()
            && !self.limits.is_huge(dict)
        {
            dict.shrink_to_fit();
        }
        self.entry
    }
}

/// A sorted set under construction. A large one is built bottom-up for as long as its members arrive in order.
pub(super) struct BuildingZset<'l> {
    building: Building<'l>,
    run: Option<ZsetBuilder>,
    /// The members that were packed with a score of -0. Only a large sorted set keeps that sign.
    negative_zeros: Vec<Box<[u8]>>,
}

impl<'l> BuildingZset<'l> {
    /// A sorted set that will have `count` members.
    pub(super) fn new(limits: &'l BuildLimits, head: Head<'_>, count: usize) -> BuildingZset<'l> {
        let run = (count > limits.zset.entries).then(|| ZsetBuilder::new(limits.seed));
        BuildingZset { building: Building::new(limits, head, Type::Zset, count, b""), run, negative_zeros: Vec::new() }
    }

    /// Adds a member. A duplicate may be reported by a later call, or by `finish`.
    pub(super) fn scored(&mut self, member: &[u8], score: f64) -> Result<(), Duplicate> {
        if self.run.as_mut().is_some_and(|run| run.push(score, member)) {
            return Ok(());
        }
        self.end_run()?;
        if score == 0.0 && score.is_sign_negative() && self.building.entry.read().encoding() == Encoding::Packed {
            self.negative_zeros.push(member.into());
        }
        self.building.scored(member, score)
    }

    pub(super) fn finish(mut self) -> Result<OwnedEntry, Duplicate> {
        self.end_run()?;
        if self.building.entry.read().encoding() == Encoding::Tree {
            for member in &self.negative_zeros {
                zset::remove(&mut self.building.entry.edit(), member);
                self.building.scored(member, -0.0)?;
            }
        }
        Ok(self.building.finish())
    }

    fn end_run(&mut self) -> Result<(), Duplicate> {
        if let Some(run) = self.run.take() {
            let zset = Object::Zset(Box::new(run.finish().ok_or(Duplicate)?));
            self.building.entry.edit().replace_value(Type::Zset, NewValue::Object(Encoding::Tree, Box::new(zset)));
        }
        Ok(())
    }
}

fn has_duplicates<'a>(names: impl Iterator<Item = &'a [u8]>) -> bool {
    let mut sorted: Vec<&[u8]> = names.collect();
    sorted.sort_unstable();
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}

/// Builds a compact hash from alternating fields and values; None if it is too large.
pub(crate) fn small_hash(
    limits: &BuildLimits,
    head: Head<'_>,
    pairs: &Texts,
    packed: &mut Vec<u8>,
) -> Option<Result<OwnedEntry, Duplicate>> {
    let fits = pairs.len() / 2 <= limits.hash.entries && pairs.iter().all(|element| element.len() <= limits.hash.bytes);
    if !fits {
        return None;
    }
    // Names that match a template are strictly sorted, so they need no check for duplicates.
    if pairs.len() > 2
        && let Some(entry) = entry_with_template(pairs, |value| head.entry(Type::Hash, value))
    {
        return Some(Ok(entry));
    }
    if has_duplicates(pairs.iter().step_by(2)) {
        return Some(Err(Duplicate));
    }
    packed.clear();
    packed.extend_from_slice(&packed::EMPTY);
    for element in pairs.iter() {
        packed::push_back(packed, &[Item::from_text(element)]);
    }
    let mut entry = head.entry(Type::Hash, NewValue::Bytes(Encoding::Packed, packed));
    limits.load_templates.convert_sorted(&mut entry.edit());
    limits.write_templates.convert(&mut entry.edit(), limits.seed);
    Some(Ok(entry))
}

/// Builds a compact sorted set; None if it is too large or the members are out of order.
pub(crate) fn small_zset(
    limits: &BuildLimits,
    head: Head<'_>,
    members: &Texts,
    scores: &[f64],
) -> Option<Result<OwnedEntry, Duplicate>> {
    let fits = members.len() <= limits.zset.entries && members.iter().all(|member| member.len() <= limits.zset.bytes);
    let pairs: Vec<(f64, &[u8])> = scores.iter().copied().zip(members.iter()).collect();
    if !fits || !pairs.is_sorted_by(|&a, &b| zset::compare(a, b).is_lt()) {
        return None;
    }
    if has_duplicates(members.iter()) {
        return Some(Err(Duplicate));
    }
    Some(Ok(zset::store_sorted(&pairs, limits.zset, limits.seed, |value| head.entry(Type::Zset, value))))
}
