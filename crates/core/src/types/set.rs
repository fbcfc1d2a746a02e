//! Sets. Small ones are stored inline in the entry: as an intset if all members are integers, otherwise packed. Once a
//! member has an expiry, they are packed with their expiries (`set_expiry`). Large ones are a `Dict` whose values are
//! empty. A set never returns to a smaller encoding.

use crate::base::HashSeed;
use crate::storage::decimal::parse_canonical;
use crate::storage::listpack::Element;
use crate::storage::packed::{self, Item};
use crate::storage::{ByteRegion, Dict, Encoding, EntryMut, EntryRef, NewValue, Object, Type, Value, intset};

use super::set_expiry::{self, ExpiringSet, Member};
use super::{Limits, PACKED_BYTES_MAX};

/// The size limits of the small set encodings.
#[derive(Clone, Copy, Debug)]
pub struct SetLimits {
    /// The maximum number of members in an intset.
    pub intset: usize,
    /// The size limits of a packed set.
    pub packed: Limits,
}

/// A read-only view of a set.
#[derive(Clone, Copy)]
pub enum SetRef<'a> {
    /// Integers, ascending.
    Intset(&'a [u8]),
    /// A small, packed set.
    Packed(&'a [u8]),
    /// A large set.
    Dict(&'a Dict),
}

impl<'a> SetRef<'a> {
    /// The set that an entry holds; none if it holds another type.
    #[inline]
    pub fn of(entry: EntryRef<'a>) -> Option<SetRef<'a>> {
        if entry.value_type() != Type::Set {
            return None;
        }
        Some(match entry.value() {
            Value::Bytes(bytes) if entry.encoding() == Encoding::Intset => SetRef::Intset(bytes),
            Value::Bytes(bytes) if entry.encoding() == Encoding::PackedEx => {
                SetRef::Packed(ExpiringSet::new(bytes).members)
            }
            Value::Bytes(bytes) => SetRef::Packed(bytes),
            Value::Object(Object::Dict(dict)) => SetRef::Dict(dict),
            _ => SetRef::Packed(&packed::EMPTY),
        })
    }

    /// Number of members.
    pub fn len(self) -> usize {
        match self {
            SetRef::Intset(bytes) => intset::len(bytes),
            SetRef::Packed(bytes) => packed::count(bytes),
            SetRef::Dict(dict) => dict.len(),
        }
    }

    /// Whether the set has no members.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Is this a member?
    #[inline]
    pub fn contains(self, member: &[u8]) -> bool {
        match self {
            SetRef::Intset(bytes) => parse_canonical(member).is_some_and(|number| intset::contains(bytes, number)),
            SetRef::Packed(bytes) => packed::find(bytes, 1, member).is_some(),
            SetRef::Dict(dict) => dict.contains(member),
        }
    }

    /// The member number `index` in the order of `iter`; for a large set, in another order that is stable until the
    /// next write.
    pub fn nth(self, index: usize) -> Option<Element<'a>> {
        match self {
            SetRef::Intset(bytes) => intset::get(bytes, index).map(Element::Int),
            SetRef::Packed(bytes) => packed::get(bytes, packed::seek(bytes, index)?).element(),
            SetRef::Dict(dict) => dict.nth(index as u64).map(|entry| Element::Str(entry.field)),
        }
    }

    /// All members.
    pub fn iter(self) -> Box<dyn Iterator<Item = Element<'a>> + 'a> {
        match self {
            SetRef::Intset(bytes) => Box::new(intset::iter(bytes).map(Element::Int)),
            SetRef::Packed(bytes) => Box::new(packed::iter(bytes).filter_map(Item::element)),
            SetRef::Dict(dict) => Box::new(dict.iter().map(|entry| Element::Str(entry.field))),
        }
    }
}

/// The encoding of a set, as OBJECT ENCODING reports it.
pub fn encoding_name(entry: EntryRef<'_>) -> &'static str {
    match entry.encoding() {
        Encoding::Intset => "intset",
        Encoding::Packed => "listpack",
        Encoding::PackedEx => "listpackex",
        _ => "hashtable",
    }
}

/// An empty set, encoded to suit `count` members that include `first`.
pub fn new_value(first: &[u8], count: usize, limits: SetLimits, seed: HashSeed) -> NewValue<'static> {
    if count <= limits.intset && parse_canonical(first).is_some() {
        return NewValue::Bytes(Encoding::Intset, &intset::EMPTY);
    }
    if count <= limits.packed.entries {
        return NewValue::Bytes(Encoding::Packed, &packed::EMPTY);
    }
    NewValue::Object(Encoding::Dict, Box::new(Object::Dict(Dict::new(seed))))
}

/// Like `new_value`, for these members. A set of long members is allocated at its final size.
pub fn new_value_for(members: &[&[u8]], limits: SetLimits, seed: HashSeed) -> NewValue<'static> {
    let first = members.first().copied().unwrap_or_default();
    if first.len() <= limits.packed.bytes || parse_canonical(first).is_some() {
        return new_value(first, members.len(), limits, seed);
    }
    let dict = Dict::sized_for(members.iter().map(|&member| (member, &b""[..])), seed);
    NewValue::Object(Encoding::Dict, Box::new(Object::Dict(dict)))
}

/// Converts the set to a `Dict` in advance if `count` members would exceed the small encodings' limits.
pub fn reserve(entry: &mut EntryMut<'_>, count: usize, limits: SetLimits, seed: HashSeed) {
    let is_over = match entry.encoding() {
        Encoding::Intset => count > limits.intset,
        Encoding::Packed | Encoding::PackedEx => count > limits.packed.entries,
        _ => false,
    };
    if is_over {
        convert(entry, Encoding::Dict, seed);
    }
}

/// Adds a member. False if it was already present.
#[inline]
pub fn add(entry: &mut EntryMut<'_>, member: &[u8], limits: SetLimits, seed: HashSeed) -> bool {
    loop {
        let encoding = entry.encoding();
        if encoding == Encoding::Dict {
            let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
            return !dict.contains(member) && dict.insert(member, b"", None);
        }
        match add_small(&mut entry.region(), encoding, member, limits) {
            Addition::Done(is_new) => return is_new,
            Addition::Convert(to) => convert(entry, to, seed),
        }
    }
}

/// Removes a member. False if it was not present. The caller deletes a set without members.
pub fn remove(entry: &mut EntryMut<'_>, member: &[u8]) -> bool {
    match entry.encoding() {
        Encoding::Intset => parse_canonical(member).is_some_and(|number| intset::remove(&mut entry.region(), number)),
        Encoding::Packed => {
            let mut region = entry.region();
            let Some(at) = packed::find(region.bytes(), 1, member) else { return false };
            packed::remove(&mut region, at, 1);
            true
        }
        Encoding::PackedEx => set_expiry::remove(&mut entry.region(), member),
        _ => {
            let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
            dict.remove(member)
        }
    }
}

/// Gives a member another expiry, or none. False if there is no such member.
pub(super) fn set_expire(
    entry: &mut EntryMut<'_>,
    member: &[u8],
    expire_at: Option<i64>,
    limits: SetLimits,
    seed: HashSeed,
) -> bool {
    if matches!(entry.encoding(), Encoding::Intset | Encoding::Packed) {
        let Some(set) = SetRef::of(entry.read()).filter(|set| set.contains(member)) else { return false };
        if expire_at.is_none() {
            return true;
        }
        let fits = match set {
            SetRef::Intset(bytes) => {
                set.len() <= limits.packed.entries && longest_integer(bytes) <= limits.packed.bytes
            }
            _ => true,
        };
        convert(entry, if fits { Encoding::PackedEx } else { Encoding::Dict }, seed);
    }
    if entry.encoding() == Encoding::PackedEx {
        return set_expiry::set_expiry(&mut entry.region(), member, expire_at);
    }
    let Some(Object::Dict(dict)) = entry.object_mut() else { return false };
    dict.set_expire(member, expire_at)
}

/// The set that an entry holds, if it is small and stores expiries.
#[inline]
pub(super) fn expiring(entry: EntryRef<'_>) -> Option<ExpiringSet<'_>> {
    if entry.encoding() != Encoding::PackedEx || entry.value_type() != Type::Set {
        return None;
    }
    let Value::Bytes(bytes) = entry.value() else { return None };
    Some(ExpiringSet::new(bytes))
}

/// A set under construction, to be stored or read.
#[derive(Debug)]
pub struct SetBuilder {
    set: Building,
    limits: SetLimits,
    seed: HashSeed,
}

#[derive(Debug)]
enum Building {
    Small(Encoding, Vec<u8>),
    Large(Box<Object>),
}

impl SetBuilder {
    /// A set without members.
    pub fn new(limits: SetLimits, seed: HashSeed) -> SetBuilder {
        SetBuilder { set: Building::Small(Encoding::Intset, intset::EMPTY.to_vec()), limits, seed }
    }

    /// Adds a member. False if it was already present.
    pub fn add(&mut self, member: &[u8]) -> bool {
        loop {
            match &mut self.set {
                Building::Large(object) => {
                    let Object::Dict(dict) = &mut **object else { return false };
                    return !dict.contains(member) && dict.insert(member, b"", None);
                }
                Building::Small(encoding, bytes) => match add_small(bytes, *encoding, member, self.limits) {
                    Addition::Done(is_new) => return is_new,
                    Addition::Convert(to) => self.set = converted(self.view(), to, self.seed),
                },
            }
        }
    }

    /// Removes a member. False if it was not present.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.set {
            Building::Small(Encoding::Intset, bytes) => {
                parse_canonical(member).is_some_and(|number| intset::remove(bytes, number))
            }
            Building::Small(_, bytes) => {
                let Some(at) = packed::find(bytes, 1, member) else { return false };
                packed::remove(bytes, at, 1);
                true
            }
            Building::Large(object) => match &mut **object {
                Object::Dict(dict) => dict.remove(member),
                _ => false,
            },
        }
    }

    /// The set as it is so far.
    pub fn view(&self) -> SetRef<'_> {
        match &self.set {
            Building::Small(Encoding::Intset, bytes) => SetRef::Intset(bytes),
            Building::Small(_, bytes) => SetRef::Packed(bytes),
            Building::Large(object) => match &**object {
                Object::Dict(dict) => SetRef::Dict(dict),
                _ => SetRef::Packed(&packed::EMPTY),
            },
        }
    }

    /// Passes the finished set to `store` as a value.
    pub fn store<R>(self, store: impl FnOnce(NewValue<'_>) -> R) -> R {
        match self.set {
            Building::Small(encoding, bytes) => store(NewValue::Bytes(encoding, &bytes)),
            Building::Large(object) => store(NewValue::Object(Encoding::Dict, object)),
        }
    }
}

enum Addition {
    /// The set now contains the member. True if it was new.
    Done(bool),
    /// The member fits only after the set is converted to this encoding.
    Convert(Encoding),
}

#[inline]
fn add_small<R: ByteRegion>(region: &mut R, encoding: Encoding, member: &[u8], limits: SetLimits) -> Addition {
    let packs = |count: usize, longest: usize| {
        count < limits.packed.entries
            && longest <= limits.packed.bytes
            && region.bytes().len() + longest < PACKED_BYTES_MAX
    };
    if encoding != Encoding::Intset {
        let has_expiries = encoding == Encoding::PackedEx;
        let bytes = if has_expiries { ExpiringSet::new(region.bytes()).members } else { region.bytes() };
        if packed::find(bytes, 1, member).is_some() {
            return Addition::Done(false);
        }
        if !packs(packed::count(bytes), member.len()) {
            return Addition::Convert(Encoding::Dict);
        }
        if has_expiries {
            set_expiry::insert(region, member, None);
        } else {
            packed::push_back(region, &[Item::from_text(member)]);
        }
        return Addition::Done(true);
    }
    let count = intset::len(region.bytes());
    if let Some(number) = parse_canonical(member) {
        if count < limits.intset {
            return Addition::Done(intset::insert(region, number));
        }
        let is_there = intset::contains(region.bytes(), number);
        return if is_there { Addition::Done(false) } else { Addition::Convert(Encoding::Dict) };
    }
    let longest = longest_integer(region.bytes()).max(member.len());
    let to = if packs(count, longest) { Encoding::Packed } else { Encoding::Dict };
    Addition::Convert(to)
}

/// The length of an intset's longest member as text. That member is the minimum or the maximum.
fn longest_integer(bytes: &[u8]) -> usize {
    let ends = [intset::min(bytes), intset::max(bytes)];
    ends.into_iter().flatten().map(crate::base::number::decimal_len).max().unwrap_or(0)
}

#[cold]
fn convert(entry: &mut EntryMut<'_>, to: Encoding, seed: HashSeed) {
    let Some(set) = SetRef::of(entry.read()) else { return };
    let building = match expiring(entry.read()) {
        Some(set) => dict_of(set.iter(), seed),
        None => converted(set, to, seed),
    };
    match building {
        Building::Small(encoding, bytes) => entry.replace_value(Type::Set, NewValue::Bytes(encoding, &bytes)),
        Building::Large(object) => entry.replace_value(Type::Set, NewValue::Object(Encoding::Dict, object)),
    };
}

/// Converts a set that stores no expiries.
fn converted(set: SetRef<'_>, to: Encoding, seed: HashSeed) -> Building {
    if to == Encoding::Dict {
        return dict_of(set.iter().map(Member::from), seed);
    }
    let mut bytes = packed::EMPTY.to_vec();
    for member in set.iter() {
        packed::push_back(&mut bytes, &[Item::from(member)]);
    }
    if to == Encoding::PackedEx {
        set_expiry::append_expiries(&mut bytes);
    }
    Building::Small(to, bytes)
}

fn dict_of<'m>(members: impl Iterator<Item = Member<'m>>, seed: HashSeed) -> Building {
    let mut digits = itoa::Buffer::new();
    let mut dict = Dict::new(seed);
    for member in members {
        dict.insert(member.name.as_bytes(&mut digits), b"", member.expire_at);
    }
    Building::Large(Box::new(Object::Dict(dict)))
}
