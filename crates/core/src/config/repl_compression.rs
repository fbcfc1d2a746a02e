//! The values of `repl-compression`.

use super::choice::not_one_of;
use super::setting::{Origin, Setting, Shape, only_word};
use crate::base::number::parse_i64;

const NAMES: &[&str] = &["no", "yes", "lz4", "zstd"];
const LEVEL_MAX: i64 = 22;

/// Whether replication is compressed. Each server refuses the other's form, so a value keeps the one that it was given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplCompression {
    /// A name that Valkey accepts. Each except `no` selects zstd.
    Name(&'static str),
    /// A level of Redis. Each except 0 selects zstd.
    Level(u8),
}

impl ReplCompression {
    pub(super) const NO: ReplCompression = ReplCompression::Name("no");

    pub fn is_enabled(self) -> bool {
        self != ReplCompression::NO && self != ReplCompression::Level(0)
    }
}

impl Setting for ReplCompression {
    const SHAPE: Shape = Shape::Choice(NAMES);

    fn read(&mut self, words: &[&[u8]], shape: &Shape, _: Origin) -> Result<(), String> {
        let word = only_word(words)?;
        *self = match parse_i64(word) {
            Some(level @ 0..=LEVEL_MAX) => ReplCompression::Level(level as u8),
            Some(_) => return Err(format!("argument must be between 0 and {LEVEL_MAX} inclusive")),
            None => {
                let name = NAMES.iter().find(|name| word.eq_ignore_ascii_case(name.as_bytes()));
                ReplCompression::Name(name.ok_or_else(|| not_one_of(shape))?)
            }
        };
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        match self {
            ReplCompression::Name(name) => name.as_bytes().to_vec(),
            ReplCompression::Level(level) => level.to_string().into_bytes(),
        }
    }
}
