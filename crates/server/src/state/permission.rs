//! ACL rules applied to clients and their requests, and what happens to clients when users change.

use crate::acl::log::Refusal;
use crate::acl::{Access, Acl, Context, DEFAULT_USER, Denied, NewChannels, Reason, Request, User};
use crate::base::shown::shown;
use crate::config::{AclPubsubDefault, Config};
use crate::keyspace::DbIndex;
use crate::pubsub::{Owner, Subscriptions};
use crate::resp::CommandError;
use crate::sentinel::HELLO_CHANNEL;
use crate::spec::{Categories, Flags, KeyFlags, Properties};

use super::client::describe::describe;
use super::client::messages::write_error;
use super::overload::Overload;
use super::secrets::REDACTED;
use super::table::{CommandId, CommandTable};
use super::{Client, ClientFlags, ClientId, ClientIndex, Clients, Server, Stats, audit};

/// The most bytes of a key, channel or user name that ACL LOG keeps.
const LOGGED_MAX: usize = 64 * 1024;

/// The names that ACL rules may use: all commands of the table under their original names.
pub fn catalog(table: &CommandTable) -> crate::acl::Catalog {
    let commands = table.iter().map(|(_, entry)| (entry.full_name.clone(), entry.info().all_categories()));
    crate::acl::Catalog::new(commands)
}

/// Which channels a new user may use.
pub fn new_channels(config: &Config) -> NewChannels {
    match config.acl_pubsub_default {
        AclPubsubDefault::AllChannels => NewChannels::All,
        AclPubsubDefault::ResetChannels => NewChannels::None,
    }
}

/// A request as ACL rules see it. `db` is the selected database, `databases` the number of databases.
pub(crate) fn request_of<'a>(
    table: &CommandTable,
    id: CommandId,
    argv: &'a [&'a [u8]],
    db: i64,
    databases: i32,
) -> Request<'a> {
    let entry = table.entry(id);
    let info = entry.info();
    let mut request = Request {
        command: id.0,
        is_free: info.flags.has(Flags::NO_AUTH),
        argv,
        first_arg: if entry.parent.is_some() { 2 } else { 1 },
        ..Request::default()
    };
    for (at, flags) in info.find_keys(argv).unwrap_or_default() {
        if !flags.has(KeyFlags::NOT_KEY) {
            let writes = flags.has(KeyFlags::UPDATE.or(KeyFlags::INSERT).or(KeyFlags::DELETE));
            request.keys.push((at, Access { reads: flags.has(KeyFlags::ACCESS), writes }));
        }
    }
    let number = |at: usize| argv.get(at).and_then(|arg| crate::base::number::parse_i64(arg)).map(|db| (at, db));
    match entry.full_name.as_str() {
        "publish" | "spublish" => request.channels.push((1, false)),
        "subscribe" | "ssubscribe" => request.channels.extend((1..argv.len()).map(|at| (at, false))),
        "psubscribe" => request.channels.extend((1..argv.len()).map(|at| (at, true))),
        "exec" if argv.len() > 1 => {
            let read = |at| (at, Access { reads: true, writes: false });
            request.keys.extend(super::exec_conditions::positions(argv).map(read));
            request.dbs.push((0, db));
        }
        "select" => request.dbs.extend(number(1)),
        "move" => request.dbs.extend(number(2)),
        "swapdb" => request.dbs.extend([number(1), number(2)].into_iter().flatten()),
        "flushall" | "cluster|flushslot" | "cluster|migrateslots" | "cluster|cancelslotmigrations" | "trimslots" => {
            request.all_dbs = true
        }
        "copy" => {
            // Only the last DB option takes effect, but the user must have access to every database that is named.
            let words = (3..argv.len()).filter(|&at| argv[at].eq_ignore_ascii_case(b"db"));
            request.dbs.extend(words.filter_map(|at| number(at + 1)));
        }
        _ => {}
    }
    // The command itself refuses a database that does not exist.
    request.dbs.retain(|(_, db)| (0..i64::from(databases)).contains(db));
    let on_keys = Categories::KEYSPACE.or(Categories::READ).or(Categories::WRITE);
    let takes_keys = info.keys.iter().any(|spec| !spec.flags.has(KeyFlags::NOT_KEY));
    if takes_keys || (info.all_categories().has(on_keys) && request.dbs.is_empty() && !request.all_dbs) {
        request.dbs.push((0, db));
    }
    request
}

/// May this client run this command? Called only for clients whose user is restricted.
#[cold]
pub fn check(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Result<(), Denied> {
    let Some(client) = server.clients.get_at(index) else { return Ok(()) };
    // The clients of a deleted user are denied every command until they are closed.
    let user = server.acl.user(&client.user).ok_or(Denied::Command)?;
    // A queued command will run in the database that the transaction selects. EXEC checks its conditions before that.
    let queued_db = client.multi.as_ref().and_then(|multi| multi.selected);
    let is_exec = || server.commands.entry(id).full_name == "exec";
    let db = match queued_db {
        Some(db) if !is_exec() => db,
        _ => client.db,
    };
    check_user(server, user, id, argv, i64::from(db.0))
}

/// Notes a command that a restricted client has queued, for the checks of the commands after it.
#[cold]
pub(crate) fn note_queued(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) {
    if server.commands.entry(id).full_name != "select" {
        return;
    }
    let databases = 0..server.keyspace.databases() as i64;
    let db = argv.get(1).and_then(|word| crate::base::number::parse_i64(word)).filter(|db| databases.contains(db));
    if let Some(db) = db
        && let Some(client) = server.clients.at(index)
    {
        client.multi.get_or_insert_default().selected = Some(DbIndex(db as u16));
    }
}

/// May this user run this command while database `db` is selected?
pub fn check_user(server: &Server, user: &User, id: CommandId, argv: &[&[u8]], db: i64) -> Result<(), Denied> {
    let request = request_of(&server.commands, id, argv, db, server.config.databases);
    user.check(&request)?;
    // An empty listing would look like an empty database.
    if server.commands.entry(id).info().has(Properties::LISTS_KEYS) && !user.reads_some_key(db) {
        return Err(Denied::Key(0));
    }
    // Sentinels trust hello messages: a forged one makes them follow any master, and send it their password. They do
    // not subscribe to shard channels, so SPUBLISH is harmless.
    let is_hello = server.commands.entry(id).full_name == "publish" && argv.get(1) == Some(&HELLO_CHANNEL);
    if is_hello && !may_act_as_sentinel(server, user) && !user.allows_by_channel_name(&request, HELLO_CHANNEL) {
        return Err(Denied::Channel(1));
    }
    Ok(())
}

/// Whether the user may run a command that a sentinel needs here for a failover.
pub fn may_act_as_sentinel(server: &Server, user: &User) -> bool {
    let names: &[&str] = match server.sentinel {
        Some(_) => &["sentinel|is-master-down-by-addr"],
        None => &["replicaof", "slaveof"],
    };
    let mut commands = names.iter().filter_map(|name| server.acl.catalog.find(name.as_bytes()));
    commands.any(|command| user.check(&Request { command, ..Request::default() }).is_ok())
}

/// May this restricted client's request read any key, as the BY and GET options of SORT do?
#[cold]
pub(crate) fn may_read_every_key(
    user: &User,
    table: &CommandTable,
    config: &Config,
    db: DbIndex,
    id: CommandId,
    argv: &[&[u8]],
) -> bool {
    // Other commands name all their keys, and are spared a second check.
    if !table.entry(id).info().has(Properties::READS_UNNAMED_KEYS) {
        return user.reads_every_key();
    }
    let request = request_of(table, id, argv, i64::from(db.0), config.databases);
    user.allows_with_every_key(&request)
}

/// The error reply to a request that is denied.
pub fn refusal(server: &Server, user: &[u8], id: CommandId, denied: Denied) -> CommandError {
    CommandError::coded(match denied {
        Denied::Command => {
            let name = &server.commands.entry(id).full_name;
            format!("NOPERM User {} has no permissions to run the '{name}' command", shown(user))
        }
        Denied::Key(_) => "NOPERM No permissions to access a key".to_owned(),
        Denied::Channel(_) => "NOPERM No permissions to access a channel".to_owned(),
        Denied::Database(_) => "NOPERM No permissions to access database".to_owned(),
    })
}

/// The reason for a refusal, with the name of the command, key, channel or database (ACL DRYRUN).
pub fn verbose_refusal(server: &Server, user: &[u8], id: CommandId, argv: &[&[u8]], denied: Denied) -> String {
    let user = shown(user);
    let arg = |at: usize| shown(argv[at]);
    match denied {
        Denied::Command => {
            format!("User {user} has no permissions to run the '{}' command", server.commands.entry(id).full_name)
        }
        Denied::Key(0) => format!("User {user} has no permissions to read any key"),
        Denied::Key(at) => format!("User {user} has no permissions to access the '{}' key", arg(at)),
        Denied::Channel(at) => format!("User {user} has no permissions to access the '{}' channel", arg(at)),
        Denied::Database(at) => format!("User {user} has no permissions to access database {}", arg(at)),
    }
}

/// Logs and counts the refusal of a client's request.
pub fn note_denied(
    server: &mut Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    denied: Denied,
    context: Context,
) {
    let (reason, object) = match denied {
        Denied::Command => (Reason::Command, server.commands.entry(id).full_name.clone().into_bytes()),
        Denied::Key(at) => (Reason::Key, logged(argv[at])),
        Denied::Channel(at) => (Reason::Channel, logged(argv[at])),
        Denied::Database(at) => (Reason::Database, logged(argv[at])),
    };
    let Some(client) = server.clients.at(index) else { return };
    if context == Context::Toplevel {
        client.last_command = Some(id);
    }
    let user = client.user.clone();
    audit::note_denial(server, index, id, reason, context);
    note(server, index, Refusal { reason, context, object, user });
}

/// Logs and counts a failed login. `object` is the command that tried to log in.
pub fn note_failed_login(server: &mut Server, client: ClientId, object: &[u8], user: &[u8], context: Context) {
    let Some(index) = server.clients.index_of(client) else { return };
    let object = logged(object);
    // The client may have swapped the name and the password.
    let is_password = server.acl.user(user).is_none() && server.acl.is_password(user);
    let user = logged(if is_password { REDACTED.as_bytes() } else { user });
    note(server, index, Refusal { reason: Reason::Auth, context, object, user });
}

/// Truncates a text for the ACL log, so that a denied client cannot control how much memory the log uses.
fn logged(text: &[u8]) -> Vec<u8> {
    text.get(..LOGGED_MAX).unwrap_or(text).to_vec()
}

fn note(server: &mut Server, index: ClientIndex, refusal: Refusal) {
    let denied = &mut server.stats.acl_access_denied;
    let count = match refusal.reason {
        Reason::Auth => &mut denied.auth,
        Reason::Command => &mut denied.command,
        Reason::Key => &mut denied.key,
        Reason::Channel => &mut denied.channel,
        Reason::TlsCert => &mut denied.tls_cert,
        Reason::Database => &mut denied.database,
    };
    *count += 1;
    let max = server.config.acllog_max_len.max(0) as usize;
    let now = server.now.unix();
    let Some(client) = server.clients.get_at(index) else { return };
    let line = describe(server, client);
    server.acl.log.add(refusal, line, now, max);
}

/// Checks that `user-limit` allows this client as a connection of the user.
///
/// # Errors
/// If the user has too many connections.
pub fn check_connection_limit(
    clients: &Clients,
    overload: &Overload,
    stats: &mut Stats,
    id: ClientId,
    user: &[u8],
) -> Result<(), CommandError> {
    let is_admitted =
        |client: &Client| client.flags.has(ClientFlags::PRIORITY) || overload.users.admits(user, client.user_index);
    if clients.get(id).is_none_or(is_admitted) {
        return Ok(());
    }
    stats.rejected_connections += 1;
    Err(too_many_connections(user))
}

/// The error for a connection above `user-limit`.
pub fn too_many_connections(user: &[u8]) -> CommandError {
    CommandError::err(format!("max number of clients reached for user '{}' (user-limit)", shown(user)))
}

/// Logs the client in as this user. The caller has checked the password or certificate.
pub fn log_in(server: &mut Server, id: ClientId, user: &[u8]) {
    let Some(client) = server.clients.get_mut(id) else { return };
    client.user = user.to_vec();
    client.flags = client.flags.or(ClientFlags::AUTHENTICATED);
    server.overload.users.assign(client, server.now.mono);
    restrict(&server.acl, client);
}

/// Logs the client in by its TLS certificate, as the first user in `names` that exists and is enabled. If there is no
/// such user, the client keeps its current user, and the failure is logged unless `names` is empty.
pub fn log_in_by_certificate(server: &mut Server, id: ClientId, names: &[Vec<u8>]) {
    let known = names.iter().find(|name| server.acl.user(name).is_some_and(|user| user.is_on));
    if let Some(user) = known {
        let admission = check_connection_limit(&server.clients, &server.overload, &mut server.stats, id, user);
        audit::note_login(server, id, "certificate", user, admission.is_ok());
        match (admission, server.clients.index_of(id)) {
            (Err(error), Some(index)) => {
                write_error(server, index, &error.to_string());
                server.close_client(id, true);
            }
            _ => log_in(server, id, user),
        }
        return;
    }
    let is_verified = true;
    audit::note_handshake(server, id, is_verified);
    let (Some(index), Some(user)) = (server.clients.index_of(id), names.first().cloned()) else { return };
    let has_succeeded = false;
    audit::note_login(server, id, "certificate", &user, has_succeeded);
    note(server, index, Refusal { reason: Reason::TlsCert, context: Context::Toplevel, object: Vec::new(), user });
}

/// Resets the client to the default user. It remains authenticated only if that user needs no password.
pub fn log_out(server: &mut Server, id: ClientId) {
    let Some(client) = server.clients.get_mut(id) else { return };
    client.user = DEFAULT_USER.to_vec();
    client.was_authenticated |= client.is_authenticated();
    client.flags = client.flags.without(ClientFlags::AUTHENTICATED);
    if client.flags.has(ClientFlags::PRIORITY) || server.overload.users.admits(DEFAULT_USER, client.user_index) {
        client.flags = client.flags.or(initial_flags(&server.acl));
    }
    server.overload.users.assign(client, server.now.mono);
    restrict(&server.acl, client);
}

/// The flags of a connection that has not authenticated.
pub fn initial_flags(acl: &Acl) -> ClientFlags {
    let user = acl.default_user();
    let mut flags = ClientFlags::NONE;
    if user.is_on && user.no_password {
        flags = flags.or(ClientFlags::AUTHENTICATED);
    }
    if !user.is_unrestricted() {
        flags = flags.or(ClientFlags::RESTRICTED);
    }
    flags
}

fn restrict(acl: &Acl, client: &mut Client) {
    let is_free = acl.user(&client.user).is_some_and(User::is_unrestricted);
    client.flags = client.flags.without(ClientFlags::RESTRICTED);
    if !is_free {
        client.flags = client.flags.or(ClientFlags::RESTRICTED);
    }
}

/// Applies ACL user changes to all clients: closes those whose user was deleted, and those with a subscription or a
/// MONITOR that its owner may no longer have. Returns true if `asking` is one of these clients; its connection
/// closes after the reply.
pub fn follow_users(server: &mut Server, asking: Option<ClientId>) -> bool {
    server.scripting.users.remove_deleted(&server.acl);
    let open = initial_flags(&server.acl).has(ClientFlags::AUTHENTICATED);
    let mut lost = Vec::new();
    for id in server.clients.ids() {
        let Some(client) = server.clients.get_mut(id).filter(|client| !client.flags.has(ClientFlags::MASTER)) else {
            // The master's stream is exempt from ACL rules.
            continue;
        };
        // A deleted user is restricted too, which refuses the rest of its running transaction.
        restrict(&server.acl, client);
        if server.acl.user(&client.user).is_none() {
            lost.push(id);
            continue;
        }
        if open && client.user == DEFAULT_USER {
            // Without a password every client of the default user counts as authenticated.
            client.flags = client.flags.or(ClientFlags::AUTHENTICATED);
        }
        server.overload.users.assign(client, server.now.mono);
        let has_lost_channel = client.subscriptions.as_deref().is_some_and(|all| !are_permitted(&server.acl, all));
        let is_monitor = client.flags.has(ClientFlags::MONITOR);
        if has_lost_channel || is_monitor && !may_keep_monitoring(server, id) {
            lost.push(id);
        }
    }
    for &id in lost.iter().filter(|&&id| asking != Some(id)) {
        server.close_client(id, false);
    }
    asking.is_some_and(|id| lost.contains(&id))
}

/// Whether the owner of each subscription still exists, and may use its channel.
fn are_permitted(acl: &Acl, all: &Subscriptions) -> bool {
    let allows = |owner: &Owner, name: &[u8], is_pattern| {
        acl.user(owner).is_some_and(|user| user.allows_channel(name, is_pattern))
    };
    let mut channels = all.channels.iter().chain(&all.shard_channels);
    channels.all(|(channel, owner)| allows(owner, channel, false))
        && all.patterns.iter().all(|(pattern, owner)| allows(owner, pattern, true))
}

/// Whether the user who made this client a monitor still exists, and may run MONITOR.
fn may_keep_monitoring(server: &Server, id: ClientId) -> bool {
    let rare = server.clients.get(id).and_then(|client| client.rare());
    let Some(owner) = rare.and_then(|rare| server.acl.user(&rare.monitor_owner)) else { return false };
    let monitor = server.acl.catalog.find(b"monitor");
    monitor.is_some_and(|command| owner.check(&Request { command, ..Request::default() }).is_ok())
}
