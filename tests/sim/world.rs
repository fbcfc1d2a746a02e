//! Whole nodes on a virtual network with a virtual clock, stepping from event to event. A seed and a commit are one history.
//!
//! `network` models the connections. A process can be killed, shut down by SIGTERM, or lose power, which also loses what its disk
//! had not synced. Each machine has its own address, clocks and disk latency, and may be slow or paused. Each node counts its own
//! memory, and its log lines carry its index. Its configuration is a file on its disk.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ffi::OsStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Once;
use std::sync::atomic::Ordering;

use russet_core::base::disk::{self, MemoryDisk};
use russet_core::base::{LinkEnd, LinkId, MonoTime, Now, Rng};
use russet_core::config::file::{self, ConfigFiles, Role, Sources};
use russet_core::storage::alloc;
use russet_node::{LinkAddresses, NewConnection, Node, Turn, TurnStep};
use russet_protocols::cluster::Cluster;
use russet_protocols::replication::sync_replication;
use russet_server::dispatch::backpressure;
use russet_server::service::replication::{ReplicationContext, in_sync, master};
use russet_server::state::{Action, ClientFlags, ClientId};

use crate::file_faults::{FileFaults, State};
use crate::network::{End, Network, Rule, Segment, SocketId, Verdict};
use crate::node::interceptor::{self, Interceptor};
use crate::node::uncounted::uncounted;
use crate::node::{self, EPOCH_US, TestHost, file_trace};

/// The port of clients; that of the bus is 10,000 more.
pub const PORT: u16 = 6379;
pub const PROXY_PORT: u16 = 7379;
/// The timeout of a connection attempt, in microseconds.
const CONNECT_US: u64 = 5_000_000;
/// Microseconds between two SYNs of such an attempt.
const SYN_RETRY_US: u64 = 1_000_000;
/// Microseconds until a node handles the results of its jobs.
const JOB_US: u64 = 200;
/// Microseconds between two checks whether a stalled file operation has been released.
const STALL_POLL_US: u64 = 50_000;

/// The shortest suspension that the reactor reports to the proxy.
const FREEZE_US: u64 = 1_000_000;

/// The configuration that a node is started with.
pub const FILE: &str = "/node.conf";

/// What happens to a node at the beginning of a turn.
type Input<'a> = Box<dyn FnOnce(&mut Node) + 'a>;

/// A hook that runs after each event, and may change the world. It returns false to be removed.
pub type Watcher = Box<dyn FnMut(&mut World) -> bool>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Event {
    /// A node's timer expires: the last one that was set, if the number matches.
    Wake(usize, u64),
    Syn(Attempt),
    ConnectFailed {
        attempt: Attempt,
        is_refused: bool,
    },
    Readable(SocketId),
    /// Only the watchers run.
    Alarm,
}

/// A node's attempt to open a link.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Attempt {
    node: usize,
    /// Which process of that node asked.
    starts: u64,
    link: LinkId,
    host: String,
    port: u16,
    deadline_us: u64,
}

/// A segment that one node has received from another.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub from: usize,
    pub to: usize,
    pub port: u16,
}

struct Machine {
    role: Role,
    ip: Ipv4Addr,
    /// Links that its process has asked for and that are not established yet.
    connecting: BTreeSet<LinkId>,
    /// Links whose input its process did not want when it came.
    unread: BTreeSet<SocketId>,
    /// How long a background job takes, fsync above all, and when the running ones complete.
    disk_latency_us: u64,
    jobs_done_us: u64,
    /// Has its process got SIGTERM?
    is_terminating: bool,
    /// None while it is crashed.
    running: Option<(Node, TestHost)>,
    disk: MemoryDisk,
    wakes: u64,
    starts: u64,
    /// Bytes of memory that the node uses.
    memory: i64,
    /// The offset of its wall clock, and the drift of its clock in parts per million.
    skew_us: i64,
    drift: i64,
    /// The duration of a turn, and the time until which the node is busy.
    turn_us: u64,
    busy_until: u64,
    is_frozen: bool,
    /// When its process was paused or frozen, until its next turn.
    suspended_at_us: Option<u64>,
    /// Intercepts the file operations of its current process.
    file_faults: Option<Rc<FileFaults>>,
    /// The actions of a turn that is blocked in a file operation.
    withheld_actions: Option<Vec<Action>>,
}

thread_local! {
    /// The node that has its turn and the time, for the log.
    static SPEAKER: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
    /// Sentinel events that have been logged and not yet collected.
    static SAID: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The text that `count_log_lines` is looking for, and the number of lines with it so far.
    static COUNTED: Cell<Option<(&'static str, usize)>> = const { Cell::new(None) };
}

/// Notes the events of sentinels, and shows what nodes log if `RUSSET_SIM_LOG` is set.
fn listen_to_logs() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let is_shown = crate::environment::flag("RUSSET_SIM_LOG");
        let sink = move |level, text: &str| {
            let (node, us) = SPEAKER.get();
            if level >= russet_core::base::log::Level::Notice {
                uncounted(|| crate::log_rate::record(node, us, text));
            }
            if is_shown {
                println!("{}.{:06} {node}: {text}", us / 1_000_000, us % 1_000_000);
            }
            if let Some((wanted, count)) = COUNTED.get()
                && text.contains(wanted)
            {
                COUNTED.set(Some((wanted, count + 1)));
            }
            if text.starts_with(['+', '-']) {
                uncounted(|| SAID.with_borrow_mut(|said| said.push(text.to_owned())));
            }
        };
        russet_core::base::log::set_sink(Box::new(sink));
        russet_core::base::set_log_filter(|site, level, text| {
            let (node, us) = SPEAKER.get();
            uncounted(|| crate::log_rate::admit(node, us, site, level, text))
        });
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

/// A node, and a change of all bytes that its clients send.
type InputFilter = (usize, fn(&mut [u8]));

/// All nodes and what is between them.
pub struct World {
    pub now_us: u64,
    pub rng: Rng,
    machines: Vec<Machine>,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    sequence: u64,
    pub network: Network,
    /// Microseconds that resolving a name takes. Machine N is called `node-N`.
    pub dns_us: u64,
    /// Every event with its time, every byte that was delivered, and every file operation.
    trace: DefaultHasher,
    /// The bytes received by external clients, and the clients that were disconnected.
    pub inboxes: BTreeMap<u64, Vec<u8>>,
    pub hung_up: BTreeSet<u64>,
    /// The events of sentinels: when, by which node, name and text.
    pub said: Vec<(u64, usize, String)>,
    pub watchers: Vec<Watcher>,
    /// What the latest event has delivered.
    pub delivery: Option<Delivery>,
    pub input_filter: Option<InputFilter>,
    /// The rule of synchronous replication that all processes ignore.
    broken_rule: Option<sync_replication::Rule>,
    outside: u64,
    seed: u64,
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
        file_trace::take();
        interceptor::set(None);
        let mut world = World {
            now_us: 1_000_000,
            rng: Rng::new(seed),
            machines: Vec::new(),
            events: BinaryHeap::new(),
            sequence: 0,
            network: Network::new(seed),
            dns_us: 0,
            trace: DefaultHasher::new(),
            inboxes: BTreeMap::new(),
            hung_up: BTreeSet::new(),
            said: Vec::new(),
            watchers: Vec::new(),
            delivery: None,
            input_filter: None,
            broken_rule: None,
            outside: 0,
            seed,
        };
        for (role, text) in files {
            let disk = MemoryDisk::default();
            disk.put(Path::new(FILE), text.as_bytes());
            world.add_machine(*role, disk);
        }
        world
    }

    /// Rewrites the configuration file that a node reads at its next start.
    pub fn edit_config(&self, index: usize, edit: impl FnOnce(&str) -> String) {
        let disk = &self.machines[index].disk;
        let text = russet_core::base::disk::read_all(disk, Path::new(FILE)).expect("a configuration file");
        disk.put(Path::new(FILE), edit(&String::from_utf8_lossy(&text)).as_bytes());
    }

    /// Starts another machine with this disk, and returns its index.
    pub fn add_machine(&mut self, role: Role, disk: MemoryDisk) -> usize {
        let index = self.machines.len();
        self.machines.push(Machine {
            role,
            ip: Ipv4Addr::new(10, 0, 0, index as u8 + 1),
            connecting: BTreeSet::new(),
            unread: BTreeSet::new(),
            disk_latency_us: 0,
            jobs_done_us: 0,
            is_terminating: false,
            running: None,
            disk,
            wakes: 0,
            starts: 0,
            memory: 0,
            skew_us: 0,
            drift: self.rng.below(400) as i64 - 200,
            turn_us: 0,
            busy_until: 0,
            is_frozen: false,
            suspended_at_us: None,
            file_faults: None,
            withheld_actions: None,
        });
        self.start(index);
        index
    }

    /// The number of lines with this text that the nodes log during `run`.
    pub fn count_log_lines(&mut self, text: &'static str, run: impl FnOnce(&mut World)) -> usize {
        COUNTED.set(Some((text, 0)));
        run(self);
        COUNTED.take().map_or(0, |(_, count)| count)
    }

    /// A hash of everything that has happened.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// The machine with this address or name.
    pub fn find(&self, host: &str) -> Option<usize> {
        match host.parse::<Ipv4Addr>() {
            Ok(ip) => self.machines.iter().position(|machine| machine.ip == ip),
            Err(_) => host.strip_prefix("node-")?.parse().ok(),
        }
    }

    /// Gives each of two machines the other's address.
    pub fn swap_addresses(&mut self, a: usize, b: usize) {
        let ip = self.machines[a].ip;
        self.machines[a].ip = std::mem::replace(&mut self.machines[b].ip, ip);
    }

    pub fn address(&self, index: usize) -> Ipv4Addr {
        self.machines[index].ip
    }

    /// Gives a stopped machine an address that has never been in use.
    pub fn change_address(&mut self, index: usize) {
        let highest = self.machines.iter().map(|machine| machine.ip.to_bits()).max().unwrap_or(0);
        self.machines[index].ip = Ipv4Addr::from_bits(highest.max(Ipv4Addr::new(10, 0, 1, 0).to_bits()) + 1);
    }

    pub fn nodes(&self) -> usize {
        self.machines.len()
    }

    /// A node, if it runs.
    pub fn node(&mut self, index: usize) -> Option<&mut Node> {
        self.machines[index].running.as_mut().map(|(node, _)| node)
    }

    /// The data and the accounts of a running node.
    pub fn memory_usage(&mut self, index: usize) -> Option<russet_server::state::Usage> {
        self.counted_for(index, |node| node.server.memory_usage())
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
        // Half of all processes compress every string, so that shards mix both kinds. Tests with `maxmemory` measure
        // the data by their number of keys, which needs one size on all nodes.
        let mut config = loaded.config;
        config.value_compression = config.maxmemory == 0 && seed.count_ones().is_multiple_of(2);
        config.value_compression_eager = config.value_compression;
        let (mut node, host) = node::of_config(machine.disk.clone(), config, seed, machine.mono_us(now_us));
        let identity = &mut node.server.identity;
        (identity.run_id, identity.config_file) = (format!("{seed:040x}"), FILE.to_owned());
        if machine.role == Role::Sentinel {
            let lines: Vec<_> = loaded.sentinel.iter().map(|entry| entry.words[1..].to_vec()).collect();
            node.open_sentinel(&lines).expect("right lines");
        }
        for entry in &loaded.rename_commands {
            assert!(node.server.commands.rename(&entry.words[1], &entry.words[2]));
        }
        node.server.debug.broken_rule = self.broken_rule;
        node.open_cluster().expect("a nodes.conf of this node's own");
        node.load_at_start();
        machine.running = Some((node, host));
        machine.memory = alloc::counted();
        self.turn(index, None);
    }

    /// Kills a node's process and loses or tears what its disk had not synced.
    pub fn crash(&mut self, index: usize) {
        for end in self.network.ends_of(index) {
            // No kernel is left to retransmit.
            if self.network.is_output_dropped(end) {
                self.network.set_reset_on_close(end, true);
            }
        }
        self.kill(index);
        let (machine, rng) = (&mut self.machines[index], &mut self.rng);
        machine.disk = match rng.below(2) {
            0 => machine.disk.after_crash(),
            _ => machine.disk.after_torn_crash(|len| rng.below(len as u64 + 1) as usize),
        };
    }

    /// SIGKILL: the kernel closes the sockets and keeps what was written to files.
    pub fn kill(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.drop_process();
        machine.is_terminating = false;
        (machine.busy_until, machine.turn_us) = (0, 0);
        machine.connecting.clear();
        self.network.ends_of(index).into_iter().for_each(|end| self.network.close(self.now_us, end));
    }

    /// SIGTERM. The process exits some time later.
    pub fn terminate(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if let Some((node, _)) = &mut machine.running {
            machine.is_terminating = true;
            node.shut_down_by_signal(false);
        }
    }

    /// Makes all present and future processes ignore a rule of synchronous replication.
    pub fn set_broken_rule(&mut self, rule: Option<sync_replication::Rule>) {
        self.broken_rule = rule;
        let running = self.machines.iter_mut().filter_map(|machine| machine.running.as_mut());
        running.for_each(|(node, _)| node.server.debug.broken_rule = rule);
    }

    /// Makes fsync and other background jobs of a node take so long.
    pub fn slow_disk(&mut self, index: usize, us: u64) {
        let machine = &mut self.machines[index];
        (machine.disk_latency_us, machine.jobs_done_us) = (us, self.now_us + us);
    }

    /// Suspends the jobs with this name on a node's machine.
    pub fn hold_job(&mut self, index: usize, name: Option<&'static str>) {
        if let Some((_, host)) = &self.machines[index].running {
            host.held_job.set(name);
        }
    }

    /// Starts to intercept the file operations of a node's current process. A node that is down makes none.
    pub fn intercept_files(&mut self, index: usize) -> Rc<FileFaults> {
        let faults = Rc::new(FileFaults::default());
        let machine = &mut self.machines[index];
        if let Some((_, host)) = &machine.running {
            let jobs = host.jobs.take().into_iter().map(|(name, job)| (name, faults.clone().wrap_job(name, job)));
            host.jobs.replace(jobs.collect());
            machine.file_faults = Some(faults.clone());
        }
        faults
    }

    /// Makes a node's disk full, or writable again.
    pub fn fill_disk(&mut self, index: usize, is_full: bool) {
        self.machines[index].disk.set_full(is_full);
    }

    /// A node's disk.
    pub fn disk(&self, index: usize) -> MemoryDisk {
        self.machines[index].disk.clone()
    }

    /// Gives a stopped machine another disk.
    pub fn replace_disk(&mut self, index: usize, disk: MemoryDisk) {
        assert!(self.machines[index].running.is_none());
        self.machines[index].disk = disk;
    }

    /// Blocks all traffic from one node to another.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.network.add_rule(Rule { from, to, port: None, verdict: Verdict::Drop });
    }

    /// Pauses a node for the given time, like a suspended machine.
    pub fn pause(&mut self, index: usize, ms: u64) {
        self.machines[index].busy_until = self.now_us + ms * 1000;
        self.machines[index].suspended_at_us.get_or_insert(self.now_us);
    }

    /// Pauses a node until `heal`.
    pub fn freeze(&mut self, index: usize) {
        self.machines[index].is_frozen = true;
        self.machines[index].suspended_at_us.get_or_insert(self.now_us);
    }

    pub fn is_frozen(&self, index: usize) -> bool {
        self.machines[index].is_frozen
    }

    /// Resumes one frozen node.
    pub fn thaw(&mut self, index: usize) {
        self.machines[index].is_frozen = false;
    }

    /// Runs the watchers after this time, even if nothing else happens.
    pub fn set_alarm(&mut self, us: u64) {
        self.after(us, Event::Alarm);
    }

    /// Sets the duration of a node's turns; zero restores the normal speed.
    pub fn slow(&mut self, index: usize, us: u64) {
        self.machines[index].turn_us = us;
    }

    /// Sets the offset of a node's wall clock.
    pub fn skew(&mut self, index: usize, us: i64) {
        self.machines[index].skew_us = us;
    }

    /// Removes all partitions and slowdowns. Delayed packets then arrive.
    pub fn heal(&mut self) {
        self.network.blocked_calls.clear();
        self.network.remove_rules(self.now_us, None);
        for machine in &mut self.machines {
            machine.turn_us = 0;
            machine.is_frozen = false;
        }
    }

    /// Connects an external client to a node's client port. None if the node is down.
    pub fn connect(&mut self, index: usize) -> Option<u64> {
        self.connect_to(index, PORT)
    }

    pub fn connect_to(&mut self, index: usize, port: u16) -> Option<u64> {
        self.outside += 1;
        let outside = self.outside;
        let client = self.accept_client(index, "192.168.0.1".parse().expect("an address"), port)?;
        self.network.establish(self.now_us, End::Outside(outside), client, PORT);
        Some(outside)
    }

    /// Adds a client that sends these bytes and whose socket never takes a reply.
    pub fn connect_without_reading(&mut self, index: usize, bytes: &[u8]) -> ClientId {
        self.connect_to_without_reading(index, PORT, bytes)
    }

    pub fn connect_to_without_reading(&mut self, index: usize, port: u16, bytes: &[u8]) -> ClientId {
        let Some(End::Client(_, client)) = self.accept_client(index, Ipv4Addr::LOCALHOST, port) else {
            panic!("a client")
        };
        self.with_node(index, |node| {
            let client_index = node.server.clients.index_of(client).expect("the client");
            node.receive(client_index, bytes);
        });
        client
    }

    /// Closes a client of `connect_without_reading`.
    pub fn disconnect_reader(&mut self, index: usize, client: ClientId) {
        self.with_node(index, |node| node.disconnect(client));
    }

    /// Closes an external client's connection.
    pub fn leave(&mut self, outside: u64) {
        self.network.close(self.now_us, End::Outside(outside));
    }

    /// Sends bytes as an external client.
    pub fn send(&mut self, outside: u64, bytes: &[u8]) {
        self.network.send(self.now_us, End::Outside(outside), bytes.to_vec());
    }

    fn after(&mut self, us: u64, event: Event) {
        self.sequence += 1;
        self.events.push(Reverse((self.now_us + us, self.sequence, event)));
    }

    /// The time of the next event, after scheduling what the network has asked for.
    fn next_event_us(&mut self) -> Option<u64> {
        while let Some((at, socket)) = self.network.due.pop() {
            self.after(at.saturating_sub(self.now_us), Event::Readable(socket));
        }
        while let Some(index) = self.network.writable.pop() {
            self.after(0, Event::Wake(index, self.machines[index].wakes));
        }
        self.events.peek().map(|Reverse((at, ..))| *at)
    }

    /// Runs for the given time.
    pub fn run_for(&mut self, ms: u64) {
        let until = self.now_us + ms * 1000;
        while self.next_event_us().is_some_and(|at| at <= until) {
            self.step();
            let mut watchers = std::mem::take(&mut self.watchers);
            watchers.retain_mut(|watcher| watcher(self));
            self.watchers = watchers;
        }
        self.now_us = until;
    }

    /// Runs until the condition holds. False if the timeout expires first.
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
        self.delivery = None;
        let node = match &event {
            Event::Wake(index, _) => Some(*index),
            Event::Syn(attempt) => self.find(&attempt.host),
            Event::ConnectFailed { attempt, .. } => Some(attempt.node),
            Event::Readable(socket) => self.network.owner(*socket).and_then(End::node),
            Event::Alarm => None,
        };
        if let Some(busy_until) = node.map(|index| self.machines[index].available_at(at)).filter(|until| *until > at) {
            self.events.push(Reverse((busy_until, sequence, event)));
            return;
        }
        if let Some(index) = node
            && let Some(actions) = self.machines[index].withheld_actions.take()
        {
            self.finish_turn(index, actions);
        }
        (at, &event).hash(&mut self.trace);
        match event {
            Event::Wake(index, number) if self.machines[index].wakes == number => self.turn(index, None),
            Event::Syn(attempt) if self.is_pending(&attempt) => self.handle_syn(attempt, node),
            Event::ConnectFailed { attempt, is_refused } if self.is_pending(&attempt) => {
                self.machines[attempt.node].connecting.remove(&attempt.link);
                let end = if is_refused { LinkEnd::Refused } else { LinkEnd::Lost };
                self.with_node(attempt.node, |node| node.link_closed(attempt.link, end));
            }
            Event::Readable(socket) => while self.read(socket) {},
            Event::Wake(..) | Event::Syn(_) | Event::ConnectFailed { .. } | Event::Alarm => {}
        }
    }

    fn is_pending(&self, attempt: &Attempt) -> bool {
        let machine = &self.machines[attempt.node];
        machine.starts == attempt.starts && machine.connecting.contains(&attempt.link)
    }

    /// Delivers one segment. False if there is none.
    fn read(&mut self, socket: SocketId) -> bool {
        let owner = self.network.owner(socket);
        if let Some(index) = owner.and_then(End::node)
            && self.machines[index].withheld_actions.is_some()
        {
            self.after(STALL_POLL_US, Event::Readable(socket));
            return false;
        }
        if let Some(End::Link(index, link)) = owner
            && self.node(index).is_some_and(|node| !node.takes_from(link))
        {
            self.machines[index].unread.insert(socket);
            return false;
        }
        let Some((segment, end)) = self.network.receive(self.now_us, socket).zip(owner) else { return false };
        segment.hash(&mut self.trace);
        if let Some((from, port)) = self.network.origin(socket)
            && let Some(to) = end.node()
        {
            self.delivery = Some(Delivery { from, to, port });
        }
        if matches!(segment, Segment::Fin | Segment::Rst) {
            self.network.close(self.now_us, end);
        }
        match (end, segment) {
            (End::Outside(outside), Segment::Data(bytes)) => self.inboxes.entry(outside).or_default().extend(bytes),
            (End::Outside(outside), _) => drop(self.hung_up.insert(outside)),
            (End::Link(index, link), Segment::SynAck(peer)) => {
                let addresses = self.addresses(index, peer);
                self.with_node(index, |node| node.link_opened(link, addresses));
            }
            (End::Link(index, link), Segment::Data(bytes)) => {
                self.with_node(index, |node| node.link_received(link, &bytes))
            }
            (End::Link(index, link), Segment::Fin) => {
                self.with_node(index, |node| node.link_closed(link, LinkEnd::Eof))
            }
            (End::Link(index, link), Segment::Rst) => {
                self.with_node(index, |node| node.link_closed(link, LinkEnd::Lost))
            }
            (End::Client(index, client), Segment::Data(mut bytes)) => {
                if let Some((_, filter)) = self.input_filter.filter(|(node, _)| *node == index) {
                    filter(&mut bytes);
                }
                self.with_node(index, |node| {
                    if let Some(client_index) = node.server.clients.index_of(client) {
                        // As in the reactor, a long argument is read into its own allocation.
                        let mut rest = &bytes[..];
                        while !rest.is_empty()
                            && let Some(Ok(1..)) =
                                node.fill_big(client_index, |space| std::io::Read::read(&mut rest, space))
                        {
                        }
                        if !rest.is_empty() {
                            node.receive(client_index, rest);
                        }
                    }
                });
            }
            (End::Client(index, client), _) => self.with_node(index, |node| {
                // As in the reactor, forwarding continues after a close.
                if has_flag(node, client, ClientFlags::PROXY) { node.detach(client) } else { node.disconnect(client) }
            }),
        }
        true
    }

    fn addresses(&self, local: usize, peer: usize) -> LinkAddresses {
        LinkAddresses { peer: IpAddr::V4(self.machines[peer].ip), local: IpAddr::V4(self.machines[local].ip) }
    }

    fn handle_syn(&mut self, attempt: Attempt, target: Option<usize>) {
        let Attempt { node: from, link, port, .. } = attempt;
        let target = target.filter(|to| !self.network.blocked_calls.contains(&[from, *to]));
        let verdicts = (self.network.verdict(Some(from), target, port), self.network.verdict(target, Some(from), port));
        let accepted = match (target, verdicts) {
            (_, (Some(Verdict::Reject | Verdict::Refuse), _)) => None,
            (Some(to), (None, None)) if port == PORT => self.accept_client(to, self.machines[from].ip, PORT),
            (Some(to), (None, None)) => {
                let addresses = self.addresses(to, from);
                self.counted_for(to, |node| node.accept_link(addresses)).flatten().map(|link| End::Link(to, link))
            }
            _ if self.now_us < attempt.deadline_us => return self.after(SYN_RETRY_US, Event::Syn(attempt)),
            _ => return self.after(0, Event::ConnectFailed { attempt, is_refused: false }),
        };
        let Some(end) = accepted else {
            let delay = self.network.delay_us();
            // A node at `maxclients` accepts the connection, and resets it.
            let is_reset = port == PORT && verdicts.0.is_none() && target.is_some_and(|to| self.node(to).is_some());
            return self.after(delay, Event::ConnectFailed { attempt, is_refused: !is_reset });
        };
        self.machines[from].connecting.remove(&link);
        self.network.establish(self.now_us, End::Link(from, link), end, port);
    }

    fn accept_client(&mut self, index: usize, peer: Ipv4Addr, port: u16) -> Option<End> {
        let connection = NewConnection {
            addr: format!("{peer}:{}", 30_000 + self.sequence % 30_000),
            laddr: format!("{}:{port}", self.machines[index].ip),
            is_loopback: true,
            ..NewConnection::default()
        };
        let (client, _) = self.counted_for(index, |node| node.accept(connection.clone()).ok())??;
        Some(End::Client(index, client))
    }

    /// Calls a running node outside a turn.
    fn counted_for<T>(&mut self, index: usize, call: impl FnOnce(&mut Node) -> T) -> Option<T> {
        let machine = &mut self.machines[index];
        let (node, _) = machine.running.as_mut()?;
        alloc::count_from(machine.memory);
        let result = call(node);
        machine.memory = alloc::counted();
        Some(result)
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
        let file_faults = machine.file_faults.clone();
        interceptor::set(file_faults.clone().map(|faults| faults as _));
        let is_blocked = || file_faults.as_ref().is_some_and(|faults| faults.withholds_output());
        // A turn that waited for a job has advanced the clock.
        let mono_us = mono_us.max(*host.clock_us.borrow());
        *host.clock_us.borrow_mut() = mono_us;
        host.quick_jobs.set(machine.disk_latency_us == 0);
        let now = Now { mono: MonoTime(mono_us), unix_us: EPOCH_US + self.now_us as i64 - 1_000_000 + skew_us };
        node.begin_turn(now);
        let was_frozen = machine.suspended_at_us.take().is_some_and(|at_us| self.now_us >= at_us + FREEZE_US);
        if was_frozen && node.server.config.proxy_port != 0 {
            russet_server::state::proxy::handle_freeze(&mut node.server.proxy);
        }
        if let Some(input) = input {
            // The call frees the closure, which the node has not allocated.
            let bytes = size_of_val(&*input);
            alloc::set_aside(if bytes == 0 { 0 } else { -(alloc::good_size(bytes) as i64) });
            input(node);
        }
        let mut actions = Vec::new();
        let mut turn = Turn::default();
        while let Some(step) = turn.next(node, &mut |_| {}) {
            match step {
                TurnStep::Write if is_blocked() => {}
                TurnStep::Write => write_output(node, index, &mut self.network, self.now_us),
                TurnStep::Act => take_actions(node, &mut actions),
                TurnStep::Ended(_) => {}
            }
        }
        if self.now_us >= machine.jobs_done_us {
            machine.jobs_done_us = self.now_us + machine.disk_latency_us;
            host.run_jobs();
        }
        node.work_on_files();
        if !is_blocked() {
            write_output(node, index, &mut self.network, self.now_us);
        }
        take_actions(node, &mut actions);
        let done = node.server.keyspace.garbage.counter();
        node.take_garbage().into_iter().for_each(|waste| waste.free(&done));
        let persistence = &node.server.persistence;
        let is_always = node.server.config.appendfsync == russet_core::config::AppendFsync::Always;
        let works = persistence.running.is_some()
            || persistence.loading.is_some()
            || node.server.replication_state.sharing.is_some()
            || !node.server.waiters.held.is_empty()
                && persistence.aof.unsynced
                && persistence.aof.released < node.server.propagation.ended_epoch()
                && is_always
            || node.is_saving_state()
            || persistence.aof.background.as_ref().is_some_and(|job| job.waiting() > 0);
        interceptor::set(None);
        let is_job_stalled = file_faults.as_ref().is_some_and(|faults| faults.is_job_stalled());
        let job_us = match (host.is_woken.swap(false, Ordering::Relaxed), works) {
            (true, _) => 0,
            (false, _) if is_job_stalled => STALL_POLL_US,
            (false, true) => machine.jobs_done_us.saturating_sub(self.now_us),
            (false, false) => u64::MAX,
        };
        let sleep_us = job_us.min(node.sleep_us(MonoTime(mono_us))).max(JOB_US);
        machine.memory = alloc::counted();
        self.network.due.extend(std::mem::take(&mut machine.unread).into_iter().map(|socket| (self.now_us, socket)));
        self.said.extend(SAID.take().into_iter().map(|text| (self.now_us, index, text)));
        file_trace::take().hash(&mut self.trace);
        machine.wakes += 1;
        machine.busy_until = self.now_us + machine.turn_us;
        let wake = Event::Wake(index, machine.wakes);
        self.after(sleep_us, wake);
        if is_blocked() {
            self.machines[index].withheld_actions = Some(actions);
        } else {
            self.finish_turn(index, actions);
        }
    }

    fn finish_turn(&mut self, index: usize, actions: Vec<Action>) {
        let has_shut_down = self.node(index).is_some_and(|node| node.server.shutdown.requested.is_some());
        for action in actions {
            self.execute(index, action);
        }
        if has_shut_down {
            self.kill(index);
        }
    }

    fn execute(&mut self, index: usize, action: Action) {
        match action {
            Action::Close { client, .. } => {
                // The client as which a master's stream is executed has no connection.
                if !self.network.is_open(End::Client(index, client)) {
                    if self.node(index).is_some_and(|node| has_flag(node, client, ClientFlags::DETACHED)) {
                        self.counted_for(index, |node| node.disconnect(client));
                    }
                    return;
                }
                let resets = self.node(index).is_some_and(|node| is_tracked(node, client));
                self.network.set_reset_on_close(End::Client(index, client), resets);
                self.network.close(self.now_us, End::Client(index, client));
                self.counted_for(index, |node| node.disconnect(client));
            }
            Action::Exit { code: 0 } if self.machines[index].is_terminating => self.kill(index),
            Action::Exit { code } => panic!("node {index} exits by itself with code {code}"),
            Action::Connect { link, host, port, .. } => {
                let delay = self.network.delay_us() + if host.parse::<IpAddr>().is_ok() { 0 } else { self.dns_us };
                let machine = &mut self.machines[index];
                machine.connecting.insert(link);
                let (starts, deadline_us) = (machine.starts, self.now_us + delay + CONNECT_US);
                self.after(delay, Event::Syn(Attempt { node: index, starts, link, host, port, deadline_us }));
            }
            Action::Send { link, bytes } => self.network.send(self.now_us, End::Link(index, link), bytes),
            Action::CloseLink { link, .. } => {
                self.machines[index].connecting.remove(&link);
                self.network.close(self.now_us, End::Link(index, link));
            }
        }
    }
}

impl Drop for World {
    /// Prints the trace if `RUSSET_SIM_TRACE` is set, so that the runs of two commits can be compared.
    fn drop(&mut self) {
        if crate::environment::flag("RUSSET_SIM_TRACE") {
            println!("trace of seed {}: {:016x}", self.seed, self.trace());
        }
        for machine in &mut self.machines {
            machine.drop_process();
        }
    }
}

impl Machine {
    /// The earliest time at which its process may handle an event that is due at `due_us`.
    fn available_at(&self, due_us: u64) -> u64 {
        let is_blocked = self.file_faults.as_ref().is_some_and(|faults| faults.withholds_output());
        // A common time keeps the postponed events in their order.
        if is_blocked || self.is_frozen { (due_us + 1).next_multiple_of(STALL_POLL_US) } else { self.busy_until }
    }

    fn drop_process(&mut self) {
        if let Some(faults) = self.file_faults.take() {
            let state = faults.state.replace(State::Halted);
            interceptor::set(Some(faults));
            // A stalled job must leave its file operation before its coroutine is dropped.
            if let Some((_, host)) = &self.running
                && state == State::JobStalled
            {
                host.run_jobs();
            }
        }
        self.running = None;
        self.suspended_at_us = None;
        self.withheld_actions = None;
        interceptor::set(None);
    }

    /// What its monotonic clock shows.
    fn mono_us(&self, now_us: u64) -> u64 {
        now_us * 1_000_000u64.saturating_add_signed(self.drift) / 1_000_000
    }
}

/// Writes the output of a node's clients, as far as their sockets take it.
fn write_output(node: &mut Node, index: usize, network: &mut Network, now_us: u64) {
    node.server.pending_writes.clear();
    for id in node.server.clients.ids() {
        let Some(client_index) = node.server.clients.index_of(id) else { continue };
        let end = End::Client(index, id);
        let mut bytes = Vec::new();
        while let Some(client) = node.server.clients.at(client_index) {
            let streamed = master::send_stream(&mut node.server.replication, client, |slices| {
                let before = bytes.len();
                for slice in slices {
                    let len = slice.len().min(network.room(end) - bytes.len());
                    uncounted(|| bytes.extend_from_slice(&slice[..len]));
                }
                Ok(bytes.len() - before)
            });
            match streamed {
                Some((_, Ok(1..))) => continue,
                Some(_) => {}
                None => master::feed(&mut ReplicationContext::of(&mut node.server), client_index),
            }
            let Some(client) = node.server.clients.at(client_index) else { break };
            client.pending_write = false;
            client.out.write_on();
            let before = bytes.len();
            if client.sendable() == 0 || network.room(end) == before {
                break;
            }
            let (slices, count) = client.out.slices::<64>(client.sendable().min(network.room(end) - before));
            uncounted(|| slices[..count].iter().for_each(|slice| bytes.extend_from_slice(slice)));
            if bytes.len() == before {
                break;
            }
            client.out.advance(bytes.len() - before);
        }
        if !bytes.is_empty() {
            uncounted(|| network.send(now_us, end, bytes));
        }
        backpressure::note_output_sent(&mut node.server, client_index);
        if is_tracked(node, id) {
            network.set_reset_on_close(end, !in_sync::check(&mut ReplicationContext::of(&mut node.server), id));
        }
    }
}

/// Is this client a replica that takes a clean EOF as proof that it is in sync?
fn is_tracked(node: &Node, client: ClientId) -> bool {
    (0..).map_while(|index| in_sync::tracked(&node.server, index)).any(|id| id == client)
}

/// Handles a node's actions. The network buffers everything that is sent.
fn take_actions(node: &mut Node, actions: &mut Vec<Action>) {
    for action in node.take_actions() {
        if let Action::Send { link, bytes } = &action {
            node.link_sent(*link, bytes.len());
        }
        uncounted(|| actions.push(action.clone()));
    }
}

fn has_flag(node: &Node, client: ClientId, flag: ClientFlags) -> bool {
    node.server.clients.get(client).is_some_and(|client| client.flags.has(flag))
}
