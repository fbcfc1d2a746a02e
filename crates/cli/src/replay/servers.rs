//! Starts the reference and the candidate, and loads the RDB file into both.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::Parser;

use super::directives::{self, Directive, Passwords, Ports, RDB, SOCKET};
use super::link::{Socket, TOOL_USER, Target};
use super::workspace::{Workspace, random_text, resolve_program};
use super::{Arguments, Pair};
use crate::admin::address::Address;
use crate::admin::{Client, Error, Fields, Result, bail};
use crate::config::Config;
use crate::local::files::{CONFIG, write_private};
use crate::local::reserve_any_port;
use crate::output::PathContext;
use crate::session::{Deadline, Options, Session};

const MASTER_COUNT: usize = 3;
/// The time for a server to open its socket. Loading may take longer.
const START_SECONDS: u32 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Servers {
    pub(super) targets: Pair<Target>,
    /// The processes of the candidate: itself, or the masters behind its proxy port.
    candidate_nodes: Vec<Target>,
}

#[derive(Parser)]
struct ToolCommandLine {
    #[command(flatten)]
    options: Options,
}

struct Starter<'a> {
    workspace: &'a mut Workspace,
    arguments: &'a Arguments,
    passwords: Passwords,
}

pub(super) async fn start(workspace: &mut Workspace, arguments: &Arguments) -> Result<Servers> {
    let passwords = Passwords { tool: random_text()?, client: random_text()? };
    let rdb_copy = workspace.dir.join(RDB);
    if let Some(rdb) = arguments.rdb.clone() {
        // Both servers load one copy, because a running server can replace the original.
        let target = rdb_copy.clone();
        let copied = tokio::task::spawn_blocking(move || fs::copy(&rdb, target).at(&rdb)).await;
        copied.map_err(|error| format!("cannot copy the RDB file: {error}"))??;
    }
    let mut starter = Starter { workspace, arguments, passwords };
    let reference = starter.server("reference", &arguments.reference, &arguments.reference_directive).await?;
    let databases = query(&reference, &["CONFIG", "GET", "databases"]).await?.number("databases").max(1);
    let name = arguments.database_count().name;
    let mut directives = vec![format!("{name} {databases}").parse::<Directive>()?];
    directives.extend_from_slice(&arguments.candidate_directive);
    let russet = std::env::current_exe().at(Path::new("russet"))?;
    let (candidate, candidate_nodes) = if arguments.proxy {
        starter.cluster(&russet, &directives).await?
    } else {
        let candidate =
            starter.server("candidate", arguments.candidate.as_ref().unwrap_or(&russet), &directives).await?;
        (candidate.clone(), vec![candidate])
    };
    if arguments.rdb.is_some() {
        fs::remove_file(&rdb_copy).at(&rdb_copy)?;
    }
    Ok(Servers { targets: Pair { reference, candidate }, candidate_nodes })
}

impl Servers {
    pub(super) async fn releases(&self) -> Result<Pair<String>> {
        let reference = release(&query(&self.targets.reference, &["INFO", "server"]).await?);
        let candidate = release(&query(&self.targets.candidate, &["INFO", "server"]).await?);
        Ok(Pair { reference, candidate })
    }

    pub(super) async fn used_memory(&self) -> Result<Pair<u64>> {
        let reference = query(&self.targets.reference, &["INFO", "memory"]).await?.number("used_memory");
        let mut candidate = 0;
        for node in &self.candidate_nodes {
            candidate += query(node, &["INFO", "memory"]).await?.number("used_memory");
        }
        Ok(Pair { reference, candidate })
    }
}

impl Starter<'_> {
    async fn server(&mut self, role: &'static str, program: &Path, given: &[Directive]) -> Result<Target> {
        let dir = self.workspace.add_dir(role)?;
        if std::os::unix::net::SocketAddr::from_pathname(dir.join(SOCKET)).is_err() {
            bail!("the path of {} is too long for a Unix socket; set TMPDIR to a shorter one", dir.display());
        }
        let rdb = dir.join(RDB);
        if self.arguments.rdb.is_some() {
            std::os::unix::fs::symlink(self.workspace.dir.join(RDB), &rdb).at(&rdb)?;
        }
        write_private(&dir.join(CONFIG), directives::of_server(given, &self.passwords).as_bytes())?;
        let hint = format!("Pass the path of the server's program with --{role}.");
        let mut command = Command::new(resolve_program(program)?);
        self.workspace.spawn(role, command.arg(dir.join(CONFIG))).map_err(|error| error.with_hint(&hint))?;
        let target = self.target(role, Socket::Unix(dir.join(SOCKET)));
        self.await_start(role, &target).await?;
        Ok(target)
    }

    /// Returns the first node's proxy port, and the proxy ports of all nodes.
    async fn cluster(&mut self, russet: &Path, given: &[Directive]) -> Result<(Target, Vec<Target>)> {
        let reserve = || reserve_any_port().map_err(|error| format!("cannot find a free port: {error}"));
        let mut addresses = Vec::new();
        let mut nodes = Vec::new();
        for index in 0..MASTER_COUNT {
            let ports = Ports { ordinary: reserve()?, bus: reserve()?, proxy: reserve()? };
            let name = format!("master-{index}");
            let config = self.workspace.add_dir(&name)?.join(CONFIG);
            write_private(&config, directives::of_cluster_node(given, &self.passwords, &ports).as_bytes())?;
            self.workspace.spawn(&name, Command::new(russet).arg(config))?;
            let socket_at = |port| Socket::Proxy { port, password: self.passwords.client.clone() };
            let [ordinary, proxy] = [ports.ordinary, ports.proxy].map(|port| self.target("candidate", socket_at(port)));
            self.await_start(&name, &ordinary).await?;
            addresses.push(Address::loopback(ports.ordinary).to_string());
            nodes.push(proxy);
        }
        self.run_tool("creation", Command::new(russet).args(["cluster", "create"]).args(&addresses)).await?;
        if self.arguments.rdb.is_some() {
            let rdb = self.workspace.dir.join(RDB);
            self.run_tool("restore", Command::new(russet).args(["cluster", "restore", &addresses[0]]).arg(rdb)).await?;
        }
        Ok((nodes[0].clone(), nodes))
    }

    fn target(&self, role: &'static str, socket: Socket) -> Target {
        let timeout = Duration::from_secs(self.arguments.timeout.into());
        Target { role, socket, password: self.passwords.tool.clone(), timeout }
    }

    /// Waits until a server has loaded its data.
    async fn await_start(&mut self, name: &str, target: &Target) -> Result<()> {
        let mut deadline = Deadline::after(START_SECONDS);
        loop {
            if self.workspace.exit_status(name).is_some() {
                let error = self.workspace.explain(Error::from(format!("the {name} did not start")));
                let hint = "The file of --rdb may be damaged, or too new for that server; try `russet check-rdb`.";
                return Err(if self.arguments.rdb.is_some() { error.with_hint(hint) } else { error });
            }
            match query(target, &["INFO", "persistence"]).await {
                Ok(info) if info.number("loading") == 0 => return Ok(()),
                Ok(_) => deadline.extend(),
                Err(error) => deadline.pause(&format!("the {name} did not start: {error}")).await?,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a subcommand of `russet cluster`. The password is in its environment, which other users cannot read.
    async fn run_tool(&mut self, name: &str, command: &mut Command) -> Result<()> {
        self.workspace.add_dir(name)?;
        command.args(["--yes", "--user", TOOL_USER]).env("RUSSET_PASSWORD", &self.passwords.tool);
        self.workspace.spawn(name, command)?;
        loop {
            match self.workspace.exit_status(name) {
                Some(status) if status.success() => return Ok(()),
                Some(_) => return Err(self.workspace.explain(Error::from("the cluster is not ready".to_owned()))),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Russet and Valkey also report a `redis_version`.
fn release(info: &Fields) -> String {
    for (product, field) in [("Russet", "russet_version"), ("Valkey", "valkey_version"), ("Redis", "redis_version")] {
        if !info.text(field).is_empty() {
            return format!("{product} {}", info.text(field));
        }
    }
    "an unknown release".to_owned()
}

async fn query(target: &Target, words: &[&str]) -> Result<Fields> {
    let options = tool_options()?;
    let (session, address) = open_session(&options, target)?;
    session.client.fields(&address, words).await
}

/// The default options of the other tools, whose code needs a session.
pub(super) fn tool_options() -> Result<Options> {
    match ToolCommandLine::try_parse_from(["replay"]) {
        Ok(line) => Ok(line.options),
        Err(error) => bail!("{error}"),
    }
}

/// A session of `TOOL_USER`, and the address under which it reaches the target.
pub(super) fn open_session<'a>(options: &'a Options, target: &Target) -> Result<(Session<'a>, Address)> {
    let credentials = Some((TOOL_USER.into(), target.password.clone().into_bytes()));
    let mut dialer = options.connection.dialer(&Config::default(), &[])?.without_tls().with_credentials(credentials);
    dialer.timeout = target.timeout;
    let address = match &target.socket {
        Socket::Unix(path) => {
            dialer.unix_socket = Some(path.clone());
            // This address only names the server in messages.
            Address { host: target.role.to_owned(), port: 0 }
        }
        Socket::Proxy { port, .. } => Address::loopback(*port),
    };
    Ok((Session { options, client: Client::new(Box::new(dialer.clone())), dialer }, address))
}
