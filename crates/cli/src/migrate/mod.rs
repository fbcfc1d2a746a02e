//! `russet migrate`: moves a server, a Sentinel group or a cluster to other servers by replication, or with `copy`.
//!
//! The servers swap roles themselves, with FAILOVER or CLUSTER FAILOVER, so a shard has at most one master that accepts
//! writes whenever the tool is killed. Each run derives its plan from the servers' state. Deliberately absent: deleting
//! data, and stopping the old servers, which remain replicas. Called by `subcommands`.

mod capacity;
mod compare;
mod compatibility;
mod copy;
mod facts;
mod files;
mod fingerprint;
mod keys;
mod layout;
mod login;
mod sentinel;
mod settings;
mod stream;
mod switch;
mod sync;
mod throttle;
mod value;

use std::collections::BTreeSet;
use std::pin::pin;

use clap::Args;
use futures_util::future::{Either, select};
use serde_json::json;

use super::endpoint::{Endpoint, addresses};
use super::output::{Outcome, counted, note};
use super::session::{Options, Session, concurrently};
use crate::admin::{Node, Result, bail};
pub(super) use fingerprint::{Depth, Fingerprint, of as fingerprints};
pub(super) use keys::{Database, Scan, databases};
use layout::{COPY_HINT, Layout};
use settings::Changes;
pub(super) use throttle::Throttle;

#[derive(Args)]
pub(super) struct Arguments {
    /// The master, one of its sentinels, or any node of the cluster: HOST:PORT, a URL, or a port of this machine
    source: Endpoint,
    /// The running, empty servers. Without cluster mode, the first becomes the master and the others its replicas.
    /// With --copy: a master, or any node of a complete cluster
    #[arg(value_name = "TARGET", required = true)]
    targets: Vec<Endpoint>,
    /// The group to move, if the sentinel monitors several
    #[arg(long, value_name = "NAME")]
    master_name: Option<String>,
    /// Users and directives not to copy, and commands and search indexes that the targets may lack
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    skip: Vec<String>,
    /// Stop when the targets are replicas with the same data
    #[arg(long)]
    no_switch: bool,
    /// Do not compare the data
    #[arg(long)]
    no_compare: bool,
    /// Do not rewrite the servers' configuration and ACL files
    #[arg(long)]
    no_persist: bool,
    /// Let the new servers try a snapshot of an unknown RDB version; they stop at the first unknown type
    #[arg(long)]
    relaxed: bool,
    /// Migrate even if the data exceed a target's maxmemory, so that it evicts keys
    #[arg(long)]
    allow_eviction: bool,
    #[command(flatten)]
    copy: copy::CopyArguments,
}

impl Arguments {
    fn rewrites_files(&self) -> bool {
        !self.no_persist && !self.copy.is_requested
    }

    fn skips(&self, name: &str) -> bool {
        self.skip.iter().any(|skipped| skipped == name)
    }
}

/// The findings of the checks that run before anything is changed.
#[derive(Default)]
struct Findings {
    /// Problems that prevent the migration.
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

impl Findings {
    /// Completes a plan with the warnings, or fails with the obstacles.
    fn conclude(self, mut plan: Vec<String>) -> Result<Vec<String>> {
        if !self.obstacles.is_empty() {
            bail!("cannot migrate, and nothing was changed:\n  {}", self.obstacles.join("\n  "));
        }
        plan.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        Ok(plan)
    }
}

struct Migration<'a> {
    session: &'a Session<'a>,
    arguments: &'a Arguments,
    layout: Layout,
}

pub(super) async fn run(arguments: &Arguments, options: &Options) -> Result<Outcome> {
    if arguments.copy.is_requested {
        return Box::pin(copy::run(arguments, options)).await;
    }
    replicate(arguments, options).await.map_err(|error| {
        // The message is searched, because it may list the replies of several servers as obstacles.
        let restrictions =
            ["unknown command", "NOPERM", "no permissions", "' not found", "may replicate", "'auth' command"];
        if restrictions.iter().any(|text| error.message.contains(text)) { error.with_hint(COPY_HINT) } else { error }
    })
}

async fn replicate(arguments: &Arguments, options: &Options) -> Result<Outcome> {
    let session = &login::session(arguments, options)?;
    let mut findings = Findings::default();
    let layout = Layout::discover(session, arguments, &addresses(&arguments.targets), &mut findings).await?;
    let migration = Migration { session, arguments, layout };
    let mut changes = Vec::new();
    let checks = migration.layout.shards.iter().map(async |shard| {
        let mut findings = Findings::default();
        capacity::check_source(&shard.master, &mut findings);
        compatibility::check(&migration, shard, &mut findings).await?;
        let changes = settings::plan(&migration, shard, &mut findings).await?;
        Ok((changes, findings))
    });
    for (shard_changes, shard_findings) in concurrently(checks).await? {
        changes.extend(shard_changes);
        findings.obstacles.extend(shard_findings.obstacles);
        findings.warnings.extend(shard_findings.warnings);
    }
    let plan = findings.conclude([settings::describe(&changes), migration.describe()].concat())?;
    if let Some(dry_run) = options.confirm(&plan)? {
        return Ok(dry_run);
    }
    migration
        .apply(&changes)
        .await
        .map_err(|error| error.with_hint("The migration is incomplete. Repeat the command to continue."))
}

impl Migration<'_> {
    fn describe(&self) -> Vec<String> {
        let arguments = self.arguments;
        let layout = &self.layout;
        let mut plan = Vec::new();
        for shard in layout.shards.iter().filter(|shard| !shard.targets.is_empty()) {
            let master = &shard.master;
            let (product, version) = shard.master.product();
            let keys = counted(master.info.key_count(), "key");
            plan.push(format!(
                "replicate {} ({product} {version}, {keys}) to {}",
                master.address,
                list(&shard.targets)
            ));
        }
        if !plan.is_empty() && !arguments.no_compare {
            plan.push("compare the data, which pauses writes briefly".to_owned());
        }
        if !arguments.no_switch {
            for shard in layout.shards.iter() {
                plan.push(match shard.successor() {
                    Some(successor) => {
                        format!("promote {}, and make {} its replica", successor.address, shard.master.address)
                    }
                    None => format!("keep {}, which already is the master", shard.master.address),
                });
                if layout.has_elections() && shard.has_new_replica() && shard.old_servers().count() > 0 {
                    plan.push(format!("exclude {} from automatic failover", list(shard.old_servers())));
                }
            }
        }
        if !arguments.no_persist {
            plan.push("save the changes in the configuration and ACL files of the old and new servers".to_owned());
        }
        let needs: BTreeSet<_> =
            layout.shards.iter().flat_map(|shard| compatibility::rollback_requirements(self, shard)).collect();
        plan.extend(needs.iter().map(|need| format!("going back will need {need}")));
        if !layout.has_elections()
            && !arguments.no_switch
            && let Some(successor) = layout.shards[0].successor()
        {
            plan.push(format!(
                "warning: writes then fail with READONLY until clients connect to {}",
                successor.address
            ));
        }
        plan
    }

    async fn apply(&self, changes: &[Changes<'_>]) -> Result<Outcome> {
        let arguments = self.arguments;
        let shards = &self.layout.shards;
        self.layout.require_unchanged(self.session).await?;
        // Complete an interrupted switchover first, because clients may be waiting for it.
        for shard in shards.iter().filter(|shard| shard.is_switched && shard.master.is_standalone()) {
            switch::announce(self, shard, &shard.master.member.address).await?;
        }
        note("Copying users and directives...");
        for change in changes {
            change.apply(self).await?;
        }
        let compared = match select(pin!(self.sync_and_compare()), pin!(sync::detect_sync_loop(self))).await {
            Either::Left((Ok(compared), _)) => compared,
            Either::Left((Err(error), _)) | Either::Right((error, _)) => return Err(sync::suspend(self, error).await),
        };
        concurrently(shards.iter().map(|shard| switch::require_ready(self, shard))).await?;
        if arguments.no_switch {
            for target in shards.iter().flat_map(|shard| &shard.targets) {
                settings::persist(self, target).await?;
            }
            let text = "The targets are in sync. Repeat the command without --no-switch to switch over.";
            return Ok(Outcome::message(text.to_owned()).with("compared_keys", compared));
        }
        note("Switching over...");
        let mut warnings = Vec::new();
        for shard in shards {
            switch::promote(self, shard).await?;
            warnings.extend(switch::finish(self, shard).await?);
        }
        for warning in &warnings {
            note(&format!("warning: {warning}"));
        }
        let masters: Vec<_> = shards.iter().map(|shard| &shard.new_master().address).collect();
        Ok(Outcome::message(self.summary())
            .with("masters", json!(masters))
            .with("compared_keys", compared)
            .with("warnings", warnings))
    }

    /// Syncs the targets and compares them with their masters. Returns the number of compared keys.
    async fn sync_and_compare(&self) -> Result<u64> {
        note("Replicating...");
        sync::replicate(self).await?;
        if self.arguments.no_compare {
            return Ok(0);
        }
        note("Comparing the data...");
        compare::all(self).await
    }

    fn summary(&self) -> String {
        let shards = &self.layout.shards;
        let mut text = format!("Migrated to {}.", list(shards.iter().map(|shard| shard.new_master())));
        let old = list(shards.iter().flat_map(|shard| shard.old_servers())).replace(',', "");
        if !old.is_empty() {
            let master = shards[0].new_master();
            let source = if self.layout.sentinel.is_some() { &self.arguments.source.address } else { &master.address };
            text += &format!("\nThe old servers are replicas. To go back:\n  russet migrate {source} {old}");
            text.extend(self.arguments.master_name.iter().map(|name| format!(" --master-name {name}")));
            let mut old_servers = shards.iter().flat_map(|shard| shard.old_servers());
            if old_servers.any(|node| node.info.text("config_file").is_empty()) {
                text +=
                    " --no-persist\nThat command saves no roles, so follow it with CONFIG REWRITE on the new servers.";
            }
            if !master.is_standalone() {
                text += &format!(
                    "\nTo remove them, once no client has them as seeds:\n  russet cluster remove-node {source} {old}"
                );
            }
        }
        text
    }
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    nodes.into_iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(", ")
}
