//! The content of a node's state file: its `StoreId` and `CopyId`, the `Proof` that its data files are complete, and
//! its registers. The format is JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::record::{CopyId, Register, StoreId};
use super::wire;

const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    format: u32,
    pub store: StoreId,
    pub copy: CopyId,
    /// Identifies the data files that hold every acknowledged write, which keeps `copy` valid across a restart.
    pub proof: Option<Proof>,
    /// This node's shard. In a cluster it is the shard id; under Sentinel it is random.
    pub shard: String,
    /// The registers, by shard ID. Each holds the highest promised term and the newest record of the in-sync set.
    pub registers: BTreeMap<String, Register>,
    /// On a sentinel, the shard of each master, by the master's name.
    pub shards: BTreeMap<String, String>,
}

/// The data files that hold every write which this node has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// An AOF that has reached at least this position. The node acknowledges only what it has fsynced.
    AofAlways(AofMark),
    /// An AOF with this base and at least this size, after a shutdown.
    AofClosed(AofMark),
    /// The RDB file with this fingerprint, after a shutdown.
    RdbSaved(String),
}

/// A position in an AOF's history. Later positions compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AofMark {
    pub base_seq: u64,
    /// The total size of the files.
    pub bytes: u64,
}

impl Stored {
    pub fn new(store: StoreId, copy: CopyId, shard: String) -> Stored {
        Stored { format: FORMAT, store, copy, proof: None, shard, registers: BTreeMap::new(), shards: BTreeMap::new() }
    }

    /// Parses a state file, and checks its format number and the bounds of its names and counters.
    ///
    /// # Errors
    /// If the text is not a valid state file.
    pub fn parse(text: &[u8]) -> Result<Stored, String> {
        let stored: Stored = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        if stored.format != FORMAT {
            return Err(format!("unknown format {}", stored.format));
        }
        let is_valid = wire::is_word(&stored.shard)
            && stored.registers.iter().all(|(shard, register)| wire::is_word(shard) && wire::is_valid(register));
        if is_valid { Ok(stored) } else { Err("a value is out of range".to_owned()) }
    }

    pub fn emit(&self) -> String {
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }

    /// The register of this node's own shard, or an empty register if none is stored.
    pub fn own(&self) -> &Register {
        const EMPTY: &Register =
            &Register { promised: super::record::Term { number: 0, proposer: StoreId(0) }, record: None };
        self.registers.get(&self.shard).unwrap_or(EMPTY)
    }

    /// Merges `other` into the stored register of `shard`. Returns true if that changed the register, so that the state
    /// file must be written.
    pub fn merge(&mut self, shard: &str, other: &Register) -> bool {
        match self.registers.get_mut(shard) {
            Some(register) => register.merge(other),
            // An empty register carries no information, so it gets no entry.
            None if *other == Register::default() => false,
            None => self.registers.entry(shard.to_owned()).or_default().merge(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of format 1. Every later version must read it.
    const SAMPLE: &str = concat!(
        r#"{"format":1,"store":11,"copy":12,"proof":{"AofAlways":{"base_seq":2,"bytes":99}},"shard":"a","registers":{"a":"#,
        r#"{"promised":{"number":2,"proposer":11},"record":{"version":{"term":{"number":2,"proposer":11},"serial":4},"#,
        r#""members":[{"copy":12,"address":"10.0.0.1:6379"}],"voters":[{"name":"n","store":11}],"next_voters":[],"#,
        r#""transfers":[{"name":"m","peer":"b","slots":[[1,2]],"step":"Offered"}]}}},"shards":{"mymaster":"a"}}"#,
        "\n"
    );

    #[test]
    fn the_first_format_is_read_and_written() {
        let stored = Stored::parse(SAMPLE.as_bytes()).expect("a valid file");
        assert!(stored.own().active().is_some_and(|record| record.has_member(stored.copy)));
        assert_eq!(stored.emit(), SAMPLE);
    }

    #[test]
    fn truncated_and_newer_files_are_refused() {
        assert!((0..SAMPLE.len() - 1).all(|len| Stored::parse(&SAMPLE.as_bytes()[..len]).is_err()));
        assert_eq!(
            Stored::parse(SAMPLE.replace(":1,\"store", ":2,\"store").as_bytes()),
            Err("unknown format 2".into())
        );
    }
}
