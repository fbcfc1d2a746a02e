//! One shard's part of a query by label. Each series is read at one point in time, but not all at the same.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use russet_timeseries::arguments::{Output, Selection, Shown};
use russet_timeseries::{Aggregator, Error, Range, Rows, Sample, Series, check_empty_buckets};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, SlotSet};
use crate::keyspace::{Db, DbIndex};
use crate::resp::CommandError;
use crate::service::task::Caller;
use crate::service::task::message::Failure;
use crate::state::Server;
use crate::state::search::MigrationHold;
use crate::types::{LabelScan, read_series};

/// The work of one step, in the units of `Range::run`.
pub const STEP_BUDGET: usize = 32 * 1024;
/// The work to find and check one series.
pub(super) const SERIES_COST: usize = 200;

/// What a shard has found.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Partial {
    /// By key. For TS.QUERYLABELS, the names or values take the place of the keys.
    pub(crate) found: BTreeMap<Vec<u8>, Found>,
    /// The slots that the result covers, except for keys that have moved to `targets`.
    pub(crate) slots: Vec<RangeInclusive<usize>>,
    /// The IDs of the masters that are importing slots of this shard key by key.
    pub(crate) targets: Vec<Vec<u8>>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Found {
    pub(crate) labels: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) rows: Rows,
}

pub(super) struct Scan {
    selection: Selection,
    caller: Caller,
    db: DbIndex,
    candidates: LabelScan,
    /// A clone of the series whose range is incomplete.
    current: Option<(Series, Range, Found)>,
    found: BTreeMap<Vec<u8>, Found>,
    empty_buckets: u64,
    /// In a cluster, the slots of this node when the scan began.
    slots: Option<SlotSet>,
    pub(crate) holds_slots: bool,
    hold: Option<MigrationHold>,
}

/// The reply to a mistake in the arguments of `command`.
pub fn command_error(command: &[u8], error: Error) -> CommandError {
    match error {
        Error::Arity => CommandError::Arity(String::from_utf8_lossy(command).to_ascii_lowercase().into()),
        Error::Text(text) => CommandError::err(format!("TSDB: {text}")),
        Error::Line(line) => CommandError::coded(line),
    }
}

/// The open bucket of the rule that feeds a series.
pub fn latest_of(db: &Db<'_>, series: &Series) -> Option<Sample> {
    read_series(db.view(series.source.as_ref()?)?)?.rule_to(&series.key)?.latest()
}

impl Scan {
    /// With `holds_slots`, migrations wait from the first step until the scan is dropped. Only the scheduler puts a
    /// hold into effect and releases it, so such a scan must not run inside a command.
    pub(crate) fn new(
        server: &mut Server,
        selection: Selection,
        caller: Caller,
        db: DbIndex,
        holds_slots: bool,
    ) -> Scan {
        Scan {
            candidates: server.keyspace.db(db).label_index().scan(&selection.filter),
            selection,
            caller,
            db,
            current: None,
            found: BTreeMap::new(),
            empty_buckets: 0,
            slots: server.cluster.as_ref().map(|cluster| cluster.nodes().myself().slots.clone()),
            holds_slots,
            hold: None,
        }
    }

    /// Returns the result once it is complete.
    pub(crate) fn step(&mut self, server: &mut Server) -> Result<Option<Partial>, Failure> {
        if self.holds_slots {
            self.hold.get_or_insert_with(|| server.search.holds.acquire());
        }
        let cluster = server.cluster.as_deref();
        let mut budget = STEP_BUDGET;
        if cluster.is_some_and(|cluster| !cluster.is_ok() && !cluster.settings().allow_reads_when_down) {
            return Err(Failure::Unavailable("the cluster is down".to_owned()));
        }
        if cluster.map(|cluster| &cluster.nodes().myself().slots) != self.slots.as_ref() {
            return Err(Failure::Unavailable("slots have moved during the query".to_owned()));
        }
        if server.keyspace.unsynced.is_active() {
            server.keyspace.unsynced.see_all();
        }
        if let Some((series, range, found)) = self.current.take() {
            self.read(&series, range, found, &mut budget);
        }
        while budget > 0 {
            let Some(key) = server.keyspace.db(self.db).label_index().next(&mut self.candidates) else {
                return Ok(Some(self.finish(cluster)));
            };
            budget = budget.saturating_sub(SERIES_COST + self.selection.filter.cost());
            let is_served = cluster.is_none_or(|cluster| {
                let slot = server.keyspace.slot_in(self.db, &key);
                cluster.nodes().myself().slots.has(slot) || cluster.importing_from(slot).is_some()
            });
            let db = server.keyspace.db(self.db);
            let Some(series) = db.view(&key).and_then(read_series) else { continue };
            if !is_served {
                continue;
            }
            budget = budget.saturating_sub(series.labels.iter().len() * Rows::VALUE_COST);
            if !self.selection.filter.matches(&series.labels) {
                continue;
            }
            if self.caller.may_read(&server.acl, &server.commands, self.db, &key) {
                self.visit(&db, series, &mut budget).map_err(|error| command_error(b"", error))?;
                if matches!(self.selection.output, Output::Last { .. } | Output::Range(_)) {
                    server.keyspace.db(self.db).note_access(&key);
                }
            } else if matches!(self.selection.output, Output::Last { .. } | Output::Range(_)) {
                return Err(CommandError::coded(
                    "NOPERM No permissions to read every time series that matches the filter",
                )
                .into());
            }
        }
        Ok(None)
    }

    fn visit(&mut self, db: &Db<'_>, series: &Series, budget: &mut usize) -> Result<(), Error> {
        let selection = &self.selection;
        let mut found = Found::default();
        if selection.labels != Shown::Selected(Vec::new()) || selection.group.is_some() {
            found.labels = series.labels.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect();
        }
        let name = |text: &[u8]| (text.to_vec(), Found::default());
        match &selection.output {
            Output::Keys => self.found.extend([name(&series.key)]),
            Output::LabelNames => self.found.extend(series.labels.iter().map(|label| name(label.0))),
            Output::LabelValues(wanted) => {
                self.found.extend(series.labels.iter().filter(|label| label.0 == wanted).map(|label| name(label.1)));
            }
            Output::Last { wants_latest } => {
                found.rows = Rows::new(1);
                if let Some(last) = wants_latest.then(|| latest_of(db, series)).flatten().or(series.last()) {
                    found.rows.push(last.time, [last.value]);
                }
                self.found.insert(series.key.to_vec(), found);
            }
            Output::Range(query) => {
                let latest = query.wants_latest.then(|| latest_of(db, series)).flatten();
                let mut query = query.clone();
                if reads_forward(selection) {
                    query.is_reverse = false;
                    query.count = None;
                }
                check_empty_buckets(&mut self.empty_buckets, &query, series, latest)?;
                let range = Range::new(query, series, latest);
                found.rows = range.rows();
                self.read(series, range, found, budget);
            }
        }
        Ok(())
    }

    fn read(&mut self, series: &Series, mut range: Range, mut found: Found, budget: &mut usize) {
        if !range.run(series, &mut found.rows, budget) {
            self.current = Some((series.clone(), range, found));
        } else if !(self.selection.excludes_empty && found.rows.is_empty()) {
            if reads_forward(&self.selection) {
                found.rows.reverse();
            }
            self.found.insert(series.key.to_vec(), found);
        }
    }

    fn finish(&mut self, cluster: Option<&Cluster>) -> Partial {
        let mut targets = Vec::new();
        if let Some(cluster) = cluster {
            let migrating = cluster.open_slots().into_iter().filter(|(slot, ..)| cluster.migrating_to(*slot).is_some());
            targets.extend(migrating.map(|(.., target)| target.as_bytes().to_vec()));
        }
        let slots = self.slots.as_ref().map(SlotSet::ranges).unwrap_or_default();
        Partial { found: std::mem::take(&mut self.found), slots, targets }
    }
}

/// In a reverse range, `first` and `last` follow the order of reading. With GROUPBY they follow that of time,
/// as in Redis.
fn reads_forward(selection: &Selection) -> bool {
    let Output::Range(query) = &selection.output else { return false };
    let is_ordered = query
        .aggregation
        .as_ref()
        .is_some_and(|it| matches!(it.aggregators[..], [Aggregator::First | Aggregator::Last]));
    query.is_reverse && is_ordered && selection.group.is_some()
}
