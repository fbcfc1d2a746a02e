//! Asks each sentinel for the master, once a second and whenever a sentinel announces a switch. A slow sentinel delays
//! no other.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all, join3, select};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::login::Login;
use super::tally::{Answer, Configuration, Lookup, Report, Standing, Tally, Vote};
use super::{Arguments, Relay};
use crate::admin::address::{Address, resolve};
use crate::admin::{Client, Connector, CurrentMaster, Error, ErrorKind, Fault, FrameExt, Result};
use crate::daemon_log as log;
use crate::dialer::with_missing_option;
use crate::output::counted;
use crate::session::Options;

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// The sentinels of one group share a new configuration within two seconds. A longer disagreement is a fault.
const DISSENT_MAX: Duration = Duration::from_secs(5);

pub(super) struct Watcher<'a> {
    relay: &'a Relay,
    arguments: &'a Arguments,
    login: Login,
    /// Makes all queries repeat at once.
    prompt: watch::Sender<()>,
    tally: RefCell<Tally>,
    /// One for each given sentinel.
    peers: Vec<Peer>,
    /// The gate's count for the reports in the tally.
    freeze_count: Cell<u64>,
    logged_standing: Cell<Standing>,
    has_logged_missing_sentinels: Cell<bool>,
}

#[derive(Default)]
struct Peer {
    /// Wakes the lookups of the host that this sentinel names.
    has_answered: Notify,
    /// Since when this sentinel has not named the adopted master.
    dissent_since: Cell<Option<Instant>>,
    has_logged_dissent: Cell<bool>,
}

impl Peer {
    fn keeps_disagreeing(&self) -> bool {
        self.dissent_since.get().is_some_and(|since| since.elapsed() >= DISSENT_MAX)
    }
}

impl<'a> Watcher<'a> {
    pub(super) fn new(relay: &'a Relay, arguments: &'a Arguments, options: &Options) -> Result<Watcher<'a>> {
        Ok(Watcher {
            relay,
            arguments,
            login: Login::load(arguments, &options.connection)?,
            prompt: watch::Sender::new(()),
            tally: RefCell::new(Tally::new(arguments.sentinels.len())),
            peers: arguments.sentinels.iter().map(|_| Peer::default()).collect(),
            freeze_count: Cell::new(0),
            logged_standing: Cell::new(Standing::Undecided),
            has_logged_missing_sentinels: Cell::new(false),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.arguments.sentinels.len()
    }

    /// Never completes.
    pub(super) async fn run(&self) {
        let watch = |index| {
            join3(self.keep_asking(index), self.keep_resolving(index), self.keep_listening(self.address(index)))
        };
        join(join_all((0..self.count()).map(watch)), self.login.keep_reloading()).await;
    }

    fn address(&self, index: usize) -> &Address {
        &self.arguments.sentinels[index].address
    }

    /// A freeze cancels the query in flight, and drops its connection, which a firewall may have forgotten meanwhile.
    async fn keep_asking(&self, index: usize) {
        let mut freezes = self.relay.gate.subscribe();
        let mut logged_error = None;
        loop {
            let freeze_count = *freezes.borrow_and_update();
            let queries = self.ask_repeatedly(index, freeze_count, &mut logged_error);
            select(pin!(freezes.changed()), pin!(queries)).await;
        }
    }

    async fn ask_repeatedly(&self, index: usize, freeze_count: u64, logged_error: &mut Option<String>) {
        let sentinel = self.address(index);
        let mut prompts = self.prompt.subscribe();
        let mut working_client = None;
        loop {
            prompts.mark_unchanged();
            let client = working_client.take().unwrap_or_else(|| Client::new(Box::new(self.login.dialer())));
            let report = match self.ask(&client, sentinel).await {
                Ok(answer) => {
                    if logged_error.is_some() {
                        log::line(&format!("The sentinel {sentinel} answers again"));
                        *logged_error = None;
                    }
                    working_client = Some(client);
                    Report::Answer(answer)
                }
                Err(error) => {
                    if logged_error.as_ref() != Some(&error.message) {
                        *logged_error = Some(error.message.clone());
                        log::line(&format!("Cannot ask a sentinel: {}", self.with_remedy(error)));
                    }
                    self.login.request_reload();
                    Report::Failed
                }
            };
            if self.relay.gate.freeze_count() != freeze_count {
                return;
            }
            self.record(index, report, freeze_count);
            // A wrong DNS record may have led to another group, and only a new connection resolves the name again.
            if self.peers.iter().any(Peer::keeps_disagreeing) {
                working_client = None;
            }
            select(pin!(prompts.changed()), pin!(sleep(QUERY_INTERVAL))).await;
        }
    }

    async fn ask(&self, client: &Client, sentinel: &Address) -> Result<Answer> {
        let queries = async {
            let current = CurrentMaster::query(client, sentinel, &self.arguments.master_name).await?;
            let sentinel_id = match client.call(sentinel, &["SENTINEL", "MYID"]).await {
                Ok(id) => Some(id.text()),
                Err(error) if error.is_connection_failure() => return Err(error),
                // The user may lack the permission, and Redis 6.0 lacks the command.
                Err(_) => None,
            };
            self.log_missing_sentinels(sentinel, current.sentinel_count);
            let configuration = Configuration { master: current.address, epoch: current.config_epoch };
            Ok(Answer { sentinel_id, configuration })
        };
        let limit = self.login.dialer().timeout;
        let result = timeout(limit, queries).await;
        result.unwrap_or_else(|_| Err(format!("{sentinel}: no answer within {} s", limit.as_secs()).into()))
    }

    /// Resolves the master's hostname while the sentinels spell it differently. No query waits for DNS.
    async fn keep_resolving(&self, index: usize) {
        loop {
            self.peers[index].has_answered.notified().await;
            let Some(host) = self.tally.borrow().host_to_resolve(index) else { continue };
            let ips = resolve(&host).await;
            // A failed lookup keeps the last addresses.
            if !ips.is_empty() {
                let mut tally = self.tally.borrow_mut();
                tally.record_lookup(index, Lookup { host, ips });
                self.decide(&mut tally);
            }
        }
    }

    fn with_remedy(&self, error: Error) -> Error {
        if error.code() == "NOAUTH" {
            error.with_hint("Set RUSSET_SENTINEL_PASSWORD, or pass --sentinel-password-file.")
        } else if error.is_unknown_command() {
            error.with_hint("Give the address of a sentinel, not that of a server.")
        } else if error.reply().starts_with("ERR No such master") {
            error.with_hint(&format!("Check --master-name {}.", self.arguments.master_name))
        } else {
            with_missing_option(error)
        }
    }

    fn log_missing_sentinels(&self, sentinel: &Address, known_count: u64) {
        if known_count <= self.count() as u64 || self.has_logged_missing_sentinels.get() {
            return;
        }
        self.has_logged_missing_sentinels.set(true);
        log::line(&format!(
            "{sentinel} knows {known_count} sentinels, but the relay only {}; without all running ones, it can miss a \
             failover",
            self.count()
        ));
    }

    fn record(&self, index: usize, report: Report, freeze_count: u64) {
        let mut tally = self.tally.borrow_mut();
        if self.freeze_count.get() != freeze_count {
            self.freeze_count.set(freeze_count);
            tally.forget_reports();
        }
        tally.record(index, report);
        let standing = self.decide(&mut tally);
        self.track_dissent(&tally, index, standing);
        self.peers[index].has_answered.notify_one();
    }

    fn decide(&self, tally: &mut Tally) -> Standing {
        let before = tally.adopted().cloned();
        let standing = tally.decide();
        self.log_standing(tally, standing);
        if let Some(adopted) = tally.adopted() {
            self.apply(before.as_ref(), adopted);
        }
        // A dispute does not end a hold, because it is what a failover looks like until a majority has learned of it.
        if matches!(standing, Standing::Confirmed | Standing::Outdated) {
            self.relay.gate.confirm(self.freeze_count.get());
        }
        standing
    }

    /// Logs a sentinel that keeps contradicting the majority, and the end of that.
    fn track_dissent(&self, tally: &Tally, index: usize, standing: Standing) {
        let peer = &self.peers[index];
        let sentinel = self.address(index);
        let Some(named) = tally.dissent(index) else {
            peer.dissent_since.set(None);
            if tally.has_answer(index) && peer.has_logged_dissent.take() {
                log::line(&format!("The sentinel {sentinel} agrees with the majority again"));
            }
            return;
        };
        if peer.dissent_since.get().is_none() {
            peer.dissent_since.set(Some(Instant::now()));
        }
        // `log_standing` reports the other standings.
        let is_outvoted = standing == Standing::Confirmed && peer.keeps_disagreeing();
        if is_outvoted
            && !peer.has_logged_dissent.get()
            && let Some(adopted) = tally.adopted()
        {
            peer.has_logged_dissent.set(true);
            log::line(&format!(
                "The sentinel {sentinel} keeps disagreeing: it names {} (epoch {}), but the majority names {} (epoch \
                 {}). Check that it belongs to this group, and reaches the other sentinels",
                named.master, named.epoch, adopted.master, adopted.epoch
            ));
        }
    }

    fn apply(&self, before: Option<&Configuration>, adopted: &Configuration) {
        let Configuration { master, epoch } = adopted;
        let Some(before) = before else {
            self.relay.route.switch_to(master.clone());
            log::line(&format!("The master is {master} (epoch {epoch})"));
            return;
        };
        if *epoch < before.epoch {
            log::line(&format!(
                "The sentinels were replaced or reset; returning from epoch {} to {epoch}",
                before.epoch
            ));
        }
        if *master != before.master {
            let closed = counted(self.relay.route.switch_to(master.clone()), "connection");
            log::line(&format!("The master is {master} (epoch {epoch}); closed {closed} to {}", before.master));
        }
    }

    fn log_standing(&self, tally: &Tally, standing: Standing) {
        // Every failover can cause a short dispute.
        let is_short_dispute = standing == Standing::Disputed && !self.peers.iter().any(Peer::keeps_disagreeing);
        if standing == Standing::Undecided || is_short_dispute {
            return;
        }
        let previous = self.logged_standing.replace(standing);
        let consequence = match tally.adopted() {
            Some(adopted) => format!("keeping the master {} (epoch {})", adopted.master, adopted.epoch),
            None => "clients wait".to_owned(),
        };
        match standing {
            _ if standing == previous => {}
            Standing::NoMajority => {
                let duplicates =
                    if tally.has_duplicates() { " (one sentinel answers at several addresses)" } else { "" };
                log::line(&format!(
                    "No majority: {} of {} sentinels answer{duplicates}, and {} are needed; {consequence}",
                    tally.votes().len(),
                    self.count(),
                    tally.majority()
                ));
            }
            Standing::Disputed => {
                let describe = |vote: &Vote<'_>| {
                    let Configuration { master, epoch } = vote.configuration;
                    format!("{} names {master} (epoch {epoch})", self.address(vote.index))
                };
                let votes: Vec<String> = tally.votes().iter().map(describe).collect();
                log::line(&format!("The sentinels disagree: {}; {consequence}", votes.join(", ")));
            }
            Standing::Outdated => log::line(&format!(
                "The sentinels that answer have an older configuration; {consequence}. If the others are gone for \
                 good, restart the relay"
            )),
            Standing::Confirmed if previous == Standing::Disputed => log::line("A majority of the sentinels agrees"),
            Standing::Confirmed if previous != Standing::Undecided => log::line("A majority of the sentinels answers"),
            Standing::Confirmed | Standing::Undecided => {}
        }
    }

    /// Without a subscription, the queries alone notice a switch, up to a second later.
    async fn keep_listening(&self, sentinel: &Address) {
        let mut has_logged_denial = false;
        loop {
            if let Err(error) = self.listen(sentinel).await
                && error.code() == "NOPERM"
                && !has_logged_denial
            {
                log::line(&format!("Cannot subscribe to +switch-master, so switches are noticed later: {error}"));
                has_logged_denial = true;
            }
            sleep(QUERY_INTERVAL).await;
        }
    }

    /// Runs until the subscription fails.
    async fn listen(&self, sentinel: &Address) -> Result<()> {
        let mut connection = self.login.dialer().connect(sentinel).await?;
        connection.call(&["SUBSCRIBE", "+switch-master"]).await?;
        let prefix = format!("{} ", self.arguments.master_name);
        loop {
            if connection.input.is_empty() {
                match connection.fill().await {
                    // No reply was due, so the connection is intact. It must answer a PING, even if with a denial.
                    Err(Error { kind: ErrorKind::Connection(Fault::NoReply), .. }) => {
                        connection.send(b"*1\r\n$4\r\nPING\r\n").await?;
                    }
                    result => result?,
                }
            }
            match connection.reply().await {
                Ok(message) if message.elements().get(2).is_some_and(|text| text.text().starts_with(&prefix)) => {
                    self.prompt.send_replace(());
                }
                Err(error) if error.is_connection_failure() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
    }
}
