//! Sends each key's UNLINK to its master, follows redirects, and repeats it after the configured delay.
//!
//! During a break, a deletion that cannot be sent is dropped. The recovery replays it.

use std::collections::VecDeque;

use super::links::Request;
use super::recovery::Phase;
use super::{Engine, LinkId};
use crate::base::MonoTime;
use crate::resp::client::Reply;
use crate::source::{Cause, Key};

/// The source pauses while unacknowledged deletions take this much memory.
const UNFINISHED_BYTES_MAX: usize = 2 << 20;
/// The source also pauses while the queue of second deletions takes this much memory.
const DELAYED_BYTES_MAX: usize = 16 << 20;
/// The memory of a deletion besides the bytes of its key.
const OVERHEAD_BYTES: usize = 128;
/// A deletion is parked about once per tick. One that finds no master in this many attempts causes a break.
const ATTEMPTS_MAX: u8 = 100;

pub(super) struct Deletions {
    unfinished_bytes: usize,
    /// The deletions that wait for a newer topology.
    parked: Vec<Deletion>,
    /// Zero disables the second deletion.
    delay_us: u64,
    delayed: VecDeque<Delayed>,
    delayed_bytes: usize,
}

pub(super) struct Deletion {
    pub(super) key: Vec<u8>,
    pub(super) serial: u64,
    /// None for a checkpoint that is no longer needed.
    rule: Option<usize>,
    attempts: u8,
}

struct Delayed {
    due_at: MonoTime,
    serial: u64,
    repetition: Repetition,
}

enum Repetition {
    Delete(Key),
    Purge { rule: usize, cause: Cause },
}

impl Deletions {
    pub(super) fn new(delay_us: u64) -> Deletions {
        Deletions { unfinished_bytes: 0, parked: Vec::new(), delay_us, delayed: VecDeque::new(), delayed_bytes: 0 }
    }

    pub(super) fn accepts_keys(&self) -> bool {
        self.unfinished_bytes < UNFINISHED_BYTES_MAX && self.delayed_bytes < DELAYED_BYTES_MAX
    }

    /// The lowest serial number that is parked or delayed.
    pub(super) fn oldest(&self) -> Option<u64> {
        let parked = self.parked.iter().map(|deletion| deletion.serial);
        parked.chain(self.delayed.iter().map(|delayed| delayed.serial)).min()
    }

    pub(super) fn delay_purge(&mut self, now: MonoTime, rule: usize, cause: Cause, serial: u64) {
        if self.delay_us > 0 {
            self.delay(now, serial, Repetition::Purge { rule, cause });
        }
    }

    pub(super) fn clear_delayed(&mut self) {
        self.delayed.clear();
        self.delayed_bytes = 0;
    }

    fn delay(&mut self, now: MonoTime, serial: u64, repetition: Repetition) {
        self.delayed_bytes += repetition.bytes();
        self.delayed.push_back(Delayed { due_at: now.plus_us(self.delay_us), serial, repetition });
    }

    fn release(&mut self, deletion: Deletion) {
        self.unfinished_bytes -= deletion.key.len() + OVERHEAD_BYTES;
    }
}

impl Repetition {
    fn bytes(&self) -> usize {
        match self {
            Repetition::Delete(key) => key.name.len() + OVERHEAD_BYTES,
            Repetition::Purge { .. } => OVERHEAD_BYTES,
        }
    }
}

impl Engine {
    pub(super) fn delete(&mut self, key: Key, serial: u64) {
        if self.deletions.delay_us > 0 {
            self.deletions.delay(self.now, serial, Repetition::Delete(key.clone()));
        }
        self.delete_once(key.name, Some(key.rule), serial);
    }

    pub(super) fn delete_once(&mut self, key: Vec<u8>, rule: Option<usize>, serial: u64) {
        self.deletions.unfinished_bytes += key.len() + OVERHEAD_BYTES;
        self.route(Deletion { key, serial, rule, attempts: 0 });
    }

    pub(super) fn repeat_delayed(&mut self) {
        while let Some(delayed) = self.deletions.delayed.pop_front_if(|delayed| delayed.due_at <= self.now) {
            self.deletions.delayed_bytes -= delayed.repetition.bytes();
            match delayed.repetition {
                Repetition::Delete(key) => self.delete_once(key.name, Some(key.rule), delayed.serial),
                Repetition::Purge { rule, cause } => self.purges.request(rule, cause, delayed.serial),
            }
        }
    }

    pub(super) fn retry_parked(&mut self) {
        for deletion in std::mem::take(&mut self.deletions.parked) {
            self.route(deletion);
        }
    }

    pub(super) fn park(&mut self, mut deletion: Deletion) {
        if matches!(self.recovery.phase, Phase::Following) && deletion.attempts == ATTEMPTS_MAX {
            self.break_off("No master of the cache accepts the deletion of a key".to_owned());
        }
        if matches!(self.recovery.phase, Phase::Following) {
            deletion.attempts += 1;
            self.deletions.parked.push(deletion);
        } else {
            self.deletions.release(deletion);
        }
    }

    pub(super) fn finish_deletion(&mut self, link: LinkId, deletion: Deletion, reply: Reply) {
        let Reply::Int(count) = reply else {
            self.handle_refused_deletion(link, deletion, &error_of(&reply));
            return;
        };
        if let Some(rule) = deletion.rule {
            self.counters[rule].deletions += 1;
            self.counters[rule].hits += u64::from(count > 0);
        }
        self.deletions.release(deletion);
    }

    fn route(&mut self, deletion: Deletion) {
        match self.masters.link_of_key(&deletion.key) {
            Some(link) => self.links.send_deletion(self.now, link, deletion),
            None => self.park(deletion),
        }
    }

    fn handle_refused_deletion(&mut self, link: LinkId, deletion: Deletion, error: &str) {
        if let Some(target) = self.ask_target(link, error) {
            self.links.send(self.now, target, &["ASKING"], Request::Asking);
            self.links.send_deletion(self.now, target, deletion);
        } else if is_redirect(error) && self.scout.is_some() {
            // The node that redirects knows the new owner. One question serves all deletions of a burst.
            let is_following = matches!(self.recovery.phase, Phase::Following);
            if is_following && self.deletions.parked.is_empty() && deletion.attempts == 0 {
                self.request_nodes(link, None);
            }
            self.park(deletion);
        } else {
            self.deletions.release(deletion);
            self.fail_link(link, error);
        }
    }

    /// The link to the master that an ASK redirect names.
    fn ask_target(&self, link: LinkId, error: &str) -> Option<LinkId> {
        let (_, endpoint) = error.strip_prefix("ASK ")?.split_once(' ')?;
        let (host, port) = endpoint.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let host = if host.is_empty() { &self.links.address(link)?.host } else { host };
        let target = self.masters.all.iter().find(|master| {
            let description = &master.description;
            let has_host = description.address.host == host || description.hostname.as_deref() == Some(host);
            has_host && description.address.port == port
        })?;
        target.ready_link().filter(|target| *target != link)
    }
}

/// Does the error only say that the key's slot is moving, or has moved?
pub(super) fn is_redirect(error: &str) -> bool {
    matches!(error.split(' ').next(), Some("MOVED" | "ASK" | "TRYAGAIN"))
}

/// The text of a reply that lacks the expected type.
pub(super) fn error_of(reply: &Reply) -> String {
    match reply {
        Reply::Error(error) => String::from_utf8_lossy(error).into_owned(),
        _ => "unexpected reply".to_owned(),
    }
}
