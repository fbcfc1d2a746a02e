//! Hashes. Small ones are packed inline in the entry, as pairs of field and value. Once a field has an expiry, they are
//! packed as triples of field, value and expiry, sorted by expiry, with the non-expiring fields at the end. Large ones
//! are a `Dict`. A large hash is never packed again.
//!
//! Small hashes with common field names may share them through a template (`storage/template.rs`). Such a hash gets its
//! own copy of the names at the first change other than overwriting a value. `hash_template` may then convert it again.

use std::borrow::Cow;

use crate::base::HashSeed;
use crate::storage::listpack::Element;
use crate::storage::packed::{self, Item};
use crate::storage::region::Behind;
use crate::storage::template::{HeldTemplate, Template, TemplateKind};
use crate::storage::{ByteRegion, Dict, Encoding, EntryMut, EntryRef, FieldRef, NewValue, Object, Type, Value};

use super::name_index::NameIndex;
use super::{Limits, PACKED_BYTES_MAX, hash_template, set, set_expiry};

/// The latest expiry of a field that an RDB file of Redis may hold, in milliseconds since the epoch. Valkey allows later
/// ones, which are reduced to this.
pub const EXPIRE_AT_MAX: i64 = (1 << 48) - 1;

/// A read-only view of a hash.
#[derive(Clone, Copy)]
pub enum HashRef<'a> {
    /// A small hash, packed as pairs or triples as `Stride` specifies.
    Packed(&'a [u8], Stride),
    /// A small hash whose field names are in a shared template. The bytes hold the packed values, in the order of
    /// the names. One more item may follow them, which `iter` reads as the order of the fields.
    Template(&'a Template, &'a [u8]),
    /// A large hash.
    Dict(&'a Dict),
}

/// How many items of a packed hash belong to one field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stride {
    /// Field and value.
    Pair = 2,
    /// Field, value and expiry.
    Triple = 3,
}

/// One field.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    /// The field's name.
    pub name: Element<'a>,
    /// The field's value.
    pub value: Element<'a>,
    /// When the field expires, in milliseconds since the epoch.
    pub expire_at: Option<i64>,
}

impl<'a> From<FieldRef<'a>> for Field<'a> {
    fn from(field: FieldRef<'a>) -> Field<'a> {
        Field { name: Element::Str(field.field), value: Element::Str(field.value), expire_at: field.expire_at }
    }
}

/// How setting a field affects its expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldTtl {
    /// The expiry is removed.
    Clear,
    /// The expiry is kept.
    Keep,
    /// The field expires at this time.
    At(i64),
}

/// The size of the template number that precedes the values.
pub(super) const TEMPLATE_BYTES: usize = size_of::<u16>();

/// A request that sets at least this many fields of a packed hash rewrites the hash.
const REWRITTEN_FIELDS_MIN: usize = 32;

/// An empty hash, for `set` to add fields to.
pub const NEW: NewValue<'static> = NewValue::Bytes(Encoding::Packed, &packed::EMPTY);

impl<'a> HashRef<'a> {
    /// The hash that an entry holds; none if it holds another type.
    #[inline]
    pub fn of(entry: EntryRef<'a>) -> Option<HashRef<'a>> {
        if entry.value_type() != Type::Hash {
            return None;
        }
        Some(match entry.value() {
            Value::Bytes(bytes) if entry.encoding() == Encoding::PackedEx => HashRef::Packed(bytes, Stride::Triple),
            Value::Bytes(_) if let Some((template, values)) = Template::of_entry(entry) => {
                HashRef::Template(template, values)
            }
            Value::Bytes(bytes) => HashRef::Packed(bytes, Stride::Pair),
            Value::Object(Object::Dict(dict)) => HashRef::Dict(dict),
            _ => HashRef::Packed(&packed::EMPTY, Stride::Pair),
        })
    }

    /// The number of fields, including expired ones.
    pub fn len(self) -> usize {
        match self {
            HashRef::Packed(bytes, stride) => packed::count(bytes) / stride as usize,
            HashRef::Template(template, _) => template.len(),
            HashRef::Dict(dict) => dict.len(),
        }
    }

    /// Whether the hash has no fields.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The field of this name.
    #[inline]
    pub fn get(self, name: &[u8]) -> Option<Field<'a>> {
        match self {
            HashRef::Packed(bytes, stride) => {
                let at = packed::find(bytes, stride as usize, name)?;
                Some(field_at(bytes, at, stride))
            }
            HashRef::Template(template, values) => {
                let place = template.place_of(name)?;
                let at = packed::seek(values, place)?;
                Some(Field {
                    name: Element::from_text(template.name(place)?),
                    value: element_at(values, at),
                    expire_at: None,
                })
            }
            HashRef::Dict(dict) => dict.get(name).map(Field::from),
        }
    }

    /// The earliest expiry of any field.
    pub fn next_expiry(self) -> Option<i64> {
        match self {
            HashRef::Packed(_, Stride::Pair) | HashRef::Template(..) => None,
            HashRef::Packed(bytes, Stride::Triple) => {
                let at = packed::start(bytes);
                if at >= bytes.len() { None } else { field_at(bytes, at, Stride::Triple).expire_at }
            }
            HashRef::Dict(dict) => dict.next_expiry(),
        }
    }

    /// All fields, including expired ones.
    pub fn iter(self) -> Fields<'a> {
        match self {
            HashRef::Packed(bytes, stride) => Fields::Packed(bytes, packed::start(bytes), stride),
            HashRef::Template(template, values) => match hash_template::ordered_fields(template, values) {
                Some(fields) => Fields::Dict(Box::new(fields)),
                None => Fields::Template(template, 0, packed::iter(values)),
            },
            HashRef::Dict(dict) => Fields::Dict(Box::new(dict.iter().map(Field::from))),
        }
    }
}

/// See `HashRef::iter`.
pub enum Fields<'a> {
    /// The bytes and the offset of the next field.
    Packed(&'a [u8], usize, Stride),
    /// The template, the index of the next field name, and the remaining values.
    Template(&'a Template, usize, packed::Iter<'a>),
    /// A large hash, or one whose order differs from that of its template.
    Dict(Box<dyn Iterator<Item = Field<'a>> + 'a>),
}

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Field<'a>> {
        match self {
            Fields::Packed(bytes, at, stride) => next_packed_field(bytes, at, *stride),
            Fields::Template(template, index, values) => next_template_field(template, index, values),
            Fields::Dict(fields) => fields.next(),
        }
    }
}

#[inline(always)]
pub(crate) fn next_packed_field<'a>(bytes: &'a [u8], at: &mut usize, stride: Stride) -> Option<Field<'a>> {
    if *at >= bytes.len() {
        return None;
    }
    let field = field_at(bytes, *at, stride);
    *at = packed::skip(bytes, *at, stride as usize);
    Some(field)
}

#[inline(always)]
pub(crate) fn next_template_field<'a>(
    template: &'a Template,
    index: &mut usize,
    values: &mut packed::Iter<'a>,
) -> Option<Field<'a>> {
    let name = template.name(*index)?;
    let value = values.next()?;
    *index += 1;
    let value = value.element().unwrap_or(Element::Str(&[]));
    Some(Field { name: Element::from_text(name), value, expire_at: None })
}

/// The earliest expiry of any hash field or set member of an entry of any type.
#[inline]
pub fn next_field_expiry(entry: EntryRef<'_>) -> Option<i64> {
    match (entry.value_type(), entry.encoding()) {
        (Type::Hash, Encoding::PackedEx | Encoding::Dict) => HashRef::of(entry)?.next_expiry(),
        (Type::Set, Encoding::PackedEx) => set::expiring(entry)?.next_expiry(),
        (Type::Set, Encoding::Dict) if let Value::Object(Object::Dict(dict)) = entry.value() => dict.next_expiry(),
        _ => None,
    }
}

/// The encoding of a hash, as OBJECT ENCODING reports it.
pub fn encoding_name(entry: EntryRef<'_>) -> &'static str {
    match entry.encoding() {
        Encoding::Packed => "listpack",
        Encoding::PackedEx => "listpackex",
        Encoding::Template if hash_template::is_table_template(entry) => "template-array",
        Encoding::Template => "template-listpack",
        _ => "hashtable",
    }
}

/// Converts the hash to a `Dict` in advance if `count` fields would exceed the packed encoding's limits.
pub fn reserve(entry: &mut EntryMut<'_>, count: usize, limits: Limits, seed: HashSeed) {
    if count > limits.entries && entry.encoding() != Encoding::Dict {
        make_dict(entry, seed);
    }
}

/// Allocates an empty hash at its final size, if one of these alternating names and values is too long to be packed.
pub(super) fn presize(entry: &mut EntryMut<'_>, words: &[&[u8]], limits: Limits, seed: HashSeed) {
    let has_long_word = words.iter().any(|word| word.len() > limits.bytes);
    if has_long_word && HashRef::of(entry.read()).is_some_and(HashRef::is_empty) {
        let dict = Dict::sized_for(words.as_chunks().0.iter().map(|&[field, value]| (field, value)), seed);
        entry.replace_value(Type::Hash, NewValue::Object(Encoding::Dict, Box::new(Object::Dict(dict))));
    }
}

/// Frees the spare capacity of a large hash or set, as when it was sized for elements that turned out to be duplicates.
pub fn shrink_to_fit(entry: &mut EntryMut<'_>) {
    if let Some(Object::Dict(dict)) = entry.object_mut() {
        dict.shrink_to_fit();
    }
}

/// Sets fields from alternating names and values, and removes their expiries. Returns the number of new fields.
#[inline]
pub(super) fn set_pairs(entry: &mut EntryMut<'_>, pairs: &[&[u8]], limits: Limits, seed: HashSeed) -> usize {
    if pairs.len() / 2 >= REWRITTEN_FIELDS_MIN
        && let Some(created) = rewrite_packed(entry, pairs, limits, seed)
    {
        return created;
    }
    let mut created = 0;
    for &[field, value] in pairs.as_chunks().0 {
        created += usize::from(set(entry, field, value, FieldTtl::Clear, limits, seed));
    }
    created
}

/// Does the work of `set_pairs` in one pass, instead of searching the hash for each name. Returns None, and changes
/// nothing, unless the hash is packed without expiries and stays so.
fn rewrite_packed(entry: &mut EntryMut<'_>, pairs: &[&[u8]], limits: Limits, seed: HashSeed) -> Option<usize> {
    let hash @ HashRef::Packed(old, Stride::Pair) = HashRef::of(entry.read())? else { return None };
    let added_bytes_max: usize = pairs.iter().map(|word| packed::item_bytes(Item::Str(word))).sum();
    if old.len() + added_bytes_max >= PACKED_BYTES_MAX || pairs.iter().any(|word| word.len() > limits.bytes) {
        return None;
    }
    let mut fields = NameIndex::with_capacity(hash.len() + pairs.len() / 2, seed);
    for field in hash.iter() {
        fields.insert(field.name, field.value);
    }
    let mut created = 0;
    for &[field, value] in pairs.as_chunks().0 {
        created += usize::from(fields.insert(Element::from_text(field), Element::from_text(value)));
    }
    if fields.entries().len() > limits.entries {
        return None;
    }
    let items: Vec<Item<'_>> = fields.entries().iter().flat_map(|&(name, value)| [name.into(), value.into()]).collect();
    let mut new = packed::EMPTY.to_vec();
    packed::push_back(&mut new, &items);

    let old_len = old.len();
    let mut region = entry.region();
    region.splice(0, old_len, new.len());
    region.bytes_mut().copy_from_slice(&new);
    Some(created)
}

/// Sets a field. True if it is new.
#[inline]
pub fn set(entry: &mut EntryMut<'_>, name: &[u8], value: &[u8], ttl: FieldTtl, limits: Limits, seed: HashSeed) -> bool {
    let is_short = name.len().max(value.len()) <= limits.bytes;
    if entry.encoding() == Encoding::Template {
        if !matches!(ttl, FieldTtl::At(_)) && set_in_template(entry, name, value, limits) {
            return false;
        }
        leave_template(entry);
    }
    if entry.encoding() == Encoding::Packed && matches!(ttl, FieldTtl::At(_)) {
        make_triples(entry);
    }
    match entry.encoding() {
        Encoding::Packed if is_short && fits(&entry.region(), name, value) => {
            let mut region = entry.region();
            if let Some(at) = packed::find(region.bytes(), Stride::Pair as usize, name) {
                let at = packed::next(region.bytes(), at);
                packed::replace(&mut region, at, Item::from_text(value));
                return false;
            }
            if packed::count(region.bytes()) / 2 < limits.entries {
                packed::push_back(&mut region, &[Item::from_text(name), Item::from_text(value)]);
                return true;
            }
        }
        Encoding::PackedEx if is_short && fits(&entry.region(), name, value) => {
            if let Some(created) = set_triple(&mut entry.region(), name, value, ttl, limits) {
                return created;
            }
        }
        _ => {}
    }
    if entry.encoding() != Encoding::Dict {
        make_dict(entry, seed);
    }
    let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
    let expire_at = match ttl {
        FieldTtl::Clear => None,
        FieldTtl::At(at) => Some(at),
        FieldTtl::Keep if dict.next_expiry().is_none() => None,
        FieldTtl::Keep => dict.get(name).and_then(|field| field.expire_at),
    };
    dict.insert(name, value, expire_at)
}

/// Removes a field. False if there is no such field. The caller deletes a hash without fields.
pub fn remove(entry: &mut EntryMut<'_>, name: &[u8]) -> bool {
    if entry.encoding() == Encoding::Template {
        if HashRef::of(entry.read()).is_none_or(|hash| hash.get(name).is_none()) {
            return false;
        }
        leave_template(entry);
    }
    let stride = match entry.encoding() {
        Encoding::Packed => Stride::Pair,
        Encoding::PackedEx => Stride::Triple,
        _ => {
            let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
            return dict.remove(name);
        }
    };
    let mut region = entry.region();
    let Some(at) = packed::find(region.bytes(), stride as usize, name) else { return false };
    packed::remove(&mut region, at, stride as usize);
    true
}

/// Converts a small hash to the encoding with expiries. Every command that may set an expiry does this, even if it sets
/// none, which is visible in OBJECT ENCODING.
pub fn make_expirable(entry: &mut EntryMut<'_>) {
    leave_template(entry);
    if entry.encoding() == Encoding::Packed {
        make_triples(entry);
    }
}

/// Gives a field another expiry, or none. False if there is no such field.
pub fn set_expire(entry: &mut EntryMut<'_>, name: &[u8], expire_at: Option<i64>) -> bool {
    if matches!(entry.encoding(), Encoding::Packed | Encoding::Template) {
        if expire_at.is_none() {
            return HashRef::of(entry.read()).is_some_and(|hash| hash.get(name).is_some());
        }
        make_expirable(entry);
    }
    if entry.encoding() == Encoding::PackedEx {
        let mut region = entry.region();
        let Some(at) = packed::find(region.bytes(), Stride::Triple as usize, name) else { return false };
        let value = text_of(packed::get(region.bytes(), packed::next(region.bytes(), at))).into_owned();
        packed::remove(&mut region, at, Stride::Triple as usize);
        insert_triple(&mut region, name, &value, expire_at);
        return true;
    }
    let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
    dict.set_expire(name, expire_at)
}

#[inline]
fn fits<R: ByteRegion>(region: &R, name: &[u8], value: &[u8]) -> bool {
    region.bytes().len() + name.len() + value.len() < PACKED_BYTES_MAX
}

/// Removes up to `limit` hash fields or set members whose expiry is `now` or earlier, in order of time, and passes the
/// name of each to `visit`.
pub fn pop_due(entry: &mut EntryMut<'_>, now: i64, limit: usize, mut visit: impl FnMut(&[u8])) {
    if entry.encoding() != Encoding::PackedEx {
        if let Some(Object::Dict(dict)) = entry.object_mut() {
            dict.pop_due(now, limit, |field| visit(field.field));
        }
        return;
    }
    if entry.value_type() == Type::Set {
        set_expiry::pop_due(&mut entry.region(), now, limit, visit);
        return;
    }
    let mut region = entry.region();
    let mut at = packed::start(region.bytes());
    let mut count = 0;
    let mut digits = itoa::Buffer::new();
    while at < region.bytes().len() && count < limit {
        let field = field_at(region.bytes(), at, Stride::Triple);
        if field.expire_at.is_none_or(|at| at > now) {
            break;
        }
        visit(field.name.as_bytes(&mut digits));
        at = packed::skip(region.bytes(), at, Stride::Triple as usize);
        count += 1;
    }
    let start = packed::start(region.bytes());
    packed::remove(&mut region, start, count * Stride::Triple as usize);
}

/// Sets a field of a hash that is packed as (name, value, expiry) triples. Returns whether the field is new. Returns
/// `None`, and changes nothing, if the field does not fit.
fn set_triple<R: ByteRegion>(region: &mut R, name: &[u8], value: &[u8], ttl: FieldTtl, limits: Limits) -> Option<bool> {
    let stride = Stride::Triple as usize;
    let found = packed::find(region.bytes(), stride, name);
    let old = found.and_then(|at| field_at(region.bytes(), at, Stride::Triple).expire_at);
    let new = match ttl {
        FieldTtl::Clear => None,
        FieldTtl::Keep => old,
        FieldTtl::At(at) => Some(at),
    };
    if let Some(at) = found {
        if old == new {
            let at = packed::next(region.bytes(), at);
            packed::replace(region, at, Item::from_text(value));
        } else {
            packed::remove(region, at, stride);
            insert_triple(region, name, value, new);
        }
        return Some(false);
    }
    let has_room = packed::count(region.bytes()) / stride < limits.entries;
    has_room.then(|| insert_triple(region, name, value, new))?;
    Some(true)
}

fn insert_triple<R: ByteRegion>(region: &mut R, name: &[u8], value: &[u8], expire_at: Option<i64>) {
    let bytes = region.bytes();
    let mut at = bytes.len();
    if let Some(expiry) = expire_at {
        at = packed::start(bytes);
        while at < bytes.len() && field_at(bytes, at, Stride::Triple).expire_at.is_some_and(|other| other <= expiry) {
            at = packed::skip(bytes, at, Stride::Triple as usize);
        }
    }
    // Zero means no expiry. A real expiry is never zero: it would be in the past and delete the field.
    let items = [Item::from_text(name), Item::from_text(value), Item::Int(expire_at.map_or(0, |at| at.max(1)))];
    packed::insert_at(region, at, &items);
}

/// Overwrites a value in a template hash. Returns false, and changes nothing, if the template lacks the field or the
/// value does not fit.
fn set_in_template(entry: &mut EntryMut<'_>, name: &[u8], value: &[u8], limits: Limits) -> bool {
    let Some(HashRef::Template(template, values)) = HashRef::of(entry.read()) else { return false };
    let Some(at) = template.place_of(name).and_then(|place| packed::seek(values, place)) else { return false };
    let old_bytes = packed::next(values, at) - at;
    let fits = hash_template::fits(template, values.len() - old_bytes, name, value, limits);
    if fits {
        packed::replace(&mut Behind::new(&mut entry.region(), TEMPLATE_BYTES), at, Item::from_text(value));
    }
    fits
}

/// Converts a template hash to the encoding that it would have without a template.
fn leave_template(entry: &mut EntryMut<'_>) {
    match hash_template::template_kind(entry.read()) {
        Some(TemplateKind::Table(seed)) => make_dict(entry, seed),
        Some(TemplateKind::Sorted | TemplateKind::Ordered) => make_pairs(entry),
        None => {}
    }
}

fn make_pairs(entry: &mut EntryMut<'_>) {
    let mut pairs = packed::EMPTY.to_vec();
    for field in HashRef::of(entry.read()).into_iter().flat_map(HashRef::iter) {
        packed::push_back(&mut pairs, &[field.name.into(), field.value.into()]);
    }
    entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::Packed, &pairs));
}

/// Builds a hash value, with a sticky template if possible, and passes it to `write`. The fields must be distinct and in
/// template order.
pub fn with_value<'p>(
    pairs: impl Iterator<Item = (&'p [u8], &'p [u8])> + Clone,
    limits: Limits,
    seed: HashSeed,
    write: impl FnOnce(NewValue<'_>),
) {
    let count = pairs.clone().count();
    let is_short = pairs.clone().all(|(name, value)| name.len().max(value.len()) <= limits.bytes);
    let bytes: usize = pairs.clone().map(|(name, value)| name.len() + value.len()).sum();
    let is_small = count <= limits.entries && is_short && bytes < PACKED_BYTES_MAX / 2;
    let names = pairs.clone().map(|(name, _)| name);
    let template =
        if is_small { HeldTemplate::share(names) } else { hash_template::imported_table_template(names, bytes, seed) };
    if let Some(template) = template {
        template.make_sticky();
        write(NewValue::Bytes(Encoding::Template, &template_value(&template, pairs.map(|(_, value)| value))));
    } else if is_small {
        let mut packed = packed::EMPTY.to_vec();
        for (name, value) in pairs {
            packed::push_back(&mut packed, &[Item::from_text(name), Item::from_text(value)]);
        }
        write(NewValue::Bytes(Encoding::Packed, &packed));
    } else {
        let mut dict = Dict::sized_for(pairs.clone(), seed);
        for (name, value) in pairs {
            dict.insert(name, value, None);
        }
        write(NewValue::Object(Encoding::Dict, Box::new(Object::Dict(dict))));
    }
}

/// Encodes a hash that uses `template`: the template's number, followed by the packed `values`.
pub(crate) fn template_value<'v>(template: &Template, values: impl Iterator<Item = &'v [u8]>) -> Vec<u8> {
    let mut bytes = template.number().to_le_bytes().to_vec();
    bytes.extend_from_slice(&packed::EMPTY);
    for value in values {
        packed::push_back(&mut Behind::new(&mut bytes, TEMPLATE_BYTES), &[Item::from_text(value)]);
    }
    bytes
}

fn make_triples(entry: &mut EntryMut<'_>) {
    let region = entry.region();
    let mut triples = Vec::with_capacity(region.bytes().len() * 3 / 2);
    triples.extend_from_slice(&packed::EMPTY);
    let mut items = packed::iter(region.bytes());
    while let (Some(name), Some(value)) = (items.next(), items.next()) {
        packed::push_back(&mut triples, &[name, value, Item::Int(0)]);
    }
    entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::PackedEx, &triples));
}

fn make_dict(entry: &mut EntryMut<'_>, seed: HashSeed) {
    let mut dict = Dict::new(seed);
    let mut name_digits = itoa::Buffer::new();
    let mut value_digits = itoa::Buffer::new();
    for field in HashRef::of(entry.read()).into_iter().flat_map(HashRef::iter) {
        dict.insert(field.name.as_bytes(&mut name_digits), field.value.as_bytes(&mut value_digits), field.expire_at);
    }
    entry.replace_value(Type::Hash, NewValue::Object(Encoding::Dict, Box::new(Object::Dict(dict))));
}

#[inline]
fn field_at(bytes: &[u8], at: usize, stride: Stride) -> Field<'_> {
    let value_at = packed::next(bytes, at);
    let expire_at = match stride {
        Stride::Pair => None,
        Stride::Triple => match packed::get(bytes, packed::next(bytes, value_at)) {
            Item::Int(at) if at != 0 => Some(at),
            _ => None,
        },
    };
    Field { name: element_at(bytes, at), value: element_at(bytes, value_at), expire_at }
}

/// Fields and values are packed by `Item::from_text`, so that they are never floats.
#[inline]
fn element_at(bytes: &[u8], at: usize) -> Element<'_> {
    packed::get(bytes, at).element().unwrap_or(Element::Str(&[]))
}

pub(super) fn text_of(item: Item<'_>) -> Cow<'_, [u8]> {
    match item {
        Item::Str(text) => Cow::Borrowed(text),
        Item::Int(value) => Cow::Owned(itoa::Buffer::new().format(value).as_bytes().to_vec()),
        Item::Float(_) => Cow::Borrowed(&[]),
    }
}
