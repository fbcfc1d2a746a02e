//! Moves unsent replies to unnamed temporary files when the process is near its memory limit. This is needed because
//! neither pausing clients nor evicting keys can bound the reply of one command or transaction, or the replies that
//! precede a pipelined write.
//!
//! The event loop writes and reads the files itself, because it cannot yield within a command. Deliberately absent: the
//! process's limit and the choice of clients (`service::memory`).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use super::{HEADER_MAX, Output, Piece};
use crate::base::disk::{self, Disk};
use crate::base::{Content, DiskBudget, TempFile, log};
use crate::storage::{alloc, arena};

/// An output that holds less memory than this is not spilled.
pub const SPILLED_OUTPUT_MIN: usize = 256 * 1024;
/// An output that holds less memory than this is never the reason why the process reaches its limit.
const FATAL_OUTPUT_MIN: usize = 2 << 20;
/// The most bytes that are read back at a time.
const READ_BYTES_MAX: usize = 128 * 1024;
/// The maximum number of spill files. A file's disk space is freed only when no output uses the file. With several
/// files, one stalled client does not keep all of the space allocated.
const FILES_MAX: usize = 4;

/// An output's handle to the spill files. To keep idle connections small, all outputs of a server share one handle, and
/// an output copies it when it first spills.
#[derive(Clone, Default)]
pub struct Spill {
    files: Arc<Files>,
    /// The output's unsent bytes that are in the files.
    spilled_bytes: usize,
    /// The sequence number of the output's first piece that `spill_output` has not examined.
    next_piece: u32,
}

/// The spill files that the clients of one server share. They are created on demand, and only appended to.
#[derive(Default)]
struct Files {
    /// The lowest value of `alloc::used_memory` that has been seen since `configure`.
    used_min: AtomicUsize,
    /// How far the used memory may rise above `used_min` before a growing output is spilled. Freeing memory does not
    /// extend this allowance, because the freed pages may stay resident.
    headroom: AtomicUsize,
    /// The excess over the threshold of spilling from which the resident memory is compared with `State::fatal_size`.
    critical_excess: AtomicUsize,
    /// The memory that `spill_excess` has freed since its last purge.
    unpurged_bytes: AtomicUsize,
    state: Mutex<State>,
}

/// The location and the bounds of the files.
pub struct SpillSettings {
    pub disk: Arc<dyn Disk>,
    /// The name under which each file is created in the working directory, and immediately unlinked.
    pub name: PathBuf,
    /// The maximum total size of the spill files in use. Each file may exceed its share by one piece.
    pub bytes_max: u64,
    pub budget: Arc<DiskBudget>,
}

/// The size of the process at which an output that cannot be spilled overflows.
#[derive(Clone, Copy)]
pub struct FatalSize {
    pub anonymous_bytes: usize,
    /// `Host::anonymous_memory_reader`.
    pub read_anonymous_bytes: fn() -> usize,
}

#[derive(Default)]
struct State {
    /// None until the process's memory limit is known. Nothing is spilled until then.
    settings: Option<SpillSettings>,
    /// None if the process has no limit at which it would be killed.
    fatal_size: Option<FatalSize>,
    /// The open spill files, oldest first. Only the last is appended to.
    files: Vec<Arc<SpillFile>>,
    total_bytes: u64,
    /// Whether the last append succeeded. None if no append has been tried since the last call of `release_unused`.
    is_available: Option<bool>,
    has_logged_failure: bool,
}

struct SpillFile {
    file: Arc<TempFile>,
    is_unreadable: AtomicBool,
}

/// Consecutive bytes of one output in a spill file.
pub(super) struct Extent {
    file: Arc<SpillFile>,
    range: Range<u64>,
}

impl Spill {
    /// Allows `out` to be spilled to these files.
    pub fn attach(self: &Arc<Spill>, out: &mut Output) {
        out.spill = Some(self.clone());
    }

    /// Sets the value of `alloc::used_memory` above which `spill_excess` spills output. If `settings` is None, nothing
    /// is spilled.
    pub fn configure(&self, threshold: usize, settings: Option<SpillSettings>) {
        self.files.set_threshold(threshold, alloc::used_memory());
        self.state().settings = settings;
    }

    /// Sets the size at which an output that cannot be spilled overflows. The process is measured only once it is more
    /// than `critical_excess` bytes above the threshold of `configure`.
    pub fn set_fatal_size(&self, fatal_size: Option<FatalSize>, critical_excess: usize) {
        self.state().fatal_size = fatal_size;
        self.files.critical_excess.store(critical_excess, Relaxed);
    }

    /// Whether replies can be spilled now. If no append has been tried since `release_unused`, finds out with an empty
    /// append, which may create a file.
    pub fn is_available(&self) -> bool {
        let mut state = self.state();
        state.is_available.unwrap_or_else(|| state.append(&[]).is_some())
    }

    /// The bytes that have been spilled since the server started.
    pub fn total_bytes(&self) -> u64 {
        self.state().total_bytes
    }

    /// Has a read from a file that is still in use failed?
    pub fn is_unreadable(&self) -> bool {
        self.state().files.iter().any(|file| file.is_unreadable.load(Relaxed))
    }

    /// Removes and returns the files that no output refers to. Dropping them may take a long time. Also allows appends
    /// to be tried again after a failure.
    pub fn release_unused(&self) -> Vec<impl Send + use<>> {
        let mut state = self.state();
        state.is_available = None;
        state.files.extract_if(.., |file| !is_in_use(file)).collect()
    }

    /// Whether the process is about to reach its limit, if `excess` bytes could not be spilled.
    fn is_fatal(&self, excess: usize) -> bool {
        if excess <= self.files.critical_excess.load(Relaxed) {
            return false;
        }
        let Some(FatalSize { anonymous_bytes, read_anonymous_bytes }) = self.state().fatal_size else { return false };
        if read_anonymous_bytes() <= anonymous_bytes {
            return false;
        }
        arena::purge_completely();
        read_anonymous_bytes() > anonymous_bytes
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.files.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// If the process's memory usage exceeds the spill threshold and `out` is large, frees the excess by spilling bytes of
/// `out`. Returns false if the process is about to reach its limit nevertheless, and `out` holds much of its memory.
#[cold]
pub fn spill_excess(out: &mut Output) -> bool {
    let Some(spill) = out.spill.as_ref().filter(|_| out.owned >= SPILLED_OUTPUT_MIN) else { return true };
    let excess = spill.files.excess(alloc::used_memory());
    let freed = spill_output(out, excess);
    let unspilled = excess.saturating_sub(freed);
    let Some(spill) = &out.spill else { return true };
    spill.files.purge_freed(freed, unspilled);
    out.owned < FATAL_OUTPUT_MIN || !spill.is_fatal(unspilled)
}

/// Spills the oldest buffers of an output until `wanted_bytes` of memory are freed. Returns the freed bytes.
pub fn spill_output(out: &mut Output, wanted_bytes: usize) -> usize {
    if wanted_bytes == 0 {
        return 0;
    }
    let Some(spill) = out.spill.as_mut().map(Arc::make_mut) else { return 0 };
    // If `next_piece` has been sent or truncated since, the scan restarts.
    let examined = Some(spill.next_piece.wrapping_sub(out.first_piece) as usize).filter(|&at| at <= out.pieces.len());
    // Skip the first piece if it is partly sent: it stays in memory.
    let mut index = examined.unwrap_or(0).max(usize::from(out.sent > 0));
    let mut freed = 0;
    while freed < wanted_bytes
        && let Some(piece) = out.pieces.get_mut(index)
    {
        if let Piece::Bytes(bytes) = piece
            && bytes.len() > HEADER_MAX
        {
            let Some(extent) = spill.state().append(bytes) else { break };
            spill.spilled_bytes += extent.len();
            freed += std::mem::replace(piece, Piece::Spilled(Box::new(extent))).owned_bytes();
        }
        index += 1;
    }
    spill.next_piece = out.first_piece.wrapping_add(index as u32);
    out.owned -= freed;
    freed
}

/// The unsent bytes of an output that are in spill files.
pub fn spilled_bytes(out: &Output) -> usize {
    out.spill.as_ref().map_or(0, |spill| spill.spilled_bytes)
}

impl Output {
    /// The count of spilled bytes, in this output's own copy of the handle.
    pub(super) fn spilled_mut(&mut self) -> &mut usize {
        &mut Arc::make_mut(self.spill.get_or_insert_default()).spilled_bytes
    }

    /// Reads the pieces from `first` on back into memory. Returns false if a read fails.
    pub(super) fn unspill_from(&mut self, first: usize) -> bool {
        (first..self.pieces.len()).all(|index| self.unspill(index))
    }

    /// Reads the piece at `index` back into memory, if it exists and is spilled. Returns false if the read fails.
    pub(super) fn unspill(&mut self, index: usize) -> bool {
        let Some(Piece::Spilled(extent)) = self.pieces.get(index) else { return true };
        let Some(bytes) = extent.read(extent.len()) else { return false };
        *self.spilled_mut() -= bytes.len();
        self.pieces[index] = Piece::Bytes(bytes);
        self.owned += self.pieces[index].owned_bytes();
        true
    }

    /// Reads the start of the first piece back from its spill file into memory. If the read fails, the output makes no
    /// further progress.
    #[cold]
    pub(super) fn read_back(&mut self) {
        let Some(Piece::Spilled(extent)) = self.pieces.front_mut() else { return };
        let Some(bytes) = extent.take_front() else { return };
        if extent.range.is_empty() {
            self.pieces.pop_front();
        }
        *self.spilled_mut() -= bytes.len();
        let piece = Piece::Bytes(bytes);
        self.owned += piece.owned_bytes();
        self.pieces.push_front(piece);
    }
}

impl Extent {
    pub(super) fn len(&self) -> usize {
        (self.range.end - self.range.start) as usize
    }

    fn take_front(&mut self) -> Option<Vec<u8>> {
        let bytes = self.read(self.len().min(READ_BYTES_MAX))?;
        self.range.start += bytes.len() as u64;
        Some(bytes)
    }

    /// The first `len` bytes. None if the file is unreadable.
    fn read(&self, len: usize) -> Option<Vec<u8>> {
        if self.file.is_unreadable.load(Relaxed) {
            return None;
        }
        match self.file.file.read(self.range.start, len) {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                log::warning(&format!("Cannot read spilled replies: {}", disk::reason(&error)));
                self.file.is_unreadable.store(true, Relaxed);
                None
            }
        }
    }
}

impl Files {
    fn set_threshold(&self, threshold: usize, used: usize) {
        self.used_min.store(used.min(threshold), Relaxed);
        self.headroom.store(threshold.saturating_sub(used), Relaxed);
    }

    /// The bytes to spill when the used memory is `used`.
    fn excess(&self, used: usize) -> usize {
        let used_min = self.used_min.load(Relaxed).min(used);
        self.used_min.store(used_min, Relaxed);
        (used - used_min).saturating_sub(self.headroom.load(Relaxed))
    }

    /// Purges before the freed buffers and the `excess` that remains could make the process critical. The allocator
    /// does not always reuse the pages of a spilled buffer for the next one.
    fn purge_freed(&self, freed: usize, excess: usize) {
        let mut unpurged = self.unpurged_bytes.load(Relaxed) + freed;
        if unpurged > 0 && unpurged + excess > self.critical_excess.load(Relaxed) {
            alloc::purge();
            unpurged = 0;
        }
        self.unpurged_bytes.store(unpurged, Relaxed);
    }
}

impl State {
    fn append(&mut self, bytes: &[u8]) -> Option<Extent> {
        if self.is_available == Some(false) {
            return None;
        }
        let settings = self.settings.take()?;
        let result = self.try_append(&settings, bytes);
        self.settings = Some(settings);
        self.is_available = Some(result.is_ok());
        match &result {
            Ok(_) if self.total_bytes == 0 && !bytes.is_empty() => {
                log::notice("The process is near its memory limit; spilling unsent replies to a file in dir");
            }
            Err(error) if !std::mem::replace(&mut self.has_logged_failure, true) => log::warning(&format!(
                "The process is near its memory limit, and cannot spill unsent replies to dir: {}",
                disk::reason(error)
            )),
            _ => {}
        }
        result.ok().inspect(|extent| self.total_bytes += extent.len() as u64)
    }

    fn try_append(&mut self, settings: &SpillSettings, bytes: &[u8]) -> io::Result<Extent> {
        let has_room = |last: &&Arc<SpillFile>| {
            last.file.budgeted_bytes() < settings.bytes_max / FILES_MAX as u64 && !last.is_unreadable.load(Relaxed)
        };
        let file = match self.files.last().filter(has_room) {
            Some(last) => last.clone(),
            _ if self.files.iter().filter(|file| is_in_use(file)).count() >= FILES_MAX => {
                return Err(io::Error::other("the spilled replies have reached the size of that limit"));
            }
            _ if settings.disk.is_in_memory(Path::new(".")) => {
                return Err(io::Error::other("its file system is in memory"));
            }
            _ => self.add_file(settings),
        };
        let start = file.file.budgeted_bytes();
        file.file.append(bytes)?;
        Ok(Extent { file, range: start..start + bytes.len() as u64 })
    }

    fn add_file(&mut self, settings: &SpillSettings) -> Arc<SpillFile> {
        let budget = Some((settings.budget.clone(), Content::Replies));
        let file = TempFile::with_budget(settings.disk.clone(), settings.name.clone(), budget);
        self.files.push_mut(Arc::new(SpillFile { file, is_unreadable: AtomicBool::new(false) })).clone()
    }
}

/// Does any extent refer to this element of `State::files`?
fn is_in_use(file: &Arc<SpillFile>) -> bool {
    Arc::strong_count(file) > 1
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
    use crate::base::Rng;
    use crate::base::disk::MemoryDisk;
    use crate::resp::output::Detached;
    use crate::resp::{Proto, Reply};
    use crate::storage::Shared;

    /// Creates an output that can be spilled to `disk`. The first spill file is created here, because `Spill` refuses
    /// to create one on an in-memory file system such as `MemoryDisk`.
    fn spilling_output(disk: &MemoryDisk) -> (Arc<Spill>, Output) {
        let spill = Arc::<Spill>::default();
        let mut out = Output::default();
        let budget = Arc::<DiskBudget>::default();
        budget.reply_reserve.store(1 << 20, Relaxed);
        let settings =
            SpillSettings { disk: Arc::new(disk.clone()), name: "replies".into(), bytes_max: 256 << 20, budget };
        spill.state().add_file(&settings);
        spill.configure(0, Some(settings));
        spill.attach(&mut out);
        (spill, out)
    }

    fn write_megabyte(out: &mut Output) {
        for index in 0..1000 {
            Reply::new(out, Proto::Resp2).raw(&[index as u8; 1000]);
        }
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
            out.first_piece = u32::MAX - 5;
            let mut rng = Rng::new(seed);
            let mut expected = Vec::new();
            let mut sent = Vec::new();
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
            out.push_buffer(vec![b'!'; 10_000]);
            out.push_buffer(vec![b'!'; 10_000]);
            expected.extend([b'!'; 20_000]);
            spill_output(&mut out, usize::MAX);
            assert!(spilled_bytes(&out) > 0);
            assert!(spill.release_unused().is_empty());
            while !out.is_empty() {
                sent.extend(send(&mut out, 100_000, seed % 2 == 0));
            }
            assert!(sent == expected, "seed {seed}");
            assert_eq!((out.owned, spilled_bytes(&out)), (0, 0));
            assert_eq!(spill.release_unused().len(), 1);
        }
    }

    #[test]
    fn marks_stay_valid_while_a_bounded_output_spills() {
        let write = |out: &mut Output| {
            out.begin_bound(usize::MAX);
            Reply::new(out, Proto::Resp2).ok();
            let outer = out.mark();
            for _ in 0..2 {
                let inner = out.mark();
                write_megabyte(out);
                let cut = out.mark();
                write_megabyte(out);
                out.truncate(cut);
                let start = out.len();
                write_megabyte(out);
                let moved = out.split_off(start);
                out.insert(inner, &moved[..1500]);
            }
            out.insert(outer, b"header");
            assert_eq!(out.end_bound(), None);
        };
        let mut plain = Output::default();
        write(&mut plain);
        let (_spill, mut out) = spilling_output(&MemoryDisk::default());
        write(&mut out);
        assert!(spilled_bytes(&out) > 1 << 20);
        let mut sent = Vec::new();
        while !out.is_empty() {
            sent.extend(send(&mut out, usize::MAX, false));
        }
        assert!(sent == plain.to_vec());
        assert_eq!((out.owned, spilled_bytes(&out)), (0, 0));
    }

    #[test]
    fn freed_memory_lowers_the_threshold_until_it_is_set_again() {
        let files = Files::default();
        files.set_threshold(150, 100);
        assert_eq!([120, 160, 80, 130, 140].map(|used| files.excess(used)), [0, 10, 0, 0, 10]);
        files.set_threshold(150, 170);
        assert_eq!([170, 150, 155].map(|used| files.excess(used)), [20, 0, 5]);
    }

    #[test]
    fn replies_stay_in_memory_without_usable_disk_space() {
        let faults: [fn(&MemoryDisk, &Spill); 3] = [
            |disk, _| disk.set_room(1000),
            |disk, _| disk.report_free_bytes(1 << 19),
            // The fault: the only spill file is released, and `Spill` refuses to create another on an in-memory file
            // system such as `MemoryDisk`.
            |_, spill| assert_eq!(spill.release_unused().len(), 1),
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
        spill.state().files[0].file.file.get().unwrap().truncate(200_000).unwrap();
        let sent: Vec<u8> = (0..100).flat_map(|_| send(&mut out, usize::MAX, false)).collect();
        assert!(spill.is_unreadable());
        assert!(expected.starts_with(&sent));
        assert!((100_000..=200_000).contains(&sent.len()));
    }
}
