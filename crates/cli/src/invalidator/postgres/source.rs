//! Keeps a session with the primary: the lock, the slot, the probes, and the stream that the engine wants.
//!
//! The stream confirms its position late, which would hold up a shutdown of the database. Such a shutdown ends the
//! control connection first, and the stream is closed whenever that connection fails.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use russet_invalidator::Engine;
use russet_invalidator::postgres::{Catalog, Problem, Server, Slot, server_problems, table_problems};
use russet_invalidator::source::{Position, Stream};
use tokio::time::{Instant, sleep, timeout_at};

use super::control::{Control, Probe};
use super::stream::{Ending, Reader};
use crate::admin::check::Severity;
use crate::admin::{Error, Result};
use crate::daemon_log as log;
use crate::invalidator::driver::{Driver, Role};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A probe of many partitions is slow. The next one then waits this many times its duration, within a limit that stays
/// below `idle_session_timeout`.
const PROBE_PAUSE_FACTOR: u32 = 20;
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(5);

struct Source<'a> {
    driver: &'a Rc<Driver>,
    /// Has a session begun since the program started?
    has_started: bool,
    undecodable: Option<Undecodable>,
}

/// A part of the log that cannot be decoded.
struct Undecodable {
    /// The server's system ID and timeline.
    history: String,
    end: Position,
}

/// Returns only if the first session fails for a reason that needs an operator.
pub(crate) async fn follow(driver: &Rc<Driver>) -> Result<Infallible> {
    let mut source = Source { driver, has_started: false, undecodable: None };
    loop {
        let Err(error) = source.run_session().await;
        if !source.has_started && !error.is_transient() {
            return Err(error);
        }
        log::limited(&format!("Cannot follow the database: {error}"));
        driver.role.set(Role::Disconnected);
        driver.handle(Engine::handle_session_end);
        sleep(RETRY_INTERVAL).await;
    }
}

impl Source<'_> {
    async fn run_session(&mut self) -> Result<Infallible> {
        let setup = &self.driver.setup;
        let mut control = Control::open(&setup.database, &setup.settings).await?;
        self.require_suitable(&control.server)?;
        control.limit_idle_time().await?;
        self.lock(&mut control).await?;
        self.prepare_slot(&mut control).await?;
        self.has_started = true;
        self.driver.role.set(Role::Working);
        log::line(&format!("Following the log of {} on {}", control.server.database, control.host()));
        loop {
            let probe = control.probe().await?;
            self.announce(&probe);
            self.follow_session(&mut control, &probe.catalog).await?;
        }
    }

    /// A lost limit of the log refuses only the start: stopping later would make the log grow.
    fn require_suitable(&self, server: &Server) -> Result<()> {
        let mut problems = server_problems(server, &self.driver.setup.settings);
        problems.retain(|problem| !(self.has_started && problem.code == "unlimited-log"));
        refuse_critical(&problems)
    }

    async fn lock(&mut self, control: &mut Control) -> Result<()> {
        let name = &self.driver.setup.settings.name;
        while !control.try_lock(name).await? {
            self.has_started = true;
            if self.driver.role.replace(Role::Waiting) != Role::Waiting {
                self.driver.retained_log_bytes.set(None);
                log::line(&format!("Another instance with the name {name} is working; waiting until it stops"));
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn prepare_slot(&self, control: &mut Control) -> Result<()> {
        let settings = &self.driver.setup.settings;
        let Probe { server, catalog, .. } = control.probe().await?;
        self.require_suitable(&server)?;
        match &server.slot {
            Some(slot) if !slot.is_lost => return Ok(()),
            Some(_) => {
                log::line(&format!("The database has invalidated the slot {}", settings.name));
                control.drop_slot(&settings.name).await?;
            }
            // After the very first start, one table's problem must not stop the invalidation of the others.
            None if !self.has_started => refuse_critical(&table_problems(&server, &catalog, settings))?,
            None => {}
        }
        let wait = "This waits for the writing transactions in pg_stat_activity and pg_prepared_xacts";
        log::line(&format!("Creating the slot {}. {wait}", settings.name));
        control.create_slot(&settings.name).await
    }

    fn announce(&self, Probe { server, catalog, sample, .. }: &Probe) {
        let settings = &self.driver.setup.settings;
        let problems = table_problems(server, catalog, settings);
        for problem in &problems {
            log::line(&format!("Run `russet invalidator check`: {}", problem.message));
        }
        let bind = |(index, rule)| catalog.bind(index, rule).ok();
        self.driver.bound_rules.replace(settings.rules.iter().enumerate().map(bind).collect());
        let mut oldest = server.slot.as_ref().and_then(Slot::confirmed).unwrap_or(sample.position);
        if let Some(Undecodable { history, end }) = &self.undecodable
            && *history == history_of(server)
        {
            oldest = oldest.max(*end);
        }
        let session = catalog.session(server, oldest, *sample, !problems.iter().any(Problem::hides_changes));
        self.driver.handle(|engine, now| engine.handle_session(now, session));
    }

    /// Returns when the session must be announced again.
    async fn follow_session(&mut self, control: &mut Control, catalog: &Catalog) -> Result<()> {
        let driver = self.driver;
        let mut reader: Option<Reader> = None;
        let mut probe_at = Instant::now();
        loop {
            let wanted: Option<Stream> = driver.engine.borrow().stream();
            reader.take_if(|reader| Some(reader.stream()) != wanted);
            if let Some(Ending { error, is_undecodable }) = reader.as_mut().and_then(Reader::ending) {
                if is_undecodable {
                    // The engine then purges and starts from the present, instead of meeting the error again.
                    let (present, _) = control.fix_start().await?;
                    self.undecodable = Some(Undecodable { history: history_of(&control.server), end: present });
                }
                return Err(error);
            }
            if Instant::now() >= probe_at {
                let started_at = Instant::now();
                let probe = control.probe().await?;
                let pause = started_at.elapsed() * PROBE_PAUSE_FACTOR;
                probe_at = Instant::now() + pause.clamp(PROBE_INTERVAL, PROBE_INTERVAL_MAX);
                self.require_suitable(&probe.server)?;
                if probe.catalog != *catalog {
                    log::line("The definition of a table or of the publication has changed");
                    return Ok(());
                }
                driver.retained_log_bytes.set(probe.server.slot.and_then(|slot| slot.retained_bytes));
                driver.handle(|engine, now| engine.handle_sample(now, probe.sample));
                match (&reader, wanted) {
                    (Some(reader), _) => reader.handle_inspection(probe.snapshot, probe.sample.position),
                    (None, Some(stream)) => reader = Reader::open(driver, control, catalog, stream).await?,
                    (None, None) => {}
                }
            } else if let Some(reader) = &reader
                && reader.take_snapshot_request()
            {
                reader.handle_snapshot(control.snapshot().await?);
            } else {
                // A timeout means that the next probe is due.
                let _ = timeout_at(probe_at, driver.source_has_work.notified()).await;
            }
        }
    }
}

fn history_of(server: &Server) -> String {
    format!("{} {}", server.system_id, server.timeline.as_deref().unwrap_or_default())
}

fn refuse_critical(problems: &[Problem]) -> Result<()> {
    let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical);
    let messages: Vec<&str> = critical.map(|problem| problem.message.as_str()).collect();
    if messages.is_empty() {
        return Ok(());
    }
    Err(Error::from(messages.join("\n")).with_hint("`russet invalidator check` prints the SQL that is needed."))
}
