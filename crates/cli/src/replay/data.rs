//! Compares the data of both servers after the last command, with the fingerprints of `russet migrate`.

use std::collections::BTreeSet;
use std::slice;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::try_join;
use serde::Serialize;

use super::Pair;
use super::expiry::MISSING;
use super::link::Target;
use super::reply::excerpt;
use super::servers::{open_session, tool_options};
use crate::admin::{Frame, Node, Result};
use crate::migrate::{Database, Depth, Fingerprint, Scan, Throttle, databases, fingerprints};
use crate::output::bar;

const EXAMPLES_MAX: usize = 20;
/// A key can expire between the reads of the two servers, so a difference must persist.
const ATTEMPTS: usize = 3;
/// The fields that expire within this time are left out, because they can vanish during the comparison.
const HORIZON: Duration = Duration::from_secs(5);

#[derive(Default, Serialize)]
pub(super) struct DataComparison {
    pub(super) compared: u64,
    pub(super) different: u64,
    pub(super) examples: Vec<DifferentKey>,
    /// The highest database that has keys.
    #[serde(skip)]
    pub(super) highest_db: u16,
}

#[derive(Serialize)]
pub(super) struct DifferentKey {
    pub(super) db: u16,
    pub(super) key: String,
    pub(super) cause: &'static str,
}

/// `skew` is how far the expiry times of one key can be apart.
pub(super) async fn compare(targets: &Pair<Target>, skew: Duration) -> Result<DataComparison> {
    let options = tool_options()?;
    let (reference_session, reference_address) = open_session(&options, &targets.reference)?;
    let (candidate_session, candidate_address) = open_session(&options, &targets.candidate)?;
    let reference = Node::query_any(&reference_session.client, &reference_address).await?;
    let candidate = Node::query_any(&candidate_session.client, &candidate_address).await?;
    let mut dbs: BTreeSet<u16> = databases(&reference.info).chain(databases(&candidate.info)).collect();
    // The key counts of a proxy port are cached, and can miss the latest writes.
    dbs.insert(0);
    let bar = bar("Comparing", reference.info.key_count(), "{pos} of {len} keys");
    let mut result = DataComparison { highest_db: dbs.last().copied().unwrap_or(0), ..DataComparison::default() };
    for db in dbs {
        let mut sides = Pair {
            reference: Database::new(&reference_session, slice::from_ref(&reference), db),
            candidate: Database::new(&candidate_session, slice::from_ref(&candidate), db),
        };
        let mut scan = Scan::default();
        while let Some(keys) = scan.next(&mut sides.reference).await? {
            result.compared += keys.len() as u64;
            bar.inc(keys.len() as u64);
            result.add(db, differences(&mut sides, keys, skew).await?);
        }
        let mut scan = Scan::default();
        while let Some(keys) = scan.next(&mut sides.candidate).await? {
            let counts = sides.reference.each("EXISTS", &keys).await?;
            let extra = keys.into_iter().zip(counts).filter(|(_, count)| *count == Frame::Integer(0));
            result.add(db, differences(&mut sides, extra.map(|(key, _)| key).collect(), skew).await?);
        }
    }
    Ok(result)
}

impl DataComparison {
    fn add(&mut self, db: u16, differences: Vec<(Bytes, &'static str)>) {
        self.different += differences.len() as u64;
        for (key, cause) in differences.into_iter().take(EXAMPLES_MAX - self.examples.len()) {
            self.examples.push(DifferentKey { db, key: excerpt(&key), cause });
        }
    }
}

/// The keys that differ, each with the cause.
async fn differences(
    sides: &mut Pair<Database<'_>>,
    mut keys: Vec<Bytes>,
    skew: Duration,
) -> Result<Vec<(Bytes, &'static str)>> {
    let unlimited = &Throttle::new(None);
    let mut found = Vec::new();
    for attempt in 0..ATTEMPTS {
        if keys.is_empty() {
            break;
        }
        if attempt > 0 {
            tokio::time::sleep(skew).await;
        }
        let horizon_ms = (UNIX_EPOCH.elapsed().unwrap_or_default() + HORIZON).as_millis() as i64;
        let depth = Depth::Tolerant { horizon_ms };
        let reference = fingerprints(&mut sides.reference, &keys, depth, unlimited);
        let candidate = fingerprints(&mut sides.candidate, &keys, depth, unlimited);
        let (expected, actual) = try_join(reference, candidate).await?;
        let causes = expected.iter().zip(&actual).map(|(expected, actual)| cause_of_difference(expected, actual, skew));
        found = keys.into_iter().zip(causes).filter_map(|(key, cause)| Some((key, cause?))).collect();
        keys = found.iter().map(|(key, _)| key.clone()).collect();
    }
    Ok(found)
}

fn cause_of_difference(expected: &Fingerprint, actual: &Fingerprint, skew: Duration) -> Option<&'static str> {
    let is_gone = |value: &Fingerprint| value.expire_at == MISSING;
    match (is_gone(expected), is_gone(actual)) {
        (true, true) => None,
        // A hash whose fields have all expired exists until the server has deleted them.
        (false, true) => (!expected.is_vanishing).then_some("the candidate lacks the key"),
        (true, false) => (!actual.is_vanishing).then_some("only the candidate has the key"),
        _ if !expected.matches(actual, u64::MAX) => Some("the values differ"),
        _ if !expected.matches(actual, skew.as_millis() as u64 + 1) => Some("the TTLs differ"),
        _ => None,
    }
}
