//! Six nodes, each in a network namespace that is linked to a bridge. Moving links to another bridge partitions the
//! cluster, and nodes restart with new addresses. The test needs root and `ip`, and removes everything that it creates.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use redis::{Connection, FromRedisValue, RedisResult};

use crate::server::ServerProcess;
use crate::six::RUSSET;
use crate::wait::wait_until;

const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const PORT: u16 = 25_001;
const BUS_PORT: u16 = 25_002;
/// Each master's first and last slot, and a key in one of them.
const SLOTS: [(u16, u16); 3] = [(0, 5460), (5461, 10_922), (10_923, 16_383)];
const KEYS: [&str; 3] = ["b", "c", "a"];

fn run(program: &str, words: &str) -> Result<(), String> {
    let output = Command::new(program).args(words.split(' ')).output().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
    if output.status.success() { Ok(()) } else { Err(format!("{program} {words}: {text}")) }
}

fn ip(words: &str) {
    run("ip", words).unwrap_or_else(|error| panic!("{error}"));
}

struct Node {
    /// The last number of its address.
    host: u8,
    dir: PathBuf,
    child: Option<ServerProcess>,
    conn: Option<Connection>,
}

/// Nodes 0 to 2 begin as masters, node `n + 3` as the replica of node `n`.
struct Net {
    /// Distinguishes this network from that of another run.
    number: u32,
    nodes: Vec<Node>,
}

impl Net {
    /// None where no network can be made.
    fn new() -> Option<Net> {
        let number = std::process::id() % 250;
        let mut net = Net { number, nodes: Vec::new() };
        if let Err(error) = run("ip", &format!("link add {} type bridge", net.bridge(0))) {
            crate::environment::skip(&format!("network namespaces need root and ip ({error})"));
            return None;
        }
        ip(&format!("link add {} type bridge", net.bridge(1)));
        ip(&format!("addr add {}/24 dev {}", net.address(254), net.bridge(0)));
        ip(&format!("addr add {}/32 dev {}", net.address(253), net.bridge(1)));
        (0..2).for_each(|side| ip(&format!("link set {} up", net.bridge(side))));
        for index in 0..6 {
            let dir = std::env::temp_dir().join(format!("russet-net-{}-{index}", std::process::id()));
            std::fs::create_dir_all(&dir).expect("a folder for the node");
            net.nodes.push(Node { host: index as u8 + 1, dir, child: None, conn: None });
            let (space, cable) = (net.space(index), net.cable(index));
            ip(&format!("netns add {space}"));
            ip(&format!("link add {cable} type veth peer name eth0 netns {space}"));
            ip(&format!("-n {space} link set lo up"));
            ip(&format!("-n {space} link set eth0 up"));
            ip(&format!("link set {cable} up"));
            ip(&format!("link set {cable} master {}", net.bridge(0)));
        }
        net.give_addresses(1);
        Some(net)
    }

    fn bridge(&self, side: usize) -> String {
        format!("rsb{}-{side}", self.number)
    }

    fn cable(&self, index: usize) -> String {
        format!("rsv{}-{index}", self.number)
    }

    fn space(&self, index: usize) -> String {
        format!("russet-{}-{index}", self.number)
    }

    /// Of the range for tests of network devices, which no other network uses.
    fn address(&self, host: u8) -> String {
        format!("198.18.{}.{host}", self.number)
    }

    /// Gives all nodes new addresses, and their names to each node.
    fn give_addresses(&mut self, first: u8) {
        let hosts: Vec<String> =
            (0..6).map(|index| format!("{} node{index}.test\n", self.address(first + index))).collect();
        for index in 0..6 {
            let space = self.space(index);
            self.nodes[index].host = first + index as u8;
            let address = self.address(first + index as u8);
            ip(&format!("-n {space} addr flush dev eth0"));
            ip(&format!("-n {space} addr add {address}/24 dev eth0"));
            let dir = PathBuf::from("/etc/netns").join(&space);
            std::fs::create_dir_all(&dir).expect("a folder for the names");
            std::fs::write(dir.join("hosts"), hosts.concat()).expect("the names can be written");
        }
    }

    fn start(&mut self, index: usize) {
        let space = self.space(index);
        let timeout = NODE_TIMEOUT.as_millis().to_string();
        let node = &mut self.nodes[index];
        let mut command = Command::new("ip");
        command
            .args([
                "netns",
                "exec",
                &space,
                RUSSET,
                "--port",
                &PORT.to_string(),
                "--cluster-port",
                &BUS_PORT.to_string(),
            ])
            .args(["--cluster-enabled", "yes", "--cluster-node-timeout", &timeout, "--protected-mode", "no"])
            .args(["--cluster-bus-secret", "the-secret-of-this-test", "--cluster-bus-require-auth", "yes"])
            .args(["--cluster-announce-hostname", &format!("node{index}.test"), "--save", "", "--appendonly", "yes"])
            .args(["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes", "--logfile", "log", "--dir"])
            .arg(&node.dir)
            .stdout(Stdio::null());
        node.child = Some(ServerProcess::spawn(command));
    }

    fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.conn = None;
        node.child = None;
    }

    /// Cuts these nodes off from all others, or brings them back. This process reaches all.
    fn set_side(&self, nodes: &[usize], side: usize) {
        for &index in nodes {
            ip(&format!("link set {} master {}", self.cable(index), self.bridge(side)));
            let address = self.address(self.nodes[index].host);
            let route = format!("{address}/32 dev {} src {}", self.bridge(1), self.address(253));
            ip(&format!("route {} {route}", if side == 1 { "add" } else { "del" }));
            // Flushes the outdated neighbor entries.
            ip(&format!("neigh flush to {address}"));
        }
    }

    fn try_ask<T: FromRedisValue>(&mut self, index: usize, request: &str) -> RedisResult<T> {
        let url = format!("redis://{}:{PORT}/", self.address(self.nodes[index].host));
        let node = &mut self.nodes[index];
        let mut conn = match node.conn.take() {
            Some(conn) => conn,
            None => redis::Client::open(url)?.get_connection_with_timeout(Duration::from_secs(1))?,
        };
        conn.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut words = request.split(' ');
        let mut command = redis::cmd(words.next().unwrap_or_default());
        let reply = command.arg(words.collect::<Vec<_>>()).query(&mut conn);
        node.conn = reply.is_ok().then_some(conn);
        reply
    }

    fn ask<T: FromRedisValue>(&mut self, index: usize, request: &str) -> T {
        self.try_ask(index, request).unwrap_or_else(|error| panic!("node {index}, {request}: {error}"))
    }

    fn says(&mut self, index: usize, request: &str, line: &str) -> bool {
        self.try_ask::<String>(index, request).is_ok_and(|text| text.lines().any(|found| found == line))
    }

    fn is_whole(&mut self) -> bool {
        (0..6).all(|index| self.says(index, "CLUSTER INFO", "cluster_state:ok"))
    }

    /// Waits until the condition holds, and reports how long that took.
    fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Net) -> bool) -> Duration {
        let begun = Instant::now();
        wait_until(what, || is_so(self));
        begun.elapsed()
    }

    fn make_cluster(&mut self) {
        (0..6).for_each(|index| self.start(index));
        self.until("all nodes answer", |net| (0..6).all(|index| net.try_ask::<String>(index, "PING").is_ok()));
        let first = self.address(self.nodes[0].host);
        for (index, (from, to)) in SLOTS.into_iter().enumerate() {
            self.ask::<()>(index, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
            self.ask::<()>(index, &format!("CLUSTER ADDSLOTSRANGE {from} {to}"));
        }
        (1..6).for_each(|index| self.ask(index, &format!("CLUSTER MEET {first} {PORT} {BUS_PORT}")));
        self.until("all nodes know each other", |net| {
            (0..6).all(|index| net.says(index, "CLUSTER INFO", "cluster_known_nodes:6"))
        });
        for master in 0..3 {
            let id: String = self.ask(master, "CLUSTER MYID");
            let request = format!("CLUSTER REPLICATE {id}");
            self.until("a replica finds its master", |net| net.try_ask::<()>(master + 3, &request).is_ok());
        }
        self.until("the replicas are in step", |net| (3..6).all(|index| net.is_replica(index)) && net.is_whole());
    }

    fn is_replica(&mut self, index: usize) -> bool {
        self.says(index, "INFO replication", "master_link_status:up")
    }

    fn have_equal_data(&mut self, one: usize, other: usize) -> bool {
        self.ask::<String>(one, "DEBUG DIGEST") == self.ask::<String>(other, "DEBUG DIGEST")
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for index in 0..self.nodes.len() {
            self.kill(index);
            // These fail if the setup did not get this far.
            let _ = run("ip", &format!("link del {}", self.cable(index)));
            let _ = run("ip", &format!("netns del {}", self.space(index)));
            let _ = std::fs::remove_dir_all(PathBuf::from("/etc/netns").join(self.space(index)));
            crate::server::evidence::remove_server_dir(&self.nodes[index].dir);
        }
        (0..2).for_each(|side| drop(run("ip", &format!("link del {}", self.bridge(side)))));
    }
}

#[test]
fn a_minority_is_cut_off_and_healed_and_all_nodes_come_back_under_new_addresses() {
    let Some(mut net) = Net::new() else { return };
    net.make_cluster();
    (0..3).for_each(|master| net.ask(master, &format!("SET {} before", KEYS[master])));

    // A master and the replica of another.
    net.set_side(&[0, 4], 1);
    let refused = net.until("the minority refuses writes", |net| {
        net.try_ask::<()>(0, &format!("SET {} lost", KEYS[0])).is_err_and(|error| error.code() == Some("CLUSTERDOWN"))
    });
    assert!(refused < NODE_TIMEOUT * 3 / 2, "writes were taken for {refused:?}");
    let replaced = net.until("the majority replaces the master", |net| {
        net.try_ask::<()>(3, &format!("SET {} after", KEYS[0])).is_ok()
    });
    let set = format!("SET {} after", KEYS[1]);
    net.until("the majority serves all slots", |net| net.try_ask::<()>(1, &set).is_ok());
    net.set_side(&[0, 4], 0);
    let healed =
        net.until("there is one master a shard", |net| net.is_replica(0) && net.is_replica(4) && net.is_whole());
    assert_eq!(
        [3, 1, 2].map(|master| net.ask::<String>(master, &format!("GET {}", KEYS[master % 3]))),
        ["after", "after", "before"]
    );
    for (master, replica) in [(3, 0), (1, 4), (2, 5)] {
        net.until("master and replica have equal data", |net| net.have_equal_data(master, replica));
    }
    println!("writes refused after {refused:?}, the master replaced {replaced:?} later, healed in {healed:?}");

    (0..6).for_each(|index| net.kill(index));
    net.give_addresses(101);
    (0..6).for_each(|index| net.start(index));
    let back = net.until("the cluster is whole", Net::is_whole);
    assert!(back < Duration::from_secs(10), "the nodes needed {back:?} to find each other");
    assert_eq!(net.ask::<String>(3, &format!("GET {}", KEYS[0])), "after");
    println!("whole {back:?} after all came back under new addresses");
}
