//! The load of shards and keys, and which of them stand out. It does no I/O.

use std::collections::BTreeMap;

use super::measure::{Activity, Cost, Measurement, Source};
use crate::admin::address::Address;

/// The length of each ranking.
const LISTED_KEYS: usize = 10;
/// A hot key takes this share of its shard's network bytes, CPU time or requests.
const HOT_SHARE: f64 = 0.1;
/// Below these rates, a key needs no remedy.
const HOT_COST_MIN: Cost = Cost { net_bytes: 10_000.0, cpu_us: 50_000.0, requests: 100.0 };
/// A busy shard uses this many times as much of a resource as a typical other shard.
const BUSY_FACTOR: f64 = 2.0;

pub(super) struct Load {
    pub(super) shards: Vec<Shard>,
    /// The keys of the rankings, and all hot keys.
    pub(super) keys: Vec<Key>,
}

/// The sums over a master and its replicas.
pub(super) struct Shard {
    pub(super) master: Address,
    pub(super) slot_count: usize,
    /// Has the master been measured? Otherwise the shard's figures are not compared with those of other shards.
    pub(super) has_master: bool,
    /// Have all nodes been measured with a session? Only then do the keys and the activity cover the same load.
    pub(super) has_all_sessions: bool,
    pub(super) has_only_first_db: bool,
    pub(super) activity: Activity,
    total: Cost,
    keys: BTreeMap<Vec<u8>, Cost>,
}

pub(super) struct Key {
    pub(super) name: Vec<u8>,
    /// An index into `Load::shards`.
    pub(super) shard: usize,
    pub(super) cost: Cost,
    /// The shares of the shard's cost, from 0 to 1.
    pub(super) net_share: f64,
    pub(super) cpu_share: f64,
    pub(super) request_share: f64,
    pub(super) is_hot: bool,
    pub(super) value_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Written,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// This key accounts for half of the shard's excess over a typical shard.
    OneKey(Vec<u8>),
    ManyKeys,
    /// Commands without keys, such as PUBLISH.
    NoKeys,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Requests,
    NetBytes,
    CpuTime,
}

impl Resource {
    /// Per second.
    pub(super) fn usage(self, shard: &Shard) -> f64 {
        let Activity { reads, writes, other_cpu_us, net_bytes } = shard.activity;
        match self {
            Resource::Requests => reads.calls + writes.calls,
            Resource::NetBytes => net_bytes,
            // The time of a script includes that of its calls.
            Resource::CpuTime => other_cpu_us.max(reads.cpu_us + writes.cpu_us),
        }
    }

    /// Below this usage, a shard needs no remedy.
    fn busy_min(self) -> f64 {
        match self {
            Resource::Requests => 100.0,
            Resource::NetBytes => 1_000_000.0,
            Resource::CpuTime => 100_000.0,
        }
    }
}

impl Shard {
    pub(super) fn new(master: Address, slot_count: usize) -> Shard {
        Shard {
            master,
            slot_count,
            has_master: false,
            has_all_sessions: true,
            has_only_first_db: true,
            activity: Activity::default(),
            total: Cost::default(),
            keys: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, node: &Measurement) {
        self.has_master |= node.is_master;
        self.has_all_sessions &= matches!(node.source, Source::Session);
        self.has_only_first_db &= node.has_only_first_db;
        let sum = &mut self.activity;
        for (commands, more) in [(&mut sum.reads, node.activity.reads), (&mut sum.writes, node.activity.writes)] {
            commands.calls += more.calls;
            commands.cpu_us += more.cpu_us;
        }
        sum.other_cpu_us += node.activity.other_cpu_us;
        sum.net_bytes += node.activity.net_bytes;
        add_cost(&mut self.total, node.total);
        for (name, cost) in &node.keys {
            add_cost(self.keys.entry(name.clone()).or_default(), *cost);
        }
    }
}

impl Load {
    pub(super) fn new(shards: Vec<Shard>) -> Load {
        let mut keys = Vec::new();
        for (index, shard) in shards.iter().enumerate() {
            keys.extend(shard.keys.iter().map(|(name, cost)| Key::new(name, *cost, index, shard)));
        }
        let mut load = Load { shards, keys };
        let listed = load.by_net_bytes().into_iter().chain(load.by_cpu_time()).chain(load.by_requests());
        let listed: Vec<(usize, Vec<u8>)> = listed.map(|key| (key.shard, key.name.clone())).collect();
        let is_listed = |key: &Key| listed.iter().any(|(shard, name)| key.shard == *shard && key.name == *name);
        load.keys.retain(|key| key.is_hot || is_listed(key));
        load.keys.sort_by(|one, other| other.cost.net_bytes.total_cmp(&one.cost.net_bytes));
        load
    }

    pub(super) fn by_net_bytes(&self) -> Vec<&Key> {
        self.ranking(|cost| cost.net_bytes)
    }

    pub(super) fn by_cpu_time(&self) -> Vec<&Key> {
        self.ranking(|cost| cost.cpu_us)
    }

    pub(super) fn by_requests(&self) -> Vec<&Key> {
        self.ranking(|cost| cost.requests)
    }

    fn ranking(&self, amount: fn(&Cost) -> f64) -> Vec<&Key> {
        let mut keys: Vec<&Key> = self.keys.iter().filter(|key| amount(&key.cost) > 0.0).collect();
        keys.sort_by(|one, other| amount(&other.cost).total_cmp(&amount(&one.cost)));
        keys.truncate(LISTED_KEYS);
        keys
    }

    /// The first resource of which the shard uses far more than the others.
    pub(super) fn overused(&self, index: usize) -> Option<Resource> {
        [Resource::Requests, Resource::NetBytes, Resource::CpuTime].into_iter().find(|resource| {
            let usage = resource.usage(&self.shards[index]);
            let typical = self.typical(index, |shard| resource.usage(shard));
            usage >= resource.busy_min() && typical.is_some_and(|typical| usage >= BUSY_FACTOR * typical)
        })
    }

    /// Why the shard uses too much of a resource.
    pub(super) fn cause(&self, index: usize, resource: Resource) -> Cause {
        let shard = &self.shards[index];
        if !shard.has_all_sessions {
            return Cause::Unknown;
        }
        let usage = resource.usage(shard);
        let usage_of_keys = match resource {
            Resource::Requests => usage,
            Resource::NetBytes => shard.total.net_bytes,
            Resource::CpuTime => shard.total.cpu_us,
        };
        if usage_of_keys < usage / 2.0 {
            return Cause::NoKeys;
        }
        let excess = usage - self.typical(index, |other| resource.usage(other)).unwrap_or(0.0);
        let keys = shard.keys.iter().map(|(name, cost)| Key::new(name, *cost, index, shard));
        match keys.max_by(|one, other| one.share_of(resource).total_cmp(&other.share_of(resource))) {
            Some(key) if key.share_of(resource) * usage >= excess / 2.0 => Cause::OneKey(key.name),
            _ => Cause::ManyKeys,
        }
    }

    /// The weights with which a rebalance roughly halves the slots of each shard that moving slots may relieve.
    pub(super) fn relieving_weights(&self) -> Vec<(&Address, f64)> {
        let mut busy = Vec::new();
        let mut other_slot_count = 0;
        for (index, shard) in self.shards.iter().enumerate() {
            let cause = self.overused(index).map(|resource| self.cause(index, resource));
            if matches!(cause, Some(Cause::ManyKeys | Cause::Unknown)) {
                busy.push(shard);
            } else {
                other_slot_count += shard.slot_count;
            }
        }
        // The other shards have the weight 1.
        let other_count = self.shards.len() - busy.len();
        let slots_per_weight = other_slot_count.max(1) as f64 / other_count.max(1) as f64;
        busy.iter().map(|shard| (&shard.master, shard.slot_count as f64 / 2.0 / slots_per_weight)).collect()
    }

    /// Servers do not report how a key is used, so this infers it from the CPU time of the shard's reads and writes.
    /// Either kind is ruled out if it takes too little time, or too little more than on a typical shard. None unless
    /// exactly one kind remains.
    pub(super) fn access(&self, key: &Key) -> Option<Access> {
        let shard = &self.shards[key.shard];
        if !shard.has_all_sessions || key.cost.cpu_us == 0.0 {
            return None;
        }
        let half_of_key = key.cost.cpu_us / 2.0;
        let remaining = |read_us: f64, write_us: f64| match (read_us >= half_of_key, write_us >= half_of_key) {
            (true, false) => Some(Access::Read),
            (false, true) => Some(Access::Written),
            _ => None,
        };
        // A script may be either kind.
        let read_us = |shard: &Shard| shard.activity.reads.cpu_us + shard.activity.other_cpu_us;
        let write_us = |shard: &Shard| shard.activity.writes.cpu_us + shard.activity.other_cpu_us;
        remaining(read_us(shard), write_us(shard)).or_else(|| {
            let read_excess = read_us(shard) - self.typical(key.shard, read_us)?;
            let write_excess = write_us(shard) - self.typical(key.shard, write_us)?;
            remaining(read_excess, write_excess)
        })
    }

    /// The lower median of the other shards.
    pub(super) fn typical(&self, index: usize, rate: impl Fn(&Shard) -> f64) -> Option<f64> {
        let others = self.shards.iter().enumerate().filter(|(other, shard)| *other != index && shard.has_master);
        let mut rates: Vec<f64> = others.map(|(_, shard)| rate(shard)).collect();
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len().saturating_sub(1) / 2).copied()
    }
}

impl Key {
    fn new(name: &[u8], cost: Cost, index: usize, shard: &Shard) -> Key {
        let net_share = share(cost.net_bytes, shard.total.net_bytes);
        let cpu_share = share(cost.cpu_us, shard.total.cpu_us);
        let request_share = share(cost.requests, shard.total.requests);
        let is_hot = (net_share >= HOT_SHARE && cost.net_bytes >= HOT_COST_MIN.net_bytes)
            || (cpu_share >= HOT_SHARE && cost.cpu_us >= HOT_COST_MIN.cpu_us)
            || (request_share >= HOT_SHARE && cost.requests >= HOT_COST_MIN.requests);
        Key { name: name.to_vec(), shard: index, cost, net_share, cpu_share, request_share, is_hot, value_bytes: None }
    }

    fn share_of(&self, resource: Resource) -> f64 {
        match resource {
            Resource::NetBytes => self.net_share,
            Resource::CpuTime => self.cpu_share,
            // This is an estimate. A large value inflates only the share of bytes, and a slow command only that of time.
            // Time alone proves nothing, because a command also counts the time for which its node was preempted.
            Resource::Requests if self.cpu_share > 0.0 => self.cpu_share.min(self.net_share),
            Resource::Requests => self.net_share,
        }
    }
}

pub(super) fn share(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { (part / whole).min(1.0) } else { 0.0 }
}

fn add_cost(sum: &mut Cost, more: Cost) {
    sum.net_bytes += more.net_bytes;
    sum.cpu_us += more.cpu_us;
    sum.requests += more.requests;
}

#[cfg(test)]
mod tests {
    use super::super::measure::Commands;
    use super::*;

    /// Each request costs 100 bytes and 1 µs. `key_requests` are those of the shard's one listed key.
    fn shard(reads: u32, writes: u32, key_requests: u32) -> Shard {
        let cost =
            |requests: u32| Cost { net_bytes: 100.0 * f64::from(requests), cpu_us: requests.into(), requests: 0.0 };
        let mut shard = Shard::new(Address::loopback(1), 100);
        shard.has_master = true;
        shard.total = cost(reads + writes);
        shard.activity.reads = Commands { calls: reads.into(), cpu_us: reads.into() };
        shard.activity.writes = Commands { calls: writes.into(), cpu_us: writes.into() };
        shard.activity.net_bytes = shard.total.net_bytes;
        shard.keys.insert(b"key".to_vec(), cost(key_requests));
        shard
    }

    fn beside_two_even_shards(first: Shard) -> Load {
        Load::new(vec![first, shard(5000, 5000, 1), shard(5000, 5000, 1)])
    }

    #[test]
    fn an_even_or_idle_cluster_needs_no_remedy() {
        let idle = Load::new(vec![shard(20, 0, 20), shard(0, 0, 0)]);
        for load in [beside_two_even_shards(shard(6000, 6000, 5)), idle] {
            assert_eq!(load.overused(0), None);
            assert!(load.keys.iter().all(|key| !key.is_hot));
        }
    }

    #[test]
    fn a_busy_shard_is_blamed_on_a_key_only_if_that_explains_its_excess() {
        for (key_requests, cause) in
            [(10, Cause::ManyKeys), (4000, Cause::ManyKeys), (15_000, Cause::OneKey(b"key".to_vec()))]
        {
            let load = beside_two_even_shards(shard(25_000, 5000, key_requests));
            assert_eq!([load.overused(0), load.overused(1)], [Some(Resource::Requests), None]);
            assert_eq!(load.cause(0, Resource::Requests), cause, "{key_requests}");
        }
    }

    #[test]
    fn a_key_that_stands_out_only_by_its_time_is_not_blamed_for_the_requests() {
        let mut preempted = shard(25_000, 5000, 10);
        preempted.keys.insert(b"delayed".to_vec(), Cost { cpu_us: 50_000.0, ..Cost::default() });
        preempted.total.cpu_us += 50_000.0;
        assert_eq!(beside_two_even_shards(preempted).cause(0, Resource::Requests), Cause::ManyKeys);
    }

    #[test]
    fn messages_and_slow_scripts_make_a_shard_busy_without_more_requests() {
        let mut large = shard(5000, 5000, 1);
        large.activity.net_bytes *= 10.0;
        let load = beside_two_even_shards(large);
        assert_eq!(load.overused(0), Some(Resource::NetBytes));
        assert_eq!(load.cause(0, Resource::NetBytes), Cause::NoKeys);
        let mut slow = shard(5000, 5000, 3000);
        slow.activity.other_cpu_us = 500_000.0;
        let load = beside_two_even_shards(slow);
        assert_eq!(load.overused(0), Some(Resource::CpuTime));
        assert_eq!(load.access(load.by_net_bytes()[0]), None);
    }

    #[test]
    fn a_busy_shard_with_few_slots_gets_even_fewer() {
        let load = beside_two_even_shards(Shard { slot_count: 20, ..shard(25_000, 5000, 1) });
        assert_eq!(load.relieving_weights(), [(&Address::loopback(1), 0.1)]);
    }

    #[test]
    fn nothing_is_inferred_from_keys_of_another_period() {
        let mut averaged = shard(25_000, 5000, 15_000);
        averaged.has_all_sessions = false;
        let load = beside_two_even_shards(averaged);
        assert_eq!(load.cause(0, Resource::Requests), Cause::Unknown);
        assert_eq!(load.access(load.by_net_bytes()[0]), None);
    }

    #[test]
    fn the_use_of_a_key_is_stated_only_with_evidence() {
        let access = |load: Load| load.access(load.by_net_bytes()[0]);
        assert_eq!(access(beside_two_even_shards(shard(8000, 5000, 3000))), Some(Access::Read));
        assert_eq!(access(beside_two_even_shards(shard(5000, 8000, 3000))), Some(Access::Written));
        assert_eq!(access(beside_two_even_shards(shard(8000, 8000, 3000))), None);
        assert_eq!(access(Load::new(vec![shard(8000, 100, 3000)])), Some(Access::Read));
        assert_eq!(access(Load::new(vec![shard(8000, 3000, 3000)])), None);
    }

    #[test]
    fn a_shard_without_its_master_makes_no_other_shard_look_busy() {
        let unreachable = || Shard::new(Address::loopback(1), 100);
        assert_eq!(Load::new(vec![shard(5000, 5000, 1), unreachable(), unreachable()]).overused(0), None);
    }
}
