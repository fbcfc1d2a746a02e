//! The key that marks a restore as incomplete. `check` reports it, and a scheduled backup refuses it. Its value
//! identifies the restore, so that only the same restore counts as a repetition.
//!
//! A restore of all keys takes over any marker. A restore of some prefixes does not complete another restore, so it
//! leaves that restore's marker in place.

use serde_json::json;

use super::MARKER;
use super::source::Source;
use super::target::Target;
use crate::admin::Result;
use crate::admin::address::Address;
use crate::admin::client::Client;
use crate::admin::connection::{Frame, FrameExt};

pub(super) struct Marker<'a> {
    client: &'a Client,
    address: &'a Address,
    value: String,
    restores_all_keys: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Holder {
    Nobody,
    ThisRestore,
    AnotherRestore,
}

impl<'a> Marker<'a> {
    pub(super) fn new(client: &'a Client, target: &'a Target, source: &Source) -> Result<Marker<'a>> {
        let restores_all_keys = source.filter.selects_all();
        let mut value = source.fingerprint.clone();
        if !restores_all_keys {
            value += &format!(" {}", json!(source.filter));
        }
        Ok(Marker { client, address: &target.marker_owner()?.address, value, restores_all_keys })
    }

    pub(super) async fn holder(&self) -> Result<Holder> {
        Ok(match self.call(&["GET", MARKER]).await? {
            Frame::Null => Holder::Nobody,
            value if value.bytes() == self.value.as_bytes() => Holder::ThisRestore,
            _ => Holder::AnotherRestore,
        })
    }

    /// Marks a partly flushed cluster. The value is no fingerprint, because a rerun without --flush must still refuse a
    /// cluster with old keys.
    pub(super) async fn set_flushing(&self) -> Result<()> {
        self.call(&["SET", MARKER, "flushing"]).await.map(drop)
    }

    pub(super) async fn set(&self) -> Result<()> {
        let mut command = vec!["SET", MARKER, &self.value];
        if !self.restores_all_keys {
            command.push("NX");
        }
        self.call(&command).await.map(drop)
    }

    /// Removes this restore's marker. Returns who has held the marker until now.
    pub(super) async fn remove(&self) -> Result<Holder> {
        if !self.restores_all_keys && self.holder().await? == Holder::AnotherRestore {
            return Ok(Holder::AnotherRestore);
        }
        let has_existed = self.call(&["DEL", MARKER]).await?.count() > 0;
        Ok(if has_existed { Holder::ThisRestore } else { Holder::Nobody })
    }

    async fn call(&self, words: &[&str]) -> Result<Frame> {
        self.client.call(self.address, words).await
    }
}
