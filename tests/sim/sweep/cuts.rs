//! The sets of cut links between six nodes, up to symmetry.

use std::collections::BTreeSet;
use std::fmt;

use super::deployment::Topology;
use crate::episodes::BUS_PORT;
use crate::network::{Rule, Verdict};
use crate::world::{PORT, World};

pub const NODES: usize = 6;
/// The most links in a set of partial cuts.
const PARTIAL_LINKS_MAX: usize = 3;
const ORDERS_OF_THREE: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// The packets that a cut drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    All,
    /// The packets from `from` to `to`.
    Packets,
    /// Both directions of the connections that `from` opens to `to`.
    Calls,
    /// Both directions of the connections to this port of either node.
    Port(u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    pub from: usize,
    pub to: usize,
    pub scope: Scope,
}

impl Cut {
    pub fn apply(self, world: &mut World) {
        let Cut { from, to, scope } = self;
        match scope {
            Scope::All => {
                world.cut(from, to);
                world.cut(to, from);
            }
            Scope::Packets => world.cut(from, to),
            Scope::Calls => world.network.blocked_calls.push([from, to]),
            Scope::Port(port) => {
                let rule = Rule { from, to, port: Some(port), verdict: Verdict::Drop };
                world.network.add_rule(rule);
                world.network.add_rule(Rule { from: to, to: from, ..rule });
            }
        }
    }

    fn reversed(self) -> Cut {
        Cut { from: self.to, to: self.from, ..self }
    }

    /// The same cut after node N has been renamed to `names[N]`.
    fn renamed(self, names: &[usize; NODES]) -> Cut {
        let cut = Cut { from: names[self.from], to: names[self.to], ..self };
        match self.scope {
            Scope::All | Scope::Port(_) => cut.min(cut.reversed()),
            Scope::Packets | Scope::Calls => cut,
        }
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = match self.scope {
            Scope::All => "",
            Scope::Packets => "/packets",
            Scope::Calls => "/calls",
            Scope::Port(BUS_PORT) => "/bus",
            Scope::Port(_) => "/data",
        };
        write!(formatter, "{}-{}{suffix}", self.from, self.to)
    }
}

/// All sets of complete cuts, and all small sets of one kind of partial cut.
pub fn all_sets(topology: Topology) -> BTreeSet<Vec<Cut>> {
    let links: Vec<Cut> =
        (0..NODES).flat_map(|from| (from + 1..NODES).map(move |to| Cut { from, to, scope: Scope::All })).collect();
    let symmetries = symmetries(topology);
    let mut sets = BTreeSet::new();
    for mask in 0..1_u32 << links.len() {
        let set: Vec<Cut> = (0..links.len()).filter(|bit| mask >> bit & 1 == 1).map(|bit| links[bit]).collect();
        sets.insert(canonical(&set, &symmetries));
        if set.len() <= PARTIAL_LINKS_MAX {
            sets.extend(partial_forms(&set, topology).iter().map(|form| canonical(form, &symmetries)));
        }
    }
    sets
}

/// Each way to cut these links in one direction each, or for one port each.
fn partial_forms(links: &[Cut], topology: Topology) -> Vec<Vec<Cut>> {
    let mut forms = Vec::new();
    for scope in [Scope::Packets, Scope::Calls] {
        forms.extend(combinations(links, |link| [Cut { scope, ..link }, Cut { scope, ..link.reversed() }]));
    }
    // Outside a cluster, a node has only one port.
    if topology == Topology::Cluster {
        forms.extend(combinations(links, |link| [PORT, BUS_PORT].map(|port| Cut { scope: Scope::Port(port), ..link })));
    }
    forms
}

/// Each way to choose one of two alternatives for every link.
fn combinations(links: &[Cut], alternatives: impl Fn(Cut) -> [Cut; 2]) -> Vec<Vec<Cut>> {
    let combination =
        |mask: usize| links.iter().enumerate().map(|(bit, link)| alternatives(*link)[mask >> bit & 1]).collect();
    (0..1 << links.len()).map(combination).collect()
}

/// The renamings of nodes that keep every role.
fn symmetries(topology: Topology) -> Vec<[usize; NODES]> {
    let mut symmetries = Vec::new();
    for [a, b, c] in ORDERS_OF_THREE {
        if topology == Topology::Cluster {
            symmetries.push([a, b, c, 3 + a, 3 + b, 3 + c]);
        } else {
            symmetries.push([0, 1, 2, 3 + a, 3 + b, 3 + c]);
            symmetries.push([0, 2, 1, 3 + a, 3 + b, 3 + c]);
        }
    }
    symmetries
}

/// The smallest of the sets that are symmetric to this one.
fn canonical(set: &[Cut], symmetries: &[[usize; NODES]]) -> Vec<Cut> {
    let renamed = |names| {
        let mut cuts: Vec<Cut> = set.iter().map(|cut| cut.renamed(names)).collect();
        cuts.sort_unstable();
        cuts
    };
    symmetries.iter().map(renamed).min().expect("the identity is a symmetry")
}

#[test]
fn the_number_of_partitions_agrees_with_burnsides_lemma() {
    let sets = all_sets(Topology::Cluster);
    let complete = sets.iter().filter(|set| set.iter().all(|cut| cut.scope == Scope::All));
    // The 15 links form 9 cycles under each of three swaps of two shards, and 5 under each of two rotations.
    assert_eq!(complete.count(), ((1 << 15) + 3 * (1 << 9) + 2 * (1 << 5)) / 6);
}
