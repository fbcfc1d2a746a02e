//! The interface of value types that Redis implements as modules. They share one encoding and one `Object` variant.
//! The newest core types use it too, but have RDB types of their own, whose fields are written without tags.
//!
//! To add a type: implement `ModuleValue`, add a variant to `Type`, and follow the compile errors. One asks for the
//! type's RDB id and loader in `types::module`. Snapshots, DUMP, AOF rewrite, replication, slot migration, lazy freeing,
//! defragmentation, MEMORY USAGE and DEBUG DIGEST then work through this interface.

use std::any::Any;

use super::mover::{Mover, NodePlace};
use super::paged::PagedBytes;

/// The error message for a value that needs more memory than the loader may allocate.
pub const TOO_LARGE: &str = "a value that exceeds the available memory";

/// A value of a module type.
pub trait ModuleValue: Any + Send + Sync {
    /// A copy for a snapshot or COPY. It runs on the event loop, so large parts must be `Shared` instead of copied.
    fn clone_shared(&self) -> Box<dyn ModuleValue>;

    /// Bytes of all its allocations.
    fn memory_bytes(&self) -> usize;

    /// Roughly how many allocations it has, which decides whether another thread frees it.
    fn free_effort(&self) -> usize;

    /// Defragments a few tens of KiB of the value, starting at `cursor`. Returns the next cursor, or None at the end.
    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace>;

    /// The function that defragments the box of this value, which `defragment` cannot reach. None leaves it in place.
    #[allow(clippy::type_complexity, reason = "an alias would be another public item")]
    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        None
    }

    /// Passes the parts of each element to `visit`, for DEBUG DIGEST. The order of parts matters, that of elements does not.
    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]]));

    /// Serializes it in the RDB format of Redis's module.
    fn save(&self, out: &mut dyn FieldWriter);

    /// Like `save`, for a snapshot's copy, which may release its parts as they are written.
    fn save_snapshot(self: Box<Self>, out: &mut dyn FieldWriter, _fidelity: Fidelity) {
        self.save(out);
    }
}

/// How a snapshot stores a value that buffers its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fidelity {
    /// With all state that later writes depend on: for a reader that continues with the AOF or the replication stream.
    Exact,
    /// The value is written as Redis would save it, with its buffered input merged.
    Settled,
}

impl Clone for Box<dyn ModuleValue> {
    fn clone(&self) -> Self {
        self.clone_shared()
    }
}

/// Passes the chunks of a long string to a visitor. Every call yields the same chunks.
pub type Chunks<'a> = &'a dyn Fn(&mut dyn FnMut(&[u8]));

/// Receives the fields of a module value during serialization.
pub trait FieldWriter {
    /// An unsigned integer.
    fn number(&mut self, value: u64);

    /// A double.
    fn double(&mut self, value: f64);

    /// A string, which may be compressed.
    fn string(&mut self, bytes: &[u8]);

    /// Writes a string without attempting to compress it.
    fn incompressible(&mut self, bytes: &[u8]);

    /// Writes a string that is generated in chunks. A writer that streams its output never holds the whole string.
    fn chunked(&mut self, chunks: Chunks<'_>) {
        let mut bytes = Vec::new();
        chunks(&mut |chunk| bytes.extend_from_slice(chunk));
        self.string(&bytes);
    }

    /// Writes a string of any size, which is streamed and freed one extent at a time.
    fn paged(&mut self, bytes: PagedBytes);

    /// Lets the writer flush its buffer. A large value calls this after each element.
    fn end_element(&mut self);
}

/// Yields the fields of a serialized module value. An error says what is malformed.
pub trait FieldReader {
    fn number(&mut self) -> Result<u64, &'static str>;

    fn double(&mut self) -> Result<f64, &'static str>;

    /// A string of any size, without a contiguous copy. Fails with `TOO_LARGE` before it exceeds the memory limit.
    fn paged(&mut self) -> Result<PagedBytes, &'static str>;

    /// Accounts for `bytes` that the value allocates beyond the size of its fields. Fails with `TOO_LARGE` if they
    /// exceed the memory limit.
    fn reserve(&mut self, _bytes: usize) -> Result<(), &'static str> {
        Ok(())
    }

    /// Reads the next string into `buffer`, replacing its content.
    fn string<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], &'static str>;
}
