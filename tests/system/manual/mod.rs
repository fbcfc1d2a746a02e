//! Checks the manual against the server: its shell examples run, and its generated pages are current.

mod drill;
mod examples;
mod info_fields;
mod library;
mod reference;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
