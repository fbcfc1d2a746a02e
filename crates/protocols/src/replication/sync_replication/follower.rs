//! A replica's side of heartbeats and acknowledgements, and the leases that it has granted.
//!
//! A *lease* is this replica's promise not to serve as a master for some time. A `CopyId` identifies a server by its
//! copy of the data, and a `Term` is one master's tenure. A *stamp* is the master's clock in a heartbeat.

use std::collections::BTreeMap;

use super::LEASE_WAIT_US;
use super::record::{CopyId, Term};
use super::wire::Ack;
use crate::base::{LinkId, MonoTime, ReplOffset};

#[derive(Debug, Default)]
pub struct Follower {
    latest: Option<Latest>,
    /// The replication offset and the heartbeat timestamp in the last acknowledgement that was sent.
    sent: Option<SentAck>,
    /// For each master: the term in which this node granted it a lease, and when the lease expires.
    leases: BTreeMap<CopyId, Lease>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SentAck {
    offset: ReplOffset,
    stamp: u64,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    term: Term,
    until: MonoTime,
}

/// The latest heartbeat.
#[derive(Clone, Copy, Debug)]
struct Latest {
    link: LinkId,
    master: CopyId,
    stamp: u64,
    at: MonoTime,
}

impl Follower {
    /// The initial state after a restart, which assumes that the previous process may have granted leases.
    pub fn after_restart(now: MonoTime) -> Follower {
        // The master is unknown, so the lease has a placeholder ID. With the highest term, no master can release it
        // early.
        let term = Term { number: u64::MAX, ..Term::default() };
        let unknown = Lease { term, until: now.plus_us(LEASE_WAIT_US) };
        Follower { leases: BTreeMap::from([(CopyId::default(), unknown)]), ..Follower::default() }
    }

    /// Notes a heartbeat, and grants its lease. `now` must be read after the heartbeat has arrived.
    pub fn handle_heartbeat(&mut self, now: MonoTime, link: LinkId, master: CopyId, term: Term, stamp: u64) {
        self.latest = Some(Latest { link, master, stamp, at: now });
        self.leases.retain(|_, lease| lease.until > now);
        self.leases.insert(master, Lease { term, until: now.plus_us(LEASE_WAIT_US) });
    }

    /// The acknowledgement to send on this link, if the master sends heartbeats on it and the offset or heartbeat has
    /// changed.
    /// `copy`, `promised` and `offset` are this replica's own ID, highest promised term and replication offset.
    pub fn poll_ack(&mut self, link: LinkId, copy: CopyId, promised: Term, offset: ReplOffset) -> Option<Ack> {
        let stamp = self.latest.filter(|latest| latest.link == link)?.stamp;
        let current = SentAck { offset, stamp };
        if self.sent == Some(current) {
            return None;
        }
        self.sent = Some(current);
        Some(Ack { copy, promised, offset, stamp })
    }

    /// When the latest heartbeat arrived on this link.
    pub fn heard_on(&self, link: Option<LinkId>) -> Option<MonoTime> {
        self.latest.filter(|latest| Some(latest.link) == link).map(|latest| latest.at)
    }

    /// When the latest heartbeat arrived, if this master sent it.
    pub fn heard_from(&self, master: CopyId) -> Option<MonoTime> {
        self.latest.filter(|latest| latest.master == master).map(|latest| latest.at)
    }

    /// Ends the lease granted to the former master `master`, which has introduced itself as a replica. The lease stays
    /// if its term is higher than `promised`, the highest term that the former master knew at its introduction. Such a
    /// lease is newer than the introduction, so that server may be a master again.
    pub fn release(&mut self, master: CopyId, promised: Term) {
        if self.leases.get(&master).is_some_and(|lease| lease.term <= promised) {
            self.leases.remove(&master);
        }
    }

    /// The earliest time at which this node may serve as a master, after the leases that it granted have expired.
    pub fn free_at(&self) -> MonoTime {
        self.leases.values().map(|lease| lease.until).max().unwrap_or_default()
    }
}
