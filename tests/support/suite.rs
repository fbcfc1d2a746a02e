//! Suites in other languages: a script that is given the server's port, and finally prints the number of its checks.

use std::io::{Read, Write};
use std::process::Command;

use super::server::Server;

/// Runs a script against its own server. The script must exit with status 0, and the server must still be running.
pub fn run(command: Command, what: &str) {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &[]);
    run_against(server.port(), command, what);
    let mut conn = server.connect();
    conn.write_all(b"PING\r\n").expect("the server still reads");
    let mut pong = [0; 7];
    conn.read_exact(&mut pong).expect("the server still answers");
    assert_eq!(&pong, b"+PONG\r\n");
}

/// Runs a script against the server on `port`, and asserts that the script succeeds and reports its checks.
pub fn run_against(port: u16, mut command: Command, what: &str) {
    let output = command.arg(port.to_string()).output().unwrap_or_else(|error| panic!("{what}: {error}"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what} failed:\n{text}");
    assert!(text.contains("checks passed"), "{what} ran no check:\n{text}");
    println!("{what}: {}", text.lines().last().unwrap_or_default());
}
