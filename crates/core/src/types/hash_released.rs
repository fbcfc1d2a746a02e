//! The released views of a hash, which lend templates as `&'static`. A template that they have lent is never freed.

use crate::storage::dict::Dict;
use crate::storage::template::Template;
use crate::storage::{EntryRef, packed};
use crate::types::hash::{self, Field, Stride};

/// A read-only view of a hash.
#[derive(Clone, Copy)]
pub enum HashRef<'a> {
    /// A small hash, packed as pairs or triples as `Stride` specifies.
    Packed(&'a [u8], Stride),
    /// A small hash whose field names are in a shared template, and its packed values.
    Template(&'static Template, &'a [u8]),
    /// A large hash.
    Dict(&'a Dict),
}

/// See `HashRef::iter`.
pub enum Fields<'a> {
    /// The bytes and the offset of the next field.
    Packed(&'a [u8], usize, Stride),
    /// The template, the index of the next field name, and the remaining values.
    Template(&'static Template, usize, packed::Iter<'a>),
    /// A large hash, or one whose order differs from that of its template.
    Dict(Box<dyn Iterator<Item = Field<'a>> + 'a>),
}

impl<'a> HashRef<'a> {
    /// The hash that an entry holds; none if it holds another type.
    pub fn of(entry: EntryRef<'a>) -> Option<HashRef<'a>> {
        Some(match hash::HashRef::of(entry)? {
            hash::HashRef::Packed(bytes, stride) => HashRef::Packed(bytes, stride),
            hash::HashRef::Template(template, values) => HashRef::Template(Template::of(template.number()), values),
            hash::HashRef::Dict(dict) => HashRef::Dict(dict),
        })
    }

    /// The number of fields, including expired ones.
    pub fn len(self) -> usize {
        self.current().len()
    }

    /// Whether the hash has no fields.
    pub fn is_empty(self) -> bool {
        self.current().is_empty()
    }

    /// The field of this name.
    pub fn get(self, name: &[u8]) -> Option<Field<'a>> {
        self.current().get(name)
    }

    /// The earliest expiry of any field.
    pub fn next_expiry(self) -> Option<i64> {
        self.current().next_expiry()
    }

    /// All fields, including expired ones.
    pub fn iter(self) -> Fields<'a> {
        match self.current().iter() {
            hash::Fields::Packed(bytes, at, stride) => Fields::Packed(bytes, at, stride),
            hash::Fields::Template(template, index, values) => {
                Fields::Template(Template::of(template.number()), index, values)
            }
            hash::Fields::Dict(fields) => Fields::Dict(fields),
        }
    }

    fn current(self) -> hash::HashRef<'a> {
        match self {
            HashRef::Packed(bytes, stride) => hash::HashRef::Packed(bytes, stride),
            HashRef::Template(template, values) => hash::HashRef::Template(template, values),
            HashRef::Dict(dict) => hash::HashRef::Dict(dict),
        }
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Field<'a>> {
        match self {
            Fields::Packed(bytes, at, stride) => hash::next_packed_field(bytes, at, *stride),
            Fields::Template(template, index, values) => hash::next_template_field(template, index, values),
            Fields::Dict(fields) => fields.next(),
        }
    }
}
