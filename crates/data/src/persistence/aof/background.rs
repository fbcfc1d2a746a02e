//! The AOF's slow disk operations: fsyncs, manifest updates and file removal. One job executes them in submission
//! order, so the fsync of a file that only a new manifest lists is never reported as complete before that manifest is
//! durable. The node submits operations (`Order`) and polls their progress.
//!
//! For a removal, only the unlink is ordered. Freeing the content can be slow, so the file stays open until a second
//! job closes it. No fsync waits for that, and a name that a new file has reused is never unlinked.
//!
//! The job is either healthy or failed (`has_disk_failed`). An error in `Order::Sync`, `Persist` or `SyncDir` makes it
//! failed. It then skips `Sync` and `Persist`, and refuses `Pin`, until `Order::Trust` makes it healthy again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use crate::base::disk::{Disk, DiskFile, Unlinked, append_all, parent, reason};
use crate::base::job::{Job, Progress, Received, Urgency, Wait, Wake, receive};
use crate::base::{CommitEpoch, PropagationOffset, contain_panic, log};
use crate::persistence::call_count::CallCount;

use super::lineage;

/// A manifest that replaces the current one.
#[derive(Clone, Debug)]
pub struct NewManifest {
    /// The temporary path to which the manifest is written.
    pub temp: PathBuf,
    /// The manifest's final path.
    pub path: PathBuf,
    /// The manifest's content.
    pub text: Vec<u8>,
}

impl NewManifest {
    /// Writes the manifest atomically: a crash leaves either the old or the new version.
    ///
    /// # Errors
    /// Any disk error.
    pub fn persist(&self, disk: &dyn Disk) -> io::Result<()> {
        self.persist_counted(disk, &CallCount::default())
    }

    fn persist_counted(&self, disk: &dyn Disk, calls: &CallCount) -> io::Result<()> {
        self.install_manifest(disk)?;
        calls.advance();
        disk.sync_dir(parent(&self.path))
    }

    /// Writes and fsyncs the new manifest under its temporary name, and renames it into place. The old manifest stays
    /// in effect until this succeeds, and a crash before the directory is synced may leave either.
    fn install_manifest(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.create(&self.temp)?;
        append_all(&*file, &self.text)?;
        file.sync()?;
        disk.rename(&self.temp, &self.path)
    }
}

/// The final step of a rewrite.
#[derive(Clone, Debug)]
pub struct Commit {
    /// The new files, as pairs of the temporary path and the path that the manifest lists.
    pub renames: Vec<(PathBuf, PathBuf)>,
    /// The new manifest, which lists the renamed files.
    pub manifest: NewManifest,
    /// Obsolete files.
    pub removals: Vec<PathBuf>,
    /// The manifest to install after `removals` are removed, which no longer lists them. None if the obsolete files are
    /// kept.
    pub cleaned: Option<NewManifest>,
    /// Set if the rewrite begins a new AOF, whose relation to the RDB file must be recorded.
    pub lineage: Option<lineage::Files>,
}

/// A request to hard-link files into a backup directory.
#[derive(Clone, Debug)]
pub struct Pin {
    /// An ID that identifies this request in its result.
    pub number: u64,
    /// The files and the paths of their hard links.
    pub links: Vec<(PathBuf, PathBuf)>,
    /// The manifest to write into the backup directory, if any.
    pub manifest: Option<NewManifest>,
    /// The backup directory.
    pub dir: PathBuf,
}

/// Why files could not be hard-linked into a backup directory (*pinned*).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinFailure {
    /// The files may be incomplete, because an earlier fsync failed.
    Distrust,
    /// Creating a hard link failed.
    Link,
    /// Writing the manifest or syncing a directory failed.
    Manifest,
}

/// An operation for the background job.
pub enum Order {
    /// Fsync a file.
    Sync {
        /// The file.
        file: Arc<dyn DiskFile>,
        /// The last commit epoch whose writes are in the file.
        epoch: CommitEpoch,
        /// The propagation offset up to which the file holds all writes.
        offset: PropagationOffset,
    },
    /// Install a manifest.
    Persist(NewManifest),
    /// Finish a rewrite.
    Commit(Box<Commit>),
    /// Hard-link files into a backup.
    Pin(Box<Pin>),
    /// Remove obsolete files, ignoring those that do not exist.
    Remove(Vec<PathBuf>),
    /// Fsync a directory.
    SyncDir(PathBuf),
    /// Close an unlinked file.
    Free(Unlinked),
    /// Clears the failure state after a disk error. Later orders concern only files that the error did not affect.
    Trust,
}

/// An `Order`, or an operation on the `Successor` of a rewrite.
enum Request {
    Order(Order),
    /// Start the writeback of a file, without waiting for it.
    Writeback(Arc<dyn DiskFile>),
    /// Fsync `successor`, and then finish the rewrite.
    Switch {
        successor: Arc<dyn DiskFile>,
        commit: Box<Commit>,
    },
}

/// The progress and the results that the job publishes to the node.
#[derive(Default)]
struct Shared {
    /// Has the job exited?
    is_gone: AtomicBool,
    /// The number of orders executed.
    done: AtomicU64,
    calls: CallCount,
    /// The commit epoch and the propagation offset up to which all writes are durable.
    epoch: AtomicU64,
    offset: AtomicU64,
    /// The reason for the latest failure since the last poll.
    failure: Mutex<Option<String>>,
    commit: Mutex<Option<Result<(), String>>>,
    pin: Mutex<Option<(u64, Result<(), PinFailure>)>>,
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The node's handle to the background job.
pub struct Background {
    orders: Sender<Request>,
    sent: u64,
    shared: Arc<Shared>,
    /// The number of the last order that fsyncs the open incremental file.
    sync_order: u64,
    /// The number of the order that adds the open incremental file to the manifest, until the node has seen its result.
    listing_order: Option<u64>,
}

impl Background {
    /// Returns the handle, the job that executes orders, and the job that frees unlinked files.
    pub fn new(disk: Arc<dyn Disk>, wake: Wake) -> (Background, Box<dyn Job>, Box<dyn Job>) {
        let (sender, orders) = channel();
        let (removed, contents) = channel();
        let shared = Arc::new(Shared::default());
        let job = BackgroundJob {
            orders,
            disk,
            removed,
            shared: shared.clone(),
            wake,
            has_disk_failed: false,
            unconfirmed: Vec::new(),
        };
        let background = Background { orders: sender, sent: 0, shared, sync_order: 0, listing_order: None };
        (background, Box::new(job), Box::new(FreeingJob { contents }))
    }

    /// Submits an order.
    pub fn send(&mut self, order: Order) {
        if matches!(order, Order::Sync { .. }) {
            self.sync_order = self.sent + 1;
        }
        self.submit(Request::Order(order));
    }

    /// Submits the start of a file's writeback.
    pub fn start_writeback(&mut self, file: Arc<dyn DiskFile>) {
        self.submit(Request::Writeback(file));
    }

    /// Submits the commit of a rewrite whose manifest lists `successor` in place of the open incremental file.
    pub fn commit_with_successor(&mut self, commit: Box<Commit>, successor: Arc<dyn DiskFile>) {
        self.submit(Request::Switch { successor, commit });
    }

    fn submit(&mut self, request: Request) {
        self.sent += 1;
        // A send fails only if the job has exited, which `is_gone` reports.
        let _ = self.orders.send(request);
    }

    /// The number of the file call in progress, if any.
    pub fn current_call(&self) -> Option<u64> {
        (self.waiting() > 0).then(|| self.shared.calls.current())
    }

    /// Submits the manifest that lists a new incremental file.
    pub fn list_new_file(&mut self, manifest: NewManifest) {
        self.send(Order::Persist(manifest));
        // Earlier fsyncs concern the previous file. Orders are numbered from 1, so zero matches none.
        self.sync_order = 0;
        self.listing_order = Some(self.sent);
    }

    /// Whether a restart could still ignore the open incremental file, because no manifest lists it.
    pub fn is_listing(&self) -> bool {
        self.listing_order.is_some()
    }

    /// Ends `is_listing` if the first `done` orders include the one from `list_new_file`. Returns whether it did. An
    /// order that failed or was skipped counts as done too; `take_failure` reports the error.
    pub fn take_listed(&mut self, done: u64) -> bool {
        let is_listed = self.listing_order.is_some_and(|order| done >= order);
        if is_listed {
            self.listing_order = None;
        }
        is_listed
    }

    /// Whether the job's current order is an fsync of the open incremental file.
    pub fn is_syncing(&self) -> bool {
        let current_order = self.done() + 1;
        current_order == self.sync_order
    }

    /// Has the job exited because of a bug? Its pending orders will never be executed.
    pub fn is_gone(&self) -> bool {
        self.shared.is_gone.load(Ordering::Acquire)
    }

    /// The number of orders submitted.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// The number of orders executed.
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::Acquire)
    }

    /// The number of orders that will still be executed.
    pub fn waiting(&self) -> u64 {
        if self.is_gone() { 0 } else { self.sent - self.done() }
    }

    /// The last epoch, and the offset, up to which everything is durable.
    pub fn synced(&self) -> (CommitEpoch, PropagationOffset) {
        (
            CommitEpoch(self.shared.epoch.load(Ordering::Acquire)),
            PropagationOffset(self.shared.offset.load(Ordering::Acquire)),
        )
    }

    /// Returns and clears the reason for the latest failure of an fsync or a manifest update.
    pub fn take_failure(&self) -> Option<String> {
        locked(&self.shared.failure).take()
    }

    /// Returns and clears the `Pin::number` and the result of the last pin request, once it has finished.
    pub fn take_pin(&self) -> Option<(u64, Result<(), PinFailure>)> {
        locked(&self.shared.pin).take()
    }

    /// The result of the commit, once it has finished.
    pub fn take_commit(&self) -> Option<Result<(), String>> {
        locked(&self.shared.commit).take()
    }
}

/// Fsyncs the AOF directory and its parent, which makes the directory entries durable.
///
/// # Errors
/// Any disk error.
pub fn sync_names(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.sync_dir(dir)?;
    sync_parent(disk, dir)
}

fn sync_parent(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match disk.sync_dir(parent(dir)) {
        // The server may have no access to the parent of the AOF directory, so ignore this failure.
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) => {
            Ok(())
        }
        result => result,
    }
}

/// Creates the hard links and the manifest of a backup, and makes their directory entries durable.
fn pin(disk: &dyn Disk, pin: &Pin, calls: &CallCount) -> Result<(), PinFailure> {
    for (from, to) in &pin.links {
        if let Err(error) = disk.link(from, to) {
            let why = reason(&error);
            log::warning(&format!("BACKUP: can't hard-link {} into {}: {why}", from.display(), to.display()));
            return Err(PinFailure::Link);
        }
    }
    if let Some(manifest) = &pin.manifest {
        manifest.persist_counted(disk, calls).map_err(|_| PinFailure::Manifest)?;
        calls.advance();
    }
    disk.sync_dir(&pin.dir).map_err(|_| PinFailure::Manifest)?;
    calls.advance();
    disk.sync_dir(parent(&pin.dir)).map_err(|_| PinFailure::Manifest)
}

struct BackgroundJob {
    orders: Receiver<Request>,
    disk: Arc<dyn Disk>,
    /// Sends unlinked files to the freeing job.
    removed: Sender<Unlinked>,
    shared: Arc<Shared>,
    wake: Wake,
    /// Whether a disk operation has failed. No fsync is reported as successful until `Order::Trust`.
    has_disk_failed: bool,
    /// The files of commits that failed after installing their manifest. A restart may load them, so they are kept
    /// until a later commit succeeds.
    unconfirmed: Vec<PathBuf>,
}

impl BackgroundJob {
    /// Enters the failed state, logs the error, and publishes it for `Background::take_failure`.
    fn fail(&mut self, what: &str, error: &io::Error) {
        self.has_disk_failed = true;
        log::warning(&format!("{what}: {}", reason(error)));
        *locked(&self.shared.failure) = Some(reason(error));
    }

    /// Executes one order, and publishes its result in `shared`.
    fn execute(&mut self, order: Order) {
        match order {
            // Skip these orders after a failure. The current file may have lost its tail, so a manifest must not list a
            // new file after it.
            Order::Sync { .. } | Order::Persist(_) if self.has_disk_failed => {}
            Order::Sync { file, epoch, offset } => match file.sync() {
                Ok(()) => {
                    self.shared.epoch.fetch_max(epoch.0, Ordering::AcqRel);
                    self.shared.offset.fetch_max(offset.0, Ordering::AcqRel);
                }
                Err(error) => self.fail("Fail to fsync the AOF file", &error),
            },
            Order::Persist(manifest) => {
                if let Err(error) = manifest.persist_counted(&*self.disk, &self.shared.calls) {
                    self.fail("Fail to persist the AOF manifest file", &error);
                }
            }
            Order::Commit(commit) => self.commit_and_publish(&commit, None),
            Order::Pin(order) => {
                let result = if self.has_disk_failed {
                    Err(PinFailure::Distrust)
                } else {
                    pin(&*self.disk, &order, &self.shared.calls)
                };
                *locked(&self.shared.pin) = Some((order.number, result));
            }
            Order::Remove(paths) => self.remove(&paths),
            Order::SyncDir(dir) => {
                if let Err(error) = self.disk.sync_dir(&dir) {
                    self.fail("Fail to fsync the directory of the AOF files", &error);
                }
            }
            Order::Free(content) => self.free(content),
            Order::Trust => self.has_disk_failed = false,
        }
    }

    fn remove(&self, paths: &[PathBuf]) {
        // An obsolete file that is missing or cannot be removed is harmless.
        for path in paths {
            if let Ok(content) = self.disk.unlink(path) {
                self.free(content);
            }
        }
    }

    /// Passes an unlinked file to the freeing job, which closes it.
    fn free(&self, content: Unlinked) {
        // If the freeing job has exited, the content is freed here.
        let _ = self.removed.send(content);
    }

    fn commit_and_publish(&mut self, commit: &Commit, successor: Option<&dyn DiskFile>) {
        let result = self.commit(commit, successor).map_err(|error| reason(&error));
        *locked(&self.shared.commit) = Some(result);
    }

    /// Installs the files of a rewrite. The obsolete files are removed only after the new manifest is durable.
    fn commit(&mut self, commit: &Commit, successor: Option<&dyn DiskFile>) -> io::Result<()> {
        let dir = parent(&commit.manifest.path);
        if let Err(error) = install_files(&*self.disk, commit, successor, &self.shared.calls) {
            // No manifest lists these files, so remove them: they would remain as an unused copy of the dataset.
            for (from, to) in &commit.renames {
                self.remove(std::slice::from_ref(from));
                self.remove(std::slice::from_ref(to));
            }
            return Err(error);
        }
        let installed: Vec<PathBuf> = commit.renames.iter().map(|(_, to)| to.clone()).collect();
        // The files that stay in `unconfirmed` are deleted below. Exclude those in another directory, which CONFIG SET
        // may have changed. Also exclude names that this commit has reused: file numbers restart after a backup has
        // removed its AOF.
        self.unconfirmed.retain(|path| parent(path) == dir && !installed.contains(path));
        if let Err(error) = self.disk.sync_dir(dir) {
            // A crash may now leave either manifest, so the files of both must stay.
            self.unconfirmed.extend(installed);
            if successor.is_some() {
                // The two manifests end with different files, so neither file alone can make a write durable.
                self.fail("Fail to fsync the directory of the AOF files", &error);
            }
            return Err(error);
        }
        self.shared.calls.advance();
        if let Some(files) = &commit.lineage {
            files.record_new_aof(&*self.disk);
            self.shared.calls.advance();
        }
        self.remove(&self.unconfirmed);
        self.unconfirmed.clear();
        if let Some(cleaned) = &commit.cleaned {
            self.remove(&commit.removals);
            // The new files are in effect even if writing this manifest fails, because the next start detects that the
            // obsolete files are gone.
            if let Err(error) = cleaned.persist_counted(&*self.disk, &self.shared.calls) {
                log::warning(&format!("Cannot remove obsolete files from the AOF manifest: {}", reason(&error)));
            }
        }
        Ok(())
    }
}

/// Gives the files of a rewrite their final names, makes those names durable, and then installs the manifest that lists
/// them. After an error, the old manifest is still in effect.
fn install_files(
    disk: &dyn Disk,
    commit: &Commit,
    successor: Option<&dyn DiskFile>,
    calls: &CallCount,
) -> io::Result<()> {
    // Every write that an earlier order has made durable in the old files must be durable in the new ones too.
    if let Some(successor) = successor {
        successor.sync()?;
        calls.advance();
    }
    for (from, to) in &commit.renames {
        disk.rename(from, to)?;
    }
    let dir = parent(&commit.manifest.path);
    disk.sync_dir(dir)?;
    calls.advance();
    sync_parent(disk, dir)?;
    calls.advance();
    commit.manifest.install_manifest(disk)?;
    calls.advance();
    Ok(())
}

impl Job for BackgroundJob {
    fn urgency(&self) -> Urgency {
        Urgency::Prompt
    }

    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.orders, wait) {
                Received::Item(request) => {
                    match request {
                        Request::Order(order) => self.execute(order),
                        Request::Writeback(file) => file.start_sync(),
                        Request::Switch { successor, commit } => self.commit_and_publish(&commit, Some(&*successor)),
                    }
                    self.shared.calls.advance();
                    self.shared.done.fetch_add(1, Ordering::AcqRel);
                    (self.wake)();
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
        }
    }
}

impl Drop for BackgroundJob {
    fn drop(&mut self) {
        self.shared.is_gone.store(true, Ordering::Release);
        (self.wake)();
    }
}

/// Closes unlinked files, which makes the file system free their content.
struct FreeingJob {
    contents: Receiver<Unlinked>,
}

impl Job for FreeingJob {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.contents, wait) {
                Received::Item(content) => {
                    // A panic while one file is closed must not stop the job.
                    let _ = contain_panic(|| drop(content));
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use std::io::Read;

    type Events = Arc<Mutex<Vec<String>>>;

    /// A disk that records its operations.
    struct Noting(MemoryDisk, Events);

    /// An unlinked file that records when it is dropped.
    struct Removed(PathBuf, Events);

    impl Drop for Removed {
        fn drop(&mut self) {
            locked(&self.1).push(format!("free {}", self.0.display()));
        }
    }

    impl Noting {
        fn note(&self, verb: &str, path: &Path) {
            locked(&self.1).push(format!("{verb} {}", path.display()));
        }
    }

    impl Disk for Noting {
        fn absolute(&self, path: &Path) -> PathBuf {
            path.to_owned()
        }

        fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
            self.0.create(path)
        }

        fn open_append(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
            self.0.open_append(path)
        }

        fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
            self.0.open(path)
        }

        fn open_at(&self, path: &Path, offset: u64) -> io::Result<Box<dyn Read + Send>> {
            self.0.open_at(path, offset)
        }

        fn sync(&self, path: &Path) -> io::Result<()> {
            self.0.sync(path)
        }

        fn size(&self, path: &Path) -> io::Result<u64> {
            self.0.size(path)
        }

        fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
            self.0.truncate(path, len)
        }

        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            self.note("rename", from);
            self.0.rename(from, to)
        }

        fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
            self.0.link(from, to)
        }

        fn remove(&self, path: &Path) -> io::Result<()> {
            self.note("remove", path);
            self.0.remove(path)
        }

        fn unlink(&self, path: &Path) -> io::Result<Unlinked> {
            self.note("unlink", path);
            self.0.unlink(path)?;
            Ok(Box::new(Removed(path.to_owned(), self.1.clone())))
        }

        fn create_dir(&self, path: &Path) -> io::Result<bool> {
            self.0.create_dir(path)
        }

        fn sync_dir(&self, path: &Path) -> io::Result<()> {
            self.0.sync_dir(path)
        }

        fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
            self.0.list(dir)
        }
    }

    fn manifest(text: &str) -> NewManifest {
        NewManifest { temp: "temp".into(), path: "manifest".into(), text: text.into() }
    }

    #[test]
    fn an_fsync_does_not_wait_for_deleted_files_to_be_freed() {
        let (disk, events) = (MemoryDisk::default(), Events::default());
        for name in ["new", "base", "incr"] {
            disk.put(Path::new(name), b"content");
        }
        let noting = Arc::new(Noting(disk.clone(), events.clone()));
        let (mut background, mut job, mut freeing) = Background::new(noting, Arc::new(|| {}));
        background.send(Order::Commit(Box::new(Commit {
            renames: vec![("new".into(), "base.2".into())],
            manifest: manifest("with history"),
            removals: vec!["base".into(), "incr".into()],
            cleaned: Some(manifest("without")),
            lineage: None,
        })));
        background.send(Order::Remove(vec!["absent".into()]));
        let file = disk.create(Path::new("incr.2")).unwrap();
        background.send(Order::Sync { file, epoch: CommitEpoch(7), offset: PropagationOffset(70) });
        job.run(Wait::Never);
        assert_eq!(
            (background.waiting(), background.synced(), disk.syncs()),
            (0, (CommitEpoch(7), PropagationOffset(70)), 3)
        );
        // The unlinked files have not been freed yet.
        let named = ["rename new", "rename temp", "unlink base", "unlink incr", "rename temp", "unlink absent"];
        assert_eq!(*locked(&events), named);
        freeing.run(Wait::Never);
        assert_eq!(locked(&events)[named.len()..], ["free base", "free incr"]);
        drop(job);
        assert!(background.is_gone() && freeing.run(Wait::Never) == Progress::Done);
    }

    #[test]
    fn a_commit_succeeds_even_if_the_manifest_cleanup_fails() {
        let disk = MemoryDisk::default();
        for name in ["new", "base"] {
            disk.put(Path::new(name), b"content");
        }
        let (mut background, mut job, _freeing) = Background::new(Arc::new(disk.clone()), Arc::new(|| {}));
        disk.set_room(12);
        background.send(Order::Commit(Box::new(Commit {
            renames: vec![("new".into(), "base.2".into())],
            manifest: manifest("with history"),
            removals: vec!["base".into()],
            cleaned: Some(manifest("without")),
            lineage: None,
        })));
        job.run(Wait::Never);
        // The old files have been removed, so no manifest may list them as current again.
        assert_eq!(background.take_commit(), Some(Ok(())));
        assert!(disk.size(Path::new("base")).is_err() && disk.size(Path::new("manifest")).unwrap() == 12);
    }
}
