//! Sentinels, a master and two replicas as processes: the master is killed, and clients find its successor. If
//! `RUSSET_TEST_REDIS_7` names Redis 7.0, sentinels of Redis and Russet must agree, whichever servers they monitor.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, RedisResult};

mod quick_restarts;
mod relay;
mod rounds;
mod tls;
mod users;

use crate::environment;
use crate::executable::write_executable;
use crate::server::{ServerProcess, free_port, signal};
use crate::wait::{TIMEOUT, wait_for, wait_until};

const OURS: &str = env!("CARGO_BIN_EXE_russet");

/// A process with its own port and directory, killed on drop.
struct Process {
    program: String,
    port: u16,
    dir: PathBuf,
    child: ServerProcess,
}

impl Process {
    fn start(program: &str, is_sentinel: bool, lines: &[String]) -> Process {
        let port = free_port();
        let dir = std::env::temp_dir().join(format!("russet-sentinel-{}-{port}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a folder");
        let head = format!("port {port}\nbind 127.0.0.1\ndir {}\n", dir.display());
        std::fs::write(dir.join("node.conf"), head + &lines.join("\n") + "\n").expect("a configuration");
        let child = spawn(program, is_sentinel, &dir);
        let process = Process { program: program.to_owned(), port, dir, child };
        process.until("it answers", |process| process.ask::<String>("PING").is_ok());
        process
    }

    fn server(program: &str, master: Option<u16>) -> Process {
        let mut lines = vec!["save \"\"".to_owned(), "repl-diskless-sync-delay 0".to_owned()];
        lines.extend(master.map(|port| format!("replicaof 127.0.0.1 {port}")));
        Process::start(program, false, &lines)
    }

    fn sentinel(program: &str, master: u16, quorum: usize) -> Process {
        let lines = [
            format!("sentinel monitor mymaster 127.0.0.1 {master} {quorum}"),
            "sentinel down-after-milliseconds mymaster 1000".to_owned(),
            "sentinel failover-timeout mymaster 5000".to_owned(),
        ];
        Process::start(program, true, &lines)
    }

    fn kill(&mut self) {
        self.child.kill();
    }

    fn restart(&mut self) {
        self.child.restart();
    }

    fn ask<T: FromRedisValue>(&self, request: &str) -> RedisResult<T> {
        let client = redis::Client::open(format!("redis://127.0.0.1:{}/", self.port))?;
        let mut connection = client.get_connection_with_timeout(Duration::from_secs(2))?;
        connection.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut words = request.split(' ');
        let mut command = redis::cmd(words.next().unwrap_or_default());
        command.arg(words.collect::<Vec<_>>()).query(&mut connection)
    }

    #[track_caller]
    fn until(&self, what: &str, is_so: impl Fn(&Process) -> bool) {
        wait_until(&format!("{} at port {}: {what}", self.program, self.port), || is_so(self));
    }

    /// Where this sentinel sends clients.
    fn master(&self) -> Option<u16> {
        let address: RedisResult<Vec<String>> = self.ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        address.ok()?.get(1)?.parse().ok()
    }

    fn has_info(&self, section: &str, line: &str) -> bool {
        self.ask::<String>(&format!("INFO {section}")).is_ok_and(|info| info.lines().any(|known| known.contains(line)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        crate::server::evidence::remove_server_dir(&self.dir);
    }
}

fn spawn(program: &str, is_sentinel: bool, dir: &std::path::Path) -> ServerProcess {
    let log = std::fs::File::create(dir.join("log")).expect("a log");
    // The name decides what the program is.
    let name = if is_sentinel { "redis-sentinel" } else { "redis-server" };
    let mut command = Command::new(program);
    command.arg0(name).arg(dir.join("node.conf")).stdout(log);
    ServerProcess::spawn(command)
}

/// A master with two replicas of one program, watched by sentinels of these.
struct Group {
    servers: Vec<Process>,
    sentinels: Vec<Process>,
}

impl Group {
    fn start(server: &str, sentinels: &[&str], quorum: usize) -> Group {
        let master = Process::server(server, None);
        let port = master.port;
        let mut servers = vec![master];
        servers.extend((0..2).map(|_| Process::server(server, Some(port))));
        let sentinels = sentinels.iter().map(|program| Process::sentinel(program, port, quorum)).collect();
        let group = Group { servers, sentinels };
        let known = format!("status=ok,address=127.0.0.1:{port},slaves=2,sentinels={}", group.sentinels.len());
        for sentinel in &group.sentinels {
            sentinel.until("it knows all others", |sentinel| sentinel.has_info("sentinel", &known));
        }
        for replica in &group.servers[1..] {
            replica.until("it is in step", |replica| replica.has_info("replication", "master_link_status:up"));
        }
        group
    }

    /// Kills the master, which is the first server, and brings it back when another has taken over.
    fn survive_the_master(&mut self) {
        let old = self.servers[0].port;
        self.servers[0].ask::<String>("SET key before").expect("a write");
        self.servers[0].until("both replicas have it", |master| master.ask::<i64>("WAIT 2 100").is_ok_and(|n| n == 2));
        self.servers[0].kill();
        for sentinel in &self.sentinels {
            sentinel.until("it tells of a new master", |sentinel| sentinel.master().is_some_and(|port| port != old));
        }
        let new = self.agreed_master();
        let master = self.servers.iter().find(|server| server.port == new).expect("one of the servers");
        master.until("it takes writes", |master| master.ask::<String>("SET other after").is_ok());
        assert_eq!(master.ask::<String>("GET key").expect("a read"), "before");
        self.servers[0].restart();
        for server in self.servers.iter().filter(|server| server.port != new) {
            let line = format!("master_port:{new}");
            server.until("it follows the new master", |server| {
                server.has_info("replication", &line) && server.has_info("replication", "master_link_status:up")
            });
        }
        assert_eq!(self.agreed_master(), new);
    }

    /// Where all sentinels send clients.
    fn agreed_master(&self) -> u16 {
        wait_for(TIMEOUT, || {
            let mut ports: Vec<Option<u16>> = self.sentinels.iter().map(Process::master).collect();
            ports.dedup();
            if let [Some(port)] = ports[..] { Ok(port) } else { Err(format!("the sentinels do not agree: {ports:?}")) }
        })
    }
}

#[test]
fn a_killed_master_is_replaced_and_comes_back_as_a_replica() {
    let mut group = Group::start(OURS, &[OURS; 3], 2);
    group.survive_the_master();
    // A sentinel's state survives its restart.
    let (master, id) = (group.agreed_master(), group.sentinels[0].ask::<String>("SENTINEL MYID").expect("a name"));
    group.sentinels[0].kill();
    group.sentinels[0].restart();
    group.sentinels[0].until("it answers again", |sentinel| sentinel.master() == Some(master));
    assert_eq!(group.sentinels[0].ask::<String>("SENTINEL MYID").expect("a name"), id);
    group.sentinels[0].until("it knows the others", |sentinel| {
        sentinel.ask::<String>("SENTINEL CKQUORUM mymaster").is_ok_and(|text| text.starts_with("OK 3 usable"))
    });
}

#[test]
fn a_master_that_restarts_empty_is_replaced_before_the_timeout() {
    let mut group = Group::start(OURS, &[OURS; 3], 2);
    for sentinel in &group.sentinels {
        sentinel.ask::<String>("SENTINEL SET mymaster down-after-milliseconds 600000").expect("an option");
    }
    group.servers[0].ask::<String>("SET key kept").expect("a write");
    let has_key = |server: &Process| server.ask::<String>("GET key").is_ok_and(|value| value == "kept");
    group.servers.iter().for_each(|server| server.until("it has the key", has_key));
    group.servers[0].kill();
    group.servers[0].restart();
    group.servers[0].until("it has the key again", has_key);
    assert_ne!(group.agreed_master(), group.servers[0].port);
}

#[test]
fn sentinels_that_cannot_replace_their_files_still_fail_over() {
    let mut group = Group::start(OURS, &[OURS; 3], 2);
    for sentinel in &group.sentinels {
        // Unlike a read-only directory, this also stops root.
        let temporary = sentinel.dir.join(format!("node.conf.{}.tmp", sentinel.child.id()));
        sentinel.until("its temporary file is blocked", |_| std::fs::create_dir(&temporary).is_ok());
        assert!(sentinel.ask::<String>("SENTINEL FLUSHCONFIG").is_err());
    }
    group.survive_the_master();
}

#[test]
fn sentinels_of_redis_and_russet_agree() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    // All three must consider the master down, and a majority needs a sentinel of each kind.
    let mut group = Group::start(&redis, &[OURS, &redis, &redis], 3);
    group.survive_the_master();
    let mut group = Group::start(OURS, &[OURS, OURS, &redis], 3);
    group.survive_the_master();
    // The failover leader's configuration reaches the other sentinels.
    let old = group.agreed_master();
    group.sentinels[0].until("it can fail over", |ours| ours.ask::<String>("SENTINEL FAILOVER mymaster").is_ok());
    for sentinel in &group.sentinels {
        sentinel.until("it tells of a new master", |sentinel| sentinel.master().is_some_and(|port| port != old));
    }
}

#[test]
fn a_relative_script_path_is_resolved_in_the_working_directory() {
    let folder = std::env::temp_dir().join(format!("russet-script-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let script = folder.join("notify.sh");
    write_executable(&script, "#!/bin/sh\necho \"$1\" >> events\n");
    let lines = [
        format!("dir {}", folder.display()),
        format!("sentinel monitor mymaster 127.0.0.1 {} 1", free_port()),
        "sentinel notification-script mymaster notify.sh".to_owned(),
    ];
    let sentinel = Process::start(OURS, true, &lines);
    let is_told =
        |_: &Process| std::fs::read_to_string(folder.join("events")).is_ok_and(|text| text.contains("+monitor"));
    sentinel.until("the script runs", is_told);
    drop(sentinel);
    std::fs::remove_dir_all(&folder).expect("the folder goes");
}
