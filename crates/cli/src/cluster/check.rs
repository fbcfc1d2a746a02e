//! `russet cluster check`: the part of `russet check` that concerns a cluster's state and settings.

use clap::Args;

use super::Seed;
use crate::admin::check::{CODES, Report};
use crate::admin::{Domain, Result};
use crate::check::report;
use crate::output::Outcome;
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Arguments {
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
    let survive = report::domains(&arguments.survive);
    let check = async || {
        let survey = session.survey(arguments.seed.address()).await?;
        Ok(Report::of_cluster(&session.client, &survey, &survive).await)
    };
    report::run(session.options, &arguments.ignore, check).await
}
