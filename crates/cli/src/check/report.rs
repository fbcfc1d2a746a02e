//! The result of `russet check` and `russet cluster check`. The first line and the exit code follow the convention of
//! Nagios plugins.

use std::collections::BTreeMap;

use serde_json::json;

use crate::admin::check::{Report, Severity};
use crate::admin::{Domain, Result};
use crate::output::{Outcome, counted, wrap};
use crate::session::Options;

/// The exit code if the check could not run.
pub(crate) const UNKNOWN: u8 = 3;
pub(crate) const EXIT_CODES: &str = "Exit code: 0 healthy, 1 warning, 2 critical, 3 the check could not run.";

/// The domains that `--survive` names.
pub(crate) fn domains(losses: &[String]) -> Vec<Domain> {
    Domain::ALL.into_iter().filter(|domain| losses.iter().any(|loss| loss == domain.noun())).collect()
}

/// Runs a check. With `--wait`, repeats it while there is a problem that waiting may resolve. An unauthenticated bus
/// and an ignored password do not count, because only the operator can fix them.
pub(crate) async fn run(
    options: &Options,
    ignored: &[String],
    check: impl AsyncFn() -> Result<Report>,
) -> Result<Outcome> {
    let deadline = options.explicit_deadline();
    loop {
        let mut report = match check().await {
            Ok(report) => report,
            Err(error) => {
                deadline.retry(error).await?;
                continue;
            }
        };
        let findings = &mut report.findings;
        findings.sort_by_key(|finding| finding.severity);
        findings.retain(|finding| !ignored.iter().any(|code| code == finding.code));
        let mut problems = findings.iter().filter(|finding| finding.severity != Severity::Notice);
        let may_improve = problems.any(|finding| !matches!(finding.code, "open-bus" | "ignored-password"));
        if !may_improve || deadline.pause("unhealthy").await.is_err() {
            return Ok(outcome(&report));
        }
    }
}

/// The name of the state, and the exit code, for the severity of the worst finding.
pub(crate) fn state_of(worst: Option<Severity>) -> (&'static str, u8) {
    match worst {
        Some(Severity::Critical) => ("critical", 2),
        Some(Severity::Warning) => ("warning", 1),
        Some(Severity::Notice) | None => ("ok", 0),
    }
}

fn outcome(Report { findings, node_count, hostnames }: &Report) -> Outcome {
    let (state, exit_code) = state_of(findings.first().map(|finding| finding.severity));
    let problems = counted(findings.iter().filter(|finding| finding.severity != Severity::Notice).count(), "problem");
    let mut text = format!("{}: {problems} in {}\n", state.to_uppercase(), counted(node_count, "node"));
    for finding in findings {
        let problem =
            format!("{:?} [{}]: {}", finding.severity, finding.code, with_hostnames(hostnames, &finding.message));
        text += &format!("\n{}{}", wrap(&problem), wrap(&format!("  {}", finding.remedy)));
    }
    Outcome { text, json: json!({ "state": state, "findings": findings }), exit_code }
}

/// Appends the node's announced hostname to each node address in `message`.
fn with_hostnames(hostnames: &BTreeMap<String, String>, message: &str) -> String {
    let expand = |word: &str| {
        let (address, punctuation) = word.split_at(word.trim_end_matches([':', ',', ';']).len());
        Some(format!("{address} ({}){punctuation}", hostnames.get(address)?))
    };
    message.split(' ').map(|word| expand(word).unwrap_or_else(|| word.to_owned())).collect::<Vec<_>>().join(" ")
}
