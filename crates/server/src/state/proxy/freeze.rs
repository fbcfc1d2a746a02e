//! The proxy after a freeze of its process. A client that has timed out meanwhile may have written newer values through
//! another node, so its waiting requests must not execute.
//!
//! A socket yields those requests before it shows the close. The proxy therefore *holds* all requests for a short time,
//! in which the node accepts and reads its connections. The sessions of the closed ones are then *abandoned*: each of
//! their unsent requests fails.

use super::Proxy;
use crate::base::MonoTime;
use crate::state::{ClientFlags, Clients};

/// The reply to each unsent request of an abandoned session.
pub(crate) const ABANDONED: &str =
    "TRYAGAIN The request was dropped, because its connection was closed while this node was suspended";

/// A hold advances by at most one step per turn, so that one long turn cannot use it up.
const STEP_US: u64 = 5000;
const STEPS: u32 = 20;

#[derive(Clone, Copy)]
pub(super) struct Hold {
    pub(super) next_step_at: MonoTime,
    steps_left: u32,
}

/// Starts a hold, because the process has just resumed after a freeze.
pub fn handle_freeze(proxy: &mut Proxy) {
    proxy.hold = Some(Hold { next_step_at: MonoTime(0), steps_left: STEPS });
}

impl Proxy {
    #[inline]
    pub(crate) fn is_holding(&self) -> bool {
        self.hold.is_some()
    }

    /// Advances the hold, if there is one. At its end, all sessions resume. Called once a turn.
    pub(crate) fn step_hold(&mut self, clients: &Clients, now: MonoTime) {
        let Some(hold) = self.hold.filter(|hold| now >= hold.next_step_at) else { return };
        if hold.steps_left > 0 {
            self.hold = Some(Hold { next_step_at: now.plus_us(STEP_US), steps_left: hold.steps_left - 1 });
            return;
        }
        self.hold = None;
        let indexes: Vec<_> = self.sessions.by_index.iter().flatten().map(|session| session.index).collect();
        for index in indexes {
            if let Some(session) = self.sessions.wake(index) {
                session.is_abandoned = clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::EOF));
            }
        }
    }
}
