//! Operations that Russet's other crates need. They are not part of the public API of the `russet` library.

use crate::acl::{Denied, User};
use crate::server::{Client, ClientFlags, ClientIndex, CommandId, Server};
use crate::service::{PersistenceContext, commit, snapshot_queue};

pub use crate::acl::file::load as load_acl_file;
pub use crate::acl::roles::{new_role, parse_role, resolve_roles, role_text};
pub use crate::server::capacity::shrink_tables;
pub use crate::server::exec_conditions::{
    ExecCondition, parse as parse_exec_conditions, positions as exec_key_positions,
};
pub use crate::server::metrics::field_text::FieldText;
pub use crate::server::scan_cursor::parse_scan_cursor;
pub use crate::server::tls_sessions::{TLS_SESSION_BYTES, tls_session_bytes_max};
pub use crate::service::cluster::failback::{RESTORE_CLIENT_NAME, failback_facts};
pub use crate::service::progress::log_progress;
pub use crate::service::replication::master::output::skip_turn;
pub use crate::service::replication::replica::expire::{expire_own_keys, has_own_expired_keys};
pub use crate::service::slot_migration::leftovers::{end_leftovers_in, is_trimming};

/// Whether a paused client's output must wait until the next turn has measured the kernel's socket buffers, which could
/// otherwise exhaust the container's memory. `sent_before` is `total_net_output_bytes` before this turn's writes.
#[inline]
pub fn defers_send(server: &Server, index: ClientIndex, sent_before: u64) -> bool {
    let sent = server.stats.total_net_output_bytes;
    sent > server.memory.probe_above_sent
        && sent - sent_before > crate::time_share::stretch(server) << 20
        && server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::OUTPUT_PAUSED))
}

/// See `replica::before_request`.
#[inline]
pub fn before_request(server: &mut Server, index: ClientIndex, name: &[u8]) {
    if server.is_replica() {
        crate::service::replication::replica::before_request(server, index, name);
    }
}

/// See `replica::apply_held`.
pub fn apply_held_stream(server: &mut Server) {
    crate::service::replication::replica::apply_held(server);
}

/// Requests with long arguments.
pub mod uploads {
    pub use crate::dispatch::oversized::refuse;
    pub use crate::service::memory::uploads::{
        complete, end, handle_input, is_oversized, lacks_room_behind, lacks_room_in_socket, may_admit, must_wait,
    };
}

pub use crate::service::memory::accumulation::{check_client_state, check_script_cache};

pub mod reconnect {
    pub use crate::service::cluster::reconnect::{after_demotion, after_promotion};
}

/// See `permission::check_user`.
pub fn check_user(server: &Server, user: &User, id: CommandId, argv: &[&[u8]], db: i64) -> Result<(), Denied> {
    crate::server::permission::check_user(server, user, id, argv, db)
}

/// Continues the scan of `INFO keysizes`, if one is running.
pub fn advance_size_histograms(server: &mut Server) {
    server.with_size_histograms(russet_data::internal::SizeHistograms::advance);
}

/// Continues to remove the entries of disconnected clients from the tracking table.
pub fn sweep_tracking_table(server: &mut Server) {
    crate::server::client::tracking::sweep(server);
}

pub use crate::service::replication::older_replicas::check_sync as check_replica_version;

/// Finds where each reply from another node ends.
pub mod frame {
    pub use crate::server::peer::frame::{Malformed, Scanner, elements, text};
}

/// The access bits that a master sends to its replicas.
pub mod access_hints {
    pub use crate::service::replication::access_hints::{cron, handle_ack};
}

/// A master whose disk hangs.
pub mod disk_stall {
    pub use crate::service::disk_stall::{STALL_US, has_eligible_replica, has_unsynced_replies, is_silent, update};
}

/// The disk space that is reserved for the state files.
pub mod reserves {
    pub use crate::service::reserves::{cron, replace_config_file};
}

/// See `last_run::update`.
pub fn update_last_run(server: &mut Server) {
    crate::service::last_run::update(server);
}

/// CACHE.STATS.
pub mod cache_stats {
    use russet_data::internal::cache_stats::Limit;

    use crate::dispatch::memory::{eviction_policy, is_spared};
    use crate::server::Server;
    pub use crate::server::metrics::cache_stats::{ReplyPart, emit, parse};

    pub fn limit_of(server: &Server) -> Limit {
        Limit {
            eviction: if is_spared(server) { None } else { eviction_policy(server) },
            limit_bytes: server.config.maxmemory as usize,
            fixed_bytes: server.startup_memory,
        }
    }
}

/// The search commands that work on the catalog alone, and the versions of the protocol between shards.
pub mod search {
    use crate::service::search::protocol::{VERSION, VERSION_BY_CALLER};
    pub use crate::service::search::vocabulary::{change_words, dump_dictionary, dump_synonyms, explain};

    pub const PROTOCOL_VERSIONS: [&[u8]; 2] = [VERSION, VERSION_BY_CALLER];
}

/// Commands that continue as tasks, and their links to other shards.
pub mod task {
    pub use crate::service::task::shards::is_alone;
    pub use crate::service::task::{SearchContext, access, links, scheduler};
}

/// The commands of time series.
pub mod timeseries {
    pub use crate::service::timeseries::*;
}

/// The proxy port.
pub mod proxy {
    pub use crate::server::proxy::freeze::handle_freeze;
    pub use crate::server::proxy::handlers::*;
    pub use crate::server::proxy::route::classify;
}

/// See `snapshot_queue::abort_obsolete`.
pub fn abort_obsolete_snapshot(cx: &mut crate::server::context::ServerContext<'_>) {
    let event = snapshot_queue::abort_obsolete(&mut PersistenceContext::of(cx.server));
    commit::route(cx.server, event);
}

/// The reply to INFO for this client.
pub fn info_text(server: &mut Server, client: crate::server::ClientId, wanted: &[&[u8]]) -> String {
    crate::server::metrics::info::text_for(server, Some(client), wanted)
}

/// The users and roles in a rewritten configuration file.
pub mod external_users {
    pub use crate::server::external_users::note_changes;
}

/// Rewrites of the configuration file.
pub mod config_rewrite {
    pub use crate::server::config_rewrite::{ConfigSource, new_content, note_assigned, note_saved, set_source};
}

/// The rules against admitting clients without a password by accident.
pub mod exposure {
    pub use crate::server::exposure::*;
}

/// The checks of commands that change what the next start reads.
pub mod next_start {
    pub use crate::server::next_start::*;
}

pub mod audit {
    pub use crate::server::audit::commands::is_audited;
    pub use crate::server::audit::denial::{SORT_BY_DENIED, SORT_GET_DENIED};
    pub use crate::server::audit::queue::{AuditLog, BATCH_BYTES_MAX};
    pub use crate::server::audit::record::Record;
    pub use crate::server::audit::{note_handshake, note_login};
}

/// The estimated memory of a client's connection outside `Client`, including its TLS session.
pub fn transport_bytes(client: &Client) -> usize {
    client.transport_bytes()
}
