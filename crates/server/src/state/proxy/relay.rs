//! One client's subscriptions to messages that the cluster bus does not carry to every node: shard channels and
//! keyspace notifications. The relay subscribes to them on each relevant master over a dedicated link, and updates
//! these subscriptions when the topology changes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::link::Identity;
use super::part::Lane;
use super::pool::Pool;
use super::{View, frame};
use crate::base::{MonoTime, Slot};
use crate::cluster::NodeKey;
use crate::pubsub::{Kind, Subscriptions};
use crate::resp::Proto;
use crate::state::ClientIndex;

/// An estimate of the memory of a set's entry, without its name.
const ENTRY_BYTES: usize = 80;

type Topic = (Kind, Vec<u8>);

pub(super) struct Relay {
    /// Since when a subscription has been waiting for confirmation from its masters.
    pub(crate) pending_since: Option<MonoTime>,
    /// The error from a master that has rejected a link since `pending_since`.
    pub(crate) rejection: Option<String>,
    /// Whether some master may be missing a subscription.
    pub(crate) is_incomplete: bool,
    index: ClientIndex,
    identity: Rc<Identity>,
    topics: BTreeSet<Topic>,
    topic_bytes: usize,
    feeds: BTreeMap<NodeKey, Feed>,
    /// The push messages received in this turn.
    messages: Vec<Vec<u8>>,
    message_bytes: usize,
}

struct Feed {
    link: u64,
    topics: BTreeSet<Topic>,
}

/// Does a client of the proxy port get these messages from the masters instead of from its node?
pub fn is_relayed(kind: Kind, name: &[u8]) -> bool {
    const PREFIXES: [&[u8]; 5] = [b"__keyspace", b"__keyevent", b"__key*", b"__key?", b"__subkey"];
    kind == Kind::Shard || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

impl Relay {
    pub(crate) fn new(index: ClientIndex) -> Relay {
        Relay {
            pending_since: None,
            rejection: None,
            is_incomplete: false,
            index,
            identity: Rc::new(Identity { proto: Proto::Resp3, ..Identity::default() }),
            topics: BTreeSet::new(),
            topic_bytes: 0,
            feeds: BTreeMap::new(),
            messages: Vec::new(),
            message_bytes: 0,
        }
    }

    /// Resubscribes as this user if the client has authenticated as a different one.
    pub(crate) fn set_user(&mut self, pool: &mut Pool, view: View<'_>, user: &[u8]) {
        if self.identity.user != user {
            self.identity = Rc::new(Identity { proto: Proto::Resp3, user: user.to_vec(), ..Identity::default() });
            for link in self.links() {
                drop(pool.close(link));
            }
            self.repair(pool, view);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = u64> {
        self.feeds.values().map(|feed| feed.link)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.topic_bytes * (1 + self.feeds.len()) + self.message_bytes
    }

    /// Adds a subscription. Returns whether its masters have confirmed it.
    pub(crate) fn subscribe(&mut self, pool: &mut Pool, view: View<'_>, topic: Topic) -> bool {
        if self.topics.insert(topic.clone()) {
            self.topic_bytes += topic.1.len() + ENTRY_BYTES;
            self.request(pool, view, &topic);
        }
        // A failed master produces no notifications, so it is skipped. `repair` subscribes there when it recovers.
        let is_needed = |master: &&NodeKey| {
            topic.0 == Kind::Shard || view.nodes.get(**master).is_some_and(|node| !node.is_suspect())
        };
        masters_of(view, &topic).iter().filter(is_needed).all(|master| {
            let feed = self.feeds.get(master).filter(|feed| feed.topics.contains(&topic));
            feed.and_then(|feed| pool.get(feed.link)).is_some_and(|link| link.is_idle())
        })
    }

    pub(crate) fn unsubscribe(&mut self, pool: &mut Pool, topic: &Topic) {
        if self.topics.remove(topic) {
            self.topic_bytes -= topic.1.len() + ENTRY_BYTES;
        }
        for feed in self.feeds.values_mut() {
            if feed.topics.remove(topic) {
                send(pool, feed.link, "UNSUBSCRIBE", topic);
            }
        }
    }

    /// Subscribes on the current masters, and closes the links to former masters.
    pub(crate) fn repair(&mut self, pool: &mut Pool, view: View<'_>) {
        self.is_incomplete = false;
        self.feeds.retain(|&node, feed| {
            if view.nodes.get(node).is_none_or(|node| node.slot_count == 0) {
                pool.close(feed.link);
            }
            pool.get(feed.link).is_some()
        });
        let topics = std::mem::take(&mut self.topics);
        for topic in &topics {
            self.request(pool, view, topic);
        }
        self.topics = topics;
    }

    pub(crate) fn handle_push(&mut self, node: NodeKey, push: &[u8]) {
        match label_and_name(push) {
            // A master cancels the subscriptions for a slot that it has lost.
            (b"sunsubscribe", name) => {
                let topic = (Kind::Shard, name.to_vec());
                self.is_incomplete |= self.feeds.get_mut(&node).is_some_and(|feed| feed.topics.remove(&topic));
            }
            (label, _) if label.ends_with(b"message") => {
                self.message_bytes += push.len() * 5 / 4 + ENTRY_BYTES;
                self.messages.push(push.to_vec());
            }
            _ => {}
        }
    }

    /// Takes the received push messages. Messages for subscriptions that are not yet confirmed, or already cancelled,
    /// are dropped.
    pub(crate) fn take_messages(&mut self, confirmed: Option<&Subscriptions>) -> Vec<Vec<u8>> {
        self.messages.retain(|push| {
            confirmed.is_some_and(|all| match label_and_name(push) {
                (b"smessage", name) => all.shard_channels.contains_key(name),
                (b"pmessage", name) => all.patterns.contains_key(name),
                (_, name) => all.channels.contains_key(name),
            })
        });
        self.message_bytes = 0;
        std::mem::take(&mut self.messages)
    }

    fn request(&mut self, pool: &mut Pool, view: View<'_>, topic: &Topic) {
        for master in masters_of(view, topic) {
            if !self.feeds.contains_key(&master)
                && let Some(link) = pool.acquire(view, master, &self.identity, Lane::Exclusive)
            {
                if let Some(link) = pool.get(link) {
                    link.subscriber = Some(self.index);
                }
                self.feeds.insert(master, Feed { link, topics: BTreeSet::new() });
            }
            match self.feeds.get_mut(&master) {
                Some(feed) if !feed.topics.contains(topic) => {
                    feed.topics.insert(topic.clone());
                    send(pool, feed.link, "SUBSCRIBE", topic);
                }
                Some(_) => {}
                None => self.is_incomplete = true,
            }
        }
    }
}

fn masters_of(view: View<'_>, (kind, name): &Topic) -> Vec<NodeKey> {
    match kind {
        Kind::Shard => view.nodes.owner(Slot::of_key(name)).into_iter().collect(),
        Kind::Channel | Kind::Pattern => view.masters().map(|(key, _)| key).collect(),
    }
}

fn send(pool: &mut Pool, link: u64, verb: &str, (kind, name): &Topic) {
    let prefix = match kind {
        Kind::Channel => "",
        Kind::Pattern => "P",
        Kind::Shard => "S",
    };
    if let Some(link) = pool.writable(link) {
        link.push_subscription(&[format!("{prefix}{verb}").as_bytes(), name]);
    }
}

fn label_and_name(push: &[u8]) -> (&[u8], &[u8]) {
    let mut texts = frame::elements(push).map(frame::text);
    (texts.next().unwrap_or_default(), texts.next().unwrap_or_default())
}
