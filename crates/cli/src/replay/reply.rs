//! An encoded reply in RESP2 or RESP3.

use crate::base::number::parse_i64;
use crate::output::counted;
use crate::state::peer::frame::{elements, text};

/// The longest first word of an error that counts as a code. Any other text may be the user's.
const CODE_BYTES_MAX: usize = 24;
const SHOWN_BYTES_MAX: usize = 300;

/// Holds one complete reply, or no bytes for `TOO_LARGE`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reply(Vec<u8>);

impl Reply {
    pub(super) const TOO_LARGE: Reply = Reply(Vec::new());

    pub(super) fn new(bytes: &[u8]) -> Reply {
        Reply(bytes.to_vec())
    }

    pub(super) fn array(elements: &[Reply]) -> Reply {
        let mut bytes = format!("*{}\r\n", elements.len()).into_bytes();
        for element in elements {
            bytes.extend_from_slice(&element.0);
        }
        Reply(bytes)
    }

    pub(super) fn encoded(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn byte_count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.0.is_empty()
    }

    /// The protocol's byte for the type. All forms of null have `_`.
    pub(super) fn kind(&self) -> u8 {
        match self.0[..] {
            [] | [b'$' | b'*', b'-', ..] => b'_',
            [kind, ..] => kind,
        }
    }

    pub(super) fn is_error(&self) -> bool {
        self.kind() == b'-'
    }

    pub(super) fn is_null(&self) -> bool {
        self.kind() == b'_'
    }

    pub(super) fn is_aggregate(&self) -> bool {
        matches!(self.kind(), b'*' | b'~' | b'%')
    }

    /// The content of a reply that is no aggregate.
    pub(super) fn text(&self) -> &[u8] {
        text(&self.0)
    }

    pub(super) fn integer(&self) -> Option<i64> {
        if self.kind() == b':' { parse_i64(self.text()) } else { None }
    }

    /// The first word of an error, if it has the form of a code. Otherwise empty.
    pub(super) fn code(&self) -> &[u8] {
        let word = self.text().split(|byte| *byte == b' ').next().unwrap_or_default();
        let is_code =
            word.len() <= CODE_BYTES_MAX && word.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b'_');
        if self.is_error() && is_code { word } else { &[] }
    }

    pub(super) fn is_error_with(&self, part: &str) -> bool {
        self.is_error() && memchr::memmem::find(self.text(), part.as_bytes()).is_some()
    }

    /// The elements of an aggregate. A map has two for each entry.
    pub(super) fn elements(&self) -> Vec<Reply> {
        self.encoded_elements().map(Reply::new).collect()
    }

    /// Like `elements`, but without copies.
    pub(super) fn encoded_elements(&self) -> impl Iterator<Item = &[u8]> {
        elements(&self.0)
    }

    /// Looks up a name in an aggregate of alternating names and values.
    pub(super) fn field(&self, name: &str) -> Option<Reply> {
        let elements = self.elements();
        let (pairs, _) = elements.as_chunks();
        pairs.iter().find(|[own, _]| own.text() == name.as_bytes()).map(|[_, value]| value.clone())
    }

    /// The type and the size, without any value.
    pub(super) fn describe(&self) -> String {
        match self.kind() {
            _ if self.is_too_large() => "a very large reply".to_owned(),
            b'-' if self.code().is_empty() => "an error".to_owned(),
            b'-' => format!("the error {}", self.code().escape_ascii()),
            b'_' => "null".to_owned(),
            b':' => "an integer".to_owned(),
            b'+' => "a status".to_owned(),
            b',' => "a double".to_owned(),
            b'$' => format!("a string of {}", counted(self.text().len(), "byte")),
            b'*' | b'~' | b'%' => format!("an aggregate of {}", counted(self.encoded_elements().count(), "element")),
            kind => format!("a reply of the type {}", kind.escape_ascii()),
        }
    }

    /// The encoded reply around the first byte in which it differs from `other`.
    pub(super) fn show_beside(&self, other: &Reply) -> String {
        if self.is_too_large() {
            return self.describe();
        }
        let common_length = self.0.iter().zip(&other.0).take_while(|(own, other)| own == other).count();
        match common_length.checked_sub(SHOWN_BYTES_MAX / 2) {
            Some(start @ 1..) => format!("...{}", excerpt(&self.0[start..])),
            _ => excerpt(&self.0),
        }
    }
}

/// The beginning of some bytes, with escapes.
pub(super) fn excerpt(bytes: &[u8]) -> String {
    match bytes.get(..SHOWN_BYTES_MAX) {
        Some(beginning) => format!("{}...", beginning.escape_ascii()),
        None => bytes.escape_ascii().to_string(),
    }
}

#[cfg(test)]
impl Reply {
    /// A reply from its lines, which are separated by `|`.
    pub(super) fn of(lines: &str) -> Reply {
        Reply::new(format!("{}\r\n", lines.replace('|', "\r\n")).as_bytes())
    }
}
