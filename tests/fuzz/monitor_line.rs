//! The parser of recordings for `russet replay`.

// The crate of the command line would add the reactor and TLS to the fuzz build.
#[path = "../../crates/cli/src/replay/line.rs"]
mod line;

use russet_core::config::words::quote;

use line::{Line, parse_line};

const CLIENTS: [&[u8]; 4] = [b"10.0.0.5:41234", b"[::1]:41234", b"unix:/run/a b [c].sock", b"lua"];

/// The bytes are parsed as a line, and are also recorded as the arguments of a command, which must be read back exactly.
pub fn run(data: &[u8]) {
    if let Ok(Some(line)) = parse_line(data) {
        assert!(!line.words.is_empty());
    }
    let words: Vec<Vec<u8>> = data.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect();
    let line = Line { db: data.len() as u16, client: CLIENTS[data.len() % CLIENTS.len()].to_vec(), words };
    let quoted: Vec<Vec<u8>> = line.words.iter().map(|word| quote(word)).collect();
    let head = format!("1700000000.000001 [{} ", line.db);
    let text = [head.as_bytes(), &line.client, b"] ", &quoted.join(&b' '), b"\r\n"].concat();
    assert_eq!(parse_line(&text), Ok(Some(line)));
}
