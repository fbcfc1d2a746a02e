//! RDB files that Valkey compresses as a whole (`rdbcompression lz4`). Russet reads them, but does not write them.
//!
//! ```text
//! "VCS" | version: 1 | codec: 1 is LZ4, 2 is zstd | 0 | content: 1 is RDB | one frame of the codec
//! ```
//!
//! The frame's checksums replace the CRC of the file inside. In an AOF, uncompressed commands may follow the frame.

use std::io::{self, Read};

use lz4_flex::frame::FrameDecoder;

pub(super) const MAGIC: &[u8; 3] = b"VCS";

/// Checks the four bytes after the magic. The error names what is unsupported.
pub(super) fn check_envelope(envelope: [u8; 4]) -> Result<(), &'static str> {
    match envelope {
        [1, 1, 0, 1] => Ok(()),
        [1, 2, 0, 1] => Err("zstd"),
        _ => Err("an unknown codec or envelope"),
    }
}

pub(super) type Frame<'a> = FrameDecoder<FrameInput<'a>>;

/// The input of a frame decoder: the underlying file. The decoder reads nothing beyond its frame.
pub(super) struct FrameInput<'a> {
    pub(super) file: Box<dyn Read + Send + 'a>,
    pub(super) offset: u64,
}

impl Read for FrameInput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        if count == 0 && !buffer.is_empty() {
            // Otherwise the decoder would mistake the end of the file for the end of the frame, and skip the checksum.
            return Err(io::Error::other("the file is truncated"));
        }
        self.offset += count as u64;
        Ok(count)
    }
}

pub(super) fn read(frame: &mut Frame<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    frame.read(buffer).map_err(|error| io::Error::other(format!("Cannot decompress the LZ4 frame: {error}")))
}
