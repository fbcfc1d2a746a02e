//! Diskless load: passes a master's snapshot from the link directly to the loading thread.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::job::Wake;

/// The maximum number of bytes queued for the loader. At this limit, reading from the link pauses.
const UNREAD_MAX: usize = 16 << 20;

#[derive(Default)]
struct Shared {
    unread: AtomicUsize,
    is_whole: AtomicBool,
}

/// The sending half, used by the replication link.
pub struct Feed {
    sender: Sender<Vec<u8>>,
    shared: Arc<Shared>,
}

/// The loading thread's end. A read blocks until bytes arrive, and fails if the transfer is aborted.
pub struct FeedReader {
    receiver: Receiver<Vec<u8>>,
    part: Vec<u8>,
    /// The number of bytes of `part` that have been read.
    at: usize,
    shared: Arc<Shared>,
    wake: Wake,
}

/// Reports whether the whole snapshot has been received.
pub struct Completeness(Arc<Shared>);

impl Feed {
    /// Creates the sending and the receiving half of a feed. `wake` wakes the node, so that it resumes reading from the
    /// link.
    pub fn new(wake: Wake) -> (Feed, FeedReader) {
        let (sender, receiver) = channel();
        let shared: Arc<Shared> = Arc::default();
        let reader = FeedReader { receiver, part: Vec::new(), at: 0, shared: shared.clone(), wake };
        (Feed { sender, shared }, reader)
    }

    /// Passes received bytes to the loader. It never blocks: the caller enforces the limit with `has_room`.
    pub fn push(&self, bytes: Vec<u8>) {
        self.shared.unread.fetch_add(bytes.len(), Ordering::Relaxed);
        // A failed loader has dropped the receiver, and reports the error itself.
        let _ = self.sender.send(bytes);
    }

    /// Marks the snapshot as complete.
    pub fn finish(self) {
        self.shared.is_whole.store(true, Ordering::Release);
    }

    /// Is the queue below its limit?
    pub(crate) fn has_room(&self) -> bool {
        self.memory_bytes() < UNREAD_MAX
    }

    /// Bytes that wait for the loader.
    pub(super) fn memory_bytes(&self) -> usize {
        self.shared.unread.load(Ordering::Relaxed)
    }
}

impl FeedReader {
    /// A handle to check that the snapshot is complete, for a thread that must not block.
    pub fn completeness(&self) -> Completeness {
        Completeness(self.shared.clone())
    }
}

impl Completeness {
    /// Is the snapshot complete, so that no read blocks?
    pub fn is_whole(&self) -> bool {
        self.0.is_whole.load(Ordering::Acquire)
    }
}

impl Read for FeedReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.part.len() {
            self.part = match self.receiver.recv() {
                Ok(part) => part,
                // The `Feed` has been dropped, which is a clean EOF only after `finish`.
                Err(_) if self.shared.is_whole.load(Ordering::Acquire) => return Ok(0),
                Err(_) => return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the snapshot was aborted")),
            };
            self.at = 0;
            let before = self.shared.unread.fetch_sub(self.part.len(), Ordering::Relaxed);
            let has_fallen_below_limit = before >= UNREAD_MAX && before - self.part.len() < UNREAD_MAX;
            if has_fallen_below_limit {
                (self.wake)();
            }
        }
        let count = into.len().min(self.part.len() - self.at);
        into[..count].copy_from_slice(&self.part[self.at..self.at + count]);
        self.at += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_loader_stops_the_link_until_it_has_read() {
        let woken = Arc::new(AtomicUsize::new(0));
        let count = woken.clone();
        let (feed, mut reader) = Feed::new(Arc::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        let mut pushed = 0;
        while feed.has_room() {
            feed.push(vec![pushed; 1 << 20]);
            pushed += 1;
        }
        assert_eq!(usize::from(pushed), UNREAD_MAX >> 20);
        let mut first = [9; 7];
        reader.read_exact(&mut first).unwrap();
        assert!(feed.has_room() && woken.load(Ordering::Relaxed) == 1 && first == [0; 7]);
        assert!(!reader.completeness().is_whole());
        feed.finish();
        let mut rest = Vec::new();
        reader.read_to_end(&mut rest).unwrap();
        assert_eq!((rest.len(), rest.last()), ((16 << 20) - 7, Some(&15)));
    }

    #[test]
    fn an_interrupted_snapshot_is_a_read_error() {
        let (feed, mut reader) = Feed::new(Arc::new(|| {}));
        feed.push(b"REDIS".to_vec());
        drop(feed);
        let mut rest = Vec::new();
        assert_eq!(reader.read_to_end(&mut rest).unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(rest, b"REDIS");
    }
}
