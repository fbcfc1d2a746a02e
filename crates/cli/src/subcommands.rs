//! The subcommands that clap parses. Completions and man pages are generated from the same definitions.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory, Parser, Subcommand, arg, value_parser};
use futures_util::future::LocalBoxFuture;

use super::check::report::{EXIT_CODES, UNKNOWN};
use super::dialer::with_missing_option;
use super::output::{self, Outcome, PathContext};
use super::session::Options;
use super::{
    check, check_config, client, cluster, estimate, invalidator, local, migrate, ping, relay, replay, secrets,
};
use crate::admin::Result;

const DESCRIPTION: &str = "\
Russet serves clients of Redis and Valkey. Without a subcommand it starts a server. CONFIG is a redis.conf file, a .toml \
file, or - for standard input. Any directive can be given as --DIRECTIVE VALUE, which overrides the file.

Under the names redis-server, redis-sentinel, redis-cli, redis-check-rdb and redis-check-aof, it behaves like those \
programs. The same names with valkey work too.

The systemd service reads /etc/russet/russet.conf, which lists every directive, and keeps its data in /var/lib/russet.";

/// Redis-compatible clustered cache server
#[derive(Parser)]
#[command(name = "russet", bin_name = "russet", long_about = DESCRIPTION, max_term_width = 110)]
enum Tool {
    /// Send commands to a server or a cluster
    Cli(client::Arguments),
    /// Find problems in a server, a Sentinel group or a cluster, and print their remedies
    #[command(after_help = EXIT_CODES)]
    #[command(mut_arg("wait", |wait| wait.help("Repeat the check for up to this long, until it finds no problem")))]
    #[command(mut_arg("yes", |yes| yes.hide(true)), mut_arg("dry_run", |dry_run| dry_run.hide(true)))]
    Check {
        #[command(flatten)]
        arguments: check::Arguments,
        #[command(flatten)]
        options: Options,
    },
    /// Send recorded traffic to private copies of your server and of Russet, and compare the replies and the data
    #[command(after_help = replay::EXIT_CODES)]
    Replay(replay::Arguments),
    /// Move a running server, Sentinel group or cluster from Redis or Valkey, or back
    #[command(arg_required_else_help = true)]
    Migrate {
        #[command(flatten)]
        arguments: migrate::Arguments,
        #[command(flatten)]
        options: Options,
    },
    /// Create, inspect, scale, back up and restore a cluster
    #[command(arg_required_else_help = true)]
    Cluster {
        #[command(subcommand)]
        command: cluster::Command,
        #[command(flatten)]
        options: Options,
    },
    /// Give a Sentinel group one address, or run a group on this machine
    #[command(arg_required_else_help = true)]
    Sentinel {
        #[command(subcommand)]
        command: SentinelCommand,
        #[command(flatten)]
        options: Options,
    },
    /// Delete cached keys when their rows change in PostgreSQL, MySQL or MariaDB
    #[command(arg_required_else_help = true)]
    #[command(mut_arg("wait", |wait| wait.help("How long status waits for the invalidation of all commits so far")))]
    Invalidator {
        #[command(subcommand)]
        command: invalidator::Command,
        #[command(flatten)]
        options: Options,
    },
    /// Probe a server; exit with 0 if it passes, otherwise with 1
    Ping(ping::Arguments),
    /// Estimate the memory for a dataset, without and with compression
    Estimate(estimate::Arguments),
    /// Validate a configuration file without starting a server
    CheckConfig(check_config::Arguments),
    /// Steps that the Helm chart runs inside its pods
    #[command(hide = true)]
    Pod {
        #[command(subcommand)]
        command: super::pod::Command,
        #[command(flatten)]
        options: Options,
    },
    /// Print a shell completion script
    Completions { shell: clap_complete::Shell },
    /// Write the man pages to a directory
    Man { dir: PathBuf },
}

#[derive(Subcommand)]
enum SentinelCommand {
    /// Run three sentinels, a master and its replicas on this machine
    Local(local::SentinelArguments),
    /// Connect clients without Sentinel support to the current master
    Relay(relay::Arguments),
}

/// Do the arguments after the program name start with a subcommand? `russet cluster --port 7000` still starts a server if
/// `cluster` is a configuration file.
pub(super) fn is_subcommand(words: &[String]) -> bool {
    let words = if words.first().is_some_and(|first| first == "help") { &words[1..] } else { words };
    let Some(first) = words.first().filter(|first| Tool::has_subcommand(first)) else { return false };
    let is_config = std::fs::metadata(first).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 == 0);
    !is_config || words.get(1).is_some_and(|second| !second.starts_with('-'))
}

/// Is this a request for the help of a tool that has its own parser?
pub(super) fn is_file_tool_help(words: &[String]) -> bool {
    matches!(words, [tool, .., last]
        if matches!(tool.as_str(), "check-rdb" | "check-aof" | "convert") && matches!(last.as_str(), "-h" | "--help"))
}

pub(super) fn print_help(tool: &str) -> ExitCode {
    match documented().try_get_matches_from(["russet", tool, "--help"]) {
        Err(help) if help.print().is_ok() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Suggests the most similar subcommand for a word that is neither an option nor a file.
pub(super) fn suggestion(word: &str) -> Option<String> {
    if word.starts_with('-') || Path::new(word).exists() {
        return None;
    }
    let error = documented().try_get_matches_from(["russet", word]).err()?;
    let ContextValue::Strings(names) = error.get(ContextKind::SuggestedSubcommand)? else { return None };
    Some(format!("\nDid you mean `russet {}`?\n", names.last()?))
}

pub(super) fn run(arguments: Vec<OsString>) -> ExitCode {
    let tool = match parse(arguments) {
        Ok(tool) => tool,
        Err(exit_code) => return ExitCode::from(exit_code),
    };
    // A closed pipe or a file size limit must fail the write, not kill a command in the middle of a change.
    for signal in [libc::SIGPIPE, libc::SIGXFSZ] {
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
    let failure_code = match tool {
        Tool::Check { .. } | Tool::Cluster { command: cluster::Command::Check(_), .. } => UNKNOWN,
        Tool::Invalidator { command: invalidator::Command::Check(_), .. } => UNKNOWN,
        Tool::Replay(_) => replay::FAILED,
        _ => 1,
    };
    let (result, json) = match &tool {
        Tool::Cli(arguments) => (block_on(Box::pin(client::run(arguments))), false),
        Tool::Check { arguments, options } => (block_on(Box::pin(check::run(arguments, options))), options.json),
        Tool::Replay(arguments) => (block_on(Box::pin(replay::run(arguments))), arguments.json),
        Tool::Migrate { arguments, options } => (block_on(Box::pin(migrate::run(arguments, options))), options.json),
        Tool::Cluster { command, options } => (block_on(Box::pin(cluster::run(command, options))), options.json),
        Tool::Sentinel { command: SentinelCommand::Local(arguments), options } => {
            (block_on(Box::pin(local::sentinel(arguments, options))), options.json)
        }
        Tool::Sentinel { command: SentinelCommand::Relay(arguments), options } => {
            (block_on(Box::pin(relay::run(arguments, options))), options.json)
        }
        Tool::Invalidator { command, options } => {
            (block_on(Box::pin(invalidator::run(command, options))), options.json)
        }
        Tool::Ping(arguments) => (block_on(Box::pin(ping::run(arguments))), arguments.json),
        Tool::Estimate(arguments) => (block_on(Box::pin(estimate::run(arguments))), arguments.json),
        Tool::CheckConfig(arguments) => (check_config::run(arguments), arguments.json),
        Tool::Pod { command, options } => (block_on(Box::pin(super::pod::run(command, options))), options.json),
        Tool::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut documented(), "russet", &mut script);
            (Ok(Outcome::message(String::from_utf8_lossy(&script).into_owned())), false)
        }
        Tool::Man { dir } => {
            // The positional argument is added only here, because before the subcommands it would break their shell
            // completion.
            let root = documented().arg(arg!([CONFIG] "The configuration file, followed by any --DIRECTIVE VALUE"));
            let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(root, dir));
            (written.at(dir).map(|()| Outcome::message(format!("Wrote the man pages to {}.", dir.display()))), false)
        }
    };
    output::finish(result.map_err(with_missing_option), json, failure_code)
}

/// Parses the arguments. For a help request or a usage error, prints the text and returns the exit code as the error.
fn parse(arguments: Vec<OsString>) -> std::result::Result<Tool, u8> {
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    // Options may precede the name of a cluster command.
    let command = words.iter().find(|word| cluster::Command::has_subcommand(word)).map(String::as_str);
    let usage_code = match (words[0].as_str(), command) {
        ("cli", _) => 1,
        ("check", _) | ("cluster" | "invalidator", Some("check")) => UNKNOWN,
        ("cluster", Some("call" | "set-user")) if cluster::has_ambiguous_argument(&arguments) => {
            output::note("error: put -- before a command whose arguments start with a dash, and a space after -a");
            return Err(2);
        }
        _ => 2,
    };
    let arguments = if words[0] == "cli" {
        client::mark_address(arguments)
    } else {
        local::separate_directives(arguments, Tool::command())
    };
    Tool::try_parse_from(arguments).map_err(|error| {
        if !error.use_stderr() {
            let _ = error.print();
            return 0;
        }
        let message = match error.get(ContextKind::InvalidArg) {
            Some(option) if words[0] == "cli" && error.kind() == clap::error::ErrorKind::UnknownArgument => {
                format!("error: the option {option} is not supported; see `russet cli --help`")
            }
            _ => error.to_string(),
        };
        output::note(secrets::redact(&message, &words).trim_end());
        usage_code
    })
}

fn block_on(work: LocalBoxFuture<'_, Result<Outcome>>) -> Result<Outcome> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let result = runtime.block_on(work);
    // Do not wait for the runtime, because a DNS lookup that timed out may still be running.
    runtime.shutdown_background();
    result
}

/// The whole command line, including the parts that keep Redis's syntax and have their own parsers.
fn documented() -> Command {
    let path = |argument: clap::Arg| argument.value_parser(value_parser!(PathBuf));
    let relaxed = arg!(--relaxed "Try a file of an unknown RDB version");
    let check_rdb = Command::new("check-rdb").about("Verify an RDB file").args([path(arg!(<FILE>)), relaxed.clone()]);
    let check_aof = Command::new("check-aof").about("Verify, repair or truncate an AOF").args([
        arg!(--fix "Truncate a corrupt tail"),
        arg!(--"truncate-to-timestamp" <SECONDS> "Discard everything after a Unix time"),
        path(arg!(<FILE> "A manifest or a single file")),
    ]);
    let convert = Command::new("convert").about("Convert an RDB file or an AOF for another server").args([
        path(arg!(<IN> "An RDB file, an AOF, or an AOF directory")),
        path(arg!(<OUT> "The file to write")),
        arg!(--to <FORMAT> "The target format").value_parser(["redis", "valkey", "redis-7.0", "aof"]),
        relaxed,
    ]);
    Tool::command()
        .subcommand_required(false)
        .arg(path(arg!(--sentinel <CONFIG> "Run as a sentinel, which stores its state in this file")))
        .arg(arg!(-v --version "Print the version"))
        .subcommands([check_rdb, check_aof, convert])
}
