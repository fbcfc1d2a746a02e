//! Which rules a change of a table concerns, and the keys or purges that follow from it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::catalog::{Catalog, Origin, Table};
use super::definition::TableName;
use super::event::RowsEvent;
use super::rows::{Change, Layout, LoggedColumn, TableMap, for_each_change};
use super::value::Form;
use crate::follower::DecodeError;
use crate::rules::{BoundRule, Rendered, Rule, Value};
use crate::source::{Cause, Changes};

/// The server's own database, whose tables cannot have triggers. Managed services write their heartbeats there.
const SYSTEM_SCHEMA: &str = "mysql";
const SHAPES_MAX: usize = 1024;

pub(super) struct Tables {
    rules: Vec<TableRule>,
    /// By the folded name of each table that concerns a rule.
    interests: BTreeMap<TableName, Vec<Interest>>,
    /// By the IDs of the present transaction's table maps. None for a table that concerns no rule.
    mapped: BTreeMap<u64, Option<Mapped>>,
    /// The tables of recent statements.
    shapes: BTreeMap<TableName, Shape>,
    logs_cascades: bool,
}

/// The kind of a table that a statement names, as the server has reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Writing it changes no other table, except by foreign keys.
    Plain,
    /// The table has triggers, or the user cannot see whether it does.
    Triggering,
    /// A view, or a table that the user cannot see.
    Unknown,
}

struct TableRule {
    /// None if the rule does not suit its table.
    bound: Option<BoundRule>,
    /// The name and the form of each of [`Rule::columns`].
    columns: Vec<(String, Form)>,
}

struct Interest {
    rule: usize,
    /// None for the rule's own table.
    cascade: Option<Origin>,
}

/// A table as its present map describes it.
struct Mapped {
    layouts: Vec<Layout>,
    uses: Vec<Use>,
}

enum Use {
    Keys {
        rule: usize,
        columns: Vec<KeyColumn>,
    },
    /// The map lacks something that the rule needs.
    Purge {
        rule: usize,
    },
    CascadeOfDelete {
        rule: usize,
    },
    /// `columns` has indexes into the row.
    CascadeOfUpdate {
        rule: usize,
        columns: Vec<usize>,
    },
}

struct KeyColumn {
    index: usize,
    form: Form,
    layout: Layout,
    labels: Vec<u8>,
}

/// The converted values of one row's key columns.
#[derive(Default)]
struct Converted {
    bytes: Vec<u8>,
    values: Vec<Result<Range<usize>, Value<'static>>>,
}

impl Tables {
    pub(super) fn new(rules: &[Rule], catalog: &Catalog, logs_cascades: bool) -> Tables {
        let mut interests: BTreeMap<TableName, Vec<Interest>> = BTreeMap::new();
        for (rule, table) in catalog.tables.iter().enumerate() {
            interests.entry(table.name.folded()).or_default().push(Interest { rule, cascade: None });
            for cascade in &table.cascades {
                let interest = Interest { rule, cascade: Some(cascade.origin.clone()) };
                interests.entry(cascade.parent.folded()).or_default().push(interest);
            }
        }
        let table_rule = |(index, (rule, table)): (usize, (&Rule, &Table))| {
            let columns = rule.columns().into_iter().filter_map(|name| table.column(name));
            let columns = columns.filter_map(|column| Some((column.name.clone(), column.form?))).collect();
            TableRule { bound: catalog.bind(index, rule).ok(), columns }
        };
        let rules = rules.iter().zip(&catalog.tables).enumerate().map(table_rule).collect();
        Tables { rules, interests, mapped: BTreeMap::new(), shapes: BTreeMap::new(), logs_cascades }
    }

    pub(super) fn all_rules(&self) -> Range<usize> {
        0..self.rules.len()
    }

    pub(super) fn handle_map(&mut self, body: &[u8]) -> Result<(), DecodeError> {
        let map = TableMap::parse(body).ok_or(DecodeError("a table map is malformed"))?;
        let interests = self.interests.get(&map.name.folded()).into_iter().flatten();
        let interests: Vec<&Interest> =
            interests.filter(|interest| interest.cascade.is_none() || !self.logs_cascades).collect();
        let mapped = (!interests.is_empty()).then(|| {
            let columns = map.columns().unwrap_or_default();
            let uses = interests.iter().map(|interest| self.use_of(interest, &columns)).collect();
            Mapped { layouts: columns.iter().map(|column| column.layout).collect(), uses }
        });
        self.mapped.insert(map.table_id, mapped);
        Ok(())
    }

    pub(super) fn forget_maps(&mut self) {
        self.mapped.clear();
    }

    pub(super) fn concerns_a_rule(&self, event: &RowsEvent) -> Result<bool, DecodeError> {
        match self.mapped.get(&event.table_id) {
            Some(mapped) => Ok(mapped.is_some()),
            // MariaDB can end a statement with such an event.
            None if event.is_empty() => Ok(false),
            None => Err(DecodeError("rows have no table map")),
        }
    }

    pub(super) fn handle_rows(&self, event: &RowsEvent, changes: &mut Changes) {
        let Some(Some(mapped)) = self.mapped.get(&event.table_id) else { return };
        let mut old_values = Converted::default();
        let mut new_values = Converted::default();
        let decoded = for_each_change(event, &mapped.layouts, |change| {
            for table_use in &mapped.uses {
                if let Use::Keys { rule, columns } = table_use {
                    self.add_keys(*rule, columns, &change, [&mut old_values, &mut new_values], changes);
                }
                changes.purges.extend(table_use.purge_for(&change));
            }
        });
        if decoded.is_none() {
            changes.purges.extend(mapped.uses.iter().map(|table_use| (table_use.rule(), Cause::UnknownKeys)));
        }
    }

    /// The rules whose own table is among these tables, or in one of these databases.
    pub(super) fn rules_of(&self, tables: &[TableName], schemas: &[String]) -> Vec<usize> {
        let tables: Vec<TableName> = tables.iter().map(TableName::folded).collect();
        let schemas: Vec<String> = schemas.iter().map(|schema| schema.to_lowercase()).collect();
        let is_named = |name: &TableName| {
            schemas.iter().any(|schema| may_be(schema, &name.schema))
                || tables.iter().any(|table| may_be(&table.schema, &name.schema) && may_be(&table.table, &name.table))
        };
        let interests = self.interests.iter().filter(|(name, _)| is_named(name)).flat_map(|(_, interests)| interests);
        interests.filter(|interest| interest.cascade.is_none()).map(|interest| interest.rule).collect()
    }

    /// The rules whose rows a statement could change.
    ///
    /// # Errors
    /// The tables whose shapes must be looked up first.
    pub(super) fn rules_written_by(
        &self,
        written: &[TableName],
        read: &[TableName],
    ) -> Result<Vec<usize>, Vec<TableName>> {
        let shape_of = |name: &TableName| match name.schema.as_str() {
            SYSTEM_SCHEMA => Some(Shape::Plain),
            _ => self.shapes.get(name).copied(),
        };
        let all = || written.iter().chain(read);
        if all().any(|name| shape_of(name).is_none()) {
            return Err(all().cloned().collect());
        }
        // A view that is only read can still call a stored function.
        let is_direct = written.iter().all(|name| shape_of(name) == Some(Shape::Plain))
            && read.iter().all(|name| shape_of(name) != Some(Shape::Unknown));
        if !is_direct {
            return Ok(self.all_rules().collect());
        }
        let interests = written.iter().filter_map(|name| self.interests.get(&name.folded())).flatten();
        Ok(interests.map(|interest| interest.rule).collect())
    }

    pub(super) fn handle_shapes(&mut self, shapes: Vec<(TableName, Shape)>) {
        if self.shapes.len() > SHAPES_MAX {
            self.shapes.clear();
        }
        self.shapes.extend(shapes);
    }

    pub(super) fn forget_shapes(&mut self) {
        self.shapes.clear();
    }

    /// A new table or a grant can reveal that a table is plain.
    pub(super) fn forget_doubtful_shapes(&mut self) {
        self.shapes.retain(|_, shape| *shape == Shape::Plain);
    }

    fn use_of(&self, &Interest { rule, ref cascade }: &Interest, columns: &[LoggedColumn]) -> Use {
        let find = |name: &String| columns.iter().position(|column| is_named(column, name));
        let key_column = |(name, form): &(String, Form)| {
            let index = find(name)?;
            Some(KeyColumn {
                index,
                form: *form,
                layout: columns[index].layout,
                labels: columns[index].labels.to_vec(),
            })
        };
        let table_use = match cascade {
            None if self.rules[rule].bound.is_none() => None,
            None => {
                let columns: Option<_> = self.rules[rule].columns.iter().map(key_column).collect();
                columns.map(|columns| Use::Keys { rule, columns })
            }
            Some(Origin::Delete) => Some(Use::CascadeOfDelete { rule }),
            Some(Origin::Update(names)) => {
                let columns: Option<_> = names.iter().map(find).collect();
                columns.map(|columns| Use::CascadeOfUpdate { rule, columns })
            }
        };
        table_use.unwrap_or(Use::Purge { rule })
    }

    fn add_keys(
        &self,
        rule: usize,
        columns: &[KeyColumn],
        change: &Change,
        [old_values, new_values]: [&mut Converted; 2],
        changes: &mut Changes,
    ) {
        let Some(bound) = &self.rules[rule].bound else { return };
        let templates = 0..bound.rule.templates.len();
        match *change {
            Change::Insert { new: row } | Change::Delete { old: row } => {
                new_values.convert(columns, row);
                for template in templates {
                    changes.add(rule, new_values.render(bound, template));
                }
            }
            Change::Update { old, new } => {
                old_values.convert(columns, old);
                new_values.convert(columns, new);
                for template in templates {
                    changes.add_update(rule, old_values.render(bound, template), new_values.render(bound, template));
                }
            }
        }
    }
}

impl Use {
    fn rule(&self) -> usize {
        match *self {
            Use::Keys { rule, .. }
            | Use::Purge { rule }
            | Use::CascadeOfDelete { rule }
            | Use::CascadeOfUpdate { rule, .. } => rule,
        }
    }

    fn purge_for(&self, change: &Change) -> Option<(usize, Cause)> {
        let cause = match (self, change) {
            (Use::Purge { .. }, _) => Cause::UnknownKeys,
            (Use::CascadeOfDelete { .. }, Change::Delete { .. }) => Cause::Cascade,
            (Use::CascadeOfUpdate { columns, .. }, Change::Update { old, new })
                if columns.iter().any(|&index| old[index] != new[index]) =>
            {
                Cause::Cascade
            }
            _ => return None,
        };
        Some((self.rule(), cause))
    }
}

impl Converted {
    fn convert(&mut self, columns: &[KeyColumn], row: &[Value]) {
        self.bytes.clear();
        self.values.clear();
        for column in columns {
            let start = self.bytes.len();
            let value = match row[column.index] {
                Value::Present(stored) => {
                    match column.form.convert(column.layout, &column.labels, stored, &mut self.bytes) {
                        Some(()) => Ok(start..self.bytes.len()),
                        None => Err(Value::Unknown),
                    }
                }
                Value::Null => Err(Value::Null),
                Value::Unknown => Err(Value::Unknown),
            };
            self.values.push(value);
        }
    }

    fn render(&self, rule: &BoundRule, template: usize) -> Rendered {
        rule.render(template, |column| match &self.values[column] {
            Ok(range) => Value::Present(&self.bytes[range.clone()]),
            Err(absent) => *absent,
        })
    }
}

/// `name` is in lower case.
fn is_named(column: &LoggedColumn, name: &str) -> bool {
    if name.is_ascii() {
        column.name.eq_ignore_ascii_case(name.as_bytes())
    } else {
        String::from_utf8_lossy(column.name).to_lowercase() == name
    }
}

/// A statement is in its client's character set, so its names are reliable only as far as they are ASCII.
fn may_be(in_statement: &str, name: &str) -> bool {
    in_statement == name || (!in_statement.is_ascii() && !name.is_ascii())
}
