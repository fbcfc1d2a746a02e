//! Which keys are copied, and into which database. Part of the progress file's format.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::CopyArguments;
use crate::admin::{Node, Result, bail};
use crate::key_filter::KeyFilter;
use crate::migrate::keys::databases;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Scope {
    #[serde(flatten)]
    pub(super) filter: KeyFilter,
    /// Maps source databases to target databases. If empty, every database keeps its index.
    databases: BTreeMap<u16, u16>,
}

impl Scope {
    pub(super) fn new(arguments: &CopyArguments) -> Result<Scope> {
        let mut databases = BTreeMap::new();
        for &(from, to) in &arguments.db {
            if let Some((other, _)) = databases.iter().find(|(other, taken)| **other != from && **taken == to) {
                bail!("the databases {other} and {from} would collide in database {to}");
            }
            if databases.insert(from, to).is_some() {
                bail!("--db lists database {from} twice");
            }
        }
        Ok(Scope { filter: KeyFilter::new(&arguments.prefix, &arguments.exclude_prefix), databases })
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.filter.has_key(key)
    }

    /// Does the scope include every key that `sources` have?
    pub(super) fn covers(&self, sources: &[Node]) -> bool {
        self.filter.selects_all() && used_databases(sources).iter().all(|db| self.target_db(*db).is_some())
    }

    pub(super) fn target_db(&self, from: u16) -> Option<u16> {
        if self.databases.is_empty() { Some(from) } else { self.databases.get(&from).copied() }
    }

    /// The source and target database of each copied database: those listed explicitly, or else all that have keys on
    /// these servers.
    pub(super) fn pairs(&self, nodes: &[Node]) -> BTreeMap<u16, u16> {
        if self.databases.is_empty() {
            used_databases(nodes).into_iter().map(|db| (db, db)).collect()
        } else {
            self.databases.clone()
        }
    }
}

pub(super) fn used_databases(nodes: &[Node]) -> BTreeSet<u16> {
    nodes.iter().flat_map(|node| databases(&node.info)).collect()
}

pub(super) fn parse_mapping(text: &str) -> std::result::Result<(u16, u16), std::num::ParseIntError> {
    let (from, to) = text.split_once(':').unwrap_or((text, text));
    Ok((from.parse()?, to.parse()?))
}
