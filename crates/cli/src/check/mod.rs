//! `russet check`: its options, and which credentials go to which nodes. Deliberately absent: the checks
//! (`admin::check`). Called by `subcommands`.

pub(super) mod report;
mod sentinel_config;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;

use super::endpoint::Endpoint;
use super::output::Outcome;
use super::sentinel_login::SentinelLogin;
use super::session::{Options, Session};
use crate::admin::address::Address;
use crate::admin::check::{CODES, DEPLOYMENT_CODES, Report, Request};
use crate::admin::{Client, Clients, Domain, Error, ErrorKind, Fields, Result};

#[derive(Args)]
pub(super) struct Arguments {
    /// A server, a sentinel or any node of a cluster: HOST:PORT, a URL, or a port of this machine
    #[arg(value_name = "ADDR")]
    endpoint: Endpoint,
    /// Omit these findings
    #[arg(long, value_name = "CODE,...", value_delimiter = ',', value_parser = [&CODES[..], &DEPLOYMENT_CODES].concat())]
    ignore: Vec<String>,
    /// Warn unless the deployment survives the loss of any one host, or of any one zone
    #[arg(long, value_name = "LOSS,...", value_delimiter = ',', value_parser = Domain::ALL.map(Domain::noun))]
    survive: Vec<String>,
    /// Check only this one of the masters that the sentinels monitor
    #[arg(long, value_name = "NAME")]
    master_name: Option<String>,
    #[command(flatten)]
    sentinel_login: SentinelLogin,
    /// A sentinel's configuration file, to verify its auth-pass and rename-command lines against the servers
    #[arg(long, value_name = "FILE")]
    sentinel_config: Option<PathBuf>,
}

pub(super) async fn run(arguments: &Arguments, options: &Options) -> Result<Outcome> {
    let endpoint = &arguments.endpoint;
    endpoint.require_no_db()?;
    let session = Session::new(options, &options.connection.server_config()?, &[endpoint])?;
    let sentinel_dialer = arguments.sentinel_login.dialer(&session.dialer)?;
    let has_sentinel_credentials = sentinel_dialer.is_some();
    let sentinel_dialer = sentinel_dialer.unwrap_or_else(|| session.dialer.with_credentials(None));
    let sentinel_client = Client::new(Box::new(sentinel_dialer));
    let sentinel_configs = match &arguments.sentinel_config {
        Some(path) => sentinel_config::load(path)?,
        None => BTreeMap::new(),
    };
    let survive = report::domains(&arguments.survive);
    let check = async || {
        let seed = &endpoint.address;
        let mut clients = Clients { servers: &session.client, sentinels: &sentinel_client };
        let seed_info = if has_sentinel_credentials {
            seed_info(seed, clients.sentinels, clients.servers).await?
        } else {
            seed_info(seed, clients.servers, clients.sentinels).await?
        };
        // Any client that may publish on the master can announce a sentinel. Sentinels therefore get the servers'
        // password only if the operator has named a sentinel that requires it.
        if seed_info.0.contains_key("sentinel_masters")
            && !has_sentinel_credentials
            && is_denied(clients.sentinels, seed).await
        {
            clients.sentinels = clients.servers;
        }
        let request = Request {
            clients,
            seed,
            has_server_password: session.dialer.credentials.is_some() || !session.dialer.fallbacks.is_empty(),
            seed_info: &seed_info,
            master_name: arguments.master_name.as_deref(),
            sentinel_configs: &sentinel_configs,
            survive: &survive,
        };
        Report::of_deployment(&request).await
    };
    report::run(options, &arguments.ignore, check).await
}

/// Tries both logins, because the seed may be a server or a sentinel.
async fn seed_info(seed: &Address, first: &Client, second: &Client) -> Result<Fields> {
    match first.fields(seed, &["INFO"]).await {
        Err(denial) if denial.kind == ErrorKind::Denied => second.fields(seed, &["INFO"]).await.map_err(|_| denial),
        result => result,
    }
}

async fn is_denied(client: &Client, sentinel: &Address) -> bool {
    matches!(client.call(sentinel, &["ACL", "LIST"]).await, Err(Error { kind: ErrorKind::Denied, .. }))
}
