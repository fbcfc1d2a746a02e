//! The immutable copy of the server's state that the event loop publishes for the HTTP thread.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rustls::{ClientConfig, ServerConfig};
use serde::Serialize;

use super::access::{Caller, Policy};
use super::prometheus::Snapshot;
use super::timeline::Timeline;
use crate::acl::{Catalog, Request, User};
use crate::address::Address;
use crate::base::UnixMillis;
use crate::cluster::{ClientTransport, Cluster, MYSELF, NodeFlags};
use crate::state::audit::AuditLog;
use crate::state::audit::record::Record;
use crate::state::{Server, State as SyncState};

const SNAPSHOT_INTERVAL_US: u64 = 1_000_000;

pub struct Tls {
    /// The TLS configuration for HTTPS.
    pub server: Option<Arc<ServerConfig>>,
    /// The TLS configuration for connections to other nodes.
    pub client: Option<Arc<ClientConfig>>,
}

pub(super) struct State {
    /// An event loop that is not blocked publishes again before this time.
    fresh_until: Instant,
    pub(super) mode: &'static str,
    pub(super) databases: usize,
    pub(super) unready_cause: Option<&'static str>,
    pub(super) policy: Policy,
    pub(super) tls: Tls,
    /// The ACL users, sorted by name.
    users: Arc<[User]>,
    audit_log: Option<Arc<AuditLog>>,
    pub(super) commands: Arc<Catalog>,
    /// The cluster's members. This node comes first, and is the only member outside cluster mode.
    pub(super) members: Vec<Member>,
    pub(super) timeline: Arc<Timeline>,
    pub(super) snapshot: Arc<Snapshot>,
}

#[derive(Serialize)]
pub(super) struct Member {
    /// The address that clients are given.
    pub(super) address: Address,
    /// Other host names under which replies may refer to this member.
    #[serde(skip)]
    aliases: [String; 2],
    /// The address at which other nodes reach the client port.
    #[serde(skip)]
    pub(super) internal_address: Address,
    pub(super) is_master: bool,
    /// Does the node respond, and has it identified itself on an open bus link?
    pub(super) is_linked: bool,
    /// Whether the console must query this node to scan all keys. In a cluster, that is true only for masters with
    /// slots.
    pub(super) owns_keys: bool,
}

/// Kinds of published data. A user sees each kind only if that user may run the command that reports it.
#[derive(Clone, Copy)]
pub(super) enum Permission {
    Info,
    ClusterNodes,
}

impl State {
    pub(super) fn capture(server: &mut Server, tls: Tls, previous: Option<&State>) -> State {
        let snapshot = match previous.map(|state| &state.snapshot) {
            Some(snapshot) if server.now.mono.since(snapshot.taken) < SNAPSHOT_INTERVAL_US => snapshot.clone(),
            _ => Arc::new(Snapshot::take(server)),
        };
        let users = match previous {
            Some(state) if state.users.iter().eq(server.acl.users()) => state.users.clone(),
            _ => server.acl.users().cloned().collect(),
        };
        let members = match &server.cluster {
            Some(cluster) => Member::all(cluster, server.config.tls_cluster),
            None => vec![Member::alone(server)],
        };
        let cron_period_us = 1_000_000 / server.config.hz.max(1) as u64;
        State {
            fresh_until: Instant::now() + Duration::from_micros(super::PUBLISH_INTERVAL_US + cron_period_us),
            mode: server.mode(),
            databases: server.keyspace.databases(),
            unready_cause: unready_cause(server),
            policy: Policy::of(server),
            tls,
            users,
            audit_log: server.audit_log.clone(),
            commands: previous.map_or_else(|| Arc::new(server.acl.catalog.clone()), |old| old.commands.clone()),
            timeline: Timeline::advance(previous.map(|state| &state.timeline), server, &members[0].address),
            members,
            snapshot,
        }
    }

    /// A lower bound of the time for which the event loop has been blocked.
    pub(super) fn blocked_for(&self) -> Duration {
        Instant::now().saturating_duration_since(self.fresh_until)
    }

    pub(super) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&User> {
        let index = self.users.binary_search_by(|user| user.name.as_slice().cmp(name)).ok()?;
        Some(&self.users[index]).filter(|user| user.admits(password))
    }

    /// Records a login in the audit log, without the event loop. A name that no user has may be a password.
    pub(super) fn note_login(&self, method: &'static str, name: &[u8], caller: Caller, has_succeeded: bool) {
        let Some(log) = &self.audit_log else { return };
        let user = self.users.iter().any(|user| user.name == name).then_some(name);
        let now = UnixMillis(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64);
        log.push(now, &Record::login(method, user, &caller.addr.to_string(), has_succeeded));
    }

    pub(super) fn permits(&self, user: &User, permission: Permission) -> bool {
        let number = self.commands.find(match permission {
            Permission::Info => b"info",
            Permission::ClusterNodes => b"cluster|nodes",
        });
        number.is_some_and(|command| user.check(&Request { command, ..Request::default() }).is_ok())
    }

    /// The index of the member that clients know by this address.
    pub(super) fn find_member(&self, address: &Address) -> Option<usize> {
        let matches = self.members.iter().enumerate().filter(|(_, member)| {
            member.address.port == address.port
                && (member.address.host == address.host || member.aliases.contains(&address.host))
        });
        // Prefer a linked member, because a failed node's address may now belong to a new node.
        matches.min_by_key(|(_, member)| !member.is_linked).map(|(index, _)| index)
    }
}

impl Member {
    fn all(cluster: &Cluster, is_tls: bool) -> Vec<Member> {
        let nodes = cluster.nodes().iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE));
        let members = nodes.map(|(key, node)| {
            let [ipv4, ipv6] =
                [false, true].map(|is_ipv6| cluster.client_ip(node, ClientTransport { is_tls, is_ipv6 }));
            // A node does not know its own address until its first peer connects.
            let host = if ipv4.is_empty() && key == MYSELF { "localhost" } else { ipv4 };
            let port = if is_tls { node.address.tls_port } else { node.address.port };
            Member {
                address: Address { host: host.to_owned(), port: cluster.client_port(node, is_tls) },
                aliases: [ipv6.to_owned(), node.hostname.clone()],
                internal_address: Address { host: node.address.ip.clone(), port },
                is_master: node.is_master(),
                is_linked: key == MYSELF || (node.inbound.is_some() && !node.is_suspect()),
                owns_keys: node.is_master() && node.slot_count > 0,
            }
        });
        members.collect()
    }

    fn alone(server: &Server) -> Member {
        let ports = [server.config.port, server.config.tls_port, server.config.http_port];
        let address =
            Address { host: "localhost".to_owned(), port: ports.into_iter().find(|port| *port != 0).unwrap_or(0) };
        Member {
            internal_address: address.clone(),
            address,
            aliases: Default::default(),
            is_master: !server.is_replica(),
            is_linked: true,
            owns_keys: server.sentinel.is_none(),
        }
    }
}

/// Why the server is not ready, if it is not. Checks the same conditions as `russet ping --ready`, and also for a
/// shutdown.
fn unready_cause(server: &Server) -> Option<&'static str> {
    let cluster = server.cluster.as_deref();
    let sync_state = server.sync_replication.as_ref().map(|sync| sync.status.state);
    Some(if server.shutdown.is_over || server.shutdown.signaled.is_some() || server.shutdown.wait.is_some() {
        "shutting down"
    } else if server.persistence.loading.is_some() {
        "loading data"
    } else if server.scripting.parked.is_some() {
        "busy running a script"
    } else if server.replication.master.as_ref().is_some_and(|master| !master.is_up()) {
        "not in sync with the master"
    } else if sync_state == Some(SyncState::OutOfSync) {
        "outside the in-sync set"
    } else if sync_state == Some(SyncState::Down) {
        "the shard is down"
    } else if cluster.is_some_and(|cluster| cluster.nodes().size() == 0) {
        "not part of a cluster yet"
    } else if cluster.is_some_and(|cluster| !cluster.is_ok()) {
        "the cluster is down"
    } else {
        return None;
    })
}
