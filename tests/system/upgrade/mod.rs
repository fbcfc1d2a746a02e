//! Compatibility with released binaries: their stored files, and rolling upgrades under Sentinel. The rolling upgrade
//! of a cluster is in `cluster_tool::scale`. `scripts/check-upgrade` runs these tests with a released binary.

mod datasets;
mod fixture;
mod sentinel;
mod stored;

use std::fs;
use std::process::Command;

use redis::{Cmd, Value};

use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::environment;
use crate::wait::{TIMEOUT, wait_for};

/// The binary to upgrade from. Without one, the rolling restarts use only this build, and test no upgrade.
pub fn released_binary() -> Option<String> {
    let path = environment::text("RUSSET_UPGRADE_FROM")?;
    let [old, new] = [&path, RUSSET].map(|program| fs::read(program).expect(program));
    assert!(old != new, "RUSSET_UPGRADE_FROM is the binary under test");
    Some(path)
}

/// Writes a node's configuration file, and starts the node. Semicolons separate the directives.
fn create(lab: &mut Lab, node: u16, program: &str, directives: &str) {
    let (name, defaults) = match directives.starts_with("sentinel") {
        true => ("sentinel.conf", ""),
        false => ("server.conf", "enable-debug-command yes; repl-diskless-sync-delay 0;"),
    };
    let directives = format!("port @{node}; bind 127.0.0.1; logfile log; {defaults} {directives}");
    let text: String = directives.split(';').map(|line| lab.words(line).join(" ") + "\n").collect();
    let dir = lab.dir.join(node.to_string());
    fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join(name), text)).expect("a configuration file");
    start(lab, node, program);
}

/// Starts a node from its existing directory.
fn start(lab: &mut Lab, node: u16, program: &str) {
    let (dir, mut command) = (lab.dir.join(node.to_string()), Command::new(program));
    match dir.join("sentinel.conf").exists() {
        true => command.args(["sentinel.conf", "--sentinel"]),
        false => command.arg("server.conf"),
    };
    command.current_dir(dir);
    lab.launch(node, command);
    wait_for_reply(lab, node, "PING", "PONG");
}

#[track_caller]
fn wait_for_reply(lab: &Lab, node: u16, request: &str, part: &str) {
    wait_for(TIMEOUT, || match query(lab, node, request) {
        Ok(reply) if reply.contains(part) => Ok(()),
        other => Err(format!("node {node}: {request}: expected {part:?} in {other:?}")),
    });
}

/// Sends commands, separated by semicolons, on one connection. Returns the last reply as one line.
fn query(lab: &Lab, node: u16, request: &str) -> redis::RedisResult<String> {
    let mut connection = redis::Client::open(("127.0.0.1", lab.port(node)))?.get_connection()?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    let mut reply = Value::Nil;
    for command in request.split(';') {
        reply = Cmd::new().arg(lab.words(command)).query(&mut connection)?;
    }
    Ok(format_reply(&reply))
}

fn format_reply(reply: &Value) -> String {
    match reply {
        Value::Nil => "nil".to_owned(),
        Value::Okay => "OK".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::SimpleString(text) => text.clone(),
        Value::BulkString(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Value::Array(items) => format!("[{}]", items.iter().map(format_reply).collect::<Vec<_>>().join(", ")),
        other => panic!("unexpected reply: {other:?}"),
    }
}
