//! Transcripts: one text, run in-process against a `Node`, over TCP against Russet, or against a reference server.
//!
//! ```text
//! > SET k v            a request, split as redis-cli splits it
//! OK                   its reply, in one line
//! > LRANGE l 0 -1
//! [a b "c d"]
//! b> BLPOP l 0         a request of another client (one letter each)
//! ~ 1500               the clock moves on by so many milliseconds (in-process only)
//! < b [l a]            what that client reads next, unasked
//! > CLIENT KILL ID $b  `$b` is the number of that client's connection, in replies too
//! !sockets ends: why        from here on in-process only (as from where the clock moves on)
//! !sockets differs: why     the next reply is another over TCP
//! !proxy ends: why          from here on not through the proxy port, whose refusals are in tests/data/proxy-refusals.tsv
//! !reference ends: why      from here on not on the reference server
//! !reference differs: why   the next reply is another there
//! ```
//! Replies: text as it is (quoted if empty or with spaces, quotes, brackets or bytes that do not print), integers in digits
//! as `(int) 5`, `(nil)`, `(error) ERR ...`, arrays `[a b]`, sets `~[a b]`, maps `{k: v}`, pushes `>[a b]`, doubles
//! `(double) 1.5`, booleans `(true)`, verbatim `(txt) text`. `...` stands for anything.

use std::collections::BTreeMap;
use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::base::{LinkEnd, MonoTime, Now};
use russet_core::resp::{ArgAt, Parser, Proto, RequestLimits, Status, split_args};
use russet_data::keyspace::DbIndex;
use russet_node::{LinkAddresses, NewConnection, Node, Turn};
use russet_server::dispatch::backpressure;
use russet_server::service::replication::{ReplicationContext, master};
use russet_server::state::{Action, ClientId, ClientIndex};

use crate::environment;
use crate::node::{self, EPOCH_US, TestHost};
use crate::remote::Remote;

/// The limit on writes of a client's output per turn, so that an endless reply cannot hang the test.
const WRITES_MAX: usize = 100;

/// A node with clients, without sockets.
pub struct TestNode {
    pub node: Node,
    pub host: TestHost,
    clients: BTreeMap<String, (ClientId, ClientIndex)>,
    inboxes: BTreeMap<String, Vec<u8>>,
    /// By how much the wall clock was set forwards or back, in microseconds.
    pub wall_us: i64,
    /// Set when the server shuts down.
    pub exit_code: Option<u8>,
    /// The node's link actions, if a test plays the peer. Otherwise links have no peer.
    pub links: Option<Vec<Action>>,
}

impl TestNode {
    /// A node with this configuration, as `name value` lines.
    pub fn new(lines: &[(&str, &str)]) -> TestNode {
        TestNode::started(node::new(lines))
    }

    /// A node that starts with what a disk holds, and has loaded it. Its disk is `host.disk`.
    pub fn start_on(disk: MemoryDisk, lines: &[(&str, &str)]) -> TestNode {
        TestNode::started(node::new_on(disk, lines))
    }

    /// A node that has loaded part of a disk's data, and continues loading in each turn.
    pub fn start_loading(disk: MemoryDisk, lines: &[(&str, &str)]) -> TestNode {
        let mut this = TestNode::of(node::new_on(disk, lines));
        // A slice ends at the second clock reading.
        this.host.tick_us.set(1000);
        this.node.begin_turn(this.now());
        this.node.load_at_start();
        while this.node.server.keyspace.db(DbIndex(0)).is_empty() {
            this.host.run_jobs();
            this.node.work_on_files();
        }
        assert!(this.node.server.persistence.loading.is_some(), "there is too little for more than one slice");
        this
    }

    fn of((node, host): (Node, TestHost)) -> TestNode {
        TestNode {
            node,
            host,
            clients: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            wall_us: 0,
            exit_code: None,
            links: None,
        }
    }

    fn started(parts: (Node, TestHost)) -> TestNode {
        let mut this = TestNode::of(parts);
        this.node.begin_turn(this.now());
        this.node.open_cluster().expect("a sound nodes.conf");
        this.node.load_at_start();
        this.settle();
        while this.node.server.persistence.loading.is_some() {
            this.node.begin_turn(this.now());
            this.settle();
        }
        this
    }

    /// The commands in a file of the append-only form, one a line.
    pub fn commands_of(&self, path: &str) -> Vec<String> {
        let bytes = read_all(&self.host.disk, Path::new(path)).expect("the file");
        let mut lines = Vec::new();
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let mut parser = Parser::default();
            let limits = RequestLimits { bulk_max: 1 << 20, authenticated: true };
            match parser.parse(rest, limits) {
                Ok(Status::Complete { consumed }) => {
                    let arg = |arg: &ArgAt| match *arg {
                        ArgAt::Buffer { start, len } => String::from_utf8_lossy(&rest[start..start + len]).into_owned(),
                        ArgAt::Big(_) => panic!("no long arguments here"),
                    };
                    lines.push(parser.args.iter().map(arg).collect::<Vec<_>>().join(" "));
                    rest = &rest[consumed..];
                }
                Ok(Status::Inline { consumed, argv }) => {
                    lines.push(String::from_utf8_lossy(&argv[0]).into_owned());
                    rest = &rest[consumed..];
                }
                other => panic!("no command: {other:?}"),
            }
        }
        lines
    }

    /// The time by the node's clock.
    pub fn now(&self) -> Now {
        let mono = *self.host.clock_us.borrow();
        Now { mono: MonoTime(mono), unix_us: EPOCH_US + mono as i64 - 1_000_000 + self.wall_us }
    }

    /// The index of a client, which is connected first if necessary.
    pub fn client(&mut self, name: &str) -> ClientIndex {
        if let Some(&(_, index)) = self.clients.get(name) {
            return index;
        }
        self.connect(name, 6379)
    }

    /// Connects a new client to this port.
    pub fn connect(&mut self, name: &str, port: u16) -> ClientIndex {
        let connection = NewConnection {
            addr: format!("127.0.0.1:{}", 50_000 + self.clients.len()),
            laddr: format!("127.0.0.1:{port}"),
            is_loopback: true,
            ..NewConnection::default()
        };
        let added = self.node.accept(connection).expect("room for a client");
        self.clients.insert(name.to_owned(), added);
        added.1
    }

    /// Stops reading a client's output. Returns the client's ID and index.
    pub fn stop_reading(&mut self, client: &str) -> (ClientId, ClientIndex) {
        self.client(client);
        self.clients.remove(client).expect("it was just there")
    }

    /// Sends bytes as a client and runs one turn.
    pub fn send(&mut self, client: &str, bytes: &[u8]) {
        let index = self.client(client);
        self.node.begin_turn(self.now());
        self.node.receive(index, bytes);
        self.settle();
    }

    /// Moves the clock on, turn by turn.
    pub fn advance_ms(&mut self, ms: u64) {
        for step in 0..ms.min(20) {
            let part = ms / ms.min(20) + if step == 0 { ms % ms.min(20) } else { 0 };
            *self.host.clock_us.borrow_mut() += part * 1000;
            self.turn();
        }
    }

    /// Runs one turn in which nobody sends anything.
    pub fn turn(&mut self) {
        self.node.begin_turn(self.now());
        self.settle();
    }

    /// Runs turns until a running BGSAVE or BGREWRITEAOF has succeeded.
    pub fn finish_snapshot(&mut self) {
        for _ in 0..10_000 {
            let info = self.ask("INFO persistence");
            if ["rdb_bgsave_in_progress:0", "aof_rewrite_in_progress:0"].iter().all(|field| info.contains(field)) {
                return assert!(!info.contains("status:err"), "{info}");
            }
            self.advance_ms(1);
        }
        panic!("the snapshot does not finish");
    }

    /// Makes the node a replica, and plays a master that completes the handshake and then sends these bytes.
    pub fn replicate_script(&mut self, script: &[&[u8]]) {
        self.replicate_from(1, "+OK", script);
    }

    /// Like `replicate_script`, for a master at `port` that gives `version_reply` to `REPLCONF version`.
    pub fn replicate_from(&mut self, port: u16, version_reply: &str, script: &[&[u8]]) {
        self.links = Some(Vec::new());
        self.ask(&format!("REPLICAOF 127.0.0.1 {port}"));
        self.advance_ms(100);
        let link_of = |action| if let Action::Connect { link, .. } = action { Some(link) } else { None };
        let link = self.links.replace(Vec::new()).into_iter().flatten().find_map(link_of).expect("a link");
        let ip = std::net::Ipv4Addr::LOCALHOST.into();
        self.node.link_opened(link, LinkAddresses { peer: ip, local: ip });
        let handshake = format!("+OK\r\n+OK\r\n{version_reply}\r\n");
        for bytes in [b"+PONG\r\n", handshake.as_bytes()].iter().chain(script) {
            self.node.link_received(link, bytes);
            (0..30).for_each(|_| self.advance_ms(10));
        }
    }

    pub fn end_turn(&mut self) {
        // The turn's output and actions are handled once the node is idle.
        let mut turn = Turn::default();
        while turn.next(&mut self.node, &mut |_| {}).is_some() {}
    }

    /// Runs turns until the node is idle.
    pub fn settle(&mut self) {
        self.end_turn();
        self.host.run_jobs();
        // What the jobs did is seen in the turn that they cause.
        self.node.work_on_files();
        let has_aof = |node: &Node| node.server.persistence.aof.background.is_some();
        for _ in 0..4 {
            if has_aof(&self.node) {
                self.node.begin_turn(self.now());
                self.end_turn();
                self.host.run_jobs();
            }
        }
        if has_aof(&self.node) {
            self.end_turn();
        }
        if !self.node.server.waiters.awaiting_nodes_conf.is_empty() {
            self.node.begin_turn(self.now());
            self.end_turn();
        }
        if self.node.server.keyspace.compression.bytes_in_flight() > 0 {
            // The virtual clock does not advance here, so the next poll of the job would never be due.
            russet_server::dispatch::compression::run(&mut self.node.server);
        }
        if self.node.server.long_works.is_busy() {
            self.node.begin_turn(self.now());
            self.end_turn();
        }
        // The reactor asks this after each turn. The timeout must be bounded, whatever clients have configured.
        assert!(self.node.sleep_us(self.now().mono) <= 10_000_000);
        let done = self.node.server.keyspace.garbage.counter();
        self.node.take_garbage().into_iter().for_each(|waste| waste.free(&done));
        if !self.node.server.waiters.awaiting_freed.is_empty() {
            self.node.end_turn(&mut |_| {});
        }
        self.node.server.pending_writes.clear();
        for (name, (_, index)) in &self.clients {
            master::feed(&mut ReplicationContext::of(&mut self.node.server), *index);
            if let Some(client) = self.node.server.clients.at(*index) {
                client.pending_write = false;
                let inbox = self.inboxes.entry(name.clone()).or_default();
                for _ in 0..WRITES_MAX {
                    client.out.write_on();
                    let (slices, count) = client.out.slices::<64>(client.sendable());
                    let before = inbox.len();
                    slices[..count].iter().for_each(|slice| inbox.extend_from_slice(slice));
                    if inbox.len() == before {
                        break;
                    }
                    client.out.advance(inbox.len() - before);
                    client.net_output_bytes += (inbox.len() - before) as u64;
                }
            }
            backpressure::note_output_sent(&mut self.node.server, *index);
        }
        for action in self.node.take_actions() {
            match action {
                Action::Close { client, .. } => {
                    self.node.disconnect(client);
                    self.clients.retain(|_, (id, _)| *id != client);
                }
                Action::Exit { code } => self.exit_code = Some(code),
                action if self.links.is_some() => self.links.iter_mut().for_each(|links| links.push(action.clone())),
                // The link has no peer.
                Action::Connect { link, .. } => self.node.link_closed(link, LinkEnd::Refused),
                Action::Send { .. } | Action::CloseLink { .. } => {}
            }
        }
    }

    /// The next reply that a client has, rendered; None if there is none.
    pub fn read(&mut self, client: &str) -> Option<String> {
        let inbox = self.inboxes.entry(client.to_owned()).or_default();
        let (text, used) = render(inbox)?;
        inbox.drain(..used);
        Some(text)
    }

    /// Everything that a client has to read, byte for byte.
    pub fn read_raw(&mut self, client: &str) -> Vec<u8> {
        self.inboxes.remove(client).unwrap_or_default()
    }

    /// Is this client's connection open?
    pub fn is_connected(&self, client: &str) -> bool {
        self.clients.contains_key(client)
    }

    /// The content of the next reply, a bulk string.
    pub fn take_bulk(&mut self, client: &str) -> Vec<u8> {
        let inbox = self.inboxes.entry(client.to_owned()).or_default();
        let end = inbox.windows(2).position(|pair| pair == b"\r\n").expect("a bulk string");
        let len: usize = String::from_utf8_lossy(&inbox[1..end]).parse().expect("its length");
        let content = inbox[end + 2..end + 2 + len].to_vec();
        inbox.drain(..end + 4 + len);
        content
    }

    /// Sends a request and returns its reply.
    pub fn ask(&mut self, request: &str) -> String {
        let argv = split_args(request.as_bytes()).expect("a request that can be split");
        self.send("a", &encode(&argv));
        self.read("a").unwrap_or_else(|| "(none)".to_owned())
    }
}

/// A request in RESP.
pub fn encode(argv: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", argv.len()).into_bytes();
    for arg in argv {
        bytes.extend(format!("${}\r\n", arg.len()).into_bytes());
        bytes.extend_from_slice(arg);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Runs a transcript with the default configuration.
pub fn check(transcript: &str) {
    check_everywhere(&[], Proto::Resp2, transcript);
}

/// As `check`, with clients that speak RESP3.
pub fn check3(transcript: &str) {
    check_everywhere(&[], Proto::Resp3, transcript);
}

/// Runs a transcript with this configuration.
pub fn check_with(config: &[(&str, &str)], transcript: &str) {
    check_everywhere(config, Proto::Resp2, transcript);
}

/// In-process without and with compression and through the proxy port, then over TCP, then, if there is one, on the reference server.
fn check_everywhere(config: &[(&str, &str)], proto: Proto, transcript: &str) {
    let resp3 = [("client-default-resp", "3")];
    let local = if proto == Proto::Resp3 { [config, &resp3].concat() } else { config.to_vec() };
    let uses_sockets = has_replies(transcript, Where::Sockets);
    if !uses_sockets || environment::tier() != Some(environment::Tier::Extended) {
        run(&mut TestNode::new(&local), transcript);
        let compressing = [("value-compression", "yes"), ("value-compression-eager", "yes")];
        run(&mut TestNode::new(&[&local[..], &compressing].concat()), transcript);
        crate::proxy::check_standalone(&local, transcript);
    }
    if !uses_sockets {
        return;
    }
    let mut ours = Remote::start(Where::Sockets, env!("CARGO_BIN_EXE_russet"), config, proto);
    run(&mut ours, transcript);
    if has_replies(transcript, Where::Reference)
        && let Some(program) = environment::reference_server("RUSSET_TEST_REDIS_8_10")
    {
        let judge = || {
            let mut theirs = Remote::start(Where::Reference, &program, config, proto);
            run(&mut theirs, transcript);
            theirs
        };
        // A reference server that exits or stalls proves nothing about Russet, so retry with a second one.
        let theirs = std::panic::catch_unwind(std::panic::AssertUnwindSafe(judge)).unwrap_or_else(|why| {
            if !why.downcast_ref::<String>().is_some_and(|text| text.contains("got: (none)")) {
                std::panic::resume_unwind(why);
            }
            judge()
        });
        // The same text may still be a simple string here and a bulk string there.
        for (ours, theirs) in ours.replies.iter().zip(&theirs.replies).filter(|(ours, theirs)| ours.text == theirs.text)
        {
            assert_eq!(ours.kinds, theirs.kinds, "kinds of the elements (ours, theirs) of {}", ours.text);
        }
    }
}

/// Where a transcript runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Where {
    /// In a node without sockets.
    Process,
    /// On the proxy port of a cluster of such nodes.
    Proxy,
    /// On a Russet process.
    Sockets,
    /// On a real server.
    Reference,
}

impl Where {
    /// Does the mark `!sockets ...` or `!reference ...` apply here? A mark for Russet over TCP also applies to the
    /// reference server.
    fn is_meant(self, mark: &str) -> bool {
        match mark {
            "sockets" => self >= Where::Sockets,
            "proxy" => self == Where::Proxy,
            "reference" => self == Where::Reference,
            other => panic!("not proxy, sockets or reference: {other}"),
        }
    }
}

/// A server that a transcript talks to.
pub trait Target {
    fn place(&self) -> Where;

    /// Sends a request as a client.
    fn request(&mut self, client: &str, argv: &[Vec<u8>]);

    /// The next reply of a client, rendered; None if there is none.
    fn reply(&mut self, client: &str, expected: &str) -> Option<String>;

    /// The number of a client's connection.
    fn client_id(&mut self, client: &str) -> String;

    fn advance(&mut self, ms: u64);

    /// Does the transcript end at this reply, because the server is known to refuse the request?
    fn is_expected_refusal(&self, _request: &str, _reply: &str) -> bool {
        false
    }
}

impl Target for TestNode {
    fn place(&self) -> Where {
        Where::Process
    }

    fn request(&mut self, client: &str, argv: &[Vec<u8>]) {
        self.send(client, &encode(argv));
    }

    fn reply(&mut self, client: &str, _expected: &str) -> Option<String> {
        self.read(client)
    }

    fn client_id(&mut self, client: &str) -> String {
        self.client(client);
        self.clients.get(client).map(|(id, _)| id.0.to_string()).expect("a client that has connected")
    }

    fn advance(&mut self, ms: u64) {
        self.advance_ms(ms);
    }
}

/// What a line of a transcript says.
enum Line<'a> {
    Request {
        client: &'a str,
        request: &'a str,
    },
    Unasked {
        client: &'a str,
        expected: &'a str,
    },
    Advance {
        ms: u64,
    },
    /// `!sockets differ: why`, `!reference ends: why`.
    Mark {
        place: &'a str,
        word: &'a str,
    },
    Reply(&'a str),
}

fn lines(transcript: &str) -> impl Iterator<Item = Line<'_>> {
    let lines = transcript.lines().map(str::trim_start);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        if let Some((client, request)) = request_of(line) {
            Line::Request { client, request }
        } else if let Some(ms) = line.strip_prefix("~ ") {
            Line::Advance { ms: ms.trim().parse().expect("milliseconds") }
        } else if let Some(rest) = line.strip_prefix("< ") {
            let (client, expected) = rest.split_once(' ').expect("a client and what it reads");
            Line::Unasked { client, expected }
        } else if let Some(mark) = line.strip_prefix('!') {
            let (mark, why) = mark.split_once(": ").expect("a mark and its reason");
            assert!(!why.is_empty(), "no reason for {mark}");
            let (place, word) = mark.split_once(' ').expect("a place and a verb");
            Line::Mark { place, word }
        } else {
            Line::Reply(line)
        }
    })
}

/// Does the transcript have anything to run on this target before its end mark?
fn has_replies(transcript: &str, place: Where) -> bool {
    lines_for(transcript, place).iter().any(|line| matches!(line, Line::Reply(_)))
}

/// The lines that run on this target. Only a node without sockets has a virtual clock. Other targets stop where the
/// clock advances, and before the requests that wait for it, because a busy machine may not observe them waiting.
fn lines_for(transcript: &str, place: Where) -> Vec<Line<'_>> {
    let is_end = |line: &Line<'_>| match line {
        Line::Mark { place: mark, word: "ends" } => place.is_meant(mark),
        Line::Advance { .. } => place >= Where::Sockets,
        _ => false,
    };
    let mut found: Vec<_> = lines(transcript).collect();
    if let Some(end) = found.iter().position(is_end) {
        let is_timed = matches!(found[end], Line::Advance { .. });
        found.truncate(end);
        while is_timed && let [.., Line::Request { .. }, Line::Reply("(none)")] = found.as_slice() {
            found.truncate(found.len() - 2);
        }
    }
    found
}

/// Runs a transcript on a server, up to where it ends for it.
pub fn run(target: &mut dyn Target, transcript: &str) {
    let mut asked: Option<(String, String)> = None;
    let mut may_differ = false;
    for line in lines_for(transcript, target.place()) {
        match line {
            Line::Request { client, request } => {
                assert!(asked.is_none(), "no reply is expected for {asked:?}");
                let request = with_ids(target, request);
                target.request(client, &split_args(request.as_bytes()).expect("a request that can be split"));
                asked = Some((client.to_owned(), request));
            }
            Line::Advance { ms } => target.advance(ms),
            Line::Unasked { client, expected } => {
                let got = target.reply(client, expected);
                compare(target, got, expected, &format!("unasked by {client}"), std::mem::take(&mut may_differ));
            }
            Line::Mark { place, word } => {
                assert!(["differs", "ends"].contains(&word), "neither differs nor ends: {word}");
                may_differ |= word == "differs" && target.place().is_meant(place);
            }
            Line::Reply(expected) => {
                let (client, request) = asked.take().unwrap_or_else(|| panic!("a reply without a request: {expected}"));
                let got = target.reply(&client, expected);
                if target.place() == Where::Reference && is_too_new(&request, got.as_deref())
                    || target.place() == Where::Proxy && !crate::proxy::applies(&request)
                {
                    return;
                }
                if let Some(got) = &got
                    && !fits(got, expected)
                    && target.is_expected_refusal(&request, got)
                {
                    return;
                }
                compare(target, got, expected, &request, std::mem::take(&mut may_differ));
            }
        }
    }
}

/// Commands that a reference server may lack because of its version or vendor, and the servers that have them. On other
/// servers, a transcript ends at the first such command.
const NEWER: [(&str, &str); 1] = [("COMMANDLOG", "Valkey 8.1")];

fn is_too_new(request: &str, got: Option<&str>) -> bool {
    let command = request.split(' ').next().unwrap_or_default();
    let is_unknown = got.is_some_and(|got| got.starts_with("(error) ERR unknown command"));
    is_unknown && NEWER.iter().any(|(name, _)| name.eq_ignore_ascii_case(command))
}

/// `> request` or `b> request`.
fn request_of(line: &str) -> Option<(&str, &str)> {
    let (client, request) = line.split_once("> ")?;
    match client.len() {
        0 => Some(("a", request)),
        1 if client.chars().all(|c| c.is_ascii_lowercase()) => Some((client, request)),
        _ => None,
    }
}

/// The text with the number of the client's connection for each `$b`.
fn with_ids(target: &mut dyn Target, text: &str) -> String {
    let mut parts = text.split('$');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let letters = part.len() - part.trim_start_matches(|c: char| c.is_ascii_alphanumeric()).len();
        let name = &part[..letters];
        if request_of(&format!("{name}> ")).is_some() && letters == 1 {
            out += &target.client_id(name);
            out += &part[letters..];
        } else {
            out.push('$');
            out += part;
        }
    }
    out
}

/// Does the text fit a pattern in which `...` stands for anything?
fn fits(text: &str, pattern: &str) -> bool {
    // From the end: of four points the last three are the gap.
    let (text, mut parts) = (text.trim_end(), pattern.trim_end().rsplit("..."));
    let Some(mut rest) = text.strip_suffix(parts.next().unwrap_or_default()) else { return false };
    let mut first = None;
    for part in parts {
        if let Some(middle) = first.replace(part) {
            let Some((before, _)) = rest.rsplit_once::<&str>(middle) else { return false };
            rest = before;
        }
    }
    first.map_or(rest.is_empty(), |start| rest.starts_with(start))
}

fn compare(target: &mut dyn Target, got: Option<String>, expected: &str, request: &str, may_differ: bool) {
    let got = got.unwrap_or_else(|| "(none)".to_owned());
    let expected = &with_ids(target, expected);
    let place = target.place();
    let fits = fits(&got, expected) || may_differ || (place != Where::Process && is_alike(&got, expected, request));
    assert!(fits, "\n on: {place:?}\n request: {request}\nexpected: {expected}\n     got: {got}\n");
}

/// Requests whose replies come in an order of the server's own.
const UNORDERED: [&str; 12] = [
    "SMEMBERS", "SUNION", "SINTER", "SDIFF", "KEYS", "HGETALL", "HKEYS", "HVALS", "SSCAN", "HSCAN", "PUBSUB", "CONFIG",
];
/// Requests whose replies follow the clock, and the change of their numbers per second.
const TIMED: [(&str, i64); 5] =
    [("PTTL ", -1000), ("HPTTL ", -1000), ("TTL ", -1), ("HTTL ", -1), ("OBJECT IDLETIME ", 1)];
/// How long a transcript may take between setting a time and reading it.
const LATE_SECONDS_MAX: i64 = 10;

/// Does a server with a seed and a clock of its own answer what it should?
fn is_alike(got: &str, expected: &str, request: &str) -> bool {
    let command = request.split(' ').next().unwrap_or_default().to_ascii_uppercase();
    let words = |text: &str| {
        let marks = |c: char| "[]{}~,:".contains(c);
        text.split(' ').map(|word| word.trim_matches(marks).to_owned()).collect::<Vec<_>>()
    };
    let (mut got, mut expected) = (words(got), words(expected));
    if let Some((_, rate)) = TIMED.iter().find(|(start, _)| request.to_ascii_uppercase().starts_with(start)) {
        let is_late = |(got, expected): (&String, &String)| match (got.parse::<i64>(), expected.parse::<i64>()) {
            (Ok(got @ 0..), Ok(expected @ 0..)) => {
                (0..LATE_SECONDS_MAX * rate.abs()).contains(&((got - expected) * rate.signum()))
            }
            _ => got == expected,
        };
        return got.len() == expected.len() && got.iter().zip(&expected).all(is_late);
    }
    got.sort();
    expected.sort();
    UNORDERED.contains(&command.as_str()) && got == expected
}

fn text(bytes: &[u8]) -> String {
    let plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"[]{}".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(plain) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    format!("\"{}\"", bytes.escape_ascii().to_string().replace("\\'", "'"))
}

/// The types of a complete reply and of its elements, by their first bytes.
pub fn kinds(bytes: &[u8]) -> String {
    let (mut kinds, mut rest) = (String::new(), bytes);
    while let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        kinds.push(char::from(rest[0]));
        let number = String::from_utf8_lossy(&rest[1..end]).parse::<usize>().ok();
        let content = number.filter(|_| b"$=".contains(&rest[0])).map_or(0, |len| len + 2);
        rest = &rest[end + 2 + content..];
    }
    kinds
}

/// One reply as text, and how many bytes it took; None if it is not complete.
pub fn render(bytes: &[u8]) -> Option<(String, usize)> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (kind, line, mut used) = (bytes[0], &bytes[1..end], end + 2);
    let word = String::from_utf8_lossy(line).into_owned();
    let number = word.parse::<i64>().unwrap_or(0);
    let mut items = |count: usize| {
        let mut texts = Vec::new();
        for _ in 0..count {
            let (item, more) = render(&bytes[used..])?;
            used += more;
            texts.push(item);
        }
        Some((texts, used))
    };
    let rendered = match kind {
        b'+' => word,
        b'-' => format!("(error) {word}"),
        b':' => format!("(int) {word}"),
        b'_' => "(nil)".to_owned(),
        b',' => format!("(double) {word}"),
        b'(' => format!("(big) {word}"),
        b'#' => if word == "t" { "(true)" } else { "(false)" }.to_owned(),
        b'$' | b'=' if number < 0 => "(nil)".to_owned(),
        b'$' | b'=' => {
            let content = bytes.get(used..used + number as usize)?;
            bytes.get(used + number as usize + 1)?;
            used += number as usize + 2;
            if kind == b'=' {
                format!("({}) {}", String::from_utf8_lossy(&content[..3]), text(&content[4..]))
            } else {
                text(content)
            }
        }
        b'*' if number < 0 => "(nil)".to_owned(),
        b'*' | b'~' | b'>' => {
            let (texts, _) = items(number as usize)?;
            let mark = match kind {
                b'*' => "",
                b'~' => "~",
                _ => ">",
            };
            format!("{mark}[{}]", texts.join(" "))
        }
        b'%' | b'|' => {
            let (texts, _) = items(number as usize * 2)?;
            let pairs: Vec<String> = texts.chunks(2).map(|pair| format!("{}: {}", pair[0], pair[1])).collect();
            format!("{{{}}}", pairs.join(", "))
        }
        other => panic!("not RESP: {:?}", char::from(other)),
    };
    Some((rendered, used))
}
