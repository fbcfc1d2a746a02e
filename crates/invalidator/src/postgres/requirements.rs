//! What the invalidator needs from the database, and the SQL that provides it.
//!
//! That SQL must be harmless when it runs in order. Above all, publishing a table without a suitable replica identity
//! makes the application's updates fail.

use postgres_protocol::escape::escape_identifier;

use super::catalog::{APPLICATION_NAME, Catalog, Relation, Server, Table};
use crate::admin::check::Severity;
use crate::rules::Rule;
use crate::{Problem, Settings};

const VERSION_MIN: u32 = 140_000;
/// From this version on, generated columns can be published, and must be if the replica identity contains them.
const GENERATED_COLUMNS_VERSION: u32 = 180_000;
const PUBLISH_GENERATED: &str = "publish_generated_columns = stored";

pub fn server_problems(server: &Server, settings: &Settings) -> Vec<Problem> {
    let mut problems = Vec::new();
    if server.version < VERSION_MIN {
        return vec![Problem::critical("version", "PostgreSQL 14 or later is required".to_owned())];
    }
    if server.wal_level != "logical" {
        let message = format!("wal_level is {}; restart the database after setting it to logical", server.wal_level);
        problems.push(Problem::critical("wal-level", message).with_sql("ALTER SYSTEM SET wal_level = logical;"));
    }
    if server.keep_size.as_deref() == Some("-1") && !settings.allows_unlimited_log {
        let message = "max_slot_wal_keep_size is not set, so a stopped invalidator would fill the database's disk. \
                       Choose a size that the disk can spare; it applies to all slots. \
                       `allow_unlimited_log = true` waives this";
        let problem = Problem::critical("unlimited-log", message.to_owned())
            .with_sql("ALTER SYSTEM SET max_slot_wal_keep_size = '10GB';")
            .with_sql("SELECT pg_reload_conf();");
        problems.push(problem);
    }
    let standbys = server.synchronous_standby_names.to_lowercase();
    if standbys.contains('*') || standbys.contains(APPLICATION_NAME) {
        let message = "synchronous_standby_names matches the invalidator, whose confirmations would release commits \
                       that no standby has; list the standbys by name";
        problems.push(Problem::critical("synchronous-standby", message.to_owned()));
    }
    if server.encoding == "SQL_ASCII" {
        let message = "the database's encoding is SQL_ASCII, so its text cannot be converted to UTF-8";
        problems.push(Problem::critical("encoding", message.to_owned()));
    }
    if server.synchronous_commit == "off" {
        let message = "synchronous_commit is off, so a crash of the database can lose rows that stay in the cache";
        problems.push(Problem::new(Severity::Warning, "asynchronous-commit", message.to_owned()));
    }
    problems.extend(slot_problem(server, &settings.name));
    problems
}

/// The problems are in the order in which their SQL must run.
pub fn table_problems(server: &Server, catalog: &Catalog, settings: &Settings) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut publishable: Vec<&Table> = Vec::new();
    let mut withheld: Vec<&Table> = Vec::new();
    for (index, (rule, table)) in settings.rules.iter().zip(&catalog.tables).enumerate() {
        if let Err(cause) = catalog.bind(index, rule) {
            let code = if table.is_some() { "rule" } else { "table" };
            problems.push(Problem::critical(code, format!("line {}: {cause}", rule.line)));
        }
        let Some(table) = table else { continue };
        problems.extend(generated_column_problem(server, table, rule));
        // Several rules can name one table, which has only one identity.
        if publishable.contains(&table) || withheld.contains(&table) {
            continue;
        }
        let rules = settings.rules.iter().zip(&catalog.tables).filter(|(_, other)| other.as_ref() == Some(table));
        let columns: Vec<&str> = rules.flat_map(|(rule, _)| rule.columns()).collect();
        let problem_of = |relation| relation_problem(server, table, relation, &columns);
        let found: Vec<Problem> = table.relations.iter().filter_map(problem_of).collect();
        if found.iter().all(|problem| !problem.transaction.is_empty()) {
            publishable.push(table);
        } else {
            withheld.push(table);
        }
        problems.extend(found);
    }
    problems.extend(publication_problems(server, catalog, &settings.publication, &publishable));
    let unpublished = withheld.iter().filter(|table| !unpublished_relations(catalog, table).is_empty());
    problems.extend(unpublished.map(|table| {
        let message = format!("{} is not published; solve its other problems, and check again", table.root().name);
        Problem::critical("publication", message)
    }));
    problems
}

fn slot_problem(server: &Server, name: &str) -> Option<Problem> {
    let message = match &server.slot {
        None if !server.has_free_slot => "no replication slot is free; raise max_replication_slots".to_owned(),
        Some(slot)
            if slot.database.as_ref() != Some(&server.database) || slot.plugin.as_deref() != Some("pgoutput") =>
        {
            format!("the slot {name} belongs to another database or program; set another `name` in the file")
        }
        _ => return None,
    };
    Some(Problem::critical("slot", message))
}

fn generated_column_problem(server: &Server, table: &Table, rule: &Rule) -> Option<Problem> {
    let mut columns = rule.columns().into_iter().filter_map(|name| table.column(name));
    let column = columns.find(|column| match column.generated.as_str() {
        "" => false,
        "s" => server.version < GENERATED_COLUMNS_VERSION,
        _ => true,
    })?;
    let message = format!("line {}: the log omits the generated column {:?} of {}", rule.line, column.name, rule.table);
    Some(Problem::critical("rule", message))
}

/// A problem without SQL means that the table must not be published.
fn relation_problem(server: &Server, table: &Table, relation: &Relation, columns: &[&str]) -> Option<Problem> {
    let name = &relation.name;
    match relation.kind.as_str() {
        "p" if !relation.has_primary_key => {
            let message = format!(
                "{name} has no primary key, so the updates of each new partition fail while it is published. Add one, \
                 or give every partition a replica identity when it is created, and publish the table yourself"
            );
            return Some(Problem::new(Severity::Warning, "replica-identity", message));
        }
        "p" => return None,
        "r" if relation.is_logged => {}
        _ => return Some(Problem::critical("table", format!("{name} is no logged table, so the log lacks its rows"))),
    }
    let has_generated = |kind: &str| table.columns.iter().any(|column| column.generated == kind);
    if relation.has_full_identity {
        let message = format!(
            "{name} has REPLICA IDENTITY FULL and a virtual column, so its updates fail while it is published; \
             give it REPLICA IDENTITY USING INDEX"
        );
        return has_generated("v").then(|| Problem::critical("replica-identity", message));
    }
    let is_missing =
        |column: &&str| table.column(column).is_some() && !relation.identity.iter().any(|own| own == column);
    let mut missing: Vec<&str> = columns.iter().copied().filter(is_missing).collect();
    missing.sort_unstable();
    missing.dedup();
    let message = match (relation.identity.is_empty(), missing.is_empty()) {
        (true, _) => format!("{name} has no replica identity, so its updates fail while it is published"),
        (false, false) => format!("the log lacks the old values of {missing:?} in {name}"),
        (false, true) => return None,
    };
    // A full identity contains columns that some publication may omit, which makes updates fail too.
    let is_omitted = has_generated("v") || (has_generated("s") && relation.has_other_publication);
    let may_omit_generated = server.version >= GENERATED_COLUMNS_VERSION && is_omitted;
    if !may_omit_generated && !relation.has_column_list {
        let problem = Problem::critical("replica-identity", message);
        return Some(problem.with_transaction(format!("ALTER TABLE {name} REPLICA IDENTITY FULL;")));
    }
    let is_indexable = |name: &&str| table.column(name).is_some_and(|own| !own.is_nullable && own.generated.is_empty());
    if relation.identity.is_empty() || relation.has_column_list || !missing.iter().all(is_indexable) {
        let advice = "Because of its generated columns or a publication's column list, REPLICA IDENTITY FULL could \
                      make its updates fail. Choose an identity that all its publications cover";
        return Some(Problem::critical("replica-identity", format!("{message}. {advice}")));
    }
    let indexed: Vec<String> =
        relation.identity.iter().map(String::as_str).chain(missing).map(escape_identifier).collect();
    let index = format!("russet_identity_{}_{}", relation.oid, indexed.len());
    let problem = Problem::critical("replica-identity", message)
        .with_sql(format!("CREATE UNIQUE INDEX CONCURRENTLY {index} ON {name} ({});", indexed.join(", ")))
        .with_transaction(format!("ALTER TABLE {name} REPLICA IDENTITY USING INDEX {index};"));
    Some(problem)
}

fn publication_problems(server: &Server, catalog: &Catalog, name: &str, tables: &[&Table]) -> Vec<Problem> {
    let has_stored = tables.iter().flat_map(|table| &table.columns).any(|column| column.generated == "s");
    let can_publish_generated = server.version >= GENERATED_COLUMNS_VERSION;
    let mut missing: Vec<&str> = tables.iter().flat_map(|table| unpublished_relations(catalog, table)).collect();
    missing.sort_unstable();
    missing.dedup();
    let missing = missing.join(", ");
    let quoted = escape_identifier(name);
    let problem = |text: &str| Problem::critical("publication", format!("the publication {name} {text}"));
    let Some(publication) = &catalog.publication else {
        if missing.is_empty() {
            return vec![problem("does not exist")];
        }
        // Without the option, adding a generated column would make the updates of a table with a full identity fail.
        let options = if can_publish_generated { format!(" WITH ({PUBLISH_GENERATED})") } else { String::new() };
        return vec![
            problem("does not exist")
                .with_transaction(format!("CREATE PUBLICATION {quoted} FOR TABLE {missing}{options};")),
        ];
    };
    let mut problems = Vec::new();
    // Changing these options could break other subscribers, or the updates of the publication's other tables.
    if !publication.has_all_operations || publication.is_via_root {
        let text = "omits some operations, or has publish_via_partition_root; set another `publication` in the file";
        return vec![problem(text)];
    }
    if can_publish_generated && has_stored && !publication.has_generated_columns {
        let statement = format!("ALTER PUBLICATION {quoted} SET ({PUBLISH_GENERATED});");
        problems.push(problem("omits generated columns").with_transaction(statement));
    }
    for relation in tables.iter().flat_map(|table| &table.relations).filter(|relation| relation.is_filtered) {
        problems.push(problem(&format!("has a row filter or a column list for {}; remove it", relation.name)));
    }
    if !missing.is_empty() {
        let statement = format!("ALTER PUBLICATION {quoted} ADD TABLE {missing};");
        problems.push(problem(&format!("lacks {missing}")).with_transaction(statement));
    }
    problems
}

/// The names to add to the publication. Adding a table adds its partitions and its present children.
fn unpublished_relations<'a>(catalog: &Catalog, table: &'a Table) -> Vec<&'a str> {
    if catalog.publication.as_ref().is_some_and(|publication| publication.has_all_tables) {
        return Vec::new();
    }
    let unpublished = table.relations.iter().filter(|relation| relation.memberships.is_empty());
    let count = if table.root().memberships.is_empty() { 1 } else { usize::MAX };
    unpublished.take(count).map(|relation| relation.name.as_str()).collect()
}
