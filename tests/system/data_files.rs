//! Which of its files a server starts from, and the files and sockets that it leaves to another server.

use std::fs;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use crate::client::Conn;
use crate::server::{Server, ServerProcess, free_port};
use crate::six::RUSSET;
use crate::upgrade::released_binary;
use crate::wait::wait_until;

const AOF: &[&str] = &["--appendonly", "yes"];
const NO_AOF: &[&str] = &["--appendonly", "no"];
const REWRITE_DONE: [&str; 2] = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
const SAVED: [&str; 2] = ["rdb_saves:1\r", "rdb_bgsave_in_progress:0"];

/// A directory in which servers start one after another, with the default save points.
struct Site {
    dir: PathBuf,
}

/// A server that has loaded its data. Dropping it kills the process.
struct Running {
    process: ServerProcess,
    conn: Conn,
}

impl Site {
    fn new() -> Site {
        let dir = std::env::temp_dir().join(format!("russet-data-files-{}-{}", std::process::id(), free_port()));
        fs::create_dir_all(&dir).unwrap();
        Site { dir }
    }

    #[track_caller]
    fn start(&self, options: &[&str]) -> Running {
        self.start_program(RUSSET, options)
    }

    #[track_caller]
    fn start_program(&self, program: &str, options: &[&str]) -> Running {
        self.try_start(program, options).unwrap_or_else(|log| panic!("{options:?} is refused: {log}"))
    }

    /// The log of a start that fails.
    #[track_caller]
    fn refusal(&self, options: &[&str]) -> String {
        self.try_start(RUSSET, options).err().expect("a refusal")
    }

    fn try_start(&self, program: &str, options: &[&str]) -> Result<Running, String> {
        let port = free_port();
        let log = self.dir.join(format!("{port}.log"));
        let mut command = Command::new(program);
        command.current_dir(&self.dir).args(["--port", &port.to_string(), "--bind", "127.0.0.1"]);
        command.arg("--logfile").arg(&log).args(options);
        let mut process = ServerProcess::spawn(command);
        let read_log = || fs::read_to_string(&log).unwrap_or_default();
        wait_until("it serves or exits", || process.has_exited() || read_log().contains("Ready to accept"));
        if process.has_exited() {
            return Err(read_log());
        }
        Ok(Running { process, conn: Conn::new(TcpStream::connect(("127.0.0.1", port)).unwrap()) })
    }

    fn copy(&self, from: &str, to: &str) {
        let status = Command::new("cp").current_dir(&self.dir).args(["-R", from, to]).status().unwrap();
        assert!(status.success());
    }

    /// The logs of all servers that have run here.
    fn logs(&self) -> String {
        let paths = fs::read_dir(&self.dir).unwrap().map(|entry| entry.unwrap().path());
        let logs = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        logs.map(|path| fs::read_to_string(path).unwrap()).collect()
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.dir.join(from), self.dir.join(to)).unwrap();
    }

    /// The contents of the RDB file and of the AOF's directory.
    fn contents(&self) -> Vec<Vec<u8>> {
        let aof = fs::read_dir(self.dir.join("appendonlydir")).unwrap();
        let mut paths: Vec<PathBuf> = aof.map(|entry| entry.unwrap().path()).collect();
        paths.push(self.dir.join("dump.rdb"));
        paths.sort();
        paths.iter().map(|path| fs::read(path).unwrap()).collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Running {
    #[track_caller]
    fn send(mut self, request: &str) -> Running {
        let reply = self.conn.ask_inline(request);
        assert!(reply.starts_with(['+', ':']), "{request}: {reply}");
        self
    }

    /// Creates a key. It is in the AOF, if that is on, when the reply arrives.
    #[track_caller]
    fn write(self, key: &str) -> Running {
        self.send("CONFIG SET appendfsync always").send(&format!("SET {key} 1"))
    }

    /// Asserts the names of all keys, in order and separated by spaces.
    #[track_caller]
    fn has(mut self, keys: &str) -> Running {
        let mut found = self.conn.ask(&["KEYS", "*"]).texts();
        found.sort();
        assert_eq!(found.join(" "), keys);
        self
    }

    fn await_info(mut self, parts: &[&str]) -> Running {
        wait_until(&parts.join(" "), || {
            let info = self.conn.ask_inline("INFO");
            parts.iter().all(|part| info.contains(part))
        });
        self
    }

    fn enable_aof(self) -> Running {
        self.send("CONFIG SET appendonly yes").await_info(&REWRITE_DONE)
    }

    #[track_caller]
    fn stop(self) {
        let mut server = self.await_info(&REWRITE_DONE);
        assert_eq!(server.conn.try_ask_inline("SHUTDOWN"), None);
        assert!(server.process.wait_for_exit().success());
    }

    fn kill(self) {}
}

#[test]
fn a_snapshot_that_continues_a_leftover_aof_is_loaded() {
    let site = Site::new();
    site.start(AOF).write("a").stop();
    site.start(NO_AOF).write("b").stop();
    site.start(NO_AOF).write("c").stop();
    site.start(AOF).has("a b c").write("d").kill();
    site.start(AOF).has("a b c d").stop();
    site.start(&["--appendonly", "yes", "--appendfilename", "appendonly.aof.superseded-1"]).has("a").kill();
}

#[test]
fn a_snapshot_continues_an_aof_that_was_disabled_at_run_time() {
    let site = Site::new();
    site.start(AOF).write("a").send("CONFIG SET appendonly no").write("b").send("SAVE").kill();
    site.start(AOF).has("a b").kill();
}

#[test]
fn an_aof_that_continues_the_snapshot_is_loaded_without_appendonly() {
    let site = Site::new();
    site.start(NO_AOF).write("a").send("SAVE").write("b").enable_aof().write("c").kill();
    site.start(NO_AOF).has("a b c").await_info(&SAVED).kill();
    site.rename("appendonlydir", "moved");
    site.start(NO_AOF).has("a b c").kill();
    site.rename("moved", "appendonlydir");
    site.start(NO_AOF).has("a b c").write("d").stop();
    site.start(&["--dbfilename", "dump.rdb.superseded"]).has("a").kill();
    site.start(AOF).has("a b c d").kill();
}

#[test]
fn an_aof_continues_a_missing_snapshot_and_one_that_was_saved_beside_it() {
    let site = Site::new();
    site.start(NO_AOF).enable_aof().write("a").kill();
    let server = site.start(NO_AOF).has("a").await_info(&SAVED).enable_aof().write("b").send("SAVE");
    server.write("c").kill();
    let server = site.start(NO_AOF).has("a b c").await_info(&SAVED).enable_aof().send("SAVE");
    server.write("d").send("BGREWRITEAOF").await_info(&REWRITE_DONE).kill();
    site.start(NO_AOF).has("a b c d").kill();
}

#[test]
fn a_server_whose_persistence_was_disabled_starts_empty() {
    let site = Site::new();
    site.start(&["--save", ""]).enable_aof().write("a").send("CONFIG SET appendonly no").stop();
    site.start(&["--save", ""]).has("").kill();
}

#[test]
fn a_server_without_persistence_loads_a_newer_aof_only_once() {
    let site = Site::new();
    site.start(&["--save", ""]).enable_aof().write("a").kill();
    site.start(&["--save", ""]).has("a").send("FLUSHALL").stop();
    site.start(&["--save", ""]).has("").kill();
    site.start(AOF).has("a").kill();
}

#[test]
fn a_server_does_not_load_the_aof_of_another() {
    let site = Site::new();
    let owner = site.start(AOF).write("a");
    site.start(&["--save", ""]).has("").stop();
    owner.kill();
    site.start(&["--dbfilename", "other.rdb"]).has("").write("b").stop();
    site.start(AOF).has("a").kill();
}

#[test]
fn files_that_each_have_their_own_writes_are_refused() {
    let site = Site::new();
    let server = site.start(AOF).write("a").send("SAVE");
    site.copy("dump.rdb", "backup");
    server.write("b").stop();
    site.copy("backup", "dump.rdb");
    site.start(NO_AOF).has("a").write("c").stop();
    // A server that does not write the AOF loses nothing.
    site.start(NO_AOF).has("a c").stop();
    let before = site.contents();
    let log = site.refusal(AOF);
    assert!(log.contains("dump.rdb and the AOF in appendonlydir each have writes that the other lacks"), "{log}");
    assert_eq!(site.contents(), before);
    // Both remedies of the message work.
    site.rename("dump.rdb", "moved.rdb");
    site.start(AOF).has("a b").kill();
    site.rename("moved.rdb", "dump.rdb");
    site.rename("appendonlydir", "moved");
    site.start(AOF).has("a c").kill();
}

#[test]
fn appendonly_selects_the_file_after_a_restore() {
    let site = Site::new();
    let server = site.start(AOF).write("a").send("SAVE");
    site.copy("dump.rdb", "backup.rdb");
    site.copy("appendonlydir", "backup");
    server.write("b").stop();
    site.copy("backup.rdb", "dump.rdb");
    site.start(NO_AOF).has("a").stop();
    site.start(AOF).has("a b").stop();
    site.start(NO_AOF).write("c").stop();
    site.rename("appendonlydir", "moved");
    site.copy("backup", "appendonlydir");
    site.start(AOF).has("a").write("d").write("e").kill();
    site.start(AOF).has("a d e").kill();
}

#[test]
fn an_aof_that_was_truncated_to_an_earlier_write_is_loaded() {
    let site = Site::new();
    let incremental = "appendonlydir/appendonly.aof.1.incr.aof";
    let server = site.start(AOF).write("a");
    site.copy(incremental, "truncated");
    server.write("b").stop();
    site.start(NO_AOF).write("c").stop();
    site.copy("truncated", incremental);
    site.start(AOF).has("a").write("d").write("e").kill();
    site.start(AOF).has("a d e").kill();
}

#[test]
fn restarts_upgrades_and_rollbacks_meet_no_refusal() {
    let released = released_binary().unwrap_or_else(|| RUSSET.to_owned());
    for appendonly in ["yes", "no"] {
        let site = Site::new();
        let options = ["--appendonly", appendonly, "--unixsocket", "socket"];
        let mut keys = Vec::new();
        for (index, program) in [&released, RUSSET, RUSSET, &released, RUSSET].into_iter().enumerate() {
            site.start_program(program, &options).has(&keys.join(" ")).write(&format!("{index}a")).stop();
            let server = site.start_program(program, &options).write(&format!("{index}b"));
            if appendonly == "yes" {
                server.kill()
            } else {
                server.send("SAVE").kill()
            }
            keys.push(format!("{index}a {index}b"));
        }
        site.start(&options).has(&keys.join(" ")).kill();
    }
}

#[test]
fn a_replica_restarts_after_a_full_sync_with_either_setting() {
    let master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    wait_until("it serves", || Conn::to(&master).ask_inline("SET m 1") == "+OK");
    let replicaof = format!("REPLICAOF 127.0.0.1 {}", master.port());
    for (first, second) in [(AOF, AOF), (AOF, NO_AOF), (NO_AOF, AOF), (NO_AOF, NO_AOF)] {
        let site = Site::new();
        site.start(AOF).write("a").stop();
        site.start(first).send(&replicaof).await_info(&["master_link_status:up"]).stop();
        site.start(second).has("m").kill();
        site.start(AOF).has("m").kill();
    }
}

#[test]
fn the_file_of_a_full_sync_supersedes_a_leftover_aof() {
    let master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    wait_until("it serves", || Conn::to(&master).ask_inline("SET m 1") == "+OK");
    let site = Site::new();
    site.start(AOF).write("a").stop();
    let record = || fs::read_to_string(site.dir.join("appendonlydir/.appendonly.aof.dump.rdb.lineage")).unwrap();
    let replica = site.start(NO_AOF).send(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    wait_until("the file is recorded", || record().starts_with("ahead"));
    replica.kill();
    site.start(NO_AOF).has("m").write("n").stop();
    site.start(AOF).has("m n").kill();
}

#[test]
fn a_save_after_a_failed_full_sync_does_not_supersede_the_aof() {
    let master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0", "--rdb-key-save-delay", "1000"]);
    let fill = "for i = 1, 20000 do redis.call('SET', i, string.rep(redis.sha1hex(i), 5)) end return 1";
    wait_until("it serves", || Conn::to(&master).ask(&["EVAL", fill, "0"]).show() == ":1");
    let site = Site::new();
    let options = ["--appendonly", "yes", "--repl-diskless-load", "flushdb"];
    let replica = site.start(&options).write("a").send(&format!("REPLICAOF 127.0.0.1 {}", master.port()));
    wait_until("the old data are flushed", || site.logs().contains("Flushing old data"));
    drop(master);
    replica.await_info(&["\nloading:0"]).has("").stop();
    site.start(&options).has("a").kill();
}

#[test]
fn a_locked_snapshot_is_refused_until_its_server_is_gone() {
    let site = Site::new();
    let first = site.start(NO_AOF).write("a").send("SAVE");
    let log = site.refusal(NO_AOF);
    assert!(log.contains("dump.rdb is written by another server"), "{log}");
    site.start(&["--save", ""]).has("a").stop();
    site.start(&["--dbfilename", "other.rdb"]).write("b").stop();
    first.kill();
    site.start(NO_AOF).has("a").kill();
}

#[test]
fn an_active_unix_socket_is_refused_and_a_stale_one_replaced() {
    let site = Site::new();
    let options = ["--save", "", "--unixsocket", "socket"];
    let first = site.start(&options);
    let log = site.refusal(&options);
    assert!(log.contains("another process listens on socket"), "{log}");
    assert!(UnixStream::connect(site.dir.join("socket")).is_ok());
    first.kill();
    assert!(site.dir.join("socket").exists());
    site.start(&options).stop();
}

#[test]
fn removing_the_history_spares_the_file_that_is_being_written() {
    let site = Site::new();
    let server = site.start(&["--appendonly", "yes", "--aof-disable-auto-gc", "yes", "--save", ""]).write("a");
    server.send("CONFIG SET appendonly no").send("BGREWRITEAOF").stop();
    site.start(&["--appendonly", "yes", "--save", ""]).write("b").stop();
    site.start(AOF).has("a b").kill();
}
