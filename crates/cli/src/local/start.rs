//! `local start`.

use std::ffi::OsString;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use rustix::process::Signal;

use super::deployment::{Deployment, Layout};
use super::files::{create_private_dir, is_node_dir, write_private};
use super::{http, process, proxy, settings};
use crate::admin::address::Address;
use crate::admin::{Result, bail};
use crate::base::disk::reason;
use crate::cluster::create;
use crate::config::file::{Loaded, Role};
use crate::config::{Config, ProtectedFrom};
use crate::output::{Outcome, counted, note};
use crate::ping::{own_address, require_ready};
use crate::session::{Deadline, Options, Session};
use russet_protocols::cluster::BUS_PORT_DISTANCE;

pub(super) async fn run(deployment: &Deployment, directives: &[OsString], options: &Options) -> Result<Outcome> {
    let dir = &deployment.dir;
    let mut layout = deployment.layout;
    if deployment.config_path().exists() && !deployment.layout_path().exists() {
        bail!("{} was not created by this command; choose another --dir", deployment.config_path().display());
    }
    let loaded = settings::resolve(deployment, directives, &options.connection)?;
    let config = &loaded.config;
    let session = Session::new(options, &loaded.config, &[])?;
    if options.dry_run
        && let Some(dry_run) = options.confirm(&[format!("start {layout} in {}", dir.display())])?
    {
        return Ok(dry_run);
    }
    create_private_dir(dir)?;
    let _lock = deployment.lock()?;
    let (running, stopped): (Vec<u16>, Vec<u16>) =
        layout.ports().partition(|port| process::find(&deployment.node_dir(*port)).is_some());
    for port in &stopped {
        check_available(deployment, &own_address(config, *port)).await?;
    }
    let previous = settings::stored(deployment)?;
    if !running.is_empty()
        && deployment.config_path().exists()
        && settings::shared(&previous) != settings::shared(&loaded)
    {
        let access = |config: &Config| (config.requirepass.clone(), config.masterauth.clone(), config.tls_cluster);
        if access(config) != access(&previous.config) {
            bail!("stop the running nodes before you change the password or TLS");
        }
        if config.cluster_bus_require_auth && previous.config.cluster_bus_secret.is_empty() {
            bail!("stop the running nodes first, because they lack the secret of the cluster bus");
        }
        note("Nodes that are running keep their configuration until they are restarted.");
    }
    let http_ports = http::choose_ports(deployment, config, &stopped)?;
    layout.is_proxy_disabled = proxy::first_port(config) == 0
        && (layout.is_proxy_disabled || proxy::DIRECTIVES.iter().any(|name| settings::is_given(directives, name)));
    let proxy_ports = match layout.is_cluster() && !layout.is_proxy_disabled {
        true => proxy::choose_ports(deployment, config, &stopped, &http_ports)?,
        false => vec![0; stopped.len()],
    };
    deployment.save(layout)?;
    write_private(&deployment.config_path(), &settings::shared(&loaded))?;
    let (password, _) = options.connection.password()?;
    let has_password = password.is_some_and(|password| password == config.requirepass.0);
    let is_given = &|name: &str| settings::is_given(directives, name) || (has_password && name == "requirepass");
    let launcher = Launcher { session, is_given, deployment, loaded: &loaded, stopped, http_ports, proxy_ports };
    if let Err(error) = launcher.start().await {
        let started: Vec<PathBuf> = launcher.stopped.iter().map(|port| deployment.node_dir(*port)).collect();
        let stopped = process::stop(&started, Signal::TERM, &options.shutdown_deadline()).await;
        return Err(error.with_hint(
            &stopped.map_or_else(|error| error.message, |_| format!("The logs are in {}.", dir.display())),
        ));
    }
    deployment.save(Layout { is_formed: true, ..layout })?;
    let mut outcome = super::status(deployment, options).await?;
    let nodes = outcome.json["nodes"].as_array().into_iter().flatten();
    let count = |role: &str| nodes.clone().filter(|node| node["role"] == role).count();
    let members = format!("{} and {}", counted(count("master"), "master"), counted(count("replica"), "replica"));
    let summary = match count(super::OUTSIDE) {
        0 if count("master") == usize::from(layout.masters) => layout.to_string(),
        0 => members,
        outside => format!("{members}, and {} outside the cluster", counted(outside, "node")),
    };
    let member = nodes.clone().find(|node| node["role"] != super::OUTSIDE).and_then(|node| node["port"].as_u64());
    let port = member.map_or(layout.first_port(), |port| port as u16);
    outcome.text = format!(
        "Running {summary}, with data and logs in {}.\n\n{}\n{}",
        dir.display(),
        outcome.text,
        next_steps(deployment, config, port)
    );
    Ok(outcome)
}

async fn check_available(deployment: &Deployment, address: &Address) -> Result<()> {
    let dir = deployment.node_dir(address.port);
    if !is_node_dir(&dir) && fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_some()) {
        bail!("{} was not created by this command; choose another --dir", dir.display());
    }
    // If the node has run before, wait briefly for its ports, which it may still hold if it was just killed.
    let deadline = Deadline::after(u32::from(dir.exists()));
    for port in
        [address.port].into_iter().chain(deployment.layout.is_cluster().then(|| address.port + BUS_PORT_DISTANCE))
    {
        while let Err(error) = TcpListener::bind((address.host.as_str(), port)) {
            deadline
                .pause(&format!("cannot listen on port {port}: {}; choose other ports with --port", reason(&error)))
                .await?;
        }
    }
    Ok(())
}

struct Launcher<'a> {
    session: Session<'a>,
    deployment: &'a Deployment,
    loaded: &'a Loaded,
    /// Does the command line set this directive?
    is_given: &'a dyn Fn(&str) -> bool,
    /// The ports of the nodes to start.
    stopped: Vec<u16>,
    /// The HTTP port of each node in `stopped`.
    http_ports: Vec<u16>,
    /// The proxy port of each node in `stopped`; 0 if it has none.
    proxy_ports: Vec<u16>,
}

impl Launcher<'_> {
    async fn start(&self) -> Result<()> {
        let layout = &self.deployment.layout;
        let client = &self.session.client;
        let servers: Vec<Address> = layout.servers().map(|port| own_address(&self.loaded.config, port)).collect();
        self.launch(&servers, Role::Server).await?;
        if layout.is_cluster() && !layout.is_formed {
            create::form(&self.session, &servers, layout.replicas).await?;
        }
        // Wait for the replicas before starting the sentinels, which would otherwise discover them only after ten
        // seconds.
        if !layout.is_cluster() && !self.deployment.node_dir(layout.first_port()).exists() {
            self.await_ready(&servers).await?;
        }
        let sentinels: Vec<Address> = layout.sentinels().map(|port| own_address(&self.loaded.config, port)).collect();
        self.launch(&sentinels, Role::Sentinel).await?;
        let deadline = self.session.options.deadline();
        for address in &sentinels {
            loop {
                let master = client.fields(address, &["SENTINEL", "MASTER", settings::MASTER_NAME]).await?;
                let master_address = own_address(&self.loaded.config, master.number("port") as u16);
                let info = client.fields(&master_address, &["INFO", "replication"]).await.unwrap_or_default();
                let replicas = master.number("num-slaves").min(info.number("connected_slaves"));
                if master.text("flags") == "master"
                    && replicas >= layout.replicas.into()
                    && master.number("num-other-sentinels") + 1 >= sentinels.len() as u64
                {
                    break;
                }
                deadline.pause(&format!("sentinel {address} does not see all replicas and sentinels")).await?;
            }
        }
        self.await_ready(&servers).await
    }

    /// Starts the nodes among `addresses` that are stopped, and waits until they have loaded their data.
    async fn launch(&self, addresses: &[Address], role: Role) -> Result<()> {
        let mut children = Vec::new();
        for address in addresses {
            let Some(index) = self.stopped.iter().position(|port| *port == address.port) else { continue };
            let (config, baseline) = settings::for_node(
                self.deployment,
                self.loaded,
                address.port,
                self.http_ports[index],
                self.proxy_ports[index],
                role,
                self.is_given,
            )?;
            children
                .push((address, process::spawn(&self.deployment.node_dir(address.port), &config, &baseline, role)?));
        }
        let mut deadline = self.session.options.deadline();
        for (address, mut child) in children {
            loop {
                if let Ok(Some(status)) = child.try_wait() {
                    bail!(
                        "node {address} has exited ({status}):\n{}",
                        process::last_lines(&self.deployment.node_dir(address.port))
                    );
                }
                match self.session.client.fields(address, &["INFO"]).await {
                    Ok(info) if info.number("process_id") != u64::from(child.id()) => {
                        bail!("another server has taken {address}")
                    }
                    Ok(info) if info.number("loading") == 0 => break,
                    Ok(_) => {
                        deadline.extend();
                        deadline.pause(&format!("{address} is loading data")).await?;
                    }
                    Err(error) => deadline.retry(error).await?,
                }
            }
        }
        Ok(())
    }

    async fn await_ready(&self, servers: &[Address]) -> Result<()> {
        let client = &self.session.client;
        let mut deadline = self.session.options.deadline();
        for address in servers {
            let is_removed = self.deployment.layout.is_cluster()
                && client.fields(address, &["CLUSTER", "INFO"]).await?.number("cluster_slots_assigned") == 0;
            while !is_removed && let Err(error) = require_ready(client, address).await {
                for server in servers {
                    deadline.observe(&client.fields(server, &["INFO"]).await.unwrap_or_default());
                }
                deadline.retry(error).await?;
            }
        }
        Ok(())
    }
}

fn next_steps(deployment: &Deployment, config: &Config, port: u16) -> String {
    let layout = &deployment.layout;
    let address = own_address(config, port);
    let tool = if layout.is_cluster() { "cluster" } else { "sentinel" };
    let url = if config.http_console == ProtectedFrom::No { None } else { http::url(deployment, config, port) };
    let console = url.map(|url| format!("Console:  {url}\n")).unwrap_or_default();
    let url = proxy::url(deployment, config, port);
    let proxy = url.map(|url| format!("Proxy:    any other client, at {url}\n")).unwrap_or_default();
    let needs_config = config.tls_cluster || !config.masterauth.is_empty();
    let config = if needs_config { format!(" --config {}", deployment.config_path().display()) } else { String::new() };
    let dir = deployment.dir.display().to_string();
    let dir = if dir == format!(".{tool}") { String::new() } else { format!(" --dir {dir}") };
    let usage = match layout.is_cluster() {
        true => {
            format!(
                "Connect:  any cluster client, at {address}\n{proxy}Inspect:  russet cluster status {address}{config}"
            )
        }
        false => format!("Connect:  any Sentinel client, at {address}, with the master name {}", settings::MASTER_NAME),
    };
    format!("{usage}\n{console}Stop:     russet {tool} local stop{dir}\nDelete:   russet {tool} local destroy{dir}\n")
}
