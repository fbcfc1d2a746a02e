//! Many lookups by name in one hash, set or sorted set.
//!
//! The compact encodings are searched linearly. A request with many names therefore indexes the elements that it passes,
//! and so reads the value at most once.

use crate::base::HashSeed;
use crate::storage::EntryRef;
use crate::storage::listpack::Element;

use super::hash::{Field, HashRef};
use super::name_index::NameIndex;
use super::set::SetRef;
use super::subkey;
use super::zset::ZsetRef;

/// A request with fewer names searches the value for each name.
const INDEXED_NAMES_MIN: usize = 16;
/// A value with fewer elements is searched faster than it is indexed.
const INDEXED_ELEMENTS_MIN: usize = 24;

type Elements<'a, T> = Box<dyn Iterator<Item = (Element<'a>, T)> + 'a>;

/// A value whose elements have names.
pub trait Named<'a>: Copy {
    /// The result of a successful lookup.
    type Found: Copy;

    /// Looks up one name.
    fn find(self, name: &[u8]) -> Option<Self::Found>;

    /// The number of elements, if `find` takes linear time.
    fn linear_len(self) -> Option<usize>;

    /// All elements with their names.
    fn elements(self) -> Elements<'a, Self::Found>;
}

/// Serves the lookups of one request.
pub struct Lookup<'a, V: Named<'a>> {
    /// None for a missing key.
    value: Option<V>,
    pass: Option<Box<Pass<'a, V::Found>>>,
}

/// A single pass over a value, which advances only as far as the lookups need.
struct Pass<'a, T> {
    visited: NameIndex<'a, T>,
    remaining: Elements<'a, T>,
}

impl<'a, V: Named<'a>> Lookup<'a, V> {
    /// Prepares for `name_count` lookups in `value`.
    #[inline]
    pub fn new(value: Option<V>, name_count: usize, seed: HashSeed) -> Lookup<'a, V> {
        let pass = match value {
            Some(value) if name_count >= INDEXED_NAMES_MIN => Pass::begin(value, seed),
            _ => None,
        };
        Lookup { value, pass }
    }

    /// Returns the same as `Named::find`.
    #[inline]
    pub fn find(&mut self, name: &[u8]) -> Option<V::Found> {
        match &mut self.pass {
            Some(pass) => pass.find(name),
            None => self.value?.find(name),
        }
    }
}

impl<'a, T: Copy> Pass<'a, T> {
    /// None if an index would not make the lookups faster.
    #[inline(never)]
    fn begin(value: impl Named<'a, Found = T>, seed: HashSeed) -> Option<Box<Pass<'a, T>>> {
        let len = value.linear_len()?;
        if len < INDEXED_ELEMENTS_MIN {
            return None;
        }
        Some(Box::new(Pass { visited: NameIndex::with_capacity(len, seed), remaining: value.elements() }))
    }

    #[inline(never)]
    fn find(&mut self, name: &[u8]) -> Option<T> {
        let wanted = Element::from_text(name);
        if let Some(found) = self.visited.get(wanted) {
            return Some(*found);
        }
        for (name, found) in &mut self.remaining {
            self.visited.insert(name, found);
            if name == wanted {
                return Some(found);
            }
        }
        None
    }
}

impl<'a> Named<'a> for HashRef<'a> {
    type Found = Field<'a>;

    #[inline]
    fn find(self, name: &[u8]) -> Option<Field<'a>> {
        self.get(name)
    }

    fn linear_len(self) -> Option<usize> {
        match self {
            HashRef::Packed(..) | HashRef::Template(..) => Some(self.len()),
            HashRef::Dict(_) => None,
        }
    }

    fn elements(self) -> Elements<'a, Field<'a>> {
        Box::new(self.iter().map(|field| (field.name, field)))
    }
}

impl<'a> Named<'a> for ZsetRef<'a> {
    type Found = f64;

    #[inline]
    fn find(self, member: &[u8]) -> Option<f64> {
        self.score(member)
    }

    fn linear_len(self) -> Option<usize> {
        match self {
            ZsetRef::Packed(_) => Some(self.len()),
            ZsetRef::Tree(_) => None,
        }
    }

    fn elements(self) -> Elements<'a, f64> {
        self.iter()
    }
}

/// A hash or a set, in which a lookup finds the expiry of a field or member.
#[derive(Clone, Copy)]
pub struct Expiries<'a>(pub EntryRef<'a>);

impl<'a> Named<'a> for Expiries<'a> {
    type Found = Option<i64>;

    #[inline]
    fn find(self, name: &[u8]) -> Option<Option<i64>> {
        subkey::expiry(self.0, name)
    }

    fn linear_len(self) -> Option<usize> {
        match SetRef::of(self.0) {
            Some(set @ SetRef::Packed(_)) => Some(set.len()),
            Some(SetRef::Intset(_) | SetRef::Dict(_)) => None,
            None => HashRef::of(self.0)?.linear_len(),
        }
    }

    fn elements(self) -> Elements<'a, Option<i64>> {
        match HashRef::of(self.0) {
            Some(hash) => Box::new(hash.iter().map(|field| (field.name, field.expire_at))),
            None => Box::new(subkey::members(self.0).map(|member| (member.name, member.expire_at))),
        }
    }
}
