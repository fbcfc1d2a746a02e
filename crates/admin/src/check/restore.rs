//! Detects a restore that is running or was interrupted.

use super::Severity::{Notice, Warning};
use super::own_user::own_user;
use super::{Checker, Finding, Permissions, not_permitted};
use crate::acl::{Access, User};
use crate::base::Slot;
use crate::client::Client;
use crate::connection::FrameExt;
use crate::settings::{Settings, may_use_key};
use crate::survey::{Node, Survey};
use crate::{ErrorKind, Result};

/// The name of a key that exists while a restore is incomplete, and holds the fingerprint of the files being restored.
/// The key allows the same restore to be repeated although the cluster already has keys.
pub const RESTORE_MARKER: &str = "russet:restore-in-progress";

pub(crate) async fn is_restore_incomplete(client: &Client, survey: &Survey) -> Result<bool> {
    match survey.owner_of(Slot::of_key(RESTORE_MARKER.as_bytes())) {
        Some(owner) if owner.is_cluster_up() => has_marker(client, owner).await,
        _ => Ok(false),
    }
}

/// Like `check_restore`, but only if ACL LIST shows that the user has the permission. `settings` has the
/// result for each reachable node of the survey, in their order.
pub(super) async fn check_restore_unless_denied(
    client: &Client,
    survey: &Survey,
    settings: &[Result<Settings<'_>>],
) -> Vec<Finding> {
    let mut permissions = Permissions::ALL;
    if let Some((master, settings)) = survey.reachable().zip(settings).find(|(node, _)| node.member.is_master())
        && let Ok(user) = own_user(client, master, settings).await
    {
        permissions.may_read_restore_marker = user.is_some_and(|user| may_read_restore_marker(&user));
    }
    check_restore(client, survey, permissions).await
}

pub(crate) fn may_read_restore_marker(user: &User) -> bool {
    may_use_key(user, "memory|usage", RESTORE_MARKER, Access { reads: true, writes: false })
}

/// The check outside a cluster. A replica is asked if the survey has no master, as in a replica's console.
pub(super) async fn check_restore(client: &Client, survey: &Survey, permissions: Permissions) -> Vec<Finding> {
    let master = survey.reachable().find(|node| node.info.text("role") == "master" && node.member.is_master());
    let server = master.or_else(|| survey.reachable().find(|node| node.is_link_up()));
    let mut checker = Checker::of_servers(survey);
    // A server that is down or loading has a finding of its own.
    if let Some(server) = server.filter(|server| !server.is_loading()) {
        if permissions.may_read_restore_marker {
            checker.restore(has_marker(client, server).await);
        } else {
            checker.restore(Err(not_permitted()));
        }
    }
    checker.findings
}

async fn has_marker(client: &Client, node: &Node) -> Result<bool> {
    // Unlike EXISTS, MEMORY USAGE does not count as a keyspace miss.
    let reply = match client.call(&node.address, &["MEMORY", "USAGE", RESTORE_MARKER]).await {
        Err(error) if error.is_unknown_command() => client.call(&node.address, &["EXISTS", RESTORE_MARKER]).await,
        reply => reply,
    };
    Ok(reply?.count() > 0)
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
