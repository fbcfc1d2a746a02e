//! The key on each master that records how far the log has been applied. Replicas and files keep the order of writes,
//! so a server that has a checkpoint also has the deletions before it.
//!
//! The value is one line: `1 SOURCE LAYOUT POSITION UNIX_MS RULE:SCHEMA,RULE:SCHEMA [BOOKMARK]`.

use std::fmt;

use crate::Digest;
use crate::base::Slot;
use crate::cluster::SlotSet;
use crate::rules::Rule;
use crate::source::{Cause, Position, Sample, Session};

/// Every checkpoint's key begins with this.
pub const PREFIX: &str = "russet:invalidator:";

/// Replaces the checkpoint with `ARGV[3]` if its value is `ARGV[2]`, and returns the previous value. It fails on a
/// server whose history is no longer `ARGV[1]`: after a failover and a failback, the connection and the value can be
/// unchanged although deletions were lost.
pub const SCRIPT: &str = "#!lua flags=allow-oom
if not redis.call('INFO', 'replication'):find('master_replid:' .. ARGV[1], 1, true) then
  return redis.error_reply('ERR the replication ID has changed')
end
local value = redis.call('GET', KEYS[1]) or ''
if ARGV[2] == value or ARGV[2] == 'any' then redis.call('SET', KEYS[1], ARGV[3]) end
if ARGV[2] == 'same' then redis.call('SET', KEYS[1], value) end
return value";

/// As the script's expected value, this matches every checkpoint.
pub(crate) const ANY_VALUE: &str = "any";
/// This writes the present value again, or an empty one. A purge is pointless unless a checkpoint can follow it.
pub(crate) const SAME_VALUE: &str = "same";
/// This matches no checkpoint, so the script changes nothing.
pub const NO_VALUE: &str = "none";

const VERSION: &str = "1";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub basis: Basis,
    /// All masters have acknowledged the deletions up to this position.
    pub sample: Sample,
    /// See [`crate::source::Changes::bookmark`].
    pub bookmark: String,
}

/// The circumstances under which a position has its meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basis {
    source: Digest,
    layout: Digest,
    rules: Vec<RuleBasis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RuleBasis {
    rule: Digest,
    schema: Digest,
}

/// The position that all masters have reached, and the rules to which it does not apply.
#[derive(Debug, PartialEq, Eq)]
pub struct Coverage {
    pub lowest: Sample,
    pub bookmark: String,
    /// The rules for which the checkpoints prove nothing.
    pub outdated: Vec<(usize, Cause)>,
}

/// The key of the checkpoint on the master with these slots. None for a master without slots.
pub fn key(name: &str, slots: &SlotSet) -> Option<String> {
    let lowest: Slot = slots.iter().next()?;
    Some(format!("{}{}}}", key_prefix(name), lowest.tag()))
}

/// The beginning of all checkpoint keys of one invalidator.
pub fn key_prefix(name: &str) -> String {
    format!("{PREFIX}{name}:{{")
}

/// The digest of the map from slots to shard IDs, which a failover does not change.
pub fn layout<'a>(shards: impl Iterator<Item = (&'a str, &'a SlotSet)>) -> Digest {
    let owners = shards.filter(|(_, slots)| !slots.is_empty());
    let mut lines: Vec<String> = owners.map(|(shard_id, slots)| format!("{shard_id} {slots}")).collect();
    lines.sort();
    Digest::of(lines)
}

impl Basis {
    pub fn new(session: &Session, layout: Digest, rules: &[Rule]) -> Basis {
        let rules = rules.iter().zip(&session.schemas).map(|(rule, &schema)| RuleBasis { rule: rule.digest, schema });
        Basis { source: session.identity, layout, rules: rules.collect() }
    }

    pub(crate) fn has_rule(&self, digest: Digest) -> bool {
        self.rules.iter().any(|basis| basis.rule == digest)
    }

    /// Compares the checkpoints of all masters with the present circumstances.
    ///
    /// # Errors
    /// The reason why the checkpoints prove nothing at all.
    pub fn coverage(&self, checkpoints: &[Option<Checkpoint>]) -> Result<Coverage, Cause> {
        let checkpoints: Option<Vec<&Checkpoint>> = checkpoints.iter().map(Option::as_ref).collect();
        let checkpoints = checkpoints.ok_or(Cause::NoCheckpoint)?;
        let lowest = checkpoints.iter().min_by_key(|checkpoint| checkpoint.sample).ok_or(Cause::NoCheckpoint)?;
        if checkpoints.iter().any(|checkpoint| checkpoint.basis.source != self.source) {
            return Err(Cause::DatabaseChanged);
        }
        if checkpoints.iter().any(|checkpoint| checkpoint.basis.layout != self.layout) {
            return Err(Cause::SlotsMoved);
        }
        let mut outdated = Vec::new();
        for (index, present) in self.rules.iter().enumerate() {
            if !checkpoints.iter().all(|checkpoint| checkpoint.basis.has_rule(present.rule)) {
                outdated.push((index, Cause::NewRule));
            } else if !checkpoints.iter().all(|checkpoint| checkpoint.basis.rules.contains(present)) {
                outdated.push((index, Cause::SchemaChanged));
            }
        }
        Ok(Coverage { lowest: lowest.sample, bookmark: lowest.bookmark.clone(), outdated })
    }
}

impl Checkpoint {
    /// None for an empty value, and for one of another format.
    pub fn parse(value: &[u8]) -> Option<Checkpoint> {
        let words: Vec<&str> = str::from_utf8(value).ok()?.split(' ').collect();
        let [VERSION, source, layout, position, unix_ms, rules, ref bookmark @ ..] = words[..] else { return None };
        let parse_rule = |text: &str| {
            let (rule, schema) = text.split_once(':')?;
            Some(RuleBasis { rule: Digest::parse(rule)?, schema: Digest::parse(schema)? })
        };
        let rules = rules.split(',').map(parse_rule).collect::<Option<_>>()?;
        Some(Checkpoint {
            basis: Basis { source: Digest::parse(source)?, layout: Digest::parse(layout)?, rules },
            sample: Sample { position: Position(position.parse().ok()?), unix_ms: unix_ms.parse().ok()? },
            bookmark: bookmark.concat(),
        })
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Basis { source, layout, rules } = &self.basis;
        let rules: Vec<String> = rules.iter().map(|basis| format!("{}:{}", basis.rule, basis.schema)).collect();
        write!(
            f,
            "{VERSION} {source} {layout} {} {} {}",
            self.sample.position.0,
            self.sample.unix_ms,
            rules.join(",")
        )?;
        if !self.bookmark.is_empty() {
            write!(f, " {}", self.bookmark)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use crate::admin::topology::all_slots;

    fn parse(text: &str) -> Option<Checkpoint> {
        Checkpoint::parse(text.as_bytes())
    }

    #[test]
    fn a_stored_checkpoint_stays_valid() {
        let file = "database = 'postgres://db/shop'\ncache = '6379'\n\
                    [[rule]]\ntable = 'public.products'\nkeys = ['product:${id}']\npurge = ['product:']";
        let settings = Settings::parse(file).expect("valid settings");
        let sample = Sample { position: Position(7), unix_ms: 9 };
        let session = Session {
            identity: Digest(1),
            schemas: vec![Digest(2)],
            oldest: Position(0),
            fallback: None,
            present: sample,
            is_complete: true,
        };
        let basis = Basis::new(&session, layout([("", &all_slots())].into_iter()), &settings.rules);
        let stored = "1 0000000000000001 fcb69c45ec3d3e13 7 9 9563784a5c212be2:0000000000000002";
        for (stored, bookmark) in [(stored.to_owned(), String::new()), (format!("{stored} 0-1-5"), "0-1-5".to_owned())]
        {
            assert_eq!(Checkpoint { basis: basis.clone(), sample, bookmark: bookmark.clone() }.to_string(), stored);
            let coverage = Coverage { lowest: sample, bookmark, outdated: Vec::new() };
            assert_eq!(basis.coverage(&[parse(&stored)]), Ok(coverage));
        }
        assert_eq!(key("russet", &all_slots()).as_deref(), Some("russet:invalidator:russet:{06S}"));
    }

    #[test]
    fn checkpoints_prove_only_what_all_of_them_share() {
        let basis = parse("1 a b 0 0 c:d,e:f").expect("a checkpoint").basis;
        let coverage = |other: &str| basis.coverage(&[parse("1 a b 50 5 c:d,e:f"), parse(other)]);
        let outdated = |other: &str| coverage(other).expect("a position").outdated;
        assert_eq!(coverage("1 a b 40 4 e:f,c:d,1:2").expect("a position").lowest.position, Position(40));
        assert_eq!(coverage("1 a b 40 4 c:d,e:f 0-1-4").expect("a position").bookmark, "0-1-4");
        assert_eq!(outdated("1 a b 40 4 e:f,c:d,1:2"), []);
        assert_eq!(outdated("1 a b 40 4 c:d"), [(1, Cause::NewRule)]);
        assert_eq!(outdated("1 a b 40 4 c:0,e:f"), [(0, Cause::SchemaChanged)]);
        assert_eq!(coverage("1 0 b 40 4 c:d,e:f"), Err(Cause::DatabaseChanged));
        assert_eq!(coverage("1 a 0 40 4 c:d,e:f"), Err(Cause::SlotsMoved));
        for foreign in ["", "2 a b 40 4 c:d,e:f", "1 a b -1 4 c:d", "1 a b 40 4 c"] {
            assert_eq!(coverage(foreign), Err(Cause::NoCheckpoint), "{foreign}");
        }
    }
}
