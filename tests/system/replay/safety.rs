//! A replay may run on a production host, with a recording that holds secrets.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use super::{Site, all_text, recording};
use crate::cluster_tool::harness::RUSSET;
use crate::environment;
use crate::wait::wait_until;

#[test]
fn no_command_or_script_reaches_another_server_or_stops_one() {
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    other.set_nonblocking(true).expect("a mode");
    let port = other.local_addr().expect("an address").port();
    let migrate = format!("redis.call('migrate','127.0.0.1',{port},'key',0,1000)");
    let site = Site::of(&format!(
        "a SET key 1 \n a MIGRATE 127.0.0.1 {port} key 0 1000 \n a REPLICAOF 127.0.0.1 {port} \n a RESET
         a EVAL {migrate} 0 \n a CONFIG SET dir / \n a ACL SETUSER default +@all \n a DEBUG SEGFAULT \n a SHUTDOWN
         a MODULE LOAD x \n a CLIENT REPLY OFF \n a CLIENT PAUSE 100000 \n a MONITOR \n a GET key"
    ));
    let redis = environment::reference_server("RUSSET_TEST_REDIS_7");
    for reference in redis.iter().map(String::as_str).chain([RUSSET]) {
        let report = site.report(&format!("--reference {reference}"), 0);
        assert_eq!(report["commands"]["get"]["equal"], 1);
        assert_eq!(report["commands"]["eval"]["unchecked"], 1, "{report:#}");
        assert!(other.accept().is_err(), "{reference} has connected");
    }
}

#[test]
fn directives_cannot_open_the_servers() {
    let site = Site::of("a PING");
    for line in ["include /etc/redis/redis.conf", "REPLICAOF 127.0.0.1 1", "\"port\" 1", "hz 10\nport 1", "redis.conf"]
    {
        let output = site.run(site.command("traffic.txt").args(["--reference-directive", line]), 2);
        assert!(all_text(&output).contains("invalid value"), "{line}");
    }
}

#[test]
fn values_are_printed_only_on_request() {
    let site = Site::of("a SET key hunter2\na GET key");
    site.write_server("--rename-command GET unused --rename-command ECHO GET");
    for options in ["", "--json"] {
        let text = site.text(&format!("--candidate ./server {options}"), 1);
        assert!(text.contains("a string of 7 bytes") && !text.contains("hunter2"), "{text}");
    }
    assert!(site.text("--candidate ./server --show-values", 1).contains("hunter2"));
}

#[test]
fn a_signal_leaves_no_server_and_no_file() {
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let site = Site::new("");
        let mut tool = site.command("-").stdin(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the tool starts");
        let mut input = tool.stdin.take().expect("a pipe");
        input.write_all(recording("a PING").as_bytes()).expect("a line is written");
        let workspace = || Some(fs::read_dir(site.lab.dir.join("tmp")).ok()?.next()?.ok()?.path());
        let connect = || UnixStream::connect(workspace()?.join("candidate/socket")).ok();
        wait_until("the candidate listens", || connect().is_some());
        let mut connection = connect().expect("a connection");
        let mode = workspace().expect("a directory").metadata().expect("its mode").permissions().mode();
        assert_eq!(mode & 0o077, 0);

        kill_process(Pid::from_child(&tool), signal).expect("a signal");
        let status = tool.wait().expect("the tool exits");
        if signal != Signal::KILL {
            assert_eq!(status.code(), Some(2));
            assert!(site.is_clean());
        }
        wait_until("the files are removed", || site.is_clean());
        wait_until("the candidate has exited", || connection.write_all(b"PING\r\n").is_err());
    }
}

#[test]
fn a_server_that_hangs_or_does_not_start_fails_the_replay() {
    let site = Site::of("a PING\na EVAL while_true_do_end 0");
    let text = site.text("--timeout 1", 2);
    assert!(text.contains("has not replied within --timeout") && text.contains("line 3"), "{text}");
    assert!(site.text("--reference ./absent", 2).contains("Pass the path"));
    site.write_server("--no-such-directive 1");
    assert!(site.text("--candidate ./server", 2).contains("no-such-directive"));
}

#[test]
#[cfg(target_os = "linux")]
fn data_that_do_not_fit_twice_are_refused() {
    let site = Site::of("a PING");
    fs::write(site.lab.dir.join("huge.rdb"), b"REDIS0010\xfa\x08used-mem\x0f500000000000000").expect("a file");
    assert!(site.text("--rdb huge.rdb", 2).contains("for two copies of the data"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_temporary_directory_in_memory_must_hold_the_file_too() {
    let site = Site::of("a PING");
    // The file is sparse, and the tool refuses before it creates anything in the directory.
    fs::File::create(site.lab.dir.join("huge.rdb")).expect("a file").set_len(1 << 40).expect("a size");
    for (directory, needed) in [("/dev/shm", "needs 3.00 TiB"), ("/proc", "needs 2.00 TiB")] {
        let text = all_text(&site.run(site.command("traffic.txt --rdb huge.rdb").env("TMPDIR", directory), 2));
        assert!(text.contains(needed), "{directory}: {text}");
    }
}
