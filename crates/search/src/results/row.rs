//! The rows of a result, their order, and their serialization between shards.

use std::borrow::Cow;
use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

const SIGN_BIT: u64 = 1 << 63;
/// The length that stands for a null value in `Content`.
const NULL_LEN: u32 = u32::MAX;

/// The result of one shard.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Partial {
    /// The number of matches.
    pub(crate) total: u64,
    /// The best matches, in order.
    pub(super) rows: Vec<Row>,
    /// Are the rows the requested page, because no other shard exists?
    pub(super) is_page: bool,
}

/// A match with its fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub(crate) position: Position<'static>,
    pub(crate) key: Vec<u8>,
    pub(crate) score: f64,
    pub(crate) content: Content,
}

/// Orders the matches of a shard without reading their keys, best first. Only matches on different shards can tie, and
/// their keys break the tie. The merged order thus agrees with that of each shard, so pagination is consistent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position<'a> {
    pub(crate) rank: Rank<'a>,
    /// The KNN distance as `ordered_bits`; zero if the query has no KNN clause.
    pub(crate) distance: u64,
    /// The tie-breaker: the document's ID, or its complement for SORTBY DESC.
    pub(crate) tie: u32,
}

/// A score or sort value, transformed so that the best match compares as smallest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Rank<'a> {
    /// The number as `ordered_bits`, complemented for descending order.
    Number(u64),
    Ascending(Cow<'a, [u8]>),
    Descending(Reverse<Cow<'a, [u8]>>),
    /// The document has no sort value. It sorts last in both ascending and descending order.
    Missing,
}

/// Names and values in one buffer, each prefixed with a four-byte length.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Content(Vec<u8>);

impl Row {
    /// The memory that counts toward the limit on results.
    pub(crate) fn size(&self) -> usize {
        size_of::<Row>() + self.key.len() + self.position.rank.text().len() + self.content.size()
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Row) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Row {}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Row) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Row) -> std::cmp::Ordering {
        (&self.position, &self.key).cmp(&(&other.position, &other.key))
    }
}

impl Position<'_> {
    pub(crate) fn into_owned(self) -> Position<'static> {
        let rank = match self.rank {
            Rank::Number(bits) => Rank::Number(bits),
            Rank::Ascending(text) => Rank::Ascending(text.into_owned().into()),
            Rank::Descending(Reverse(text)) => Rank::Descending(Reverse(text.into_owned().into())),
            Rank::Missing => Rank::Missing,
        };
        Position { rank, distance: self.distance, tie: self.tie }
    }
}

impl<'a> Rank<'a> {
    #[inline]
    pub(crate) fn of_number(number: f64, is_descending: bool) -> Rank<'a> {
        match number {
            _ if number.is_nan() => Rank::Missing,
            _ if is_descending => Rank::Number(!ordered_bits(number)),
            _ => Rank::Number(ordered_bits(number)),
        }
    }

    #[inline]
    pub(crate) fn of_text(text: Cow<'a, [u8]>, is_descending: bool) -> Rank<'a> {
        if is_descending { Rank::Descending(Reverse(text)) } else { Rank::Ascending(text) }
    }

    /// The inverse of `of_number`.
    pub(crate) fn number(&self, is_descending: bool) -> Option<f64> {
        let &Rank::Number(bits) = self else { return None };
        let bits = if is_descending { !bits } else { bits };
        Some(f64::from_bits(if bits & SIGN_BIT == 0 { !bits } else { bits ^ SIGN_BIT }))
    }

    /// The sort value's text. Empty if the rank is a number or missing.
    pub(crate) fn text(&self) -> &[u8] {
        match self {
            Rank::Ascending(text) | Rank::Descending(Reverse(text)) => text,
            Rank::Number(_) | Rank::Missing => b"",
        }
    }
}

impl Content {
    /// Appends a field. The caller limits the total size, so every length fits into four bytes.
    pub(crate) fn push(&mut self, name: &[u8], value: Option<&[u8]>) {
        for item in [Some(name), value] {
            self.0.extend(item.map_or(NULL_LEN, |bytes| bytes.len() as u32).to_le_bytes());
            self.0.extend(item.unwrap_or_default());
        }
    }

    /// Copies the fields into an exactly sized allocation, and clears this buffer for the next row.
    pub(crate) fn take(&mut self) -> Content {
        let content = Content(self.0.clone());
        self.0.clear();
        content
    }

    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    /// The fields, up to the first malformed one.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || Some((take_item(&mut rest)??, take_item(&mut rest)?)))
    }

    pub(crate) fn is_well_formed(&self) -> bool {
        let size =
            |(name, value): (&[u8], Option<&[u8]>)| 2 * size_of::<u32>() + name.len() + value.map_or(0, <[u8]>::len);
        self.fields().map(size).sum::<usize>() == self.size()
    }
}

/// An order-preserving integer key for a number. 0.0 and -0.0 have the same key.
#[inline]
pub(super) fn ordered_bits(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }
}

fn take_item<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let len;
    (len, *rest) = rest.split_first_chunk()?;
    match u32::from_le_bytes(*len) {
        NULL_LEN => Some(None),
        len => rest.split_off(..len as usize).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_are_ordered_like_their_numbers_and_missing_is_last() {
        let numbers = [f64::NEG_INFINITY, -2.5, -1e-300, 0.0, 1e-300, 3.0, f64::INFINITY];
        for is_descending in [false, true] {
            let ranks = numbers.map(|number| Rank::of_number(number, is_descending));
            assert!(ranks.is_sorted_by(|first, second| if is_descending { first > second } else { first < second }));
            assert!(ranks.iter().all(|rank| *rank < Rank::of_number(f64::NAN, is_descending)));
            assert_eq!(ranks.map(|rank| rank.number(is_descending).unwrap()), numbers);
            assert_eq!(Rank::of_number(-0.0, is_descending), Rank::of_number(0.0, is_descending));
        }
    }

    #[test]
    fn truncated_content_is_malformed() {
        let mut content = Content::default();
        content.push(b"name", Some(b"value"));
        let first_len = content.size();
        content.push(b"", None);
        assert_eq!(content.fields().collect::<Vec<_>>(), [(&b"name"[..], Some(&b"value"[..])), (b"", None)]);
        for len in 1..=content.size() {
            assert_eq!(Content(content.0[..len].to_vec()).is_well_formed(), len == first_len || len == content.size());
        }
    }
}
