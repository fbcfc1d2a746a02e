//! A session with a database, through its own command-line client.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

pub const END_OF_REPLY: &str = "end of reply";

pub struct Session {
    client: Child,
    output: BufReader<ChildStdout>,
    /// Makes the client print `END_OF_REPLY`.
    marker: String,
}

impl Session {
    /// The client must exit at the first error.
    pub fn spawn(mut command: Command, marker: String) -> Session {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut client = command.spawn().expect("the database's client");
        Session { output: BufReader::new(client.stdout.take().expect("a pipe")), client, marker }
    }

    #[track_caller]
    pub fn ask(&mut self, sql: &str) -> String {
        let Some(reply) = self.try_ask(sql) else { panic!("{sql}: {}", self.errors()) };
        reply
    }

    /// None after an error, which ends the session.
    pub fn try_ask(&mut self, sql: &str) -> Option<String> {
        self.send(sql)?;
        self.reply()
    }

    pub fn send(&mut self, sql: &str) -> Option<()> {
        let terminator = if sql.is_empty() || sql.ends_with(';') { "" } else { ";" };
        writeln!(self.client.stdin.as_mut()?, "{sql}{terminator}\n{}", self.marker).ok()
    }

    pub fn reply(&mut self) -> Option<String> {
        let mut lines = Vec::new();
        loop {
            match (&mut self.output).lines().next()?.ok()? {
                line if line == END_OF_REPLY => return Some(lines.join("\n")),
                line => lines.push(line),
            }
        }
    }

    fn errors(&mut self) -> String {
        std::io::read_to_string(self.client.stderr.take().expect("a pipe")).expect("text")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}
