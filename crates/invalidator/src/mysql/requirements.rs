//! The settings and grants that the invalidator needs, and the SQL that provides them.

use std::collections::BTreeSet;

use super::catalog::{Cascade, Catalog, Defect, Origin};
use super::definition::TableName;
use super::server::{Binlog, Flavor, Server};
use crate::admin::check::Severity;
use crate::rules::Rule;
use crate::{Problem, Settings};

/// Each variable, its needed value, and what is lost without it.
const ROW_SETTINGS: [(&str, &str, &str); 3] = [
    ("binlog_format", "ROW", "the rows of some statements"),
    ("binlog_row_image", "FULL", "some values of changed rows"),
    ("binlog_row_metadata", "FULL", "the names of columns"),
];
/// The modes in the only order in which a running server accepts them.
const GTID_MODES: [&str; 4] = ["OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"];

pub fn server_problems(server: &Server) -> Vec<Problem> {
    let version_min = match server.flavor() {
        Flavor::Mysql => (8, 0),
        Flavor::Mariadb => (10, 5),
    };
    if server.version() < version_min {
        return vec![Problem::critical("version", "MySQL 8.0 or MariaDB 10.5, or later, is required".to_owned())];
    }
    let mut problems = Vec::from_iter(binlog_problem(server));
    for (name, needed, loss) in ROW_SETTINGS {
        let value = server.variable(name);
        if value != needed {
            let message = format!("{name} is {value}, so the log lacks {loss}");
            problems.push(with_setting(Problem::critical("row-format", message), server, name, needed));
        }
    }
    if server.flavor() == Flavor::Mysql {
        problems.extend(gtid_problem(server));
    }
    let may_replicate = server.is_replicating || server.flavor() == Flavor::Mysql;
    if may_replicate && ["log_replica_updates", "log_slave_updates"].map(|name| server.variable(name)).contains(&"OFF")
    {
        let message = "log_slave_updates is off, so the log lacks the changes that this server receives as a replica; \
                       restart it with that option";
        problems.push(Problem::critical("binlog", message.to_owned()));
    }
    let mut warn = |code, message: String| problems.push(Problem::new(Severity::Warning, code, message));
    for name in ["sync_binlog", "innodb_flush_log_at_trx_commit"] {
        if matches!(server.variable(name), "0" | "2") || (name == "sync_binlog" && server.variable(name) != "1") {
            let loss = "a crash of the database can lose changes, whose keys then stay in the cache";
            warn("asynchronous-commit", format!("{name} is {} instead of 1, so {loss}", server.variable(name)));
        }
    }
    if server.variable("binlog_checksum") == "NONE" {
        warn("checksum", "binlog_checksum is NONE, so a damaged event can go unnoticed".to_owned());
    }
    if server.variable("wsrep_on") == "ON" {
        warn("galera", "Galera's other nodes apply commits later, so fills must read only this node".to_owned());
    }
    if let Binlog::Enabled { included, ignored, .. } = &server.binlog
        && !(included.is_empty() && ignored.is_empty())
    {
        let message = "binlog-do-db or binlog-ignore-db is set, so the log lacks the TRUNCATE and DDL of a session \
                       whose default database is not logged";
        warn("binlog-filter", message.to_owned());
    }
    problems
}

pub fn table_problems(server: &Server, catalog: &Catalog, settings: &Settings) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut granted = BTreeSet::new();
    let mut with_grant = |problem: Problem, name: &TableName| {
        if granted.insert(name.clone()) {
            problem.with_sql(format!("GRANT SELECT ON {} TO {};", name.quoted(), server.account()))
        } else {
            problem
        }
    };
    for (index, (rule, table)) in settings.rules.iter().zip(&catalog.tables).enumerate() {
        let problem = |code, cause: String| Problem::critical(code, format!("line {}: {cause}", rule.line));
        match (catalog.bind(index, rule), &table.defect) {
            (Ok(_), _) => {}
            (Err(cause), None | Some(Defect::OldTimes)) => problems.push(problem("rule", cause)),
            (Err(cause), Some(Defect::Denied)) => problems.push(with_grant(problem("table", cause), &table.name)),
            (Err(cause), Some(_)) => problems.push(problem("table", cause)),
        }
        if !server.logs(&table.name) {
            problems.push(problem("table", format!("binlog-do-db or binlog-ignore-db excludes {}", table.name)));
        }
        if server.logs_cascades() {
            continue;
        }
        for parent in &table.hidden_parents {
            let cause = format!("changes of {parent} cascade to {}, and the user may not read it", table.name);
            problems.push(with_grant(problem("table", cause), parent));
        }
        for cascade in &table.cascades {
            problems.push(cascade_problem(rule, &table.name, cascade));
            if !server.logs(&cascade.parent) {
                problems
                    .push(problem("table", format!("binlog-do-db or binlog-ignore-db excludes {}", cascade.parent)));
            }
        }
    }
    problems
}

/// The problem of a user whom the server has refused a stream.
pub fn replication_problem(server: &Server) -> Problem {
    Problem::critical("replication-login", "the user may not read the binlog".to_owned())
        .with_sql(format!("GRANT REPLICATION SLAVE ON *.* TO {};", server.account()))
}

fn binlog_problem(server: &Server) -> Option<Problem> {
    let problem = |message: &str| Problem::critical("binlog", message.to_owned());
    let disabled = problem("the binlog is disabled; restart the server with log-bin");
    match server.binlog {
        _ if server.variable("log_bin") == "OFF" => Some(disabled),
        Binlog::Disabled => Some(disabled),
        Binlog::Denied => Some(
            problem("the user may not read the binlog's position")
                .with_sql(format!("GRANT REPLICATION CLIENT ON *.* TO {};", server.account())),
        ),
        Binlog::Unsupported => {
            Some(problem("the binlog must be kept in numbered files, without binlog_storage_engine"))
        }
        Binlog::Enabled { .. } => None,
    }
}

fn gtid_problem(server: &Server) -> Option<Problem> {
    let mode = server.variable("gtid_mode");
    if mode == "ON" {
        return None;
    }
    let message = format!(
        "gtid_mode is {mode}. Before you enforce GTID consistency, set it to WARN for a while, and search the server's \
         log for statements that it would refuse"
    );
    let mut problem = Problem::critical("gtid", message).with_sql(
        "-- With replicas, run each of the next statements on all servers, and let them catch up, before the next.",
    );
    if server.variable("enforce_gtid_consistency") != "ON" {
        problem = problem.with_sql("SET PERSIST enforce_gtid_consistency = ON;");
    }
    for next in GTID_MODES.into_iter().skip_while(|earlier| *earlier != mode).skip(1) {
        problem = problem.with_sql(format!("SET PERSIST gtid_mode = {next};"));
    }
    Some(problem)
}

fn with_setting(mut problem: Problem, server: &Server, name: &str, value: &str) -> Problem {
    if name != "binlog_row_metadata" {
        problem.message += ". Open connections keep the old value until they reconnect";
    }
    match server.flavor() {
        Flavor::Mysql => problem.with_sql(format!("SET PERSIST {name} = '{value}';")),
        Flavor::Mariadb => {
            problem.message += ". Set it in the server's option file too";
            problem.with_sql(format!("SET GLOBAL {name} = '{value}';"))
        }
    }
}

fn cascade_problem(rule: &Rule, table: &TableName, Cascade { foreign_key, parent, origin }: &Cascade) -> Problem {
    let change = match origin {
        Origin::Delete => format!("each deletion from {parent}"),
        Origin::Update(columns) => format!("each change of ({}) in {parent}", columns.join(", ")),
    };
    let cascade = format!("line {}: {change} can cascade to {table} by the foreign key {foreign_key}", rule.line);
    if rule.accepts_cascades {
        Problem::new(Severity::Notice, "cascade", format!("{cascade}, and purges the rule's prefixes"))
    } else {
        let advice = "Let the application change those rows itself, or accept a purge each time with \
                      `purge_on_cascade = true`";
        Problem::critical("cascade", format!("{cascade}, which the log omits. {advice}"))
    }
}
