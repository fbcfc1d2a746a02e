//! Reads of sets and hashes whose expired elements await deletion. A replica or a paused master may not delete them, so
//! its commands skip them.

use std::collections::BTreeSet;

use crate::base::{Rng, UnixMillis};
use crate::keyspace::is_due;
use crate::storage::listpack::Element;
use crate::storage::{EntryRef, FieldRef, Object, OwnedEntry, Value};
use crate::types::hash::{next_field_expiry, pop_due};
use crate::types::set::SetRef;
use crate::types::subkey;

use super::elements::{LONG_MIN, RandomCount};

/// A random draw from a large collection costs as much as listing this many of its elements.
const DRAW_COST: usize = 8;

/// A view of a set without its expired members.
#[derive(Clone, Copy)]
pub(super) struct LiveSet<'a> {
    pub(super) entry: EntryRef<'a>,
    /// All members, including the expired ones.
    pub(super) stored: SetRef<'a>,
    pub(super) has_expired: bool,
    clock: UnixMillis,
}

impl<'a> LiveSet<'a> {
    /// None if the entry holds another type.
    #[inline]
    pub(super) fn of(entry: EntryRef<'a>, clock: UnixMillis) -> Option<LiveSet<'a>> {
        let stored = SetRef::of(entry)?;
        let has_expired = is_due(next_field_expiry(entry), clock.0);
        Some(LiveSet { entry, stored, has_expired, clock })
    }

    pub(super) fn len(&self) -> usize {
        match self.stored {
            stored if !self.has_expired => stored.len(),
            SetRef::Dict(dict) => dict.unexpired_len(self.clock.0),
            SetRef::Intset(_) | SetRef::Packed(_) => self.iter().count(),
        }
    }

    #[inline]
    pub(super) fn contains(&self, member: &[u8]) -> bool {
        if self.has_expired { self.expiry(member).is_some() } else { self.stored.contains(member) }
    }

    /// The expiry of a member, or None if there is no such member.
    pub(super) fn expiry(&self, member: &[u8]) -> Option<Option<i64>> {
        subkey::expiry(self.entry, member).filter(|&expire_at| !is_due(expire_at, self.clock.0))
    }

    /// The member at `index`. It takes linear time if the set is packed or has expired members.
    pub(super) fn nth(&self, index: usize) -> Option<Element<'a>> {
        if self.has_expired { self.iter().nth(index) } else { self.stored.nth(index) }
    }

    pub(super) fn iter(&self) -> Box<dyn Iterator<Item = Element<'a>> + 'a> {
        if !self.has_expired {
            return self.stored.iter();
        }
        let now = self.clock.0;
        let members = subkey::members(self.entry).filter(move |member| !is_due(member.expire_at, now));
        Box::new(members.map(|member| member.name))
    }
}

/// Samples a large set or hash that has expired elements, by drawing again after each expired one. Without a `count`,
/// the sample has one element.
///
/// Returns None for any other value, and for a sample so large that listing the unexpired elements is cheaper.
pub(super) fn draw_unexpired<'a>(
    entry: EntryRef<'a>,
    clock: UnixMillis,
    count: Option<RandomCount>,
    rng: &mut Rng,
) -> Option<Vec<FieldRef<'a>>> {
    let Value::Object(Object::Dict(dict)) = entry.value() else { return None };
    if !is_due(dict.next_expiry(), clock.0) {
        return None;
    }
    let (wanted, may_repeat) = match count {
        None => (1, true),
        Some(RandomCount::Distinct(wanted)) => (wanted, false),
        Some(RandomCount::Repeating(LONG_MIN..)) => return None,
        Some(RandomCount::Repeating(wanted)) => (wanted, true),
    };
    if wanted > dict.unexpired_len(clock.0) / DRAW_COST {
        return None;
    }
    let mut sample = Vec::with_capacity(wanted);
    let mut drawn = BTreeSet::new();
    // The expected number of draws is about `DRAW_COST` times lower than this bound.
    for _ in 0..dict.len() {
        if sample.len() == wanted {
            return Some(sample);
        }
        let index = rng.below(dict.len() as u64);
        let element = dict.nth(index)?;
        if is_due(element.expire_at, clock.0) {
            continue;
        }
        if may_repeat || drawn.insert(index) {
            sample.push(element);
        }
    }
    None
}

/// Copies a set or a hash without its expired elements, for a long reply. Each slice of that reply would otherwise have
/// to list the unexpired elements again.
pub(super) fn copy_unexpired(entry: EntryRef<'_>, clock: UnixMillis) -> OwnedEntry {
    let mut copy = OwnedEntry::copy_of(entry);
    if is_due(next_field_expiry(entry), clock.0) {
        pop_due(&mut copy.edit(), clock.0 - 1, usize::MAX, |_| {});
    }
    copy
}
