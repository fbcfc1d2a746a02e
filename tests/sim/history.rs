//! Concurrent cluster clients that record every operation, and the checks of their history.
//!
//! Clients append unique numbers to one list per shard and read its length. The final list therefore shows which writes took
//! effect, and in which order.

use std::collections::BTreeMap;

use crate::world::World;
use crate::{find, request};

/// One key in the slots of each of the three masters that `make_cluster` creates.
pub const KEYS: [&str; 3] = ["b", "c", "a"];
const CLIENTS_PER_KEY: usize = 2;
/// A client's reply timeout, in microseconds.
const TIMEOUT_US: u64 = 1_500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// No reply came: a write may or may not have taken effect.
    Unknown,
    Refused,
    /// The reply was this length of the list.
    Length(usize),
}

#[derive(Debug)]
struct Operation {
    shard: usize,
    node: usize,
    is_write: bool,
    sent_us: u64,
    answered_us: u64,
    outcome: Outcome,
}

struct Client {
    shard: usize,
    node: usize,
    connection: Option<u64>,
    /// The index of the operation that awaits its reply.
    pending: Option<usize>,
    next_us: u64,
}

/// The clients and what they have seen. A write appends its own index in `operations`.
pub struct History {
    clients: Vec<Client>,
    operations: Vec<Operation>,
    /// The longest pause between two operations of a client.
    pause_us_max: u64,
}

impl History {
    pub fn new() -> History {
        let client =
            |number| Client { shard: number % 3, node: number % 3, connection: None, pending: None, next_us: 0 };
        History {
            clients: (0..3 * CLIENTS_PER_KEY).map(client).collect(),
            operations: Vec::new(),
            pause_us_max: 250_000,
        }
    }

    /// A load that takes little time to simulate: one slow client for each of the first `shards` keys.
    pub fn light(shards: usize) -> History {
        let mut history = History { pause_us_max: 800_000, ..History::new() };
        history.clients.truncate(shards);
        history
    }

    /// Makes the first client send its next operation without a pause.
    pub fn hurry(&mut self) {
        self.clients[0].next_us = 0;
    }

    /// Sends a write to each node. True if one of them acknowledges it within `ms`.
    pub fn probe(&mut self, world: &mut World, shard: usize, nodes: &[usize], ms: u64) -> bool {
        let first = self.operations.len();
        let mut probes = Vec::new();
        for &node in nodes {
            let Some(connection) = world.connect(node) else { continue };
            let index = self.operations.len();
            world.send(connection, &request(&["RPUSH", KEYS[shard], &index.to_string()]));
            let sent_us = world.now_us;
            self.operations.push(Operation {
                shard,
                node,
                is_write: true,
                sent_us,
                answered_us: 0,
                outcome: Outcome::Unknown,
            });
            probes.push(Client { shard, node, connection: Some(connection), pending: Some(index), next_us: 0 });
        }
        let is_acknowledged = |operation: &Operation| matches!(operation.outcome, Outcome::Length(_));
        world.run_until(ms, |world| {
            for client in probes.iter_mut().chain(&mut self.clients) {
                client.take_reply(world, &mut self.operations);
            }
            self.operations[first..].iter().any(is_acknowledged)
        });
        for connection in probes.iter().filter_map(|probe| probe.connection) {
            world.leave(connection);
        }
        self.operations[first..].iter().any(is_acknowledged)
    }

    /// Runs under load for the given time.
    pub fn run_for(&mut self, world: &mut World, ms: u64) {
        self.run_until(world, ms, |_| false);
    }

    /// As `World::run_until`, under load.
    pub fn run_until(&mut self, world: &mut World, ms: u64, mut is_so: impl FnMut(&mut World) -> bool) -> bool {
        world.run_until(ms, |world| {
            for client in &mut self.clients {
                client.take_reply(world, &mut self.operations);
                client.send_next(world, &mut self.operations, self.pause_us_max);
            }
            is_so(world)
        })
    }

    /// The longest time in milliseconds since `since_us` in which a shard acknowledged no write.
    pub fn longest_gap_ms(&self, world: &World, shard: usize, since_us: u64) -> u64 {
        let writes = self.acknowledged(shard).filter(|(_, operation, _)| operation.is_write);
        let mut times: Vec<u64> = writes.map(|(_, write, _)| write.answered_us).filter(|at| *at > since_us).collect();
        times.extend([since_us, world.now_us]);
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0) / 1000
    }

    fn acknowledged(&self, shard: usize) -> impl Iterator<Item = (usize, &Operation, usize)> {
        self.operations.iter().enumerate().filter_map(move |(index, operation)| match operation.outcome {
            Outcome::Length(length) if operation.shard == shard => Some((index, operation, length)),
            _ => None,
        })
    }

    /// Compares the history of a shard with its final list. No write is there twice, or in spite of an error. The operations
    /// that were answered at a time for which `is_promised` holds are linearizable, and none of their writes is lost.
    pub fn check(&self, world: &mut World, shard: usize, is_promised: impl Fn(u64) -> bool) -> Result<(), String> {
        self.check_writes(world, shard, &is_promised)?;
        self.check_freshness(shard, &is_promised)
    }

    /// As `check`, but accepts stale reads.
    pub fn check_writes(
        &self,
        world: &mut World,
        shard: usize,
        is_promised: impl Fn(u64) -> bool,
    ) -> Result<(), String> {
        self.check_writes_by_node(world, shard, |_, at_us| is_promised(at_us))
    }

    /// As `check_writes`. `is_promised` also receives the node that acknowledged the write.
    pub fn check_writes_by_node(
        &self,
        world: &mut World,
        shard: usize,
        is_promised: impl Fn(usize, u64) -> bool,
    ) -> Result<(), String> {
        let lines = find(world, &["LRANGE", KEYS[shard], "0", "-1"].map(str::to_owned));
        let mut lengths = BTreeMap::new();
        for (length, line) in lines.iter().enumerate().skip(1) {
            let index: usize = line.trim().parse().expect("a number");
            if lengths.insert(index, length).is_some() || self.operations[index].outcome == Outcome::Refused {
                return Err(format!("shard {shard} has write {index} twice or although it was refused"));
            }
        }
        let promised =
            || self.acknowledged(shard).filter(|(_, operation, _)| is_promised(operation.node, operation.answered_us));
        let lost: Vec<u64> = promised()
            .filter(|(index, operation, length)| operation.is_write && lengths.get(index) != Some(length))
            .map(|(_, write, _)| write.answered_us / 1000)
            .collect();
        if let Some((first, last)) = lost.first().zip(lost.last()) {
            return Err(format!("shard {shard} lost {} writes, acknowledged from {first} to {last} ms", lost.len()));
        }
        Ok(())
    }

    fn check_freshness(&self, shard: usize, is_promised: impl Fn(u64) -> bool) -> Result<(), String> {
        let promised = || self.acknowledged(shard).filter(|(_, operation, _)| is_promised(operation.answered_us));
        let mut by_answer: Vec<(u64, usize)> =
            promised().map(|(_, operation, length)| (operation.answered_us, length)).collect();
        by_answer.sort_unstable();
        let (mut earlier, mut seen) = (by_answer.into_iter().peekable(), 0);
        for (_, operation, length) in promised() {
            while let Some((_, length)) = earlier.next_if(|(at, _)| *at < operation.sent_us) {
                seen = seen.max(length);
            }
            if length < seen {
                return Err(format!("shard {shard} is stale: {operation:?} came after length {seen}"));
            }
        }
        Ok(())
    }

    /// Panics unless every shard has kept every acknowledged write.
    #[track_caller]
    pub fn assert_nothing_lost(&self, world: &mut World) {
        for shard in 0..KEYS.len() {
            assert!(self.acknowledged(shard).next().is_some(), "shard {shard} never answered");
            assert_eq!(self.check(world, shard, |_| true), Ok(()));
        }
    }
}

impl Client {
    fn take_reply(&mut self, world: &mut World, operations: &mut [Operation]) {
        let Some((connection, index)) = self.connection.zip(self.pending) else { return };
        let operation = &mut operations[index];
        if !world.inboxes.get(&connection).is_some_and(|bytes| bytes.ends_with(b"\r\n")) {
            if world.hung_up.contains(&connection) || world.now_us > operation.sent_us + TIMEOUT_US {
                self.move_to(world, None);
            }
            return;
        }
        let reply = String::from_utf8(world.inboxes.remove(&connection).expect("a reply")).expect("text");
        let length = reply.trim().strip_prefix(':').and_then(|length| length.parse().ok());
        (operation.answered_us, operation.outcome) = (world.now_us, length.map_or(Outcome::Refused, Outcome::Length));
        self.pending = None;
        if reply.starts_with("-MOVED") {
            let node = reply.split([' ', ':']).nth(2).and_then(|host| world.find(host));
            self.move_to(world, node);
        } else if length.is_none() && world.rng.below(4) == 0 {
            self.move_to(world, None);
        }
    }

    /// Continues at this node, or at a random one.
    fn move_to(&mut self, world: &mut World, node: Option<usize>) {
        self.connection.take().into_iter().for_each(|connection| world.leave(connection));
        self.node = node.unwrap_or_else(|| world.rng.below(world.nodes() as u64) as usize);
        (self.pending, self.next_us) = (None, world.now_us + 30_000);
    }

    fn send_next(&mut self, world: &mut World, operations: &mut Vec<Operation>, pause_us_max: u64) {
        if self.pending.is_some() || world.now_us < self.next_us {
            return;
        }
        self.connection = self.connection.or_else(|| world.connect(self.node));
        let Some(connection) = self.connection else { return self.move_to(world, None) };
        let (index, is_write) = (operations.len(), world.rng.below(6) > 0);
        // Some values are long, so that small socket buffers fill.
        let width = if world.rng.below(8) == 0 { 600 } else { 0 };
        let value = format!("{index:width$}");
        let words: &[&str] = if is_write { &["RPUSH", KEYS[self.shard], &value] } else { &["LLEN", KEYS[self.shard]] };
        world.send(connection, &request(words));
        let (shard, sent_us) = (self.shard, world.now_us);
        operations.push(Operation {
            shard,
            node: self.node,
            is_write,
            sent_us,
            answered_us: 0,
            outcome: Outcome::Unknown,
        });
        (self.pending, self.next_us) = (Some(index), sent_us + world.rng.below(pause_us_max));
    }
}

#[test]
fn lost_duplicated_and_stale_operations_are_detected() {
    let mut world = World::new(1, 6, crate::CONFIG);
    crate::make_cluster(&mut world);
    let mut history = History::new();
    history.run_for(&mut world, 2000);
    history.assert_nothing_lost(&mut world);
    crate::ask(&mut world, 0, &["LPOP", KEYS[0]]);
    let first = crate::ask(&mut world, 1, &["LINDEX", KEYS[1], "0"]).expect("an element");
    crate::ask(&mut world, 1, &["RPUSH", KEYS[1], &first]);
    let (sent_us, answered_us) = (world.now_us, world.now_us);
    history.operations.push(Operation {
        shard: 2,
        node: 2,
        is_write: false,
        sent_us,
        answered_us,
        outcome: Outcome::Length(1),
    });
    for (shard, word) in ["lost", "twice", "stale"].into_iter().enumerate() {
        assert!(history.check(&mut world, shard, |_| true).unwrap_err().contains(word));
    }
}
