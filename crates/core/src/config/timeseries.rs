//! The checks of the `ts-*` directives that hold text.

use russet_timeseries::{DuplicatePolicy, Encoding, arguments};

pub(super) fn duplicate_policy(text: &[u8]) -> Result<(), &'static str> {
    DuplicatePolicy::parse(text).map(drop).ok_or("expected block, first, last, min, max or sum")
}

pub(super) fn encoding(text: &[u8]) -> Result<(), &'static str> {
    Encoding::parse(text).map(drop).ok_or("expected compressed or uncompressed")
}

pub(super) fn difference(text: &[u8]) -> Result<(), &'static str> {
    arguments::float(text).filter(|number| *number >= 0.0).map(drop).ok_or("expected a number that is not negative")
}

pub(super) fn compaction_policy(text: &[u8]) -> Result<(), &'static str> {
    arguments::default_rules(text).map(drop).ok_or("expected rules such as avg:1M:30d, separated by semicolons")
}
