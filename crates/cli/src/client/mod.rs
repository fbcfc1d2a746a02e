//! `russet cli`: a client with the common options and the output of redis-cli. Deliberately absent: redis-cli's
//! `--cluster`, which `cluster` replaces. Called by `subcommands`.

mod batch;
mod big_keys;
mod format;
mod help;
mod link;
mod prompt;
mod watch;

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, ArgGroup, Args};

use super::dialer::ConnectionOptions;
use super::endpoint::{DEFAULT_PORT, Endpoint};
use super::output::Outcome;
use super::ping;
use crate::admin::{Result, bail};
use format::{Format, Printer};
use link::Link;

#[derive(Args)]
#[command(
    disable_help_flag = true,
    args_override_self = true,
    group(ArgGroup::new("report").conflicts_with_all(["command", "scan", "pipe", "eval"])),
    group(ArgGroup::new("scanning").args(["scan", "bigkeys", "memkeys"])),
    group(ArgGroup::new("repeatable").args(["command", "stat"])),
    override_usage = "russet cli [ADDR] [OPTIONS] [COMMAND [ARG]...]",
    mut_arg("timeout", |option| option.short('t').help("Time limit for connecting"))
)]
pub(super) struct Arguments {
    /// Host [default: 127.0.0.1]
    #[arg(short)]
    host: Option<String>,
    /// Port [default: 6379]
    #[arg(short)]
    port: Option<u16>,
    /// Unix socket
    #[arg(short, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// A redis:// or rediss:// URL, HOST:PORT or a port; as the first argument, it needs no -u
    #[arg(short, value_name = "ADDR")]
    url: Option<Endpoint>,
    /// Database
    #[arg(short = 'n')]
    db: Option<u32>,
    /// Use RESP2; the default, except with --json
    #[arg(short = '2', conflicts_with = "resp3")]
    resp2: bool,
    /// Use RESP3
    #[arg(short = '3')]
    resp3: bool,
    /// Follow redirects; the default, except under the name redis-cli
    #[arg(short = 'c', overrides_with = "no_redirect")]
    redirect: bool,
    /// Print redirects instead of following them
    #[arg(long)]
    no_redirect: bool,
    /// Run the command, or print a line of --stat, this often; -1 is forever
    #[arg(short, value_name = "COUNT", allow_negative_numbers = true, requires = "repeatable")]
    repeat: Option<i64>,
    /// Pause between repetitions, steps of a scan or lines of --stat; the duration of --latency in a script
    #[arg(short, value_name = "SECONDS", value_parser = parse_seconds)]
    interval: Option<Duration>,
    /// Read the last argument from standard input
    #[arg(short = 'x', requires = "command")]
    append_input: bool,
    /// Stop at an error reply, and exit with 1
    #[arg(short)]
    exit_on_error: bool,
    /// Print replies without types and quotes; the default if standard output is not a terminal
    #[arg(long, overrides_with_all = ["no_raw", "csv", "json"])]
    raw: bool,
    /// Print replies as on a terminal
    #[arg(long, overrides_with_all = ["csv", "json"])]
    no_raw: bool,
    /// Print replies as CSV
    #[arg(long, overrides_with = "json")]
    csv: bool,
    /// Print replies as JSON
    #[arg(long)]
    json: bool,
    /// Separate the elements of a raw reply with this instead of a newline
    #[arg(short, value_name = "TEXT", default_value = "\n", hide_default_value = true)]
    delimiter: String,
    /// List the keys of this node
    #[arg(long, conflicts_with_all = ["command", "pipe", "eval"])]
    scan: bool,
    /// Find this node's longest key of each type
    #[arg(long, group = "report")]
    bigkeys: bool,
    /// Find this node's key of each type that uses the most memory
    #[arg(long, group = "report")]
    memkeys: bool,
    /// Print keys, memory, clients and requests every second
    #[arg(long, group = "report")]
    stat: bool,
    /// Measure the round-trip time of PING, in milliseconds
    #[arg(long, group = "report")]
    latency: bool,
    /// The keys that --scan, --bigkeys or --memkeys covers
    #[arg(long, default_value = "*", requires = "scanning")]
    pattern: OsString,
    /// Keys per step of a scan
    #[arg(long, default_value_t = 100, requires = "scanning")]
    count: u32,
    /// Send standard input as one pipeline, and count the replies
    #[arg(long, conflicts_with_all = ["command", "eval"])]
    pipe: bool,
    /// Run a Lua script; the arguments are KEY... , ARG...
    #[arg(long, value_name = "FILE")]
    eval: Option<PathBuf>,
    /// Ignored. Scripts pass it to suppress a password warning that only redis-cli prints.
    #[arg(long, hide = true)]
    no_auth_warning: bool,
    /// Print the version
    #[arg(short, long)]
    version: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Without a command, commands are read from the terminal or from standard input
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Inserts `-u` before an address that directly follows `russet cli`, because clap would parse it as the command.
pub(super) fn mark_address(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let first = arguments.get(2).and_then(|word| word.to_str()).unwrap_or_default();
    if !first.starts_with('-') && (first.contains(':') || first.parse::<u16>().is_ok()) {
        arguments.insert(2, "-u".into());
    }
    arguments
}

pub(super) async fn run(arguments: &Arguments) -> Result<Outcome> {
    if arguments.version {
        let redis = crate::state::REDIS_VERSION;
        let own = env!("CARGO_PKG_VERSION");
        return Ok(Outcome::message(format!("redis-cli {redis} (Russet {own})")));
    }
    // Reject a URL given as the command: the server would echo it, with any password, in its unknown-command error.
    if arguments.eval.is_none() && arguments.command.first().is_some_and(|word| word.to_string_lossy().contains("://"))
    {
        bail!("a URL must be the first argument, or follow -u");
    }
    let mut link = arguments.link()?;
    link.connection().await?;
    let printer =
        Printer { format: arguments.format(), delimiter: &arguments.delimiter, errors_fail: arguments.exit_on_error };
    if arguments.scan {
        batch::scan(&mut link, &printer, arguments).await?;
    } else if arguments.bigkeys || arguments.memkeys {
        return big_keys::run(link.connection().await?, arguments).await;
    } else if arguments.stat {
        watch::stat(&mut link, arguments).await?;
    } else if arguments.latency {
        watch::latency(link.connection().await?, arguments).await?;
    } else if arguments.pipe {
        return batch::pipe(link).await;
    } else if arguments.eval.is_some() || !arguments.command.is_empty() {
        batch::command(&mut link, &printer, arguments).await?;
    } else if io::stdin().is_terminal() {
        prompt::run(&mut link, &printer).await?;
    } else {
        batch::lines(&mut link, &printer).await?;
    }
    Ok(Outcome::message(String::new()))
}

impl Arguments {
    fn link(&self) -> Result<Link> {
        let config = self.connection.server_config()?;
        let mut endpoint = self.url.clone();
        if self.host.is_some() || self.port.is_some() {
            let address =
                &mut endpoint.get_or_insert(ping::configured_address(&self.connection, &config).into()).address;
            address.host = self.host.as_ref().unwrap_or(&address.host).trim_matches(['[', ']']).to_owned();
            address.port = self.port.unwrap_or(if address.port == 0 { DEFAULT_PORT } else { address.port });
        }
        let (mut dialer, address) = ping::locate(&self.connection, &config, endpoint.as_ref())?;
        dialer.unix_socket = self.socket.clone().or(dialer.unix_socket);
        let mut link = Link::new(dialer, address);
        link.db = self.db.or(self.url.as_ref().and_then(|url| url.db)).unwrap_or(0);
        let is_report = self.bigkeys || self.memkeys || self.stat || self.latency;
        link.is_resp3 = !is_report && (self.resp3 || (self.json && !self.resp2));
        link.follows_redirects = !self.no_redirect;
        Ok(link)
    }

    fn format(&self) -> Format {
        match self {
            Arguments { json: true, .. } => Format::Json,
            Arguments { csv: true, .. } => Format::Csv,
            _ if self.no_raw || (!self.raw && io::stdout().is_terminal()) => Format::Terminal,
            _ => Format::Raw,
        }
    }
}

fn parse_seconds(text: &str) -> std::result::Result<Duration, &'static str> {
    text.parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or("expected a number of seconds")
}
