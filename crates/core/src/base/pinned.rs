//! Pinned databases: in a cluster, all keys of such a database belong to one slot, whatever their names.

use std::fmt;

use super::slot::Slot;

/// The slot of a pinned database is its number times this factor, modulo 16384. The factor is odd and near 16384
/// divided by the golden ratio, so consecutive databases get distant slots. **Stored data depend on this value.**
const SLOT_FACTOR: u64 = 10_125;

/// The value of `cluster-pinned-databases`: a set of the databases 1 to 63. Database 0 cannot be pinned, because
/// cluster clients and search indexes compute its slots from key names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PinnedDatabases(u64);

impl PinnedDatabases {
    /// Parses numbers that are separated by spaces. The inverse of `Display`.
    pub fn parse(text: &[u8]) -> Option<PinnedDatabases> {
        let mut bits = 0;
        for word in str::from_utf8(text).ok()?.split_ascii_whitespace() {
            bits |= 1 << word.parse().ok().filter(|db| (1..u64::BITS).contains(db))?;
        }
        Some(PinnedDatabases(bits))
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub fn contains(self, db: u16) -> bool {
        self.0.checked_shr(db.into()).is_some_and(|bits| bits & 1 == 1)
    }

    /// The databases, in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u16> {
        (1..(u64::BITS - self.0.leading_zeros()) as u16).filter(move |&db| self.contains(db))
    }

    /// The databases that only one of the two settings pins.
    #[must_use]
    pub fn symmetric_difference(self, other: PinnedDatabases) -> PinnedDatabases {
        PinnedDatabases(self.0 ^ other.0)
    }

    /// The slot of all keys in `db`, if it is pinned.
    #[inline]
    pub fn slot(self, db: u16) -> Option<Slot> {
        self.contains(db).then(|| Slot::of_bits(u64::from(db) * SLOT_FACTOR))
    }

    /// The slot of a key in `db`.
    #[inline]
    pub fn slot_in(self, db: u16, key: &[u8]) -> Slot {
        self.slot(db).unwrap_or_else(|| Slot::of_key(key))
    }
}

impl fmt::Display for PinnedDatabases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(|db| db.to_string()).collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_the_documented_ones() {
        let pinned = PinnedDatabases::parse(b"63 3  2 1 1").unwrap();
        assert_eq!(pinned.to_string(), "1 2 3 63");
        let slots = [0, 1, 2, 3, 4, 63, 65].map(|db| pinned.slot(db).map(Slot::index));
        assert_eq!(slots, [None, Some(10_125), Some(3866), Some(13_991), None, Some(15_283), None]);
    }

    #[test]
    fn only_databases_1_to_63_can_be_pinned() {
        for text in ["0", "64", "-1", "1,2", "one"] {
            assert_eq!(PinnedDatabases::parse(text.as_bytes()), None, "{text}");
        }
    }
}
