//! Purges: merges the requests for each rule, guards the first purge of a rule, and runs one batch at a time.

use std::collections::BTreeMap;

use super::links::Request;
use super::{Action, Engine, LinkId};
use crate::base::MonoTime;
use crate::rules::Rule;
use crate::source::Cause;

/// After a batch, the next one waits this many times its duration, and at least `PAUSE_US_MIN`.
const PAUSE_FACTOR: u64 = 4;
const PAUSE_US_MIN: u64 = 1_000_000;
/// The pause after an inspection that has refused the purge, and after one that has failed.
const REFUSAL_US: u64 = 60_000_000;
const FAILURE_US: u64 = 2_000_000;

/// The result of [`Action::Inspect`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspection {
    /// For the refused rules, a purge would delete keys that match no template, or the user cannot see all keys.
    Finished {
        refused: Vec<usize>,
    },
    Failed,
}

pub(super) struct Purges {
    /// By the index of the rule.
    wanted: BTreeMap<usize, Wanted>,
    /// These wait until the stream has settled, because a reader could store an old row after an earlier purge.
    unsettled: BTreeMap<usize, Wanted>,
    running: Option<Batch>,
    next_batch_at: MonoTime,
    /// For each rule, whether its prefixes are known to be harmless.
    is_approved: Vec<bool>,
    /// The rules of the running inspection.
    inspected: Option<Vec<usize>>,
    refused: Vec<usize>,
    next_inspection_at: MonoTime,
}

#[derive(Clone, Copy)]
struct Wanted {
    cause: Cause,
    /// That of the earliest merged request.
    serial: u64,
}

struct Batch {
    link: LinkId,
    rules: BTreeMap<usize, Wanted>,
    started_at: MonoTime,
}

impl Purges {
    pub(super) fn new(rules: &[Rule]) -> Purges {
        Purges {
            wanted: BTreeMap::new(),
            unsettled: BTreeMap::new(),
            running: None,
            next_batch_at: MonoTime(0),
            is_approved: rules.iter().map(|rule| rule.purges_other_keys).collect(),
            inspected: None,
            refused: Vec::new(),
            next_inspection_at: MonoTime(0),
        }
    }

    pub(super) fn request(&mut self, rule: usize, cause: Cause, serial: u64) {
        let wanted = self.wanted.entry(rule).or_insert(Wanted { cause, serial });
        wanted.serial = wanted.serial.min(serial);
    }

    /// Replaces the requests by those of a recovery, which wait for the stream to settle.
    pub(super) fn restart(&mut self, purges: BTreeMap<usize, Cause>, serial: u64) {
        self.wanted.clear();
        self.unsettled = purges.into_iter().map(|(rule, cause)| (rule, Wanted { cause, serial })).collect();
    }

    pub(super) fn approve(&mut self, rule: usize) {
        self.is_approved[rule] = true;
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused.iter().any(|rule| !self.is_approved[*rule])
    }

    pub(super) fn running_link(&self) -> Option<LinkId> {
        self.running.as_ref().map(|batch| batch.link)
    }

    /// The lowest serial number of a purge that has not finished.
    pub(super) fn oldest(&self) -> Option<u64> {
        let running = self.running.iter().flat_map(|batch| batch.rules.values());
        self.wanted.values().chain(self.unsettled.values()).chain(running).map(|wanted| wanted.serial).min()
    }

    /// If the link belongs to the running batch, requests its purges again.
    pub(super) fn abort(&mut self, now: MonoTime, link: LinkId) {
        let Some(batch) = self.running.take_if(|batch| batch.link == link) else { return };
        self.next_batch_at = now.plus_us(PAUSE_US_MIN);
        for (rule, wanted) in batch.rules {
            self.request(rule, wanted.cause, wanted.serial);
        }
    }
}

impl Engine {
    pub fn handle_inspection(&mut self, now: MonoTime, inspection: Inspection) {
        let purges = &mut self.purges;
        let rules = purges.inspected.take().unwrap_or_default();
        let Inspection::Finished { refused } = inspection else {
            purges.next_inspection_at = now.plus_us(FAILURE_US);
            return;
        };
        for rule in rules.into_iter().filter(|rule| !refused.contains(rule)) {
            purges.approve(rule);
        }
        if !refused.is_empty() {
            purges.next_inspection_at = now.plus_us(REFUSAL_US);
        }
        purges.refused = refused;
    }

    /// Requests a purge now, and again after the delay of second deletions.
    pub(super) fn purge(&mut self, rule: usize, cause: Cause, serial: u64) {
        self.purges.request(rule, cause, serial);
        self.deletions.delay_purge(self.now, rule, cause, serial);
    }

    pub(super) fn settle_purges(&mut self) {
        for (rule, Wanted { cause, serial }) in std::mem::take(&mut self.purges.unsettled) {
            self.purge(rule, cause, serial);
        }
    }

    pub(super) fn start_purges(&mut self) {
        // A purge needs every shard.
        if self.purges.wanted.is_empty() || !self.masters.are_complete() {
            return;
        }
        self.start_inspection();
        if self.purges.running.is_none() && self.now >= self.purges.next_batch_at {
            self.start_batch();
        }
    }

    pub(super) fn finish_purge(&mut self, link: LinkId) {
        if !self.links.is_idle(link) {
            return;
        }
        let Some(batch) = self.purges.running.take() else { return };
        let duration_us = self.now.since(batch.started_at);
        self.purges.next_batch_at = self.now.plus_us(PAUSE_US_MIN.max(PAUSE_FACTOR * duration_us));
        for (rule, Wanted { cause, .. }) in batch.rules {
            *self.counters[rule].purges.entry(cause).or_default() += 1;
            let Rule { table, prefixes, .. } = &self.rules[rule];
            let message = format!("Purged {prefixes:?} for {table}, because {}", cause.explanation());
            self.links.push(Action::Notice(message));
        }
        self.close_link(link);
    }

    fn start_inspection(&mut self) {
        let purges = &mut self.purges;
        let rules: Vec<usize> = purges.wanted.keys().copied().filter(|rule| !purges.is_approved[*rule]).collect();
        if !rules.is_empty() && purges.inspected.is_none() && self.now >= purges.next_inspection_at {
            purges.inspected = Some(rules.clone());
            self.links.push(Action::Inspect { rules });
        }
    }

    /// A purge blocks its connection, so each batch has one of its own.
    fn start_batch(&mut self) {
        let purges = &mut self.purges;
        let Some(master) = self.masters.slot_owners().next() else { return };
        let rules: BTreeMap<usize, Wanted> =
            purges.wanted.extract_if(.., |rule, _| purges.is_approved[*rule]).collect();
        if rules.is_empty() {
            return;
        }
        let mut prefixes: Vec<&String> = rules.keys().flat_map(|rule| &self.rules[*rule].prefixes).collect();
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter.as_str()));
        let link = self.links.connect(self.now, &master.description.address, master.description.hostname.as_deref());
        for prefix in prefixes {
            self.links.send(self.now, link, &["CACHE.PURGE", prefix], Request::Purge);
        }
        purges.running = Some(Batch { link, rules, started_at: self.now });
    }
}
