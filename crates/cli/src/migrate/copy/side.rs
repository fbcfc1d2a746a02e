//! Finds the masters of the source and of the target, and notices when they change.

use std::cell::{Cell, OnceCell};
use std::time::{Duration, Instant};

use futures_util::future::try_join;

use crate::admin::address::Address;
use crate::admin::{Client, Error, ErrorKind, Fault, Fields, FrameExt, Node, Result, bail};
use crate::endpoint::Endpoint;
use crate::key_scan;
use crate::migrate::compatibility::BITMAP_DIRECTIVE;
use crate::migrate::facts::{is_master, is_same, optional};
use crate::migrate::layout::SWAP_HINT;
use crate::migrate::sentinel::Sentinel;
use crate::migrate::value::unix_ms;
use crate::session::{Deadline, Options, Session, concurrently, unacknowledged_bytes};
use russet_protocols::cluster::SlotSet;

pub(super) struct Side<'a> {
    pub(super) session: Session<'a>,
    pub(super) seed: &'a Address,
    master_name: Option<&'a str>,
    /// Set if the seed is a sentinel.
    sentinel: OnceCell<Sentinel>,
    /// The shortest time that reading a clock has taken.
    round_trip: Cell<Option<Duration>>,
}

pub(super) struct Masters {
    pub(super) source: Vec<Node>,
    pub(super) target: Vec<Node>,
    /// The addresses at which the source, and then the target, can be found again. Each list has the seed address and,
    /// for a cluster, all its nodes.
    pub(super) addresses: [Vec<Address>; 2],
}

/// The state of one master of the source when it was last queried.
pub(super) struct MasterState {
    run_id: String,
    slots: Box<SlotSet>,
    key_count: u64,
}

/// A server's clock, which is used because the tool's own clock may be wrong.
pub(super) struct Clock {
    unix_ms: i64,
    read_at: Instant,
    pub(super) error_ms: u64,
}

impl Masters {
    pub(super) async fn find(source: &Side<'_>, target: &Side<'_>) -> Result<Masters> {
        let deadline = &mut Deadline::after(0);
        Masters::new(source.find(source.seed, deadline).await?, target.find(target.seed, deadline).await?)
    }

    pub(super) async fn find_again(&self, source: &Side<'_>, target: &Side<'_>) -> Result<Masters> {
        Masters::new(source.await_any(&self.addresses[0]).await?, target.await_any(&self.addresses[1]).await?)
    }

    /// The current state of the source's masters and of the target's.
    pub(super) async fn refresh(&self, source: &Side<'_>, target: &Side<'_>) -> Result<(Vec<Node>, Vec<Node>)> {
        try_join(source.refresh(&self.source), target.refresh(&self.target)).await
    }

    fn new((source, from): (Vec<Node>, Vec<Address>), (target, to): (Vec<Node>, Vec<Address>)) -> Result<Masters> {
        if let Some(node) = source.iter().find(|node| target.iter().any(|other| is_same(node, other))) {
            bail!("the source and the target are the same server, {}", node.address);
        }
        Ok(Masters { source, target, addresses: [from, to] })
    }
}

impl<'a> Side<'a> {
    /// Creates one side of the copy. A URL's credentials are sent only to its own side. If only the other side has a
    /// TLS URL, the TLS options apply only to that side, unless `--tls` is given.
    pub(super) fn new(
        options: &'a Options,
        own: &'a Endpoint,
        other: &Endpoint,
        master_name: Option<&'a str>,
    ) -> Result<Side<'a>> {
        if let Some(db @ 1..) = own.db {
            bail!("remove /{db} from the URL, and select or map databases with --db");
        }
        let mut dialer = options.connection.dialer(&options.connection.server_config()?, &[own])?;
        if other.tls && !own.tls && !options.connection.tls {
            dialer = dialer.without_tls();
        }
        let session = Session { options, client: Client::new(Box::new(dialer.clone())), dialer };
        Ok(Side { session, seed: &own.address, master_name, sentinel: OnceCell::new(), round_trip: Cell::new(None) })
    }

    /// Queries the masters again, with `INFO commandstats`, and fails if one has restarted, failed over or migrated slots.
    pub(super) async fn refresh(&self, masters: &[Node]) -> Result<Vec<Node>> {
        let queries = masters.iter().map(async |old| {
            let client = &self.session.client;
            let [stats, info] = client.pipeline(&old.address, [&["INFO", "commandstats"], &["INFO"]]).await?;
            let mut new = Node::query_with_info(client, &old.address, Fields::parse(&info?)).await?;
            new.info.0.append(&mut Fields::parse(&stats?).0);
            self.complete(&mut new).await?;
            // For some seconds after a failover by sentinels, the former master still reports that role.
            let is_replaced = match self.sentinel.get() {
                Some(sentinel) => sentinel.master(&self.session).await.is_ok_and(|address| address != old.address),
                None => false,
            };
            if is_replaced || !is_same(old, &new) || !is_stable_master(&new) || old.member.slots != new.member.slots {
                return Err(unavailable(format!("{} has restarted, failed over or migrated slots", old.address)));
            }
            Ok(new)
        });
        concurrently(queries).await
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip.get().unwrap_or_default()
    }

    pub(super) async fn clock(&self, node: &Node) -> Result<Clock> {
        let client = &self.session.client;
        let asked_at = Instant::now();
        let unix_ms = match client.fields(&node.address, &["INFO", "server"]).await?.number("server_time_usec") {
            0 => unix_ms(&client.call(&node.address, &["TIME"]).await?),
            microseconds => (microseconds / 1000) as i64,
        };
        let elapsed = asked_at.elapsed();
        self.round_trip.set(Some(self.round_trip.get().map_or(elapsed, |shortest| shortest.min(elapsed))));
        Ok(Clock { unix_ms, read_at: Instant::now(), error_ms: elapsed.as_millis() as u64 })
    }

    /// None if the server refuses COMMAND INFO, or replies with an empty array. An unknown command has a null element.
    pub(super) async fn has_command(&self, node: &Node, name: &str) -> Result<Option<bool>> {
        if name == BITMAP_DIRECTIVE {
            let reply = optional(self.session.client.call(&node.address, &["CONFIG", "GET", name]).await)?;
            return Ok(reply.map(|reply| !reply.elements().is_empty()));
        }
        let reply = optional(self.session.client.call(&node.address, &["COMMAND", "INFO", name]).await)?;
        let description = reply.as_ref().and_then(|reply| reply.elements().first());
        Ok(description.map(|description| !description.elements().is_empty()))
    }

    /// Waits until the connected replicas have acknowledged all writes.
    pub(super) async fn await_replicas(&self, masters: &[Node]) -> Result<()> {
        let waits = self.refresh(masters).await?.into_iter().map(async |Node { address, mut info, .. }| {
            let goal = info.number("master_repl_offset");
            let mut deadline = self.session.options.deadline();
            while let missing @ 1.. = unacknowledged_bytes(&info, goal) {
                deadline.approach(missing);
                deadline.observe(&info);
                deadline.pause(&format!("a replica of {address} has not caught up")).await?;
                info = self.session.client.fields(&address, &["INFO", "replication"]).await?;
            }
            Ok(())
        });
        concurrently(waits).await.map(drop)
    }

    /// Asks for the role and the databases with other commands if INFO omits them, as on some managed services.
    async fn complete(&self, Node { address, info, .. }: &mut Node) -> Result<()> {
        let client = &self.session.client;
        if info.text("role").is_empty() {
            // A server that hides its role is taken at the operator's word. As a target, a replica refuses the writes.
            let role = optional(client.call(address, &["ROLE"]).await)?;
            let role = role.and_then(|role| role.elements().first().map(FrameExt::text));
            info.0.insert("role".to_owned(), role.unwrap_or("master".to_owned()));
        }
        key_scan::complete_databases(client, address, info).await
    }

    async fn await_any(&self, seeds: &[Address]) -> Result<(Vec<Node>, Vec<Address>)> {
        let mut deadline = self.session.options.deadline();
        let mut seeds = seeds.iter().cycle();
        loop {
            self.session.client.close_idle();
            match self.find(seeds.next().unwrap_or(self.seed), &mut deadline).await {
                Err(error) => deadline.retry(error).await?,
                found => return found,
            }
        }
    }

    async fn find(&self, seed: &Address, deadline: &mut Deadline) -> Result<(Vec<Node>, Vec<Address>)> {
        let session = &self.session;
        let mut addresses = vec![seed.clone()];
        let mut masters = vec![Node::query_any(&session.client, seed).await?];
        if masters[0].is_sentinel() {
            let found = Sentinel::find(session, seed, self.master_name).await?;
            let address = self.sentinel.get_or_init(|| found).master(session).await?;
            masters[0] = Node::query_any(&session.client, &address).await?;
        } else if !masters[0].is_standalone() {
            let survey = session.survey(seed).await?;
            if !survey.uncovered_slots().is_empty() {
                return Err(unavailable(format!(
                    "the cluster of {seed} does not cover all slots; new nodes need `russet cluster create`"
                )));
            }
            addresses.extend(survey.reachable().map(|node| node.address.clone()));
            masters = survey.nodes.into_iter().filter(|node| !node.member.slots.is_empty()).collect();
        }
        deadline.observe_nodes(&masters);
        masters.iter().try_for_each(Node::require_reachable)?;
        concurrently(masters.iter_mut().map(|node| self.complete(node))).await?;
        for node in &masters {
            if !is_master(node) {
                return Err(unavailable(format!(
                    "{} is a replica, but both sides must be masters\n{SWAP_HINT}",
                    node.address
                )));
            } else if !is_stable_master(node) {
                return Err(unavailable(format!(
                    "{} is loading or migrating slots, or its cluster is down",
                    node.address
                )));
            }
        }
        Ok((masters, addresses))
    }
}

impl MasterState {
    pub(super) fn of(masters: &[Node]) -> Vec<MasterState> {
        let holding = |Node { info, member, .. }: &Node| MasterState {
            run_id: info.text("run_id").to_owned(),
            slots: member.slots.clone(),
            key_count: info.key_count(),
        };
        masters.iter().map(holding).collect()
    }

    /// Fails if a source master has lost most of its keys in a restart or a failover, because the target may have their
    /// only copy.
    pub(super) fn require_kept(before: &[MasterState], masters: &[Node]) -> Result<()> {
        for Node { address, info, member, .. } in masters {
            let mut replaced =
                before.iter().filter(|old| old.slots == member.slots && old.run_id != info.text("run_id"));
            if replaced.any(|old| info.key_count() < old.key_count.div_ceil(2)) {
                bail!(
                    "{address} has lost most of its keys in a restart or failover; continuing would delete them from the target too"
                );
            }
        }
        Ok(())
    }
}

impl Clock {
    pub(super) fn now_ms(&self) -> i64 {
        self.unix_ms.saturating_add(self.read_at.elapsed().as_millis() as i64)
    }
}

pub(super) fn key_count(nodes: &[Node]) -> u64 {
    nodes.iter().map(|node| node.info.key_count()).fold(0, u64::saturating_add)
}

fn is_stable_master(node: &Node) -> bool {
    is_master(node)
        && node.is_cluster_up()
        && !node.is_loading()
        && node.member.open_slots().is_empty()
        && node.migrations.is_empty()
}

fn unavailable(message: String) -> Error {
    Error::new(ErrorKind::Connection(Fault::Other), message)
}
