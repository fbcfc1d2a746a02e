//! A finding about the database, with the SQL that solves it.

use crate::admin::check::Severity;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `run` does not start with a critical problem.
    pub severity: Severity,
    pub code: &'static str,
    pub message: String,
    sql: Vec<String>,
    /// Statements that lock PostgreSQL's tables, and are harmless only together.
    pub(crate) transaction: Vec<String>,
}

impl Problem {
    pub fn new(severity: Severity, code: &'static str, message: String) -> Problem {
        Problem { severity, code, message, sql: Vec::new(), transaction: Vec::new() }
    }

    pub fn with_sql(mut self, statement: impl Into<String>) -> Problem {
        self.sql.push(statement.into());
        self
    }

    /// Can rows change without the stream showing it? Other problems of a table only cause purges.
    pub fn hides_changes(&self) -> bool {
        matches!(self.code, "table" | "publication" | "binlog" | "gtid")
    }

    /// Should an invalidator that has started continue? Stopping would make a slot's log grow, or leave keys stale that
    /// a purge can delete.
    pub fn refuses_only_the_start(&self) -> bool {
        matches!(self.code, "unlimited-log" | "row-format")
    }

    pub(crate) fn with_transaction(mut self, statement: String) -> Problem {
        self.transaction.push(statement);
        self
    }

    pub(crate) fn critical(code: &'static str, message: String) -> Problem {
        Problem::new(Severity::Critical, code, message)
    }
}

/// The statements that solve the problems. The timeout keeps the application from queueing behind a lock that waits.
pub fn script(problems: &[Problem]) -> Vec<&str> {
    let mut statements: Vec<&str> = problems.iter().flat_map(|problem| &problem.sql).map(String::as_str).collect();
    let transaction: Vec<&str> = problems.iter().flat_map(|problem| &problem.transaction).map(String::as_str).collect();
    if !transaction.is_empty() {
        statements.extend(["BEGIN;", "SET LOCAL lock_timeout = '2s';"]);
        statements.extend(transaction);
        statements.push("COMMIT;");
    }
    statements
}
