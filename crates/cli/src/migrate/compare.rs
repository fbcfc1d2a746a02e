//! Compares each target with its master while clients write. A key that differs may just have changed, so it is compared
//! again, and finally while the master's writes are paused.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use tokio::sync::RwLock;

use super::compatibility::indexes;
use super::fingerprint::Depth;
use super::keys::{Database, Scan, databases, describe};
use super::sync::catch_up;
use super::throttle::Throttle;
use super::{Migration, fingerprint};
use crate::admin::{Error, Fields, FrameExt, Node, Result, bail};
use crate::output::{bar, counted};
use crate::session::Session;

/// The timeout of a write pause. The pause ends after this time even if the tool is killed.
const PAUSE_MS_MAX: &str = "1000";
const CONCURRENT_SHARDS_MAX: usize = 16;
const KEYS_PER_PAUSE: usize = 100;
/// The number of attempts for a comparison under a pause, because a pause may time out, and keys expire during it.
const ATTEMPTS: usize = 3;

struct Pair<'a> {
    session: &'a Session<'a>,
    master: &'a Node,
    target: &'a Node,
    /// Held exclusively while a master's writes are paused, so that other shards' comparisons do not prolong the pause.
    pause_lock: &'a RwLock<()>,
}

/// Compares all targets with their masters. Returns the total number of compared keys.
pub(super) async fn all(migration: &Migration<'_>) -> Result<u64> {
    let session = migration.session;
    let shards = &migration.layout.shards;
    let key_counts = shards.iter().flat_map(|shard| shard.targets.iter().map(|_| shard.master.info.key_count()));
    let bar = bar("comparing", key_counts.fold(0, u64::saturating_add), "{pos} of {len} keys");
    let pause_lock = &RwLock::new(());
    let comparisons = shards.iter().map(async |shard| {
        for target in &shard.targets {
            let pair = Pair { session, master: &shard.master, target, pause_lock };
            if let Err(error) = pair.compare(migration, &bar).await {
                // The error cancels the other comparisons, which must not leave a master paused.
                let _exclusive = pause_lock.write().await;
                return Err(error);
            }
        }
        Ok(())
    });
    stream::iter(comparisons).buffer_unordered(CONCURRENT_SHARDS_MAX).try_collect::<()>().await?;
    Ok(bar.position())
}

impl Pair<'_> {
    async fn compare(&self, migration: &Migration<'_>, bar: &ProgressBar) -> Result<()> {
        for db in databases(&self.keyspace(self.master).await?) {
            self.compare_keys(db, bar).await?;
        }
        self.require_no_extra_keys().await?;
        if self.libraries(self.master).await? != self.libraries(self.target).await? {
            return Err(self.mismatch("the function libraries"));
        }
        if let Some(name) =
            indexes(migration, self.master).await?.difference(&indexes(migration, self.target).await?).next()
        {
            bail!("{} has not loaded the search index {name}; see its log, or pass --skip {name}", self.target.address);
        }
        Ok(())
    }

    async fn compare_keys(&self, db: u16, bar: &ProgressBar) -> Result<()> {
        let open =
            || [self.master, self.target].map(|node| Database::new(self.session, std::slice::from_ref(node), db));
        let mut sides = open();
        let mut paused_sides = open();
        // Use larger pages while paused, because only a few round trips fit into one pause of the master's writes.
        for side in &mut paused_sides {
            side.page_bytes *= 8;
        }
        let mut scan = Scan::default();
        while let Some(keys) = scan.next(&mut sides[0]).await? {
            let shared = self.pause_lock.read().await;
            let mut suspects = differing(&mut sides, &keys).await?;
            for _ in 0..ATTEMPTS {
                if !suspects.is_empty() {
                    catch_up(self.session, self.master, self.target).await?;
                    suspects = differing(&mut sides, &suspects).await?;
                }
            }
            drop(shared);
            for mut suspects in suspects.chunks(KEYS_PER_PAUSE).map(<[Bytes]>::to_vec) {
                for _ in 0..ATTEMPTS {
                    if !suspects.is_empty() {
                        suspects = self.paused(differing(&mut paused_sides, &suspects)).await?;
                    }
                }
                if let Some(key) = suspects.first() {
                    return Err(self.mismatch(&describe(db, key)));
                }
            }
            bar.inc(keys.len() as u64);
        }
        Ok(())
    }

    /// Fails if the target has more keys than the master. The reverse is allowed, because the master's snapshot omits
    /// expired keys.
    async fn require_no_extra_keys(&self) -> Result<()> {
        let mut extra = 0;
        for _ in 0..ATTEMPTS {
            let (master, target) =
                self.paused(try_join(self.keyspace(self.master), self.keyspace(self.target))).await?;
            extra = target.key_count().saturating_sub(master.key_count());
            if extra == 0 {
                return Ok(());
            }
        }
        Err(self.mismatch(&counted(extra, "additional key")))
    }

    /// Runs `work` while the master's writes are paused and the target has reached the master's replication offset.
    async fn paused<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let client = &self.session.client;
        let address = &self.master.address;
        let _exclusive = self.pause_lock.write().await;
        catch_up(self.session, self.master, self.target).await?;
        client.call(address, &["CLIENT", "PAUSE", PAUSE_MS_MAX, "WRITE"]).await?;
        catch_up(self.session, self.master, self.target).await?;
        let result = work.await;
        client.call(address, &["CLIENT", "UNPAUSE"]).await.and(result)
    }

    async fn keyspace(&self, node: &Node) -> Result<Fields> {
        self.session.client.fields(&node.address, &["INFO", "keyspace"]).await
    }

    async fn libraries(&self, node: &Node) -> Result<BTreeSet<String>> {
        let reply = self.session.client.call(&node.address, &["FUNCTION", "LIST", "WITHCODE"]).await?;
        Ok(reply.elements().iter().map(|library| Fields::parse(library).text("library_code").to_owned()).collect())
    }

    fn mismatch(&self, what: &str) -> Error {
        Error::from(format!("{} differs from {} in {what}", self.target.address, self.master.address))
            .with_hint("See its log, and restart it without its data files to get a full sync.")
    }
}

async fn differing([master, target]: &mut [Database<'_>; 2], keys: &[Bytes]) -> Result<Vec<Bytes>> {
    let unlimited = &Throttle::new(None);
    let (expected, actual) = try_join(
        fingerprint::of(master, keys, Depth::Sample, unlimited),
        fingerprint::of(target, keys, Depth::Sample, unlimited),
    )
    .await?;
    Ok((0..keys.len())
        .filter(|index| !expected[*index].matches(&actual[*index], 0))
        .map(|index| keys[index].clone())
        .collect())
}
