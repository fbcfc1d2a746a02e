//! One server's part of CACHE.PURGE: deletes the keys and lease records that have a prefix, in steps. Between steps it
//! keeps only a cursor. See docs/internals/leases.md.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::{Account, Charge, KeyHasher, SLOT_BITS, Slot};
use crate::cluster::{Cluster, NodeId, SlotSet};
use crate::dispatch::deliver;
use crate::keyspace::{DbIndex, Freeing, Keyspace, Notify, RecordKind};
use crate::resp::CommandError;
use crate::search::Budget;
use crate::state::migrate::InFlight;
use crate::state::{MoveState, Propagation, Server};

use super::task::{Caller, writes};

/// Estimated nanoseconds to examine a key or an empty bucket.
const EXAMINE_NS: usize = 50;
/// Records of the lease table that one step examines.
const STEP_RECORDS: usize = 128;

// The next three types are part of `search::protocol`, and its rules for compatible changes apply to them.

/// The keys that CACHE.PURGE deletes.
#[derive(Clone, Serialize, Deserialize)]
pub struct Prefix {
    pub caller: Caller,
    pub db: u16,
    pub bytes: Vec<u8>,
}

/// A shard's part of CACHE.PURGE.
#[derive(Clone, Serialize, Deserialize)]
pub struct SweepRequest {
    pub(crate) prefix: Prefix,
    pub(crate) slots: Vec<u16>,
    /// The ID of a master that has swept these slots while it was migrating them to this shard.
    pub(crate) source: Option<Vec<u8>>,
}

/// The result of a `SweepRequest`. The coordinator requests the unlisted slots again.
#[derive(Serialize, Deserialize)]
pub struct Swept {
    pub(crate) deleted: u64,
    /// The slots that are complete.
    pub(crate) slots: Vec<u16>,
    /// The slots that the target of their migration must sweep next, by the target's ID.
    pub(crate) migrating: BTreeMap<Vec<u8>, Vec<u16>>,
}

pub(super) struct Sweep {
    prefix: Prefix,
    db: DbIndex,
    pass: Pass,
    /// The first hash that the pass has not visited.
    next: u64,
    /// The requested slots that this node could write at every step so far. None outside a cluster.
    slots: Option<SlotSet>,
    source: Option<NodeId>,
    /// The targets of the slots that were migrating key by key at any step.
    targets: BTreeMap<Slot, NodeId>,
    deleted: u64,
    charge: Charge,
}

/// The passes in their order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The pass over lease records. It runs before the pass over keys, so that an old lease token cannot fill a key
    /// that has already been visited.
    Records,
    Keys,
    /// The pass over stale copies. CACHE.INVALIDATE or expiry may have turned an old key into a stale copy after the
    /// first pass.
    StaleCopies,
}

impl Sweep {
    /// A sweep of a whole database.
    pub(super) fn new(keyspace: &Keyspace, prefix: Prefix) -> Result<Sweep, CommandError> {
        Ok(Sweep {
            db: keyspace.index_of(prefix.db.into()).ok_or_else(|| CommandError::err("DB index is out of range"))?,
            prefix,
            pass: Pass::Records,
            next: 0,
            slots: None,
            source: None,
            targets: BTreeMap::new(),
            deleted: 0,
            charge: keyspace.ledger().charge(Account::Queries, 0),
        })
    }

    /// Creates this shard's sweep of the slots that `request` lists.
    pub(super) fn of_shard(keyspace: &Keyspace, request: &SweepRequest) -> Result<Sweep, CommandError> {
        Ok(Sweep {
            slots: Some(slot_set(&request.slots)),
            source: request.source.as_deref().and_then(NodeId::parse),
            ..Sweep::new(keyspace, request.prefix.clone())?
        })
    }

    /// Would the gates postpone the deletions of the next step?
    pub(super) fn must_wait(&self, server: &Server) -> bool {
        let in_flight = &server.migrations.in_flight;
        let is_at_moving_key = || self.bucket(&server.keyspace, &mut Budget::step(), in_flight).is_none();
        outage(server).is_none()
            && (writes::must_postpone(server)
                || server.memory.delays_writers()
                || self.pass == Pass::Keys && in_flight.has_any() && is_at_moving_key())
    }

    /// Runs one step outside any command. Returns the result after the last step.
    pub(super) fn step(&mut self, server: &mut Server) -> Result<Option<Swept>, CommandError> {
        match server.cluster.as_deref() {
            Some(cluster) => self.follow_slots(server, cluster),
            None => outage(server).map_or(Ok(()), Err)?,
        }
        self.charge.set(self.memory_bytes());
        if self.slots.as_ref().is_some_and(SlotSet::is_empty) {
            return Ok(Some(self.result()));
        }
        if self.must_wait(server) {
            return Ok(None);
        }
        self.prefix.caller.check_prefix(&server.acl, &server.commands, self.db, &self.prefix.bytes)?;
        writes::check(server)?;
        let Server { keyspace, propagation, migrations, .. } = server;
        let next = match self.pass {
            Pass::Records => self.drop_records(keyspace, RecordKind::Any),
            Pass::Keys => self.delete_keys(keyspace, propagation, &migrations.in_flight),
            Pass::StaleCopies => self.drop_records(keyspace, RecordKind::StaleCopy),
        };
        deliver::after_command(server);
        (self.pass, self.next) = match (self.pass, next) {
            (pass, Some(next)) => (pass, next),
            (Pass::Records, None) => (Pass::Keys, 0),
            (Pass::Keys, None) => (Pass::StaleCopies, 0),
            (Pass::StaleCopies, None) => return Ok(Some(self.result())),
        };
        Ok(None)
    }

    /// Drops the slots that this node cannot write now, and records the targets of migrating slots.
    fn follow_slots(&mut self, server: &Server, cluster: &Cluster) {
        let Some(slots) = &mut self.slots else { return };
        if outage(server).is_some() {
            *slots = SlotSet::default();
            return;
        }
        let mut abandoned = slots.without(&cluster.nodes().myself().slots);
        for (slot, _, peer) in cluster.open_slots().into_iter().filter(|(slot, ..)| slots.has(*slot)) {
            if cluster.migrating_to(slot).is_some() {
                if cluster.is_in_doubt(slot) || *self.targets.entry(slot).or_insert(peer) != peer {
                    abandoned.insert(slot);
                }
            } else if self.source == Some(peer) {
                abandoned.remove(slot);
            }
        }
        for slot in server.migrations.repairs.keys() {
            abandoned.insert(*slot);
        }
        // Another shard may already serve slots that were granted or offered to it.
        let granted = server.slot_moves.exports.values().filter(|export| export.about.state == MoveState::Granted);
        let frozen = server.sync_replication.as_ref().and_then(|sync| sync.admission.frozen.as_deref());
        for other in granted.map(|export| &export.about.slots).chain(frozen).chain([&abandoned]) {
            *slots = slots.without(other);
        }
    }

    /// Drops lease records of this kind for one step. Returns the key hash at which the pass continues, or None if the
    /// pass is complete.
    fn drop_records(&self, keyspace: &mut Keyspace, kind: RecordKind) -> Option<u64> {
        let from = self.skip_other_slots()?;
        keyspace.db(self.db).drop_records(&self.prefix.bytes, kind, from, STEP_RECORDS)
    }

    /// Deletes keys for one step. Returns the key hash at which the pass continues, or None if the pass is complete.
    fn delete_keys(
        &mut self,
        keyspace: &mut Keyspace,
        propagation: &mut Propagation,
        in_flight: &InFlight,
    ) -> Option<u64> {
        let mut budget = Budget::step();
        while !budget.is_spent() {
            self.next = self.skip_other_slots()?;
            let Some((keys, next)) = self.bucket(keyspace, &mut budget, in_flight) else { break };
            for key in keys {
                let mut db = keyspace.db(self.db);
                if db.exists(&key) && db.delete_by(&key, Freeing::Lazy) {
                    db.modified(&key);
                    db.notify(Notify::GENERIC, "del", &key);
                    propagation.settle(self.db, &[b"UNLINK", &key], true);
                    self.deleted += 1;
                }
                keyspace.index_some_changed_keys(&mut budget);
                budget.spend(writes::DELETE_NS + key.len());
            }
            self.next = next?;
        }
        Some(self.next)
    }

    /// The keys to delete in the next bucket, and the first hash after it. None if MIGRATE is sending one of them.
    fn bucket(
        &self,
        keyspace: &Keyspace,
        budget: &mut Budget,
        in_flight: &InFlight,
    ) -> Option<(Vec<Vec<u8>>, Option<u64>)> {
        let is_covered = |key: &[u8]| self.slots.as_ref().is_none_or(|slots| slots.has(keyspace.slot_in(self.db, key)));
        let mut keys = Vec::new();
        budget.spend(EXAMINE_NS);
        let next = keyspace.visit_bucket(self.db, self.next, |key| {
            budget.spend(EXAMINE_NS + self.prefix.bytes.len().min(key.len()) / size_of::<u64>());
            if key.starts_with(&self.prefix.bytes) && is_covered(key) {
                keys.push(key.to_vec());
            }
        });
        let is_moving = in_flight.has_any() && keys.iter().any(|key| in_flight.has(key));
        (!is_moving).then_some((keys, next))
    }

    /// The first key hash, from `self.next` on, that belongs to one of the sweep's slots. None if no such slot is left.
    fn skip_other_slots(&self) -> Option<u64> {
        let Some(slots) = &self.slots else { return Some(self.next) };
        let current = KeyHasher::slot_of(self.next).index() as u64;
        let slot = (current..).map_while(Slot::new).find(|slot| slots.has(*slot))?;
        Some(self.next.max((slot.index() as u64) << (64 - SLOT_BITS)))
    }

    fn result(&self) -> Swept {
        let mut swept = Swept { deleted: self.deleted, slots: Vec::new(), migrating: BTreeMap::new() };
        for slot in self.slots.iter().flat_map(SlotSet::iter) {
            let list = match self.targets.get(&slot) {
                Some(target) => swept.migrating.entry(target.as_bytes().to_vec()).or_default(),
                None => &mut swept.slots,
            };
            list.push(slot.index() as u16);
        }
        swept
    }

    /// The sweep's memory, including its request, which holds a copy of the prefix and a list of slots.
    fn memory_bytes(&self) -> usize {
        let slots = self.slots.as_ref().map_or(0, |slots| slots.len() * size_of::<u16>());
        size_of::<Sweep>() + 2 * self.prefix.bytes.len() + slots + self.targets.len() * size_of::<(Slot, NodeId)>()
    }
}

/// The valid slots among these numbers.
pub(super) fn slot_set(numbers: &[u16]) -> SlotSet {
    numbers.iter().filter_map(|number| Slot::new(u64::from(*number))).collect()
}

/// The error if this server no longer acts as a master. In a cluster, another node may replace it.
fn outage(server: &Server) -> Option<CommandError> {
    if server.is_replica() {
        return Some(CommandError::coded("READONLY CACHE.PURGE needs a master, and this server is a replica"));
    }
    if server.cluster.as_ref().is_some_and(|cluster| !cluster.is_ok()) {
        return Some(CommandError::coded("CLUSTERDOWN The cluster is down"));
    }
    let refusal = server.sync_replication.as_ref()?.admission.refusal.clone()?;
    server.lacks_lease().then(|| CommandError::coded(refusal))
}
