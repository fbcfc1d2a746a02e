//! Global transaction IDs, and sets of them.
//!
//! MySQL numbers the transactions of each origin, and a set lists ranges: `UUID:1-7:9:TAG:1-3,UUID:1-2`. MariaDB orders
//! the transactions of each domain, and a set names the last of each: `DOMAIN-SERVER-SEQUENCE,DOMAIN-SERVER-SEQUENCE`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use mysql_common::packets::{GnoInterval, Sid, Tag};

use crate::replicas::Progress;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Gtid {
    Mysql { origin: Origin, number: u64 },
    Mariadb { domain: u32, last: Last },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) uuid: [u8; 16],
    pub(super) tag: Option<Tag<'static>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Last {
    pub(super) server_id: u32,
    pub(super) sequence: u64,
}

/// A server's set has only the entries of its own flavor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidSet {
    /// The ranges are sorted, and do not touch.
    origins: BTreeMap<Origin, Vec<Range<u64>>>,
    domains: BTreeMap<u32, Last>,
}

impl GtidSet {
    pub fn parse(text: &str) -> Option<GtidSet> {
        let mut set = GtidSet::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            match entry.split_once(':') {
                Some((uuid, ranges)) => set.parse_origin(uuid, ranges)?,
                None => set.parse_domain(entry)?,
            }
        }
        Some(set)
    }

    /// The set as MySQL's request for a stream has it.
    pub fn sids(&self) -> Vec<Sid<'static>> {
        let sid_of = |(origin, ranges): (&Origin, &Vec<Range<u64>>)| {
            let intervals = ranges.iter().map(|range| GnoInterval::new(range.start, range.end)).collect();
            let sid = Sid::new(origin.uuid).with_intervals(intervals);
            match origin.tag.clone() {
                Some(tag) => sid.with_tag(tag),
                None => sid,
            }
        };
        self.origins.iter().map(sid_of).collect()
    }

    pub(super) fn insert(&mut self, gtid: Gtid) {
        match gtid {
            Gtid::Mysql { origin, number } => self.insert_range(origin, number..number.saturating_add(1)),
            Gtid::Mariadb { domain, last } => {
                self.domains.insert(domain, last);
            }
        }
    }

    pub(super) fn contains(&self, gtid: &Gtid) -> bool {
        match gtid {
            Gtid::Mysql { origin, number } => self.contains_range(origin, &(*number..number.saturating_add(1))),
            Gtid::Mariadb { domain, last } => self.has_reached(*domain, *last),
        }
    }

    fn parse_origin(&mut self, uuid: &str, ranges: &str) -> Option<()> {
        let uuid = hex::decode(uuid.replace('-', "")).ok()?.try_into().ok()?;
        let mut origin = Origin { uuid, tag: None };
        for part in ranges.split(':') {
            if let Ok(tag) = Tag::new(part.to_owned()) {
                origin.tag = Some(tag);
                continue;
            }
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?;
            if range.is_empty() {
                return None;
            }
            self.insert_range(origin.clone(), range);
        }
        Some(())
    }

    fn parse_domain(&mut self, entry: &str) -> Option<()> {
        let (domain, rest) = entry.split_once('-')?;
        let (server_id, sequence) = rest.split_once('-')?;
        let last = Last { server_id: server_id.parse().ok()?, sequence: sequence.parse().ok()? };
        self.domains.insert(domain.parse().ok()?, last);
        Some(())
    }

    fn insert_range(&mut self, origin: Origin, new: Range<u64>) {
        let ranges = self.origins.entry(origin).or_default();
        let first = ranges.partition_point(|range| range.end < new.start);
        let end = ranges.partition_point(|range| range.start <= new.end);
        let merge = |merged: Range<u64>, range: &Range<u64>| merged.start.min(range.start)..merged.end.max(range.end);
        let merged = ranges[first..end].iter().fold(new, merge);
        ranges.splice(first..end, [merged]);
    }

    fn contains_range(&self, origin: &Origin, wanted: &Range<u64>) -> bool {
        let Some(ranges) = self.origins.get(origin) else { return false };
        let index = ranges.partition_point(|range| range.end < wanted.end);
        ranges.get(index).is_some_and(|range| range.start <= wanted.start)
    }

    fn has_reached(&self, domain: u32, wanted: Last) -> bool {
        self.domains.get(&domain).is_some_and(|last| last.sequence >= wanted.sequence)
    }
}

impl Progress for GtidSet {
    fn includes(&self, other: &GtidSet) -> bool {
        let has_ranges = |(origin, ranges): (_, &Vec<_>)| ranges.iter().all(|range| self.contains_range(origin, range));
        other.origins.iter().all(has_ranges)
            && other.domains.iter().all(|(domain, last)| self.has_reached(*domain, *last))
    }

    fn add(&mut self, other: &GtidSet) {
        for (origin, ranges) in &other.origins {
            for range in ranges {
                self.insert_range(origin.clone(), range.clone());
            }
        }
        for (&domain, &last) in &other.domains {
            if !self.has_reached(domain, last) {
                self.domains.insert(domain, last);
            }
        }
    }

    /// A replica's own writes are no progress.
    fn extent(&self, primary: &GtidSet) -> u128 {
        let ranges = primary.origins.keys().filter_map(|origin| self.origins.get(origin)).flatten();
        let sequences = primary.domains.keys().filter_map(|domain| self.domains.get(domain));
        let counts = ranges.map(|range| range.end - range.start).chain(sequences.map(|last| last.sequence));
        counts.map(u128::from).sum()
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut entries: Vec<String> = self.sids().iter().map(Sid::to_string).collect();
        entries
            .extend(self.domains.iter().map(|(domain, last)| format!("{domain}-{}-{}", last.server_id, last.sequence)));
        f.write_str(&entries.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn set(text: &str) -> GtidSet {
        GtidSet::parse(&text.replace('U', UUID)).expect(text)
    }

    #[test]
    fn ranges_merge_and_tags_stay_apart() {
        let mut merged = set("U:1-3:7:9-10:batch:2,\nU:5");
        merged.add(&set("U:4:8"));
        assert_eq!(merged.to_string().replace(UUID, "U"), "U:1-5:7-10,U:batch:2");
        assert_eq!(set(&merged.to_string()), merged);
        assert!(merged.includes(&set("U:2-5:10:batch:2")) && merged.includes(&set("")));
        for lacking in ["U:5-7", "U:11", "U:batch:1", "U:other:2", "0-1-1"] {
            assert!(!merged.includes(&set(lacking)), "{lacking}");
        }
        for invalid in ["U:", "U:3-2", "x:1", "0-1", "U:18446744073709551615"] {
            assert_eq!(GtidSet::parse(&invalid.replace('U', UUID)), None, "{invalid}");
        }
    }

    #[test]
    fn domains_are_compared_by_their_sequence() {
        let replica = set("0-2-10,7-1-4");
        assert!(replica.includes(&set("0-1-9,7-1-4")) && !replica.includes(&set("0-2-11")));
        assert_eq!((replica.extent(&set("0-2-99")), replica.to_string()), (10, "0-2-10,7-1-4".to_owned()));
    }
}
