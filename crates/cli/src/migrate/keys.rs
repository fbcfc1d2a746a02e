//! Sends pipelined commands to the servers that hold their keys, and scans a database.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};

use super::capacity;
use super::facts::{UNAVAILABLE, optional};
use crate::admin::{Connection, Fields, Frame, FrameExt, Node, Result};
use crate::base::number::parse_i64;
use crate::base::{PinnedDatabases, Slot};
use crate::session::{Session, concurrently};
use crate::spec::Flags;
use crate::state::CommandTable;

/// A connection that has been idle for longer than this is tested before use. The value is below the shortest `timeout`
/// that a server can have.
const IDLE_UNTESTED_MAX: Duration = Duration::from_millis(900);
const DEPTH_MAX: usize = 16;
/// The COUNT of SCAN starts low and grows by a factor, because the length of the keys is not known at first.
const SCAN_COUNT_MIN: usize = 10;
const SCAN_COUNT_GROWTH: usize = 16;
pub(super) const SCAN_COUNT_MAX: usize = 1000;

/// One database of one server, or of all masters of a cluster. It must be dropped after an error.
pub(crate) struct Database<'a> {
    session: &'a Session<'a>,
    pub(super) nodes: &'a [Node],
    pub(super) db: u16,
    /// The bytes that one pipeline may read.
    pub(super) page_bytes: u64,
    pub(super) scan_count_max: usize,
    /// Were all keys of the last batch strings?
    pub(super) expects_strings: bool,
    /// How many commands that write keys have been queued.
    pub(super) writes: u64,
    /// The command that was queued last. Most pipelines repeat one command, which is then looked up only once.
    command: Command,
    pinned: PinnedDatabases,
    links: Vec<Link>,
    /// The index of the link for each queued command.
    queued: Vec<usize>,
}

#[derive(Default)]
struct Command {
    text: &'static str,
    name_and_subcommand: Option<(&'static str, &'static str)>,
    writes_keys: bool,
}

#[derive(Default)]
struct Link {
    /// The connection, with its selected database and the time of its last use.
    open: Option<(Connection, u16, Instant)>,
    requests: Vec<u8>,
}

/// Scans all servers of a database concurrently.
#[derive(Default)]
pub(crate) struct Scan {
    /// The servers that have further pages. None before the first page.
    cursors: Option<Vec<Cursor>>,
    /// Holds at most one page of each server.
    pages: VecDeque<Vec<Bytes>>,
}

struct Cursor {
    node: usize,
    position: Bytes,
    count: usize,
}

impl<'a> Database<'a> {
    pub(crate) fn new(session: &'a Session<'a>, nodes: &'a [Node], db: u16) -> Database<'a> {
        Database {
            session,
            nodes,
            db,
            page_bytes: nodes.iter().map(capacity::page_bytes).min().unwrap_or_default(),
            scan_count_max: SCAN_COUNT_MAX,
            expects_strings: false,
            writes: 0,
            command: Command::default(),
            pinned: PinnedDatabases::parse(nodes[0].pinned_databases().as_bytes()).unwrap_or_default(),
            links: nodes.iter().map(|_| Link::default()).collect(),
            queued: Vec::new(),
        }
    }

    /// The index in `nodes` of the server that holds a key.
    pub(super) fn owner(&self, key: &[u8]) -> usize {
        if self.nodes.len() == 1 {
            return 0;
        }
        let slot = self.slot(key);
        self.nodes.iter().position(|node| node.member.slots.has(slot)).unwrap_or(0)
    }

    pub(super) fn slot(&self, key: &[u8]) -> Slot {
        self.pinned.slot_in(self.db, key)
    }

    pub(super) fn node_of(&self, key: &[u8]) -> &'a Node {
        &self.nodes[self.owner(key)]
    }

    /// Queues a command, which may have a subcommand.
    pub(super) fn push(&mut self, command: &'static str, key: &[u8], arguments: &[&[u8]]) {
        if self.command.text != command {
            self.command = Command {
                text: command,
                name_and_subcommand: command.split_once(' '),
                writes_keys: writes_keys(command),
            };
        }
        self.writes += u64::from(self.command.writes_keys);
        match self.command.name_and_subcommand {
            Some((name, sub)) => self.push_to(self.owner(key), &[name.as_bytes(), sub.as_bytes(), key], arguments),
            None => self.push_to(self.owner(key), &[command.as_bytes(), key], arguments),
        }
    }

    pub(super) fn push_to(&mut self, node: usize, command: &[&[u8]], arguments: &[&[u8]]) {
        let out = &mut self.links[node].requests;
        write_header(out, b'*', command.len() + arguments.len());
        for word in command.iter().chain(arguments) {
            write_header(out, b'$', word.len());
            out.reserve(word.len() + 2);
            out.extend_from_slice(word);
            out.extend_from_slice(b"\r\n");
        }
        self.queued.push(node);
    }

    /// Runs the same command for each key.
    pub(crate) async fn each(&mut self, command: &'static str, keys: &[Bytes]) -> Result<Vec<Frame>> {
        for key in keys {
            self.push(command, key, &[]);
        }
        self.run().await
    }

    /// Runs the queued commands and then `command`, and returns the reply to `command`.
    pub(super) async fn call(&mut self, command: &'static str, key: &[u8], arguments: &[&[u8]]) -> Result<Frame> {
        self.push(command, key, arguments);
        Ok(self.run().await?.pop().unwrap_or(Frame::Null))
    }

    /// Runs the queued commands. An error reply fails the call, unless it shows that a key has just been deleted or
    /// replaced.
    pub(super) async fn run(&mut self) -> Result<Vec<Frame>> {
        self.run_tolerating(&["WRONGTYPE", "NOGROUP", "ERR no such key", "Existing key has wrong"]).await
    }

    /// Like `run`, but error replies that start with one of `prefixes` are returned as replies instead of failing the
    /// call.
    pub(super) async fn run_tolerating(&mut self, prefixes: &[&str]) -> Result<Vec<Frame>> {
        let used = self.links.iter_mut().zip(self.nodes).filter(|(link, _)| !link.requests.is_empty());
        concurrently(used.map(|(link, node)| link.send(self.session, node, self.db))).await?;
        let mut replies = Vec::with_capacity(self.queued.len());
        for node in self.queued.drain(..) {
            let (connection, ..) = self.links[node].open.as_mut().expect("the request was sent");
            let reply = read_reply(connection).await?;
            if let Frame::Error(message) = &reply {
                if UNAVAILABLE.contains(&message.split(' ').next().unwrap_or_default()) {
                    return Err(connection.failure(message));
                } else if !prefixes.iter().any(|prefix| message.starts_with(prefix)) {
                    return Err(connection.error_reply(message));
                }
            }
            replies.push(reply);
        }
        Ok(replies)
    }
}

impl Link {
    async fn send(&mut self, session: &Session<'_>, node: &Node, db: u16) -> Result<()> {
        if let Some((connection, _, used_at)) = &mut self.open
            && used_at.elapsed() > IDLE_UNTESTED_MAX
            && connection.call(&["PING"]).await.is_err_and(|error| error.is_connection_failure())
        {
            self.open = None;
        }
        let (mut connection, selected) = match self.open.take() {
            Some((connection, selected, _)) => (connection, selected),
            None => (connect(session, node).await?, 0),
        };
        if selected != db {
            connection.call(&["SELECT", &db.to_string()]).await?;
        }
        connection.send(&self.requests).await?;
        self.requests.clear();
        self.requests.shrink_to(2 * capacity::PAGE_BYTES_MAX as usize);
        self.open = Some((connection, db, Instant::now()));
        Ok(())
    }
}

impl Scan {
    /// The next page of keys. None after the last page of the last server.
    pub(crate) async fn next(&mut self, database: &mut Database<'_>) -> Result<Option<Vec<Bytes>>> {
        if self.pages.is_empty() {
            self.fetch_pages(database).await?;
        }
        Ok(self.pages.pop_front())
    }

    async fn fetch_pages(&mut self, database: &mut Database<'_>) -> Result<()> {
        let start = |node| Cursor { node, position: "0".into(), count: SCAN_COUNT_MIN };
        let cursors = self.cursors.get_or_insert_with(|| (0..database.nodes.len()).map(start).collect());
        for Cursor { node, position, count } in cursors.iter() {
            database.push_to(*node, &[b"SCAN", position], &[b"COUNT", count.to_string().as_bytes()]);
        }
        for (cursor, reply) in cursors.iter_mut().zip(database.run().await?) {
            let [position, keys] = reply.elements() else {
                return Err(format!("{}: invalid reply to SCAN", database.nodes[cursor.node].address).into());
            };
            let keys: Vec<Bytes> = keys.elements().iter().map(shared).collect();
            let key_bytes = keys.iter().map(Bytes::len).max().unwrap_or(0) + 32;
            let fitting = database.page_bytes as usize / key_bytes;
            cursor.count = fitting.min(SCAN_COUNT_GROWTH * cursor.count).clamp(SCAN_COUNT_MIN, database.scan_count_max);
            cursor.position = shared(position);
            self.pages.push_back(keys);
        }
        cursors.retain(|cursor| cursor.position != "0");
        Ok(())
    }
}

/// The indexes of the databases that have keys.
pub(crate) fn databases(info: &Fields) -> impl Iterator<Item = u16> {
    info.databases().filter_map(|(db, _)| db.parse().ok())
}

/// The calls of commands that write keys, according to `INFO commandstats`.
pub(super) fn count_writes(stats: &Fields) -> u64 {
    let writes = stats.0.iter().filter(|(name, _)| name.strip_prefix("cmdstat_").is_some_and(writes_keys));
    writes
        .filter_map(|(_, line)| line.strip_prefix("calls=")?.split(',').next()?.parse().ok())
        .fold(0, u64::wrapping_add)
}

fn writes_keys(command: &str) -> bool {
    thread_local!(static TABLE: CommandTable = CommandTable::new(crate::commands::FAMILIES));
    let (name, sub) = command.split_once([' ', '|']).unwrap_or((command, ""));
    TABLE.with(|table| {
        let id = table.lookup(name.as_bytes()).map(|id| table.lookup_sub(id, sub.as_bytes()).unwrap_or(id));
        name != "function" && id.is_some_and(|id| table.entry(id).info().flags.has(Flags::WRITE))
    })
}

/// The bytes of a string reply, without a copy.
pub(super) fn shared(reply: &Frame) -> Bytes {
    if let Frame::SimpleString(bytes) | Frame::BulkString(bytes) = reply { bytes.clone() } else { Bytes::new() }
}

pub(super) fn describe(db: u16, key: &[u8]) -> String {
    format!("the key \"{}\" of database {db}", key.escape_ascii())
}

async fn connect(session: &Session<'_>, node: &Node) -> Result<Connection> {
    let mut connection = session.transfer_connection(&node.address).await?;
    // Reading every key must not change which keys are evicted. NO-TOUCH is optional, because Redis 7.0 lacks it.
    let [info, no_touch] = connection.pipeline([&["INFO", "server"], &["CLIENT", "NO-TOUCH", "ON"]]).await?;
    if Fields::parse(&info?).text("run_id") != node.info.text("run_id") {
        return Err(connection.failure("the server has restarted"));
    }
    optional(no_touch)?;
    // Send READONLY only to a node without slots, because a master with slots must redirect once it has been demoted.
    if node.member.slots.is_empty() {
        connection.call(&["READONLY"]).await?;
    }
    Ok(connection)
}

fn write_header(out: &mut Vec<u8>, kind: u8, number: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Reads one reply. Unlike `Connection::reply`, this accepts values of any size, parses once, and allocates only for
/// arrays.
async fn read_reply(connection: &mut Connection) -> Result<Frame> {
    let mut open = Vec::<(Vec<Frame>, usize)>::new();
    loop {
        let input = &mut connection.input;
        let Some(end) = input.iter().position(|byte| *byte == b'\n').map(|index| index + 1) else {
            connection.fill().await?;
            continue;
        };
        let [kind, text @ .., b'\r', b'\n'] = &input[..end] else { return Err(connection.failure("invalid reply")) };
        let (mut frame, consumed) = match (kind, parse_i64(text)) {
            (b'+', _) if text == b"OK" => (Frame::SimpleString("OK".into()), end),
            (b'+', _) => (Frame::SimpleString(Bytes::copy_from_slice(text)), end),
            (b'-', _) => (Frame::Error(String::from_utf8_lossy(text).into_owned().into()), end),
            (b':', Some(number)) => (Frame::Integer(number), end),
            (b'$' | b'*', Some(-1)) => (Frame::Null, end),
            (b'*', Some(0)) => (Frame::Array(Vec::new()), end),
            (b'*', Some(count @ 1..)) if open.len() < DEPTH_MAX => {
                input.advance(end);
                open.push((Vec::new(), count as usize));
                continue;
            }
            (b'$', Some(length @ 0..)) => {
                input.advance(end);
                while connection.input.len() < length as usize + 2 {
                    connection.fill().await?;
                }
                (Frame::BulkString(connection.input.split_to(length as usize).freeze()), 2)
            }
            _ => return Err(connection.failure("invalid reply")),
        };
        connection.input.advance(consumed);
        loop {
            let Some((elements, _)) = open.last_mut() else { return Ok(frame) };
            elements.push(frame);
            let Some((elements, _)) = open.pop_if(|(elements, count)| elements.len() == *count) else { break };
            frame = Frame::Array(elements);
        }
    }
}
