//! `russet sentinel relay`: copies bytes between clients and the master that the sentinels name.
//!
//! `sentinels` asks the sentinels, and `tally` chooses a master from their answers. `route` holds that choice.
//! `listener` accepts a client, `connect` opens its connection to the master, and `link` copies between the two.
//! Everything runs on one thread.
//!
//! Deliberately absent: parsing or repeating requests, and asking a server for its role. Called by `subcommands`.

mod connect;
mod gate;
mod link;
mod listener;
mod login;
mod route;
mod sentinels;
mod tally;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Args, value_parser};
use futures_util::future::{join3, select};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::endpoint::Endpoint;
use super::output::{Outcome, counted};
use super::sentinel_login::SentinelLogin;
use super::session::Options;
use super::{daemon_log as log, signals};
use crate::admin::address::Address;
use crate::admin::{Result, bail};
use crate::reactor::sys::raise_open_files;
use connect::Retries;
use gate::Gate;
use route::Route;
use sentinels::Watcher;

const TICK: Duration = Duration::from_millis(100);
/// After a signal, clients may continue for this long.
const DRAIN_TIME: Duration = Duration::from_secs(2);
/// Then only replies are copied, so that a client learns the outcome of its last request.
const LAST_REPLIES_TIME: Duration = Duration::from_millis(500);
/// The descriptors that clients cannot use: for the runtime, files and DNS, and for each sentinel.
const RESERVED_DESCRIPTORS: u64 = 24;
const DESCRIPTORS_PER_SENTINEL: u64 = 4;
const DESCRIPTORS_PER_CLIENT: u64 = 2;

#[derive(Args)]
#[command(args(Options::hidden_general_options()))]
pub(super) struct Arguments {
    /// All sentinels of the group: HOST:PORT, a URL, or a port of this machine
    #[arg(value_name = "SENTINEL", required = true)]
    sentinels: Vec<Endpoint>,
    /// The name under which the sentinels monitor the master
    #[arg(long, value_name = "NAME")]
    master_name: String,
    /// Accept clients at this address; may be repeated
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:6379")]
    listen: Vec<Address>,
    /// Connect clients from other machines to a master on loopback, although that defeats its protected mode
    #[arg(long)]
    allow_loopback_master: bool,
    /// Refuse clients beyond this number
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    max_clients: u32,
    /// How long a new client waits for a master
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    master_timeout: u32,
    /// Send TCP keepalive probes on a connection that has been silent for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u16).range(1..=32_767))]
    keepalive: u16,
    #[command(flatten)]
    login: SentinelLogin,
}

/// The state that all tasks share.
struct Relay {
    listen_addresses: Vec<SocketAddr>,
    allows_loopback_master: bool,
    master_timeout: Duration,
    keepalive: Duration,
    clients_max: u32,
    /// Each client holds one permit.
    client_permits: Arc<Semaphore>,
    route: Route,
    gate: Gate,
    retries: Retries,
}

pub(super) async fn run(arguments: &Arguments, options: &Options) -> Result<Outcome> {
    if options.dry_run {
        bail!("russet sentinel relay does not support --dry-run");
    }
    require_distinct(&arguments.sentinels)?;
    let clients_max = clients_max(arguments)?;
    let is_stopping = signals::flag(&[libc::SIGTERM, libc::SIGINT]);
    // Like a server, the relay ignores SIGHUP.
    signals::flag(&[libc::SIGHUP]);

    let listen_addresses = listener::resolve(&arguments.listen).await?;
    let relay = Arc::new(Relay {
        listen_addresses,
        allows_loopback_master: arguments.allow_loopback_master,
        master_timeout: Duration::from_secs(arguments.master_timeout.into()),
        keepalive: Duration::from_secs(arguments.keepalive.into()),
        clients_max,
        client_permits: Arc::new(Semaphore::new(clients_max as usize)),
        route: Route::default(),
        gate: Gate::new(),
        retries: Retries::default(),
    });
    let watcher = Watcher::new(&relay, arguments, options)?;
    let mut listeners = JoinSet::new();
    for address in &relay.listen_addresses {
        listeners.spawn(listener::accept_clients(relay.clone(), listener::bind(*address)?));
        log::line(&format!("Listening on {address}"));
    }
    log::line(&format!("Asking {} for the master {}", counted(watcher.count(), "sentinel"), arguments.master_name));

    let background = join3(watcher.run(), relay.route.resolve_master(), tick(&relay));
    select(pin!(background), pin!(stop_at_signal(&relay, &is_stopping, listeners))).await;
    log::final_summaries();
    Ok(Outcome::message("The relay has stopped.".to_owned()))
}

fn require_distinct(sentinels: &[Endpoint]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for sentinel in sentinels {
        sentinel.require_no_db()?;
        if !seen.insert(&sentinel.address) {
            bail!("the sentinel {} is given twice", sentinel.address);
        }
    }
    Ok(())
}

/// Raises the limit of descriptors, and returns the number of clients that it allows. Clients can therefore never take
/// the descriptors that the relay needs to reach the sentinels.
fn clients_max(arguments: &Arguments) -> Result<u32> {
    let sentinel_descriptors = DESCRIPTORS_PER_SENTINEL * arguments.sentinels.len() as u64;
    let reserved = RESERVED_DESCRIPTORS + sentinel_descriptors + arguments.listen.len() as u64;
    let wanted = reserved + DESCRIPTORS_PER_CLIENT * u64::from(arguments.max_clients);
    let limit = raise_open_files(wanted);
    if limit >= wanted {
        return Ok(arguments.max_clients);
    }
    let possible = limit.saturating_sub(reserved) / DESCRIPTORS_PER_CLIENT;
    if possible == 0 {
        bail!("the limit of {limit} open files allows no client; raise `ulimit -n` to {wanted}");
    }
    log::line(&format!(
        "The limit of {limit} open files allows only {}; raise `ulimit -n` to {wanted}",
        counted(possible, "client")
    ));
    Ok(possible as u32)
}

async fn tick(relay: &Relay) {
    loop {
        sleep(TICK).await;
        relay.gate.tick();
        relay.route.remove_finished_links();
        log::due_summaries();
    }
}

async fn stop_at_signal(relay: &Relay, is_stopping: &AtomicBool, mut listeners: JoinSet<()>) {
    while !is_stopping.load(Ordering::Relaxed) {
        sleep(TICK).await;
    }
    listeners.shutdown().await;
    let client_count = relay.clients_max as usize - relay.client_permits.available_permits();
    log::line(&format!("Received a signal; draining {}", counted(client_count, "client")));
    let no_clients = || relay.client_permits.acquire_many(relay.clients_max);
    if timeout(DRAIN_TIME, no_clients()).await.is_err() {
        relay.gate.stop_requests();
        let _ = timeout(LAST_REPLIES_TIME, no_clients()).await;
    }
}
