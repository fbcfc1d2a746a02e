//! The offsets from which the log is retained for disconnected replicas. A replica that returns in time gets a partial
//! resync, even beyond the backlog.

use crate::base::{MonoTime, ReplOffset};

/// Identifies a replica that is expected to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absent {
    /// The replica with this address and port.
    Replica(String),
    /// The replica that received a snapshot on this client's connection, and will request the stream on another
    /// connection.
    Snapshot(u64),
}

/// The offset retained for one replica.
#[derive(Clone, Debug)]
pub struct Place {
    /// The disconnected replica for which the offset is retained.
    pub absent: Absent,
    /// The offset of the stream that the replica will ask for, or an earlier one.
    pub offset: ReplOffset,
    /// When the retention expires.
    pub until: MonoTime,
}

/// All retained offsets.
#[derive(Default)]
pub struct Places(Vec<Place>);

impl Places {
    /// Retains an offset, replacing any earlier entry for the same replica.
    pub fn keep(&mut self, place: Place) {
        self.0.retain(|other| other.absent != place.absent);
        self.0.push(place);
    }

    /// Removes the entry of a replica that has returned or is no longer expected. Returns whether it had an entry.
    pub fn give_up(&mut self, absent: &Absent) -> bool {
        let before = self.0.len();
        self.0.retain(|place| place.absent != *absent);
        self.0.len() < before
    }

    /// Keeps only the entries for which `is_kept` returns true.
    pub fn retain(&mut self, is_kept: impl FnMut(&Place) -> bool) {
        self.0.retain(is_kept);
    }

    /// Is an offset retained for this replica?
    pub fn has(&self, absent: &Absent) -> bool {
        self.0.iter().any(|place| place.absent == *absent)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = &Place> {
        self.0.iter()
    }

    /// Is nothing retained?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lowest retained offset.
    pub(crate) fn first_offset(&self) -> Option<ReplOffset> {
        self.0.iter().map(|place| place.offset).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_replica_retains_one_offset_until_it_reconnects() {
        let mut places = Places::default();
        let [a, b] = ["10.0.0.1:1", "10.0.0.2:1"].map(|name| Absent::Replica(name.to_owned()));
        for (absent, offset) in [(&a, 5), (&b, 9), (&a, 7)] {
            places.keep(Place { absent: absent.clone(), offset: ReplOffset(offset), until: MonoTime(0) });
        }
        assert_eq!((places.iter().count(), places.first_offset()), (2, Some(ReplOffset(7))));
        assert!(places.give_up(&a) && !places.give_up(&a) && places.has(&b));
        places.retain(|place| place.offset > ReplOffset(9));
        assert!(places.is_empty() && places.first_offset().is_none());
    }
}
