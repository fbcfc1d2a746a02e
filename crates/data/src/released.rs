//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.

use russet_core::released::{Account, Type};

use crate::keyspace::retention::Retention;
use crate::keyspace::{Db, KeepTtl, evict};
use crate::persistence::pace::Pace;
use crate::persistence::rdb::build::{BuildLimits, Building, Head};
use crate::storage::{EntryMut, NewValue, Shared};

pub use crate::persistence::rdb::released::vectors_entry;

/// How the victim is chosen. A later order appears as the closest of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VictimOrder {
    Lru,
    Lfu,
    Ttl,
    Random,
    Queues,
}

russet_core::conversions! {
    VictimOrder = evict::VictimOrder { Lru, Lfu, Ttl, Random, Queues }
    later {
        Adaptive => Lfu,
    }
}

/// An eviction policy other than `noeviction`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionPolicy {
    /// The order in which keys are evicted.
    pub order: VictimOrder,
    /// Whether only keys with an expiry may be evicted.
    pub volatile_only: bool,
    /// The number of keys sampled per eviction (`maxmemory-samples`).
    pub samples: usize,
}

#[doc(hidden)]
impl Db<'_> {
    /// Adds a key that does not exist.
    pub fn add(&mut self, key: &[u8], type_: Type, value: NewValue<'_>, expire: Option<i64>) -> EntryMut<'_> {
        self.add_key(key, type_.into(), value, expire)
    }

    /// Gives a key this value, whether it exists or not.
    pub fn set_value(&mut self, key: &[u8], type_: Type, value: NewValue<'_>, ttl: KeepTtl) {
        self.set_key(key, type_.into(), value, ttl);
    }
}

#[doc(hidden)]
impl Retention {
    /// Charges a shared string to `account` until its other owners have dropped it.
    pub fn keep_string(&mut self, string: Shared<Vec<u8>>, account: Account) {
        self.retain_string(string, account.into());
    }
}

#[doc(hidden)]
impl<'l> Building<'l> {
    /// Starts a collection of this type with about `count` elements, of which `first` is one.
    pub fn new(limits: &'l BuildLimits, head: Head<'_>, type_: Type, count: usize, first: &[u8]) -> Building<'l> {
        Building::start(limits, head, type_.into(), count, first)
    }
}

#[doc(hidden)]
impl Pace {
    pub fn may_go_on(&self) -> bool {
        self.may_continue()
    }
}
