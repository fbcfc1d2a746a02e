//! Checks that the servers would execute the sentinels' commands. A sentinel promotes a replica in one transaction, so
//! a single unknown or forbidden command makes every failover time out, although monitoring works.

use std::collections::BTreeMap;

use russet_protocols::sentinel::HELLO_CHANNEL;

use super::clients::SentinelClients;
use super::{SentinelConfig, command_name};
use crate::Result;
use crate::acl::User;
use crate::check::Severity::{Notice, Warning};
use crate::check::{Checker, list};
use crate::client::Client;
use crate::connection::{Frame, FrameExt};
use crate::group::Sentinel;
use crate::settings::{Settings, missing_rules};
use crate::survey::Node;

/// The commands that sentinels send, and those with which replicas then follow the new master.
const COMMANDS: [&str; 11] =
    ["PING", "INFO", "SUBSCRIBE", "PUBLISH", "MULTI", "SLAVEOF", "CONFIG", "CLIENT", "EXEC", "REPLCONF", "PSYNC"];
/// The permissions that sentinels need.
const PERMISSIONS: [&str; 9] =
    ["ping", "info", "subscribe", "publish", "multi", "slaveof", "config|rewrite", "client|kill", "exec"];
/// The further permissions for `SENTINEL FAILOVER NAME COORDINATED`.
const COORDINATED_PERMISSIONS: [&str; 3] = ["failover", "client|pause", "client|unpause"];

pub(super) struct ServerAccess<'a> {
    node: &'a Node,
    /// The commands that the server does not know under the names that the sentinels use.
    unknown_commands: Result<Vec<&'static str>>,
    /// Is FAILOVER unknown under the name that the sentinels use? Only a coordinated failover needs it.
    lacks_failover: bool,
    /// Empty if the clients cannot be listed.
    sentinels: SentinelClients,
}

impl<'a> ServerAccess<'a> {
    pub(super) async fn fetch(client: &Client, node: &'a Node, config: Option<&SentinelConfig>) -> ServerAccess<'a> {
        let mut describe = vec!["COMMAND", "INFO"];
        describe.extend(COMMANDS.map(|command| command_name(config, command)));
        describe.push(command_name(config, "FAILOVER"));
        let descriptions = client.call(&node.address, &describe).await;
        let failover = descriptions.as_ref().ok().and_then(|reply| reply.elements().get(COMMANDS.len()));
        let sentinels = SentinelClients::fetch(client, node, command_name(config, "CLIENT")).await;
        ServerAccess {
            node,
            lacks_failover: failover.is_some_and(|description| description.elements().is_empty()),
            unknown_commands: descriptions.map(|reply| parse_unknown_commands(&reply)),
            sentinels: sentinels.unwrap_or_default(),
        }
    }
}

impl Checker<'_> {
    pub(super) fn renamed_commands(&mut self, accesses: &[ServerAccess<'_>], config: Option<&SentinelConfig>) {
        if let Some(error) = accesses.iter().find_map(|access| access.unknown_commands.as_ref().err()) {
            self.add(
                Warning,
                "not-checked",
                format!("cannot check for renamed commands: {error}"),
                "Grant +command|info to this user.",
            );
        }
        let mut nodes_by_command: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
        for access in accesses {
            for command in access.unknown_commands.iter().flatten() {
                nodes_by_command.entry(command).or_default().push(access.node);
            }
        }
        for (command, nodes) in nodes_by_command {
            let (state, remedy) = match config {
                Some(_) => (
                    "is unknown under the name that the sentinel uses",
                    "Make `sentinel rename-command` match rename-command on every server.",
                ),
                None => (
                    "is renamed or disabled",
                    "Restore the command, or set `sentinel rename-command` on every sentinel. Sentinels do not report \
                     that setting; pass --sentinel-config to verify it.",
                ),
            };
            self.add(
                Warning,
                "renamed-command",
                format!("a failover needs {command}, which {state} on {}", list(&nodes)),
                remedy,
            );
        }
    }

    pub(super) fn server_logins(
        &mut self,
        accesses: &[ServerAccess<'_>],
        all: &[&Settings<'_>],
        sentinels: &[Sentinel],
        config: Option<&SentinelConfig>,
    ) {
        let can_coordinate = sentinels.iter().any(Sentinel::can_coordinate);
        if can_coordinate {
            self.failover_command(accesses);
        }
        let mut unidentified = Vec::new();
        let mut needs_password = false;
        for settings in all {
            let access = accesses.iter().find(|access| access.node.id() == settings.node.id());
            let mut names = access.map(|access| access.sentinels.users(settings)).unwrap_or_default();
            if let Some(config) = config {
                names.extend(self.configured_login(settings, config));
            } else if settings.users.0.len() == 1 {
                names.insert("default".to_owned());
            } else if names.is_empty() {
                unidentified.push(settings.node);
            }
            for user in names.iter().filter_map(|name| settings.user(name)) {
                needs_password |= !user.no_password;
                self.permissions(settings, &user);
                if can_coordinate {
                    self.coordinated_permissions(settings, &user);
                }
            }
        }
        if !unidentified.is_empty() {
            let message = format!("cannot determine the sentinels' user on {}", list(&unidentified));
            let remedy = "Grant +client|list to this user and +client|setname to the sentinels' user, or pass \
                          --sentinel-config.";
            self.add(Warning, "not-checked", message, remedy);
        }
        if needs_password && config.is_none() {
            let message =
                "sentinels do not report auth-pass, and an outdated one fails only when they reconnect".to_owned();
            self.add(
                Notice,
                "not-checked",
                message,
                "After a password change, pass --sentinel-config with each sentinel's file.",
            );
        }
    }

    /// Returns the user as which a new connection of the sentinel would run, or reports that there is none.
    fn configured_login(&mut self, settings: &Settings<'_>, config: &SentinelConfig) -> Option<String> {
        let is_default = config.auth_user.is_empty() || config.auth_pass.is_empty();
        let name = if is_default { "default" } else { &config.auth_user };
        if settings.user(name).is_some_and(|user| user.admits(&config.auth_pass)) {
            return Some(name.to_owned());
        }
        if config.auth_pass.is_empty() && settings.has_certificate_login() {
            return None;
        }
        // After a failed AUTH, a sentinel continues as the default user.
        if settings.user("default").is_some_and(|user| user.admits(b"")) {
            return Some("default".to_owned());
        }
        let message = format!("{} would refuse the sentinel's login as user {name:?}", settings.node.address);
        let remedy = "A failover closes the sentinels' connections. Correct auth-user and auth-pass with SENTINEL SET \
                      on every sentinel.";
        self.add(Warning, "peer-access", message, remedy);
        None
    }

    fn failover_command(&mut self, accesses: &[ServerAccess<'_>]) {
        let lacking: Vec<&Node> =
            accesses.iter().filter(|access| access.lacks_failover).map(|access| access.node).collect();
        if !lacking.is_empty() {
            let message =
                format!("a COORDINATED failover needs FAILOVER, which is renamed or disabled on {}", list(&lacking));
            self.add(Notice, "renamed-command", message, "Restore the command. Automatic failovers do not need it.");
        }
    }

    fn coordinated_permissions(&mut self, settings: &Settings<'_>, user: &User) {
        let Some(missing) = missing_rules(user, &COORDINATED_PERMISSIONS) else { return };
        let message = format!(
            "on {}, a COORDINATED failover would fail, because the sentinels' user \"{}\" lacks {missing}",
            settings.node.address,
            user.name.escape_ascii()
        );
        let remedy =
            "Add these rules with ACL SETUSER on every server, and save them. Automatic failovers do not need them.";
        self.add(Notice, "peer-access", message, remedy);
    }

    pub(super) fn permissions(&mut self, settings: &Settings<'_>, user: &User) {
        let mut missing = Vec::from_iter(missing_rules(user, &PERMISSIONS));
        if settings.is_enabled("sync-replication") {
            missing.extend(missing_rules(user, &["replconf"]));
        }
        if !user.allows_channel(HELLO_CHANNEL, false) {
            missing.push(format!("&{}", HELLO_CHANNEL.escape_ascii()));
        }
        if !user.is_on {
            missing.push("the flag `on`".to_owned());
        }
        if !missing.is_empty() {
            let name = user.name.escape_ascii();
            let message =
                format!("on {}, the sentinels' user \"{name}\" lacks {}", settings.node.address, missing.join(" "));
            self.add(
                Warning,
                "peer-access",
                message,
                "Add these rules with ACL SETUSER on every server, and save them.",
            );
        }
    }
}

fn parse_unknown_commands(descriptions: &Frame) -> Vec<&'static str> {
    let described = COMMANDS.into_iter().zip(descriptions.elements());
    described.filter(|(_, description)| description.elements().is_empty()).map(|(command, _)| command).collect()
}
