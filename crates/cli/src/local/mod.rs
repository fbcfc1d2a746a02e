//! `russet cluster local` and `russet sentinel local`: deployments on this machine, for development and tests. Deliberately
//! absent: supervision. A node that exits stays down until the next `start`.

pub(super) mod credentials;
mod deployment;
mod edits;
pub(super) mod files;
mod http;
mod lines;
mod ports;
pub(super) mod process;
mod proxy;
mod settings;
mod start;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use rustix::process::Signal;
use serde_json::json;

use super::output::{Outcome, counted, table};
use super::ping::own_address;
use super::session::{Options, Session};
use crate::admin::address::Address;
use crate::admin::{Fields, Result, bail};
use deployment::{Deployment, Layout};
pub(super) use ports::reserve_any as reserve_any_port;

/// The role of a node that was removed from the cluster, or has not joined it.
const OUTSIDE: &str = "outside";

#[derive(Args)]
pub(super) struct ClusterArguments {
    #[command(subcommand)]
    action: Action,
    /// Directory for data, logs and settings
    #[arg(long, global = true, env = "RUSSET_CLUSTER_DIR", default_value = ".cluster")]
    dir: PathBuf,
    /// First of the consecutive ports [default: 7000]
    #[arg(long, global = true, env = "RUSSET_CLUSTER_PORT")]
    port: Option<u16>,
    /// Number of masters [default: 3]
    #[arg(long, global = true, value_name = "N")]
    masters: Option<u16>,
    /// Replicas per master [default: 1]
    #[arg(long, global = true, value_name = "N")]
    replicas: Option<u16>,
}

#[derive(Args)]
pub(super) struct SentinelArguments {
    #[command(subcommand)]
    action: Action,
    /// Directory for data, logs and settings
    #[arg(long, global = true, env = "RUSSET_SENTINEL_DIR", default_value = ".sentinel")]
    dir: PathBuf,
    /// First port of the three sentinels [default: 26379]
    #[arg(long, global = true, env = "RUSSET_SENTINEL_PORT")]
    port: Option<u16>,
    /// First port of the servers [default: 6380]
    #[arg(long, global = true, env = "RUSSET_SENTINEL_SERVER_PORT", value_name = "PORT")]
    server_port: Option<u16>,
    /// Number of replicas [default: 2]
    #[arg(long, global = true, value_name = "N")]
    replicas: Option<u16>,
}

#[derive(Subcommand)]
enum Action {
    /// Start the nodes that are not running, and wait until they serve
    #[command(
        after_help = "The password, the TLS options, --config and any directive, such as --maxmemory 1gb, configure the \
                            servers. They are stored, so later `local` commands do not need them."
    )]
    Start {
        /// Directives for every server; -- is needed only before those that are also options of this command
        #[arg(last = true, value_name = "--DIRECTIVE VALUE")]
        directives: Vec<OsString>,
    },
    /// List the processes and their roles
    Status,
    /// Stop the nodes and keep their data
    Stop,
    /// Stop the nodes and delete their data
    Destroy,
}

pub(super) async fn cluster(arguments: &ClusterArguments, options: &Options) -> Result<Outcome> {
    let ClusterArguments { action, dir, port, masters, replicas } = arguments;
    let deployment = Deployment::open(dir, *port, Layout::CLUSTER, &|base| Layout {
        server_port: port.unwrap_or(base.server_port),
        masters: masters.unwrap_or(base.masters),
        replicas: replicas.unwrap_or(base.replicas),
        sentinel_port: None,
        ..base
    })?;
    run(action, &deployment, options).await
}

pub(super) async fn sentinel(arguments: &SentinelArguments, options: &Options) -> Result<Outcome> {
    let SentinelArguments { action, dir, port, server_port, replicas } = arguments;
    let deployment = Deployment::open(dir, *port, Layout::SENTINEL, &|base| Layout {
        server_port: server_port.unwrap_or(base.server_port),
        replicas: replicas.unwrap_or(base.replicas),
        sentinel_port: port.or(base.sentinel_port).or(Layout::SENTINEL.sentinel_port),
        ..base
    })?;
    run(action, &deployment, options).await
}

/// In `local start`, moves the options that clap does not know behind `--`, together with their values.
pub(super) fn separate_directives(arguments: Vec<OsString>, mut root: clap::Command) -> Vec<OsString> {
    let position = |word| arguments.iter().position(|argument| argument == word);
    let (Some(2), Some(start_index)) = (position("local"), position("start")) else { return arguments };
    root.build();
    let start =
        root.find_subcommand(&arguments[1]).and_then(|tool| tool.find_subcommand("local")?.find_subcommand("start"));
    let known: Vec<&str> =
        start.iter().flat_map(|start| start.get_arguments()).filter_map(clap::Arg::get_long).collect();
    let mut options = Vec::new();
    let mut directives = vec![OsString::from("--")];
    let mut is_directive = false;
    let mut rest = arguments.into_iter();
    options.extend(rest.by_ref().take(start_index + 1));
    for word in rest.by_ref().take_while(|word| word != "--") {
        match word.as_bytes() {
            [b'-', b'-', name @ ..] => {
                is_directive =
                    !known.iter().any(|known| name.split(|byte| *byte == b'=').next() == Some(known.as_bytes()))
            }
            [b'-', b'a'..=b'z'] => is_directive = false,
            _ => {}
        }
        if is_directive { directives.push(word) } else { options.push(word) }
    }
    options.into_iter().chain(directives).chain(rest).collect()
}

async fn run(action: &Action, deployment: &Deployment, options: &Options) -> Result<Outcome> {
    match action {
        Action::Start { directives } => Box::pin(start::run(deployment, directives, options)).await,
        Action::Status => status(deployment, options).await,
        Action::Stop => stop(deployment, options).await,
        Action::Destroy => destroy(deployment, options).await,
    }
}

async fn status(deployment: &Deployment, options: &Options) -> Result<Outcome> {
    let config = settings::stored(deployment)?.config;
    let session = Session::new(options, &config, &[])?;
    let mut rows = Vec::new();
    let mut nodes = Vec::new();
    for port in deployment.layout.ports() {
        let pid = process::find(&deployment.node_dir(port));
        let (role, detail) = match pid {
            None => ("not running", String::new()),
            Some(_) if deployment.layout.is_cluster() && is_outside(&session, &own_address(&config, port)).await => {
                (OUTSIDE, "not in the cluster; see `russet cluster add-node`".to_owned())
            }
            Some(_) => match session.client.fields(&own_address(&config, port), &["INFO"]).await {
                Ok(info) => describe(&info),
                Err(error) => ("unreachable", error.message),
            },
        };
        let url = pid.and(http::url(deployment, &config, port));
        let proxy = pid.and(proxy::url(deployment, &config, port));
        nodes.push(json!({ "port": port, "pid": pid, "role": role, "detail": detail, "url": url, "proxy_url": proxy }));
        rows.push(vec![
            port.to_string(),
            role.to_owned(),
            detail,
            pid.map(|pid| pid.to_string()).unwrap_or_default(),
            url.unwrap_or_default(),
            proxy.unwrap_or_default(),
        ]);
    }
    let header =
        if deployment.layout.is_cluster() { "PORT ROLE STATE PID HTTP PROXY" } else { "PORT ROLE STATE PID HTTP" };
    Ok(Outcome::new(table(header, rows), json!({ "dir": deployment.dir.to_string_lossy(), "nodes": nodes })))
}

async fn is_outside(session: &Session<'_>, address: &Address) -> bool {
    let info = session.client.fields(address, &["CLUSTER", "INFO"]).await;
    info.is_ok_and(|info| info.number("cluster_known_nodes") == 1 && info.number("cluster_slots_assigned") == 0)
}

fn describe(info: &Fields) -> (&'static str, String) {
    match info.text("role") {
        "master" => (
            "master",
            format!("{}, {}", counted(info.key_count(), "key"), counted(info.number("connected_slaves"), "replica")),
        ),
        "slave" => ("replica", format!("of {}, link {}", info.text("master_port"), info.text("master_link_status"))),
        _ => ("sentinel", info.text("master0").to_owned()),
    }
}

async fn stop(deployment: &Deployment, options: &Options) -> Result<Outcome> {
    if options.dry_run
        && let Some(dry_run) = options.confirm(&[format!("stop {}", deployment.layout)])?
    {
        return Ok(dry_run);
    }
    let _lock = deployment.lock()?;
    let count = process::stop(&deployment.node_dirs(), Signal::TERM, &options.shutdown_deadline()).await?;
    Ok(Outcome::message(format!("Stopped {} in {}.", counted(count, "node"), deployment.dir.display()))
        .with("stopped", count))
}

async fn destroy(deployment: &Deployment, options: &Options) -> Result<Outcome> {
    let _lock = deployment.lock()?;
    let dirs = deployment.node_dirs();
    if dirs.is_empty() && !deployment.config_path().exists() {
        return Ok(Outcome::message(format!("Nothing to destroy in {}.", deployment.dir.display())).with("stopped", 0));
    }
    for dir in &dirs {
        if let Some(user) = process::find_other_user(dir) {
            bail!("{user} is using {}; stop it first. Nothing was deleted", dir.display());
        }
    }
    let mut plan = vec![format!("stop {}", deployment.layout)];
    plan.extend(dirs.iter().map(|dir| format!("DELETE {}", dir.display())));
    if let Some(dry_run) = options.confirm(&plan)? {
        return Ok(dry_run);
    }
    let count = process::stop(&dirs, Signal::KILL, &options.deadline()).await?;
    deployment.remove()?;
    Ok(Outcome::message(format!("Stopped {} and deleted the data.", counted(count, "node"))).with("stopped", count))
}
