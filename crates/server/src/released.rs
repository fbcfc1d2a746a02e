//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.

use std::ops::{Deref, DerefMut};

use russet_core::released::{Account, parts_of};
use russet_data::released::EvictionPolicy;

use crate::dispatch::memory;
use crate::keyspace::DbIndex;
use crate::server::client::tracking;
use crate::server::ext::ServerExt;
use crate::server::memory::{Budget, Memory, Usage};
use crate::server::metrics::Metrics;
use crate::server::{ClientId, ClientIndex, Clients, Outcome, Server, ShutdownRequest, WaitReason};
use crate::service::shutdown;
use crate::tracking::{Broadcast, PrefixChanges, Reader, Tracking};

/// The accounts that grow with writes, and delay writers instead of discarding anything.
pub const BACKLOGGED: [Account; 3] = [Account::Snapshots, Account::Aof, Account::SlotMigration];

/// Programs can construct a `Server`, so it cannot gain a field. `Metrics` has private fields, and holds the extension.
impl Server {
    #[inline]
    pub(crate) fn ext(&self) -> &ServerExt {
        &self.metrics.ext
    }

    #[inline]
    pub(crate) fn ext_mut(&mut self) -> &mut ServerExt {
        &mut self.metrics.ext
    }
}

#[doc(hidden)]
impl Memory {
    /// Does the backlog of this account delay writers?
    pub fn is_delayed_by(&self, account: Account) -> bool {
        self.delays_for(account.into())
    }
}

#[doc(hidden)]
impl Usage {
    /// The bytes of one account.
    pub fn of(&self, account: Account) -> usize {
        parts_of(account).map(|part| self.bytes_of(part)).sum()
    }
}

#[doc(hidden)]
impl Budget {
    /// The size at which the owner of `account` must wait or spill to disk.
    pub fn limit_of(&self, account: Account) -> usize {
        self.limit_for(account.into())
    }

    /// Like `limit_of`, for an owner that may use all of the process's free memory.
    pub fn free_limit_of(&self, account: Account) -> usize {
        self.free_limit_for(account.into())
    }

    /// Must the account's owner wait or spill?
    pub fn is_near(&self, account: Account) -> bool {
        self.is_reached(account.into())
    }
}

#[doc(hidden)]
impl Tracking {
    /// `note_change_in` for database 0.
    pub fn note_change(&mut self, key: &[u8], by: Option<Reader>) {
        self.note_change_in(DbIndex(0), key, by);
    }

    /// `take_changes` without the databases.
    pub fn take_broadcasts(&mut self) -> Vec<Broadcast> {
        let broadcast = |PrefixChanges { readers, changed }| Broadcast {
            readers,
            changed: changed.into_iter().map(|(key, change)| (key, change.by)).collect(),
        };
        self.take_changes().into_iter().map(broadcast).collect()
    }
}

/// `invalidate_in` for database 0.
pub fn invalidate(server: &mut Server, key: &[u8], by: Option<ClientId>) {
    tracking::invalidate_in(server, DbIndex(0), key, by);
}

/// The eviction policy in force; None for `noeviction`.
pub fn eviction_policy(server: &Server) -> Option<EvictionPolicy> {
    let policy = memory::eviction_policy(server)?;
    Some(EvictionPolicy { order: policy.order.into(), volatile_only: policy.volatile_only, samples: policy.samples })
}

pub fn prepare_shutdown(server: &mut Server, request: ShutdownRequest) -> bool {
    shutdown::prepare(server, request)
}

/// Keeps `commandlog`, `hotkeys`, `latency` and `slot_stats` accessible as fields of `Server`. Other code should name
/// `Server::metrics`, which borrows only that field.
#[doc(hidden)]
impl Deref for Server {
    type Target = Metrics;

    fn deref(&self) -> &Metrics {
        &self.metrics
    }
}

#[doc(hidden)]
impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Metrics {
        &mut self.metrics
    }
}

#[doc(hidden)]
impl Server {
    pub fn follow_role(&mut self) {
        self.update_write_restrictions();
    }
}

#[doc(hidden)]
impl Clients {
    pub fn place(&self, id: ClientId) -> Option<ClientIndex> {
        self.index_of(id)
    }
}

/// Constructors for `Outcome::Wait`, under the variant names of earlier releases.
#[doc(hidden)]
#[expect(non_upper_case_globals, non_snake_case)]
impl Outcome {
    pub const WhenFreed: Outcome = Outcome::Wait(WaitReason::LazyFree);
    pub const WhenNodesSaved: Outcome = Outcome::Wait(WaitReason::NodesConf);

    pub fn WhenCarriedOut(orders: u64) -> Outcome {
        Outcome::Wait(WaitReason::AofOrders(orders))
    }

    pub fn WhenSearched(number: u64) -> Outcome {
        Outcome::Wait(WaitReason::Search(number))
    }
}
