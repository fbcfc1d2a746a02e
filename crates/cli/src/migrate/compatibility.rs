//! Finds features of the source that the targets do not support, without changing any server.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::facts::version;
use super::keys::{Database, Scan, databases, shared};
use super::layout::Shard;
use super::{Findings, Migration, capacity};
use crate::admin::hidden_keys::{self, hides_keys};
use crate::admin::peer_access::is_bus_exposed;
use crate::admin::{ErrorKind, Frame, FrameExt, Node, Result};
use crate::output::{bar, counted};
use crate::session::Session;

const LEGACY_CERTS: &str = "tls-cluster-allow-legacy-certs";

/// No command shows that a server has native bitmaps, so this directive stands in for one.
pub(super) const BITMAP_DIRECTIVE: &str = "bitmap-default-roaring";

/// Pairs of a type name, as TYPE reports it, and a command whose presence shows that a server can load the type.
pub(super) const TYPES: [(&str, &str); 18] = [
    ("string", "get"),
    ("list", "llen"),
    ("set", "scard"),
    ("zset", "zcard"),
    ("hash", "hlen"),
    ("stream", "xlen"),
    ("array", "arget"),
    ("bitmap", BITMAP_DIRECTIVE),
    ("pathhash", "phget"),
    ("vectorset", "vcard"),
    ("ReJSON-RL", "json.get"),
    ("MBbloom--", "bf.scandump"),
    ("MBbloomCF", "cf.add"),
    ("CMSk-TYPE", "cms.query"),
    ("TopK-TYPE", "topk.add"),
    ("TDIS-TYPE", "tdigest.add"),
    ("TSDB-TYPE", "ts.add"),
    ("trietype0", "ft.sugadd"),
];

/// A feature that the source uses, and the command whose presence shows that a server supports it.
struct Feature {
    description: String,
    command: String,
    /// What the operator can do if a target lacks the feature. None if its absence loses no data.
    remedy: Option<String>,
}

pub(super) async fn check(migration: &Migration<'_>, shard: &Shard, findings: &mut Findings) -> Result<()> {
    let session = migration.session;
    let master = &shard.master;
    check_configuration(migration, shard, findings).await?;
    check_key_access(session, master, findings).await?;
    let Some(successor) = shard.successor() else { return Ok(()) };
    check_permissions(session, master, findings).await?;
    if [master, successor].iter().all(|node| node.product().0 != "Russet") {
        findings.obstacles.push(format!("neither {} nor {} runs Russet", master.address, successor.address));
    }
    let mut features = stored_features(migration, master).await?;
    for name in indexes(migration, master).await? {
        if master.is_standalone() || master.product().0 == successor.product().0 {
            let description = format!("the search index {name}");
            let remedy = Some(format!("drop it, or pass --skip {name}"));
            features.push(Feature { description, command: "ft.create".to_owned(), remedy });
        } else {
            findings.obstacles.push(format!("the search index {name} of {} does not work in a mixed cluster; pass --skip {name}, and recreate it afterwards", master.address));
        }
    }
    features.extend(used_commands(migration, master).await?);
    for target in &shard.targets {
        let commands = session.client.call(&target.address, &["COMMAND", "LIST"]).await?;
        let directive = session.client.call(&target.address, &["CONFIG", "GET", BITMAP_DIRECTIVE]).await?;
        let names = commands.elements().iter().chain(directive.elements().first());
        let commands: BTreeSet<String> = names.map(|name| name.text().to_lowercase()).collect();
        for feature in features.iter().filter(|feature| !commands.contains(&feature.command)) {
            let problem = format!("{} does not support {}", target.address, feature.description);
            match &feature.remedy {
                Some(remedy) => findings.obstacles.push(format!("{problem}; {remedy}")),
                None => findings.warnings.push(problem),
            }
        }
    }
    // Before Redis 8, the settings of time series are arguments of the module, which CONFIG GET does not show.
    if version(master) < (8, 0) && features.iter().any(|feature| feature.command == "ts.add") {
        findings.warnings.push(format!(
            "the arguments of the time series module of {} are not copied; set the ts-* directives first",
            master.address
        ));
    }
    if master.info.number("number_of_cached_scripts") > 0 {
        findings
            .warnings
            .push(format!("the cached scripts of {} do not move; clients must handle NOSCRIPT", master.address));
    }
    if master.product().0 != "Russet" && capacity::backlog_would_evict(&master.info) {
        findings.warnings.push(format!("{} is full, and its replication backlog will take memory from keys; lower repl-backlog-size, or use --copy", master.address));
    }
    if !shard.old_replicas.is_empty() && !shard.has_new_replica() {
        findings.warnings.push(format!("all replicas of {} will be old servers", successor.address));
    }
    Ok(())
}

/// Describes what is required to migrate this shard back to its old servers later.
pub(super) fn rollback_requirements(migration: &Migration<'_>, shard: &Shard) -> Vec<String> {
    let old = &shard.master;
    let Some(new) = shard.successor() else { return Vec::new() };
    let (product, release) = old.product();
    let info = &old.info;
    let mut needs = Vec::new();
    if product != "Russet" {
        needs.push(format!("clients that use only the commands and types of {product} {release}"));
    }
    if version(old) < (7, 2) {
        needs.push("rdb-dialect redis-7.0 on the new servers, if the old ones are to load their files".to_owned());
    }
    if migration.arguments.no_persist || shard.old_servers().any(|node| node.info.text("config_file").is_empty()) {
        needs.push("--no-persist, unless every old server has a writable configuration file".to_owned());
    }
    if new.compresses_values() && !old.compresses_values() {
        needs.push(format!(
            "memory for the uncompressed data on {}, which as a replica can grow to several times its maxmemory",
            old.address
        ));
    }
    if info.number("maxmemory") > 0
        && (capacity::used(info) > capacity::limit(info) / 10 * 9 || info.text("maxmemory_policy") != "noeviction")
    {
        needs.push(
            "a higher maxmemory on the old servers, or --allow-eviction for a cache, once the new ones are full"
                .to_owned(),
        );
    }
    needs
}

/// The names of a server's search indexes, except for skipped ones.
pub(super) async fn indexes(migration: &Migration<'_>, node: &Node) -> Result<BTreeSet<String>> {
    let client = &migration.session.client;
    let address = &node.address;
    // Avoid FT._LIST if there are no indexes: in a cluster it involves every master, and fails while they run different
    // server products.
    if client.fields(address, &["INFO", "search"]).await?.text("search_number_of_indexes") == "0" {
        return Ok(BTreeSet::new());
    }
    match client.call(address, &["FT._LIST"]).await {
        Err(error) if error.is_unknown_command() || error.reply().contains("upgrade every master") => {
            Ok(BTreeSet::new())
        }
        reply => {
            Ok(reply?.elements().iter().map(Frame::text).filter(|name| !migration.arguments.skips(name)).collect())
        }
    }
}

/// Checks the directives that the operator must set before the migration.
async fn check_configuration(migration: &Migration<'_>, shard: &Shard, findings: &mut Findings) -> Result<()> {
    let session = migration.session;
    let master = &shard.master;
    let source = session.client.fields(&master.address, &["CONFIG", "GET", "*"]).await?;
    let databases = if master.is_standalone() { "databases" } else { "cluster-databases" };
    let tls = match master.is_standalone() {
        true if session.dialer.uses_tls() => "yes",
        true => "no",
        false => source.text("tls-replication"),
    };
    for node in shard.targets.iter().chain([master]) {
        let config = session.client.fields(&node.address, &["CONFIG", "GET", "*"]).await?;
        let mut needs = |what: &str| findings.obstacles.push(format!("{} needs {what}", node.address));
        if config.number(databases).max(1) < source.number(databases) {
            needs(&format!("{databases} {}, like the source", source.text(databases)));
        }
        if (config.text("tls-replication") == "yes") != (tls == "yes") {
            needs(if tls == "yes" {
                "tls-replication yes"
            } else {
                "tls-replication no, unless all addresses use TLS"
            });
        }
        if source.text("cluster-preferred-endpoint-type") == "hostname"
            && config.text("cluster-announce-hostname").is_empty()
        {
            needs("cluster-announce-hostname, because the cluster redirects to hostnames");
        }
        if config.text("replica-read-only") == "no" {
            needs("replica-read-only yes, or it would accept and lose writes as a replica");
        }
        if node.sync_state().is_some() {
            needs("sync-replication no until the old servers are removed");
        }
        if !master.is_standalone() && node.product().0 == "Russet" && is_bus_exposed(&config) {
            findings.warnings.push(format!(
                "the cluster bus of {} is not authenticated; keep it behind a firewall. Once only Russet's nodes \
                 remain, `russet check` prints the steps to authenticate it",
                node.address
            ));
        }
        if !master.is_standalone() && config.text("tls-cluster") == "yes" && config.text(LEGACY_CERTS) == "no" {
            check_bus_certificates(session, shard, node, findings).await?;
        }
    }
    let lacks_file = |node: &&Node| !migration.arguments.no_persist && node.info.text("config_file").is_empty();
    for Node { address, .. } in shard.targets.iter().filter(lacks_file) {
        findings.obstacles.push(format!(
            "{address} has no configuration file to keep its users and role in; start it with one, or pass --no-persist"
        ));
    }
    for Node { address, .. } in shard.old_servers().filter(lacks_file) {
        findings.warnings.push(format!("{address} has no configuration file, so a restart undoes its changes"));
    }
    Ok(())
}

/// Checks that `target`, which refuses legacy certificates on the bus, admits the other servers of its shard.
async fn check_bus_certificates(
    session: &Session<'_>,
    shard: &Shard,
    target: &Node,
    findings: &mut Findings,
) -> Result<()> {
    let mut unknown = None;
    let need = format!("{} needs {LEGACY_CERTS} yes", target.address);
    let form = "is of X.509 version 1 or has CA:TRUE";
    for Node { address, .. } in shard.old_servers().chain(&shard.targets) {
        let config = session.client.fields(address, &["CONFIG", "GET", "tls-client-cert-file"]).await?;
        // A separate client certificate is presented only to other servers.
        let is_visible = config.text("tls-client-cert-file").is_empty();
        let is_legacy = if is_visible { session.dialer.has_legacy_certificate(address).await } else { None };
        match is_legacy {
            Some(true) => {
                findings.obstacles.push(format!("{need}, because the certificate of {address} {form}"));
                return Ok(());
            }
            Some(false) => {}
            None => unknown = unknown.or(Some(address)),
        }
    }
    if let Some(address) = unknown {
        findings.warnings.push(format!("{need} if the client certificate of {address} {form}"));
    }
    Ok(())
}

/// The check of the types and the comparison must see every key.
async fn check_key_access(session: &Session<'_>, master: &Node, findings: &mut Findings) -> Result<()> {
    let address = &master.address;
    for db in databases(&master.info) {
        if hides_keys(&session.client, address, db, &[]).await? {
            findings.obstacles.push(format!("{address} hides keys from this user; {}", hidden_keys::REMEDY));
            break;
        }
    }
    Ok(())
}

/// Checks in advance the permissions for commands that the tool needs only after it has changed something. The targets
/// will get the same users.
async fn check_permissions(session: &Session<'_>, master: &Node, findings: &mut Findings) -> Result<()> {
    let switching: &[&str] = match master.is_standalone() {
        true => &["FAILOVER", "REPLICAOF NO ONE", "CLIENT KILL TYPE normal"],
        false => &["CLUSTER FAILOVER", "CLUSTER MEET host 1", "CLUSTER REPLICATE id"],
    };
    let mut connection = session.client.connect(&master.address).await?;
    let user = connection.call(&["ACL", "WHOAMI"]).await?.text();
    for command in ["CONFIG SET hz 10", "CONFIG REWRITE", "CLIENT PAUSE 1", "CLIENT UNPAUSE"].iter().chain(switching) {
        let words: Vec<&str> = ["ACL", "DRYRUN", &user].into_iter().chain(command.split(' ')).collect();
        match connection.call(&words).await {
            Ok(reply) if reply.bytes() == b"OK" => {}
            Ok(reply) => findings.obstacles.push(format!("{}: {}", master.address, reply.text())),
            Err(error) if error.kind == ErrorKind::Reply => findings.obstacles.push(error.message),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn stored_features(migration: &Migration<'_>, master: &Node) -> Result<Vec<Feature>> {
    let mut features = Vec::new();
    let mut add = |description, command: &str, remedy: &str| {
        features.push(Feature { description, command: command.to_owned(), remedy: Some(remedy.to_owned()) })
    };
    for (name, (count, example)) in count_types(migration.session, master).await? {
        let command = TYPES.iter().find(|(known, _)| name == known).map_or("", |(_, command)| command);
        add(
            format!("the type {} ({}, such as {example})", name.escape_ascii(), counted(count, "key")),
            command,
            "delete these keys",
        );
    }
    if has_field_ttls(master) {
        add("the TTLs of hash fields".to_owned(), "hpersist", "remove them with HPERSIST");
    }
    Ok(features)
}

pub(super) fn has_field_ttls(node: &Node) -> bool {
    let mut counters = node.info.databases().flat_map(|(db, _)| node.info.text(&format!("db{db}")).split(','));
    counters.any(|counter| matches!(counter.split_once('='), Some(("subexpiry" | "keys_with_volatile_items", count)) if count != "0"))
}

/// The number of keys of each type, with an example key.
async fn count_types(session: &Session<'_>, master: &Node) -> Result<BTreeMap<Bytes, (u64, String)>> {
    let mut types = BTreeMap::new();
    let bar = bar("inspecting", master.info.key_count(), "{pos} of {len} keys");
    for db in databases(&master.info) {
        let mut database = Database::new(session, std::slice::from_ref(master), db);
        let mut scan = Scan::default();
        while let Some(keys) = scan.next(&mut database).await? {
            for (name, key) in
                database.each("TYPE", &keys).await?.iter().map(shared).zip(&keys).filter(|(name, _)| name != "none")
            {
                types.entry(name).or_insert_with(|| (0, format!("\"{}\" in database {db}", key.escape_ascii()))).0 += 1;
            }
            bar.inc(keys.len() as u64);
        }
    }
    Ok(types)
}

async fn used_commands(migration: &Migration<'_>, master: &Node) -> Result<Vec<Feature>> {
    let client = &migration.session.client;
    let mut features = Vec::new();
    let mut commands = Vec::new();
    for (name, counters) in client.fields(&master.address, &["INFO", "commandstats"]).await?.0 {
        let command = name.trim_start_matches("cmdstat_").to_lowercase();
        // These commands are optional, because servers, client libraries and this tool send them automatically.
        let is_optional = command.contains('_') && command.contains("ft.") || command.starts_with("client|");
        // A former replica has counted these commands of its master. No server lists them; `count_types` finds bitmaps.
        let is_propagated = matches!(command.as_str(), "bitconvert" | "bitroarop");
        if is_optional || is_propagated || counters.starts_with("calls=0,") || migration.arguments.skips(&command) {
            continue;
        }
        commands.push(command);
    }
    let queries: Vec<Vec<&str>> = commands.iter().map(|command| vec!["COMMAND", "INFO", command]).collect();
    let replies = migration.session.call_all(&master.address, &queries).await?;
    for (command, info) in commands.into_iter().zip(replies) {
        let mut flags =
            info.elements().iter().filter_map(|command| command.elements().get(2)).flat_map(Frame::elements);
        let remedy = flags
            .any(|flag| flag.bytes() == b"write")
            .then(|| format!("if it is no longer used, pass --skip {command}"));
        features.push(Feature {
            description: format!("the command {command}, which clients have sent"),
            command,
            remedy,
        });
    }
    Ok(features)
}
