//! Monitored instances, and how their links are opened, used and closed. A server has two links, one for commands and
//! one for hello messages. Another sentinel has one link, which all masters share.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use super::info::{Role, ServerInfo};
use super::{Address, HELLO_CHANNEL, Hello, Output, Period, Sentinel, link_id};
use crate::base::{LinkEnd, LinkId, MonoTime, Now, log};
use crate::resp::client::{REPLY_BYTES_MAX, Reply, write_request};

/// The maximum number of outstanding requests on one link. At the limit, no more are sent.
const ASKED_MAX: usize = 100;
/// Microseconds from one attempt to open a link to the next, unless pings are more frequent.
const RETRY_US: u64 = 250_000;

/// This command and the following ones are sent with a role change. They make the server persist its role, and
/// disconnect its clients so that they rediscover the master.
pub(super) const REWRITE: &[&[u8]] = &[b"CONFIG", b"REWRITE"];
pub(super) const KILL_NORMAL: &[&[u8]] = &[b"CLIENT", b"KILL", b"TYPE", b"normal"];
pub(super) const KILL_PUBSUB: &[&[u8]] = &[b"CLIENT", b"KILL", b"TYPE", b"pubsub"];

/// The number of an instance, never used twice.
pub(super) type InstanceKey = u64;

/// User and password for a watched server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) user: String,
    pub(super) pass: Vec<u8>,
}

/// The request that an expected reply belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The answer is ignored.
    Plain,
    Ping,
    Info,
    /// SENTINEL IS-MASTER-DOWN-BY-ADDR about the master of this name.
    IsDown(String),
}

/// Consecutive refusals that count as evidence of an exit, as in a cluster.
const EXIT_REFUSALS: u32 = 2;

/// Selects one of an instance's links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Channel {
    Command,
    Pubsub,
}

#[derive(Debug, Default)]
pub(super) struct Connection {
    pub(super) link: Option<u64>,
    pub(super) is_open: bool,
    opened: MonoTime,
    /// The IP address that the open connection has reached.
    pub(super) peer_ip: Option<IpAddr>,
    retry_at: MonoTime,
    /// When the pending connection was started, if its target is a hostname.
    pub(super) lookup_since: Option<MonoTime>,
    /// Whether the last connection attempt was to a hostname and reached no host.
    has_lookup_failed: bool,
    /// Whether any bytes have arrived on this link.
    has_replied: bool,
    received: Vec<u8>,
    pub(super) asked: VecDeque<RequestKind>,
}

#[derive(Debug)]
pub(super) struct Instance {
    pub(super) address: Address,
    /// The run ID of a server, or the ID of a sentinel. Empty until it is known.
    pub(super) run_id: String,
    /// The name of the master whose group this server belongs to. None for a sentinel.
    pub(super) master: Option<String>,
    pub(super) credentials: Credentials,
    /// The number of masters that share this sentinel instance.
    pub(super) refs: usize,
    pub(super) command: Connection,
    pub(super) pubsub: Connection,
    /// The local address of the connection to the instance.
    pub(super) local_ip: String,
    /// Since when a ping has had no valid reply, or none could be sent.
    pub(super) ping_unanswered_since: Option<MonoTime>,
    pub(super) last_ping: Option<MonoTime>,
    pub(super) last_ok_reply: MonoTime,
    pub(super) last_reply: MonoTime,
    last_heard: MonoTime,
    pub(super) info_asked: Option<MonoTime>,
    pub(super) info_at: Option<MonoTime>,
    /// When the server was last seen before it restarted.
    pub(super) previous_run_seen: Option<MonoTime>,
    pub(super) info: ServerInfo,
    pub(super) info_text: Vec<u8>,
    pub(super) role_reported: Role,
    pub(super) role_since: MonoTime,
    /// Since when the server has been replying with LOADING.
    pub(super) loading_since: Option<MonoTime>,
    /// Was SCRIPT KILL sent to the busy server?
    pub(super) is_script_killed: bool,
    /// When a working subscription link ended with a clean EOF. None if the server has replied on a newer link.
    eof_at: Option<MonoTime>,
    /// The number of consecutive connections for commands that were refused.
    refusals: u32,
}

impl Instance {
    fn new(address: Address, master: Option<String>, now: MonoTime) -> Instance {
        Instance {
            address,
            run_id: String::new(),
            master,
            credentials: Credentials::default(),
            refs: 1,
            command: Connection::default(),
            pubsub: Connection::default(),
            local_ip: String::new(),
            ping_unanswered_since: Some(now),
            last_ping: None,
            last_ok_reply: now,
            last_reply: now,
            last_heard: now,
            info_asked: None,
            info_at: None,
            previous_run_seen: None,
            info: ServerInfo::default(),
            info_text: Vec::new(),
            role_reported: Role::Master,
            role_since: now,
            loading_since: None,
            is_script_killed: false,
            eof_at: None,
            refusals: 0,
        }
    }

    pub(super) fn connection(&mut self, channel: Channel) -> &mut Connection {
        match channel {
            Channel::Command => &mut self.command,
            Channel::Pubsub => &mut self.pubsub,
        }
    }

    /// Delays new links until this time.
    pub(super) fn delay_links(&mut self, until: MonoTime) {
        self.command.retry_at = until;
        self.pubsub.retry_at = until;
    }

    /// Are all required links open?
    pub(super) fn is_connected(&self) -> bool {
        self.command.is_open && (self.master.is_none() || self.pubsub.is_open)
    }

    /// Has the server's process exited? Refusals alone prove nothing, because a firewall's REJECT rule causes them too.
    /// Such a rule resets the open links or leaves them silent, whereas an exit closes them with a clean EOF.
    pub(super) fn has_exited(&self) -> bool {
        let is_linked = self.command.is_open || self.pubsub.is_open;
        self.eof_at.is_some() && !is_linked && self.refusals >= EXIT_REFUSALS
    }

    /// Microseconds for which the instance has shown no sign of life.
    pub(super) fn silent_us(&self, now: MonoTime) -> u64 {
        self.ping_unanswered_since.map_or(0, |since| now.since(since))
    }
}

/// Appends a request, applying the server's `rename-command` mapping.
fn write_renamed(out: &mut Vec<u8>, renamed: &BTreeMap<String, String>, words: &[&[u8]]) {
    let command = words.first().map(|word| String::from_utf8_lossy(word).to_ascii_uppercase()).unwrap_or_default();
    match renamed.get(&command) {
        Some(to) => write_request(out, &[&[to.as_bytes()], &words[1..]].concat()),
        None => write_request(out, words),
    }
}

impl Sentinel {
    /// Creates the instance for a server to monitor.
    pub(super) fn server_instance(&mut self, name: &str, address: &Address, role: Role) -> InstanceKey {
        let credentials = self.masters.get(name).map(|master| master.credentials.clone()).unwrap_or_default();
        let mut instance = Instance::new(address.clone(), Some(name.to_owned()), self.now.mono);
        instance.credentials = credentials;
        instance.role_reported = role;
        self.add_instance(instance)
    }

    /// Finds or creates the instance for another sentinel, and adds a reference to it.
    pub(super) fn sentinel_instance(&mut self, id: &str, address: &Address) -> InstanceKey {
        let is_it =
            |instance: &Instance| instance.master.is_none() && instance.run_id == id && instance.address == *address;
        if let Some((key, instance)) = self.instances.iter_mut().find(|(_, instance)| is_it(instance)) {
            instance.refs += 1;
            return *key;
        }
        let mut instance = Instance::new(address.clone(), None, self.now.mono);
        id.clone_into(&mut instance.run_id);
        instance.credentials = self.sentinel_credentials();
        self.add_instance(instance)
    }

    /// The credentials with which this sentinel authenticates to other sentinels.
    pub(super) fn sentinel_credentials(&self) -> Credentials {
        let user = self.settings.sentinel_user.clone();
        let pass = self.settings.sentinel_pass.clone();
        let pass = if pass.is_empty() { self.settings.requirepass.clone() } else { pass };
        Credentials { user, pass }
    }

    fn add_instance(&mut self, instance: Instance) -> InstanceKey {
        self.next_number += 1;
        self.instances.insert(self.next_number, instance);
        self.next_number
    }

    /// Releases one master's reference to an instance.
    pub(super) fn release_instance(&mut self, key: InstanceKey) {
        let Some(instance) = self.instances.get_mut(&key) else { return };
        instance.refs -= 1;
        if instance.refs == 0 {
            self.close_link(key, Channel::Command);
            self.close_link(key, Channel::Pubsub);
            self.instances.remove(&key);
        }
    }

    /// Opens missing links, and closes those that have gone silent.
    pub(super) fn maintain_links(&mut self, key: InstanceKey, down_after_us: u64) {
        let now = self.now.mono;
        let reconnect_us = self.period_us(Period::MinLinkReconnect);
        let publish_us = self.period_us(Period::Publish);
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let is_old = |connection: &Connection| connection.is_open && now.since(connection.opened) > reconnect_us;
        let is_unanswered = instance.ping_unanswered_since.is_some_and(|since| now.since(since) > down_after_us / 2);
        let is_stuck = is_unanswered && now.since(instance.last_reply) > down_after_us / 2;
        let close_command = is_old(&instance.command) && is_stuck;
        let close_pubsub = is_old(&instance.pubsub) && now.since(instance.last_heard) > 3 * publish_us;
        let master = instance.master.as_ref().and_then(|name| self.masters.get(name));
        let has_wrong_role =
            master.is_some_and(|master| (master.instance == key) != (instance.role_reported == Role::Master));
        if has_wrong_role || close_command || close_pubsub || !instance.is_connected() {
            let address = instance.address.clone();
            self.distrust(&address);
        }
        if close_command {
            self.close_link(key, Channel::Command);
        }
        if close_pubsub {
            self.close_link(key, Channel::Pubsub);
        }
        self.open_links(key);
    }

    /// Opens the missing links of an instance.
    pub(super) fn open_links(&mut self, key: InstanceKey) {
        self.open_link(key, Channel::Command);
        if self.instances.get(&key).is_some_and(|instance| instance.master.is_some()) {
            self.open_link(key, Channel::Pubsub);
        }
    }

    fn open_link(&mut self, key: InstanceKey, channel: Channel) {
        let now = self.now.mono;
        self.detach_slow_lookup(key, channel);
        let retry_at = now.plus_us(RETRY_US.min(self.period_us(Period::Ping)));
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let Address { host, port } = instance.address.clone();
        let connection = instance.connection(channel);
        // Port 0 is how Redis records a sentinel whose address another one has taken.
        if connection.link.is_some() || connection.retry_at > now || port == 0 {
            return;
        }
        let is_unresolved = connection.has_lookup_failed || self.slow_lookups.values().any(|slow| *slow == host);
        let host = match self.names.last_ip(&host) {
            Some(ip) if is_unresolved => ip.clone(),
            _ => host,
        };
        let lookup_since = host.parse::<IpAddr>().is_err().then_some(now);
        self.next_number += 1;
        let number = self.next_number;
        *connection = Connection { link: Some(number), retry_at, lookup_since, ..Connection::default() };
        self.links.insert(number, (key, channel));
        self.outputs.push_back(Output::Connect { link: link_id(number), host, port });
    }

    fn close_link(&mut self, key: InstanceKey, channel: Channel) {
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let connection = instance.connection(channel);
        let retry_at = connection.retry_at;
        let Some(number) = std::mem::replace(connection, Connection { retry_at, ..Connection::default() }).link else {
            return;
        };
        if channel == Channel::Command {
            instance.ping_unanswered_since.get_or_insert(self.now.mono);
        }
        self.links.remove(&number);
        self.outputs.push_back(Output::Close { link: link_id(number) });
    }

    /// Reopens the links to these instances, for example after a password change.
    pub(super) fn reconnect(&mut self, keys: &[InstanceKey]) {
        for key in keys {
            for channel in [Channel::Command, Channel::Pubsub] {
                self.close_link(*key, channel);
                if let Some(instance) = self.instances.get_mut(key) {
                    instance.connection(channel).retry_at = self.now.mono;
                }
            }
        }
    }

    /// Handles the successful opening of a link, given its remote and local IP addresses.
    pub fn handle_connected(&mut self, now: Now, link: LinkId, peer_ip: IpAddr, local_ip: IpAddr) {
        self.now = now;
        let rechecked = self.complete_recheck(link.number).map(|address| address.host);
        if let Some(host) = self.slow_lookups.remove(&link.number).or(rechecked) {
            return self.finish_lookup(link.number, &host, peer_ip);
        }
        let host =
            self.links.get(&link.number).and_then(|(key, _)| self.instances.get(key)?.address.host.clone().into());
        if let Some(host) = host {
            self.learn_name(&host, peer_ip);
        }
        // The link has been closed if its server turned out to be a duplicate under another name.
        let Some((key, channel)) = self.links.get(&link.number).copied() else { return };
        let short_id = self.id.chars().take(8).collect::<String>();
        let renamed = self.renamed(key);
        let Some(instance) = self.instances.get_mut(&key) else { return };
        instance.local_ip = local_ip.to_canonical().to_string();
        instance.last_heard = now.mono;
        let Credentials { user, pass } = instance.credentials.clone();
        let connection = instance.connection(channel);
        connection.is_open = true;
        connection.opened = now.mono;
        connection.lookup_since = None;
        connection.peer_ip = Some(peer_ip);
        let mut first = Vec::new();
        if !pass.is_empty() {
            first.push(vec![b"AUTH".to_vec(), user.into(), pass]);
            first[0].retain(|word| !word.is_empty());
        }
        // By this name, a master knows that its sentinels would promote a replica that has newer data.
        let role = if channel == Channel::Command { "russet-cmd" } else { "pubsub" };
        first.push(vec!["CLIENT".into(), "SETNAME".into(), format!("sentinel-{short_id}-{role}").into()]);
        if channel == Channel::Pubsub {
            first.push(vec!["SUBSCRIBE".into(), HELLO_CHANNEL.into()]);
        }
        let mut bytes = Vec::new();
        for words in &first {
            let is_subscribe = words[0] == b"SUBSCRIBE";
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            write_renamed(&mut bytes, &renamed, &words);
            if !is_subscribe {
                connection.asked.push_back(RequestKind::Plain);
            }
        }
        self.outputs.push_back(Output::Send { link, bytes });
        if channel == Channel::Command {
            self.ping(key);
            self.ask_info(key);
        }
        self.finish_call();
    }

    /// Handles a link that has closed or failed to open.
    pub fn handle_closed(&mut self, now: Now, link: LinkId, end: LinkEnd) {
        self.now = now;
        self.slow_lookups.remove(&link.number);
        if let Some(address) = self.complete_recheck(link.number) {
            // The recheck failed, so keep rechecking the hostname for as long as DNS fails.
            self.distrust(&address);
        }
        let Some((key, channel)) = self.links.remove(&link.number) else { return };
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let connection = instance.connection(channel);
        // A refused connection shows that the hostname did resolve. Do not fall back to its previous address, which may
        // now belong to another server.
        let has_lookup_failed = connection.lookup_since.is_some() && end != LinkEnd::Refused;
        // `CLIENT KILL TYPE normal` closes the command link of a running server, but not its subscription.
        let is_clean_eof = channel == Channel::Pubsub && connection.has_replied && end == LinkEnd::Eof;
        *connection = Connection { retry_at: connection.retry_at, has_lookup_failed, ..Connection::default() };
        if is_clean_eof {
            instance.eof_at = Some(now.mono);
        }
        if channel == Channel::Command {
            // A link can fail while its server is healthy, so the timeout starts now, not at the last reply.
            instance.ping_unanswered_since.get_or_insert(now.mono);
            instance.refusals = if end == LinkEnd::Refused { instance.refusals.saturating_add(1) } else { 0 };
        }
        self.finish_call();
    }

    /// Handles bytes received on a link, split at any point.
    pub fn handle_received(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        self.now = now;
        let Some((key, channel)) = self.links.get(&link.number).copied() else { return };
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let opened = instance.connection(channel).opened;
        if instance.eof_at.is_some_and(|eof_at| eof_at <= opened) {
            instance.eof_at = None;
        }
        let connection = instance.connection(channel);
        connection.has_replied = true;
        connection.received.extend_from_slice(bytes);
        let received = std::mem::take(&mut connection.received);
        let mut done = 0;
        let mut is_broken = false;
        // Handling a reply may close its link.
        while self.links.contains_key(&link.number) {
            match Reply::parse(&received[done..]) {
                Ok(Some((reply, length))) => {
                    done += length;
                    match channel {
                        Channel::Command => self.handle_command_reply(key, &reply),
                        Channel::Pubsub => self.handle_pubsub_message(key, &reply),
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    is_broken = true;
                    break;
                }
            }
        }
        if is_broken || received.len() - done > 2 * REPLY_BYTES_MAX {
            let address = self.instances.get(&key).map(|instance| instance.address.to_string()).unwrap_or_default();
            log::warning(&format!("Protocol error in a reply from {address}; closing the link"));
            self.close_link(key, channel);
        } else if self.links.contains_key(&link.number)
            && let Some(instance) = self.instances.get_mut(&key)
        {
            instance.connection(channel).received = received[done..].to_vec();
        }
        self.finish_call();
    }

    fn handle_pubsub_message(&mut self, key: InstanceKey, reply: &Reply) {
        let Some(instance) = self.instances.get_mut(&key) else { return };
        instance.last_heard = self.now.mono;
        if instance.pubsub.asked.pop_front().is_some() {
            return;
        }
        // SUBSCRIBE was refused, so nothing will arrive on this link.
        if let Reply::Error(_) = reply {
            self.close_link(key, Channel::Pubsub);
            return;
        }
        let Reply::Array(parts) = reply else { return };
        let [kind, _, Reply::Bulk(text)] = parts.as_slice() else { return };
        if kind.text() != Some(b"message") {
            return;
        }
        if text == super::SAVED_AT_EXIT {
            instance.info.absent_files = 0;
        } else if let Some(payload) = text.strip_prefix(super::SYNC_REPLICATION_PREFIX) {
            self.handle_sync_replication_request(key, payload);
        } else if let Some(hello) = Hello::parse(text) {
            self.apply_hello(&hello);
        }
    }

    fn handle_command_reply(&mut self, key: InstanceKey, reply: &Reply) {
        let now = self.now.mono;
        let Some(instance) = self.instances.get_mut(&key) else { return };
        match (instance.command.asked.pop_front(), reply) {
            (Some(RequestKind::Ping), _) => {
                instance.last_reply = now;
                let is_loading = matches!(reply, Reply::Error(line) if line.starts_with(b"LOADING"));
                instance.loading_since = is_loading.then(|| instance.loading_since.unwrap_or(now));
                let is_alive = match reply {
                    Reply::Simple(text) => text == b"PONG",
                    Reply::Error(line) => is_loading || line.starts_with(b"MASTERDOWN"),
                    _ => false,
                };
                if is_alive {
                    instance.last_ok_reply = now;
                    instance.ping_unanswered_since = None;
                    instance.is_script_killed = false;
                } else if matches!(reply, Reply::Error(line) if line.starts_with(b"BUSY")) {
                    self.kill_script(key);
                }
            }
            (Some(RequestKind::Info), Reply::Bulk(text)) => self.handle_info(key, text),
            (Some(RequestKind::IsDown(name)), Reply::Array(parts)) => self.handle_is_down_reply(&name, key, parts),
            _ => {}
        }
    }

    /// Sends SCRIPT KILL to a server that counts as down because a script keeps it busy.
    fn kill_script(&mut self, key: InstanceKey) {
        let is_down = self.masters.values().any(|master| master.is_member_sdown(key));
        let Some(instance) = self.instances.get_mut(&key) else { return };
        if is_down && !instance.is_script_killed {
            instance.is_script_killed = true;
            self.ask_plain(key, &[b"SCRIPT", b"KILL"]);
        }
    }

    /// Sends a request on an instance's command link. Returns false, and sends nothing, if the link is not open or has
    /// `ASKED_MAX` outstanding requests.
    pub(super) fn ask(&mut self, key: InstanceKey, question: RequestKind, words: &[&[u8]]) -> bool {
        let renamed = self.renamed(key);
        let Some(instance) = self.instances.get_mut(&key) else { return false };
        let Some(number) = instance.command.link else { return false };
        if !instance.command.is_open {
            return false;
        }
        if instance.command.asked.len() >= ASKED_MAX {
            return false;
        }
        instance.command.asked.push_back(question);
        let mut bytes = Vec::new();
        write_renamed(&mut bytes, &renamed, words);
        self.outputs.push_back(Output::Send { link: link_id(number), bytes });
        true
    }

    /// The instance's `rename-command` mapping.
    fn renamed(&self, key: InstanceKey) -> BTreeMap<String, String> {
        let name = self.instances.get(&key).and_then(|instance| instance.master.as_ref());
        name.and_then(|name| self.masters.get(name)).map(|master| master.renamed.clone()).unwrap_or_default()
    }

    pub(super) fn ask_plain(&mut self, key: InstanceKey, words: &[&[u8]]) -> bool {
        self.ask(key, RequestKind::Plain, words)
    }

    pub(super) fn ping(&mut self, key: InstanceKey) {
        let now = self.now.mono;
        if self.ask(key, RequestKind::Ping, &[b"PING"])
            && let Some(instance) = self.instances.get_mut(&key)
        {
            instance.last_ping = Some(now);
            instance.ping_unanswered_since.get_or_insert(now);
        }
    }

    pub(super) fn ask_info(&mut self, key: InstanceKey) {
        let now = self.now.mono;
        let is_server = self.instances.get(&key).is_some_and(|instance| instance.master.is_some());
        if is_server
            && self.ask(key, RequestKind::Info, &[b"INFO"])
            && let Some(instance) = self.instances.get_mut(&key)
        {
            instance.info_asked = Some(now);
        }
    }

    /// Makes the server `key` a replica of `master`, or a master if `master` is None. Its clients are disconnected, so
    /// that they query a sentinel for the current master. Returns false if the request could not be sent.
    pub(super) fn send_slaveof(&mut self, key: InstanceKey, master: Option<&Address>) -> bool {
        let (host, port) = master
            .map_or(("NO".to_owned(), "ONE".to_owned()), |address| (address.host.clone(), address.port.to_string()));
        let slaveof: &[&[u8]] = &[b"SLAVEOF", host.as_bytes(), port.as_bytes()];
        self.send_transaction(key, &[slaveof, REWRITE, KILL_NORMAL, KILL_PUBSUB])
    }

    /// Sends `requests` between MULTI and EXEC. Returns false, and sends nothing, if the command link is not open or
    /// has too many outstanding requests.
    pub(super) fn send_transaction(&mut self, key: InstanceKey, requests: &[&[&[u8]]]) -> bool {
        let has_room = |instance: &Instance| {
            instance.command.is_open && instance.command.asked.len() + requests.len() + 3 < ASKED_MAX
        };
        if !self.instances.get(&key).is_some_and(has_room) {
            return false;
        }
        self.ask_plain(key, &[b"MULTI"]);
        for words in requests {
            self.ask_plain(key, words);
        }
        self.ask_plain(key, &[b"EXEC"]);
        // The change is confirmed by the server's INFO, not by its reply.
        self.ask_info(key);
        true
    }
}
