//! The proxy ports of a local cluster.

use std::io::ErrorKind;
use std::net::TcpListener;

use super::deployment::Deployment;
use super::files::CONFIG;
use super::ports::reserve_any;
use crate::admin::Result;
use crate::config::Config;
use crate::config_file;
use crate::ping::own_address;
use russet_protocols::cluster::BUS_PORT_DISTANCE;

/// The directives that select the proxy ports; either one can be used. The ports use TLS if the cluster does.
pub(super) const DIRECTIVES: [&str; 2] = ["proxy-port", "tls-proxy-port"];

/// The offset of a proxy port from its client port. It lies between the client ports and the HTTP ports, and avoids the
/// round numbers at which another cluster would start.
const PORT_DISTANCE: u16 = 500;
/// How many times the system is asked for a free port. If all attempts fail, the node has no proxy port.
const ATTEMPTS_MAX: usize = 16;

/// The proxy port for each of these client ports: consecutive ports starting at the configured one, or else
/// automatically chosen ones.
pub(super) fn choose_ports(
    deployment: &Deployment,
    config: &Config,
    ports: &[u16],
    http_ports: &[u16],
) -> Result<Vec<u16>> {
    let layout = &deployment.layout;
    let first = first_port(config);
    let mut taken: Vec<u16> = layout.servers().flat_map(|port| [port, port + BUS_PORT_DISTANCE]).collect();
    taken.extend(http_ports);
    let choose = |&port: &u16| {
        if first != 0 {
            let chosen = first.checked_add(port - layout.server_port).filter(|chosen| !taken.contains(chosen));
            return chosen
                .ok_or_else(|| "proxy-port is too high, or overlaps the nodes' other ports".to_owned().into());
        }
        // Stay below the bus port range: a higher port may be the bus port of a cluster that starts later.
        let preferred = Some(port + PORT_DISTANCE).filter(|preferred| *preferred < BUS_PORT_DISTANCE);
        let any = |_| reserve_any().ok();
        let mut candidates =
            preferred.into_iter().chain(last_port(deployment, port)).chain((0..ATTEMPTS_MAX).filter_map(any));
        let chosen = candidates.find(|candidate| !taken.contains(candidate) && is_free(config, *candidate));
        taken.extend(chosen);
        Ok(chosen.unwrap_or(0))
    };
    ports.iter().map(choose).collect()
}

/// The configured proxy port of the first node, or 0.
pub(super) fn first_port(config: &Config) -> u16 {
    if config.tls_proxy_port != 0 { config.tls_proxy_port } else { config.proxy_port }
}

/// The line that sets the proxy port in a node's configuration file.
pub(super) fn port_line(config: &Config, port: u16) -> String {
    if port == 0 { String::new() } else { format!("{} {port}\n", DIRECTIVES[usize::from(config.tls_cluster)]) }
}

/// The proxy URL of the node with the client port `port`, according to the configuration of its last start.
pub(super) fn url(deployment: &Deployment, config: &Config, port: u16) -> Option<String> {
    let address = own_address(config, last_port(deployment, port)?);
    Some(format!("{}://{address}", if config.tls_cluster { "rediss" } else { "redis" }))
}

fn last_port(deployment: &Deployment, port: u16) -> Option<u16> {
    config_file::last_port(&deployment.node_dir(port).join(CONFIG), &DIRECTIVES)
}

/// Whether the port is free on every address of `bind`. Other failures are left for the node to report, because they
/// affect its client port too.
fn is_free(config: &Config, port: u16) -> bool {
    config.bind.0.iter().all(|bind| {
        let bind = bind.display();
        let host = match bind.trim_start_matches('-') {
            "*" => "0.0.0.0",
            "::*" => "::",
            host => host,
        };
        !TcpListener::bind((host, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    })
}
