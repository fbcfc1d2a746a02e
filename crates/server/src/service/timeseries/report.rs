//! Groups the results of a query by label and writes its reply, in steps.

use std::collections::BTreeMap;

use russet_timeseries::arguments::{Output, Selection, Shown};
use russet_timeseries::{Merge, Rows};

use super::reply::{write_labels, write_row};
use super::scan::{Found, SERIES_COST, STEP_BUDGET};
use crate::resp::Reply;

/// The keys of a group, and their rows.
type Group = (Vec<Vec<u8>>, Vec<Rows>);

#[derive(Default)]
pub(super) struct Report {
    found: BTreeMap<Vec<u8>, Found>,
    /// By the value of the GROUPBY label.
    groups: BTreeMap<Vec<u8>, Group>,
    has_header: bool,
    /// The group that is being reduced into `rows`.
    merge: Option<Merge>,
    /// The rows of the current series or group, and how many of them are written.
    rows: Rows,
    written: usize,
}

impl Report {
    pub(crate) fn new(found: BTreeMap<Vec<u8>, Found>) -> Report {
        Report { found, ..Report::default() }
    }

    /// Runs one step. Returns whether the reply is complete.
    pub(crate) fn write(&mut self, selection: &Selection, reply: &mut Reply<'_>) -> bool {
        let mut spent = 0;
        while spent < STEP_BUDGET {
            let Some(cost) = self.advance(selection, reply) else { return true };
            spent += cost;
        }
        false
    }

    /// Handles one series, group or row. Returns the cost, or None at the end.
    fn advance(&mut self, selection: &Selection, reply: &mut Reply<'_>) -> Option<usize> {
        let query = if let Output::Range(query) = &selection.output { Some(query) } else { None };
        let has_samples = query.is_some() || matches!(selection.output, Output::Last { .. });
        if let Some((merge, (_, reducer))) = self.merge.as_mut().zip(selection.group.as_ref()) {
            if query?.count != Some(self.rows.len())
                && let Some((sample, count)) = merge.reduce(*reducer)
            {
                self.rows.push(sample.time, [sample.value]);
                return Some(count * Rows::VALUE_COST);
            }
            self.merge = None;
            reply.array(self.rows.len());
        } else if let Some((time, values)) = self.rows.get(self.written) {
            write_row(reply, time, values);
            self.written += 1;
            return Some(values.len().max(1) * Rows::VALUE_COST);
        } else if let Some((label, _)) = &selection.group
            && let Some((key, found)) = self.found.pop_first()
        {
            if let Some((_, value)) = found.labels.into_iter().find(|pair| pair.0 == *label) {
                let (keys, tables) = self.groups.entry(value).or_default();
                keys.push(key);
                tables.push(found.rows);
            }
        } else if !std::mem::replace(&mut self.has_header, true) {
            match self.found.len() + self.groups.len() {
                count if !has_samples => reply.set(count),
                count if reply.is_resp3() => reply.map(count),
                count => reply.array(count),
            }
        } else if let Some((label, reducer)) = &selection.group {
            let (value, (keys, tables)) = self.groups.pop_first()?;
            let mut labels = vec![(label.clone(), value.clone())];
            if !reply.is_resp3() {
                labels.extend([
                    (b"__reducer__".to_vec(), reducer.name().into()),
                    (b"__source__".to_vec(), keys.join(&b',')),
                ]);
            }
            write_head(reply, &[label, &b"="[..], &value].concat(), 4, &selection.labels, &labels);
            write_names(reply, "reducers", &[reducer.name()]);
            write_names(reply, "sources", &keys);
            self.merge = Some(Merge::new(tables, query?.is_reverse));
            self.rows = Rows::new(1);
            self.written = 0;
        } else {
            let (key, found) = self.found.pop_first()?;
            if !has_samples {
                reply.bulk(&key);
                return Some(SERIES_COST);
            }
            write_head(reply, &key, 2 + usize::from(query.is_some()), &selection.labels, &found.labels);
            if let Some(query) = query {
                let names: Vec<_> =
                    query.aggregation.iter().flat_map(|it| &it.aggregators).map(|it| it.name()).collect();
                write_names(reply, "aggregators", &names);
            }
            // TS.MGET's one row is not wrapped in an array.
            if query.is_some() || found.rows.is_empty() {
                reply.array(found.rows.len());
            }
            self.rows = found.rows;
            self.written = 0;
        }
        Some(SERIES_COST)
    }
}

/// Starts the entry of a series or group. In RESP3, its name is followed by an array of `parts` elements.
fn write_head(reply: &mut Reply<'_>, name: &[u8], parts: usize, shown: &Shown, labels: &[(Vec<u8>, Vec<u8>)]) {
    if !reply.is_resp3() {
        reply.array(3);
    }
    reply.bulk(name);
    if reply.is_resp3() {
        reply.array(parts);
    }
    let value_of =
        |name: &[u8]| labels.iter().find(|label| label.0.eq_ignore_ascii_case(name)).map(|label| &label.1[..]);
    match shown {
        Shown::All => write_labels(reply, labels.iter().map(|(name, value)| (&name[..], Some(&value[..])))),
        Shown::Selected(names) => write_labels(reply, names.iter().map(|name| (&name[..], value_of(name)))),
    }
}

/// In RESP3, writes a map of one list.
fn write_names(reply: &mut Reply<'_>, title: &str, names: &[impl AsRef<[u8]>]) {
    if reply.is_resp3() {
        reply.map(1);
        reply.bulk(title.as_bytes());
        reply.array(names.len());
        for name in names {
            reply.bulk(name.as_ref());
        }
    }
}
