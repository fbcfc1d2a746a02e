//! Turns finished deletions into positions of the log: the one for the next checkpoints, the one that the database may
//! discard, and the lag.

use std::collections::VecDeque;

use crate::Digest;
use crate::base::MonoTime;
use crate::source::{Position, Sample, Session};

/// The log is kept for this long behind the checkpoints, so that a promoted replica of the cache can be replayed.
const RETENTION_US: u64 = 60_000_000;
/// The length of `marks` and `samples`. Beyond it, the newest entry is replaced, which makes progress coarser.
const ENTRIES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Progress {
    identity: Option<Digest>,
    /// The stream's latest report. It joins `marks` once per tick.
    latest: Option<Mark>,
    marks: VecDeque<Mark>,
    /// The newest mark of this stream whose deletions and purges have all finished.
    finished: Option<Mark>,
    /// The samples beyond `finished`.
    samples: VecDeque<Sample>,
    /// The time of the newest sample that `finished` covers.
    finished_ms: u64,
    /// The same for the checkpoints.
    covered_ms: Option<u64>,
    /// When the first session began. The lag counts from then until there are checkpoints.
    started_ms: Option<u64>,
    newest_sample: Sample,
    sampled_at: MonoTime,
    /// The positions that can be confirmed after `RETENTION_US`.
    releases: VecDeque<(MonoTime, Position)>,
    confirmed: Position,
}

/// The log has been applied up to `position` once all serial numbers below `serial` have finished.
#[derive(Clone)]
struct Mark {
    position: Position,
    bookmark: String,
    serial: u64,
}

impl Progress {
    pub(super) fn begin_session(&mut self, now: MonoTime, session: &Session) {
        if self.identity.replace(session.identity) != Some(session.identity) {
            self.releases.clear();
        }
        self.releases.retain(|(_, position)| *position <= session.present.position);
        self.confirmed = session.oldest;
        self.started_ms.get_or_insert(session.present.unix_ms);
        self.samples.clear();
        self.add_sample(now, session.present);
    }

    /// Begins a stream that replays from the lowest checkpoint, or else from the present.
    pub(super) fn begin_stream(&mut self, lowest: Option<Sample>) {
        self.latest = None;
        self.marks.clear();
        self.finished = None;
        self.releases.retain(|(_, position)| lowest.is_none_or(|lowest| *position <= lowest.position));
        if let Some(lowest) = lowest {
            self.covered_ms = Some(lowest.unix_ms);
        }
        self.finished_ms = self.covered_ms.or(self.started_ms).unwrap_or_default();
    }

    pub(super) fn add_sample(&mut self, now: MonoTime, sample: Sample) {
        self.newest_sample = sample;
        self.sampled_at = now;
        push_bounded(&mut self.samples, sample);
    }

    pub(super) fn reach(&mut self, position: Position, bookmark: String, serial: u64) {
        self.latest = Some(Mark { position, bookmark, serial });
    }

    /// The newest position of the stream, whether or not its deletions have finished.
    pub(super) fn reached(&self) -> Option<Position> {
        self.latest.as_ref().map(|mark| mark.position)
    }

    /// What the next checkpoints may say, given the lowest serial number that has not finished.
    pub(super) fn advance(&mut self, unfinished: u64) -> Option<Sample> {
        push_bounded(&mut self.marks, self.latest.clone()?);
        while let Some(mark) = self.marks.pop_front_if(|mark| mark.serial <= unfinished) {
            self.finished = Some(mark);
        }
        let position = self.finished.as_ref()?.position;
        while let Some(sample) = self.samples.pop_front_if(|sample| sample.position <= position) {
            self.finished_ms = sample.unix_ms;
        }
        Some(Sample { position, unix_ms: self.finished_ms })
    }

    /// The bookmark of the position that `advance` has returned.
    pub(super) fn bookmark(&self) -> &str {
        self.finished.as_ref().map_or("", |mark| &mark.bookmark)
    }

    /// Records what all checkpoints have reached.
    pub(super) fn cover(&mut self, now: MonoTime, lowest: Sample) {
        self.covered_ms = Some(lowest.unix_ms);
        self.release(now, lowest.position);
    }

    /// Nothing is confirmed between two calls, so the retained log outlasts an outage of the cache.
    pub(super) fn release(&mut self, now: MonoTime, position: Position) {
        self.releases.push_back((now, position));
        while let Some((_, old)) = self.releases.pop_front_if(|(at, _)| now.since(*at) >= RETENTION_US) {
            self.confirmed = self.confirmed.max(old);
        }
    }

    pub(super) fn confirmed(&self) -> Position {
        self.confirmed
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        self.covered_ms.is_some()
    }

    pub(super) fn end_of_log(&self) -> Position {
        self.newest_sample.position
    }

    pub(super) fn lag_ms(&self, now: MonoTime) -> Option<u64> {
        let clock_ms = self.newest_sample.unix_ms.saturating_add(now.since(self.sampled_at) / 1000);
        Some(clock_ms.saturating_sub(self.covered_ms.or(self.started_ms)?))
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, entry: T) {
    queue.truncate(ENTRIES_MAX - 1);
    queue.push_back(entry);
}
