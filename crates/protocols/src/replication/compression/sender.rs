//! Sends the replication log to one replica in frames.
//!
//! **The replica's cursor passes a frame's content only when the socket has taken the frame's last byte.** Compressed
//! bytes that wait are therefore unsent for every rule that reads the cursor, including the proof that the replica is
//! in sync.
//!
//! All frames of a turn are encoded before the first is written. A master that died between two of them would leave
//! its replica with a part of a command, and therefore without that proof.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use smallvec::SmallVec;

use crate::base::{ReplOffset, log};
use crate::replication::Replication;

use super::Traffic;
use super::encoder::{CONTENT_BYTES_MAX, Encoder};
use super::snapshot::SnapshotCompressor;

/// The capacity that the buffer keeps after a turn with large writes.
const BUFFER_BYTES_KEPT: usize = 256 << 10;

/// The sending end of a compressed connection.
#[derive(Default)]
pub struct Sender {
    /// Present while a snapshot is being sent.
    pub snapshot: Option<SnapshotCompressor>,
    encoder: Encoder,
    /// The frames that the socket has not taken completely.
    frames: VecDeque<Frame>,
    /// Between two writes, this ends with the unsent bytes of `frames`.
    buffer: Vec<u8>,
}

struct Frame {
    bytes: usize,
    unsent_bytes: usize,
    content_bytes: usize,
}

/// Passes a replica's waiting frames to `write`, or else new frames with the log up to `end`. Returns the bytes offered
/// and the result, or None if nothing can be sent now.
pub fn send_frames(
    replication: &mut Replication,
    client: u64,
    end: ReplOffset,
    write: impl FnOnce(&mut [IoSlice<'_>]) -> io::Result<usize>,
) -> Option<(usize, io::Result<usize>)> {
    let replica = replication.replicas.get_mut(client)?;
    let sender = replica.compression.as_deref_mut()?;
    let result = if sender.frames.is_empty() {
        if replica.cursor >= end.min(replication.log.end()) {
            return None;
        }
        let mut content: SmallVec<_, 8> = replication.log.in_memory(replica.cursor..end).collect();
        if content.is_empty() {
            let spilled = match replication.log.read(replica.cursor, &mut replica.read_back) {
                // The node is woken when the read from disk completes.
                Ok(None | Some([])) => return None,
                Ok(Some(spilled)) => spilled,
                Err(error) => {
                    log::warning(&format!("Cannot read the replication data buffered on disk: {error}"));
                    return Some((0, Err(error)));
                }
            };
            let len = spilled.len().min((end - replica.cursor) as usize);
            content.push(&spilled[..len]);
        }
        sender.encode_and_write(&content, write)
    } else {
        let start = sender.buffer.len() - sender.unsent_bytes();
        write(&mut [IoSlice::new(&sender.buffer[start..])])
    };
    let offered = sender.unsent_bytes();
    if let Ok(sent) = result {
        replica.cursor += sender.handle_sent(sent, &mut replication.compression_stats.output) as u64;
    }
    Some((offered, result))
}

impl Sender {
    /// The memory of the buffers. zstd allocates its tables outside `used_memory`.
    pub fn memory_bytes(&self) -> usize {
        self.buffer.capacity() + self.snapshot.as_ref().map_or(0, SnapshotCompressor::memory_bytes)
    }

    fn unsent_bytes(&self) -> usize {
        self.frames.iter().map(|frame| frame.unsent_bytes).sum()
    }

    /// Stored payloads are written directly from the log, and are copied only if the socket does not take them.
    fn encode_and_write(
        &mut self,
        content: &[&[u8]],
        write: impl FnOnce(&mut [IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut encoded = SmallVec::<_, 8>::new();
        for part in content.iter().flat_map(|part| part.chunks(CONTENT_BYTES_MAX)) {
            let start = self.buffer.len();
            let stored = self.encoder.encode(part, &mut self.buffer);
            let buffered = start..self.buffer.len();
            let bytes = buffered.len() + stored.len();
            self.frames.push_back(Frame { bytes, unsent_bytes: bytes, content_bytes: part.len() });
            encoded.push((buffered, stored));
        }
        let pieces = encoded.iter().flat_map(|(buffered, stored)| [&self.buffer[buffered.clone()], *stored]);
        let mut slices: SmallVec<_, 16> = pieces.clone().filter(|piece| !piece.is_empty()).map(IoSlice::new).collect();
        let result = write(&mut slices);
        drop(slices);

        let mut skipped_bytes = result.as_ref().copied().unwrap_or(0);
        if skipped_bytes < self.unsent_bytes() {
            let mut unsent = Vec::with_capacity(self.unsent_bytes() - skipped_bytes);
            for piece in pieces {
                let start = skipped_bytes.min(piece.len());
                unsent.extend_from_slice(&piece[start..]);
                skipped_bytes -= start;
            }
            self.buffer = unsent;
        }
        result
    }

    /// Records that the socket has taken `sent` bytes. Returns the size of the content whose frames are now complete.
    fn handle_sent(&mut self, mut sent: usize, traffic: &mut Traffic) -> usize {
        let mut content_bytes = 0;
        while let Some(frame) = self.frames.pop_front_if(|frame| frame.unsent_bytes <= sent) {
            sent -= frame.unsent_bytes;
            content_bytes += frame.content_bytes;
            traffic.count(frame.bytes, frame.content_bytes);
        }
        if let Some(frame) = self.frames.front_mut() {
            frame.unsent_bytes -= sent;
        } else {
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
        content_bytes
    }
}
