//! Changes at all matches of a path. Each function either succeeds or leaves the document as it was.
//!
//! Matches are sequences of positions, which a change of their container invalidates. A value is therefore changed
//! before its container.

use smallvec::SmallVec;

use super::builder::Builder;
use super::document::Target;
use super::limits::DEPTH_MAX;
use super::path::LastStep;
use super::{Budget, Container, Document, Error, Items, Kind, Location, Number, Path, Value, packed};

/// The cost, per byte of a merge patch, of applying the patch to one more match.
const MERGE_STEPS_PER_BYTE: usize = 8;

/// The NX and XX options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

/// How a new value is combined with an existing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    Replace,
    /// As a merge patch (RFC 7396).
    Merge,
}

/// An upper bound on how much a change enlarges the document at one match.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth {
    pub bytes: usize,
    /// The maximum nesting depth of the matched value after the change.
    pub depth: usize,
}

impl Document {
    /// Writes `value` at every match of `path`. If there is no match, adds it as the member that the path names.
    /// Returns false if nothing was written.
    ///
    /// # Errors
    /// If a limit is exceeded, or the path matches nothing and cannot name a new member.
    pub fn set(
        &mut self,
        path: &Path,
        value: Document,
        write: Write,
        condition: Condition,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        let growth = Growth { bytes: value.size(), depth: value.value().depth() };
        let mut targets = match condition {
            Condition::IfAbsent => Vec::new(),
            Condition::Always | Condition::IfPresent => locations(self, path, budget)?,
        };
        if targets.is_empty() {
            return if condition == Condition::IfPresent { Ok(false) } else { self.add(path, value, growth, budget) };
        }
        match write {
            Write::Replace => targets = outermost(targets),
            Write::Merge => budget.spend((targets.len() - 1).saturating_mul(growth.bytes * MERGE_STEPS_PER_BYTE))?,
        }
        check_growth(&targets.iter().collect::<SmallVec<_, 1>>(), growth, budget)?;
        targets.sort_unstable();
        targets.dedup();
        if write == Write::Merge {
            for location in &targets {
                spend_merge_removals(self.value_at(location).as_object(), value.value(), budget)?;
            }
        }
        let is_single = targets.len() == 1;
        self.edit_each(&numbered(targets), &mut |old, _, _| match write {
            Write::Merge => old.merge(value.value()),
            Write::Replace if is_single => *old = value.clone(),
            Write::Replace => *old = value.deep_copy(),
        });
        Ok(true)
    }

    /// Deletes all matches and returns their number. A match inside another does not count. The root is never deleted.
    ///
    /// # Errors
    /// If a limit is exceeded.
    pub fn delete(&mut self, path: &Path, budget: &mut Budget) -> Result<usize, Error> {
        let targets = outermost(locations(self, path, budget)?);
        let mut targets: Vec<_> = targets.iter().filter_map(|location| location.split_last()).collect();
        // The sort is stable, because the order in which members are removed determines the order of the others.
        targets.sort_by_key(|(_, parent)| *parent);
        let groups: Vec<_> = targets.chunk_by(|left, right| left.1 == right.1).collect();
        for siblings in groups.iter().filter(|siblings| siblings.len() > 1) {
            if let Value::Object(object) = self.value_at(siblings[0].1) {
                spend_removals(last_items(object, siblings.len()), siblings.len(), budget)?;
            }
        }
        let parents = numbered(groups.iter().map(|siblings| siblings[0].1.into()));
        self.edit_each(&parents, &mut |parent, group, _| {
            parent.remove_items(groups[group].iter().map(|(position, _)| **position).collect());
        });
        Ok(targets.len())
    }

    /// Empties the matching containers and zeroes the matching numbers. Returns the number of values that changed.
    ///
    /// # Errors
    /// If a limit is exceeded.
    pub fn clear(&mut self, path: &Path, budget: &mut Budget) -> Result<usize, Error> {
        let is_clearable = |value: Value<'_>| match value {
            Value::Array(container) | Value::Object(container) => !container.is_empty(),
            Value::Number(number) => number.to_f64() != 0.0,
            Value::Null | Value::Bool(_) | Value::String(_) => false,
        };
        let matches = path.locate(self.value(), budget)?.into_iter();
        let targets =
            numbered(outermost(matches.filter(|(_, value)| is_clearable(*value)).map(|(at, _)| at).collect()));
        self.edit_each(&targets, &mut |value, _, _| {
            *value = match value.value().as_container() {
                Some(container) => Document::empty(container.kind()),
                None => Value::Number(Number::Int(0)).into(),
            };
        });
        Ok(targets.len())
    }

    /// Calls `change` for each match for which `applies` is true, and returns a result per match, in the order of the
    /// matches. `change` must preserve the value's type, and must not modify the value if it fails.
    /// `change` also receives the kind of the match's container, which is None for the root.
    ///
    /// # Errors
    /// If a limit is exceeded or `change` fails.
    pub fn update<T, E: From<Error>>(
        &mut self,
        path: &Path,
        applies: fn(Value<'_>) -> bool,
        growth: Growth,
        budget: &mut Budget,
        mut change: impl FnMut(&mut Document, Option<Kind>, &mut Budget) -> Result<T, E>,
    ) -> Result<Vec<Option<T>>, E> {
        let matches = path.locate(self.value(), budget)?;
        let mut results: Vec<Option<T>> = matches.iter().map(|_| None).collect();
        let applicable = matches.into_iter().enumerate().filter(|(_, (_, value))| applies(*value));
        let mut targets: SmallVec<_, 1> = applicable.map(|(index, (location, _))| (location, index)).collect();
        check_growth(&targets.iter().map(|(location, _)| location).collect::<SmallVec<_, 1>>(), growth, budget)?;
        targets.sort_unstable();
        let original = (targets.len() > 1).then(|| self.clone());
        let mut outcome = Ok(());
        self.edit_each(&targets, &mut |value, index, container| {
            if outcome.is_ok() {
                outcome = change(value, container, budget).map(|result| results[index] = Some(result));
            }
        });
        if let (Err(_), Some(original)) = (&outcome, original) {
            *self = original;
        }
        outcome.map(|()| results)
    }

    fn add(&mut self, path: &Path, value: Document, growth: Growth, budget: &mut Budget) -> Result<bool, Error> {
        let (parent, name) = match path.last_step(self.value(), budget)? {
            LastStep::NewMember(parent, name) => (parent, name),
            LastStep::Exists | LastStep::NoObject => return Ok(false),
            LastStep::NoElement => return Err(Error::NoSuchIndex),
        };
        check_growth(&[&parent], Growth { depth: growth.depth + 1, ..growth }, budget)?;
        self.edit(parent, |object| object.add_member(name, value));
        Ok(true)
    }

    fn value_at(&self, location: &[usize]) -> Value<'_> {
        let child = |value, position: &usize| Value::as_container(value)?.get(*position);
        location.iter().try_fold(self.value(), child).expect("a location in the document")
    }

    fn merge(&mut self, patch: Value<'_>) {
        let Value::Object(members) = patch else {
            *self = Builder::copy_of(patch);
            return;
        };
        if self.value().as_object().is_none() {
            *self = Document::empty(Kind::Object);
        }
        for (name, patch) in members.items() {
            match (patch, self.container().find(name)) {
                (Value::Null, _) => self.remove_member(name),
                (_, Some((position, _))) => self.edit(SmallVec::from([position]), |member| member.merge(patch)),
                (_, None) => {
                    let mut member = Document::from(Value::Null);
                    member.merge(patch);
                    self.add_member(name, member);
                }
            }
        }
    }

    fn remove_items(&mut self, mut positions: Vec<usize>) {
        if let Value::Object(object) = self.value() {
            let names = positions.iter().filter_map(|position| object.items_from(*position).next());
            let names: Vec<Vec<u8>> = names.map(|(name, _)| name.to_vec()).collect();
            for name in names.iter() {
                self.remove_member(name);
            }
            return;
        }
        positions.sort_unstable();
        self.remove_elements(&positions);
    }
}

fn locations(document: &Document, path: &Path, budget: &mut Budget) -> Result<Vec<Location>, Error> {
    Ok(path.locate(document.value(), budget)?.into_iter().map(|(location, _)| location).collect())
}

/// Pairs each location with its index in `locations`, and sorts the pairs by location.
fn numbered(locations: impl IntoIterator<Item = Location>) -> SmallVec<Target, 1> {
    let mut targets: SmallVec<_, _> = locations.into_iter().zip(0..).collect();
    targets.sort_unstable();
    targets
}

/// Drops the locations that repeat another or lie inside one. The others keep their order.
fn outermost(locations: Vec<Location>) -> Vec<Location> {
    if locations.len() <= 1 {
        return locations;
    }
    let mut sorted: Vec<(Location, usize)> = locations.into_iter().zip(0..).collect();
    sorted.sort_unstable();
    sorted.dedup_by(|inner, outer| inner.0.starts_with(&outer.0));
    sorted.sort_unstable_by_key(|(_, index)| *index);
    sorted.into_iter().map(|(location, _)| location).collect()
}

/// Charges the budget for the members that a merge patch removes, at all levels.
fn spend_merge_removals(target: Option<Container<'_>>, patch: Value<'_>, budget: &mut Budget) -> Result<(), Error> {
    let (Some(target), Value::Object(patch)) = (target, patch) else { return Ok(()) };
    let count = patch.values().filter(|value| matches!(value, Value::Null)).count();
    if count > 1 {
        spend_removals(last_items(target, count).chain(patch.items()), count, budget)?;
    }
    for (name, patch) in patch.items().filter(|(_, patch)| patch.as_object().is_some()) {
        spend_merge_removals(target.find(name).and_then(|(_, member)| member.as_object()), patch, budget)?;
    }
    Ok(())
}

/// Charges the budget for removing `count` members of an object. Each removal copies the name of the last member, which
/// may be the same long name every time. `candidates` are the members that may become the last.
fn spend_removals<'a>(
    candidates: impl Iterator<Item = (&'a [u8], Value<'a>)>,
    count: usize,
    budget: &mut Budget,
) -> Result<(), Error> {
    let longest = candidates.map(|(name, _)| name.len()).max().unwrap_or(0);
    budget.spend_bytes(longest.saturating_sub(packed::BYTES_MAX).saturating_mul(count))
}

fn last_items(container: Container<'_>, count: usize) -> Items<'_> {
    container.items_from(container.len().saturating_sub(count))
}

fn check_growth(targets: &[&Location], growth: Growth, budget: &mut Budget) -> Result<(), Error> {
    if targets.iter().any(|location| location.len() + growth.depth > DEPTH_MAX) {
        return Err(Error::TooDeep);
    }
    budget.spend_copies(growth.bytes, targets.len())
}
