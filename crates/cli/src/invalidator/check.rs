//! `russet invalidator check`: tries everything that `run` needs with requests that change nothing.

use std::fmt::Write;

use russet_invalidator::checkpoint::{NO_VALUE, PREFIX, SCRIPT};
use russet_invalidator::rules::{BoundRule, Rendered, Rule, Value};
use russet_invalidator::{Problem, script};
use serde::Serialize;
use serde_json::json;

use super::Setup;
use super::cache::{Owner, purge};
use super::database::{Primary, Replica, open_primary};
use super::scan::{Census, UNUSED_SUFFIX, example, glob_escape};
use crate::admin::check::Severity;
use crate::admin::{Client, Error, Frame, FrameExt, Result};
use crate::base::Slot;
use crate::check::report::state_of;
use crate::dialer::with_missing_option;
use crate::key_scan::{Cursor, pipeline};
use crate::output::{Outcome, counted, wrap};

const SAMPLED_ROWS: usize = 100;
/// The search for a similar key reads this many pages of a thousand keys.
const SIMILARITY_PAGES_MAX: usize = 100;

#[derive(Default)]
struct Report {
    problems: Vec<Problem>,
    templates: Vec<TemplateReport>,
}

#[derive(Serialize)]
struct TemplateReport {
    #[serde(skip)]
    rule: usize,
    #[serde(skip)]
    index: usize,
    table: String,
    template: String,
    #[serde(skip)]
    sampled_keys: Vec<Vec<u8>>,
    /// The key of one sampled row.
    example: Option<String>,
    sampled: usize,
    /// How many of the sampled keys exist. None if the cache was not checked.
    existing: Option<u64>,
    /// How many keys of the whole cache have the template's form.
    matching: Option<u64>,
}

pub(super) async fn run<P: Primary>(setup: &Setup) -> Result<Outcome> {
    let mut report = Report::default();
    for rule in setup.settings.rules.iter().filter(|rule| !rule.purges_other_keys) {
        for prefix in rule.wide_prefixes() {
            let message = format!(
                "line {}: the prefix {prefix:?} is wider than its templates need. Later purges delete every key with \
                 it, also those that the application adds in future, such as sessions; lengthen it",
                rule.line
            );
            report.problems.push(Problem::new(Severity::Warning, "wide-prefix", message));
        }
    }
    let bound = match check_database::<P>(setup, &mut report).await {
        Ok(bound) => Some(bound),
        Err(error) => {
            report.fail("database", error.with_hint("The rules and their keys were not checked."));
            None
        }
    };
    if let Err(error) = check_cache(setup, bound.as_deref(), &mut report).await {
        report.fail("cache", with_missing_option(error));
    }
    Ok(report.outcome())
}

/// Returns each rule that suits its table.
async fn check_database<P: Primary>(setup: &Setup, report: &mut Report) -> Result<Vec<Option<BoundRule>>> {
    let settings = &setup.settings;
    let mut primary: P = open_primary(&setup.database, settings).await?;
    let catalog = primary.probe(settings).await?.catalog;
    report.problems.extend(primary.server_problems(settings));
    match primary.replication_problem(&setup.database).await {
        Ok(problem) => report.problems.extend(problem),
        Err(error) => report.fail("replication-login", error),
    }
    report.problems.extend(primary.table_problems(&catalog, settings));
    for login in &setup.replicas {
        if let Err(error) = async { P::Replica::open(login, &primary.lineage()).await?.replayed().await }.await {
            report.fail("replica", error);
        }
    }
    let mut bound = Vec::new();
    for (index, rule) in settings.rules.iter().enumerate() {
        bound.push(P::bind(&catalog, index, rule).ok());
        let Some(rule) = &bound[index] else { continue };
        let table = &rule.rule.table;
        let rows = match primary.sample_rows(&catalog, index, &rule.rule, SAMPLED_ROWS).await {
            Err(error) if !error.is_connection_failure() => {
                let message = format!("no rows of {table} were sampled, which only `check` needs: {error}");
                report.problems.push(Problem::new(Severity::Notice, "not-checked", message));
                Vec::new()
            }
            rows => rows?,
        };
        report.add_templates(index, rule, &rows);
    }
    Ok(bound)
}

/// `bound` is None if the database could not be asked.
async fn check_cache(setup: &Setup, bound: Option<&[Option<BoundRule>]>, report: &mut Report) -> Result<()> {
    let rules = &setup.settings.rules;
    let client = setup.cache.client();
    let owners = setup.cache.owners(&client).await?;
    let mut prefixes: Vec<&String> = rules.iter().flat_map(|rule| &rule.prefixes).collect();
    prefixes.sort();
    prefixes.dedup();
    for owner in &owners {
        if let Err(error) = try_commands(&client, owner, &setup.settings.name, &prefixes).await {
            report.fail("cache-commands", error);
        }
        if owner.info.text("maxmemory_policy") == "allkeys-random" {
            let message = format!("{} evicts at random, and each evicted checkpoint costs a purge", owner.address);
            report.problems.push(Problem::new(Severity::Warning, "eviction", message));
        }
    }
    if let Err(error) = purge(&client, &owners, &format!("{}{UNUSED_SUFFIX}", prefixes[0])).await {
        report.fail("cache-commands", error);
    }
    let Some(bound) = bound else { return Ok(()) };
    let census = Census::take(&client, &owners, rules, bound).await?;
    for ((rule, found), _) in rules.iter().zip(&census.0).zip(bound).filter(|(_, bound)| bound.is_some()) {
        let severity = if rule.purges_other_keys { Severity::Notice } else { Severity::Critical };
        report.problems.extend(found.danger(rule).map(|danger| Problem::new(severity, "other-keys", danger)));
    }
    for template in &mut report.templates {
        let matching = census.0[template.rule].matches[template.index];
        template.matching = Some(matching);
        template.existing = Some(count_existing(&client, &owners, &template.sampled_keys).await?);
        if matching == 0 && template.existing == Some(0) {
            report.problems.push(unused_template(&client, &owners[0], &rules[template.rule], template.index).await?);
        }
    }
    Ok(())
}

/// Runs the commands of `run` on one master, with arguments for which they do nothing.
async fn try_commands(client: &Client, owner: &Owner, name: &str, prefixes: &[&String]) -> Result<()> {
    let mut connection = client.connect(&owner.address).await?;
    let key = owner.checkpoint_key(name);
    connection.call(&["EVAL", SCRIPT, "1", &key, owner.info.text("master_replid"), NO_VALUE, ""]).await?;
    // The script has not reached its SET. This one writes only over a value that no checkpoint has.
    connection.call(&["SET", &key, "", "IFEQ", NO_VALUE]).await.or_else(|error| allow(error, &["OOM"]))?;
    for prefix in prefixes {
        let unlink = connection.call(&["UNLINK", &format!("{prefix}{UNUSED_SUFFIX}")]).await;
        unlink.or_else(|error| allow(error, &["MOVED", "ASK"]))?;
    }
    if owner.info.number("cluster_enabled") == 1 {
        connection.call(&["CLUSTER", "NODES"]).await?;
        connection.call(&["ASKING"]).await?;
    }
    Ok(())
}

/// Accepts an error that the server sends only after it has checked the permissions.
fn allow(error: Error, codes: &[&str]) -> Result<Frame> {
    if codes.contains(&error.code()) { Ok(Frame::Null) } else { Err(error) }
}

async fn count_existing(client: &Client, owners: &[Owner], keys: &[Vec<u8>]) -> Result<u64> {
    let mut count = 0;
    for owner in owners {
        let own = keys.iter().filter(|key| owner.slots.has(Slot::of_key(key)));
        let mut connection = client.connect(&owner.address).await?;
        let replies = pipeline(&mut connection, own.map(|key| vec![b"EXISTS", &key[..]])).await?;
        count += replies.iter().map(FrameExt::count).sum::<u64>();
    }
    Ok(count)
}

/// The warning for a template without keys. A key that contains its beginning reveals a framework's prefix.
async fn unused_template(client: &Client, owner: &Owner, rule: &Rule, index: usize) -> Result<Problem> {
    let template = &rule.templates[index];
    let mut message = format!(
        "line {}: the cache has no key like {:?}, so the template may be misspelled. Let the application cache a row, \
         and check again",
        rule.line, template.text
    );
    let pattern = [b"?*", &glob_escape(template.literal_start().as_bytes())[..], b"*"].concat();
    let options: [&[u8]; 4] = [b"MATCH", &pattern, b"COUNT", b"1000"];
    let mut connection = client.connect(&owner.address).await?;
    let mut cursor = Cursor::default();
    let page_count = if template.literal_start().is_empty() { 0 } else { SIMILARITY_PAGES_MAX };
    for _ in 0..page_count {
        let Some(keys) = cursor.next_page(&mut connection, &[b"SCAN"], &options).await? else { break };
        if let Some(key) = keys.iter().find(|key| !key.bytes().starts_with(PREFIX.as_bytes())) {
            let _ = write!(message, ". A template must spell the whole key, as in {}", example(key.bytes()));
            break;
        }
    }
    Ok(Problem::new(Severity::Warning, "no-keys", message))
}

impl Report {
    fn fail(&mut self, code: &'static str, error: Error) {
        self.problems.push(Problem::new(Severity::Critical, code, error.message.replace('\n', ". ")));
    }

    fn add_templates(&mut self, rule_index: usize, rule: &BoundRule, rows: &[Vec<Option<String>>]) {
        for (index, template) in rule.rule.templates.iter().enumerate() {
            let key_of = |row: &Vec<Option<String>>| {
                let value_of = |column: usize| match row.get(column) {
                    Some(Some(text)) => Value::Present(text.as_bytes()),
                    _ => Value::Null,
                };
                if let Rendered::Key(key) = rule.render(index, value_of) { Some(key) } else { None }
            };
            let mut sampled_keys: Vec<Vec<u8>> = rows.iter().filter_map(key_of).collect();
            sampled_keys.sort();
            sampled_keys.dedup();
            self.templates.push(TemplateReport {
                rule: rule_index,
                index,
                table: rule.rule.table.clone(),
                template: template.text.clone(),
                example: sampled_keys.first().map(|key| example(key)),
                sampled: sampled_keys.len(),
                sampled_keys,
                existing: None,
                matching: None,
            });
        }
    }

    fn outcome(&self) -> Outcome {
        let severities = || self.problems.iter().map(|problem| problem.severity);
        let (state, exit_code) = state_of(severities().min());
        let problem_count = severities().filter(|severity| *severity != Severity::Notice).count();
        let mut text = format!("{}: {}\n", state.to_uppercase(), counted(problem_count, "problem"));
        for template in &self.templates {
            text += &format!("\n{}", template.summary());
        }
        for Problem { severity, code, message, .. } in &self.problems {
            text += &format!("\n{}", wrap(&format!("{severity:?} [{code}]: {message}")));
        }
        let sql = script(&self.problems);
        if !sql.is_empty() {
            text += &format!("\nRun this SQL in order, as an administrator of the database:\n\n{}\n", sql.join("\n"));
        }
        let finding = |problem: &Problem| json!({ "severity": problem.severity, "code": problem.code, "message": problem.message });
        let findings: Vec<_> = self.problems.iter().map(finding).collect();
        let json = json!({ "state": state, "findings": findings, "templates": self.templates, "sql": sql });
        Outcome { text, json, exit_code }
    }
}

impl TemplateReport {
    fn summary(&self) -> String {
        let mut text = format!("{}: {}\n", self.table, self.template);
        if let Some(example) = &self.example {
            let existing = self.existing.map_or(String::new(), |count| format!("; {count} in the cache"));
            text += &format!("  {} from sampled rows, such as {example}{existing}\n", counted(self.sampled, "key"));
        }
        if let Some(matching) = self.matching {
            text += &format!("  {} of this form in the whole cache\n", counted(matching, "key"));
        }
        text
    }
}
