//! Failovers while every node's own disk is full. Each disk is a tmpfs or a loop device, and also holds the node's log.
//! The tests of files that are mount points use the same mount namespaces.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::server::evidence;
use crate::upgrade::released_binary;
use crate::wait::{TIMEOUT, wait_for, wait_until};
use crate::{environment, info};

/// A key of each of the three masters.
const KEYS: [&str; 3] = ["b", "c", "a"];
const SERVERS: Range<u16> = 0..4;
const SENTINELS: Range<u16> = 4..7;
/// The timeout keeps a replica in the in-sync set on a busy machine.
const SYNC_REPLICATION: &str = "sync-replication yes; sync-replication-timeout 20000";
/// The size of a small state file's complete reserve on a tmpfs.
const RESERVE_BYTES: u64 = 128 << 10;
/// The same on a disk.
const VOLUME_RESERVE_BYTES: u64 = (1 << 20) + (64 << 10);
/// The 5 % that ext4 keeps for root must exceed both reserves, or releasing them would free space for other users.
const EXT4_SIZE: &str = "80M";

#[derive(Clone, Copy)]
enum Shortage {
    Blocks,
    Inodes,
}

/// A file system in a private mount namespace. It disappears with its last process.
struct SmallDisk {
    /// Keeps the namespace alive until its standard input closes.
    holder: Child,
    /// Is it a loop device? Root has mounted it then, and the node runs as another user.
    is_volume: bool,
}

/// Nodes with a small disk each. The index of a disk is its node's number.
struct Site {
    lab: Lab,
    disks: Vec<SmallDisk>,
}

#[test]
fn masters_of_a_cluster_are_replaced_while_all_disks_are_full() {
    replace_two_masters(Shortage::Blocks, "");
}

#[test]
fn masters_of_a_synchronous_cluster_are_replaced_while_no_disk_has_an_inode() {
    replace_two_masters(Shortage::Inodes, SYNC_REPLICATION);
}

fn replace_two_masters(shortage: Shortage, directives: &str) {
    let Some(mut site) = Site::new(6) else { return };
    for node in 0..6 {
        site.start(node, &format!("cluster-enabled yes; cluster-node-timeout 5000; {directives}"), &[]);
    }
    site.lab.ok("cluster create @0 @1 @2 @3 @4 @5 --replicas 1 --yes --wait 60");
    for (master, key) in (0..).zip(KEYS) {
        site.await_write(master, key, "before");
        if !directives.is_empty() {
            site.await_field(master, "sync_replication_replicas", "1");
        }
    }
    for master in 0..2 {
        let key = KEYS[usize::from(master)];
        let replica = site.await_one(3..6, |node| site.field(node, "master_port") == site.lab.port(master).to_string());
        wait_until("the replica has the key", || site.lab.call::<u64>(replica, "DBSIZE") == 1);
        site.fill(shortage);
        site.lab.stop(master, Signal::KILL);
        site.await_field(replica, "role", "master");
        site.shorten_sync_timeout(replica);
        site.await_write(replica, &format!("{{{key}}}after"), "after");
        assert_eq!(site.lab.call::<String>(replica, &format!("GET {key}")), "before");
        let stored = site.disk(replica).read("nodes.conf");
        assert!(stored.contains("myself,master"), "{stored}");
    }
}

#[test]
fn masters_of_a_synchronous_sentinel_group_are_replaced_while_all_disks_are_full() {
    let Some(mut site) = Site::new(SENTINELS.end) else { return };
    site.start(0, SYNC_REPLICATION, &[]);
    for node in SERVERS.skip(1) {
        site.start(node, &format!("{SYNC_REPLICATION}; replicaof 127.0.0.1 @0"), &[]);
    }
    site.await_field(0, "connected_slaves", "3");
    for node in SENTINELS {
        site.start_sentinel(node, "");
    }
    for node in SENTINELS {
        wait_until("the sentinel knows the group", || site.field(node, "master0").ends_with("slaves=3,sentinels=3"));
    }
    let mut master = 0;
    for replica_count in [3, 2] {
        site.await_field(master, "sync_replication_replicas", &replica_count.to_string());
        site.await_field(master, "sync_replication_guaranteed", "1");
        site.await_write(master, "key", &replica_count.to_string());
        site.fill(Shortage::Blocks);
        site.lab.stop(master, Signal::KILL);
        site.set_down_after_ms(1000);
        master = site.await_one(SERVERS, |node| site.field(node, "role") == "master");
        site.set_down_after_ms(600_000);
        site.shorten_sync_timeout(master);
        site.await_write(master, "other", "after");
        assert_eq!(site.lab.call::<u16>(master, "GET key"), replica_count);
        let line = format!("sentinel monitor cache 127.0.0.1 {} ", site.lab.port(master));
        for node in SENTINELS {
            wait_until("the sentinel stores the new master", || site.disk(node).read("node.conf").contains(&line));
        }
        assert!(!site.disk(master).read("node.conf").contains("replicaof"), "the master has stored its role");
    }
}

#[test]
fn a_node_that_starts_on_a_full_disk_uses_the_reserves_of_its_last_run() {
    let Some(mut site) = Site::new(1) else { return };
    site.start(0, "cluster-enabled yes", &[]);
    site.disk(0).await_reserve(".nodes.conf.reserve");
    site.disk(0).await_reserve(".nodes.conf.run.reserve");
    site.fill(Shortage::Blocks);
    site.lab.restart(0..1);
    site.await_field(0, "loading", "0");
    site.lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    assert!(site.disk(0).read("nodes.conf").contains("0-16383"));
}

#[test]
fn a_cluster_node_reports_a_lost_reserve_and_a_failed_write_until_it_has_space() {
    let Some(mut site) = Site::new(1) else { return };
    site.start(0, "cluster-enabled yes; http-port @11", &[]);
    site.lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    site.disk(0).await_reserve(".nodes.conf.reserve");
    site.disk(0).await_reserve(".nodes.conf.run.reserve");
    lose_reserves(&site, 0, "CLUSTER SAVECONFIG", "127.0.0.1:@0");
}

#[test]
fn a_sentinel_reports_a_lost_reserve_and_a_failed_write_until_it_has_space() {
    let Some(mut site) = Site::new(2) else { return };
    site.start(0, "", &[]);
    site.start_sentinel(1, "http-port @11");
    site.disk(1).await_reserve(".node.conf.reserve");
    lose_reserves(&site, 1, "SENTINEL FLUSHCONFIG", "sentinel 127.0.0.1:@1");
}

/// Root's filler takes the blocks that ext4 keeps for root, so no block that the node releases comes back.
#[test]
fn nodes_conf_keeps_growing_on_a_full_ext4_volume() {
    grow_nodes_conf("ext4", EXT4_SIZE);
}

#[test]
fn nodes_conf_keeps_growing_on_a_full_xfs_volume() {
    grow_nodes_conf("xfs", "300M");
}

fn grow_nodes_conf(file_system: &str, size: &str) {
    let Some(mut site) = Site::on_volume(file_system, size) else { return };
    site.start(0, "cluster-enabled yes; http-port @11", &[]);
    site.disk(0).await_volume_reserves();
    site.lab.call::<()>(0, "CLUSTER SAVECONFIG");
    let reserved_bytes = site.disk(0).reserved_bytes();
    assert_eq!(reserved_bytes, 2 * VOLUME_RESERVE_BYTES, "no spare is used while the disk has space");

    for round in 0..10 {
        site.fill(Shortage::Blocks);
        let slots: Vec<String> = (0..500).map(|index| (round * 1000 + index * 2).to_string()).collect();
        site.lab.call::<()>(0, &format!("CLUSTER ADDSLOTS {}", slots.join(" ")));
        site.lab.call::<()>(0, "CLUSTER SAVECONFIG");
        assert!(site.disk(0).read("nodes.conf").contains(&slots.join(" ")));
    }
    site.fill(Shortage::Blocks);
    // This merges 2,000 ranges. The file becomes shorter than its last two versions, but still exceeds a block.
    let gaps: Vec<String> = (0..2000).map(|index| (index * 2 + 1).to_string()).collect();
    site.lab.call::<()>(0, &format!("CLUSTER ADDSLOTS {}", gaps.join(" ")));
    site.lab.call::<()>(0, "CLUSTER SAVECONFIG");
    let stored = site.disk(0).read("nodes.conf");
    assert!(stored.ends_with("\n\n"), "a shorter version is padded");
    site.await_status(0, "state_file_last_write_status", "ok");
    site.disk(0).await_volume_reserves();

    let id: String = site.lab.call(0, "CLUSTER MYID");
    let references = ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_REDIS_8_10"].map(environment::reference_server);
    let programs: Vec<String> = references.into_iter().chain([released_binary()]).flatten().collect();
    for (node, program) in (1..).zip(programs.iter().map(String::as_str).chain([RUSSET])) {
        let dir = site.lab.dir.join(node.to_string());
        fs::create_dir(&dir).expect("a directory");
        fs::write(dir.join("nodes.conf"), &stored).expect("a copy");
        site.lab.start(node, program, "");
        assert_eq!(wait_for(TIMEOUT, || site.try_call(node, "CLUSTER MYID")), id);
        assert!(site.lab.call::<String>(node, "CLUSTER NODES").contains(" 0-4000 4002 "));
    }

    fs::remove_file(site.disk(0).dir().join("filler")).expect("the filler");
    site.await_status(0, "state_file_reserve_status", "ok");
}

#[test]
fn reserves_that_ext4_does_not_give_back_are_reported() {
    let Some(mut site) = Site::on_volume("ext4", EXT4_SIZE) else { return };
    site.start(0, "cluster-enabled yes; http-port @11", &[]);
    let disk = site.disk(0);
    disk.await_volume_reserves();
    wait_until("the write fails", || {
        for spare in [".nodes.conf.1.reserve", ".nodes.conf.2.reserve"] {
            // The node may not have recreated it.
            let _ = fs::remove_file(disk.dir().join(spare));
        }
        site.fill(Shortage::Blocks);
        site.try_call(0, "CLUSTER SAVECONFIG").is_err()
    });
    site.await_status(0, "state_file_last_write_status", "err");
    site.await_status(0, "state_file_reserve_status", "err");

    fs::remove_file(disk.dir().join("filler")).expect("the filler");
    site.await_status(0, "state_file_last_write_status", "ok");
    site.await_status(0, "state_file_reserve_status", "ok");
}

#[test]
fn a_sentinel_whose_file_is_a_mount_point_remembers_a_failover() {
    let Some(mut site) = Site::new(3) else { return };
    site.start(0, "", &[]);
    site.start(1, "replicaof 127.0.0.1 @0", &[]);
    site.await_field(1, "master_link_status", "up");
    site.disk(2).mount_file("node.conf");
    site.start_sentinel(2, "");
    wait_for(TIMEOUT, || site.try_call(2, "SENTINEL FAILOVER cache"));
    let address = format!("address=127.0.0.1:{},", site.lab.port(1));
    wait_until("the sentinel has switched", || site.field(2, "master0").contains(&address));
    let line = format!("sentinel monitor cache 127.0.0.1 {} ", site.lab.port(1));
    assert!(site.disk(2).read("node.conf.source").contains(&line));
    site.lab.restart(2..3);
    wait_until("the sentinel names the new master", || site.field(2, "master0").contains(&address));
}

#[test]
fn only_a_mount_point_is_overwritten_by_config_rewrite_and_acl_save() {
    for is_mounted in [true, false] {
        let Some(mut site) = Site::new(1) else { return };
        let dir = site.disk(0).dir();
        for name in ["node.conf", "users.acl"] {
            fs::write(dir.join(name), "").expect("a file");
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o644)).expect("a mode");
            if is_mounted {
                site.disk(0).mount_file(name);
            }
        }
        site.start(0, "aclfile users.acl", &[]);
        let long = "x".repeat(100);
        let cases = [
            ("node.conf", "CONFIG REWRITE", format!("CONFIG SET masterauth {long}"), "CONFIG SET masterauth short"),
            ("users.acl", "ACL SAVE", format!("ACL SETUSER app >secret ~{long}"), "ACL SETUSER app resetkeys ~short"),
        ];
        for (name, save, grow, shrink) in cases {
            let metadata = || fs::metadata(dir.join(name)).expect(name);
            let inode = metadata().ino();
            site.lab.call::<()>(0, &grow);
            site.lab.call::<()>(0, save);
            assert!(site.disk(0).read(name).contains(&long));
            assert_eq!(metadata().ino() == inode, is_mounted);
            assert_eq!(metadata().mode() & 0o777, 0o640);
            let long_len = metadata().len();
            site.lab.call::<()>(0, shrink);
            site.lab.call::<()>(0, save);
            assert!(!site.disk(0).read(name).contains("xxx"));
            assert_eq!(metadata().len() == long_len, is_mounted);
        }
        site.lab.restart(0..1);
        site.await_field(0, "loading", "0");
        assert_eq!(site.lab.call::<Vec<String>>(0, "CONFIG GET masterauth"), ["masterauth", "short"]);
        assert!(site.lab.call::<Vec<String>>(0, "ACL LIST").concat().contains("~short"));
    }
}

/// `save` makes the node write a state file. The check calls the node `name`.
fn lose_reserves(site: &Site, node: u16, save: &str, name: &str) {
    let name = site.lab.words(name).join(" ");
    let disk = site.disk(node);
    // A write cannot use a reserve that a renewal is resizing, so a single attempt may fail.
    let await_save = || wait_for(TIMEOUT, || site.try_call(node, save));
    site.fill(Shortage::Blocks);
    await_save();
    site.await_status(node, "state_file_last_write_status", "ok");

    // Another process takes most of the reserved space, unless a renewal is faster.
    wait_until("a reserve stays incomplete", || {
        disk.shrink_reserves(32 << 10);
        site.fill(Shortage::Blocks);
        await_save();
        site.field(node, "state_file_reserve_status") == "err"
    });
    site.await_status(node, "state_file_reserve_status", "err");
    site.await_warnings(node, &[&format!("{name} cannot reserve disk space")]);

    wait_until("the write fails and no reserve is left", || {
        disk.shrink_reserves(0);
        site.fill(Shortage::Blocks);
        site.try_call(node, save).is_err() && disk.reserved_bytes() == 0
    });
    site.await_status(node, "state_file_last_write_status", "err");
    site.await_warnings(node, &[&format!("{name} cannot write a state file")]);

    fs::remove_file(disk.dir().join("filler")).expect("the filler");
    site.await_status(node, "state_file_last_write_status", "ok");
    site.await_status(node, "state_file_reserve_status", "ok");
    site.await_warnings(node, &[]);
}

impl Site {
    /// None if this machine permits no mounts.
    fn new(node_count: u16) -> Option<Site> {
        let lab = Lab::new();
        let disks: Result<Vec<_>, _> =
            (0..node_count).map(|node| SmallDisk::mount(lab.dir.join(node.to_string()))).collect();
        let disks = disks.inspect_err(|why| environment::skip(&format!("cannot mount a tmpfs: {why}"))).ok()?;
        Some(Site { lab, disks })
    }

    /// One node on a loop device. None if this machine has none, or the test does not run as root.
    fn on_volume(file_system: &str, size: &str) -> Option<Site> {
        let lab = Lab::new();
        let disk = SmallDisk::mount_volume(lab.dir.join("0"), file_system, size);
        let disk = disk.inspect_err(|why| environment::skip(&format!("cannot mount {file_system}: {why}"))).ok()?;
        Some(Site { lab, disks: vec![disk] })
    }

    fn disk(&self, node: u16) -> &SmallDisk {
        &self.disks[usize::from(node)]
    }

    /// The directives are separated by semicolons.
    fn start(&mut self, node: u16, directives: &str, options: &[&str]) {
        let all =
            format!("port @{node}; bind 127.0.0.1; logfile log; save \"\"; repl-diskless-sync-delay 0; {directives}");
        let lines: String = all.split(';').map(|line| self.lab.words(line).join(" ") + "\n").collect();
        fs::write(self.disk(node).dir().join("node.conf"), lines).expect("a configuration");
        let mut command = self.disk(node).command(RUSSET);
        command.arg("node.conf").args(options);
        self.lab.launch(node, command);
        self.await_field(node, "tcp_port", &self.lab.port(node).to_string());
    }

    /// Until `set_down_after_ms`, no load on the machine starts a failover.
    fn start_sentinel(&mut self, node: u16, directives: &str) {
        let directives = format!(
            "sentinel monitor cache 127.0.0.1 @0 2; sentinel down-after-milliseconds cache 600000; \
             sentinel failover-timeout cache 5000; {directives}"
        );
        self.start(node, &directives, &["--sentinel"]);
        self.lab.call::<()>(node, "SENTINEL DEBUG info-period 500 publish-period 200 tilt-trigger 600000");
    }

    fn set_down_after_ms(&self, ms: u64) {
        for node in SENTINELS {
            // The setting takes effect even if the sentinel cannot store it.
            let _ = self.try_call(node, &format!("SENTINEL SET cache down-after-milliseconds {ms}"));
        }
    }

    /// Lets a new master remove its predecessor from the in-sync set without a long wait.
    fn shorten_sync_timeout(&self, node: u16) {
        // A failover closes the connections of clients.
        wait_for(TIMEOUT, || self.try_call(node, "CONFIG SET sync-replication-timeout 2000"));
    }

    fn fill(&self, shortage: Shortage) {
        for disk in &self.disks {
            disk.fill(shortage);
        }
    }

    fn try_call(&self, node: u16, line: &str) -> redis::RedisResult<String> {
        let mut connection = redis::Client::open(("127.0.0.1", self.lab.port(node)))?.get_connection()?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        redis::Cmd::new().arg(self.lab.words(line)).query(&mut connection)
    }

    /// Empty if the node is down.
    fn field(&self, node: u16, name: &str) -> String {
        let text = self.try_call(node, "INFO").unwrap_or_default();
        info::find(&text, name).unwrap_or_default().to_owned()
    }

    #[track_caller]
    fn await_field(&self, node: u16, name: &str, value: &str) {
        wait_until(&format!("node {node} reports {name}:{value}"), || self.field(node, name) == value);
    }

    #[track_caller]
    fn await_one(&self, nodes: Range<u16>, is_wanted: impl Fn(u16) -> bool) -> u16 {
        wait_for(TIMEOUT, || nodes.clone().find(|node| is_wanted(*node)).ok_or("no node qualifies"))
    }

    #[track_caller]
    fn await_write(&self, node: u16, key: &str, value: &str) {
        wait_for(TIMEOUT, || self.try_call(node, &format!("SET {key} {value}")));
    }

    /// Waits for the value of an INFO field and of its metric.
    #[track_caller]
    fn await_status(&self, node: u16, name: &str, status: &str) {
        self.await_field(node, name, status);
        let sample = format!("\nrusset_{name} {}\n", u8::from(status == "ok"));
        wait_until(&sample, || {
            let mut stream = TcpStream::connect(("127.0.0.1", self.lab.port(11))).expect("the HTTP port");
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").expect("a request");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("a response");
            response.contains(&sample)
        });
    }

    /// Waits until the check's findings with the code `persistence` are warnings that begin with these texts.
    #[track_caller]
    fn await_warnings(&self, node: u16, texts: &[&str]) {
        wait_for(TIMEOUT, || {
            let output = self.lab.tool(&format!("check 127.0.0.1:@{node} --json")).output().expect("the tool runs");
            let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
            let mut findings = report["findings"].as_array().expect("findings").clone();
            findings.retain(|finding| finding["code"] == "persistence");
            let is_match = |(finding, text): (&Value, &&str)| {
                finding["severity"] == "warning" && finding["message"].as_str().expect("a message").contains(text)
            };
            let is_expected = findings.len() == texts.len() && findings.iter().zip(texts).all(is_match);
            if is_expected { Ok(()) } else { Err(format!("{report:#}")) }
        });
    }
}

impl SmallDisk {
    fn mount(dir: PathBuf) -> Result<SmallDisk, String> {
        const SCRIPT: &str =
            r#"mount -t tmpfs -o size=2m,nr_inodes=64 tmpfs "$0" && cd "$0" && echo mounted && read line"#;
        fs::create_dir(&dir).expect("a mount point");
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", SCRIPT]).arg(dir);
        let is_volume = false;
        SmallDisk::hold(command, is_volume).ok_or_else(|| "unshare and nsenter need user namespaces".to_owned())
    }

    fn mount_volume(dir: PathBuf, file_system: &str, size: &str) -> Result<SmallDisk, String> {
        const SCRIPT: &str = r#"truncate -s "$2" "$0.img" && "mkfs.$1" -q "$0.img" && mount -o loop "$0.img" "$0" &&
            cd "$0" && chown 65534:65534 . && echo mounted && read line"#;
        fs::create_dir(&dir).expect("a mount point");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", SCRIPT]).arg(dir).args([file_system, size]);
        let is_volume = true;
        SmallDisk::hold(command, is_volume)
            .ok_or_else(|| format!("it needs root, a loop device and mkfs.{file_system}"))
    }

    /// Starts the holder, and waits until it has mounted the disk.
    fn hold(mut command: Command, is_volume: bool) -> Option<SmallDisk> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut disk = SmallDisk { holder: command.spawn().ok()?, is_volume };
        let mut line = String::new();
        BufReader::new(disk.holder.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line or the end");
        let can_enter = line == "mounted\n" && disk.command("true").status().is_ok_and(|status| status.success());
        can_enter.then_some(disk)
    }

    /// Runs a program with this disk as its working directory.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.id().to_string(), "--mount", "--wd"]);
        if self.is_volume {
            command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
        } else {
            command.args(["--user", "--preserve-credentials"]);
        }
        command.arg(program);
        command
    }

    /// Mounts an empty, world-readable file on `name`, as a container runtime mounts a single file.
    fn mount_file(&self, name: &str) {
        const SCRIPT: &str = r#"touch "$0" "$0.source" && chmod 644 "$0.source" && mount --bind "$0.source" "$0""#;
        assert!(self.command("sh").args(["-c", SCRIPT, name]).status().expect("a shell").success());
    }

    /// The path of the disk for processes outside its namespace.
    fn dir(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/cwd", self.holder.id()))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir().join(name)).expect(name)
    }

    fn await_reserve(&self, name: &str) {
        wait_until(name, || fs::metadata(self.dir().join(name)).is_ok_and(|file| file.len() >= RESERVE_BYTES));
    }

    fn await_volume_reserves(&self) {
        for name in [".nodes.conf.reserve", ".nodes.conf.run.reserve"] {
            let path = self.dir().join(name);
            wait_until(name, || fs::metadata(&path).is_ok_and(|file| file.len() >= VOLUME_RESERVE_BYTES));
        }
    }

    fn fill(&self, shortage: Shortage) {
        let open = |name: &str| File::options().create(true).append(true).open(self.dir().join(name));
        let error = match shortage {
            Shortage::Blocks => {
                let mut filler = open("filler").expect("a file");
                let mut append = || std::iter::repeat_with(|| filler.write_all(&[1; 4096])).find_map(Result::err);
                append();
                // A file system with delayed allocation frees what it has overestimated at the sync.
                open("filler").and_then(|file| file.sync_all()).expect("a sync");
                append()
            }
            Shortage::Inodes => (0..1000).find_map(|number| open(&format!("filler-{number}")).err()),
        };
        assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::StorageFull));
    }

    fn reserves(&self) -> impl Iterator<Item = PathBuf> {
        let paths = fs::read_dir(self.dir()).expect("a directory").map(|entry| entry.expect("an entry").path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "reserve"))
    }

    fn reserved_bytes(&self) -> u64 {
        self.reserves().filter_map(|path| fs::metadata(path).ok()).map(|file| file.len()).sum()
    }

    fn shrink_reserves(&self, size: u64) {
        for path in self.reserves() {
            // The node may have just released the file.
            let Ok(file) = File::options().write(true).open(path) else { continue };
            let old_size = file.metadata().expect("an open file").len();
            file.set_len(size.min(old_size)).expect("a writable file");
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        evidence::show_logs_on_failure(&self.dir());
        // These fail only if the process has already exited.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
