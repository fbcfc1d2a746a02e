//! `russet cluster spread`: spreads the masters evenly over zones and hosts, by graceful failovers.

use std::collections::{BTreeMap, VecDeque};

use super::failover::promote;
use super::join;
use super::placement::Location;
use crate::admin::address::Address;
use crate::admin::settings::Settings;
use crate::admin::survey::{Node, Survey};
use crate::admin::{Result, bail};
use crate::cli::output::{Outcome, counted};
use crate::cli::session::Session;

pub(super) async fn run(session: &Session<'_>, seed: &Address) -> Result<Outcome> {
    let survey = session.survey(seed).await?;
    if let Some(master) = survey.owners().find(|master| master.error.is_some() || !master.migrations.is_empty()) {
        bail!("{} is unreachable or is migrating slots; see `russet cluster check {seed}`", master.address);
    }
    let mut shards = Vec::new();
    let mut plan = Vec::new();
    for master in survey.owners() {
        let mut shard = vec![master];
        for replica in connected_replicas(&survey, master) {
            match deficiency(session, master, replica).await {
                Some(reason) => plan.push(format!("skip {}: {reason}", replica.address)),
                None => shard.push(replica),
            }
        }
        shards.push(shard);
    }
    let locations: Vec<Vec<Location>> =
        shards.iter().map(|shard| shard.iter().map(|node| join::location(node)).collect()).collect();
    let chosen = shards.iter().zip(choose_masters(&locations)).filter(|(_, index)| *index > 0);
    let failovers: Vec<(&Node, &Node)> = chosen.map(|(shard, index)| (shard[index], shard[0])).collect();
    if failovers.is_empty() {
        plan.push("No failover to a connected replica would spread the masters more evenly.".to_owned());
        return Ok(Outcome::message(plan.join("\n")).with("failovers", 0));
    }
    for (replica, master) in &failovers {
        plan.push(format!("promote {}, and make {} its replica", replica.address, master.address));
        plan.extend(join::warn_of_differences(session, master, replica).await);
    }
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }
    for (replica, master) in &failovers {
        promote(session, replica, master, &["CLUSTER", "FAILOVER"]).await?;
    }
    let text = format!("Spread the masters with {}.", counted(failovers.len(), "failover"));
    Ok(Outcome::message(text).with("failovers", failovers.len()))
}

/// The replicas that could win a graceful failover.
fn connected_replicas<'a>(survey: &'a Survey, master: &'a Node) -> Vec<&'a Node> {
    let is_fit = |replica: &&Node| {
        replica.is_link_up() && !replica.member.has_flag("nofailover") && !survey.is_outside_in_sync_set(replica)
    };
    survey.replicas_of(master).filter(is_fit).collect()
}

/// Why `replica` would evict keys or reject clients as the successor of `master`, if it would.
async fn deficiency(session: &Session<'_>, master: &Node, replica: &Node) -> Option<String> {
    let memory_limit = |node: &Node| match node.info.number("maxmemory") {
        0 => u64::MAX,
        bytes => bytes,
    };
    if memory_limit(replica) < memory_limit(master) {
        return Some(format!("it has less maxmemory than its master {}", master.address));
    }
    // If the users cannot be read, the plan warns that they were not compared.
    let expected = Settings::fetch(&session.client, master).await.ok()?;
    let actual = Settings::fetch(&session.client, replica).await.ok()?;
    let missing = expected.users.0.keys().find(|name| !actual.users.0.contains_key(*name))?;
    Some(format!("it lacks the user {missing:?} of its master {}", master.address))
}

/// Returns the index of the new master of each shard, whose current master is first. Zones are balanced first, and then
/// the hosts within each zone.
fn choose_masters(shards: &[Vec<Location>]) -> Vec<usize> {
    let mut chosen = vec![0; shards.len()];
    let has_zones = shards.iter().flatten().all(|node| !node.zone.is_empty());
    while has_zones && improve(shards, &mut chosen, |node| &node.zone, |_, _| true) {}
    while improve(shards, &mut chosen, |node| &node.host, |from, to| !has_zones || from.zone == to.zone) {}
    chosen
}

/// Moves one master from a domain to another that has at least two fewer. The shortest chain of failovers does that,
/// and leaves the domains in between unchanged. Returns false if there is none.
fn improve(
    shards: &[Vec<Location>],
    chosen: &mut [usize],
    domain_of: fn(&Location) -> &str,
    is_allowed: impl Fn(&Location, &Location) -> bool,
) -> bool {
    let mut by_domain: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (shard, nodes) in shards.iter().enumerate() {
        by_domain.entry(domain_of(&nodes[chosen[shard]])).or_default().push(shard);
    }
    let masters_in = |domain| by_domain.get(domain).map_or(&[][..], Vec::as_slice);
    for &source in by_domain.keys() {
        let mut queue = VecDeque::from([(source, Vec::<(usize, usize)>::new())]);
        let mut seen = vec![source];
        while let Some((domain, chain)) = queue.pop_front() {
            if masters_in(domain).len() + 2 <= masters_in(source).len() {
                for (shard, index) in chain {
                    chosen[shard] = index;
                }
                return true;
            }
            for &shard in masters_in(domain) {
                for (index, node) in shards[shard].iter().enumerate() {
                    if is_allowed(&shards[shard][chosen[shard]], node) && !seen.contains(&domain_of(node)) {
                        seen.push(domain_of(node));
                        queue.push_back((domain_of(node), [&chain[..], &[(shard, index)]].concat()));
                    }
                }
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_spread_with_few_failovers() {
        // Each word is a shard, and each letter the host of a node. A digit after it is its zone.
        for (layout, expected) in [
            ("ab bc ac", vec![0, 0, 1]),
            ("ab ab bc", vec![1, 0, 1]),
            ("ab bc ca", vec![0, 0, 0]),
            ("aa aa aa", vec![0, 0, 0]),
            ("a1d2 b1e3 c2f3", vec![0, 1, 0]),
            ("a1b1 a1c2 d2e2 f2g2", vec![1, 0, 0, 0]),
        ] {
            let nodes = |word: &str| -> Vec<Location> {
                let width = if word.contains(char::is_numeric) { 2 } else { 1 };
                let node = |at| Location { host: word[at..at + 1].into(), zone: word[at + 1..at + width].into() };
                (0..word.len()).step_by(width).map(node).collect()
            };
            assert_eq!(choose_masters(&layout.split(' ').map(nodes).collect::<Vec<_>>()), expected, "{layout}");
        }
    }
}
