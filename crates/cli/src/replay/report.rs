//! Counts the verdicts, and prints the result. Arguments and replies are kept only with `--show-values`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::json;

use super::blind_spots::{self, BlindSpot};
use super::connections::Census;
use super::data::DataComparison;
use super::directives;
use super::expiry::{MISSING, PERSISTENT};
use super::reply::{Reply, excerpt};
use super::request::Request;
use super::verdict::{Reason, Verdict, is_missing_on_reference};
use super::{Arguments, FAILED, Pair};
use crate::output::{Outcome, counted, table, wrap};

/// Further names of commands are counted together.
const COMMANDS_MAX: usize = 2000;
const OTHER_COMMANDS: &str = "(other)";
/// A blocking command is sent in a transaction, which its refusal should not mention.
const ABORT_PREFIX: &str = "EXECABORT Transaction discarded because of: ";
/// The remedies for the refusals that name none.
const TRANSACTION_REMEDY: &str = "Send that command outside the transaction";
const SCRIPT_REMEDY: &str = "Send that command outside the script";
const SLOT_REMEDY: &str = "Use a hash tag or a pinned database";

#[derive(Default)]
pub(super) struct Report {
    shows_values: bool,
    commands: BTreeMap<String, Tally>,
    requests: Coverage,
    /// The recorded commands that each server lacks.
    missing_commands: Pair<BTreeSet<String>>,
    pub(super) releases: Pair<String>,
    pub(super) connections: Census,
    /// The files of `--scripts` that the recording has not used.
    pub(super) unmatched_files: BTreeSet<String>,
    /// The highest database that the recording uses.
    pub(super) highest_db: u64,
    /// How far the expiry times of one key can be apart.
    pub(super) skew: Duration,
    pub(super) repeated_choices: u64,
    pub(super) copied_keys: u64,
    pub(super) deleted_keys: u64,
    pub(super) data: DataComparison,
    /// Each server's `used_memory` after the last command.
    pub(super) memory: Pair<u64>,
}

/// The requests of the applications. Unlike the tallies, these counts exclude the calls of scripts.
#[derive(Default, Serialize)]
struct Coverage {
    total: u64,
    /// The requests that were equal or different.
    compared: u64,
    /// The compared requests that failed on both servers, and those that found none of their keys.
    errors: u64,
    misses: u64,
}

#[derive(Default, Serialize)]
struct Tally {
    equal: u64,
    /// The equal replies that were errors, and those that found none of their keys.
    errors: u64,
    misses: u64,
    /// The code of the first of those errors.
    error_code: Option<String>,
    different: u64,
    unchecked: u64,
    /// The unchecked replies, by their reason.
    reasons: BTreeMap<&'static str, u64>,
    first_difference: Option<Difference>,
    refusal: Option<Refusal>,
}

#[derive(Serialize)]
struct Difference {
    line: u64,
    /// Null without `--show-values`.
    request: Option<String>,
    reference: String,
    candidate: String,
}

/// The requests of one command that the proxy port has refused, with the first one's line and error.
#[derive(Serialize)]
struct Refusal {
    count: u64,
    line: u64,
    message: String,
}

impl Report {
    pub(super) fn new(shows_values: bool) -> Report {
        Report { shows_values, ..Report::default() }
    }

    pub(super) fn add(&mut self, request: &Request<'_>, verdict: Verdict, replies: &Pair<Reply>) {
        let Pair { reference, candidate } = replies;
        if is_missing_on_reference(replies) {
            self.note_missing_on_reference(request);
        }
        match verdict {
            Verdict::Equal if reference.is_error() => self.add_error(request, reference),
            Verdict::Equal => self.tally_compared(request).equal += 1,
            Verdict::Unchecked(reason) => self.add_unchecked(request, reason),
            Verdict::Missing => self.add_missing(request),
            Verdict::Refused => self.add_refusal(request, candidate),
            Verdict::Different if self.shows_values => {
                self.add_difference(request, || [reference.show_beside(candidate), candidate.show_beside(reference)]);
            }
            Verdict::Different => self.add_difference(request, || [reference.describe(), candidate.describe()]),
        }
    }

    /// Records a request whose replies are equal, but that has found none of its keys.
    pub(super) fn add_miss(&mut self, request: &Request<'_>) {
        self.requests.misses += u64::from(!request.is_call);
        let tally = self.tally_compared(request);
        tally.equal += 1;
        tally.misses += 1;
    }

    /// Records a request that the servers have not executed.
    pub(super) fn add_skipped(&mut self, request: &Request<'_>, reason: Reason) {
        match &request.refusal {
            Some(refusal) => self.add_refusal(request, refusal),
            None => self.add_unchecked(request, reason),
        }
    }

    pub(super) fn add_unchecked(&mut self, request: &Request<'_>, reason: Reason) {
        self.requests.total += u64::from(!request.is_call);
        self.tally(&request.name).add_unchecked(reason, 1);
    }

    /// Records the MULTI of a transaction that was sent.
    pub(super) fn add_multi(&mut self) {
        self.requests.total += 1;
        self.requests.compared += 1;
        self.tally("multi").equal += 1;
    }

    pub(super) fn add_incomplete_multis(&mut self, count: u64) {
        if count > 0 {
            self.requests.total += count;
            self.tally("multi").add_unchecked(Reason::IncompleteTransaction, count);
        }
    }

    /// Records a request whose command the candidate lacks.
    pub(super) fn add_missing(&mut self, request: &Request<'_>) {
        insert_bounded(&mut self.missing_commands.candidate, request);
        let describe = || ["the recorded server has the command", "the command is unknown"].map(str::to_owned);
        self.add_difference(request, describe);
    }

    pub(super) fn note_missing_on_reference(&mut self, request: &Request<'_>) {
        insert_bounded(&mut self.missing_commands.reference, request);
    }

    fn add_error(&mut self, request: &Request<'_>, error: &Reply) {
        self.requests.errors += u64::from(!request.is_call);
        let tally = self.tally_compared(request);
        tally.equal += 1;
        tally.errors += 1;
        if tally.error_code.is_none() && !error.code().is_empty() {
            tally.error_code = Some(excerpt(error.code()));
        }
    }

    /// Records a request whose replies are equal, but after which a key has different TTLs.
    pub(super) fn add_wrong_ttl(&mut self, request: &Request<'_>, ttls: &Pair<i64>) {
        let describe = |ttl: i64| match ttl {
            MISSING => "the key is missing afterwards".to_owned(),
            PERSISTENT => "the key has no TTL afterwards".to_owned(),
            _ => format!("the key has a TTL of {ttl} ms afterwards"),
        };
        self.add_difference(request, || [describe(ttls.reference), describe(ttls.candidate)]);
    }

    fn add_difference(&mut self, request: &Request<'_>, describe: impl FnOnce() -> [String; 2]) {
        let shows_values = self.shows_values;
        let tally = self.tally_compared(request);
        tally.different += 1;
        tally.first_difference.get_or_insert_with(|| {
            let [reference, candidate] = describe();
            let shown_request = shows_values.then(|| excerpt(&request.words.join(&b' ')));
            Difference { line: request.line_number, request: shown_request, reference, candidate }
        });
    }

    pub(super) fn add_refusal(&mut self, request: &Request<'_>, reply: &Reply) {
        let tally = self.tally_compared(request);
        tally.different += 1;
        let refusal = tally.refusal.get_or_insert_with(|| {
            let text = String::from_utf8_lossy(reply.text());
            let mut message = text.trim_start_matches(ABORT_PREFIX).trim_end_matches('.').to_owned();
            if !message.contains("Use ") && !message.contains("pinned") {
                let remedy = if !message.contains("transaction") {
                    SLOT_REMEDY
                } else if message.contains("or a script") {
                    SCRIPT_REMEDY
                } else {
                    TRANSACTION_REMEDY
                };
                message += &format!(". {remedy}");
            }
            Refusal { count: 0, line: request.line_number, message }
        });
        refusal.count += 1;
    }

    /// Counts the request as compared, and returns the tally of its command.
    fn tally_compared(&mut self, request: &Request<'_>) -> &mut Tally {
        if !request.is_call {
            self.requests.total += 1;
            self.requests.compared += 1;
        }
        self.tally(&request.name)
    }

    fn tally(&mut self, command: &str) -> &mut Tally {
        if !self.commands.contains_key(command) {
            let name = if self.commands.len() < COMMANDS_MAX { command } else { OTHER_COMMANDS };
            return self.commands.entry(name.to_owned()).or_default();
        }
        self.commands.get_mut(command).expect("the command has a tally")
    }

    pub(super) fn into_outcome(self, arguments: &Arguments) -> Outcome {
        let total = |count: fn(&Tally) -> u64| self.commands.values().map(count).sum::<u64>();
        let equal = total(|tally| tally.equal);
        let different = total(|tally| tally.different);
        let unchecked = total(|tally| tally.unchecked);
        let (state, exit_code) = if different > 0 || self.data.different > 0 {
            ("DIFFERENT", 1)
        } else if equal == 0 {
            ("NOTHING CHECKED", FAILED)
        } else {
            ("NO DIFFERENCE", 0)
        };
        let mut headline = format!("{state}: {equal} equal, {different} different and {unchecked} unchecked replies");
        if self.data.different > 0 {
            headline += &format!(", and {}", counted(self.data.different, "different key"));
        }
        let highest_db = self.highest_db.max(self.data.highest_db.into());
        let directives = directives::needed(&arguments.candidate_directive, arguments.database_count(), highest_db);
        let has_unknown_scripts =
            self.commands.values().any(|tally| tally.reasons.contains_key(Reason::UnknownScript.text()));
        let blind_spots = blind_spots::list(arguments, &self.connections, has_unknown_scripts);
        let sections = [
            format!("{headline}\n{}", self.basis()),
            self.missing_commands(),
            self.counts(),
            self.differences(),
            self.refusals(),
            self.reasons(),
            self.unmatched_files(),
            self.errors_and_misses(arguments),
            self.summary(),
            directives_section(arguments, &directives),
            blind_spots_section(&blind_spots),
        ];
        let text = sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n");
        let json = json!({
            "equal": equal, "different": different, "unchecked": unchecked, "commands": self.commands,
            "keys": self.data, "copied_keys": self.copied_keys, "deleted_keys": self.deleted_keys,
            "repeated_choices": self.repeated_choices, "ttl_tolerance_ms": self.skew.as_millis() as u64,
            "used_memory": self.memory, "requests": self.requests, "releases": self.releases,
            "missing_commands": self.missing_commands, "directives": directives, "connections": self.connections,
            "not_shown": blind_spots, "unmatched_files": self.unmatched_files,
        });
        Outcome { text, json, exit_code }
    }

    /// Describes the share of the requests that was compared, and their errors and misses.
    fn basis(&self) -> String {
        let Coverage { total, compared, errors, misses } = self.requests;
        // Rounding down keeps 100% for a complete comparison.
        let percent = (compared * 100).checked_div(total).unwrap_or(0);
        let mut text =
            format!("Compared: {compared} of {} of the applications ({percent}%)\n", counted(total, "request"));
        if errors + misses > 0 {
            text += &format!("Of these, {errors} failed and {misses} found no key on both servers\n");
        }
        let Pair { reference, candidate } = &self.releases;
        text + &format!("Servers: reference {reference}, candidate {candidate}\n")
    }

    fn missing_commands(&self) -> String {
        let Pair { reference, candidate } = &self.missing_commands;
        let list = |names: &BTreeSet<String>| names.iter().map(|name| title(name)).collect::<Vec<_>>().join(", ");
        let mut text = String::new();
        if !candidate.is_empty() {
            text += &wrap(&format!("The candidate lacks commands that the recorded server has: {}.", list(candidate)));
        }
        if !reference.is_empty() {
            text += &wrap(&format!(
                "The reference, {}, lacks recorded commands or their options: {}. Other differences may therefore be \
                 false. Pass the recorded server's release to --reference, and load its modules.",
                self.releases.reference,
                list(reference)
            ));
        }
        text
    }

    fn unmatched_files(&self) -> String {
        if self.unmatched_files.is_empty() {
            return String::new();
        }
        let lines: String = self.unmatched_files.iter().map(|path| format!("  {path}\n")).collect();
        format!("These files of --scripts match no recorded script or function:\n{lines}")
    }

    fn errors_and_misses(&self, arguments: &Arguments) -> String {
        let mut errors = Vec::new();
        let mut misses = Vec::new();
        for (name, tally) in &self.commands {
            if tally.errors > 0 {
                let code = tally.error_code.as_ref().map_or(String::new(), |code| format!(" ({code})"));
                errors.push(format!("{} {}{code}", title(name), tally.errors));
            }
            if tally.misses > 0 {
                misses.push(format!("{} {}", title(name), tally.misses));
            }
        }
        let mut text = String::new();
        if !errors.is_empty() {
            text += &wrap(&format!("Equal, but an error on both servers: {}", errors.join(", ")));
        }
        if !misses.is_empty() {
            text += &wrap(&format!("Equal, but no key on either server: {}", misses.join(", ")));
        }
        if !text.is_empty() {
            let remedy = match arguments.rdb {
                Some(_) => "pass a newer file to --rdb, whose keys have not expired",
                None => "pass its RDB file to --rdb",
            };
            text += &wrap(&format!("Such replies prove little. If the recorded server had the data, {remedy}."));
        }
        text
    }

    fn counts(&self) -> String {
        if self.commands.is_empty() {
            return String::new();
        }
        let row = |(name, tally): (&String, &Tally)| {
            vec![title(name), tally.equal.to_string(), tally.different.to_string(), tally.unchecked.to_string()]
        };
        table("COMMAND EQUAL DIFFERENT UNCHECKED", self.commands.iter().map(row).collect())
    }

    fn differences(&self) -> String {
        let mut text = String::new();
        for (name, tally) in &self.commands {
            let Some(Difference { line, request, reference, candidate }) = &tally.first_difference else { continue };
            text += &format!("{} first differs in line {line}:\n", title(name));
            if let Some(request) = request {
                text += &format!("  request:   {request}\n");
            }
            text += &format!("  reference: {reference}\n  candidate: {candidate}\n");
        }
        if !text.is_empty() && !self.shows_values {
            text += "Pass --show-values to see the arguments and the replies.\n";
        }
        text
    }

    fn refusals(&self) -> String {
        let mut text = String::new();
        for (name, tally) in &self.commands {
            let Some(Refusal { count, line, message }) = &tally.refusal else { continue };
            let requests = counted(count, "request");
            text += &wrap(&format!("{}: {requests} refused, the first in line {line}: {message}.", title(name)));
        }
        text
    }

    fn reasons(&self) -> String {
        let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, tally) in &self.commands {
            for (reason, count) in &tally.reasons {
                by_reason.entry(reason).or_default().push(format!("{} {count}", title(name)));
            }
        }
        by_reason
            .iter()
            .map(|(reason, counts)| wrap(&format!("Unchecked, as {reason}: {}", counts.join(", "))))
            .collect()
    }

    fn summary(&self) -> String {
        let DataComparison { compared, different, examples, .. } = &self.data;
        let mut text = format!("Data: {} compared, {different} different\n", counted(compared, "key"));
        for example in examples {
            text += &format!("  database {}, \"{}\": {}\n", example.db, example.key, example.cause);
        }
        text += &format!("TTLs may differ by {} ms unnoticed\n", self.skew.as_millis());
        if self.repeated_choices > 0 {
            let requests = counted(self.repeated_choices, "request");
            text += &format!("The candidate got the reference's members, ID or timestamp in {requests}\n");
        }
        if self.copied_keys + self.deleted_keys > 0 {
            let Report { copied_keys: copied, deleted_keys: deleted, .. } = self;
            text += &format!("Keys realigned after expected differences: {copied} copied, {deleted} deleted\n");
        }
        let Pair { reference, candidate } = self.memory;
        text + &format!("Memory: reference {}, candidate {}\n", HumanBytes(reference), HumanBytes(candidate))
    }
}

impl Tally {
    fn add_unchecked(&mut self, reason: Reason, count: u64) {
        self.unchecked += count;
        *self.reasons.entry(reason.text()).or_default() += count;
    }
}

fn insert_bounded(names: &mut BTreeSet<String>, request: &Request<'_>) {
    if names.len() < COMMANDS_MAX {
        names.insert(request.name.to_string());
    }
}

fn directives_section(arguments: &Arguments, directives: &[String]) -> String {
    let lines: String = directives.iter().map(|line| format!("  {line}\n")).collect();
    match (arguments.proxy, directives.is_empty()) {
        (true, true) => "For this result, the cluster needs no directive besides proxy-port.\n".to_owned(),
        (true, false) => format!("For this result, each node of the cluster needs proxy-port, and:\n{lines}"),
        (false, true) => String::new(),
        (false, false) => format!("For this result, the candidate needs:\n{lines}"),
    }
}

fn blind_spots_section(spots: &[BlindSpot]) -> String {
    let items: String = spots.iter().map(|spot| wrap(&format!("- {}", spot.text))).collect();
    format!("This recording cannot show:\n{items}")
}

fn title(command: &str) -> String {
    command.to_uppercase().replace('|', " ")
}
