//! A bounded queue of encoded rows or groups, and its serialization between shards.

use std::collections::VecDeque;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::BYTES_MAX;
use super::value::{Reader, write_sized};
use crate::arguments::check_limit;
use crate::resp::CommandError;

/// A chunk takes no more records once it has this size, so the queue grows and shrinks without large copies.
const CHUNK_BYTES: usize = 32 << 10;

/// The result of one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Partial {
    /// The number of rows that reached the shard's SORTBY or LIMIT.
    pub(crate) seen: u64,
    /// The number of leading rows that the shard omitted for LIMIT. A shard omits rows only if the query has no other
    /// shard.
    pub(super) skipped: u64,
    pub(super) chunks: Vec<Chunk>,
}

/// Complete records, each prefixed with its length.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Chunk(pub Vec<u8>);

/// A queue of byte strings.
#[derive(Default)]
pub(crate) struct Records {
    chunks: VecDeque<Chunk>,
    /// The offset of the next record in the first chunk.
    offset: usize,
    bytes: usize,
}

impl Partial {
    /// A partial result that carries a message of another kind.
    pub(crate) fn carrying(message: Vec<u8>) -> Partial {
        Partial { chunks: vec![Chunk(message)], ..Partial::default() }
    }

    /// The inverse of `carrying`.
    pub(crate) fn carried(&self) -> &[u8] {
        self.chunks.first().map_or(&[], |chunk| &chunk.0)
    }

    /// The size of the rows or groups.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.0.len()).sum()
    }
}

impl Records {
    /// The records of all partial results, in order.
    pub(crate) fn of(partials: Vec<Partial>) -> Result<Records, CommandError> {
        let bytes = partials.iter().map(Partial::memory_bytes).sum();
        check_bytes(bytes)?;
        Ok(Records { chunks: partials.into_iter().flat_map(|partial| partial.chunks).collect(), offset: 0, bytes })
    }

    pub(crate) fn push(&mut self, record: &[u8]) -> Result<(), CommandError> {
        self.bytes += size_of::<u32>() + record.len();
        check_bytes(self.bytes)?;
        let mut chunk = self.chunks.pop_back_if(|chunk| chunk.0.len() < CHUNK_BYTES).unwrap_or_default();
        write_sized(record, &mut chunk.0);
        if chunk.0.len() >= CHUNK_BYTES {
            chunk.0.shrink_to_fit();
        }
        self.chunks.push_back(chunk);
        Ok(())
    }

    /// Takes the first record. Fails only for the records of a malformed partial result.
    pub(crate) fn pop(&mut self) -> Result<Option<&[u8]>, CommandError> {
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.0.len() == self.offset) {
            self.bytes -= chunk.0.len();
            self.offset = 0;
        }
        let Some(chunk) = self.chunks.front() else { return Ok(None) };
        let record = Reader(&chunk.0[self.offset..]).sized()?;
        self.offset += size_of::<u32>() + record.len();
        Ok(Some(record))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The chunks of a queue from which no record was taken.
    pub(crate) fn into_chunks(self) -> Vec<Chunk> {
        self.chunks.into()
    }
}

/// Fails if a result or a step holds too many bytes.
pub(crate) fn check_bytes(bytes: usize) -> Result<(), CommandError> {
    check_limit(bytes, BYTES_MAX, "bytes in an aggregation")
}

// Implemented by hand, because derived implementations would process one byte at a time.
impl Serialize for Chunk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Chunk {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Chunk, D::Error> {
        struct Bytes;
        impl serde::de::Visitor<'_> for Bytes {
            type Value = Chunk;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Chunk, E> {
                Ok(Chunk(bytes.to_vec()))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}
