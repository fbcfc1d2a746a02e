//! Formats the one-line description of a client for CLIENT LIST and the log.

use crate::resp::{Output, Proto};

use crate::state::{Client, ClientFlags, Server};

/// Replies up to this size are shown as one buffer (`obl`), longer replies as a list (`oll`).
const BUFFER_MAX: usize = 16 * 1024;

/// The reply buffer size that CLIENT LIST shows. Russet's clients share a buffer pool, so this is the size that a
/// per-client buffer would have after the latest replies.
fn buffer_size(peak: usize) -> usize {
    peak.next_power_of_two().clamp(1024, BUFFER_MAX)
}

/// The letters of the client's flags; `N` if it has none.
pub fn flag_letters(client: &Client) -> String {
    let mut flags = client.flags;
    if flags.has(ClientFlags::PAUSED) {
        flags = flags.or(ClientFlags::BLOCKED);
    }
    let letters: String = flags.names().collect();
    if letters.is_empty() { "N".to_owned() } else { letters }
}

/// The CLIENT LIST line for a client, without a line terminator.
pub fn describe(server: &Server, client: &Client) -> String {
    describe_with_output(server, client, &client.out)
}

/// Like `describe`, for the client of the running command, whose output is not in `Client::out` meanwhile.
pub fn describe_with_output(server: &Server, client: &Client, out: &Output) -> String {
    let now = server.now.mono;
    let seconds = |since| now.since(since) / 1_000_000;
    let (channels, patterns, shard_channels) = client
        .subscriptions
        .as_ref()
        .map_or((0, 0, 0), |all| (all.channels.len(), all.patterns.len(), all.shard_channels.len()));
    let text = String::from_utf8_lossy;
    let mut letters = flag_letters(client);
    if client.flags.has(ClientFlags::IMPORT_SOURCE) {
        letters = letters.replace('N', "") + "I";
    }
    let list_bytes = out.limited_bytes();
    let buffer = out.len() - list_bytes;
    let list_bytes = out.unwritten_bytes_min().saturating_add((list_bytes + client.detached_bytes()) as u64);
    let list = if list_bytes > 0 { out.piece_count() + 1 } else { 0 };
    let shared = out.shared_bytes();
    let unshared = shared.saturating_sub(out.borrowed_bytes());
    let queued =
        client.flags.has(ClientFlags::MULTI).then(|| client.multi.as_ref().map_or(0, |multi| multi.queue.len()));
    let command = client.last_command.map_or("NULL", |id| server.commands.entry(id).full_name.as_str());
    let query = client.unparsed_bytes() + client.queued_bytes() + client.request_bytes.0;
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} \
         ssub={shard_channels} multi={} watch={} qbuf={query} qbuf-free={} argv-mem={} multi-mem={} rbs={} rbp={} \
         obl={buffer} oll={list} omem={list_bytes} omem-shared={shared} omem-unshared={unshared} tot-mem={} \
         events={} cmd={command} user={} redir={} resp={} lib-name={} lib-ver={} io-thread={} tot-net-in={} \
         tot-net-out={} tot-cmds={} read-events={} avg-pipeline-len-sum={} avg-pipeline-len-cnt={}",
        client.id.0,
        client.addr,
        client.laddr,
        client.fd,
        text(&client.name),
        seconds(client.created),
        seconds(client.last_interaction),
        letters,
        client.db.0,
        queued.map_or(-1, |count| count as i64),
        client.watched.len(),
        client.query_capacity().saturating_sub(client.query_bytes()),
        client.blocked.as_ref().map_or(client.request_bytes.1, |blocked| blocked.argv.iter().map(Vec::len).sum()),
        client.multi.as_ref().map_or(0, |multi| multi.bytes),
        buffer_size(client.buf_peak),
        client.buf_peak.min(BUFFER_MAX),
        client.memory_bytes(),
        if client.pending_write { "rw" } else { "r" },
        text(if client.user.is_empty() { b"(superuser)" } else { &client.user }),
        client.tracking.as_ref().map_or(-1, |options| options.redirect.map_or(0, |target| target.0 as i64)),
        if client.proto == Proto::Resp3 { 3 } else { 2 },
        text(&client.lib_name),
        text(&client.lib_ver),
        client.io_thread,
        client.net_input_bytes,
        client.net_output_bytes,
        client.commands_processed,
        client.read_events,
        client.pipelined_requests,
        client.pipelines,
    )
}
