//! Swaps the roles of a shard's old and new servers, and saves the new roles.

use indicatif::HumanBytes;

use super::facts::{is_failing_over, is_master, is_same};
use super::layout::Shard;
use super::settings::{Candidacy, persist, set_candidacy};
use super::sync::{catch_up, follow};
use super::{Migration, capacity};
use crate::admin::address::Address;
use crate::admin::{ErrorKind, Node, Result, bail};
use crate::cluster::failover;
use crate::output::note;
use crate::session::{Deadline, Session};

/// How long the old master pauses writes for its successor to catch up.
const CATCH_UP_MS: &str = "5000";
/// The time limit for the rest of the failover. Without it, the old master would try to reach its successor forever,
/// with writes paused.
const FAILOVER_SECONDS: u32 = 15;

/// Fails if the successor would lose data or refuse writes as a master.
pub(super) async fn require_ready(migration: &Migration<'_>, shard: &Shard) -> Result<()> {
    let Some(successor) = shard.successor() else { return Ok(()) };
    let session = migration.session;
    let address = &successor.address;
    catch_up(session, &shard.current_master(session).await?, successor).await?;
    let current = Node::query_any(&session.client, address).await?;
    let info = &current.info;
    if !is_same(&current, successor) {
        bail!("{address} has restarted meanwhile");
    }
    // A successor that was a replica before this run may have failed since an earlier one.
    let earlier_errors = if is_master(successor) { successor.info.number("unexpected_error_replies") } else { 0 };
    if info.number("unexpected_error_replies") > earlier_errors {
        bail!(
            "{address} could not apply some of its master's writes; correct the cause that its log names, and restart \
             it without its data files"
        );
    }
    if let Some(field) =
        ["aof_last_write_status", "rdb_last_bgsave_status"].iter().find(|field| info.text(field) == "err")
    {
        bail!("{address} reports {field}:err; see its log");
    }
    let used = capacity::used(info);
    let can_evict = info.text("maxmemory_policy") != "noeviction";
    if (1..used).contains(&info.number("maxmemory")) && !(can_evict && migration.arguments.allow_eviction) {
        let used = HumanBytes(used);
        let limit = HumanBytes(info.number("maxmemory"));
        let alternative = if can_evict { ", or pass --allow-eviction" } else { "" };
        bail!("{address} needs {used}, but its maxmemory is {limit}; raise it and pass --skip maxmemory{alternative}");
    }
    if used > capacity::process_capacity(info) && !(can_evict && migration.arguments.allow_eviction) {
        let used = HumanBytes(used);
        let limit = HumanBytes(info.number("process_memory_limit"));
        bail!("{address} needs {used} for the data alone, but its process is limited to {limit}; give it more memory");
    }
    Ok(())
}

pub(super) async fn promote(migration: &Migration<'_>, shard: &Shard) -> Result<()> {
    let session = migration.session;
    let Some(successor) = shard.successor() else { return Ok(()) };
    let result = swap_roles(migration, shard, successor).await;
    if result.is_err() && migration.layout.sentinel.is_some() && shard.current_master(session).await.is_ok() {
        restore_priorities(session, shard).await;
    }
    result
}

/// Restores the replicas' priorities after a failed switchover. The sentinels then need candidates other than the
/// successor, which may be down.
async fn restore_priorities(session: &Session<'_>, shard: &Shard) {
    for replica in shard.old_replicas.iter().chain(&shard.targets) {
        let priority = if is_master(replica) { "0" } else { replica.info.text("slave_priority") };
        if let Err(error) =
            session.client.call(&replica.address, &["CONFIG", "SET", "replica-priority", priority]).await
        {
            note(&format!("warning: replica-priority is not reset to {priority}: {error}"));
        }
    }
}

async fn swap_roles(migration: &Migration<'_>, shard: &Shard, successor: &Node) -> Result<()> {
    let session = migration.session;
    set_candidacy(migration, successor, Candidacy::Allowed).await?;
    if let Some(sentinel) = &migration.layout.sentinel {
        for replica in shard.new_replicas().iter().chain(&shard.old_replicas) {
            set_candidacy(migration, replica, Candidacy::Excluded).await?;
        }
        sentinel.await_sole_candidate(session, successor).await?;
    }
    require_ready(migration, shard).await?;
    if !successor.is_standalone() {
        failover::promote(session, successor, &shard.master, &["CLUSTER", "FAILOVER"]).await?;
        note(&format!("{} is now a master.", successor.address));
        return Ok(());
    }
    let address = listed_address(session, shard, successor).await?;
    // Ignore signals from here on, because exiting would leave the roles unsaved and the sentinels uninformed. All
    // remaining waits are bounded.
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        let _ = signal_hook::flag::register(signal, std::sync::Arc::default());
    }
    fail_over(session, &shard.master, successor, &address).await?;
    note(&format!("{} is now the master.", successor.address));
    announce(migration, shard, &address).await
}

/// Without cluster mode, directs the other servers and the sentinels to the new master at `address`.
pub(super) async fn announce(migration: &Migration<'_>, shard: &Shard, address: &Address) -> Result<()> {
    let session = migration.session;
    let master = shard.new_master();
    // Save the roles early, because until then a restart restores the old ones. `finish` tries again and reports
    // failures.
    for node in [master].into_iter().chain(shard.old_servers().next()) {
        let _ = persist(migration, node).await;
    }
    let attached = shard.new_replicas().iter().filter(|target| !shard.is_switched || !is_master(target));
    for replica in attached.chain(&shard.old_replicas) {
        // A failure is only a warning, so that a failed replica does not prevent reconfiguring the sentinels below.
        if let Err(error) = follow(session, replica, address).await {
            note(&format!("warning: a replica is not reconfigured: {error}"));
        }
    }
    if let Some(sentinel) = &migration.layout.sentinel {
        sentinel.adopt(session, master, address).await?;
        // Disconnect the clients, because many ask the sentinels for the master again only after a disconnect.
        for node in shard.old_servers() {
            session.client.call(&node.address, &["CLIENT", "KILL", "TYPE", "normal"]).await?;
        }
    }
    Ok(())
}

/// Saves the final roles. Returns a warning for each old server that could not save its role.
pub(super) async fn finish(migration: &Migration<'_>, shard: &Shard) -> Result<Vec<String>> {
    let master = shard.new_master();
    let mut warnings = Vec::new();
    persist(migration, master).await?;
    for replica in shard.new_replicas() {
        catch_up(migration.session, master, replica).await?;
        set_candidacy(migration, replica, Candidacy::Allowed).await?;
        persist(migration, replica).await?;
    }
    for node in shard.old_servers() {
        if shard.has_new_replica() {
            set_candidacy(migration, node, Candidacy::Excluded).await?;
        }
        if let Err(error) = persist(migration, node).await {
            warnings.push(format!("{error}; do not restart this server with its old configuration"));
        }
    }
    Ok(warnings)
}

/// The address under which the master lists the replica. FAILOVER accepts only that address, and connects to it.
async fn listed_address(session: &Session<'_>, shard: &Shard, replica: &Node) -> Result<Address> {
    let deadline = session.options.deadline();
    loop {
        for address in shard.current_master(session).await?.online_replicas() {
            if Node::query_any(&session.client, &address).await.is_ok_and(|node| is_same(&node, replica)) {
                return Ok(address);
            }
        }
        let cause = format!(
            "{} is not reachable at the address that its master lists; set its replica-announce-ip and replica-announce-port",
            replica.address
        );
        deadline.pause(&cause).await?;
    }
}

async fn fail_over(session: &Session<'_>, master: &Node, successor: &Node, address: &Address) -> Result<()> {
    let client = &session.client;
    let old = &master.address;
    let deadline = Deadline::after(FAILOVER_SECONDS);
    let state = async |node: &Node| Node::query_any(client, &node.address).await;
    client.call(old, &["FAILOVER", "TO", &address.host, &address.port.to_string(), "TIMEOUT", CATCH_UP_MS]).await?;
    while is_failing_over(&state(master).await?) {
        if deadline.pause("").await.is_err() {
            // Abort only if the successor is still a replica or refuses connections. An abort after its promotion would
            // cause a split brain.
            let is_replica = state(successor).await.is_ok_and(|node| !is_master(&node));
            if !is_replica && !session.dialer.is_refused(address).await {
                bail!(
                    "{old} has paused writes and waits for {address}; to resume them, stop {address} and send FAILOVER ABORT to {old}"
                );
            }
            match client.call(old, &["FAILOVER", "ABORT"]).await {
                // An error reply means that the failover has just ended by itself.
                Err(error) if error.kind == ErrorKind::Reply => break,
                result => drop(result?),
            }
        }
    }
    let is_aborted = is_master(&state(master).await?);
    let current = state(successor).await.map_err(|error| {
        error.with_hint(&match is_aborted {
            true => format!("{old} is still the master."),
            false => format!("{old} is now its replica, but the roles are not saved. If {address} has stopped, send REPLICAOF NO ONE to {old} before you restart it."),
        })
    })?;
    match (is_aborted, is_master(&current)) {
        (false, true) => Ok(()),
        (true, false) => bail!(
            "{old} is still the master: {address} did not catch up, or {old} cannot connect or log in to it; see their logs"
        ),
        (true, true) => {
            bail!("{old} has aborted the failover and serves the clients, but {address} is a master too; empty it")
        }
        (false, false) => bail!("{old} and {address} are both replicas; see their logs"),
    }
}
