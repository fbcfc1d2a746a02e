//! `russet cluster set-config`.

use std::collections::BTreeSet;

use clap::Args;

use super::rollout::{Rollout, RolloutOptions, Subject};
use super::{Seed, eviction};
use crate::admin::peer_access::shares_bus_secret;
use crate::admin::{Fields, Result, Settings, bail};
use crate::config::set::{self, Permit};
use crate::config::{Config, DIRECTIVES, Directive, Origin};
use crate::output::Outcome;
use crate::secrets::is_secret_directive;
use crate::session::{Session, concurrently};

#[derive(Args)]
pub(crate) struct Arguments {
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
    let mut old_values = vec![BTreeSet::new(); changes.len()];
    let mut new_values = Fields::default();
    let mut commands: Vec<Vec<&str>> = changes.iter().map(|[name, _]| vec!["CONFIG", "GET", name]).collect();
    if rollout.is_same_release() {
        // A pattern would omit the hidden directives.
        commands.push(["CONFIG", "GET"].into_iter().chain(DIRECTIVES.iter().map(Directive::name)).collect());
    }
    let queries = rollout.nodes.iter().map(|settings| session.call_all(&settings.node.address, &commands));
    for (Settings { node, .. }, replies) in rollout.nodes.iter().zip(concurrently(queries).await?) {
        let mut configs = replies.iter().map(Fields::parse);
        for ([name, _], values) in changes.iter().zip(&mut old_values) {
            let old = configs.next().and_then(|config| config.0.into_values().next());
            values.insert(old.ok_or_else(|| format!("{} has no directive {name}", node.address))?);
        }
        if let Some(config) = configs.next() {
            new_values = validate(&config, &changes).map_err(|error| format!("{}: {error}", node.address))?;
        }
    }
    let edited = rollout.preview(&|settings| {
        for [name, value] in &changes {
            settings.config.0.insert(name.to_string(), new_values.0.get(*name).cloned().unwrap_or(value.to_string()));
            if *name == "masterauth" {
                settings.masterauth = value.as_bytes().to_vec();
            }
        }
    })?;
    require_connected_bus(&rollout.nodes, &edited)?;
    let describe = |([name, value], old): (&[&str; 2], BTreeSet<String>)| match is_secret_directive(name.as_bytes()) {
        true => format!("set {name} to \"***\""),
        false => {
            let old = Vec::from_iter(old.iter().map(|value| format!("{value:?}"))).join(" or ");
            format!("set {name} to {value:?} (now {old})")
        }
    };
    let mut warnings = eviction::warnings(&session.client, &Vec::from_iter(survey.reachable()), &changes).await;
    warnings.extend(rollout.check(&edited));
    rollout.note_overrides(&Vec::from_iter(changes.iter().map(|[name, _]| *name)));
    if let Some(dry_run) = rollout.confirm(changes.iter().zip(old_values).map(describe).collect(), warnings).await? {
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

/// Runs CONFIG SET on a copy of a node's directives. Returns the new values as CONFIG GET would show them, except
/// percentages, which only the node can resolve.
fn validate(current: &Fields, changes: &[[&str; 2]]) -> std::result::Result<Fields, String> {
    // A server that lacks this directive does not apply its rule.
    let mut config = Config { cluster_bus_port_protected_mode: false, ..Config::default() };
    for (name, value) in &current.0 {
        let Some(directive) = Directive::find(name.as_bytes()) else { continue };
        let words = Vec::from_iter(value.split(|letter| directive.is_list && letter == ' ').map(str::as_bytes));
        // Some directives show values that they do not accept. Their defaults stand in for them.
        let _ = directive.read(&mut config, &words, Origin::Set);
    }
    let pairs = Vec::from_iter(changes.iter().map(|[name, value]| (name.as_bytes(), value.as_bytes())));
    set::set(&mut config, &pairs, Permit { protected: true, loading: false }, &mut |_, _| Ok(()))?;
    config.check_bus_exposure()?;
    let shown = changes.iter().filter(|[_, value]| !value.ends_with('%')).filter_map(|[name, _]| {
        Some((name.to_string(), String::from_utf8(Directive::find(name.as_bytes())?.show(&config)).ok()?))
    });
    Ok(Fields(shown.collect()))
}

/// Fails unless changed nodes would stay connected to unchanged nodes on the cluster bus during the rollout.
fn require_connected_bus(before: &[Settings<'_>], after: &[Settings<'_>]) -> Result<()> {
    let is_connected = |nodes: &[Settings<'_>]| {
        nodes.iter().all(|node| before.iter().all(|peer| shares_bus_secret(&node.config, &peer.config)))
    };
    if is_connected(before) && !is_connected(after) {
        bail!(
            "this change would partition the cluster bus; follow the steps under \"Cluster bus\" in \
             docs/operations/security.md"
        );
    }
    Ok(())
}
