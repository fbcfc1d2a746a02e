use super::*;
use crate::base::KeyOrder;
use crate::keyspace::evict::VictimOrder;
use crate::keyspace::{AccessPolicy, DbIndex, KeepTtl, Keyspace};
use crate::storage::{NewValue, Type};

const BYTES: usize = 100;
const ITEM: Item = Item { bytes: BYTES, expire_at: None, is_exempt: false };

fn setups(limit_bytes: usize) -> [Setup; 6] {
    let policies = [
        (VictimOrder::Lru, AccessPolicy::Lru),
        (VictimOrder::Adaptive, AccessPolicy::Lfu),
        (VictimOrder::Lfu, AccessPolicy::Lfu),
        (VictimOrder::Queues, AccessPolicy::Queues),
        (VictimOrder::Random, AccessPolicy::Lru),
        (VictimOrder::Ttl, AccessPolicy::Lru),
    ];
    policies.map(|(order, access)| Setup {
        eviction: Some(EvictionPolicy { order, volatile_only: order == VictimOrder::Ttl, samples: 5 }),
        access: KeyspacePolicy { access, ..KeyspacePolicy::default() },
        limit_bytes,
        fixed_bytes: 0,
        keys: 0,
    })
}

fn id_of(key: u64) -> u64 {
    Rng::new(key).next_u64()
}

/// Runs a real keyspace with `factor` times the limit. Returns its hit ratio after a warm-up.
fn replay(setup: Setup, factor: f64, ttl_ms: i64, sizing: &mut Sizing) -> f64 {
    let (mut keyspace, mut rng) = (Keyspace::new(1, 1, KeyOrder::ByHash), Rng::new(1));
    keyspace.set_access(setup.access.access);
    keyspace.set_adaptive(setup.eviction.unwrap().order == VictimOrder::Adaptive);
    for step in 0..20_000 {
        if step == 10_000 {
            keyspace.stats = KeyspaceStats::default();
        }
        let (now, id) = (UnixMillis(step * 50), id_of((rng.unit().powi(3) * 4000.0) as u64));
        keyspace.now = now;
        keyspace.active_expire_slice(10);
        let found = keyspace.db(DbIndex(0)).lookup_read(&id.to_le_bytes()).map(|entry| entry.expire_at());
        sizing.read(id, found.map(|expire_at| Item { expire_at, ..ITEM }), now, &keyspace.stats);
        if found.is_none() {
            let at = now.0 + ttl_ms;
            keyspace.db(DbIndex(0)).set_value(&id.to_le_bytes(), Type::String, NewValue::Int(1), KeepTtl::At(at));
            sizing.write(id, Item { expire_at: Some(at), ..ITEM }, now);
        }
        while (keyspace.total_keys() * BYTES) as f64 > setup.limit_bytes as f64 * factor {
            assert!(keyspace.evict_one(setup.eviction.unwrap()));
        }
    }
    keyspace.stats.keyspace_hits as f64 / 10_000.0
}

#[test]
fn the_advice_matches_real_caches_of_each_size() {
    let setups = setups(600 * BYTES);
    // With the short TTL, memory beyond 1.5 times the limit gains nothing.
    for (setup, ttl_ms) in setups.map(|setup| (setup, 1 << 30)).into_iter().chain([(setups[0], 80_000)]) {
        let mut sizing = Sizing::default();
        sizing.configure(setup);
        assert!(!sizing.advice().unwrap().is_reliable);
        replay(setup, 1.0, ttl_ms, &mut sizing);
        let advice = sizing.advice().unwrap();
        let real = FACTORS.map(|factor| replay(setup, factor, ttl_ms, &mut Sizing::default()));
        let is_close = real.iter().zip(advice.hit_ratios).all(|(real, expected)| (real - expected).abs() < 0.025);
        assert!(is_close && advice.is_reliable, "{:?}, TTL {ttl_ms}: {advice:?}, {real:?}", setup.eviction);
        sizing.configure(Setup { keys: 1200, ..setup });
        assert!(!sizing.advice().unwrap().is_reliable, "half of the keys are unknown");
    }
}

#[test]
fn the_sample_has_enough_keys_in_bounded_memory_at_any_scale() {
    for (limit_bytes, bytes) in [(1 << 20, 40), (3 << 30, 100), (20 << 30, 1 << 20)] {
        let (setup, mut sizing, mut rng) = (setups(limit_bytes)[1], Sizing::default(), Rng::new(2));
        for _ in 0..25_000 {
            sizing.configure(setup);
            let id = rng.below(u64::from(sizing.threshold()) << 32);
            sizing.write(id, Item { bytes, ..ITEM }, UnixMillis(0));
        }
        assert!(sizing.memory_bytes() < 1_250_000);
        let current = &sizing.0.as_ref().unwrap().miniatures[CURRENT];
        assert!(current.has_evicted && current.keys() > KEYS_MAX / 2, "{limit_bytes}: {}", current.keys());
        sizing.configure(Setup { eviction: None, ..setup });
        assert_eq!((sizing.threshold(), sizing.memory_bytes(), sizing.advice()), (0, 0, None));
    }
}

#[test]
fn arbitrary_events_keep_the_structures_consistent() {
    for setup in [1, 5000, 1 << 20].into_iter().flat_map(setups) {
        let (mut sizing, mut rng, mut stats) = (Sizing::default(), Rng::new(3), KeyspaceStats::default());
        sizing.configure(Setup { fixed_bytes: setup.limit_bytes * 2 / 3, ..setup });
        for step in 0..6000 {
            let (id, now) = (id_of(rng.below(step + 1)), UnixMillis(rng.below(step + 1) as i64));
            let item = Item {
                bytes: if step % 1000 == 0 { usize::MAX } else { rng.below(200) as usize },
                expire_at: [None, Some(i64::MIN), Some(i64::MAX), Some(now.0 + 500)][rng.below(4) as usize],
                is_exempt: rng.below(100) == 0,
            };
            stats.keyspace_hits = step % 2500;
            match rng.below(8) {
                0 => sizing.delete(id),
                7 => sizing.resize(id, item.bytes),
                choice @ 1..4 => _ = sizing.read(id, (choice > 1).then_some(item), now, &stats),
                _ => sizing.write(id, item, now),
            }
        }
        let Simulation { miniatures, cx, .. } = sizing.0.as_deref().unwrap();
        for miniature in miniatures.iter() {
            miniature.check_invariants(&cx.sample);
        }
        assert!(sizing.advice().unwrap().hit_ratios.iter().all(|ratio| (0.0..=1.0).contains(ratio)));
    }
}
