//! Breaks, and their end: once every master is ready, the engine reads all checkpoints, and replays or purges.

use std::collections::BTreeMap;

use super::deletions::{error_of, is_redirect};
use super::links::Request;
use super::masters::Stored;
use super::{Action, Engine, LinkId, TICK_US};
use crate::Digest;
use crate::base::MonoTime;
use crate::checkpoint::{self, Basis, Checkpoint, Coverage, SAME_VALUE, SCRIPT};
use crate::cluster::SlotSet;
use crate::resp::client::Reply;
use crate::source::{Cause, Position, Session, Stream};

/// Each recovery makes the database decode its retained log again, so those that fail soon are spaced out.
const BACKOFF_US_MAX: u64 = 10_000_000;
/// If a session cannot recover within this time, it starts to delete on the masters that it can reach.
const PATIENCE_US: u64 = 2_000_000;

#[derive(Default)]
pub(super) struct Recovery {
    pub(super) phase: Phase,
    /// Distinguishes the replies of this attempt from those of earlier ones.
    pub(super) attempt: u64,
    next_attempt_at: MonoTime,
    backoff_us: u64,
    session_began_at: MonoTime,
    stream_count: u64,
    /// Those of the latest session.
    schemas: Vec<Digest>,
    /// Purges that the checkpoints may not reveal, as after a change of a schema that was reverted. Every recovery
    /// repeats them until new checkpoints are written.
    pub(super) owed_purges: BTreeMap<usize, Cause>,
}

#[derive(Default)]
pub(super) enum Phase {
    #[default]
    Broken,
    Reading(Reading),
    Following,
}

pub(super) struct Reading {
    awaited_replies: usize,
    has_open_slots: bool,
}

impl Recovery {
    pub(super) fn begin_session(&mut self, now: MonoTime, session: &Session) {
        self.session_began_at = now;
        let previous = std::mem::replace(&mut self.schemas, session.schemas.clone());
        for (rule, (old, new)) in previous.iter().zip(&session.schemas).enumerate() {
            if old != new {
                self.owed_purges.insert(rule, Cause::SchemaChanged);
            }
        }
    }

    /// All masters have accepted a checkpoint.
    pub(super) fn note_success(&mut self) {
        self.backoff_us = 0;
        self.owed_purges.clear();
    }

    fn reading(&mut self, attempt: u64) -> Option<&mut Reading> {
        match &mut self.phase {
            Phase::Reading(reading) if attempt == self.attempt => Some(reading),
            _ => None,
        }
    }
}

impl Engine {
    /// Starts a break, and logs its cause.
    pub(super) fn break_off(&mut self, cause: String) {
        self.links.push(Action::Warning(cause));
        self.interrupt();
    }

    pub(super) fn interrupt(&mut self) {
        self.recovery.phase = Phase::Broken;
        // The purge may be waiting for a master that has failed.
        if let Some(link) = self.purges.running_link() {
            self.close_link(link);
        }
    }

    pub(super) fn try_recovery(&mut self) {
        let Some(session) = &self.session else { return };
        if self.stream.is_none() && self.now.since(self.recovery.session_began_at) > PATIENCE_US {
            self.begin_stream(session.fallback, BTreeMap::new());
        }
        let is_due = matches!(self.recovery.phase, Phase::Broken) && self.now >= self.recovery.next_attempt_at;
        if is_due && self.masters.are_complete() {
            self.read_checkpoints();
        }
    }

    pub(super) fn collect_checkpoint(&mut self, link: LinkId, attempt: u64, reply: Reply) {
        let Some(reading) = self.recovery.reading(attempt) else { return };
        let Some(master) = self.masters.of_link(link) else { return };
        let value = match reply {
            Reply::Bulk(value) => value,
            // The checkpoint's slot is being migrated, which the reply to CLUSTER NODES shows too.
            _ if error_of(&reply).starts_with("ASK ") => Vec::new(),
            _ if is_redirect(&error_of(&reply)) && self.scout.is_some() => {
                self.interrupt();
                return;
            }
            _ => {
                self.fail_link(link, &error_of(&reply));
                return;
            }
        };
        master.stored = checkpoint::key(&self.name, &master.description.slots).map(|key| Stored { key, value });
        master.covered = None;
        master.verified_at = self.now;
        reading.awaited_replies -= 1;
        self.finish_recovery();
    }

    pub(super) fn collect_open_slots(&mut self, attempt: u64, open_slots: &SlotSet) {
        let Some(reading) = self.recovery.reading(attempt) else { return };
        reading.has_open_slots |= !open_slots.is_empty();
        reading.awaited_replies -= 1;
        self.finish_recovery();
    }

    fn read_checkpoints(&mut self) {
        self.recovery.attempt += 1;
        let attempt = self.recovery.attempt;
        let mut awaited_replies = 0;
        for master in self.masters.slot_owners() {
            let key = checkpoint::key(&self.name, &master.description.slots);
            let (Some(key), Some(link), Some(replid)) = (key, master.link, &master.replid) else { continue };
            let words = ["EVAL", SCRIPT, "1", &key, replid, SAME_VALUE, ""];
            self.links.send(self.now, link, &words, Request::ReadCheckpoint { attempt });
            awaited_replies += 1;
            // Only a node's own reply shows its open slots. It also shows whether the masters agree.
            if self.scout.is_some() {
                self.links.send(self.now, link, &["CLUSTER", "NODES"], Request::Nodes { attempt: Some(attempt) });
                awaited_replies += 1;
            }
        }
        self.recovery.phase = Phase::Reading(Reading { awaited_replies, has_open_slots: false });
    }

    fn finish_recovery(&mut self) {
        let Phase::Reading(Reading { awaited_replies: 0, has_open_slots }) = self.recovery.phase else { return };
        let Some(session) = &self.session else { return };
        let stored = self.masters.slot_owners().map(|master| master.stored.as_ref());
        let checkpoints: Vec<Option<Checkpoint>> = stored.map(|stored| Checkpoint::parse(&stored?.value)).collect();
        for (index, rule) in self.rules.iter().enumerate() {
            if checkpoints.iter().flatten().any(|checkpoint| checkpoint.basis.has_rule(rule.digest)) {
                self.purges.approve(index);
            }
        }
        let coverage = if has_open_slots {
            // The target of a key-by-key migration may have no checkpoint.
            Err(Cause::SlotsMoved)
        } else {
            self.replayable_coverage(session, &checkpoints)
        };
        match coverage {
            Ok(Coverage { lowest, bookmark, outdated }) => {
                self.links.push(Action::Notice("Replaying the log from the checkpoints".to_owned()));
                self.progress.begin_stream(Some(lowest));
                let mut purges = self.recovery.owed_purges.clone();
                purges.extend(outdated);
                self.bookmark = bookmark;
                self.begin_stream(Some(lowest.position), purges);
            }
            Err(cause) => {
                self.links.push(Action::Notice(format!("Starting with a purge, because {}", cause.explanation())));
                self.progress.begin_stream(None);
                self.begin_stream(None, (0..self.rules.len()).map(|rule| (rule, cause)).collect());
            }
        }
        let recovery = &mut self.recovery;
        recovery.phase = Phase::Following;
        recovery.backoff_us = (2 * recovery.backoff_us).clamp(TICK_US, BACKOFF_US_MAX);
        recovery.next_attempt_at = self.now.plus_us(recovery.backoff_us);
    }

    fn replayable_coverage(&self, session: &Session, checkpoints: &[Option<Checkpoint>]) -> Result<Coverage, Cause> {
        let coverage = Basis::new(session, self.masters.layout(), &self.rules).coverage(checkpoints)?;
        // A checkpoint beyond the end of the log comes from before a restore of the database.
        let retained = self.progress.confirmed()..=self.progress.end_of_log();
        if retained.contains(&coverage.lowest.position) { Ok(coverage) } else { Err(Cause::LogUnavailable) }
    }

    /// The new stream delivers again whatever the previous one has left unfinished.
    fn begin_stream(&mut self, from: Option<Position>, purges: BTreeMap<usize, Cause>) {
        self.recovery.stream_count += 1;
        self.stream = Some(Stream { id: self.recovery.stream_count, from, must_settle: !purges.is_empty() });
        self.deletions.clear_delayed();
        let serial = self.take_serial();
        self.purges.restart(purges, serial);
    }
}
