//! `russet ping`: liveness and readiness probes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::dialer::{ConnectionOptions, Dialer};
use super::endpoint::Endpoint;
use super::output::Outcome;
use super::session::Deadline;
use crate::admin::address::Address;
use crate::admin::{Client, Error, ErrorKind, Result};
use crate::config::Config;

#[derive(Args)]
pub(super) struct Arguments {
    /// HOST:PORT, a URL, or a port of this machine [default: from --config, or 6379]
    #[arg(value_name = "ADDR")]
    address: Option<Endpoint>,
    /// Connect to a Unix socket
    #[arg(long, value_name = "PATH", conflicts_with = "address")]
    socket: Option<PathBuf>,
    /// Pass on any reply, including LOADING and authentication errors
    #[arg(long, conflicts_with = "ready")]
    live: bool,
    /// Also require that a replica is connected to its master, and that a node's cluster is up
    #[arg(long)]
    ready: bool,
    /// Retry for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

pub(super) async fn run(arguments: &Arguments) -> Result<Outcome> {
    let config = arguments.connection.server_config()?;
    let (mut dialer, address) = locate(&arguments.connection, &config, arguments.address.as_ref())?;
    dialer.unix_socket = arguments.socket.clone().or(dialer.unix_socket);
    if arguments.live {
        dialer = dialer.with_credentials(None);
    }
    let client = Client::new(Box::new(dialer));
    let deadline = Deadline::after(arguments.wait);
    loop {
        let result = if arguments.ready {
            require_ready(&client, &address).await
        } else {
            client.call(&address, &["PING"]).await.map(drop)
        };
        match result {
            Ok(()) => return Ok(Outcome::message("PONG".to_owned())),
            Err(Error { kind: ErrorKind::Reply | ErrorKind::Denied, message, .. }) if arguments.live => {
                return Ok(Outcome::message(message));
            }
            Err(error) => deadline.retry(error).await?,
        }
    }
}

/// Determines how to reach the given server, or else the server that `--config` describes.
pub(super) fn locate(
    options: &ConnectionOptions,
    config: &Config,
    given: Option<&Endpoint>,
) -> Result<(Dialer, Address)> {
    let address = given.map_or_else(|| configured_address(options, config), |given| given.address.clone());
    let mut dialer = options.dialer(config, given.as_slice())?;
    let socket = Path::new(OsStr::from_bytes(&config.dir)).join(OsStr::from_bytes(&config.unixsocket));
    dialer.unix_socket = (address.port == 0).then_some(socket);
    Ok((dialer, address))
}

pub(super) fn configured_address(options: &ConnectionOptions, config: &Config) -> Address {
    own_address(config, if options.uses_tls(config) && config.tls_port != 0 { config.tls_port } else { config.port })
}

/// Where a server with this configuration is reachable from its own machine.
pub(super) fn own_address(config: &Config, port: u16) -> Address {
    let bind = config.bind.0.first().map(|bind| bind.display()).unwrap_or_default();
    match bind.trim_start_matches('-') {
        "" | "*" | "0.0.0.0" => Address::loopback(port),
        "::*" | "::" => Address { host: "::1".to_owned(), port },
        host => Address { host: host.to_owned(), port },
    }
}

pub(super) async fn require_ready(client: &Client, address: &Address) -> Result<()> {
    client.call(address, &["PING"]).await?;
    let info = client.fields(address, &["INFO", "persistence", "replication", "cluster"]).await?;
    let cause = if info.number("loading") == 1 {
        "it is loading data"
    } else if info.text("master_link_status") == "down" {
        "it is not in sync with its master"
    } else if matches!(info.text("sync_replication_state"), "out-of-sync" | "down") {
        "it is outside the in-sync set, or that set is down"
    } else if info.number("cluster_enabled") == 1 {
        match client.fields(address, &["CLUSTER", "INFO"]).await? {
            cluster if cluster.number("cluster_slots_assigned") == 0 => "it has not joined a cluster",
            cluster if cluster.text("cluster_state") != "ok" => "its cluster is down",
            _ => return Ok(()),
        }
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::Reply, format!("{address} is not ready: {cause}")))
}
