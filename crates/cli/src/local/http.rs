//! The HTTP ports of local nodes.

use std::net::{Ipv4Addr, TcpListener};

use super::deployment::Deployment;
use super::files::CONFIG;
use super::ports::reserve_any;
use crate::admin::Result;
use crate::base::disk::reason;
use crate::config::Config;
use crate::config_file;
use crate::ping::own_address;
use russet_protocols::cluster::BUS_PORT_DISTANCE;

const PORT_DISTANCE: u16 = 1000;

/// The HTTP port for each of these client ports: consecutive ports starting at `http-port` if that is set, or else
/// automatically chosen ones.
pub(super) fn choose_ports(deployment: &Deployment, config: &Config, ports: &[u16]) -> Result<Vec<u16>> {
    let layout = &deployment.layout;
    let choose = |&port: &u16| {
        if config.http_bind.0.is_empty() {
            return Ok(0);
        }
        if config.http_port != 0 {
            let index = layout.ports().take_while(|other| *other != port).count() as u16;
            return config.http_port.checked_add(index).ok_or_else(|| "http-port is too high".to_owned().into());
        }
        // Stay below the bus port range: a higher port may be the bus port of a cluster that starts later.
        let preferred = port.saturating_add(PORT_DISTANCE);
        let is_usable = preferred < BUS_PORT_DISTANCE && layout.ports().all(|other| other != preferred);
        if is_usable && TcpListener::bind((Ipv4Addr::LOCALHOST, preferred)).is_ok() {
            return Ok(preferred);
        }
        reserve_any().map_err(|error| format!("cannot find a free HTTP port: {}", reason(&error)).into())
    };
    ports.iter().map(choose).collect()
}

/// The HTTP URL of the node with the client port `port`, according to the configuration of its last start.
pub(super) fn url(deployment: &Deployment, config: &Config, port: u16) -> Option<String> {
    let port = config_file::last_port(&deployment.node_dir(port).join(CONFIG), &["http-port"])?;
    let address = own_address(&Config { bind: config.http_bind.clone(), ..Config::default() }, port);
    Some(format!("{}://{address}/", if config.http_tls { "https" } else { "http" }))
}
