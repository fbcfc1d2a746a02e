//! `russet invalidator status`: compares the checkpoints with the database. It needs no running invalidator.

use russet_invalidator::Problem;
use russet_invalidator::checkpoint::Basis;
use russet_invalidator::source::{Position, Sample};
use serde_json::json;

use super::Setup;
use super::cache::{layout, read_checkpoints};
use super::database::{Primary, open_primary};
use crate::admin::{Client, Result, bail};
use crate::output::{Outcome, counted};
use crate::session::Options;

struct Status {
    lowest: Sample,
    present: Sample,
    master_count: usize,
    is_running: bool,
    retained_log_bytes: Option<u64>,
}

/// Without `--wait`, the goal is the start of the log. With it, a failover of the cache is waited for.
pub(super) async fn run<P: Primary>(setup: &Setup, options: &Options) -> Result<Outcome> {
    let deadline = options.explicit_deadline();
    let client = setup.cache.client();
    let mut primary: P = open_primary(&setup.database, &setup.settings).await?;
    let goal = if options.has_wait() { primary.mark_commits().await? } else { Position(0) };
    loop {
        let cause = match observe(setup, &mut primary, &client).await? {
            Ok(status) if status.lowest.position >= goal => return Ok(status.outcome::<P>()),
            Ok(status) if status.is_running => format!("the checkpoints are {:.1} s behind", status.lag_seconds()),
            Ok(_) => "no invalidator is reading the log".to_owned(),
            Err(cause) => cause,
        };
        deadline.pause(&cause).await?;
    }
}

/// The inner error says why the lag is unknown for now.
async fn observe(
    setup: &Setup,
    primary: &mut impl Primary,
    client: &Client,
) -> Result<std::result::Result<Status, String>> {
    let settings = &setup.settings;
    let read_cache = async {
        let owners = setup.cache.owners(client).await?;
        Result::Ok((layout(&owners), read_checkpoints(client, &owners, &settings.name).await?))
    };
    let (layout, checkpoints) = match read_cache.await {
        Err(error) if error.is_transient() => return Ok(Err(error.message)),
        read => read?,
    };
    let probe = primary.probe(settings).await?;
    let problems = [primary.server_problems(settings), primary.table_problems(&probe.catalog, settings)].concat();
    if let Some(Problem { message, .. }) = problems.iter().find(|problem| problem.hides_changes()) {
        bail!("{message}; run `russet invalidator check`");
    }
    let session = primary.session(&probe.catalog, probe.sample, true);
    let is_running = primary.is_followed(&settings.name).await?;
    let cause = match Basis::new(&session, layout, &settings.rules).coverage(&checkpoints) {
        Ok(coverage) if let Some(&(_, cause)) = coverage.outdated.first() => cause,
        Ok(coverage) => {
            return Ok(Ok(Status {
                lowest: coverage.lowest,
                present: probe.sample,
                master_count: checkpoints.len(),
                is_running,
                retained_log_bytes: primary.retained_log_bytes(),
            }));
        }
        Err(cause) => cause,
    };
    let advice =
        if is_running { "if this lasts, read the invalidator's log" } else { "no invalidator is reading the log" };
    Ok(Err(format!("the lag is unknown, because {}; {advice}", cause.explanation())))
}

impl Status {
    fn lag_seconds(&self) -> f64 {
        self.present.unix_ms.saturating_sub(self.lowest.unix_ms) as f64 / 1000.0
    }

    fn outcome<P: Primary>(&self) -> Outcome {
        let position = P::format_position(self.lowest.position);
        let masters = counted(self.master_count, "master");
        let mut text = format!("The lag is {:.1} s: {masters} at position {position}.\n", self.lag_seconds());
        if let Some(bytes) = self.retained_log_bytes {
            text += &format!("The database retains {:.1} MB of log for the slot.\n", bytes as f64 / 1e6);
        }
        if !self.is_running {
            text += "No invalidator is reading the log.\n";
        }
        let json = json!({
            "lag_seconds": self.lag_seconds(),
            "position": position,
            "masters": self.master_count,
            "running": self.is_running,
            "retained_log_bytes": self.retained_log_bytes,
        });
        Outcome::new(text, json)
    }
}
