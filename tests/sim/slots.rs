//! Atomic slot migration under writes, crashes and failovers.

use std::collections::BTreeMap;

use russet_server::state::MoveState;

use super::world::World;
use super::{
    Acknowledged, CONFIG, FAULTS, Fault, ask, check_copies, describe, each_seed, exchange, heal, is_whole,
    make_cluster, put_in, run_closely_until,
};

/// The id of a node.
pub(super) fn id_of(world: &mut World, index: usize) -> String {
    ask(world, index, &["CLUSTER", "MYID"]).unwrap_or_default()
}

/// The masters, by the number of their slots: most first.
pub(super) fn masters(world: &mut World) -> Vec<usize> {
    let slots_of = |world: &mut World, index: usize| {
        let cluster = world.node(index)?.server.cluster.as_ref()?;
        cluster.nodes().myself().is_master().then(|| cluster.nodes().myself().slot_count)
    };
    let mut all: Vec<(usize, usize)> =
        (0..world.nodes()).filter_map(|index| Some((slots_of(world, index)?, index))).collect();
    all.sort_by_key(|(slots, _)| std::cmp::Reverse(*slots));
    all.into_iter().map(|(_, index)| index).collect()
}

/// Begins to move a range of slots from one master to another. True if the source has begun.
pub(super) fn begin_move(world: &mut World, from: usize, to: usize, first: usize, last: usize) -> bool {
    let target = id_of(world, to);
    let (first, last) = (first.to_string(), last.to_string());
    let words = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &first, &last, "NODE", &target];
    ask(world, from, &words).as_deref() == Some("+OK")
}

/// How the last move that this node knows of ended, if it has.
pub(super) fn last_end(world: &mut World, index: usize) -> Option<MoveState> {
    let about = world.node(index)?.server.slot_moves.all().next()?.clone();
    about.state.is_over().then_some(about.state)
}

/// A part of the longest range of slots that a node owns.
fn some_range(world: &mut World, index: usize) -> Option<(usize, usize)> {
    let ranges = world.cluster(index)?.nodes().myself().slots.ranges();
    let (first, last) = ranges.into_iter().max_by_key(|range| range.end() - range.start())?.into_inner();
    Some((first, first + (last - first) * (30 + world.rng.below(60) as usize) / 100))
}

#[test]
fn slots_migrate_with_their_keys_which_are_invisible_until_the_handover() {
    let mut world = World::new(5, 6, CONFIG);
    make_cluster(&mut world);
    // Slot 16383.
    for number in 0..3000 {
        let key = format!("{{6ZJ}}:{number}");
        let words: &[&str] =
            if number % 3 == 0 { &["SET", &key, "1", "PX", "86400000"] } else { &["RPUSH", &key, "1", "2"] };
        exchange(&mut world, 2, &[words]).expect("an answer");
    }
    let digest = ask(&mut world, 2, &["DEBUG", "DIGEST"]);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    assert!(begin_move(&mut world, 2, 0, 16000, 16383));
    let all_sent =
        |world: &mut World| ask(world, 3, &["CLUSTER", "COUNTKEYSINSLOT", "16383"]).as_deref() == Some(":3000");
    assert!(world.run_until(20_000, all_sent), "the target's replica has the keys");
    for node in [0, 3] {
        assert_eq!(ask(&mut world, node, &["DBSIZE"]).as_deref(), Some(":0"));
        assert_eq!(ask(&mut world, node, &["RANDOMKEY"]).as_deref(), Some("$-1"));
    }
    // Concurrent writes are migrated too.
    exchange(
        &mut world,
        2,
        &[&["DEL", "{6ZJ}:1"], &["MULTI"], &["APPEND", "{6ZJ}:0", "2"], &["RENAME", "{6ZJ}:2", "{6ZJ}:new"], &["EXEC"]],
    );
    let new_digest = ask(&mut world, 2, &["DEBUG", "DIGEST"]);
    assert_ne!(digest, new_digest);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]);
    assert!(
        world.run_until(20_000, |world| last_end(world, 2) == Some(MoveState::Success)),
        "{}",
        describe(&mut world)
    );
    assert_eq!(ask(&mut world, 0, &["DEBUG", "DIGEST"]), new_digest);
    assert!(world.run_until(5000, |world| ask(world, 3, &["DEBUG", "DIGEST"]) == new_digest));
    let is_empty =
        |world: &mut World| [2, 5].iter().all(|node| ask(world, *node, &["DBSIZE"]).as_deref() == Some(":0"));
    assert!(world.run_until(5000, is_empty), "the source and its replica let go of the keys");
    // Both sides keep what they have after a restart.
    for node in [0, 2] {
        world.crash(node);
        world.start(node);
    }
    assert!(world.run_until(60_000, is_whole), "{}", describe(&mut world));
    check_copies(&mut world, 5);
    let sizes: Vec<String> = (0..6).filter_map(|node| ask(&mut world, node, &["DBSIZE"])).collect();
    assert_eq!(sizes.iter().filter(|size| *size == ":2999").count(), 2, "{sizes:?}");
}

#[test]
fn the_targets_client_limits_do_not_apply_to_the_source() {
    for limit in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        let mut world = World::new(5, 6, CONFIG);
        make_cluster(&mut world);
        assert_eq!(ask(&mut world, 0, &["CONFIG", "SET", limit, "1mb"]).as_deref(), Some("+OK"));
        let value: String = (0..100_000).map(|_| format!("{:016x}", world.rng.below(u64::MAX))).collect();
        assert_eq!(ask(&mut world, 2, &["SET", "{6ZJ}", &value]).as_deref(), Some("+OK"));
        assert!(begin_move(&mut world, 2, 0, 16000, 16383));
        assert!(world.run_until(20_000, |world| last_end(world, 2).is_some()));
        assert_eq!(last_end(&mut world, 2), Some(MoveState::Success), "{limit}");
        assert_eq!(ask(&mut world, 0, &["STRLEN", "{6ZJ}"]).as_deref(), Some(":1600000"));
    }
}

#[test]
fn a_json_document_migrates_with_its_expiry_time_and_concurrent_writes() {
    const KEY: &str = "{6ZJ}:json";
    let mut world = World::new(5, 6, CONFIG);
    make_cluster(&mut world);
    let numbers: Vec<f64> = (1..3000).map(|number| 1.0 / f64::from(number)).collect();
    assert_eq!(ask(&mut world, 2, &["JSON.SET", KEY, "$", &format!("{numbers:?}")]).as_deref(), Some("+OK"));
    ask(&mut world, 2, &["PEXPIREAT", KEY, "99999999999999"]);
    assert!(ask(&mut world, 2, &["JSON.MGET", KEY, "other", "$"]).is_some_and(|reply| reply.contains("CROSSSLOT")));
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    let is_sent = |world: &mut World| ask(world, 3, &["CLUSTER", "COUNTKEYSINSLOT", "16383"]).as_deref() == Some(":1");
    assert!(world.run_until(20_000, is_sent));
    assert_eq!(ask(&mut world, 2, &["JSON.DEL", KEY, "$[?(@>0.1)]"]).as_deref(), Some(":9"));
    let digest = ask(&mut world, 2, &["DEBUG", "DIGEST"]);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]);
    assert!(world.run_until(20_000, |world| last_end(world, 2) == Some(MoveState::Success)));
    assert_eq!(ask(&mut world, 0, &["DEBUG", "DIGEST"]), digest);
    assert_eq!(ask(&mut world, 0, &["PEXPIRETIME", KEY]).as_deref(), Some(":99999999999999"));
    assert!(world.run_until(5000, |world| ask(world, 3, &["DEBUG", "DIGEST"]) == digest));
}

#[test]
fn a_target_that_fails_over_exposes_no_partial_import() {
    let mut world = World::new(6, 6, CONFIG);
    make_cluster(&mut world);
    for number in 0..500 {
        exchange(&mut world, 2, &[&["SET", &format!("{{6ZJ}}:{number}"), "1"]]).expect("an answer");
    }
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    let all_sent =
        |world: &mut World| ask(world, 3, &["CLUSTER", "COUNTKEYSINSLOT", "16383"]).as_deref() == Some(":500");
    assert!(world.run_until(20_000, all_sent));
    world.crash(0);
    let has_taken_over = |world: &mut World| masters(world).contains(&3);
    assert!(world.run_until(30_000, has_taken_over), "{}", describe(&mut world));
    assert_eq!(ask(&mut world, 3, &["CLUSTER", "COUNTKEYSINSLOT", "16383"]).as_deref(), Some(":0"));
    assert!(world.run_until(10_000, |world| last_end(world, 2) == Some(MoveState::Failed)));
    world.start(0);
    assert!(world.run_until(60_000, is_whole), "{}", describe(&mut world));
    assert_eq!(ask(&mut world, 2, &["DBSIZE"]).as_deref(), Some(":500"));
    check_copies(&mut world, 6);
}

#[test]
fn writes_that_a_source_took_after_its_target_vanished_survive_the_targets_return() {
    let mut world = World::new(7, 6, CONFIG);
    make_cluster(&mut world);
    exchange(&mut world, 2, &[&["SET", "{6ZJ}", "before"]]).expect("an answer");
    ask(&mut world, 3, &["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
    // With long turns there is time between the grant and the claim.
    world.slow(0, 5000);
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    let is_granted = |world: &mut World| {
        let export = world.node(2).and_then(|node| node.server.slot_moves.exports.values().next());
        export.is_some_and(|export| export.about.state == MoveState::Granted)
    };
    assert!(run_closely_until(&mut world, is_granted));
    // The target gets the slots and saves its claim, but cannot announce it.
    (1..6).for_each(|other| world.cut(0, other));
    let owns = |world: &mut World, index: usize| {
        let cluster = world.node(index).and_then(|node| node.server.cluster.as_ref());
        cluster.is_some_and(|cluster| {
            cluster.nodes().myself().slots.ranges().last().is_some_and(|last| *last.end() == 16383)
        })
    };
    assert!(world.run_until(2000, |world| owns(world, 0)), "{}", describe(&mut world));
    world.run_for(100);
    world.crash(0);
    world.heal();
    assert!(world.run_until(60_000, |world| last_end(world, 2) == Some(MoveState::Failed)), "{}", describe(&mut world));
    // The failed target has no successor, so the cluster serves keys only if it does not require full coverage.
    for node in [1, 2] {
        ask(&mut world, node, &["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    }
    let is_written = |world: &mut World| ask(world, 2, &["SET", "{6ZJ}", "after"]).as_deref() == Some("+OK");
    assert!(world.run_until(10_000, is_written), "{}", describe(&mut world));
    world.start(0);
    assert!(world.run_until(60_000, is_whole), "{}", describe(&mut world));
    world.run_for(3000);
    assert!(owns(&mut world, 2) && !owns(&mut world, 0), "{}", describe(&mut world));
    assert!(ask(&mut world, 2, &["GET", "{6ZJ}"]).is_some_and(|reply| reply.ends_with("after")));
}

#[test]
fn a_target_accepts_no_write_before_its_claim_is_saved() {
    let mut world = World::new(7, 6, CONFIG);
    make_cluster(&mut world);
    world.hold_job(0, Some("nodes-conf"));
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    assert!(world.run_until(2000, |world| last_end(world, 0) == Some(MoveState::Success)));
    let client = world.connect(0).expect("the target runs");
    world.send(client, b"SET {6ZJ} 1\r\n");
    world.run_for(500);
    assert_eq!(world.inboxes.get(&client), None);
    world.hold_job(0, None);
    world.run_for(200);
    assert_eq!(world.inboxes[&client], b"+OK\r\n");
}

#[test]
fn a_write_to_an_expired_key_of_another_slot_during_a_handover_is_the_same_on_the_replica() {
    let mut world = World::new(7, 6, CONFIG);
    make_cluster(&mut world);
    world.slow(0, 5000);
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    let is_handing_over =
        |world: &mut World| world.node(2).is_some_and(|node| node.server.slot_moves.is_handing_over());
    assert!(run_closely_until(&mut world, is_handing_over));
    (1..6).for_each(|other| world.cut(0, other));
    for request in ["SADD {foo}s old", "PEXPIRE {foo}s 20", "HSET {foo}h n 5 m 1", "HPEXPIRE {foo}h 20 FIELDS 1 n"] {
        ask(&mut world, 2, &request.split(' ').collect::<Vec<_>>());
    }
    world.run_for(50);
    assert_eq!(ask(&mut world, 2, &["SADD", "{foo}s", "new"]).as_deref(), Some(":1"));
    assert_eq!(ask(&mut world, 2, &["HINCRBY", "{foo}h", "n", "1"]).as_deref(), Some(":1"));
    assert!(is_handing_over(&mut world));
    world.run_for(50);
    for read in [&["SCARD", "{foo}s"][..], &["HSTRLEN", "{foo}h", "n"]] {
        let replies = exchange(&mut world, 5, &[&["READONLY"], read]).expect("an answer");
        assert_eq!(replies[1], ":1", "{read:?}");
    }
}

#[test]
fn no_write_waits_while_the_targets_replica_catches_up() {
    let mut world = World::new(9, 6, CONFIG);
    make_cluster(&mut world);
    ask(&mut world, 2, &["SET", "{6ZJ}", "1"]);
    world.pause(3, 3000);
    assert!(begin_move(&mut world, 2, 0, 16000, 16383));
    let is_paused = |world: &mut World| {
        world.node(2).is_some_and(|node| node.server.slot_moves.all().any(|about| about.state == MoveState::Paused))
    };
    assert!(!world.run_until(2500, is_paused));
    assert!(world.run_until(5000, |world| last_end(world, 2) == Some(MoveState::Success)));
}

/// Waits until a node reports this state for a task.
fn reaches(world: &mut World, index: usize, task: &str, state: &str) -> bool {
    let words = ["CLUSTER", "MIGRATION", "STATUS", "ID", task];
    world.run_until(10_000, |world| {
        ask(world, index, &words).is_some_and(|status| status.contains(&format!("state\n{state}")))
    })
}

#[test]
fn a_failed_migration_is_retried_until_its_source_has_lost_the_slots() {
    for (source_dies, end) in [(false, "completed"), (true, "canceled")] {
        let mut world = World::new(8, 6, CONFIG);
        make_cluster(&mut world);
        ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
        // All slots of the source, which becomes a replica by the move.
        let task = ask(&mut world, 0, &["CLUSTER", "MIGRATION", "IMPORT", "10923", "16383"]).expect("a name");
        assert!(reaches(&mut world, 0, &task, "wait-stream-eof"));
        ask(&mut world, 0, &["CLIENT", "KILL", "FLAGS", "i"]);
        assert!(reaches(&mut world, 0, &task, "failed"));
        ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]);
        if source_dies {
            world.crash(2);
        }
        assert!(reaches(&mut world, 0, &task, end), "{end}");
        assert!(source_dies || reaches(&mut world, 2, &task, end));
    }
}

#[test]
fn a_migration_cancelled_at_its_source_is_not_retried() {
    let mut world = World::new(8, 6, CONFIG);
    make_cluster(&mut world);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    let task = ask(&mut world, 0, &["CLUSTER", "MIGRATION", "IMPORT", "16000", "16383"]).expect("a name");
    assert!(reaches(&mut world, 0, &task, "wait-stream-eof"));
    ask(&mut world, 2, &["CLUSTER", "CANCELSLOTMIGRATIONS"]);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]);
    assert!(reaches(&mut world, 0, &task, "canceled"));
}

/// The states of a move at which a fault may come, as its source or its target has them.
const MOMENTS: [MoveState; 7] = [
    MoveState::Connecting,
    MoveState::Snapshotting,
    MoveState::AwaitingPause,
    MoveState::Paused,
    MoveState::AskingForSlots,
    MoveState::Granted,
    MoveState::Success,
];

/// The replica of a master, or the master if it has none.
fn replica_of(world: &World, master: usize) -> usize {
    let id = world.cluster(master).map(|cluster| cluster.nodes().myself().id);
    let followed = |index: usize| {
        let nodes = world.cluster(index)?.nodes();
        nodes.get(nodes.myself().master?).map(|master| master.id)
    };
    (0..world.nodes()).find(|index| followed(*index) == id).unwrap_or(master)
}

/// Chooses a fault and its victim, most often a node that takes part in the next move. A move takes some milliseconds, so the fault
/// waits for one of its states, and then for some events more.
fn plan_fault(world: &mut World, ends: [usize; 2]) -> (Fault, usize) {
    let end = ends[world.rng.below(2) as usize];
    let any = FAULTS[world.rng.below(FAULTS.len() as u64) as usize];
    let (fault, victim) = match world.rng.below(8) {
        0..4 => (any, end),
        4..6 => (Fault::Failover, replica_of(world, end)),
        6 => (any, replica_of(world, end)),
        _ => (any, world.rng.below(world.nodes() as u64) as usize),
    };
    let moment = MOMENTS[world.rng.below(MOMENTS.len() as u64) as usize];
    let newest = |world: &mut World, index: usize| {
        world.node(index)?.server.slot_moves.all().next().map(|about| (about.name.clone(), about.state))
    };
    let before = ends.map(|index| (index, newest(world, index)));
    let (mut events, mut has_come, latest_us) = (world.rng.below(8), false, world.now_us + 200_000);
    world.watchers.push(Box::new(move |world| {
        has_come |= world.now_us >= latest_us
            || before.iter().any(|(index, before)| {
                let now = newest(world, *index);
                now != *before && now.is_some_and(|(_, state)| state == moment)
            });
        if has_come && events == 0 {
            put_in(world, fault, victim);
            return false;
        }
        events -= u64::from(has_come);
        true
    }));
    (fault, victim)
}

/// Migrates slots back and forth under writes, faults and failovers. Returns the outcomes of the migrations.
fn live(seed: u64) -> Vec<&'static str> {
    let mut world = World::new(seed, 6, CONFIG);
    make_cluster(&mut world);
    let (mut acknowledged, mut numbers, mut ends) = (Acknowledged::default(), 1.., Vec::new());
    numbers.by_ref().take(12).for_each(|number| acknowledged.write(&mut world, number));
    for _ in 0..3 {
        let all = masters(&mut world);
        let (from, to) = (all[0], all[1 + world.rng.below(2) as usize]);
        let Some((first, last)) = some_range(&mut world, from) else { continue };
        let (fault, victim) = plan_fault(&mut world, [from, to]);
        begin_move(&mut world, from, to, first, last);
        let longest_pause = [100, 400, 1200][world.rng.below(3) as usize];
        for (step, number) in numbers.by_ref().take(12).enumerate() {
            acknowledged.write(&mut world, number);
            let pause = if step < 4 { 0 } else { 50 + world.rng.below(longest_pause) };
            world.run_for(pause);
        }
        heal(&mut world, fault, victim, seed);
        // A source that crashed remembers nothing.
        ends.push(last_end(&mut world, from).map_or("forgotten", MoveState::name));
    }
    // A master that was away for long may have learnt only now that another has its slots.
    world.run_for(5000);
    assert!(world.run_until(60_000, is_whole), "seed {seed}: it stays whole\n{}", describe(&mut world));
    acknowledged.check(&mut world, seed);
    check_copies(&mut world, seed);
    ends
}

#[test]
fn acknowledged_writes_survive_slot_migrations_under_faults() {
    let mut ends: BTreeMap<&str, u32> = BTreeMap::new();
    each_seed(live).into_iter().flatten().for_each(|end| *ends.entry(end).or_default() += 1);
    println!("{ends:?}");
    assert!(ends.contains_key("success") || ends.values().sum::<u32>() < 10, "{ends:?}");
}

#[test]
fn a_source_cannot_start_the_migration_of_a_canceled_import() {
    let mut world = World::new(1, 6, CONFIG);
    make_cluster(&mut world);
    let source = ask(&mut world, 0, &["CLUSTER", "MYID"]).expect("an ID");
    world.pause(0, 100);
    let task = ask(&mut world, 1, &["CLUSTER", "MIGRATION", "IMPORT", "0", "0"]).expect("a task");
    assert_eq!(ask(&mut world, 1, &["CLUSTER", "MIGRATION", "CANCEL", "ALL"]).as_deref(), Some(":1"));
    let establish = ["CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", &source, "NAME", &task, "SLOTSRANGE", "0", "0"];
    assert_eq!(ask(&mut world, 1, &establish).as_deref(), Some("-ERR The migration was canceled on the target"));
}

#[test]
fn a_replica_cannot_cancel_its_masters_import() {
    let mut world = World::new(5, 6, CONFIG);
    make_cluster(&mut world);
    ask(&mut world, 2, &["SET", "{6ZJ}", "1"]);
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "1"]);
    assert!(begin_move(&mut world, 2, 0, 16383, 16383));
    let is_staged =
        |world: &mut World| ask(world, 3, &["CLUSTER", "COUNTKEYSINSLOT", "16383"]).as_deref() == Some(":1");
    assert!(world.run_until(5000, is_staged));
    assert_eq!(ask(&mut world, 3, &["CLUSTER", "MIGRATION", "CANCEL", "ALL"]).as_deref(), Some(":0"));
    ask(&mut world, 2, &["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]);
    assert!(world.run_until(5000, |world| ask(world, 3, &["DBSIZE"]).as_deref() == Some(":1")));
}
