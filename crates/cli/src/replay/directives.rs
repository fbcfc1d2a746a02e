//! The configuration of the private servers.

use std::str::FromStr;

use super::link::TOOL_USER;
use crate::config::words::split_words;

pub(super) const SOCKET: &str = "socket";
pub(super) const RDB: &str = "dump.rdb";
/// Denies what could stop a server or reach outside its directory. The rules hold for scripts too.
const CLIENT_RULES: &str = "~* &* +@all -@admin -migrate";

/// The beginnings of the directives that would open a port, reach another server or a file, or change the access rules.
const RESERVED: [&str; 38] = [
    "acl",
    "append",
    "audit",
    "backup",
    "bind",
    "cluster-announce",
    "cluster-bus",
    "cluster-config-file",
    "cluster-enabled",
    "cluster-port",
    "daemonize",
    "dbfilename",
    "dir",
    "enable-",
    "http-",
    "include",
    "logfile",
    "master",
    "maxmemory",
    "pidfile",
    "port",
    "preload",
    "primary",
    "protected-mode",
    "proxy-port",
    "rdma-",
    "rename-command",
    "replicaof",
    "requirepass",
    "role",
    "save",
    "sentinel",
    "slaveof",
    "supervised",
    "syslog-",
    "tls-",
    "unixsocket",
    "user",
];

/// A line of a configuration file, from the command line.
#[derive(Clone)]
pub(super) struct Directive(String);

impl FromStr for Directive {
    type Err = String;

    fn from_str(line: &str) -> Result<Directive, String> {
        let words = split_words(line.as_bytes()).map_err(|_| "the quotes are unbalanced")?;
        let [name, _, ..] = &words[..] else { return Err("expected a directive and its value".to_owned()) };
        if line.contains(char::is_control) {
            return Err("expected a single line".to_owned());
        }
        let name = String::from_utf8_lossy(name).to_lowercase();
        if RESERVED.iter().any(|reserved| name.starts_with(reserved)) {
            return Err(format!("the replay keeps its servers private, and does not allow {name}"));
        }
        Ok(Directive(line.to_owned()))
    }
}

impl Directive {
    /// The value, if this line sets the directive `name`.
    fn value_of(&self, name: &str) -> Option<String> {
        let words = split_words(self.0.as_bytes()).ok()?;
        let (own, values) = words.split_first()?;
        own.eq_ignore_ascii_case(name.as_bytes()).then(|| String::from_utf8_lossy(&values.join(&b' ')).into_owned())
    }
}

/// The directive for the number of databases, and its default.
#[derive(Clone, Copy)]
pub(super) struct DatabaseCount {
    pub(super) name: &'static str,
    default: u64,
}

impl DatabaseCount {
    pub(super) const OF_SERVER: DatabaseCount = DatabaseCount { name: "databases", default: 16 };
    pub(super) const OF_CLUSTER: DatabaseCount = DatabaseCount { name: "cluster-databases", default: 1 };
}

/// The lines without which a real deployment would not behave as the candidate did: the given ones, and the number of
/// databases, which the tool has taken from the reference.
pub(super) fn needed(given: &[Directive], count: DatabaseCount, mut highest_db: u64) -> Vec<String> {
    for name in ["cluster-pinned-databases", "maxmemory-exempt-databases"] {
        for value in given.iter().filter_map(|directive| directive.value_of(name)) {
            highest_db = value.split_whitespace().filter_map(|db| db.parse().ok()).fold(highest_db, u64::max);
        }
    }
    let mut lines = Vec::new();
    let is_count_given = given.iter().any(|directive| directive.value_of(count.name).is_some());
    if highest_db >= count.default && !is_count_given {
        lines.push(format!("{} {}", count.name, highest_db.saturating_add(1)));
    }
    lines.extend(given.iter().map(|Directive(line)| line.clone()));
    lines
}

/// The passwords of one replay.
pub(super) struct Passwords {
    pub(super) tool: String,
    /// For `default`, on TCP ports.
    pub(super) client: String,
}

/// The ports of one node of the cluster.
pub(super) struct Ports {
    pub(super) ordinary: u16,
    pub(super) bus: u16,
    pub(super) proxy: u16,
}

pub(super) fn of_server(given: &[Directive], passwords: &Passwords) -> String {
    let own = format!("port 0\nunixsocket {SOCKET}\nunixsocketperm 700\nuser default on nopass {CLIENT_RULES}\n");
    common(given, passwords) + &own
}

pub(super) fn of_cluster_node(given: &[Directive], passwords: &Passwords, ports: &Ports) -> String {
    let Ports { ordinary, bus, proxy } = ports;
    let Passwords { tool, client } = passwords;
    let own = format!(
        "bind 127.0.0.1\nport {ordinary}\ncluster-port {bus}\nproxy-port {proxy}\ncluster-enabled yes\n\
         cluster-bus-secret {tool}\ncluster-bus-require-auth yes\nmasteruser {TOOL_USER}\nmasterauth {tool}\n\
         user default on >{client} {CLIENT_RULES}\n"
    );
    common(given, passwords) + &own
}

fn common(given: &[Directive], passwords: &Passwords) -> String {
    let lines: String = given.iter().map(|Directive(line)| format!("{line}\n")).collect();
    format!(
        "{lines}save \"\"\nappendonly no\ndbfilename {RDB}\nmaxmemory 0\nmaxmemory-policy noeviction\ntimeout 0\n\
         client-output-buffer-limit pubsub 0 0 0\nuser {TOOL_USER} on >{} ~* &* +@all\n",
        passwords.tool
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_databases_is_needed_only_above_the_default() {
        for (count, highest_db, given, expected) in [
            (DatabaseCount::OF_CLUSTER, 0, None, ""),
            (DatabaseCount::OF_CLUSTER, 1, None, "cluster-databases 2"),
            (DatabaseCount::OF_CLUSTER, 1, Some("CLUSTER-DATABASES 9"), "CLUSTER-DATABASES 9"),
            (
                DatabaseCount::OF_CLUSTER,
                1,
                Some("cluster-pinned-databases '5 1'"),
                "cluster-databases 6; cluster-pinned-databases '5 1'",
            ),
            (DatabaseCount::OF_SERVER, 15, Some("hz 20"), "hz 20"),
            (DatabaseCount::OF_SERVER, 16, None, "databases 17"),
        ] {
            let given = Vec::from_iter(given.map(|line| line.parse().expect("a directive")));
            assert_eq!(needed(&given, count, highest_db).join("; "), expected);
        }
    }
}
