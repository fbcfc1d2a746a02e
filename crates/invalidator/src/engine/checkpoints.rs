//! Writes the checkpoints. Each goes over the link that has carried its master's deletions, and succeeds only if that
//! master still has the history and the checkpoint that the engine knows.

use super::deletions::{error_of, is_redirect};
use super::links::Request;
use super::masters::Stored;
use super::recovery::Phase;
use super::{Engine, LinkId};
use crate::checkpoint::{self, ANY_VALUE, Basis, Checkpoint, SCRIPT};
use crate::resp::client::Reply;
use crate::source::Sample;

/// A checkpoint that awaits its reply.
pub(super) struct Write {
    /// The recovery attempt after which it was sent.
    attempt: u64,
    key: String,
    value: String,
    sample: Sample,
}

impl Engine {
    pub(super) fn write_checkpoints(&mut self) {
        let oldest = [self.links.oldest_deletion(), self.deletions.oldest(), self.purges.oldest()];
        let finished = self.progress.advance(oldest.into_iter().flatten().min().unwrap_or(u64::MAX));
        if self.obstacle().is_some() {
            // The wait for an operator may be long. Its end costs a purge, instead of the database's disk.
            if let Some(position) = self.progress.reached() {
                self.progress.release(self.now, position);
            }
            return;
        }
        let (Some(sample), Some(session)) = (finished, &self.session) else { return };
        if !self.masters.are_complete() {
            return;
        }
        let basis = Basis::new(session, self.masters.layout(), &self.rules);
        let value = Checkpoint { basis, sample, bookmark: self.progress.bookmark().to_owned() }.to_string();
        self.delete_former_checkpoints();
        for master in self.masters.all.iter_mut().filter(|master| !master.is_writing) {
            let key = checkpoint::key(&self.name, &master.description.slots);
            let (Some(key), Some(link), Some(replid)) = (key, master.link, &master.replid) else { continue };
            let expected = match &master.stored {
                Some(stored) => String::from_utf8_lossy(&stored.value),
                None => ANY_VALUE.into(),
            };
            let write = Write { attempt: self.recovery.attempt, key: key.clone(), value: value.clone(), sample };
            let words = ["EVAL", SCRIPT, "1", &key, replid, &expected, &value];
            self.links.send(self.now, link, &words, Request::WriteCheckpoint(write));
            master.is_writing = true;
        }
        let covered: Option<Vec<Sample>> = self.masters.slot_owners().map(|master| master.covered).collect();
        if let Some(lowest) = covered.and_then(|covered| covered.into_iter().min()) {
            self.progress.cover(self.now, lowest);
            self.recovery.note_success();
        }
    }

    pub(super) fn finish_checkpoint(&mut self, link: LinkId, write: Write, reply: Reply) {
        let Some(master) = self.masters.of_link(link) else { return };
        master.is_writing = false;
        if write.attempt != self.recovery.attempt || !matches!(self.recovery.phase, Phase::Following) {
            return;
        }
        match reply {
            Reply::Bulk(previous) if master.stored.as_ref().is_some_and(|stored| stored.value != previous) => {
                let address = &master.description.address;
                let cause = format!("The checkpoint on {address} was deleted, evicted or overwritten");
                self.break_off(cause);
            }
            Reply::Bulk(_) => {
                master.stored = Some(Stored { key: write.key, value: write.value.into_bytes() });
                master.covered = Some(write.sample);
                master.verified_at = self.now;
            }
            _ if is_redirect(&error_of(&reply)) && self.scout.is_some() => self.request_nodes(link, None),
            _ => self.fail_link(link, &error_of(&reply)),
        }
    }

    /// A checkpoint moves with its slot, and a master's lowest slot can change. Either way the master needs a new key.
    fn delete_former_checkpoints(&mut self) {
        let masters = &mut self.masters.all;
        let keys: Vec<Option<String>> =
            masters.iter().map(|master| checkpoint::key(&self.name, &master.description.slots)).collect();
        let mut former = Vec::new();
        for (master, key) in masters.iter_mut().zip(&keys).filter(|(master, _)| !master.is_writing) {
            former.extend(master.stored.take_if(|stored| Some(&stored.key) != key.as_ref()));
        }
        for Stored { key, .. } in former {
            if !keys.iter().flatten().any(|present| *present == key) {
                let serial = self.take_serial();
                self.delete_once(key.into_bytes(), None, serial);
            }
        }
    }
}
