//! Keeps a session with the primary: the lock, the probes, and the stream that the engine wants.
//!
//! The stream is closed whenever the ordinary connection fails. PostgreSQL's shutdown ends that connection first, and
//! would otherwise wait for the stream's late confirmations.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use russet_invalidator::source::{Cause, Position, Stream};
use russet_invalidator::{Engine, Problem};
use tokio::time::{Instant, sleep, timeout_at};

use super::database::{Primary, Probe, open_primary, refuse_critical};
use super::driver::{Driver, Role};
use super::stream::{Ending, Reader};
use crate::admin::check::Severity;
use crate::admin::{Error, ErrorKind, Result};
use crate::daemon_log as log;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A probe of many tables is slow. The next one then waits this many times its duration, within a limit that stays
/// below the connection's idle timeout.
const PROBE_PAUSE_FACTOR: u32 = 20;
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(5);

struct Source<'a> {
    driver: &'a Rc<Driver>,
    /// Has a session begun since the program started?
    has_started: bool,
    known_log: KnownLog,
}

/// The bounds of the log, as observed under the same [`Primary::history`].
#[derive(Default)]
struct KnownLog {
    history: String,
    end: Position,
    /// The log before this position cannot be decoded, or has been removed.
    decodable_from: Position,
}

/// Returns only if the first session fails for a reason that needs an operator.
pub(super) async fn follow<P: Primary>(driver: &Rc<Driver>) -> Result<Infallible> {
    let mut source = Source { driver, has_started: false, known_log: KnownLog::default() };
    loop {
        let Err(error) = source.run_session::<P>().await;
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
    async fn run_session<P: Primary>(&mut self) -> Result<Infallible> {
        let setup = &self.driver.setup;
        let mut primary: P = open_primary(&setup.database, &setup.settings).await?;
        self.require_suitable(&primary)?;
        primary.limit_idle_time().await?;
        self.lock(&mut primary).await?;
        let probe = self.probe(&mut primary).await?;
        primary.prepare(self.driver, &probe.catalog, !self.has_started).await?;
        self.has_started = true;
        self.driver.role.set(Role::Working);
        log::line(&format!("Following the log of the database at {}", primary.host()));
        loop {
            let probe = self.probe(&mut primary).await?;
            self.announce(&primary, &probe);
            self.follow_session(&mut primary, &probe.catalog).await?;
        }
    }

    fn require_suitable(&self, primary: &impl Primary) -> Result<()> {
        let mut problems = primary.server_problems(&self.driver.setup.settings);
        if self.has_started && problems.iter().any(Problem::hides_changes) {
            self.driver.handle(|engine, now| engine.handle_purge_request(now, Cause::LogUnavailable));
        }
        problems.retain(|problem| !(self.has_started && problem.refuses_only_the_start()));
        refuse_critical(&problems)
    }

    async fn lock(&mut self, primary: &mut impl Primary) -> Result<()> {
        let name = &self.driver.setup.settings.name;
        while !primary.try_lock(name).await? {
            self.has_started = true;
            if self.driver.role.replace(Role::Waiting) != Role::Waiting {
                self.driver.retained_log_bytes.set(None);
                log::line(&format!("Another instance with the name {name} is working; waiting until it stops"));
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn probe<P: Primary>(&mut self, primary: &mut P) -> Result<Probe<P>> {
        let probe = primary.probe(&self.driver.setup.settings).await?;
        self.require_suitable(primary)?;
        let history = primary.history();
        let end = probe.sample.position;
        if self.known_log.history != history {
            self.known_log = KnownLog { history, ..KnownLog::default() };
        }
        if end < std::mem::replace(&mut self.known_log.end, end) {
            self.known_log.decodable_from = Position(0);
            self.driver.handle(|engine, now| engine.handle_purge_request(now, Cause::DatabaseChanged));
            return Err(Error::new(ErrorKind::Reply, "its log has been reset, or restored from a backup".to_owned()));
        }
        Ok(probe)
    }

    fn announce<P: Primary>(&self, primary: &P, Probe { catalog, sample, .. }: &Probe<P>) {
        let settings = &self.driver.setup.settings;
        let problems = primary.table_problems(catalog, settings);
        for problem in problems.iter().filter(|problem| problem.severity != Severity::Notice) {
            log::line(&format!("Run `russet invalidator check`: {}", problem.message));
        }
        let bind = |(index, rule)| P::bind(catalog, index, rule).ok();
        self.driver.bound_rules.replace(settings.rules.iter().enumerate().map(bind).collect());
        let mut session = primary.session(catalog, *sample, !problems.iter().any(Problem::hides_changes));
        session.oldest = session.oldest.max(self.known_log.decodable_from);
        session.fallback = session.fallback.map(|fallback| fallback.max(session.oldest));
        self.driver.handle(|engine, now| engine.handle_session(now, session));
    }

    /// Returns when the session must be announced again.
    async fn follow_session<P: Primary>(&mut self, primary: &mut P, catalog: &P::Catalog) -> Result<()> {
        let driver = self.driver;
        let mut reader: Option<Reader<P>> = None;
        let mut probe_at = Instant::now();
        loop {
            let wanted: Option<Stream> = driver.engine.borrow().stream();
            reader.take_if(|reader| Some(reader.stream()) != wanted);
            if let Some(Ending { error, is_undecodable }) = reader.as_mut().and_then(Reader::ending) {
                if is_undecodable {
                    // The engine then purges and starts from the present, instead of meeting the error again.
                    self.known_log.decodable_from = primary.skip_log().await?;
                }
                return Err(error);
            }
            if Instant::now() >= probe_at {
                let started_at = Instant::now();
                let probe = self.probe(primary).await?;
                let pause = started_at.elapsed() * PROBE_PAUSE_FACTOR;
                probe_at = Instant::now() + pause.clamp(PROBE_INTERVAL, PROBE_INTERVAL_MAX);
                if probe.catalog != *catalog {
                    log::line("The definition of a table or of the publication has changed");
                    return Ok(());
                }
                driver.retained_log_bytes.set(primary.retained_log_bytes());
                driver.handle(|engine, now| engine.handle_sample(now, probe.sample));
                // The engine may have chosen another stream during the probe.
                let wanted = driver.engine.borrow().stream();
                match (&reader, wanted) {
                    (Some(reader), _) => reader.handle_inspection(probe.snapshot, probe.sample.position),
                    (None, Some(stream)) => reader = Reader::open(driver, primary, catalog, stream).await?,
                    (None, None) => {}
                }
            } else if let Some(reader) = &reader
                && reader.take_request()
            {
                reader.consult(primary).await?;
            } else {
                // A timeout means that the next probe is due.
                let _ = timeout_at(probe_at, driver.source_has_work.notified()).await;
            }
        }
    }
}
