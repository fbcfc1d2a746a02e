//! Reads a statement that is logged as text, to find out which tables it could change. Whatever is not understood could
//! change all of them.

use super::definition::TableName;
use super::event::Query;
use super::tokens::{Token, Tokens};
use crate::source::Cause;

/// The server's own limit for a join is 61.
const TABLES_MAX: usize = 64;
const DEPTH_MAX: usize = 64;
/// The words that name the subject of `CREATE`, `ALTER`, `DROP` or `RENAME`.
const OBJECTS: &str = "TABLE TABLES DATABASE SCHEMA VIEW TRIGGER FUNCTION PROCEDURE PACKAGE EVENT INDEX USER ROLE \
                       SERVER TABLESPACE SEQUENCE INSTANCE LIBRARY REFERENCE";
/// Before a parenthesis, these are keywords or built-in functions. Any other word may be a stored function, which can
/// change every table.
const BUILT_INS: &str = "AND AS BETWEEN BY ELSE EXISTS IN INDEX KEY NOT ON OR SELECT THEN UNION VALUE VALUES WHEN \
                         WHERE ABS AVG BIT_XOR CAST CHAR COALESCE CONCAT CONCAT_WS CONV CONVERT COUNT CRC32 CURDATE \
                         CURRENT_TIMESTAMP DATE DATE_ADD DATE_FORMAT DATE_SUB FLOOR FROM_UNIXTIME GREATEST HEX IF \
                         IFNULL ISNULL LAST_INSERT_ID LEAST LENGTH LOWER LPAD MAX MD5 MIN NAME_CONST NOW NULLIF RAND \
                         REPLACE ROUND ROW SHA1 SUBSTRING SUM SYSDATE UNHEX UNIX_TIMESTAMP UPPER UTC_TIMESTAMP UUID";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    Begin,
    /// `COMMIT`, or the `ROLLBACK` of a transaction whose changes cannot be undone.
    End,
    XaStart,
    /// The steps after `XA START` have the transaction's XID.
    XaEnd(String),
    XaCommit(String),
    XaRollback(String),
    /// Changes no row, and no way in which another statement does.
    Harmless,
    /// DDL, with the tables and databases whose rows it can change or remove.
    Definition {
        tables: Vec<TableName>,
        schemas: Vec<String>,
        cause: Cause,
    },
    /// Changes only `written`, unless a table has triggers, or is a view.
    Write {
        written: Vec<TableName>,
        read: Vec<TableName>,
    },
    Opaque,
}

impl Statement {
    pub(super) fn parse(query: &Query) -> Statement {
        let text = String::from_utf8_lossy(&query.text);
        let schema = String::from_utf8_lossy(query.schema);
        match parse(&mut Tokens::new(&text, query.dialect), &schema) {
            // In some other character sets, a part of a character can look like a quote or a backslash.
            Some(Statement::Write { .. }) if *text.as_bytes() != *query.text => Statement::Opaque,
            statement => statement.unwrap_or(Statement::Opaque),
        }
    }
}

fn parse(tokens: &mut Tokens, schema: &str) -> Option<Statement> {
    // MariaDB's `SET STATEMENT variable = value FOR` only precedes a statement.
    while tokens.take_any("SET") {
        if !tokens.take_any("STATEMENT") {
            return tokens.take_any("PASSWORD DEFAULT").then_some(Statement::Harmless);
        }
        tokens.find(|token| token.is_any("FOR"))?;
    }
    let verb = tokens.take_name()?.to_ascii_uppercase();
    match verb.as_str() {
        "BEGIN" => Some(Statement::Begin),
        "ROLLBACK" if tokens.take_any("TO") => Some(Statement::Harmless),
        "COMMIT" | "ROLLBACK" => Some(Statement::End),
        "XA" => parse_xa(tokens),
        "SAVEPOINT" | "RELEASE" | "GRANT" | "REVOKE" | "FLUSH" | "OPTIMIZE" => Some(Statement::Harmless),
        // MariaDB also analyzes a write by executing it.
        "ANALYZE" => tokens.take_any("TABLE TABLES").then_some(Statement::Harmless),
        "TRUNCATE" => {
            tokens.take_any("TABLE");
            Some(definition(vec![TableName::take(tokens, schema)?], Cause::Truncate))
        }
        "CREATE" | "ALTER" | "DROP" | "RENAME" | "REPAIR" => parse_definition(tokens, &verb, schema),
        "INSERT" | "REPLACE" | "LOAD" => {
            if verb == "LOAD" {
                tokens.find(|token| token.is_any("TABLE"))?;
            }
            tokens.skip_all("LOW_PRIORITY DELAYED HIGH_PRIORITY IGNORE INTO");
            let written = vec![TableName::take(tokens, schema)?];
            Some(Statement::Write { written, read: take_tables(tokens, schema, Clause::Other)? })
        }
        "UPDATE" | "DELETE" => {
            tokens.skip_all("LOW_PRIORITY QUICK IGNORE");
            let clause = if verb == "UPDATE" { Clause::Tables } else { Clause::Other };
            Some(Statement::Write { written: take_tables(tokens, schema, clause)?, read: Vec::new() })
        }
        _ => None,
    }
}

/// Both servers log an XID in one form, `X'GTRID',X'BQUAL',FORMAT`.
fn parse_xa(tokens: &mut Tokens) -> Option<Statement> {
    let step = tokens.take_name()?.to_ascii_uppercase();
    let xid = tokens.rest().trim().to_ascii_lowercase();
    match step.as_str() {
        "START" => Some(Statement::XaStart),
        "END" => Some(Statement::XaEnd(xid)),
        "COMMIT" => Some(Statement::XaCommit(xid)),
        "ROLLBACK" => Some(Statement::XaRollback(xid)),
        _ => None,
    }
}

fn parse_definition(tokens: &mut Tokens, verb: &str, schema: &str) -> Option<Statement> {
    let only_creates = verb == "CREATE" && !tokens.take_any("OR");
    let mut is_temporary = false;
    let object = loop {
        match tokens.next()? {
            // The name of a definer could be that of an object.
            Token::Symbol('=' | '@') => drop(tokens.next()),
            token if token.is_any(OBJECTS) => break token,
            token => is_temporary |= token.is_any("TEMPORARY"),
        }
    };
    tokens.skip_all("IF NOT EXISTS");
    if object.is_any("VIEW TRIGGER FUNCTION PROCEDURE PACKAGE") {
        return Some(definition(Vec::new(), Cause::SchemaChanged));
    }
    if object.is_any("DATABASE SCHEMA") && !only_creates && verb != "ALTER" {
        let schemas = vec![tokens.take_name()?];
        return Some(Statement::Definition { tables: Vec::new(), schemas, cause: Cause::SchemaChanged });
    }
    if !object.is_any("TABLE TABLES") {
        return Some(Statement::Harmless);
    }
    let mut tables = vec![TableName::take(tokens, schema)?];
    if verb == "CREATE" {
        // In row format, the query of a new table is replaced by its rows.
        if tokens.any(|token| token.is_any("SELECT")) {
            return None;
        }
        return Some(if only_creates { Statement::Harmless } else { definition(tables, Cause::SchemaChanged) });
    }
    if is_temporary {
        return Some(Statement::Harmless);
    }
    while let Some(token) = tokens.next() {
        let precedes_table = match verb {
            "ALTER" => token.is_any("TABLE") || (token.is_any("RENAME") && !tokens.take_any("COLUMN INDEX KEY")),
            _ => token.is_any("TO") || token == Token::Symbol(','),
        };
        if precedes_table {
            tokens.take_any("TO AS");
            tokens.take_symbol('=');
            tables.push(TableName::take(tokens, schema)?);
        }
    }
    Some(definition(tables, Cause::SchemaChanged))
}

fn definition(tables: Vec<TableName>, cause: Cause) -> Statement {
    Statement::Definition { tables, schemas: Vec::new(), cause }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// A table follows each comma. This may last too long, which only adds names that are no tables.
    Tables,
    Other,
}

/// The tables that the rest of a statement names. None if it has a derived table, or may call a stored function.
fn take_tables(tokens: &mut Tokens, schema: &str, mut clause: Clause) -> Option<Vec<TableName>> {
    let mut tables = Vec::new();
    let mut outer_clauses = Vec::new();
    let mut expects_table = clause == Clause::Tables;
    loop {
        if std::mem::take(&mut expects_table) {
            tables.push(TableName::take(tokens, schema)?);
        }
        if tables.len() > TABLES_MAX || outer_clauses.len() > DEPTH_MAX {
            return None;
        }
        let Some(token) = tokens.next() else { return Some(tables) };
        let is_called = tokens.peek() == Some(Token::Symbol('('));
        match token {
            Token::Symbol('(') => outer_clauses.push(std::mem::replace(&mut clause, Clause::Other)),
            Token::Symbol(')') => clause = outer_clauses.pop()?,
            Token::Symbol(',') => expects_table = clause == Clause::Tables,
            // A qualified name is no keyword and no built-in function.
            Token::Symbol('.') => {
                if tokens.take_name().is_some() && tokens.peek() == Some(Token::Symbol('(')) {
                    return None;
                }
            }
            _ if token.is_any("FROM JOIN STRAIGHT_JOIN TABLE")
                || (token.is_any("USING") && clause == Clause::Tables) =>
            {
                clause = Clause::Tables;
                expects_table = true;
            }
            // A hint such as `USE INDEX FOR ORDER BY` does not end the list of tables.
            _ if token.is_any("FOR") => tokens.skip_all("JOIN ORDER GROUP"),
            _ if token.is_any("WHERE SET UPDATE ORDER GROUP") => clause = Clause::Other,
            _ if is_called && token.name().is_some() && !token.is_any(BUILT_INS) => return None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysql::tokens::Dialect;

    /// The effect of a statement, in short.
    fn effect(text: &[u8], sql_mode: u64) -> String {
        let names = |tables: &[TableName]| tables.iter().map(TableName::to_string).collect::<Vec<_>>().join(" ");
        match Statement::parse(&Query { schema: b"d", dialect: Dialect::of_sql_mode(sql_mode), text: text.into() }) {
            Statement::Definition { tables, schemas, .. } => format!("defines {}{}", names(&tables), schemas.concat()),
            Statement::Write { written, read } => format!("writes {}, reads {}", names(&written), names(&read)),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn ddl_names_only_the_tables_that_it_changes() {
        for (text, expected) in [
            ("/* app */ truncate `a``b`", "defines d.a`b"),
            ("ALTER TABLE e . t ADD u int REFERENCES v (id), RENAME COLUMN w TO x, RENAME TO y", "defines e.t d.y"),
            ("ALTER TABLE p EXCHANGE PARTITION q WITH TABLE t", "defines d.p d.t"),
            ("RENAME /* gh-ost */ TABLE t TO _t_del, _t_gho TO t", "defines d.t d._t_del d._t_gho d.t"),
            ("DROP TABLE IF EXISTS `t`,`u` /* generated by server */", "defines d.t d.u"),
            ("/*!40000 ALTER TABLE t DISABLE KEYS */", "defines d.t"),
            ("SET STATEMENT max_statement_time=60 FOR TRUNCATE TABLE t", "defines d.t"),
            ("-- note\nCREATE OR REPLACE TABLE t LIKE u", "defines d.t"),
            ("DROP SCHEMA IF EXISTS e", "defines e"),
            ("CREATE DEFINER=user@server TRIGGER x AFTER INSERT ON t FOR EACH ROW DELETE FROM u", "defines "),
            ("CREATE TABLE IF NOT EXISTS t (id int)", "Harmless"),
            ("DROP /*!40005 TEMPORARY */ TABLE t", "Harmless"),
            ("CREATE UNIQUE INDEX i ON t (id)", "Harmless"),
            ("GRANT SELECT ON TABLE t TO u", "Harmless"),
            ("ROLLBACK TO `s`", "Harmless"),
            ("CREATE TABLE t AS SELECT f()", "Opaque"),
            ("INVENT t", "Opaque"),
        ] {
            assert_eq!(effect(text.as_bytes(), 0), expected, "{text}");
        }
        assert_eq!(effect(b"TRUNCATE \"t\"", 4), "defines d.t");
    }

    #[test]
    fn a_write_is_understood_only_if_all_its_tables_are_found() {
        for (text, expected) in [
            (
                "INSERT INTO h(a, b) VALUES (1, NOW(6)), (2, 'f(\\'') ON DUPLICATE KEY UPDATE a = 1, b = 2",
                "writes d.h, reads ",
            ),
            ("REPLACE INTO p.c SELECT COUNT(*) FROM t FORCE INDEX(`PRIMARY`) WHERE (a > 1)", "writes p.c, reads d.t"),
            ("UPDATE IGNORE t x, u JOIN v ON x.set = v.b, w SET a = 1, b = 2", "writes d.t d.u d.v d.w, reads "),
            ("DELETE x FROM t x WHERE a IN (SELECT b FROM u, v)", "writes d.t d.u d.v, reads "),
            ("LOAD DATA LOCAL INFILE 'f' IGNORE INTO TABLE `t` FIELDS TERMINATED BY ',' (`a`)", "writes d.t, reads "),
            ("REPLACE INTO c SELECT CRC32(convert(`a` using utf8mb4)) FROM t ORDER BY a, b", "writes d.c, reads d.t"),
            ("DELETE FROM t USING t USE INDEX FOR ORDER BY (i), u", "writes d.t d.t d.u, reads "),
            ("ANALYZE UPDATE t SET a = 1", "Opaque"),
            ("UPDATE t SET a = f (1)", "Opaque"),
            ("UPDATE t SET a = e.now()", "Opaque"),
            ("UPDATE t SET a = `now`()", "Opaque"),
            ("UPDATE (t, u) SET a = 1", "Opaque"),
            ("SELECT `d`.`f`()", "Opaque"),
        ] {
            assert_eq!(effect(text.as_bytes(), 0), expected, "{text}");
        }
        assert_eq!(effect(b"UPDATE t SET a = '\\', b = f()", 1 << 20), "Opaque");
        assert_eq!(effect(b"UPDATE t SET a = '\x81\\', b = f()", 0), "Opaque");
    }
}
