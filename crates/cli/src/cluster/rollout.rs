//! Changes the settings of all nodes and saves them: one node at a time, replicas first. A node that cannot be reached is
//! skipped and reported. A node that rejects the change stops the rollout.

use clap::Args;
use serde_json::json;

use crate::admin::address::Address;
use crate::admin::check::{Finding, new_findings};
use crate::admin::{Connection, Error, Fields, Node, Result, Settings, Survey, bail, peer_access};
use crate::output::{Outcome, counted};
use crate::session::{Deadline, Session, concurrently, require_rewritable_users};

#[derive(Args)]
pub(super) struct RolloutOptions {
    /// Change only the running nodes, not their files
    #[arg(long)]
    pub(super) no_persist: bool,
}

/// The kind of settings that are changed, which determines the files to save.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Subject {
    Directives,
    Users,
    Both,
}

/// The commands for one node.
pub(super) type Commands<'w> = Vec<Vec<&'w [u8]>>;

pub(super) struct Rollout<'a> {
    session: &'a Session<'a>,
    survey: &'a Survey,
    /// The kind of settings to save. None if nothing is saved.
    subject: Option<Subject>,
    /// The nodes that have completed every step so far, with their settings from before the first step.
    pub(super) nodes: Vec<Settings<'a>>,
    missed: Vec<(&'a Address, Error)>,
    /// Warnings about changes that a restart would undo.
    overrides: Vec<String>,
}

impl<'a> Rollout<'a> {
    pub(super) async fn prepare(
        session: &'a Session<'a>,
        survey: &'a Survey,
        subject: Subject,
        options: &RolloutOptions,
    ) -> Result<Rollout<'a>> {
        let subject = (!options.no_persist).then_some(subject);
        let mut rollout =
            Rollout { session, survey, subject, nodes: Vec::new(), missed: Vec::new(), overrides: Vec::new() };
        for node in &survey.nodes {
            if let Some(error) = &node.error {
                rollout.missed.push((&node.address, error.clone()));
            }
        }
        for settings in concurrently(survey.reachable().map(|node| Settings::fetch(&session.client, node))).await? {
            let node = settings.node;
            if rollout.save_commands(&settings).contains(&["CONFIG", "REWRITE"]) {
                if node.info.text("config_file").is_empty() {
                    bail!(
                        "{} has no configuration file; pass --no-persist for a change that lasts until its restart",
                        node.address
                    );
                }
                require_rewritable_users(node)?;
            }
            rollout.nodes.push(settings);
        }
        rollout.nodes.sort_by_key(|settings| settings.node.member.is_master());
        Ok(rollout)
    }

    /// Returns the settings after `edit`. Fails if they would cause more refused connections between nodes than the
    /// current settings do.
    pub(super) fn preview(&self, edit: &dyn Fn(&mut Settings<'a>)) -> Result<Vec<Settings<'a>>> {
        let mut edited = self.nodes.clone();
        edited.iter_mut().for_each(edit);
        if let Some(obstacle) = self.new_obstacle(&edited) {
            bail!(
                "after this change, {obstacle}\nNothing was changed. For a new password, use `russet cluster rotate-password`."
            );
        }
        Ok(edited)
    }

    /// Describes a connection between nodes that `edited` would newly refuse, if it refuses more connections than the
    /// current settings do. An unreachable node is assumed to have the settings of a reachable one.
    pub(super) fn new_obstacle(&self, edited: &[Settings<'a>]) -> Option<String> {
        let [before, after] = [&self.nodes[..], edited].map(|reachable| {
            let mut all = reachable.to_vec();
            for (node, model) in
                self.survey.nodes.iter().filter(|node| node.error.is_some()).zip(reachable.iter().cycle())
            {
                let mut assumed = model.clone();
                assumed.node = node;
                all.push(assumed);
            }
            peer_access::obstacles(&Vec::from_iter(&all))
        });
        after.iter().find(|obstacle| after.len() > before.len() && !before.contains(obstacle)).cloned()
    }

    /// Warns of what `cluster check` would newly report about the `edited` settings.
    pub(super) fn check(&self, edited: &[Settings<'a>]) -> Vec<String> {
        let warning = |Finding { code, message, .. }| format!("warning: after this change, {message} [{code}]");
        new_findings(self.survey, &self.nodes, edited).into_iter().map(warning).collect()
    }

    /// Notes the nodes whose command line or included files will override these directives at the next start.
    pub(super) fn note_overrides(&mut self, names: &[&str]) {
        if self.subject.is_some() {
            for name in names.iter() {
                for (field, cause) in [
                    ("command_line_directives", format!("the option --{name}")),
                    ("included_directives", format!("{name} in an included file")),
                ] {
                    let is_set = |node: &&Node| node.info.text(field).split(',').any(|own| own == *name);
                    let nodes = self.survey.nodes.iter().filter(is_set).map(|node| node.address.to_string());
                    self.overrides.extend(nodes.reduce(|all, node| format!("{all}, {node}")).map(|nodes| {
                        format!("warning: {cause} restores the old value at the next start of {nodes}; remove it first")
                    }));
                }
            }
        }
    }

    /// Do all nodes run this release, so that the tool knows what they accept?
    pub(super) fn is_same_release(&self) -> bool {
        self.nodes.iter().all(|settings| settings.node.product() == ("Russet", env!("CARGO_PKG_VERSION")))
    }

    /// Like `Options::confirm`, but also saves the still unchanged settings, which verifies that every node can write
    /// its files.
    pub(super) async fn confirm(&self, mut plan: Vec<String>, warnings: Vec<String>) -> Result<Option<Outcome>> {
        plan.push(
            if self.subject.is_some() { "apply and save this on" } else { "apply this, until their restart, on" }
                .to_owned(),
        );
        plan.extend(self.nodes.iter().map(|settings| format!("  {}", settings.node.address)));
        plan.extend(
            self.missed.iter().map(|(_, error)| format!("warning: a node will be missed: {error}")).chain(warnings),
        );
        plan.extend_from_slice(&self.overrides);
        if let Some(dry_run) = self.session.options.confirm(&plan)? {
            return Ok(Some(dry_run));
        }
        for settings in &self.nodes {
            let hint = "Nothing was changed. If the node's files are read-only, pass --no-persist.";
            self.change(settings, Vec::new()).await.map_err(|error| error.with_hint(hint))?;
        }
        Ok(None)
    }

    pub(super) async fn apply<'w>(&mut self, commands: &dyn Fn(&Settings<'a>) -> Commands<'w>) {
        let mut is_rejected = false;
        for settings in std::mem::take(&mut self.nodes) {
            let address = &settings.node.address;
            if is_rejected {
                self.missed.push((address, format!("{address}: not attempted").into()));
            } else if let Err(error) = self.change(&settings, commands(&settings)).await {
                is_rejected = !error.is_connection_failure();
                self.missed.push((address, error));
            } else {
                self.nodes.push(settings);
            }
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missed.is_empty()
    }

    /// Builds the command's result. `action` is the start of the summary, such as "Set maxmemory".
    pub(super) fn outcome(&self, action: &str) -> Outcome {
        let changed: Vec<&Address> = self.nodes.iter().map(|settings| &settings.node.address).collect();
        let missed: Vec<_> =
            self.missed.iter().map(|(address, error)| json!({ "address": address, "error": error.message })).collect();
        let summary = format!("{action} on {} of {}.", changed.len(), counted(changed.len() + missed.len(), "node"));
        let mut outcome = Outcome::message(summary.clone()).with("changed", json!(changed)).with("missed", missed);
        if self.is_complete() {
            outcome.text.extend(self.overrides.iter().map(|warning| format!("\n{warning}")));
            return outcome;
        }
        outcome.text += " Missed:\n";
        outcome.text.extend(self.missed.iter().map(|(_, error)| format!("  {error}\n")));
        outcome.text += "Remove the cause, and repeat the command.";
        Outcome { exit_code: 1, ..outcome.with("error", summary) }
    }

    async fn change(&self, settings: &Settings<'_>, commands: Commands<'_>) -> Result<()> {
        // Use a single connection, which stays logged in even if its own password changes.
        let mut connection = self.session.transfer_connection(&settings.node.address).await?;
        for words in &commands {
            connection.call_bytes(words).await.map_err(|error| without_passwords(error, words))?;
        }
        if !settings.is_enabled("appendonly") || settings.node.info.number("aof_base_size") == 0 {
            await_first_aof(&mut connection).await?;
        }
        for words in self.save_commands(settings) {
            connection.call(&words).await?;
        }
        Ok(())
    }

    fn save_commands(&self, settings: &Settings<'_>) -> Vec<[&'static str; 2]> {
        match (self.subject, settings.config.text("aclfile").is_empty()) {
            (None, _) => Vec::new(),
            (Some(Subject::Directives), _) | (_, true) => vec![["CONFIG", "REWRITE"]],
            (Some(Subject::Users), false) => vec![["ACL", "SAVE"]],
            (Some(Subject::Both), false) => vec![["ACL", "SAVE"], ["CONFIG", "REWRITE"]],
        }
    }
}

/// Waits until the node's initial AOF is complete. If its configuration file said `appendonly yes` before that, it
/// could restart without its data.
async fn await_first_aof(connection: &mut Connection) -> Result<()> {
    let deadline = Deadline::after(u32::MAX);
    loop {
        let info = Fields::parse(&connection.call(&["INFO", "persistence"]).await?);
        let is_rewriting = info.number("aof_rewrite_in_progress") == 1;
        if info.number("aof_enabled") == 0 || !is_rewriting && info.number("aof_rewrite_scheduled") == 0 {
            return Ok(());
        }
        if !is_rewriting && info.text("aof_last_bgrewrite_status") == "err" {
            return Err(connection.error_reply("the AOF cannot be written; read the node's log"));
        }
        deadline.pause("the AOF is being written").await?;
    }
}

/// Removes passwords from an error. The error reply of ACL SETUSER quotes the rule, which may contain one.
fn without_passwords(mut error: Error, words: &[&[u8]]) -> Error {
    for rule in words.iter().filter(|word| matches!(word, [b'>' | b'<', _, ..])) {
        error.message = error.message.replace(&*String::from_utf8_lossy(rule), "***");
    }
    error
}
