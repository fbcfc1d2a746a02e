//! A lane compares and copies batches of keys over one set of connections. A key always uses the same lane, so an older
//! value cannot overtake a newer one.

use bytes::Bytes;
use futures_util::future::try_join;
use indicatif::HumanBytes;

use super::headroom::Headroom;
use super::progress::Name;
use super::side::{Clock, Masters};
use super::{Job, pieces};
use crate::admin::{Frame, FrameExt, Result, bail};
use crate::migrate::capacity;
use crate::migrate::fingerprint::{self, Depth};
use crate::migrate::keys::{Database, describe};
use crate::migrate::value::{self, MISSING, Value};
use crate::session::concurrently;

/// A key or field that expires within this time may be present on one side only.
const EXPIRY_HORIZON_MS: i64 = 3000;
/// The tolerance for expiry times that were computed from a TTL.
const EXPIRY_TOLERANCE_MS: u64 = 250;
const EXISTS: &str = "BUSYKEY";

pub(super) struct Lane<'a> {
    pub(super) job: &'a Job<'a>,
    pub(super) headroom: &'a Headroom<'a>,
    clock: &'a Clock,
    pub(super) source: Database<'a>,
    pub(super) target: Database<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Task {
    /// The keys have changed, and are copied.
    Copy,
    /// The keys were found on the source, and are copied if they are new or differ.
    Reconcile,
    /// The keys were found on the target, and are deleted if the source lacks them.
    Sweep,
}

impl<'a> Lane<'a> {
    pub(super) fn new(
        job: &'a Job<'a>,
        masters: &'a Masters,
        headroom: &'a Headroom<'a>,
        clock: &'a Clock,
    ) -> Lane<'a> {
        let mut source = Database::new(&job.source.session, &masters.source, 0);
        let target = Database::new(&job.target.session, &masters.target, 0);
        let smooth = job.arguments.copy.rate.map_or(u64::MAX, |rate| (rate / 8).max(capacity::PAGE_BYTES_MIN));
        source.page_bytes = source.page_bytes.min(target.page_bytes).min(smooth);
        Lane { job, headroom, clock, source, target }
    }

    /// Runs a task on a batch of keys. Returns the keys for which the target may have differed.
    pub(super) async fn run(&mut self, task: Task, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let (mut suspects, mut stale): (Vec<Bytes>, Vec<Bytes>) = match task {
            Task::Copy => (Vec::new(), keys.to_vec()),
            Task::Reconcile => keys.iter().cloned().partition(|key| self.owns(key)),
            Task::Sweep => {
                let found = keys.iter().zip(self.source.each("TYPE", keys).await?);
                (found.filter(|(_, kind)| kind.bytes() == b"none").map(|(key, _)| key.clone()).collect(), Vec::new())
            }
        };
        let incomparable = self.retain_differing(&mut suspects).await?;
        stale.append(&mut suspects);
        self.copy(&stale).await?;
        self.copy(&incomparable).await?;
        Ok(stale)
    }

    /// Compares the fingerprints of `keys` on the source and the target, and keeps only the differing keys in `keys`.
    /// Returns the keys for which the comparison is inconclusive: their content could not be read, or the difference
    /// may be due to expiry or to the source's eviction.
    async fn retain_differing(&mut self, keys: &mut Vec<Bytes>) -> Result<Vec<Bytes>> {
        let horizon = || self.clock.now_ms().saturating_add(EXPIRY_HORIZON_MS);
        let depth = Depth::Full { horizon_ms: horizon() };
        let tolerance_ms = if value::has_exact_expiry(&self.source) { 0 } else { EXPIRY_TOLERANCE_MS };
        let (expected, actual) = try_join(
            fingerprint::of(&mut self.source, keys, depth, &self.job.throttle),
            fingerprint::of(&mut self.target, keys, depth, &self.job.target_throttle),
        )
        .await?;
        let horizon_ms = horizon();
        let mut incomparable = Vec::new();
        for (key, (expected, actual)) in std::mem::take(keys).into_iter().zip(expected.iter().zip(&actual)) {
            let is_expiring = [expected, actual]
                .iter()
                .all(|side| side.is_vanishing || side.expire_at != -1 && side.expire_at < horizon_ms);
            let source = self.source.node_of(&key);
            let target = self.target.node_of(&key);
            let may_be_evicted = expected.expire_at == MISSING && capacity::can_evict(&source.info);
            let target_may_evict = self.job.target_evictions.get() > self.job.assumed_evictions.get()
                && (expected.expire_at != -1 || target.info.text("maxmemory_policy").starts_with("allkeys"));
            match expected.matches(actual, tolerance_ms) {
                true if expected.content.and(actual.content).is_some() => {}
                false if actual.expire_at == MISSING && target_may_evict => {
                    self.job.assumed_evictions.update(|count| count + 1)
                }
                false if !is_expiring && !may_be_evicted => keys.push(key),
                _ => incomparable.push(key),
            }
        }
        Ok(incomparable)
    }

    async fn copy(&mut self, keys: &[Bytes]) -> Result<()> {
        let may_overwrite = self.job.arguments.copy.replace || keys.iter().any(|key| self.owns(key));
        let values = value::measure(&mut self.source, keys).await?;
        let page_bytes = self.source.page_bytes;
        for batch in value::batches(&values, page_bytes) {
            let _permit;
            if let [large] = batch
                && large.bytes > page_bytes
            {
                _permit = self.job.throttle.admit_large_value().await;
                if pieces::copy(self, large).await? {
                    continue;
                }
                self.require_memory_for_dump(large).await?;
            }
            for (value, cause) in self.copy_whole(batch).await? {
                if !pieces::copy(self, value).await? {
                    let key = describe(self.source.db, &value.key);
                    let kind = value.kind.escape_ascii();
                    bail!("the target cannot load {key}, of type {kind}: {cause}; omit it with --exclude-prefix");
                }
            }
        }
        self.copy_blessings(keys, may_overwrite).await
    }

    /// Makes the target's keys exempt from eviction where the source's are. DUMP omits that. Only an overwritten key
    /// can have a blessing to clear.
    async fn copy_blessings(&mut self, keys: &[Bytes], may_overwrite: bool) -> Result<()> {
        const ABSENT: &[&str] = &["ERR no such key", "ERR unknown command"];
        if !value::is_redis_8_12(&self.source) || !value::is_redis_8_12(&self.target) {
            return Ok(());
        }
        let owned: Vec<&Bytes> = keys.iter().filter(|key| self.owns(key)).collect();
        for key in &owned {
            self.source.push("BLESS GET", key, &[]);
        }
        for (key, flags) in owned.into_iter().zip(self.source.run_tolerating(ABSENT).await?) {
            if !flags.elements().is_empty() {
                self.target.push("BLESS SET", key, &[b"NO-EVICT"]);
            } else if may_overwrite {
                self.target.push("BLESS CLEAR", key, &[b"NO-EVICT"]);
            }
        }
        self.target.run_tolerating(ABSENT).await.map(drop)
    }

    /// Copies each value in one piece. Returns the values whose DUMP payload the target cannot read, each with the
    /// cause. Strings are read with GET, because DUMP would compress them.
    async fn copy_whole<'v>(&mut self, values: &'v [Value]) -> Result<Vec<(&'v Value, String)>> {
        for value in values {
            let command = match &value.kind[..] {
                b"string" => "GET",
                // Only check the type, because the key may have been created since it was measured, with any size.
                b"none" => "TYPE",
                _ => "DUMP",
            };
            self.source.push(command, &value.key, &[]);
        }
        let (contents, expiry) = value::run_with_expiry(&mut self.source, values).await?;
        self.job.throttle.spend(contents.iter().map(value::size).sum()).await;
        let mut needed = vec![0u64; self.target.nodes.len()];
        let mut written = Vec::with_capacity(values.len());
        for value in values.iter().filter(|value| value.kind != "none") {
            let bytes = &mut needed[self.target.owner(&value.key)];
            *bytes = bytes.saturating_add(value.memory(&self.target));
        }
        concurrently(needed.into_iter().enumerate().map(|(master, bytes)| self.headroom.reserve(master, bytes)))
            .await?;
        for ((value, content), expire_at) in values.iter().zip(contents).zip(expiry) {
            match content {
                Frame::BulkString(content) if expire_at != MISSING => {
                    written.push((value, self.push_write(value, &content, expire_at)))
                }
                _ if self.owns(&value.key) => {
                    self.target.push("UNLINK", &value.key, &[]);
                    written.push((value, false));
                }
                _ => {}
            }
        }
        self.job.progress.borrow_mut().flush()?;
        let replies = self.target.run_tolerating(&[EXISTS, "ERR DUMP payload", "ERR Bad data"]).await?;
        let mut unreadable = Vec::new();
        let mut result = Ok(());
        for ((value, is_new), reply) in written.into_iter().zip(replies) {
            match reply {
                Frame::Error(cause) if !cause.starts_with(EXISTS) => {
                    if is_new {
                        self.job.progress.borrow_mut().release(Name::key(self.target.db, &value.key));
                    }
                    unreadable.push((value, cause.to_string()));
                }
                Frame::Error(_) | Frame::Null => result = self.refuse_foreign(&value.key),
                Frame::SimpleString(_) => self.job.copied_keys.update(|count| count + 1),
                _ => {}
            }
        }
        result.map(|()| unreadable)
    }

    /// Queues the write of a value. Returns whether the write must fail if the key exists (see `claim`).
    fn push_write(&mut self, value: &Value, content: &[u8], expire_at: i64) -> bool {
        let key = &value.key;
        let must_be_new = self.claim(&value.key);
        let mut buffer = itoa::Buffer::new();
        let time = buffer.format(expire_at.max(0)).as_bytes();
        match (value.kind == "string", expire_at > 0, must_be_new) {
            (true, true, true) => self.target.push("SET", key, &[content, b"PXAT", time, b"NX"]),
            (true, true, false) => self.target.push("SET", key, &[content, b"PXAT", time]),
            (true, false, true) => self.target.push("SET", key, &[content, b"NX"]),
            (true, false, false) => self.target.push("SET", key, &[content]),
            (false, _, true) => self.target.push("RESTORE", key, &[time, content, b"ABSTTL"]),
            (false, _, false) => self.target.push("RESTORE", key, &[time, content, b"ABSTTL", b"REPLACE"]),
        }
        must_be_new
    }

    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.job.progress.borrow().owns(Name::key(self.target.db, key))
    }

    /// Claims a target key for this copy in the progress file. Returns whether the write must fail if the key exists.
    pub(super) fn claim(&self, key: &[u8]) -> bool {
        self.job.progress.borrow_mut().claim(Name::key(self.target.db, key)) && !self.job.arguments.copy.replace
    }

    pub(super) fn refuse_foreign(&self, key: &[u8]) -> Result<()> {
        let mut progress = self.job.progress.borrow_mut();
        progress.release(Name::key(self.target.db, key));
        progress.flush()?;
        bail!(
            "the target already has {}; omit it with --exclude-prefix, or overwrite it with --replace",
            describe(self.target.db, key)
        )
    }

    async fn require_memory_for_dump(&self, value: &Value) -> Result<()> {
        let address = &self.source.node_of(&value.key).address;
        if value.bytes
            > capacity::reply_bytes_max(&self.job.source.session.client.fields(address, &["INFO", "memory"]).await?)
        {
            let key = describe(self.source.db, &value.key);
            let size = HumanBytes(value.bytes);
            bail!(
                "{key} cannot be read in pieces, and {address} lacks {size} for the reply; raise its maxmemory, or pass --exclude-prefix"
            );
        }
        Ok(())
    }
}
