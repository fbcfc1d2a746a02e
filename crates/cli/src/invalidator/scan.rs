//! Compares the keys under the rules' prefixes with their templates. Called by `check`, and before a first purge.

use std::collections::BTreeMap;

use russet_invalidator::rules::{BoundRule, Matcher, Rule};

use super::cache::Owner;
use crate::admin::hidden_keys::has_hidden_keys;
use crate::admin::{Client, Connection, FrameExt, Result};
use crate::key_scan::Cursor;
use crate::output::{counted, escape};

const EXAMPLES_MAX: usize = 10;
const EXAMPLE_BYTES_MAX: usize = 200;
const PAGE_KEYS: &[u8] = b"1000";
/// Ends the name of a key that no application uses.
pub(super) const UNUSED_SUFFIX: &str = "\u{1}russet-probe";

/// For each rule.
pub(super) struct Census(pub(super) Vec<RuleCensus>);

#[derive(Clone, Default)]
pub(super) struct RuleCensus {
    /// The number of keys that match each template.
    pub(super) matches: Vec<u64>,
    /// The keys under the rule's prefixes that match no template of any rule.
    pub(super) other_count: u64,
    /// An example of each shape, so that many keys of one kind do not hide a few of another.
    other_examples: BTreeMap<Vec<u8>, String>,
    /// May the user's permissions hide keys under the prefixes?
    pub(super) is_filtered: bool,
}

impl Census {
    /// `bound` has None for a rule that does not suit its table. Such a rule recognizes no key.
    pub(super) async fn take(
        client: &Client,
        owners: &[Owner],
        rules: &[Rule],
        bound: &[Option<BoundRule>],
    ) -> Result<Census> {
        let matchers_of = |rule: &Option<BoundRule>| rule.as_ref().map_or(Ok(Vec::new()), BoundRule::matchers);
        let matchers: Vec<Vec<Matcher>> = bound.iter().map(matchers_of).collect::<std::result::Result<_, _>>()?;
        let empty = |rule: &Rule| RuleCensus { matches: vec![0; rule.templates.len()], ..RuleCensus::default() };
        let mut census = Census(rules.iter().map(empty).collect());
        let pattern = [&glob_escape(common_prefix(rules))[..], b"*"].concat();
        for owner in owners {
            let mut connection = client.connect(&owner.address).await?;
            if has_hidden_keys(&mut connection).await? {
                for (rule, found) in rules.iter().zip(&mut census.0) {
                    found.is_filtered |= !may_read_prefixes(&mut connection, rule).await?;
                }
            }
            let mut cursor = Cursor::default();
            let options: [&[u8]; 4] = [b"MATCH", &pattern, b"COUNT", PAGE_KEYS];
            while let Some(keys) = cursor.next_page(&mut connection, &[b"SCAN"], &options).await? {
                for key in &keys {
                    census.count(rules, &matchers, key.bytes());
                }
            }
        }
        Ok(census)
    }

    fn count(&mut self, rules: &[Rule], matchers: &[Vec<Matcher>], key: &[u8]) {
        let mut is_known = false;
        for (matchers, found) in matchers.iter().zip(&mut self.0) {
            for (matcher, count) in matchers.iter().zip(&mut found.matches) {
                let is_match = matcher.is_match(key);
                *count += u64::from(is_match);
                is_known |= is_match;
            }
        }
        if is_known {
            return;
        }
        for (_, found) in rules.iter().zip(&mut self.0).filter(|(rule, _)| rule.covers(key)) {
            found.other_count += 1;
            if found.other_examples.len() < EXAMPLES_MAX {
                found.other_examples.entry(shape(key)).or_insert_with(|| example(key));
            }
        }
    }
}

impl RuleCensus {
    /// Why a first purge could do harm.
    pub(super) fn danger(&self, rule: &Rule) -> Option<String> {
        let Rule { line, prefixes, .. } = rule;
        if self.is_filtered {
            return Some(format!(
                "line {line}: the cache's user may not read all keys under {prefixes:?}, so nothing shows what a purge \
                 would delete; grant the pattern ~PREFIX* for each"
            ));
        }
        (self.other_count > 0).then(|| {
            format!(
                "line {line}: a purge of {prefixes:?} would delete {} that no template matches, such as {}. Correct the \
                 templates, narrow the prefixes, or accept the loss with `purge_other_keys = true`",
                counted(self.other_count, "key"),
                Vec::from_iter(self.other_examples.values().map(String::as_str)).join(", ")
            )
        })
    }
}

/// A key's name for a message.
pub(super) fn example(key: &[u8]) -> String {
    format!("\"{}\"", escape(&key[..key.len().min(EXAMPLE_BYTES_MAX)]))
}

pub(super) fn glob_escape(text: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    for &byte in text {
        if b"*?[]\\".contains(&byte) {
            escaped.push(b'\\');
        }
        escaped.push(byte);
    }
    escaped
}

/// The segments of a key that are probably fixed: all but the last one, and those with digits.
fn shape(key: &[u8]) -> Vec<u8> {
    let segments = key[..key.len().min(EXAMPLE_BYTES_MAX)].split_inclusive(|&byte| byte == b':');
    let is_fixed = |segment: &&[u8]| segment.ends_with(b":") && !segment.iter().any(u8::is_ascii_digit);
    segments.filter(is_fixed).flatten().copied().collect()
}

/// Tries to read an arbitrary key under each prefix. A cluster node checks the permissions before it redirects.
async fn may_read_prefixes(connection: &mut Connection, rule: &Rule) -> Result<bool> {
    for prefix in &rule.prefixes {
        match connection.call(&["EXISTS", &format!("{prefix}{UNUSED_SUFFIX}")]).await {
            Err(error) if error.code() == "NOPERM" => return Ok(false),
            Err(error) if !matches!(error.code(), "MOVED" | "ASK") => return Err(error),
            _ => {}
        }
    }
    Ok(true)
}

fn common_prefix(rules: &[Rule]) -> &[u8] {
    let prefixes = rules.iter().flat_map(|rule| &rule.prefixes).map(String::as_bytes);
    let common = prefixes.reduce(|common, prefix| {
        let length = common.iter().zip(prefix).take_while(|(one, other)| one == other).count();
        &common[..length]
    });
    common.unwrap_or_default()
}
