//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.

use std::ops::{Deref, DerefMut};

use crate::server::metrics::Metrics;
use crate::server::{ClientId, ClientIndex, Clients, Outcome, Server, ShutdownRequest, WaitReason};
use crate::service::shutdown;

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
