//! Gives roles to nodes that have none. The nodes of the layout keep theirs.

use super::assignment::{self, Cost, ranked};
use super::{Domain, Layout, Server, Shard};

/// Whether a new replica may pass over the shards that have the fewest replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// A replica always joins a master with the fewest replicas.
    Strict,
    /// A replica joins a master with more replicas if only that layout survives.
    UnlessFatal,
}

/// A position in the list of a shard's replicas.
#[derive(Clone, Copy)]
struct Seat {
    shard: usize,
    index: usize,
}

impl<'a> Layout<'a> {
    /// Forms `count` further shards of equal size from `servers`. Earlier servers are preferred as masters. `count` must
    /// be between 1 and the number of servers.
    pub fn with_shards(&self, servers: &[Server<'a>], count: usize) -> Layout<'a> {
        let by_host = self.form_shards(servers, count, [Domain::Host, Domain::Zone]);
        if by_host.survives(Domain::Zone) {
            return by_host;
        }
        let by_zone = self.form_shards(servers, count, [Domain::Zone, Domain::Host]);
        if by_zone.risk() < by_host.risk() { by_zone } else { by_host }
    }

    /// Adds `servers` as replicas of the reachable masters. Without such a master, the layout stays as it is.
    pub fn with_replicas(&self, servers: &[Server<'a>], balance: Balance) -> Layout<'a> {
        let even = self.seat_replicas(servers, Balance::Strict);
        if balance == Balance::Strict {
            return even;
        }
        let uneven = self.seat_replicas(servers, balance);
        if uneven.survives_more_than(&even) { uneven } else { even }
    }

    /// Each master comes from the host and zone with the fewest masters, compared in the order of `priority`. That
    /// choice does not limit how many shards can span two domains, so the replicas are placed afterwards.
    fn form_shards(&self, servers: &[Server<'a>], count: usize, priority: [Domain; 2]) -> Layout<'a> {
        let mut layout = self.clone();
        let mut unassigned = servers.to_vec();
        for _ in 0..count {
            let counts = priority.map(|domain| (domain, layout.master_counts(domain)));
            let crowding = |server| counts.each_ref().map(|(domain, counts)| counts.get(domain.of(server)).copied());
            let best = (0..unassigned.len()).min_by_key(|index| crowding(&unassigned[*index]));
            let master = unassigned.remove(best.expect("at least as many servers as shards"));
            layout.shards.push(Shard::new(master));
        }
        let new_shards = self.shards.len()..layout.shards.len();
        layout.add_replicas(unassigned.into_iter().zip(new_shards.cycle()));
        layout
    }

    fn seat_replicas(&self, servers: &[Server<'a>], balance: Balance) -> Layout<'a> {
        let mut layout = self.clone();
        let seats = self.free_seats(servers.len());
        if seats.is_empty() {
            return layout;
        }
        let costs_of = |server| seats.iter().map(|seat| self.seat_cost(server, *seat, balance)).collect();
        let costs: Vec<Vec<Cost>> = servers.iter().map(costs_of).collect();
        let occupants = assignment::solve(&costs).into_iter().zip(&seats);
        layout.add_replicas(occupants.filter_map(|(row, seat)| Some((servers[row?], seat.shard))));
        layout
    }

    /// The seats that `count` replicas could take to even out the shards, and at least one seat in each shard.
    fn free_seats(&self, count: usize) -> Vec<Seat> {
        let open = || self.shards.iter().enumerate().filter(|(_, shard)| shard.master.is_reachable);
        let Some(mut level) = open().map(|(_, shard)| shard.replicas.len()).min() else { return Vec::new() };
        while open().map(|(_, shard)| level.saturating_sub(shard.replicas.len())).sum::<usize>() < count {
            level += 1;
        }
        let mut seats = Vec::new();
        for (shard, Shard { replicas, .. }) in open() {
            let indexes = replicas.len()..level.max(replicas.len() + 1);
            seats.extend(indexes.map(|index| Seat { shard, index }));
        }
        seats
    }

    fn seat_cost(&self, server: &Server<'_>, seat: Seat, balance: Balance) -> Cost {
        let shard = &self.shards[seat.shard];
        // A shard needs only one protecting replica, so only its first free seat earns the gain.
        let is_first = seat.index == shard.replicas.len();
        let [host_gain, zone_gain] = Domain::ALL
            .map(|domain| Cost::from(is_first && shard.is_exposed(domain) && server.protects(&shard.master, domain)));
        let [shares_host, shares_zone] =
            Domain::ALL.map(|domain| Cost::from(shard.servers().any(|peer| domain.is_shared(server, peer))));
        let level = seat.index as Cost;
        match balance {
            Balance::Strict => ranked(&[level, -host_gain, -zone_gain, shares_host, shares_zone]),
            Balance::UnlessFatal => ranked(&[-host_gain, -zone_gain, level, shares_host, shares_zone]),
        }
    }

    /// Adds each server to the shard with the given index, and then swaps these servers while that improves the layout.
    fn add_replicas(&mut self, replicas: impl Iterator<Item = (Server<'a>, usize)>) {
        let mut seats = Vec::new();
        for (server, shard) in replicas {
            seats.push(Seat { shard, index: self.shards[shard].replicas.len() });
            self.shards[shard].replicas.push(server);
        }
        // Start with a low `master_weight`. With only the final weight, no single swap could separate replicas that
        // share hosts in pairs.
        for master_weight in [1, 10] {
            // Every swap that is kept lowers the total cost, so this terminates.
            while self.try_swaps(&mut seats, master_weight) {}
        }
    }

    /// Tries to swap each pair of replicas. Returns true if a swap was kept.
    fn try_swaps(&mut self, seats: &mut [Seat], master_weight: usize) -> bool {
        let mut is_improved = false;
        for later in 0..seats.len() {
            for earlier in 0..later {
                let pair = [seats[later], seats[earlier]];
                if pair[0].shard == pair[1].shard {
                    continue;
                }
                let before = self.pair_cost(pair, master_weight);
                self.swap(pair);
                if self.pair_cost(pair, master_weight) < before {
                    seats.swap(later, earlier);
                    is_improved = true;
                } else {
                    self.swap(pair);
                }
            }
        }
        is_improved
    }

    /// How many of the two shards are exposed to a host and to a zone, and then how much the two replicas overlap with
    /// their shards. Overlap with the master counts `master_weight` times.
    fn pair_cost(&self, pair: [Seat; 2], master_weight: usize) -> [usize; 3] {
        let mut host_exposures = 0;
        let mut zone_exposures = 0;
        let mut overlap = 0;
        for seat in pair {
            let shard = &self.shards[seat.shard];
            let replica = &shard.replicas[seat.index];
            host_exposures += usize::from(shard.is_exposed(Domain::Host));
            zone_exposures += usize::from(shard.is_exposed(Domain::Zone));
            overlap += master_weight * replica.overlap(&shard.master);
            // This includes the replica's overlap with itself, which a swap does not change.
            overlap += shard.replicas.iter().map(|peer| replica.overlap(peer)).sum::<usize>();
        }
        [host_exposures, zone_exposures, overlap]
    }

    fn swap(&mut self, [one, other]: [Seat; 2]) {
        let replica = self.shards[one.shard].replicas[one.index];
        self.shards[one.shard].replicas[one.index] = self.shards[other.shard].replicas[other.index];
        self.shards[other.shard].replicas[other.index] = replica;
    }
}
