//! What must hold at every moment, whatever fails.

use std::collections::BTreeMap;

use russet_core::base::Slot;
use russet_protocols::cluster::wire::{Body, Packet};
use russet_protocols::cluster::{Cluster, NodeId, SlotSet};

use super::network::Place;

/// Checks every message, and every machine after each of its steps.
#[derive(Default)]
pub struct Checks {
    /// In which epochs each node gave a vote, and how often.
    votes: BTreeMap<(NodeId, u64), usize>,
    /// Who claimed which slots in which epoch.
    claims: BTreeMap<u64, BTreeMap<NodeId, SlotSet>>,
    epochs: BTreeMap<Place, (NodeId, u64)>,
}

impl Checks {
    /// Checks an outgoing message.
    pub fn sent(&mut self, place: Place, bytes: &[u8]) {
        let packet = Packet::parse(bytes).expect("a machine sends sound packets");
        let Some(header) = packet.header else { return };
        if packet.body == Body::AuthAck {
            let votes = self.votes.entry((header.sender, header.current_epoch)).or_default();
            *votes += 1;
            assert_eq!(*votes, 1, "node {place} votes twice in epoch {}", header.current_epoch);
        }
        if header.master.is_none() && !header.slots.is_empty() {
            self.claim(header.config_epoch, header.sender, &header.slots);
        }
    }

    /// No slot has two owners in one epoch.
    fn claim(&mut self, epoch: u64, master: NodeId, slots: &SlotSet) {
        let claims = self.claims.entry(epoch).or_default();
        if claims.get(&master) == Some(slots) {
            return;
        }
        for (other, others) in claims.iter().filter(|(other, _)| **other != master) {
            let both: Vec<Slot> = slots.iter().filter(|slot| others.has(*slot)).collect();
            assert!(both.is_empty(), "in epoch {epoch} both {master} and {other} own {both:?}");
        }
        claims.insert(master, slots.clone());
    }

    /// Checks a machine.
    pub fn look_at(&mut self, place: Place, cluster: &Cluster) {
        let epoch = cluster.current_epoch();
        let id = cluster.nodes().myself().id;
        if let Some((known, before)) = self.epochs.insert(place, (id, epoch)) {
            assert!(known != id || before <= epoch, "the epoch of node {place} goes back");
        }
    }
}
