//! Which node of a cluster serves a request: this node, or another to which the client is redirected. The slots of the
//! request's keys decide; any node serves a request without keys.

use smallvec::SmallVec;

use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::cluster::{Cluster, MYSELF, Node};
use crate::keyspace::{DbIndex, Keyspace};
use crate::resp::CommandError;
use crate::spec::{CommandInfo, Flags, KeyFlags};
use crate::state::client::QueuedCommand;
use crate::state::client::wake::unblock_client;
use crate::state::{
    Client, ClientFlags, ClientIndex, Clients, CommandId, CommandTable, KeyPlace, Scripting, Server, exec_conditions,
};

use super::{find_command, script};

/// The state that decides which node serves a request. A lookup may delete an expired key; nothing else changes.
pub(super) struct RedirectContext<'a> {
    keyspace: &'a mut Keyspace,
    clients: &'a Clients,
    cluster: Option<&'a Cluster>,
    commands: &'a CommandTable,
    scripting: &'a Scripting,
}

impl RedirectContext<'_> {
    #[inline(always)]
    pub(super) fn of(server: &mut Server) -> RedirectContext<'_> {
        let Server { keyspace, clients, cluster, commands, scripting, .. } = server;
        RedirectContext { keyspace, clients, cluster: cluster.as_deref(), commands, scripting }
    }
}

/// Why this node does not serve a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The keys are in different slots.
    CrossSlot,
    /// SELECT would switch a transaction or script to another slot, but the gates have checked it only for the slot of
    /// its initial database.
    PinnedSelect,
    /// No node owns the slot.
    Unserved,
    /// The cluster is down, and serves no keys or only reads.
    Down { serves_reads: bool },
    /// The slot is moving, and only some of the keys are here.
    TryAgain,
    /// The slot's migration was interrupted. The target may have a copy of the key, which a write here would not
    /// update.
    InDoubt,
    /// The slot is migrating to the node at the given address, which may already have the key.
    Ask(Slot, String),
    /// Another node owns the slot.
    Moved(Slot, String),
    /// This is a replica outside a cluster, with its master at this address.
    ToMaster(String),
}

impl Refusal {
    pub(crate) fn to_master(host: &str, port: u16) -> Refusal {
        Refusal::ToMaster(format!("{host}:{port}"))
    }

    /// Whether the refusal was caused by keys that are missing on this node.
    pub(super) fn depends_on_keys(&self) -> bool {
        matches!(self, Refusal::Ask(..) | Refusal::TryAgain)
    }

    /// Whether the refusal was caused by a key-by-key migration.
    fn is_of_open_slot(&self) -> bool {
        matches!(self, Refusal::Ask(..) | Refusal::TryAgain | Refusal::InDoubt)
    }

    /// The error that is sent to the client.
    pub(crate) fn error(&self) -> CommandError {
        let line = match self {
            Refusal::CrossSlot => "CROSSSLOT Keys in request don't hash to the same slot",
            Refusal::PinnedSelect => "ERR SELECT cannot enter or leave a pinned database in a transaction or script",
            Refusal::Unserved => "CLUSTERDOWN Hash slot not served",
            Refusal::Down { serves_reads: false } => "CLUSTERDOWN The cluster is down",
            Refusal::Down { serves_reads: true } => "CLUSTERDOWN The cluster is down and only accepts read commands",
            Refusal::TryAgain => "TRYAGAIN Multiple keys request during rehashing of slot",
            Refusal::InDoubt => {
                "TRYAGAIN The key is read-only until the interrupted migration of its slot is completed"
            }
            Refusal::Ask(slot, endpoint) => return CommandError::coded(format!("ASK {slot} {endpoint}")),
            Refusal::Moved(slot, endpoint) => return CommandError::coded(format!("MOVED {slot} {endpoint}")),
            Refusal::ToMaster(endpoint) => return CommandError::coded(format!("REDIRECT {endpoint}")),
        };
        CommandError::coded(line)
    }
}

/// How a request accesses its keys.
#[derive(Clone, Debug, Default)]
struct KeyAccess<'a> {
    slot: Option<Slot>,
    /// The slot that the client's database is pinned to, if any.
    pinned_slot: Option<Slot>,
    /// The database of the next command. A SELECT in a transaction changes it.
    db: DbIndex,
    /// The keys, without shard channels.
    keys: SmallVec<Key<'a>, 16>,
    is_cross_slot: bool,
    writes: bool,
    /// Whether the request names shard channels rather than keys.
    names_channels: bool,
    /// Does the request itself move keys to another node?
    is_migrate: bool,
}

/// Keys of the same name in different databases share a slot, but migrate separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key<'a> {
    db: DbIndex,
    name: &'a [u8],
}

impl<'a> KeyAccess<'a> {
    fn new(cx: &RedirectContext<'_>, index: ClientIndex) -> KeyAccess<'a> {
        let db = cx.clients.get_at(index).map(|client| client.db).unwrap_or_default();
        KeyAccess { db, pinned_slot: pinned_slot(cx.keyspace, cx.clients, index), ..KeyAccess::default() }
    }

    fn add_slot(&mut self, slot: Slot) {
        self.is_cross_slot |= *self.slot.get_or_insert(slot) != slot;
    }

    fn add_key(&mut self, key: &'a [u8]) {
        self.add_slot(self.pinned_slot.unwrap_or_else(|| Slot::of_key(key)));
        self.keys.push(Key { db: self.db, name: key });
    }

    fn add(&mut self, keyspace: &Keyspace, info: &CommandInfo, flags: Flags, argv: &[&'a [u8]]) {
        // SUNSUBSCRIBE works on any node, so its channels need no check.
        if info.name == "sunsubscribe" {
            return;
        }
        for (at, key_flags) in info.find_keys(argv).unwrap_or_default() {
            let Some(key) = argv.get(at) else { continue };
            if key_flags.has(KeyFlags::NOT_KEY) {
                self.add_slot(Slot::of_key(key));
                self.names_channels = true;
            } else {
                self.add_key(key);
            }
        }
        // A script need not declare the keys of a pinned database.
        if let Some(slot) = self.pinned_slot
            && info.flags.has(Flags::SCRIPT_RUNNER)
        {
            self.add_slot(slot);
        }
        self.writes |= flags.has(Flags::WRITE);
        self.is_migrate |= info.name == "migrate";
        if keyspace.databases() > 1 {
            self.follow_database(keyspace, info, argv);
        }
    }

    /// Applies the database argument of the command whose keys were added last. An invalid number is ignored, because
    /// the command itself then fails.
    fn follow_database(&mut self, keyspace: &Keyspace, info: &CommandInfo, argv: &[&'a [u8]]) {
        match (info.name, argv) {
            ("select", [_, number]) => self.db = parse_db(keyspace, number).unwrap_or(self.db),
            ("move", [_, name, number, ..]) => {
                if let Some(db) = parse_db(keyspace, number) {
                    self.keys.push(Key { db, name });
                }
            }
            ("copy", [_, _, _, options @ ..]) => {
                let last_db_option = options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"db"));
                if let Some(db) = last_db_option.and_then(|pair| parse_db(keyspace, pair[1]))
                    && let Some(destination) = self.keys.last_mut()
                {
                    destination.db = db;
                }
            }
            _ => {}
        }
    }
}

/// The slot that the client's database is pinned to, if any.
#[inline]
pub(crate) fn pinned_slot(keyspace: &Keyspace, clients: &Clients, index: ClientIndex) -> Option<Slot> {
    if keyspace.pinned_databases().is_empty() {
        return None;
    }
    std::hint::cold_path();
    keyspace.pinned_slot(clients.get_at(index)?.db)
}

/// Is this a SELECT that enters or leaves a pinned database?
fn selects_other_slot(cx: &RedirectContext<'_>, index: ClientIndex, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    let ("select", [_, number]) = (info.name, argv) else { return false };
    let target = parse_db(cx.keyspace, number);
    target.is_some_and(|db| cx.keyspace.pinned_slot(db) != pinned_slot(cx.keyspace, cx.clients, index))
}

fn parse_db(keyspace: &Keyspace, number: &[u8]) -> Option<DbIndex> {
    keyspace.index_of(parse_i64(number)?)
}

/// A fast check for the usual cases. True if the request has no keys, or a single key whose slot this node serves. If
/// it is false, the caller must run the full `check`.
#[inline(always)]
pub(super) fn is_trivially_local(
    cx: &mut RedirectContext<'_>,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
) -> bool {
    let entry = cx.commands.entry(id);
    match (entry.key_place, cx.cluster, argv) {
        (KeyPlace::First, Some(cluster), [_, key, ..]) if pinned_slot(cx.keyspace, cx.clients, index).is_none() => {
            let slot = cx.keyspace.slot_of(key);
            let reads = |client: &Client| client.flags.has(ClientFlags::READONLY);
            cluster.serves(slot)
                || cluster.serves_reads(slot)
                    && entry.info().flags.has(Flags::READONLY)
                    && cx.clients.get_at(index).is_some_and(reads)
        }
        (key_place, ..) => key_place == KeyPlace::Nowhere,
    }
}

/// Checks a request of the client at `index`. None if this node serves it.
pub(super) fn check(
    cx: &mut RedirectContext<'_>,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
) -> Option<Refusal> {
    cx.cluster?;
    let info = cx.commands.entry(id).info();
    if info.name == "exec" {
        return check_queued(cx, index, &cx.clients.get_at(index)?.multi.as_ref()?.queue, argv);
    }
    let in_multi = cx.clients.get_at(index)?.flags.has(ClientFlags::MULTI);
    if in_multi && selects_other_slot(cx, index, info, argv) {
        return Some(Refusal::PinnedSelect);
    }
    let mut access = KeyAccess::new(cx, index);
    access.add(cx.keyspace, info, script::admission_flags(cx.scripting, info, argv), argv);
    let refusal = decide(cx, index, &access, info.flags.has(Flags::ASKING))?;
    // An earlier command of the transaction may select another database. As in Valkey, only EXEC then decides which
    // of the keys are here.
    let may_use_other_db = in_multi && cx.keyspace.databases() > 1;
    if may_use_other_db && refusal.is_of_open_slot() {
        return None;
    }
    Some(refusal)
}

fn check_queued(
    cx: &mut RedirectContext<'_>,
    index: ClientIndex,
    queue: &[QueuedCommand],
    exec: &[&[u8]],
) -> Option<Refusal> {
    let mut access = KeyAccess::new(cx, index);
    for key in exec_conditions::keys(exec) {
        access.add_key(key);
    }
    for queued in queue {
        let argv: Vec<&[u8]> = queued.argv.iter().map(Vec::as_slice).collect();
        let info = cx.commands.entry(queued.id).info();
        access.add(cx.keyspace, info, script::admission_flags(cx.scripting, info, &argv), &argv);
    }
    decide(cx, index, &access, false)
}

fn decide(
    cx: &mut RedirectContext<'_>,
    index: ClientIndex,
    access: &KeyAccess<'_>,
    is_asking: bool,
) -> Option<Refusal> {
    let slot = access.slot?;
    if access.is_cross_slot {
        return Some(Refusal::CrossSlot);
    }
    let client = cx.clients.get_at(index)?;
    let flags = client.flags;
    let cluster = cx.cluster?;
    let Some(owner_key) = cluster.nodes().owner(slot) else { return Some(Refusal::Unserved) };
    let owner = cluster.nodes().get(owner_key)?;
    if !cluster.is_ok() {
        let settings = cluster.settings();
        let serves_reads = settings.allow_reads_when_down;
        let is_served =
            if access.names_channels { settings.allow_pubsubshard_when_down } else { serves_reads && !access.writes };
        if !is_served {
            return Some(Refusal::Down { serves_reads: serves_reads && !access.names_channels });
        }
    }
    // The slot of a pinned database can be importing or migrating only if that migration began before the database was
    // pinned. In that case the database stays empty.
    let is_pinned = access.pinned_slot == Some(slot);
    let leaves_to = cluster.migrating_to(slot);
    let comes_from = if is_pinned { None } else { cluster.importing_from(slot) };
    if is_pinned && leaves_to.is_some() {
        return Some(Refusal::TryAgain);
    }
    if access.is_migrate && (leaves_to.is_some() || comes_from.is_some()) {
        return None;
    }
    let mut count_missing = || access.keys.iter().filter(|key| !cx.keyspace.db(key.db).exists(key.name)).count();
    let reads_here = access.names_channels || flags.has(ClientFlags::READONLY) && !access.writes;
    let is_here = owner_key == MYSELF || reads_here && cluster.nodes().myself().master == Some(owner_key);
    if let Some(target) = leaves_to
        && is_here
    {
        return match count_missing() {
            0 => (access.writes && cluster.is_in_doubt(slot)).then_some(Refusal::InDoubt),
            missing if missing < access.keys.len() => Some(Refusal::TryAgain),
            _ => Some(Refusal::Ask(slot, shown_endpoint(cluster, target, client))),
        };
    }
    // A client that ASK redirected to the migration's target may arrive after the target has become a replica.
    let may_import = reads_here || cluster.nodes().myself().is_master();
    if comes_from.is_some() && may_import && (is_asking || flags.has(ClientFlags::ASKING)) {
        let is_torn = access.keys.windows(2).any(|pair| pair[0] != pair[1]) && count_missing() > 0;
        return is_torn.then_some(Refusal::TryAgain);
    }
    if is_here {
        return None;
    }
    Some(Refusal::Moved(slot, shown_endpoint(cluster, owner, client)))
}

/// A node's address as it appears in redirections. An empty host means that the client should reuse the host it is
/// connected to.
fn shown_endpoint(cluster: &Cluster, node: &Node, client: &Client) -> String {
    let endpoint = cluster.endpoint(node, client.transport());
    format!("{}:{}", endpoint.host.unwrap_or_default(), endpoint.port)
}

/// Marks ASKING as used after a request was checked. ASKING is valid for one command, or for one transaction.
pub(super) fn follow_asking(clients: &mut Clients, index: ClientIndex, info: &CommandInfo) {
    let Some(client) = clients.at(index) else { return };
    let continues = client.flags.has(ClientFlags::MULTI) && !matches!(info.name, "exec" | "discard");
    if !client.flags.has(ClientFlags::ASKING) || continues || matches!(info.name, "asking" | "multi") {
        return;
    }
    // The ASKING flag stays set until the next command, because a script that this command runs may need it.
    client.flags = client.flags.or(ClientFlags::ASKED);
}

/// Removes an ASKING that an earlier command has used.
pub(super) fn end_asking(clients: &mut Clients, index: ClientIndex) {
    if let Some(client) = clients.at(index)
        && client.flags.has(ClientFlags::ASKED)
    {
        client.flags = client.flags.without(ClientFlags::ASKING.or(ClientFlags::ASKED));
    }
}

/// Checks a command that a script calls: this node must serve its keys, and they must lie in `only_slot` if that is
/// given. Returns the slot of the keys.
///
/// # Errors
/// The error for the script.
pub(super) fn check_call(
    cx: &mut RedirectContext<'_>,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    only_slot: Option<Slot>,
) -> Result<Option<Slot>, CommandError> {
    let info = cx.commands.entry(id).info();
    if selects_other_slot(cx, index, info, argv) {
        return Err(Refusal::PinnedSelect.error());
    }
    let mut access = KeyAccess::new(cx, index);
    access.add(cx.keyspace, info, info.flags, argv);
    let refuse = |text: &'static str| Err(CommandError::err(text));
    match decide(cx, index, &access, false) {
        None if only_slot.is_some_and(|only| access.slot.is_some_and(|slot| slot != only)) => {}
        None => return Ok(access.slot),
        Some(Refusal::CrossSlot) => {
            let name = cx.commands.entry(id).info().name;
            let text = format!("Command '{name}' in script attempted to access keys that don't hash to the same slot");
            return Err(CommandError::err(text));
        }
        Some(Refusal::Down { serves_reads: true }) => {
            return refuse("Script attempted to execute a write command while the cluster is down and readonly");
        }
        Some(Refusal::Down { serves_reads: false }) => {
            return refuse("Script attempted to execute a command while the cluster is down");
        }
        Some(refusal @ Refusal::InDoubt) => return Err(refusal.error()),
        Some(_) => return refuse("Script attempted to access a non local key in a cluster node"),
    }
    refuse("Script attempted to access keys that do not hash to the same slot")
}

/// After a cluster change, unblocks and redirects the clients whose keys are now served by another node.
pub(crate) fn redirect_blocked(server: &mut Server) {
    for id in server.clients.ids() {
        let blocked = server.clients.get(id).and_then(|client| client.blocked.as_ref());
        let Some(request) =
            blocked.filter(|blocked| !blocked.block.keys.is_empty()).map(|blocked| blocked.argv.clone())
        else {
            continue;
        };
        let argv: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        let Some((index, command)) = server.clients.index_of(id).zip(find_command(server, &argv).ok()) else {
            continue;
        };
        // Clients stay blocked during a slot migration: their key may still be created here.
        let refusal = match check(&mut RedirectContext::of(server), index, command, &argv) {
            None => continue,
            Some(refusal) if refusal.is_of_open_slot() => continue,
            Some(Refusal::Unserved) if server.cluster.as_ref().is_some_and(|cluster| !cluster.is_ok()) => {
                Refusal::Down { serves_reads: false }
            }
            Some(refusal) => refusal,
        };
        unblock_client(server, id, Some(&refusal.error().to_string()));
    }
}

/// Sends the error for a request that this node does not serve. Inside MULTI the transaction fails too: immediately if
/// the request is EXEC, otherwise at the later EXEC.
pub(super) fn answer(server: &mut Server, index: ClientIndex, id: CommandId, refusal: &Refusal) {
    let entry = server.commands.entry_mut(id);
    entry.stats.rejected_calls += 1;
    let is_exec = entry.info().name == "exec";
    if is_exec {
        super::transaction::discard(server, index);
    } else {
        super::note_refusal(&mut server.clients, index);
    }
    if refusal.depends_on_keys()
        && server.has_in_sync_set()
        && server.keyspace.unsynced.is_active()
        && let Some(position) = server.clients.at(index).map(|client| client.out.position())
    {
        // The reply is held because the deletion of a migrated key, or the start of the slot's migration, may not be
        // committed yet.
        server.hold_output(index, position, server.propagation.epoch());
    }
    super::write_error(server, index, &refusal.error().to_string());
}
