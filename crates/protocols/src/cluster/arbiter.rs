//! The voter's side of an `arbitration`, and the messages of both sides.
//!
//! A voter keeps no state of its own for a dispute. Its promise is `lastVoteEpoch`, and the claim that it has accepted
//! is the slots' owner. Both are in nodes.conf before it answers.
//!
//! An arbitration settles a *dispute*: a graceful failover whose outcome is unknown to the former master or to the
//! elected replica. The *voters* are the masters with slots.

use super::node::NodeKey;
use super::wire::{Body, Header};
use super::{Cluster, SaveNeed};
use crate::base::log;

/// The module ID of the messages of an arbitration. The payload is an epoch, as eight bytes in network order.
pub(super) const MODULE_ID: [u8; 8] = *b"russetAR";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    /// A master asks to claim its slots again in the message's epoch.
    VoteRequest = 0,
    Vote = 1,
    /// A master asks whether the voter has stored its claim of the message's epoch.
    ConfirmationRequest = 2,
    Confirmation = 3,
    /// The voter will never grant the request, because another election has used this epoch or a later one.
    Outdated = 4,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) kind: MessageKind,
    pub(super) epoch: u64,
}

impl Message {
    fn parse(kind: u8, payload: &[u8]) -> Option<Message> {
        let kind = match kind {
            0 => MessageKind::VoteRequest,
            1 => MessageKind::Vote,
            2 => MessageKind::ConfirmationRequest,
            3 => MessageKind::Confirmation,
            4 => MessageKind::Outdated,
            _ => return None,
        };
        let epoch = u64::from_be_bytes(*payload.first_chunk()?);
        Some(Message { kind, epoch })
    }

    pub(super) fn emit(self) -> Body {
        Body::Module { id: MODULE_ID, kind: self.kind as u8, payload: self.epoch.to_be_bytes().to_vec() }
    }
}

impl Cluster {
    /// Answers a master's request as a voter, or passes a voter's answer to this node's own arbitration. A master whose
    /// claim is stale gets an UPDATE instead of an answer.
    pub(super) fn handle_arbitration_message(&mut self, sender: NodeKey, header: &Header, kind: u8, payload: &[u8]) {
        let Some(message) = Message::parse(kind, payload) else { return };
        let is_request = matches!(message.kind, MessageKind::VoteRequest | MessageKind::ConfirmationRequest);
        if !is_request {
            self.handle_arbiter_answer(sender, message);
            return;
        }
        // If this node has won a graceful failover that is still disputed, its former master has the shard's vote.
        let is_arbiter = self.nodes.myself().is_voter() && !self.is_unsettled_winner();
        if !is_arbiter || !header.is_from_master() {
            return;
        }
        if let Some(owner) = self.other_newer_owner(sender, header) {
            self.send_update(sender, owner);
            return;
        }
        if message.kind == MessageKind::VoteRequest {
            self.handle_vote_request(sender, message.epoch);
        } else {
            self.handle_confirmation_request(sender, message.epoch);
        }
    }

    /// Answers a master that wants a new epoch for its slots. This voter knows no newer claim to them.
    fn handle_vote_request(&mut self, master: NodeKey, epoch: u64) {
        let Some(node) = self.nodes.get(master) else { return };
        let vote = Message { kind: MessageKind::Vote, epoch };
        if node.arbitration_vote == Some(epoch) {
            // The first answer was lost, or is still waiting for the disk.
            self.send_after_save(master, self.header(), vote.emit());
            return;
        }
        // This node may have voted in an automatic or forced election in the master's shard. Such a winner accepts
        // writes at once, so it must not be outbid. The master repeats its request until the result is known.
        if self.has_irrevocable_vote_in(node.shard_id) {
            return;
        }
        // The request's header has already raised `current_epoch` to at least `epoch`.
        let is_epoch_free = epoch == self.current_epoch && self.last_vote_epoch < epoch;
        if !is_epoch_free {
            self.send_to(master, Message { kind: MessageKind::Outdated, epoch }.emit());
            return;
        }
        let Some(node) = self.nodes.get_mut(master) else { return };
        log::notice(&format!("Voting for {} to keep its slots in epoch {epoch}", node.shown_with_address()));
        node.arbitration_vote = Some(epoch);
        self.last_vote_epoch = epoch;
        self.save_later(SaveNeed::Synced);
        self.send_after_save(master, self.header(), vote.emit());
    }

    /// Answers a master that asks whether its claim is stored. This voter knows no newer claim to its slots.
    fn handle_confirmation_request(&mut self, master: NodeKey, epoch: u64) {
        // The later vote may have gone to the master's rival, whose claim would then win.
        if self.last_vote_epoch > epoch {
            self.send_to(master, Message { kind: MessageKind::Outdated, epoch }.emit());
            return;
        }
        // The claim arrives in a heartbeat, and the master repeats its request until then.
        let has_claim = self.nodes.get(master).is_some_and(|node| node.is_voter() && node.config_epoch == epoch);
        if has_claim {
            self.save_later(SaveNeed::Synced);
            self.send_after_save(master, self.header(), Message { kind: MessageKind::Confirmation, epoch }.emit());
        }
    }
}
