//! `russet replay`: sends the commands of a MONITOR recording to two private servers, and compares their replies and
//! data. It connects only to servers that it has started. Deliberately absent: any measurement of speed, and the
//! recording's timing. Called by `subcommands`.
//!
//! The user's server is the *reference*, and Russet is the *candidate*. A replay has these stages, in this order:
//!
//! 1. **Start.** `memory` checks that the data fit. `servers` starts both servers in a `workspace`, with the
//!    configuration from `directives`.
//! 2. **Read.** `recording` yields each `line`, which becomes a `request`.
//! 3. **Group.** `batcher` skips a request, or puts it into a *batch*: one command or one transaction. `scripts` and
//!    `script_files` know which scripts can run. For what is not sent, `inventory` asks whether the servers have the
//!    command, and `port` gives the proxy port's verdict.
//! 4. **Send.** `player` sends the batch to both servers, on the `link`s that `clients` keeps for the recorded client.
//!    An `exchange` also reads the keys' TTLs, and `observer` watches what scripts call. `choice` gives the candidate
//!    the reference's random choices, and `indexing` waits for search indexes. The result is a *round*.
//! 5. **Judge.** `referee` gives each request of the round a *verdict*. `verdict` and `search` compare each `reply` by
//!    its command's rule. A request is *in doubt* if correct servers may have executed it differently; `expiry` and
//!    `deadlines` find the doubts that time causes. The keys that such a request may have written are *suspects*, which
//!    `realign` makes equal again. A *ruling* is a verdict with its suspects.
//! 6. **Report.** `data` compares all keys. `report` counts the verdicts, and adds the `blind_spots` of a recording,
//!    such as the `connections` that began before it.

mod batcher;
mod blind_spots;
mod choice;
mod clients;
mod connections;
mod data;
mod deadlines;
mod directives;
mod exchange;
mod expiry;
mod indexing;
mod inventory;
mod line;
mod link;
mod memory;
mod observer;
mod player;
mod port;
mod realign;
mod recording;
mod referee;
mod reply;
mod report;
mod request;
mod script_files;
mod scripts;
mod search;
mod servers;
mod verdict;
mod workspace;

use std::path::PathBuf;
use std::pin::pin;

use clap::{Args, value_parser};
use futures_util::future::select;
use serde::Serialize;

use super::output::Outcome;
use super::signals::interruption;
use crate::admin::Result;
use crate::resp::Proto;
use crate::state::CommandTable;
use batcher::Batcher;
use directives::{DatabaseCount, Directive};
use link::Target;
use player::Player;
use recording::Recording;
use report::Report;
use script_files::ScriptFiles;
use scripts::Scripts;
use workspace::Workspace;

/// The exit code if the replay has failed, or has checked nothing.
pub(super) const FAILED: u8 = 2;
pub(super) const EXIT_CODES: &str =
    "Exit code: 0 no differences, 1 differences, 2 the replay failed or checked nothing.";

#[derive(Args)]
pub(super) struct Arguments {
    /// The output of MONITOR, or - for standard input
    recording: PathBuf,
    /// The server program that you run today
    #[arg(long, value_name = "PROGRAM", default_value = "redis-server")]
    reference: PathBuf,
    /// The server program to compare with it [default: this Russet]
    #[arg(long, value_name = "PROGRAM", conflicts_with = "proxy")]
    candidate: Option<PathBuf>,
    /// Compare with the proxy port of a cluster of three masters
    #[arg(long)]
    proxy: bool,
    /// Replay in RESP3 the connections that began before the recording
    #[arg(long)]
    resp3: bool,
    /// Start both servers from a copy of this RDB file
    #[arg(long, value_name = "FILE")]
    rdb: Option<PathBuf>,
    /// A directory of the Lua scripts and function libraries that the recording calls
    #[arg(long, value_name = "DIR")]
    scripts: Option<PathBuf>,
    /// A line for the reference's configuration, such as "databases 32"; can be repeated
    #[arg(long, value_name = "LINE")]
    reference_directive: Vec<Directive>,
    /// A line for the candidate's configuration; can be repeated
    #[arg(long, value_name = "LINE")]
    candidate_directive: Vec<Directive>,
    /// Print the arguments and replies of each difference, which may be secret
    #[arg(long)]
    show_values: bool,
    /// How long a server may take for one command
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    timeout: u32,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// One thing for each of the two servers.
#[derive(Clone, Default, Serialize)]
struct Pair<T> {
    reference: T,
    candidate: T,
}

impl Arguments {
    fn database_count(&self) -> DatabaseCount {
        if self.proxy { DatabaseCount::OF_CLUSTER } else { DatabaseCount::OF_SERVER }
    }
}

pub(super) async fn run(arguments: &Arguments) -> Result<Outcome> {
    let recording = Recording::open(&arguments.recording)?;
    let scripts = Scripts::new(ScriptFiles::load(arguments.scripts.as_deref())?);
    memory::require_space(arguments.rdb.as_deref())?;
    // Each of these futures can end the replay. The first poll of `interruption` installs its signal handlers, before
    // `replay` creates any file. Dropping `replay` removes its servers and files.
    let interruption = pin!(interruption());
    let shortage = pin!(memory::shortage());
    let abort = pin!(async { select(interruption, shortage).await.factor_first().0 });
    let replay = pin!(replay(arguments, recording, scripts));
    select(abort, replay).await.factor_first().0
}

async fn replay(arguments: &Arguments, recording: Recording, scripts: Scripts) -> Result<Outcome> {
    let mut workspace = Workspace::create()?;
    let servers = servers::start(&mut workspace, arguments).await?;
    let targets = servers.targets.clone();
    let earlier_protocol = if arguments.resp3 { Proto::Resp3 } else { Proto::Resp2 };
    let mut report = Report::new(arguments.show_values);
    report.releases = servers.releases().await?;
    // Blocking sockets need the fewest system calls, and this thread stays free to handle an interruption.
    let played = tokio::task::spawn_blocking(move || play(recording, scripts, targets, earlier_protocol, report)).await;
    let played = played.map_err(|error| format!("the replay has stopped: {error}"))?;
    let mut report = played.map_err(|error| workspace.explain(error))?;
    report.memory = servers.used_memory().await?;
    report.data = data::compare(&servers.targets, report.skew).await.map_err(|error| workspace.explain(error))?;
    Ok(report.into_outcome(arguments))
}

fn play(
    mut recording: Recording,
    scripts: Scripts,
    targets: Pair<Target>,
    earlier_protocol: Proto,
    report: Report,
) -> Result<Report> {
    let table = CommandTable::new(crate::commands::FAMILIES);
    let mut batcher = Batcher::new(Player::connect(&table, targets, scripts, earlier_protocol, report)?);
    while let Some(entry) = recording.next_entry()? {
        batcher.handle(entry)?;
    }
    Ok(batcher.finish()?.finish())
}
