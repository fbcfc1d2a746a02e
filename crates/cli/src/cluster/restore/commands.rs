//! Verifies that a master accepts the commands that have no harmless form, without executing them. The plan sends a
//! harmless request of each other command.

use super::Arguments;
use super::source::Source;
use crate::admin::{Connection, Error, Frame, FrameExt, Node, Result, bail};
use crate::search::catalog::{Catalog, Words};
use crate::session::Session;

/// One request for each such command that every master receives.
pub(super) fn for_every_master(source: &Source, arguments: &Arguments) -> Vec<Words> {
    let mut requests = Vec::new();
    if arguments.flush {
        requests.push(vec!["FLUSHALL".into(), "SYNC".into()]);
    }
    if !source.libraries.is_empty() {
        requests.push(vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), Vec::new()]);
    }
    requests
}

/// One request for each command that defines the search indexes.
pub(super) fn for_indexes(source: &Source) -> Vec<Words> {
    let mut requests = source.catalog.commands_since(&Catalog::default());
    requests.sort_by(|one, other| one[0].cmp(&other[0]));
    requests.dedup_by(|one, other| one[0] == other[0]);
    requests
}

/// Fails if `master` lacks one of the commands, or denies it to this user. Returns a warning if that is unknown.
pub(super) async fn check(session: &Session<'_>, master: &Node, requests: &[Words]) -> Result<Option<String>> {
    if requests.is_empty() {
        return Ok(None);
    }
    let address = &master.address;
    let mut connection = session.client.connect(address).await?;
    // A refused question is not repeated, because each attempt adds a denial to the master's ACL LOG.
    let mut user = ask(&mut connection, &[b"ACL", b"WHOAMI"]).await?;
    let mut may_list = true;
    let mut unchecked = Vec::new();
    for request in requests {
        let name = request[0].escape_ascii().to_string();
        let verdict = match &user {
            Some(user) => dry_run(&mut connection, user, request).await?,
            None => Verdict::Unknown,
        };
        match verdict {
            Verdict::Permitted => {}
            Verdict::Denied(reason) => bail!("{address}: NOPERM {reason}"),
            Verdict::Missing => return Err(missing(&name, master)),
            Verdict::Unknown => {
                user = None;
                // More users may run COMMAND INFO than ACL DRYRUN.
                if may_list {
                    match ask(&mut connection, &[b"COMMAND", b"INFO", &request[0]]).await? {
                        Some(reply) if reply.elements() == [Frame::Null] => return Err(missing(&name, master)),
                        Some(_) => {}
                        None => may_list = false,
                    }
                }
                unchecked.push(name);
            }
        }
    }
    if unchecked.is_empty() {
        return Ok(None);
    }
    let names = unchecked.join(", ");
    Ok(Some(format!("warning: not checked whether the user may run {names}; that needs +acl|whoami +acl|dryrun")))
}

/// The error for a command that `master` does not know.
pub(super) fn missing(name: &str, master: &Node) -> Error {
    let address = &master.address;
    format!("the restore needs {name}, which {address} lacks, or has disabled or renamed by rename-command").into()
}

enum Verdict {
    Permitted,
    Denied(String),
    Missing,
    Unknown,
}

async fn dry_run(connection: &mut Connection, user: &Frame, request: &Words) -> Result<Verdict> {
    let mut command: Vec<&[u8]> = vec![b"ACL", b"DRYRUN", user.bytes()];
    command.extend(request.iter().map(Vec::as_slice));
    match connection.call_bytes(&command).await {
        Ok(reply) if reply.bytes() == b"OK" => Ok(Verdict::Permitted),
        Ok(reply) => Ok(Verdict::Denied(reply.text())),
        Err(error) if error.is_connection_failure() => Err(error),
        Err(error) if error.reply().starts_with("ERR Command '") => Ok(Verdict::Missing),
        Err(_) => Ok(Verdict::Unknown),
    }
}

/// Returns None if the master refuses the command.
async fn ask(connection: &mut Connection, words: &[&[u8]]) -> Result<Option<Frame>> {
    super::unless_refused(connection.call_bytes(words).await)
}
