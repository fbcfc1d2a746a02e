//! Asks each sentinel for the master, once a second and whenever a sentinel announces a switch. A slow sentinel delays
//! no other.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all, select};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::tally::{Answer, Configuration, Report, Standing, Tally};
use super::{Arguments, Relay, log};
use crate::admin::address::Address;
use crate::admin::client::{Client, Connector};
use crate::admin::connection::FrameExt;
use crate::admin::group::CurrentMaster;
use crate::admin::{Error, ErrorKind, Fault, Result};
use crate::cli::dialer::{Dialer, with_missing_option};
use crate::cli::endpoint::Endpoint;
use crate::cli::output::counted;
use crate::cli::session::Options;

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two readings of the passwords and certificates.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Watcher<'a> {
    relay: &'a Relay,
    arguments: &'a Arguments,
    options: &'a Options,
    /// Makes all queries repeat at once.
    prompt: watch::Sender<()>,
    dialer: RefCell<Dialer>,
    dialer_loaded_at: Cell<Instant>,
    tally: RefCell<Tally>,
    /// The gate's count for the reports in the tally.
    freeze_count: Cell<u64>,
    logged_standing: Cell<Standing>,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(
        relay: &'a Relay,
        arguments: &'a Arguments,
        options: &'a Options,
        prompt: watch::Sender<()>,
    ) -> Result<Watcher<'a>> {
        Ok(Watcher {
            relay,
            arguments,
            options,
            prompt,
            dialer: RefCell::new(load_dialer(arguments, options)?),
            dialer_loaded_at: Cell::new(Instant::now()),
            tally: RefCell::new(Tally::new(arguments.sentinels.len())),
            freeze_count: Cell::new(0),
            logged_standing: Cell::new(Standing::Undecided),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.arguments.sentinels.len()
    }

    /// Never completes.
    pub(super) async fn run(&self) {
        let sentinels = self.arguments.sentinels.iter().enumerate();
        let watch = |(index, Endpoint { address, .. }): (usize, &'a Endpoint)| {
            join(self.keep_asking(index, address), self.keep_listening(address))
        };
        join_all(sentinels.map(watch)).await;
    }

    async fn keep_asking(&self, index: usize, sentinel: &Address) {
        let mut prompts = self.prompt.subscribe();
        let mut client = Client::new(Box::new(self.dialer()));
        let mut logged_error = None;
        loop {
            let freeze_count = self.relay.gate.freeze_count();
            prompts.mark_unchanged();
            let result = self.ask(&client, sentinel).await;
            if self.relay.gate.freeze_count() != freeze_count {
                continue;
            }
            let report = match result {
                Ok(answer) => {
                    if logged_error.take().is_some() {
                        log::line(&format!("The sentinel {sentinel} answers again"));
                    }
                    Report::Answer(answer)
                }
                Err(error) => {
                    if logged_error.as_ref() != Some(&error.message) {
                        logged_error = Some(error.message.clone());
                        log::line(&format!("Cannot ask a sentinel: {}", with_missing_option(error)));
                    }
                    self.reload_dialer();
                    client = Client::new(Box::new(self.dialer()));
                    Report::Failed
                }
            };
            self.record(index, report, freeze_count);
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
            let configuration = Configuration { master: current.address, epoch: current.config_epoch };
            Ok(Answer { sentinel_id, configuration })
        };
        let limit = self.dialer.borrow().timeout;
        let result = timeout(limit, queries).await;
        result.unwrap_or_else(|_| Err(format!("{sentinel}: no answer within {} s", limit.as_secs()).into()))
    }

    fn record(&self, index: usize, report: Report, freeze_count: u64) {
        let mut tally = self.tally.borrow_mut();
        if self.freeze_count.replace(freeze_count) != freeze_count {
            tally.forget_reports();
        }
        let before = tally.adopted().cloned();
        let standing = tally.record(index, report);
        self.log_standing(&tally, standing);
        if let Some(adopted) = tally.adopted() {
            self.apply(before.as_ref(), adopted);
        }
        if matches!(standing, Standing::Confirmed | Standing::Outdated) {
            self.relay.gate.confirm(freeze_count);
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
            log::line(&format!("The sentinels were replaced; returning from epoch {} to {epoch}", before.epoch));
        }
        if *master != before.master {
            let closed = counted(self.relay.route.switch_to(master.clone()), "connection");
            log::line(&format!("The master is {master} (epoch {epoch}); closed {closed} to {}", before.master));
        }
    }

    fn log_standing(&self, tally: &Tally, standing: Standing) {
        if standing == Standing::Undecided {
            return;
        }
        let previous = self.logged_standing.replace(standing);
        let consequence = match tally.adopted() {
            Some(adopted) => format!("keeping the master {} (epoch {})", adopted.master, adopted.epoch),
            None => "clients wait".to_owned(),
        };
        match standing {
            _ if standing == previous => {}
            Standing::NoMajority => log::line(&format!(
                "No majority: {} of {} distinct sentinels answer, and {} are needed; {consequence}",
                tally.answer_count(),
                self.count(),
                tally.majority()
            )),
            Standing::Outdated => log::line(&format!(
                "The sentinels that answer have an older configuration; {consequence}. If the others are gone for \
                 good, restart the relay"
            )),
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
        let mut connection = self.dialer().connect(sentinel).await?;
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

    fn dialer(&self) -> Dialer {
        self.dialer.borrow().clone()
    }

    /// A failed query may mean that a password or a certificate was renewed. If a file cannot be read, the loaded
    /// settings remain.
    fn reload_dialer(&self) {
        if self.dialer_loaded_at.get().elapsed() < RELOAD_INTERVAL {
            return;
        }
        self.dialer_loaded_at.set(Instant::now());
        match load_dialer(self.arguments, self.options) {
            Ok(dialer) => *self.dialer.borrow_mut() = dialer,
            Err(error) => log::limited(&format!("Cannot read the sentinels' login again: {error}")),
        }
    }
}

/// The operator has named every sentinel, so they may get the general login if they have none of their own.
fn load_dialer(arguments: &Arguments, options: &Options) -> Result<Dialer> {
    let endpoints: Vec<&Endpoint> = arguments.sentinels.iter().collect();
    let dialer = options.connection.dialer(&options.connection.server_config()?, &endpoints)?;
    Ok(match arguments.login.credentials()? {
        None => dialer,
        credentials => dialer.with_credentials(credentials),
    })
}
