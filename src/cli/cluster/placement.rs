//! Chooses masters among new nodes, and assigns replicas so that each shard spans hosts and availability zones.

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) host: String,
    /// The availability zone. Empty if unknown.
    pub(super) zone: String,
}

impl Location {
    /// Scores how many failure domains (host, availability zone) two nodes share.
    fn overlap(&self, other: &Location) -> usize {
        100 * usize::from(self.host == other.host) + usize::from(!self.zone.is_empty() && self.zone == other.zone)
    }
}

/// Returns the index of each node's master; a master has its own index. Earlier nodes are preferred as masters.
pub(super) fn place(nodes: &[Location], master_count: usize) -> Vec<usize> {
    let mut masters: Vec<usize> = Vec::new();
    let mut replicas: Vec<usize> = (0..nodes.len()).collect();
    for _ in 0..master_count {
        let overlap = |node: &usize| masters.iter().map(|master| nodes[*master].overlap(&nodes[*node])).sum::<usize>();
        let best = replicas.iter().copied().min_by_key(overlap).expect("at least as many nodes as masters");
        replicas.retain(|node| *node != best);
        masters.push(best);
    }
    let mut master_of: Vec<usize> = (0..nodes.len()).collect();
    for (replica, master) in replicas.iter().zip(masters.iter().cycle()) {
        master_of[*replica] = *master;
    }
    // Start with a low `master_weight`. With only the final weight, no single swap could separate replicas that share
    // hosts in pairs.
    for master_weight in [1, 10] {
        swap_replicas(nodes, &replicas, &mut master_of, master_weight);
    }
    master_of
}

/// Swaps replicas between shards while that lowers the overlap. Overlap with the master counts `master_weight` times.
fn swap_replicas(nodes: &[Location], replicas: &[usize], master_of: &mut [usize], master_weight: usize) {
    let cost = |master_of: &[usize], node: usize| -> usize {
        let peers = (0..nodes.len()).filter(|peer| *peer != node && master_of[*peer] == master_of[node]);
        peers
            .map(|peer| nodes[node].overlap(&nodes[peer]) * if peer == master_of[node] { master_weight } else { 1 })
            .sum()
    };
    // Every swap that is kept lowers the total overlap, so this terminates.
    let mut is_improved = true;
    while std::mem::take(&mut is_improved) {
        for (index, &one) in replicas.iter().enumerate() {
            for &other in &replicas[..index] {
                let before = cost(master_of, one) + cost(master_of, other);
                master_of.swap(one, other);
                if cost(master_of, one) + cost(master_of, other) < before {
                    is_improved = true;
                } else {
                    master_of.swap(one, other);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_span_hosts_and_zones() {
        for (layout, master_count) in
            [("aabbcc", 3), ("abcabc", 3), ("aaabbb", 3), ("aaabbbccc", 3), ("aabbccdd", 4), ("bcaaab", 3)]
        {
            let by_host = layout.chars().map(|c| Location { host: c.into(), zone: String::new() }).collect::<Vec<_>>();
            let by_zone =
                layout.char_indices().map(|(index, c)| Location { host: index.to_string(), zone: c.into() }).collect();
            for nodes in [by_host, by_zone] {
                let master_of = place(&nodes, master_count);
                let distinct: std::collections::BTreeSet<_> = master_of.iter().zip(layout.chars()).collect();
                assert_eq!(distinct.len(), nodes.len(), "{layout}: {master_of:?}");
                assert_eq!((0..nodes.len()).filter(|node| master_of[*node] == *node).count(), master_count);
            }
        }
    }
}
