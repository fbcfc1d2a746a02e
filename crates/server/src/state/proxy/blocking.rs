//! Keeps the retries of a blocking command equivalent to its first attempt: the deadline is the same, and XREAD starts
//! after the same entry.

use std::collections::BTreeMap;

use super::frame::{elements, is_error, text};
use crate::base::MonoTime;
use crate::resp::write_command;

/// A timeout longer than this either never expires in practice or is rejected by the master.
const TIMEOUT_MS_MAX: f64 = 1e12;

/// The finite timeout of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeout {
    index: usize,
    unit_ms: f64,
    total_ms: f64,
    since: MonoTime,
}

impl Timeout {
    /// None if the request waits forever, or if the master will reject its timeout.
    pub(crate) fn of(name: &str, argv: &[&[u8]], now: MonoTime) -> Option<Timeout> {
        let (index, unit_ms) = match name {
            "xread" | "xreadgroup" => (stream_options(argv).0?, 1.0),
            "ts.read" => (series_timeout(argv)?, 1.0),
            "cache.get" => (argv.iter().rposition(|word| word.eq_ignore_ascii_case(b"WAIT"))? + 1, 1.0),
            "blmpop" | "bzmpop" => (1, 1000.0),
            "bzmove" => (4, 1000.0),
            "blmovem" => (5, 1000.0),
            _ => (argv.len() - 1, 1000.0),
        };
        let total_ms = str::from_utf8(argv.get(index)?).ok()?.parse::<f64>().ok()? * unit_ms;
        (total_ms > 0.0 && total_ms < TIMEOUT_MS_MAX).then_some(Timeout { index, unit_ms, total_ms, since: now })
    }

    /// Rewrites the request with the remaining timeout. Returns None if no time has passed. The timeout is never set to
    /// zero, which would mean waiting forever.
    pub(crate) fn shorten(self, request: &[u8], now: MonoTime) -> Option<Vec<u8>> {
        let passed_ms = Some(now.since(self.since) / 1000).filter(|&ms| ms > 0)?;
        let left = ((self.total_ms - passed_ms as f64).max(1.0) / self.unit_ms).to_string();
        let mut argv = decode(request);
        argv[self.index] = left.as_bytes();
        Some(encode(&argv))
    }
}

/// False for a command that lacks the option BLOCK, and needs it to block.
pub(super) fn may_block(name: &str, argv: &[&[u8]]) -> bool {
    match name {
        "xread" | "xreadgroup" => stream_options(argv).0.is_some(),
        "ts.read" => series_timeout(argv).is_some(),
        _ => true,
    }
}

/// The index of the timeout in the `argv` of a TS.READ.
fn series_timeout(argv: &[&[u8]]) -> Option<usize> {
    (3..argv.len()).rfind(|&at| argv[at].eq_ignore_ascii_case(b"BLOCK")).map(|at| at + 1)
}

/// Builds a request for the last entry of each stream that this XREAD reads from `$`. None if it has no `$`. The
/// request needs no ACL permission beyond those of the XREAD.
pub(super) fn last_entries_request<'a>(argv: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let keys: Vec<_> = unresolved(argv).into_iter().map(|(key, _)| key).collect();
    (!keys.is_empty()).then(|| [&[argv[0], b"STREAMS"], &keys[..], &vec![&b"+"[..]; keys.len()]].concat())
}

/// Replaces each `$` with the ID from the reply to `last_entries_request`. If that reply is an error, the XREAD will
/// fail too.
pub(super) fn resolve(request: &[u8], reply: &[u8]) -> Vec<u8> {
    let streams: Vec<_> =
        if reply.starts_with(b"%") { elements(reply).collect() } else { elements(reply).flat_map(elements).collect() };
    let first = |array| elements(array).next();
    let last_ids: BTreeMap<_, _> = streams
        .as_chunks()
        .0
        .iter()
        .filter_map(|&[key, entries]| Some((text(key), text(first(first(entries)?)?))))
        .collect();
    let mut argv = decode(request);
    if !is_error(reply) {
        for (key, index) in unresolved(&argv).into_iter() {
            argv[index] = last_ids.get(key).copied().unwrap_or(b"0-0");
        }
    }
    encode(&argv)
}

/// For each `$` in an XREAD, the key of its stream and the index of the `$` in `argv`.
fn unresolved<'a>(argv: &[&'a [u8]]) -> Vec<(&'a [u8], usize)> {
    let count = argv.len().saturating_sub(stream_options(argv).1) / 2;
    (argv.len() - count..argv.len()).filter(|&at| argv[at] == b"$").map(|at| (argv[at - count], at)).collect()
}

/// Returns two indexes into the `argv` of an XREAD or XREADGROUP: that of the BLOCK timeout, if there is one, and that
/// of the first key.
fn stream_options(argv: &[&[u8]]) -> (Option<usize>, usize) {
    let mut timeout = None;
    let mut at = 1;
    while let Some(word) = argv.get(at).filter(|word| !word.eq_ignore_ascii_case(b"STREAMS")) {
        if word.eq_ignore_ascii_case(b"BLOCK") {
            timeout = Some(at + 1);
        }
        at += if word.eq_ignore_ascii_case(b"GROUP") { 3 } else { 1 };
    }
    (timeout, at + 1)
}

fn decode(request: &[u8]) -> Vec<&[u8]> {
    elements(request).map(text).collect()
}

fn encode(argv: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    write_command(&mut request, argv);
    request
}
