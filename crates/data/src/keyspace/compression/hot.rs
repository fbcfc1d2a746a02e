//! Frequently read (*hot*) strings, which are kept uncompressed.
//!
//! A few reads of compressed strings are sampled. The first sampled read marks a string and the second decompresses it,
//! so reading every key once decompresses nothing. Decompressed strings form a CLOCK queue: a string that was not read
//! between two visits is compressed again.

use crate::base::{MonoTime, Rng};
use crate::keyspace::{DbIndex, Keyspace};
use crate::storage::alloc::good_size;
use crate::storage::{EntryMut, Shared, Type, Value};
use crate::types::string;

use super::{Compression, RECORDS_MAX, Record, find};

const READS_PER_SAMPLE: u64 = 16;
/// The maximum number of strings that wait for free memory to be decompressed. Newer requests displace older ones.
const WANTED_MAX: usize = 256;
const VISIT_US: u64 = 20_000_000;

impl Compression {
    /// Records a read, to detect hot strings. Called for each read while compression is enabled.
    pub(in crate::keyspace) fn note_read(&mut self, db: DbIndex, hash: u64, entry: &mut EntryMut<'_>, rng: &mut Rng) {
        if entry.read().is_hot() {
            entry.set_referenced(true);
        } else if let Value::Compressed(value) = entry.value()
            && rng.next_u64().is_multiple_of(READS_PER_SAMPLE)
        {
            if !entry.read().is_referenced() {
                return entry.set_referenced(true);
            }
            if self.wanted.len() >= WANTED_MAX {
                self.wanted.pop_front();
            }
            self.wanted.push_back(Record { db, hash, len: value.plain_len() as u32 });
            self.wake();
        }
    }

    /// Whether any string is waiting to be decompressed.
    pub fn wants_memory(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// The total length of the hot strings, which are kept uncompressed.
    pub fn hot_bytes(&self) -> usize {
        self.hot_bytes
    }

    fn keep_hot(&mut self, record: Record, now: MonoTime) {
        self.hot_bytes += record.len as usize;
        self.hot.push_back((record, now.plus_us(VISIT_US)));
    }
}

impl Keyspace {
    /// Decompresses the most recently requested string, provided that at least `reserve_bytes` of `free_bytes` remain
    /// afterwards. Returns false if no progress is possible.
    pub fn expand_one(&mut self, free_bytes: usize, reserve_bytes: usize, now: MonoTime) -> bool {
        let state = &mut self.compression;
        let Some(record) = state.wanted.pop_back() else { return false };
        let Some(mut entry) = find(&mut self.dbs, &mut self.arrivals, record) else { return true };
        let Value::Compressed(value) = entry.value() else { return true };
        if good_size(entry.read().used() + value.plain_len()) + reserve_bytes > free_bytes {
            state.wanted.push_back(record);
            return false;
        }
        let plain = Shared::new(value.decompress());
        entry.replace_value(Type::String, string::new_bytes(&plain, Some(plain.clone())));
        if state.is_enabled() {
            entry.set_hot(true);
            entry.set_referenced(false);
            state.keep_hot(Record { len: plain.len() as u32, ..record }, now);
        }
        true
    }

    /// Checks whether the oldest hot string should be compressed again. Returns false, and does nothing, unless its
    /// check is due or the hot strings exceed `bytes_max`.
    pub fn cool_one(&mut self, bytes_max: usize, now: MonoTime) -> bool {
        let state = &mut self.compression;
        let is_full = state.hot_bytes > bytes_max || state.hot.len() >= RECORDS_MAX || !state.is_enabled();
        let Some((record, _)) = state.hot.pop_front_if(|(_, at)| is_full || *at <= now) else { return false };
        state.hot_bytes -= record.len as usize;
        let found = find(&mut self.dbs, &mut self.arrivals, record);
        let Some(mut entry) = found.filter(|entry| entry.read().is_hot()) else { return true };
        let is_referenced = entry.read().is_referenced();
        entry.set_referenced(false);
        // The key's value may have been replaced since it was queued.
        let len =
            string::compressible(entry.read()).filter(|plain| state.admits(plain)).map(|plain| plain.len() as u32);
        entry.set_hot(is_referenced && len.is_some());
        match len {
            Some(len) if is_referenced => state.keep_hot(Record { len, ..record }, now),
            Some(len) => state.enqueue(Record { len, ..record }, None),
            None => {}
        }
        true
    }
}
