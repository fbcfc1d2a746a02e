//! Tests of several sentinels against mock servers, on a simulated network without latency.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::base::LinkEnd;
use crate::resp::client::{Reply, write_request};

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const STEP_US: u64 = 20_000;
const FIRST_SENTINEL: u16 = 26_000;

#[derive(Clone, Debug)]
struct Server {
    /// The port of the server's master; None if the server is a master.
    master: Option<u16>,
    priority: u64,
    offset: u64,
    is_alive: bool,
    /// Whether SLAVEOF is renamed to FOLLOW on this server.
    is_renamed: bool,
    /// Whether the server accepts bytes without replying.
    is_stopped: bool,
    is_loading: bool,
    is_closed_to_listeners: bool,
    /// Extra lines at the end of the server's INFO, which override earlier lines.
    more_info: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Resolver {
    Working,
    Failing,
    Silent,
}

struct World {
    now: Now,
    sentinels: Vec<Sentinel>,
    /// Sentinels that are partitioned from all other nodes.
    cut: Vec<usize>,
    servers: BTreeMap<u16, Server>,
    /// For each sentinel index and link number, the port that the link is connected to.
    links: BTreeMap<(usize, u64), u16>,
    subscribers: Vec<(u16, usize, LinkId)>,
    /// The emitted events, each as the sentinel's index, the event's name and its text.
    events: Vec<(usize, String, String)>,
    /// The started scripts, each as the sentinel's index and the script's arguments.
    scripts: Vec<(usize, Vec<String>)>,
    killed_scripts: usize,
    saves: usize,
    has_full_disk: bool,
    resolver: Resolver,
    /// Mock DNS records. Each maps a hostname to server N, whatever the port. That server then has the IP address
    /// 10.0.0.N.
    records: BTreeMap<&'static str, u8>,
    lookups: usize,
}

impl World {
    /// Creates a master at port 1, replicas on the following ports, and sentinels that monitor the master.
    fn new(seed: u64, sentinels: usize, quorum: usize, replicas: u16) -> World {
        let server = |master| Server {
            master,
            priority: 100,
            offset: 100,
            is_alive: true,
            is_renamed: false,
            is_stopped: false,
            is_loading: false,
            is_closed_to_listeners: false,
            more_info: String::new(),
        };
        let mut servers = BTreeMap::from([(1, server(None))]);
        servers.extend((0..replicas).map(|number| (2 + number, server(Some(1)))));
        let now = Now { mono: MonoTime(1_000_000), unix_us: 1 };
        let line = |text: String| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let lines = [
            line(format!("monitor mymaster 127.0.0.1 1 {quorum}")),
            line("down-after-milliseconds mymaster 1000".into()),
            line("failover-timeout mymaster 6000".into()),
        ];
        let start = |number: usize| {
            let settings = Settings { port: FIRST_SENTINEL + number as u16, ..Settings::default() };
            Sentinel::restore(&lines, settings, now, seed * 100 + number as u64).expect("lines that are right")
        };
        World {
            now,
            sentinels: (0..sentinels).map(start).collect(),
            cut: Vec::new(),
            servers,
            links: BTreeMap::new(),
            subscribers: Vec::new(),
            events: Vec::new(),
            scripts: Vec::new(),
            killed_scripts: 0,
            saves: 0,
            has_full_disk: false,
            resolver: Resolver::Working,
            records: BTreeMap::new(),
            lookups: 0,
        }
    }

    /// Lets this many milliseconds pass.
    fn run(&mut self, ms: u64) {
        for _ in 0..ms * 1000 / STEP_US {
            self.now = self.now.plus_us(STEP_US);
            for at in 0..self.sentinels.len() {
                self.sentinels[at].handle_timeout(self.now);
            }
            while (0..self.sentinels.len()).any(|at| self.apply_outputs(at)) {}
        }
    }

    fn apply_outputs(&mut self, at: usize) -> bool {
        let mut has_moved = false;
        while let Some(output) = self.sentinels[at].poll_output() {
            has_moved = true;
            match output {
                Output::Connect { link, host, .. }
                    if self.resolver != Resolver::Working && host.ends_with(".example") =>
                {
                    if self.resolver == Resolver::Failing {
                        self.sentinels[at].handle_closed(self.now, link, LinkEnd::Lost);
                    }
                }
                Output::Connect { link, host, .. } if self.records.contains_key(host.as_str()) => {
                    let server = self.records[host.as_str()];
                    self.lookups += 1;
                    self.links.insert((at, link.number), server.into());
                    self.sentinels[at].handle_connected(self.now, link, [10, 0, 0, server].into(), LOCAL);
                }
                Output::Connect { link, port, .. } if self.is_reached(at, port) => {
                    self.links.insert((at, link.number), port);
                    self.sentinels[at].handle_connected(self.now, link, LOCAL, LOCAL);
                }
                Output::Connect { link, .. } => self.sentinels[at].handle_closed(self.now, link, LinkEnd::Refused),
                Output::Send { link, bytes } => self.deliver(at, link, &bytes),
                Output::Close { link } => self.forget(at, link),
                Output::Save => {
                    self.saves += 1;
                    self.sentinels[at].handle_saved(!self.has_full_disk);
                }
                Output::Event { name, text, .. } => self.events.push((at, name, text)),
                Output::StartScript { argv, .. } => self.scripts.push((at, argv)),
                Output::KillScript { .. } => self.killed_scripts += 1,
                Output::Crash => self.cut.push(at),
                Output::QuorumRequest { .. } => panic!("no server of these tests has an in-sync set"),
            }
        }
        has_moved
    }

    fn is_reached(&self, from: usize, port: u16) -> bool {
        let sentinel = port.checked_sub(FIRST_SENTINEL).map(usize::from);
        !self.cut.contains(&from)
            && match sentinel {
                Some(to) => to < self.sentinels.len() && !self.cut.contains(&to),
                None => self.servers.get(&port).is_some_and(|server| server.is_alive),
            }
    }

    fn forget(&mut self, at: usize, link: LinkId) {
        self.links.remove(&(at, link.number));
        self.subscribers.retain(|(_, sentinel, known)| (*sentinel, *known) != (at, link));
    }

    fn deliver(&mut self, at: usize, link: LinkId, mut bytes: &[u8]) {
        let Some(port) = self.links.get(&(at, link.number)).copied() else { return };
        let is_stopped = self.servers.get(&port).is_some_and(|server| server.is_stopped);
        if !self.is_reached(at, port) || is_stopped {
            return;
        }
        while let Ok(Some((Reply::Array(words), length))) = Reply::parse(bytes) {
            bytes = &bytes[length..];
            let words: Vec<String> =
                words.iter().map(|word| String::from_utf8_lossy(word.text().expect("a word")).into_owned()).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let reply = match port.checked_sub(FIRST_SENTINEL) {
                Some(to) => self.ask_sentinel(usize::from(to), &words),
                None => self.ask_server(port, at, link, &words),
            };
            self.sentinels[at].handle_received(self.now, link, reply.as_bytes());
        }
        assert!(bytes.is_empty(), "only whole requests are sent");
    }

    fn ask_sentinel(&mut self, to: usize, words: &[&str]) -> String {
        let now = self.now;
        let sentinel = &mut self.sentinels[to];
        match words {
            ["PUBLISH", _, text] => {
                sentinel.set_now(now);
                sentinel.handle_hello(&Hello::parse(text.as_bytes()).expect("a hello"));
                ":1\r\n".to_owned()
            }
            ["SENTINEL", "is-master-down-by-addr", ip, port, epoch, candidate] => {
                sentinel.set_now(now);
                let epoch = epoch.parse().expect("an epoch");
                let opinion =
                    sentinel.is_master_down_by_addr(ip.as_bytes(), port.as_bytes(), epoch, candidate.as_bytes());
                let (leader, epoch) = opinion.vote.unwrap_or(("*".into(), 0));
                format!("*3\r\n:{}\r\n${}\r\n{leader}\r\n:{epoch}\r\n", u8::from(opinion.is_down), leader.len())
            }
            ["PING"] => "+PONG\r\n".to_owned(),
            _ => "+OK\r\n".to_owned(),
        }
    }

    fn ask_server(&mut self, port: u16, from: usize, link: LinkId, words: &[&str]) -> String {
        let slaveof = if self.servers[&port].is_renamed { "FOLLOW" } else { "SLAVEOF" };
        match words {
            ["PING"] if self.servers[&port].is_loading => {
                "-LOADING Redis is loading the dataset in memory\r\n".to_owned()
            }
            ["PING"] => "+PONG\r\n".to_owned(),
            ["INFO"] => {
                let text = self.info(port);
                format!("${}\r\n{text}\r\n", text.len())
            }
            ["SUBSCRIBE", _] if self.servers[&port].is_closed_to_listeners => {
                "-NOAUTH Authentication required.\r\n".to_owned()
            }
            ["SUBSCRIBE", _] => {
                self.subscribers.push((port, from, link));
                "*3\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n:1\r\n".to_owned()
            }
            ["PUBLISH", channel, text] => {
                let mut message = Vec::new();
                write_request(&mut message, &[b"message", channel.as_bytes(), text.as_bytes()]);
                let here = self.subscribers.iter().filter(|(at, ..)| *at == port);
                for (_, sentinel, link) in here.cloned().collect::<Vec<_>>() {
                    if self.is_reached(sentinel, port) {
                        self.sentinels[sentinel].handle_received(self.now, link, &message);
                    }
                }
                ":1\r\n".to_owned()
            }
            ["FAILOVER", "TO", _, to, ..] => {
                let to = to.parse().expect("a port");
                self.servers.get_mut(&to).expect("a server").master = None;
                self.servers.get_mut(&port).expect("a server").master = Some(to);
                "+QUEUED\r\n".to_owned()
            }
            [name, host, of] if *name == slaveof => {
                let server = self.servers.get_mut(&port).expect("a server");
                server.master = if *host == "NO" { None } else { of.parse().ok() };
                "+QUEUED\r\n".to_owned()
            }
            _ => "+OK\r\n".to_owned(),
        }
    }

    fn info(&self, port: u16) -> String {
        let server = &self.servers[&port];
        let mut text = format!("run_id:{port:040}\r\n");
        match server.master {
            Some(master) => {
                let status = if self.servers[&master].is_alive { "up" } else { "down" };
                let (priority, offset) = (server.priority, server.offset);
                text += &format!(
                    "role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{master}\r\nmaster_link_status:{status}\r\n\
                     slave_priority:{priority}\r\nslave_repl_offset:{offset}\r\n"
                );
            }
            None => {
                text += "role:master\r\nmaster_failover_state:no-failover\r\n";
                let replicas = self.servers.iter().filter(|(_, other)| other.master == Some(port) && other.is_alive);
                for (number, (replica, _)) in replicas.enumerate() {
                    text += &format!("slave{number}:ip=127.0.0.1,port={replica},state=online\r\n");
                }
            }
        }
        text + &server.more_info
    }

    fn report(&mut self, port: u16, fields: &str) {
        self.servers.get_mut(&port).expect("a server").more_info = fields.replace(' ', "\r\n");
    }

    fn restart(&mut self, port: u16, fields: &str) {
        self.break_links(port);
        self.report(port, &format!("run_id:{:040} {fields}", self.now.mono.0));
        self.servers.get_mut(&port).expect("a server").is_alive = true;
    }

    fn kill(&mut self, port: u16) {
        self.servers.get_mut(&port).expect("a server").is_alive = false;
        self.end_links(port, LinkEnd::Eof);
    }

    /// Puts a firewall's REJECT rule in front of a running server.
    fn reject(&mut self, port: u16) {
        self.servers.get_mut(&port).expect("a server").is_alive = false;
        self.break_links(port);
    }

    fn break_links(&mut self, port: u16) {
        self.end_links(port, LinkEnd::Lost);
    }

    fn end_links(&mut self, port: u16, end: LinkEnd) {
        let broken: Vec<_> = self.links.iter().filter(|(_, to)| **to == port).map(|(link, _)| *link).collect();
        for (at, number) in broken {
            self.forget(at, link_id(number));
            self.sentinels[at].handle_closed(self.now, link_id(number), end);
        }
    }

    /// The master port that each sentinel reports to clients.
    fn masters(&self) -> Vec<u16> {
        let port = |sentinel: &Sentinel| sentinel.master_address(b"mymaster").map_or(0, |address| address.port);
        self.sentinels.iter().map(port).collect()
    }

    fn count(&self, event: &str) -> usize {
        self.events.iter().filter(|(_, name, _)| name == event).count()
    }

    fn run_until(&mut self, ms_max: u64, is_so: impl Fn(&World) -> bool, what: &str) {
        for _ in 0..ms_max / 100 {
            if is_so(self) {
                return;
            }
            self.run(100);
        }
        panic!("{what} did not come about in {ms_max} ms:\n{:#?}", self.events);
    }
}

#[test]
fn sentinels_find_replicas_and_each_other() {
    let mut world = World::new(1, 3, 2, 2);
    world.run(4000);
    for sentinel in &world.sentinels {
        let master = sentinel.master_fields(b"mymaster").expect("a master");
        let value = |name: &str| master.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str());
        assert_eq!((value("num-slaves"), value("num-other-sentinels")), (Some("2"), Some("2")));
        assert_eq!(value("flags"), Some("master"));
        let usable = sentinel.usable(b"mymaster").expect("a master");
        assert!(usable.count == 3 && usable.reaches_quorum && usable.reaches_majority);
    }
    assert_eq!(world.count("+sdown"), 0);
}

#[test]
fn a_dead_master_is_replaced_by_the_best_replica() {
    for seed in 0..40 {
        let mut world = World::new(seed, 3, 2, 3);
        world.run(4000);
        // The replica with less data has the smaller run id. The replica with the most data must never be promoted.
        world.servers.get_mut(&2).expect("a replica").offset = 90;
        world.servers.get_mut(&4).expect("a replica").offset = 200;
        world.servers.get_mut(&4).expect("a replica").priority = 0;
        world.kill(1);
        world.run_until(30_000, |world| world.masters() == [3, 3, 3], "the promotion");
        world.run_until(10_000, |world| world.count("+switch-master") == 3, "the end of the failover");
        assert_eq!(world.count("+promoted-slave"), 1, "seed {seed}");
        assert_eq!((world.servers[&3].master, world.servers[&2].master), (None, Some(3)), "seed {seed}");
        // The old master comes back in the master role.
        world.servers.get_mut(&1).expect("a server").is_alive = true;
        world.run_until(60_000, |world| world.servers[&1].master == Some(3), "the old master's demotion");
        world.run(20_000);
        assert_eq!(world.masters(), [3, 3, 3], "seed {seed}");
        assert_eq!(world.count("+promoted-slave"), 1, "seed {seed}");
    }
}

#[test]
fn a_broken_link_does_not_mark_a_server_as_down() {
    let mut world = World::new(6, 3, 2, 1);
    // Each link breaks just before its next ping.
    let set = |sentinel: &mut Sentinel| sentinel.set("mymaster", "down-after-milliseconds", "950").expect("an option");
    world.sentinels.iter_mut().for_each(set);
    world.run(4000);
    for _ in 0..30 {
        world.run(1000);
        world.break_links(1);
    }
    world.run(2000);
    assert_eq!(world.count("+sdown"), 0);
}

#[test]
fn renamed_commands_are_called_by_their_names() {
    let mut world = World::new(8, 3, 2, 1);
    world.servers.values_mut().for_each(|server| server.is_renamed = true);
    world.sentinels.iter_mut().for_each(|sentinel| sentinel.rename_command("mymaster", "slaveof", "FOLLOW"));
    world.run(4000);
    world.kill(1);
    world.run_until(30_000, |world| world.masters() == [2, 2, 2], "the promotion");
    let lines = world.sentinels[0].config_lines();
    assert!(lines.contains(&b"rename-command mymaster SLAVEOF FOLLOW".to_vec()));
}

#[test]
fn sentinels_that_cannot_save_still_fail_over_and_save_later() {
    for (sentinels, quorum) in [(1, 1), (3, 2)] {
        let mut world = World::new(8, sentinels, quorum, 1);
        world.run(4000);
        world.has_full_disk = true;
        world.kill(1);
        world.run_until(30_000, |world| world.masters() == vec![2; sentinels], "the promotion");
        world.has_full_disk = false;
        world.run_until(3000, |world| world.sentinels.iter().all(Sentinel::is_saved), "the save");
    }
}

#[test]
fn a_frozen_master_is_replaced() {
    let mut world = World::new(7, 3, 2, 1);
    world.run(4000);
    world.servers.get_mut(&1).expect("a server").is_stopped = true;
    world.run_until(30_000, |world| world.masters() == [2, 2, 2], "the promotion");
}

#[test]
fn a_minority_never_fails_over() {
    let mut world = World::new(3, 3, 1, 1);
    world.run(4000);
    world.cut = vec![1, 2];
    world.kill(1);
    world.run(60_000);
    assert_eq!(world.masters()[0], 1);
    assert!(world.count("+odown") > 0 && world.count("+elected-leader") == 0);
    assert!(world.count("-failover-abort-not-elected") > 0);
    // Healing the partition restores the majority.
    world.cut.clear();
    world.run_until(60_000, |world| world.masters() == [2, 2, 2], "the promotion");
}

#[test]
fn the_first_candidate_of_an_epoch_gets_the_vote() {
    let mut world = World::new(5, 1, 1, 1);
    let (first, second) = ("a".repeat(40), "b".repeat(40));
    let mut ask = |epoch, id: &str| {
        let opinion = world.sentinels[0].is_master_down_by_addr(b"127.0.0.1", b"1", epoch, id.as_bytes());
        assert!(!opinion.is_down);
        opinion.vote
    };
    assert_eq!(ask(5, "*"), None);
    assert_eq!(ask(5, &first), Some((first.clone(), 5)));
    assert_eq!(ask(5, &second), Some((first.clone(), 5)));
    assert_eq!(ask(4, &second), Some((first, 5)));
    assert_eq!(ask(6, &second), Some((second, 6)));
}

#[test]
fn an_implausibly_high_epoch_is_not_adopted() {
    let mut world = World::new(5, 1, 1, 1);
    world.run(4000);
    let (id, now) = ("a".repeat(40), world.now);
    let sentinel = &mut world.sentinels[0];
    for epoch in [u64::MAX, i64::MAX as u64, 1 << 40] {
        for (current, config) in [(epoch, 0), (0, epoch)] {
            let text = format!("127.0.0.1,5,{id},{current},mymaster,127.0.0.1,1,{config}");
            sentinel.handle_hello(&Hello::parse(text.as_bytes()).expect("a message"));
        }
        assert_eq!(sentinel.is_master_down_by_addr(b"127.0.0.1", b"1", epoch, id.as_bytes()).vote, None);
        assert_eq!(sentinel.current_epoch, 0);
    }
    // The epoch saturates at its maximum, and the file can still be loaded.
    sentinel.current_epoch = EPOCH_MAX;
    assert_eq!(sentinel.force_failover(b"mymaster", Reason::Forced), Ok(()));
    assert_eq!(restored(sentinel, now).current_epoch, EPOCH_MAX);
    let line = [b"current-epoch".to_vec(), u64::MAX.to_string().into_bytes()];
    assert!(
        Sentinel::restore(&[line.to_vec()], Settings::default(), now, 1)
            .is_ok_and(|read| read.current_epoch == EPOCH_MAX)
    );
}

/// A sentinel restarted from the configuration that this one has written.
fn restored(sentinel: &Sentinel, now: Now) -> Sentinel {
    let lines = sentinel.config_lines();
    let words: Vec<_> = lines.iter().map(|line| crate::config::words::split_words(line).expect("words")).collect();
    let settings = Settings { port: FIRST_SENTINEL, ..Settings::default() };
    let again = Sentinel::restore(&words, settings, now, 99).expect("its own lines");
    assert_eq!(again.config_lines(), lines);
    again
}

#[test]
fn an_operator_may_ask_for_a_failover() {
    let mut world = World::new(9, 3, 2, 2);
    assert_eq!(world.sentinels[0].force_failover(b"mymaster", Reason::Forced), Err(FailoverRefusal::NoGoodSlave));
    world.run(4000);
    assert_eq!(world.sentinels[0].force_failover(b"other", Reason::Forced), Err(FailoverRefusal::NoSuchMaster));
    assert_eq!(world.sentinels[0].force_failover(b"mymaster", Reason::Forced), Ok(()));
    assert_eq!(world.sentinels[0].force_failover(b"mymaster", Reason::Forced), Err(FailoverRefusal::InProgress));
    world.run_until(10_000, |world| world.masters() == [2, 2, 2], "the promotion");
    world.run_until(60_000, |world| world.servers[&1].master == Some(2), "the old master's demotion");
    assert_eq!(world.count("+sdown"), 0);
}

#[test]
fn a_sentinel_enters_tilt_mode_after_a_stall() {
    let mut world = World::new(2, 1, 1, 1);
    world.run(4000);
    world.now = world.now.plus_us(5_000_000);
    world.kill(1);
    world.run(10_000);
    assert_eq!((world.count("+tilt"), world.count("+sdown")), (1, 0));
    world.run_until(40_000, |world| world.masters() == [2], "the failover after tilt");
}

#[test]
fn the_configuration_is_read_as_it_was_written() {
    let mut world = World::new(4, 3, 2, 2);
    world.run(4000);
    world.kill(1);
    world.run_until(30_000, |world| world.count("+switch-master") == 3, "the failover");
    let sentinel = &mut world.sentinels[0];
    sentinel.set("mymaster", "auth-pass", "a \"b\" c").expect("an option");
    let again = restored(sentinel, world.now);
    assert_eq!((again.id(), again.current_epoch), (sentinel.id(), sentinel.current_epoch));
    assert!(world.saves > 3);
}

#[test]
fn users_and_passwords_may_be_named_like_defaults() {
    let mut world = World::new(4, 1, 1, 0);
    let sentinel = &mut world.sentinels[0];
    for (user, pass) in [("no", "0"), ("0", "no")] {
        sentinel.configure("sentinel-user", user).expect("a parameter");
        sentinel.configure("sentinel-pass", pass).expect("a parameter");
        sentinel.set("mymaster", "auth-pass", pass).expect("an option");
        let again = restored(sentinel, world.now);
        assert_eq!(
            (again.settings.sentinel_user.as_str(), again.settings.sentinel_pass.as_slice()),
            (user, pass.as_bytes())
        );
        assert_eq!(again.masters["mymaster"].credentials.pass, pass.as_bytes());
    }
}

#[test]
fn invalid_and_unsupported_directives_are_refused() {
    let refused = |text: &str| {
        let line = |line: &str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let lines: Vec<_> = text.lines().map(line).collect();
        Sentinel::restore(&lines, Settings::default(), Now::default(), 1).err()
    };
    let monitor = "monitor m 127.0.0.1 1 1";
    assert_eq!(refused(&format!("down-after-milliseconds m 5\n{monitor}")), None);
    assert_eq!(refused("down-after-milliseconds m 5").map(|(place, _)| place), Some(0));
    for wrong in ["monitor n localhost 1 1", "monitor m 127.0.0.1 1 1", "nosuch", "failover-timeout m 0", "myid 1"] {
        assert_eq!(refused(&format!("{monitor}\n{wrong}")).map(|(place, _)| place), Some(1), "{wrong}");
    }
    for name in ["resolve-hostnames", "Resolve-Hostnames"] {
        let lines = format!("Monitor n db.example 1 1\n{name} yes\nnotification-script n /bin/true");
        assert_eq!(refused(&lines), None);
    }
}

#[test]
fn notification_scripts_run_on_warnings_and_are_retried_on_failure() {
    let mut world = World::new(11, 1, 1, 1);
    let sentinel = &mut world.sentinels[0];
    assert_eq!(sentinel.set("mymaster", "notification-script", "/bin/tell"), Err(SetRefusal::Scripts));
    sentinel.set_option("mymaster", "notification-script", "/bin/tell").expect("an option");
    sentinel.set_option("mymaster", "client-reconfig-script", "/bin/lead").expect("an option");
    world.run(4000);
    world.kill(1);
    world.run_until(30_000, |world| world.masters() == [2], "the promotion");
    world.run(3000);
    let calls: Vec<String> = world.scripts.iter().map(|(_, argv)| argv.join(" ")).collect();
    assert!(calls.contains(&"/bin/tell +sdown master mymaster 127.0.0.1 1".to_owned()), "{calls:?}");
    assert!(calls.contains(&"/bin/lead mymaster leader start 127.0.0.1 1 127.0.0.1 2".to_owned()), "{calls:?}");
    assert!(!calls.iter().any(|call| call.contains("+slave ")), "{calls:?}");
    // The first script is retried with growing delays, the second succeeds, and the third fails without a retry.
    let pending = |world: &World| world.sentinels[0].pending_scripts().len();
    let all = pending(&world);
    let numbers: Vec<u64> = world.sentinels[0].scripts.iter().map(|script| script.number()).collect();
    for (number, code) in numbers.iter().zip([1, 0, 3]) {
        world.sentinels[0].handle_script_ended(world.now, *number, ScriptEnd::Exit(code));
    }
    assert_eq!(pending(&world), all - 2);
    let started = world.scripts.len();
    world.run(25_000);
    assert_eq!(world.scripts.len(), started);
    world.run(10_000);
    assert_eq!(world.scripts.len(), started + 1);
    assert_eq!(world.count("-script-error"), 1);
    world.run(60_000);
    assert_eq!(world.killed_scripts, pending(&world));
}

#[test]
fn a_loading_master_is_tolerated_for_a_limited_time() {
    let mut world = World::new(12, 1, 1, 1);
    world.run(4000);
    world.servers.get_mut(&1).expect("a master").is_loading = true;
    world.run(20_000);
    assert_eq!(world.count("+sdown"), 0);
    world.sentinels[0].set("mymaster", "master-reboot-down-after-period", "5000").expect("an option");
    world.run_until(30_000, |world| world.masters() == [2], "the promotion");
}

#[test]
fn another_sentinel_takes_over_after_a_simulated_crash() {
    for crash in [Crash::AfterElection, Crash::AfterPromotion] {
        let mut world = World::new(13, 3, 2, 2);
        world.run(4000);
        world.sentinels.iter_mut().take(1).for_each(|sentinel| sentinel.simulate_failure(vec![crash]));
        assert_eq!(world.sentinels[0].force_failover(b"mymaster", Reason::Forced), Ok(()));
        world.run(1500);
        assert_eq!(world.cut, [0], "{crash:?}");
        world.kill(1);
        world.run_until(60_000, |world| world.masters()[1..] != [1, 1], "the promotion");
    }
}

#[test]
fn servers_can_be_addressed_by_hostname() {
    let mut world = World::new(14, 1, 1, 1);
    let sentinel = &mut world.sentinels[0];
    assert_eq!(sentinel.monitor("named", "db.example", "1", "1"), Err(MonitorRefusal::BadAddress));
    sentinel.configure("resolve-hostnames", "yes").expect("a parameter");
    assert_eq!(sentinel.monitor("named", "db.example", "1", "1"), Ok(()));
    world.run(4000);
    // The resolved address is announced, unless `announce-hostnames` is set.
    let sentinel = &mut world.sentinels[0];
    assert_eq!(sentinel.master_address(b"named"), Some(Address::new("127.0.0.1", 1)));
    sentinel.configure("announce-hostnames", "yes").expect("a parameter");
    assert_eq!(sentinel.master_address(b"named"), Some(Address::new("db.example", 1)));
    assert!(sentinel.config_lines().contains(&b"monitor named db.example 1 1".to_vec()));
    restored(sentinel, world.now);
    // A hostname that has never been reached has no cached address to fall back on.
    assert_eq!(sentinel.monitor("lost", "lost.example", "1", "1"), Ok(()));
    assert_eq!(sentinel.configure("resolve-hostnames", "no"), Err(ConfigRefusal::BadValue));
    assert!(sentinel.remove(b"lost"));
    assert_eq!(sentinel.configure("resolve-hostnames", "no"), Ok(()));
    assert!(sentinel.config_lines().contains(&b"monitor named 127.0.0.1 1 1".to_vec()));
    restored(sentinel, world.now);
    world.run(4000);
    assert_eq!(world.sentinels[0].master_address(b"named"), Some(Address::new("127.0.0.1", 1)));
}

#[test]
fn a_second_failover_can_follow_soon_after_the_first() {
    let mut world = World::new(15, 3, 2, 2);
    world.run(4000);
    world.kill(1);
    world.run_until(10_000, |world| world.count("+switch-master") == 3, "the first failover");
    let second = world.masters()[0];
    world.run(2000);
    world.kill(second);
    // The time limit is less than twice the failover timeout, which normally separates two attempts for one master.
    world.run_until(8000, |world| world.masters().iter().all(|port| *port != second), "the second failover");
}

#[test]
fn replicas_are_rediscovered_after_sentinel_reset() {
    let mut world = World::new(16, 1, 1, 2);
    world.run(4000);
    let sentinel = &mut world.sentinels[0];
    assert_eq!(sentinel.reset(b"my*"), 1);
    let outputs: Vec<Output> = std::iter::from_fn(|| sentinel.poll_output()).collect();
    assert!(!outputs.iter().any(|output| matches!(output, Output::Connect { .. })), "{outputs:?}");
    world.run(1000);
    assert_eq!(world.sentinels[0].replica_fields(b"mymaster").map(|all| all.len()), Some(2));
}

#[test]
fn a_coordinated_failover_needs_no_reconfiguration_of_the_old_master() {
    let mut world = World::new(17, 3, 2, 2);
    world.run(4000);
    assert_eq!(world.sentinels[0].force_failover(b"mymaster", Reason::Coordinated), Ok(()));
    world.run_until(10_000, |world| world.masters() == [2, 2, 2], "the promotion");
    world.run_until(10_000, |world| world.servers[&3].master == Some(2), "the other replica's change");
    // The old master needed no reconfiguration.
    assert_eq!((world.servers[&1].master, world.count("+convert-to-slave")), (Some(2), 0));
}

#[test]
fn a_server_that_refuses_subscriptions_is_flagged_as_disconnected() {
    let mut world = World::new(18, 1, 1, 1);
    let flags = |world: &World| {
        let fields = world.sentinels[0].master_fields(b"mymaster").expect("a master");
        fields.into_iter().find(|(name, _)| *name == "flags").map(|(_, value)| value).unwrap_or_default()
    };
    world.run(4000);
    assert_eq!(flags(&world), "master");
    world.servers.get_mut(&1).expect("a master").is_closed_to_listeners = true;
    world.break_links(1);
    world.run(4000);
    assert_eq!(flags(&world), "master,disconnected");
    world.servers.get_mut(&1).expect("a master").is_closed_to_listeners = false;
    world.run(4000);
    assert_eq!((flags(&world), world.count("+sdown")), ("master".to_owned(), 0));
}

const REFUSING: &str = "master_link_status:down master_sync_refused:1 master_replid:old";

#[test]
fn a_master_that_restarts_empty_yields_to_the_best_replica_of_the_old_data() {
    let mut world = World::new(19, 3, 2, 3);
    world.run(4000);
    world.restart(1, "");
    world.report(2, "master_replid:new slave_priority:1");
    world.report(3, REFUSING);
    world.report(4, "master_link_status:down master_replid:old slave_repl_offset:200");
    world.run_until(3000, |world| world.masters() == [4, 4, 4], "the promotion");
    assert_eq!(world.servers[&1].master, Some(4), "the empty master is demoted at once");
}

#[test]
fn a_refusal_is_ignored_if_the_promotion_is_forbidden_or_would_lose_more() {
    for (master, replica) in [
        ("", "slave_priority:0"),
        ("", "master_port:9"),
        ("", "master_link_down_since_seconds:3600"),
        ("uptime_in_seconds:3600 db0:keys=5", ""),
    ] {
        let mut world = World::new(20, 1, 1, 1);
        world.run(4000);
        world.restart(1, master);
        world.report(2, &format!("{REFUSING} {replica}"));
        world.run(20_000);
        assert_eq!(world.count("+sdown"), 0, "{master} {replica}");
    }
}

#[test]
fn the_masters_downtime_is_not_held_against_a_refusing_replica() {
    let mut world = World::new(21, 1, 2, 1);
    world.run(4000);
    world.kill(1);
    world.run(100_000);
    world.restart(1, "");
    world.run_until(2000, |world| world.count("-sdown") == 1, "the master's return");
    world.report(2, &format!("{REFUSING} master_link_down_since_seconds:101"));
    world.sentinels[0].set("mymaster", "quorum", "1").expect("an option");
    world.run_until(15_000, |world| world.masters() == [2], "the promotion");
}

#[test]
fn refused_connections_do_not_shorten_the_timeout() {
    let mut world = World::new(22, 3, 2, 1);
    world.run(4000);
    world.kill(1);
    world.run(600);
    world.restart(1, "");
    world.run(10_000);
    assert_eq!(world.count("+sdown"), 0);
}

#[test]
fn an_empty_replica_is_the_last_resort() {
    for (replicas, keys, at_first, at_last) in [(2, "", 3, 3), (1, "", 1, 2), (1, "db0:keys=1", 2, 2)] {
        let mut world = World::new(23, 1, 1, replicas);
        world.run(4000);
        world.kill(1);
        world.restart(2, &format!("master_link_down_since_seconds:-1 slave_repl_offset:1 slave_priority:1 {keys}"));
        world.run(6000);
        assert_eq!(world.masters(), [at_first]);
        world.run(20_000);
        assert_eq!(world.masters(), [at_last]);
    }
}

#[test]
fn an_empty_replica_waits_only_for_a_master_that_can_have_data() {
    for (save_points, has_exited, expected) in [(0, true, 2), (3, true, 1), (0, false, 1)] {
        let mut world = World::new(23, 1, 1, 1);
        let files = format!("rdb_save_points:{save_points} rdb_saves:0 rdb_last_load_keys_loaded:0 aof_enabled:0");
        world.restart(1, &files);
        world.run(4000);
        if has_exited {
            world.kill(1);
        } else {
            world.servers.get_mut(&1).expect("the master").is_stopped = true;
        }
        world.restart(2, "master_link_down_since_seconds:-1 slave_repl_offset:1");
        world.run(4000);
        assert_eq!(world.masters(), [expected], "{save_points}, {has_exited}");
        world.run(6000);
        assert_eq!(world.masters(), [2]);
    }
}

#[test]
fn an_empty_replica_waits_for_a_master_behind_a_reject_rule() {
    let mut world = World::new(23, 1, 1, 1);
    world.restart(1, "rdb_save_points:0 rdb_saves:0 rdb_last_load_keys_loaded:0 aof_enabled:0");
    world.run(4000);
    // An earlier EOF, as after CLIENT KILL, is no evidence once the master has replied again.
    world.end_links(1, LinkEnd::Eof);
    world.run(2000);
    // Nor is an EOF on the command link alone.
    let sentinel = &world.sentinels[0];
    let master = &sentinel.instances[&sentinel.masters["mymaster"].instance];
    let command_link = link_id(master.command.link.expect("a link"));
    world.forget(0, command_link);
    world.sentinels[0].handle_closed(world.now, command_link, LinkEnd::Eof);
    world.reject(1);
    world.restart(2, "master_link_down_since_seconds:-1 slave_repl_offset:1");
    world.run(4000);
    assert_eq!(world.masters(), [1]);
}

#[test]
fn an_empty_replica_waits_for_a_stalled_replica_and_for_a_master_that_saved_at_its_exit() {
    for is_stalled in [true, false] {
        let mut world = World::new(23, 1, 1, 1 + u16::from(is_stalled));
        world.restart(1, "rdb_save_points:0 rdb_saves:0 rdb_last_load_keys_loaded:0 aof_enabled:0");
        world.run(4000);
        if is_stalled {
            world.servers.get_mut(&3).expect("a replica").is_stopped = true;
        } else {
            world.ask_server(1, 0, link_id(0), &["PUBLISH", "__sentinel__:hello", "russet-saved-at-exit"]);
        }
        world.kill(1);
        world.restart(2, "master_link_down_since_seconds:-1 slave_repl_offset:1");
        world.run(4000);
        assert_ne!(world.masters(), [2], "{is_stalled}");
    }
}

#[test]
fn a_demoted_master_is_a_candidate_once_it_has_synced() {
    for (time_to_sync_ms, expected) in [(0, 2), (30_000, 1)] {
        let mut world = World::new(24, 1, 1, 1);
        world.run(4000);
        world.kill(1);
        world.run_until(5000, |world| world.count("+switch-master") == 1, "the failover");
        world.restart(1, "db0:keys=1");
        world.run(time_to_sync_ms);
        world.kill(2);
        world.run(6000);
        assert_eq!(world.masters(), [expected]);
    }
}

#[test]
fn a_master_whose_name_stops_resolving_is_reached_at_its_last_address() {
    for resolver in [Resolver::Failing, Resolver::Silent] {
        let mut world = World::new(25, 1, 1, 1);
        let sentinel = &mut world.sentinels[0];
        sentinel.configure("resolve-hostnames", "yes").expect("a parameter");
        sentinel.monitor("named", "db.example", "1", "1").expect("a master");
        sentinel.set("named", "down-after-milliseconds", "1000").expect("an option");
        world.run(4000);
        world.resolver = resolver;
        for _ in 0..5 {
            world.break_links(1);
            world.run(3000);
        }
        assert_eq!(world.count("+sdown"), 0, "{resolver:?}");
        if resolver == Resolver::Silent {
            let sentinel = &mut world.sentinels[0];
            let lookups: Vec<u64> = sentinel.slow_lookups.keys().copied().collect();
            assert_eq!(lookups.len(), 2, "one for each link");
            sentinel.handle_connected(world.now, link_id(lookups[0]), [127, 0, 0, 2].into(), LOCAL);
            assert_eq!(sentinel.master_address(b"named"), Some(Address::new("127.0.0.2", 1)));
        }
    }
}

/// The master `a` and its replica `b`. The master does not list the replica, so only the sentinel can remember it.
fn named_group() -> World {
    let mut world = World::new(26, 1, 1, 1);
    let lines = ["resolve-hostnames yes", "monitor mymaster a 6379 2", "known-replica mymaster b 6379"];
    let lines = lines.map(|line| crate::config::words::split_words(line.as_bytes()).expect("words"));
    world.sentinels[0] = Sentinel::restore(&lines, Settings::default(), world.now, 1).expect("valid lines");
    world.servers.get_mut(&2).expect("a server").master = Some(2);
    world.report(2, "master_host:a master_port:6379");
    world.records.extend([("a", 1), ("b", 2)]);
    world
}

#[test]
fn links_follow_names_that_led_to_each_others_server() {
    for (stale, first_corrected) in [([2, 1], ("a", 1)), ([2, 1], ("b", 2)), ([1, 1], ("a", 1)), ([2, 2], ("b", 2))] {
        let mut world = named_group();
        world.run(310_000);
        world.records.extend(["a", "b"].into_iter().zip(stale));
        for port in [1, 2] {
            world.break_links(port);
        }
        world.run(30_000);
        world.records.extend([first_corrected]);
        world.run(30_000);
        world.records.extend([("a", 1), ("b", 2)]);
        world.run(4000);
        let instances = world.sentinels[0].instances.values();
        let reached: Vec<_> =
            instances.map(|one| (one.address.host.as_str(), one.run_id.trim_start_matches('0'))).collect();
        assert_eq!(reached, [("a", "1"), ("b", "2")], "{stale:?} {first_corrected:?}");
        assert_eq!((world.count("+sdown"), world.servers[&1].master), (world.count("-sdown"), None));
    }
}

#[test]
fn a_failover_to_a_replica_with_a_stale_record_is_adopted() {
    let mut world = named_group();
    world.records.insert("b", 1);
    world.run(1000);
    let hello = format!("127.0.0.1,26001,{:040},1,mymaster,b,6379,1", 7);
    world.ask_sentinel(0, &["PUBLISH", "", &hello]);
    world.records.insert("b", 2);
    world.run(4000);
    let master = &world.sentinels[0].masters["mymaster"];
    assert_eq!(master.address.host, "b");
    assert!(master.replicas[&Address::new("a", 6379)].is_demoted);
}

#[test]
fn rechecks_of_a_correct_name_or_an_alias_change_nothing_and_stop() {
    for server_of_b in [2, 1] {
        let mut world = named_group();
        world.records.insert("b", server_of_b);
        world.run(1000);
        let (links, events) = (world.links.clone(), world.events.len());
        world.run(310_000);
        let lookups = world.lookups;
        world.run(30_000);
        assert_eq!((world.links, world.events.len(), world.lookups), (links, events, lookups));
    }
}

#[test]
fn irregular_lines_that_redis_starts_on_are_read() {
    for (line, written) in [
        ("known-sentinel m 127.0.0.1 0 abc", "known-sentinel m 127.0.0.1 0 abc"),
        ("known-sentinel m 127.0.0.1 5", "current-epoch 0"),
        ("known-slave m 127.0.0.1 0", "known-replica m 127.0.0.1 0"),
        ("monitor a,b 127.0.0.1 0 2x", "monitor a,b 127.0.0.1 0 2"),
        ("down-after-milliseconds m 5000ms", "down-after-milliseconds m 5000"),
        (r#"auth-pass m "\xff""#, r#"auth-pass m "\xff""#),
        (r#"sentinel-pass "\xff""#, r#"sentinel-pass "\xff""#),
        ("config-epoch m 3x", "current-epoch 3"),
        ("parallel-syncs m 0", "current-epoch 0"),
        ("announce-port ''", "current-epoch 0"),
        ("", "current-epoch 0"),
    ] {
        let words = |line: &str| crate::config::words::split_words(line.as_bytes()).expect("words");
        let lines = ["monitor m 127.0.0.1 1 1", line].map(words);
        let sentinel = Sentinel::restore(&lines, Settings::default(), Now::default(), 1).expect(line);
        assert!(restored(&sentinel, Now::default()).config_lines().contains(&written.into()), "{line}");
    }
}
