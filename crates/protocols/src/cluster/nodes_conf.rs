//! nodes.conf, a node's persistent view of the cluster. It has one line per node, as in CLUSTER NODES with a few more
//! fields, followed by a line of variables. Russet reads the files of Valkey and of Redis 7 and later, and all of them
//! can read Russet's.
//!
//! ```text
//! <id> ip:port@busport,hostname,key=value... flags master ping pong epoch connected slots...
//! vars currentEpoch 6 lastVoteEpoch 5
//! ```
//!
//! Until a graceful failover is settled, the last line also has `failoverTo <id>` on the former master, and
//! `failoverFrom <id>` on the winner. A master that is going to return its role has `failbackTo <id>` and
//! `failbackAttempts <count>`. Other servers skip the variables that they do not know.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use super::authority::{Dispute, Party};
use super::failback::StoredFailback;
use super::node::{Address, FLAG_NAMES, MYSELF, Node, NodeFlags, NodeId, NodeKey, Nodes};
use super::{ClientTransport, Cluster};
use crate::base::number::parse_leading_integer;
use crate::base::{MonoTime, Now, Rng, Slot};

/// The error for a nodes.conf that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptNodesConf {
    /// The line number, from 1; 0 if the error concerns no single line.
    pub(crate) line: usize,
    /// A description of the problem.
    pub(crate) why: &'static str,
}

impl fmt::Display for CorruptNodesConf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Unrecoverable error: corrupted cluster config file, line {}: {}.", self.line, self.why)
    }
}

/// The parsed content of nodes.conf.
pub(super) struct File {
    pub(super) nodes: Nodes,
    pub(super) migrating: BTreeMap<Slot, NodeKey>,
    pub(super) importing: BTreeMap<Slot, NodeKey>,
    pub(super) current_epoch: u64,
    pub(super) last_vote_epoch: u64,
    pub(super) dispute: Option<Dispute>,
    pub(super) failback: Option<StoredFailback>,
}

/// A node's line, split into fields but not fully parsed.
struct Line<'a> {
    number: usize,
    id: NodeId,
    address: &'a str,
    flags: NodeFlags,
    master: Option<NodeId>,
    pong_ms: i64,
    config_epoch: u64,
    slots: Vec<&'a str>,
}

/// Reads a nodes.conf.
pub(super) fn parse(text: &[u8], now: Now, rng: &mut Rng) -> Result<File, CorruptNodesConf> {
    let text = String::from_utf8_lossy(text);
    let mut lines = Vec::new();
    let mut current_epoch = 0;
    let mut last_vote_epoch = 0;
    let mut failover_to = None;
    let mut failover_from = None;
    let mut failback_to = None;
    let mut failback_attempts = 0;
    for (index, line) in text.lines().enumerate() {
        // A crash can leave NUL bytes at the end of the file.
        let line = line.split('\0').next().unwrap_or_default();
        let words: Vec<&str> = line.split_ascii_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
        let fault = |why| CorruptNodesConf { line: index + 1, why };
        match words.first() {
            None => {}
            Some(&"vars") => {
                for pair in words[1..].chunks(2) {
                    match pair {
                        ["currentEpoch", value] => current_epoch = parse_or_zero(value),
                        ["lastVoteEpoch", value] => last_vote_epoch = parse_or_zero(value),
                        ["failoverTo", id] => failover_to = NodeId::parse(id.as_bytes()),
                        ["failoverFrom", id] => failover_from = NodeId::parse(id.as_bytes()),
                        ["failbackTo", id] => failback_to = NodeId::parse(id.as_bytes()),
                        ["failbackAttempts", value] => failback_attempts = parse_or_zero(value),
                        ["currentEpoch" | "lastVoteEpoch"] => return Err(fault("non-numeric variable")),
                        _ => {}
                    }
                }
            }
            Some(_) => lines.push(parse_line(&words, index + 1).map_err(fault)?),
        }
    }
    // Drop nodes in handshake state: their IDs are random placeholders that no node will ever answer to.
    lines.retain(|line| line.flags.has(NodeFlags::MYSELF) || !line.flags.has(NodeFlags::HANDSHAKE));
    let mut nodes = nodes_of(&lines, now, rng)?;
    // Add a master that has no line of its own; gossip will supply its address.
    for id in lines.iter().filter_map(|line| line.master) {
        if nodes.find(&id).is_none() {
            nodes.add(Node::new(id, NodeId::random(rng), NodeFlags::MASTER.or(NodeFlags::NOADDR), now.mono));
        }
    }
    let highest = lines.iter().map(|line| line.config_epoch).max().unwrap_or(0);
    let current_epoch = highest.max(current_epoch).max(last_vote_epoch);
    if current_epoch > super::wire::EPOCH_MAX {
        return Err(CorruptNodesConf { line: 0, why: "an epoch is out of range" });
    }
    let migrating = BTreeMap::new();
    let importing = BTreeMap::new();
    let party = if failover_from.is_some() { Party::Winner } else { Party::FormerMaster };
    let rival = failover_from.or(failover_to).and_then(|id| nodes.find(&id));
    let dispute = rival.map(|rival| Dispute { party, rival });
    let former_master = failback_to.and_then(|id| nodes.find(&id));
    let failback = former_master.map(|former_master| StoredFailback { former_master, attempts: failback_attempts });
    let mut file = File { nodes, migrating, importing, current_epoch, last_vote_epoch, dispute, failback };
    for line in &lines {
        set_master_and_slots(&mut file, line).map_err(|why| CorruptNodesConf { line: line.number, why })?;
    }
    // Drop outdated states: a migrating slot that has left this shard, and an importing slot that has arrived.
    let File { nodes, migrating, importing, .. } = &mut file;
    migrating.retain(|slot, _| nodes.is_in_own_shard(*slot));
    importing.retain(|slot, _| nodes.my_master().is_none_or(|own| nodes.owner(*slot) != Some(own)));
    Ok(file)
}

/// The nodes that the lines describe, without their masters and slots. If another node has several lines, the last one
/// counts. For this node, the line with the flag `myself` counts.
fn nodes_of(lines: &[Line<'_>], now: Now, rng: &mut Rng) -> Result<Nodes, CorruptNodesConf> {
    let mut parse =
        |line: &Line<'_>| node_of(line, now, rng).map_err(|why| CorruptNodesConf { line: line.number, why });
    let mut own_lines = lines.iter().filter(|line| line.flags.has(NodeFlags::MYSELF));
    let (Some(myself), None) = (own_lines.next(), own_lines.next()) else {
        return Err(CorruptNodesConf { line: 0, why: "exactly one node must have the myself flag" });
    };
    let mut nodes = Nodes::new(parse(myself)?);
    for line in lines.iter().filter(|line| line.id != myself.id) {
        if let Some(earlier) = nodes.find(&line.id) {
            nodes.remove(earlier);
        }
        nodes.add(parse(line)?);
    }
    Ok(nodes)
}

/// A number, read as leniently as Redis reads it.
fn parse_or_zero<T: std::str::FromStr + TryFrom<i64> + Default>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| T::try_from(parse_leading_integer(text)).unwrap_or_default())
}

/// Parses the columns of a node's line, ignoring the ping time and the link state. `number` is the line number.
fn parse_line<'a>(words: &[&'a str], number: usize) -> Result<Line<'a>, &'static str> {
    let [id, address, flags, master, _, pong, epoch, _, slots @ ..] = words else { return Err("too few columns") };
    let mut all = NodeFlags::default();
    for name in flags.split(',') {
        let known = FLAG_NAMES.iter().find(|(_, known)| *known == name).map(|(flag, _)| *flag);
        all = all.or(match name {
            "primary" => NodeFlags::MASTER,
            "replica" => NodeFlags::REPLICA,
            "noflags" => NodeFlags::default(),
            _ => known.ok_or("an unknown flag")?,
        });
    }
    Ok(Line {
        number,
        id: NodeId::parse(id.as_bytes()).ok_or("invalid node ID")?,
        address,
        flags: all,
        master: if *master == "-" { None } else { Some(NodeId::parse(master.as_bytes()).ok_or("invalid master ID")?) },
        pong_ms: parse_or_zero(pong),
        config_epoch: parse_or_zero(epoch),
        slots: slots.to_vec(),
    })
}

/// Builds a node from a line's flags, epoch and address. `set_master_and_slots` sets its master and slots once all
/// nodes exist.
fn node_of(line: &Line<'_>, now: Now, rng: &mut Rng) -> Result<Node, &'static str> {
    // Give the node exactly one role, even if the line names both or neither.
    let flags = if line.flags.has(NodeFlags::REPLICA) {
        line.flags.without(NodeFlags::MASTER)
    } else {
        line.flags.or(NodeFlags::MASTER)
    };
    // `fail` supersedes `fail?`. With both flags, the slots of the node would be counted twice.
    let flags = if flags.has(NodeFlags::FAIL) { flags.without(NodeFlags::PFAIL) } else { flags };
    // The shard ID is random unless the line has a `shard-id` field.
    let mut node = Node::new(line.id, NodeId::random(rng), flags.without(NodeFlags::HANDSHAKE), now.mono);
    // The epoch in a replica's line is that of its master.
    node.config_epoch = if flags.has(NodeFlags::REPLICA) { 0 } else { line.config_epoch };
    if line.pong_ms > 0 {
        // The pong predates this process, so it gets the earliest monotonic time.
        node.pong_received = Some(Now { mono: MonoTime(0), unix_us: line.pong_ms.saturating_mul(1000) });
    }
    let mut parts = line.address.split(',');
    let address = parts.next().unwrap_or_default();
    let (address, bus_port) = address.split_once('@').unwrap_or((address, ""));
    let (ip, port) = address.rsplit_once(':').ok_or("an address without a port")?;
    let port: u16 = parse_or_zero(port);
    let bus_port = if bus_port.is_empty() {
        port.wrapping_add(super::settings::BUS_PORT_DISTANCE)
    } else {
        parse_or_zero(bus_port)
    };
    node.address = Address { ip: ip.to_owned(), port, tls_port: 0, bus_port };
    for (index, part) in parts.enumerate() {
        match part.split_once('=') {
            None if index == 0 => node.hostname = part.to_owned(),
            Some(("tls-port", value)) => node.address.tls_port = parse_or_zero(value),
            Some(("tcp-port", value)) => {
                node.address.port = parse_or_zero(value);
                // Beside `tcp-port` alone, the port after the IP address is the TLS port.
                if !line.address.contains(",tls-port=") {
                    node.address.tls_port = port;
                }
            }
            Some(("nodename", value)) => node.human_name = value.to_owned(),
            Some(("shard-id", value)) => node.shard_id = NodeId::parse(value.as_bytes()).ok_or("invalid shard ID")?,
            // Ignore unknown fields, which other servers may write.
            _ => {}
        }
    }
    Ok(node)
}

/// Sets the master of the node that `line` describes, and assigns the line's slots to that node.
fn set_master_and_slots(file: &mut File, line: &Line<'_>) -> Result<(), &'static str> {
    let Some(key) = file.nodes.find(&line.id) else { return Ok(()) };
    let is_replica = file.nodes.get(key).is_some_and(Node::is_replica);
    if is_replica && let Some(master) = line.master.and_then(|master| file.nodes.find(&master)) {
        let shard_id = file.nodes.get(master).map(|node| node.shard_id);
        if master != key
            && let Some(node) = file.nodes.get_mut(key)
        {
            node.master = Some(master);
            node.shard_id = shard_id.unwrap_or(node.shard_id);
        }
        if let Some(master) = file.nodes.get_mut(master) {
            // A master that has had a replica is eligible for replica migration.
            master.flags = master.flags.or(NodeFlags::MIGRATE_TO);
        }
    }
    for word in &line.slots {
        // A replica owns no slots, but shares its master's open (migrating or importing) slots, which are in brackets.
        if is_replica && !word.starts_with('[') {
            continue;
        }
        match word.strip_prefix('[').and_then(|word| word.strip_suffix(']')) {
            Some(open_slot) => read_open_slot(file, key, open_slot)?,
            None => read_slot_range(&mut file.nodes, key, word)?,
        }
    }
    Ok(())
}

/// Reads `SLOT->-TARGET` or `SLOT-<-SOURCE` in the line of the node `key`. Only this node's own open slots are kept.
fn read_open_slot(file: &mut File, key: NodeKey, text: &str) -> Result<(), &'static str> {
    let is_migrating = text.contains("->-");
    let arrow = if is_migrating { "->-" } else { "-<-" };
    let (slot, peer_id) = text.split_once(arrow).ok_or("an open slot without a direction")?;
    let slot = parse_slot(slot)?;
    let peer_id = NodeId::parse(peer_id.as_bytes()).ok_or("invalid node ID in an open slot")?;
    if key == MYSELF
        && let Some(peer) = file.nodes.find(&peer_id)
    {
        let open_slots = if is_migrating { &mut file.migrating } else { &mut file.importing };
        open_slots.insert(slot, peer);
    }
    Ok(())
}

/// Assigns `SLOT` or `FIRST-LAST` to `owner`. A slot that an earlier line has named keeps its owner.
fn read_slot_range(nodes: &mut Nodes, owner: NodeKey, text: &str) -> Result<(), &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = parse_slot(first)?;
    let last = parse_slot(last)?;
    for slot in (first.index()..=last.index()).filter_map(|slot| Slot::new(slot as u64)) {
        if nodes.owner(slot).is_none() {
            nodes.assign(slot, Some(owner));
        }
    }
    Ok(())
}

fn parse_slot(text: &str) -> Result<Slot, &'static str> {
    let number = u64::try_from(parse_leading_integer(text)).ok();
    number.and_then(Slot::new).ok_or("invalid slot")
}

impl Cluster {
    /// The content of nodes.conf.
    pub fn nodes_conf(&self) -> String {
        let mut text = String::new();
        for (key, _) in self.nodes.iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)) {
            self.write_node(key, None, &mut text);
        }
        let _ = write!(text, "vars currentEpoch {} lastVoteEpoch {}", self.current_epoch, self.last_vote_epoch);
        if let Some(dispute) = self.open_dispute()
            && let Some(rival) = self.nodes.get(dispute.rival)
        {
            let name = match dispute.party {
                Party::FormerMaster => "failoverTo",
                Party::Winner => "failoverFrom",
            };
            let _ = write!(text, " {name} {}", rival.id);
        }
        if let Some(failback) = self.stored_failback()
            && let Some(former_master) = self.nodes.get(failback.former_master)
        {
            let _ = write!(text, " failbackTo {} failbackAttempts {}", former_master.id, failback.attempts);
        }
        text.push('\n');
        text
    }

    /// The reply of CLUSTER NODES for an IPv4 client that uses TLS if the bus does.
    pub fn nodes_text(&self) -> String {
        self.nodes_text_for(ClientTransport { is_tls: self.settings.tls_cluster, is_ipv6: false })
    }

    /// The reply of CLUSTER NODES.
    pub fn nodes_text_for(&self, transport: ClientTransport) -> String {
        let mut text = String::new();
        for (key, _) in self.nodes.iter() {
            self.write_node(key, Some(transport), &mut text);
        }
        text
    }

    /// The lines of CLUSTER NODES about the replicas of a master.
    pub fn replica_lines(&self, master: NodeKey, transport: ClientTransport) -> Vec<String> {
        let line = |key| {
            let mut line = String::new();
            self.write_node(key, Some(transport), &mut line);
            line.trim_end().to_owned()
        };
        self.nodes.replicas_of(master).map(|(key, _)| line(key)).collect()
    }

    /// Appends a node's line to `out`: in the format of CLUSTER NODES if `client` is set, or else in that of
    /// nodes.conf. Write errors are ignored, because writing to a string cannot fail.
    fn write_node(&self, key: NodeKey, client: Option<ClientTransport>, out: &mut String) {
        let Some(node) = self.nodes.get(key) else { return };
        let Address { ip, port, tls_port, bus_port } = &node.address;
        let for_file = client.is_none();
        let (ip, port) = match client {
            None => (ip.as_str(), *port),
            Some(transport) => (self.client_ip(node, transport), self.client_port(node, transport.is_tls)),
        };
        let _ = write!(out, "{} {ip}:{port}@{bus_port}", node.id);
        // In nodes.conf, the hostname keeps its position before the `key=value` fields even if it is empty.
        if for_file || !node.hostname.is_empty() {
            let _ = write!(out, ",{}", node.hostname);
        }
        if for_file {
            let _ = write!(out, ",tls-port={tls_port}");
            if !node.human_name.is_empty() {
                // A space would split the field.
                let _ = write!(out, ",nodename={}", node.human_name.replace([' ', '\'', '\\'], "_"));
            }
            let _ = write!(out, ",shard-id={}", node.shard_id);
        }
        let names: Vec<&str> =
            FLAG_NAMES.iter().filter(|(flag, _)| node.flags.has(*flag)).map(|(_, name)| *name).collect();
        let flags = if names.is_empty() { "noflags".to_owned() } else { names.join(",") };
        let master = node.master.and_then(|master| self.nodes.get(master));
        let master_id = master.map_or_else(|| "-".to_owned(), |master| master.id.to_string());
        let unix_ms = |time: Option<Now>| time.map_or(0, |time| time.unix().0);
        let ping = unix_ms(node.ping_sent);
        let pong = unix_ms(node.pong_received);
        let epoch = master.unwrap_or(node).config_epoch;
        let is_linked = key == MYSELF || self.open_link_to(key).is_some();
        let link = if is_linked { "connected" } else { "disconnected" };
        let _ = write!(out, " {flags} {master_id} {ping} {pong} {epoch} {link}");
        if node.slot_count > 0 {
            let _ = write!(out, " {}", node.slots);
        }
        if key == MYSELF {
            for (slots, arrow) in [(&self.migrating, "->-"), (&self.importing, "-<-")] {
                for (slot, other) in slots {
                    if let Some(other) = self.nodes.get(*other) {
                        let _ = write!(out, " [{slot}{arrow}{}]", other.id);
                    }
                }
            }
        }
        out.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Settings;
    use crate::config::Config;

    const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
    const C: &str = "cccccccccccccccccccccccccccccccccccccccc";

    fn restore(text: &str) -> Result<Cluster, CorruptNodesConf> {
        Cluster::restore(text.as_bytes(), Settings::of(&Config::default()), Now::default(), 1)
    }

    #[test]
    fn both_failure_flags_count_as_one() {
        let line = format!("{A} 127.0.0.1:1@2 myself,master,fail?,fail - 0 0 1 connected 0-9\n");
        let cluster = restore(&line).expect("a valid file");
        assert!(cluster.info_text().contains("cluster_slots_ok:0\r\n"));
    }

    #[test]
    fn files_of_other_servers_are_read() {
        let redis_7_0 = format!(
            "{B} 127.0.0.1:21122@31622,h2.example slave {A} 0 1797538932348 3 connected\n\
             {A} 127.0.0.1:21120@31620,h0.example myself,master - 0 1797538932000 7 connected 0-5460 9000 [7->-{C}]\n\
             {C} 127.0.0.1:21121@31621 master,fail? - 5 6 2 disconnected 5461-8999 [8-<-{A}]\n\
             vars currentEpoch 8 lastVoteEpoch 5\n"
        );
        let valkey_9_1 = format!(
            "{A} 127.0.0.1:21480@31980,,availability-zone=az1,client-tls-port=21998,tls-port=7,nodename=nn,shard-id={C} \
             myself,primary - 0 1797539810513 1 connected 0-8191 [8192-<-{B}]\n\
             {B} 127.0.0.1:21481@31981,,tls-port=0,shard-id={B} master - 0 0 2 connected 8192-16383\n\
             vars currentEpoch 2 lastVoteEpoch 0\n\n\n"
        );
        let cluster = restore(&redis_7_0).expect("a sound file");
        cluster.check_invariants();
        let text = cluster.nodes_text();
        assert!(text.contains(" myself,master - 0 1797538932000 7 connected 0-5460 9000 [7->-cccc"), "{text}");
        assert!(text.contains(&format!("h2.example slave {A} 0 1797538932348 7 disconnected\n")), "{text}");
        assert_eq!((cluster.current_epoch, cluster.last_vote_epoch), (8, 5));

        let cluster = restore(&valkey_9_1).expect("a sound file");
        cluster.check_invariants();
        let myself = cluster.nodes().myself();
        assert_eq!((myself.shard_id.as_str(), myself.slot_count), (C, 8192));
        assert!(cluster.importing_from(Slot::new(8192).expect("a slot")).is_some());
    }

    #[test]
    fn irregular_files_that_redis_starts_on_are_read() {
        let other = format!("{B} 127.0.0.1:2@3 master - 0 0 2 connected 7");
        for (lines, expected) in [
            ("vars foo bar currentEpoch 9x\n\0\0\0".to_owned(), "currentEpoch 9 ".to_owned()),
            (format!("{other}\n{}", other.replace(" 7", " 3-8")), "disconnected 6-8\n".to_owned()),
            (other.replace("@3", "@70000,,tcp-port=4"), ":4@0,,tls-port=2,".to_owned()),
            (other.replace(B, &"z".repeat(40)), "z".repeat(40)),
            (other.replace("master -", &format!("master,slave {C}")), format!(" slave {C} ")),
            (other.replace("master", "handshake"), "0-5\nvars".to_owned()),
        ] {
            let cluster = restore(&format!("{A} :0@0 myself,master - 0 0 1 connected 0-5\n{lines}\n")).expect(&lines);
            cluster.check_invariants();
            assert!(cluster.nodes_conf().contains(&expected), "{lines}\n{}", cluster.nodes_conf());
        }
    }

    #[test]
    fn nodes_conf_round_trips() {
        let text = format!(
            "{A} 127.0.0.1:6379@16379,,tls-port=0,shard-id={C} myself,master - 0 0 7 connected 0-5460 9000 [7->-{B}]\n\
             {B} 127.0.0.1:2@3,h.example,tls-port=4,nodename=n,shard-id={B} master,fail - 0 6000 2 disconnected 5461\n\
             {C} 127.0.0.1:5@6,,tls-port=0,shard-id={B} slave {B} 0 0 2 disconnected\n\
             vars currentEpoch 8 lastVoteEpoch 5\n"
        );
        let written = restore(&text).expect("a sound file").nodes_conf();
        // The failure flag of a master with slots is not loaded.
        assert_eq!(written, text.replace("master,fail", "master"));
    }

    #[test]
    fn a_corrupt_file_is_refused_with_its_line() {
        let good = format!("{A} 1.2.3.4:1@2 myself,master - 0 0 7 connected 0-5\n");
        for (text, line) in [
            (String::new(), 0),
            (format!("{good}vars currentEpoch {}\n", u64::MAX), 0),
            (good.replace("myself,", ""), 0),
            (format!("{good}{good}"), 0),
            (good.replace("0-5", "0-16384"), 1),
            (good.replace("0-5", "[3]"), 1),
            (good.replace("master", "queen"), 1),
            (good.replace(":1@", "@"), 1),
            (good.replace("aa ", "a "), 1),
            (format!("{good}vars currentEpoch\n"), 2),
            (format!("{good}{B} 1.2.3.4:1\n"), 2),
        ] {
            assert_eq!(restore(&text).err().map(|error| error.line), Some(line), "{text}");
        }
    }

    #[test]
    fn no_text_makes_the_parser_panic() {
        let text = format!(
            "{A} 127.0.0.1:6379@16379,,tls-port=0 myself,master - 0 0 7 connected 0-5460 9000 [7->-{B}]\n\
             {B} 127.0.0.1:2@3,h.example,nodename=n slave {A} 0 6000 2 disconnected\n\
             vars currentEpoch 8 lastVoteEpoch 5\n"
        );
        let mut rng = Rng::new(3);
        for _ in 0..5000 {
            let mut broken = text.clone().into_bytes();
            for _ in 0..=rng.below(3) {
                let at = rng.below(broken.len() as u64) as usize;
                broken[at] = b" ,:@-[]0a\n"[rng.below(10) as usize];
            }
            if let Ok(cluster) = Cluster::restore(&broken, Settings::of(&Config::default()), Now::default(), 1) {
                cluster.check_invariants();
            }
        }
    }
}
