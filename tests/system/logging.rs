//! What a real process writes to its `logfile`: crash reports, warnings, and the role in each line.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::server::ServerProcess;
use crate::wait::wait_until;

/// A server on a Unix socket in a private directory.
struct Server {
    process: ServerProcess,
    dir: PathBuf,
}

impl Server {
    fn start(options: &[&str]) -> Server {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("russet-logging-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let dir = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&dir).expect("a directory");
        let config = "port 0\nunixsocket socket\nlogfile log\nenable-debug-command yes\n";
        std::fs::write(dir.join("russet.conf"), config).expect("a configuration file");
        let mut command = Command::new("sh");
        command
            .args(["-c", "ulimit -c 0; exec \"$0\" russet.conf \"$@\"", env!("CARGO_BIN_EXE_russet")])
            .args(options)
            .current_dir(&dir);
        let server = Server { process: ServerProcess::spawn(command), dir };
        wait_until("the server is initialized", || server.log().contains("Server initialized"));
        server
    }

    /// The first line of the reply; empty if the server crashed.
    fn ask(&self, request: &str) -> String {
        let mut stream = UnixStream::connect(self.dir.join("socket")).expect("a connection");
        stream.write_all(format!("{request}\r\n").as_bytes()).expect("the server reads");
        BufReader::new(stream).lines().next().and_then(Result::ok).unwrap_or_default()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    fn exit_status(&mut self) -> ExitStatus {
        self.process.wait_for_exit()
    }

    fn assert_logged(&self, text: &str) {
        assert!(self.log().contains(text), "{text:?} is missing from:\n{}", self.log());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn a_crash_is_reported_once_with_its_cause_and_a_backtrace() {
    for (request, signal, cause) in [
        ("DEBUG PANIC", libc::SIGABRT, "Thread 'main' panicked at crates/node/src/commands/server/debug.rs:"),
        ("DEBUG SEGFAULT", libc::SIGSEGV, "Accessing address: 0x"),
        ("DEBUG OOM", libc::SIGABRT, "Out of memory allocating 9223372036854775807 bytes"),
    ] {
        let mut server = Server::start(&[]);
        assert_eq!(server.ask(request), "");
        assert_eq!(server.exit_status().signal(), Some(signal), "{request}");
        for text in [cause, "relative to the executable: 0x", "BUG REPORT END"] {
            server.assert_logged(text);
        }
        // Frames have a file with debug information, and a module path without.
        let log = server.log().replace("::", "/");
        assert!(
            log.split_once("STACK TRACE").is_some_and(|(_, trace)| trace.contains("commands/server/debug")),
            "{log}"
        );
        assert_eq!(server.log().matches("BUG REPORT START").count(), 1);
    }
}

#[test]
fn a_fatal_signal_from_another_process_is_reported_with_its_sender() {
    for signal in [libc::SIGABRT, libc::SIGBUS, libc::SIGFPE, libc::SIGILL] {
        let mut server = Server::start(&[]);
        let kill = format!("kill -{signal} {}", server.process.id());
        let mut sender = Command::new("sh").args(["-c", &kill]).spawn().expect("a shell");
        assert!(sender.wait().expect("the shell exits").success());
        assert!(server.exit_status().signal().is_some());
        server.assert_logged(&format!("crashed by signal: {signal} "));
        server.assert_logged(&format!("Killed by PID: {}\n", sender.id()));
    }
}

#[test]
fn the_warning_near_the_process_limit_names_only_a_limit_that_applies() {
    for (role, text) in [
        ("REPLICAOF NO ONE", "; limiting the data to 1048576 bytes."),
        ("REPLICAOF 127.0.0.1 0", ", and a replica does not evict keys."),
    ] {
        let server = Server::start(&["--save", ""]);
        for request in ["DEBUG POPULATE 6000 key 10000", role, "CONFIG SET maxmemory 1mb process-memory-limit 64mb"] {
            assert_eq!(server.ask(request), "+OK");
        }
        let warning = "near its memory limit of 67108864 bytes";
        wait_until("the warning", || server.log().contains(warning));
        server.assert_logged(&format!("{warning}{text}"));
    }
}

#[test]
fn a_report_follows_the_logging_directives() {
    let mut server = Server::start(&["--log-format", "json", "--hide-user-data-from-log", "yes"]);
    server.ask("DEBUG pAnIc");
    server.exit_status();
    server.assert_logged("*redacted*");
    let log = server.log();
    assert!(!log.contains("pAnIc"), "{log}");
    assert!(log.lines().all(|line| line.starts_with("{\"pid\":") && line.ends_with("\"}")), "{log}");
}

#[test]
fn reports_and_aborting_can_be_turned_off() {
    let mut server = Server::start(&[]);
    assert_eq!(server.ask("CONFIG SET crash-log-enabled no use-exit-on-panic yes"), "+OK");
    server.ask("DEBUG ASSERT");
    assert_eq!(server.exit_status().code(), Some(1));
    assert!(!server.log().contains("BUG REPORT"));
}

#[test]
fn lines_show_the_current_role() {
    let server = Server::start(&[]);
    for (request, role) in [
        ("REPLICAOF 127.0.0.1 0", ":S "),
        ("REPLICAOF NO ONE", ":M "),
        ("CONFIG SET log-format logfmt", " role=primary "),
        ("REPLICAOF 127.0.0.1 0", " role=replica "),
    ] {
        assert_eq!(server.ask(request), "+OK");
        assert_eq!(server.ask("DEBUG LOG marker"), "+OK");
        let log = server.log();
        assert!(log.lines().rfind(|line| line.contains("marker")).is_some_and(|line| line.contains(role)), "{log}");
    }
    let log = Server::start(&["--sentinel"]).log();
    assert!(log.lines().all(|line| line.contains(":X ")), "{log}");
}

#[test]
fn a_repeated_warning_is_summarized_but_the_lines_of_a_script_are_not() {
    let mut server = Server::start(&[]);
    wait_until("it serves", || server.ask("DBSIZE") == ":0");
    server.ask("EVAL \"for i = 1, 100 do redis.log(redis.LOG_WARNING, 'from a script') end\" 0");
    server.ask("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1");
    for _ in 0..100 {
        assert_eq!(server.ask(r#"RESTORE key 0 "\x00\x30\x0a\x0012345678""#), "-ERR Bad data format");
    }
    wait_until("the summary is logged", || server.log().contains("similar lines suppressed, the last one "));
    server.assert_logged(" s ago: RESTORE: integrity check failed");
    server.ask("SHUTDOWN NOSAVE");
    server.exit_status();
    assert!(server.log().matches("integrity check failed").count() < 10, "{}", server.log());
    assert_eq!(server.log().matches("from a script").count(), 100);
}

#[test]
fn a_closed_client_is_identified_unless_user_data_are_hidden() {
    let unfinished = format!("*2\r\n$4\r\nECHO\r\n$9000000\r\n{}", "x".repeat(4_000_000));
    let long_reply = "EVAL \"return string.rep('x', 4000000)\" 0\r\n";
    for (hides, identity) in [("no", "name=worker user=default"), ("yes", "name=*redacted* user=*redacted*")] {
        for (option, request, event) in [
            ("--maxmemory-clients 1mb", unfinished.as_str(), "Evicting client"),
            ("--client-query-buffer-limit 1mb", &unfinished, "max query buffer length"),
            ("--client-output-buffer-limit normal 1mb 0 0", long_reply, "output buffer limits"),
            ("--loglevel notice", "POST / HTTP/1.1\r\n", "sent an HTTP request"),
        ] {
            let server = Server::start(&["--hide-user-data-from-log", hides, option]);
            wait_until("it serves", || server.ask("DBSIZE") == ":0");
            let mut stream = UnixStream::connect(server.dir.join("socket")).expect("a connection");
            // The server may close the connection before it has read everything.
            let _ = stream.write_all(format!("CLIENT SETNAME worker\r\n{request}").as_bytes());
            wait_until(event, || server.log().contains(event));
            server.assert_logged(&format!("socket:0 {identity}"));
        }
    }
}

#[test]
fn a_client_cannot_begin_a_line_of_the_log() {
    let server = Server::start(&[]);
    wait_until("it serves", || server.ask("DBSIZE") == ":0");
    server.ask(r#"EVAL "redis.log(redis.LOG_WARNING, ARGV[1])" 0 "script\r\nforged\x1b[2J""#);
    server.ask(r#"DEBUG LOG "debug\nforged""#);
    server.ask(r#"DEBUG LOG "plain\ttext \\n""#);
    for text in [r"script\r\nforged\u{1b}[2J", r"debug\nforged", "plain\ttext \\n\n"] {
        server.assert_logged(text);
    }
    assert!(!server.log().lines().any(|line| line.starts_with("forged")), "{}", server.log());
}

#[test]
fn errors_of_loading_quote_user_data_only_if_that_is_allowed() {
    let request = |words: &[&str]| {
        let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{bulks}", words.len())
    };
    let create = request(&["XGROUP", "CREATE", "k", "g", "0", "MKSTREAM"]);
    let set_id = request(&["XGROUP", "SETID", "k", "PRIVATE", "0"]);
    let library = "#!lua name=library\nlocal x = 1 x PRIVATE";
    for (records, event) in [
        (b"\0\x07PRIVATE\x01v\0\x07PRIVATE\x01v".to_vec(), "duplicated key"),
        ([&[0xf5, library.len() as u8], library.as_bytes()].concat(), "Failed loading functions"),
        ([b"\xf2", create.as_bytes(), b"\xf2", set_id.as_bytes()].concat(), "between the keys"),
    ] {
        for hides in ["yes", "no"] {
            let server = Server::start(&["--hide-user-data-from-log", hides]);
            wait_until("it serves", || server.ask("DBSIZE") == ":0");
            let file = [b"VALKEY081\xfe\0".as_slice(), &records, b"\xff\0\0\0\0\0\0\0\0"].concat();
            std::fs::write(server.dir.join("dump.rdb"), file).expect("a file");
            assert!(server.ask("DEBUG RELOAD NOSAVE").starts_with("-ERR"), "{event}");
            server.assert_logged(event);
            assert_eq!(server.log().contains("PRIVATE"), hides == "no", "{}", server.log());
        }
    }
}
