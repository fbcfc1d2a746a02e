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

/// How many exclusions are tried for each kind of domain. Each costs one more assignment.
const EXCLUSIONS_MAX: usize = 6;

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

/// Keeps a replica out of a shard.
#[derive(Clone, Copy, PartialEq)]
struct Exclusion<'a> {
    id: &'a str,
    shard: usize,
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
        let unmoved = Repair { moves: Vec::new(), result: self.with_failovers(is_fit) };
        if !planner.needs_repair.contains(&true) {
            return unmoved;
        }
        let Some(cheapest) = planner.plan(None) else { return unmoved };
        let alternatives =
            cheapest.result.exclusions().into_iter().filter_map(|exclusion| planner.plan(Some(exclusion)));
        let better = alternatives
            .filter(|repair| repair.result.survives_more_than(&cheapest.result))
            .min_by_key(|repair| (repair.result.risk(), repair.moves.len()));
        let best = better.unwrap_or(cheapest);
        if unmoved.result.survives_more_than(&best.result) { unmoved } else { best }
    }

    pub fn apply(&mut self, step: &Move<'a>) {
        self.shards[step.from].replicas.retain(|replica| replica.id != step.replica.id);
        self.shards[step.to].replicas.push(step.replica);
    }

    /// Even if no shard is exposed, the masters stay crowded if one shard has all the nodes outside two hosts or zones.
    /// Returns the exclusions that could resolve that: those of the nodes whose domains the fewest shards use.
    fn exclusions(&self) -> Vec<Exclusion<'a>> {
        let mut exclusions = Vec::new();
        for domain in Domain::ALL {
            let is_any_exposed = self.shards.iter().any(|shard| shard.is_exposed(domain));
            if is_any_exposed || self.crowded(domain).is_empty() || !self.can_keep_majority(domain) {
                continue;
            }
            let mut placed = Vec::new();
            for (index, shard) in self.shards.iter().enumerate() {
                placed.extend(shard.servers().map(|server| (server, Exclusion { id: server.id, shard: index })));
            }
            placed.sort_by_cached_key(|(server, _)| {
                self.shards.iter().filter(|shard| shard.servers().any(|peer| domain.is_shared(server, peer))).count()
            });
            exclusions.extend(placed.into_iter().take(EXCLUSIONS_MAX).map(|(_, exclusion)| exclusion));
        }
        exclusions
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

    /// The cheapest repair that respects `exclusion` where possible. None if that repair would harm a safe shard, or
    /// would move an unfit replica.
    fn plan(&self, exclusion: Option<Exclusion<'_>>) -> Option<Repair<'a>> {
        let seats = self.seats();
        let mut replicas = Vec::new();
        let mut costs = Vec::new();
        for (from, shard) in self.layout.shards.iter().enumerate() {
            for replica in shard.candidates() {
                replicas.push((replica, from));
                costs.push(seats.iter().map(|seat| self.cost(&replica, from, seat, exclusion)).collect());
            }
        }
        let mut moves = Vec::new();
        let mut target = self.layout.clone();
        for (row, seat) in assignment::solve(&costs).into_iter().zip(&seats) {
            let Some((replica, from)) = row.map(|row| replicas[row]) else { continue };
            if from != seat.shard {
                if !(self.is_fit)(&self.layout.shards[seat.shard].master, &replica) {
                    return None;
                }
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

    fn cost(&self, replica: &Server<'_>, from: usize, seat: &Seat, exclusion: Option<Exclusion<'_>>) -> Cost {
        let shard = &self.layout.shards[seat.shard];
        let is_move = from != seat.shard;
        let protects = |domain| replica.protects(&shard.master, domain);
        let exposes_shard =
            seat.index == 0 && Domain::ALL.into_iter().any(|domain| !protects(domain) && !shard.is_exposed(domain));
        let is_unfit = is_move && !(self.is_fit)(&shard.master, replica);
        // Leaving every replica in its shard breaks none of these rules, unless a shard needs one replica for the loss
        // of its host and another for that of its zone. `plan` rejects a harmful assignment in that case.
        let broken_rules = Cost::from(exposes_shard) + Cost::from(is_unfit) - Cost::from(!seat.is_optional);
        let is_excluded = exclusion == Some(Exclusion { id: replica.id, shard: seat.shard });
        let [host_gain, zone_gain] = Domain::ALL.map(|domain| Cost::from(seat.index == 0 && protects(domain)));
        let shares_zone = shard.servers().any(|peer| peer.id != replica.id && Domain::Zone.is_shared(replica, peer));
        ranked(&[
            broken_rules,
            Cost::from(is_excluded),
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
