//! Subkeys are the parts of a value that can expire: the fields of a hash and the members of a set.

use super::hash::{self, HashRef};
use super::set::{self, SetLimits, SetRef};
use super::set_expiry::Member;
use crate::base::HashSeed;
use crate::storage::{EntryMut, EntryRef, Type};

/// The expiry of a subkey, or None if there is no such subkey.
#[inline]
pub fn expiry(entry: EntryRef<'_>, name: &[u8]) -> Option<Option<i64>> {
    if let Some(set) = set::expiring(entry) {
        return set.expiry(name);
    }
    match SetRef::of(entry) {
        Some(SetRef::Dict(dict)) => dict.get(name).map(|member| member.expire_at),
        Some(set) => set.contains(name).then_some(None),
        None => HashRef::of(entry)?.get(name).map(|field| field.expire_at),
    }
}

/// The members of a set with their expiries, including expired ones. Empty if the entry holds another type.
pub fn members(entry: EntryRef<'_>) -> Box<dyn Iterator<Item = Member<'_>> + '_> {
    if let Some(set) = set::expiring(entry) {
        return Box::new(set.iter());
    }
    match SetRef::of(entry) {
        Some(SetRef::Dict(dict)) => Box::new(dict.iter().map(Member::from)),
        Some(set) => Box::new(set.iter().map(Member::from)),
        None => Box::new(std::iter::empty()),
    }
}

/// Gives a subkey another expiry, or none. False if there is no such subkey.
pub fn set_expiry(entry: &mut EntryMut<'_>, name: &[u8], at: Option<i64>, limits: SetLimits, seed: HashSeed) -> bool {
    if entry.value_type() == Type::Set {
        set::set_expire(entry, name, at, limits, seed)
    } else {
        hash::set_expire(entry, name, at)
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
