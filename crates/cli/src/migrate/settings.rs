//! Copies the settings that replication does not carry: users and directives. Values are kept as bytes, because a
//! password need not be valid text.

use std::collections::BTreeMap;

use russet_protocols::replication::rdb_version_to_assume;

use super::facts::{is_master, version};
use super::layout::Shard;
use super::{Findings, Migration, capacity, list, login};
use crate::admin::{Connection, Connector, ErrorKind, FrameExt, Node, Result, bail};
use crate::config::{Config, Directive};
use crate::resp::client::write_request;
use crate::secrets::is_secret_directive;

/// The directives to copy: those that affect clients, capacity or durability. Addresses, paths and threads are specific
/// to a machine.
const COPIED: &str = "acl-pubsub-default appendfsync appendonly auto-aof-rewrite-min-size auto-aof-rewrite-percentage \
    busy-reply-threshold client-output-buffer-limit client-query-buffer-limit cluster-allow-pubsubshard-when-down \
    cluster-allow-reads-when-down cluster-allow-replica-migration cluster-migration-barrier cluster-node-timeout \
    cluster-preferred-endpoint-type cluster-replica-validity-factor cluster-require-full-coverage \
    hash-max-listpack-entries hash-max-listpack-value hll-sparse-max-bytes latency-monitor-threshold lfu-decay-time \
    lfu-log-factor list-compress-depth list-max-listpack-size maxclients maxmemory maxmemory-clients maxmemory-policy \
    maxmemory-samples min-replicas-max-lag min-replicas-to-write notify-keyspace-events proto-max-bulk-len \
    repl-backlog-size repl-ping-replica-period repl-timeout replica-serve-stale-data save set-max-intset-entries \
    set-max-listpack-entries set-max-listpack-value slowlog-log-slower-than slowlog-max-len stop-writes-on-bgsave-error \
    stream-node-max-bytes stream-node-max-entries tcp-keepalive timeout tracking-table-max-keys \
    ts-chunk-size-bytes ts-compaction-policy ts-duplicate-policy ts-encoding ts-ignore-max-time-diff \
    ts-ignore-max-val-diff ts-retention-policy \
    bitmap-default-roaring json-auto-create-deep-paths value-compression zset-max-listpack-entries \
    zset-max-listpack-value";

type Words = Vec<Vec<u8>>;

/// The users and directives that must be set on one server.
pub(super) struct Changes<'a> {
    node: &'a Node,
    is_target: bool,
    directives: Vec<(&'static str, Vec<u8>)>,
    /// The name and ACL rules of each user. A role has the name `role NAME`.
    users: Vec<(Vec<u8>, Words)>,
}

struct Settings {
    directives: BTreeMap<String, Vec<u8>>,
    users: BTreeMap<Vec<u8>, Words>,
}

pub(super) async fn plan<'a>(
    migration: &Migration<'_>,
    shard: &'a Shard,
    findings: &mut Findings,
) -> Result<Vec<Changes<'a>>> {
    let client = &migration.session.client;
    let arguments = migration.arguments;
    let master = &shard.master;
    let source = Settings::fetch(&mut client.connect(&master.address).await?).await?;
    let login = replication_login(migration, shard, &source).await?;
    let missing_login = |own: &Settings| {
        login.iter().filter(|(name, value)| own.value(name) != value && !arguments.skips(name)).cloned().collect()
    };
    // The smallest value fits them all. It is not always that of the oldest release: 8.0 has none, although 7.4 has.
    let redis_releases = shard.old_servers().filter(|node| node.product().0 == "Redis").map(version);
    let assumed_rdb_version = redis_releases.map(rdb_version_to_assume).min().flatten();
    check_rdb_channels(migration, shard, findings).await?;
    let mut all = Vec::new();
    for node in &shard.targets {
        let mut connection = client.connect(&node.address).await?;
        let own = Settings::fetch(&mut connection).await?;
        let mut changes = Changes { node, is_target: true, directives: missing_login(&own), users: Vec::new() };
        changes.add_directives(migration, &source, &own, findings);
        let is_copied = changes.directives.iter().any(|(name, _)| *name == "maxmemory");
        let maxmemory = if is_copied { master } else { node }.info.number("maxmemory");
        capacity::check(arguments, master, node, maxmemory, findings);
        // After the switch, the old servers replicate this server.
        let assumed = "replica-assumed-rdb-version";
        if let Some(rdb_version) = assumed_rdb_version
            && own.value(assumed) == b"10"
        {
            changes.directives.push((assumed, rdb_version.to_string().into_bytes()));
        }
        if arguments.relaxed && own.value("rdb-version-check") == b"strict" {
            changes.directives.push(("rdb-version-check", b"relaxed".to_vec()));
        }
        changes.add_users(migration, &source, &own, findings);
        changes.validate(&mut connection, findings).await?;
        all.push(changes);
    }
    all.push(Changes {
        node: master,
        is_target: shard.is_switched,
        directives: missing_login(&source),
        users: Vec::new(),
    });
    Ok(all)
}

/// Only its offer of an RDB channel distinguishes a replica of Redis 8.0 to 8.4 from Redis 7.
async fn check_rdb_channels(migration: &Migration<'_>, shard: &Shard, findings: &mut Findings) -> Result<()> {
    for node in shard.old_servers() {
        if node.product().0 != "Redis" || !((8, 0)..(8, 6)).contains(&version(node)) {
            continue;
        }
        // Redis omits this directive from the reply to a pattern.
        let config = migration.session.client.fields(&node.address, &["CONFIG", "GET", "repl-rdb-channel"]).await?;
        if config.text("repl-rdb-channel") == "no" {
            findings.warnings.push(format!(
                "{} has repl-rdb-channel no; set it to yes, or the new servers will refuse some commands of Redis 8",
                node.address
            ));
        }
    }
    Ok(())
}

/// Chooses the `masteruser` and `masterauth` for replication in both directions. The tool's own credentials are the
/// last choice.
async fn replication_login(
    migration: &Migration<'_>,
    shard: &Shard,
    source: &Settings,
) -> Result<Vec<(&'static str, Vec<u8>)>> {
    let session = migration.session;
    let address = &shard.master.address;
    let configured =
        |settings: &Settings| (settings.value("masteruser").to_vec(), settings.value("masterauth").to_vec());
    let mut candidates = vec![configured(source)];
    for replica in &shard.old_replicas {
        candidates.push(configured(&Settings::fetch(&mut session.client.connect(&replica.address).await?).await?));
    }
    candidates.push((Vec::new(), source.value("requirepass").to_vec()));
    candidates.extend(login::credentials(migration.arguments, session.options)?.into_iter().flatten());
    let mut admin = session.client.connect(address).await?;
    for (user, password) in candidates {
        let name = if user.is_empty() || password.is_empty() { b"default".to_vec() } else { user.clone() };
        // Skip a password without a user name if the source needs no password, because that form of AUTH then fails.
        if user.is_empty() && !password.is_empty() && source.is_open() {
            continue;
        }
        let dialer = session.dialer.with_credentials((!password.is_empty()).then(|| (name.clone(), password.clone())));
        match async { dialer.connect(address).await?.call(&["REPLCONF", "capa", "eof"]).await }.await {
            Err(error) if error.kind == ErrorKind::Denied => continue,
            result => drop(result?),
        }
        if admin.call_bytes(&[b"ACL", b"DRYRUN", &name, b"PSYNC", b"?", b"-1"]).await?.bytes() == b"OK" {
            return Ok(vec![("masteruser", user), ("masterauth", password)]);
        }
    }
    bail!("no known user may replicate {address}; set its masteruser and masterauth to one with +psync +replconf +ping")
}

/// Describes the changes. Servers with the same changes are listed together.
pub(super) fn describe(all: &[Changes<'_>]) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<&Node>>::new();
    for changes in all {
        let users = changes.users.iter().map(|(name, _)| format!("  copy the user {}", name.escape_ascii()));
        let directives = changes.directives.iter().map(|(name, value)| {
            match *name != "masteruser" && is_secret_directive(name.as_bytes()) {
                true => format!("  set {name}"),
                false => format!("  set {name} \"{}\"", value.escape_ascii()),
            }
        });
        groups.entry(users.chain(directives).collect::<Vec<_>>()).or_default().push(changes.node);
    }
    groups.remove(&Vec::new());
    groups.into_iter().flat_map(|(lines, nodes)| [vec![format!("on {}:", list(nodes))], lines].concat()).collect()
}

/// Saves a server's role and directives, and its users unless it has an ACL file.
pub(super) async fn persist(migration: &Migration<'_>, node: &Node) -> Result<()> {
    if !migration.arguments.no_persist {
        migration.session.transfer_connection(&node.address).await?.call(&["CONFIG", "REWRITE"]).await?;
    }
    Ok(())
}

/// Allows or forbids the automatic promotion of a replica.
pub(super) async fn set_candidacy(migration: &Migration<'_>, node: &Node, candidacy: Candidacy) -> Result<()> {
    let (name, allowed, excluded) = match node.is_standalone() {
        true => ("replica-priority", "100", "0"),
        false => ("cluster-replica-no-failover", "no", "yes"),
    };
    let client = &migration.session.client;
    let exclude = matches!(candidacy, Candidacy::Excluded);
    if migration.layout.has_elections()
        && (client.fields(&node.address, &["CONFIG", "GET", name]).await?.text(name) == excluded) != exclude
    {
        client.call(&node.address, &["CONFIG", "SET", name, if exclude { excluded } else { allowed }]).await?;
    }
    Ok(())
}

pub(super) enum Candidacy {
    Allowed,
    Excluded,
}

impl Changes<'_> {
    pub(super) async fn apply(&self, migration: &Migration<'_>) -> Result<()> {
        let session = migration.session;
        let address = &self.node.address;
        let mut commands: Vec<Vec<&[u8]>> =
            self.directives.iter().map(|(name, value)| config_set(name, value)).collect();
        commands.extend(self.users.iter().map(|(name, rules)| set_user(name, rules)));
        let mut connection = session.transfer_connection(address).await?;
        // Change the tool's own user last, because that user may lose its permissions.
        let myself = connection.call(&["ACL", "WHOAMI"]).await?;
        commands.sort_by_key(|command| {
            (command[1] == b"SETUSER" && command[2] == myself.bytes(), command[1] != b"SETROLE")
        });
        // Send all commands in a single write, so that an interruption cannot leave a password that the next run does
        // not know.
        let mut requests = Vec::new();
        for command in &commands {
            write_request(&mut requests, command);
        }
        connection.send(&requests).await?;
        for _ in &commands {
            connection.reply().await?;
        }
        session.client.close_idle();
        if !self.is_target || migration.arguments.no_persist {
            return Ok(());
        }
        let saved = async {
            if !session.client.fields(address, &["CONFIG", "GET", "aclfile"]).await?.text("aclfile").is_empty() {
                session.transfer_connection(address).await?.call(&["ACL", "SAVE"]).await?;
            }
            persist(migration, self.node).await
        };
        saved.await.map_err(|error| error.with_hint("Make the file and its directory writable, or pass --no-persist."))
    }

    /// Adds the directives to copy. A default value on the source does not override a value that the operator has set
    /// on the target.
    fn add_directives(
        &mut self,
        migration: &Migration<'_>,
        source: &Settings,
        own: &Settings,
        findings: &mut Findings,
    ) {
        let defaults = Config::default();
        let address = &self.node.address;
        let exceeds_process = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes)
                .parse()
                .is_ok_and(|bytes: u64| bytes > capacity::process_capacity(&self.node.info))
        };
        for name in COPIED.split(' ').filter(|name| !migration.arguments.skips(name)) {
            let Some(value) = source.directives.get(name) else { continue };
            let is_default =
                Directive::find(name.as_bytes()).is_some_and(|directive| directive.show(&defaults) == *value);
            match own.directives.get(name) {
                Some(kept) if kept == value => {}
                Some(_)
                    if name == "maxmemory"
                        && let Some(percent) = capacity::maxmemory_percent(&self.node.info) =>
                {
                    findings
                        .warnings
                        .push(format!("{address} keeps maxmemory {percent}%; the source has {}", value.escape_ascii()))
                }
                Some(kept) if name == "maxmemory" && kept != b"0" && exceeds_process(value) => findings
                    .warnings
                    .push(format!("{address} keeps its maxmemory; the source's exceeds the limit of its process")),
                Some(kept) if is_default => findings.warnings.push(format!(
                    "{address} keeps {name} \"{}\"; the source has the default, \"{}\"",
                    kept.escape_ascii(),
                    value.escape_ascii()
                )),
                Some(_) => self.directives.push((name, value.clone())),
                None if is_default => {}
                None => findings.warnings.push(format!("{address} lacks the directive {name}")),
            }
        }
    }

    fn add_users(&mut self, migration: &Migration<'_>, source: &Settings, own: &Settings, findings: &mut Findings) {
        let address = &self.node.address;
        for (name, rules) in
            source.users.iter().filter(|(name, _)| !migration.arguments.skips(&String::from_utf8_lossy(name)))
        {
            // Setting requirepass replaces all passwords of the default user.
            let sets_password = name == b"default" && own.value("requirepass") != source.value("requirepass");
            if sets_password {
                self.directives.push(("requirepass", source.value("requirepass").to_vec()));
            }
            if sets_password || own.users.get(name) != Some(rules) {
                self.users.push((name.clone(), rules.clone()));
            }
        }
        // A replica that runs Redis or Valkey is an old server, all of whose users were once copied.
        let is_going_back = !is_master(self.node) && self.node.product().0 != "Russet";
        for (name, rules) in own.users.iter().filter(|(name, _)| !source.users.contains_key(*name)) {
            let can_log_in = rules.iter().any(|rule| rule == b"on");
            let is_skipped = migration.arguments.skips(&String::from_utf8_lossy(name));
            let name = name.escape_ascii();
            if is_going_back && can_log_in && !is_skipped {
                findings.obstacles.push(format!(
                    "{address} has the user {name}, which the source lacks, so a deleted user would return; remove it \
                     there with ACL DELUSER, or keep it with --skip {name}"
                ));
            } else {
                findings.warnings.push(format!("{address} keeps the user {name}, which the source lacks"));
            }
        }
        if source.is_open() && !own.is_open() {
            findings.obstacles.push(format!(
                "{address} requires a password, which the source's clients do not send; set one on both or neither"
            ));
        }
        if source.is_open() && source.value("protected-mode") == b"no" && own.value("protected-mode") == b"yes" {
            findings
                .warnings
                .push(format!("unlike the source, {address} is in protected mode and accepts only local clients"));
        }
    }

    /// Tests the changes without applying them. CONFIG SET and ACL SETUSER apply all their arguments or none, and
    /// report the first invalid one, so appending an invalid argument validates all the others.
    async fn validate(&self, connection: &mut Connection, findings: &mut Findings) -> Result<()> {
        let directives = self.directives.iter().filter(|(name, _)| !is_secret_directive(name.as_bytes()));
        let directives = directives.map(|(name, value)| ("directive", config_set(name, value), &["hz", "invalid"][..]));
        let users = self.users.iter().map(|(name, rules)| ("user", set_user(name, rules), &["invalid-rule"][..]));
        for (noun, mut command, invalid) in directives.chain(users) {
            command.extend(invalid.iter().map(|word| word.as_bytes()));
            match connection.call_bytes(&command).await {
                Err(error) if error.kind != ErrorKind::Reply => return Err(error),
                Err(error) if !error.reply().contains(&format!("'{}'", invalid[0])) => {
                    let name = command[2].escape_ascii();
                    findings
                        .obstacles
                        .push(format!("the {noun} {name} is rejected by {error}; change it, or pass --skip {name}"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn config_set<'a>(name: &'a str, value: &'a [u8]) -> Vec<&'a [u8]> {
    vec![b"CONFIG", b"SET", name.as_bytes(), value]
}

fn set_user<'a>(name: &'a [u8], rules: &'a Words) -> Vec<&'a [u8]> {
    let head: &[&[u8]] = match name.strip_prefix(b"role ") {
        Some(role) => {
            &[b"ACL", b"SETROLE", role, b"resetkeys", b"resetchannels", b"alldbs", b"-@all", b"clearselectors"]
        }
        None => &[b"ACL", b"SETUSER", name, b"reset"],
    };
    head.iter().copied().chain(rules.iter().map(Vec::as_slice)).collect()
}

impl Settings {
    async fn fetch(connection: &mut Connection) -> Result<Settings> {
        let config = connection.call(&["CONFIG", "GET", "*"]).await?;
        let users = connection.call(&["ACL", "LIST"]).await?;
        let directives =
            config.elements().as_chunks().0.iter().map(|[name, value]| (name.text(), value.bytes().to_vec()));
        let users = users.elements().iter().filter_map(|line| {
            let mut words = line.bytes().split(|byte| *byte == b' ').skip(1).map(<[u8]>::to_vec);
            let prefix = if line.bytes().starts_with(b"role ") { &b"role "[..] } else { b"" };
            // Omit these rules, which are defaults that not every server knows.
            Some((
                [prefix, &words.next()?].concat(),
                words.filter(|rule| rule != b"alldbs" && rule != b"sanitize-payload").collect(),
            ))
        });
        Ok(Settings { directives: directives.collect(), users: users.collect() })
    }

    fn value(&self, name: &str) -> &[u8] {
        self.directives.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether clients can connect without a password.
    fn is_open(&self) -> bool {
        self.users
            .get(&b"default"[..])
            .is_some_and(|rules| ["on", "nopass"].iter().all(|rule| rules.contains(&(*rule).into())))
    }
}
