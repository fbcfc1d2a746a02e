//! Finds the sentinels among a server's clients, and the users as which they are logged in.

use std::collections::BTreeSet;

use crate::Result;
use crate::check::Severity::Notice;
use crate::check::own_user::own_user;
use crate::check::{Checker, Finding};
use crate::client::Client;
use crate::connection::FrameExt;
use crate::settings::{Settings, missing_rules};
use crate::survey::{Node, Survey};

#[derive(Default)]
pub(super) struct SentinelClients {
    /// The users of the clients that have the name of a sentinel.
    named: BTreeSet<String>,
    /// The users of the nameless clients whose last command was a SUBSCRIBE that had no effect.
    refused: BTreeSet<String>,
    /// The users of the nameless clients whose last command was one that a sentinel repeats. Russet's sentinel closes a
    /// link whose SUBSCRIBE was refused, so only its other link can be seen.
    polling: BTreeSet<String>,
}

/// Reports the permissions that keep the sentinels of a master from announcing themselves there. `results` has the
/// settings of each reachable node of the survey, in their order.
pub(in crate::check) async fn check_muted_sentinels(
    client: &Client,
    survey: &Survey,
    results: &[Result<Settings<'_>>],
) -> Vec<Finding> {
    let mut checker = Checker::of_servers(survey);
    let master = survey.reachable().zip(results).find(|(node, _)| node.member.is_master());
    let Some((master, result)) = master.filter(|(master, _)| has_denied_requests(master)) else { return Vec::new() };
    let user = own_user(client, master, result).await.ok().flatten();
    let may_list = user.is_some_and(|user| missing_rules(&user, &["client|list"]).is_none());
    if may_list
        && let Ok(settings) = result
        && let Ok(clients) = SentinelClients::list(client, master, &["CLIENT", "LIST"]).await
    {
        for user in clients.users(settings).iter().filter_map(|name| settings.user(name)) {
            checker.permissions(settings, &user);
        }
    } else if survey.nodes.len() > 1 {
        let message = format!(
            "no sentinel has announced itself on {}; cannot check whether one lacks the permission",
            master.address
        );
        let remedy = "Give the address of a sentinel, or grant +config|get +acl|list +client|list to this user.";
        checker.add(Notice, "not-checked", message, remedy);
    }
    checker.findings
}

impl SentinelClients {
    /// `command` is the name under which the server knows CLIENT.
    pub(super) async fn fetch(client: &Client, node: &Node, command: &str) -> Result<SentinelClients> {
        let subscribers = SentinelClients::list(client, node, &[command, "LIST", "TYPE", "pubsub"]).await?;
        if subscribers.named.is_empty() && has_denied_requests(node) {
            return SentinelClients::list(client, node, &[command, "LIST"]).await;
        }
        Ok(subscribers)
    }

    /// A nameless client counts as a sentinel only if its user may promote a replica, and may not set a name.
    pub(super) fn users(&self, settings: &Settings<'_>) -> BTreeSet<String> {
        let is_for_sentinels = |name: &&String| {
            let Some(user) = settings.user(name) else { return false };
            missing_rules(&user, &["slaveof"]).is_none() && missing_rules(&user, &["client|setname"]).is_some()
        };
        let may_not_subscribe =
            |name: &&String| settings.user(name).is_some_and(|user| missing_rules(&user, &["subscribe"]).is_some());
        let nameless = self.refused.iter().chain(self.polling.iter().filter(may_not_subscribe));
        self.named.iter().chain(nameless.filter(is_for_sentinels)).cloned().collect()
    }

    async fn list(client: &Client, node: &Node, request: &[&str]) -> Result<SentinelClients> {
        let reply = client.call(&node.address, request).await?;
        let mut clients = SentinelClients::default();
        for line in reply.text().lines() {
            let field = |name| line.split(' ').find_map(|field| field.strip_prefix(name)).unwrap_or_default();
            let name = field("name=");
            if name.starts_with("sentinel-") && (name.ends_with("-pubsub") || name.ends_with("-cmd")) {
                clients.named.insert(field("user=").to_owned());
            } else if name.is_empty() && field("cmd=") == "subscribe" && field("sub=") == "0" {
                clients.refused.insert(field("user=").to_owned());
            } else if name.is_empty() && ["ping", "info", "publish"].contains(&field("cmd=")) {
                clients.polling.insert(field("user=").to_owned());
            }
        }
        Ok(clients)
    }
}

/// A sentinel repeats a denied request every few seconds. Other servers are spared the cost of listing all clients.
fn has_denied_requests(node: &Node) -> bool {
    node.info.0.contains_key("errorstat_NOPERM")
}
