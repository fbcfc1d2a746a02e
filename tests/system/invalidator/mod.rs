//! `russet invalidator` between a real database and real servers. What all databases share is tested with PostgreSQL.

mod faults;
mod logins;
mod mysql;
mod postgres;
mod rows;
mod safety;
mod session;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::client::{Conn, Reply};
use crate::server::{Server, ServerProcess, free_port};
use crate::six::RUSSET;
use crate::wait::{TIMEOUT, wait_until};
use postgres::Postgres;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, version int NOT NULL DEFAULT 0); \
                     INSERT INTO items SELECT generate_series(0, 199); CREATE PUBLICATION russet FOR TABLE items";
const ITEM_RULE: &str = "[[rule]]\ntable = 'public.items'\nkeys = ['item:${id}']\npurge = ['item:']\n";

trait Database {
    /// A private directory.
    fn dir(&self) -> &Path;

    fn url(&self, user: &str) -> String;

    /// Runs each statement in a transaction of its own, unless it begins one.
    fn ask(&self, sql: &str) -> String;
}

/// The invalidator's file.
struct Setup {
    path: PathBuf,
    variables: Vec<(&'static str, String)>,
}

struct Running {
    process: ServerProcess,
    http_port: u16,
}

/// A database and one server.
struct Scene<D = Postgres> {
    database: D,
    server: Server,
    setup: Setup,
}

impl Setup {
    fn new(database: &impl Database, text: &str) -> Setup {
        let path = database.dir().join(format!("invalidator-{}.toml", free_port()));
        std::fs::write(&path, text).expect("a file");
        Setup { path, variables: vec![("HOME", database.dir().display().to_string())] }
    }

    fn edit(&self, old: &str, new: &str) {
        let text = std::fs::read_to_string(&self.path).expect("the file");
        assert!(text.contains(old), "{old}");
        std::fs::write(&self.path, text.replacen(old, new, 1)).expect("the file");
    }

    fn append(&self, lines: &str) {
        std::fs::write(&self.path, std::fs::read_to_string(&self.path).expect("the file") + lines).expect("the file");
    }

    /// `words` has the subcommand and its options.
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(RUSSET);
        command.env_clear().envs(self.variables.clone()).arg("invalidator").args(words.split(' ')).arg(&self.path);
        command
    }

    /// The exit code, and the result as JSON.
    fn run(&self, words: &str) -> (i32, Value) {
        let output = self.command(words).arg("--json").output().expect("the program");
        let result = serde_json::from_slice(&output.stdout);
        let result = result.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
        (output.status.code().expect("an exit code"), result)
    }

    /// The error of a command that must fail.
    #[track_caller]
    fn error(&self, words: &str) -> String {
        let (code, result) = self.run(words);
        assert_ne!(code, 0, "{result}");
        result["error"].as_str().expect("an error").to_owned()
    }

    /// The findings of `check`, as `code: message`.
    fn findings(&self) -> Vec<String> {
        let (_, result) = self.run("check");
        let findings = result["findings"].as_array().unwrap_or_else(|| panic!("{result}"));
        let text = |finding: &Value, name: &str| finding[name].as_str().expect("text").to_owned();
        findings.iter().map(|finding| format!("{}: {}", text(finding, "code"), text(finding, "message"))).collect()
    }

    /// Runs the SQL that `check` prints, and returns it.
    fn apply_advice(&self, database: &impl Database) -> String {
        let (_, result) = self.run("check");
        let statements: Vec<String> = serde_json::from_value(result["sql"].clone()).expect("statements");
        database.ask(&statements.join("\n"));
        statements.join("\n")
    }

    fn spawn(&self) -> Running {
        let http_port = free_port();
        let mut command = self.command(&format!("run --http {http_port}"));
        command.stdout(std::process::Stdio::null());
        Running { process: ServerProcess::spawn(command), http_port }
    }

    fn start(&self) -> Running {
        let running = self.spawn();
        self.catch_up();
        running
    }

    #[track_caller]
    fn catch_up(&self) {
        let (code, result) = self.run(&format!("status --wait {}", TIMEOUT.as_secs()));
        assert_eq!(code, 0, "{result}");
    }
}

impl Running {
    /// The whole response. Empty while nothing listens.
    fn get(&self, path: &str) -> String {
        let mut response = String::new();
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.http_port)) {
            write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").expect("a request");
            stream.read_to_string(&mut response).expect("a response");
        }
        response
    }

    /// The sum of the samples whose name and labels contain `part`.
    fn metric(&self, part: &str) -> f64 {
        let metrics = self.get("/metrics");
        let samples = metrics.lines().filter(|line| line.starts_with("russet_invalidator_") && line.contains(part));
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().expect("a number")).sum()
    }

    #[track_caller]
    fn await_readiness(&self, text: &str) {
        wait_until(text, || self.get("/readyz").contains(text));
    }
}

impl Scene {
    fn new(schema: &str, file: &str) -> Option<Scene> {
        Some(Scene::with(Postgres::start()?, "postgres", schema, file))
    }
}

impl<D: Database> Scene<D> {
    /// `file` follows the file's two addresses.
    fn with(database: D, user: &str, schema: &str, file: &str) -> Scene<D> {
        database.ask(schema);
        let server = Server::start(RUSSET, &[]);
        let addresses = format!("database = '{}'\ncache = 'redis://127.0.0.1:{}'\n", database.url(user), server.port());
        let setup = Setup::new(&database, &(addresses + file));
        Scene { database, server, setup }
    }

    fn ask(&self, words: &[&str]) -> Reply {
        Conn::to(&self.server).ask(words)
    }

    fn fill(&self, keys: &[&str]) {
        for key in keys {
            self.ask(&["SET", key, "cached"]);
        }
    }

    fn has(&self, key: &str) -> bool {
        self.ask(&["EXISTS", key]) == Reply::Int(1)
    }

    /// Caches `keys`, runs the SQL, and returns the keys that are gone once the checkpoints have passed it.
    #[track_caller]
    fn deleted_by<'a>(&self, sql: &str, keys: &[&'a str]) -> Vec<&'a str> {
        self.fill(keys);
        self.database.ask(sql);
        self.setup.catch_up();
        keys.iter().copied().filter(|key| !self.has(key)).collect()
    }
}
