//! Several `Cluster` machines, joined by a network, disks and clocks that follow from a seed. Replication is a number: a
//! replica that reaches its master has the master's offset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr};

use russet_core::base::{LinkEnd, LinkId, MonoTime, Now, Rng, Slot};
use russet_core::config::Config;
use russet_protocols::cluster::{Cluster, Event, LocalState, Output, Settings};

use super::checks::Checks;

/// The index of a node in the network.
pub type Place = usize;

/// Wall clock at the beginning.
const START_UNIX_US: i64 = 1_797_500_000_000_000;
/// The timeout of a connection attempt.
const CONNECT_TIMEOUT_US: u64 = 5_000_000;
/// The retry interval of a partitioned link.
const CUT_RETRY_US: u64 = 50_000;

/// One process with its disk.
pub struct Machine {
    /// `None` while the process is down.
    pub cluster: Option<Cluster>,
    pub settings: Settings,
    /// The machine's address, which may change while the process is down.
    pub ip: IpAddr,
    /// The content of the disk, and the pending saves, which complete only if the process is still running.
    disk: Option<String>,
    saves: VecDeque<(MonoTime, String)>,
    /// The other ends of links.
    peers: BTreeMap<LinkId, (Place, LinkId)>,
    /// Bytes in flight to this machine, by link.
    incoming: BTreeMap<LinkId, VecDeque<Vec<u8>>>,
    /// Its master.
    master: Option<Place>,
    pub offset: u64,
    link_down_since: Option<MonoTime>,
    /// Has a full sync begun that has not ended?
    pub is_incomplete: bool,
    is_link_up: bool,
    /// Did its link go down by its master's death, and not by a partition?
    has_complete_stream: bool,
    paused_until: Option<MonoTime>,
    /// The events emitted to the rest of the server, with their times.
    pub events: Vec<(MonoTime, Event)>,
}

enum Arrival {
    Connect { from: Place, link: LinkId, to: Place, since: MonoTime },
    Bytes { to: Place, link: LinkId },
    Closed { to: Place, link: LinkId, end: LinkEnd },
}

/// The world of a test.
pub struct Network {
    pub machines: Vec<Machine>,
    pub checks: Checks,
    arrivals: BTreeMap<(MonoTime, u64), Arrival>,
    /// Pairs that do not reach each other: bytes from the first to the second are held back.
    cuts: BTreeSet<(Place, Place)>,
    pub now: MonoTime,
    sequence: u64,
    rng: Rng,
    /// The maximum delay of a packet, in microseconds.
    pub latency_us: u64,
    /// Longest time of a save, in microseconds.
    pub save_us: u64,
    /// Does no replica reach a new master's stream?
    pub holds_streams: bool,
    /// Do hostname lookups never complete?
    pub is_resolver_silent: bool,
    /// With `RUSSET_BUS_LOG` set, all nodes log to standard error.
    is_logging: bool,
}

/// The default settings for the node with this index.
pub fn settings(place: Place) -> Settings {
    let mut settings = Settings::of(&Config::default());
    settings.port = 7000 + place as u16;
    settings.bus_port = 17000 + place as u16;
    settings
}

pub fn ip_of(place: Place) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, (place / 250) as u8, (place % 250 + 1) as u8))
}

impl Network {
    /// Creates new nodes that do not know each other.
    pub fn new(count: usize, seed: u64, change: impl Fn(&mut Settings)) -> Network {
        let mut network = Network {
            machines: Vec::new(),
            checks: Checks::default(),
            arrivals: BTreeMap::new(),
            cuts: BTreeSet::new(),
            now: MonoTime(1_000_000),
            sequence: 0,
            rng: Rng::new(seed),
            latency_us: 300,
            save_us: 2000,
            holds_streams: false,
            is_resolver_silent: false,
            is_logging: crate::environment::flag("RUSSET_BUS_LOG"),
        };
        for place in 0..count {
            let mut settings = settings(place);
            change(&mut settings);
            let cluster = Cluster::new(settings.clone(), network.clock(), network.rng.next_u64());
            network.machines.push(Machine {
                cluster: Some(cluster),
                settings,
                ip: ip_of(place),
                disk: None,
                saves: VecDeque::new(),
                peers: BTreeMap::new(),
                incoming: BTreeMap::new(),
                master: None,
                offset: 0,
                link_down_since: None,
                is_incomplete: false,
                is_link_up: false,
                has_complete_stream: false,
                paused_until: None,
                events: Vec::new(),
            });
            network.execute(place);
        }
        network
    }

    /// Masters and replicas, made by the calls of `redis-cli --cluster create`.
    pub fn create(masters: usize, replicas_each: usize, seed: u64, change: impl Fn(&mut Settings)) -> Network {
        let count = masters * (1 + replicas_each);
        let mut network = Network::new(count, seed, change);
        let slots: Vec<Slot> = Slot::all().collect();
        for (place, share) in slots.chunks(slots.len().div_ceil(masters)).enumerate() {
            network.ask(place, |cluster, now| cluster.add_slots(now, share)).expect("free slots");
        }
        for place in 0..count {
            network.ask(place, |cluster, now| cluster.set_config_epoch(now, place as u64 + 1)).expect("a new node");
        }
        for place in 1..count {
            network.ask(place, |cluster, now| cluster.meet(now, ip_of(0).to_string(), 7000, 17000));
        }
        let knows_all = |network: &Network| network.alive().all(|(_, cluster)| cluster.nodes().len() == count);
        network.run_until(20_000, "all know each other", knows_all);
        for place in masters..count {
            let master = network.cluster((place - masters) % masters).nodes().myself().id;
            network.ask(place, |cluster, now| cluster.replicate(now, master.as_bytes(), false)).expect("an empty node");
        }
        network.run_until(40_000, "all are well and agree", |network| network.is_well());
        network
    }

    /// Does every live node see a working cluster, with the same owners?
    pub fn is_well(&self) -> bool {
        self.alive().all(|(_, cluster)| cluster.is_ok()) && self.agrees()
    }

    /// Do all live nodes name the same owner for each slot?
    pub fn agrees(&self) -> bool {
        let owners = |cluster: &Cluster| -> Vec<_> {
            let nodes = cluster.nodes();
            Slot::all().map(|slot| nodes.owner(slot).and_then(|key| nodes.get(key)).map(|node| node.id)).collect()
        };
        let mut all = self.alive().map(|(_, cluster)| owners(cluster));
        let first = all.next();
        all.all(|owners| Some(owners) == first)
    }

    /// The processes that run.
    pub fn alive(&self) -> impl Iterator<Item = (Place, &Cluster)> {
        self.machines.iter().enumerate().filter_map(|(place, machine)| Some((place, machine.cluster.as_ref()?)))
    }

    /// The cluster machine of a process that runs.
    pub fn cluster(&self, place: Place) -> &Cluster {
        self.machines[place].cluster.as_ref().expect("the process runs")
    }

    /// The live node that serves this slot.
    pub fn server_of(&self, slot: Slot) -> Option<Place> {
        self.alive().find(|(_, cluster)| cluster.serves(slot)).map(|(place, _)| place)
    }

    /// Calls a function of a node, as a command does.
    pub fn ask<T>(&mut self, place: Place, act: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        self.call(place, act).expect("the process runs")
    }

    /// Kills a process. Its peers see their links close.
    pub fn kill(&mut self, place: Place) {
        let now = self.now;
        let machine = &mut self.machines[place];
        machine.cluster = None;
        // Pending saves are lost.
        machine.saves.retain(|(done, _)| *done <= now);
        if let Some((_, text)) = machine.saves.drain(..).next_back() {
            machine.disk = Some(text);
        }
        machine.incoming.clear();
        (machine.master, machine.is_link_up, machine.paused_until) = (None, false, None);
        for (_, (peer, link)) in std::mem::take(&mut machine.peers) {
            self.arrive(100, Arrival::Closed { to: peer, link, end: LinkEnd::Eof });
        }
    }

    /// Starts a process again, with what its disk has.
    pub fn restart(&mut self, place: Place) {
        // The new process reuses link numbers.
        self.arrivals.retain(|_, arrival| match arrival {
            Arrival::Connect { from: owner, .. }
            | Arrival::Bytes { to: owner, .. }
            | Arrival::Closed { to: owner, .. } => *owner != place,
        });
        let (now, seed) = (self.clock(), self.rng.next_u64());
        let machine = &mut self.machines[place];
        let text = machine.disk.clone().expect("a nodes.conf");
        let restored = Cluster::restore(text.as_bytes(), machine.settings.clone(), now, seed);
        machine.cluster = Some(restored.expect("a sound nodes.conf"));
        machine.link_down_since = None;
        self.execute(place);
    }

    /// Holds back all that these two groups send each other.
    pub fn cut(&mut self, some: &[Place], others: &[Place]) {
        for (from, to) in some.iter().flat_map(|from| others.iter().map(move |to| (*from, *to))) {
            self.cuts.extend([(from, to), (to, from)]);
        }
    }

    /// Removes all partitions.
    pub fn heal(&mut self) {
        self.cuts.clear();
    }

    /// Advances the time by the given milliseconds.
    pub fn run(&mut self, ms: u64) {
        let end = self.now.plus_us(ms * 1000);
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until the condition holds or the timeout expires. Returns the elapsed milliseconds.
    pub fn run_until(&mut self, ms: u64, what: &str, mut holds: impl FnMut(&Network) -> bool) -> u64 {
        let start = self.now;
        for elapsed in 0..ms / 5 {
            if holds(self) {
                return elapsed * 5;
            }
            self.run(5);
        }
        let nodes: Vec<String> = self.alive().map(|(_, cluster)| cluster.nodes_text() + &cluster.info_text()).collect();
        panic!("not within {ms} ms from {start:?}: {what}\n{}", nodes.join("\n"));
    }

    fn clock(&self) -> Now {
        Now { mono: self.now, unix_us: START_UNIX_US + self.now.0 as i64 }
    }

    /// Handles what comes next, unless that is after `end`.
    fn step(&mut self, end: MonoTime) -> bool {
        let timeouts = self.alive().filter_map(|(place, cluster)| Some((cluster.poll_timeout()?, place)));
        let timeout = timeouts.min();
        let arrival = self.arrivals.first_key_value().map(|((time, _), _)| *time);
        let next = [timeout.map(|(time, _)| time), arrival].into_iter().flatten().min();
        let Some(next) = next.filter(|next| *next <= end) else { return false };
        self.now = self.now.max(next);
        if arrival == Some(next) {
            if let Some((_, arrival)) = self.arrivals.pop_first() {
                self.handle(arrival);
            }
        } else if let Some((_, place)) = timeout {
            self.call(place, Cluster::handle_timeout);
        }
        true
    }

    fn arrive(&mut self, after_us: u64, arrival: Arrival) {
        self.sequence += 1;
        self.arrivals.insert((self.now.plus_us(after_us), self.sequence), arrival);
    }

    fn transit_us(&mut self) -> u64 {
        50 + self.rng.below(self.latency_us)
    }

    fn handle(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::Connect { from, link, to, since } => self.connect(from, link, to, since),
            Arrival::Bytes { to, link } => {
                let Some((from, _)) = self.machines[to].peers.get(&link).copied() else { return };
                if self.cuts.contains(&(from, to)) {
                    return self.arrive(CUT_RETRY_US, Arrival::Bytes { to, link });
                }
                let bytes = self.machines[to].incoming.get_mut(&link).and_then(VecDeque::pop_front);
                let Some(bytes) = bytes else { return };
                // The stream may be split at any byte.
                let (first, second) = bytes.split_at(self.rng.below(bytes.len() as u64 + 1) as usize);
                self.call(to, |cluster, now| cluster.handle_received(now, link, first));
                self.call(to, |cluster, now| cluster.handle_received(now, link, second));
            }
            Arrival::Closed { to, link, end } => {
                self.machines[to].peers.remove(&link);
                self.machines[to].incoming.remove(&link);
                self.call(to, |cluster, now| cluster.handle_closed(now, link, end));
            }
        }
    }

    fn connect(&mut self, from: Place, link: LinkId, to: Place, since: MonoTime) {
        if self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from)) {
            if self.now.since(since) > CONNECT_TIMEOUT_US {
                return self.arrive(0, Arrival::Closed { to: from, link, end: LinkEnd::Lost });
            }
            return self.arrive(CUT_RETRY_US, Arrival::Connect { from, link, to, since });
        }
        let (from_ip, to_ip) = (self.machines[from].ip, self.machines[to].ip);
        let Some(accepted) = self.call(to, |cluster, now| cluster.accept_link(now, from_ip, to_ip)) else {
            return self.arrive(100, Arrival::Closed { to: from, link, end: LinkEnd::Refused });
        };
        if self.machines[from].cluster.is_none() {
            return self.arrive(0, Arrival::Closed { to, link: accepted, end: LinkEnd::Lost });
        }
        self.machines[to].peers.insert(accepted, (from, link));
        self.machines[from].peers.insert(link, (to, accepted));
        self.call(from, |cluster, now| cluster.handle_connected(now, link, to_ip, from_ip));
    }

    /// Calls a function of a machine that runs, and does what it asks for.
    fn call<T>(&mut self, place: Place, act: impl FnOnce(&mut Cluster, Now) -> T) -> Option<T> {
        let now = self.clock();
        if self.is_logging {
            let us = self.now.0;
            russet_core::base::log::set_sink(Box::new(move |_, text| eprintln!("{us} node {place}: {text}")));
        }
        let local = self.local_state(place);
        let is_in_sync = |other: Place| self.machines[other].master == Some(place) && self.machines[other].is_link_up;
        let replicas: Vec<_> =
            self.alive().map(|(other, cluster)| (cluster.nodes().myself().id, is_in_sync(other))).collect();
        let machine = &mut self.machines[place];
        let cluster = machine.cluster.as_mut()?;
        cluster.local = local;
        cluster.readiness.has_complete_stream = machine.has_complete_stream;
        for (id, is_in_sync) in replicas {
            cluster.set_replica_in_sync(now, &id, is_in_sync);
        }
        let answer = act(cluster, now);
        self.execute(place);
        Some(answer)
    }

    /// What the machine's server knows of replication.
    fn local_state(&mut self, place: Place) -> LocalState {
        let now = self.now;
        let master = self.machines[place].master;
        let is_new = self.holds_streams && !self.machines[place].is_link_up;
        let is_cut = is_new || master.is_some_and(|master| self.cuts.contains(&(master, place)));
        let offset =
            master.and_then(|master| self.machines[master].cluster.as_ref().map(|_| self.machines[master].offset));
        let machine = &mut self.machines[place];
        match offset.filter(|_| !is_cut) {
            Some(offset) => (machine.offset, machine.is_link_up) = (offset, true),
            None if std::mem::take(&mut machine.is_link_up) => {
                (machine.link_down_since, machine.has_complete_stream) = (Some(now), !is_cut)
            }
            None => {}
        }
        LocalState {
            repl_offset: if machine.is_incomplete { 0 } else { machine.offset },
            is_incomplete: machine.is_incomplete,
            is_master_link_up: machine.is_link_up,
            master_link_down_since: machine.link_down_since,
            is_paused: machine.paused_until.is_some_and(|until| until > now),
        }
    }

    fn execute(&mut self, place: Place) {
        while let Some(output) = self.machines[place].cluster.as_mut().and_then(Cluster::poll_output) {
            match output {
                Output::Connect { host, .. } if self.is_resolver_silent && host.parse::<IpAddr>().is_err() => {}
                Output::Connect { link, host, port } => {
                    let to = self.machines.iter().position(|machine| {
                        let is_there = machine.ip.to_string() == host || machine.settings.hostname == host;
                        is_there && machine.settings.bus_port == port
                    });
                    let after = self.transit_us();
                    match to {
                        Some(to) => self.arrive(after, Arrival::Connect { from: place, link, to, since: self.now }),
                        None => self.arrive(after, Arrival::Closed { to: place, link, end: LinkEnd::Refused }),
                    }
                }
                Output::Send { link, bytes, after_save } => {
                    self.checks.sent(place, &bytes);
                    if let Some(cluster) = &mut self.machines[place].cluster {
                        cluster.handle_sent(link, bytes.len());
                    }
                    let Some((to, their)) = self.machines[place].peers.get(&link).copied() else { continue };
                    let saved = self.machines[place].saves.back().map_or(self.now, |(done, _)| *done);
                    let save_us = if after_save { saved.since(self.now) } else { 0 };
                    self.machines[to].incoming.entry(their).or_default().push_back(bytes);
                    let after = self.transit_us() + save_us;
                    self.arrive(after, Arrival::Bytes { to, link: their });
                }
                Output::Close { link } => {
                    self.machines[place].incoming.remove(&link);
                    if let Some((to, their)) = self.machines[place].peers.remove(&link) {
                        let after = self.transit_us();
                        self.arrive(after, Arrival::Closed { to, link: their, end: LinkEnd::Lost });
                    }
                }
                Output::Save { text, .. } => {
                    let done = self.now.plus_us(self.rng.below(self.save_us));
                    let machine = &mut self.machines[place];
                    let done = machine.saves.back().map_or(done, |(last, _)| done.max(*last));
                    while machine.saves.front().is_some_and(|(done, _)| *done <= self.now) {
                        machine.disk = machine.saves.pop_front().map(|(_, text)| text);
                    }
                    machine.saves.push_back((done, text));
                }
                Output::Event(event) => self.handle_event(place, event),
            }
        }
        if let Some(cluster) = &self.machines[place].cluster {
            self.checks.look_at(place, cluster);
        }
    }

    fn handle_event(&mut self, place: Place, event: Event) {
        let now = self.now;
        match &event {
            Event::Replicate { host, port, .. } => {
                let is_there = |machine: &Machine| machine.ip.to_string() == *host && machine.settings.port == *port;
                let master = self.machines.iter().position(is_there);
                let machine = &mut self.machines[place];
                // What was known of the last master's link is forgotten.
                (machine.master, machine.is_link_up, machine.link_down_since) = (master, false, None);
            }
            Event::Promoted => {
                let machine = &mut self.machines[place];
                (machine.master, machine.is_link_up, machine.link_down_since) = (None, false, None);
            }
            Event::PauseWrites { until } => self.machines[place].paused_until = Some(*until),
            Event::ResumeWrites => self.machines[place].paused_until = None,
            _ => {}
        }
        self.machines[place].events.push((now, event));
    }
}
