//! Whole nodes on a virtual network with a virtual clock, stepping from event to event. A seed and a commit are one history.
//!
//! A connection is a pipe in each direction: bytes come in order, after a delay by chance. While a node cannot reach another, what
//! it sends there waits, and attempts to connect get no answer. A node that crashes loses what its disk had not synced, or a part
//! of that, and refuses connections until it is started again. Each machine has clocks of its own, which may go wrong, and may be
//! slow or stand still. Each node counts its own memory, and its log has its number. Its configuration is a file on its disk.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::Ordering;

use russet::base::disk::{self, MemoryDisk};
use russet::base::link::{LinkEnd, LinkId};
use russet::base::rng::Rng;
use russet::base::time::{MonoTime, Now};
use russet::cluster::Cluster;
use russet::config::file::{self, ConfigFiles, Role, Sources};
use russet::dispatch::replicating;
use russet::node::{LinkAddresses, NewConnection, Node, Turn, TurnStep};
use russet::server::{Action, ClientId};
use russet::storage::alloc;

use crate::node::{self, EPOCH_US, TestHost};

/// The port of clients; that of the bus is 10,000 more.
pub const PORT: u16 = 6379;
/// Microseconds after which an attempt to connect that nobody answers is given up.
const CONNECT_US: u64 = 5_000_000;
/// Microseconds until a node looks at what its jobs did.
const JOB_US: u64 = 200;

/// The configuration that a node is started with.
const FILE: &str = "/node.conf";

/// What happens to a node at the beginning of a turn.
type Input<'a> = Box<dyn FnOnce(&mut Node) + 'a>;

/// Looks at the world after each event, and may act on it. False: it is not to be called again.
pub type Watcher = Box<dyn FnMut(&mut World) -> bool>;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// A link of a node.
    Link(usize, LinkId),
    /// A client of a node.
    Client(usize, ClientId),
    /// Somebody outside, by number.
    Outside(u64),
}

impl End {
    fn node(self) -> Option<usize> {
        match self {
            End::Link(node, _) | End::Client(node, _) => Some(node),
            End::Outside(_) => None,
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// A node's timer ends: the last one that was set, if the number is.
    Wake(usize, u64),
    Connect {
        from: End,
        to: usize,
        port: u16,
    },
    Opened(End, End),
    Bytes(End, Vec<u8>),
    Closed(End, bool),
}

struct Machine {
    role: Role,
    /// None while it is crashed.
    running: Option<(Node, TestHost)>,
    disk: MemoryDisk,
    wakes: u64,
    starts: u64,
    /// Bytes of memory that the node uses.
    memory: i64,
    /// How far its date is off, and how many microseconds in a million its clock is too fast.
    skew_us: i64,
    drift: i64,
    /// What a turn costs, and until when it does nothing.
    turn_us: u64,
    busy_until: u64,
}

thread_local! {
    /// The node that has its turn and the time, for the log.
    static SPEAKER: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
    /// What sentinels said of the world since somebody looked.
    static SAID: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Notes the events of sentinels, and shows what nodes log if `RUSSET_SIM_LOG` is set.
fn listen_to_logs() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let is_shown = std::env::var_os("RUSSET_SIM_LOG").is_some();
        let sink = move |_, text: &str| {
            if is_shown {
                let (node, us) = SPEAKER.get();
                println!("{}.{:06} {node}: {text}", us / 1_000_000, us % 1_000_000);
            }
            if text.starts_with(['+', '-']) {
                SAID.with_borrow_mut(|said| said.push(text.to_owned()));
            }
        };
        russet::base::log::set_sink(Box::new(sink));
    });
}

struct Files(MemoryDisk);

impl ConfigFiles for Files {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        disk::read_all(&self.0, Path::new(OsStr::from_bytes(path)))
    }

    fn expand(&mut self, _pattern: &[u8]) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn enter(&mut self, _dir: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// All nodes and what is between them.
pub struct World {
    pub now_us: u64,
    pub rng: Rng,
    machines: Vec<Machine>,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    sequence: u64,
    /// The other end of each connection, and when its last bytes arrive there.
    pipes: BTreeMap<End, (End, u64)>,
    /// Pairs of nodes of which the first cannot reach the second.
    cut: BTreeSet<(usize, usize)>,
    /// What waits until the nodes can reach each other again, with its place in the order of events.
    waiting: Vec<(u64, Event)>,
    /// What nodes have not read from their links yet.
    sockets: BTreeMap<End, VecDeque<Vec<u8>>>,
    /// What came for those outside, and who was hung up on.
    pub inboxes: BTreeMap<u64, Vec<u8>>,
    pub hung_up: BTreeSet<u64>,
    /// The events of sentinels: when, by which node, name and text.
    pub said: Vec<(u64, usize, String)>,
    pub watchers: Vec<Watcher>,
    outside: u64,
    seed: u64,
}

fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, node as u8 + 1)
}

impl World {
    /// So many servers with this configuration, all started.
    pub fn new(seed: u64, nodes: usize, config: &[(&str, &str)]) -> World {
        let line = |(name, value): &(&str, &str)| match value.is_empty() {
            true => format!("{name} \"\"\n"),
            false => format!("{name} {value}\n"),
        };
        let text: String = config.iter().map(line).collect();
        World::of(seed, &vec![(Role::Server, text); nodes])
    }

    /// A machine for each of these configuration files, all started.
    pub fn of(seed: u64, files: &[(Role, String)]) -> World {
        listen_to_logs();
        SAID.take();
        let mut world = World {
            now_us: 1_000_000,
            rng: Rng::new(seed),
            machines: Vec::new(),
            events: BinaryHeap::new(),
            sequence: 0,
            pipes: BTreeMap::new(),
            cut: BTreeSet::new(),
            waiting: Vec::new(),
            sockets: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            hung_up: BTreeSet::new(),
            said: Vec::new(),
            watchers: Vec::new(),
            outside: 0,
            seed,
        };
        for (index, (role, text)) in files.iter().enumerate() {
            let (drift, disk) = (world.rng.below(400) as i64 - 200, MemoryDisk::default());
            disk.put(Path::new(FILE), text.as_bytes());
            world.machines.push(Machine {
                role: *role,
                running: None,
                disk,
                wakes: 0,
                starts: 0,
                memory: 0,
                skew_us: 0,
                drift,
                turn_us: 0,
                busy_until: 0,
            });
            world.start(index);
        }
        world
    }

    pub fn nodes(&self) -> usize {
        self.machines.len()
    }

    /// A node, if it runs.
    pub fn node(&mut self, index: usize) -> Option<&mut Node> {
        self.machines[index].running.as_mut().map(|(node, _)| node)
    }

    /// A node's part in the cluster, if it runs.
    pub fn cluster(&self, index: usize) -> Option<&Cluster> {
        self.machines[index].running.as_ref()?.0.server.cluster.as_deref()
    }

    /// Starts a node with what its disk holds.
    pub fn start(&mut self, index: usize) {
        let now_us = self.now_us;
        let machine = &mut self.machines[index];
        SPEAKER.set((index, self.now_us));
        alloc::count_from(0);
        machine.starts += 1;
        let sources = Sources { path: Some(FILE.as_bytes()), ..Sources::default() };
        let loaded =
            file::load(sources, machine.role, &mut Files(machine.disk.clone())).expect("a right configuration");
        let seed = self.seed.wrapping_mul(1000) + index as u64 * 100 + machine.starts;
        let (mut node, host) = node::of_config(machine.disk.clone(), loaded.config, seed, machine.mono_us(now_us));
        host.quick_jobs.set(true);
        // Another server may not know yet that a link of the process before is closed: no new one has its number.
        node.server.replication.links_made = machine.starts * 1_000_000;
        let identity = &mut node.server.identity;
        (identity.run_id, identity.config_file) = (format!("{seed:040x}"), FILE.to_owned());
        if machine.role == Role::Sentinel {
            let lines: Vec<_> = loaded.sentinel.iter().map(|entry| entry.words[1..].to_vec()).collect();
            node.open_sentinel(&lines).expect("right lines");
        }
        node.open_cluster().expect("a nodes.conf of this node's own");
        node.load_at_start();
        machine.running = Some((node, host));
        machine.memory = alloc::counted();
        self.turn(index, None);
    }

    /// Ends a node's process at once, and its machine: what was not synced is lost, or torn.
    pub fn crash(&mut self, index: usize) {
        let (machine, rng) = (&mut self.machines[index], &mut self.rng);
        machine.running = None;
        (machine.busy_until, machine.turn_us) = (0, 0);
        machine.disk = match rng.below(2) {
            0 => machine.disk.after_crash(),
            _ => machine.disk.after_torn_crash(|len| rng.below(len as u64 + 1) as usize),
        };
        // What was on its way to the process is nothing for the next one, whose links and clients have the same numbers.
        let is_lost = |event: &Event| match event {
            Event::Bytes(end, _) | Event::Closed(end, _) | Event::Opened(end, _) => end.node() == Some(index),
            Event::Connect { from, .. } => from.node() == Some(index),
            Event::Wake(..) => false,
        };
        // Nobody sends again what a cut keeps back of the crashed machine's words. Later ones must not arrive without them.
        let is_kept_back = |event: &Event| match event {
            Event::Bytes(to, _) => {
                self.pipes.get(to).is_some_and(|(from, _)| from.node() == Some(index))
                    && to.node().is_some_and(|to| self.cut.contains(&(index, to)))
            }
            _ => false,
        };
        self.events.retain(|Reverse((_, _, event))| !is_lost(event) && !is_kept_back(event));
        self.waiting.retain(|(_, event)| !is_lost(event) && !is_kept_back(event));
        self.sockets.retain(|end, _| end.node() != Some(index));
        let ends: Vec<End> = self.pipes.keys().filter(|end| end.node() == Some(index)).copied().collect();
        for end in ends {
            // Who does not know of the crash yet sends to nobody.
            let other = self.pipes.get(&end).map(|(other, _)| *other);
            if let Some((to, _)) = other.and_then(|other| self.pipes.get_mut(&other)) {
                *to = End::Client(index, ClientId(u64::MAX));
            }
            self.hang_up(end);
        }
    }

    /// Lets jobs of this name stand still on a node's machine.
    pub fn hold_job(&mut self, index: usize, name: Option<&'static str>) {
        if let Some((_, host)) = &self.machines[index].running {
            host.held_job.set(name);
        }
    }

    /// Lets a node's disk take nothing more, or something again.
    pub fn fill_disk(&mut self, index: usize, is_full: bool) {
        self.machines[index].disk.set_full(is_full);
    }

    /// A node's disk.
    pub fn disk(&self, index: usize) -> MemoryDisk {
        self.machines[index].disk.clone()
    }

    /// Lets nothing come from one node to another.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// Stops a node for so long, as a machine that sleeps.
    pub fn pause(&mut self, index: usize, ms: u64) {
        self.machines[index].busy_until = self.now_us + ms * 1000;
    }

    /// Lets each turn of a node take so long; at zero it is as quick as others.
    pub fn slow(&mut self, index: usize, us: u64) {
        self.machines[index].turn_us = us;
    }

    /// Puts a node's date off by so much.
    pub fn skew(&mut self, index: usize, us: i64) {
        self.machines[index].skew_us = us;
    }

    /// Joins all nodes again, and lets them be as quick as before: what waited arrives.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.machines.iter_mut().for_each(|machine| machine.turn_us = 0);
        // It comes before everything that was sent later.
        for (sequence, event) in std::mem::take(&mut self.waiting) {
            self.events.push(Reverse((self.now_us, sequence, event)));
        }
    }

    fn is_cut(&self, from: Option<usize>, to: Option<usize>) -> bool {
        from.zip(to).is_some_and(|pair| self.cut.contains(&pair))
    }

    /// Connects somebody outside to a node's port for clients. None if it is down.
    pub fn connect(&mut self, index: usize) -> Option<u64> {
        self.outside += 1;
        let outside = self.outside;
        let client = self.accept_client(index, End::Outside(outside), "192.168.0.1".parse().expect("an address"))?;
        self.pipes.insert(End::Outside(outside), (client, 0));
        Some(outside)
    }

    /// Somebody outside hangs up.
    pub fn leave(&mut self, outside: u64) {
        self.hang_up(End::Outside(outside));
    }

    /// Sends bytes from outside.
    pub fn send(&mut self, outside: u64, bytes: &[u8]) {
        self.transmit(End::Outside(outside), bytes.to_vec());
    }

    fn after(&mut self, us: u64, event: Event) {
        self.sequence += 1;
        self.events.push(Reverse((self.now_us + us, self.sequence, event)));
    }

    fn delay(&mut self) -> u64 {
        // Now and then a packet is late.
        let longest = if self.rng.below(100) == 0 { 20_000 } else { 400 };
        100 + self.rng.below(longest)
    }

    fn transmit(&mut self, from: End, bytes: Vec<u8>) {
        let delay = self.delay();
        let Some((to, last)) = self.pipes.get_mut(&from) else { return };
        // In order, whatever the delay.
        let at = (self.now_us + delay).max(*last + 1);
        *last = at;
        let to = *to;
        self.after(at - self.now_us, Event::Bytes(to, bytes));
    }

    /// One end is gone; the other hears of it.
    fn hang_up(&mut self, end: End) {
        if let Some((other, last)) = self.pipes.remove(&end) {
            let delay = self.delay().max(last.saturating_sub(self.now_us) + 1);
            self.after(delay, Event::Closed(other, false));
        }
    }

    /// Lets so much time pass.
    pub fn run_for(&mut self, ms: u64) {
        let until = self.now_us + ms * 1000;
        while self.events.peek().is_some_and(|Reverse((at, ..))| *at <= until) {
            self.step();
            let mut watchers = std::mem::take(&mut self.watchers);
            watchers.retain_mut(|watcher| watcher(self));
            self.watchers = watchers;
        }
        self.now_us = until;
    }

    /// Lets time pass until something is so, at most so long. False if it never was.
    pub fn run_until(&mut self, ms: u64, mut is_so: impl FnMut(&mut World) -> bool) -> bool {
        let until = self.now_us + ms * 1000;
        while self.now_us < until {
            if is_so(self) {
                return true;
            }
            self.run_for(5);
        }
        is_so(self)
    }

    fn step(&mut self) {
        let Some(Reverse((at, sequence, event))) = self.events.pop() else { return };
        self.now_us = self.now_us.max(at);
        let (from, to) = match &event {
            Event::Wake(index, _) => (None, Some(*index)),
            Event::Opened(to, _) => (None, to.node()),
            Event::Connect { from, to, .. } => (from.node(), Some(*to)),
            Event::Bytes(to, _) | Event::Closed(to, _) => {
                let from = self.pipes.get(to).map(|(other, _)| *other);
                (from.and_then(End::node), to.node())
            }
        };
        if let Some(busy_until) = to.map(|index| self.machines[index].busy_until).filter(|until| *until > at) {
            self.events.push(Reverse((busy_until, sequence, event)));
            return;
        }
        // Who connects needs an answer.
        let is_answered = !matches!(event, Event::Connect { .. }) || !self.is_cut(to, from);
        if self.is_cut(from, to) || !is_answered {
            if let Event::Connect { from, .. } = event {
                self.after(CONNECT_US, Event::Closed(from, false));
            } else {
                self.waiting.push((sequence, event));
            }
            return;
        }
        match event {
            Event::Wake(index, number) if self.machines[index].wakes == number => self.turn(index, None),
            Event::Wake(..) => {}
            Event::Connect { from, to, port } => self.answer(from, to, port),
            Event::Opened(End::Link(index, link), other) => {
                let peer = other.node().map_or(Ipv4Addr::UNSPECIFIED, ip);
                let addresses = LinkAddresses { peer: IpAddr::V4(peer), local: IpAddr::V4(ip(index)) };
                self.with_node(index, |node| node.link_opened(link, addresses));
            }
            Event::Opened(..) => {}
            Event::Bytes(End::Outside(outside), bytes) => self.inboxes.entry(outside).or_default().extend(bytes),
            Event::Bytes(End::Link(index, link), bytes) => {
                let end = End::Link(index, link);
                self.sockets.entry(end).or_default().push_back(bytes);
                while self.node(index).is_some_and(|node| node.takes_from(link))
                    && let Some(bytes) = self.sockets.get_mut(&end).and_then(VecDeque::pop_front)
                {
                    self.with_node(index, |node| node.link_received(link, &bytes));
                }
                if self.sockets.get(&end).is_some_and(|held| !held.is_empty()) && self.pipes.contains_key(&end) {
                    self.after(1000, Event::Bytes(end, Vec::new()));
                }
            }
            Event::Bytes(End::Client(index, client), bytes) => self.with_node(index, |node| {
                if let Some(place) = node.server.clients.place(client) {
                    node.receive(place, &bytes);
                }
            }),
            Event::Closed(end, refused) => {
                self.pipes.remove(&end);
                match end {
                    End::Outside(outside) => drop(self.hung_up.insert(outside)),
                    End::Link(index, link) => {
                        let end = if refused { LinkEnd::Refused } else { LinkEnd::Lost };
                        self.with_node(index, |node| node.link_closed(link, end));
                    }
                    End::Client(index, client) => self.with_node(index, |node| node.disconnect(client)),
                }
            }
        }
    }

    /// A connection reaches a node.
    fn answer(&mut self, from: End, to: usize, port: u16) {
        let peer = from.node().map_or(Ipv4Addr::UNSPECIFIED, ip);
        let delay = self.delay();
        let accepted = if port == PORT {
            self.accept_client(to, from, peer)
        } else {
            let addresses = LinkAddresses { peer: IpAddr::V4(peer), local: IpAddr::V4(ip(to)) };
            self.node(to).and_then(|node| node.accept_link(addresses)).map(|link| End::Link(to, link))
        };
        let Some(end) = accepted else { return self.after(delay, Event::Closed(from, true)) };
        self.pipes.insert(end, (from, 0));
        self.pipes.insert(from, (end, 0));
        self.after(delay, Event::Opened(from, end));
    }

    fn accept_client(&mut self, index: usize, from: End, peer: Ipv4Addr) -> Option<End> {
        let connection = NewConnection {
            addr: format!("{peer}:{}", 30_000 + self.sequence % 30_000),
            laddr: format!("{}:{PORT}", ip(index)),
            is_loopback: true,
            ..NewConnection::default()
        };
        let (client, _) = self.node(index)?.accept(connection).ok()?;
        let end = End::Client(index, client);
        self.pipes.insert(end, (from, 0));
        Some(end)
    }

    fn with_node(&mut self, index: usize, handle: impl FnOnce(&mut Node)) {
        self.turn(index, Some(Box::new(handle)));
    }

    /// One turn of a node, as the reactor makes it.
    fn turn(&mut self, index: usize, input: Option<Input<'_>>) {
        let machine = &mut self.machines[index];
        let (mono_us, skew_us) = (machine.mono_us(self.now_us), machine.skew_us);
        let Some((node, host)) = &mut machine.running else { return };
        SPEAKER.set((index, self.now_us));
        alloc::count_from(machine.memory);
        *host.clock_us.borrow_mut() = mono_us;
        let now = Now { mono: MonoTime(mono_us), unix_us: EPOCH_US + self.now_us as i64 - 1_000_000 + skew_us };
        node.begin_turn(now);
        if let Some(input) = input {
            input(node);
        }
        let (mut sent, mut actions) = (Vec::new(), Vec::new());
        let mut turn = Turn::default();
        while let Some(step) = turn.next(node) {
            match step {
                TurnStep::Write => sent.extend(take_output(node, index)),
                TurnStep::Act => take_actions(node, &mut actions),
                TurnStep::Ended(_) => {}
            }
        }
        host.run_jobs();
        node.work_on_files();
        sent.extend(take_output(node, index));
        take_actions(node, &mut actions);
        let done = node.server.keyspace.garbage.counter();
        node.take_garbage().into_iter().for_each(|waste| waste.free(&done));
        let persistence = &node.server.persistence;
        let works = host.is_woken.swap(false, Ordering::Relaxed)
            || persistence.running.is_some()
            || persistence.loading.is_some()
            || node.server.sharing.is_some()
            || !node.server.held.is_empty()
            || persistence.aof.background.as_ref().is_some_and(|job| job.waiting() > 0);
        let sleep_us = if works { JOB_US } else { node.sleep_us(MonoTime(mono_us)).max(JOB_US) };
        machine.memory = alloc::counted();
        self.said.extend(SAID.take().into_iter().map(|text| (self.now_us, index, text)));
        machine.wakes += 1;
        machine.busy_until = self.now_us + machine.turn_us;
        let wake = Event::Wake(index, machine.wakes);
        self.after(sleep_us, wake);
        sent.into_iter().for_each(|(end, bytes)| self.transmit(end, bytes));
        actions.into_iter().for_each(|action| self.carry_out(index, action));
    }

    fn carry_out(&mut self, index: usize, action: Action) {
        match action {
            Action::Close { client, .. } => {
                // The client as which a master's stream is executed has no connection.
                if !self.pipes.contains_key(&End::Client(index, client)) {
                    return;
                }
                self.hang_up(End::Client(index, client));
                if let Some(node) = self.node(index) {
                    node.disconnect(client);
                }
            }
            Action::Exit { code } => panic!("node {index} ends by itself with code {code}"),
            Action::Connect { link, host, port, .. } => {
                let from = End::Link(index, link);
                let to = host.rsplit('.').next().and_then(|last| last.parse::<usize>().ok()).map_or(0, |last| last - 1);
                let delay = self.delay();
                self.after(delay, Event::Connect { from, to, port });
            }
            Action::Send { link, bytes } => self.transmit(End::Link(index, link), bytes),
            Action::CloseLink { link, .. } => self.hang_up(End::Link(index, link)),
        }
    }
}

impl Machine {
    /// What its monotonic clock shows.
    fn mono_us(&self, now_us: u64) -> u64 {
        now_us * 1_000_000u64.saturating_add_signed(self.drift) / 1_000_000
    }
}

/// What a node's clients are to be sent.
fn take_output(node: &mut Node, index: usize) -> Vec<(End, Vec<u8>)> {
    let mut sent = Vec::new();
    let places: Vec<u32> =
        node.server.clients.ids().into_iter().filter_map(|id| node.server.clients.place(id)).collect();
    node.server.pending_writes.clear();
    for place in places {
        let mut bytes = Vec::new();
        loop {
            replicating::feed(&mut node.server, place);
            let Some(client) = node.server.clients.at(place) else { break };
            client.pending_write = false;
            let (slices, count) = client.out.slices::<64>(client.sendable());
            let before = bytes.len();
            slices[..count].iter().for_each(|slice| bytes.extend_from_slice(slice));
            if bytes.len() == before {
                if !bytes.is_empty() {
                    sent.push((End::Client(index, client.id), std::mem::take(&mut bytes)));
                }
                break;
            }
            client.out.advance(bytes.len() - before);
        }
    }
    sent
}

/// Takes a node's actions. The network has room for all that is sent.
fn take_actions(node: &mut Node, actions: &mut Vec<Action>) {
    for action in node.take_actions() {
        if let Action::Send { link, bytes } = &action {
            node.link_sent(*link, bytes.len());
        }
        actions.push(action);
    }
}
