//! `russet cluster hotkeys`: `measure` observes each node, `load` merges the nodes into shards and judges them, and
//! `report` prints the result. Deliberately absent: any change that outlasts the measurement. Called by `cluster`.

mod load;
mod measure;
mod report;

use std::time::Duration;

use clap::{Args, value_parser};
use futures_util::future::join_all;

use super::Seed;
use crate::admin::address::Address;
use crate::admin::topology::View;
use crate::admin::{Error, Frame, Node, Result, Survey, bail};
use crate::output::Outcome;
use crate::session::Session;
use crate::signals::Interruption;
use crate::state::CommandTable;
use load::{Load, Shard};
use measure::{Measurement, Meter};

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// How long to measure
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = value_parser!(u16).range(1..=3600))]
    seconds: u16,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    if session.options.dry_run {
        bail!("russet cluster hotkeys does not support --dry-run");
    }
    let seed = &session.bypass_proxy(arguments.seed.address()).await?;
    let standalone = session.survey_standalone(seed).await?;
    let is_standalone = standalone.is_some();
    let members = match standalone {
        Some(_) => Vec::new(),
        None => View::fetch(&session.client, seed).await?.members,
    };
    let meter = Meter {
        client: &session.client,
        table: CommandTable::new(crate::commands::FAMILIES),
        duration: Duration::from_secs(arguments.seconds.into()),
        interruption: Interruption::new(),
    };

    // Unlike a survey, this lets each node begin at once, whatever the others do.
    let observe = async |node: Node| {
        let result = match &node.error {
            Some(error) => Err(error.clone()),
            None => meter.measure(&node).await,
        };
        (node, result)
    };
    let observe_member = async |member| observe(Node::of_member(&session.client, seed, member).await).await;
    let mut observed = match standalone {
        Some(survey) => join_all(survey.nodes.into_iter().map(observe)).await,
        None => join_all(members.into_iter().map(observe_member)).await,
    };
    observed.sort_by(|(one, _), (other, _)| one.address.cmp(&other.address));
    let (nodes, results): (Vec<_>, Vec<_>) = observed.into_iter().unzip();
    let errors: Vec<Error> = results.iter().filter_map(|result| result.as_ref().err().cloned()).collect();
    if let ([error], 1) = (&errors[..], results.len()) {
        return Err(error.clone());
    }
    if errors.len() == results.len() {
        let reasons: Vec<&str> = errors.iter().map(|error| &*error.message).collect();
        bail!("no node could be measured:\n{}", reasons.join("\n"));
    }

    let survey = Survey { nodes };
    let mut load = Load::new(shards(&survey, &results));
    add_value_sizes(session, &mut load).await;
    let measurements: Vec<&Measurement> = results.iter().flatten().collect();
    let mut outcome = report::outcome(seed, is_standalone, &load, &measurements, &errors);
    if is_standalone {
        outcome.text += "Outside a cluster, only the given server is measured. Measure each replica separately.\n";
    }
    Ok(outcome)
}

fn shards(survey: &Survey, results: &[Result<Measurement>]) -> Vec<Shard> {
    let mut shards = Vec::new();
    for master in survey.owners() {
        let mut shard = Shard::new(master.address.clone(), master.member.slots.len());
        for (node, result) in survey.nodes.iter().zip(results) {
            if survey.shard_master(node).is_none_or(|own| own.id() != master.id()) {
                continue;
            }
            match result {
                Ok(measurement) => shard.add(measurement),
                Err(_) => shard.has_all_sessions = false,
            }
        }
        shards.push(shard);
    }
    shards
}

/// Sessions do not name a key's database, so a key has a size only if its shard uses no database but 0.
async fn add_value_sizes(session: &Session<'_>, load: &mut Load) {
    let size = async |master: &Address, name: &[u8]| {
        let mut connection = session.client.connect(master).await.ok()?;
        match connection.call_bytes(&[b"MEMORY", b"USAGE", name]).await {
            Ok(Frame::Integer(bytes)) => u64::try_from(bytes).ok(),
            _ => None,
        }
    };
    let size = &size;
    let shards = &load.shards;
    let has_sizes = |shard: &Shard| shard.has_master && shard.has_only_first_db;
    let candidates = load.keys.iter_mut().filter(|key| key.is_hot && has_sizes(&shards[key.shard]));
    join_all(candidates.map(|key| async move { key.value_bytes = size(&shards[key.shard].master, &key.name).await }))
        .await;
}
