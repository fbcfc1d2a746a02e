//! Checks that the sentinels know each server under one address. They identify servers by address, not by run ID.

use std::collections::BTreeMap;

use crate::check::Checker;
use crate::check::Severity::Warning;
use crate::group::{Instance, Sentinel};

impl Checker<'_> {
    pub(super) fn addresses(&mut self, sentinels: &[Sentinel]) {
        self.master_addresses(sentinels);
        for sentinel in sentinels {
            self.duplicate_records(sentinel);
        }
    }

    fn master_addresses(&mut self, sentinels: &[Sentinel]) {
        let Some(first) = sentinels.first() else { return };
        let has_alias = |other: &&Sentinel| other.master.is_same(&first.master) && !other.shares_master_address(first);
        let Some(other) = sentinels.iter().find(has_alias) else { return };
        let message = format!(
            "sentinel {} knows the master as {}, but {} as {}, so they do not vote for each other",
            first.address,
            first.master.announced_address(),
            other.address,
            other.master.announced_address()
        );
        let remedy = "Give all sentinels the same address, with SENTINEL REMOVE and SENTINEL MONITOR. Repeat their \
                      SENTINEL SET options afterwards.";
        self.add(Warning, "disagreement", message, remedy);
    }

    /// A sentinel that promotes a server under one address makes it a replica of itself under the other.
    fn duplicate_records(&mut self, sentinel: &Sentinel) {
        let mut by_id: BTreeMap<&str, &Instance> = BTreeMap::new();
        let records = std::iter::once(&sentinel.master).chain(&sentinel.replicas);
        for record in records.filter(|record| record.is_responsive()) {
            let Some(earlier) = by_id.insert(record.id(), record) else { continue };
            let message = format!(
                "sentinel {} knows one server as both {} and {}, and may make it a replica of itself",
                sentinel.address,
                earlier.announced_address(),
                record.announced_address()
            );
            let remedy = "Run SENTINEL RESET on each such sentinel, one at a time and only while the master is up.";
            self.add(Warning, "disagreement", message, remedy);
        }
    }
}
