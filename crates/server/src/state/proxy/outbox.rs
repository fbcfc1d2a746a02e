//! Pub/sub messages from forwarded transactions and scripts outside pinned databases. The cluster bus preserves order
//! only among the messages of one node, so the client's node publishes them, after all earlier requests have completed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::chain::allocated;
use super::link::Ticket;
use crate::base::{Account, Charge, Ledger};
use crate::state::ClientId;

pub(crate) struct Message {
    pub(crate) channel: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    /// The number of forwarded commands in the transaction before the command that published this message.
    position: usize,
    _charge: Charge,
}

/// The messages that wait to be published. They outlive the sessions, because the messages of a request that executes
/// after its client has disconnected must still be published.
#[derive(Default)]
pub(super) struct Outbox {
    /// The messages to publish in this turn.
    pub(crate) due: Vec<Message>,
    /// Held messages, keyed by client and by the number of the request's last part.
    held: BTreeMap<(ClientId, u64), Batch>,
}

/// The messages of one request.
struct Batch {
    first_part: u64,
    messages: Vec<Message>,
    is_committed: bool,
    /// The number of parts in flight. Counted only after the client has disconnected.
    orphaned_parts: usize,
}

impl Message {
    pub(super) fn new(ledger: &Ledger, position: usize, channel: &[u8], payload: &[u8]) -> Message {
        let bytes = 2 * size_of::<Message>() + allocated(channel.len()) + allocated(payload.len());
        Message {
            channel: channel.to_vec(),
            payload: payload.to_vec(),
            position,
            _charge: ledger.charge(Account::Proxy, bytes),
        }
    }
}

impl Outbox {
    #[inline]
    pub(crate) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// Holds the messages of a transaction, which are dropped unless one of its parts executes.
    pub(crate) fn hold(&mut self, client: ClientId, parts: RangeInclusive<u64>, messages: Vec<Message>) {
        let batch = Batch { first_part: *parts.start(), messages, is_committed: false, orphaned_parts: 0 };
        self.held.insert((client, *parts.end()), batch);
    }

    /// Holds a message that precedes the reply of a script.
    pub(crate) fn handle_returned(&mut self, ticket: Ticket, message: Message) {
        let batch = Batch { first_part: ticket.part, messages: Vec::new(), is_committed: true, orphaned_parts: 0 };
        let messages = &mut self.held.entry((ticket.client, ticket.part)).or_insert(batch).messages;
        messages.insert(messages.partition_point(|earlier| earlier.position <= message.position), message);
    }

    /// Records that a part of a transaction has executed.
    pub(crate) fn commit(&mut self, ticket: Ticket) {
        if let Some((_, batch)) = self.batch_of(ticket.client, ticket.part) {
            batch.is_committed = true;
        }
    }

    /// Releases the messages of all requests whose parts are numbered below `end`.
    pub(crate) fn release(&mut self, client: ClientId, end: u64) {
        let released = self.held.extract_if((client, 0)..(client, end), |_, batch| batch.orphaned_parts == 0);
        self.due.extend(released.filter(|(_, batch)| batch.is_committed).flat_map(|(_, batch)| batch.messages));
    }

    /// Handles a client's disconnection: keeps only the messages of requests that have parts in flight.
    pub(crate) fn handle_departure(&mut self, client: ClientId, in_flight: impl Iterator<Item = u64>) {
        for part in in_flight {
            if let Some((_, batch)) = self.batch_of(client, part) {
                batch.orphaned_parts += 1;
            }
        }
        self.release(client, u64::MAX);
    }

    /// Handles the answer for a part whose client has disconnected.
    pub(crate) fn handle_orphan(&mut self, ticket: Ticket) {
        if let Some((last_part, batch)) = self.batch_of(ticket.client, ticket.part) {
            batch.orphaned_parts = batch.orphaned_parts.saturating_sub(1);
            self.release(ticket.client, last_part + 1);
        }
    }

    fn batch_of(&mut self, client: ClientId, part: u64) -> Option<(u64, &mut Batch)> {
        let (&(_, last_part), batch) = self.held.range_mut((client, part)..=(client, u64::MAX)).next()?;
        (batch.first_part <= part).then_some((last_part, batch))
    }
}
