//! Checks for every known cause of a failed restore, before anything is written.

use std::collections::BTreeSet;

use futures_util::future::{join_all, try_join_all, try_join3};
use indicatif::HumanBytes;

use super::marker::{Holder, Marker};
use super::memory::{ExistingKeys, Forecast};
use super::source::Source;
use super::target::{REQUEST_LIMITS, Target};
use super::{Arguments, MARKER, commands, index_conflicts, indexes, is_out_of_memory, libraries, running_masters};
use crate::admin::{Fields, Node, Result, bail};
use crate::output::counted;
use crate::resp::client::write_request;
use crate::session::Session;

/// An allowance for the parts of a RESTORE request other than its key and payload, and for pipelined requests in the
/// query buffer.
const REQUEST_OVERHEAD_BYTES: u64 = 256 << 10;

pub(super) struct Plan {
    /// The description for the operator.
    pub(super) steps: Vec<String>,
    /// The window of each master's `Writer`, in the order of `Survey::owners`.
    pub(super) window_bytes: Vec<usize>,
    /// Whether the target keeps keys that no attempt of this restore has written.
    pub(super) keeps_other_keys: bool,
}

pub(super) async fn check(
    session: &Session<'_>,
    target: &Target,
    source: &Source,
    arguments: &Arguments,
) -> Result<Plan> {
    if let Some(path) = source.overlapping.as_ref()
        && !arguments.merge
    {
        bail!(
            "{} shares slots with an earlier file; with --merge, later files overwrite keys of the same name",
            path.display()
        );
    }
    let marker = Marker::new(&session.client, target, source).await?;
    let probes = try_join_all(target.survey.owners().map(|master| probe(session, master, source)));
    let definitions = check_commands_and_libraries(session, target, source, arguments);
    let (holder, are_full, unchecked) = try_join3(marker.holder(), probes, definitions).await?;
    if arguments.flush && !source.catalog.definitions().is_empty() {
        indexes::probe_drop(session, target.marker_owner()?, &source.catalog).await?;
    }
    let index_master = target.marker_owner()?;
    let mut masters = target.survey.owners().zip(are_full);
    let is_index_master_full = masters.any(|(master, is_full)| is_full && master.address == index_master.address);
    let is_trial_refused = arguments.flush && is_index_master_full;
    let index_warnings = index_conflicts::check(session, target, &source.catalog, arguments, is_trial_refused).await?;
    let mut steps = Vec::from_iter(check_existing_keys(target, holder, arguments)?);
    steps.extend(describe_source(target, source, arguments));
    if holder == Holder::AnotherRestore && !source.filter.selects_all() {
        steps.push(format!("warning: another restore is running or was interrupted; its marker {MARKER} stays"));
    }
    steps.extend(unchecked);
    steps.extend(index_warnings);

    let has_other_keys = match holder {
        Holder::Nobody => target.key_count() > 0,
        Holder::ThisRestore => false,
        // One key is the marker. A restore that is interrupted while it flushes an empty target leaves only that key.
        Holder::ThisMerge | Holder::AnotherRestore => target.key_count() > 1,
    };
    let existing = if arguments.merge {
        ExistingKeys::Kept
    } else if arguments.flush && has_other_keys {
        ExistingKeys::Flushed
    } else {
        ExistingKeys::Replaced
    };
    let mut window_bytes = Vec::new();
    let mut shortages = Vec::new();
    for ((master, config), demand) in target.survey.owners().zip(&target.configs).zip(&source.demands) {
        check_request_size(master, config, source)?;
        let forecast = Forecast::new(master, demand, existing);
        // Keys that occur in several files were counted several times, so they may fit after all.
        let mut verdict = if source.overlapping.is_some() { Ok(()) } else { forecast.require_completion() };
        if verdict.is_ok() && !arguments.allow_eviction {
            verdict = forecast.require_no_eviction();
        }
        match verdict {
            Ok(()) => steps.extend(forecast.warning()),
            Err(error) => shortages.push(error.message),
        }
        window_bytes.push(forecast.window_bytes(config));
    }
    if !shortages.is_empty() {
        bail!("{}", shortages.join("\n"));
    }
    Ok(Plan { steps, window_bytes, keeps_other_keys: has_other_keys && !arguments.flush })
}

/// Checks the steps that precede the keys. Returns a warning for everything that could not be checked.
async fn check_commands_and_libraries(
    session: &Session<'_>,
    target: &Target,
    source: &Source,
    arguments: &Arguments,
) -> Result<BTreeSet<String>> {
    let restored_libraries = libraries::inspect(source)?;
    let index_master = target.marker_owner()?;
    let checks = running_masters(target).map(async |master| {
        let mut requests = commands::for_every_master(source, arguments);
        if master.address == index_master.address {
            requests.extend(commands::for_indexes(source));
        }
        let unchecked_commands = commands::check(session, master, &requests).await?;
        let unchecked_libraries = libraries::check(session, master, &restored_libraries).await?;
        Result::Ok([unchecked_commands, unchecked_libraries])
    });
    let mut warnings = BTreeSet::new();
    let mut refusals = Vec::new();
    for result in join_all(checks).await {
        match result {
            Ok(unchecked) => warnings.extend(unchecked.into_iter().flatten()),
            Err(error) if error.is_connection_failure() => return Err(error),
            Err(error) => refusals.push(error.message),
        }
    }
    if !refusals.is_empty() {
        bail!("{}", refusals.join("\n"));
    }
    Ok(warnings)
}

/// Returns the step that deals with the target's keys, if it needs one.
fn check_existing_keys(target: &Target, holder: Holder, arguments: &Arguments) -> Result<Option<String>> {
    let count = target.key_count();
    let keys = counted(count, "key");
    let noun = target.noun();
    if arguments.flush {
        Ok(Some(format!("DELETE all keys of the {noun} ({keys})")))
    } else if count == 0 {
        Ok(None)
    } else if arguments.merge {
        Ok(Some(format!("keep the {noun}'s {keys}, but overwrite those with the same name")))
    } else if matches!(holder, Holder::ThisRestore | Holder::ThisMerge) {
        Ok(Some("repeat an interrupted restore, overwriting keys with the same name".to_owned()))
    } else if arguments.prefix.is_empty() {
        bail!("the {noun} has {keys}; pass --flush to delete them first, or --merge to keep them")
    } else {
        bail!("the {noun} has {keys}; pass --merge to keep them, and to overwrite those with the same name")
    }
}

fn describe_source(target: &Target, source: &Source, arguments: &Arguments) -> Vec<String> {
    let keys = counted(source.keys, "key");
    let files = counted(source.files.len(), "verified file");
    let mut steps =
        vec![format!("restore {keys} from {files} ({}) into {}", HumanBytes(source.bytes), target.describe())];
    if !source.filter.selects_all() {
        let others = counted(source.unselected_keys, "other key");
        steps.push(format!("select keys by the prefixes {:?}; skip {others}, functions and indexes", arguments.prefix));
    }
    if source.expired_keys > 0 {
        steps.push(format!("skip {}", counted(source.expired_keys, "expired key")));
    }
    if !source.libraries.is_empty() {
        steps.push(format!(
            "load the function libraries ({}), replacing those with the same name",
            source.libraries.len()
        ));
    }
    if !source.catalog.definitions().is_empty() {
        steps.push(format!(
            "create the search indexes ({}), {} those with the same name",
            source.catalog.definitions().len(),
            if arguments.flush { "replacing" } else { "keeping" }
        ));
    }
    if source.has_marker {
        steps.push("warning: the backup was taken during an incomplete restore, so it may lack keys".to_owned());
    }
    if source.has_library_conflict {
        steps.push("warning: the files have different versions of a library; the last file's is used".to_owned());
    }
    for name in &source.unmeasured_indexes {
        steps.push(format!(
            "warning: the check of memory omits the index \"{}\", whose definition cannot be read",
            name.escape_ascii()
        ));
    }
    steps
}

fn check_request_size(master: &Node, config: &Fields, source: &Source) -> Result<()> {
    let needed = source.largest.0 + REQUEST_OVERHEAD_BYTES;
    let is_exceeded = |name: &&str| config.0.contains_key(*name) && config.number(name) < needed;
    let Some(name) = REQUEST_LIMITS.into_iter().find(is_exceeded) else { return Ok(()) };
    let key = source.largest.1.escape_ascii();
    let address = &master.address;
    let needed_mb = needed.div_ceil(1 << 20);
    let tool = if master.is_standalone() { "cli redis://" } else { "cluster call " };
    bail!("key \"{key}\" exceeds {name}; run `russet {tool}{address} CONFIG SET {name} {needed_mb}mb` first")
}

/// Tests whether the master accepts the commands of the restore, and each kind of value. Returns whether it is full.
async fn probe(session: &Session<'_>, master: &Node, source: &Source) -> Result<bool> {
    // Nothing is written: the key does not exist, and each sample arrives expired.
    let key = format!("{{{}}}{MARKER}", master.member.slots.iter().next().unwrap_or_default().tag());
    let key = key.as_bytes();
    let mut commands: Vec<Vec<&[u8]>> = Vec::new();
    for payload in source.samples.values() {
        commands.push(vec![b"RESTORE", key, b"1", payload, b"ABSTTL", b"REPLACE"]);
    }
    commands.push(vec![b"SET", key, b"", b"XX"]);
    commands.push(vec![b"DEL", key]);
    commands.push(vec![b"WAIT", b"0", b"1"]);
    commands.push(vec![b"PING"]);
    let mut requests = Vec::new();
    // This invalid payload tests the permission even if every value is too large for a sample.
    write_request(&mut requests, &[b"RESTORE", key, b"0", b""]);
    for command in &commands {
        write_request(&mut requests, command);
    }
    let needs_select = source.highest_db > 0;
    if needs_select {
        write_request(&mut requests, &[b"SELECT", source.highest_db.to_string().as_bytes()]);
    }

    let mut connection = session.client.connect(&master.address).await?;
    connection.send(&requests).await?;
    if let Err(error) = connection.reply().await
        && !is_out_of_memory(&error)
        && !error.reply().contains("DUMP payload")
    {
        return Err(error);
    }
    let mut is_full = false;
    for _ in &commands {
        match connection.reply().await {
            Err(error) if is_out_of_memory(&error) => is_full = true,
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    if !needs_select {
        return Ok(is_full);
    }
    match connection.reply().await {
        Err(error) if error.is_unknown_command() => Err(commands::missing("SELECT", master)),
        Err(error) if error.reply().contains("out of range") || error.reply().contains("in cluster mode") => {
            let directive = if master.is_standalone() { "databases" } else { "cluster-databases on every node" };
            bail!("the files use database {}; raise {directive}", source.highest_db)
        }
        result => result.map(|_| is_full),
    }
}
