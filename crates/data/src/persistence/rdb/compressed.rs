//! RDB files that Valkey compresses as a whole (`rdbcompression lz4` or `zstd`). Russet reads them, but does not write them.
//!
//! ```text
//! "VCS" | version: 1 | codec: 1 is LZ4, 2 is zstd | 0 | content: 1 is RDB | one frame of the codec
//! ```
//!
//! The frame's checksums replace the CRC of the file inside. In an AOF, uncompressed commands may follow the frame.

use std::io::{self, Read};

use lz4_flex::frame::FrameDecoder;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

pub(super) const MAGIC: &[u8; 3] = b"VCS";

#[derive(Clone, Copy)]
pub(super) enum Codec {
    Lz4,
    Zstd,
}

/// Checks the four bytes after the magic. The error names what is unsupported.
pub(super) fn check_envelope(envelope: [u8; 4]) -> Result<Codec, &'static str> {
    match envelope {
        [1, 1, 0, 1] => Ok(Codec::Lz4),
        [1, 2, 0, 1] => Ok(Codec::Zstd),
        _ => Err("an unknown codec or envelope"),
    }
}

/// The decoder of one frame.
pub(super) enum Frame<'a> {
    Lz4(FrameDecoder<FrameInput<'a>>),
    Zstd(ZstdFrame<'a>),
}

pub(super) struct ZstdFrame<'a> {
    input: FrameInput<'a>,
    context: DCtx<'static>,
    /// The bytes last read from the input, and how many of them the context has consumed.
    pending: Vec<u8>,
    consumed: usize,
    has_ended: bool,
}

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

impl<'a> Frame<'a> {
    pub(super) fn new(codec: Codec, input: FrameInput<'a>) -> Frame<'a> {
        match codec {
            Codec::Lz4 => Frame::Lz4(FrameDecoder::new(input)),
            Codec::Zstd => Frame::Zstd(ZstdFrame {
                input,
                context: DCtx::create(),
                pending: Vec::new(),
                consumed: 0,
                has_ended: false,
            }),
        }
    }

    /// The offset in the file.
    pub(super) fn offset(&self) -> u64 {
        match self {
            Frame::Lz4(decoder) => decoder.get_ref().offset,
            Frame::Zstd(frame) => frame.input.offset,
        }
    }

    pub(super) fn into_input(self) -> FrameInput<'a> {
        match self {
            Frame::Lz4(decoder) => decoder.into_inner(),
            Frame::Zstd(frame) => frame.input,
        }
    }

    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (name, result) = match self {
            Frame::Lz4(decoder) => ("LZ4", decoder.read(buffer)),
            Frame::Zstd(frame) => ("zstd", frame.read(buffer)),
        };
        result.map_err(|error| io::Error::other(format!("Cannot decompress the {name} frame: {error}")))
    }
}

impl ZstdFrame<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        /// More than any block of a frame.
        const READ_BYTES_MAX: usize = 256 << 10;
        while !self.has_ended {
            let mut output = OutBuffer::around(&mut *buffer);
            let mut input = InBuffer::around(&self.pending[self.consumed..]);
            let wanted = self.context.decompress_stream(&mut output, &mut input);
            let wanted = wanted.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
            self.consumed += input.pos();
            self.has_ended = wanted == 0;
            if output.pos() > 0 {
                return Ok(output.pos());
            }
            // Reading only what the context asks for leaves the bytes after the frame in the file.
            if self.consumed == self.pending.len() {
                self.pending.resize(wanted.min(READ_BYTES_MAX), 0);
                self.input.read_exact(&mut self.pending)?;
                self.consumed = 0;
            }
        }
        Ok(0)
    }
}
