//! Observes what scripts call on the reference. That shows which keys they use, and whether correct servers can execute
//! them differently.

use std::collections::BTreeSet;

use super::choice::generated_position;
use super::deadlines::{field_deadline, key_deadline};
use super::line::parse_line;
use super::link::{Link, TOOL_USER, Target};
use super::request::{Key, Request};
use super::verdict::Rule;
use crate::admin::{Result, bail};
use crate::resp::client::write_request;
use crate::state::CommandTable;

/// Further keys of one batch are not recorded.
const KEYS_MAX: usize = 10_000;
/// The number of digits in the time of a generated stream ID.
const ID_DIGITS: usize = 13;

/// A connection that monitors the reference while it executes a script.
pub(super) struct Observer {
    link: Link,
    password: String,
}

/// What the scripts of one batch have called.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) used_keys: BTreeSet<Key>,
    pub(super) written_keys: BTreeSet<Key>,
    /// The streams and time series for which the server has generated an ID or a timestamp.
    pub(super) generated_keys: BTreeSet<Key>,
    /// The keys whose TTLs were read, each with the unit in milliseconds.
    pub(super) timed_keys: BTreeSet<(Key, i64)>,
    /// The hashes whose fields were listed.
    pub(super) listed_hashes: BTreeSet<Key>,
    pub(super) key_deadlines: Vec<(Key, i64)>,
    pub(super) field_deadlines: Vec<(Key, i64)>,
    /// The sources and destinations of RENAME and its like.
    pub(super) transfers: Vec<[Key; 2]>,
    pub(super) has_replaced_database: bool,
    /// Whether a SORT has read keys that `used_keys` lacks.
    pub(super) has_sort_patterns: bool,
    /// Whether any other reply that differs between correct servers may have influenced the script.
    pub(super) has_varying_input: bool,
}

impl Observer {
    pub(super) fn connect(reference: &Target) -> Result<Observer> {
        Ok(Observer { link: reference.connect_as_tool()?, password: reference.password.clone() })
    }

    pub(super) fn start(&mut self) -> Result<()> {
        self.link.require(&[b"MONITOR"]).map(drop)
    }

    /// Returns the calls since `start`, which were made at the Unix time `now_ms`.
    pub(super) fn finish(&mut self, table: &CommandTable, now_ms: i64) -> Result<Calls> {
        let mut requests = Vec::new();
        write_request(&mut requests, &[b"RESET"]);
        write_request(&mut requests, &[b"AUTH", TOOL_USER.as_bytes(), self.password.as_bytes()]);
        self.link.send(&requests)?;
        let mut calls = Calls::default();
        loop {
            let reply = self.link.reply()?;
            if reply.is_error() {
                bail!("the reference has refused RESET, which needs Redis 6.2 or later");
            }
            if reply.text() == b"RESET" {
                self.link.reply()?;
                return Ok(calls);
            }
            if let Ok(Some(line)) = parse_line(reply.text())
                && line.client == b"lua"
            {
                calls.add(&Request::new(table, 0, line.db, line.words), now_ms);
            }
        }
    }
}

impl Calls {
    fn add(&mut self, call: &Request<'_>, now_ms: i64) {
        let deadline_count = self.key_deadlines.len() + self.field_deadlines.len();
        let is_full = self.used_keys.len() + deadline_count + self.transfers.len() >= KEYS_MAX;
        if !is_full {
            self.transfers.extend(call.transfer());
        }
        self.has_replaced_database |= call.replaces_database();
        let keys = if is_full { Vec::new() } else { call.keys() };
        self.used_keys.extend(keys.iter().cloned());
        if call.may_write() {
            self.written_keys.extend(keys.iter().cloned());
        }
        if let Some(deadline) = key_deadline(call, now_ms) {
            self.key_deadlines.extend(keys.iter().map(|key| (key.clone(), deadline)));
        }
        self.field_deadlines.extend(keys.first().cloned().zip(field_deadline(call, now_ms)));
        self.has_sort_patterns |= call.has_sort_patterns();
        if !self.generated_keys.is_empty() && call.words.iter().any(|word| has_generated_id(word)) {
            self.has_varying_input = true;
        }
        match &*call.name {
            "xadd" if generated_position(call).is_some() => self.generated_keys.extend(keys),
            // The number of entries that an approximate trim keeps depends on the lengths of the generated IDs.
            "xtrim" if call.has_option("~") => self.generated_keys.extend(keys),
            "ttl" => self.timed_keys.extend(keys.into_iter().map(|key| (key, 1000))),
            "pttl" => self.timed_keys.extend(keys.into_iter().map(|key| (key, 1))),
            "hgetall" | "hkeys" | "hvals" => self.listed_hashes.extend(keys),
            "spop" | "dbsize" | "ts.add" => self.has_varying_input = true,
            _ => self.has_varying_input |= Rule::of(call) != Rule::Exact,
        }
    }
}

/// Does the text contain something like `1700000000000-0`?
pub(super) fn has_generated_id(text: &[u8]) -> bool {
    let follows_time = |dash: usize| dash >= ID_DIGITS && text[dash - ID_DIGITS..dash].iter().all(u8::is_ascii_digit);
    memchr::memchr_iter(b'-', text).any(follows_time)
}
