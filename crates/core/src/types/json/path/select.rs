//! Applies the segments of a path, one after the other, to a list of matches. Only filters recurse, so the stack depth
//! depends on the nesting of the path and not on the document.

use smallvec::SmallVec;

use crate::types::json::{Budget, Container, Error, Value};

use super::pattern::Patterns;
use super::{Location, Segment, Selector};

/// The cost of visiting a value.
const VISIT_STEPS: usize = 2;
/// The cost of recording a value as a match.
pub(super) const MATCH_STEPS: usize = 6;
/// The cost of changing a value, for each container that encloses it.
const CHANGE_STEPS: usize = 32;
/// The sentinel link of the value at which a query starts, which has no parent.
const START: usize = usize::MAX;

/// The state of one evaluation of a path.
pub(super) struct Evaluator<'a, 'b> {
    pub(super) root: Value<'a>,
    pub(super) budget: &'b mut Budget,
    pub(super) patterns: Patterns,
}

#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub(super) value: Value<'a>,
    /// An index into the `Links`, if they are recorded.
    link: usize,
}

/// Parent links for reconstructing locations. For each value on the path to a match, they hold the index of its
/// container's link, and its position in that container.
type Links = SmallVec<(usize, usize), 8>;
type Matches<'a> = SmallVec<Match<'a>, 1>;

/// The output of one segment.
struct Selection<'a, 'l> {
    matches: Matches<'a>,
    links: Option<&'l mut Links>,
}

impl<'a, 'b> Evaluator<'a, 'b> {
    pub(super) fn new(root: Value<'a>, budget: &'b mut Budget) -> Evaluator<'a, 'b> {
        Evaluator { root, budget, patterns: Patterns::default() }
    }

    pub(super) fn locate(&mut self, segments: &'a [Segment]) -> Result<Vec<(Location, Value<'a>)>, Error> {
        let mut links = Links::new();
        let matches = self.select(self.root, segments, Some(&mut links))?;
        let locate = |found: Match<'a>| {
            let chain = std::iter::successors(links.get(found.link), |(parent, _)| links.get(*parent));
            let mut location: Location = chain.map(|(_, position)| *position).collect();
            location.reverse();
            self.budget.spend(location.len() * CHANGE_STEPS).map(|()| (location, found.value))
        };
        matches.into_iter().map(locate).collect()
    }

    pub(super) fn select(
        &mut self,
        start: Value<'a>,
        segments: &'a [Segment],
        links: Option<&mut Links>,
    ) -> Result<Matches<'a>, Error> {
        let mut selection = Selection { matches: SmallVec::from([Match { value: start, link: START }]), links };
        for segment in segments {
            if selection.matches.is_empty() {
                break;
            }
            for input in std::mem::take(&mut selection.matches) {
                self.apply(&segment.selector, input, &mut selection)?;
                if segment.is_recursive {
                    self.apply_to_descendants(&segment.selector, input, &mut selection)?;
                }
            }
        }
        Ok(selection.matches)
    }

    /// Visits the descendants in document order.
    fn apply_to_descendants(
        &mut self,
        selector: &'a Selector,
        input: Match<'a>,
        selection: &mut Selection<'a, '_>,
    ) -> Result<(), Error> {
        let Some(container) = input.value.as_container() else { return Ok(()) };
        let mut stack = vec![(input.link, container.items().enumerate())];
        while let Some((parent, items)) = stack.last_mut() {
            let Some((position, (_, value))) = items.next() else {
                stack.pop();
                continue;
            };
            self.budget.spend(VISIT_STEPS)?;
            if value.as_container().is_some() || matches!(selector, Selector::Filter(_)) {
                self.budget.spend(MATCH_STEPS)?;
                let descendant = selection.link(*parent, position, value);
                self.apply(selector, descendant, selection)?;
                stack.extend(value.as_container().map(|inner| (descendant.link, inner.items().enumerate())));
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        selector: &'a Selector,
        input: Match<'a>,
        selection: &mut Selection<'a, '_>,
    ) -> Result<(), Error> {
        match (selector, input.value) {
            (Selector::Names(names), Value::Object(object)) => {
                for name in names {
                    self.budget.spend(object.lookup_steps() + name.len() / 16)?;
                    if let Some((position, value)) = object.find(name) {
                        self.add(selection, input, position, value)?;
                    }
                }
            }
            (Selector::Indexes(indexes), Value::Array(array)) => {
                for position in indexes.iter().map(|index| clamp(*index, array)) {
                    self.budget.spend(array.lookup_steps())?;
                    if let Some(value) = array.get(position) {
                        self.add(selection, input, position, value)?;
                    }
                }
            }
            (Selector::Slice { start, end, step }, Value::Array(array)) => {
                let start = start.map_or(0, |start| clamp(start, array));
                let positions = start..end.map_or(array.len(), |end| clamp(end, array));
                self.budget.spend(array.lookup_steps() + positions.len())?;
                for (position, (_, value)) in positions.zip(array.items_from(start)).step_by(*step) {
                    self.add(selection, input, position, value)?;
                }
            }
            (Selector::Wildcard, Value::Array(container) | Value::Object(container)) => {
                for (position, value) in container.values().enumerate() {
                    self.add(selection, input, position, value)?;
                }
            }
            (Selector::Filter(filter), Value::Array(container) | Value::Object(container)) => {
                for (position, value) in container.values().enumerate() {
                    if self.test(filter, value)? {
                        self.add(selection, input, position, value)?;
                    }
                }
            }
            // As in RedisJSON, a filter on a scalar tests the scalar itself.
            (Selector::Filter(filter), scalar) if self.test(filter, scalar)? => self.push(selection, input)?,
            _ => {}
        }
        Ok(())
    }

    #[inline]
    fn add(
        &mut self,
        selection: &mut Selection<'a, '_>,
        parent: Match<'a>,
        position: usize,
        value: Value<'a>,
    ) -> Result<(), Error> {
        let found = selection.link(parent.link, position, value);
        self.push(selection, found)
    }

    #[inline]
    fn push(&mut self, selection: &mut Selection<'a, '_>, found: Match<'a>) -> Result<(), Error> {
        self.budget.spend(VISIT_STEPS + MATCH_STEPS)?;
        self.budget.check_matches(selection.matches.len() + 1)?;
        selection.matches.push(found);
        Ok(())
    }
}

impl<'a> Selection<'a, '_> {
    #[inline]
    fn link(&mut self, parent: usize, position: usize, value: Value<'a>) -> Match<'a> {
        let Some(links) = &mut self.links else { return Match { value, link: START } };
        links.push((parent, position));
        Match { value, link: links.len() - 1 }
    }
}

/// Converts `index`, which counts from the end if negative, to a position from 0 to the array's length. As in
/// RedisJSON, an index before the start selects the first element.
fn clamp(index: i64, array: Container<'_>) -> usize {
    let len = array.len() as i64;
    (if index < 0 { len + index } else { index }).clamp(0, len) as usize
}
