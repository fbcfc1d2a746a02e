//! `russet replay`. Unless a test names another reference, Russet is compared with itself or with a faulty copy.

mod comparison;
mod coverage;
mod input;
mod safety;
mod search;

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;

use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::executable::write_executable;

/// A directory with a recording. The tool's temporary directory is `tmp` in it.
struct Site {
    lab: Lab,
}

impl Site {
    fn new(recording: &str) -> Site {
        let lab = Lab::new();
        fs::create_dir(lab.dir.join("tmp")).expect("a directory");
        fs::write(lab.dir.join("traffic.txt"), recording).expect("a recording");
        Site { lab }
    }

    /// Each line of `script` is a client's name, with `/DB` if the database is not 0, and then a command. In its
    /// arguments, `_` stands for a space.
    fn of(script: &str) -> Site {
        Site::new(&recording(script))
    }

    /// Writes the program `server`, which is Russet with further options.
    fn write_server(&self, options: &str) {
        let path = self.lab.dir.join("server").display().to_string();
        write_executable(&path, &format!("#!/bin/sh\nexec '{RUSSET}' \"$@\" {options}\n"));
    }

    /// The report on a candidate that executes the command `by` in place of `command`.
    #[track_caller]
    fn report_with_fault(&self, command: &str, by: &str, exit_code: i32) -> Value {
        self.write_server(&format!("--rename-command {command} unused --rename-command {by} {command}"));
        self.report("--candidate ./server", exit_code)
    }

    fn command(&self, options: &str) -> Command {
        let reference = if options.contains("--reference ") { String::new() } else { format!("--reference {RUSSET}") };
        let mut command = self.lab.tool(&format!("replay {options} {reference}"));
        command.env("TMPDIR", self.lab.dir.join("tmp"));
        command
    }

    #[track_caller]
    fn run(&self, command: &mut Command, exit_code: i32) -> Output {
        let output = command.output().expect("the tool runs");
        assert_eq!(output.status.code(), Some(exit_code), "{}", all_text(&output));
        assert!(self.is_clean());
        output
    }

    #[track_caller]
    fn text(&self, options: &str, exit_code: i32) -> String {
        all_text(&self.run(&mut self.command(&format!("traffic.txt {options}")), exit_code))
    }

    #[track_caller]
    fn report(&self, options: &str, exit_code: i32) -> Value {
        let output = self.run(&mut self.command(&format!("traffic.txt --json --show-values {options}")), exit_code);
        serde_json::from_slice(&output.stdout).expect("one JSON document")
    }

    fn is_clean(&self) -> bool {
        fs::read_dir(self.lab.dir.join("tmp")).expect("a directory").next().is_none()
    }
}

fn recording(script: &str) -> String {
    let mut text = "OK\n".to_owned();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (origin, command) = line.split_once(' ').expect("a client and a command");
        let (client, db) = origin.split_once('/').unwrap_or((origin, "0"));
        let words: Vec<String> = command.split(' ').map(|word| format!("\"{}\"", word.replace('_', " "))).collect();
        text += &format!("1700000000.000001 [{db} {client}] {}\n", words.join(" "));
    }
    text
}

fn all_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn totals(report: &Value) -> [u64; 3] {
    ["equal", "different", "unchecked"].map(|name| report[name].as_u64().expect("a total"))
}
