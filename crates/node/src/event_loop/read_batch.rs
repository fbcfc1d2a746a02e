//! The bytes of several clients' reads, parsed ahead of their execution, so that keys can be prefetched across clients and
//! an I/O thread can do the parsing. `input` executes a batch.
//!
//! Parsing is speculative: it assumes that each read starts with a request of an authenticated client. If that turns out to
//! be wrong, the parsed requests are ignored and the bytes take the ordinary path.

use std::ops::Range;

use crate::base::{KeyHasher, Table};
use crate::resp::{Parser, RequestLimits, Status, parse_complete};
use crate::state::{ClientId, ClientIndex};

/// The maximum number of bytes of one read from a connection. Less than any `proto-max-bulk-len`.
pub const READ_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of requests of one read that are parsed ahead. More would not fit in a client's time slice.
const REQUESTS_PER_READ_MAX: usize = 256;
/// Memory for this many arguments is kept from one batch to the next.
const ARGS_KEPT: usize = 4096;

/// Reads in the order in which they are executed.
#[derive(Debug)]
pub struct ReadBatch {
    pub(super) bytes: Box<[u8]>,
    pub reads: Vec<Read>,
    pub(super) requests: Vec<Request>,
    /// The range of each argument in `bytes`.
    pub(super) args: Vec<Range<u32>>,
    /// The number of reads that have been taken for execution.
    taken: usize,
    /// The number of requests whose keys have been prefetched or skipped.
    pub(super) prefetched: usize,
    parser: Parser,
}

/// The result of one read from a client's socket.
#[derive(Clone, Debug)]
pub struct Read {
    pub index: ClientIndex,
    pub client: ClientId,
    pub(super) bytes: Range<u32>,
    /// The complete requests at the start of `bytes`.
    pub(super) requests: Range<u32>,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) client_index: ClientIndex,
    /// The offset after the request's last byte.
    pub(super) end: u32,
    pub(super) args: Range<u32>,
    /// The index of the argument that is probably the request's first key. `hash` is the hash of that argument, if it
    /// exists.
    pub(super) key: u32,
    pub(super) hash: u64,
}

impl ReadBatch {
    /// Creates a batch that accepts reads until it holds more than `bytes` bytes.
    pub fn new(bytes: usize) -> ReadBatch {
        ReadBatch {
            bytes: vec![0; bytes + READ_BYTES_MAX].into_boxed_slice(),
            reads: Vec::new(),
            requests: Vec::new(),
            args: Vec::new(),
            taken: 0,
            prefetched: 0,
            parser: Parser::default(),
        }
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.filled() + READ_BYTES_MAX > self.bytes.len()
    }

    #[inline]
    pub fn request_count(&self) -> usize {
        self.requests.len()
    }

    #[inline]
    fn filled(&self) -> usize {
        self.reads.last().map_or(0, |read| read.bytes.end as usize)
    }

    /// The buffer for the next read. The batch must not be full.
    #[inline]
    pub fn buffer(&mut self) -> &mut [u8] {
        let filled = self.filled();
        &mut self.bytes[filled..filled + READ_BYTES_MAX]
    }

    /// Do the first `count` bytes of `buffer` end within a long argument of their first request?
    pub fn starts_long_argument(&mut self, count: usize) -> bool {
        let start = self.filled();
        let limits = RequestLimits { bulk_max: i64::from(i32::MAX), authenticated: true };
        self.parser.reset();
        matches!(self.parser.parse(&self.bytes[start..start + count], limits), Ok(Status::Big { .. }))
    }

    /// Adds the first `count` bytes of `buffer` as a read of this client, and parses them.
    pub fn push(&mut self, index: ClientIndex, client: ClientId, count: usize, hasher: KeyHasher) {
        let start = self.filled();
        let first_request = self.requests.len();
        let mut offset = start;
        let end = start + count;
        while offset < end && self.requests.len() - first_request < REQUESTS_PER_READ_MAX {
            let first_arg = self.args.len();
            let Some(next) = parse_complete(&self.bytes[..end], offset, &mut self.args) else {
                self.args.truncate(first_arg);
                break;
            };
            offset = next;
            let arg = |number: usize| self.args.get(first_arg + number).map(|range| &self.bytes[widen(range)]);
            let key = match arg(0) {
                Some(name @ [b'e' | b'E' | b'f' | b'F', ..]) => first_key(name),
                _ => 1,
            };
            self.requests.push(Request {
                client_index: index,
                end: offset as u32,
                args: first_arg as u32..self.args.len() as u32,
                key: key as u32,
                hash: arg(key).map_or(0, |key| hasher.hash(key)),
            });
        }
        let requests = first_request as u32..self.requests.len() as u32;
        self.reads.push(Read { index, client, bytes: start as u32..end as u32, requests });
    }

    /// The next read to execute.
    #[inline]
    pub fn take(&mut self) -> Option<Read> {
        self.reads.get(self.taken).cloned().inspect(|_| self.taken += 1)
    }

    /// Has every read been taken?
    #[inline]
    pub fn is_done(&self) -> bool {
        self.taken == self.reads.len()
    }

    /// Empties the batch for its next use.
    #[inline]
    pub fn clear(&mut self) {
        if self.args.capacity() > ARGS_KEPT {
            self.args = Vec::new();
            self.requests = Vec::new();
        }
        self.reads.clear();
        self.requests.clear();
        self.args.clear();
        self.taken = 0;
        self.prefetched = 0;
    }

    /// Releases the unused capacity of the lists, and returns their memory.
    pub fn shrink_lists(&mut self) -> usize {
        self.parser.reset();
        self.reads.shrink_if_sparse()
            + self.requests.shrink_if_sparse()
            + self.args.shrink_if_sparse()
            + self.parser.args.shrink_if_sparse()
    }
}

#[inline]
pub(super) fn widen(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

/// Guesses the index of the first key of a request whose name begins with E or F, such as EVAL or FCALL. A wrong guess
/// only wastes a prefetch.
#[cold]
pub(super) fn first_key(name: &[u8]) -> usize {
    const SCRIPT_COMMANDS: [&[u8]; 6] = [b"eval", b"evalsha", b"fcall", b"eval_ro", b"evalsha_ro", b"fcall_ro"];
    if SCRIPT_COMMANDS.iter().any(|command| name.eq_ignore_ascii_case(command)) { 3 } else { 1 }
}
