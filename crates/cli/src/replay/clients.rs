//! The connections that stand for the recorded clients.

use std::collections::BTreeMap;

use super::Pair;
use super::connections::Connections;
use super::link::{Link, Target};
use super::reply::Reply;
use super::request::Key;
use crate::admin::Result;
use crate::resp::Proto;
use crate::resp::client::write_request;

/// Disconnections are not logged, so at this number the client that has been idle for longest is closed. Each client has
/// up to four descriptors, and a process may usually have 1,024.
const CLIENTS_MAX: usize = 200;
/// The argument of the PING that follows a subscriber's command. Its reply ends that command's replies.
const MARKER: &[u8] = b"russet-replay-marker";
/// A subscription's further confirmations are not compared.
const CONFIRMATION_BYTES_MAX: usize = 1 << 20;

pub(super) struct Clients {
    pub(super) connections: Connections,
    targets: Pair<Target>,
    /// The protocol of the connections that began before the recording.
    earlier_protocol: Proto,
    by_address: BTreeMap<Vec<u8>, Client>,
    use_count: u64,
}

pub(super) struct Client {
    pub(super) links: Pair<Link>,
    /// None if a transaction may have selected another database.
    pub(super) db: Option<u16>,
    pub(super) watch: Option<Watch>,
    /// Subscriptions have their own connections. A new client may get the address of a subscriber, and all clients of a
    /// Unix socket have one address.
    subscriber: Option<Pair<Link>>,
    /// Whether the tool has switched `links` to RESP3.
    is_upgraded: bool,
    last_use: u64,
}

pub(super) struct Watch {
    pub(super) keys: Vec<Key>,
    /// The number of realignments before WATCH. A later one may abort the transaction on only one server.
    pub(super) realignment_count: u64,
    /// Whether WATCH was refused, or a key may have expired for only one server's WATCH.
    pub(super) is_ambiguous: bool,
}

impl Clients {
    pub(super) fn new(targets: Pair<Target>, earlier_protocol: Proto) -> Clients {
        Clients {
            connections: Connections::default(),
            targets,
            earlier_protocol,
            by_address: BTreeMap::new(),
            use_count: 0,
        }
    }

    /// Connects the client if it is new.
    pub(super) fn at(&mut self, address: &[u8]) -> Result<&mut Client> {
        if !self.by_address.contains_key(address) {
            if self.by_address.len() == CLIENTS_MAX {
                self.close_idlest()?;
            }
            let links = connect(&self.targets)?;
            let client = Client { links, db: Some(0), watch: None, subscriber: None, is_upgraded: false, last_use: 0 };
            self.by_address.insert(address.to_vec(), client);
        }
        let client = self.by_address.get_mut(address).expect("the client was added");
        // A connection's first commands need not show that it began earlier.
        if self.earlier_protocol == Proto::Resp3 && !client.is_upgraded && self.connections.began_earlier(address) {
            client.links.reference.require(&[b"HELLO", b"3"])?;
            client.links.candidate.require(&[b"HELLO", b"3"])?;
            client.is_upgraded = true;
        }
        self.use_count += 1;
        client.last_use = self.use_count;
        Ok(client)
    }

    pub(super) fn watched_keys(&self, address: &[u8]) -> &[Key] {
        let watch = self.by_address.get(address).and_then(|client| client.watch.as_ref());
        watch.map_or(&[], |watch| &watch.keys)
    }

    pub(super) fn close(&mut self, address: &[u8]) -> Result<()> {
        let subscriber = self.by_address.remove(address).and_then(|client| client.subscriber);
        let Some(mut links) = subscriber else { return Ok(()) };
        // The servers notice a close at different times, which would change the replies of PUBLISH.
        for link in [&mut links.reference, &mut links.candidate] {
            call_as_subscriber(link, &[&[b"UNSUBSCRIBE"], &[b"PUNSUBSCRIBE"], &[b"SUNSUBSCRIBE"]])?;
        }
        Ok(())
    }

    /// Sends a command of the SUBSCRIBE family. Returns each server's confirmations.
    pub(super) fn subscribe(&mut self, address: &[u8], words: &[&[u8]]) -> Result<Pair<Reply>> {
        let mut links = match self.at(address)?.subscriber.take() {
            Some(links) => links,
            None => connect(&self.targets)?,
        };
        let reference = call_as_subscriber(&mut links.reference, &[words])?;
        let candidate = call_as_subscriber(&mut links.candidate, &[words])?;
        self.at(address)?.subscriber = Some(links);
        Ok(Pair { reference, candidate })
    }

    /// Discards the messages that the servers hold for the subscribers.
    pub(super) fn drain_subscribers(&mut self) -> Result<()> {
        for links in self.by_address.values_mut().filter_map(|client| client.subscriber.as_mut()) {
            call_as_subscriber(&mut links.reference, &[])?;
            call_as_subscriber(&mut links.candidate, &[])?;
        }
        Ok(())
    }

    fn close_idlest(&mut self) -> Result<()> {
        let idlest = self.by_address.iter().min_by_key(|(_, client)| client.last_use);
        match idlest.map(|(address, _)| address.clone()) {
            Some(address) => self.close(&address),
            None => Ok(()),
        }
    }
}

fn connect(targets: &Pair<Target>) -> Result<Pair<Link>> {
    Ok(Pair { reference: targets.reference.connect()?, candidate: targets.candidate.connect()? })
}

/// Returns the first error, or else an array of all replies that are no messages.
fn call_as_subscriber(link: &mut Link, commands: &[&[&[u8]]]) -> Result<Reply> {
    let mut requests = Vec::new();
    for words in commands {
        write_request(&mut requests, words);
    }
    write_request(&mut requests, &[b"PING", MARKER]);
    link.send(&requests)?;
    let mut confirmations = Vec::new();
    let mut bytes = 0;
    loop {
        let reply = link.reply()?;
        let elements = reply.elements();
        let kind = elements.first().map_or(&[][..], Reply::text);
        if kind == b"pong" || reply.text() == MARKER {
            let error = confirmations.iter().find(|reply: &&Reply| reply.is_error()).cloned();
            return Ok(error.unwrap_or_else(|| Reply::array(&confirmations)));
        }
        if !kind.ends_with(b"message") && !reply.is_too_large() && bytes < CONFIRMATION_BYTES_MAX {
            bytes += reply.byte_count();
            confirmations.push(reply);
        }
    }
}
