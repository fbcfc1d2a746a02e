//! The record that becomes a line of the audit log. docs/operations/audit-log.md describes its fields.

use jiff::SignedDuration;
use jiff::civil::datetime;
use serde::Serialize;

use crate::base::UnixMillis;

const TEXT_BYTES_MAX: usize = 128;
/// Further arguments are only counted. Each also costs the bytes of its quotes and its comma.
const ARGUMENT_BYTES_MAX: usize = 4096;

/// The least trusted client that can cause an event. A flood must not displace the events of a more trusted client.
#[derive(Clone, Copy, Default)]
pub(super) enum Priority {
    #[default]
    Anyone,
    Application,
    Administrator,
}

#[derive(Default, Serialize)]
pub struct Record {
    #[serde(skip)]
    pub(super) priority: Priority,
    pub(super) event: &'static str,
    pub(super) user: Option<String>,
    pub(super) address: Option<String>,
    pub(super) result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) method: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) command: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) arguments: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) omitted_arguments: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) proxied_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) database: Option<u16>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    sequence: u64,
    #[serde(flatten)]
    record: &'a Record,
}

impl Record {
    /// An event of the process itself.
    pub fn of_process(event: &'static str) -> Record {
        Record { priority: Priority::Administrator, event, result: "success", ..Record::default() }
    }

    /// `user` must be None unless that user exists.
    pub fn login(method: &'static str, user: Option<&[u8]>, address: &str, has_succeeded: bool) -> Record {
        Record {
            event: "login",
            user: user.map(super::commands::user_name),
            address: Some(address.to_owned()),
            result: if has_succeeded { "success" } else { "failure" },
            method: Some(method),
            ..Record::default()
        }
    }

    pub(super) fn set_arguments(&mut self, mut arguments: impl ExactSizeIterator<Item = String>) {
        let mut kept = Vec::new();
        let mut bytes = 0;
        while bytes < ARGUMENT_BYTES_MAX
            && let Some(argument) = arguments.next()
        {
            bytes += argument.len() + 3;
            kept.push(argument);
        }
        self.arguments = Some(kept);
        self.omitted_arguments = (arguments.len() > 0).then_some(arguments.len());
    }

    /// The line with its line feed. It is printable ASCII, because some readers also split lines at U+0085 or U+2028.
    pub(super) fn emit(&self, now: UnixMillis, sequence: u64) -> String {
        let json = serde_json::to_string(&Line { time: timestamp(now), sequence, record: self }).unwrap_or_default();
        let mut line = String::with_capacity(json.len() + 1);
        for unit in json.encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte @ b' '..=b'~') => line.push(char::from(byte)),
                _ => line.push_str(&format!("\\u{unit:04x}")),
            }
        }
        line.push('\n');
        line
    }
}

/// A user's text, with a bounded length.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned()
}

/// The time in UTC, in the format of RFC 3339.
fn timestamp(now: UnixMillis) -> String {
    // The format has no time after the year 9999, where the sum saturates.
    let time = datetime(1970, 1, 1, 0, 0, 0, 0).saturating_add(SignedDuration::from_millis(now.0.max(0)));
    format!("{time:.3}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_clock_value_has_a_timestamp() {
        for (ms, expected) in [
            (i64::MAX, "9999-12-31T23:59:59.999Z"),
            (-1, "1970-01-01T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_735_646_706_007, "2024-12-31T12:05:06.007Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(timestamp(UnixMillis(ms)), expected);
        }
    }

    #[test]
    fn the_longest_line_fits_into_a_batch() {
        let mut record = Record::login("password", Some(&[1; 1000]), "address", true);
        record.set_arguments((0..1000).map(|_| text(&[1; 1000])));
        assert!(record.emit(UnixMillis(0), u64::MAX).len() < super::super::queue::BATCH_BYTES_MAX);
    }
}
