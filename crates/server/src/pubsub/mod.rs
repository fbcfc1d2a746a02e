//! The pub/sub registry: which clients subscribe to each channel, pattern and shard channel.
//!
//! It does not deliver messages (`dispatch` writes them to the clients found here) or check slots. Called by `commands`
//! and `dispatch`.

mod pattern_search;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::storage::alloc::good_size;

/// A subscriber, identified by its client ID.
pub type Listener = u64;

/// The name of the ACL user who made a subscription. It stays the owner if the client logs in as another user.
pub type Owner = Rc<[u8]>;

/// The subscriptions of one client.
#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    pub channels: BTreeMap<Vec<u8>, Owner>,
    pub patterns: BTreeMap<Vec<u8>, Owner>,
    pub shard_channels: BTreeMap<Vec<u8>, Owner>,
    /// The owner of the latest subscription. Further subscriptions of that user share its allocation.
    last_owner: Owner,
    /// Whether more than one user has subscribed.
    has_mixed_owners: bool,
    /// The total length of all names.
    name_bytes: usize,
}

impl Subscriptions {
    /// Does the client have no subscriptions?
    pub fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty() && self.shard_channels.is_empty()
    }

    /// Adds a subscription of this user. False if it existed; it then keeps its owner.
    pub fn insert(&mut self, kind: Kind, name: &[u8], user: &[u8]) -> bool {
        if self.of(kind).contains_key(name) {
            return false;
        }
        if *self.last_owner != *user {
            self.has_mixed_owners |= !self.is_empty();
            self.last_owner = user.into();
        }
        let owner = self.last_owner.clone();
        self.of(kind).insert(name.to_vec(), owner);
        self.name_bytes += name.len();
        true
    }

    /// Whether any subscription may have another owner than `user`. It takes constant time.
    pub(crate) fn has_had_other_owner(&self, user: &[u8]) -> bool {
        self.has_mixed_owners || *self.last_owner != *user
    }

    pub fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.of(kind).remove(name).is_some() {
            self.name_bytes -= name.len();
        }
    }

    /// The subscriptions of this kind. Changing the returned map directly does not update `memory_bytes`; use `insert`
    /// and `remove` for that.
    pub fn of(&mut self, kind: Kind) -> &mut BTreeMap<Vec<u8>, Owner> {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shard_channels,
        }
    }

    /// The subscription count that replies report: shard channels alone, or channels and patterns together.
    pub fn count_like(&self, kind: Kind) -> usize {
        match kind {
            Kind::Shard => self.shard_channels.len(),
            Kind::Channel | Kind::Pattern => self.channels.len() + self.patterns.len(),
        }
    }

    /// Bytes of memory held.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.name_bytes + 96 * (self.channels.len() + self.patterns.len() + self.shard_channels.len())
    }
}

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A channel by its name.
    Channel,
    /// All channels that match a glob pattern.
    Pattern,
    /// A shard channel, bound to a slot in a cluster.
    Shard,
}

type Listeners = BTreeMap<Vec<u8>, BTreeSet<Listener>>;

/// All subscriptions.
#[derive(Clone, Debug, Default)]
pub struct Pubsub {
    channels: Listeners,
    patterns: Listeners,
    shard_channels: Listeners,
    /// See `memory_bytes`.
    bytes: usize,
}

impl Pubsub {
    fn of_mut(&mut self, kind: Kind) -> &mut Listeners {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shard_channels,
        }
    }

    fn of(&self, kind: Kind) -> &Listeners {
        match kind {
            Kind::Channel => &self.channels,
            Kind::Pattern => &self.patterns,
            Kind::Shard => &self.shard_channels,
        }
    }

    /// Records a subscription.
    pub fn subscribe(&mut self, kind: Kind, name: &[u8], listener: Listener) {
        let listeners = self.of_mut(kind).entry(name.to_vec()).or_default();
        let is_first = listeners.is_empty();
        if listeners.insert(listener) {
            self.bytes += subscription_bytes(name) + if is_first { name_bytes(name) } else { 0 };
        }
    }

    /// Removes a subscription.
    pub fn unsubscribe(&mut self, kind: Kind, name: &[u8], listener: Listener) {
        let all = self.of_mut(kind);
        let Some(listeners) = all.get_mut(name) else { return };
        let mut freed = if listeners.remove(&listener) { subscription_bytes(name) } else { 0 };
        if listeners.is_empty() {
            all.remove(name);
            freed += name_bytes(name);
        }
        self.bytes -= freed;
    }

    /// An estimate of the memory of all subscriptions, here and in the clients' `Subscriptions`.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The listeners of one channel, by its name.
    pub fn listeners(&self, kind: Kind, name: &[u8]) -> Vec<Listener> {
        self.of(kind).get(name).map(|all| all.iter().copied().collect()).unwrap_or_default()
    }

    /// The patterns that match a channel, with their listeners.
    pub(crate) fn matching(&self, channel: &[u8]) -> Vec<(Vec<u8>, Vec<Listener>)> {
        let mut hits = Vec::new();
        pattern_search::visit_matches(&self.patterns, channel, |pattern, listeners| {
            hits.push((pattern.to_vec(), listeners.iter().copied().collect()));
        });
        hits
    }

    /// The number of subscriptions that match a channel.
    pub(crate) fn receiver_count(&self, channel: &[u8]) -> usize {
        self.listeners(Kind::Channel, channel).len()
            + self.matching(channel).iter().map(|(_, listeners)| listeners.len()).sum::<usize>()
    }

    /// The channels or patterns of this kind that have subscribers, each with its subscriber count.
    pub fn names(&self, kind: Kind) -> impl ExactSizeIterator<Item = (&[u8], usize)> {
        self.of(kind).iter().map(|(name, all)| (name.as_slice(), all.len()))
    }

    /// Are there no subscriptions? Publishing then has nothing to do.
    pub fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty() && self.shard_channels.is_empty()
    }
}

/// The memory of a name that has listeners: the name, a B-tree entry, and the first node of its set.
fn name_bytes(name: &[u8]) -> usize {
    good_size(name.len()) + 96 + 112
}

/// The memory of one subscription: the client's copy of the name, and two B-tree entries, one with the owner.
fn subscription_bytes(name: &[u8]) -> usize {
    good_size(name.len()) + 80 + 16
}
