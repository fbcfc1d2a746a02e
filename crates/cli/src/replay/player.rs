//! Sends each batch to both servers, and passes the result to the referee.

use std::time::{Instant, UNIX_EPOCH};

use super::Pair;
use super::choice::{self, Choice};
use super::clients::{Clients, Watch};
use super::exchange::{Envelope, Exchange};
use super::expiry::Timing;
use super::indexing::{await_all_indexes, await_index, starts_indexing};
use super::inventory::Inventory;
use super::link::{Link, Target};
use super::observer::{Calls, Observer};
use super::realign::select;
use super::referee::{Referee, Round};
use super::report::Report;
use super::request::{Batch, Key, Request};
use super::scripts::Scripts;
use super::verdict::is_refusal;
use crate::admin::Result;
use crate::resp::Proto;
use crate::state::CommandTable;

/// The TTLs of further keys of one batch are not read.
const PROBED_KEYS_MAX: usize = 1000;
/// The subscribers' messages are discarded whenever this many bytes of requests have been sent.
const DRAIN_BYTES: usize = 1 << 20;

pub(super) struct Player<'t> {
    pub(super) table: &'t CommandTable,
    pub(super) referee: Referee,
    pub(super) clients: Clients,
    targets: Pair<Target>,
    inventory: Inventory,
    scripts: Scripts,
    observer: Observer,
    undrained_bytes: usize,
}

impl<'t> Player<'t> {
    pub(super) fn connect(
        table: &'t CommandTable,
        targets: Pair<Target>,
        mut scripts: Scripts,
        earlier_protocol: Proto,
        report: Report,
    ) -> Result<Player<'t>> {
        let mut referee = Referee::connect(&targets, report)?;
        await_all_indexes(&targets.reference, &mut referee.aligner.links.reference)?;
        await_all_indexes(&targets.candidate, &mut referee.aligner.links.candidate)?;
        scripts.load_libraries(&mut referee.aligner.links)?;
        Ok(Player {
            table,
            referee,
            scripts,
            observer: Observer::connect(&targets.reference)?,
            clients: Clients::new(targets.clone(), earlier_protocol),
            inventory: Inventory::default(),
            targets,
            undrained_bytes: 0,
        })
    }

    pub(super) fn finish(self) -> Report {
        let mut report = self.referee.finish();
        report.connections = self.clients.connections.census;
        report.unmatched_files = self.scripts.unmatched_files();
        report
    }

    /// For a request that is not sent: returns whether the candidate lacks its command, and if so reports a difference.
    pub(super) fn report_if_missing(&mut self, request: &Request<'_>) -> Result<bool> {
        let is_missing = self.inventory.is_missing(request, &mut self.referee.aligner.links)?;
        if is_missing.reference {
            self.referee.report.note_missing_on_reference(request);
        }
        if is_missing.candidate {
            self.referee.report.add_missing(request);
        }
        Ok(is_missing.candidate)
    }

    /// Returns whether the servers can execute this script or function.
    pub(super) fn prepare_script(&mut self, request: &Request<'_>) -> Result<bool> {
        self.scripts.prepare(request, &mut self.referee.aligner.links)
    }

    pub(super) fn play_subscription(&mut self, client: &[u8], request: &Request<'_>) -> Result<()> {
        let replies = self.clients.subscribe(client, &request.argv())?;
        self.referee.record_subscription(request, &replies);
        Ok(())
    }

    pub(super) fn play(&mut self, client: &[u8], batch: Batch<'t>) -> Result<()> {
        let round = self.execute(client, &batch)?;
        self.update_client(client, &batch, &round)?;
        for request in &batch.requests {
            self.scripts.note(request);
            self.undrained_bytes += request.byte_count();
        }
        self.referee.record(&batch, &round)?;
        for request in batch.requests.iter().filter(|request| starts_indexing(request)) {
            let aligner = &mut self.referee.aligner;
            aligner.select(request.db)?;
            await_index(&self.targets.reference, &mut aligner.links.reference, request.word(1))?;
            await_index(&self.targets.candidate, &mut aligner.links.candidate, request.word(1))?;
        }
        if self.undrained_bytes > DRAIN_BYTES {
            self.undrained_bytes = 0;
            self.clients.drain_subscribers()?;
        }
        Ok(())
    }

    fn execute(&mut self, address: &[u8], batch: &Batch<'_>) -> Result<Round> {
        let client = self.clients.at(address)?;
        // The line of SELECT or RESET names the database after that command.
        if let Some(first) = batch.requests.first().filter(|first| !matches!(&*first.name, "select" | "reset"))
            && client.db != Some(first.db)
        {
            select(&mut client.links, first.db)?;
            client.db = Some(first.db);
        }
        let mut keys: Vec<Key> = batch.keys().collect();
        let watch = if batch.end.is_some() { client.watch.take() } else { None };
        let realignment_count = self.referee.aligner.realignment_count();
        let has_disturbed_watch =
            watch.as_ref().is_some_and(|watch| watch.is_ambiguous || watch.realignment_count != realignment_count);
        keys.extend(watch.into_iter().flat_map(|watch| watch.keys));
        keys.retain(|key| Some(key.db) == client.db);
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(PROBED_KEYS_MAX);

        let has_script = batch.requests.iter().any(Request::is_script);
        if has_script {
            self.observer.start()?;
        }
        let reads_ttls_afterwards = batch.may_write() && !batch.selects();
        let envelope = Envelope { keys: &keys, reads_ttls_afterwards, end: batch.end_command() };
        let start_unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        let start = Instant::now();
        let exchanges = exchange(&mut client.links, &envelope, &batch.requests)?;
        let timing = Timing { start_unix_ms, elapsed: start.elapsed() };
        let mut calls = if has_script { self.observer.finish(self.table, start_unix_ms)? } else { Calls::default() };
        calls.has_varying_input |=
            has_script && batch.requests.iter().any(|request| self.scripts.uses_random_numbers(request));
        Ok(Round { keys, exchanges, calls, timing, has_disturbed_watch })
    }

    /// Follows the commands that change the state of a connection.
    fn update_client(&mut self, address: &[u8], batch: &Batch<'_>, round: &Round) -> Result<()> {
        let realignment_count = self.referee.aligner.realignment_count();
        for request in &batch.requests {
            match &*request.name {
                "select" => self.clients.at(address)?.db = None,
                "quit" | "reset" => self.clients.close(address)?,
                "unwatch" => self.clients.at(address)?.watch = None,
                "watch" => {
                    let client = self.clients.at(address)?;
                    let watch =
                        client.watch.get_or_insert(Watch { keys: Vec::new(), realignment_count, is_ambiguous: false });
                    let is_refused = round.exchanges.candidate.replies.iter().flatten().any(is_refusal);
                    watch.is_ambiguous |= is_refused || !self.referee.expiring_keys(round).is_empty();
                    watch.keys.extend_from_slice(&round.keys);
                    watch.keys.truncate(PROBED_KEYS_MAX);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Sends the requests to both servers at once, unless the candidate must repeat a choice of the reference.
fn exchange(links: &mut Pair<Link>, envelope: &Envelope<'_>, requests: &[Request<'_>]) -> Result<Pair<Exchange>> {
    let mut commands: Vec<Vec<&[u8]>> = requests.iter().map(Request::argv).collect();
    let encoded = envelope.encode(&commands);
    links.reference.send(&encoded)?;
    if !requests.iter().any(choice::has_choice) {
        links.candidate.send(&encoded)?;
        let reference = envelope.receive(&mut links.reference, requests.len())?;
        return Ok(Pair { reference, candidate: envelope.receive(&mut links.candidate, requests.len())? });
    }
    let mut reference = envelope.receive(&mut links.reference, requests.len())?;
    let choices: Vec<Option<Choice>> = requests
        .iter()
        .zip(&reference.replies)
        .map(|(request, reply)| choice::repeat(request, reply.as_ref()?))
        .collect();
    for (index, choice) in choices.iter().enumerate() {
        if let Some(Choice { words, expected }) = choice {
            commands[index] = words.iter().map(Vec::as_slice).collect();
            reference.replies[index] = Some(expected.clone());
        }
    }
    links.candidate.send(&envelope.encode(&commands))?;
    Ok(Pair { reference, candidate: envelope.receive(&mut links.candidate, requests.len())? })
}
