//! Items that exist only for programs written against earlier releases.

use crate::base::account::Ledger;
use crate::base::hash::HashSeed;
use crate::released::{EvictionPolicy, VictimOrder};

use super::{Garbage, Keyspace, SnapshotPiece, SnapshotSize, SnapshotStep, evict};

#[doc(hidden)]
impl Keyspace {
    /// Evicts one key by this policy; false if there is none to evict.
    pub fn evict_one(&mut self, policy: EvictionPolicy) -> bool {
        let order = match policy.order {
            VictimOrder::Lfu if self.adaptive.is_some() => evict::VictimOrder::Adaptive,
            order => order.into(),
        };
        self.evict_key(evict::EvictionPolicy { order, volatile_only: policy.volatile_only, samples: policy.samples })
    }
}

#[doc(hidden)]
impl Keyspace {
    pub fn begin_cut(&mut self) -> SnapshotSize {
        self.begin_snapshot()
    }

    pub fn begin_cut_with_arrivals(&mut self) -> SnapshotSize {
        self.begin_snapshot_with_arrivals()
    }

    pub fn is_cutting(&self) -> bool {
        self.is_snapshotting()
    }

    pub fn cut_step(&mut self) -> SnapshotStep {
        self.snapshot_step()
    }

    pub fn take_cut_pieces(&mut self) -> Vec<SnapshotPiece> {
        self.take_snapshot_pieces()
    }

    pub fn discard_cut(&mut self) {
        self.discard_snapshot();
    }

    pub fn is_discarding_cut(&self) -> bool {
        self.is_discarding_snapshot()
    }

    pub fn cut_bytes_in_flight(&self) -> usize {
        self.snapshot_bytes_in_flight()
    }

    pub fn cut_bytes_held(&self) -> usize {
        self.snapshot_bytes_held()
    }

    pub fn next_field_due(&self) -> Option<i64> {
        self.dbs.iter().filter_map(|db| db.next_field_due()).min()
    }

    pub fn is_any_due(&self) -> bool {
        self.dbs.iter().filter_map(|db| db.next_due()).any(|at| at < self.now.0)
    }

    /// Has no effect, because every write updates the average TTL.
    pub fn sample_avg_ttl(&mut self) {}
}

#[doc(hidden)]
impl Default for Garbage {
    fn default() -> Garbage {
        Garbage::new(Ledger::default(), HashSeed::new(0))
    }
}
