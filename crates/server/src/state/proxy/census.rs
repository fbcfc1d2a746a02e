//! The keyspace section of INFO for the whole cluster. A node with a proxy port polls the masters, so INFO never waits.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::link::Identity;
use super::part::Lane;
use super::pool::Pool;
use super::{View, frame};
use crate::base::MonoTime;
use crate::cluster::{MYSELF, Node, NodeKey};

/// The minimum interval between polls, in microseconds. The interval grows with the number of masters.
const PERIOD_US_MIN: u64 = 1_000_000;
const PERIOD_US_PER_MASTER: u64 = 100_000;

/// The fields `keys`, `expires`, `avg_ttl` and `subexpiry` of each database.
type Figures = BTreeMap<u16, [u64; 4]>;

#[derive(Default)]
pub(super) struct Census {
    /// One report per shard, keyed by the sending node, because a shard ID is provisional until it has been announced
    /// on the bus.
    reports: BTreeMap<NodeKey, Figures>,
    next_at: MonoTime,
}

impl Census {
    pub(crate) fn poll(&mut self, pool: &mut Pool, view: View<'_>) {
        if view.now < self.next_at {
            return;
        }
        self.next_at = view.now.plus_us(PERIOD_US_MIN.max(view.masters().count() as u64 * PERIOD_US_PER_MASTER));
        let identity = Rc::new(Identity::of_node(view.config));
        for (master, _) in view.masters().filter(|&(key, _)| key != MYSELF) {
            if let Some(link) = pool.acquire(view, master, &identity, Lane::Shared).and_then(|link| pool.writable(link))
            {
                link.push_census(view.now);
            }
        }
    }

    pub(crate) fn handle_reply(&mut self, view: View<'_>, node: NodeKey, reply: &[u8]) {
        let Some(sender) = view.nodes.get(node) else { return };
        self.reports.retain(|&key, _| {
            view.nodes.get(key).is_some_and(|other| other.shard_id != sender.shard_id || other.slot_count > 0)
        });
        self.reports.insert(node, parse(&String::from_utf8_lossy(frame::text(reply))));
    }

    /// The keyspace statistics of a master. Just after a failover, these are the statistics of its predecessor.
    fn figures_of(&self, view: View<'_>, key: NodeKey, master: &Node) -> Option<&Figures> {
        let shard = view.nodes.iter().filter(|(_, node)| node.shard_id == master.shard_id).map(|(key, _)| key);
        std::iter::once(key).chain(shard).find_map(|key| self.reports.get(&key))
    }

    /// The cluster-wide lines of the keyspace section. `own` holds this node's lines.
    pub(crate) fn total(&self, view: View<'_>, own: &str) -> String {
        let own = parse(own);
        let mut totals = BTreeMap::<u16, [u128; 4]>::new();
        let shards = view
            .masters()
            .filter_map(|(key, node)| if key == MYSELF { Some(&own) } else { self.figures_of(view, key, node) });
        for (&db, figures) in shards.flatten() {
            let [keys, expires, avg_ttl, subexpiry] = figures.map(u128::from);
            for (total, value) in
                totals.entry(db).or_default().iter_mut().zip([keys, expires, avg_ttl * expires, subexpiry])
            {
                *total = total.saturating_add(value);
            }
        }
        let line = |(db, [keys, expires, ttl, subexpiry]): (u16, [u128; 4])| {
            format!("db{db}:keys={keys},expires={expires},avg_ttl={},subexpiry={subexpiry}\r\n", ttl / expires.max(1))
        };
        totals.into_iter().map(line).collect()
    }
}

fn parse(section: &str) -> Figures {
    let parse_line = |line: &str| {
        let (db, fields) = line.strip_prefix("db")?.split_once(':')?;
        let mut values = fields.split(',').map(|field| field.split_once('=')?.1.parse().ok());
        Some((db.parse().ok()?, [(); 4].map(|()| values.next().flatten().unwrap_or(0))))
    };
    section.lines().filter_map(parse_line).collect()
}
