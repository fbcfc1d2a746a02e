//! Sends every core write command, with each of its options, to a master whose replica is a reference server. The
//! master must refuse the command, or the replica must apply it. The command table decides which cases must exist.

mod cases;

use std::collections::BTreeSet;

use crate::client::{Conn, Reply};
use crate::environment::reference_server;
use crate::server::Server;
use crate::wait::wait_until;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";
const REFUSAL: &str = "a replica whose version lacks";
const DEFAULT_RDB_VERSION: u16 = 10;
const VALKEY_RDB_VERSION: u16 = 80;
const REFERENCES: [&str; 4] =
    ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_ORACLE", "RUSSET_TEST_REDIS_8_10", "RUSSET_TEST_VALKEY"];

#[test]
fn every_core_write_command_and_option_has_a_case() {
    let target = Peer::start(RUSSET);
    let mut russet = Peer::start(RUSSET);
    let mut requests = Vec::new();
    for case in cases::all() {
        russet.reset();
        // A standalone master refuses nothing.
        assert_eq!(russet.run(&case, target.server.port()), Ok(()), "{case}");
        requests.extend(case.split("; ").map(|request| format!("{request} ")));
    }
    let mut missing = Vec::new();
    for name in russet.conn.ask(&["COMMAND", "LIST"]).texts() {
        let command = name.replace('|', " ").to_uppercase();
        let Reply::Array(Some(infos)) = russet.conn.ask(&["COMMAND", "INFO", &name]) else { panic!("{name}") };
        let Reply::Array(Some(info)) = &infos[0] else { panic!("{name}") };
        let is_write = info[2].texts().iter().any(|flag| flag == "+write");
        let is_module = cases::MODULES.iter().any(|prefix| command.starts_with(prefix));
        if !is_write || is_module || cases::EXEMPT.contains(&command.as_str()) {
            continue;
        }
        let own: Vec<&String> = requests.iter().filter(|request| request.starts_with(&format!("{command} "))).collect();
        if own.is_empty() {
            missing.push(command.clone());
        }
        for token in tokens(&russet.conn.ask(&["COMMAND", "DOCS", &name])) {
            let option = format!("{command} {token}");
            let has_case = own.iter().any(|request| request.contains(&format!(" {token} ")));
            if !has_case && !cases::EXEMPT.contains(&option.as_str()) {
                missing.push(option);
            }
        }
    }
    assert!(missing.is_empty(), "add a case to older_replicas/cases.rs for each of {missing:?}");
}

#[test]
fn redis_7_0_skips_no_write() {
    check_reference("RUSSET_TEST_REDIS_7");
}

#[test]
fn redis_8_2_skips_no_write() {
    check_reference("RUSSET_TEST_ORACLE");
}

#[test]
fn redis_8_10_skips_no_write() {
    check_reference("RUSSET_TEST_REDIS_8_10");
}

#[test]
fn valkey_skips_no_write() {
    check_reference("RUSSET_TEST_VALKEY");
}

#[test]
fn nothing_is_refused_beside_a_russet_replica() {
    assert_eq!(enumerate(RUSSET, DEFAULT_RDB_VERSION), []);
}

/// A case, and the payload that `$dump` stands for at its start.
#[derive(Clone, Debug, PartialEq)]
struct Case {
    requests: String,
    payload: Vec<u8>,
}

fn check_reference(variable: &str) {
    let Some(program) = reference_server(variable) else { return };
    let mut refused = enumerate(&program, DEFAULT_RDB_VERSION);
    let mut reference = Peer::start(&program);
    let rdb_version = reference.rdb_version();
    if rdb_version > DEFAULT_RDB_VERSION && rdb_version < VALKEY_RDB_VERSION {
        refused = enumerate(&program, rdb_version);
    }
    // The master now knows what the replica is, so it may refuse only what that server rejects too.
    let mut needless = Vec::new();
    for case in refused {
        reference.reset();
        reference.dump = case.payload;
        if reference.run(&case.requests, 0).is_ok() {
            needless.push(case.requests);
        }
    }
    assert!(needless.is_empty(), "refused although {program} has them: {needless:#?}");
}

/// Runs all cases on a master whose replica is `program`. Returns those that the master has refused.
fn enumerate(program: &str, assumed_rdb_version: u16) -> Vec<Case> {
    let mut pair = Pair::start(program, assumed_rdb_version);
    let target = Peer::start(RUSSET);
    let mut all: Vec<Case> = cases::all().into_iter().map(|requests| Case { requests, payload: Vec::new() }).collect();
    all.extend(foreign_restores());
    let mut refused = Vec::new();
    let mut skipped = Vec::new();
    for whole in &all {
        let case = &whole.requests;
        pair.master.reset();
        pair.master.dump = whole.payload.clone();
        let errors_before = pair.replica.conn.info("unexpected_error_replies");
        match pair.master.run(case, target.server.port()) {
            Ok(()) => {}
            Err(error) if error.contains(REFUSAL) => refused.push(whole.clone()),
            Err(error) => panic!("{case}: {error}"),
        }
        assert_eq!(pair.master.conn.ask(&["WAIT", "1", "20000"]), Reply::Int(1), "{case}");
        let has_failed = pair.replica.conn.info("unexpected_error_replies") > errors_before;
        let expected = pair.master.state();
        let found = pair.replica.state();
        if has_failed || found != expected {
            let difference: Vec<_> = expected.iter().zip(&found).filter(|(left, right)| left != right).collect();
            skipped.push(format!("{case}: has_failed={has_failed} {difference:?}"));
        }
    }
    println!(
        "{program}, assumed RDB version {assumed_rdb_version}: {} cases, {} refused, {} skipped",
        all.len(),
        refused.len(),
        skipped.len()
    );
    assert!(skipped.is_empty(), "{program} has not applied {skipped:#?}");
    assert_eq!(pair.master.conn.info("sync_full"), 1, "no write has cost the replica its link");
    refused
}

/// A RESTORE of each payload that the reference servers write. Its key names the source.
fn foreign_restores() -> Vec<Case> {
    let mut restores = Vec::new();
    for variable in REFERENCES {
        let Some(program) = reference_server(variable) else { continue };
        let mut source = Peer::start(&program);
        for (index, case) in cases::FOREIGN_VALUES.iter().enumerate() {
            source.reset();
            if source.run(case, 0).is_ok() {
                let requests = format!("RESTORE {variable}:{index} 0 $dump");
                restores.push(Case { requests, payload: std::mem::take(&mut source.dump) });
            }
        }
        source.run("FUNCTION LOAD REPLACE $library; FUNCTION DUMP", 0).expect("a payload");
        let requests = "FUNCTION DELETE library; FUNCTION RESTORE $dump".to_owned();
        restores.push(Case { requests, payload: std::mem::take(&mut source.dump) });
    }
    restores
}

/// The tokens of all arguments in a reply of COMMAND DOCS.
fn tokens(docs: &Reply) -> BTreeSet<String> {
    let Reply::Array(Some(items)) = docs else { return BTreeSet::new() };
    let mut found: BTreeSet<String> = items.iter().flat_map(tokens).collect();
    for [name, value] in docs.texts().as_chunks().0 {
        if name == "token" && value.starts_with(char::is_alphabetic) {
            found.insert(value.to_uppercase());
        }
    }
    found
}

/// A Russet master and its replica, in sync.
struct Pair {
    master: Peer,
    replica: Peer,
}

impl Pair {
    fn start(program: &str, assumed_rdb_version: u16) -> Pair {
        let mut master = Peer::start(RUSSET);
        let mut replica = Peer::start(program);
        let reply =
            master.conn.ask(&["CONFIG", "SET", "replica-assumed-rdb-version", &assumed_rdb_version.to_string()]);
        assert_eq!(reply.show(), "+OK");
        replica.conn.ask(&["REPLICAOF", "127.0.0.1", &master.server.port().to_string()]);
        wait_until("the replica is in sync", || {
            replica.conn.ask_inline("INFO replication").contains("master_link_status:up")
        });
        Pair { master, replica }
    }
}

/// A server, and a connection to it.
struct Peer {
    conn: Conn,
    server: Server,
    /// The reply to the last DUMP.
    dump: Vec<u8>,
}

impl Peer {
    fn start(program: &str) -> Peer {
        let options = ["--bind", "127.0.0.1", "--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
        let server = Server::start(program, &options);
        Peer { conn: Conn::to(&server), server, dump: Vec::new() }
    }

    /// The version in the footer of this server's payloads.
    fn rdb_version(&mut self) -> u16 {
        self.run("SET s v; DUMP s", 0).expect("a payload");
        let footer = self.dump.last_chunk::<10>().expect("a footer");
        u16::from_le_bytes([footer[0], footer[1]])
    }

    fn reset(&mut self) {
        self.run(&format!("FLUSHALL; {}", cases::SETUP), 0).expect("every server has these commands");
    }

    /// Sends the requests of a case, up to the first error. `port` is the target of MIGRATE.
    fn run(&mut self, case: &str, port: u16) -> Result<(), String> {
        for request in case.split("; ") {
            let argument = |word: &str| match word {
                "$dump" => self.dump.clone(),
                "$empty" => Vec::new(),
                "$library" => LIBRARY.into(),
                "$port" => port.to_string().into_bytes(),
                _ => word.into(),
            };
            let argv = request.split(' ').map(argument).collect();
            match self.conn.pipeline(&[argv]).remove(0) {
                Reply::Error(error) => return Err(error),
                Reply::Bulk(Some(payload)) if request.contains("DUMP") => self.dump = payload,
                _ => {}
            }
        }
        Ok(())
    }

    /// The data, in replies that are the same on every server.
    fn state(&mut self) -> Vec<String> {
        let mut state = vec![format!("{} functions", self.conn.ask(&["FUNCTION", "LIST"]).texts().len())];
        for db in ["1", "0"] {
            self.conn.ask(&["SELECT", db]);
            for key in self.conn.ask(&["KEYS", "*"]).sorted(1).texts() {
                let expiry = self.conn.ask(&["PEXPIRETIME", &key]).show();
                state.push(format!("{db} {key} {expiry} {}", self.value(&key)));
            }
        }
        state
    }

    fn value(&mut self, key: &str) -> String {
        let type_ = self.conn.ask(&["TYPE", key]).show();
        let mut ask = |request: &str| {
            let argv: Vec<&str> = request.split(' ').map(|word| if word == "$key" { key } else { word }).collect();
            self.conn.ask(&argv)
        };
        // A server that lacks the expiry of subkeys replies with an error.
        let times = |reply: Reply| reply.texts().into_iter().filter(|time| !time.starts_with(":-")).collect::<Vec<_>>();
        match type_.as_str() {
            "+string" => ask("GET $key").show(),
            "+list" => ask("LRANGE $key 0 -1").show(),
            "+set" => {
                let members = ask("SMEMBERS $key").sorted(1).show();
                format!("{members} {:?}", times(ask("SPEXPIRETIME $key MEMBERS 3 a b c")))
            }
            "+hash" => {
                let pairs = ask("HGETALL $key").sorted(2).show();
                format!("{pairs} {:?}", times(ask("HPEXPIRETIME $key FIELDS 3 a b c")))
            }
            "+zset" => ask("ZRANGE $key 0 -1 WITHSCORES").show(),
            "+stream" => {
                let pending = [ask("XPENDING $key g"), ask("XPENDING $key o")].map(|reply| match reply {
                    Reply::Error(_) => String::new(),
                    summary => summary.show(),
                });
                format!("{} {pending:?}", ask("XRANGE $key - +").show())
            }
            "+array" => format!("{} {}", ask("ARGETRANGE $key 0 3").show(), ask("ARNEXT $key").show()),
            "+bitmap" => ask("BITRANGEINTARRAY $key 0 -1").show(),
            "+pathhash" => ask("PHPREFIXES $key /p WITHVALUES").show(),
            "+vectorset" => format!("{} {}", ask("VCARD $key").show(), ask("VGETATTR $key e").show()),
            _ => panic!("{key} has the type {type_}"),
        }
    }
}
