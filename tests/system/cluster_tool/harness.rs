//! A private directory with nodes in it, the tool, and a client that writes in the background.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::cluster::{ClusterClient, ClusterConnection};
use redis::{Cmd, Commands, FromRedisValue};
use serde_json::Value;

use crate::server::{ServerProcess, evidence, free_ports};
use crate::wait::wait_for;

pub const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
const PORT_COUNT: u16 = 12;

/// In command lines, `@3` stands for the port of node 3.
pub struct Lab {
    pub dir: PathBuf,
    first_port: u16,
    nodes: BTreeMap<u16, ServerProcess>,
}

impl Lab {
    pub fn new() -> Lab {
        let first_port = free_ports(PORT_COUNT);
        let dir = std::env::temp_dir().join(format!("russet-tool-{}-{first_port}", std::process::id()));
        fs::create_dir_all(&dir).expect("a private directory");
        Lab { dir, first_port, nodes: BTreeMap::new() }
    }

    /// The masters come first.
    pub fn cluster(masters: u16, replicas: u16, options: &str) -> Lab {
        let (mut lab, nodes) = (Lab::new(), 0..masters * (replicas + 1));
        nodes.clone().for_each(|node| lab.start(node, RUSSET, options));
        let addresses: String = nodes.map(|node| format!(" @{node}")).collect();
        lab.ok(&format!("cluster create {addresses} --replicas {replicas} --yes --wait 60"));
        lab
    }

    pub fn port(&self, node: u16) -> u16 {
        self.first_port + node
    }

    pub fn start(&mut self, node: u16, program: &str, options: &str) {
        let dir = self.dir.join(node.to_string());
        fs::create_dir_all(&dir).expect("the node's directory");
        let line =
            format!("--port @{node} --bind 127.0.0.1 --cluster-enabled yes --logfile log --enable-debug-command yes");
        let words = self.words(&format!("{line} --repl-diskless-sync-delay 0 {options}"));
        let mut command = Command::new(program);
        command.args(words).current_dir(dir);
        self.launch(node, command);
    }

    pub fn launch(&mut self, node: u16, command: Command) {
        self.nodes.insert(node, ServerProcess::spawn(command));
    }

    /// Kills all these nodes, and then starts them again.
    pub fn restart(&mut self, nodes: std::ops::Range<u16>) {
        self.nodes.range_mut(nodes.clone()).for_each(|(_, process)| process.kill());
        self.nodes.range_mut(nodes).for_each(|(_, process)| process.restart());
    }

    pub fn stop(&mut self, node: u16, signal: rustix::process::Signal) {
        self.signal(node, signal);
        self.nodes.remove(&node).expect("a running node").wait_for_exit();
    }

    pub fn signal(&self, node: u16, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_raw(self.nodes[&node].id() as i32).expect("a process ID");
        rustix::process::kill_process(pid, signal).expect("a signal");
    }

    pub fn words(&self, line: &str) -> Vec<String> {
        let line = (0..PORT_COUNT)
            .rev()
            .fold(line.to_owned(), |line, node| line.replace(&format!("@{node}"), &self.port(node).to_string()));
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// The tool, with an empty environment: it can find neither redis-cli nor the checkout.
    pub fn tool(&self, line: &str) -> Command {
        let mut command = Command::new(RUSSET);
        command.args(self.words(line)).env_clear().env("PATH", "").current_dir(&self.dir).stdin(Stdio::null());
        // Under `scripts/check-arm`, the emulator needs its settings.
        command.envs(std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QEMU_")));
        command
    }

    pub fn spawn(&self, line: &str) -> Child {
        self.tool(line).stdout(Stdio::null()).spawn().expect("the tool starts")
    }

    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        expect(&mut self.tool(line), 0, "")
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).expect("one JSON document")
    }

    #[track_caller]
    pub fn fails(&self, line: &str, cause: &str) {
        expect(&mut self.tool(line), 1, cause);
    }

    pub fn connect(&self, node: u16) -> redis::Connection {
        redis::Client::open(("127.0.0.1", self.port(node)))
            .and_then(|client| client.get_connection())
            .expect("a connection")
    }

    #[track_caller]
    pub fn call<T: FromRedisValue>(&self, node: u16, line: &str) -> T {
        Cmd::new().arg(self.words(line)).query(&mut self.connect(node)).expect(line)
    }

    pub fn client(&self) -> ClusterConnection {
        connect_cluster(self.first_port)
    }

    pub fn fill(&self, count: usize, value: &str) {
        let mut pipeline = redis::cluster::cluster_pipe();
        for index in 0..count {
            pipeline.set(format!("key:{index}"), value).ignore();
        }
        pipeline.exec(&mut self.client()).expect("the keys are written");
    }

    pub fn key_count(&self) -> u64 {
        self.json("cluster status @0")["keys"].as_u64().expect("a count")
    }

    pub fn shards(&self) -> Vec<Value> {
        self.json("cluster status @0")["shards"].as_array().expect("shards").clone()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.nodes.clear();
        for tool in ["cluster", "sentinel"].iter().filter(|tool| self.dir.join(format!(".{tool}")).exists()) {
            let _ = self.tool(&format!("{tool} local stop --port @0")).output();
        }
        if thread::panicking() {
            evidence::show_logs_on_failure(&self.dir);
            eprintln!("the complete logs are in {}", self.dir.display());
        } else {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

fn connect_cluster(first_port: u16) -> ClusterConnection {
    try_connect_cluster(first_port).expect("a cluster client")
}

fn try_connect_cluster(first_port: u16) -> redis::RedisResult<ClusterConnection> {
    let seeds = (0..3).map(|node| ("127.0.0.1", first_port + node));
    ClusterClient::new(seeds).and_then(|client| client.get_connection())
}

/// Checks the exit code and a part of the output. Returns standard output.
#[track_caller]
pub fn expect(command: &mut Command, code: i32, text: &str) -> String {
    let output = command.output().expect("the command runs");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let is_expected = output.status.code() == Some(code) && (stdout.contains(text) || stderr.contains(text));
    assert!(is_expected, "{command:?}: expected {code} and {text:?}, got {}\n{stdout}{stderr}", output.status);
    stdout
}

#[track_caller]
pub fn wait_until(mut condition: impl FnMut() -> bool) {
    wait_for(Duration::from_secs(120), || condition().then_some(()).ok_or("the condition was not met"));
}

pub fn kill(mut child: Child) {
    assert!(child.try_wait().expect("a status").is_none(), "the process finished before it could be killed");
    child.kill().and_then(|()| child.wait()).expect("the process is killed");
}

/// Adds consecutive numbers to 200 sets. A missing number or an error reply fails the test.
pub struct Writes {
    stop: Sender<()>,
    thread: JoinHandle<usize>,
}

impl Writes {
    pub fn start(lab: &Lab, prefix: &'static str) -> Writes {
        const SETS: usize = 200;
        let (mut client, (stop, stopped)) = (lab.client(), mpsc::channel());
        let first_port = lab.first_port;
        let key = move |number: usize| format!("{prefix}{}", number % SETS);
        (0..SETS).for_each(|number| client.sadd(key(number), number).expect("a write"));
        let thread = thread::spawn(move || {
            let (mut count, mut disconnects) = (SETS, 0);
            while stopped.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
                match client.sadd(key(count), count) {
                    Ok(()) => count += 1,
                    // redis-rs may keep asking a closed connection for the slots, so replace the client.
                    Err(error) if error.is_io_error() => {
                        disconnects += 1;
                        client = try_connect_cluster(first_port).unwrap_or(client);
                    }
                    Err(error) => panic!("a write failed: {error}"),
                }
            }
            let mut client = connect_cluster(first_port);
            let stored: usize = (0..SETS).map(|number| client.scard::<_, usize>(key(number)).expect("a size")).sum();
            assert_eq!(stored, count, "acknowledged writes were lost");
            disconnects
        });
        Writes { stop, thread }
    }

    /// Returns the number of connection errors.
    pub fn verify(self) -> usize {
        drop(self.stop);
        self.thread.join().expect("the writer succeeds")
    }
}
