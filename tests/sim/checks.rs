//! Invariants of masters and replicas. Each check has a test that violates it.

use crate::world::World;
use crate::{ask, exchange};
use russet_core::base::ReplOffset;

/// A node's process, its number of links to masters and whether the last is up; its replication ID; and its offset.
type Seen = ((String, u64, bool), String, u64);

fn look(world: &mut World, node: usize) -> Option<Seen> {
    let server = &world.node(node)?.server;
    let (replid, offset, _) = server.replication.position()?;
    let is_up = server.replication.master.as_ref().is_some_and(|master| master.is_up());
    let run = (server.identity.run_id.clone(), server.replication.links_made, is_up);
    Some((run, replid.to_owned(), offset.0))
}

/// Within one replication history, no offset decreases, unless a replica resynced from the snapshot of a server that is
/// behind. No replica is ahead of its master.
#[derive(Default)]
pub struct Offsets(Vec<Option<Seen>>);

impl Offsets {
    pub fn check(&mut self, world: &mut World) -> Result<(), String> {
        let seen: Vec<Option<Seen>> = (0..world.nodes()).map(|node| look(world, node)).collect();
        for (node, (before, now)) in self.0.iter().zip(&seen).enumerate() {
            if let (Some((run, replid, offset)), Some(now)) = (before, now)
                && (run, replid) == (&now.0, &now.1)
                && *offset > now.2
            {
                return Err(format!("node {node} goes back from {offset} to {} in {replid}", now.2));
            }
        }
        for (master, of_master) in seen.iter().enumerate() {
            let is_replica = world.node(master).is_none_or(|node| node.server.is_replica());
            let Some((_, replid, end)) = of_master.as_ref().filter(|_| !is_replica) else { continue };
            let ahead =
                seen.iter().position(|other| other.as_ref().is_some_and(|other| other.1 == *replid && other.2 > *end));
            if let Some(replica) = ahead {
                return Err(format!("node {replica} is ahead of its master {master}: {seen:?}"));
            }
        }
        self.0 = seen;
        Ok(())
    }
}

/// Nodes with the same replication ID and offset have the same data.
pub fn equal_data(world: &mut World) -> Result<(), String> {
    let look_at_all =
        |world: &mut World| -> Vec<Option<Seen>> { (0..world.nodes()).map(|node| look(world, node)).collect() };
    let before = look_at_all(world);
    let digests: Vec<Option<String>> = (0..world.nodes()).map(|node| ask(world, node, &["DEBUG", "DIGEST"])).collect();
    let after = look_at_all(world);
    let is_steady = |node: usize| before[node].is_some() && before[node] == after[node] && digests[node].is_some();
    let steady: Vec<usize> = (0..world.nodes()).filter(|&node| is_steady(node)).collect();
    for (&a, &b) in steady.iter().flat_map(|a| steady.iter().map(move |b| (a, b))) {
        let place = |node: usize| before[node].as_ref().map(|(_, replid, offset)| (replid, offset));
        if place(a) == place(b) && digests[a] != digests[b] {
            return Err(format!("nodes {a} and {b} are at {:?} and differ", place(a)));
        }
    }
    Ok(())
}

/// The number under `last` at a node; None if the node does not answer.
pub fn last_of(world: &mut World, node: usize) -> Option<u64> {
    let answer = ask(world, node, &["GET", "last"]).filter(|answer| !answer.starts_with("-"))?;
    Some(answer.parse().unwrap_or(0))
}

/// At least as many replicas have a write as WAIT reports. `meanwhile` runs between the reply and the check.
pub fn wait(world: &mut World, master: usize, number: u64, meanwhile: impl FnOnce(&mut World)) -> Result<(), String> {
    let lines = exchange(world, master, &[&["SET", "last", &number.to_string()], &["WAIT", "3", "300"]]);
    meanwhile(world);
    let Some([set, count]) = lines.as_deref() else { return Ok(()) };
    let told = count.strip_prefix(':').and_then(|count| count.parse().ok()).unwrap_or(0);
    let lacks = |world: &mut World, node: usize| last_of(world, node).is_some_and(|last| last < number);
    let others = (0..world.nodes()).filter(|&node| node != master && !lacks(world, node)).count();
    let is_so = set != "+OK" || told <= others;
    is_so.then_some(()).ok_or_else(|| format!("WAIT says {told} replicas have {number}, and {others} do"))
}

/// After all machines lose power, at least as many nodes have a write as WAITAOF reported. All are masters afterwards.
/// `before_loss` runs between the reply and the power loss.
pub fn wait_aof(
    world: &mut World,
    master: usize,
    number: u64,
    before_loss: impl FnOnce(&mut World),
) -> Result<(), String> {
    let lines = exchange(world, master, &[&["SET", "last", &number.to_string()], &["WAITAOF", "1", "3", "1500"]]);
    before_loss(world);
    (0..world.nodes()).for_each(|node| world.crash(node));
    (0..world.nodes()).for_each(|node| world.start(node));
    let is_loaded = |world: &mut World| (0..world.nodes()).all(|node| last_of(world, node).is_some());
    if !world.run_until(20_000, is_loaded) {
        return Err("not all nodes come back".to_owned());
    }
    let Some([_, _, local, replicas]) = lines.as_deref() else { return Ok(()) };
    let told = |count: &str| count.strip_prefix(':').and_then(|count| count.parse::<usize>().ok()).unwrap_or(0);
    let have: Vec<bool> = (0..world.nodes()).map(|node| last_of(world, node) >= Some(number)).collect();
    let others = have.iter().enumerate().filter(|(node, has)| **has && *node != master).count();
    let is_so = (told(local) == 0 || have[master]) && told(replicas) <= others;
    is_so.then_some(()).ok_or_else(|| format!("WAITAOF says {local} and {replicas} for {number}, and {have:?} have it"))
}

mod tests {
    use russet_protocols::replication::log::Log;

    use super::*;

    const CONFIG: &[(&str, &str)] = &[
        ("repl-diskless-sync-delay", "0"),
        ("enable-debug-command", "yes"),
        ("appendonly", "yes"),
        ("appendfsync", "everysec"),
    ];

    fn pair() -> World {
        let mut world = World::new(1, 2, CONFIG);
        ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        let is_online =
            |world: &mut World| ask(world, 0, &["INFO", "replication"]).unwrap_or_default().contains("state=online");
        assert!(world.run_until(20_000, is_online));
        ask(&mut world, 0, &["SET", "last", "1"]);
        world.run_for(2000);
        world
    }

    /// Overwrites the replica's value with an old one, also on its disk.
    fn lose_write(world: &mut World) {
        let requests: [&[&str]; 3] = [
            &["CONFIG", "SET", "replica-read-only", "no"],
            &["CONFIG", "SET", "appendfsync", "always"],
            &["SET", "last", "0"],
        ];
        assert!(exchange(world, 1, &requests).is_some());
    }

    #[test]
    fn offsets_that_regress_or_run_ahead_are_detected() {
        let mut world = pair();
        let mut offsets = Offsets::default();
        assert_eq!((offsets.check(&mut world), equal_data(&mut world)), (Ok(()), Ok(())));
        let log = |world: &mut World, node: usize, by: i64| {
            let log = &mut world.node(node).expect("a node").server.replication.log;
            *log = Log::at(ReplOffset(log.end().0.saturating_add_signed(by)));
        };
        log(&mut world, 1, -1);
        assert!(offsets.check(&mut world).unwrap_err().contains("goes back"));
        log(&mut world, 1, 100);
        assert!(offsets.check(&mut world).unwrap_err().contains("is ahead"));
    }

    #[test]
    fn diverging_data_are_detected() {
        let mut world = pair();
        ask(&mut world, 1, &["CONFIG", "SET", "replica-read-only", "no"]);
        ask(&mut world, 1, &["SET", "own", "1"]);
        assert!(equal_data(&mut world).unwrap_err().contains("differ"));
    }

    #[test]
    fn a_wrong_reply_to_wait_is_detected() {
        let mut world = pair();
        assert_eq!(wait(&mut world, 0, 2, |_| {}), Ok(()));
        assert!(wait(&mut world, 0, 3, lose_write).unwrap_err().contains("WAIT says 1"));
    }

    #[test]
    fn a_wrong_reply_to_waitaof_is_detected() {
        let mut world = pair();
        assert_eq!(wait_aof(&mut world, 0, 2, |_| {}), Ok(()));
        ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        world.run_for(3000);
        assert!(wait_aof(&mut world, 0, 3, lose_write).unwrap_err().contains("WAITAOF says"));
    }
}
