//! Closes clients to free their memory. Every protection that does so comes here, with its own choice of clients and its
//! own measure of their size. Deliberately absent: `client-output-buffer-limit` (`output`), which frees no shared budget.

use crate::base::log;
use crate::state::{ClientFlags, ClientId, Server};

/// Why a client is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// All clients together exceed `maxmemory-clients`.
    ClientsLimit,
    ProcessLimit,
    /// The client has stopped reading its messages, and their account is at its budget.
    UnreadPushes,
    ProxyBudget,
    /// A reply has grown beyond what the process can hold or spill.
    OverflowedReply,
    /// The files of spilled replies must be deleted, for this reason.
    SpillFiles(&'static str),
}

/// A client that may be closed, and the memory that this frees. The order is by size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder {
    pub(crate) bytes: usize,
    pub(crate) id: ClientId,
}

/// Closes holders, largest first, to free `excess` bytes. Returns the bytes that remain to be freed.
pub(crate) fn close_largest(
    server: &mut Server,
    mut holders: Vec<Holder>,
    mut excess: usize,
    shortage: Shortage,
) -> usize {
    holders.sort_unstable();
    while excess > 0
        && let Some(holder) = holders.pop()
        && holder.bytes > 0
    {
        close(server, holder, shortage);
        excess = excess.saturating_sub(holder.bytes);
    }
    excess
}

/// Logs the shortage, counts it, and closes the client without sending its remaining output.
#[cold]
pub(crate) fn close(server: &mut Server, holder: Holder, shortage: Shortage) {
    let Holder { bytes, id } = holder;
    log_closing(&server.clients.log_identity(id), bytes, shortage);
    match shortage {
        Shortage::UnreadPushes | Shortage::ProxyBudget => server.stats.client_output_buffer_limit_disconnections += 1,
        _ => server.stats.evicted_clients += 1,
    }
    // The client is removed later, but its memory must not close further clients until then.
    if let Some(client) = server.clients.get_mut(id) {
        server.memory.client_memory -= std::mem::take(&mut client.counted_memory);
    }
    if shortage == Shortage::ProcessLimit {
        discard_send_buffer(server, id);
    }
    let flushes_output = false;
    server.close_client(id, flushes_output);
}

fn log_closing(client: &str, bytes: usize, shortage: Shortage) {
    let reason = match shortage {
        Shortage::ClientsLimit => {
            // The operator has asked for this, and Redis logs the same line.
            log::limited_notice(&format!("Evicting client: {client} tot-mem={bytes}"));
            return;
        }
        Shortage::ProcessLimit => "the process is near its memory limit",
        Shortage::UnreadPushes => "it has stopped reading, and its messages exceed working-memory",
        Shortage::ProxyBudget => "its requests and replies in the proxy exceed the available memory",
        Shortage::OverflowedReply => "the process can neither hold nor spill its reply",
        Shortage::SpillFiles(reason) => reason,
    };
    log::warning(&format!("Closing client {client} with a backlog of {bytes} bytes: {reason}"));
}

/// Makes the socket close with a reset, if the kernel would otherwise keep charging its send buffer to the limit.
fn discard_send_buffer(server: &mut Server, id: ClientId) {
    let has_unsent_output = server.clients.get(id).is_some_and(|client| !client.out.is_empty());
    if has_unsent_output
        && server.memory.pressure.charges.socket_bytes > 0
        && let Some(client) = server.clients.get_mut(id)
    {
        client.flags = client.flags.or(ClientFlags::MUST_RESET);
    }
}
