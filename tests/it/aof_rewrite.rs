//! AOF rewrites on a slow or failing disk, with a kill and a power loss after every file operation.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::rc::Rc;

use russet_core::base::disk::{Disk, MemoryDisk, read_all};
use russet_core::base::job::Job;

use crate::node::interceptor::{self, Interceptor};
use crate::runner::{TestNode, encode};

const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const POLICIES: [&str; 3] = ["always", "everysec", "no"];
const STARTED: &str = "Background append only file rewriting started";

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// One fsync fails, after this many have succeeded.
    Fsync(u64),
    /// The disk has only `bytes` left during one step.
    Full {
        step: usize,
        bytes: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct File {
    path: String,
    content: Vec<u8>,
}

/// Each writer appends its own letter to one string, so a restart must find a prefix of that string.
struct Run {
    node: TestNode,
    policy: &'static str,
    fault: Fault,
    /// For each writer, the length of the string in its reply. WAITAOF follows each write.
    lengths: Vec<Option<usize>>,
    acknowledged_len: usize,
    durable_len: usize,
    restarts: HashMap<Vec<File>, String>,
}

/// Fails all appends while the files of a disk have `bytes` or more. Unlike with `set_room`, freed space is reusable.
struct Quota {
    disk: MemoryDisk,
    bytes: u64,
}

#[test]
fn a_kill_or_power_loss_at_any_step_of_a_rewrite_loses_no_promised_write() {
    let mut faults = vec![Fault::None];
    faults.extend((0..14).map(Fault::Fsync));
    for step in 0..5 {
        faults.extend([10, 40, 70].map(|bytes| Fault::Full { step, bytes }));
    }
    for policy in POLICIES {
        for &fault in &faults {
            let mut run = Run {
                node: start(policy),
                policy,
                fault,
                lengths: Vec::new(),
                acknowledged_len: 0,
                durable_len: 0,
                restarts: HashMap::new(),
            };
            run.rewrite();
            run.recover();
        }
    }
}

#[test]
fn a_slow_fsync_delays_neither_the_start_of_a_rewrite_nor_its_writers() {
    for policy in ["everysec", "no"] {
        let mut node = start(policy);
        node.ask("CONFIG SET auto-aof-rewrite-percentage 0");
        node.host.held_job.set(Some("aof"));
        let request = encode(&[b"SET".to_vec(), b"k".to_vec(), vec![b'v'; 1 << 20]]);
        for _ in 0..65 {
            node.send("writer", &request);
        }
        assert_eq!(node.ask("BGREWRITEAOF"), STARTED);
        for count in 1..5 {
            assert_eq!(node.ask("INCR n"), format!("(int) {count}"));
            node.advance_ms(1000);
        }
        node.host.held_job.set(None);
        node.advance_ms(100);
        assert_eq!(node.node.server.persistence.aof.rewrites, 1);
        assert_eq!(restart(node.host.disk.after_kill()).ask("GET n"), "4");
    }
}

#[test]
fn an_unwritable_manifest_fails_only_the_rewrite() {
    for policy in POLICIES {
        let mut node = start(policy);
        // No file can be renamed to a mount point.
        node.host.disk.mount(Path::new(MANIFEST));
        node.send("writer", b"BGREWRITEAOF\r\nINCR n\r\n");
        node.advance_ms(100);
        assert_eq!(node.read("writer").as_deref(), Some(STARTED));
        assert_eq!(node.read("writer").as_deref(), Some("(int) 1"));
        assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:err"));
        assert_eq!(node.ask("INCR n"), "(int) 2");
        assert_eq!(restart(node.host.disk.after_kill()).ask("GET n"), "2");
        let names = node.host.disk.names();
        let data_files = names.iter().filter(|name| !name.ends_with("manifest") && !name.ends_with("lineage"));
        assert_eq!(data_files.count(), 2, "{names:?}");
    }
}

#[test]
fn a_rewrite_fsyncs_earlier_writes_under_appendfsync_no() {
    let mut node = start("no");
    node.ask("SET k v");
    node.host.held_job.set(Some("snapshot"));
    assert_eq!(node.ask("BGREWRITEAOF"), STARTED);
    assert_eq!(restart(node.host.disk.after_crash()).ask("GET k"), "v");
}

#[test]
fn a_rewrite_that_fills_the_disk_is_aborted_without_an_error_for_writers() {
    let request = format!("APPEND k {}", "v".repeat(1000));
    for policy in POLICIES {
        // One limit is reached at a write to the old incremental file, and the other at a write to the new one.
        for bytes in [7000, 8000] {
            let mut node = start(policy);
            interceptor::set(Some(Rc::new(Quota { disk: node.host.disk.clone(), bytes })));
            node.host.held_job.set(Some("snapshot"));
            assert_eq!(node.ask("BGREWRITEAOF"), STARTED);
            for count in 1..=6 {
                assert_eq!(node.ask(&request), format!("(int) {count}000"), "{policy} {bytes}");
            }
            interceptor::set(None);
            assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:err"));
            assert_eq!(restart(node.host.disk.after_kill()).ask("STRLEN k"), "(int) 6000");

            node.host.held_job.set(None);
            node.ask("CONFIG SET auto-aof-rewrite-min-size 1");
            node.advance_ms(1000);
            assert_eq!(node.node.server.persistence.aof.rewrites, 1);
            assert_eq!(node.host.disk.names().len(), 4);
            assert_eq!(restart(node.host.disk.after_kill()).ask("STRLEN k"), "(int) 6000");
        }
    }
}

#[test]
fn a_failed_write_does_not_abort_a_rewrite_that_is_committing() {
    let mut node = start("everysec");
    node.host.held_job.set(Some("aof"));
    assert_eq!(node.ask("BGREWRITEAOF"), STARTED);
    node.advance_ms(100);
    assert!(node.node.server.persistence.aof.committing.is_some());
    node.ask("INCR n");
    node.host.disk.set_full(true);
    node.ask("INCR n");
    assert!(node.ask("INCR n").contains("MISCONF"));
    node.host.disk.set_full(false);
    node.host.held_job.set(None);
    node.advance_ms(2000);
    assert_eq!(node.node.server.persistence.aof.rewrites, 1);
    assert_eq!(restart(node.host.disk.after_kill()).ask("GET n"), "2");
}

impl Interceptor for Quota {
    fn admit(&self, name: &'static str, _path: &Path) -> io::Result<()> {
        let used: u64 = self.disk.names().iter().filter_map(|path| self.disk.size(Path::new(path)).ok()).sum();
        if name == "append" && used >= self.bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn wrap_job(self: Rc<Self>, _name: &'static str, job: Box<dyn Job>) -> Box<dyn Job> {
        job
    }

    fn note_wait(&self) {}

    fn is_job_stalled(&self) -> bool {
        false
    }
}

impl Run {
    /// Writes before the base is complete, before the commit, after it but before the node knows, and afterwards.
    fn rewrite(&mut self) {
        let disk = self.node.host.disk.clone();
        self.write();
        self.node.host.holds_jobs.set(true);
        disk.record();
        assert_eq!(self.node.ask("BGREWRITEAOF"), STARTED);
        if let Fault::Fsync(successes) = self.fault {
            disk.fail_one_sync(Some(successes));
        }
        for (index, held_job) in ["snapshot", "snapshot", "none", "none", "none", "none"].into_iter().enumerate() {
            match self.fault {
                Fault::Full { step, bytes } if step == index => disk.set_room(bytes),
                _ => disk.set_full(false),
            }
            self.write();
            self.check();
            self.node.advance_ms(1100);
            self.node.host.held_job.set(Some(held_job));
            self.node.host.holds_jobs.set(false);
            self.node.host.run_jobs();
            self.node.host.holds_jobs.set(true);
            self.check();
        }
        if matches!(self.fault, Fault::None) {
            assert_eq!(self.node.node.server.persistence.aof.rewrites, 1);
            assert!(self.durable_len > 0, "{}", self.policy);
        }
    }

    /// On a healthy disk, writes resume, and the files hold all of them.
    fn recover(&mut self) {
        self.node.host.disk.fail_one_sync(None);
        self.node.host.holds_jobs.set(false);
        self.node.advance_ms(10_000);
        self.check();
        assert!(self.node.ask("APPEND k !").starts_with("(int)"), "{} {:?}", self.policy, self.fault);
        let written = self.node.ask("GET k");
        self.check_restart(listed_files(&self.node.host.disk, &self.node.host.disk), written.len());
        for found in self.restarts.values() {
            assert!(written.starts_with(found), "{} {:?}: {found} of {written}", self.policy, self.fault);
        }
    }

    fn write(&mut self) {
        let index = self.lengths.len();
        let letter = char::from(b'a' + index as u8);
        self.lengths.push(None);
        self.node.send(&index.to_string(), format!("APPEND k {letter}\r\nWAITAOF 1 0 0\r\n").as_bytes());
    }

    fn check(&mut self) {
        let disk = self.node.host.disk.clone();
        for pair in disk.take_records().chunks(2) {
            self.check_state(&pair[0], &pair[1]);
        }
        disk.record();
        self.read_replies();
        self.check_state(&disk.after_crash(), &disk.after_kill());
    }

    fn read_replies(&mut self) {
        for (index, length) in self.lengths.iter_mut().enumerate() {
            while let Some(reply) = self.node.read(&index.to_string()) {
                if let Some(number) = reply.strip_prefix("(int) ") {
                    *length = number.parse().ok();
                }
                let len = length.unwrap_or(0);
                self.acknowledged_len = self.acknowledged_len.max(len);
                if self.policy == "always" || reply == "[(int) 1 (int) 0]" {
                    self.durable_len = self.durable_len.max(len);
                }
            }
        }
    }

    /// `synced` is what a power loss certainly leaves, and `written` what a kill leaves.
    fn check_state(&mut self, synced: &MemoryDisk, written: &MemoryDisk) {
        // As in Redis, only `always` and WAITAOF promise anything about a write that coincides with a disk error.
        let kept_len = if matches!(self.fault, Fault::None) { self.acknowledged_len } else { self.durable_len };
        self.check_restart(listed_files(written, written), kept_len);
        // The rename of a manifest may survive a power loss without the fsync of its directory.
        for manifest_disk in [synced, written] {
            for files in torn_variants(&listed_files(manifest_disk, synced), written) {
                self.check_restart(files, self.durable_len);
            }
        }
    }

    fn check_restart(&mut self, files: Vec<File>, len_min: usize) {
        let found = self.restarts.entry(files).or_insert_with_key(|files| {
            let disk = MemoryDisk::default();
            for file in files {
                disk.put(Path::new(&file.path), &file.content);
            }
            restart(disk).ask("GET k").replace("(nil)", "")
        });
        assert!(found.len() >= len_min, "{} {:?}: {found:?} lacks some of {len_min}", self.policy, self.fault);
    }
}

/// The manifest on `manifest_disk`, and the files on `disk` that it makes a server load.
fn listed_files(manifest_disk: &dyn Disk, disk: &dyn Disk) -> Vec<File> {
    let manifest = read_all(manifest_disk, Path::new(MANIFEST)).expect("a manifest");
    let mut files = Vec::new();
    for line in String::from_utf8_lossy(&manifest).lines().filter(|line| !line.contains("type h")) {
        let path = format!("appendonlydir/{}", line.split(' ').nth(1).expect("a name"));
        let content = read_all(disk, Path::new(&path)).expect("a listed file");
        files.push(File { path, content });
    }
    files.push(File { path: MANIFEST.to_owned(), content: manifest });
    files
}

/// Every combination in which each data file keeps none, a part or all of its unsynced tail.
fn torn_variants(synced: &[File], written: &dyn Disk) -> Vec<Vec<File>> {
    let mut variants = vec![synced.to_vec()];
    for (index, file) in synced.iter().enumerate().filter(|(_, file)| file.path != MANIFEST) {
        let content = read_all(written, Path::new(&file.path)).unwrap_or_default();
        let tail = content.strip_prefix(file.content.as_slice()).unwrap_or_default();
        if tail.is_empty() {
            continue;
        }
        for variant in variants.clone() {
            for kept in [tail.len() * 2 / 3, tail.len()] {
                let mut torn = variant.clone();
                torn[index].content.extend_from_slice(&tail[..kept]);
                variants.push(torn);
            }
        }
    }
    variants
}

fn start(policy: &str) -> TestNode {
    TestNode::start_on(MemoryDisk::default(), &[("appendonly", "yes"), ("appendfsync", policy), ("save", "")])
}

fn restart(disk: MemoryDisk) -> TestNode {
    let node = TestNode::start_on(disk, &[("appendonly", "yes")]);
    assert_eq!(node.exit_code, None, "the files do not load");
    node
}
