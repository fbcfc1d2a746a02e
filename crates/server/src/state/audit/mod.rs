//! The audit log: who logged in, who was denied, and who ran an administrative command.
//!
//! `commands` decides what may be recorded of a command, `record` formats a line, and `queue` holds the lines for the
//! program's writer thread. There is deliberately no filter, and no command can affect the log.

pub mod commands;
mod denial;
mod queue;
pub mod record;

pub use denial::{SORT_BY_DENIED, SORT_GET_DENIED};
pub use queue::{AuditLog, BATCH_BYTES_MAX};

use self::denial::is_denial;
use self::record::{Priority, Record};
use super::{ClientFlags, ClientId, ClientIndex, CommandId, CommandResult, Outcome, Server, WaitReason};
use crate::acl::{Context, Reason};
use crate::resp::CommandError;
use crate::spec::Categories;

/// An audited command whose handler is about to run. It may delete its own user.
pub(crate) struct Call {
    record: Record,
    id: CommandId,
}

/// Begins the record of an audited command. None if there is nothing to record once it returns.
#[cold]
pub(crate) fn begin_call(
    server: &Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    context: Context,
) -> Option<Box<Call>> {
    let mut record = command_record(server, index, id, argv, context)?;
    if commands::is_crash(server.commands.entry(id), argv) {
        record.result = "accepted";
        record.set_arguments(argv[1..2].iter().map(|word| record::text(word)));
        submit(server, &record);
        return None;
    }
    Some(Box::new(Call { record, id }))
}

impl Call {
    #[cold]
    pub(crate) fn finish(&mut self, server: &Server, argv: &[&[u8]], result: &CommandResult) {
        self.record.result = match result {
            // `note_error` records it.
            Err(error) if is_denial(error) => return,
            Err(_) => "failure",
            // The request runs again.
            Ok(Outcome::Prepare(_)) => return,
            Ok(Outcome::Done | Outcome::Close) => "success",
            // Only the reply waits.
            Ok(Outcome::Wait(WaitReason::LazyFree | WaitReason::AofOrders(_) | WaitReason::NodesConf)) => "success",
            Ok(_) => "accepted",
        };
        if result.is_ok() {
            commands::add_validated_arguments(server, self.id, argv, &mut self.record);
        }
        submit(server, &self.record);
    }
}

/// The records of a request that the proxy port is about to forward, including the commands of its transaction.
pub(crate) fn forwarded_records(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Vec<Record> {
    let mut records = Vec::from_iter(command_record(server, index, id, argv, Context::Toplevel));
    let multi = server.clients.get_at(index).and_then(|client| client.multi.as_ref());
    for queued in multi.iter().flat_map(|multi| &multi.queue) {
        if server.commands.entry(queued.id).is_audited {
            let argv: Vec<&[u8]> = queued.argv.iter().map(|arg| &arg[..]).collect();
            records.extend(command_record(server, index, queued.id, &argv, Context::Multi));
        }
    }
    for record in &mut records {
        record.result = "forwarded";
    }
    records
}

/// Records a login as `user`. That name is omitted unless the user exists, because it may be a mistyped password.
pub fn note_login(server: &Server, client: ClientId, method: &'static str, user: &[u8], has_succeeded: bool) {
    let Some(log) = &server.audit_log else { return };
    let Some(client) = server.clients.get(client) else { return };
    let user = server.acl.user(user).map(|user| &user.name[..]);
    log.push(server.now.unix(), &Record::login(method, user, &client.addr, has_succeeded));
}

/// Records the verification of a client's certificate that selects no user.
pub fn note_handshake(server: &Server, client: ClientId, has_succeeded: bool) {
    if let Some(log) = &server.audit_log
        && let Some(client) = server.clients.get(client)
    {
        log.push(server.now.unix(), &Record::login("certificate", None, &client.addr, has_succeeded));
    }
}

pub(crate) fn note_denial(server: &Server, index: ClientIndex, id: CommandId, reason: Reason, context: Context) {
    if let Some(record) = client_record(server, index, id, context) {
        submit(server, &Record { event: "denial", result: "denied", reason: Some(reason.name()), ..record });
    }
}

/// Records a denial by a command that checks its keys itself, such as a query of an index.
#[cold]
pub(crate) fn note_error(server: &Server, index: ClientIndex, error: &CommandError, context: Context) {
    if server.audit_log.is_none() || !is_denial(error) {
        return;
    }
    let Some(id) = server.clients.get_at(index).and_then(|client| client.last_command) else { return };
    // CACHE.PURGE reports its denial to ACL LOG, which has already recorded it here.
    if server.commands.entry(id).full_name != "cache.purge" {
        note_denial(server, index, id, Reason::Key, context);
    }
}

pub(crate) fn submit(server: &Server, record: &Record) {
    if let Some(log) = &server.audit_log {
        log.push(server.now.unix(), record);
    }
}

/// The record of a command, with the arguments that are harmless even if it fails. None if it is not audited.
fn command_record(
    server: &Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    context: Context,
) -> Option<Record> {
    if !commands::is_audited_request(server.commands.entry(id), argv) {
        return None;
    }
    let mut record = client_record(server, index, id, context)?;
    // The proxy's node records the client. This record has the result, and keeps a link from hiding any command.
    let is_from_proxy = server.clients.get_at(index)?.flags.has(ClientFlags::PROXY_LINK);
    record.event = if is_from_proxy { "proxied-command" } else { "command" };
    let is_dangerous = server.commands.entry(id).info().all_categories().has(Categories::DANGEROUS);
    record.priority = if is_dangerous { Priority::Administrator } else { Priority::Application };
    commands::add_known_names(server, id, argv, &mut record);
    Some(record)
}

/// A record of this client and command, without its event and result. None if the log is off.
fn client_record(server: &Server, index: ClientIndex, id: CommandId, context: Context) -> Option<Record> {
    server.audit_log.as_ref()?;
    let client = server.clients.get_at(index)?;
    let proxied_for = client.rare().map(|rare| &rare.application.0).filter(|address| !address.is_empty());
    Some(Record {
        proxied_for: proxied_for.map(|address| record::text(address.as_bytes())),
        user: Some(commands::user_name(&client.user)),
        address: Some(client.addr.clone()),
        command: Some(server.commands.entry(id).full_name.clone()),
        context: Some(context.name()),
        database: Some(client.db.0),
        ..Record::default()
    })
}
