//! What the database says about itself and the rules' tables, as the results of server.sql and catalog.sql.

use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::rules::{BoundRule, ColumnKind, Rule};
use crate::source::{Position, Sample, Session};
use crate::{Digest, Settings};

/// The name of the invalidator's connections in `pg_stat_activity` and `pg_stat_replication`.
pub const APPLICATION_NAME: &str = "russet_invalidator";
/// Its parameter is the name of the slot.
pub const SERVER_QUERY: &str = include_str!("server.sql");

const CATALOG_QUERY: &str = include_str!("catalog.sql");
/// Publications can contain whole schemas from version 15 on.
const SCHEMA_MEMBERS: &str =
    "UNION ALL SELECT n.oid, n.pnpubid, NULL, n.pnnspid, false, false FROM pg_publication_namespace n";

#[derive(Clone, Debug, Deserialize)]
pub struct Server {
    /// As in 150004.
    pub version: u32,
    /// Quoted for SQL.
    pub user: String,
    pub database: String,
    pub(super) encoding: String,
    pub(super) wal_level: String,
    pub(super) keep_size: Option<String>,
    pub(super) synchronous_commit: String,
    pub(super) synchronous_standby_names: String,
    pub system_id: String,
    /// None on a standby.
    pub timeline: Option<String>,
    pub(super) has_free_slot: bool,
    pub slot: Option<Slot>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Slot {
    pub(super) database: Option<String>,
    pub(super) plugin: Option<String>,
    pub active_pid: Option<i32>,
    confirmed: Option<String>,
    pub retained_bytes: Option<u64>,
    pub is_lost: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Catalog {
    pub(super) publication: Option<Publication>,
    /// For each rule.
    pub(super) tables: Vec<Option<Table>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Publication {
    oid: u32,
    /// The transaction that has last altered its options.
    version: String,
    pub(super) has_all_tables: bool,
    pub(super) has_all_operations: bool,
    pub(super) is_via_root: bool,
    pub(super) has_generated_columns: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    /// The table itself, and then its partitions and children.
    pub(super) relations: Vec<Relation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    /// The transaction that has last altered the column. `ALTER TYPE ... USING` rewrites values without logging them.
    version: String,
    type_oid: u32,
    base_type: String,
    is_deterministic: bool,
    pub(super) is_nullable: bool,
    /// Empty, `s` for a stored generated column, or `v` for a virtual one.
    pub(super) generated: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Relation {
    pub(super) oid: u32,
    /// Qualified and quoted for SQL.
    pub(super) name: String,
    /// `r` for a table, and `p` for a partitioned one.
    pub(super) kind: String,
    pub(super) is_logged: bool,
    pub(super) has_primary_key: bool,
    pub(super) has_full_identity: bool,
    /// The columns of the index that is the replica identity.
    pub(super) identity: Vec<String>,
    /// The catalog rows that add it to the publication. They differ after it has been removed and added again.
    pub(super) memberships: Vec<u32>,
    /// Does the publication omit some of its rows or columns?
    pub(super) is_filtered: bool,
    pub(super) has_other_publication: bool,
    /// Does any publication list its columns?
    pub(super) has_column_list: bool,
}

/// A rule with what the follower needs to know about its table.
pub(super) struct TableRule {
    /// None if the rule does not suit the table.
    pub(super) bound: Option<BoundRule>,
    /// The name and the type's OID for each of [`Rule::columns`].
    pub(super) columns: Vec<(String, u32)>,
}

/// Parses a log sequence number such as `16/B374D848`.
pub fn parse_position(text: &str) -> Option<Position> {
    let (high, low) = text.split_once('/')?;
    let [high, low] = [high, low].map(|half| u32::from_str_radix(half, 16).ok().map(u64::from));
    Some(Position(high? << 32 | low?))
}

pub fn format_position(position: Position) -> String {
    format!("{:X}/{:X}", position.0 >> 32, position.0 as u32)
}

impl Slot {
    /// The earliest position that the slot can replay. None while it is being created.
    pub fn confirmed(&self) -> Option<Position> {
        parse_position(self.confirmed.as_deref()?)
    }
}

impl Catalog {
    /// The query's text, and the list of its arguments.
    pub fn query(server: &Server, settings: &Settings) -> (String, String) {
        let query = CATALOG_QUERY.replace("/* schemas */", if server.version >= 150_000 { SCHEMA_MEMBERS } else { "" });
        let names = settings.rules.iter().map(|rule| rule.table.split_once('.').unwrap_or(("public", &rule.table)));
        let (schemas, tables): (Vec<String>, Vec<String>) =
            names.map(|(schema, table)| (escape_literal(schema), escape_literal(table))).unzip();
        let publication = escape_literal(&settings.publication);
        (query, format!("{publication}, ARRAY[{}]::name[], ARRAY[{}]::name[]", schemas.join(","), tables.join(",")))
    }

    /// Parses the query's result, which must describe `rule_count` tables.
    pub fn parse(json: &str, rule_count: usize) -> Option<Catalog> {
        let catalog: Catalog = serde_json::from_str(json).ok()?;
        let has_roots = catalog.tables.iter().flatten().all(|table| !table.relations.is_empty());
        (catalog.tables.len() == rule_count && has_roots).then_some(catalog)
    }

    /// The publication belongs to the identity, because the log cannot be decoded from before its creation.
    pub fn session(&self, server: &Server, oldest: Position, present: Sample, is_complete: bool) -> Session {
        let publication = self.publication.as_ref();
        let identity = Digest::of([
            &server.system_id,
            server.timeline.as_deref().unwrap_or_default(),
            &server.database,
            &publication.map(|publication| publication.oid).unwrap_or_default().to_string(),
        ]);
        let options = publication.map_or("", |publication| &publication.version);
        let schema_of = |table: &Option<Table>| Digest::of(table.iter().flat_map(|table| table.fingerprint(options)));
        let schemas = self.tables.iter().map(schema_of).collect();
        Session { identity, schemas, oldest, fallback: Some(oldest), present, is_complete }
    }

    /// # Errors
    /// Why the rule does not suit its table.
    pub fn bind(&self, index: usize, rule: &Rule) -> Result<BoundRule, String> {
        let Some(table) = &self.tables[index] else {
            return Err(format!("the table {} does not exist; write its name as the catalog does", rule.table));
        };
        BoundRule::new(rule, |name| table.column(name).map(Column::kind))
    }

    /// The name of a rule's table, quoted for SQL.
    pub fn table_name(&self, index: usize) -> Option<&str> {
        self.tables[index].as_ref().map(|table| table.root().name.as_str())
    }

    pub(super) fn table_rules(&self, rules: &[Rule]) -> Vec<TableRule> {
        let table_rule = |(index, rule): (usize, &Rule)| {
            let find = |name| self.tables[index].as_ref()?.column(name);
            let columns = rule.columns().into_iter().filter_map(find);
            let columns = columns.map(|column| (column.name.clone(), column.type_oid)).collect();
            TableRule { bound: self.bind(index, rule).ok(), columns }
        };
        rules.iter().enumerate().map(table_rule).collect()
    }
}

impl Table {
    pub(super) fn root(&self) -> &Relation {
        &self.relations[0]
    }

    pub(super) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// What changes when rows appear, vanish or change without a trace in the stream. `options` is the publication's
    /// version.
    fn fingerprint(&self, options: &str) -> Vec<String> {
        let columns = self.columns.iter().map(|column| format!("{} {}", column.name, column.version));
        let relations = self.relations.iter().map(|relation| {
            let memberships: Vec<String> = relation.memberships.iter().map(u32::to_string).collect();
            format!("{} {} {}", relation.oid, relation.is_logged, memberships.join(","))
        });
        columns.chain(relations).chain([options.to_owned()]).collect()
    }
}

impl Column {
    fn kind(&self) -> ColumnKind {
        match self.base_type.as_str() {
            "int2" | "int4" | "int8" => ColumnKind::Integer,
            "text" | "varchar" | "anyenum" if self.is_deterministic => ColumnKind::Text,
            "text" | "varchar" | "citext" => ColumnKind::CaseInsensitiveText,
            "bpchar" => ColumnKind::PaddedText,
            "uuid" => ColumnKind::Uuid,
            "date" => ColumnKind::Date,
            "bool" => ColumnKind::Boolean,
            "bytea" => ColumnKind::Binary,
            _ => ColumnKind::Other,
        }
    }
}
