//! Runs the read-only checks before a copy, and builds the plan that is shown to the operator.

use std::collections::BTreeMap;

use bytes::Bytes;
use indicatif::HumanBytes;

use super::feed::Feed;
use super::headroom::{REMEDIES, free_bytes};
use super::progress::Name;
use super::scope::used_databases;
use super::side::{Masters, key_count};
use super::{Job, functions, key_access};
use crate::admin::{Frame, FrameExt, Node, Result};
use crate::base::SLOTS;
use crate::migrate::compatibility::{TYPES, has_field_ttls};
use crate::migrate::facts::{optional, version};
use crate::migrate::keys::{Database, Scan, describe};
use crate::migrate::layout::SWAP_HINT;
use crate::migrate::{Findings, capacity, files, list, value};
use crate::output::{bar, counted};
use crate::session::concurrently;

/// Expiry times are absolute, so a target whose clock is ahead would delete keys early.
const CLOCK_SKEW_MS_MAX: u64 = 2000;

pub(super) async fn make(job: &Job<'_>, masters: &Masters, feed: &Feed) -> Result<Vec<String>> {
    let mut findings = Findings::default();
    let old = files::inspect(&job.source.session, masters.source.iter().collect()).await?;
    files::require_separate(
        job.arguments,
        &old,
        &files::inspect(&job.target.session, masters.target.iter().collect()).await?,
    )?;
    check_servers(job, masters, &mut findings).await?;
    findings.obstacles.extend(key_access::source_obstacle(job, masters).await?);
    for node in &masters.source {
        capacity::check_source(node, &mut findings);
    }
    if findings.obstacles.is_empty() {
        check_filters(job, masters, &mut findings).await?;
        findings.warnings.extend(key_access::target_warning(job, masters).await?);
        let owned = check_target_keys(job, masters, &mut findings).await?;
        check_source_keys(job, masters, &owned, &mut findings).await?;
    }
    let mut plan = describe_keys(job, masters);
    if !functions::differences(job, masters).await?.is_empty() {
        plan.push("copy the function libraries".to_owned());
    }
    plan.push(feed.describe());
    if !job.arguments.no_switch {
        plan.push(describe_pause(job, masters, feed));
    }
    let indexes = optional(job.source.session.client.call(&masters.source[0].address, &["FT._LIST"]).await)?;
    for index in indexes.iter().flat_map(|names| names.elements()) {
        findings.warnings.push(format!("the search index {} is not copied; create it on the target", index.text()));
    }
    findings.warnings.push("users, directives and cached scripts are not copied".to_owned());
    if masters.source[0].is_standalone() && !masters.target[0].is_standalone() {
        findings.warnings.push("clients need cluster support, or the target's proxy port".to_owned());
    }
    findings.warnings.push(
        "clients must not write to the copied keys on the target until the end; going back then needs another copy"
            .to_owned(),
    );
    findings.conclude(plan)
}

fn describe_keys(job: &Job<'_>, Masters { source, target, .. }: &Masters) -> Vec<String> {
    let scope = &job.scope;
    let copy = &job.arguments.copy;
    let (product, release) = source[0].product();
    let keys = counted(key_count(source), "key");
    let mut plan = vec![format!("copy {} ({product} {release}, {keys}) to {}", list(source), list(target))];
    plan.extend(used_databases(source).into_iter().map(|from| match scope.target_db(from) {
        Some(to) => format!("  database {from} to database {to}"),
        None => format!("  omit database {from}"),
    }));
    plan.extend(scope.filter.prefixes.iter().map(|prefix| format!("  keys that start with {prefix:?}")));
    plan.extend(scope.filter.excluded_prefixes.iter().map(|prefix| format!("  omit keys that start with {prefix:?}")));
    plan.extend(copy.rate.map(|rate| format!("  at most {} per second", HumanBytes(rate))));
    plan.push(match job.progress.borrow().claimed {
        0 => format!("record the copied keys in {}", copy.progress_file.display()),
        _ => format!(
            "resume from {}: overwrite or delete the copied keys that differ from the source",
            copy.progress_file.display()
        ),
    });
    plan
}

/// Describes the verification, and estimates for how long the writers must stop. The copier later reports an estimate
/// from the measured rate.
fn describe_pause(job: &Job<'_>, masters: &Masters, feed: &Feed) -> String {
    /// What a scan achieves on a local network.
    const BYTES_PER_SECOND: u64 = 150 << 20;
    const KEYS_PER_SECOND: u64 = 100_000;
    if feed.is_complete(masters) {
        return "verify all keys while the writers run; once you have stopped them, verify the last changes: \
                a pause of about 1 s"
            .to_owned();
    }
    let bytes = masters.source.iter().map(|node| capacity::needed(node, node)).fold(0, u64::saturating_add);
    let rate = job.arguments.copy.rate.map_or(BYTES_PER_SECOND, |rate| rate.min(BYTES_PER_SECOND));
    let seconds = 1 + bytes / rate + key_count(&masters.source) / KEYS_PER_SECOND;
    let is_known = masters.source.iter().all(|node| node.info.0.contains_key("used_memory"));
    format!(
        "once you have stopped the writers, verify all keys and deletions: a pause of {} {seconds} s on a local \
         network, or up to three times that after repairs{}",
        if is_known { "about" } else { "at least" },
        if feed.can_replicate { "; --changes replication shortens it to about 1 s" } else { "" }
    )
}

/// Checks that the filters select keys. The scan ends once each prefix has matched.
async fn check_filters(job: &Job<'_>, Masters { source, .. }: &Masters, findings: &mut Findings) -> Result<()> {
    let scope = &job.scope;
    let mut is_empty = true;
    if scope.covers(source) {
        return Ok(());
    }
    let mut unmatched: Vec<&String> = scope.filter.prefixes.iter().collect();
    for db in scope.pairs(source).into_keys() {
        let mut database = Database::new(&job.source.session, source, db);
        let mut scan = Scan::default();
        while (is_empty || !unmatched.is_empty())
            && let Some(keys) = scan.next(&mut database).await?
        {
            job.throttle.spend(keys.iter().map(|key| key.len() as u64).sum()).await;
            for key in keys.iter().filter(|key| scope.has_key(key)) {
                is_empty = false;
                unmatched.retain(|prefix| !key.starts_with(prefix.as_bytes()));
            }
        }
    }
    if is_empty {
        findings.obstacles.push("no key of the source matches --prefix, --exclude-prefix and --db".to_owned());
    }
    for prefix in unmatched {
        match prefix.split_once(['*', '?']) {
            Some((start, _)) => {
                findings.obstacles.push(format!("no key starts with {prefix:?}, which is no pattern; pass {start:?}"))
            }
            None => findings.warnings.push(format!("no key starts with {prefix:?}")),
        }
    }
    for prefix in scope.filter.excluded_prefixes.iter().filter(|prefix| prefix.contains(['*', '?'])) {
        findings
            .warnings
            .push(format!("{prefix:?} is no pattern, and omits only keys that start with these characters"));
    }
    Ok(())
}

async fn check_servers(job: &Job<'_>, Masters { source, target, .. }: &Masters, findings: &mut Findings) -> Result<()> {
    let obstacles = &mut findings.obstacles;
    let reference = job.source.clock(&source[0]).await?;
    if key_count(source) == 0 && key_count(target) > 0 {
        obstacles.push(format!("the source is empty, and the target is not. {SWAP_HINT}"));
    }
    let sides = [(&job.source, source, 5, ["SCAN", "DUMP"]), (&job.target, target, 7, ["SCAN", "RESTORE"])];
    for (side, nodes, major, commands) in sides {
        let checks = nodes.iter().map(async |node @ Node { address, .. }| {
            let mut obstacles = Vec::new();
            if ((1, 0)..(major, 0)).contains(&version(node)) {
                obstacles.push(format!("{address} runs Redis {}, but {major}.0 is required", node.product().1));
            }
            // Detect a proxy in front of a cluster. Its INFO describes only one node, so writes and evictions on the
            // others would go unnoticed.
            let config = optional(side.session.client.fields(address, &["CONFIG", "GET", "cluster-enabled"]).await)?;
            if node.is_standalone() && config.is_some_and(|config| config.text("cluster-enabled") == "yes") {
                obstacles.push(format!("{address} is a proxy port; give the node's ordinary port"));
            }
            for command in commands {
                if side.has_command(node, command).await? == Some(false) {
                    obstacles.push(format!("{address} lacks the command {command}"));
                }
            }
            let clock = side.clock(node).await?;
            let skew_ms = clock.now_ms().abs_diff(reference.now_ms());
            if skew_ms > CLOCK_SKEW_MS_MAX + clock.error_ms + reference.error_ms {
                obstacles.push(format!(
                    "the clocks of {} and {address} differ by {skew_ms} ms, which would shift expiry times",
                    source[0].address
                ));
            }
            Ok(obstacles)
        });
        obstacles.extend(concurrently(checks).await?.concat());
    }
    let checks = target.iter().map(async |node @ Node { address, .. }| {
        let mut obstacles = Vec::new();
        let mut connection = job.target.session.client.connect(address).await?;
        for db in job.scope.pairs(source).into_values().filter(|db| *db > 0) {
            if optional(connection.call(&["SELECT", &db.to_string()]).await)?.is_none() {
                let directive = if node.is_standalone() { "databases" } else { "cluster-databases" };
                obstacles.push(format!(
                    "{address} has no database {db}; raise its {directive}, or select and map databases with --db"
                ));
            }
        }
        if job.scope.covers(source)
            && source.iter().any(has_field_ttls)
            && job.target.has_command(node, "hpexpireat").await? == Some(false)
        {
            obstacles.push(format!("{address} does not support the TTLs of hash fields"));
        }
        Ok(obstacles)
    });
    obstacles.extend(concurrently(checks).await?.concat());
    Ok(())
}

/// Checks for target keys that would collide with the copy. Returns how many keys of each master belong to this copy.
async fn check_target_keys(job: &Job<'_>, masters: &Masters, findings: &mut Findings) -> Result<Vec<u64>> {
    let mut owned = vec![0; masters.target.len()];
    let mut collisions = 0u64;
    let mut example = None;
    let total = key_count(&masters.target);
    let used = used_databases(&masters.source);
    let bar = bar("inspecting the target", total, "{pos} of {len} keys");
    let mut foreign = 0u64;
    for (from, to) in job.scope.pairs(&masters.target) {
        let mut source = Database::new(&job.source.session, &masters.source, from);
        let mut target = Database::new(&job.target.session, &masters.target, to);
        let mut scan = Scan::default();
        while let Some(keys) = scan.next(&mut target).await? {
            bar.inc(keys.len() as u64);
            let (own, mut others): (Vec<_>, Vec<_>) =
                keys.into_iter().partition(|key| job.progress.borrow().owns(Name::key(to, key)));
            for key in &own {
                owned[target.owner(key)] += 1;
            }
            foreign += others.len() as u64;
            others.retain(|key| used.contains(&from) && job.scope.has_key(key));
            for (key, _) in
                others.iter().zip(source.each("EXISTS", &others).await?).filter(|(_, exists)| exists.count() > 0)
            {
                owned[target.owner(key)] += 1;
                collisions += 1;
                example.get_or_insert_with(|| describe(to, key));
            }
        }
    }
    if let Some(example) = example {
        let problem = format!("the target already has {} of the source, such as {example}", counted(collisions, "key"));
        match job.arguments.copy.replace {
            true => findings.warnings.push(format!("{problem}; they are overwritten")),
            false => findings.obstacles.push(format!(
                "{problem}. {SWAP_HINT} After a rehearsal, empty the target, or pass its --progress-file and \
                     --repeat. Otherwise, use --exclude-prefix or --replace"
            )),
        }
    }
    if foreign > collisions {
        let kept = counted(foreign - collisions, "key");
        let risk = if collisions > 0 { "; after a rehearsal, these are keys that the source has deleted" } else { "" };
        findings.warnings.push(format!("the target keeps {kept} that the copy has not written{risk}"));
    }
    if foreign > key_count(&masters.source) {
        findings.warnings.push(format!("the target has more keys than the source. {SWAP_HINT}"));
    }
    if owned.iter().sum::<u64>() / 2 > key_count(&masters.source) && !job.arguments.copy.replace {
        findings.obstacles.push(
            "the source has lost most of the copied keys; to delete them from the target too, pass --replace"
                .to_owned(),
        );
    }
    Ok(owned)
}

/// Checks the types and the size of the source's keys. The source is scanned only if INFO is inconclusive.
async fn check_source_keys(job: &Job<'_>, masters: &Masters, owned: &[u64], findings: &mut Findings) -> Result<()> {
    let source = &masters.source;
    let target = &masters.target;
    let available = target.iter().zip(owned).map(|(node, owned)| {
        let reusable = (capacity::needed(node, node) / node.info.key_count().max(1)).saturating_mul(*owned);
        // The target of a resumed copy already counts the overhead as used.
        let is_resumed = job.progress.borrow().claimed > 0;
        let overhead = if is_resumed { 0 } else { capacity::copy_overhead(node) };
        let available = free_bytes(job, &node.info).saturating_add(reusable).saturating_sub(overhead);
        if job.arguments.skips("maxmemory") { u64::MAX } else { available }
    });
    let available: Vec<u64> = available.collect();
    let mut is_doubtful = target.iter().zip(&available).any(|(node, available)| {
        let total = source.iter().map(|source| capacity::needed(source, node)).fold(0, u64::saturating_add);
        // Leave a wide margin, because hash tags and large keys make the shards unequal.
        total / SLOTS as u64 * node.member.slots.iter().count() as u64 > available / 2
    });
    let mut supported = vec!["none"];
    for (name, command) in TYPES {
        if job.target.has_command(&target[0], command).await? != Some(false) {
            supported.push(name);
        } else {
            is_doubtful |= job.source.has_command(&source[0], command).await? != Some(false);
        }
    }
    let modules = job.source.session.client.call(&source[0].address, &["INFO", "modules"]).await?.text();
    let mut names = modules.lines().filter_map(|line| line.strip_prefix("module:name=")?.split(',').next());
    // Redis 5 lacks the `modules` section of INFO, so its modules are unknown and the source must be scanned.
    is_doubtful |= version(&source[0]) < (6, 0)
        || names.any(|name| !["lua", "vectorset", "ReJSON", "json", "bf", "search", "timeseries"].contains(&name));
    let checks_rules = !job.arguments.skips("rules") && !keeps_rules(masters) && may_have_series(job, source).await?;
    if !is_doubtful && !checks_rules {
        return Ok(());
    }
    let Census { types, needed, lost_rule } = measure_source(job, masters, checks_rules).await?;
    findings.obstacles.extend(lost_rule.map(|example| {
        format!(
            "the copy would lose compaction rules, such as that into {example}; pass --skip rules, and repeat \
             TS.CREATERULE on the target afterwards"
        )
    }));
    for (name, example) in types.iter().filter(|(name, _)| !supported.iter().any(|known| known == *name)) {
        findings.obstacles.push(format!(
            "the target does not support the type {}, as of {example}; omit such keys with --exclude-prefix",
            name.escape_ascii()
        ));
    }
    for ((node, needed), available) in
        target.iter().zip(needed).zip(available).filter(|((_, needed), available)| needed > available)
    {
        findings.obstacles.push(format!(
            "{} is too small: it has {} for about {}; {REMEDIES}. --skip maxmemory ignores this estimate",
            node.address,
            HumanBytes(available),
            HumanBytes(needed)
        ));
    }
    Ok(())
}

/// Only Russet's DUMP payloads contain compaction rules.
fn are_all_russet(Masters { source, target, .. }: &Masters) -> bool {
    source.iter().chain(target).all(|node| node.product().0 == "Russet")
}

/// Whether every compaction rule survives the copy. In a cluster, the two keys of a rule must be in one slot.
fn keeps_rules(masters: &Masters) -> bool {
    are_all_russet(masters) && (masters.target[0].is_standalone() || !masters.source[0].is_standalone())
}

async fn may_have_series(job: &Job<'_>, source: &[Node]) -> Result<bool> {
    Ok(job.source.has_command(&source[0], "ts.info").await? == Some(true))
}

/// What a scan of the source has found.
struct Census {
    /// An example key of each type.
    types: BTreeMap<Bytes, String>,
    /// The bytes destined for each master of the target.
    needed: Vec<u64>,
    /// The destination of a compaction rule that would not arrive.
    lost_rule: Option<String>,
}

async fn measure_source(job: &Job<'_>, masters: &Masters, checks_rules: bool) -> Result<Census> {
    let mut types = BTreeMap::new();
    let mut needed = vec![0u64; masters.target.len()];
    let mut lost_rule = None;
    let bar = bar("inspecting the source", key_count(&masters.source), "{pos} of {len} keys");
    for (from, to) in job.scope.pairs(&masters.source) {
        let mut source = Database::new(&job.source.session, &masters.source, from);
        let mut scan = Scan::default();
        let target = Database::new(&job.target.session, &masters.target, to);
        while let Some(mut keys) = scan.next(&mut source).await? {
            bar.inc(keys.len() as u64);
            job.throttle.spend(keys.iter().map(|key| key.len() as u64).sum()).await;
            keys.retain(|key| job.scope.has_key(key));
            let mut series = Vec::new();
            for value in value::measure(&mut source, &keys).await? {
                if checks_rules && lost_rule.is_none() && value.kind == "TSDB-TYPE" {
                    series.push(value.key.clone());
                }
                let bytes = &mut needed[target.owner(&value.key)];
                *bytes = bytes.saturating_add(value.memory(&target));
                types.entry(value.kind).or_insert_with(|| describe(from, &value.key));
            }
            for key in &series {
                source.push("TS.INFO", key, &[]);
            }
            for (key, info) in series.iter().zip(source.run_tolerating(&["ERR TSDB", "WRONGTYPE"]).await?) {
                let origin = info.elements().as_chunks().0.iter().find(|[name, _]| name.bytes() == b"sourceKey");
                if let Some([_, Frame::BulkString(origin)]) = origin
                    && !(are_all_russet(masters) && target.slot(origin) == target.slot(key))
                {
                    lost_rule = Some(describe(from, key));
                }
            }
        }
    }
    Ok(Census { types, needed, lost_rule })
}
