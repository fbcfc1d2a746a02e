//! Moves unsent replies to an unnamed temporary file when the process is near its memory limit. Neither pausing nor
//! eviction can bound the reply of one command or transaction, or the replies that precede a pipelined write.
//!
//! The event loop writes and reads the file itself, because it cannot yield within a command. Deliberately absent: the
//! process's limit and the choice of clients (`service::memory`).

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Output, Piece, SHARE_MIN};
use crate::base::disk::{self, Disk, DiskFile};
use crate::base::log;
use crate::resp::Reply;
use crate::storage::alloc;

/// An output that holds less memory than this is not spilled.
pub const SPILLED_OUTPUT_MIN: usize = 256 * 1024;
/// The most bytes that are read back at a time.
const READ_BYTES_MAX: u64 = 128 * 1024;

/// The spill file that the clients of one server share. It is created on demand, and only appended to.
#[derive(Default)]
pub struct Spill {
    /// The allocator's total above which a growing output is spilled.
    threshold: AtomicUsize,
    state: Mutex<State>,
}

/// The location and the bounds of the file.
pub struct SpillSettings {
    pub disk: Arc<dyn Disk>,
    /// The name under which the file is created, in the working directory.
    pub name: PathBuf,
    pub file_bytes_max: u64,
    /// The disk space to leave for a save.
    pub reserved_bytes: u64,
}

#[derive(Default)]
struct State {
    /// None until the process's limit is known.
    settings: Option<SpillSettings>,
    file: Option<Arc<SpillFile>>,
    file_bytes: u64,
    total_bytes: u64,
    /// Set by a failure, and cleared once the file is released. A failed append leaves the file's length unknown.
    is_suspended: bool,
    has_logged_failure: bool,
}

struct SpillFile {
    file: Arc<dyn DiskFile>,
    is_unreadable: AtomicBool,
}

/// Consecutive bytes of one output in the spill file.
pub(super) struct Extent {
    file: Arc<SpillFile>,
    range: Range<u64>,
}

impl Spill {
    /// Lets this output use the file.
    pub fn attach(self: &Arc<Spill>, out: &mut Output) {
        out.spill = Some(self.clone());
    }

    /// Sets the allocator's total above which `spill_excess` acts. Without settings, nothing is spilled.
    pub fn configure(&self, threshold: usize, settings: Option<SpillSettings>) {
        self.threshold.store(threshold, Relaxed);
        self.state().settings = settings;
    }

    /// Can replies be spilled now? Creates the file to find out.
    pub fn is_available(&self) -> bool {
        self.state().append(&[]).is_some()
    }

    /// The bytes that have been spilled since the server started.
    pub fn total_bytes(&self) -> u64 {
        self.state().total_bytes
    }

    /// Has a read failed? Then no output with spilled bytes can be completed.
    pub fn is_unreadable(&self) -> bool {
        self.state().file.as_ref().is_some_and(|file| file.is_unreadable.load(Relaxed))
    }

    /// Returns the file once no output refers to it. Dropping it frees its pages, which may take long.
    pub fn release_unused(&self) -> Option<impl Send + use<>> {
        let mut state = self.state();
        let unused = state.file.take_if(|file| Arc::strong_count(file) == 1);
        if state.file.is_none() {
            (state.file_bytes, state.is_suspended) = (0, false);
        }
        unused
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Spills as much of a large output as the process holds above the threshold. Call it between commands.
#[cold]
pub fn spill_excess(out: &mut Output) {
    if out.owned >= SPILLED_OUTPUT_MIN
        && let Some(spill) = &out.spill
    {
        let excess = alloc::used_memory().saturating_sub(spill.threshold.load(Relaxed));
        spill_output(out, excess);
    }
}

/// `spill_excess` for a handler that writes many values, before the one at `index`. The reply's header must already be
/// written, because it cannot be inserted into spilled bytes.
#[inline(always)]
pub fn spill_excess_reply(reply: &mut Reply<'_>, index: usize) {
    const CHECK_PERIOD: usize = 64;
    if index % CHECK_PERIOD == CHECK_PERIOD - 1 {
        spill_excess(reply.output());
    }
}

/// Spills the oldest buffers of an output until `wanted_bytes` of memory are freed. Returns the freed bytes.
pub fn spill_output(out: &mut Output, wanted_bytes: usize) -> usize {
    let Some(spill) = &out.spill else { return 0 };
    // The first piece may be partly sent.
    let mut index = out.unspilled_from.saturating_sub(out.first_piece).max(1) as usize;
    let mut freed = 0;
    while freed < wanted_bytes
        && let Some(piece) = out.pieces.get_mut(index)
    {
        if let Piece::Bytes(bytes) = piece
            && bytes.len() >= SHARE_MIN
        {
            let Some(extent) = spill.state().append(bytes) else { break };
            out.spilled += extent.len();
            freed += std::mem::replace(piece, Piece::Spilled(extent)).owned_bytes();
        }
        index += 1;
    }
    out.unspilled_from = out.first_piece + index as u64;
    out.owned -= freed;
    freed
}

/// The unsent bytes of an output that are in the spill file.
pub fn spilled_bytes(out: &Output) -> usize {
    out.spilled
}

impl Output {
    /// Reads the start of the first piece back into memory. After a failure, the output makes no further progress.
    #[cold]
    pub(super) fn read_back(&mut self) {
        let Some(Piece::Spilled(extent)) = self.pieces.front_mut() else { return };
        let Some(bytes) = extent.take_front() else { return };
        self.spilled -= bytes.len();
        if extent.range.is_empty() {
            self.pieces.pop_front();
        }
        let piece = Piece::Bytes(bytes);
        self.owned += piece.owned_bytes();
        self.pieces.push_front(piece);
    }
}

impl Extent {
    pub(super) fn len(&self) -> usize {
        (self.range.end - self.range.start) as usize
    }

    /// The extent of the first `len` bytes.
    pub(super) fn prefix(self, len: usize) -> Extent {
        Extent { range: self.range.start..self.range.start + len as u64, ..self }
    }

    fn take_front(&mut self) -> Option<Vec<u8>> {
        if self.file.is_unreadable.load(Relaxed) {
            return None;
        }
        let len = (self.range.end - self.range.start).min(READ_BYTES_MAX);
        match self.file.file.read_at(self.range.start, len as usize) {
            Ok(bytes) => {
                self.range.start += len;
                Some(bytes)
            }
            Err(error) => {
                log::warning(&format!("Cannot read spilled replies; closing their clients: {}", disk::reason(&error)));
                self.file.is_unreadable.store(true, Relaxed);
                None
            }
        }
    }
}

impl State {
    fn append(&mut self, bytes: &[u8]) -> Option<Extent> {
        let settings = self.settings.as_ref().filter(|_| !self.is_suspended)?;
        let range = self.file_bytes..self.file_bytes + bytes.len() as u64;
        match settings.append(&mut self.file, bytes, range.end) {
            Ok(file) => {
                if self.total_bytes == 0 && !bytes.is_empty() {
                    log::notice("The process is near its memory limit; spilling unsent replies to a file in dir");
                }
                self.file_bytes = range.end;
                self.total_bytes += bytes.len() as u64;
                Some(Extent { file, range })
            }
            Err(error) => {
                self.is_suspended = true;
                if !std::mem::replace(&mut self.has_logged_failure, true) {
                    log::warning(&format!(
                        "The process is near its memory limit, and cannot spill unsent replies to dir: {}",
                        disk::reason(&error)
                    ));
                }
                None
            }
        }
    }
}

impl SpillSettings {
    /// Appends bytes that take the file to the length `end`. Creates the file if there is none.
    fn append(&self, file: &mut Option<Arc<SpillFile>>, bytes: &[u8], end: u64) -> io::Result<Arc<SpillFile>> {
        let dir = Path::new(".");
        if end > self.file_bytes_max {
            return Err(io::Error::other("the file has reached the size of the memory limit"));
        }
        if self.disk.free_bytes(dir).is_some_and(|free| free < end.max(self.reserved_bytes) + bytes.len() as u64) {
            return Err(io::Error::other("too little free disk space"));
        }
        let file = match file {
            Some(file) => file,
            None if self.disk.is_in_memory(dir) => return Err(io::Error::other("its file system is in memory")),
            None => {
                let created = self.disk.create(&self.name)?;
                self.disk.remove(&self.name)?;
                file.insert(Arc::new(SpillFile { file: created, is_unreadable: AtomicBool::new(false) }))
            }
        };
        disk::append_all(&*file.file, bytes)?;
        Ok(file.clone())
    }
}

impl fmt::Debug for Spill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spill")
    }
}

impl fmt::Debug for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Extent({:?})", self.range)
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use crate::base::rng::Rng;
    use crate::resp::Proto;
    use crate::resp::output::Detached;
    use crate::storage::Shared;

    /// An output whose spill file exists already, because a `MemoryDisk` would be refused.
    fn spilling_output(disk: &MemoryDisk) -> (Arc<Spill>, Output) {
        let (spill, mut out) = (Arc::<Spill>::default(), Output::default());
        let (disk, name) = (Arc::new(disk.clone()), PathBuf::from("replies"));
        let file = SpillFile { file: disk.create(&name).unwrap(), is_unreadable: AtomicBool::new(false) };
        spill.configure(0, Some(SpillSettings { disk, name, file_bytes_max: 64 << 20, reserved_bytes: 1 << 20 }));
        spill.state().file = Some(Arc::new(file));
        spill.attach(&mut out);
        (spill, out)
    }

    fn write_megabyte(out: &mut Output) {
        (0..1000).for_each(|index| Reply::new(out, Proto::Resp2).raw(&[index as u8; 1000]));
    }

    fn send(out: &mut Output, len_max: usize, is_detached: bool) -> Vec<u8> {
        out.write_on();
        if is_detached {
            let mut to = Detached::default();
            out.detach(len_max.min(out.len()), len_max, &mut to);
            return to.chunks.iter().flat_map(|chunk| chunk.bytes(&to.copied)).copied().collect();
        }
        let (slices, count) = out.slices::<4>(len_max);
        let bytes = slices[..count].iter().map(|slice| &slice[..]).collect::<Vec<_>>().concat();
        out.advance(bytes.len());
        bytes
    }

    #[test]
    fn spilling_changes_neither_the_bytes_nor_their_positions() {
        for seed in 0..8 {
            let (spill, mut out) = spilling_output(&MemoryDisk::default());
            let (mut rng, mut expected, mut sent) = (Rng::new(seed), Vec::new(), Vec::new());
            for step in 0..200 {
                let len = 1 + rng.below([100, 40_000, 300_000][step % 3]) as usize;
                let bytes: Vec<u8> = (0..len).map(|index| (index / 7 + step) as u8).collect();
                match rng.below(7) {
                    0..3 => {
                        Reply::new(&mut out, Proto::Resp2).raw(&bytes);
                        expected.extend(bytes);
                    }
                    3 => {
                        expected.extend(&bytes);
                        out.push_blob(Shared::new(bytes));
                    }
                    4 => _ = spill_output(&mut out, len),
                    5 => {
                        let mark = out.mark();
                        out.push_buffer(bytes);
                        spill_output(&mut out, usize::MAX);
                        out.truncate(mark);
                    }
                    _ => sent.extend(send(&mut out, len, seed % 2 == 0)),
                }
                assert_eq!((out.position(), out.len()), (expected.len() as u64, expected.len() - sent.len()));
            }
            assert!(spilled_bytes(&out) > 0);
            assert!(spill.release_unused().is_none());
            while !out.is_empty() {
                sent.extend(send(&mut out, 100_000, seed % 2 == 0));
            }
            assert!(sent == expected, "seed {seed}");
            assert_eq!((out.owned, out.spilled), (0, 0));
            assert!(spill.release_unused().is_some());
        }
    }

    #[test]
    fn replies_stay_in_memory_without_usable_disk_space() {
        let faults: [fn(&MemoryDisk, &Spill); 3] = [
            |disk, _| disk.set_room(1000),
            |disk, _| disk.report_free_bytes(1 << 19),
            // The next file would be created in memory.
            |_, spill| assert!(spill.release_unused().is_some()),
        ];
        for fault in faults {
            let disk = MemoryDisk::default();
            let (spill, mut out) = spilling_output(&disk);
            write_megabyte(&mut out);
            let expected = out.to_vec();
            fault(&disk, &spill);
            assert_eq!(spill_output(&mut out, usize::MAX), 0);
            assert!(!spill.is_available());
            assert!(out.to_vec() == expected);
        }
    }

    #[test]
    fn nothing_is_sent_beyond_bytes_that_cannot_be_read_back() {
        let disk = MemoryDisk::default();
        let (spill, mut out) = spilling_output(&disk);
        write_megabyte(&mut out);
        let expected = out.to_vec();
        spill_excess(&mut out);
        assert!(out.owned < SPILLED_OUTPUT_MIN);
        disk.truncate(Path::new("replies"), 200_000).unwrap();
        let sent: Vec<u8> = (0..100).flat_map(|_| send(&mut out, usize::MAX, false)).collect();
        assert!(spill.is_unreadable());
        assert!(expected.starts_with(&sent));
        assert!((100_000..300_000).contains(&sent.len()));
    }
}
