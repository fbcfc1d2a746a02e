//! Reads the `name:value` lines of INFO and CLUSTER INFO.

// Each test binary uses a different subset.
#![allow(dead_code)]

use std::str::FromStr;

/// The name and the value of each field. Line ends may be escaped, as they are in the replies of a transcript.
pub fn fields(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text.lines().flat_map(|line| line.split("\\r\\n"));
    lines.filter_map(|line| line.split_once(':'))
}

/// The value of a field that may be missing.
pub fn find<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    fields(text).find(|(field, _)| *field == name).map(|(_, value)| value)
}

/// The parsed value of a field. The test fails if the field is missing or has another type.
#[track_caller]
pub fn field<T: FromStr>(text: &str, name: &str) -> T {
    let Some(value) = find(text, name) else { panic!("no field {name} in {text}") };
    let Ok(parsed) = value.parse() else { panic!("{name} has the unexpected value {value}") };
    parsed
}

/// The value of a counter or a size.
#[track_caller]
pub fn number(text: &str, name: &str) -> u64 {
    field(text, name)
}
