//! The labels of a series, and filters on them.

use std::collections::BTreeSet;

use crate::{Error, Relocator};

/// Up to this many pairs of a condition and a label are compared directly. Beyond it, the labels are sorted first.
const PAIRS_COMPARED_MAX: usize = 1024;

/// Pairs of a name and a value. A name may repeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Labels {
    /// The names and values, one after another.
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// The offsets in `Labels::bytes` at which a label's value begins and ends. Its name follows the previous label.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Span {
    value_start: usize,
    end: usize,
}

/// Conditions that must all hold. Without any, it matches every series that has labels.
#[derive(Clone, Debug, Default)]
pub struct Filter(Vec<Matcher>);

#[derive(Clone, Debug)]
struct Matcher {
    name: Vec<u8>,
    /// Sorted. None stands for any value.
    values: Option<Vec<Vec<u8>>>,
    /// Must the series have such a label, or lack it?
    is_required: bool,
}

impl Labels {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.spans.iter().enumerate().map(|(index, span)| {
            let start = index.checked_sub(1).map_or(0, |previous| self.spans[previous].end);
            (&self.bytes[start..span.value_start], &self.bytes[span.value_start..span.end])
        })
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.spans.as_slice())
    }

    pub(crate) fn relocate(&mut self, relocator: &mut impl Relocator) {
        relocator.vec(&mut self.bytes);
        relocator.vec(&mut self.spans);
    }
}

impl<T: AsRef<[u8]>> FromIterator<(T, T)> for Labels {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Labels {
        let mut bytes = Vec::new();
        let mut spans = Vec::new();
        for (name, value) in pairs {
            bytes.extend_from_slice(name.as_ref());
            let value_start = bytes.len();
            bytes.extend_from_slice(value.as_ref());
            spans.push(Span { value_start, end: bytes.len() });
        }
        bytes.shrink_to_fit();
        spans.shrink_to_fit();
        Labels { bytes, spans }
    }
}

impl Filter {
    /// Parses expressions such as `name=value`, `name!=(a,b)` and `name=`. One of them must require a value.
    pub(crate) fn parse(expressions: &[&[u8]]) -> Result<Filter, Error> {
        let matchers: Option<Vec<_>> = expressions.iter().map(|text| Matcher::parse(text)).collect();
        let matchers = matchers.ok_or(Error::Text("failed parsing labels"))?;
        match matchers.iter().any(|matcher| matcher.required_values().is_some()) {
            true => Ok(Filter(matchers)),
            false => Err(Error::Text("please provide at least one matcher")),
        }
    }

    /// The conditions that require a label with one of some values, each as the name and those values.
    pub fn required_labels(&self) -> impl Iterator<Item = (&[u8], &[Vec<u8>])> {
        self.0.iter().filter_map(|matcher| Some((matcher.name.as_slice(), matcher.required_values()?)))
    }

    /// The work of `matches`, in the units of a query's budget.
    pub fn cost(&self) -> usize {
        4 * self.0.len()
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        if self.0.len() * labels.spans.len() > PAIRS_COMPARED_MAX {
            let sorted: BTreeSet<(&[u8], &[u8])> = labels.iter().collect();
            return self.0.iter().all(|Matcher { name, values, is_required }| {
                let is_present = match values {
                    Some(values) => values.iter().any(|value| sorted.contains(&(name, value))),
                    None => sorted.range((&name[..], &[][..])..).next().is_some_and(|label| label.0 == name),
                };
                is_present == *is_required
            });
        }
        self.0.iter().all(|Matcher { name, values, is_required }| {
            let is_listed =
                |value| values.as_ref().is_none_or(|all| all.binary_search_by(|it| it[..].cmp(value)).is_ok());
            labels.iter().any(|label| label.0 == name && is_listed(label.1)) == *is_required
        })
    }
}

impl Matcher {
    fn parse(text: &[u8]) -> Option<Matcher> {
        let is_negated = text.windows(2).any(|pair| pair == b"!=");
        let is_operator = |byte: &u8| *byte == b'=' || is_negated && *byte == b'!';
        text.iter().position(is_operator)?;
        let mut parts = text.split(is_operator).filter(|part| !part.is_empty());
        let name = parts.next()?.to_vec();
        let mut values: Vec<Vec<u8>> = match parts.next() {
            None => return Some(Matcher { name, values: None, is_required: is_negated }),
            Some(b"()") => Vec::new(),
            Some([b'(', list @ ..]) => {
                list.strip_suffix(b")")?.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect()
            }
            Some(value) => vec![value.to_vec()],
        };
        values.sort_unstable();
        values.dedup();
        (!values.iter().any(Vec::is_empty)).then_some(Matcher { name, values: Some(values), is_required: !is_negated })
    }

    fn required_values(&self) -> Option<&[Vec<u8>]> {
        if self.is_required { self.values.as_deref() } else { None }
    }
}
