//! `russet cluster check`. The first line and the exit code follow the convention of Nagios plugins.

use clap::Args;
use serde_json::json;

use super::Seed;
use crate::admin::Result;
use crate::admin::check::{CODES, Severity, check};
use crate::cli::output::{Outcome, counted};
use crate::cli::session::Session;

/// The exit code if the check could not run.
pub(in crate::cli) const UNKNOWN: u8 = 3;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    seed: Seed,
    /// Omit these findings
    #[arg(long, value_name = "CODE,...", value_delimiter = ',', value_parser = CODES)]
    ignore: Vec<String>,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let deadline = session.options.explicit_deadline();
    loop {
        match check_once(session, arguments).await {
            Ok(outcome) if outcome.exit_code != 0 && deadline.pause("unhealthy").await.is_ok() => {}
            Ok(outcome) => return Ok(outcome),
            Err(error) => deadline.retry(error).await?,
        }
    }
}

async fn check_once(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let survey = session.survey(&arguments.seed.address).await?;
    let mut findings = check(&session.client, &survey).await;
    findings.retain(|finding| !arguments.ignore.iter().any(|code| code == finding.code));
    let (state, exit_code) = match findings.first().map(|finding| finding.severity) {
        Some(Severity::Critical) => ("critical", 2),
        Some(Severity::Warning) => ("warning", 1),
        Some(Severity::Notice) | None => ("ok", 0),
    };
    let problems = counted(findings.iter().filter(|finding| finding.severity != Severity::Notice).count(), "problem");
    let mut text = format!("{}: {problems} in {}\n", state.to_uppercase(), counted(survey.nodes.len(), "node"));
    for finding in &findings {
        text += &format!("\n{:?} [{}]: {}\n  {}\n", finding.severity, finding.code, finding.message, finding.remedy);
    }
    Ok(Outcome { text, json: json!({ "state": state, "findings": findings }), exit_code })
}
