//! Subkeys are the parts of a value that can expire: the fields of a hash and the members of a set.

use super::hash::{self, HashRef};
use super::set::{self, SetRef};
use crate::base::hash::HashSeed;
use crate::storage::{Encoding, EntryMut, EntryRef, Object, Type};

/// The expiry of a subkey, or None if there is no such subkey.
#[inline]
pub fn expiry(entry: EntryRef<'_>, name: &[u8]) -> Option<Option<i64>> {
    match SetRef::of(entry) {
        Some(SetRef::Dict(dict)) => dict.get(name).map(|member| member.expire_at),
        Some(set) => set.contains(name).then_some(None),
        None => HashRef::of(entry)?.get(name).map(|field| field.expire_at),
    }
}

/// Gives a subkey another expiry, or none. False if there is no such subkey.
pub fn set_expiry(entry: &mut EntryMut<'_>, name: &[u8], at: Option<i64>, seed: HashSeed) -> bool {
    if entry.value_type() != Type::Set {
        return hash::set_expire(entry, name, at);
    }
    if at.is_some() && entry.encoding() != Encoding::Dict {
        set::convert(entry, Encoding::Dict, seed);
    }
    match entry.object_mut() {
        Some(Object::Dict(dict)) => dict.set_expire(name, at),
        _ => expiry(entry.read(), name).is_some(),
    }
}

/// Removes a subkey. False if there is no such subkey.
pub fn remove(entry: &mut EntryMut<'_>, name: &[u8]) -> bool {
    if entry.value_type() == Type::Set { set::remove(entry, name) } else { hash::remove(entry, name) }
}

/// Is this a hash or a set that has lost its last subkey?
pub fn is_emptied(entry: EntryRef<'_>) -> bool {
    HashRef::of(entry).is_some_and(HashRef::is_empty) || SetRef::of(entry).is_some_and(SetRef::is_empty)
}
