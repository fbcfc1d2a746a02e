//! Remembers expiry times that no PTTL before a command can show: those of fields, and those of the keys that a script,
//! a pattern of SORT or a search uses without declaring them. Everything here is pure.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::request::{Key, Request};
use crate::base::crc::crc64;
use crate::base::number::parse_i64;

/// At this number, the latest deadline is forgotten.
const DEADLINES_MAX: usize = 200_000;

/// Unix times in milliseconds, each with a hash of its key.
#[derive(Default)]
pub(super) struct Deadlines {
    by_key: BTreeSet<(u64, i64)>,
    by_time: BTreeSet<(i64, u64)>,
    /// The earliest of all deadlines, including the forgotten ones.
    earliest: Option<i64>,
}

impl Deadlines {
    pub(super) fn is_empty(&self) -> bool {
        self.by_time.is_empty()
    }

    pub(super) fn insert(&mut self, key: &Key, deadline: i64) {
        self.earliest = Some(self.earliest.unwrap_or(deadline).min(deadline));
        self.by_key.insert((hash(key), deadline));
        self.by_time.insert((deadline, hash(key)));
        if self.by_time.len() > DEADLINES_MAX
            && let Some((latest, key)) = self.by_time.pop_last()
        {
            self.by_key.remove(&(key, latest));
        }
    }

    /// Gives a key the deadlines of the key from which it was renamed, moved or copied.
    pub(super) fn inherit(&mut self, source: &Key, target: &Key) {
        let inherited: Vec<i64> = self.within(source, i64::MIN..=i64::MAX).collect();
        for deadline in inherited {
            self.insert(target, deadline);
        }
    }

    pub(super) fn has_any(&self, key: &Key, times: RangeInclusive<i64>) -> bool {
        self.within(key, times).next().is_some()
    }

    pub(super) fn has_any_key(&self, times: RangeInclusive<i64>) -> bool {
        self.by_time.range((*times.start(), u64::MIN)..=(*times.end(), u64::MAX)).next().is_some()
    }

    /// Has any deadline ever been at or before this time?
    pub(super) fn has_reached_any(&self, time: i64) -> bool {
        self.earliest.is_some_and(|earliest| earliest <= time)
    }

    pub(super) fn forget_before(&mut self, time: i64) {
        while let Some(&(deadline, key)) = self.by_time.first().filter(|(deadline, _)| *deadline < time) {
            self.by_time.pop_first();
            self.by_key.remove(&(key, deadline));
        }
    }

    fn within(&self, key: &Key, times: RangeInclusive<i64>) -> impl Iterator<Item = i64> {
        self.by_key.range((hash(key), *times.start())..=(hash(key), *times.end())).map(|(_, deadline)| *deadline)
    }
}

fn hash(key: &Key) -> u64 {
    crc64(key.db.into(), &key.name)
}

/// The time at which the request makes its keys expire.
pub(super) fn key_deadline(request: &Request<'_>, now_ms: i64) -> Option<i64> {
    match &*request.name {
        "expire" | "setex" => deadline(b"ex", request.word(2), now_ms),
        "pexpire" | "psetex" => deadline(b"px", request.word(2), now_ms),
        "expireat" => deadline(b"exat", request.word(2), now_ms),
        "pexpireat" => deadline(b"pxat", request.word(2), now_ms),
        "set" => deadline_of_option(request, 3, now_ms),
        "getex" => deadline_of_option(request, 2, now_ms),
        "msetex" => deadline_of_option(request, 2 + 2 * request.keys().len(), now_ms),
        "restore" if request.has_option("absttl") => deadline(b"pxat", request.word(2), now_ms),
        "restore" => deadline(b"px", request.word(2), now_ms),
        _ => None,
    }
}

/// The time at which the request makes fields or members expire.
pub(super) fn field_deadline(request: &Request<'_>, now_ms: i64) -> Option<i64> {
    match &*request.name {
        "hexpire" | "sexpire" => deadline(b"ex", request.word(2), now_ms),
        "hpexpire" | "spexpire" => deadline(b"px", request.word(2), now_ms),
        "hexpireat" | "sexpireat" => deadline(b"exat", request.word(2), now_ms),
        "hpexpireat" | "spexpireat" => deadline(b"pxat", request.word(2), now_ms),
        "hsetex" | "hgetex" | "saddex" => deadline_of_option(request, 2, now_ms),
        _ => None,
    }
}

fn deadline_of_option(request: &Request<'_>, first_option: usize, now_ms: i64) -> Option<i64> {
    let units: [&[u8]; 4] = [b"ex", b"px", b"exat", b"pxat"];
    for position in first_option..request.words.len() {
        if let Some(unit) = units.iter().find(|unit| request.word(position).eq_ignore_ascii_case(unit)) {
            return deadline(unit, request.word(position + 1), now_ms);
        }
    }
    None
}

/// `unit` is one of the options of SET.
fn deadline(unit: &[u8], amount: &[u8], now_ms: i64) -> Option<i64> {
    let amount = parse_i64(amount)?;
    // Such a command fails, deletes at once or sets no TTL. None of that depends on a server's clock.
    if amount <= 0 {
        return None;
    }
    let milliseconds = if unit.starts_with(b"ex") { amount.saturating_mul(1000) } else { amount };
    Some(if unit.ends_with(b"at") { milliseconds } else { now_ms.saturating_add(milliseconds) })
}
