//! Decides what becomes of each line: it is skipped, sent at once, or collected into a transaction.
//!
//! MONITOR logs MULTI when it arrives, and the queued commands directly before their EXEC. Only one transaction is
//! therefore collected at a time. If another client's line interrupts it, its client has left after MULTI, and a new
//! client has the same address.

use std::collections::BTreeSet;

use super::player::Player;
use super::recording::Entry;
use super::request::{Batch, Request};
use super::verdict::Reason;
use crate::admin::Result;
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
    /// Whether the last line of a client was a script that the servers execute, so that its own calls must be skipped.
    follows_known_script: bool,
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
            follows_known_script: false,
        }
    }

    pub(super) fn handle(&mut self, Entry { line_number, line, is_too_long }: Entry) -> Result<()> {
        let client = if line.client != SCRIPT_CLIENT {
            self.follows_known_script = false;
            line.client
        } else if self.follows_known_script {
            return Ok(());
        } else {
            // The calls of an unknown script take its place, also in a transaction.
            self.transaction.as_ref().map_or(line.client, |transaction| transaction.client.clone())
        };
        let request = Request::new(self.player.table, line_number, line.db, line.words);
        let result = match is_too_long {
            true => self.skip(&request, Reason::TooLarge),
            false => self.handle_request(client, request),
        };
        result.map_err(|error| error.with_hint(&format!("The replay has stopped at line {line_number}.")))
    }

    pub(super) fn finish(mut self) -> Result<Player<'t>> {
        self.abandon_transaction()?;
        self.player.referee.report.add_unchecked("multi", Reason::IncompleteTransaction, self.unfinished_count);
        Ok(self.player)
    }

    fn handle_request(&mut self, client: Vec<u8>, mut request: Request<'t>) -> Result<()> {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.client != client) {
            self.abandon_transaction()?;
        }
        if let Some(reason) = reason_to_skip(&request) {
            return self.skip(&request, reason);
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
            self.follows_known_script = self.player.prepare_script(&request)?;
            if !self.follows_known_script {
                return self.skip(&request, Reason::UnknownScript);
            }
        }
        let Some(transaction) = &mut self.transaction else { return self.player.play(&client, Batch::single(request)) };
        transaction.bytes += request.byte_count() + size_of::<Request<'_>>();
        transaction.requests.push(request);
        if transaction.bytes > TRANSACTION_BYTES_MAX {
            self.abandon_transaction()?;
        }
        Ok(())
    }

    fn skip(&mut self, request: &Request<'_>, reason: Reason) -> Result<()> {
        self.player.referee.report.add_unchecked(&request.name, reason, 1);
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

    fn end_transaction(&mut self, client: Vec<u8>, end: Request<'t>) -> Result<()> {
        if end.name == "discard" && self.transaction.is_some() {
            // Discarded commands are not logged, so these belong to another client with the same address.
            self.abandon_transaction()?;
            self.open_clients.insert(client.clone());
        }
        if !self.open_clients.remove(&client) {
            return self.skip(&end, Reason::IncompleteTransaction);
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

/// The servers also deny the unsafe commands, so that no script can call them either.
fn reason_to_skip(request: &Request<'_>) -> Option<Reason> {
    match &*request.name {
        "auth" => Some(Reason::Login),
        "migrate" | "script|debug" => Some(Reason::Unsafe),
        // These would suppress replies, or apply to a request of the tool itself.
        "client|reply" | "client|caching" | "asking" => Some(Reason::NextCommand),
        name if request.has_flag(Flags::ADMIN) || name.starts_with("module") => Some(Reason::Unsafe),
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
