//! Conditions on the string that a command is about to replace or remove.

use crate::resp::CommandError;
use crate::storage::{EntryRef, Type};
use crate::types::string;

/// A condition on the current string value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Condition<'a> {
    /// The value equals this string.
    Equals(&'a [u8]),
    /// The value differs from this string, or the key does not exist.
    Differs(&'a [u8]),
    /// The value has this digest.
    DigestEquals(&'a [u8]),
    /// The value has another digest, or the key does not exist.
    DigestDiffers(&'a [u8]),
}

impl<'a> Condition<'a> {
    /// Parses a condition from its keyword and operand.
    pub(crate) fn parse(word: &[u8], operand: &'a [u8]) -> Option<Condition<'a>> {
        let make = match word.to_ascii_uppercase().as_slice() {
            b"IFEQ" => Condition::Equals,
            b"IFNE" => Condition::Differs,
            b"IFDEQ" => Condition::DigestEquals,
            b"IFDNE" => Condition::DigestDiffers,
            _ => return None,
        };
        Some(make(operand))
    }

    /// Does this entry satisfy the condition?
    ///
    /// # Errors
    /// If the entry is not a string, or the digest is malformed.
    pub(crate) fn holds(self, entry: Option<EntryRef<'_>>) -> Result<bool, CommandError> {
        let Some(entry) = entry else {
            return Ok(matches!(self, Condition::Differs(_) | Condition::DigestDiffers(_)));
        };
        if entry.value_type() != Type::String {
            return Err(CommandError::WrongType);
        }
        let is_digest = |given: &[u8]| {
            if given.len() != string::DIGEST_LEN {
                return Err(CommandError::err("must be exactly 16 hexadecimal characters"));
            }
            Ok(string::digest(entry).eq_ignore_ascii_case(given))
        };
        match self {
            Condition::Equals(value) => Ok(*string::bytes(entry) == *value),
            Condition::Differs(value) => Ok(*string::bytes(entry) != *value),
            Condition::DigestEquals(given) => is_digest(given),
            Condition::DigestDiffers(given) => Ok(!is_digest(given)?),
        }
    }
}
