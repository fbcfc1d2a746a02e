//! The port of the cluster bus, and the rules for the directives that protect it.

use super::Config;

/// The minimum length of the cluster bus secret. A shorter secret could be brute-forced from one recorded handshake.
const BUS_SECRET_BYTES_MIN: usize = 16;

impl Config {
    /// The port of the cluster bus.
    pub fn bus_port(&self) -> u16 {
        let client_port = if self.tls_cluster { self.tls_port } else { self.port };
        if self.cluster_port != 0 { self.cluster_port } else { client_port.saturating_add(10_000) }
    }

    /// Whether every peer on the cluster bus must present a certificate or prove that it knows `cluster-bus-secret`.
    pub fn is_bus_authenticated(&self) -> bool {
        self.tls_cluster || self.cluster_bus_require_auth
    }

    /// Checks that the node does not open an unauthenticated bus to other machines, unless the operator has waived that.
    ///
    /// The loader does not call this, because the tools must be able to read the file of a node that is refused.
    ///
    /// # Errors
    /// The cause, the safe setting and the waiver.
    pub fn check_bus_exposure(&self) -> Result<(), String> {
        if self.cluster_enabled && self.binds_beyond_loopback() { self.check_reachable_bus() } else { Ok(()) }
    }

    /// Like `check_bus_exposure`, for a bus that other machines can reach whatever `bind` says.
    ///
    /// # Errors
    /// The cause, the safe setting and the waiver.
    pub fn check_reachable_bus(&self) -> Result<(), String> {
        if self.is_bus_authenticated() || !self.cluster_bus_port_protected_mode {
            return Ok(());
        }
        let safe_setting = if self.cluster_bus_secret.is_empty() {
            "Give all nodes the same cluster-bus-secret with 'cluster-bus-require-auth yes'"
        } else {
            "cluster-bus-secret alone rejects nobody: add 'cluster-bus-require-auth yes'"
        };
        Err(format!(
            "The cluster bus would accept nodes from other machines without authentication, so anyone who reaches port {} \
             could join the cluster and read its data. Passwords do not protect that port. {safe_setting}, or use \
             'tls-cluster yes', or bind only to loopback. If a firewall protects the port, or other nodes cannot \
             authenticate yet, waive this check with 'cluster-bus-port-protected-mode no'.",
            self.bus_port()
        ))
    }

    /// Checks that the secrets of the bus are usable, at start-up and in CONFIG SET.
    ///
    /// # Errors
    /// If a secret is missing or too short.
    pub fn check_bus_secrets(&self) -> Result<(), &'static str> {
        let needs_secret = self.cluster_bus_require_auth || !self.cluster_bus_previous_secret.is_empty();
        if needs_secret && self.cluster_bus_secret.is_empty() {
            return Err("cluster-bus-require-auth and cluster-bus-previous-secret require cluster-bus-secret");
        }
        let secrets = [&self.cluster_bus_secret, &self.cluster_bus_previous_secret];
        if secrets.iter().any(|secret| (1..BUS_SECRET_BYTES_MIN).contains(&secret.len())) {
            return Err("a cluster bus secret must be at least 16 bytes long; ACL GENPASS generates one");
        }
        Ok(())
    }
}
