//! The guarantee under faults. A writer raises the versions of rows, and readers fill their keys with leases, from the
//! primary and from a read replica. Once all checkpoints have passed a commit, no hit may have an older version.
//!
//! Each fault happens once. `RUSSET_INVALIDATOR_SECONDS` continues with random ones for that long.

mod mysql;
mod postgres;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use russet_core::base::{Rng, SLOTS, Slot};
use russet_core::resp::client::{Reply, write_request};

use super::session::Session;
use super::{Database, Running, Setup};
use crate::environment;
use crate::six::Six;
use crate::wait::wait_until;

const ROWS: usize = 200;
/// The pace of the workload.
const PAUSE: Duration = Duration::from_millis(10);
/// On a loaded machine, all leases could expire while a reader queries every missing row first.
const FILLS_PER_BATCH: usize = 20;
const OPTIONS: &[&str] = &["--appendonly", "no", "--cluster-node-timeout", "5000", "--cluster-failback", "no"];

type Fault<D> = fn(&mut Scene<D>, &Workload);
/// A row's new version, and a position behind its commit.
type Commit = (u64, u64);

/// The standby acknowledges each commit before it becomes visible, and also serves fills.
struct Pair<D> {
    primary: D,
    standby: D,
}

/// How the invalidator and the workload reach the two servers, whichever is the primary.
struct Access<'a> {
    url: String,
    replicas: [String; 2],
    rule: &'static str,
    open_primary: &'a (dyn Fn() -> Session + Sync),
    open_standby: &'a (dyn Fn() -> Session + Sync),
    /// Reads the version of the row `?`.
    read: &'static str,
    /// Raises the version of a row.
    write: &'a (dyn Fn(&mut Session, usize) -> Option<Commit> + Sync),
}

struct Scene<D> {
    invalidators: [Running; 2],
    setup: Setup,
    six: Six,
    primary: D,
    standby: D,
    rng: Rng,
}

/// What the threads share.
#[derive(Default)]
struct Workload {
    ports: Vec<u16>,
    is_over: AtomicBool,
    /// Locking this pauses the writer.
    writer: Mutex<()>,
    /// By row.
    commits: Mutex<BTreeMap<usize, Vec<Commit>>>,
    commit_count: AtomicU64,
    /// The digests of the database's former identities, whose positions are not comparable with later ones.
    former_sources: Mutex<Vec<String>>,
    verified_hits: AtomicU64,
    stale_hits: Mutex<Vec<String>>,
}

/// What a master says about itself.
#[derive(PartialEq)]
struct Claim {
    port: u16,
    history: String,
    slots: Vec<(usize, usize)>,
}

struct Checkpoint {
    source: String,
    layout: String,
    position: u64,
}

fn key(row: usize) -> String {
    format!("item:{row}")
}

fn text(reply: &Reply) -> Option<String> {
    reply.text().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// None if the node is down or slow.
fn pipeline(port: u16, requests: impl IntoIterator<Item = String>) -> Option<Vec<Reply>> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
    let (mut bytes, mut count) = (Vec::new(), 0);
    for request in requests {
        write_request(&mut bytes, &request.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        count += 1;
    }
    stream.write_all(&bytes).ok()?;
    let (mut input, mut offset, mut replies) = (Vec::new(), 0, Vec::new());
    while replies.len() < count {
        if let Some((reply, length)) = Reply::parse(&input[offset..]).expect("a valid reply") {
            offset += length;
            replies.push(reply);
            continue;
        }
        let mut chunk = [0; 16 << 10];
        let length = stream.read(&mut chunk).ok().filter(|length| *length > 0)?;
        input.extend_from_slice(&chunk[..length]);
    }
    Some(replies)
}

impl Claim {
    fn of(port: u16) -> Option<Claim> {
        let replies = pipeline(port, ["CLUSTER NODES".to_owned(), "INFO server replication".to_owned()])?;
        let (nodes, info) = (text(&replies[0])?, text(&replies[1])?);
        let ranges = nodes.lines().find(|line| line.contains("myself,master"))?.split(' ').skip(8);
        let parse = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        let slots: Vec<_> = ranges.filter_map(parse).collect();
        let history = info.lines().filter(|line| line.starts_with("run_id") || line.starts_with("master_replid:"));
        (!slots.is_empty()).then(|| Claim { port, history: history.collect(), slots })
    }

    fn rows(&self) -> Vec<usize> {
        let owns = |slot: usize| self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
        (0..ROWS).filter(|row| owns(Slot::of_key(key(*row).as_bytes()).index())).collect()
    }

    fn checkpoint(&self) -> Option<Checkpoint> {
        let tag = Slot::of_bits(self.slots[0].0 as u64).tag();
        let value = text(&pipeline(self.port, [format!("GET russet:invalidator:russet:{{{tag}}}")])?[0])?;
        let words: Vec<&str> = value.split(' ').collect();
        Some(Checkpoint { source: words[1].to_owned(), layout: words[2].to_owned(), position: words[3].parse().ok()? })
    }
}

impl Workload {
    fn claims(&self) -> Vec<Claim> {
        self.ports.iter().filter_map(|port| Claim::of(*port)).collect()
    }

    /// Repeats `step` until the test is over. After a failure it gets a new session.
    fn repeat(&self, open: impl Fn() -> Session, mut step: impl FnMut(&mut Session) -> Option<()>) {
        let mut session = open();
        while !self.is_over.load(SeqCst) {
            std::thread::sleep(PAUSE);
            if step(&mut session).is_none() {
                std::thread::sleep(10 * PAUSE);
                session = open();
            }
        }
    }

    fn write(&self, access: &Access, session: &mut Session, row: usize) -> Option<()> {
        let _writing = self.writer.lock().ok()?;
        self.record(row, (access.write)(session, row)?);
        self.commit_count.fetch_add(1, SeqCst);
        Some(())
    }

    fn record(&self, row: usize, commit: Commit) {
        self.commits.lock().unwrap().entry(row).or_default().push(commit);
    }

    /// Fills every key that is missing. A failure of the cache only ends that master's turn.
    fn fill(&self, access: &Access, session: &mut Session) -> Option<()> {
        for claim in self.claims() {
            let rows = claim.rows();
            let requests = rows.iter().map(|row| format!("CACHE.GET {} LEASE 1000", key(*row)));
            let mut fills = Vec::new();
            for (row, reply) in rows.iter().zip(pipeline(claim.port, requests).unwrap_or_default()) {
                if let Reply::Array(reply) = reply
                    && let Some(token) = text(&reply[2])
                {
                    let version = session.try_ask(&access.read.replace('?', &row.to_string()))?;
                    fills.push(format!("CACHE.SET {} {version} TOKEN {token}", key(*row)));
                }
                if fills.len() == FILLS_PER_BATCH {
                    pipeline(claim.port, std::mem::take(&mut fills));
                }
            }
            pipeline(claim.port, fills);
        }
        std::thread::sleep(2 * PAUSE);
        Some(())
    }

    /// None if the cluster has changed while it was read, or its checkpoints prove nothing.
    fn verify(&self) -> Option<()> {
        let claims = self.claims();
        let slot_count: usize =
            claims.iter().flat_map(|claim| &claim.slots).map(|(first, last)| last - first + 1).sum();
        let checkpoints: Vec<Checkpoint> = claims.iter().map(Claim::checkpoint).collect::<Option<_>>()?;
        let mut hits = Vec::new();
        for claim in &claims {
            let rows = claim.rows();
            let values = pipeline(claim.port, rows.iter().map(|row| format!("GET {}", key(*row))))?;
            hits.extend(rows.into_iter().zip(values).filter_map(|(row, value)| Some((row, text(&value)?))));
        }
        let first = checkpoints.first()?;
        let agree = checkpoints.iter().all(|other| other.source == first.source && other.layout == first.layout);
        let is_former = self.former_sources.lock().unwrap().contains(&first.source);
        if slot_count != SLOTS || !agree || is_former || self.claims() != claims {
            return None;
        }
        let position = checkpoints.iter().map(|checkpoint| checkpoint.position).min()?;
        let commits = self.commits.lock().unwrap();
        for (row, cached) in hits {
            let covered = commits.get(&row).into_iter().flatten().filter(|(_, end)| *end <= position);
            let required = covered.map(|(version, _)| *version).max().unwrap_or(0);
            self.verified_hits.fetch_add(1, SeqCst);
            if cached.parse::<u64>().expect("a version") < required {
                self.stale_hits.lock().unwrap().push(format!("row {row} has version {cached}, not {required}"));
            }
        }
        Some(())
    }

    fn await_commits(&self, count: u64) {
        let goal = self.commit_count.load(SeqCst) + count;
        wait_until("the writer commits", || self.commit_count.load(SeqCst) >= goal);
    }
}

impl<D> Scene<D> {
    const CACHE_FAULTS: [(&'static str, Fault<D>); 6] = [
        ("promote a lagging replica", Scene::promote_lagging_replica),
        ("kill the invalidator", Scene::kill_invalidator),
        ("migrate slots", Scene::migrate_slots),
        ("restart from an old file", Scene::restart_from_old_file),
        ("migrate a slot by keys", Scene::migrate_by_keys),
        ("kill a master", Scene::kill_master),
    ];

    /// A master and its replica.
    fn any_shard(&mut self) -> (usize, usize) {
        let one = self.rng.below(3) as usize;
        if self.six.is_master(one) { (one, one + 3) } else { (one + 3, one) }
    }

    fn two_masters(&mut self) -> (usize, usize) {
        let (source, _) = self.any_shard();
        (source, std::iter::repeat_with(|| self.any_shard().0).find(|other| *other != source).unwrap())
    }

    fn claim(&self, node: usize) -> Claim {
        Claim::of(self.six.ports()[node]).expect("a master")
    }

    fn await_lag(&self, seconds: f64) {
        wait_until("the lag grows", || self.invalidators.iter().any(|running| running.metric("lag_seconds") > seconds));
    }

    fn promote_lagging_replica(&mut self, workload: &Workload) {
        let (master, replica) = self.any_shard();
        self.six.ask::<()>(master, "ACL SETUSER default -psync -sync");
        self.six.ask::<()>(master, "CLIENT KILL TYPE replica");
        workload.await_commits(60);
        self.six.kill(master);
        self.six.ask::<()>(replica, "CLUSTER FAILOVER TAKEOVER");
        self.six.restart(master);
    }

    fn kill_master(&mut self, _: &Workload) {
        let (master, replica) = self.any_shard();
        self.six.kill(master);
        self.six.until("a failover", |six| six.is_master(replica));
        self.six.restart(master);
    }

    fn restart_from_old_file(&mut self, workload: &Workload) {
        let (master, replica) = self.any_shard();
        self.six.until("a save", |six| six.try_ask::<()>(master, "SAVE").is_ok());
        workload.await_commits(60);
        self.six.kill(replica);
        self.six.kill(master);
        self.six.restart(master);
        self.six.restart(replica);
    }

    fn migrate_slots(&mut self, _: &Workload) {
        let (source, target) = self.two_masters();
        let slots = self.claim(source).slots;
        if slots.iter().map(|(first, last)| last - first).sum::<usize>() > 2000 {
            let (first, last) = slots[0];
            self.six.try_move_slots((first as u16, last.min(first + 500) as u16), source, target);
        }
    }

    fn migrate_by_keys(&mut self, workload: &Workload) {
        let (source, target) = self.two_masters();
        let slot = Slot::of_key(key(self.claim(source).rows()[0]).as_bytes()).index() as u16;
        self.six.open_slot(slot, source, target);
        workload.await_commits(30);
        let port = self.six.ports()[target];
        for key in self.six.ask::<Vec<String>>(source, &format!("CLUSTER GETKEYSINSLOT {slot} 100")) {
            self.six.ask::<()>(source, &format!("MIGRATE 127.0.0.1 {port} {key} 0 20000"));
        }
        workload.await_commits(30);
        let target_id: String = self.six.ask(target, "CLUSTER MYID");
        for node in [target, source] {
            self.six.ask::<()>(node, &format!("CLUSTER SETSLOT {slot} NODE {target_id}"));
        }
    }

    fn kill_invalidator(&mut self, workload: &Workload) {
        let working = self.invalidators.iter_mut().max_by_key(|running| running.metric("working") as u8).unwrap();
        working.process.kill();
        workload.await_commits(30);
        working.process.restart();
    }

    fn without_invalidators(&mut self, act: impl FnOnce(&mut Scene<D>)) {
        for running in &mut self.invalidators {
            running.process.kill();
        }
        act(self);
        for running in &mut self.invalidators {
            running.process.restart();
        }
    }

    /// Precedes a failover of the database.
    fn retire_source(&mut self, workload: &Workload) {
        let (master, _) = self.any_shard();
        let source = self.claim(master).checkpoint().expect("a checkpoint").source;
        workload.former_sources.lock().unwrap().push(source);
    }

    /// Waits until the next fault finds a healthy deployment, and hits have been verified since this one.
    fn recover(&mut self, workload: &Workload) {
        self.six.until("the cluster is whole", |six| {
            let is_ok = |six: &mut Six, node| {
                six.try_ask::<String>(node, "CLUSTER INFO").is_ok_and(|info| info.contains("state:ok"))
            };
            (0..6).all(|node| is_ok(six, node)) && (0..6).filter(|node| six.is_replica_in_step(*node)).count() == 3
        });
        for node in 0..3 {
            let (master, replica) = if self.six.is_master(node) { (node, node + 3) } else { (node + 3, node) };
            self.six.until_all_know(replica, master);
        }
        workload.await_commits(10);
        self.verify_hits(workload);
    }

    fn verify_hits(&self, workload: &Workload) {
        self.setup.catch_up();
        let goal = workload.verified_hits.load(SeqCst) + 2 * ROWS as u64;
        wait_until("hits are verified", || workload.verified_hits.load(SeqCst) >= goal);
    }
}

/// Ends the threads, also after a panic.
struct Ending<'a>(&'a Workload);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

fn run<D: Database>(Pair { primary, standby }: Pair<D>, access: &Access, database_faults: &[(&'static str, Fault<D>)]) {
    let faults = [database_faults, &Scene::CACHE_FAULTS].concat();
    let six = Six::start_with(OPTIONS);
    let nodes: Vec<String> = six.ports().iter().map(u16::to_string).collect();
    let Access { url, replicas, rule, .. } = access;
    let setup =
        Setup::new(&primary, &format!("database = '{url}'\nreplicas = {replicas:?}\ncache = {nodes:?}\n{rule}"));
    let workload = &Workload { ports: six.ports(), ..Workload::default() };
    let seed = environment::number("RUSSET_INVALIDATOR_SEED", 1);
    let duration = Duration::from_secs(environment::number("RUSSET_INVALIDATOR_SECONDS", 0));

    std::thread::scope(|threads| {
        // The scene is dropped inside the scope, so that a failure also ends a commit that waits for the standby.
        let invalidators = [setup.start(), setup.spawn()];
        let mut scene = Scene { invalidators, setup, six, primary, standby, rng: Rng::new(seed) };
        let _ending = Ending(workload);
        let mut rng = Rng::new(seed);
        let write = move |session: &mut Session| workload.write(access, session, rng.below(ROWS as u64) as usize);
        threads.spawn(move || workload.repeat(access.open_primary, write));
        for open in [access.open_primary, access.open_standby] {
            threads.spawn(move || workload.repeat(open, |session| workload.fill(access, session)));
        }
        threads.spawn(|| {
            while !workload.is_over.load(SeqCst) {
                workload.verify();
                std::thread::sleep(10 * PAUSE);
            }
        });
        let started_at = Instant::now();
        let mut count = 0;
        scene.recover(workload);
        while count < faults.len() || started_at.elapsed() < duration {
            let (name, fault) = *faults.get(count).unwrap_or(&faults[scene.rng.below(faults.len() as u64) as usize]);
            println!("{:.0?}: {name}", started_at.elapsed());
            fault(&mut scene, workload);
            scene.recover(workload);
            let stale_hits = workload.stale_hits.lock().unwrap().clone();
            assert!(stale_hits.is_empty(), "after \"{name}\": {} stale hits, as {}", stale_hits.len(), stale_hits[0]);
            count += 1;
        }
        println!("{count} faults, {:?} commits, {:?} verified hits", workload.commit_count, workload.verified_hits);
    });
}
