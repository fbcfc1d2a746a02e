//! `russet cluster restore`: verifies the files and the cluster, then writes every key with RESTORE. Deliberately absent:
//! following redirections. After a failover, acknowledged keys may be missing, so the restore fails and must be repeated.

mod source;
mod writer;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::HumanBytes;

use super::Seed;
use super::migrate::{require_memory, require_no_eviction, settled};
use super::rdb_file::RdbFile;
use crate::admin::address::Address;
use crate::admin::check::RESTORE_MARKER as MARKER;
use crate::admin::connection::FrameExt;
use crate::admin::survey::{Node, Survey};
use crate::admin::{ErrorKind, Result, bail};
use crate::base::pinned::PinnedDatabases;
use crate::base::slot::{SLOTS, Slot};
use crate::cli::output::{BYTES, Outcome, bar, counted};
use crate::cli::session::{Session, unacknowledged_bytes};
use crate::search::catalog;
use source::Source;
use writer::{Writer, announce_restore, encode_payload};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// An allowance for the parts of a RESTORE request other than its key and payload, and for pipelined requests in the
/// query buffer.
const REQUEST_OVERHEAD_BYTES: u64 = 256 << 10;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// A backup directory, RDB files, or a directory of RDB files
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Delete all keys first, and replace the search indexes that the backup defines
    #[arg(long, conflicts_with = "merge")]
    flush: bool,
    /// Keep the existing keys, but overwrite those with the same name
    #[arg(long)]
    merge: bool,
    /// Continue even if a master exceeds maxmemory and evicts keys
    #[arg(long)]
    allow_eviction: bool,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let survey = destination(session, seed).await?;
    let now_us = survey.owners().map(|node| node.info.number("server_time_usec")).min().unwrap_or(0);
    let codec = survey.owners().all(Node::compresses_values).then(Default::default);
    let pinned = pinned_databases(marker_owner(&survey)?)?;
    let source = Source::verify(&arguments.paths, (now_us / 1000) as i64, codec, pinned)
        .map_err(|error| error.with_hint("Nothing was written."))?;
    if let Some(dry_run) = session.options.confirm(&plan(session, &survey, &source, arguments).await?)? {
        return Ok(dry_run);
    }
    // Survey and plan again, because verification and the prompt may have taken a long time.
    let survey = destination(session, seed).await?;
    // These connections postpone a failback until the restore returns.
    let mut announcements = Vec::new();
    for master in survey.owners() {
        announcements.push(announce_restore(session, master).await?);
    }
    plan(session, &survey, &source, arguments).await?;
    let written = write(session, &survey, &source, arguments).await;
    written.map_err(|error| error.with_hint("The restore is incomplete. Repeat the command to complete it."))?;
    let text = format!("Restored {} into {}.", counted(source.keys, "key"), describe(&survey));
    Ok(Outcome::message(text)
        .with("keys", source.keys)
        .with("expired_keys", source.expired_keys)
        .with("libraries", source.libraries.len()))
}

async fn destination(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    match session.survey_standalone(seed).await? {
        Some(survey) if survey.nodes[0].info.text("role") != "master" => {
            bail!("{seed} is a replica; restore into its master")
        }
        Some(survey) => Ok(survey),
        None => settled(session, seed).await,
    }
}

fn describe(survey: &Survey) -> String {
    match &survey.nodes[..] {
        [server] if server.is_standalone() => server.address.to_string(),
        _ => counted(survey.owners().count(), "shard"),
    }
}

/// Checks for every known cause of a failed restore, and returns a description of the plan.
async fn plan(session: &Session<'_>, survey: &Survey, source: &Source, arguments: &Arguments) -> Result<Vec<String>> {
    if let Some(path) = source.overlapping.as_ref()
        && !arguments.merge
    {
        bail!(
            "{} shares slots with an earlier file; with --merge, later files overwrite keys of the same name",
            path.display()
        );
    }
    let existing: u64 = survey.owners().map(|node| node.info.key_count()).sum();
    let is_repeat =
        session.client.call(&marker_owner(survey)?.address, &["GET", MARKER]).await?.text() == source.fingerprint;
    let mut plan = Vec::new();
    let whole = if survey.nodes[0].is_standalone() { "server" } else { "cluster" };
    match counted(existing, "key") {
        keys if arguments.flush => plan.push(format!("DELETE all keys of the {whole} ({keys})")),
        _ if existing == 0 => {}
        keys if arguments.merge => {
            plan.push(format!("keep the {whole}'s {keys}, but overwrite those with the same name"))
        }
        _ if is_repeat => plan.push("repeat an interrupted restore, overwriting keys with the same name".to_owned()),
        keys => bail!("the {whole} has {keys}; pass --flush to delete them first, or --merge to keep them"),
    }
    for master in survey.owners() {
        check_master(session, master, source).await?;
        let is_replaced = arguments.flush || (is_repeat && !arguments.merge);
        let freed = if is_replaced { master.info.number("used_memory_dataset") } else { 0 };
        let added: u64 = master.member.slots.iter().map(|slot| source.memory_by_slot[slot.index()]).sum();
        // The most recently restored values are not compressed yet, so they need extra memory.
        let compresses = master.compresses_values();
        let plain = if compresses { master.info.number("maxmemory") / 100 + (1 << 20) } else { 0 };
        if !arguments.allow_eviction {
            require_memory(master, master.info.number("used_memory").saturating_sub(freed) + added + plain)?;
        }
    }
    let keys = counted(source.keys, "key");
    let files = counted(source.files.len(), "verified file");
    plan.push(format!("restore {keys} from {files} ({}) into {}", HumanBytes(source.bytes), describe(survey)));
    if source.expired_keys > 0 {
        plan.push(format!("skip {}", counted(source.expired_keys, "expired key")));
    }
    if !source.libraries.is_empty() {
        plan.push(format!(
            "load the function libraries ({}), replacing those with the same name",
            source.libraries.len()
        ));
    }
    if !source.catalog.definitions().is_empty() {
        plan.push(format!(
            "create the search indexes ({}), {} those with the same name",
            source.catalog.definitions().len(),
            if arguments.flush { "replacing" } else { "keeping" }
        ));
    }
    if source.has_library_conflict {
        plan.push("warning: the files have different versions of a library; the last file's is used".to_owned());
    }
    Ok(plan)
}

async fn check_master(session: &Session<'_>, master: &Node, source: &Source) -> Result<()> {
    let address = &master.address;
    let (product, _) = master.product();
    if product != "Russet" {
        bail!("{address} runs {product}; restoring requires Russet on every master");
    }
    if pinned_databases(master)? != source.pinned {
        bail!("cluster-pinned-databases differs between the masters; see `russet cluster check {address}`");
    }
    let config = session
        .client
        .fields(address, &["CONFIG", "GET", "proto-max-bulk-len", "client-query-buffer-limit"])
        .await
        .unwrap_or_default();
    let needed = source.largest.0 + REQUEST_OVERHEAD_BYTES;
    if let Some(name) = config.0.keys().find(|name| config.number(name) < needed) {
        let key = source.largest.1.escape_ascii();
        let needed_mb = needed.div_ceil(1 << 20);
        let tool = if master.is_standalone() { "cli redis://" } else { "cluster call " };
        bail!("key \"{key}\" exceeds {name}; run `russet {tool}{address} CONFIG SET {name} {needed_mb}mb` first");
    }
    let mut connection = session.client.connect(address).await?;
    // The RESTORE payload is invalid, and SET XX finds no key, so nothing is written. This only tests whether the
    // master accepts the commands.
    let key = format!("{{{}}}{MARKER}", master.member.slots.iter().next().unwrap_or_default().tag());
    for command in [&["RESTORE", &key, "0", ""][..], &["SET", &key, "", "XX"], &["PING"]] {
        if let Err(error) = connection.call(command).await
            && !["DUMP payload", ": OOM"].iter().any(|expected| error.message.contains(expected))
        {
            return Err(error);
        }
    }
    match connection.call(&["SELECT", &source.highest_db.to_string()]).await {
        Err(error) if error.kind == ErrorKind::Reply => {
            let directive = if master.is_standalone() { "databases" } else { "cluster-databases on every node" };
            bail!("the files use database {}; raise {directive}", source.highest_db)
        }
        result => result.map(drop),
    }
}

fn pinned_databases(master: &Node) -> Result<PinnedDatabases> {
    PinnedDatabases::parse(master.pinned_databases().as_bytes())
        .ok_or_else(|| format!("{} reports an invalid list of pinned databases", master.address).into())
}

fn marker_owner(survey: &Survey) -> Result<&Node> {
    survey.owner_of(Slot::of_key(MARKER.as_bytes())).ok_or_else(|| "some slots have no master".to_owned().into())
}

async fn write(session: &Session<'_>, survey: &Survey, source: &Source, arguments: &Arguments) -> Result<()> {
    let client = &session.client;
    let masters = || survey.masters().filter(|node| node.is_cluster_up());
    // Load the function libraries first, because a library that does not load must stop the restore before any key is
    // deleted.
    for master in masters() {
        match load_libraries(session, master, source).await {
            Err(error) if arguments.flush && error.message.contains(": OOM") => {}
            result => result?,
        }
    }
    // An index that cannot be created must also stop the restore before any key is deleted. A flush keeps the index
    // definitions.
    match create_indexes(session, marker_owner(survey)?, source).await {
        Err(error) if arguments.flush && error.message.contains(": OOM") => {}
        result => result?,
    }
    let marker_address = &marker_owner(survey)?.address;
    // The master that holds the marker key is flushed first, so that even a partly flushed cluster is marked as having
    // an incomplete restore.
    let mut flushed: Vec<&Node> = if arguments.flush { masters().collect() } else { Vec::new() };
    flushed.sort_by_key(|master| master.address != *marker_address);
    for master in flushed {
        session.transfer_connection(&master.address).await?.call(&["FLUSHALL", "SYNC"]).await?;
        // Do not store the fingerprint in the marker yet, because a rerun without --flush must still refuse a cluster
        // with old keys.
        client.call(marker_address, &["SET", MARKER, "flushing"]).await?;
        load_libraries(session, master, source).await?;
    }
    if arguments.flush {
        drop_indexes(session, marker_owner(survey)?, source).await?;
    }
    client.call(marker_address, &["SET", MARKER, &source.fingerprint]).await?;
    create_indexes(session, marker_owner(survey)?, source).await?;
    if let Err(error) = write_keys(session, survey, source, arguments).await {
        // Set the marker again, because it may have been evicted.
        let _ = client.call(marker_address, &["SET", MARKER, &source.fingerprint]).await;
        return Err(error);
    }
    for master in survey.owners() {
        let current = Node::query_any(client, &master.address).await?;
        if current.info.text("run_id") != master.info.text("run_id")
            || current.member.slots != master.member.slots
            || !current.is_cluster_up()
        {
            bail!("{} has restarted, failed over or migrated slots during the restore", master.address);
        }
    }
    client.call(marker_address, &["DEL", MARKER]).await.map(drop)
}

async fn load_libraries(session: &Session<'_>, master: &Node, source: &Source) -> Result<()> {
    let mut connection = session.client.connect(&master.address).await?;
    for code in source.libraries.values() {
        connection.call_bytes(&[b"FUNCTION", b"LOAD", b"REPLACE", code]).await?;
    }
    Ok(())
}

/// Drops the indexes that the restored files define, because their definitions may have changed since the backup.
async fn drop_indexes(session: &Session<'_>, master: &Node, source: &Source) -> Result<()> {
    let mut connection = session.client.connect(&master.address).await?;
    for definition in source.catalog.definitions() {
        let name = &definition.schema.name;
        match connection.call_bytes(&[b"FT.DROPINDEX", name]).await {
            Err(error) if error.message.ends_with(&catalog::not_found(name).to_string()) => {}
            result => drop(result?),
        }
    }
    Ok(())
}

/// Creates the indexes on one master, which propagates the definitions to the others.
async fn create_indexes(session: &Session<'_>, master: &Node, source: &Source) -> Result<()> {
    let mut connection = session.client.connect(&master.address).await?;
    for words in source.catalog.commands_since(&Default::default()) {
        match connection.call_bytes(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).await {
            Err(error) if error.message.contains("Index already exists") => {}
            result => drop(result?),
        }
    }
    Ok(())
}

async fn write_keys(session: &Session<'_>, survey: &Survey, source: &Source, arguments: &Arguments) -> Result<()> {
    let mut writers = Vec::new();
    let mut writer_by_slot = vec![0; SLOTS];
    for master in survey.owners() {
        for slot in master.member.slots.iter() {
            writer_by_slot[slot.index()] = writers.len();
        }
        writers.push(Writer::open(session, master).await?);
    }
    let check_eviction =
        async |master| if arguments.allow_eviction { Ok(()) } else { require_no_eviction(session, master).await };
    let bar = bar("restoring", source.bytes, BYTES);
    let mut payload = Vec::new();
    let mut checked_at = Instant::now();
    let mut keys = 0;
    for file in &source.files {
        let mut rdb = RdbFile::open(&file.path, &file.slots, &bar)?;
        while let Some((_, key)) = rdb.next_key()? {
            let entry = key.entry.read();
            if source.includes(entry) {
                encode_payload(&mut payload, entry);
                let slot = source.pinned.slot_in(key.db.0, entry.key());
                writers[writer_by_slot[slot.index()]].restore(key.db.0, entry, &payload).await?;
                keys += 1;
            }
            if checked_at.elapsed() > CHECK_INTERVAL {
                for writer in &mut writers {
                    writer.keep_alive().await?;
                    check_eviction(writer.master).await?;
                }
                checked_at = Instant::now();
            }
        }
    }
    if keys != source.keys {
        bail!("the files have changed since they were verified");
    }
    for writer in &mut writers {
        writer.drain().await?;
    }
    for writer in &mut writers {
        let master = writer.master;
        let mut deadline = session.options.deadline();
        let replicas = match master.is_standalone() {
            true => master.online_replicas().len(),
            false => survey.replicas_of(master).filter(|replica| replica.is_link_up()).count(),
        };
        while !writer.is_replicated(replicas).await? {
            let info = session.client.fields(&master.address, &["INFO", "replication"]).await?;
            deadline.approach(unacknowledged_bytes(&info, info.number("master_repl_offset")));
            deadline.observe(&info);
            deadline.pause(&format!("the replicas of {} have not received all keys", master.address)).await?;
        }
        check_eviction(master).await?;
    }
    Ok(())
}
