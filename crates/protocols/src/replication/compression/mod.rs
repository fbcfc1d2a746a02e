//! `repl-compression`: the frames in which a master sends its snapshot and its stream to one replica. Deliberately
//! absent: the choice of the bytes to send, and their meaning. Called by `master_link` and `service::replication`.
//!
//! A replica announces `CAPABILITY`, and a master accepts by repeating it at the end of `+CONTINUE` or `+FULLRESYNC`.
//! Everything after `+CONTINUE`, or after the snapshot's header line, is then sent in frames.
//!
//! ```text
//! 1 byte    `Kind`
//! 3 bytes   length of the payload, little endian
//! 4 bytes   the low half of the XXH3 hash of the payload, little endian, XOR the four bytes above
//! payload
//! ```
//!
//! The compressed payloads are consecutive parts of a zstd stream, so that a short write can refer to earlier ones. Each
//! ends with a flush. Stored payloads are not part of that stream.

pub(crate) mod decoder;
pub(crate) mod encoder;
pub(crate) mod sender;
mod snapshot;
#[cfg(test)]
mod tests;

pub use sender::send_frames;
pub use snapshot::{SnapshotCompressor, mark_frame};

use xxhash_rust::xxh3::xxh3_64;

/// The name of this format in the handshake.
pub const CAPABILITY: &str = "russet-zstd";

const HEADER_BYTES: usize = 8;
/// The maximum size of a frame's payload, and of its decoded content.
const FRAME_BYTES_MAX: usize = 256 << 10;
/// The base 2 logarithm of the distance up to which a payload may refer to earlier content.
const WINDOW_LOG: u32 = 19;

/// The encoding of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The payload is not compressed.
    Stored = 1,
    /// The payload begins a zstd stream, which replaces any earlier one.
    First = 2,
    /// The payload continues the zstd stream.
    Next = 3,
}

/// The traffic of compressed connections in one direction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The bytes of the frames, including their headers.
    pub compressed_bytes: u64,
    /// The bytes of their content.
    pub plain_bytes: u64,
}

/// The counters of INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompressionStats {
    pub input: Traffic,
    pub output: Traffic,
}

impl Kind {
    fn parse(byte: u8) -> Option<Kind> {
        [Kind::Stored, Kind::First, Kind::Next].into_iter().find(|kind| *kind as u8 == byte)
    }
}

impl Traffic {
    fn count(&mut self, compressed_bytes: usize, plain_bytes: usize) {
        self.compressed_bytes += compressed_bytes as u64;
        self.plain_bytes += plain_bytes as u64;
    }
}

fn header(kind: Kind, payload: &[u8]) -> [u8; HEADER_BYTES] {
    assert!(payload.len() <= FRAME_BYTES_MAX, "a payload is within the limit");
    let kind_and_len = kind as u64 | ((payload.len() as u64) << 8);
    // The CRC-64 of RDB files uses AVX-512, after which some CPUs run the whole event loop more slowly.
    let checksum = xxh3_64(payload) ^ kind_and_len;
    (kind_and_len | (checksum << 32)).to_le_bytes()
}
