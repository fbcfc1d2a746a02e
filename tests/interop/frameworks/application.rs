//! An application that keeps running while its servers change.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

/// A script that does one round of work for each line of input, and exits at the first error or wrong result.
pub(super) struct Application {
    name: &'static str,
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Application {
    pub(super) fn start(name: &'static str, mut command: Command, port: u16) -> Application {
        command.args([&port.to_string(), name]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{name}: {error}"));
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        Application { name, child, output }
    }

    pub(super) fn run_round(&mut self) {
        let mut line = String::new();
        let result =
            writeln!(self.child.stdin.as_ref().expect("a pipe")).and_then(|()| self.output.read_line(&mut line));
        assert_eq!(line, "ok\n", "{} has failed ({result:?}); see its standard error", self.name);
    }

    pub(super) fn finish(mut self) {
        assert!(self.child.wait().expect("an exit status").success(), "{} has failed its final checks", self.name);
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        // Waiting closes the input, upon which the script stops its workers.
        let _ = self.child.wait();
    }
}
