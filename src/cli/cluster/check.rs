//! `russet cluster check`. The first line and the exit code follow the convention of Nagios plugins.

use clap::Args;
use serde_json::json;

use super::Seed;
use crate::admin::Result;
use crate::admin::check::{CODES, Severity, check, check_survival};
use crate::admin::placement::Domain;
use crate::admin::survey::Survey;
use crate::cli::output::{Outcome, counted, wrap};
use crate::cli::session::Session;

/// The exit code if the check could not run.
pub(in crate::cli) const UNKNOWN: u8 = 3;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Omit these findings
    #[arg(long, value_name = "CODE,...", value_delimiter = ',', value_parser = CODES)]
    ignore: Vec<String>,
    /// Warn unless the cluster survives the loss of any one host, or of any one zone
    #[arg(long, value_name = "LOSS,...", value_delimiter = ',', value_parser = Domain::ALL.map(Domain::noun))]
    survive: Vec<String>,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let deadline = session.options.explicit_deadline();
    loop {
        match check_once(session, arguments).await {
            Ok((_, true)) if deadline.pause("unhealthy").await.is_ok() => {}
            Ok((outcome, _)) => return Ok(outcome),
            Err(error) => deadline.retry(error).await?,
        }
    }
}

/// Runs the check once. Also returns whether there is a problem that waiting may resolve. An unauthenticated bus does
/// not count, because only the operator can fix it.
async fn check_once(session: &Session<'_>, arguments: &Arguments) -> Result<(Outcome, bool)> {
    let survey = session.survey(arguments.seed.address()).await?;
    let mut findings = check(&session.client, &survey).await;
    for domain in Domain::ALL {
        if arguments.survive.iter().any(|loss| loss == domain.noun()) {
            findings.extend(check_survival(&survey, domain));
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    findings.retain(|finding| !arguments.ignore.iter().any(|code| code == finding.code));
    let (state, exit_code) = match findings.first().map(|finding| finding.severity) {
        Some(Severity::Critical) => ("critical", 2),
        Some(Severity::Warning) => ("warning", 1),
        Some(Severity::Notice) | None => ("ok", 0),
    };
    let problems = counted(findings.iter().filter(|finding| finding.severity != Severity::Notice).count(), "problem");
    let mut text = format!("{}: {problems} in {}\n", state.to_uppercase(), counted(survey.nodes.len(), "node"));
    for finding in &findings {
        let problem =
            format!("{:?} [{}]: {}", finding.severity, finding.code, with_hostnames(&survey, &finding.message));
        text += &format!("\n{}{}", wrap(&problem), wrap(&format!("  {}", finding.remedy)));
    }
    let may_improve = findings.iter().any(|finding| finding.severity != Severity::Notice && finding.code != "open-bus");
    Ok((Outcome { text, json: json!({ "state": state, "findings": findings }), exit_code }, may_improve))
}

/// Appends the node's announced hostname to each node address in `message`.
fn with_hostnames(survey: &Survey, message: &str) -> String {
    let expand = |word: &str| {
        let (address, punctuation) = word.split_at(word.trim_end_matches([':', ',', ';']).len());
        let node =
            survey.nodes.iter().find(|node| node.member.hostname.is_some() && node.address.to_string() == address)?;
        Some(format!("{address} ({}){punctuation}", node.member.hostname.as_ref()?))
    };
    message.split(' ').map(|word| expand(word).unwrap_or_else(|| word.to_owned())).collect::<Vec<_>>().join(" ")
}
