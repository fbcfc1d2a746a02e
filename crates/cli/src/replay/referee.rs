//! Turns the result of a batch into verdicts.
//!
//! A request is *in doubt* if correct servers may have executed it differently, for example because its key was about to
//! expire. Its reply is then unchecked if it differs. Its keys are compared afterwards. If one differs, it is realigned,
//! and the request is unchecked although its reply was equal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::Pair;
use super::choice::has_choice;
use super::deadlines::{Deadlines, field_deadline, key_deadline};
use super::exchange::Exchange;
use super::expiry::{Expiry, MISSING, PERSISTENT, Timing};
use super::link::Target;
use super::observer::{Calls, has_generated_id};
use super::port::{Port, Slots, refusal_of_scripts_slots};
use super::realign::Aligner;
use super::reply::Reply;
use super::report::Report;
use super::request::{Batch, Key, Request};
use super::verdict::{Page, Reason, Verdict, differs_only_in_integers, is_refusal, judge};
use crate::admin::Result;
use crate::base::crc::crc64;
use crate::base::number::parse_u64;
use crate::spec::Group;

/// How long Redis usually takes to delete an expired key or field that no command reads. Until then, HLEN counts the
/// field, and RediSearch 2.10 finds the key.
const DELETION_MS: i64 = 300;
/// The bounds of `Referee::earlier_writes`.
const SCRIPTS_MAX: usize = 1000;
const KEYS_PER_SCRIPT_MAX: usize = 16;

pub(super) struct Referee {
    pub(super) report: Report,
    pub(super) aligner: Aligner,
    expiry: Expiry,
    field_deadlines: Deadlines,
    key_deadlines: Deadlines,
    /// Some keys that each script has written, by a hash of its name. Only the reference is observed, and a script in
    /// doubt may have taken another branch on the candidate.
    earlier_writes: BTreeMap<u64, BTreeSet<Key>>,
    /// None unless the candidate is a proxy port.
    pub(super) port: Option<Port>,
}

/// What happened to a batch.
pub(super) struct Round {
    /// The keys to which the TTLs of `exchanges` belong.
    pub(super) keys: Vec<Key>,
    pub(super) exchanges: Pair<Exchange>,
    pub(super) calls: Calls,
    pub(super) timing: Timing,
    /// Whether a watched key may have changed on only one server.
    pub(super) has_disturbed_watch: bool,
}

struct Ruling {
    verdict: Verdict,
    /// None if the request's transaction was aborted.
    replies: Option<Pair<Reply>>,
    /// The keys that the request may have written differently, and why.
    suspects: Option<(BTreeSet<Key>, Reason)>,
}

impl Referee {
    pub(super) fn connect(targets: &Pair<Target>, report: Report) -> Result<Referee> {
        let mut aligner = Aligner::connect(targets)?;
        let port = if targets.candidate.is_proxy() { Some(aligner.port()?) } else { None };
        Ok(Referee {
            report,
            aligner,
            expiry: Expiry::default(),
            field_deadlines: Deadlines::default(),
            key_deadlines: Deadlines::default(),
            earlier_writes: BTreeMap::new(),
            port,
        })
    }

    pub(super) fn finish(mut self) -> Report {
        self.report.skew = self.expiry.skew();
        self.report.copied_keys = self.aligner.copied_count;
        self.report.deleted_keys = self.aligner.deleted_count;
        self.report
    }

    /// Call this for each line of the recording.
    pub(super) fn note_databases(&mut self, request: &Request<'_>) {
        let named = match &*request.name {
            "select" => parse_u64(request.word(1)),
            "swapdb" => parse_u64(request.word(1)).max(parse_u64(request.word(2))),
            _ => request.transfer().map(|[_, destination]| destination.db.into()),
        };
        // A request for a database that the reference lacks has failed on the recorded server too.
        let existing = named.filter(|db| *db < self.aligner.database_count).unwrap_or(0);
        self.report.highest_db = self.report.highest_db.max(existing).max(request.db.into());
    }

    pub(super) fn record_subscription(&mut self, request: &Request<'_>, replies: &Pair<Reply>) {
        self.report.add(request, self.judge(request, replies, 0), replies);
    }

    pub(super) fn record(&mut self, batch: &Batch<'_>, round: &Round) -> Result<()> {
        self.note_deadlines(batch, round);
        let mut doubts: BTreeMap<Key, Reason> = BTreeMap::new();
        doubts.extend(self.expiring_keys(round).into_iter().map(|key| (key, Reason::Expiry)));
        let transaction_doubt = self.record_end(batch, round, !doubts.is_empty());
        let mut rulings = Vec::with_capacity(batch.requests.len());
        for (index, request) in batch.requests.iter().enumerate() {
            let mut replies = replies_at(batch, round, index);
            if let Some(replies) = &mut replies
                && !is_refusal(&replies.candidate)
                && let Some(refusal) = self.hidden_refusal(request, &round.calls)
            {
                replies.candidate = refusal;
            }
            if transaction_doubt.is_some() && request.is_flush() {
                // The transaction's later writes are suspects, and are realigned below.
                self.aligner.repeat_flush(request, &has_executed(round, index))?;
            }
            let ruling = self.rule(batch, request, replies, round, &doubts, transaction_doubt)?;
            // The later commands of a transaction may have read these keys.
            if let Some((keys, reason)) = &ruling.suspects {
                doubts.extend(keys.iter().map(|key| (key.clone(), *reason)));
            }
            if request.is_script() {
                doubts.extend(round.calls.generated_keys.iter().map(|key| (key.clone(), Reason::VaryingScript)));
            }
            rulings.push(ruling);
        }
        let diverged = self.realign(&rulings, round)?;
        let misses = misses(batch, round);
        for (index, (request, ruling)) in batch.requests.iter().zip(&rulings).enumerate() {
            let Some(replies) = &ruling.replies else {
                self.report.add_skipped(request, Reason::AbortedTransaction);
                continue;
            };
            self.report.repeated_choices += u64::from(has_choice(request));
            match (ruling.verdict, &ruling.suspects) {
                (Verdict::Equal, Some((keys, reason))) if !keys.is_disjoint(&diverged) => {
                    self.report.add_unchecked(request, *reason);
                }
                (Verdict::Equal, None) if let Some(ttls) = self.wrong_ttls(batch, round, index) => {
                    self.report.add_wrong_ttl(request, &ttls);
                }
                (Verdict::Equal, _) if misses[index] && !replies.reference.is_error() => self.report.add_miss(request),
                (verdict, _) => self.report.add(request, verdict, replies),
            }
        }
        Ok(())
    }

    /// The keys that may have expired, or lost a field, for only one server's commands.
    pub(super) fn expiring_keys(&self, round: &Round) -> Vec<Key> {
        let Timing { start_unix_ms, elapsed } = round.timing;
        let mut expiring = Vec::new();
        for (position, key) in round.keys.iter().enumerate() {
            if self.expiry.is_ambiguous(&ttls_before(round, position), elapsed) {
                expiring.push(key.clone());
            }
        }
        let tolerance_ms = self.expiry.tolerance_ms(elapsed);
        let earliest = start_unix_ms - tolerance_ms;
        let latest = start_unix_ms + tolerance_ms;
        let undeclared = || round.calls.used_keys.iter().filter(|key| round.keys.binary_search(key).is_err());
        expiring.extend(undeclared().filter(|key| self.key_deadlines.has_any(key, earliest..=latest)).cloned());
        if !self.field_deadlines.is_empty() {
            let has_expiring_field = |key: &&Key| self.field_deadlines.has_any(key, earliest - DELETION_MS..=latest);
            expiring.extend(round.keys.iter().chain(undeclared()).filter(has_expiring_field).cloned());
        }
        expiring
    }

    fn note_deadlines(&mut self, batch: &Batch<'_>, round: &Round) {
        let Timing { start_unix_ms, elapsed } = round.timing;
        let calls = &round.calls;
        let mut has_set_ttl = round.exchanges.reference.ttls_after.iter().any(|ttl| *ttl >= 0) || batch.selects();
        has_set_ttl |= !calls.key_deadlines.is_empty() || !calls.field_deadlines.is_empty();
        for (key, deadline) in &calls.key_deadlines {
            self.key_deadlines.insert(key, *deadline);
        }
        for (key, deadline) in &calls.field_deadlines {
            self.field_deadlines.insert(key, *deadline);
        }
        for [source, destination] in &calls.transfers {
            self.field_deadlines.inherit(source, destination);
            self.key_deadlines.inherit(source, destination);
        }
        for request in batch.requests.iter().filter(|request| request.may_write()) {
            let key_at = |index: usize| Key { db: request.db, name: request.word(index).to_vec() };
            if let Some(deadline) = field_deadline(request, start_unix_ms) {
                self.field_deadlines.insert(&key_at(1), deadline);
                has_set_ttl = true;
            }
            if let Some([source, destination]) = &request.transfer() {
                self.field_deadlines.inherit(source, destination);
                // Within the database, the destination's TTL is read after the batch.
                if destination.db != source.db {
                    self.key_deadlines.inherit(source, destination);
                }
            }
            if let Some(deadline) = key_deadline(request, start_unix_ms) {
                for key in request.keys() {
                    self.key_deadlines.insert(&key, deadline);
                }
            }
        }
        if has_set_ttl {
            self.expiry.note_write(elapsed);
        }
        let tolerance_ms = self.expiry.tolerance_ms(elapsed);
        // Other commands set TTLs too, such as RENAME and those of modules.
        for (key, ttl) in round.keys.iter().zip(&round.exchanges.reference.ttls_after) {
            let deadline = start_unix_ms.saturating_add(*ttl);
            let nearby = deadline - tolerance_ms..=deadline.saturating_add(tolerance_ms);
            if *ttl >= 0 && !self.key_deadlines.has_any(key, nearby) {
                self.key_deadlines.insert(key, deadline);
            }
        }
        let past = start_unix_ms - tolerance_ms - DELETION_MS;
        self.key_deadlines.forget_before(past);
        self.field_deadlines.forget_before(past);
    }

    /// Has any key or field expired during the batch, or up to `lag_ms` before it?
    fn is_near_deadline(&self, timing: Timing, lag_ms: i64) -> bool {
        let tolerance_ms = self.expiry.tolerance_ms(timing.elapsed);
        let times = timing.start_unix_ms - tolerance_ms - lag_ms..=timing.start_unix_ms + tolerance_ms;
        self.key_deadlines.has_any_key(times.clone()) || self.field_deadlines.has_any_key(times)
    }

    /// Records MULTI and the EXEC or DISCARD. Returns why only one server may have executed the transaction.
    fn record_end(&mut self, batch: &Batch<'_>, round: &Round, has_expiring_key: bool) -> Option<Reason> {
        let end = batch.end.as_ref()?;
        let Pair { reference, candidate } = &round.exchanges;
        let replies = Pair { reference: reference.end.clone()?, candidate: candidate.end.clone()? };
        let is_aborted_by_watch = replies.reference.is_null() || replies.candidate.is_null();
        let is_in_doubt = is_aborted_by_watch && (has_expiring_key || round.has_disturbed_watch);
        let verdict = excuse(self.judge(end, &replies, 0), is_in_doubt.then_some(Reason::AbortedTransaction));
        self.report.add_multi();
        match &end.refusal {
            Some(refusal) if verdict != Verdict::Refused => self.report.add_refusal(end, refusal),
            _ => self.report.add(end, verdict, &replies),
        }
        // A command that one server rejects aborts the whole transaction there.
        let rejects =
            |reply: &Option<Reply>| reply.as_ref().is_some_and(|reply| self.port.is_some() && is_refusal(reply));
        divergence(verdict).or(candidate.replies.iter().any(rejects).then_some(Reason::AbortedTransaction))
    }

    /// `doubts` has the keys that may already differ.
    fn rule(
        &mut self,
        batch: &Batch<'_>,
        request: &Request<'_>,
        replies: Option<Pair<Reply>>,
        round: &Round,
        doubts: &BTreeMap<Key, Reason>,
        transaction_doubt: Option<Reason>,
    ) -> Result<Ruling> {
        let mut doubt = None;
        if !doubts.is_empty() {
            let mut keys = request.keys();
            if request.is_script() {
                keys.extend(round.calls.used_keys.iter().cloned());
            }
            doubt = keys.iter().find_map(|key| doubts.get(key).copied());
        }
        if request.is_script() && doubt.is_none() && self.is_varying(batch, round)? {
            // No time or order makes a script fail on only one server.
            let fails_alike =
                replies.as_ref().is_none_or(|both| both.reference.is_error() == both.candidate.is_error());
            doubt = fails_alike.then_some(Reason::VaryingScript);
        }
        if request.is_script() && round.calls.has_sort_patterns && self.is_near_deadline(round.timing, 0) {
            doubt = doubt.or(Some(Reason::Expiry));
        }
        let verdict = match &replies {
            None => Verdict::Unchecked(Reason::AbortedTransaction),
            Some(replies) => match self.judge(request, replies, self.expiry.tolerance_ms(round.timing.elapsed)) {
                Verdict::Different => excuse(self.reconsider(request, replies, round, doubt)?, doubt),
                verdict => verdict,
            },
        };
        let own_divergence = if replies.is_some() { divergence(verdict) } else { None };
        let reason = doubt.or(own_divergence).or(transaction_doubt).or(self.sort_doubt(request, round.timing));
        let earlier_writes =
            if request.is_script() { self.note_writes(request, &round.calls) } else { BTreeSet::new() };
        let mut suspects = None;
        if let Some(reason) = reason
            && request.may_write()
        {
            let mut keys = request.keys();
            if request.is_script() {
                keys.extend(round.calls.written_keys.iter().cloned());
            }
            suspects = Some((keys.into_iter().chain(earlier_writes).collect(), reason));
        }
        Ok(Ruling { verdict, replies, suspects })
    }

    /// Why a SORT may have stored different elements, which its reply does not show.
    fn sort_doubt(&self, request: &Request<'_>, timing: Timing) -> Option<Reason> {
        if !request.has_sort_patterns() {
            None
        } else if request.has_option("by") {
            Some(Reason::Varies)
        } else {
            self.is_near_deadline(timing, 0).then_some(Reason::Expiry)
        }
    }

    /// The refusal that a script has escaped by chance: it took another branch than on the recorded server, or one
    /// master has all its slots.
    fn hidden_refusal(&self, request: &Request<'_>, calls: &Calls) -> Option<Reply> {
        let port = self.port?;
        if !request.is_script() {
            return None;
        }
        if port.slots(Slots::None, request.keys().iter().chain(&calls.used_keys)) == Slots::Several {
            return Some(refusal_of_scripts_slots());
        }
        request.refusal.clone()
    }

    /// Have the scripts read anything that differs between correct servers?
    fn is_varying(&mut self, batch: &Batch<'_>, round: &Round) -> Result<bool> {
        // A TTL that the script itself has set, or the lack of one, is the same on both servers.
        let had_no_ttl = |(key, _): &(Key, i64)| {
            let ttls = round.keys.binary_search(key).map(|position| ttls_before(round, position));
            ttls.is_ok_and(|ttls| ttls.reference < 0 && ttls.candidate < 0)
        };
        if round.calls.has_varying_input || !round.calls.timed_keys.iter().all(had_no_ttl) {
            return Ok(true);
        }
        let commands = || batch.requests.iter().filter(|request| !request.is_script());
        for key in &round.calls.listed_hashes {
            // The encoding of a hash that the batch has deleted is unknown.
            let is_written = round.calls.written_keys.contains(key)
                || round.calls.has_replaced_database
                || commands().any(|command| command.replaces_database() || command.may_write_key(key));
            if self.aligner.has_unordered_fields(key)?.unwrap_or(is_written) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds to the keys that this script has written, and returns them.
    fn note_writes(&mut self, script: &Request<'_>, calls: &Calls) -> BTreeSet<Key> {
        if self.earlier_writes.len() == SCRIPTS_MAX {
            self.earlier_writes.pop_first();
        }
        let keys = self.earlier_writes.entry(crc64(0, script.word(1))).or_default();
        let declared = script.keys();
        let undeclared = calls.written_keys.iter().filter(|key| !declared.contains(key));
        keys.extend(undeclared.take(KEYS_PER_SCRIPT_MAX - keys.len()).cloned());
        keys.clone()
    }

    fn judge(&self, request: &Request<'_>, replies: &Pair<Reply>, tolerance_ms: i64) -> Verdict {
        if self.port.is_some() && is_refusal(&replies.candidate) && replies.reference != replies.candidate {
            return Verdict::Refused;
        }
        judge(request, replies, tolerance_ms)
    }

    /// Looks for an innocent cause of a difference that the command's own keys do not show.
    fn reconsider(
        &mut self,
        request: &Request<'_>,
        replies: &Pair<Reply>,
        round: &Round,
        doubt: Option<Reason>,
    ) -> Result<Verdict> {
        if replies.reference.is_error() || replies.candidate.is_error() {
            return Ok(Verdict::Different);
        }
        if request.is_script() {
            return Ok(reconsider_script(&self.expiry, replies, round, doubt));
        }
        let has_expired = match &*request.name {
            // A server counts an expired key until it has deleted it.
            "dbsize" => self.has_used_expiry(round.timing)?,
            // These read keys that they do not name.
            _ if request.has_sort_patterns() => self.is_near_deadline(round.timing, 0),
            "ft.search" => self.is_near_deadline(round.timing, DELETION_MS),
            "keys" | "scan" => self.differs_only_in_expiring_keys(request, replies, round.timing)?,
            _ => false,
        };
        Ok(if has_expired { Verdict::Unchecked(Reason::Expiry) } else { Verdict::Different })
    }

    fn differs_only_in_expiring_keys(
        &mut self,
        request: &Request<'_>,
        replies: &Pair<Reply>,
        timing: Timing,
    ) -> Result<bool> {
        let tolerance_ms = self.expiry.tolerance_ms(timing.elapsed);
        let pages = [&replies.reference, &replies.candidate].map(|reply| Page::of(request, reply));
        let [Some(reference), Some(candidate)] = &pages else { return Ok(false) };
        for name in [reference.missing(candidate), candidate.missing(reference)].concat() {
            let key = Key { db: request.db, name: Reply::new(name).text().to_vec() };
            // A key disappears with its last field.
            if self.field_deadlines.has_any(&key, i64::MIN..=timing.start_unix_ms + tolerance_ms) {
                continue;
            }
            let ttls = self.aligner.ttls(&key)?;
            let is_expiring = |ttl: i64| ttl == MISSING || ttl != PERSISTENT && ttl <= tolerance_ms;
            if !is_expiring(ttls.reference) || !is_expiring(ttls.candidate) {
                return Ok(false);
            }
        }
        self.has_used_expiry(timing)
    }

    fn has_used_expiry(&mut self, timing: Timing) -> Result<bool> {
        let latest = timing.start_unix_ms + self.expiry.tolerance_ms(timing.elapsed);
        Ok(self.field_deadlines.has_reached_any(latest) || self.aligner.has_used_expiry()?)
    }

    /// Realigns the streams with generated IDs, and the suspects that differ. Returns those suspects.
    fn realign(&mut self, rulings: &[Ruling], round: &Round) -> Result<BTreeSet<Key>> {
        let generated = &round.calls.generated_keys;
        let suspects = rulings.iter().filter_map(|ruling| ruling.suspects.as_ref()).flat_map(|(keys, _)| keys);
        let mut diverged = BTreeSet::new();
        for key in suspects.chain(generated).collect::<BTreeSet<_>>() {
            let tolerance_ms = self.expiry.tolerance_ms(round.timing.elapsed);
            if !generated.contains(key) {
                if self.aligner.is_aligned(key, tolerance_ms)? {
                    continue;
                }
                diverged.insert(key.clone());
            }
            let start = Instant::now();
            self.aligner.realign(key, tolerance_ms)?;
            self.expiry.note_write(start.elapsed());
        }
        Ok(diverged)
    }

    /// The TTLs of a key that agreed before the batch but not after it, if this request was its last writer.
    fn wrong_ttls(&self, batch: &Batch<'_>, round: &Round, index: usize) -> Option<Pair<i64>> {
        let elapsed = round.timing.elapsed;
        for (position, key) in round.keys.iter().enumerate() {
            let after = ttls_after(round, position)?;
            if self.expiry.agree(&after, elapsed) || !self.expiry.agree(&ttls_before(round, position), elapsed) {
                continue;
            }
            let writes_key = |request: &Request<'_>| request.may_write_key(key);
            if writes_key(&batch.requests[index]) && !batch.requests[index + 1..].iter().any(writes_key) {
                return Some(after);
            }
        }
        None
    }
}

/// For each request: have all its keys been missing on the reference, and has it created none?
fn misses(batch: &Batch<'_>, round: &Round) -> Vec<bool> {
    let reference = &round.exchanges.reference;
    let is_missing =
        |key: &Key, ttls: &[i64]| round.keys.binary_search(key).is_ok_and(|index| ttls.get(index) == Some(&MISSING));
    let mut written = BTreeSet::new();
    let mut misses = Vec::with_capacity(batch.requests.len());
    for request in &batch.requests {
        let mut keys = request.keys();
        if request.is_script() {
            keys.extend(round.calls.used_keys.iter().cloned());
        }
        // A shard channel counts as a key.
        let has_keys = !keys.is_empty() && request.info.is_some_and(|info| info.group != Group::Pubsub);
        let were_missing = keys.iter().all(|key| is_missing(key, &reference.ttls_before) && !written.contains(key));
        let stay_missing = !request.may_write() || keys.iter().all(|key| is_missing(key, &reference.ttls_after));
        misses.push(has_keys && were_missing && stay_missing);
        if !stay_missing {
            written.extend(keys);
        }
    }
    misses
}

fn ttls_before(round: &Round, position: usize) -> Pair<i64> {
    let Pair { reference, candidate } = &round.exchanges;
    Pair { reference: reference.ttls_before[position], candidate: candidate.ttls_before[position] }
}

/// None if the batch has not read the TTLs afterwards.
fn ttls_after(round: &Round, position: usize) -> Option<Pair<i64>> {
    let Pair { reference, candidate } = &round.exchanges;
    Some(Pair { reference: *reference.ttls_after.get(position)?, candidate: *candidate.ttls_after.get(position)? })
}

fn reconsider_script(expiry: &Expiry, replies: &Pair<Reply>, round: &Round, doubt: Option<Reason>) -> Verdict {
    let calls = &round.calls;
    let elapsed = round.timing.elapsed;
    let are_probed_ttls = |values: &Pair<i64>| {
        calls.timed_keys.iter().any(|(key, unit_ms)| {
            let Ok(position) = round.keys.binary_search(key) else { return false };
            let probes = [Some(ttls_before(round, position)), ttls_after(round, position)];
            probes.iter().flatten().any(|ttls| expiry.are_readings_of(values, *unit_ms, ttls, elapsed))
        })
    };
    let can_be_ttls = |values: &Pair<i64>| expiry.can_be_ttls(values, elapsed);
    let has_skewed_ttls = !calls.timed_keys.is_empty() && differs_only_in_integers(replies, &can_be_ttls);
    let has_own_id = !calls.generated_keys.is_empty() && has_generated_id(replies.reference.encoded());
    if doubt.is_some() && differs_only_in_integers(replies, &are_probed_ttls) {
        Verdict::Equal
    } else if has_skewed_ttls || has_own_id {
        // In Redis 7.0, even a TTL that the script has set itself decreases while the script runs.
        Verdict::Unchecked(Reason::VaryingScript)
    } else {
        Verdict::Different
    }
}

fn has_executed(round: &Round, index: usize) -> Pair<bool> {
    let has_succeeded = |exchange: &Exchange| exchange.replies[index].as_ref().is_some_and(|reply| !reply.is_error());
    Pair { reference: has_succeeded(&round.exchanges.reference), candidate: has_succeeded(&round.exchanges.candidate) }
}

/// The replies to one request. None if a recorded transaction was aborted, and not because of this request.
fn replies_at(batch: &Batch<'_>, round: &Round, index: usize) -> Option<Pair<Reply>> {
    let Pair { reference, candidate } = &round.exchanges;
    // An error in a transaction that was executed has not aborted it.
    let is_rejected = |exchange: &Exchange| {
        [&exchange.replies[index], &exchange.end].iter().all(|reply| reply.as_ref().is_some_and(Reply::is_error))
    };
    let is_executed = reference.replies[index].is_some() && candidate.replies[index].is_some();
    if batch.end.is_some() && !is_executed && !is_rejected(reference) && !is_rejected(candidate) {
        return None;
    }
    let reply_of = |exchange: &Exchange| match (&exchange.replies[index], &batch.end) {
        (Some(reply), _) => Some(reply.clone()),
        (None, Some(_)) => Some(Reply::new(b"+QUEUED\r\n")),
        (None, None) => exchange.end.clone(),
    };
    Some(Pair { reference: reply_of(reference)?, candidate: reply_of(candidate)? })
}

fn excuse(verdict: Verdict, doubt: Option<Reason>) -> Verdict {
    match (verdict, doubt) {
        (Verdict::Different, Some(reason)) => Verdict::Unchecked(reason),
        _ => verdict,
    }
}

/// Why a write with this verdict can have had different effects, without a fault of the candidate.
fn divergence(verdict: Verdict) -> Option<Reason> {
    use Reason::{AbortedTransaction, Expiry, UnknownToReference, Varies};
    match verdict {
        Verdict::Refused => Some(AbortedTransaction),
        Verdict::Unchecked(reason @ (Expiry | AbortedTransaction | UnknownToReference | Varies)) => Some(reason),
        _ => None,
    }
}
