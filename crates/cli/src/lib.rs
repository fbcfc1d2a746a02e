//! The command line: it starts a server or a sentinel, or runs a tool such as `russet cluster`.
//!
//! Nothing here is on the path of a client's request, so the quick start does not optimize this crate. The root crate
//! calls it with the commit that was built, so a new commit does not recompile it.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod check;
mod check_aof;
mod check_config;
mod client;
mod cluster;
mod config_file;
mod daemon_log;
mod dialer;
mod endpoint;
mod estimate;
mod invalidator;
mod key_filter;
mod key_scan;
mod local;
mod migrate;
mod output;
mod password_file;
mod ping;
mod pod;
mod relay;
mod replay;
mod reply;
mod secrets;
mod sentinel_login;
mod session;
mod signals;
mod subcommands;
mod text_file;
mod tls;
mod tools;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::ExitCode;

use russet_admin as admin;
use russet_core::{base, config, resp, spec, storage, types};
use russet_data::{keyspace, persistence};
use russet_node::{self as node, commands};
use russet_reactor as reactor;
use russet_search as search;
use russet_server::{acl, service, state};

use crate::base::crc::crc64;
use crate::base::{build_commit, set_build_commit};
use crate::config::disable_protected_mode_by_default;
use crate::config::file::Role;
use crate::reactor::start::{self, PRODUCT, random_seed};
use crate::reactor::sys;
use crate::state::{REDIS_VERSION, VALKEY_VERSION};

const USAGE: &str = "\
Usage: russet [CONFIG] [--DIRECTIVE VALUE]...
       russet --sentinel CONFIG [--DIRECTIVE VALUE]...
       russet cli [OPTIONS] [COMMAND [ARG]...]
       russet check ADDR
       russet replay FILE [--rdb FILE] [--reference PROGRAM]
       russet migrate SOURCE TARGET...
       russet cluster COMMAND [OPTIONS]
       russet sentinel local start|status|stop|destroy
       russet sentinel relay --master-name NAME SENTINEL...
       russet invalidator check|run|status|drop FILE
       russet ping [ADDR] [--live | --ready]
       russet estimate FILE|ADDR
       russet check-config FILE
       russet check-rdb FILE
       russet check-aof [--fix | --truncate-to-timestamp SECONDS] FILE
       russet convert IN OUT [--to redis|valkey|redis-7.0|aof]
       russet -v | --version
       russet -h | --help

A Redis-compatible clustered cache server. CONFIG is a redis.conf file, a .toml
file, or - for standard input. Options override the directives in CONFIG.

Tools:
  cli           Send commands to a server or a cluster
  check         Find problems in a server, a Sentinel group or a cluster
  replay        Compare Russet with your server on recorded traffic
  migrate       Move a running deployment from Redis or Valkey, or back
  cluster       Create, inspect, scale, back up and restore a cluster
  sentinel      Give a Sentinel group one address, or run one on this machine
  invalidator   Delete cached keys when their rows change in PostgreSQL
  ping          Probe a server
  estimate      Estimate the memory for a dataset, without and with compression
  check-config  Validate a configuration file
  check-rdb     Verify an RDB file
  check-aof     Verify, repair or truncate an AOF (a manifest or a single file)
  convert       Convert an RDB file or an AOF for another server
  completions   Print a shell completion script
  man           Write the man pages to a directory

Examples:
  russet cluster local start                Run a six-node cluster on this machine
  russet cluster --help                     List the cluster commands
  russet                                    Listen on port 6379
  russet /etc/redis/redis.conf              Load a configuration file
  russet --port 7777 --maxmemory 700mb      Set directives as options
  russet --bind 127.0.0.1 --cluster-enabled yes
                                            Start a cluster node on loopback
  echo 'maxmemory 128mb' | russet -         Read directives from standard input
";

/// Runs the program. The name under which it was called selects the tool. `commit` is the commit that was built.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    sys::end_at_closed_pipe();
    if let Some(commit) = commit {
        set_build_commit(commit);
    }
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let called = arguments.first().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let name = Path::new(&called).file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    if name == "redis-cli" || name == "valkey-cli" {
        return subcommands::run([&["russet".into(), "cli".into(), "--no-redirect".into()], &arguments[1..]].concat());
    }
    if subcommands::is_file_tool_help(&words) {
        return subcommands::print_help(&words[0]);
    }
    match (words.split_first(), name.ends_with("check-rdb")) {
        (_, true) => return tools::check_rdb(&called, &words),
        (Some((tool, rest)), _) if tool == "check-rdb" => return tools::check_rdb("russet check-rdb", rest),
        (Some((tool, rest)), _) if tool == "convert" => {
            let [first, second, ..] = random_seed().map(u64::from);
            return tools::convert(rest, first << 8 | second);
        }
        _ => {}
    }
    if name.ends_with("check-aof") {
        return check_aof::run(&arguments[1..]);
    }
    if subcommands::is_subcommand(&words) {
        return subcommands::run(arguments);
    }
    match arguments.get(1).map(|word| word.as_bytes()) {
        Some(b"check-aof") => return check_aof::run(&arguments[2..]),
        Some(b"-v" | b"--version") => {
            println!("{}", version(&name));
            return ExitCode::SUCCESS;
        }
        Some(b"-h" | b"--help" | b"help") => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {}
    }
    // Catch a URL here: the server would quote it in an error about a bad directive or file name.
    if words.iter().take(2).any(|word| word.starts_with("redis://") || word.starts_with("rediss://")) {
        let tip = subcommands::suggestion(&words[0]).unwrap_or_default();
        output::note(&format!("error: a URL needs a subcommand, as in `russet cli URL`{}", tip.trim_end()));
        return ExitCode::FAILURE;
    }
    apply_default_protected_mode();
    let (role, arguments) = role_of(&name, &arguments[1..]);
    let tip = words.first().and_then(|word| subcommands::suggestion(word)).unwrap_or_default();
    start::run(&called, &arguments, role, &format!("{USAGE}{tip}"))
}

/// Applies the waiver of the drop-in image, for a server and for `check-config`. The other tools keep the compiled
/// default, from which `russet cluster local` derives its loopback address.
fn apply_default_protected_mode() {
    if std::env::var_os("RUSSET_DEFAULT_PROTECTED_MODE").is_some_and(|value| value == "no") {
        disable_protected_mode_by_default();
    }
}

/// Returns the role, which the program's name or `--sentinel` selects, and the remaining arguments. If `--sentinel` is
/// first, the next argument is the configuration file. Elsewhere, `--sentinel` with values is a directive.
fn role_of(name: &str, arguments: &[OsString]) -> (Role, Vec<OsString>) {
    let is_flag = |place: usize| {
        let is_alone = arguments.get(place + 1).is_none_or(|next| next.as_bytes().starts_with(b"--"));
        arguments[place] == "--sentinel" && (place == 0 || is_alone)
    };
    let others: Vec<OsString> =
        (0..arguments.len()).filter(|place| !is_flag(*place)).map(|place| arguments[place].clone()).collect();
    let is_sentinel = name.ends_with("sentinel") || arguments.iter().any(|argument| argument == "--sentinel");
    (if is_sentinel { Role::Sentinel } else { Role::Server }, others)
}

/// The text for `--version`. Programs that start a server parse it, and expect the format of the program name that they
/// invoked.
fn version(name: &str) -> String {
    let (product, version) = match name.strip_suffix("-server") {
        Some("redis") => ("Redis", REDIS_VERSION),
        Some("valkey") => ("Valkey", VALKEY_VERSION),
        _ => {
            let own = env!("CARGO_PKG_VERSION");
            let bits = usize::BITS;
            let commit = build_commit();
            return format!(
                "Russet server v={own} (compatible with Redis {REDIS_VERSION}) bits={bits} commit={commit}"
            );
        }
    };
    let build = crc64(0, PRODUCT.as_bytes());
    format!("{product} server v={version} sha=00000000:0 malloc=jemalloc-5.4.0 bits={} build={build:016x}", usize::BITS)
}
