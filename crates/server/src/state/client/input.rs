//! The input of a client that is read but not executed yet. Deliberately absent: its execution (`event_loop::input`).

use std::collections::VecDeque;

use crate::resp::Parser;
use crate::storage::{Incoming, Shared};

/// The size of the chunks of a long backlog. One buffer would need twice the memory whenever it grows.
const CHUNK_BYTES: usize = 256 << 10;

/// Input that is not executed yet: whole requests that must wait, or the beginning of a request.
#[derive(Debug, Default)]
pub struct Partial {
    /// The bytes.
    pub buf: Vec<u8>,
    /// The number of executed bytes in `buf`, which is the offset of the next request. Zero while that request has long
    /// arguments.
    pub done: usize,
    /// How far the next request is parsed.
    pub parser: Parser,
    /// The request's long arguments that have been read completely.
    pub bigs: Vec<Shared<Vec<u8>>>,
    /// The long argument that is being read, including its trailing CRLF.
    pub big: Option<Incoming>,
    /// The input after `buf`. All chunks but the last are full. Empty while there are long arguments.
    pub backlog: VecDeque<Vec<u8>>,
}

impl Partial {
    /// Appends newly read bytes. `is_stopped` is true if they cannot be executed yet.
    pub fn append(&mut self, mut bytes: &[u8], is_stopped: bool) {
        let is_long = is_stopped && self.buf.len() >= CHUNK_BYTES && self.bigs.is_empty() && self.big.is_none();
        if self.backlog.is_empty() && !is_long {
            return self.buf.extend_from_slice(bytes);
        }
        while !bytes.is_empty() {
            let open = self.backlog.pop_back_if(|chunk| chunk.len() < CHUNK_BYTES);
            let mut chunk = open.unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES));
            let (head, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - chunk.len()));
            chunk.extend_from_slice(head);
            self.backlog.push_back(chunk);
            bytes = rest;
        }
    }

    /// Drops the first `done` bytes of `buf`, and moves the next chunk of the backlog to its end.
    pub fn refill(&mut self, done: usize) {
        self.buf.drain(..done);
        self.done = 0;
        self.buf.extend(self.backlog.pop_front().unwrap_or_default());
    }

    /// Bytes that are not executed, without long arguments.
    pub(super) fn buffered_bytes(&self) -> usize {
        let backlog = self.backlog.back().map_or(0, |last| (self.backlog.len() - 1) * CHUNK_BYTES + last.len());
        self.buf.len() - self.done + backlog
    }

    /// The capacity of the buffers that hold the unexecuted bytes.
    pub(super) fn buffer_capacity(&self) -> usize {
        self.buf.capacity() + self.backlog.len() * CHUNK_BYTES
    }
}
