//! The values of `cluster-pinned-databases` and `maxmemory-exempt-databases`.

use std::collections::BTreeSet;

use super::Config;
use super::setting::{Line, Origin, Setting, Shape};
use crate::base::PinnedDatabases;

/// A set of database numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Databases(pub BTreeSet<u16>);

impl Config {
    /// The databases that are pinned: none outside cluster mode.
    pub fn pinned_databases(&self) -> PinnedDatabases {
        if self.cluster_enabled { self.cluster_pinned_databases } else { PinnedDatabases::default() }
    }

    /// Checks that the pinned and exempt databases exist, at startup and in CONFIG SET.
    pub(super) fn check_databases(&self) -> Result<(), String> {
        let (limit, count) = match self.cluster_enabled {
            true => ("cluster-databases", self.cluster_databases),
            false => ("databases", self.databases),
        };
        for (name, highest) in [
            ("cluster-pinned-databases", self.pinned_databases().iter().last()),
            ("maxmemory-exempt-databases", self.maxmemory_exempt_databases.0.last().copied()),
        ] {
            if let Some(db) = highest.map(i32::from).filter(|&db| db >= count) {
                return Err(format!("{name} names database {db}, which requires '{limit} {}' or more", db + 1));
            }
        }
        Ok(())
    }
}

impl Setting for Databases {
    const SHAPE: Shape = Shape::Words("database numbers");
    const IS_LIST: bool = true;

    fn read(&mut self, words: &[&[u8]], _: &Shape, _: Origin) -> Result<(), String> {
        let text = words.join(&b' ');
        let numbers: Result<_, _> = String::from_utf8_lossy(&text).split_ascii_whitespace().map(str::parse).collect();
        self.0 = numbers.map_err(|_| "expected database numbers, separated by spaces")?;
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        self.0.iter().map(u16::to_string).collect::<Vec<_>>().join(" ").into_bytes()
    }

    fn lines(&self, _: &Self, shape: &Shape) -> Vec<Line> {
        lines_of_list(self.show(shape))
    }
}

impl Setting for PinnedDatabases {
    const SHAPE: Shape = Shape::Words("database numbers from 1 to 63");
    const IS_LIST: bool = true;

    fn read(&mut self, words: &[&[u8]], _: &Shape, _: Origin) -> Result<(), String> {
        *self = PinnedDatabases::parse(&words.join(&b' '))
            .ok_or("expected database numbers from 1 to 63, separated by spaces")?;
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    fn lines(&self, _: &Self, shape: &Shape) -> Vec<Line> {
        lines_of_list(self.show(shape))
    }
}

fn lines_of_list(words: Vec<u8>) -> Vec<Line> {
    let is_forced = !words.is_empty();
    vec![Line { words: if is_forced { words } else { b"\"\"".to_vec() }, is_forced }]
}
