//! Records why each key in a hash-based sample was last removed. Each bucket keeps its newest records. Re-creating a
//! key needs no update, because the key cannot miss again before its next removal.

use super::KeyId;
use super::report::Figure;
use crate::base::UnixMillis;
use crate::keyspace::footprint;

/// The target number of existing keys in the sample. The table then holds eight removal records per sampled key.
const SAMPLED_KEYS: usize = 4096;
const BUCKETS_MAX: usize = 4096;
const WAYS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::keyspace) enum Cause {
    Evicted { expire_at: Option<i64> },
    Expired,
    Deleted,
    Unknown,
}

/// The table of removal records. The default value samples no key.
#[derive(Default)]
pub(super) struct Removals {
    /// The buckets, whose number is zero or a power of two. Within a bucket, the newest record is first.
    buckets: Vec<[Record; WAYS]>,
    /// Removals are recorded if the low half of the key's hash is below this.
    recorded_below: u32,
    /// A key whose hash is below this threshold has been in the sample for as long as the table's records reach back.
    /// When the number of keys falls and `recorded_below` rises, this threshold rises only after the table has been
    /// refilled.
    covered_below: u32,
    /// The lowest value of `recorded_below` during the insertions counted by `insertions`.
    next_covered_below: u32,
    insertions: usize,
    /// Were all databases flushed after the last insertion?
    is_obsolete: bool,
}

#[derive(Clone, Copy, Default)]
struct Record {
    tag: u32,
    /// The cause of the removal: one of the constants below, or, for an evicted key, the Unix time in seconds at which
    /// it would have expired. That time is `u32::MAX` if the key had no expiry.
    state: u32,
}

const VACANT: u32 = 0;
const DELETED: u32 = 1;
const UNKNOWN: u32 = 2;
const EXPIRED: u32 = 3;

impl Removals {
    pub(super) fn new() -> Removals {
        let all = u32::MAX;
        Removals { recorded_below: all, covered_below: all, next_covered_below: all, ..Removals::default() }
    }

    #[inline(always)]
    pub(super) fn records(&self, hash: u64) -> bool {
        (hash as u32) < self.recorded_below
    }

    #[inline(always)]
    pub(super) fn covers(&self, hash: u64) -> bool {
        (hash as u32) < self.covered_below
    }

    /// The factor from sampled keys to all keys: the inverse of the sampling rate.
    pub(super) fn scale(&self) -> f64 {
        f64::from(u32::MAX) / f64::from(self.covered_below.max(1))
    }

    /// Marks all records as obsolete. The caller must already have invalidated all key IDs.
    pub(super) fn clear(&mut self) {
        *self = Removals { buckets: std::mem::take(&mut self.buckets), is_obsolete: true, ..Removals::new() };
    }

    /// Adapts the sampling rate to `count`, the current number of keys.
    pub(super) fn cron(&mut self, count: usize) {
        if self.is_obsolete {
            self.buckets = Vec::new();
        }
        self.recorded_below = (u64::from(u32::MAX) * SAMPLED_KEYS as u64 / count.max(SAMPLED_KEYS) as u64) as u32;
        self.covered_below = self.covered_below.min(self.recorded_below);
        self.next_covered_below = self.next_covered_below.min(self.recorded_below);
    }

    /// Records the removal of a key. Returns true if the table has grown.
    pub(super) fn insert(&mut self, id: KeyId, cause: Cause) -> bool {
        let state = match cause {
            Cause::Evicted { expire_at: Some(ms) } => (ms / 1000).clamp(EXPIRED.into(), u32::MAX.into()) as u32,
            Cause::Evicted { expire_at: None } => u32::MAX,
            Cause::Expired => EXPIRED,
            Cause::Deleted => DELETED,
            Cause::Unknown => UNKNOWN,
        };
        let tag = id.0 as u32;
        let must_grow = self.buckets.len() < BUCKETS_MAX
            && self.buckets.get(self.index_of(tag)).is_none_or(|bucket| bucket[WAYS - 1].state != VACANT);
        if must_grow {
            self.grow();
        }
        let index = self.index_of(tag);
        let mut moving = Record { tag, state };
        for record in &mut self.buckets[index] {
            std::mem::swap(record, &mut moving);
            if moving.tag == tag || moving.state == VACANT {
                break;
            }
        }
        self.insertions += 1;
        self.is_obsolete = false;
        if self.insertions == BUCKETS_MAX * WAYS {
            self.covered_below = std::mem::replace(&mut self.next_covered_below, self.recorded_below);
            self.insertions = 0;
        }
        must_grow
    }

    /// Changes the recorded cause of a key's removal from eviction to deletion.
    pub(super) fn invalidate(&mut self, id: KeyId) {
        if let Some(record) = self.find(id).filter(|record| record.state > EXPIRED) {
            record.state = DELETED;
        }
    }

    /// The miss-cause counter to which a miss on this key is attributed.
    pub(super) fn explain(&mut self, id: KeyId, now: UnixMillis) -> Figure {
        match self.find(id).map_or(VACANT, |record| record.state) {
            VACANT => Figure::MissesNeverSeen,
            DELETED => Figure::MissesDeleted,
            UNKNOWN => Figure::MissesUnknown,
            expire_at if i64::from(expire_at) < now.seconds() => Figure::MissesExpired,
            _ => Figure::MissesEvicted,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        footprint::of_vec(&self.buckets)
    }

    fn find(&mut self, id: KeyId) -> Option<&mut Record> {
        let index = self.index_of(id.0 as u32);
        self.buckets.get_mut(index)?.iter_mut().find(|record| record.tag == id.0 as u32)
    }

    fn index_of(&self, tag: u32) -> usize {
        tag as usize & self.buckets.len().wrapping_sub(1)
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![[Record::default(); WAYS]; (2 * self.buckets.len()).max(1)];
        for bucket in std::mem::replace(&mut self.buckets, larger) {
            for record in bucket.into_iter().take_while(|record| record.state != VACANT) {
                let index = self.index_of(record.tag);
                if let Some(vacant) = self.buckets[index].iter_mut().find(|other| other.state == VACANT) {
                    *vacant = record;
                }
            }
        }
    }
}
