//! Runs the copy for as long as the masters stay the same: scans, copies changed keys again, and verifies. The same
//! scan operation performs the first copy, a resumed copy, the repair after missed changes, and the verification.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{OptionFuture, join, join_all, join3, try_join};
use indicatif::ProgressBar;

use super::changes::{Changes, FLUSHED};
use super::feed::{Feed, Readers};
use super::headroom::{Headroom, REMEDIES};
use super::lane::{Lane, Task};
use super::progress::Name;
use super::rounds::Rounds;
use super::side::{MasterState, Masters, key_count};
use super::window::Window;
use super::{Job, TICK, functions, key_access};
use crate::admin::{Error, Node, Result, announce_copy, bail};
use crate::migrate::compatibility::has_field_ttls;
use crate::migrate::facts::optional;
use crate::migrate::keys::{count_writes, describe};
use crate::output::{bar, counted, note};
use crate::session::concurrently;

/// Up to this many bytes of changed keys are deferred until the end of a scan, so that a frequently changing key is not
/// copied every time.
const DEFERRED_BYTES_MAX: usize = 2 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of verification scans. The first may have to repair changes that were not reported.
const VERIFICATION_SCANS_MAX: usize = 3;
/// A short verification lasts this long, so that it notices a writer that is still running.
const QUIET_TIME_MIN: Duration = Duration::from_secs(1);
/// The round trips to each side before and after that time, roughly.
const SHORT_VERIFICATION_ROUND_TRIPS: u32 = 10;
/// The minimum duration of a verification that scans. A small source would otherwise be verified between two writes.
const SCAN_TIME_MIN: Duration = Duration::from_millis(250);
/// A run that has completed a scan and lasted this long has recovered from its restarts.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
const FOREIGN_WRITES_NOTE: &str = "Comparing all keys, because another client has sent a write to the target. \
    `russet check` does that if its user lacks +pubsub|numsub, or if the copy may not subscribe there.";

struct Copier<'a> {
    job: &'a Job<'a>,
    masters: &'a Masters,
    lanes: Vec<Lane<'a>>,
    window: Window,
    readers: Readers,
    /// The source's masters at the last poll.
    sources: Vec<Node>,
    /// The source databases that have had keys, each with its target database.
    pairs: BTreeMap<u16, u16>,
    /// The call counters, on the source and the target, of the commands that replace whole databases.
    flushes: Option<Vec<String>>,
    poll_at: Instant,
    copy_changes_at: Instant,
    /// With a complete feed, once the writers run during a verification scan: the keys that have been written to the
    /// target since they were last compared.
    unverified: Option<Changes>,
    last_scan: Scanned,
    /// The target's write commands that were not the copy's, at the last poll and at the start of the last scan.
    foreign_writes: u64,
    foreign_writes_at_scan: u64,
    /// The target's evictions before this run.
    earlier_evictions: u64,
    started: Instant,
}

/// The keys within the copy's scope that a scan has found.
#[derive(Clone, Default)]
pub(super) struct Scanned {
    pub(super) keys: u64,
    /// Whether keys may have been created or deleted since they were counted.
    pub(super) is_approximate: bool,
    /// The number of the target's keys that this copy has not written, and an example.
    pub(super) foreign_keys: u64,
    pub(super) foreign_key: String,
    /// Excludes the time for changed keys, of which there are none once the writers have stopped.
    duration: Duration,
}

/// The state of a running scan.
#[derive(Default)]
struct Pass {
    deferred_bytes_max: usize,
    scanned: Scanned,
    /// An example of a difference.
    difference: Option<String>,
    time_for_changes: Duration,
}

/// Runs the copy. Returns the result of the verification, or None with `--no-switch`.
pub(super) async fn run(job: &Job<'_>, masters: &Masters, feed: &Feed) -> Result<Option<Scanned>> {
    let headroom = Headroom::new(job, &masters.target);
    // Reading a clock also measures the round trip to its side.
    let (clock, _) = try_join(job.source.clock(&masters.source[0]), job.target.clock(&masters.target[0])).await?;
    let window = Window::new(job, masters);
    let mut copier = Copier {
        job,
        masters,
        lanes: (0..window.lane_count).map(|_| Lane::new(job, masters, &headroom, &clock)).collect(),
        window,
        readers: feed.start(job, &masters.source).await?,
        sources: Vec::new(),
        pairs: BTreeMap::new(),
        flushes: None,
        poll_at: Instant::now(),
        copy_changes_at: Instant::now(),
        unverified: None,
        last_scan: Scanned::default(),
        foreign_writes: 0,
        foreign_writes_at_scan: 0,
        earlier_evictions: job.target_evictions.get(),
        started: Instant::now(),
    };
    note("Copying...");
    copier.scan("copying", DEFERRED_BYTES_MAX).await?;
    copier.copy_changes().await?;
    note(&format!(
        "Copied {} in {:.1} s.",
        counted(copier.last_scan.keys, "key"),
        copier.started.elapsed().as_secs_f64()
    ));
    if job.arguments.no_switch {
        return Ok(None);
    }
    // These connections stay open until the verification ends.
    let mut announcements = Vec::new();
    if feed.is_complete(masters) {
        let client = &job.target.session.client;
        let announce = async |master: &Node| optional(announce_copy(client, &master.address).await);
        announcements.extend(concurrently(masters.target.iter().map(announce)).await?);
        note("Comparing the data while the writers run...");
        copier.unverified = Some(Changes::new(job.scope.clone()));
        copier.scan("comparing", DEFERRED_BYTES_MAX).await?;
        copier.copy_changes().await?;
        copier.verify_written().await?;
    }
    loop {
        copier.follow().await?;
        note("Verifying...");
        if copier.verify().await? {
            if copier.unverified.is_some() && job.scope.covers(&copier.sources) {
                copier.last_scan.keys = key_count(&copier.sources);
            } else {
                copier.last_scan.is_approximate = copier.knows_unverified_keys();
            }
            return Ok(Some(copier.last_scan));
        }
        job.controls.discard_signal();
        note("warning: clients have written to the source during the verification");
    }
}

impl Copier<'_> {
    /// Keeps copying changed keys until the source's writers are considered stopped.
    async fn follow(&mut self) -> Result<()> {
        let idle = self.job.arguments.copy.idle.map(u64::from);
        self.job.controls.discard_enter();
        note(&self.describe_pause());
        note(&match idle {
            Some(seconds) => {
                format!("Stop the source's writers now. The verification starts after {seconds} s without a write.")
            }
            None => {
                format!("Stop the source's writers now. Then press Enter, or run: kill -USR1 {}", std::process::id())
            }
        });
        let mut writes = self.writes();
        let mut written_at = Instant::now();
        while !self.job.controls.should_verify() && idle.is_none_or(|seconds| written_at.elapsed().as_secs() < seconds)
        {
            tokio::time::sleep(TICK).await;
            if self.poll_at <= Instant::now() {
                self.poll().await?;
            }
            self.copy_pending_changes(0).await?;
            self.verify_written().await?;
            let gap = self.readers.lock().changes.gap;
            if let Some(cause) = gap {
                note(&format!("Scanning again, because {cause}..."));
                self.scan("copying", DEFERRED_BYTES_MAX).await?;
            }
            if self.writes() != writes {
                writes = self.writes();
                written_at = Instant::now();
            }
        }
        Ok(())
    }

    /// Estimates for how long the writers must stop. A full verification reads the same data as the last scan.
    fn describe_pause(&self) -> String {
        if self.knows_unverified_keys() {
            let round_trip = self.job.source.round_trip() + self.job.target.round_trip();
            let seconds = (QUIET_TIME_MIN + round_trip * SHORT_VERIFICATION_ROUND_TRIPS).as_secs_f64();
            return format!("Only the last changes remain, so the verification will take about {seconds:.0} s.");
        }
        let seconds = self.last_scan.duration.as_secs_f64();
        format!(
            "At the measured rate of {:.0} keys per second, the verification will take about {} s, or up to three times \
             that after repairs.",
            (self.last_scan.keys as f64 / seconds).ceil(),
            seconds.ceil()
        )
    }

    /// Verifies the copy, which succeeds once the unverified keys show no difference. Returns false if clients write in
    /// the meantime.
    async fn verify(&mut self) -> Result<bool> {
        self.catch_up().await?;
        let duration_min = if self.unverified.is_some() { QUIET_TIME_MIN } else { SCAN_TIME_MIN };
        let quiet_until = tokio::time::Instant::now() + duration_min;
        let writes = self.writes();
        let mut difference = String::new();
        let removals = self.readers.lock().changes.removals;
        let automatic_removals = self.automatic_removals();
        for _ in 0..VERIFICATION_SCANS_MAX {
            let is_short = self.knows_unverified_keys();
            let found = if is_short {
                functions::copy(self.job, self.masters).await?;
                self.verify_written().await?
            } else {
                if self.unverified.is_some() && self.foreign_writes != self.foreign_writes_at_scan {
                    note(FOREIGN_WRITES_NOTE);
                }
                self.scan("verifying", 0).await?
            };
            self.job.target.await_replicas(&self.masters.target).await?;
            tokio::time::sleep_until(quiet_until).await;
            // Read this counter before the poll, so that the source's counters include every removal in it.
            let removed = self.readers.lock().changes.removals - removals;
            self.catch_up().await?;
            let has_deleted = removed > self.automatic_removals().saturating_sub(automatic_removals);
            if has_deleted || self.writes() != writes || self.readers.lock().changes.gap.is_some() {
                return Ok(false);
            }
            if is_short && !self.knows_unverified_keys() {
                continue;
            }
            let Some(key) = found else { return Ok(true) };
            note(&format!("Repaired differences, such as in {key}."));
            difference = key;
        }
        bail!("the target still differs in {difference}; is a client writing to the source or to the target?")
    }

    fn knows_unverified_keys(&self) -> bool {
        let changes = &self.readers.lock().changes;
        self.unverified.as_ref().is_some_and(|keys| keys.gap.is_none())
            && changes.gap.is_none()
            && !changes.has_unnamed_keys
            && self.foreign_writes == self.foreign_writes_at_scan
    }

    /// Compares the keys in `unverified`, and repairs them. Returns an example of a difference.
    async fn verify_written(&mut self) -> Result<Option<String>> {
        let mut difference = None;
        for (from, keys) in self.unverified.as_mut().map(Changes::take_keys).unwrap_or_default() {
            let Some((from, to)) = from.and_then(|from| Some((from, self.job.scope.target_db(from)?))) else {
                continue;
            };
            // A key that never reached the target was already missing on the source.
            let keys = keys.into_iter().filter(|key| self.job.progress.borrow().owns(Name::key(to, key))).collect();
            difference = self.distribute(Task::Reconcile, (from, to), keys).await?.or(difference);
        }
        Ok(difference)
    }

    /// Makes the target equal to the source in every key that does not change meanwhile. Deletions come first, to free
    /// memory. Returns an example of a difference.
    async fn scan(&mut self, label: &'static str, deferred_bytes_max: usize) -> Result<Option<String>> {
        let job = self.job;
        let masters = self.masters;
        let started = Instant::now();
        let mut pass = Pass { deferred_bytes_max, ..Pass::default() };
        self.unverified = self.unverified.take().map(|_| Changes::new(job.scope.clone()));
        // From here on, every change is either recorded or reported as missed, which causes another scan.
        self.readers.lock().changes.gap = None;
        let targets = self.poll().await?;
        self.foreign_writes_at_scan = self.foreign_writes;
        job.assumed_evictions.set(0);
        let targets = if job.progress.borrow().claimed > 0 { &targets[..] } else { &[] };
        let window = self.window;
        let pairs = job.scope.pairs(&self.sources);
        let start = |db: &u16| Rounds::start(job, &job.source, &masters.source, *db, window);
        // The first round takes several round trips, which overlap with the deletions.
        let first_rounds = OptionFuture::from(pairs.keys().next().map(start));
        let preparation = async {
            functions::copy(job, masters).await?;
            self.sweep(targets, &mut pass).await
        };
        let (mut first_rounds, prepared) = join(first_rounds, preparation).await;
        prepared?;
        let bar = bar(label, key_count(&self.sources), "{pos} of {len} keys");
        for (from, to) in pairs {
            let rounds = match first_rounds.take() {
                Some(rounds) => rounds?,
                None => start(&from).await?,
            };
            self.scan_database(Task::Reconcile, (from, to), rounds, &mut pass, &bar).await?;
        }
        // The user's rules may have changed since the plan, or may differ on a promoted replica.
        if let Some(obstacle) = key_access::source_obstacle(job, masters).await? {
            bail!("{obstacle}");
        }
        job.progress.borrow_mut().sync()?;
        self.last_scan = Scanned { duration: started.elapsed() - pass.time_for_changes, ..pass.scanned };
        self.poll().await?;
        Ok(pass.difference)
    }

    /// Deletes the copied keys that the source lacks.
    async fn sweep(&mut self, targets: &[Node], pass: &mut Pass) -> Result<()> {
        let job = self.job;
        let bar = bar("finding deletions", key_count(targets), "{pos} of {len} keys");
        for (from, to) in job.scope.pairs(targets) {
            let rounds = Rounds::start(job, &job.target, &self.masters.target, to, self.window).await?;
            self.scan_database(Task::Sweep, (from, to), rounds, pass, &bar).await?;
        }
        Ok(())
    }

    async fn scan_database(
        &mut self,
        task: Task,
        (from, to): (u16, u16),
        mut rounds: Rounds<'_>,
        pass: &mut Pass,
        bar: &ProgressBar,
    ) -> Result<()> {
        let job = self.job;
        while let Some(mut keys) = rounds.keys.take() {
            let count = keys.len() as u64;
            if let Task::Sweep = task {
                let foreign = keys.extract_if(.., |key| !job.progress.borrow().owns(Name::key(to, key)));
                for key in foreign.filter(|key| job.scope.has_key(key)) {
                    pass.scanned.foreign_keys += 1;
                    pass.scanned.foreign_key = describe(to, &key);
                }
            } else {
                keys.retain(|key| job.scope.has_key(key));
                pass.scanned.keys += keys.len() as u64;
            }
            // A poll between two rounds would leave the link idle.
            let is_poll_due = self.poll_at <= Instant::now();
            if is_poll_due {
                self.poll_at = Instant::now() + POLL_INTERVAL;
            }
            let poll = OptionFuture::from(is_poll_due.then(|| self.masters.refresh(&job.source, &job.target)));
            let (polled, fetched, found) = join3(poll, rounds.fetch(), self.distribute(task, (from, to), keys)).await;
            if let Some(key) = found? {
                pass.difference = Some(key);
            }
            fetched?;
            if let Some((sources, targets)) = polled.transpose()? {
                self.handle_poll(sources, &targets)?;
            }
            bar.inc(count);
            pass.time_for_changes += self.copy_pending_changes(pass.deferred_bytes_max).await?;
        }
        Ok(())
    }

    /// Copies changed keys during a scan. They get at most half of the time, so that a large key that keeps changing
    /// cannot starve the scan. Returns the time spent on them.
    async fn copy_pending_changes(&mut self, deferred_bytes_max: usize) -> Result<Duration> {
        let started = Instant::now();
        if self.copy_changes_at <= started && self.readers.lock().changes.bytes > deferred_bytes_max {
            self.verify_written().await?;
            self.copy_changes().await?;
            self.copy_changes_at = Instant::now() + started.elapsed().max(TICK);
        }
        Ok(started.elapsed())
    }

    /// Copies every change that has been made so far.
    async fn catch_up(&mut self) -> Result<()> {
        self.poll().await?;
        self.readers.catch_up(&self.sources).await?;
        self.copy_changes().await
    }

    async fn copy_changes(&mut self) -> Result<()> {
        let scope = &self.job.scope;
        let changed = self.readers.lock().changes.take_keys();
        if changed.contains_key(&None) {
            // Refresh the database pairs, because a change may have created the first key of its database.
            self.pairs.extend(scope.pairs(&self.job.source.refresh(&self.masters.source).await?));
        }
        for (db, keys) in changed {
            let known = db.and_then(|db| Some([(db, scope.target_db(db)?)].into()));
            for pair in known.unwrap_or_else(|| self.pairs.clone()) {
                self.distribute(Task::Copy, pair, keys.iter().cloned().collect()).await?;
            }
        }
        Ok(())
    }

    /// Distributes `keys` over the lanes, and runs `task` on each lane. Returns one key for which the target may have
    /// differed, if there is any. A lane is not cancelled when another fails, because it may still have to release its
    /// claims on keys in the progress file.
    async fn distribute(&mut self, task: Task, (from, to): (u16, u16), keys: Vec<Bytes>) -> Result<Option<String>> {
        let key_bytes = keys.iter().map(Bytes::len).max().unwrap_or(0) + 32;
        let mut shares = vec![Vec::new(); self.lanes.len()];
        for key in keys {
            shares[self.window.lane_of(&key)].push(key);
        }
        let busy_lanes = self.lanes.iter_mut().zip(shares).filter(|(_, keys)| !keys.is_empty());
        let runs = busy_lanes.zip(0..).map(async |((lane, mut keys), index)| {
            let delay = self.window.stagger * index;
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            // Remove duplicates. SCAN may repeat a key, and the second write would overwrite a pre-existing target key
            // that the first write had detected.
            keys.sort_unstable();
            keys.dedup();
            lane.source.db = from;
            lane.target.db = to;
            let mut written = Vec::new();
            for batch in keys.chunks((lane.source.page_bytes as usize / key_bytes).clamp(1, self.window.batch_keys_max))
            {
                written.extend(lane.run(task, batch).await?);
            }
            Ok::<_, Error>(written)
        });
        let written = join_all(runs).await.into_iter().collect::<Result<Vec<_>>>()?.concat();
        if let Some(unverified) = &mut self.unverified {
            for key in written.iter() {
                unverified.insert(Some(from), key);
            }
        }
        Ok(written.first().map(|key| describe(from, key)))
    }

    /// Polls for changes that the feed does not report. Returns the current state of the target's masters.
    async fn poll(&mut self) -> Result<Vec<Node>> {
        let (sources, targets) = self.masters.refresh(&self.job.source, &self.job.target).await?;
        self.poll_at = Instant::now() + POLL_INTERVAL;
        // This count is exact only while the lanes are idle.
        let all_writes = targets.iter().map(|node| count_writes(&node.info)).fold(0, u64::wrapping_add);
        self.foreign_writes = self.lanes.iter().map(|lane| lane.target.writes).fold(all_writes, u64::wrapping_sub);
        self.handle_poll(sources, &targets)?;
        Ok(targets)
    }

    fn handle_poll(&mut self, sources: Vec<Node>, targets: &[Node]) -> Result<()> {
        let job = self.job;
        let mut flushes = Vec::new();
        if self.last_scan.keys > 0 && self.started.elapsed() > RECOVERY_TIME {
            job.restarts.set(0);
        }
        self.readers.require_connected()?;
        for Node { info: stats, .. } in sources.iter().chain(targets) {
            flushes.extend(
                ["flushall", "flushdb", "swapdb"].map(|name| stats.text(&format!("cmdstat_{name}")).to_owned()),
            );
        }
        if self.flushes.replace(flushes.clone()).is_some_and(|old| old != flushes) {
            self.readers.lock().changes.gap = Some(FLUSHED);
        }
        // `rdb_changes_since_last_save` also counts writes that send no notification. But it includes keys outside the
        // scope and, on some servers, expired fields, so it is used only if the scope covers every key and no field has
        // a TTL.
        let changes = |node: &Node| node.info.number("rdb_changes_since_last_save");
        if job.scope.covers(&sources)
            && self.sources.iter().zip(&sources).any(|(old, new)| changes(new) > changes(old) && !has_field_ttls(old))
        {
            self.readers.lock().changes.writes += 1;
        }
        self.pairs.extend(job.scope.pairs(&sources));
        job.polled_sources.replace(MasterState::of(&sources));
        self.sources = sources;
        let mut total = self.earlier_evictions;
        for (old, new) in self.masters.target.iter().zip(targets) {
            let evictions = new.info.number("evicted_keys").saturating_sub(old.info.number("evicted_keys"));
            if evictions > 0 && !job.arguments.allow_eviction {
                bail!("{} is too small: it has evicted keys; {REMEDIES}", new.address);
            }
            total = evictions.saturating_add(total);
        }
        job.target_evictions.set(total);
        Ok(())
    }

    /// An upper bound of the removals that expiry and eviction had replicated at the last poll. The expiry of a key's
    /// last field can be replicated as two commands.
    fn automatic_removals(&self) -> u64 {
        let counters = [("expired_keys", 1), ("evicted_keys", 1), ("expired_subkeys", 2), ("expired_fields", 2)];
        self.sources.iter().flat_map(|node| counters.map(|(name, factor)| node.info.number(name) * factor)).sum()
    }

    fn writes(&self) -> u64 {
        self.readers.lock().changes.writes
    }
}
