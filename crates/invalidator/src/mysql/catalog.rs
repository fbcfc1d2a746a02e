//! The rules' tables, and the foreign keys through which a change of another table can change them.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::{Action, Column, Definition, Described, TableName};
use super::server::Server;
use super::tokens::quote_name;
use super::value::Form;
use crate::Digest;
use crate::rules::{BoundRule, Rule};
use crate::source::{Position, Sample, Session};

/// These engines keep their rows on this server, and share them with no other table. A write to a MyISAM table can be
/// logged under the name of a MERGE table.
const ENGINES: [&str; 3] = ["innodb", "aria", "rocksdb"];

#[derive(PartialEq, Eq)]
pub struct Catalog {
    /// For each rule.
    pub(super) tables: Vec<Table>,
}

#[derive(PartialEq, Eq)]
pub(super) struct Table {
    pub(super) name: TableName,
    pub(super) defect: Option<Defect>,
    /// The columns that the rule's keys need.
    pub(super) columns: Vec<Column>,
    pub(super) cascades: Vec<Cascade>,
    /// The parents whose own foreign keys the user may not read.
    pub(super) hidden_parents: BTreeSet<TableName>,
}

/// Why the log cannot show a table's keys.
#[derive(PartialEq, Eq)]
pub(super) enum Defect {
    Missing,
    Denied,
    View,
    Engine(String),
    OldTimes,
}

/// A change of `parent` that can change the rule's table, directly or through further cascades.
#[derive(PartialEq, Eq)]
pub(super) struct Cascade {
    pub(super) foreign_key: String,
    pub(super) parent: TableName,
    pub(super) origin: Origin,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Delete,
    /// An update of any of these columns.
    Update(Vec<String>),
}

impl Catalog {
    /// # Errors
    /// The tables that must be described first.
    pub fn new(
        rules: &[Rule],
        default_schema: &str,
        described: &BTreeMap<TableName, Described>,
    ) -> Result<Catalog, BTreeSet<TableName>> {
        let mut unknown = BTreeSet::new();
        let mut find = |name: &TableName| {
            let found = described.get(name);
            if found.is_none() {
                unknown.insert(name.clone());
            }
            found.unwrap_or(&Described::Missing)
        };
        let tables = rules.iter().map(|rule| Table::new(rule, default_schema, &mut find)).collect();
        if unknown.is_empty() { Ok(Catalog { tables }) } else { Err(unknown) }
    }

    /// The server keeps its log for as long as it likes, and refuses a stream whose start it has removed.
    pub fn session(&self, server: &Server, present: Sample, is_complete: bool) -> Session {
        let identity = Digest::of(["mysql", &server.identity()]);
        let schemas = self.tables.iter().map(|table| Digest::of(table.fingerprint(server))).collect();
        Session { identity, schemas, oldest: Position(0), fallback: None, present, is_complete }
    }

    /// # Errors
    /// Why the rule does not suit its table.
    pub fn bind(&self, index: usize, rule: &Rule) -> Result<BoundRule, String> {
        let table = &self.tables[index];
        let name = &table.name;
        match &table.defect {
            None => BoundRule::new(rule, |name| table.column(name).map(|column| column.kind)),
            Some(_) if name.schema.is_empty() => Err(format!("write DATABASE{name}, or name a database in the URL")),
            Some(Defect::Missing) => Err(format!("the table {name} does not exist")),
            Some(Defect::Denied) => Err(format!("the table {name} does not exist, or the user may not read it")),
            Some(Defect::View) => Err(format!("{name} is a view; name the tables that it reads")),
            Some(Defect::Engine(engine)) => {
                Err(format!("{name} has the engine {engine}, whose changes the log may lack; convert it to InnoDB"))
            }
            Some(Defect::OldTimes) => {
                Err(format!("{name} has times in the format of MariaDB 5.3; rebuild it with ALTER TABLE … FORCE"))
            }
        }
    }

    /// Reads the columns of a rule that suits its table, in the forms that the rule expects.
    pub fn sample_query(&self, index: usize, rule: &Rule, row_count: usize) -> String {
        let table = &self.tables[index];
        let expression_of = |name: &str| {
            let quoted = quote_name(name);
            match table.column(name).and_then(|column| column.form) {
                Some(Form::Binary) => format!("CONCAT('\\\\x', LOWER(HEX({quoted})))"),
                // The sum has no padding, and makes a number of a bit.
                Some(Form::Signed | Form::Unsigned | Form::Bit | Form::Decimal) => format!("{quoted} + 0"),
                _ => quoted,
            }
        };
        // A constant key needs no column.
        let expressions: Vec<String> = rule.columns().into_iter().map(expression_of).chain(["1".to_owned()]).collect();
        format!("SELECT {} FROM {} LIMIT {row_count}", expressions.join(", "), table.name.quoted())
    }
}

impl Table {
    fn new<'a>(rule: &Rule, default_schema: &str, find: &mut impl FnMut(&TableName) -> &'a Described) -> Table {
        let (schema, table) = rule.table.split_once('.').unwrap_or((default_schema, &rule.table));
        let name = TableName { schema: schema.to_owned(), table: table.to_owned() };
        let mut table =
            Table { name, defect: None, columns: Vec::new(), cascades: Vec::new(), hidden_parents: BTreeSet::new() };
        match find(&table.name) {
            Described::Missing => table.defect = Some(Defect::Missing),
            Described::Denied => table.defect = Some(Defect::Denied),
            Described::View => table.defect = Some(Defect::View),
            Described::Table(definition) => {
                if !ENGINES.contains(&definition.engine.as_str()) {
                    table.defect = Some(Defect::Engine(definition.engine.clone()));
                } else if definition.has_old_times {
                    table.defect = Some(Defect::OldTimes);
                }
                let needed: Vec<String> = rule.columns().into_iter().map(str::to_lowercase).collect();
                table.columns.extend(definition.columns.iter().filter(|column| needed.contains(&column.name)).cloned());
                table.find_cascades(definition, find);
            }
        }
        table
    }

    pub(super) fn column(&self, name: &str) -> Option<&Column> {
        let name = name.to_lowercase();
        self.columns.iter().find(|column| column.name == name)
    }

    /// Follows the foreign keys upwards, from each change of a child to the changes of its parents that can cause it.
    fn find_cascades<'a>(&mut self, own: &'a Definition, find: &mut impl FnMut(&TableName) -> &'a Described) {
        let any_update = Origin::Update(own.foreign_keys.iter().flat_map(|key| key.columns.clone()).collect());
        let mut effects = vec![(own, Origin::Delete), (own, any_update)];
        let mut visited = BTreeSet::new();
        while let Some((child, effect)) = effects.pop() {
            for key in &child.foreign_keys {
                let mut origins = Vec::new();
                match &effect {
                    Origin::Delete if key.on_delete == Action::Cascade => origins.push(Origin::Delete),
                    Origin::Update(columns) if key.columns.iter().any(|column| columns.contains(column)) => {
                        if key.on_delete == Action::Set {
                            origins.push(Origin::Delete);
                        }
                        if key.on_update != Action::Restrict {
                            origins.push(Origin::Update(key.parent_columns.clone()));
                        }
                    }
                    Origin::Delete | Origin::Update(_) => {}
                }
                for origin in origins {
                    if !visited.insert((key.parent.clone(), origin.clone())) {
                        continue;
                    }
                    let cascade_of =
                        |origin| Cascade { foreign_key: key.name.clone(), parent: key.parent.clone(), origin };
                    self.cascades.push(cascade_of(origin.clone()));
                    match find(&key.parent) {
                        Described::Table(parent) => {
                            if let (Origin::Delete, Some(row_end)) = (&origin, &parent.row_end) {
                                self.cascades.push(cascade_of(Origin::Update(vec![row_end.clone()])));
                            }
                            effects.push((parent, origin));
                        }
                        Described::Denied => {
                            self.hidden_parents.insert(key.parent.clone());
                        }
                        Described::View | Described::Missing => {}
                    }
                }
            }
        }
    }

    /// The properties that decide how events become keys and purges. The log shows every other change of the table.
    fn fingerprint(&self, server: &Server) -> Vec<String> {
        let mut parts = vec![self.name.to_string(), (self.defect.is_none() && server.logs(&self.name)).to_string()];
        parts.extend(self.columns.iter().map(|column| format!("{} {}", column.name, column.declaration)));
        for Cascade { parent, origin, .. } in &self.cascades {
            let columns = if let Origin::Update(columns) = origin { columns.join(" ") } else { String::new() };
            parts.push(format!("{parent} {} {} {columns}", server.logs(parent), server.logs_cascades()));
        }
        parts
    }
}
