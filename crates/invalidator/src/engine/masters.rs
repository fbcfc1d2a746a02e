//! The masters of the cache, and the owner of each slot. A server outside a cluster is the master of all slots.

use super::LinkId;
use crate::Digest;
use crate::admin::address::Address;
use crate::base::{MonoTime, SLOTS, Slot};
use crate::checkpoint;
use crate::cluster::SlotSet;
use crate::source::Sample;

const RECONNECT_US: u64 = 250_000;

#[derive(Default)]
pub(super) struct Masters {
    /// Includes masters without slots, because they may be importing one.
    pub(super) all: Vec<Master>,
    /// For each slot, an index into `all`.
    owners: Vec<Option<u16>>,
}

/// A master as the topology describes it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Description {
    pub(super) id: String,
    pub(super) address: Address,
    pub(super) hostname: Option<String>,
    pub(super) slots: Box<SlotSet>,
}

pub(super) struct Master {
    pub(super) description: Description,
    pub(super) link: Option<LinkId>,
    pub(super) connect_at: MonoTime,
    pub(super) shard_id: String,
    /// The replication ID at the start of the link. No deletion is sent before it is known.
    pub(super) replid: Option<String>,
    /// When the master last showed that its history is unchanged.
    pub(super) verified_at: MonoTime,
    /// The checkpoint that the master must have. None after its key has moved.
    pub(super) stored: Option<Stored>,
    /// What its checkpoint has covered since the last recovery.
    pub(super) covered: Option<Sample>,
    pub(super) is_writing: bool,
}

pub(super) struct Stored {
    pub(super) key: String,
    pub(super) value: Vec<u8>,
}

impl Masters {
    /// Replaces the topology. Returns the masters that have left it.
    pub(super) fn replace(&mut self, descriptions: Vec<Description>) -> Vec<Master> {
        let mut previous = std::mem::take(&mut self.all);
        self.owners = vec![None; SLOTS];
        for (index, description) in (0..).zip(descriptions) {
            for slot in description.slots.iter() {
                self.owners[slot.index()] = Some(index);
            }
            let is_same = |master: &Master| {
                master.description.id == description.id && master.description.address == description.address
            };
            self.all.push(match previous.iter().position(is_same) {
                Some(position) => Master { description, ..previous.swap_remove(position) },
                None => Master::new(description),
            });
        }
        previous
    }

    pub(super) fn of_link(&mut self, link: LinkId) -> Option<&mut Master> {
        self.all.iter_mut().find(|master| master.link == Some(link))
    }

    /// The link for a key's deletion. None while its master is unknown or not ready.
    pub(super) fn link_of_key(&self, key: &[u8]) -> Option<LinkId> {
        let index = (*self.owners.get(Slot::of_key(key).index())?)?;
        self.all[usize::from(index)].ready_link()
    }

    pub(super) fn slot_owners(&self) -> impl Iterator<Item = &Master> {
        self.all.iter().filter(|master| master.has_slots())
    }

    /// Does every slot have a master that is ready?
    pub(super) fn are_complete(&self) -> bool {
        let ready = self.slot_owners().filter(|master| master.is_ready());
        ready.map(|master| master.description.slots.len()).sum::<usize>() == SLOTS
    }

    pub(super) fn layout(&self) -> Digest {
        checkpoint::layout(self.all.iter().map(|master| (master.shard_id.as_str(), &*master.description.slots)))
    }
}

impl Master {
    fn new(description: Description) -> Master {
        Master {
            description,
            link: None,
            connect_at: MonoTime(0),
            shard_id: String::new(),
            replid: None,
            verified_at: MonoTime(0),
            stored: None,
            covered: None,
            is_writing: false,
        }
    }

    pub(super) fn has_slots(&self) -> bool {
        !self.description.slots.is_empty()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.replid.is_some()
    }

    pub(super) fn ready_link(&self) -> Option<LinkId> {
        if self.is_ready() { self.link } else { None }
    }

    pub(super) fn disconnect(&mut self, now: MonoTime) {
        *self = Master { connect_at: now.plus_us(RECONNECT_US), ..Master::new(self.description.clone()) };
    }
}
