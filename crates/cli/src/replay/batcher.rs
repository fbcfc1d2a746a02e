//! Decides what becomes of each line: it is skipped, sent at once, or collected into a transaction.
//!
//! MONITOR logs MULTI when it arrives, and the queued commands directly before their EXEC. Only one transaction is
//! therefore collected at a time. If another client's line interrupts it, its client has left after MULTI, and a new
//! client has the same address.
//!
//! A script's calls follow its own line. The script waits for them, because they decide whether the proxy port refuses
//! it.

use std::collections::BTreeSet;

use super::player::Player;
use super::port::{Footprint, Slots};
use super::recording::Entry;
use super::request::{Batch, Request};
use super::verdict::Reason;
use crate::admin::{Error, Result};
use crate::spec::Flags;

const SCRIPT_CLIENT: &[u8] = b"lua";
/// Disconnections are not logged, so the clients that have sent MULTI are forgotten at this number.
const OPEN_CLIENTS_MAX: usize = 10_000;
/// A larger transaction is sent as single commands.
const TRANSACTION_BYTES_MAX: usize = 8 << 20;

pub(super) struct Batcher<'t> {
    player: Player<'t>,
    /// The clients that have sent MULTI, but no EXEC yet.
    open_clients: BTreeSet<Vec<u8>>,
    /// The number of MULTIs that have not been replayed.
    unfinished_count: u64,
    transaction: Option<Transaction<'t>>,
    script: Option<Script<'t>>,
    run: Run,
}

/// A script whose recorded calls are being read.
struct Script<'t> {
    client: Vec<u8>,
    request: Request<'t>,
    /// Why the servers cannot execute the script. Its calls then take its place.
    skip_reason: Option<Reason>,
    slots: Slots,
}

/// The latest consecutive commands of one client. At an EXEC, they are its transaction, even if that was not collected.
#[derive(Default)]
struct Run {
    client: Vec<u8>,
    footprint: Footprint,
    has_skipped_request: bool,
}

struct Transaction<'t> {
    client: Vec<u8>,
    requests: Vec<Request<'t>>,
    bytes: usize,
}

impl<'t> Batcher<'t> {
    pub(super) fn new(player: Player<'t>) -> Batcher<'t> {
        Batcher {
            player,
            open_clients: BTreeSet::new(),
            unfinished_count: 0,
            transaction: None,
            script: None,
            run: Run::default(),
        }
    }

    pub(super) fn handle(&mut self, Entry { line_number, line, is_too_long }: Entry) -> Result<()> {
        let mut request = Request::new(self.player.table, line_number, line.db, line.words);
        request.is_call = line.client == SCRIPT_CLIENT;
        let skip_reason = if is_too_long { Some(Reason::TooLarge) } else { reason_to_skip(&request) };
        self.player.referee.note_databases(&request);
        if request.is_call {
            return self.handle_call(request, skip_reason).map_err(|error| stopped_at(error, line_number));
        }
        self.finish_script()?;
        self.player.clients.connections.note(&line.client, &request);
        self.extend_run(&line.client, &request);
        self.handle_request(line.client, request, skip_reason).map_err(|error| stopped_at(error, line_number))
    }

    pub(super) fn finish(mut self) -> Result<Player<'t>> {
        self.finish_script()?;
        self.abandon_transaction()?;
        self.player.referee.report.add_incomplete_multis(self.unfinished_count);
        Ok(self.player)
    }

    fn extend_run(&mut self, client: &[u8], request: &Request<'_>) {
        let Some(port) = self.player.referee.port else { return };
        let is_never_queued = matches!(&*request.name, "multi" | "watch" | "discard" | "quit" | "reset");
        if is_never_queued || self.run.client != client {
            self.run = Run { client: client.to_vec(), ..Run::default() };
        }
        if !is_never_queued && request.name != "exec" {
            port.add_to_transaction(&mut self.run.footprint, request);
        }
    }

    fn handle_call(&mut self, call: Request<'t>, skip_reason: Option<Reason>) -> Result<()> {
        if let Some(script) = &mut self.script {
            if let Some(port) = self.player.referee.port
                && script.request.refusal.is_none()
            {
                script.request.refusal = port.refusal_of_call(&script.request, &call, &mut script.slots);
            }
            if script.skip_reason.is_none() {
                // The servers make this call themselves, unless the script takes another branch there.
                return self.player.report_if_missing(&call).map(drop);
            }
        }
        // The calls of a skipped script take its place, also in a transaction.
        let client = self.transaction.as_ref().map_or(SCRIPT_CLIENT, |transaction| &transaction.client);
        self.handle_request(client.to_vec(), call, skip_reason)
    }

    fn handle_request(&mut self, client: Vec<u8>, mut request: Request<'t>, skip_reason: Option<Reason>) -> Result<()> {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.client != client) {
            self.abandon_transaction()?;
        }
        if let Some(reason) = skip_reason
            && !request.is_script()
        {
            return self.skip(request, reason);
        }
        make_replayable(&mut request);
        match &*request.name {
            "multi" => return self.begin_transaction(client),
            "exec" | "discard" => return self.end_transaction(client, request),
            "subscribe" | "unsubscribe" | "psubscribe" | "punsubscribe" | "ssubscribe" | "sunsubscribe" => {
                return self.player.play_subscription(&client, &request);
            }
            // These are never queued.
            "watch" | "quit" | "reset" => {
                self.abandon_transaction()?;
                self.open_clients.remove(&client);
            }
            _ => {}
        }
        if self.transaction.is_none() && self.open_clients.contains(&client) {
            self.transaction = Some(Transaction { client: client.clone(), requests: Vec::new(), bytes: 0 });
        }
        if request.is_script() {
            return self.begin_script(client, request, skip_reason);
        }
        self.submit(&client, request)
    }

    fn begin_script(&mut self, client: Vec<u8>, request: Request<'t>, mut skip_reason: Option<Reason>) -> Result<()> {
        self.finish_script()?;
        if skip_reason.is_none() && !self.player.prepare_script(&request)? {
            skip_reason = Some(Reason::UnknownScript);
        }
        let slots = self.player.referee.port.map_or(Slots::None, |port| port.slots(Slots::None, &request.keys()));
        self.script = Some(Script { client, request, skip_reason, slots });
        Ok(())
    }

    fn finish_script(&mut self) -> Result<()> {
        let Some(Script { client, request, skip_reason, .. }) = self.script.take() else { return Ok(()) };
        let line_number = request.line_number;
        let result = match skip_reason {
            Some(reason) => self.skip(request, reason),
            None => self.submit(&client, request),
        };
        result.map_err(|error| stopped_at(error, line_number))
    }

    /// Sends the request, or adds it to its transaction.
    fn submit(&mut self, client: &[u8], request: Request<'t>) -> Result<()> {
        let Some(transaction) = &mut self.transaction else { return self.player.play(client, Batch::single(request)) };
        transaction.bytes += request.byte_count() + size_of::<Request<'_>>();
        transaction.requests.push(request);
        if transaction.bytes > TRANSACTION_BYTES_MAX {
            self.abandon_transaction()?;
        }
        Ok(())
    }

    fn skip(&mut self, mut request: Request<'_>, reason: Reason) -> Result<()> {
        self.run.has_skipped_request = true;
        if reason == Reason::TooLarge && self.player.report_if_missing(&request)? {
            return Ok(());
        }
        if let Some(port) = self.player.referee.port
            && request.refusal.is_none()
        {
            request.refusal = port.refusal_of_request(&request);
        }
        self.player.referee.report.add_skipped(&request, reason);
        Ok(())
    }

    fn begin_transaction(&mut self, client: Vec<u8>) -> Result<()> {
        self.abandon_transaction()?;
        if self.open_clients.len() == OPEN_CLIENTS_MAX {
            self.open_clients.clear();
        }
        self.open_clients.insert(client);
        self.unfinished_count += 1;
        Ok(())
    }

    fn end_transaction(&mut self, client: Vec<u8>, mut end: Request<'t>) -> Result<()> {
        if end.name == "discard" && self.transaction.is_some() {
            // Discarded commands are not logged, so these belong to another client with the same address.
            self.abandon_transaction()?;
            self.open_clients.insert(client.clone());
        }
        let is_complete = self.open_clients.remove(&client);
        let run = std::mem::take(&mut self.run);
        if let Some(port) = self.player.referee.port
            && end.name == "exec"
            && (!is_complete || run.has_skipped_request)
        {
            end.refusal = port.refusal_of_transaction(&run.footprint, self.player.clients.watched_keys(&client));
        }
        if !is_complete {
            return self.skip(end, Reason::IncompleteTransaction);
        }
        self.unfinished_count -= 1;
        let requests = self.transaction.take().map(|transaction| transaction.requests).unwrap_or_default();
        self.player.play(&client, Batch { requests, end: Some(end) })
    }

    /// Sends the collected commands one by one.
    fn abandon_transaction(&mut self) -> Result<()> {
        let Some(Transaction { client, requests, .. }) = self.transaction.take() else { return Ok(()) };
        self.open_clients.remove(&client);
        for request in requests {
            self.player.play(&client, Batch::single(request))?;
        }
        Ok(())
    }
}

fn stopped_at(error: Error, line_number: u64) -> Error {
    error.with_hint(&format!("The replay has stopped at line {line_number}."))
}

/// The servers also deny the unsafe commands, so that no script can call them either.
fn reason_to_skip(request: &Request<'_>) -> Option<Reason> {
    match &*request.name {
        "auth" => Some(Reason::Login),
        "migrate" | "script|debug" => Some(Reason::Unsafe),
        // These would suppress replies, or apply to a request of the tool itself.
        "client|reply" | "client|caching" | "asking" => Some(Reason::NextCommand),
        name if request.has_flag(Flags::ADMIN) || name.starts_with("module|") => Some(Reason::Unsafe),
        _ => None,
    }
}

/// Removes what refers to the recorded server: passwords, client IDs and replicas.
fn make_replayable(request: &mut Request<'_>) {
    match &*request.name {
        "hello" => request.words.truncate(2),
        "client|tracking" => request.words.truncate(3),
        "wait" | "waitaof" => request.words[1..].fill(b"0".to_vec()),
        _ => {}
    }
}
