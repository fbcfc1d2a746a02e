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
        "set" | "cache.set" => deadline_of_option(request, 3, now_ms),
        "getex" | "increx" | "cache.absent" => deadline_of_option(request, 2, now_ms),
        "msetex" => deadline_of_option(request, 2 + 2 * request.keys().len(), now_ms),
        "restore" | "restore-asking" if request.has_option("absttl") => deadline(b"pxat", request.word(2), now_ms),
        "restore" | "restore-asking" => deadline(b"px", request.word(2), now_ms),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ArgKind, Argument, Flags};
    use crate::state::CommandTable;

    const NOW_MS: i64 = 1_000_000;

    fn deadline_of(line: &str) -> Option<i64> {
        let request = Request::of(line);
        key_deadline(&request, NOW_MS).or(field_deadline(&request, NOW_MS))
    }

    /// The deadline that the value 7 gives, if this argument looks like an expiry time.
    fn deadline_for_seven(argument: &Argument) -> Option<i64> {
        let is_seconds = argument.name.contains("seconds") && !argument.name.contains("milliseconds");
        let amount_ms = if is_seconds { 7000 } else { 7 };
        match (argument.kind, argument.token) {
            (ArgKind::UnixTime, _) => Some(amount_ms),
            (ArgKind::Integer, Some("EX" | "PX")) => Some(NOW_MS + amount_ms),
            (ArgKind::Integer, None) if argument.name.ends_with("seconds") || argument.name == "ttl" => {
                Some(NOW_MS + amount_ms)
            }
            _ => None,
        }
    }

    /// The shortest words for an argument that contain `expiry`, and its shortest words otherwise.
    fn spell(argument: &Argument, expiry: &Argument) -> String {
        let is_needed = |part: &&Argument| !part.is_optional || leaves(part).contains(&expiry);
        let value = match argument.kind {
            _ if argument == expiry => " 7".to_owned(),
            ArgKind::PureToken => String::new(),
            ArgKind::Block(parts) => parts.iter().filter(is_needed).map(|part| spell(part, expiry)).collect(),
            ArgKind::OneOf(choices) => {
                spell(choices.iter().find(|choice| leaves(choice).contains(&expiry)).unwrap_or(&choices[0]), expiry)
            }
            _ => " 1".to_owned(),
        };
        argument.token.map_or(String::new(), |token| format!(" {token}")) + &value
    }

    fn leaves(argument: &Argument) -> Vec<&Argument> {
        match argument.kind {
            ArgKind::Block(parts) | ArgKind::OneOf(parts) => parts.iter().flat_map(leaves).collect(),
            _ => vec![argument],
        }
    }

    #[test]
    fn every_write_with_an_expiry_argument_has_its_deadline() {
        // Its TIME is the time of a delivery.
        let exempt = ["xclaim"];
        let mut checked_count = 0;
        let mut wrong = Vec::new();
        for (_, entry) in CommandTable::new(crate::commands::FAMILIES).iter() {
            let info = entry.info();
            if !info.flags.has(Flags::WRITE) || exempt.contains(&entry.full_name.as_str()) {
                continue;
            }
            for expiry in info.arguments.iter().flat_map(leaves) {
                let Some(expected) = deadline_for_seven(expiry) else { continue };
                let all = Argument { kind: ArgKind::Block(info.arguments), token: None, ..*expiry };
                let line = entry.full_name.replace('|', " ") + &spell(&all, expiry);
                checked_count += 1;
                if deadline_of(&line) != Some(expected) {
                    wrong.push(line);
                }
            }
        }
        assert!(wrong.is_empty(), "add these to key_deadline or field_deadline: {wrong:#?}");
        assert!(checked_count >= 40, "{checked_count}");
    }

    #[test]
    fn only_a_positive_option_gives_a_deadline() {
        for (line, expected) in [
            ("SET ex ex PX 5", Some(NOW_MS + 5)),
            ("SET key ex 5", None),
            ("SET key value KEEPTTL", None),
            ("MSETEX 2 a ex b px EX 5", Some(NOW_MS + 5000)),
            ("RESTORE key 5 payload ABSTTL", Some(5)),
            ("RESTORE key 0 payload", None),
            ("EXPIRE key -1", None),
            ("EXPIRE key soon", None),
            ("EXPIRE key 9223372036854775807", Some(i64::MAX)),
        ] {
            assert_eq!(deadline_of(line), expected, "{line}");
        }
    }

    #[test]
    fn deadlines_follow_their_key_until_they_are_forgotten() {
        let [source, target, other_db] =
            [(0, b"a"), (0, b"b"), (1, b"a")].map(|(db, name)| Key { db, name: name.to_vec() });
        let mut deadlines = Deadlines::default();
        deadlines.insert(&source, 100);
        deadlines.inherit(&source, &target);
        assert!(deadlines.has_any(&target, 100..=100));
        assert!(!deadlines.has_any(&target, 101..=200));
        assert!(!deadlines.has_any(&other_db, 0..=200));
        deadlines.forget_before(101);
        assert!(!deadlines.has_any_key(0..=200));
        assert!(deadlines.has_reached_any(100));
        assert!(!deadlines.has_reached_any(99));
    }
}
