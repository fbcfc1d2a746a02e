//! Detects a restore that is running or was interrupted.

use super::Checker;
use super::Severity::{Notice, Warning};
use crate::admin::client::Client;
use crate::admin::connection::FrameExt;
use crate::admin::survey::Survey;
use crate::admin::{ErrorKind, Result};
use crate::base::slot::Slot;

/// The name of a key that exists while a restore is incomplete, and holds the fingerprint of the files being restored.
/// The key allows the same restore to be repeated although the cluster already has keys.
pub const RESTORE_MARKER: &str = "russet:restore-in-progress";

pub(crate) async fn is_restore_incomplete(client: &Client, survey: &Survey) -> Result<bool> {
    let owner = survey.owner_of(Slot::of_key(RESTORE_MARKER.as_bytes())).filter(|node| node.is_cluster_up());
    let Some(owner) = owner else { return Ok(false) };
    // Unlike EXISTS, MEMORY USAGE does not count as a keyspace miss.
    Ok(client.call(&owner.address, &["MEMORY", "USAGE", RESTORE_MARKER]).await?.count() > 0)
}

impl Checker<'_> {
    pub(super) fn restore(&mut self, is_incomplete: Result<bool>) {
        match is_incomplete {
            Ok(false) => {}
            Ok(true) => {
                let message = "a restore is running or was interrupted, so keys may be missing".to_owned();
                let remedy =
                    format!("Repeat `russet cluster restore`, or delete the key {RESTORE_MARKER} to accept the data.");
                self.add(Warning, "incomplete-restore", message, &remedy);
            }
            Err(error) => {
                let remedy = match error.kind {
                    ErrorKind::Denied => format!("Grant +memory|usage and ~{RESTORE_MARKER} to this user."),
                    _ => "Repeat the check.".to_owned(),
                };
                self.add(Notice, "not-checked", format!("cannot check for an incomplete restore: {error}"), &remedy);
            }
        }
    }
}
