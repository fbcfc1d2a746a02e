//! Runs the suites in crates/admin/console/test against real nodes. They use Node.js, which drives the browser.

use std::process::Command;

use crate::environment;

fn run_suite(name: &str) {
    let output = Command::new("node")
        .args([
            "--test-reporter=spec",
            &format!("{}/crates/admin/console/test/{name}.test.js", env!("CARGO_MANIFEST_DIR")),
        ])
        .env("RUSSET", env!("CARGO_BIN_EXE_russet"))
        .output()
        .expect("node runs; scripts/test --extended installs it");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stdout}{stderr}");
}

fn run_suite_with(tool_variable: &str, name: &str) {
    match environment::text(tool_variable).filter(|path| !path.is_empty()) {
        Some(_) => run_suite(name),
        None => environment::skip(&format!("{tool_variable} is not set; scripts/test --extended installs this tool")),
    }
}

#[test]
fn the_endpoint_enforces_its_access_rules_and_limits() {
    run_suite("endpoint");
}

#[test]
fn prometheus_scrapes_a_cluster_and_evaluates_the_rules_and_the_dashboard() {
    run_suite_with("RUSSET_TEST_PROMETHEUS", "prometheus");
}

#[test]
fn the_console_works_in_chromium() {
    run_suite_with("RUSSET_TEST_CHROMIUM", "browser");
}

#[test]
fn the_console_changes_only_the_data_that_it_shows() {
    run_suite_with("RUSSET_TEST_CHROMIUM", "editing");
}

#[test]
fn the_console_works_over_https_and_behind_a_proxy() {
    run_suite_with("RUSSET_TEST_CHROMIUM", "access");
}
