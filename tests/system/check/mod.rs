//! `russet check` against real servers, Sentinel groups and clusters.

mod announced;
mod group;
mod ignored_password;
mod links;
mod remedies;
mod sentinel;
mod sentinel_users;
mod sentinel_views;
mod servers;
mod writes;

use serde_json::Value;

use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::environment;
use crate::wait::{TIMEOUT, wait_for};

/// Repeats `russet check ARGUMENTS` until it has a finding such as `warning quorum` whose message contains `text`.
/// Returns the whole report.
#[track_caller]
fn await_finding(lab: &Lab, arguments: &str, kind: &str, text: &str) -> Value {
    let (severity, code) = kind.split_once(' ').expect("a severity and a code");
    let text = lab.words(text).join(" ");
    let is_expected = |finding: &Value| {
        let message = finding["message"].as_str().expect("a message");
        finding["severity"] == severity && finding["code"] == code && message.contains(&text)
    };
    wait_for(TIMEOUT, || {
        let output = lab.tool(&format!("check {arguments} --json")).output().expect("the tool runs");
        let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
        let exit_code = ["ok", "warning", "critical"].iter().position(|state| report["state"] == *state).unwrap_or(3);
        assert_eq!(output.status.code(), Some(exit_code as i32), "{report:#}");
        if report["findings"].as_array().is_some_and(|findings| findings.iter().any(is_expected)) {
            return Ok(report);
        }
        Err(format!("no {kind} with {text:?}: {report:#}"))
    })
}

#[track_caller]
fn await_ok(lab: &Lab, arguments: &str, node_count: usize) {
    let expected = format!("OK: 0 problems in {node_count} node");
    wait_for(TIMEOUT, || {
        let report = lab.ok(&format!("check {arguments} --wait 55"));
        if report.starts_with(&expected) { Ok(()) } else { Err(report) }
    });
}

/// Runs a scenario with the servers and sentinels of each product.
fn for_each_product(scenario: impl Fn(&str) + Sync) {
    let references =
        ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_ORACLE", "RUSSET_TEST_VALKEY"].map(environment::reference_server);
    std::thread::scope(|scope| {
        for program in references.iter().flatten() {
            let thread = std::thread::Builder::new().name(program.clone());
            thread.spawn_scoped(scope, || scenario(program)).expect("a thread");
        }
        scenario(RUSSET);
    });
}

fn start_server(lab: &mut Lab, node: u16, program: &str, options: &str) {
    lab.start(node, program, &format!("--cluster-enabled no {options}"));
    lab.ok(&format!("ping @{node} --ready --wait 55"));
}

/// The remedy of the first finding with this code.
#[track_caller]
fn remedy<'a>(report: &'a Value, code: &str) -> &'a str {
    let findings = report["findings"].as_array().expect("findings");
    let finding = findings.iter().find(|finding| finding["code"] == code).expect(code);
    finding["remedy"].as_str().expect("a remedy")
}

/// The arguments of the first `russet` command in a remedy. `NEW` becomes the address of node 11.
#[track_caller]
fn command_in(remedy: &str) -> String {
    let mut quoted = remedy.split('`').skip(1).step_by(2);
    let command = quoted.find_map(|text| text.strip_prefix("russet ")).expect(remedy);
    let confirmation = if command.starts_with("cluster ") { " --yes --wait 60" } else { "" };
    format!("{}{confirmation}", command.replace("NEW", "@11"))
}

/// Runs the command in the remedy of the first finding with this code.
#[track_caller]
fn follow_remedy(lab: &Lab, report: &Value, code: &str) {
    let output = lab.ok(&command_in(remedy(report, code)));
    assert!(!output.contains("ERR"), "{output}");
}
