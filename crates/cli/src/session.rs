//! The state shared by all cluster commands: options, the client, confirmation of plans, and bounded waits.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use clap::{Arg, Args, Command};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use super::dialer::{ConnectionOptions, Dialer};
use super::endpoint::Endpoint;
use super::output::{Outcome, note};
use crate::admin::address::Address;
use crate::admin::{
    Client, Connection, Error, ErrorKind, Fault, Fields, Frame, FrameExt, Node, Result, Survey, bail, is_proxy_port,
    ordinary_port,
};
use crate::config::Config;
use crate::resp::client::write_request;

const GENERAL_HEADING: &str = "General options";
const DEFAULT_WAIT_SECONDS: u32 = 60;
/// The minimum timeout of transfers, which may wait for a large key or a slow disk.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
/// The time allowed for a large node to save or free its data. The systemd unit and the Helm chart use the same value.
pub(super) const SAVE_SECONDS: u32 = 600;
/// The minimum length of a node ID prefix. A shorter argument is treated as a port.
const ID_PREFIX_MIN: usize = 6;
const ID_LENGTH: usize = 40;
/// Bounds the connections and the replies that `concurrently` holds.
const CONCURRENT_TASKS_MAX: usize = 32;
const PIPELINE_COMMANDS_MAX: usize = 256;

#[derive(Args)]
#[command(next_help_heading = GENERAL_HEADING)]
pub(super) struct Options {
    /// Print the result as JSON
    #[arg(long, global = true)]
    pub(super) json: bool,
    /// Apply changes without asking
    #[arg(long, short, global = true)]
    yes: bool,
    /// Print the plan and change nothing
    #[arg(long, global = true)]
    pub(super) dry_run: bool,
    /// How long the nodes may take to agree [default: 60]. If given, create and add-node also wait for new nodes to
    /// start, and check waits for a healthy cluster
    #[arg(long, global = true, value_name = "SECONDS")]
    wait: Option<u32>,
    #[command(flatten)]
    pub(super) connection: ConnectionOptions,
}

impl Options {
    /// For a subcommand that inherits these options, but uses only those for connections.
    pub(super) fn hidden_general_options() -> Vec<Arg> {
        let command = Options::augment_args(Command::new("options"));
        let general = command.get_arguments().filter(|option| option.get_help_heading() == Some(GENERAL_HEADING));
        general.map(|option| option.clone().hide(true)).collect()
    }

    /// Prints the plan and asks for confirmation. Returns the command's outcome if this is a dry run.
    pub(super) fn confirm(&self, plan: &[String]) -> Result<Option<Outcome>> {
        let text = format!("Plan:\n  {}", plan.join("\n  "));
        if self.dry_run {
            return Ok(Some(Outcome::new(
                format!("{text}\nDry run: nothing was changed."),
                json!({ "dry_run": true, "plan": plan }),
            )));
        }
        note(&text);
        if self.yes {
            return Ok(None);
        }
        if !io::stdin().is_terminal() {
            bail!("standard input is not a terminal; pass --yes to apply this plan");
        }
        let mut answer = String::new();
        // An answer that cannot be read counts as a refusal.
        let _ = write!(io::stderr(), "Apply this plan? [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
        if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            bail!("cancelled; nothing was changed");
        }
        Ok(None)
    }

    pub(super) fn deadline(&self) -> Deadline {
        Deadline::after(self.wait.unwrap_or(DEFAULT_WAIT_SECONDS))
    }

    /// The deadline for nodes that save their data before they exit.
    pub(super) fn shutdown_deadline(&self) -> Deadline {
        Deadline::after(self.wait.unwrap_or(SAVE_SECONDS))
    }

    pub(super) fn has_wait(&self) -> bool {
        self.wait.is_some()
    }

    /// A deadline that expires immediately unless `--wait` is given.
    pub(super) fn explicit_deadline(&self) -> Deadline {
        Deadline::after(self.wait.unwrap_or(0))
    }
}

pub(super) struct Session<'a> {
    pub(super) options: &'a Options,
    pub(super) dialer: Dialer,
    pub(super) client: Client,
}

impl Session<'_> {
    pub(super) fn new<'a>(options: &'a Options, config: &Config, endpoints: &[&Endpoint]) -> Result<Session<'a>> {
        let dialer = options.connection.dialer(config, endpoints)?;
        Ok(Session { options, client: Client::new(Box::new(dialer.clone())), dialer })
    }

    pub(super) fn survey<'a>(&'a self, seed: &'a Address) -> LocalBoxFuture<'a, Result<Survey>> {
        Box::pin(Survey::take(&self.client, seed))
    }

    /// Presents a server without cluster mode as a cluster of one master. None for a node of a cluster.
    pub(super) async fn survey_standalone(&self, address: &Address) -> Result<Option<Survey>> {
        let node = Node::query_any(&self.client, address).await?;
        if node.is_sentinel() {
            bail!("{address} is a sentinel; give the address of its master");
        }
        Ok(node.is_standalone().then(|| Survey { nodes: vec![node] }))
    }

    /// The node's ordinary port if `address` is the proxy port of a cluster, and otherwise `address` itself.
    pub(super) async fn bypass_proxy(&self, address: &Address) -> Result<Address> {
        let node = Node::query_any(&self.client, address).await?;
        if !is_proxy_port(&self.client, &node).await {
            return Ok(address.clone());
        }
        let listener = if self.dialer.uses_tls() { "tls" } else { "tcp" };
        ordinary_port(&self.client, address, listener).await
    }

    /// Surveys the cluster until `obstacle` finds nothing to wait for. The time limit is suspended while a node loads data,
    /// syncs or migrates slots, and while replicas reduce their lag.
    pub(super) async fn survey_until(
        &self,
        seed: &Address,
        obstacle: &dyn Fn(&Survey) -> Result<Option<String>>,
    ) -> Result<Survey> {
        let mut deadline = self.options.deadline();
        let mut reported_at = Instant::now();
        loop {
            let survey = match self.survey(seed).await {
                // Retry after a timeout, because the node may be blocked while it frees its old data before a full
                // sync.
                Err(error) if error.kind == ErrorKind::Connection(Fault::NoReply) => {
                    deadline.retry(error).await?;
                    continue;
                }
                survey => survey?,
            };
            let Some(cause) = obstacle(&survey)? else { return Ok(survey) };
            if reported_at.elapsed() > Duration::from_secs(5) {
                note(&format!("Waiting: {cause}"));
                reported_at = Instant::now();
            }
            deadline.approach(survey.nodes.iter().filter_map(|node| survey.lag_bytes(node)).max().unwrap_or(0));
            deadline.observe_nodes(&survey.nodes);
            deadline.pause(&cause).await?;
        }
    }

    pub(super) async fn transfer_connection(&self, address: &Address) -> Result<Connection> {
        let mut connection = self.client.connect(address).await?;
        connection.timeout = connection.timeout.max(TRANSFER_TIMEOUT);
        Ok(connection)
    }

    /// Runs commands in pipelines, and fails at the first error reply. Some commands after that one may have run too.
    pub(super) async fn call_all(&self, address: &Address, commands: &[Vec<&str>]) -> Result<Vec<Frame>> {
        let mut replies = Vec::new();
        if commands.is_empty() {
            return Ok(replies);
        }
        let mut connection = self.client.connect(address).await?;
        for batch in commands.chunks(PIPELINE_COMMANDS_MAX) {
            let mut requests = Vec::new();
            for words in batch {
                let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
                write_request(&mut requests, &words);
            }
            connection.send(&requests).await?;
            for _ in batch {
                replies.push(connection.reply().await?);
            }
        }
        Ok(replies)
    }

    /// Finds a node by its address or by a prefix of its ID. None if the address or the full ID belongs to no member.
    pub(super) async fn find<'s>(&self, survey: &'s Survey, name: &str) -> Result<Option<&'s Node>> {
        let address = name.parse::<Address>().ok();
        let mut matches = survey.nodes.iter().filter(|node| {
            Some(&node.address) == address.as_ref() || (name.len() >= ID_PREFIX_MIN && node.id().starts_with(name))
        });
        match (matches.next(), matches.next(), &address) {
            (Some(node), None, _) => Ok(Some(node)),
            (Some(_), Some(_), _) => bail!("{name} matches several nodes; use the full node ID"),
            (None, _, Some(address)) => {
                // The address may be another name for a member that is down.
                let may_be_alias = |node: &Node| node.error.is_some() && [0, address.port].contains(&node.address.port);
                match self.client.call(address, &["CLUSTER", "MYID"]).await {
                    Err(error)
                        if error.kind == ErrorKind::Connection(Fault::Refused)
                            && !survey.nodes.iter().any(may_be_alias) =>
                    {
                        Ok(None)
                    }
                    reply => Ok(survey.node(&reply?.text())),
                }
            }
            (None, _, None) if name.len() == ID_LENGTH && name.bytes().all(|byte| byte.is_ascii_hexdigit()) => Ok(None),
            (None, _, None) => bail!("{name} is neither the address nor the ID of a node in this cluster"),
        }
    }

    pub(super) async fn find_master<'s>(&self, survey: &'s Survey, name: &str) -> Result<&'s Node> {
        let master = self.find(survey, name).await?.filter(|node| node.member.is_master());
        master.ok_or_else(|| format!("{name} is not a master of this cluster").into())
    }
}

/// Bounds a polling loop. The interval grows with the time spent waiting.
pub(super) struct Deadline {
    started: Instant,
    extended: Instant,
    limit: Duration,
    /// The smallest amount of remaining work that `approach` has seen since the time limit was last restarted for
    /// another reason.
    remaining: u64,
}

impl Deadline {
    pub(super) fn after(seconds: u32) -> Deadline {
        Deadline {
            started: Instant::now(),
            extended: Instant::now(),
            limit: Duration::from_secs(seconds.into()),
            remaining: u64::MAX,
        }
    }

    /// Restarts the time limit, because there was progress.
    pub(super) fn extend(&mut self) {
        self.extended = Instant::now();
        self.remaining = u64::MAX;
    }

    /// Restarts the time limit if less work remains than ever before.
    pub(super) fn approach(&mut self, remaining: u64) {
        if remaining < self.remaining {
            self.extended = Instant::now();
            self.remaining = remaining;
        }
    }

    /// Restarts the time limit if INFO shows a load or a full sync. Only the master reports a sync that waits for a save.
    pub(super) fn observe(&mut self, info: &Fields) {
        if ["loading", "master_sync_in_progress"].iter().any(|field| info.number(field) == 1)
            || replica_fields(info, "state=").any(|state| state != "online")
        {
            self.extend();
        }
    }

    /// Like `observe`, and also for slot migrations.
    pub(super) fn observe_nodes(&mut self, nodes: &[Node]) {
        for node in nodes {
            self.observe(&node.info);
        }
        if nodes.iter().any(|node| !node.migrations.is_empty()) {
            self.extend();
        }
    }

    /// Sleeps until the next attempt. Fails with `cause` if the time limit has passed.
    pub(super) async fn pause(&self, cause: &str) -> Result<()> {
        if self.limit.is_zero() {
            bail!("{cause}");
        }
        if self.extended.elapsed() >= self.limit {
            bail!("timed out after {} s: {cause}", self.limit.as_secs());
        }
        tokio::time::sleep((self.started.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(500)))
            .await;
        Ok(())
    }

    /// Like `pause`, but fails at once if another attempt cannot succeed.
    pub(super) async fn retry(&self, error: Error) -> Result<()> {
        if !error.is_transient() {
            return Err(error);
        }
        self.pause(&error.message).await
    }

    /// Repeats an idempotent command while the node rejects it, for example because the node is loading or deleting its
    /// data. The command itself may take long to free that data.
    pub(super) async fn call(&mut self, session: &Session<'_>, address: &Address, words: &[&str]) -> Result<()> {
        loop {
            match session.transfer_connection(address).await?.call(words).await {
                Err(error) if error.kind == ErrorKind::Reply => {
                    let info = session.client.fields(address, &["INFO"]).await?;
                    self.approach(info.key_count());
                    self.observe(&info);
                    self.pause(&error.message).await?;
                }
                result => return result.map(drop),
            }
        }
    }
}

/// Runs tasks, usually one for each node, so that their round trips overlap. The results keep the tasks' order. The first
/// error in that order is returned, and cancels the later tasks.
pub(super) async fn concurrently<T>(tasks: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(tasks).buffered(CONCURRENT_TASKS_MAX).try_collect().await
}

/// How many bytes the slowest replica that a master's INFO lists is behind the replication offset `goal`.
pub(super) fn unacknowledged_bytes(info: &Fields, goal: u64) -> u64 {
    replica_fields(info, "offset=").map(|offset| goal.saturating_sub(offset.parse().unwrap_or(0))).max().unwrap_or(0)
}

/// Fails if the node has users outside its main file, whose changes CONFIG REWRITE cannot save.
pub(super) fn require_rewritable_users(node: &Node) -> Result<()> {
    let defines_users = |field| node.info.text(field).split(',').any(|name| name == "user");
    if defines_users("command_line_directives") || defines_users("included_directives") {
        bail!(
            "{} has users from an included file or from --user; CONFIG REWRITE could fail on them, or define them \
             twice. Move them to its configuration file or an aclfile, or pass --no-persist",
            node.address
        );
    }
    Ok(())
}

fn replica_fields<'a>(info: &'a Fields, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = (0..).map_while(|index| info.0.get(&format!("slave{index}")));
    lines.filter_map(move |line| line.split(',').find_map(|field| field.strip_prefix(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_progress_extends_a_deadline() {
        let (mut deadline, past) = (Deadline::after(1), Instant::now() - Duration::from_secs(1));
        for (replica, is_progress) in [
            ("state=wait_bgsave,offset=0", true),
            ("state=wait_bgsave,offset=0", true),
            ("state=online,offset=10", true),
            ("state=online,offset=10", false),
            ("state=online,offset=20", true),
        ] {
            let info = Fields([("slave0".to_owned(), replica.to_owned())].into());
            deadline.extended = past;
            deadline.approach(unacknowledged_bytes(&info, 100));
            deadline.observe(&info);
            assert_eq!(deadline.extended > past, is_progress, "{replica}");
        }
    }
}
