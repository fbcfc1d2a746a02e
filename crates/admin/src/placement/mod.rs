//! Which nodes should be masters, and which masters the others should follow, so that a cluster survives the loss of a
//! host or a zone. [`Layout::outages`] judges a layout, and the other files plan changes by that judgement.
//!
//! Everything here is pure. Deliberately absent: the state of real nodes, and the texts for operators (`survival`).
//! Called by `survival`, `check` and the cluster tool.

mod assignment;
mod failovers;
mod new_nodes;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use new_nodes::Balance;
pub use repair::{Move, Repair};

/// A kind of failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    Host,
    Zone,
}

/// The properties of a node that placement depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server<'a> {
    pub id: &'a str,
    pub host: &'a str,
    /// The availability zone. Empty if unknown.
    pub zone: &'a str,
    pub is_reachable: bool,
    /// Could the node be elected as a replica?
    pub is_candidate: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard<'a> {
    pub master: Server<'a>,
    pub replicas: Vec<Server<'a>>,
}

/// The shards that own slots. Only their masters vote in elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout<'a> {
    pub shards: Vec<Shard<'a>>,
}

/// The outage that the loss of one host or zone would cause.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outage<'a> {
    /// The name of the host or zone.
    pub(crate) lost: &'a str,
    pub(crate) remaining_masters: usize,
    /// The remaining masters are no majority, so the whole cluster stops.
    pub(crate) stops_cluster: bool,
    /// The indexes of the shards that keep neither their master nor a candidate.
    pub(crate) shards: Vec<usize>,
}

/// Ranks layouts; less is better. Hosts come first, because they fail more often than zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Risk {
    depends_on_host: bool,
    depends_on_zone: bool,
    host_faults: usize,
    zone_faults: usize,
}

/// Says whether a replica, the second argument, has the resources to replace a master, the first.
pub(crate) type Fitness<'f> = &'f dyn Fn(&Server<'_>, &Server<'_>) -> bool;

impl Domain {
    pub const ALL: [Domain; 2] = [Domain::Host, Domain::Zone];

    pub fn noun(self) -> &'static str {
        match self {
            Domain::Host => "host",
            Domain::Zone => "zone",
        }
    }

    /// The name of the server's host or zone. Empty if unknown.
    pub(crate) fn of<'a>(self, server: &Server<'a>) -> &'a str {
        match self {
            Domain::Host => server.host,
            Domain::Zone => server.zone,
        }
    }

    fn is_shared(self, one: &Server<'_>, other: &Server<'_>) -> bool {
        !self.of(one).is_empty() && self.of(one) == self.of(other)
    }
}

impl Server<'_> {
    /// Could this replica replace `master` after the loss of the master's host or zone?
    fn protects(&self, master: &Server<'_>, domain: Domain) -> bool {
        self.is_candidate && !domain.is_shared(self, master)
    }

    /// Scores the failure domains that two servers share.
    fn overlap(&self, other: &Server<'_>) -> usize {
        100 * usize::from(Domain::Host.is_shared(self, other)) + usize::from(Domain::Zone.is_shared(self, other))
    }
}

impl<'a> Shard<'a> {
    pub fn new(master: Server<'a>) -> Shard<'a> {
        Shard { master, replicas: Vec::new() }
    }

    /// The master, and then the replicas.
    pub fn servers(&self) -> impl Iterator<Item = &Server<'a>> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// Would the loss of the master's host or zone leave no candidate?
    fn is_exposed(&self, domain: Domain) -> bool {
        !self.replicas.iter().any(|replica| replica.protects(&self.master, domain))
    }

    /// Is this shard exposed to a loss that it survived as `before`?
    fn is_more_exposed_than(&self, before: &Shard<'_>) -> bool {
        Domain::ALL.into_iter().any(|domain| self.is_exposed(domain) && !before.is_exposed(domain))
    }
}

impl<'a> Layout<'a> {
    /// The hosts or zones whose loss would stop a shard or the whole cluster. A layout survives a loss if a majority of
    /// the masters remains, and a candidate for every lost master. Unreachable nodes count as already lost.
    pub(crate) fn outages(&self, domain: Domain) -> Vec<Outage<'a>> {
        self.names(domain).into_iter().filter_map(|lost| self.outage(domain, lost)).collect()
    }

    fn outage(&self, domain: Domain, lost: &'a str) -> Option<Outage<'a>> {
        let remains = |server: &Server<'_>| server.is_reachable && domain.of(server) != lost;
        let mut remaining_masters = 0;
        let mut shards = Vec::new();
        for (index, shard) in self.shards.iter().enumerate() {
            if remains(&shard.master) {
                remaining_masters += 1;
            } else if !shard.replicas.iter().any(|replica| replica.is_candidate && remains(replica)) {
                shards.push(index);
            }
        }
        let stops_cluster = !self.is_majority(remaining_masters);
        (stops_cluster || !shards.is_empty()).then_some(Outage { lost, remaining_masters, stops_cluster, shards })
    }

    pub(crate) fn survives(&self, domain: Domain) -> bool {
        self.outages(domain).is_empty()
    }

    pub fn risk(&self) -> Risk {
        let [host_faults, zone_faults] = Domain::ALL.map(|domain| {
            self.outages(domain).iter().map(|outage| outage.shards.len() + usize::from(outage.stops_cluster)).sum()
        });
        Risk { depends_on_host: host_faults > 0, depends_on_zone: zone_faults > 0, host_faults, zone_faults }
    }

    /// The hosts or zones without which the other masters are no majority, each with its number of masters.
    pub(crate) fn crowded(&self, domain: Domain) -> BTreeMap<&'a str, usize> {
        let mut counts = self.master_counts(domain);
        counts.retain(|_, count| !self.is_majority(self.shards.len() - *count));
        counts
    }

    /// Would evenly spread masters keep their majority after each loss?
    pub(crate) fn can_keep_majority(&self, domain: Domain) -> bool {
        let largest_share = self.shards.len().div_ceil(self.names(domain).len().max(1));
        self.is_majority(self.shards.len() - largest_share)
    }

    pub fn servers(&self) -> impl Iterator<Item = &Server<'a>> {
        self.shards.iter().flat_map(Shard::servers)
    }

    /// The known hosts or zones.
    pub fn names(&self, domain: Domain) -> BTreeSet<&'a str> {
        self.servers().map(|server| domain.of(server)).filter(|name| !name.is_empty()).collect()
    }

    pub fn shard_of(&self, id: &str) -> Option<&Shard<'a>> {
        self.shards.iter().find(|shard| shard.servers().any(|server| server.id == id))
    }

    /// Removes a replica, or a master with its whole shard.
    pub fn remove(&mut self, id: &str) {
        self.shards.retain(|shard| shard.master.id != id);
        for shard in &mut self.shards {
            shard.replicas.retain(|replica| replica.id != id);
        }
    }

    /// Makes `replica` follow a master. It leaves the layout if that master is not part of it.
    pub fn attach(&mut self, replica: Server<'a>, master_id: &str) {
        self.remove(replica.id);
        if let Some(shard) = self.shards.iter_mut().find(|shard| shard.master.id == master_id) {
            shard.replicas.push(replica);
        }
    }

    /// Does this layout survive every kind of loss that `other` survives, and a further kind?
    fn survives_more_than(&self, other: &Layout<'_>) -> bool {
        let gains = Domain::ALL.into_iter().any(|domain| self.survives(domain) && !other.survives(domain));
        let loses = Domain::ALL.into_iter().any(|domain| other.survives(domain) && !self.survives(domain));
        gains && !loses
    }

    fn is_majority(&self, master_count: usize) -> bool {
        2 * master_count > self.shards.len()
    }

    fn master_counts(&self, domain: Domain) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for shard in &self.shards {
            *counts.entry(domain.of(&shard.master)).or_default() += 1;
        }
        counts.remove("");
        counts
    }
}
