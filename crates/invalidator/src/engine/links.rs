//! The connections to the cache: their unsent bytes, and the requests that await a reply.

use std::collections::{BTreeMap, VecDeque};

use super::Action;
use super::checkpoints::Write;
use super::deletions::Deletion;
use crate::admin::address::Address;
use crate::base::MonoTime;
use crate::resp::client::write_request;

/// A purge scans the whole keyspace before it replies. This limit only ends the wait on a dead connection.
const PURGE_TIMEOUT_US: u64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(u64);

pub(super) enum Request {
    ShardId,
    Replication,
    /// `attempt` is that of the recovery which waits for this reply.
    Nodes {
        attempt: Option<u64>,
    },
    Asking,
    Delete(Deletion),
    ReadCheckpoint {
        attempt: u64,
    },
    WriteCheckpoint(Write),
    Purge,
}

pub(super) struct Links {
    open: BTreeMap<LinkId, Link>,
    next_id: u64,
    timeout_us: u64,
    actions: VecDeque<Action>,
}

struct Link {
    address: Address,
    output: Vec<u8>,
    requests: VecDeque<Request>,
    /// Since when the oldest request has been the oldest.
    waits_since: MonoTime,
}

impl Links {
    pub(super) fn new(timeout_us: u64) -> Links {
        Links { open: BTreeMap::new(), next_id: 0, timeout_us, actions: VecDeque::new() }
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    pub(super) fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front().or_else(|| {
            let (&id, link) = self.open.iter_mut().find(|(_, link)| !link.output.is_empty())?;
            Some(Action::Send { link: id, bytes: std::mem::take(&mut link.output) })
        })
    }

    pub(super) fn connect(&mut self, now: MonoTime, address: &Address, hostname: Option<&str>) -> LinkId {
        let id = LinkId(self.next_id);
        self.next_id += 1;
        let link = Link { address: address.clone(), output: Vec::new(), requests: VecDeque::new(), waits_since: now };
        self.open.insert(id, link);
        self.push(Action::Connect { link: id, address: address.clone(), hostname: hostname.map(str::to_owned) });
        id
    }

    /// Returns the requests that have no reply.
    pub(super) fn close(&mut self, id: LinkId) -> VecDeque<Request> {
        let Some(link) = self.open.remove(&id) else { return VecDeque::new() };
        self.push(Action::Close { link: id });
        link.requests
    }

    pub(super) fn address(&self, id: LinkId) -> Option<&Address> {
        self.open.get(&id).map(|link| &link.address)
    }

    pub(super) fn send(&mut self, now: MonoTime, id: LinkId, words: &[&str], request: Request) {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let link = self.for_request(now, id);
        write_request(&mut link.output, &words);
        link.requests.push_back(request);
    }

    /// Like `send`, without its allocations.
    pub(super) fn send_deletion(&mut self, now: MonoTime, id: LinkId, deletion: Deletion) {
        let link = self.for_request(now, id);
        link.output.extend_from_slice(b"*2\r\n$6\r\nUNLINK\r\n$");
        link.output.extend_from_slice(itoa::Buffer::new().format(deletion.key.len()).as_bytes());
        link.output.extend_from_slice(b"\r\n");
        link.output.extend_from_slice(&deletion.key);
        link.output.extend_from_slice(b"\r\n");
        link.requests.push_back(Request::Delete(deletion));
    }

    /// The request that the next reply answers.
    pub(super) fn take_request(&mut self, now: MonoTime, id: LinkId) -> Option<Request> {
        let link = self.open.get_mut(&id)?;
        link.waits_since = now;
        link.requests.pop_front()
    }

    pub(super) fn is_idle(&self, id: LinkId) -> bool {
        self.open.get(&id).is_none_or(|link| link.requests.is_empty())
    }

    pub(super) fn timed_out(&self, now: MonoTime) -> Vec<LinkId> {
        let has_timed_out = |link: &Link| match link.requests.front() {
            None => false,
            Some(Request::Purge) => now.since(link.waits_since) > PURGE_TIMEOUT_US,
            Some(_) => now.since(link.waits_since) > self.timeout_us,
        };
        self.open.iter().filter(|(_, link)| has_timed_out(link)).map(|(id, _)| *id).collect()
    }

    /// The lowest serial number of a deletion that awaits its reply.
    pub(super) fn oldest_deletion(&self) -> Option<u64> {
        let requests = self.open.values().flat_map(|link| &link.requests);
        let serial_of = |request: &Request| match request {
            Request::Delete(deletion) => Some(deletion.serial),
            _ => None,
        };
        requests.filter_map(serial_of).min()
    }

    fn for_request(&mut self, now: MonoTime, id: LinkId) -> &mut Link {
        let link = self.open.get_mut(&id).expect("the owner of a link forgets it when it is closed");
        if link.requests.is_empty() {
            link.waits_since = now;
        }
        link
    }
}
