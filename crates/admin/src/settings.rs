//! A node's directives and users. A copy can be edited, to find out what a change would break before it is made.

use std::sync::LazyLock;

use super::Result;
use super::client::{Client, Fields};
use super::connection::FrameExt;
use super::survey::Node;
use super::users::{find_user, missing_rules_in, parse_users, with_rules};
use crate::acl::{Access, Catalog, NewChannels, Request, User, role_text};
use crate::commands::FAMILIES;
use crate::state::{CommandTable, permission};

/// Directives that change what clients see after a failover or a slot migration if they differ between nodes.
pub(super) const SHARED_DIRECTIVES: &[&str] = &[
    "appendfsync",
    "appendonly",
    "cluster-allow-reads-when-down",
    "cluster-bus-require-auth",
    "cluster-databases",
    "cluster-node-timeout",
    "cluster-require-full-coverage",
    "maxmemory",
    "maxmemory-exempt-databases",
    "maxmemory-policy",
    "min-replicas-max-lag",
    "min-replicas-to-write",
    "min-sync-replicas",
    "notify-keyspace-events",
    "proto-max-bulk-len",
    "save",
    "sync-replication",
    "sync-replication-timeout",
    "timeout",
    "tls-cluster",
    "tls-replication",
];
pub(super) const SHARED_SECRETS: &[&str] = &["cluster-bus-secret", "masterauth", "masteruser"];

const OTHER_DIRECTIVES: &[&str] = &[
    "aclfile",
    "bind",
    "cluster-allow-replica-migration",
    "cluster-bus-previous-secret",
    "cluster-manual-failover-timeout",
    "cluster-preferred-endpoint-type",
    "cluster-replica-no-failover",
    "cluster-replica-validity-factor",
    "databases",
    "maxclients",
    "port",
    "protected-mode",
    "proxy-port",
    "repl-ping-replica-period",
    "repl-timeout",
    "requirepass",
    "tls-auth-clients-user",
    "tls-port",
    "tls-proxy-port",
];

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| permission::catalog(&CommandTable::new(FAMILIES)));

#[derive(Clone)]
pub struct Settings<'a> {
    pub node: &'a Node,
    pub config: Fields,
    /// The rules of each ACL user, and under the key `role NAME` those of each role.
    pub users: Fields,
    /// The value of `masterauth`. Unlike `config`, this preserves bytes that are not UTF-8.
    pub masterauth: Vec<u8>,
    /// INFO's TLS section.
    pub(super) certificates: Fields,
}

/// A directive that makes a master refuse writes while it has fewer than `count` replicas of a kind.
pub struct RequiredReplicas {
    pub directive: &'static str,
    pub kind: ReplicaKind,
    pub count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReplicaKind {
    Connected,
    /// Members of the in-sync set, which only Russet joins.
    InSyncSet,
}

impl<'a> Settings<'a> {
    pub async fn fetch(client: &Client, node: &'a Node) -> Result<Settings<'a>> {
        Settings::fetch_renamed(client, node, "CONFIG").await
    }

    /// Like `fetch`, for a server that knows CONFIG as `config_name`.
    pub(super) async fn fetch_renamed(client: &Client, node: &'a Node, config_name: &str) -> Result<Settings<'a>> {
        let command = [&[config_name, "GET"], OTHER_DIRECTIVES, SHARED_DIRECTIVES, SHARED_SECRETS].concat();
        let [reply, users, certificates] =
            client.pipeline(&node.address, [&command, &["ACL", "LIST"], &["INFO", "tls"]]).await?;
        let reply = reply?;
        let masterauth = reply.elements().as_chunks().0.iter().find(|[name, _]| name.bytes() == b"masterauth");
        let masterauth = masterauth.map(|[_, value]| value.bytes().to_vec()).unwrap_or_default();
        let mut config = Fields::parse(&reply);
        // A server that lacks this directive evicts from every database, which is what the empty value means.
        config.0.entry("maxmemory-exempt-databases".to_owned()).or_default();
        let users = parse_users(&users?);
        let certificates = Fields::parse(&certificates?);
        Ok(Settings { node, config, users, masterauth, certificates })
    }

    /// The user as which this node logs in to other nodes, if it has `masterauth`.
    pub fn masteruser(&self) -> &str {
        Some(self.config.text("masteruser")).filter(|name| !name.is_empty()).unwrap_or("default")
    }

    pub fn is_enabled(&self, directive: &str) -> bool {
        self.config.text(directive).eq_ignore_ascii_case("yes")
    }

    /// Can a client's certificate replace its password?
    pub fn has_certificate_login(&self) -> bool {
        !matches!(self.config.text("tls-auth-clients-user"), "" | "off")
    }

    /// The numbers of replicas without which this node, as a master, refuses writes.
    pub fn required_replicas(&self) -> Vec<RequiredReplicas> {
        let mut required = Vec::new();
        if self.config.number("min-replicas-max-lag") > 0 {
            required.push((ReplicaKind::Connected, "min-replicas-to-write"));
        }
        if self.is_enabled("sync-replication") {
            required.push((ReplicaKind::InSyncSet, "min-sync-replicas"));
        }
        let with_count = |(kind, directive)| RequiredReplicas { kind, directive, count: self.config.number(directive) };
        required.into_iter().map(with_count).collect()
    }

    pub fn user(&self, name: &str) -> Option<User> {
        server_user(&self.users, name)
    }

    /// Applies ACL rules to this copy of a user, as ACL SETUSER would.
    pub fn edit_user(&mut self, name: &str, rules: &[&[u8]]) {
        let user = self.user(name).unwrap_or_else(|| User::new(name.as_bytes(), &CATALOG, NewChannels::None));
        let user = with_rules(&CATALOG, User { name: Vec::new(), ..user }, rules);
        // A role cannot have roles.
        let text = if name.starts_with("role ") { role_text(&user) } else { user.text() };
        self.users.0.insert(name.to_owned(), String::from_utf8_lossy(text.trim_ascii_start()).into_owned());
    }
}

/// The index of the first rule that this release would reject.
pub fn invalid_rule(name: &str, rules: &[Vec<u8>]) -> Option<usize> {
    let mut user = User::new(name.as_bytes(), &CATALOG, NewChannels::None);
    // Removing a password fails only because this user has none.
    rules.iter().position(|rule| {
        !matches!(rule[..], [b'<' | b'!', ..]) && user.apply(rule, &CATALOG, NewChannels::None).is_err()
    })
}

/// The ACL rules that the user lacks to run these commands, such as `+psync +config|set`.
pub fn missing_rules(user: &User, commands: &[&str]) -> Option<String> {
    missing_rules_in(&CATALOG, user, commands)
}

pub(super) fn server_user(users: &Fields, name: &str) -> Option<User> {
    find_user(&CATALOG, users, name)
}

/// May the user run a command such as `memory|usage` with this key, in database 0?
pub(super) fn may_use_key(user: &User, command: &str, key: &str, access: Access) -> bool {
    let Some(number) = CATALOG.find(command.as_bytes()) else { return false };
    let request = Request {
        command: number,
        argv: &[command.as_bytes(), key.as_bytes()],
        first_arg: 1,
        keys: vec![(1, access)],
        dbs: vec![(0, 0)],
        ..Request::default()
    };
    user.check(&request).is_ok()
}

pub(super) fn writes_every_key(user: &User) -> bool {
    user.all_selectors().any(|selector| selector.allows_every_key(Access { reads: false, writes: true }))
}

pub(super) fn is_command(name: &str) -> bool {
    CATALOG.find(name.to_ascii_lowercase().as_bytes()).is_some()
}
