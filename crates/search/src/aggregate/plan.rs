//! The pipeline with its names resolved. A row is an array of values, and a property is a slot in it. Each GROUPBY
//! starts a new array. No step overwrites a slot, so a field may be loaded at any time before its first use.

use super::arguments::{Arguments, Arrangement, Clause, Reduction};
use super::arrange::{Arrange, SortKey};
use super::expression::Expression;
use super::group::Group;
use super::hybrid::slot;
use super::reducer::{Operation, Reducer};
use super::value::{Value, Work};
use super::{ID_SLOT, PROPERTIES_MAX, SORTED_ROWS_DEFAULT, error};
use crate::arguments::{check_limit, excerpt};
use crate::query::Query;
use crate::resp::CommandError;
use crate::results::Projection;
use crate::schema::{Field, FieldId, FieldKind, KeyType, Schema};

/// From this dialect on, a JSON path yields the array of all its matches.
const ARRAY_DIALECT: u8 = 3;

pub(crate) struct Plan {
    pub(crate) loads: Vec<Load>,
    /// The number of slots of a document's row.
    pub(crate) width: usize,
    pub(crate) steps: Vec<Step>,
    /// The properties of the result, in the order of the reply.
    pub(crate) columns: Vec<Column>,
    /// For `LOAD *`: the slot in the result row that lists the names and values of all fields.
    pub(crate) all_fields: Option<usize>,
    /// The step whose number of input rows is the reply's total. If None, the total is the number of result rows.
    pub(crate) counted_step: Option<usize>,
}

pub(crate) enum Step {
    Apply { expression: Expression, slot: usize },
    Filter(Expression),
    Arrange(Arrange),
    Group(Group),
}

pub(crate) struct Column {
    pub(crate) name: Vec<u8>,
    pub(crate) slot: usize,
}

/// A slot that is filled from the document.
pub(crate) struct Load {
    pub(crate) slot: usize,
    pub(crate) source: Source,
    /// Whether a step reads the slot. Other slots are filled only for rows that pass the shard's steps.
    pub(crate) is_read: bool,
}

pub(crate) enum Source {
    Key,
    /// The document's ID on its shard.
    Id,
    Score,
    /// The vector distance that the query names with this alias.
    Distance(Vec<u8>),
    /// The value that the index holds for sorting.
    Stored(FieldId),
    /// A field of the document. With `is_array`, its text is the JSON array of the matches of a path.
    Document {
        projection: Projection,
        is_array: bool,
    },
    AllFields,
}

struct Planner<'a> {
    schema: &'a Schema,
    arguments: &'a Arguments<'a>,
    plan: Plan,
    /// The number of slots of the current rows.
    width: usize,
    is_grouped: bool,
    /// Properties that steps and LOAD can name, but that are not in the reply by themselves.
    hidden: &'a [(&'a [u8], usize)],
}

impl Plan {
    pub(crate) fn new(schema: &Schema, query: &Query, arguments: &Arguments<'_>) -> Result<Plan, CommandError> {
        let mut planner = Planner::new(schema, arguments, &[]);
        planner.add_query(query)?;
        planner.finish()
    }

    /// The pipeline of FT.HYBRID, whose input is the fused rows. `aliases` name the slots `hybrid::slot::SCORES`.
    pub(crate) fn of_fusion(
        schema: &Schema,
        arguments: &Arguments<'_>,
        aliases: [Option<&[u8]>; 3],
    ) -> Result<Plan, CommandError> {
        let hidden: [(&[u8], usize); 3] =
            [(b"__key", ID_SLOT), (b"__score", slot::FUSED), (b"__combined_score", slot::FUSED)];
        let mut planner = Planner::new(schema, arguments, &hidden);
        planner.add_load(Source::Key)?;
        planner.add_load(Source::Id)?;
        planner.mark_read(slot::DOC);
        (slot::DOC..slot::EXPLANATION).try_for_each(|_| planner.add_slot().map(drop))?;
        if !arguments.loads_all && !arguments.clauses.iter().any(|clause| matches!(clause, Clause::Load { .. })) {
            let shown = if aliases[2].is_some() { 1 } else { 2 };
            for (name, slot) in hidden[..shown].iter() {
                planner.set_column(name, *slot);
            }
        }
        for (alias, slot) in aliases.into_iter().zip(slot::SCORES).filter_map(|(alias, slot)| Some((alias?, slot))) {
            if schema.field(alias).is_some() || planner.column(alias).is_some() {
                return Err(property_error(alias, "already exists in schema or pipeline"));
            }
            planner.set_column(alias, slot);
        }
        planner.plan.steps.push(ranking(SortKey { slot: slot::FUSED, is_descending: true }, usize::MAX));
        planner.finish()
    }

    /// Turns a plan of `of_fusion` into one that yields the whole rows of the `count` best documents of one search.
    pub(crate) fn into_ranking(mut self, source: Source, key: SortKey, count: usize) -> Plan {
        for load in &mut self.loads {
            load.is_read = load.slot == slot::DOC;
        }
        self.loads.push(Load { slot: key.slot, source, is_read: true });
        let columns = (0..self.width).map(|slot| Column { name: Vec::new(), slot }).collect();
        Plan { steps: vec![ranking(key, count)], columns, all_fields: None, counted_step: None, ..self }
    }

    /// The index of the first step that needs the rows of all shards, or the number of steps if none does.
    pub(crate) fn split(&self) -> usize {
        let is_row_wise = |step: &&Step| matches!(step, Step::Apply { .. } | Step::Filter(_));
        self.steps.iter().take_while(is_row_wise).count()
    }

    /// The number of slots of the rows that reach a step.
    pub(crate) fn width_at(&self, index: usize) -> usize {
        let width = |step: &Step| if let Step::Group(group) = step { Some(group.width) } else { None };
        self.steps[..index].iter().rev().find_map(width).unwrap_or(self.width)
    }
}

impl Step {
    /// Runs the step on a row if it is APPLY or FILTER. Returns false if the row is filtered out.
    pub(crate) fn evaluate(&self, row: &mut [Value], work: &mut Work) -> Result<bool, CommandError> {
        match self {
            Step::Apply { expression, slot } => row[*slot] = expression.evaluate(row, work)?,
            Step::Filter(expression) => return Ok(expression.evaluate(row, work)?.is_true()),
            Step::Arrange(_) | Step::Group(_) => {}
        }
        Ok(true)
    }
}

impl<'a> Planner<'a> {
    fn new(schema: &'a Schema, arguments: &'a Arguments<'a>, hidden: &'a [(&'a [u8], usize)]) -> Planner<'a> {
        let loads = Vec::new();
        let steps = Vec::new();
        let columns = Vec::new();
        let plan = Plan { loads, width: 0, steps, columns, all_fields: None, counted_step: None };
        Planner { schema, arguments, plan, width: 0, is_grouped: false, hidden }
    }

    /// Adds the steps of the arguments.
    fn finish(mut self) -> Result<Plan, CommandError> {
        if self.arguments.loads_all {
            self.plan.all_fields = Some(self.add_load(Source::AllFields)?);
        }
        for clause in &self.arguments.clauses {
            self.add_clause(clause)?;
        }
        if self.arguments.is_hybrid && self.plan.counted_step.is_none() {
            self.add_clause(&Clause::Arrange(Arrangement::default()))?;
        }
        if self.arguments.explains_scores && self.is_grouped {
            return Err(error("EXPLAINSCORE cannot be combined with GROUPBY"));
        }
        if self.arguments.explains_scores && self.column(b"score").is_none() {
            self.set_column(b"score", slot::EXPLANATION);
        }
        if self.is_grouped {
            self.plan.loads.retain(|load| load.is_read || load.slot == ID_SLOT);
        }
        Ok(self.plan)
    }

    /// Adds the properties that need no LOAD, and the step that chooses the nearest rows.
    fn add_query(&mut self, query: &Query) -> Result<(), CommandError> {
        self.add_load(Source::Key)?;
        for alias in query.distance_aliases() {
            self.load_column(alias, Source::Distance(alias.to_vec()))?;
        }
        if let Some(knn) = &query.knn {
            let nearest = Arrangement { keys: Some(vec![(&knn.alias, false)]), offset: 0, count: Some(knn.k) };
            let step = Step::Arrange(self.arrange(&nearest)?);
            self.plan.steps.push(step);
        }
        if self.arguments.adds_scores {
            self.load_column(b"__score", Source::Score)?;
        }
        Ok(())
    }

    fn add_clause(&mut self, clause: &Clause<'_>) -> Result<(), CommandError> {
        let step = match clause {
            Clause::Load { path, name } => {
                let is_stored = |slot| self.load(slot).is_some_and(|load| matches!(load.source, Source::Stored(_)));
                // An explicit LOAD returns the document's original text, not the normalized sort value that an earlier
                // step may have loaded.
                if let Some(slot) = self.hidden_slot(path) {
                    self.set_column(name, slot);
                } else if self.column(name).is_none_or(is_stored) {
                    self.load_column(name, self.source(path)?)?;
                }
                return Ok(());
            }
            Clause::Apply { expression, name } => {
                let expression = self.expression(expression)?;
                let slot = self.add_slot()?;
                self.set_column(name, slot);
                Step::Apply { expression, slot }
            }
            Clause::Filter(expression) => Step::Filter(self.expression(expression)?),
            Clause::Arrange(arrangement) => {
                self.plan.counted_step = Some(self.plan.steps.len());
                Step::Arrange(self.arrange(arrangement)?)
            }
            Clause::Group { properties, reductions } => return self.add_group(properties, reductions),
        };
        self.plan.steps.push(step);
        Ok(())
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression, CommandError> {
        let mut expression = Expression::parse(text, &mut |name| {
            self.read(name)?.ok_or_else(|| property_error(name, "not loaded nor in pipeline"))
        })?;
        // A property by itself is copied with all its matches.
        if !matches!(expression, Expression::Property { .. }) {
            expression.mark_arrays(&|slot| self.holds_array(slot));
        }
        Ok(expression)
    }

    fn holds_array(&self, slot: usize) -> bool {
        let source = self.load(slot).map(|load| &load.source);
        !self.is_grouped && matches!(source, Some(Source::Document { is_array: true, .. }))
    }

    fn arrange(&mut self, arrangement: &Arrangement<'_>) -> Result<Arrange, CommandError> {
        let key = |&(name, is_descending): &(&[u8], bool)| {
            let slot = self.read(name)?.ok_or_else(|| property_error(name, "not loaded nor in schema"))?;
            Ok::<_, CommandError>(SortKey { slot, is_descending })
        };
        let keys = arrangement.keys.as_ref().map(|keys| keys.iter().map(key).collect()).transpose()?;
        let count = arrangement.count.unwrap_or(SORTED_ROWS_DEFAULT);
        let counts_all = keys.is_some() || count == 0 || self.arguments.with_count || self.is_grouped;
        Ok(Arrange { keys, offset: arrangement.offset, count, counts_all })
    }

    fn add_group(&mut self, properties: &[&[u8]], reductions: &[Reduction<'_>]) -> Result<(), CommandError> {
        let key = |name: &&[u8]| self.read(name)?.ok_or_else(|| error(format!("No such property `{}`", excerpt(name))));
        let keys = properties.iter().map(key).collect::<Result<_, _>>()?;
        let mut reducers = Vec::new();
        let mut collected = 0;
        for reduction in reductions {
            let reducer = self.reducer(reduction)?;
            collected += reducer.fields.len() + reducer.order.len();
            check_limit(collected, PROPERTIES_MAX, "properties in COLLECT")?;
            reducers.push(reducer);
        }
        self.plan.steps.push(Step::Group(Group { keys, reducers, width: ID_SLOT + 1 }));
        self.plan.columns.clear();
        self.plan.all_fields = None;
        self.plan.counted_step = None;
        self.width = ID_SLOT + 1;
        self.is_grouped = true;
        for name in properties.iter().copied().chain(reductions.iter().map(|reduction| &reduction.name[..])) {
            if self.column(name).is_some() {
                return Err(property_error(name, "specified more than once"));
            }
            let slot = self.add_slot()?;
            self.set_column(name, slot);
        }
        Ok(())
    }

    fn reducer(&mut self, reduction: &Reduction<'_>) -> Result<Reducer, CommandError> {
        if reduction.by.is_some()
            || matches!(reduction.operation, Operation::RandomSample(_) | Operation::Collect { .. })
        {
            self.mark_read(ID_SLOT);
        }
        if reduction.fields.is_none() && self.plan.all_fields.is_some() {
            return Err(CommandError::err("COLLECT FIELDS * cannot follow LOAD *; name the fields in either"));
        }
        let all: Vec<_> = if reduction.fields.is_none() {
            self.plan.columns.iter().map(|it| it.name.clone()).collect()
        } else {
            Vec::new()
        };
        let names = reduction.fields.clone().unwrap_or_else(|| all.iter().map(Vec::as_slice).collect());
        let mut read =
            |name| self.read(name)?.ok_or_else(|| property_error(name, "not present in document or pipeline"));
        let slot = reduction.property.map_or(Ok(ID_SLOT), &mut read)?;
        let fields =
            names.into_iter().map(|name| read(name).map(|slot| (Value::text(name), slot))).collect::<Result<_, _>>()?;
        let mut key = |(name, is_descending)| read(name).map(|slot| SortKey { slot, is_descending });
        let by = reduction.by.map(&mut key).transpose()?;
        let order = reduction.order.iter().copied().map(key).collect::<Result<_, _>>()?;
        Ok(Reducer { operation: reduction.operation, slot, by, fields, order })
    }

    /// The slot of a property that a step reads. Fields of the schema, and any field after `LOAD *`, load implicitly.
    fn read(&mut self, name: &[u8]) -> Result<Option<usize>, CommandError> {
        let slot = match (self.column(name).or(self.hidden_slot(name)), self.schema.field(name)) {
            (Some(slot), _) => slot,
            _ if self.is_grouped => return Ok(None),
            (None, Some((id, field))) if self.prefers_stored(field) => self.load_column(name, Source::Stored(id))?,
            (None, None) if !self.arguments.loads_all => return Ok(None),
            _ => self.load_column(name, self.source(name)?)?,
        };
        self.mark_read(slot);
        Ok(Some(slot))
    }

    /// Does an implicit load read this field from the index instead of the document? The index stores text in lower
    /// case.
    fn prefers_stored(&self, field: &Field) -> bool {
        match field.kind {
            FieldKind::Numeric => field.is_sortable || !field.no_index,
            FieldKind::Text { .. } | FieldKind::Tag { .. } => field.is_sortable && !self.arguments.loads_all,
            FieldKind::Geo | FieldKind::Vector(_) => false,
        }
    }

    /// Resolves the argument of a LOAD to the source of its value.
    fn source(&self, path: &[u8]) -> Result<Source, CommandError> {
        let dialect = self.arguments.options.dialect;
        let is_json = self.schema.key_type == KeyType::Json;
        Ok(match self.schema.field(path) {
            None if path == b"__key" => Source::Key,
            Some((id, field)) if field.kind == FieldKind::Numeric && !is_json && !field.no_index => Source::Stored(id),
            // Steps sort and compare a sortable field by its first value, in every dialect.
            Some((_, field)) if field.is_sortable && is_json => {
                let projection = Projection::new(self.schema, path, 1)?;
                let is_array = dialect >= ARRAY_DIALECT && field.kind == FieldKind::Numeric;
                Source::Document { projection, is_array }
            }
            _ => Source::Document {
                projection: Projection::new(self.schema, path, dialect)?,
                is_array: is_json && dialect >= ARRAY_DIALECT,
            },
        })
    }

    fn column(&self, name: &[u8]) -> Option<usize> {
        self.plan.columns.iter().find(|column| column.name == name).map(|column| column.slot)
    }

    fn hidden_slot(&self, name: &[u8]) -> Option<usize> {
        self.hidden.iter().find(|(hidden, _)| *hidden == name && !self.is_grouped).map(|(_, slot)| *slot)
    }

    /// Assigns a slot to a column name. An existing name keeps its position in the reply.
    fn set_column(&mut self, name: &[u8], slot: usize) {
        match self.plan.columns.iter_mut().find(|column| column.name == name) {
            Some(column) => column.slot = slot,
            None => self.plan.columns.push(Column { name: name.to_vec(), slot }),
        }
    }

    fn load(&self, slot: usize) -> Option<&Load> {
        self.plan.loads.iter().find(|load| load.slot == slot)
    }

    fn mark_read(&mut self, slot: usize) {
        if let Some(load) = self.plan.loads.iter_mut().find(|load| load.slot == slot)
            && !self.is_grouped
        {
            load.is_read = true;
        }
    }

    fn load_column(&mut self, name: &[u8], source: Source) -> Result<usize, CommandError> {
        let slot = self.add_load(source)?;
        self.set_column(name, slot);
        Ok(slot)
    }

    fn add_load(&mut self, source: Source) -> Result<usize, CommandError> {
        let slot = self.add_slot()?;
        self.plan.loads.push(Load { slot, source, is_read: false });
        Ok(slot)
    }

    fn add_slot(&mut self) -> Result<usize, CommandError> {
        check_limit(self.width, PROPERTIES_MAX, "properties")?;
        self.width += 1;
        let mut groups = self.plan.steps.iter_mut().filter_map(|step| match step {
            Step::Group(group) => Some(&mut group.width),
            _ => None,
        });
        *groups.next_back().unwrap_or(&mut self.plan.width) = self.width;
        Ok(self.width - 1)
    }
}

/// The step that keeps the best rows of FT.HYBRID. As in FT.SEARCH, the lower document ID wins a tie.
fn ranking(key: SortKey, count: usize) -> Step {
    let keys = Some(vec![key, SortKey { slot: slot::DOC, is_descending: false }]);
    Step::Arrange(Arrange { keys, offset: 0, count, counts_all: true })
}

fn property_error(name: &[u8], reason: &str) -> CommandError {
    error(format!("Property `{}` {reason}", excerpt(name)))
}
