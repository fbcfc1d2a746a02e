//! Judges two replies to one request. Correct servers differ in some replies, so each command has a rule for what must
//! be equal. Everything here is pure.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

use super::Pair;
use super::reply::Reply;
use super::request::Request;
use super::search::judge_search;
use crate::spec::Group;

/// Deeper aggregates are compared as bytes.
const DEPTH_MAX: usize = 16;
/// A reply below this size cannot equal one that was too large to be kept.
const SMALL_REPLY_BYTES: usize = 1 << 20;
/// A number with this many digits may be a double that was printed at full precision.
const FULL_PRECISION_DIGITS: usize = 15;
/// The relative difference up to which coordinates and distances are equal.
const GEO_PRECISION: f64 = 1e-9;
const STATE_FIELDS: [&str; 5] = ["redis_mode:", "role:", "loading:", "cluster_enabled:", "maxmemory_policy:"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Equal,
    Different,
    /// A difference: the candidate lacks the command. MONITOR logs only commands that the recorded server has.
    Missing,
    /// A difference: the proxy port does not support the request.
    Refused,
    Unchecked(Reason),
}

/// Why a reply was not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Varies,
    Expiry,
    UnknownScript,
    VaryingScript,
    UnknownToReference,
    Unsafe,
    Login,
    NextCommand,
    IncompleteTransaction,
    AbortedTransaction,
    TooLarge,
}

/// What must be equal in the replies of a command.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rule {
    Exact,
    /// The elements, in any order. Each consists of this many replies.
    Unordered(usize),
    /// The elements. Their order matters, except among ties, which the reply does not show.
    Ties,
    /// All strings and numbers at any depth, in any order.
    Scattered,
    /// Times, in units of this many milliseconds, which may differ by the tolerance.
    Times(i64),
    /// The types and lengths, because the values are random or depend on the server.
    Shape,
    /// The elements of a scan, if both servers complete it in one call.
    Scan,
    /// The total and the documents of a search, and their order if it is specified.
    Search,
    /// The fields of INFO by which clients decide whether they can use a server.
    Info,
    /// Only that the command succeeds.
    Success,
    /// Only the type.
    Varies,
}

impl Reason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Reason::Varies => "the reply differs between correct servers",
            Reason::Expiry => "a key or field expired meanwhile",
            Reason::UnknownScript => "the script is unknown; pass --scripts",
            Reason::VaryingScript => "the script depends on time or randomness",
            Reason::UnknownToReference => "the reference lacks the command; load its module",
            Reason::Unsafe => "the command is administrative, and was not executed",
            Reason::Login => "logins are not replayed",
            Reason::NextCommand => "the command only modifies the next one, and was not sent",
            Reason::IncompleteTransaction => "the recording has only a part of the transaction",
            Reason::AbortedTransaction => "the transaction was aborted",
            Reason::TooLarge => "the request or the reply is too large",
        }
    }
}

/// `tolerance_ms` is how far the two servers' expiry times can be apart.
pub(super) fn judge(request: &Request<'_>, replies: &Pair<Reply>, tolerance_ms: i64) -> Verdict {
    let Pair { reference, candidate } = replies;
    if reference.is_too_large() || candidate.is_too_large() {
        let is_other_small = (1..SMALL_REPLY_BYTES).contains(&(reference.byte_count() + candidate.byte_count()));
        let must_be_alike = matches!(Rule::of(request), Rule::Exact | Rule::Unordered(_));
        return if is_other_small && must_be_alike { Verdict::Different } else { Verdict::Unchecked(Reason::TooLarge) };
    }
    if reference.is_error() || candidate.is_error() {
        return judge_errors(replies);
    }
    if reference == candidate {
        return Verdict::Equal;
    }
    let is_equal = match Rule::of(request) {
        Rule::Exact => match request.info.map(|info| info.group) {
            // Releases print the same number with different digits.
            Some(Group::SortedSet) => matches(replies, &|one, other| is_same_number(one, other, 0.0)),
            Some(Group::Geo) => matches(replies, &|one, other| is_same_number(one, other, GEO_PRECISION)),
            _ => matches(replies, &|_, _| false),
        },
        Rule::Unordered(width) => is_permutation(reference, candidate, width),
        Rule::Scattered => has_same_scalars(replies),
        Rule::Times(unit_ms) => matches(replies, &|one, other| is_same_time(one, other, tolerance_ms / unit_ms + 1)),
        Rule::Shape => matches(replies, &|_, _| true),
        Rule::Scan => return judge_scan(request, replies),
        Rule::Search => return judge_search(request, replies),
        Rule::Info => has_same_state(replies),
        Rule::Success => true,
        Rule::Ties if !is_permutation(reference, candidate, 1) => false,
        Rule::Varies if reference.kind() != candidate.kind() && !reference.is_null() && !candidate.is_null() => false,
        Rule::Ties | Rule::Varies => return Verdict::Unchecked(Reason::Varies),
    };
    if is_equal { Verdict::Equal } else { Verdict::Different }
}

/// Errors are compared by their code, because their texts change between releases.
fn judge_errors(Pair { reference, candidate }: &Pair<Reply>) -> Verdict {
    let is_denied = |reply: &Reply| {
        let script_denials = ["ACL failure in script", "can't run this command"];
        reply.code() == b"NOPERM" || script_denials.iter().any(|text| reply.is_error_with(text))
    };
    let is_unknown_script = |reply: &Reply| reply.code() == b"NOSCRIPT" || reply.is_error_with("Function not found");
    if is_denied(reference) {
        Verdict::Unchecked(Reason::Unsafe)
    } else if is_unknown(candidate) {
        // Redis 6.2 has no table of subcommands, so it logs the unknown ones too. Its error has a capital letter.
        if reference.is_error_with("Unknown subcommand") { Verdict::Equal } else { Verdict::Missing }
    } else if is_unknown(reference) {
        Verdict::Unchecked(Reason::UnknownToReference)
    } else if is_unknown_script(reference) && is_unknown_script(candidate) {
        Verdict::Unchecked(Reason::UnknownScript)
    } else if reference.is_error() && candidate.is_error() && reference.code() == candidate.code() {
        Verdict::Equal
    } else {
        Verdict::Different
    }
}

/// Is this the server's own error for a name that is not in its command table? Scripts and modules use similar words.
fn is_unknown(reply: &Reply) -> bool {
    // Redis 6.2 quotes the name with backticks.
    let beginnings = ["ERR unknown command '", "ERR unknown command `", "ERR unknown subcommand '"];
    reply.is_error() && beginnings.iter().any(|beginning| reply.text().starts_with(beginning.as_bytes()))
}

/// Does the reference lack the request's command, or an option that the candidate accepts?
pub(super) fn is_missing_on_reference(Pair { reference, candidate }: &Pair<Reply>) -> bool {
    let is_malformed = reference.is_error_with("syntax error") || reference.is_error_with("wrong number of arguments");
    is_unknown(reference) || is_malformed && !candidate.is_error()
}

/// Is this the reply of a cluster to a request that only a single server supports?
pub(super) fn is_refusal(reply: &Reply) -> bool {
    let causes = [
        "proxy port",
        "non local key",
        "same slot",
        "cluster mode",
        "Cluster mode",
        "In a cluster,",
        "a pinned database",
    ];
    reply.code() == b"CROSSSLOT" || causes.iter().any(|cause| reply.is_error_with(cause))
}

impl Rule {
    pub(super) fn of(request: &Request<'_>) -> Rule {
        let name = &*request.name;
        let has_tip = |tip: &str| request.info.is_some_and(|info| info.tips.contains(&tip));
        match name {
            "hello" => Rule::Success,
            "info" => Rule::Info,
            "hgetall" => Rule::Unordered(2),
            "ttl" | "httl" | "sttl" | "expiretime" | "hexpiretime" | "sexpiretime" => Rule::Times(1000),
            "pttl" | "hpttl" | "spttl" | "pexpiretime" | "hpexpiretime" | "spexpiretime" => Rule::Times(1),
            "time" | "client|id" | "srandmember" | "hrandfield" | "zrandmember" | "vrandmember" => Rule::Shape,
            "scan" | "hscan" | "sscan" | "zscan" => Rule::Scan,
            "ft.search" => Rule::Search,
            "xpending" if request.words.len() == 3 => Rule::Exact,
            "xtrim" if !request.has_option("~") => Rule::Exact,
            "xadd" | "spop" if !request.has_option("idmp") && !request.has_option("idmpauto") => Rule::Exact,
            "xreadgroup" if request.has_option("claim") => Rule::Varies,
            "sort" | "sort_ro" if request.has_option("by") => {
                if request.has_option("limit") {
                    Rule::Varies
                } else {
                    Rule::Ties
                }
            }
            "geosearch" | "georadius" | "georadius_ro" | "georadiusbymember" | "georadiusbymember_ro" => {
                let is_sorted = ["asc", "desc", "count"].iter().any(|keyword| request.has_option(keyword));
                match request.has_option("any") {
                    true => Rule::Shape,
                    false if is_sorted => Rule::Exact,
                    false => Rule::Unordered(1),
                }
            }
            "pubsub|channels"
            | "pubsub|shardchannels"
            | "ft._list"
            | "ft.tagvals"
            | "ft.dictdump"
            | "ts.queryindex"
            | "ts.mget"
            | "ts.mrange"
            | "ts.mrevrange" => Rule::Unordered(1),
            "function|list" | "ft.syndump" | "subscribe" | "psubscribe" | "ssubscribe" | "unsubscribe"
            | "punsubscribe" | "sunsubscribe" => Rule::Scattered,
            "role" | "lolwut" | "function|dump" | "xinfo|stream" | "ts.incrby" | "ts.decrby" | "ts.madd" | "vsim"
            | "vinfo" | "vlinks" | "ft.aggregate" | "ft.cursor" | "ft.hybrid" | "ft.profile" | "ft.explain"
            | "ft.explaincli" | "ft.spellcheck" => Rule::Varies,
            _ if ["acl", "command", "memory", "topk.", "cf."].iter().any(|prefix| name.starts_with(prefix)) => {
                Rule::Varies
            }
            _ if ["|help", ".info", ".debug", ".scandump"].iter().any(|suffix| name.ends_with(suffix)) => Rule::Varies,
            _ if has_tip("nondeterministic_output") => Rule::Varies,
            _ if has_tip("nondeterministic_output_order") => Rule::Unordered(1),
            _ => Rule::Exact,
        }
    }
}

/// Do the replies have the same structure? `is_equivalent` judges the scalars of one type whose bytes differ.
fn matches(replies: &Pair<Reply>, is_equivalent: &dyn Fn(&Reply, &Reply) -> bool) -> bool {
    let mut pending = vec![(replies.reference.clone(), replies.candidate.clone(), 0)];
    while let Some((one, other, depth)) = pending.pop() {
        if one == other {
            continue;
        }
        if one.kind() != other.kind() || depth == DEPTH_MAX {
            return false;
        }
        if !one.is_aggregate() {
            let is_same_error = one.is_error() && one.code() == other.code();
            if !is_same_error && !is_equivalent(&one, &other) {
                return false;
            }
            continue;
        }
        let [ones, others] = [one, other].map(|reply| in_canonical_order(&reply));
        if ones.len() != others.len() {
            return false;
        }
        pending.extend(ones.into_iter().zip(others).map(|(one, other)| (one, other, depth + 1)));
    }
    true
}

/// The elements of an aggregate. Those of RESP3's sets and maps are sorted.
fn in_canonical_order(reply: &Reply) -> Vec<Reply> {
    match reply.kind() {
        b'~' => sorted(reply, 1),
        b'%' => sorted(reply, 2),
        _ => reply.elements(),
    }
}

fn sorted(reply: &Reply, width: usize) -> Vec<Reply> {
    let elements = reply.elements();
    let mut chunks: Vec<&[Reply]> = elements.chunks(width).collect();
    chunks.sort_unstable();
    chunks.concat()
}

/// Compares sums of hashes, which needs no memory for the elements.
pub(super) fn is_permutation(one: &Reply, other: &Reply, width: usize) -> bool {
    let width = if one.kind() == b'%' { 2 } else { width };
    let digest = |reply: &Reply| {
        let mut sum = 0u64;
        let mut hasher = DefaultHasher::new();
        for (index, element) in reply.encoded_elements().enumerate() {
            hasher.write(element);
            if (index + 1) % width == 0 {
                sum = sum.wrapping_add(std::mem::take(&mut hasher).finish());
            }
        }
        (sum, hasher.finish())
    };
    one.is_aggregate() && one.kind() == other.kind() && digest(one) == digest(other)
}

fn has_same_scalars(replies: &Pair<Reply>) -> bool {
    scalars(&replies.reference) == scalars(&replies.candidate)
}

fn scalars(reply: &Reply) -> Vec<Reply> {
    let mut found = Vec::new();
    let mut pending = vec![(reply.clone(), 0)];
    while let Some((reply, depth)) = pending.pop() {
        if reply.is_aggregate() && depth < DEPTH_MAX {
            pending.extend(reply.elements().into_iter().map(|element| (element, depth + 1)));
        } else {
            found.push(reply);
        }
    }
    found.sort_unstable();
    found
}

fn is_same_number(one: &Reply, other: &Reply, precision: f64) -> bool {
    let number = |reply: &Reply| str::from_utf8(reply.text()).ok()?.parse::<f64>().ok();
    let (Some(one_number), Some(other_number)) = (number(one), number(other)) else { return false };
    // Large integers can round to the same double, but they may be members.
    let is_integer = |reply: &Reply| reply.text().iter().all(|byte| byte.is_ascii_digit() || *byte == b'-');
    let are_integers = is_integer(one) && is_integer(other);
    let is_long = |reply: &Reply| {
        reply.text().len() >= FULL_PRECISION_DIGITS || reply.text().windows(2).any(|pair| matches!(pair, b"e+" | b"e-"))
    };
    !are_integers
        && (is_long(one) || is_long(other))
        && (one_number - other_number).abs() <= precision * one_number.abs()
}

/// Negative values are no times, but mean a missing key or TTL.
fn is_same_time(one: &Reply, other: &Reply, tolerance: i64) -> bool {
    matches!((one.integer(), other.integer()), (Some(one @ 0..), Some(other @ 0..)) if (one - other).abs() <= tolerance)
}

/// Are the replies equal, except for integers that `is_accepted` allows?
pub(super) fn differs_only_in_integers(replies: &Pair<Reply>, is_accepted: &dyn Fn(&Pair<i64>) -> bool) -> bool {
    matches(replies, &|one, other| match (one.integer(), other.integer()) {
        (Some(reference), Some(candidate)) => is_accepted(&Pair { reference, candidate }),
        _ => false,
    })
}

/// A field that only one server has is no difference, because products name some fields differently.
fn has_same_state(replies: &Pair<Reply>) -> bool {
    let [reference, candidate] =
        [&replies.reference, &replies.candidate].map(|info| String::from_utf8_lossy(info.text()));
    STATE_FIELDS.iter().all(|field| {
        let [expected, actual] = [&reference, &candidate].map(|info| info.lines().find(|line| line.starts_with(field)));
        expected.zip(actual).is_none_or(|(expected, actual)| expected == actual)
    })
}

/// The reply of a scan, or of KEYS.
pub(super) struct Page {
    pub(super) elements: Reply,
    pub(super) is_last: bool,
}

impl Page {
    pub(super) fn of(request: &Request<'_>, reply: &Reply) -> Option<Page> {
        if request.name == "keys" {
            return Some(Page { elements: reply.clone(), is_last: true });
        }
        let [cursor, elements] = <[Reply; 2]>::try_from(reply.elements()).ok()?;
        elements.is_aggregate().then(|| Page { elements, is_last: cursor.text() == b"0" })
    }

    /// The elements of `other` that this page lacks, although it is the whole result.
    pub(super) fn missing<'a>(&self, other: &'a Page) -> Vec<&'a [u8]> {
        if !self.is_last {
            return Vec::new();
        }
        let own: BTreeSet<&[u8]> = self.elements.encoded_elements().collect();
        other.elements.encoded_elements().filter(|element| !own.contains(element)).collect()
    }
}

fn judge_scan(request: &Request<'_>, replies: &Pair<Reply>) -> Verdict {
    let [Some(reference), Some(candidate)] =
        [&replies.reference, &replies.candidate].map(|reply| Page::of(request, reply))
    else {
        return Verdict::Different;
    };
    let is_first = request.word(if request.name == "scan" { 1 } else { 2 }) == b"0";
    let has_pairs = matches!(&*request.name, "hscan" | "zscan")
        && !request.has_option("novalues")
        && !request.has_option("noscores");
    let is_complete = is_first && reference.is_last && candidate.is_last;
    if is_complete && is_permutation(&reference.elements, &candidate.elements, if has_pairs { 2 } else { 1 }) {
        return Verdict::Equal;
    }
    // A recorded cursor means nothing to these servers, and each encoding of a sorted set prints scores in its own way.
    let is_comparable = is_first && request.name != "zscan";
    let lacks_elements = || !reference.missing(&candidate).is_empty() || !candidate.missing(&reference).is_empty();
    if is_comparable && (is_complete || lacks_elements()) {
        Verdict::Different
    } else {
        Verdict::Unchecked(Reason::Varies)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Different, Equal, Missing, Unchecked};
    use super::*;

    #[test]
    fn each_rule_accepts_only_what_correct_servers_differ_in() {
        let varies = Unchecked(Reason::Varies);
        for (request, reference, candidate, expected) in [
            ("GET k", "$1|a", "$1|a", Equal),
            ("GET k", "$1|a", "$1|b", Different),
            ("LRANGE k 0 -1", "*2|:1|:2", "*2|:2|:1", Different),
            ("SMEMBERS k", "*2|:1|:2", "*2|:2|:1", Equal),
            ("SMEMBERS k", "*2|:1|:2", "~2|:2|:1", Different),
            ("HGETALL k", "*4|+a|:1|+b|:2", "*4|+b|:2|+a|:1", Equal),
            ("HGETALL k", "*4|+a|:1|+b|:2", "*4|+a|:2|+b|:1", Different),
            ("ZSCORE k m", "$19|0.10000000000000001", "$3|0.1", Equal),
            ("ZRANGE k 0 0", "*1|$3|1.0", "*1|$1|1", Different),
            ("PTTL k", ":1000", ":1011", Equal),
            ("PTTL k", ":1000", ":1012", Different),
            ("TTL k", ":0", ":-1", Different),
            ("SRANDMEMBER k 1", "*1|$1|a", "*1|$1|b", Equal),
            ("SRANDMEMBER k 1", "*1|$1|a", "*0", Different),
            ("SORT k BY w", "*2|:1|:2", "*2|:2|:1", varies),
            ("SORT k BY w", "*2|:1|:2", "*2|:2|:3", Different),
            ("SCAN 0", "*2|$1|0|*2|+a|+b", "*2|$1|0|*2|+b|+a", Equal),
            ("SCAN 0", "*2|$1|0|*1|+a", "*2|$1|7|*1|+b", Different),
            ("SCAN 0", "*2|$1|5|*1|+a", "*2|$1|7|*1|+b", varies),
            ("SCAN 5", "*2|$1|0|*1|+a", "*2|$1|0|*1|+b", varies),
            ("INFO", "$16|role:master|a:1", "$16|role:master|a:2", Equal),
            ("INFO", "$11|role:master", "$10|role:slave", Different),
            ("MEMORY USAGE k", ":1", ":2", varies),
            ("MEMORY USAGE k", ":1", "+OK", Different),
        ] {
            assert_eq!(verdict(request, reference, candidate), expected, "{request}: {candidate}");
        }
    }

    #[test]
    fn errors_are_compared_by_their_code() {
        let unknown = "-ERR unknown command 'X'";
        for (reference, candidate, expected) in [
            ("-WRONGTYPE one text", "-WRONGTYPE another", Equal),
            ("-WRONGTYPE text", "-ERR text", Different),
            ("+OK", "-ERR text", Different),
            ("+OK", unknown, Missing),
            ("-ERR text", unknown, Missing),
            (unknown, unknown, Missing),
            (unknown, "+OK", Unchecked(Reason::UnknownToReference)),
            ("-ERR Unknown subcommand or wrong number of arguments", "-ERR unknown subcommand 'X'", Equal),
            ("-NOSCRIPT text", "-NOSCRIPT text", Unchecked(Reason::UnknownScript)),
            ("-NOPERM text", "+OK", Unchecked(Reason::Unsafe)),
        ] {
            assert_eq!(verdict("GET k", reference, candidate), expected, "{reference} {candidate}");
        }
    }

    fn verdict(request: &str, reference: &str, candidate: &str) -> Verdict {
        judge(&Request::of(request), &Pair { reference: Reply::of(reference), candidate: Reply::of(candidate) }, 10)
    }
}
