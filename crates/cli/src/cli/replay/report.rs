//! Counts the verdicts, and prints the result. Arguments and replies are kept only with `--show-values`.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::json;

use super::data::DataComparison;
use super::expiry::{MISSING, PERSISTENT};
use super::reply::{Reply, excerpt};
use super::request::Request;
use super::verdict::{Reason, Verdict};
use super::{FAILED, Pair};
use crate::cli::output::{Outcome, counted, table, wrap};

/// Further names of commands are counted together.
const COMMANDS_MAX: usize = 2000;
const OTHER_COMMANDS: &str = "(other)";
/// A blocking command is sent in a transaction, which its refusal should not mention.
const ABORT_PREFIX: &str = "EXECABORT Transaction discarded because of: ";
/// The remedies for the refusals that name none.
const TRANSACTION_REMEDY: &str = "Send that command outside the transaction";
const SLOT_REMEDY: &str = "Use a hash tag or a pinned database";

#[derive(Default)]
pub(super) struct Report {
    shows_values: bool,
    commands: BTreeMap<String, Tally>,
    /// How far the expiry times of one key can be apart.
    pub(super) skew: Duration,
    pub(super) repeated_choices: u64,
    pub(super) copied_keys: u64,
    pub(super) deleted_keys: u64,
    pub(super) data: DataComparison,
    /// Each server's `used_memory` after the last command.
    pub(super) memory: Pair<u64>,
}

#[derive(Default, Serialize)]
struct Tally {
    equal: u64,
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
        match verdict {
            Verdict::Equal => self.add_equal(&request.name),
            Verdict::Unchecked(reason) => self.add_unchecked(&request.name, reason, 1),
            Verdict::Refused => self.add_refusal(request, candidate),
            Verdict::Different if self.shows_values => {
                self.add_difference(request, || [reference.show_beside(candidate), candidate.show_beside(reference)]);
            }
            Verdict::Different => self.add_difference(request, || [reference.describe(), candidate.describe()]),
        }
    }

    pub(super) fn add_equal(&mut self, command: &str) {
        self.tally(command).equal += 1;
    }

    pub(super) fn add_unchecked(&mut self, command: &str, reason: Reason, count: u64) {
        if count > 0 {
            let tally = self.tally(command);
            tally.unchecked += count;
            *tally.reasons.entry(reason.text()).or_default() += count;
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
        let tally = self.tally(&request.name);
        tally.different += 1;
        tally.first_difference.get_or_insert_with(|| {
            let [reference, candidate] = describe();
            let shown_request = shows_values.then(|| excerpt(&request.words.join(&b' ')));
            Difference { line: request.line_number, request: shown_request, reference, candidate }
        });
    }

    fn add_refusal(&mut self, request: &Request<'_>, reply: &Reply) {
        let tally = self.tally(&request.name);
        tally.different += 1;
        let refusal = tally.refusal.get_or_insert_with(|| {
            let text = String::from_utf8_lossy(reply.text());
            let mut message = text.trim_start_matches(ABORT_PREFIX).trim_end_matches('.').to_owned();
            if !message.contains("Use ") && !message.contains("pinned") {
                let remedy = if message.contains("transaction") { TRANSACTION_REMEDY } else { SLOT_REMEDY };
                message += &format!(". {remedy}");
            }
            Refusal { count: 0, line: request.line_number, message }
        });
        refusal.count += 1;
    }

    fn tally(&mut self, command: &str) -> &mut Tally {
        if !self.commands.contains_key(command) {
            let name = if self.commands.len() < COMMANDS_MAX { command } else { OTHER_COMMANDS };
            return self.commands.entry(name.to_owned()).or_default();
        }
        self.commands.get_mut(command).expect("the command has a tally")
    }

    pub(super) fn into_outcome(self) -> Outcome {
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
        headline += "\n";
        let sections = [headline, self.counts(), self.differences(), self.refusals(), self.reasons(), self.summary()];
        let text = sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n");
        let json = json!({
            "equal": equal, "different": different, "unchecked": unchecked, "commands": self.commands,
            "keys": self.data, "copied_keys": self.copied_keys, "deleted_keys": self.deleted_keys,
            "repeated_choices": self.repeated_choices, "ttl_tolerance_ms": self.skew.as_millis() as u64,
            "used_memory": { "reference": self.memory.reference, "candidate": self.memory.candidate },
        });
        Outcome { text, json, exit_code }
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
        let DataComparison { compared, different, examples } = &self.data;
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

fn title(command: &str) -> String {
    command.to_uppercase().replace('|', " ")
}
