//! Frees the expired idempotency records of streams to which no client adds entries any more.
//!
//! XADD already ignores expired records, so freeing them is not propagated. A replica keeps the records of a stream's
//! last `idmp-duration` until the stream gets another entry.

use std::collections::BTreeSet;

use super::{Db, Keyspace, OnDue};
use crate::storage::stream::Stream;
use crate::storage::{EntryRef, Table, Type};
use crate::types::stream;

/// The number of sweep steps per call and database. A step frees up to 32 records.
const STEPS_MAX: usize = 64;

/// The streams of one database that may have idempotency records.
#[derive(Default)]
pub(super) struct IdempotentStreams {
    /// The hashes of their keys.
    hashes: BTreeSet<u64>,
    /// The hash at which the sweep continues.
    cursor: u64,
}

impl IdempotentStreams {
    /// Must be called when a key gets its value.
    #[inline]
    pub(super) fn insert(&mut self, hash: u64, entry: EntryRef<'_>) {
        if entry.value_type() == Type::Stream && stream::read(entry).is_some_and(Stream::has_idempotency_records) {
            self.hashes.insert(hash);
        }
    }

    /// Must be called when a key loses its value.
    #[inline]
    pub(super) fn remove(&mut self, hash: u64) {
        if !self.hashes.is_empty() {
            self.hashes.remove(&hash);
        }
    }

    pub(super) fn absorb(&mut self, other: IdempotentStreams) {
        self.hashes.extend(other.hashes);
    }

    /// Continues the pass over all streams. `cutoff_of` gives the time before which a stream's records are freed.
    pub(super) fn sweep(&mut self, table: &mut Table, cutoff_of: impl Fn(&Stream) -> u64) {
        for _ in 0..STEPS_MAX {
            let Some(&hash) = self.hashes.range(self.cursor..).next() else {
                self.cursor = 0;
                return;
            };
            let mut entry = table.get_mut_by_hash(hash);
            let Some(stream) = entry.as_mut().and_then(stream::write).filter(|stream| stream.has_idempotency_records())
            else {
                self.hashes.remove(&hash);
                continue;
            };
            let cutoff = cutoff_of(stream);
            let has_more = stream.additions.as_mut().is_some_and(|records| records.sweep(cutoff));
            self.cursor = if has_more { hash } else { hash.wrapping_add(1) };
        }
    }
}

impl Db<'_> {
    /// Must be called after a command has added an idempotency record to the stream at `key`.
    pub fn note_idempotency_record(&mut self, key: &[u8]) {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.dbs[usize::from(self.index.0)].idempotent_streams().hashes.insert(hash);
    }
}

/// Frees some expired records. Called periodically.
pub fn free_idempotency_records(keyspace: &mut Keyspace) {
    let now_ms = keyspace.now.0.max(0) as u64;
    let decides_expiry = keyspace.policy.on_due == OnDue::Delete;
    let cutoff_of = |stream: &Stream| {
        let lifetime_ms = u64::from(stream.idmp_duration) * 1000;
        if decides_expiry {
            return now_ms.saturating_sub(lifetime_ms);
        }
        // A replica must still recognize each duplicate that its master has seen, however late it replays that command.
        // Its clock is therefore the ID of the last entry, unless a client has chosen an ID in the future.
        let master_ms = stream.last_id.ms;
        if master_ms <= now_ms { master_ms.saturating_sub(lifetime_ms) } else { 0 }
    };
    for db in &keyspace.occupied.0 {
        keyspace.dbs[usize::from(db.0)].sweep_idempotency_records(cutoff_of);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::keyspace::DbIndex;
    use crate::storage::stream::{Additions, StreamId};

    /// Is a record from second 1000 with a lifetime of 100 s still there after a sweep?
    fn keeps_record(on_due: OnDue, last_entry_s: u64, now_s: i64) -> bool {
        let mut records = Additions::default();
        records.remember(b"producer", b"id", StreamId::new(1_000_000, 0), 0, 10);
        let mut stream = Stream::new(100, 10);
        stream.last_id = StreamId::new(last_entry_s * 1000, 0);
        stream.additions = Some(Box::new(records));
        let mut keyspace = Keyspace::new(1, 5, KeyOrder::ByHash);
        keyspace.db(DbIndex(0)).add(b"key", Type::Stream, stream::new_value(stream), None);
        keyspace.policy.on_due = on_due;
        keyspace.now = UnixMillis(now_s * 1000);
        free_idempotency_records(&mut keyspace);
        keyspace.db(DbIndex(0)).peek(b"key").and_then(stream::read).is_some_and(Stream::has_idempotency_records)
    }

    #[test]
    fn a_master_frees_records_by_its_clock() {
        assert!(keeps_record(OnDue::Delete, 1000, 1100));
        assert!(!keeps_record(OnDue::Delete, 1000, 1101));
    }

    #[test]
    fn a_replica_frees_only_records_that_have_expired_on_its_master() {
        assert!(keeps_record(OnDue::Hide, 1100, 5000));
        assert!(keeps_record(OnDue::Hide, 9000, 5000));
        assert!(!keeps_record(OnDue::Hide, 1101, 5000));
    }
}
