//! The key that marks a restore as incomplete. `check` reports it, and a scheduled backup refuses it. Its value
//! identifies the restore, so that only the same restore counts as a repetition.
//!
//! A restore of all keys takes over any marker. A restore of some prefixes does not complete another restore, so it
//! leaves that restore's marker in place.
//!
//! The marker is older than every restored key, so an `allkeys-*` policy would evict it first. It is therefore blessed
//! under such a policy. A master with an older replica refuses that, and the restore then keeps setting the marker.
//! The restore does the same if an older replica might follow another replica, where the master cannot see it.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join;
use serde_json::json;

use super::MARKER;
use super::source::Source;
use super::target::Target;
use super::writer::encode_payload;
use crate::admin::address::Address;
use crate::admin::{Client, ErrorKind, Frame, FrameExt, Node, Result, Survey, listed_replicas};
use crate::storage::{Encoding, NewValue, OwnedEntry, Type};

/// Ends the value if the target also has keys that the restore has not written.
const MERGE_SUFFIX: &str = " merge";
const REFRESH_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Marker<'a> {
    client: &'a Client,
    address: &'a Address,
    value: String,
    restores_all_keys: bool,
    is_merge: bool,
    /// Whether the policy of the marker's master evicts keys without a TTL.
    needs_blessing: bool,
    may_bless: bool,
    is_blessed: Cell<bool>,
    eviction_count: Cell<u64>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Holder {
    Nobody,
    ThisRestore,
    /// This restore, in an attempt that has kept the target's earlier keys.
    ThisMerge,
    AnotherRestore,
}

impl<'a> Marker<'a> {
    pub(super) async fn new(client: &'a Client, target: &'a Target, source: &Source) -> Result<Marker<'a>> {
        let restores_all_keys = source.filter.selects_all();
        let mut value = source.fingerprint.clone();
        if !restores_all_keys {
            value += &format!(" {}", json!(source.filter));
        }
        let owner = target.marker_owner()?;
        let needs_blessing = owner.info.text("maxmemory_policy").starts_with("allkeys-");
        let may_bless = needs_blessing && has_only_direct_replicas(client, &target.survey, owner).await;
        Ok(Marker {
            client,
            address: &owner.address,
            value,
            restores_all_keys,
            is_merge: false,
            needs_blessing,
            may_bless,
            is_blessed: Cell::new(false),
            eviction_count: Cell::new(0),
        })
    }

    /// Makes the marker record that the target has keys which this restore has not written. Only a restore with --flush
    /// needs to know that, and it cannot repeat a restore of some prefixes.
    pub(super) fn record_merge(&mut self) {
        self.is_merge = self.restores_all_keys;
    }

    pub(super) async fn holder(&self) -> Result<Holder> {
        let reply = self.call(&["GET", MARKER]).await?;
        if reply == Frame::Null {
            return Ok(Holder::Nobody);
        }
        Ok(match reply.text().strip_prefix(&self.value) {
            Some("") => Holder::ThisRestore,
            Some(MERGE_SUFFIX) => Holder::ThisMerge,
            _ => Holder::AnotherRestore,
        })
    }

    /// Marks a partly flushed cluster. The value is no fingerprint, because a rerun without --flush must still refuse a
    /// cluster with old keys.
    pub(super) async fn set_flushing(&self) -> Result<()> {
        self.write("flushing").await
    }

    pub(super) async fn set(&self) -> Result<()> {
        self.write(&self.stored_value()).await
    }

    /// Runs `work`. Meanwhile, an evictable marker is set repeatedly, which also keeps it among the newest keys.
    pub(super) async fn maintain_during<T>(&self, work: impl Future<Output = T>) -> T {
        if !self.needs_blessing || self.is_blessed.get() {
            return work.await;
        }
        let is_done = Cell::new(false);
        let work = async {
            let result = work.await;
            is_done.set(true);
            result
        };
        // This loop is never cancelled, because a request in flight could set the marker after its removal.
        let refreshes = async {
            while !is_done.get() {
                self.refresh().await;
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        };
        join(work, refreshes).await.0
    }

    /// How often the marker was evicted, and then set again.
    pub(super) fn eviction_count(&self) -> u64 {
        self.eviction_count.get()
    }

    /// Removes this restore's marker. Returns who has held the marker until now.
    pub(super) async fn remove(&self) -> Result<Holder> {
        if !self.restores_all_keys && self.holder().await? == Holder::AnotherRestore {
            return Ok(Holder::AnotherRestore);
        }
        let has_existed = self.call(&["DEL", MARKER]).await?.count() > 0;
        Ok(if has_existed { Holder::ThisRestore } else { Holder::Nobody })
    }

    fn stored_value(&self) -> String {
        if self.is_merge { format!("{}{MERGE_SUFFIX}", self.value) } else { self.value.clone() }
    }

    async fn write(&self, value: &str) -> Result<()> {
        if self.may_bless {
            match self.write_blessed(value).await {
                Ok(()) => {
                    self.is_blessed.set(true);
                    return Ok(());
                }
                // The master has an older replica, is too old itself, or has another restore's marker.
                Err(error) if error.kind == ErrorKind::Reply => {}
                Err(error) => return Err(error),
            }
        }
        self.call(&self.set_command(value)).await.map(drop)
    }

    /// Unlike BLESS, RESTORE needs no further permission, and leaves no moment in which the marker can be evicted.
    async fn write_blessed(&self, value: &str) -> Result<()> {
        let string = NewValue::Bytes(Encoding::Inline, value.as_bytes());
        let mut entry = OwnedEntry::new(MARKER.as_bytes(), string, Type::String, None, 0);
        entry.edit().set_blessed(true);
        let mut payload = Vec::new();
        encode_payload(&mut payload, entry.read());
        let mut command: Vec<&[u8]> = vec![b"RESTORE", MARKER.as_bytes(), b"0", &payload];
        if self.restores_all_keys {
            command.push(b"REPLACE");
        }
        self.client.connect(self.address).await?.call_bytes(&command).await.map(drop)
    }

    /// Errors are ignored, because the requests that restore keys fail for the same causes.
    async fn refresh(&self) {
        let value = self.stored_value();
        let mut command = self.set_command(&value);
        command.push("GET");
        if let Ok(Frame::Null) = self.call(&command).await {
            self.eviction_count.set(self.eviction_count.get() + 1);
        }
    }

    fn set_command<'v>(&self, value: &'v str) -> Vec<&'v str> {
        let mut command = vec!["SET", MARKER, value];
        if !self.restores_all_keys {
            command.push("NX");
        }
        command
    }

    async fn call(&self, words: &[&str]) -> Result<Frame> {
        self.client.call(self.address, words).await
    }
}

/// Is it known that no replica of `master` has replicas of its own?
async fn has_only_direct_replicas(client: &Client, survey: &Survey, master: &Node) -> bool {
    let mut known_count = 0;
    if master.is_standalone() {
        for address in listed_replicas(master) {
            let info = client.fields(&address, &["INFO", "replication"]).await;
            if !info.is_ok_and(|info| info.text("connected_slaves") == "0") {
                return false;
            }
            known_count += 1;
        }
    }
    for replica in survey.replicas_of(master) {
        if replica.info.text("connected_slaves") != "0" {
            return false;
        }
        known_count += u64::from(replica.is_link_up());
    }
    master.info.number("connected_slaves") <= known_count
}
