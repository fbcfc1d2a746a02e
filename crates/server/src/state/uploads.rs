//! Decides which *uploads* may be read. An upload is a request with a long argument, from the first byte of that
//! argument until the request executes.
//!
//! An upload reserves its announced size before it is read. Without room for that, it stays in its socket. The oldest
//! upload that lacks room is *exempt*, so one of them always proceeds. A reservation evicts nothing; only the bytes that
//! arrive do.
//!
//! An upload that the proxy port has *forwarded* to another shard takes its room until that shard answers.
//!
//! Deliberately absent: sockets, the size of the room, and closing (`service::memory::uploads`).

use std::collections::BTreeMap;

use super::ClientId;
use crate::base::MonoTime;

/// An upload has stalled if less than `PROGRESS_BYTES` have arrived in `STALL_US`.
const PROGRESS_BYTES: usize = 16 * 1024;
const STALL_US: u64 = 5_000_000;
/// How long a peak of the reservations counts as recent.
const PEAK_US: u64 = 10_000_000;

#[derive(Debug, Default)]
pub(crate) struct Uploads {
    /// By their numbers, which rise with their starts.
    by_age: BTreeMap<u64, Upload>,
    numbers: BTreeMap<ClientId, u64>,
    last_number: u64,
    /// The number of the upload that needs no room, until it ends.
    exempt: Option<u64>,
    /// The sum of all reservations.
    reserved_bytes: usize,
    /// The most bytes that were recently reserved when an upload completed, and that time.
    peak_bytes: usize,
    peak_at: MonoTime,
    forwarded_bytes: usize,
    waiting_count: usize,
    /// The bytes that all uploads but the exempt one may reserve. None until the process has been measured.
    room_bytes: Option<usize>,
    /// May a waiting upload fit now?
    has_new_room: bool,
    /// The time of the last call of `stalled`.
    checked_at: MonoTime,
}

#[derive(Debug)]
struct Upload {
    client: ClientId,
    /// The size of the request up to the end of its latest long argument.
    announced_bytes: usize,
    /// The upload waits while this is less than `announced_bytes`.
    reserved_bytes: usize,
    progress: Progress,
}

/// When an upload had last made progress, and the bytes that had arrived then.
#[derive(Clone, Copy, Debug)]
struct Progress {
    at: MonoTime,
    received_bytes: usize,
}

impl Uploads {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_age.is_empty()
    }

    /// The most bytes that uploads have recently held at once.
    pub(crate) fn recent_peak_bytes(&self, now: MonoTime) -> usize {
        if now.since(self.peak_at) < PEAK_US { self.peak_bytes } else { 0 }
    }

    /// Does any upload wait for a reservation?
    #[inline]
    fn has_waiting(&self) -> bool {
        self.waiting_count > 0
    }

    /// May `admit_waiting` admit an upload, once `set_forwarded` has been called with `forwarded_bytes`?
    #[inline]
    pub(crate) fn may_admit(&self, forwarded_bytes: usize) -> bool {
        self.has_waiting() && (self.has_new_room || forwarded_bytes < self.forwarded_bytes)
    }

    /// Whether this client's upload waits for a reservation. None if it has no upload.
    pub(crate) fn is_waiting(&self, client: ClientId) -> Option<bool> {
        self.by_age.get(self.numbers.get(&client)?).map(Upload::is_waiting)
    }

    /// The clients whose uploads have their reservations, oldest first.
    pub(crate) fn admitted(&self) -> impl Iterator<Item = ClientId> {
        self.by_age.values().filter(|upload| !upload.is_waiting()).map(|upload| upload.client)
    }

    /// The clients whose admitted uploads have stalled, if others wait. Call it at least once per second.
    pub(crate) fn stalled(&mut self, now: MonoTime) -> Vec<ClientId> {
        // No socket was read while the server itself was blocked or frozen.
        let was_blocked = now.since(std::mem::replace(&mut self.checked_at, now)) > STALL_US / 2;
        if was_blocked {
            for upload in self.by_age.values_mut() {
                upload.progress.at = now;
            }
        }
        if !self.has_waiting() {
            return Vec::new();
        }
        let admitted = self.by_age.values().filter(|upload| !upload.is_waiting());
        admitted.filter(|upload| now.since(upload.progress.at) >= STALL_US).map(|upload| upload.client).collect()
    }

    pub(crate) fn set_room(&mut self, room_bytes: usize) {
        self.has_new_room |= self.room_bytes.is_some_and(|old| room_bytes > old);
        self.room_bytes = Some(room_bytes);
    }

    pub(crate) fn set_forwarded(&mut self, forwarded_bytes: usize) {
        self.has_new_room |= forwarded_bytes < self.forwarded_bytes;
        self.forwarded_bytes = forwarded_bytes;
    }

    /// Records that a client has sent `received_bytes` of a request that has at least `announced_bytes`.
    pub(crate) fn handle_input(
        &mut self,
        now: MonoTime,
        client: ClientId,
        received_bytes: usize,
        announced_bytes: usize,
    ) {
        let progress = Progress { at: now, received_bytes };
        let number = *self.numbers.entry(client).or_insert_with(|| {
            self.last_number += 1;
            self.last_number
        });
        let new = Upload { client, announced_bytes: 0, reserved_bytes: 0, progress };
        let upload = self.by_age.entry(number).or_insert(new);
        if received_bytes >= upload.progress.received_bytes + PROGRESS_BYTES {
            upload.progress = progress;
        }
        if announced_bytes > upload.announced_bytes {
            self.waiting_count += usize::from(!upload.is_waiting());
            upload.announced_bytes = announced_bytes;
            // The exemption is for the oldest waiting upload, which `admit_waiting` finds.
            let may_be_exempt = self.waiting_count == 1;
            self.try_admit(now, number, may_be_exempt);
        }
    }

    /// Restarts the measurement of a client's progress, because the server itself has held its upload back.
    pub(crate) fn excuse(&mut self, now: MonoTime, client: ClientId) {
        if let Some(upload) = self.numbers.get(&client).and_then(|number| self.by_age.get_mut(number)) {
            upload.progress.at = now;
        }
    }

    /// Ends a client's upload, if it has one, because all of it has arrived.
    pub(crate) fn complete(&mut self, now: MonoTime, client: ClientId) {
        let Some(upload) = self.numbers.get(&client).and_then(|number| self.by_age.get(number)) else { return };
        // A larger reservation may never be filled, so it counts in full only when its own upload completes.
        let concurrent_bytes = self.reserved_bytes.min(upload.reserved_bytes.saturating_mul(self.by_age.len()));
        if concurrent_bytes >= self.recent_peak_bytes(now) {
            self.peak_bytes = concurrent_bytes;
            self.peak_at = now;
        }
        self.remove(client);
    }

    /// Ends a client's upload, if it has one.
    pub(crate) fn remove(&mut self, client: ClientId) {
        let Some(number) = self.numbers.remove(&client) else { return };
        let Some(upload) = self.by_age.remove(&number) else { return };
        self.exempt.take_if(|exempt| *exempt == number);
        self.reserved_bytes -= upload.reserved_bytes;
        self.waiting_count -= usize::from(upload.is_waiting());
        self.has_new_room = true;
    }

    /// Admits the waiting uploads that fit now, oldest first. Returns their clients.
    pub(crate) fn admit_waiting(&mut self, now: MonoTime) -> Vec<ClientId> {
        let mut admitted = Vec::new();
        self.has_new_room = false;
        let waiting = self.by_age.iter().filter(|(_, upload)| upload.is_waiting());
        let waiting: Vec<(u64, ClientId)> = waiting.map(|(&number, upload)| (number, upload.client)).collect();
        for (number, client) in waiting {
            let may_be_exempt = true;
            if self.try_admit(now, number, may_be_exempt) {
                admitted.push(client);
            }
        }
        admitted
    }

    /// Reserves the announced size of a waiting upload, if there is room. Returns whether there was.
    fn try_admit(&mut self, now: MonoTime, number: u64, may_be_exempt: bool) -> bool {
        let exempt = self.exempt.and_then(|exempt| self.by_age.get(&exempt));
        let used_bytes = self.reserved_bytes - exempt.map_or(0, |exempt| exempt.reserved_bytes);
        let Some(upload) = self.by_age.get_mut(&number) else { return false };
        let added_bytes = upload.announced_bytes - upload.reserved_bytes;
        let room_bytes = self.room_bytes.unwrap_or(usize::MAX);
        let fits = used_bytes + self.forwarded_bytes + added_bytes <= room_bytes;
        // Forwarded uploads end without this node's help, so no exemption is needed to get past them.
        let awaits_answers = self.forwarded_bytes > room_bytes;
        if !fits && !awaits_answers && may_be_exempt && self.exempt.is_none() {
            self.exempt = Some(number);
            self.has_new_room = true;
        }
        if !fits && self.exempt != Some(number) {
            return false;
        }
        upload.reserved_bytes = upload.announced_bytes;
        upload.progress.at = now;
        self.reserved_bytes += added_bytes;
        self.waiting_count -= 1;
        true
    }
}

impl Upload {
    fn is_waiting(&self) -> bool {
        self.reserved_bytes < self.announced_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: MonoTime = MonoTime(0);

    /// Begins uploads of these sizes in a room of 100 bytes. Their clients are numbered from zero.
    fn announce(sizes: &[usize]) -> Uploads {
        let mut uploads = Uploads::default();
        uploads.set_room(100);
        for (client, &bytes) in sizes.iter().enumerate() {
            uploads.handle_input(START, ClientId(client as u64), 0, bytes);
        }
        uploads
    }

    fn admitted(uploads: &Uploads) -> Vec<u64> {
        uploads.admitted().map(|client| client.0).collect()
    }

    #[test]
    fn the_oldest_upload_without_room_proceeds_and_leaves_the_room_to_the_others() {
        let mut uploads = announce(&[1000, 500, 60, 60, 40]);
        assert_eq!(admitted(&uploads), [0, 2, 4]);
        uploads.remove(ClientId(2));
        assert_eq!(uploads.admit_waiting(START), [ClientId(3)]);
        uploads.remove(ClientId(0));
        assert_eq!(uploads.admit_waiting(START), [ClientId(1)]);
        assert!(!uploads.has_waiting());
    }

    #[test]
    fn forwarded_uploads_take_room_until_they_are_answered() {
        let mut uploads = announce(&[1000, 500, 500]);
        uploads.remove(ClientId(0));
        uploads.set_forwarded(1000);
        assert_eq!(uploads.admit_waiting(START), []);
        assert!(!uploads.may_admit(1000) && uploads.may_admit(0));
        uploads.set_forwarded(0);
        assert_eq!(uploads.admit_waiting(START), [ClientId(1)]);
    }

    #[test]
    fn only_uploads_that_complete_raise_the_recent_peak() {
        let mut uploads = announce(&[1000, 10, 20, 20]);
        assert_eq!(uploads.recent_peak_bytes(START), 0);
        uploads.complete(START, ClientId(1));
        assert_eq!(uploads.recent_peak_bytes(START), 40);
        uploads.remove(ClientId(0));
        assert_eq!(uploads.recent_peak_bytes(START), 40);
        let later = MonoTime(PEAK_US);
        assert_eq!(uploads.recent_peak_bytes(later), 0);
        uploads.complete(later, ClientId(2));
        assert_eq!(uploads.recent_peak_bytes(later), 40);
    }

    #[test]
    fn a_small_upload_does_not_hold_back_one_that_exceeds_the_room() {
        assert_eq!(admitted(&announce(&[10, 1000])), [0, 1]);
    }

    #[test]
    fn each_long_argument_of_a_request_needs_room_and_keeps_its_age() {
        let mut uploads = announce(&[30, 30, 30]);
        for client in [0, 2, 1] {
            uploads.handle_input(START, ClientId(client), 30, 200);
        }
        assert_eq!(admitted(&uploads), [0]);
        uploads.remove(ClientId(0));
        assert_eq!(uploads.admit_waiting(START), [ClientId(1)]);
    }

    #[test]
    fn only_an_admitted_upload_that_barely_grows_has_stalled() {
        let mut uploads = announce(&[1 << 20, 50, 1 << 20]);
        let later = MonoTime(STALL_US / 2);
        uploads.handle_input(later, ClientId(0), PROGRESS_BYTES, 1 << 20);
        uploads.handle_input(later, ClientId(1), 1, 50);
        assert_eq!(uploads.stalled(later), []);
        assert_eq!(uploads.stalled(MonoTime(STALL_US - 1)), []);
        assert_eq!(uploads.stalled(MonoTime(STALL_US)), [ClientId(1)]);
        uploads.excuse(later, ClientId(1));
        assert_eq!(uploads.stalled(MonoTime(STALL_US)), []);
        assert_eq!(uploads.stalled(MonoTime(10 * STALL_US)), [], "the server itself was blocked");
    }
}
