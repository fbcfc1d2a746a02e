//! Chooses the master of each shard among its nodes.

use std::collections::{BTreeMap, VecDeque};

use super::{Domain, Fitness, Layout, Server, Shard};

impl<'a> Layout<'a> {
    /// Spreads the masters evenly over the zones, and then over the hosts of each zone. The shards keep their order.
    pub fn with_even_masters(&self, is_fit: Fitness<'_>) -> Layout<'a> {
        let choices: Vec<Vec<Server<'a>>> = self.shards.iter().map(|shard| shard.choices(is_fit)).collect();
        self.with_masters(&choices, Domain::Zone)
    }

    /// Like `with_even_masters`, but chooses other masters if the layout then survives more.
    pub(super) fn with_failovers(&self, is_fit: Fitness<'_>) -> Layout<'a> {
        let mut choices: Vec<Vec<Server<'a>>> = self.shards.iter().map(|shard| shard.choices(is_fit)).collect();
        let mut best = self.with_masters(&choices, Domain::Zone);
        // A failover exposes a shard if the demoted master is needed as a candidate, but may not be elected.
        for (shard, servers) in self.shards.iter().zip(&mut choices) {
            servers.retain(|server| !shard.with_master(server).is_more_exposed_than(shard));
        }
        for first in [Domain::Zone, Domain::Host] {
            let alternative = self.with_masters(&choices, first);
            if alternative != best && alternative.survives_more_than(&best) {
                best = alternative;
            }
        }
        best
    }

    /// Chooses each shard's master from `choices`. If hosts are balanced `first`, zones are ignored.
    fn with_masters(&self, choices: &[Vec<Server<'a>>], first: Domain) -> Layout<'a> {
        let mut chosen = vec![0; choices.len()];
        let uses_zones = first == Domain::Zone && choices.iter().flatten().all(|server| !server.zone.is_empty());
        while uses_zones && improve(choices, &mut chosen, Domain::Zone, |_, _| true) {}
        while improve(choices, &mut chosen, Domain::Host, |from, to| !uses_zones || from.zone == to.zone) {}
        let masters = choices.iter().zip(chosen).map(|(servers, index)| &servers[index]);
        Layout { shards: self.shards.iter().zip(masters).map(|(shard, master)| shard.with_master(master)).collect() }
    }
}

impl<'a> Shard<'a> {
    /// The master, and then the replicas that may replace it.
    fn choices(&self, is_fit: Fitness<'_>) -> Vec<Server<'a>> {
        let successors = self.replicas.iter().filter(|replica| replica.is_candidate && is_fit(&self.master, replica));
        std::iter::once(&self.master).chain(successors).copied().collect()
    }

    fn with_master(&self, master: &Server<'a>) -> Shard<'a> {
        Shard { master: *master, replicas: self.servers().filter(|server| server.id != master.id).copied().collect() }
    }
}

/// Moves one master from a domain to another that has at least two fewer. The shortest chain of failovers does that,
/// and leaves the domains in between unchanged. Returns false if there is none.
fn improve(
    shards: &[Vec<Server<'_>>],
    chosen: &mut [usize],
    kind: Domain,
    is_allowed: impl Fn(&Server<'_>, &Server<'_>) -> bool,
) -> bool {
    let mut by_domain: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (shard, nodes) in shards.iter().enumerate() {
        by_domain.entry(kind.of(&nodes[chosen[shard]])).or_default().push(shard);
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
                    if is_allowed(&shards[shard][chosen[shard]], node) && !seen.contains(&kind.of(node)) {
                        seen.push(kind.of(node));
                        queue.push_back((kind.of(node), [&chain[..], &[(shard, index)]].concat()));
                    }
                }
            }
        }
    }
    false
}
