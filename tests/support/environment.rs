//! Settings that tests take from environment variables, and the record of skipped tests.
//!
//! A malformed variable fails the test. A missing prerequisite is recorded with [`skip`]; `scripts/report-skips` lists the
//! records and fails CI if there are any.

// Each test binary uses a different subset.
#![allow(dead_code)]

use std::collections::BTreeSet;
use std::env::{self, VarError};
use std::fs::File;
use std::io::{self, Write};
use std::str::FromStr;
use std::sync::Mutex;

/// The part of each test that `scripts/test` is running. Its extended tier runs some tests once with each value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    Basic,
    Extended,
}

/// `None` under a plain `cargo test`, which runs every part of a test.
pub fn tier() -> Option<Tier> {
    match text("RUSSET_TEST_TIER")?.as_str() {
        "basic" => Some(Tier::Basic),
        "extended" => Some(Tier::Extended),
        other => panic!("RUSSET_TEST_TIER must be basic or extended, not {other:?}"),
    }
}

/// How many seeds of a simulation run by default: a tenth of `all` in the basic tier, but at least two.
pub fn seed_count(all: u64) -> u64 {
    if tier() == Some(Tier::Basic) { (all / 10).max(2).min(all) } else { all }
}

/// The path of the reference server in `variable`. Records a skip if there is none. The basic tier uses no reference
/// servers, and reports that itself.
pub fn reference_server(variable: &str) -> Option<String> {
    if tier() == Some(Tier::Basic) {
        return None;
    }
    let path = text(variable).filter(|path| !path.is_empty());
    if path.is_none() {
        skip(&format!("{variable} is not set; scripts/reference-servers installs this server"));
    }
    path
}

/// Records that the current test, or a part of it, did not run.
pub fn skip(reason: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let reason = reason.trim().replace(['\n', '\t'], " ");
    let test = format!("{}::{}", env!("CARGO_CRATE_NAME"), std::thread::current().name().unwrap_or("unnamed"));
    if let Some(path) = env::var_os("RUSSET_TEST_SKIP_LOG") {
        let mut log = File::options().create(true).append(true).open(path).expect("the skip log opens");
        // A single write keeps the records of concurrent tests apart.
        log.write_all(format!("{reason}\t{test}\n").as_bytes()).expect("the skip log is writable");
    } else if PRINTED.lock().expect("not poisoned").insert(reason.clone()) {
        // The test harness would capture and discard the output of `eprintln!`.
        let notice = format!("SKIPPED {test} and any test with the same prerequisite: {reason}\n");
        io::stderr().write_all(notice.as_bytes()).expect("stderr is writable");
    }
}

/// A number of repetitions or a size. Zero is rejected, because the test would check nothing.
pub fn count<T: FromStr + PartialOrd + Default>(variable: &str, default: T) -> T {
    let count = number(variable, default);
    assert!(count > T::default(), "{variable} must be positive");
    count
}

pub fn number<T: FromStr>(variable: &str, default: T) -> T {
    let Some(text) = text(variable) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{variable} must be an integer, not {text:?}"))
}

pub fn flag(variable: &str) -> bool {
    match text(variable).as_deref() {
        None | Some("0") => false,
        Some("1") => true,
        Some(other) => panic!("{variable} must be 0 or 1, not {other:?}"),
    }
}

pub fn text(variable: &str) -> Option<String> {
    match env::var(variable) {
        Ok(text) => Some(text),
        Err(VarError::NotPresent) => None,
        Err(error) => panic!("{variable}: {error}"),
    }
}
