//! Recompresses the last values of old dictionaries, which would otherwise keep new dictionaries from being trained.
//! The scan queues these values. They usually grow, so they use only free memory.

use super::{Keyspace, find};
use crate::storage::alloc::good_size;
use crate::storage::{NewValue, Type, Value};
use crate::types::prefix_hash;

/// The most by which a compressed string, with its headers, is longer than the plain one.
const EXPANSION_BYTES_MAX: usize = 64;

impl Keyspace {
    pub fn wants_recompression(&self) -> bool {
        !self.compression.to_recompress.is_empty()
    }

    /// Recompresses the next queued value. Returns false if there is none, or if it might grow by more than
    /// `free_bytes`. Such a value returns to the end of the queue.
    pub fn recompress_one(&mut self, free_bytes: usize) -> bool {
        let state = &mut self.compression;
        let Some(record) = state.to_recompress.pop_front() else { return false };
        let Some(codec) = &state.codec else { return true };
        let Some(mut entry) = find(&mut self.dbs, &mut self.arrivals, record) else { return true };
        let Value::Compressed(old) = entry.value() else { return true };
        if !codec.has_sparse_dictionary(old) {
            return true;
        }
        let header_bytes = entry.read().used() - old.stored_len();
        let new_bytes_max = good_size(header_bytes + old.plain_len() + EXPANSION_BYTES_MAX);
        let growth_bytes_max = new_bytes_max.saturating_sub(entry.read().allocated_bytes());
        if growth_bytes_max > free_bytes {
            state.to_recompress.push_back(record);
            return false;
        }
        if let Some(new) = codec.recompress(prefix_hash(entry.read().key()), old) {
            entry.replace_value(Type::String, NewValue::Compressed(new.read()));
            self.cache_stats.note_resize(record.db, record.hash, entry.read());
        }
        true
    }
}
