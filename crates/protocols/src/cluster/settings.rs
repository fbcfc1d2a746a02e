//! The configuration directives that the cluster state machine uses.

use crate::config::{Config, EndpointType};

/// The offset of the bus port from the client port, unless `cluster-port` is set.
pub const BUS_PORT_DISTANCE: u16 = 10_000;

/// The cluster's configuration directives. The fields are named after them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub node_timeout_ms: u64,
    /// The interval between pings; 0 means half of the node timeout.
    pub(crate) ping_interval_ms: u64,
    pub(crate) message_gossip_perc: usize,
    pub port: u16,
    pub(crate) tls_port: u16,
    /// The port that the bus listens on.
    pub bus_port: u16,
    pub(crate) tls_cluster: bool,
    pub(crate) tls_replication: bool,
    /// Is the internal secret of Redis 8, which bypasses passwords and ACLs, sent to peers and accepted from clients?
    pub(crate) shares_internal_secret: bool,
    pub(crate) announce_ip: String,
    pub(crate) announce_port: u16,
    pub(crate) announce_tls_port: u16,
    pub(crate) announce_bus_port: u16,
    pub(crate) announce_client: super::node::ClientAddress,
    pub hostname: String,
    pub(crate) human_nodename: String,
    pub preferred_endpoint_type: EndpointType,
    pub(crate) require_full_coverage: bool,
    pub allow_reads_when_down: bool,
    pub allow_pubsubshard_when_down: bool,
    pub(crate) replica_no_failover: bool,
    pub(crate) replica_validity_factor: u64,
    pub(crate) migration_barrier: usize,
    pub(crate) allow_replica_migration: bool,
    pub(crate) manual_failover_timeout_ms: u64,
    pub(crate) repl_ping_replica_period_ms: u64,
    pub(crate) blacklist_ttl_s: u64,
    pub fail_on_refused: bool,
}

impl Settings {
    /// Extracts the cluster's settings from `config`.
    pub fn of(config: &Config) -> Settings {
        let text = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
        let port = config.port;
        let tls_port = config.tls_port;
        let base_port = if config.tls_cluster || port == 0 { tls_port } else { port };
        let bus_port =
            if config.cluster_port != 0 { config.cluster_port } else { base_port.wrapping_add(BUS_PORT_DISTANCE) };
        let positive = |value: i64| u64::try_from(value).unwrap_or(0);
        Settings {
            node_timeout_ms: positive(config.cluster_node_timeout),
            ping_interval_ms: positive(config.cluster_ping_interval),
            message_gossip_perc: config.cluster_message_gossip_perc.max(0) as usize,
            port,
            tls_port,
            bus_port,
            tls_cluster: config.tls_cluster,
            tls_replication: config.tls_replication,
            shares_internal_secret: config.cluster_bus_secret.is_empty(),
            announce_ip: text(&config.cluster_announce_ip),
            announce_port: config.cluster_announce_port,
            announce_tls_port: config.cluster_announce_tls_port,
            announce_bus_port: config.cluster_announce_bus_port,
            announce_client: super::node::ClientAddress {
                ipv4: text(&config.cluster_announce_client_ipv4),
                ipv6: text(&config.cluster_announce_client_ipv6),
                port: config.cluster_announce_client_port,
                tls_port: config.cluster_announce_client_tls_port,
                availability_zone: text(&config.availability_zone),
            },
            hostname: text(&config.cluster_announce_hostname),
            human_nodename: text(&config.cluster_announce_human_nodename),
            preferred_endpoint_type: config.cluster_preferred_endpoint_type,
            require_full_coverage: config.cluster_require_full_coverage,
            allow_reads_when_down: config.cluster_allow_reads_when_down,
            allow_pubsubshard_when_down: config.cluster_allow_pubsubshard_when_down,
            replica_no_failover: config.cluster_replica_no_failover,
            replica_validity_factor: positive(config.cluster_replica_validity_factor.into()),
            migration_barrier: config.cluster_migration_barrier.max(0) as usize,
            allow_replica_migration: config.cluster_allow_replica_migration,
            manual_failover_timeout_ms: positive(config.cluster_manual_failover_timeout.into()),
            repl_ping_replica_period_ms: positive(i64::from(config.repl_ping_replica_period)) * 1000,
            blacklist_ttl_s: positive(config.cluster_blacklist_ttl),
            fail_on_refused: config.cluster_fail_on_refused,
        }
    }

    /// The node timeout in microseconds.
    pub(super) fn node_timeout_us(&self) -> u64 {
        self.node_timeout_ms.saturating_mul(1000)
    }

    /// The time within which a master hears from every other healthy master. Pings are sent at most once per cron run,
    /// however short the node timeout is.
    pub(super) fn contact_timeout_us(&self) -> u64 {
        self.node_timeout_us().max(5 * super::CRON_US)
    }
}
