//! XA transactions. Their rows are logged when they are prepared, but become visible only with a later `XA COMMIT`.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Cause, Changes};

/// Beyond these limits, a commit purges instead.
const KEYS_MAX: usize = 100_000;
const TRANSACTIONS_MAX: usize = 10_000;

/// The changes of the prepared transactions, by XID.
#[derive(Default)]
pub(super) struct Prepared {
    transactions: BTreeMap<String, Changes>,
    key_count: usize,
}

/// An XID in the form that the log's statements have, in lower case.
pub fn format_xid(gtrid: &[u8], bqual: &[u8], format_id: &str) -> String {
    format!("x'{}',x'{}',{format_id}", hex::encode(gtrid), hex::encode(bqual))
}

impl Prepared {
    pub(super) fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Replaces the keys of a transaction by purges if they do not fit beside those of the prepared ones.
    pub(super) fn limit(&self, held: &mut Changes) {
        held.skipped.truncate(KEYS_MAX.saturating_sub(self.key_count));
        if self.key_count + count_of(held) > KEYS_MAX {
            let rules: BTreeSet<usize> = std::mem::take(&mut held.keys).into_iter().map(|key| key.rule).collect();
            held.purges.extend(rules.into_iter().map(|rule| (rule, Cause::XaCommit)));
        }
    }

    pub(super) fn insert(&mut self, xid: String, held: Changes) {
        self.remove(&xid);
        if self.transactions.len() < TRANSACTIONS_MAX {
            self.key_count += count_of(&held);
            self.transactions.insert(xid, held);
        }
    }

    /// Is the transaction known to have changed no rule's table?
    pub(super) fn is_irrelevant(&self, xid: &str) -> bool {
        self.transactions.get(xid).is_some_and(is_irrelevant)
    }

    pub(super) fn remove(&mut self, xid: &str) -> Option<Changes> {
        let held = self.transactions.remove(xid)?;
        self.key_count -= count_of(&held);
        Some(held)
    }
}

pub(super) fn is_irrelevant(held: &Changes) -> bool {
    count_of(held) == 0 && held.purges.is_empty()
}

pub(super) fn release(held: Changes, changes: &mut Changes) {
    changes.keys.extend(held.keys);
    changes.purges.extend(held.purges);
    changes.skipped.extend(held.skipped);
}

fn count_of(held: &Changes) -> usize {
    held.keys.len() + held.skipped.len()
}
