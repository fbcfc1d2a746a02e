//! `russet cluster set-config`.

use clap::Args;

use super::rollout::{Rollout, RolloutOptions, Subject};
use super::{Seed, eviction};
use crate::admin::peer_access::shares_bus_secret;
use crate::admin::settings::Settings;
use crate::admin::{Result, bail};
use crate::cli::output::Outcome;
use crate::cli::secrets::is_secret_directive;
use crate::cli::session::Session;
use crate::config::Directive;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Directives and their values; quote a value that has several words
    #[arg(required = true, num_args = 2.., value_names = ["NAME", "VALUE"], allow_negative_numbers = true)]
    words: Vec<String>,
    #[command(flatten)]
    rollout: RolloutOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let changes = parse(&arguments.words)?;
    let survey = session.survey(arguments.seed.address()).await?;
    let mut rollout = Rollout::prepare(session, &survey, Subject::Directives, &arguments.rollout).await?;
    let edited = rollout.preview(&|settings| {
        for [name, value] in &changes {
            settings.config.0.insert(name.to_string(), value.to_string());
            if *name == "masterauth" {
                settings.masterauth = value.as_bytes().to_vec();
            }
        }
    })?;
    require_connected_bus(&rollout.nodes, &edited)?;
    let describe = |[name, value]: &[&str; 2]| {
        format!("set {name} to {:?}", if is_secret_directive(name.as_bytes()) { "***" } else { value })
    };
    let warnings = eviction::warnings(&session.client, &Vec::from_iter(survey.reachable()), &changes).await;
    if let Some(dry_run) = rollout.confirm(changes.iter().map(describe).collect(), warnings).await? {
        return Ok(dry_run);
    }
    let words: Vec<&[u8]> =
        ["CONFIG", "SET"].iter().chain(changes.as_flattened()).map(|word| word.as_bytes()).collect();
    rollout.apply(&|_| vec![words.clone()]).await;
    Ok(rollout.outcome(&format!("Set {}", Vec::from_iter(changes.iter().map(|[name, _]| *name)).join(", "))))
}

/// Parses name-value pairs, and replaces aliases with canonical names. Unknown names are kept, because the nodes may
/// run another version.
fn parse(words: &[String]) -> Result<Vec<[&str; 2]>> {
    let (pairs, []) = words.as_chunks() else {
        bail!("each directive needs one value; quote a value that has several words")
    };
    let mut changes = Vec::new();
    for [name, value] in pairs {
        let name = Directive::find(name.as_bytes()).map_or(name.as_str(), |directive| directive.name());
        if name == "requirepass" {
            bail!("change requirepass with `russet cluster rotate-password`, which also updates masterauth");
        }
        if ["port", "tls-port", "bind", "bind-source-addr"].contains(&name)
            || name.contains("-announce-") && !matches!(value.as_str(), "" | "0")
        {
            bail!("{name} is part of a node's address; set it on each node with `russet cli`");
        }
        changes.push([name, value]);
    }
    Ok(changes)
}

/// Fails unless changed nodes would stay connected to unchanged nodes on the cluster bus during the rollout.
fn require_connected_bus(before: &[Settings<'_>], after: &[Settings<'_>]) -> Result<()> {
    let is_connected = |nodes: &[Settings<'_>]| {
        nodes.iter().all(|node| before.iter().all(|peer| shares_bus_secret(&node.config, &peer.config)))
    };
    if is_connected(before) && !is_connected(after) {
        bail!(
            "this change would partition the cluster bus; follow the steps under \"Cluster bus\" in docs/security.md"
        );
    }
    Ok(())
}
