//! Enumerates the histories of a master and two replicas in a model that knows which writes each server has.

use std::collections::HashSet;

use super::*;
use crate::address::Address;
use crate::client::Fields;
use crate::cluster::SlotSet;

const EVENT_COUNT_MAX: usize = 6;
const MASTER: usize = 0;
const REPLICAS: [usize; 2] = [1, 2];
/// The other shard has a longer stream and more keys than this one ever gets.
const FOREIGN_OFFSET: u16 = 5000;
const FOREIGN_KEY_COUNT: u32 = 50;
const WRITE_BYTES: u16 = 100;

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    /// A replica connects, catches up by a partial or a full sync, and loses its link again.
    Sync(usize),
    /// A full sync fails after it has deleted the replica's data.
    FailedSync(usize),
    /// A server saves, and restarts.
    Restart(usize),
    /// A replica saves, and restarts without an address for its master.
    DetachedRestart(usize),
    /// A server restarts from the file that it saved last.
    Crash(usize),
    /// A server restarts without a file.
    Wipe(usize),
    /// A replica syncs with the other shard's master, and returns without a sync.
    Move(usize),
    /// A replica and the master exchange their roles without a sync.
    Failover(usize),
    /// The other shard's master gets a new replication ID.
    ForeignRestart,
}

/// The content of an RDB file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Dataset {
    replid: u8,
    offset: u16,
    /// One bit for each write of the shard. Each write adds a key.
    writes: u16,
    is_foreign: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct PreviousId {
    replid: u8,
    end_offset: u16,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Server {
    dataset: Dataset,
    previous: Option<PreviousId>,
    has_synced: bool,
    is_detached: bool,
    /// After a failed full sync, the replication IDs no longer describe the dataset.
    is_incomplete: bool,
    file: Option<Dataset>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shard {
    servers: [Server; 3],
    foreign_replid: u8,
    last_replid: u8,
    write_count: u8,
}

impl Shard {
    /// All servers have one write, in memory and in their files.
    fn new() -> Shard {
        let dataset = Dataset { replid: 1, offset: WRITE_BYTES, writes: 1, is_foreign: false };
        let server = Server { dataset, has_synced: true, file: Some(dataset), ..Server::default() };
        Shard { servers: [server; 3], foreign_replid: 2, last_replid: 2, write_count: 1 }
    }

    fn after(events: &[Event]) -> Shard {
        let mut shard = Shard::new();
        for event in events {
            shard.apply(*event);
        }
        shard
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Write => {
                let dataset = &mut self.servers[MASTER].dataset;
                dataset.writes |= 1 << self.write_count;
                dataset.offset += WRITE_BYTES;
                self.write_count += 1;
            }
            Event::Sync(replica) => self.sync(replica),
            Event::FailedSync(replica) => {
                let server = &mut self.servers[replica];
                server.dataset = Dataset { replid: server.dataset.replid, ..Dataset::default() };
                server.is_incomplete = true;
                server.is_detached = false;
            }
            Event::Restart(index) => {
                let server = &mut self.servers[index];
                server.file = (!server.is_incomplete).then_some(server.dataset);
                self.start(index);
            }
            Event::DetachedRestart(replica) => {
                self.apply(Event::Restart(replica));
                self.servers[replica].is_detached = true;
                if self.servers[replica].file.is_some() {
                    self.shift_replid(replica);
                }
            }
            Event::Crash(index) => self.start(index),
            Event::Wipe(index) => {
                self.servers[index].file = None;
                self.start(index);
            }
            Event::Move(replica) => {
                let dataset =
                    Dataset { replid: self.foreign_replid, offset: FOREIGN_OFFSET, writes: 0, is_foreign: true };
                self.servers[replica] = Server { dataset, file: self.servers[replica].file, ..Server::default() };
            }
            Event::Failover(replica) => {
                let successor = self.servers[replica];
                // No election promotes such a replica.
                if successor.is_incomplete || successor.dataset.is_foreign {
                    return;
                }
                self.servers.swap(MASTER, replica);
                self.shift_replid(MASTER);
                for replica in REPLICAS {
                    self.servers[replica].has_synced = false;
                    self.servers[replica].is_detached = false;
                }
            }
            Event::ForeignRestart => self.foreign_replid = self.new_replid(),
        }
    }

    fn sync(&mut self, index: usize) {
        let master = self.servers[MASTER];
        let replica = &mut self.servers[index];
        let Dataset { replid, offset, .. } = replica.dataset;
        let is_current_id = replid == master.dataset.replid;
        let is_previous_id = master.previous.is_some_and(|id| replid == id.replid && offset <= id.end_offset);
        if replica.is_incomplete || !(is_current_id || is_previous_id) {
            replica.previous = None;
        } else if is_previous_id {
            replica.previous = Some(PreviousId { replid, end_offset: offset });
        }
        replica.dataset = master.dataset;
        replica.has_synced = true;
        replica.is_incomplete = false;
        replica.is_detached = false;
    }

    fn start(&mut self, index: usize) {
        let file = self.servers[index].file;
        let dataset = file.unwrap_or_else(|| Dataset { replid: self.new_replid(), ..Dataset::default() });
        self.servers[index] = Server { dataset, file, ..Server::default() };
        if index == MASTER && file.is_some() {
            self.shift_replid(MASTER);
        }
    }

    fn shift_replid(&mut self, index: usize) {
        let replid = self.new_replid();
        let server = &mut self.servers[index];
        server.previous = Some(PreviousId { replid: server.dataset.replid, end_offset: server.dataset.offset });
        server.dataset.replid = replid;
    }

    fn new_replid(&mut self) -> u8 {
        self.last_replid += 1;
        self.last_replid
    }

    /// The true answer: does this replica have every write of the shard that the other one has?
    fn is_right(&self, replica: usize) -> bool {
        let all_writes = self.servers[1].dataset.writes | self.servers[2].dataset.writes;
        self.servers[replica].dataset.writes == all_writes
    }

    /// Each replica as the tools see it. Its port is its index.
    fn replicas(&self) -> [Node; 2] {
        REPLICAS.map(|index| {
            let Server { dataset, previous, has_synced, is_detached, .. } = self.servers[index];
            let key_count = dataset.writes.count_ones() + if dataset.is_foreign { FOREIGN_KEY_COUNT } else { 0 };
            let mut fields = vec![
                ("role", if is_detached { "master" } else { "slave" }.to_owned()),
                ("master_replid", dataset.replid.to_string()),
                ("master_replid2", previous.map_or(0, |id| id.replid).to_string()),
                ("second_repl_offset", previous.map_or(-1, |id| i32::from(id.end_offset) + 1).to_string()),
                ("db0", format!("keys={key_count}")),
            ];
            if is_detached {
                fields.push(("master_repl_offset", dataset.offset.to_string()));
            } else {
                fields.push(("slave_repl_offset", dataset.offset.to_string()));
                fields.push(("master_link_down_since_seconds", if has_synced { "5" } else { "-1" }.to_owned()));
            }
            let info = Fields(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect());
            let mut replica = node(index as u16, info);
            replica.member.demote("master");
            replica
        })
    }

    /// The index of the replica that is advised once the master is lost. None if the advice is undecided.
    fn choice(&self, replicas: &[Node]) -> Option<usize> {
        let mut master = Member::standalone(&Address::loopback(10));
        *master.slots = SlotSet::default();
        let other_master = node(11, Fields([("master_replid".to_owned(), self.foreign_replid.to_string())].into()));
        match Successor::choose(&[other_master], &master, replicas.iter().collect()).expect("there are replicas") {
            Successor::Best(best) => Some(best.address.port.into()),
            Successor::Undecided(_) => None,
        }
    }
}

fn node(port: u16, info: Fields) -> Node {
    let address = Address::loopback(port);
    let member = Member::standalone(&address);
    Node { address, member, error: None, info, view: Vec::new(), migrations: Vec::new() }
}

/// Visits each distinct state of the two replicas that up to `EVENT_COUNT_MAX` of these events lead to.
fn for_each_history(events: &[Event], mut visit: impl FnMut(&[Event], &Shard)) {
    let mut reached = HashSet::new();
    let mut visited = HashSet::new();
    let mut frontier = vec![(Vec::new(), Shard::new())];
    for length in 1..=EVENT_COUNT_MAX {
        for (earlier_events, earlier_shard) in std::mem::take(&mut frontier) {
            for &event in events {
                let mut shard = earlier_shard;
                shard.apply(event);
                let history = || [&earlier_events[..], &[event]].concat();
                let replicas = REPLICAS.map(|index| Server { file: None, ..shard.servers[index] });
                if visited.insert((replicas, shard.foreign_replid)) {
                    visit(&history(), &shard);
                }
                if length < EVENT_COUNT_MAX && reached.insert(shard) {
                    frontier.push((history(), shard));
                }
            }
        }
    }
}

#[test]
fn no_order_of_syncs_restarts_and_moves_makes_the_choice_wrong() {
    use Event::*;
    let mut events = vec![Write, ForeignRestart, Restart(MASTER), Crash(MASTER), Wipe(MASTER)];
    for event in [Sync, FailedSync, Restart, DetachedRestart, Crash, Wipe, Move, Failover] {
        events.extend(REPLICAS.map(event));
    }
    for_each_history(&events, |history, shard| {
        if let Some(chosen) = shard.choice(&shard.replicas()) {
            assert!(shard.is_right(chosen), "replica {chosen} lacks writes after {history:?}");
        }
    });
}

#[test]
fn the_choice_is_always_decided_while_the_masters_keep_their_replication_ids() {
    use Event::*;
    let mut events = vec![Write];
    for event in [Sync, FailedSync, Restart, Crash, Wipe, Move] {
        events.extend(REPLICAS.map(event));
    }
    for_each_history(&events, |history, shard| {
        assert!(shard.choice(&shard.replicas()).is_some(), "undecided after {history:?}");
    });
}

#[test]
fn the_choice_is_decided_across_a_change_of_the_replication_id_if_a_replica_links_the_histories() {
    use Event::*;
    for (history, expected) in [
        (&[Restart(MASTER), Write, Sync(2)][..], Some(2)),
        (&[Write, Sync(2), DetachedRestart(2)], Some(2)),
        (&[Write, Sync(1), DetachedRestart(1), DetachedRestart(2)], Some(1)),
        (&[Failover(1), Write, Sync(2)], Some(2)),
        (&[Restart(MASTER), Write, Sync(2), Restart(2), Wipe(1)], Some(2)),
        // The master has lost a write that only the first replica has.
        (&[Write, Sync(1), Crash(MASTER), Sync(2)], Some(1)),
        (&[Write, Sync(1), Crash(MASTER), Write, Sync(2)], None),
        // In both, a replica that has synced faces a restarted one with another ID. The true answers are opposite.
        (&[Restart(MASTER), Write, Sync(2), Restart(2)], None),
        (&[Write, Write, Sync(2), Restart(2), Restart(MASTER), Restart(MASTER), Write, Sync(1)], None),
    ] {
        let shard = Shard::after(history);
        assert_eq!(shard.choice(&shard.replicas()), expected, "after {history:?}");
    }
}

#[test]
fn the_in_sync_set_and_a_load_in_progress_outweigh_the_offsets() {
    use Event::*;
    let ahead: &[Event] = &[Write, Sync(2)];
    for (history, field, value, expected) in [
        (ahead, "sync_replication_member", "0", Some(2)),
        (ahead, "sync_replication_member", "1", Some(1)),
        (ahead, "sync_replication_set", "127.0.0.1:1", None),
        (&[], "sync_replication_set", "127.0.0.1:1", Some(1)),
        (&[Wipe(1)], "sync_replication_set", "127.0.0.1:1", Some(2)),
        (&[Wipe(1)], "loading", "1", None),
    ] {
        let shard = Shard::after(history);
        let mut replicas = shard.replicas();
        replicas[0].info.0.insert(field.to_owned(), value.to_owned());
        assert_eq!(shard.choice(&replicas), expected, "{field}:{value} on the first replica after {history:?}");
    }
}
