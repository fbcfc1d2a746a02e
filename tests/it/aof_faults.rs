//! Random AOF administration on a slow and failing disk, with a restart from every state of the files.

use std::collections::HashMap;
use std::path::Path;

use russet_core::base::Rng;
use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::config::AppendFsync;
use russet_core::resp::split_args;
use russet_data::persistence::aof::AofState;

use crate::environment;
use crate::runner::{TestNode, encode};

const DISABLE: &str = "CONFIG SET appendonly no";
const COMMANDS: [&str; 12] = [
    "CONFIG SET appendonly yes",
    "CONFIG SET appendonly yes",
    DISABLE,
    "BGREWRITEAOF",
    "BGREWRITEAOF",
    "BGSAVE",
    "BACKUP START",
    "BACKUP SEAL",
    "BACKUP ABORT",
    "BACKUP CLEANUP",
    "CONFIG SET aof-disable-auto-gc yes",
    "CONFIG SET aof-disable-auto-gc no",
];

/// Writers append to one string, so a restart must find a prefix of it that includes the acknowledged writes.
struct Run {
    node: TestNode,
    steps: Vec<String>,
    /// Clients whose write must be durable once it is acknowledged.
    writers: Vec<String>,
    durable_len: usize,
    /// The string that each set of files holds.
    restarts: HashMap<Vec<Option<Vec<u8>>>, String>,
}

#[test]
fn every_restart_finds_each_acknowledged_write_once() {
    for seed in 0..environment::count("RUSSET_AOF_SEEDS", 100) {
        let mut rng = Rng::new(seed);
        let appendonly = ["yes", "no"][rng.below(2) as usize];
        let appendfsync = ["always", "always", "everysec"][rng.below(3) as usize];
        let config = [("appendonly", appendonly), ("appendfsync", appendfsync), ("save", "")];
        let mut run = Run {
            node: TestNode::start_on(MemoryDisk::default(), &config),
            steps: vec![format!("seed {seed}: {config:?}")],
            writers: Vec::new(),
            durable_len: 0,
            restarts: HashMap::new(),
        };
        run.node.host.holds_jobs.set(true);
        for _ in 0..120 {
            run.node.host.disk.record();
            run.step(&mut rng);
            run.check();
        }
        run.check_recovery(&mut rng);
    }
}

impl Run {
    fn step(&mut self, rng: &mut Rng) {
        let (client, disk) = (self.steps.len().to_string(), self.node.host.disk.clone());
        let server = &self.node.node.server;
        let step = match rng.below(20) {
            0..5 => {
                let aof = &server.persistence.aof;
                if server.config.appendonly
                    && aof.state == AofState::On
                    && server.config.appendfsync == AppendFsync::Always
                {
                    self.writers.push(client.clone());
                }
                self.send(&client, &format!("APPEND k {client},"))
            }
            5..10 => {
                let command = COMMANDS[rng.below(COMMANDS.len() as u64) as usize];
                let backup = &server.persistence.backup;
                if command == DISABLE && backup.state.is_in_progress() && backup.removes_aof {
                    // Files that a backup has created are removed with it.
                    (self.writers, self.durable_len) = (Vec::new(), 0);
                }
                self.send(&client, command)
            }
            10..16 => {
                let held = [None, None, Some("aof"), Some("snapshot")][rng.below(4) as usize];
                self.node.host.held_job.set(held);
                self.node.host.holds_jobs.set(false);
                self.node.host.run_jobs();
                self.node.host.holds_jobs.set(true);
                if rng.below(4) > 0 {
                    self.node.advance_ms(2);
                }
                format!("run jobs except {held:?}")
            }
            16..18 => {
                disk.set_full(false);
                disk.fail_renames(false);
                self.node.advance_ms(2100);
                "repair the disk and wait".to_owned()
            }
            18 => {
                let successes = rng.below(7);
                disk.fail_one_sync(Some(successes));
                format!("fail a sync after {successes}")
            }
            _ if rng.below(3) == 0 => {
                disk.fail_renames(true);
                "fail renames".to_owned()
            }
            _ => {
                let bytes = rng.below(400);
                disk.set_room(bytes);
                format!("leave {bytes} bytes")
            }
        };
        let aof = &self.node.node.server.persistence.aof;
        self.steps.push(format!("{step}: {:?}, {:?}", aof.state, aof.trust));
    }

    fn send(&mut self, client: &str, request: &str) -> String {
        self.node.send(client, &encode(&split_args(request.as_bytes()).expect("a request")));
        request.to_owned()
    }

    fn check(&mut self) {
        for disk in self.node.host.disk.take_records() {
            self.check_restart(disk);
        }
        for client in &self.writers {
            let len = self.node.read(client).and_then(|reply| reply.strip_prefix("(int) ")?.parse().ok());
            self.durable_len = self.durable_len.max(len.unwrap_or(0));
        }
        self.check_restart(self.node.host.disk.after_crash());
        self.check_restart(self.node.host.disk.after_torn_crash(|len| len / 2));
    }

    fn check_restart(&mut self, disk: MemoryDisk) {
        let read = |name: &str| read_all(&disk, &Path::new("appendonlydir").join(name)).ok();
        let manifest = String::from_utf8(read("appendonly.aof.manifest").unwrap_or_default()).expect("text");
        let live = manifest.lines().filter(|line| !line.contains("type h"));
        let files = live.map(|line| read(line.split(' ').nth(1).expect("a name"))).collect();
        let found = self.restarts.entry(files).or_insert_with(|| {
            let mut node = TestNode::start_on(disk, &[("appendonly", "yes"), ("dbfilename", "absent")]);
            assert_eq!(node.exit_code, None, "{manifest}{:#?}", self.steps);
            value(&mut node)
        });
        assert!(found.len() >= self.durable_len, "found only {found} {manifest}{:#?}", self.steps);
    }

    /// The AOF recovers on a healthy disk, by itself or at a shutdown, and every restart so far has found a prefix of the
    /// final string.
    fn check_recovery(&mut self, rng: &mut Rng) {
        let host = &self.node.host;
        host.disk.set_full(false);
        host.disk.fail_renames(false);
        host.disk.fail_one_sync(None);
        host.holds_jobs.set(false);
        host.held_job.set(None);
        let may_shut_down = self.node.node.server.config.appendonly && rng.below(2) == 0;
        let written = if may_shut_down { self.shut_down() } else { self.write_after_recovery() };
        self.durable_len = written.len();
        self.check();
        for found in self.restarts.values() {
            assert!(written.starts_with(found), "found {found} of {written} {:#?}", self.steps);
        }
    }

    /// Returns the string at the exit.
    fn shut_down(&mut self) -> String {
        // Under `always`, GET is refused while the string has unsynced changes.
        self.node.ask("CONFIG SET appendfsync everysec");
        let written = value(&mut self.node);
        self.node.node.shut_down_by_signal(false);
        (0..5).for_each(|_| self.node.advance_ms(100));
        assert!(self.node.node.server.shutdown.is_over, "{:#?}", self.steps);
        written
    }

    /// Returns the string after that write.
    fn write_after_recovery(&mut self) -> String {
        self.node.advance_ms(2100);
        assert_eq!(self.node.ask("CONFIG SET appendonly yes"), "OK", "{:#?}", self.steps);
        (0..20).for_each(|_| self.node.advance_ms(2100));
        assert!(self.node.ask("APPEND k end").starts_with("(int)"), "{:#?}", self.steps);
        self.node.advance_ms(2100);
        value(&mut self.node)
    }
}

fn value(node: &mut TestNode) -> String {
    node.ask("GET k").replace("(nil)", "")
}
