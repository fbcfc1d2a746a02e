//! Three masters and three replicas, each a process with its own ports and directory. All are killed on drop.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use redis::{Connection, FromRedisValue, RedisResult};

use crate::server::{Server, signal};
use crate::wait::{TIMEOUT, wait_until};

/// After this time an operator asks for a failover again.
const FAILOVER_LIMIT: Duration = Duration::from_secs(6);
/// Each master's first and last slot.
const SLOTS: [(u16, u16); 3] = [(0, 5460), (5461, 10_922), (10_923, 16_383)];

/// Nodes 0 to 2 begin as masters, node `n + 3` as the replica of node `n`.
pub struct Six {
    nodes: Vec<Node>,
    options: &'static [&'static str],
}

/// The program that is tested.
pub const RUSSET: &str = env!("CARGO_BIN_EXE_russet");

impl Six {
    /// Creates a cluster that serves all slots and whose replicas are in sync.
    pub fn start() -> Six {
        Six::start_with(&[])
    }

    /// As `start`, with further options of each node.
    pub fn start_with(options: &'static [&'static str]) -> Six {
        Six::start_of([RUSSET; 6], options)
    }

    /// As `start_with`, with a program for each node: any server that takes Redis's options.
    pub fn start_of(programs: [&str; 6], options: &'static [&'static str]) -> Six {
        let nodes = programs.map(|program| Node::start(program, options)).into();
        let mut six = Six { nodes, options };
        for (index, (first, last)) in SLOTS.into_iter().enumerate() {
            six.ask::<()>(index, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
            six.ask::<()>(index, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"));
        }
        six.introduce(&[1, 2, 3, 4, 5], 0);
        six.until_members(&[0, 1, 2, 3, 4, 5]);
        (0..3).for_each(|master| six.replicate(master + 3, master));
        six.until("the cluster is whole", |six| {
            (0..6).all(|index| six.cluster_info(index).contains("cluster_state:ok\r"))
                && (3..6).all(|index| six.is_replica_in_step(index))
        });
        six
    }

    /// Starts another node, outside the cluster. Returns its index.
    pub fn add(&mut self, program: &str) -> usize {
        self.nodes.push(Node::start(program, self.options));
        self.nodes.len() - 1
    }

    /// Makes nodes known to the cluster of another.
    pub fn introduce(&mut self, nodes: &[usize], member: usize) {
        let port = self.nodes[member].server.port();
        for index in nodes.iter() {
            self.ask::<()>(*index, &format!("CLUSTER MEET 127.0.0.1 {port}"));
        }
    }

    /// Waits until these nodes know each other, and nobody else.
    pub fn until_members(&mut self, nodes: &[usize]) {
        let line = format!("cluster_known_nodes:{}\r", nodes.len());
        self.until("all nodes know each other", |six| {
            nodes.iter().all(|index| six.cluster_info(*index).contains(&line))
        });
    }

    /// Makes a node a replica, and waits until it is in sync.
    pub fn replicate(&mut self, index: usize, master: usize) {
        let id: String = self.ask(master, "CLUSTER MYID");
        self.until("a replica finds its master", |six| {
            six.try_ask::<()>(index, &format!("CLUSTER REPLICATE {id}")).is_ok()
        });
        self.until("a replica is in step", |six| six.is_replica_in_step(index));
    }

    /// Lets a replica take over from its master, which becomes its replica.
    pub fn take_over(&mut self, replica: usize, master: usize) {
        self.until_all_know(replica, master);
        self.until_linked(replica, master);
        self.ask::<()>(replica, "CLUSTER FAILOVER");
        let mut asked_at = Instant::now();
        let what = format!("node {replica} takes over from node {master}");
        self.until(&what, |six| {
            // A failover is aborted if it gets no majority in time.
            if asked_at.elapsed() > FAILOVER_LIMIT && !six.is_master(replica) {
                six.ask::<()>(replica, "CLUSTER FAILOVER");
                asked_at = Instant::now();
            }
            six.is_master(replica) && six.is_replica_in_step(master)
        });
        self.until_all_know(master, replica);
    }

    /// Waits until a replica's bus link to its master is up. After a restart, replication can resume before that.
    fn until_linked(&mut self, replica: usize, master: usize) {
        let master: String = self.ask(master, "CLUSTER MYID");
        self.until("the replica reaches its master on the bus", |six| {
            let nodes: String = six.ask(replica, "CLUSTER NODES");
            let line = nodes.lines().find(|line| line.starts_with(&master)).unwrap_or_default();
            let words: Vec<&str> = line.split([' ', ',']).collect();
            words.contains(&"connected") && !words.contains(&"fail")
        });
    }

    /// Waits until each node that knows this replica also knows its master, because masters vote only for replicas.
    pub fn until_all_know(&mut self, replica: usize, master: usize) {
        let [replica, master]: [String; 2] = [replica, master].map(|index| self.ask(index, "CLUSTER MYID"));
        self.until("all nodes know a replica", |six| {
            (0..six.nodes.len()).all(|index| {
                let text: String = six.try_ask(index, "CLUSTER NODES").unwrap_or_default();
                let line = text.lines().find(|line| line.starts_with(&replica));
                line.is_none_or(|line| line.split(' ').nth(3) == Some(&master))
            })
        });
    }

    /// Waits until a replica would accept its master's request to take over, and would get the votes.
    pub fn until_candidate(&mut self, replica: usize, master: usize) {
        self.until_all_know(replica, master);
        self.until("the replica's first AOF is written", |six| six.is_aof_idle(replica));
    }

    /// Stops a node permanently, and makes the others forget it.
    pub fn let_go(&mut self, index: usize, others: &[usize]) {
        let id: String = self.ask(index, "CLUSTER MYID");
        self.kill(index);
        for other in others.iter() {
            self.ask::<()>(*other, &format!("CLUSTER FORGET {id}"));
        }
    }

    pub fn dir(&self, index: usize) -> &Path {
        self.nodes[index].server.dir()
    }

    /// Is no rewrite of the AOF running or scheduled?
    pub fn is_aof_idle(&mut self, index: usize) -> bool {
        let info: String = self.ask(index, "INFO persistence");
        info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
    }

    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.server.port()).collect()
    }

    /// Kills a node, so that it cannot announce its shutdown.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index].conn = None;
        self.nodes[index].server.process.kill();
    }

    /// Starts a killed node again where it was.
    pub fn restart(&mut self, index: usize) {
        self.nodes[index].server.process.restart();
    }

    /// Sends a signal to a node, by its name.
    pub fn signal(&mut self, index: usize, name: &str) {
        signal(name, self.nodes[index].server.process.id());
    }

    /// Shuts a node down gracefully, and waits for its process to exit.
    pub fn terminate(&mut self, index: usize) {
        self.signal(index, "TERM");
        self.await_exit(index);
    }

    pub fn await_exit(&mut self, index: usize) {
        self.nodes[index].conn = None;
        let status = self.nodes[index].server.process.wait_for_exit();
        assert!(status.success(), "node {index} ended with {status}");
    }

    /// Sends a request and does not wait for the reply.
    pub fn tell(&mut self, index: usize, request: &str) -> TcpStream {
        let mut conn = TcpStream::connect(("127.0.0.1", self.nodes[index].server.port())).expect("the node listens");
        conn.write_all(format!("{request}\r\n").as_bytes()).expect("the node reads");
        conn
    }

    /// The highest epoch that a node knows: each attempt to take over raises it.
    pub fn epoch(&mut self, index: usize) -> String {
        let info = self.cluster_info(index);
        info.lines().find(|line| line.starts_with("cluster_current_epoch:")).expect("an epoch").to_owned()
    }

    /// Lets a slot begin to move key by key.
    pub fn open_slot(&mut self, slot: u16, from: usize, to: usize) {
        let [source, target] = [from, to].map(|index| self.ask::<String>(index, "CLUSTER MYID"));
        self.ask::<()>(to, &format!("CLUSTER SETSLOT {slot} IMPORTING {source}"));
        self.ask::<()>(from, &format!("CLUSTER SETSLOT {slot} MIGRATING {target}"));
    }

    /// Moves a slot with its keys to another master, as `redis-cli --cluster reshard` does it.
    pub fn move_slot(&mut self, slot: u16, from: usize, to: usize) {
        self.open_slot(slot, from, to);
        let target: String = self.ask(to, "CLUSTER MYID");
        let port = self.nodes[to].server.port();
        loop {
            let keys: Vec<String> = self.ask(from, &format!("CLUSTER GETKEYSINSLOT {slot} 10"));
            if keys.is_empty() {
                break;
            }
            // Two blanks: the key is empty.
            self.ask::<()>(from, &format!("MIGRATE 127.0.0.1 {port}  0 20000 KEYS {}", keys.join(" ")));
        }
        let others = (0..3).filter(|index| ![from, to].contains(index));
        for index in [to, from].into_iter().chain(others) {
            self.ask::<()>(index, &format!("CLUSTER SETSLOT {slot} NODE {target}"));
        }
    }

    /// As `move_slots`, begun by the new master as Redis 8 does it. `key` is one of the slots'.
    pub fn import_slots(&mut self, (first, last): (u16, u16), key: &str, from: usize, to: usize) {
        let owner = format!(":{}", self.nodes[from].server.port());
        self.until("the new master knows the old one", |six| {
            let answer = six.try_ask::<()>(to, &format!("GET {key}"));
            answer.is_err_and(|error| error.redirect_node().is_some_and(|(node, _)| node.ends_with(&owner)))
        });
        let task: String = self.ask(to, &format!("CLUSTER MIGRATION IMPORT {first} {last}"));
        let mut ended = (String::new(), String::new());
        self.until("the import ends", |six| {
            let tasks: Vec<std::collections::HashMap<String, redis::Value>> =
                six.ask(to, &format!("CLUSTER MIGRATION STATUS ID {task}"));
            let text = |name: &str| String::from_redis_value(tasks[0][name].clone()).unwrap_or_default();
            ended = (text("state"), text("last_error"));
            ["completed", "failed"].contains(&ended.0.as_str())
        });
        assert_eq!(ended.0, "completed", "{}", ended.1);
    }

    /// Moves slots to another master by atomic slot migration.
    pub fn move_slots(&mut self, slots: (u16, u16), from: usize, to: usize) {
        assert_eq!(self.try_move_slots(slots, from, to), ("success".to_owned(), String::new()));
    }

    /// As `move_slots`, but returns the migration's final state and message.
    pub fn try_move_slots(&mut self, (first, last): (u16, u16), from: usize, to: usize) -> (String, String) {
        let target: String = self.ask(to, "CLUSTER MYID");
        self.ask::<()>(from, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {first} {last} NODE {target}"));
        let state = |six: &mut Six| {
            let moves: Vec<std::collections::HashMap<String, redis::Value>> =
                six.ask(from, "CLUSTER GETSLOTMIGRATIONS");
            let text = |name: &str| String::from_redis_value(moves[0][name].clone()).unwrap_or_default();
            (text("state"), text("message"))
        };
        self.until("the move ends", |six| ["success", "failed"].contains(&state(six).0.as_str()));
        state(self)
    }

    pub fn get(&mut self, index: usize, key: &str) -> String {
        self.ask(index, &format!("GET {key}"))
    }

    /// Waits until the condition holds.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Six) -> bool) {
        wait_until(what, || is_so(self));
    }

    pub fn is_master(&mut self, index: usize) -> bool {
        self.replication_info(index).contains("role:master\r")
    }

    pub fn is_replica_in_step(&mut self, index: usize) -> bool {
        self.replication_info(index).contains("master_link_status:up\r")
    }

    pub fn key_count(&mut self, index: usize) -> usize {
        self.ask(index, "DBSIZE")
    }

    pub fn key_count_in(&mut self, index: usize, slot: u16) -> usize {
        self.ask(index, &format!("CLUSTER COUNTKEYSINSLOT {slot}"))
    }

    pub fn digest(&mut self, index: usize) -> String {
        self.ask(index, "DEBUG DIGEST")
    }

    /// Empty while the node does not answer.
    fn replication_info(&mut self, index: usize) -> String {
        self.try_ask(index, "INFO replication").unwrap_or_default()
    }

    pub fn cluster_info(&mut self, index: usize) -> String {
        self.ask(index, "CLUSTER INFO")
    }

    pub fn ask<T: FromRedisValue>(&mut self, index: usize, request: &str) -> T {
        self.try_ask(index, request).unwrap_or_else(|error| panic!("node {index}, {request}: {error}"))
    }

    pub fn try_ask<T: FromRedisValue>(&mut self, index: usize, request: &str) -> RedisResult<T> {
        let node = &mut self.nodes[index];
        let mut conn = match node.conn.take() {
            Some(conn) => conn,
            None => redis::Client::open(format!("redis://127.0.0.1:{}/", node.server.port()))?.get_connection()?,
        };
        conn.set_read_timeout(Some(TIMEOUT))?;
        let mut words = request.split(' ');
        let mut command = redis::cmd(words.next().unwrap_or_default());
        let reply = command.arg(words.collect::<Vec<_>>()).query(&mut conn);
        // After an error the next request takes a new connection.
        node.conn = reply.is_ok().then_some(conn);
        reply
    }
}

struct Node {
    server: Server,
    conn: Option<Connection>,
}

impl Node {
    fn start(program: &str, options: &[&str]) -> Node {
        let usual = [
            ["--cluster-enabled", "yes"],
            ["--cluster-config-file", "nodes.conf"],
            ["--appendonly", "yes"],
            ["--repl-diskless-sync-delay", "0"],
            ["--enable-debug-command", "yes"],
            ["--logfile", "log"],
        ];
        Node { server: Server::start(program, &[usual.as_flattened(), options].concat()), conn: None }
    }
}
