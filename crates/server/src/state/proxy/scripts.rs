//! The sources of the scripts that have passed through this node. A client that has sent a script once relies on EVALSHA
//! for the rest of its connection, whichever shard or new master executes it.

use std::collections::BTreeMap;

use crate::base::{Account, Charge, Ledger};
use crate::scripting::Sha;

/// If the cache exceeds this many bytes, arbitrary scripts are evicted. EVALSHA may then fail for them with NOSCRIPT.
const BYTES_MAX: usize = 2 << 20;

pub(super) struct Scripts {
    sources: BTreeMap<Sha, Box<[u8]>>,
    charge: Charge,
}

impl Scripts {
    pub(crate) fn new(ledger: &Ledger) -> Scripts {
        Scripts { sources: BTreeMap::new(), charge: ledger.charge(Account::Scripts, 0) }
    }

    pub(crate) fn get(&self, sha: &Sha) -> Option<&[u8]> {
        self.sources.get(sha).map(|source| &**source)
    }

    pub(crate) fn insert(&mut self, source: &[u8]) {
        let sha = Sha::of(source);
        let cost = |source: &[u8]| source.len() * 5 / 4 + 128;
        if self.sources.contains_key(&sha) || cost(source) > BYTES_MAX {
            return;
        }
        self.charge.add(cost(source));
        while self.charge.bytes() > BYTES_MAX
            && let Some((&victim, _)) = self.sources.range(sha..).next().or(self.sources.first_key_value())
        {
            self.charge.subtract(self.sources.remove(&victim).map_or(0, |old| cost(&old)));
        }
        self.sources.insert(sha, source.into());
    }

    pub(crate) fn clear(&mut self) {
        self.sources.clear();
        self.charge.set(0);
    }
}
