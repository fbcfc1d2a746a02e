//! Assigns replicas to other masters, so that as few shards as possible are exposed, with the fewest moves.
//!
//! Each shard has one seat for each of its candidates, so it ends with as many as it had. The occupant of its first seat
//! must protect the master. The cheapest assignment of the candidates to the seats is a set of cycles. Each cycle starts
//! at an exposed shard, so that every other shard receives a replica before it gives one.
//!
//! An interrupted cycle leaves an exposed shard with one replica too few, and another shard with one too many. Optional
//! seats in both let the next plan complete that cycle.

use std::cmp::Reverse;

use super::assignment::{self, Cost, ranked};
use super::{Domain, Fitness, Layout, Server, Shard};

/// How many replicas per kind of domain are tried as an additional move that gives the masters their majority.
const FORCED_MOVES_MAX: usize = 6;

/// A replica changes its shard, which costs a full sync. Shards are named by their index.
#[derive(Clone, Copy, Debug)]
pub struct Move<'a> {
    pub replica: Server<'a>,
    pub from: usize,
    pub to: usize,
}

pub struct Repair<'a> {
    /// The moves, in the order of their execution.
    pub moves: Vec<Move<'a>>,
    /// The layout after the moves and the failovers that follow them.
    pub result: Layout<'a>,
}

struct Seat {
    shard: usize,
    index: usize,
    /// May the seat stay empty?
    is_optional: bool,
    /// Does the seat exceed the usual number of replicas?
    is_spare: bool,
}

struct Planner<'p, 'a> {
    layout: &'p Layout<'a>,
    is_fit: Fitness<'p>,
    /// For each shard, whether it is exposed to a loss from which another replica could protect it.
    needs_repair: Vec<bool>,
}

impl<'a> Layout<'a> {
    pub fn repair(&self, is_fit: Fitness<'_>) -> Repair<'a> {
        let planner = Planner::new(self, is_fit);
        let mut best = Repair { moves: Vec::new(), result: self.with_failovers(is_fit) };
        if !planner.needs_repair.contains(&true) {
            return best;
        }
        if let Some(repair) = planner.plan(None) {
            best = repair;
        }
        for replica in best.result.scarce_replicas(self) {
            if let Some(repair) = planner.plan(Some(replica.id))
                && (repair.result.risk(), repair.moves.len()) < (best.result.risk(), best.moves.len())
                && Domain::ALL.into_iter().any(|domain| repair.result.survives(domain))
            {
                best = repair;
            }
        }
        best
    }

    pub fn apply(&mut self, step: &Move<'a>) {
        self.shards[step.from].replicas.retain(|replica| replica.id != step.replica.id);
        self.shards[step.to].replicas.push(step.replica);
    }

    /// Even if no shard is exposed, the masters stay crowded if one shard has all the nodes outside two hosts or zones.
    /// Returns replicas of `original` whose move could resolve that: those in the domains that the fewest shards use.
    fn scarce_replicas(&self, original: &Layout<'a>) -> Vec<Server<'a>> {
        let mut scarce = Vec::new();
        for domain in Domain::ALL {
            let is_any_exposed = self.shards.iter().any(|shard| shard.is_exposed(domain));
            if is_any_exposed || self.crowded(domain).is_empty() || !self.can_keep_majority(domain) {
                continue;
            }
            let mut replicas: Vec<Server<'a>> = original.shards.iter().flat_map(Shard::candidates).collect();
            replicas.sort_by_cached_key(|replica| {
                self.shards.iter().filter(|shard| shard.servers().any(|peer| domain.is_shared(replica, peer))).count()
            });
            scarce.extend(replicas.into_iter().take(FORCED_MOVES_MAX));
        }
        scarce
    }
}

impl<'a> Shard<'a> {
    /// The replicas that could be elected. Only these are moved.
    pub fn candidates(&self) -> impl Iterator<Item = Server<'a>> {
        self.replicas.iter().copied().filter(|replica| replica.is_candidate)
    }
}

impl<'p, 'a> Planner<'p, 'a> {
    fn new(layout: &'p Layout<'a>, is_fit: Fitness<'p>) -> Self {
        let domains: Vec<Domain> = Domain::ALL.into_iter().filter(|domain| layout.names(*domain).len() > 1).collect();
        let needs_repair = |shard: &Shard<'_>| domains.iter().any(|domain| shard.is_exposed(*domain));
        Planner { layout, is_fit, needs_repair: layout.shards.iter().map(needs_repair).collect() }
    }

    /// The cheapest repair in which the replica `forced` leaves its shard. None if that repair would harm a safe shard.
    fn plan(&self, forced: Option<&str>) -> Option<Repair<'a>> {
        let seats = self.seats();
        let mut replicas = Vec::new();
        let mut costs = Vec::new();
        for (from, shard) in self.layout.shards.iter().enumerate() {
            for replica in shard.candidates() {
                replicas.push((replica, from));
                costs.push(seats.iter().map(|seat| self.cost(&replica, from, seat, forced)).collect());
            }
        }
        let mut moves = Vec::new();
        let mut target = self.layout.clone();
        for (row, seat) in assignment::solve(&costs).into_iter().zip(&seats) {
            let Some((replica, from)) = row.map(|row| replicas[row]) else { continue };
            if from != seat.shard {
                let step = Move { replica, from, to: seat.shard };
                target.apply(&step);
                moves.push(step);
            }
        }
        Some(Repair { moves: self.order(moves, &target)?, result: target.with_failovers(self.is_fit) })
    }

    fn seats(&self) -> Vec<Seat> {
        let counts: Vec<usize> = self.layout.shards.iter().map(|shard| shard.candidates().count()).collect();
        let usual = usual_count(&counts);
        let mut seats = Vec::new();
        for (shard, count) in counts.into_iter().enumerate() {
            let is_short = self.needs_repair[shard] && count < usual;
            for index in 0..count + usize::from(is_short) {
                seats.push(Seat { shard, index, is_optional: index >= count.min(usual), is_spare: index >= usual });
            }
        }
        seats
    }

    fn cost(&self, replica: &Server<'_>, from: usize, seat: &Seat, forced: Option<&str>) -> Cost {
        let shard = &self.layout.shards[seat.shard];
        let is_move = from != seat.shard;
        let protects = |domain| replica.protects(&shard.master, domain);
        let exposes_shard =
            seat.index == 0 && Domain::ALL.into_iter().any(|domain| !protects(domain) && !shard.is_exposed(domain));
        let is_unfit = is_move && !(self.is_fit)(&shard.master, replica);
        // Leaving every replica in its shard breaks none of these rules, so the cheapest assignment breaks none.
        let broken_rules = Cost::from(exposes_shard) + Cost::from(is_unfit) - Cost::from(!seat.is_optional);
        let ignores_force = !is_move && forced == Some(replica.id);
        let [host_gain, zone_gain] = Domain::ALL.map(|domain| Cost::from(seat.index == 0 && protects(domain)));
        let shares_zone = shard.servers().any(|peer| peer.id != replica.id && Domain::Zone.is_shared(replica, peer));
        ranked(&[
            broken_rules,
            Cost::from(ignores_force),
            -host_gain,
            -zone_gain,
            Cost::from(seat.is_spare),
            Cost::from(is_move),
            // A spare replica comes from the shard that has the most.
            seat.index as Cost,
            Cost::from(shares_zone),
        ])
    }

    /// Orders the moves so that only shards that need repair are short of a replica. None if there is no such order.
    fn order(&self, mut pending: Vec<Move<'a>>, target: &Layout<'a>) -> Option<Vec<Move<'a>>> {
        let mut current = self.layout.clone();
        let mut ordered = Vec::new();
        while !pending.is_empty() {
            let rank = |step: &Move<'a>| {
                let mut source = current.shards[step.from].clone();
                source.replicas.retain(|replica| replica.id != step.replica.id);
                let is_short = source.replicas.len() < target.shards[step.from].replicas.len();
                let is_harmed = source.is_more_exposed_than(&self.layout.shards[step.from]);
                if !self.needs_repair[step.from] && (is_short || is_harmed) {
                    return None;
                }
                // Complete the open cycle first. Start the next one at the shard that keeps the most replicas.
                let was_repaired = self.layout.shards[step.from].is_more_exposed_than(&current.shards[step.from]);
                Some((is_short, was_repaired, is_harmed, Reverse(source.replicas.len())))
            };
            let (_, next) = pending.iter().enumerate().filter_map(|(index, step)| Some((rank(step)?, index))).min()?;
            let step = pending.remove(next);
            current.apply(&step);
            ordered.push(step);
        }
        Some(ordered)
    }
}

/// The number of replicas above which a shard can spare one: the median, or 1 while a shard has none.
fn usual_count(counts: &[usize]) -> usize {
    if counts.contains(&0) {
        return 1;
    }
    let mut sorted = counts.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}
