//! Small sets with expiring members: `Encoding::PackedEx` of a set. The members are an ordinary packed sequence, so
//! code that ignores expiries reads them as `SetRef::Packed`. One expiry per member follows that sequence:
//!
//! ```text
//! [packed members] [expiry: i64-LE]*
//! ```
//!
//! The members are sorted by expiry, and those without one come last.

use crate::storage::listpack::Element;
use crate::storage::packed::{self, Item};
use crate::storage::{ByteRegion, FieldRef};

const EXPIRY_BYTES: usize = size_of::<i64>();
/// The stored expiry of a member that does not expire.
const NEVER: i64 = i64::MAX;

/// A member of a set.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The member itself.
    pub name: Element<'a>,
    /// When the member expires, in milliseconds since the epoch.
    pub expire_at: Option<i64>,
}

impl<'a> From<FieldRef<'a>> for Member<'a> {
    fn from(member: FieldRef<'a>) -> Member<'a> {
        Member { name: Element::Str(member.field), expire_at: member.expire_at }
    }
}

impl<'a> From<Element<'a>> for Member<'a> {
    fn from(name: Element<'a>) -> Member<'a> {
        Member { name, expire_at: None }
    }
}

/// A read-only view of a small set with expiries.
#[derive(Clone, Copy)]
pub(super) struct ExpiringSet<'a> {
    /// The members, in the packed format.
    pub(super) members: &'a [u8],
    expiries: &'a [[u8; EXPIRY_BYTES]],
}

impl<'a> ExpiringSet<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> ExpiringSet<'a> {
        let members_len = bytes.len() - packed::count(bytes) * EXPIRY_BYTES;
        let (members, expiries) = bytes.split_at(members_len);
        ExpiringSet { members, expiries: expiries.as_chunks().0 }
    }

    /// The expiry of a member, or None if there is no such member.
    pub(super) fn expiry(self, member: &[u8]) -> Option<Option<i64>> {
        let index = self.index_of(member)?;
        Some(decode(&self.expiries[index]))
    }

    /// The earliest expiry of any member.
    pub(super) fn next_expiry(self) -> Option<i64> {
        self.expiries.first().and_then(decode)
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Member<'a>> {
        let names = packed::iter(self.members).filter_map(Item::element);
        names.zip(self.expiries).map(|(name, expiry)| Member { name, expire_at: decode(expiry) })
    }

    fn index_of(self, member: &[u8]) -> Option<usize> {
        let offset = packed::find(self.members, 1, member)?;
        Some(packed::index_of(self.members, offset))
    }

    /// The number of members that expire at `time` or earlier.
    fn count_until(self, time: i64) -> usize {
        self.expiries.partition_point(|&expiry| i64::from_le_bytes(expiry) <= time)
    }

    /// The offsets in the whole value of the member at `index` and of its expiry. `index` may be the number of members.
    fn offsets(self, index: usize) -> (usize, usize) {
        let member_offset = packed::skip(self.members, packed::start(self.members), index);
        (member_offset, self.members.len() + index * EXPIRY_BYTES)
    }
}

/// Converts a packed set to this encoding. No member expires.
pub(super) fn append_expiries(members: &mut Vec<u8>) {
    for _ in 0..packed::count(members) {
        members.extend_from_slice(&NEVER.to_le_bytes());
    }
}

/// Adds a member that the set does not contain.
pub(super) fn insert<R: ByteRegion>(region: &mut R, member: &[u8], expire_at: Option<i64>) {
    let expiry = expire_at.map_or(NEVER, |at| at.min(NEVER - 1));
    let set = ExpiringSet::new(region.bytes());
    let (member_offset, expiry_offset) = set.offsets(set.count_until(expiry));
    region.splice(expiry_offset, 0, EXPIRY_BYTES);
    region.bytes_mut()[expiry_offset..][..EXPIRY_BYTES].copy_from_slice(&expiry.to_le_bytes());
    packed::insert_at(region, member_offset, &[Item::from_text(member)]);
}

/// Removes a member. False if it was not present.
pub(super) fn remove<R: ByteRegion>(region: &mut R, member: &[u8]) -> bool {
    let Some(index) = ExpiringSet::new(region.bytes()).index_of(member) else { return false };
    remove_range(region, index, 1);
    true
}

/// Gives a member another expiry, or none. False if there is no such member.
pub(super) fn set_expiry<R: ByteRegion>(region: &mut R, member: &[u8], expire_at: Option<i64>) -> bool {
    let is_member = remove(region, member);
    if is_member {
        insert(region, member, expire_at);
    }
    is_member
}

/// Removes up to `limit` members whose expiry is `now` or earlier, in order of time, and passes each to `visit`.
pub(super) fn pop_due<R: ByteRegion>(region: &mut R, now: i64, limit: usize, mut visit: impl FnMut(&[u8])) {
    let set = ExpiringSet::new(region.bytes());
    let count = set.count_until(now.min(NEVER - 1)).min(limit);
    let mut digits = itoa::Buffer::new();
    for member in set.iter().take(count) {
        visit(member.name.as_bytes(&mut digits));
    }
    remove_range(region, 0, count);
}

fn remove_range<R: ByteRegion>(region: &mut R, index: usize, count: usize) {
    let (member_offset, expiry_offset) = ExpiringSet::new(region.bytes()).offsets(index);
    region.splice(expiry_offset, count * EXPIRY_BYTES, 0);
    packed::remove(region, member_offset, count);
}

fn decode(expiry: &[u8; EXPIRY_BYTES]) -> Option<i64> {
    let at = i64::from_le_bytes(*expiry);
    (at != NEVER).then_some(at)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::Rng;

    /// The set grows beyond 127 members, where the packed format's header takes a second byte.
    #[test]
    fn random_changes_agree_with_a_model() {
        let mut rng = Rng::new(1);
        let mut bytes = packed::EMPTY.to_vec();
        let mut model: BTreeMap<Vec<u8>, Option<i64>> = BTreeMap::new();
        for _ in 0..3000 {
            let prefix = ["", "tag:"][rng.below(2) as usize];
            let member = format!("{prefix}{}", rng.below(100)).into_bytes();
            let time = rng.below(50) as i64;
            let expire_at = (time < 40).then_some(time);
            assert_eq!(ExpiringSet::new(&bytes).expiry(&member), model.get(&member).copied());
            match rng.below(20) {
                0 => pop_due(&mut bytes, time, 2, |popped| {
                    assert!(model.remove(popped).flatten().is_some_and(|at| at <= time));
                }),
                1..4 => assert_eq!(remove(&mut bytes, &member), model.remove(&member).is_some()),
                _ if model.insert(member.clone(), expire_at).is_some() => {
                    assert!(set_expiry(&mut bytes, &member, expire_at));
                }
                _ => insert(&mut bytes, &member, expire_at),
            }
            let set = ExpiringSet::new(&bytes);
            packed::check_invariants(set.members, 1);
            assert_eq!(set.iter().count(), model.len());
            assert_eq!(set.next_expiry(), model.values().copied().flatten().min());
        }
        assert!(model.len() > 127);
    }
}
