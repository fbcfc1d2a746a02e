//! `Incoming`: the buffer into which a long argument is read, and which then becomes the stored value. The full buffer
//! for a very long argument is allocated only after its first megabyte has arrived. Unfilled capacity is not resident
//! yet, so it is excluded from `used_memory`.

use super::{alloc, prefetch_spare_capacity};

/// The maximum size of the initial allocation for an argument.
const FIRST_MAX: usize = 1 << 20;
/// The maximum size of one read.
const SPACE_MAX: usize = 512 * 1024;
/// The maximum number of bytes that the last read may receive beyond the argument: the CRLF, and usually the rest of
/// the request.
const TRAILER_MAX: usize = 512;
const LINE_END: usize = 2;

/// A long argument that is being received.
#[derive(Debug)]
pub struct Incoming {
    /// The bytes of the argument received so far. `read` keeps zeroed space after them, so that the space is zeroed
    /// only once.
    bytes: Vec<u8>,
    /// The bytes received after the argument. They are stored separately, so that the value's allocation has the exact
    /// size.
    trailer: Vec<u8>,
    /// Bytes received, including the trailer.
    filled: usize,
    argument_len: usize,
    /// The unfilled capacity that is excluded from `used_memory`.
    excluded_bytes: usize,
    is_prefetched: bool,
}

impl Incoming {
    /// Starts with `beginning`, the bytes received so far, which may extend beyond the argument. `total` is the
    /// argument's length including its CRLF.
    pub fn new(beginning: &[u8], total: usize) -> Incoming {
        let argument_len = total.saturating_sub(LINE_END);
        let (argument, trailer) = beginning.split_at(beginning.len().min(argument_len));
        let mut bytes = Vec::with_capacity(argument_len.min(FIRST_MAX).max(argument.len()));
        bytes.extend_from_slice(argument);
        let mut incoming = Incoming {
            bytes,
            trailer: trailer.to_vec(),
            filled: beginning.len(),
            argument_len,
            excluded_bytes: 0,
            is_prefetched: false,
        };
        incoming.update_excluded_bytes();
        incoming
    }

    /// Bytes that have arrived.
    #[allow(clippy::len_without_is_empty, reason = "whether it is complete is what matters")]
    pub fn len(&self) -> usize {
        self.filled
    }

    /// The number of bytes not received yet.
    pub fn missing(&self) -> usize {
        (self.argument_len + LINE_END).saturating_sub(self.filled)
    }

    /// Moves the buffer out, for reading on another thread. Until it is put back, `self` is a placeholder that supports
    /// only `len` and `missing`.
    pub fn lend(&mut self) -> Incoming {
        // Reserve here: capacity allocated on another thread would briefly count as used memory, and could cause
        // eviction.
        self.reserve();
        self.update_excluded_bytes();
        let placeholder = Incoming { bytes: Vec::new(), trailer: Vec::new(), excluded_bytes: 0, ..*self };
        std::mem::replace(self, placeholder)
    }

    /// Calls `read` with a buffer for the next bytes. That buffer is empty only if no bytes are missing. Returns the
    /// result of `read`, which is the number of bytes that it wrote.
    pub fn read<E>(&mut self, read: impl FnOnce(&mut [u8]) -> Result<usize, E>) -> Result<usize, E> {
        let filled = self.filled;
        let space = self.reserve();
        let count = if space == 0 {
            let line_end = &mut [0; LINE_END][..self.missing()];
            read(line_end).inspect(|&count| self.trailer.extend_from_slice(&line_end[..count]))?
        } else {
            self.bytes.resize(self.bytes.len().max(filled + space), 0);
            self.update_excluded_bytes();
            read(&mut self.bytes[filled..filled + space])?.min(space)
        };
        self.filled += count;
        Ok(count)
    }

    /// Like the method `read`, without zeroing the buffer first. The callback receives the argument's vector, a byte
    /// limit and a slice for the trailer. It appends up to the limit to the vector without reallocating it, writes any
    /// further bytes to the slice, and returns the total.
    pub fn append<E>(
        &mut self,
        read: impl FnOnce(&mut Vec<u8>, usize, &mut [u8]) -> Result<usize, E>,
    ) -> Result<usize, E> {
        self.bytes.truncate(self.filled);
        let space = self.reserve();
        // Prefetching happens here because `new` may run on another core.
        if !std::mem::replace(&mut self.is_prefetched, true) {
            prefetch_spare_capacity(&self.bytes);
        }
        let trailer = &mut [0; TRAILER_MAX][..if self.filled + space >= self.argument_len { TRAILER_MAX } else { 0 }];
        let result = read(&mut self.bytes, space, trailer);
        self.update_excluded_bytes();
        let count = result?;
        self.trailer.extend_from_slice(&trailer[..count.saturating_sub(space)]);
        self.filled += count;
        Ok(count)
    }

    /// Drops the received bytes, so that only the rest remains of the argument. Does nothing while the buffer is lent.
    pub fn discard_received(&mut self) {
        let is_lent = self.bytes.capacity() == 0;
        if is_lent || self.filled >= self.argument_len {
            return;
        }
        self.argument_len -= self.filled;
        self.filled = 0;
        self.bytes.clear();
        self.bytes.shrink_to(self.argument_len.min(FIRST_MAX));
        self.update_excluded_bytes();
    }

    /// Ensures capacity for the next read of the argument, and returns the maximum size of that read.
    fn reserve(&mut self) -> usize {
        let missing = self.argument_len.saturating_sub(self.filled);
        // If the full size cannot be allocated, the buffer doubles instead: the remaining bytes may never arrive.
        if self.filled == self.bytes.capacity() && self.bytes.try_reserve_exact(missing).is_err() {
            self.bytes.reserve_exact(missing.min(self.filled));
        }
        missing.min(SPACE_MAX).min(self.bytes.capacity().saturating_sub(self.filled))
    }

    fn update_excluded_bytes(&mut self) {
        let now = self.bytes.capacity() - self.bytes.len();
        alloc::set_aside(now as i64 - self.excluded_bytes as i64);
        self.excluded_bytes = now;
    }

    /// The complete argument, and the bytes that followed its line end.
    pub fn into_bytes(mut self) -> (Vec<u8>, Vec<u8>) {
        assert_eq!(self.missing(), 0);
        (std::mem::take(&mut self.bytes), self.trailer.split_off(LINE_END))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        // Free the buffer first, so that the main thread never counts its unfilled capacity as used memory.
        self.bytes = Vec::new();
        alloc::set_aside(-(self.excluded_bytes as i64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_argument_is_reallocated_only_early_and_counts_only_received_bytes() {
        const TOTAL: usize = (64 << 20) + 2;
        let before = alloc::thread_balance() as usize;
        let mut incoming = Incoming::new(b"abc", TOTAL);
        let (mut moves, mut moved, mut place) = (0, 0, incoming.bytes.as_ptr());
        while incoming.missing() > 0 {
            let offered = incoming.read(|space| {
                Ok::<_, ()>({
                    let count = space.len().min(100_000);
                    space[..count].fill(b'x');
                    count
                })
            });
            assert!(offered.expect("no error") > 0);
            if place != incoming.bytes.as_ptr() {
                (moves, moved, place) = (moves + 1, moved + incoming.len(), incoming.bytes.as_ptr());
            }
            if cfg!(not(any(miri, fuzzing))) {
                let counted = alloc::thread_balance() as usize - before - incoming.excluded_bytes;
                assert!(counted <= incoming.len() + FIRST_MAX, "{counted} bytes for {}", incoming.len());
            }
        }
        assert!(moves <= 3 && moved <= 3 << 20, "{moves} moves, {moved} bytes");
        assert!(matches!(incoming.read(|space| Err(space.len())), Err(0)));
        let (bytes, rest) = incoming.into_bytes();
        assert!(bytes.starts_with(b"abcx") && bytes.capacity() == TOTAL - 2 && rest.is_empty());
    }

    #[test]
    fn the_buffer_is_zeroed_once_across_short_reads() {
        let mut incoming = Incoming::new(b"ab", 100_000);
        for _ in 0..3 {
            let _ = incoming.read(|space| {
                space.fill(b'x');
                Ok::<_, ()>(1)
            });
        }
        let _ = incoming.read(|space| {
            assert!(space.iter().all(|&byte| byte == b'x'));
            Ok::<_, ()>(0)
        });
        assert_eq!((incoming.len(), incoming.missing()), (5, 99_995));
        assert!(incoming.bytes.starts_with(b"abxxx"));
    }

    #[test]
    fn bytes_after_the_argument_are_returned() {
        let incoming = Incoming::new(b"hello\r\nPING", 7);
        assert_eq!(incoming.missing(), 0);
        assert_eq!(incoming.into_bytes(), (b"hello".to_vec(), b"PING".to_vec()));
    }

    #[test]
    fn reserved_memory_is_released_when_an_unfinished_argument_is_dropped() {
        let mut incoming = Incoming::new(&[b'x'; FIRST_MAX], 100 << 20);
        let _ = incoming.read(|_| Err::<usize, ()>(()));
        assert!(incoming.excluded_bytes >= (99 << 20) - SPACE_MAX - 2 && incoming.len() == FIRST_MAX);
        drop(incoming);
    }
}
