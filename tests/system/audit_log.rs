//! The audit log of real processes.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::Conn;
use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::server::{Server, ServerProcess, free_port};
use crate::tls::Authority;
use crate::wait::wait_until;

fn start(options: &[&str]) -> (Server, Conn) {
    let server = Server::start(RUSSET, &[&["--audit-log", "audit", "--enable-debug-command", "yes"], options].concat());
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline("DBSIZE") == ":0");
    (server, conn)
}

fn ask(conn: &mut Conn, request: &str) -> String {
    conn.ask(&Vec::from_iter(request.split(' '))).show()
}

/// The complete lines of a file.
fn events(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// Waits for an event with these fields in the directory's log.
#[track_caller]
fn expect(dir: &Path, fields: Value) {
    let matches = |event: &Value| fields.as_object().unwrap().iter().all(|(name, value)| event[name] == *value);
    wait_until(&format!("{fields} is recorded"), || events(&dir.join("audit")).iter().any(matches));
}

#[test]
fn logins_denials_and_administrative_commands_are_recorded_in_order() {
    let (mut server, mut conn) = start(&[]);
    let requests = "GET key; CONFIG GET port; ACL LOG; ACL SETUSER a\"\u{2028} on >pw +flushdb; AUTH a\"\u{2028} wrong; \
                    AUTH a\"\u{2028} pw; GET key; RESET; MULTI; SWAPDB 0 1; EXEC; EVAL redis.call('FLUSHALL') 0; \
                    CONFIG SET maxmemory 1gb; CONFIG SET audit-log other; ACL DELUSER a\"\u{2028}";
    for request in requests.split("; ") {
        ask(&mut conn, request);
    }
    conn.try_ask_inline("SHUTDOWN NOSAVE");
    server.process.wait_for_exit();
    let path = server.dir().join("audit");
    let user = "a\"\u{2028}";
    let expected = json!([
        [1, "start", null, "success", null, null, null],
        [2, "command", "default", "success", "acl|setuser", [user, "on", ">(redacted)", "+flushdb"], "toplevel"],
        [3, "login", user, "failure", null, null, null],
        [4, "login", user, "success", null, null, null],
        [5, "denial", user, "denied", "get", null, "toplevel"],
        [6, "command", "default", "success", "swapdb", ["0", "1"], "multi"],
        [7, "command", "default", "success", "flushall", [], "lua"],
        [8, "command", "default", "success", "config|set", ["maxmemory", "1gb"], "toplevel"],
        [9, "command", "default", "failure", "config|set", ["audit-log", "(redacted)"], "toplevel"],
        [10, "command", "default", "success", "acl|deluser", [user], "toplevel"],
        [11, "command", "default", "accepted", "shutdown", ["NOSAVE"], "toplevel"],
        [12, "stop", null, "success", null, null, null],
    ]);
    let names = ["sequence", "event", "user", "result", "command", "arguments", "context"];
    assert_eq!(Value::from_iter(events(&path).iter().map(|event| names.map(|name| event[name].clone()))), expected);
    assert_eq!(events(&path)[1]["address"], conn.socket().get_ref().local_addr().unwrap().to_string());
    assert!(fs::read(&path).unwrap().is_ascii());
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn no_secret_key_name_or_value_is_recorded() {
    let (server, mut conn) = start(&[]);
    let hash = "5ec2e7".repeat(11);
    let hash = &hash[..64];
    let secrets = "requirepass masterauth primaryauth masteruser cluster-bus-secret cluster-bus-previous-secret \
                   tls-key-file-pass tls-client-key-file-pass cache-stats-prefixes maxmemory SECRET";
    let mut requests = Vec::from_iter(secrets.split(' ').map(|name| format!("CONFIG SET {name} SECRET-of-16-bytes")));
    let others = format!(
        "AUTH SECRET; AUTH SECRET SECRET; HELLO 2 AUTH SECRET default; ACL SETUSER >SECRET; ACL DELUSER >SECRET SECRET; \
         ACL SETUSER app on >SECRET1 <SECRET1 >SECRET #{hash} !{hash} ~SECRET &SECRET +get|SECRET (%R~SECRET +get); \
         ACL SETUSER app SECRET; ACL SETUSER app>SECRET; ACL SETUSER SECRET wrong; ACL SETROLE role ~SECRET; SET SECRET SECRET; \
         DEBUG OBJECT SECRET; DEBUG SECRET; CACHE.PURGE SECRET; MIGRATE 127.0.0.1 {} SECRET 0 1 AUTH2 SECRET SECRET; \
         FUNCTION LOAD SECRET; FLUSHALL SECRET; REPLICAOF SECRET SECRET; CLIENT KILL USER SECRET; AUTH app SECRET; \
         GET other-SECRET; PUBLISH SECRET SECRET; SHUTDOWN SECRET",
        server.port()
    );
    requests.extend(others.split("; ").map(String::from));
    for request in requests {
        ask(&mut conn, &request);
    }
    expect(server.dir(), json!({"event": "denial", "command": "shutdown", "user": "app"}));
    let text = fs::read_to_string(server.dir().join("audit")).unwrap();
    assert!(!text.contains("SECRET") && !text.contains("5ec2e7"), "{text}");
}

#[test]
fn a_sentinel_records_its_changes_without_their_secrets() {
    let lab = Lab::new();
    let file = lab.dir.join("sentinel.conf");
    fs::write(&file, "audit-log audit\nbind 127.0.0.1\nlogfile log\n").unwrap();
    let sentinel = Server::start(RUSSET, &[file.to_str().unwrap(), "--sentinel"]);
    let mut conn = Conn::to(&sentinel);
    ask(&mut conn, &format!("SENTINEL MONITOR cache 127.0.0.1 {} 1", lab.port(0)));
    ask(&mut conn, "SENTINEL SET cache rename-command CONFIG SECRET auth-pass SECRET");
    ask(&mut conn, "SENTINEL CONFIG SET sentinel-pass SECRET");
    expect(sentinel.dir(), json!({"command": "sentinel|set", "result": "success"}));
    expect(sentinel.dir(), json!({"arguments": ["SET", "sentinel-pass", "(redacted)"]}));
    for file in ["audit", "log"] {
        assert!(!fs::read_to_string(sentinel.dir().join(file)).unwrap().contains("SECRET"), "{file}");
    }
}

#[test]
fn the_proxy_records_the_client_and_each_master_records_the_result() {
    let mut lab = Lab::new();
    for node in 0..3 {
        lab.start(node, RUSSET, &format!("--audit-log audit --proxy-port @{}", node + 3));
    }
    lab.ok("cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
    let stream = TcpStream::connect(("127.0.0.1", lab.port(3))).unwrap();
    let address = stream.local_addr().unwrap().to_string();
    assert_eq!(Conn::new(stream).ask_inline("FLUSHALL"), "+OK");
    expect(&lab.dir.join("0"), json!({"command": "flushall", "address": address, "result": "forwarded"}));
    expect(&lab.dir.join("1"), json!({"command": "flushall", "event": "proxied-command", "result": "success"}));
}

#[test]
fn logins_by_certificate_are_recorded() {
    let authority = Authority::new();
    let server = authority.start(&["--audit-log", "audit", "--tls-auth-clients-user", "CN", "--user", "server", "on"]);
    authority.client().with("server").connect_on(server.connect()).ask("PING");
    expect(server.dir(), json!({"method": "certificate", "user": "server", "result": "success"}));
    assert!(authority.client().connect_on(server.connect()).try_ask("PING").is_err());
    expect(server.dir(), json!({"method": "certificate", "user": null, "result": "failure"}));
}

#[test]
fn logins_to_the_console_are_recorded() {
    let port = free_port();
    let (server, _) = start(&["--http-port", &port.to_string(), "--user", "app", "on", ">right"]);
    for (password, result) in [("wrong", "failure"), ("right", "success")] {
        let body = json!({"user": "app", "password": password}).to_string();
        let head = format!("POST /api/session HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\nContent-Type: application/json");
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
        expect(server.dir(), json!({"method": "console", "user": "app", "result": result}));
    }
}

#[test]
fn a_renamed_file_is_replaced() {
    let (server, mut conn) = start(&[]);
    expect(server.dir(), json!({"event": "start"}));
    fs::rename(server.dir().join("audit"), server.dir().join("audit.1")).unwrap();
    ask(&mut conn, "FLUSHDB");
    expect(server.dir(), json!({"sequence": 2}));
    assert_eq!(events(&server.dir().join("audit.1")).len(), 1);
}

/// The limit on a file's size makes a write fail halfway, as a full disk does.
#[cfg(target_os = "linux")]
#[test]
fn events_wait_while_the_file_cannot_grow() {
    let (server, mut conn) = start(&[]);
    let limit_size = |bytes: &str| {
        let options = [format!("--pid={}", server.process.id()), format!("--fsize={bytes}:")];
        assert!(Command::new("prlimit").args(options).status().expect("prlimit, from util-linux").success());
    };
    limit_size("1000");
    for _ in 0..20 {
        ask(&mut conn, "FLUSHDB");
    }
    wait_until("a write fails", || conn.ask_inline("INFO stats").contains("audit_log_last_write_status:err"));
    limit_size("unlimited");
    expect(server.dir(), json!({"sequence": 21}));
    assert_eq!(events(&server.dir().join("audit")).len(), 21);
}

/// A pipe that is not read blocks the writer, as a hung disk does.
#[test]
fn a_flood_during_a_hung_write_drops_no_administrative_event_and_evicts_no_key() {
    let lab = Lab::new();
    let path = lab.dir.join("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let pipe = File::options().read(true).write(true).open(&path).unwrap();
    let (_server, mut conn) = start(&["--audit-log", path.to_str().unwrap(), "--maxmemory-policy", "allkeys-lru"]);
    ask(&mut conn, "DEBUG POPULATE 1000");
    let limit = conn.info("used_memory") - conn.info("mem_not_counted_for_evict") + 200_000;
    ask(&mut conn, &format!("CONFIG SET maxmemory {limit}"));
    for _ in 0..100 {
        conn.pipeline(&vec![vec![b"AUTH".to_vec(), b"nobody".to_vec(), b"wrong".to_vec()]; 200]);
    }
    ask(&mut conn, "ACL SETUSER app on nopass +@all -@dangerous");
    ask(&mut conn, "AUTH app password");
    for _ in 0..8000 {
        ask(&mut conn, "CACHE.PURGE prefix");
        ask(&mut conn, "FUNCTION DELETE missing");
    }
    ask(&mut conn, "RESET");
    ask(&mut conn, "SWAPDB 1 2");
    assert_eq!(conn.info("evicted_keys"), 0);
    let dropped = conn.info("audit_log_dropped_events");
    assert!(dropped > 10_000);
    let mut lines = (1..).zip(BufReader::new(pipe).lines().map(Result::unwrap));
    let (count, line) = lines.find(|(_, line)| line.contains("swapdb")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["sequence"], count + dropped);
}

#[test]
fn a_path_that_cannot_be_opened_stops_the_start() {
    let lab = Lab::new();
    fs::write(lab.dir.join("russet.conf"), format!("port {}\naudit-log missing/audit\n", lab.port(0))).unwrap();
    lab.fails("russet.conf", "Can't open audit-log missing/audit");
    lab.fails("check-config russet.conf", "audit-log: ");
}

#[test]
fn a_command_that_checks_its_keys_itself_records_a_denial() {
    let (server, mut conn) = start(&["--user", "app", "on", "nopass", "+@all", "~own:*"]);
    ask(&mut conn, "FT.CREATE index PREFIX 1 other: SCHEMA name TEXT");
    ask(&mut conn, "AUTH app password");
    for request in ["sort own:1 BY other:*", "ft.search index *", "ft.dropindex index DD", "cache.purge other:"] {
        ask(&mut conn, request);
        expect(server.dir(), json!({"event": "denial", "command": request.split(' ').next()}));
    }
}

#[test]
fn a_flush_is_recorded_with_its_database() {
    let (server, mut conn) = start(&[]);
    let requests =
        "SELECT 3; FLUSHDB; MULTI; SELECT 4; FLUSHDB; EXEC; EVAL redis.call('SELECT',5)redis.call('FLUSHDB') 0";
    for request in requests.split("; ") {
        ask(&mut conn, request);
    }
    for (context, database) in [("toplevel", 3), ("multi", 4), ("lua", 5)] {
        expect(server.dir(), json!({"command": "flushdb", "context": context, "database": database}));
    }
}

/// systemd connects the standard streams to sockets, which cannot be opened by name.
#[test]
fn both_logs_can_go_to_an_inherited_socket() {
    for (options, expected) in [
        ("--logfile /dev/null --audit-log /dev/stdout", r#""event":"start""#),
        ("--audit-log /dev/stderr 2>&1 >/dev/null", r#""event":"start""#),
        ("--logfile /dev/stdout", "Russet is starting"),
    ] {
        let port = free_port();
        let dir = std::env::temp_dir().join(format!("russet-streams-{}-{port}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let (journal, stream) = UnixStream::pair().unwrap();
        journal.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$0\" --port {port} {options}"), RUSSET]);
        command.current_dir(&dir).stdout(OwnedFd::from(stream));
        let mut process = ServerProcess::spawn(command);
        let mut line = String::new();
        let result = BufReader::new(journal).read_line(&mut line);
        process.kill();
        fs::remove_dir_all(dir).unwrap();
        assert!(line.contains(expected), "{options}: {line} {result:?}");
    }
}
