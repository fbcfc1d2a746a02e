//! Compares each planner with exhaustive search, for up to nine nodes.

use std::sync::LazyLock;

use super::*;

static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..300).map(|number| number.to_string()).collect());

/// The numbers of replicas per shard in all clusters of up to nine nodes that could survive, and in some that an
/// interrupted repair leaves.
const SHAPES: [&[usize]; 12] = [
    &[1, 1, 1],
    &[1, 1, 2],
    &[1, 2, 2],
    &[1, 1, 3],
    &[2, 2, 2],
    &[1, 2, 3],
    &[1, 1, 4],
    &[1, 1, 1, 1],
    &[1, 1, 1, 2],
    &[0, 1, 2],
    &[0, 2, 2],
    &[0, 1, 1, 2],
];

fn server(id: usize, host: usize, zone: usize) -> Server<'static> {
    Server { id: &NAMES[id], host: &NAMES[host], zone: &NAMES[zone], is_reachable: true, is_candidate: true }
}

fn always_fit(_: &Server<'_>, _: &Server<'_>) -> bool {
    true
}

/// Each word is a shard, and each letter the zone of a node on its own host. A capital marks a node that may not be
/// elected.
fn parse(text: &str) -> Layout<'static> {
    let node = |(id, letter): (usize, char)| Server {
        is_candidate: letter.is_lowercase(),
        ..server(id, id, letter.to_ascii_lowercase() as usize - 'a' as usize)
    };
    let servers: Vec<_> = text.replace(' ', "").chars().enumerate().map(node).collect();
    shaped(&servers, &text.split(' ').map(|word| word.len() - 1).collect::<Vec<_>>())
}

fn shaped(servers: &[Server<'static>], shape: &[usize]) -> Layout<'static> {
    let mut servers = servers.iter().copied();
    let shard = |count: &usize| Shard {
        master: servers.next().expect("a master"),
        replicas: servers.by_ref().take(*count).collect(),
    };
    Layout { shards: shape.iter().map(shard).collect() }
}

/// All sequences of `length` digits below `base`.
fn sequences(length: usize, base: usize) -> impl Iterator<Item = Vec<usize>> {
    let digits = move |number: usize| (0..length as u32).map(|position| number / base.pow(position) % base).collect();
    (0..base.pow(length as u32)).map(digits)
}

/// All ways to put the nodes of a shape on four hosts, apart from the hosts' names and the order of a shard's replicas.
/// `zone_of` has the zone of each host.
fn layouts(shape: &[usize], zone_of: [usize; 4]) -> Vec<Layout<'static>> {
    let mut prefixes = vec![vec![0]];
    for _ in 1..shape.len() + shape.iter().sum::<usize>() {
        let extend = |prefix: &Vec<usize>| -> Vec<Vec<usize>> {
            let unused_host = prefix.iter().max().expect("a host") + 1;
            (0..=unused_host.min(3)).map(|host| [&prefix[..], &[host]].concat()).collect()
        };
        prefixes = prefixes.iter().flat_map(extend).collect();
    }
    let layout = |hosts: &Vec<usize>| {
        let servers: Vec<_> = hosts.iter().enumerate().map(|(id, host)| server(id, *host, zone_of[*host])).collect();
        shaped(&servers, shape)
    };
    let is_sorted = |shard: &Shard<'_>| shard.replicas.is_sorted_by_key(|replica| replica.host);
    prefixes.iter().map(layout).filter(|layout| layout.shards.iter().all(is_sorted)).collect()
}

/// The layouts of all shapes, in two zones and in three.
fn all_layouts() -> impl Iterator<Item = Layout<'static>> {
    SHAPES.into_iter().flat_map(|shape| [layouts(shape, [0, 1, 1, 1]), layouts(shape, [0, 0, 1, 2])].concat())
}

/// Could any choice of masters survive? This does not use the judgement under test.
fn survives_after_failovers(shards: &[Shard<'_>], fixed_count: usize, domain: Domain) -> bool {
    fn choose<'a>(shards: &[Shard<'a>], fixed_count: usize, domain: Domain, chosen: &[&'a str]) -> bool {
        let Some(shard) = shards.get(chosen.len()) else { return true };
        let choice_count = if chosen.len() < fixed_count { 1 } else { usize::MAX };
        shard.servers().take(choice_count).map(|server| domain.of(server)).any(|name| {
            let count = 1 + chosen.iter().filter(|other| **other == name).count();
            2 * count < shards.len() && choose(shards, fixed_count, domain, &[chosen, &[name]].concat())
        })
    }
    let spans_domains = |shard: &Shard<'_>| shard.servers().any(|peer| domain.of(peer) != domain.of(&shard.master));
    shards.iter().all(spans_domains) && choose(shards, fixed_count, domain, &[])
}

fn replica_counts(layout: &Layout<'_>) -> Vec<usize> {
    layout.shards.iter().map(|shard| shard.replicas.len()).collect()
}

#[test]
fn twelve_of_the_ninety_even_layouts_of_six_nodes_survive() {
    let is_even = |zones: &Vec<usize>| (0..3).all(|zone| zones.iter().filter(|own| **own == zone).count() == 2);
    let survives = |zones: Vec<usize>| {
        let servers: Vec<_> = zones.iter().enumerate().map(|(id, zone)| server(id, id, *zone)).collect();
        shaped(&servers, &[1, 1, 1]).survives(Domain::Zone)
    };
    let verdicts: Vec<bool> = sequences(6, 3).filter(is_even).map(survives).collect();
    assert_eq!(verdicts.len(), 90);
    assert_eq!(verdicts.iter().filter(|survives| **survives).count(), 12);
}

#[test]
fn an_outage_names_the_shards_or_the_whole_cluster() {
    let shard_stops = Outage { lost: "1", remaining_masters: 2, stops_cluster: false, shards: vec![1] };
    assert_eq!(parse("ab bbC ca").outages(Domain::Zone), [shard_stops]);
    let cluster_stops = Outage { lost: "0", remaining_masters: 2, stops_cluster: true, shards: vec![] };
    assert_eq!(parse("ab bc ca ac").outages(Domain::Zone), [cluster_stops]);
    let mut degraded = parse("ab bc ca");
    degraded.shards[0].master.is_reachable = false;
    assert_eq!(degraded.outages(Domain::Zone).len(), 2);
}

#[test]
fn failovers_reach_a_surviving_layout_if_there_is_one() {
    for layout in all_layouts() {
        let result = layout.with_failovers(&always_fit);
        for domain in Domain::ALL {
            assert_eq!(result.survives(domain), survives_after_failovers(&layout.shards, 0, domain), "{layout:?}");
        }
    }
}

#[test]
fn masters_are_spread_with_few_failovers() {
    // Each word is a shard, and each letter the host of a node. A digit after it is its zone.
    for (text, expected) in [
        ("ab bc ac", "abc"),
        ("ab ab bc", "bac"),
        ("ab bc ca", "abc"),
        ("aa aa aa", "aaa"),
        ("a1d2 b1e3 c2f3", "aec"),
        ("a1b1 a1c2 d2e2 f2g2", "badf"),
    ] {
        let width = if text.contains(char::is_numeric) { 2 } else { 1 };
        let nodes = text.split(' ').flat_map(|word| [&word[..width], &word[width..]]);
        let servers: Vec<_> = nodes
            .enumerate()
            .map(|(id, node)| Server { host: &node[..1], zone: &node[1..], ..server(id, 0, 0) })
            .collect();
        let result = shaped(&servers, &vec![1; expected.len()]).with_even_masters(&always_fit);
        assert_eq!(result.shards.iter().map(|shard| shard.master.host).collect::<String>(), expected);
    }
}

#[test]
fn a_master_that_may_not_be_elected_again_keeps_its_role() {
    assert!(parse("Ac ac bc").with_failovers(&always_fit).survives(Domain::Zone));
}

/// Each surviving layout shows that its nodes can be placed. The planner gets them without their roles.
#[test]
fn new_shards_survive_if_any_arrangement_does() {
    for layout in all_layouts() {
        for old_count in 0..layout.shards.len() {
            let (old, new) = layout.shards.split_at(old_count);
            for domain in Domain::ALL {
                if !survives_after_failovers(&layout.shards, old_count, domain) {
                    continue;
                }
                let mut servers: Vec<_> = new.iter().flat_map(Shard::servers).copied().collect();
                servers.sort_by_key(|server| server.host);
                let result = Layout { shards: old.to_vec() }.with_shards(&servers, new.len());
                assert!(result.survives(domain), "{layout:?} became {result:?}");
                assert_eq!(result.shards[..old_count], *old);
            }
        }
    }
}

#[test]
fn new_shards_use_each_zone_once() {
    for (zones, count) in
        [("aabbcc", 3), ("abcabc", 3), ("aaabbb", 3), ("aaabbbccc", 3), ("aabbccdd", 4), ("bcaaab", 3)]
    {
        let servers: Vec<_> = parse(zones).servers().copied().collect();
        for shard in Layout::default().with_shards(&servers, count).shards {
            assert_eq!(Layout { shards: vec![shard] }.names(Domain::Zone).len(), zones.len() / count, "{zones}");
        }
    }
}

/// Takes each subset of the replicas from each surviving layout, and lets the planner add them again.
#[test]
fn new_replicas_survive_if_any_assignment_does() {
    for layout in all_layouts().filter(|layout| layout.survives(Domain::Host)) {
        let replicas: Vec<_> = layout.shards.iter().flat_map(Shard::candidates).collect();
        for subset in sequences(replicas.len(), 2) {
            let mut new: Vec<_> =
                replicas.iter().zip(subset).filter(|(_, bit)| *bit == 1).map(|(one, _)| *one).collect();
            new.sort_by_key(|server| server.host);
            let mut old = layout.clone();
            for server in &new {
                old.remove(server.id);
            }
            let result = old.with_replicas(&new, Balance::UnlessFatal);
            assert!(result.survives(Domain::Host), "{layout:?} became {result:?}");
            assert!(result.survives(Domain::Zone) || !layout.survives(Domain::Zone), "{layout:?} became {result:?}");
        }
    }
}

#[test]
fn a_new_replica_passes_over_smaller_shards_only_for_survival() {
    let counts = |text, balance| replica_counts(&parse(text).with_replicas(&[server(20, 20, 1)], balance));
    assert_eq!(counts("aaa bc ca", Balance::UnlessFatal), [3, 1, 1]);
    assert_eq!(counts("aaa bc ca", Balance::Strict), [2, 1, 2]);
    assert_eq!(counts("aaa bb ca", Balance::UnlessFatal), [2, 1, 2]);
}

/// Searches breadth-first for the fewest moves after which failovers reach a layout that survives each loss. A safe
/// shard stays safe and keeps its size throughout, and every shard ends with its size.
fn fewest_moves(start: &Layout<'static>, domain: Domain) -> Option<usize> {
    let counts = replica_counts(start);
    let mut seen = BTreeSet::new();
    let mut queue = std::collections::VecDeque::from([(start.clone(), 0)]);
    while let Some((layout, distance)) = queue.pop_front() {
        if replica_counts(&layout) == counts && survives_after_failovers(&layout.shards, 0, domain) {
            return Some(distance);
        }
        for (from, shard) in layout.shards.iter().enumerate() {
            for (replica, to) in shard.candidates().flat_map(|replica| (0..counts.len()).map(move |to| (replica, to))) {
                let mut next = layout.clone();
                next.apply(&Move { replica, from, to });
                next.shards[to].replicas.sort_by_key(|replica| replica.host);
                let hosts: Vec<_> = next.servers().map(|server| server.host).collect();
                if !harms_safe_shard(start, &next, domain) && seen.insert((hosts, replica_counts(&next))) {
                    queue.push_back((next, distance + 1));
                }
            }
        }
    }
    None
}

fn harms_safe_shard(start: &Layout<'_>, current: &Layout<'_>, domain: Domain) -> bool {
    start.shards.iter().zip(&current.shards).any(|(before, now)| {
        !before.is_exposed(domain) && (now.is_exposed(domain) || now.replicas.len() < before.replicas.len())
    })
}

#[test]
fn a_repair_takes_the_fewest_moves_and_harms_no_safe_shard() {
    let is_interrupted = |shape: &[usize]| shape.contains(&0) || shape == [1, 2, 3];
    for shape in SHAPES.into_iter().filter(|shape| !is_interrupted(shape)) {
        let on_hosts = layouts(shape, [0, 0, 0, 0]).into_iter().map(|layout| (layout, Domain::Host));
        let in_zones = layouts(shape, [0, 0, 1, 2]).into_iter().map(|layout| (layout, Domain::Zone));
        for (layout, domain) in on_hosts.chain(in_zones) {
            let Repair { moves, result } = layout.repair(&always_fit);
            if layout.can_keep_majority(domain) {
                assert_eq!(result.survives(domain).then_some(moves.len()), fewest_moves(&layout, domain), "{layout:?}");
            }
            assert_eq!(replica_counts(&result), shape);
            let mut current = layout.clone();
            for step in &moves {
                current.apply(step);
                assert!(!harms_safe_shard(&layout, &current, domain), "{layout:?}: {moves:?}");
            }
        }
    }
}

#[test]
fn an_interrupted_repair_is_completed() {
    for layout in all_layouts() {
        let counts = replica_counts(&layout);
        let is_even = counts.iter().all(|count| *count == counts[0]);
        let Repair { moves, result } = layout.repair(&always_fit);
        let mut current = layout.clone();
        for (index, step) in moves.iter().enumerate() {
            current.apply(step);
            let rest = current.repair(&always_fit);
            assert!(!result.survives_more_than(&rest.result), "{layout:?}: {moves:?}, step {index}");
            if is_even {
                assert_eq!(replica_counts(&rest.result), counts, "{layout:?}: {moves:?}, step {index}");
                assert!(index + rest.moves.len() < moves.len(), "{layout:?}: {moves:?}, step {index}");
            }
        }
    }
}

#[test]
fn a_repair_moves_only_fit_candidates() {
    let layout = parse("aaD bcD cbD");
    let moved = |is_fit| layout.repair(is_fit).moves.iter().map(|step| step.replica.id).collect::<Vec<_>>();
    assert_eq!(moved(&|_, replica| replica.id != "4"), ["1", "7"]);
    assert_eq!(moved(&|_, replica| replica.id != "7"), ["1", "4"]);
    assert!(moved(&|_, replica| replica.id != "1").is_empty());
}

/// In the first shard, one replica protects against the loss of the host, and another against that of the zone.
#[test]
fn a_repair_moves_no_unfit_replica_if_a_host_spans_zones() {
    let servers = [server(0, 0, 0), server(1, 0, 1), server(2, 1, 0), server(3, 2, 2), server(4, 2, 2)];
    let repair = shaped(&servers, &[2, 1]).repair(&|_, replica| replica.id != "4");
    assert!(repair.moves.is_empty(), "{:?}", repair.moves);
}

#[test]
fn three_hundred_nodes_are_placed_and_repaired() {
    let servers: Vec<_> = (0..300).map(|id| server(id, id / 2, id / 100)).collect();
    for replica_count in [1, 2, 5] {
        let shard_count = servers.len() / (replica_count + 1);
        let mut created = Layout::default().with_shards(&servers, shard_count);
        assert!(created.survives(Domain::Zone));
        let replicas: Vec<_> = created.shards.iter_mut().flat_map(|shard| shard.replicas.drain(..)).collect();
        assert!(created.with_replicas(&replicas, Balance::UnlessFatal).survives(Domain::Zone));
        let exposed = shaped(&servers, &vec![replica_count; shard_count]);
        let repair = exposed.repair(&always_fit);
        assert!(repair.result.survives(Domain::Zone));
        assert_eq!(repair.moves.len(), exposed.shards.iter().filter(|shard| shard.is_exposed(Domain::Zone)).count());
    }
}
