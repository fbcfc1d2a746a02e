//! Concurrent clients that append unique numbers to lists and read them, and a check that their history is linearizable.
//!
//! The final list gives the order of the writes, and every reply names a prefix of it, so the check takes no search: a history is
//! linearizable exactly if every reply matches that list, and no operation is ordered before one that ended before it began.

use std::collections::{BTreeMap, VecDeque};

use russet_core::resp::client::Reply;

use crate::request;
use crate::world::{PORT, PROXY_PORT, World};

/// A client's reply timeout, in microseconds.
const TIMEOUT_US: u64 = 4_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No reply came: a write may or may not have taken effect.
    Unknown,
    Refused,
    /// The list had this length and this last element.
    Saw(usize, Option<usize>),
}

#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub key: usize,
    pub is_write: bool,
    pub sent_us: u64,
    pub answered_us: u64,
    pub outcome: Outcome,
}

struct Client {
    key: usize,
    /// One in so many operations is a write; none if 0.
    write_rate: u64,
    node: usize,
    connection: Option<u64>,
    is_asking: bool,
    /// The operation that awaits its reply, and how many replies are still to come.
    pending: Option<(usize, usize)>,
    next_us: u64,
}

/// A client of the proxy port that writes to all lists without waiting for replies.
#[derive(Default)]
struct Pipeline {
    connection: Option<u64>,
    pending: VecDeque<usize>,
    /// The length of each list after the last acknowledged write.
    lengths: BTreeMap<usize, usize>,
}

/// A write appends its own index in `operations`.
pub struct Load {
    keys: &'static [&'static str],
    /// Clients connect to the nodes below this index.
    servers: usize,
    clients: Vec<Client>,
    port: u16,
    pipelines: Vec<Pipeline>,
    pub operations: Vec<Operation>,
    /// The longest pause of a client between two operations.
    pub pause_us: u64,
}

impl Load {
    /// Clients stay with a node as long as it answers, so some of them stay with a former master.
    pub fn new(keys: &'static [&'static str], servers: usize, focus: usize) -> Load {
        let client = |key: usize, write_rate| Client {
            key,
            write_rate,
            node: key,
            connection: None,
            is_asking: false,
            pending: None,
            next_us: 0,
        };
        let clients = (0..keys.len()).map(|key| client(key, 2)).chain([client(focus, 1), client(focus, 0)]).collect();
        Load { keys, servers, clients, port: PORT, pipelines: Vec::new(), operations: Vec::new(), pause_us: 150_000 }
    }

    pub fn run_for(&mut self, world: &mut World, ms: u64) {
        self.run_until(world, ms, |_| false);
    }

    pub fn run_until(&mut self, world: &mut World, ms: u64, mut is_so: impl FnMut(&mut World) -> bool) -> bool {
        world.run_until(ms, |world| {
            for index in 0..self.clients.len() {
                self.take_replies(world, index);
                self.send_next(world, index);
            }
            for index in 0..self.pipelines.len() {
                self.advance_pipeline(world, index);
            }
            is_so(world)
        })
    }

    /// Adds a client that writes, or one that only reads, and that begins at this node.
    pub fn add_client(&mut self, key: usize, node: usize, writes: bool) {
        let write_rate = u64::from(writes);
        self.clients.push(Client {
            key,
            write_rate,
            node,
            connection: None,
            is_asking: false,
            pending: None,
            next_us: 0,
        });
    }

    /// Moves all clients to the proxy port of random nodes, and adds two that pipeline.
    pub fn use_proxy_port(&mut self, world: &mut World) {
        for index in 0..self.servers {
            world.edit_config(index, |text| format!("{text}\nproxy-port {PROXY_PORT}\n"));
            world.node(index).expect("a running node").server.config.proxy_port = PROXY_PORT;
        }
        self.port = PROXY_PORT;
        self.clients.iter_mut().for_each(|client| client.move_to(world, None, self.servers));
        self.pipelines.resize_with(2, Pipeline::default);
    }

    /// Disconnects all clients. Their pending operations stay unknown.
    pub fn remove_clients(&mut self, world: &mut World) {
        self.clients.drain(..).filter_map(|client| client.connection).for_each(|connection| world.leave(connection));
    }

    /// The longest time in milliseconds since `since_us` in which no write to a key was acknowledged.
    pub fn longest_gap_ms(&self, world: &World, key: usize, since_us: u64) -> u64 {
        let writes = self
            .operations
            .iter()
            .filter(|write| write.key == key && write.is_write && matches!(write.outcome, Outcome::Saw(..)));
        let mut times: Vec<u64> = writes.map(|write| write.answered_us).filter(|at| *at > since_us).collect();
        times.extend([since_us, world.now_us]);
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0) / 1000
    }

    /// Waits for the last replies, and checks the history of every key against its final list.
    pub fn check(&mut self, world: &mut World) -> Result<(), String> {
        world.run_until(TIMEOUT_US / 1000, |world| {
            (0..self.clients.len()).for_each(|index| self.take_replies(world, index));
            self.clients.iter().all(|client| client.pending.is_none())
        });
        for (key, name) in self.keys.iter().enumerate() {
            // A master whose disk was full needs some time to notice the free space.
            let attempt = |_| {
                self.final_list(world, name).or_else(|| {
                    world.run_for(1000);
                    None
                })
            };
            let list = (0..30).find_map(attempt).ok_or(format!("stuck: no master serves {name}"))?;
            check(&self.operations, key, &list).map_err(|why| format!("not linearizable: list {name}: {why}"))?;
        }
        Ok(())
    }

    fn final_list(&self, world: &mut World, key: &str) -> Option<Vec<usize>> {
        let masters: Vec<usize> =
            (0..self.servers).filter(|node| world.node(*node).is_some_and(|node| !node.server.is_replica())).collect();
        let read =
            |world: &mut World, node, first| crate::exchange(world, node, &[&[first], &["LRANGE", key, "0", "-1"]]);
        let lines = masters.into_iter().find_map(|node| {
            let mut lines = read(world, node, "PING")?;
            // An open slot may have moved the list to the importing node.
            if lines[1].starts_with("-ASK") {
                let target = world.find(lines[1].split([' ', ':']).nth(2)?)?;
                lines = read(world, target, "ASKING")?;
            }
            lines[1].starts_with('*').then_some(lines)
        })?;
        Some(lines[2..].iter().map(|line| line.parse().expect("a number")).collect())
    }

    fn take_replies(&mut self, world: &mut World, index: usize) {
        let client = &mut self.clients[index];
        let Some((connection, (number, mut left))) = client.connection.zip(client.pending) else { return };
        let operation = &mut self.operations[number];
        let (mut last, mut redirect) = (None, None);
        while let Some(inbox) = world.inboxes.get_mut(&connection)
            && let Some((reply, length)) = Reply::parse(inbox).expect("RESP")
        {
            inbox.drain(..length);
            left -= 1;
            if let Reply::Error(line) = &reply {
                redirect = redirect.or(Some(String::from_utf8_lossy(line).into_owned()));
            }
            last = Some(reply);
        }
        client.pending = Some((number, left));
        let Some(reply) = last.filter(|_| left == 0) else {
            if world.hung_up.contains(&connection) || world.now_us > operation.sent_us + TIMEOUT_US {
                client.move_to(world, None, self.servers);
            }
            return;
        };
        (operation.answered_us, operation.outcome) = (world.now_us, outcome_of(&reply, number, operation.is_write));
        (client.pending, client.is_asking) = (None, false);
        if let Some(line) = redirect.filter(|_| !matches!(operation.outcome, Outcome::Saw(..))) {
            let is_redirect = line.starts_with("MOVED") || line.starts_with("ASK");
            assert!(!is_redirect || self.port == PORT, "the proxy port has answered {line}");
            let node = line.split([' ', ':']).nth(2).filter(|_| is_redirect).and_then(|host| world.find(host));
            client.move_to(world, node, self.servers);
            client.is_asking = line.starts_with("ASK");
        }
    }

    fn advance_pipeline(&mut self, world: &mut World, index: usize) {
        let (pipeline, node) = (&mut self.pipelines[index], world.rng.below(self.servers as u64) as usize);
        let Some(connection) = pipeline.connection else {
            return pipeline.connection = world.connect_to(node, self.port);
        };
        while let Some(inbox) = world.inboxes.get_mut(&connection)
            && let Some((reply, length)) = Reply::parse(inbox).expect("RESP")
        {
            inbox.drain(..length);
            let number = pipeline.pending.pop_front().expect("a request for each reply");
            let operation = &mut self.operations[number];
            (operation.answered_us, operation.outcome) = (world.now_us, outcome_of(&reply, number, true));
            if let Outcome::Saw(length, _) = operation.outcome {
                assert!(
                    pipeline.lengths.insert(operation.key, length) < Some(length),
                    "{operation:?} has overtaken a write"
                );
            }
        }
        let waited_us = pipeline.pending.front().map_or(0, |&number| world.now_us - self.operations[number].sent_us);
        if world.hung_up.contains(&connection) || waited_us > TIMEOUT_US {
            world.leave(connection);
            *pipeline = Pipeline::default();
            return;
        }
        // Most requests follow others that are still unanswered.
        let (key, rarity) =
            (world.rng.below(self.keys.len() as u64) as usize, if pipeline.pending.is_empty() { 30 } else { 3 });
        for _ in 0..if pipeline.pending.len() < 12 && world.rng.below(rarity) == 0 { 2 } else { 0 } {
            let number = self.operations.len();
            world.send(connection, &request(&["RPUSH", self.keys[key], &number.to_string()]));
            pipeline.pending.push_back(number);
            self.operations.push(Operation {
                key,
                is_write: true,
                sent_us: world.now_us,
                answered_us: 0,
                outcome: Outcome::Unknown,
            });
        }
    }

    fn send_next(&mut self, world: &mut World, index: usize) {
        let client = &mut self.clients[index];
        if client.pending.is_some() || world.now_us < client.next_us {
            return;
        }
        // Outside a cluster a replica would serve a read, and replicas promise nothing.
        let is_replica =
            world.node(client.node).is_some_and(|node| node.server.cluster.is_none() && node.server.is_replica());
        client.connection = client.connection.or_else(|| world.connect_to(client.node, self.port));
        let Some(connection) = client.connection.filter(|_| !is_replica) else {
            return client.move_to(world, None, self.servers);
        };
        let (number, key) = (self.operations.len(), self.keys[client.key]);
        let (value, is_write) = (number.to_string(), client.write_rate > 0 && world.rng.below(client.write_rate) == 0);
        // LPUSHX of no list is a read that only a master executes.
        let probe = format!("{{{key}}}none");
        let read: [&[&str]; 5] =
            [&["MULTI"], &["LLEN", key], &["LINDEX", key, "-1"], &["LPUSHX", &probe, "x"], &["EXEC"]];
        let requests: &[&[&str]] = match (is_write, world.rng.below(6)) {
            (true, 0) => &[&["MULTI"], &["RPUSH", key, &value], &["EXEC"]],
            (true, 1) => &[&["EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", "1", key, &value]],
            (true, _) => &[&["RPUSH", key, &value]],
            (false, _) if world.cluster(client.node).is_some() => &[read[0], read[1], read[2], read[4]],
            (false, _) => &read,
        };
        let asking: &[&[&str]] = if client.is_asking { &[&["ASKING"]] } else { &[] };
        world.send(connection, &asking.iter().chain(requests).flat_map(|words| request(words)).collect::<Vec<_>>());
        let sent_us = world.now_us;
        self.operations.push(Operation {
            key: client.key,
            is_write,
            sent_us,
            answered_us: 0,
            outcome: Outcome::Unknown,
        });
        client.pending = Some((number, asking.len() + requests.len()));
        client.next_us = sent_us + world.rng.below(self.pause_us);
    }
}

impl Client {
    /// Continues at this node, or at a random one.
    fn move_to(&mut self, world: &mut World, node: Option<usize>, servers: usize) {
        self.connection.take().into_iter().for_each(|connection| world.leave(connection));
        self.node = node.unwrap_or_else(|| world.rng.below(servers as u64) as usize);
        (self.pending, self.is_asking, self.next_us) =
            (None, false, world.now_us + if node.is_some() { 0 } else { 40_000 });
    }
}

fn outcome_of(reply: &Reply, number: usize, is_write: bool) -> Outcome {
    let parts = if let Reply::Array(parts) = reply { parts.as_slice() } else { std::slice::from_ref(reply) };
    match parts {
        [Reply::Int(length)] if is_write => Outcome::Saw(*length as usize, Some(number)),
        [Reply::Int(length), last, ..] => Outcome::Saw(
            *length as usize,
            last.text().map(|text| String::from_utf8_lossy(text).parse().expect("a number")),
        ),
        // The disk is full, and the reply cannot wait for it.
        [Reply::Error(line), ..] if line.starts_with(b"MISCONF") => Outcome::Unknown,
        [Reply::Error(_)] => Outcome::Refused,
        _ => panic!("an unexpected reply: {reply:?}"),
    }
}

/// Checks the operations on one key against its final list.
pub fn check(operations: &[Operation], key: usize, list: &[usize]) -> Result<(), String> {
    let mut positions = BTreeMap::new();
    for (position, number) in list.iter().enumerate() {
        if positions.insert(*number, position + 1).is_some() || operations[*number].outcome == Outcome::Refused {
            return Err(format!("write {number} is there twice, or although it was refused"));
        }
    }
    // Each operation that took effect, with its index in the only possible order. A read follows the write that it saw.
    let mut ordered = Vec::new();
    for (number, operation) in operations.iter().enumerate().filter(|(_, operation)| operation.key == key) {
        match operation.outcome {
            Outcome::Saw(length, last) if length > list.len() || last != length.checked_sub(1).map(|at| list[at]) => {
                return Err(format!("{operation:?} saw a state that was lost"));
            }
            Outcome::Saw(length, _) => {
                ordered.push((2 * length + usize::from(!operation.is_write), operation.answered_us, operation))
            }
            Outcome::Unknown => {
                ordered.extend(positions.get(&number).map(|position| (2 * position, u64::MAX, operation)))
            }
            Outcome::Refused => {}
        }
    }
    ordered.sort_by_key(|(order, _, operation)| (*order, operation.sent_us));
    let mut latest_start: Option<&Operation> = None;
    for (_, answered_us, operation) in ordered {
        if let Some(earlier) = latest_start.filter(|earlier| earlier.sent_us > answered_us) {
            return Err(format!("{earlier:?} is stale: it began after {operation:?} had ended"));
        }
        latest_start = latest_start.into_iter().chain([operation]).max_by_key(|operation| operation.sent_us);
    }
    Ok(())
}

#[test]
fn lost_doubled_dirty_and_stale_operations_are_detected() {
    let operation =
        |is_write, sent_us, outcome| Operation { key: 0, is_write, sent_us, answered_us: sent_us + 5, outcome };
    let history = [
        operation(true, 0, Outcome::Saw(1, Some(0))),
        operation(true, 10, Outcome::Unknown),
        operation(true, 20, Outcome::Refused),
        operation(false, 30, Outcome::Saw(1, Some(0))),
        operation(false, 32, Outcome::Saw(2, Some(1))),
    ];
    assert_eq!(check(&history, 0, &[0, 1]), Ok(()));
    let error = |history: &[Operation], list: &[usize]| check(history, 0, list).unwrap_err();
    assert!(error(&history[..1], &[]).contains("lost"));
    assert!(error(&history, &[0]).contains("lost"));
    assert!(error(&history, &[0, 1, 1]).contains("twice"));
    assert!(error(&history, &[0, 1, 2]).contains("refused"));
    assert!(
        error(&[&history[..], &[operation(false, 40, Outcome::Saw(1, Some(0)))]].concat(), &[0, 1]).contains("stale")
    );
    // A read from the future.
    assert!(
        error(&[&history[..], &[operation(false, 1, Outcome::Saw(2, Some(1)))]].concat(), &[0, 1]).contains("stale")
    );
}
