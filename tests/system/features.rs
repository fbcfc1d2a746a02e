//! The Cargo features that each kind of build selects.

use std::collections::BTreeSet;
use std::process::Command;

/// rustls chooses a provider by itself only if it has exactly one.
#[test]
fn the_library_enables_only_aws_lc_in_rustls() {
    for options in ["", "--package russet", "--package russet --features aws-lc-rs"] {
        assert_eq!(providers(options), ["aws_lc_rs"], "{options}");
    }
}

/// Cargo would compile such a dependency again for `scripts/test`, and every crate that uses it.
#[test]
fn the_tests_enable_no_further_feature_of_the_programs_dependencies() {
    let of_program = crates("--edges normal,build");
    let of_tests = crates("--edges normal,build,dev");
    let changed: Vec<&String> = of_program.difference(&of_tests).collect();
    assert!(changed.is_empty(), "the tests change the features of {changed:#?}");
}

/// The cryptographic providers that rustls has in a build with these options of Cargo.
fn providers(options: &str) -> Vec<&'static str> {
    let crates = crates(&format!("--edges normal {options}"));
    let rustls = crates.iter().find(|line| line.starts_with("rustls ")).expect("rustls is a dependency");
    let words: Vec<&str> = rustls.split([' ', ',']).collect();
    ["aws_lc_rs", "ring"].into_iter().filter(|provider| words.contains(provider)).collect()
}

/// One line for each crate of a build, with its name, version and features.
fn crates(options: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["tree", "--frozen", "--color", "never", "--prefix", "none", "--format", "{p} {f}"]);
    let output = cargo.args(options.split_whitespace()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    // Cargo marks a crate that it has listed before.
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}
