//! Converts hashes to templates automatically, for `hash-min-template-entries` and related directives.
//!
//! A template's names are sorted, and so are a hash's values. Only HSET, HMSET and loading may reorder the fields of a
//! small hash. After any other write, the hash stores the order of its fields as one more packed item:
//!
//! ```text
//! [template number: u16-LE] [number of items] value* [order: the template index of each field, LE]
//! ```
//!
//! Hashes with the same names thus share one template, in whatever order their fields were added.
//!
//! A hash from HIMPORT has a *sticky* template. It keeps a template, and its sorted order, whatever the directives are.

use std::borrow::Cow;

use crate::base::{HashSeed, Texts};
use crate::config::Config;
use crate::storage::listpack::Element;
use crate::storage::packed::{self, Item};
use crate::storage::region::Behind;
use crate::storage::template::{HeldTemplate, Shape, Template, TemplateKind, compare_names, may_have_sticky_shapes};
use crate::storage::{Encoding, EntryMut, EntryRef, NewValue, OwnedEntry, Type};

use super::hash::{self, Field, FieldTtl, HashRef, TEMPLATE_BYTES, template_value, text_of};
use super::{Limits, PACKED_BYTES_MAX};

/// The maximum size of the values of a hash that has a template instead of a hash table. They are inline, so a write
/// may move all of them, and a snapshot copies them.
const TABLE_BYTES_MAX: usize = 16 << 10;
/// The maximum number of its fields, because a lookup skips the preceding values one by one. The directives also convert
/// hashes up to a higher `hash-max-listpack-entries`.
const TABLE_FIELDS_MAX: usize = 512;

/// The numbers of fields with which a hash is converted. A minimum of zero converts none, and a maximum of zero is no
/// limit.
#[derive(Clone, Copy, Debug)]
pub struct TemplateRange {
    min: u64,
    max: u64,
    /// `hash-max-listpack-entries`.
    listpack_entries_max: u64,
}

impl TemplateRange {
    /// The range for commands that write fields.
    #[inline]
    pub fn for_writes(config: &Config) -> TemplateRange {
        TemplateRange {
            min: config.hash_min_template_entries as u64,
            max: config.hash_max_template_entries,
            listpack_entries_max: config.hash_max_listpack_entries,
        }
    }

    /// The range for files and RESTORE.
    pub fn for_loading(config: &Config) -> TemplateRange {
        TemplateRange {
            min: config.hash_rdb_load_min_template_entries as u64,
            max: config.hash_rdb_load_max_template_entries as u64,
            listpack_entries_max: config.hash_max_listpack_entries,
        }
    }

    /// Whether any hash is converted.
    #[inline]
    pub fn is_enabled(self) -> bool {
        self.min > 0
    }

    /// Sets alternating names and values, as HSET does. Returns the number of new fields.
    #[inline]
    pub fn set_pairs(self, entry: &mut EntryMut<'_>, pairs: &[&[u8]], limits: Limits, seed: HashSeed) -> usize {
        let was_sticky = has_sticky_template(entry.read());
        if (self.is_enabled() || was_sticky)
            && let [name, value] = pairs
            && self.add_field(entry, TemplateKind::Sorted, name, value, limits)
        {
            return 1;
        }
        let was_dict = entry.encoding() == Encoding::Dict;
        if !was_dict && pairs.len() > 2 {
            hash::presize(entry, pairs, limits, seed);
        }
        hash::reserve(entry, pairs.len() / 2, limits, seed);
        let created = hash::set_pairs(entry, pairs, limits, seed);
        if was_sticky {
            renew_sticky_template(entry, seed);
        } else if entry.encoding() != Encoding::Dict {
            self.convert_sorted(entry);
        } else if created > 0 || !was_dict {
            if !was_dict && created < pairs.len() / 2 {
                hash::shrink_to_fit(entry);
            }
            self.convert(entry, seed);
        }
        created
    }

    /// Sets one field. It keeps its expiry, and the hash keeps the order of its fields.
    #[inline]
    pub fn set_field(self, entry: &mut EntryMut<'_>, name: &[u8], value: &[u8], limits: Limits, seed: HashSeed) {
        let is_sticky = has_sticky_template(entry.read());
        let small_kind = if is_sticky { TemplateKind::Sorted } else { TemplateKind::Ordered };
        if (self.is_enabled() || is_sticky) && self.add_field(entry, small_kind, name, value, limits) {
            return;
        }
        self.change(entry, seed, |entry| hash::set(entry, name, value, FieldTtl::Keep, limits, seed));
    }

    /// Calls `change`, and converts the hash if its encoding or its number of fields has changed. A write that only
    /// replaces values does not count the names again, so a single hot hash does not make its names common.
    #[inline]
    pub fn change<R>(self, entry: &mut EntryMut<'_>, seed: HashSeed, change: impl FnOnce(&mut EntryMut<'_>) -> R) -> R {
        let state = |entry: EntryRef<'_>| HashRef::of(entry).map(|hash| (entry.encoding(), hash.len()));
        let before = self.is_enabled().then(|| state(entry.read()));
        let was_sticky = has_sticky_template(entry.read());
        let result = change(entry);
        if was_sticky {
            renew_sticky_template(entry, seed);
        } else if before.is_some_and(|before| before != state(entry.read())) {
            self.convert(entry, seed);
        }
        result
    }

    /// Converts a hash without expiries if it is within the range, and there are few templates or many hashes have
    /// had its field names. A packed hash keeps the order of its fields.
    pub fn convert(self, entry: &mut EntryMut<'_>, seed: HashSeed) {
        let Some(hash) = HashRef::of(entry.read()).filter(|hash| self.contains(hash.len())) else { return };
        match entry.encoding() {
            Encoding::Packed => convert_to(entry, TemplateKind::Ordered, Cause::Directive),
            Encoding::Dict if is_small_table(hash, TABLE_FIELDS_MAX.max(self.listpack_entries_max as usize)) => {
                convert_to(entry, TemplateKind::Table(seed), Cause::Directive);
            }
            _ => {}
        }
    }

    /// Like `convert` for a small hash, but sorts its fields.
    #[inline]
    pub fn convert_sorted(self, entry: &mut EntryMut<'_>) {
        if !self.is_enabled() {
            return;
        }
        let Some(hash) = HashRef::of(entry.read()).filter(|hash| self.contains(hash.len())) else { return };
        let is_ordered = matches!(template_kind(entry.read()), Some(TemplateKind::Ordered));
        if is_ordered || matches!(hash, HashRef::Packed(_, hash::Stride::Pair)) {
            convert_to(entry, TemplateKind::Sorted, Cause::Directive);
        }
    }

    fn contains(self, count: usize) -> bool {
        let count = count as u64;
        self.is_enabled() && count >= self.min && (self.max == 0 || count <= self.max)
    }

    /// Adds a field by moving a hash from its template to an existing one, of the kind `small_kind` if the hash is
    /// small. This avoids sorting the names. Returns false, and changes nothing, if it is not possible.
    fn add_field(
        self,
        entry: &mut EntryMut<'_>,
        small_kind: TemplateKind,
        name: &[u8],
        value: &[u8],
        limits: Limits,
    ) -> bool {
        let Some(HashRef::Template(old, values)) = HashRef::of(entry.read()) else { return false };
        let Err(index) = old.search(name) else { return false };
        let count = old.len() + 1;
        let is_wanted = old.is_sticky() || self.contains(count);
        if !is_wanted || count > limits.entries || !fits(old, values.len(), name, value, limits) {
            return false;
        }
        let kind = if matches!(old.kind(), TemplateKind::Table(_)) { old.kind() } else { small_kind };
        let names = old.names().take(index).chain([name]).chain(old.names().skip(index));
        let Some(new) = old.shape_with(kind, name).find(names) else { return false };
        if old.is_sticky() {
            new.make_sticky();
        }
        let mut bytes = [&new.number().to_le_bytes(), values].concat();
        let mut items = Behind::new(&mut bytes, TEMPLATE_BYTES);
        let start = packed::start(values);
        let offset = packed::skip(values, start, index);
        let order_offset = packed::skip(values, offset, old.len() - index);
        // The header shrinks if the count falls below 128, so the new value is inserted first.
        let value = Item::from_text(value);
        let shift = packed::insert_at(&mut items, offset, &[value]) - offset + packed::item_bytes(value);
        packed::remove(&mut items, order_offset + shift, 1);
        if matches!(kind, TemplateKind::Ordered) {
            let mut order = stored_order(old, values).unwrap_or_else(|| (0..old.len()).collect());
            for other in &mut order {
                *other += usize::from(*other >= index);
            }
            order.push(index);
            append_order(&mut bytes, &order);
        }
        entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::Template, &bytes));
        true
    }
}

/// Passes a hash of alternating names and values to `create`, if many hashes have had these names in template order.
pub fn entry_with_template(pairs: &Texts, create: impl FnOnce(NewValue<'_>) -> OwnedEntry) -> Option<OwnedEntry> {
    let template = HeldTemplate::recognize(pairs.iter().step_by(2))?;
    let value = template_value(&template, pairs.iter().skip(1).step_by(2));
    Some(create(NewValue::Bytes(Encoding::Template, &value)))
}

/// Gives a hash a sticky template, if it is small enough and has no expiries.
pub fn import_template(entry: &mut EntryMut<'_>, seed: HashSeed) {
    match Template::of_entry(entry.read()) {
        Some((template, _)) if !matches!(template.kind(), TemplateKind::Ordered) => template.make_sticky(),
        Some(_) => convert_to(entry, TemplateKind::Sorted, Cause::Import),
        None => convert_to_sticky(entry, seed, Cause::Import),
    }
}

/// Gives a loaded hash table the sticky template of its field names, if there is one.
#[inline]
pub fn adopt_sticky_template(entry: &mut EntryMut<'_>, seed: HashSeed) {
    if may_have_sticky_shapes() && entry.encoding() == Encoding::Dict {
        convert_to_sticky(entry, seed, Cause::Loading);
    }
}

/// Gives a hash the template that its original has. A packed hash whose fields are in another order stays as it is.
pub fn restore_template(entry: &mut EntryMut<'_>, seed: HashSeed) {
    if entry.encoding() == Encoding::Dict {
        import_template(entry, seed);
        return;
    }
    let Some(hash @ HashRef::Packed(_, hash::Stride::Pair)) = HashRef::of(entry.read()) else { return };
    let names: Vec<Cow<'_, [u8]>> = hash.iter().map(|field| text_of(field.name.into())).collect();
    if !names.is_sorted_by(|one, other| compare_names(one, other).is_lt()) {
        return;
    }
    let Some(template) = HeldTemplate::share(names.iter().map(|name| &**name)) else { return };
    let values: Vec<Cow<'_, [u8]>> = hash.iter().map(|field| text_of(field.value.into())).collect();
    let bytes = template_value(&template, values.iter().map(|value| &**value));
    entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::Template, &bytes));
}

/// Whether the entry is a hash that has a template instead of a hash table. Files store it as a hash table.
pub fn is_table_template(entry: EntryRef<'_>) -> bool {
    matches!(template_kind(entry), Some(TemplateKind::Table(_)))
}

/// Whether the entry is a small or imported hash whose fields are in the order of its template.
pub fn has_sorted_template(entry: EntryRef<'_>) -> bool {
    matches!(template_kind(entry), Some(TemplateKind::Sorted)) || has_sticky_template(entry)
}

/// Whether the entry is a hash whose template HIMPORT has used.
#[inline]
pub fn has_sticky_template(entry: EntryRef<'_>) -> bool {
    Template::of_entry(entry).is_some_and(|(template, _)| template.is_sticky())
}

/// The sticky template for an imported hash that is too large to be packed, whose names and values take `bytes`. The
/// names must be sorted and distinct.
pub(super) fn imported_table_template<'n>(
    names: impl Iterator<Item = &'n [u8]> + Clone,
    bytes: usize,
    seed: HashSeed,
) -> Option<HeldTemplate> {
    if bytes > TABLE_BYTES_MAX || names.clone().count() > TABLE_FIELDS_MAX {
        return None;
    }
    names.clone().fold(Shape::empty(TemplateKind::Table(seed)), Shape::with).share(names)
}

pub(super) fn template_kind(entry: EntryRef<'_>) -> Option<TemplateKind> {
    let (template, _) = Template::of_entry(entry)?;
    Some(template.kind())
}

/// Whether a hash whose other values take `other_bytes` can store this field and keep its kind of template.
pub(super) fn fits(template: &Template, other_bytes: usize, name: &[u8], value: &[u8], limits: Limits) -> bool {
    let bytes = other_bytes + value.len();
    match template.kind() {
        TemplateKind::Table(_) => bytes <= TABLE_BYTES_MAX,
        _ => name.len().max(value.len()) <= limits.bytes && bytes < PACKED_BYTES_MAX,
    }
}

/// The fields of a hash in the order that it stores. None if the hash has the order of its template.
pub(super) fn ordered_fields<'a>(
    template: &'a Template,
    values: &'a [u8],
) -> Option<impl Iterator<Item = Field<'a>> + 'a> {
    let order = stored_order(template, values)?;
    let values: Vec<Item<'a>> = packed::iter(values).collect();
    Some(order.into_iter().filter_map(move |index| {
        let name = Element::from_text(template.name(index)?);
        let value = values.get(index)?.element()?;
        Some(Field { name, value, expire_at: None })
    }))
}

/// A field during a conversion.
struct NamedValue<'a> {
    name: Cow<'a, [u8]>,
    value: Element<'a>,
    /// The field's index in the hash's own order.
    position: usize,
}

/// The reason for a conversion, which decides whether a template may be created.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// `hash-min-template-entries` or its counterpart for loading.
    Directive,
    /// HIMPORT, on this server or on the one that the hash comes from.
    Import,
    /// A write has removed the hash from a sticky template.
    Succession,
    /// The hash is loaded, and may have had a sticky template.
    Loading,
}

fn is_small_table(hash: HashRef<'_>, fields_max: usize) -> bool {
    let HashRef::Dict(dict) = hash else { return false };
    if dict.len() > fields_max || dict.next_expiry().is_some() {
        return false;
    }
    // The names count too, which bounds the cost of hashing them.
    let bytes: usize = dict.iter().map(|field| field.field.len() + field.value.len()).sum();
    bytes <= TABLE_BYTES_MAX
}

/// Gives a hash a sticky template again, if a write has removed it from one.
#[inline]
fn renew_sticky_template(entry: &mut EntryMut<'_>, seed: HashSeed) {
    if entry.encoding() != Encoding::Template {
        convert_to_sticky(entry, seed, Cause::Succession);
    }
}

fn convert_to_sticky(entry: &mut EntryMut<'_>, seed: HashSeed, cause: Cause) {
    let Some(hash) = HashRef::of(entry.read()) else { return };
    let kind = match hash {
        _ if hash.is_empty() => return,
        HashRef::Packed(_, hash::Stride::Pair) => TemplateKind::Sorted,
        _ if is_small_table(hash, TABLE_FIELDS_MAX) => TemplateKind::Table(seed),
        _ => return,
    };
    convert_to(entry, kind, cause);
}

/// Gives a hash a template of this kind, if `cause` justifies one for its field names.
fn convert_to(entry: &mut EntryMut<'_>, kind: TemplateKind, cause: Cause) {
    let Some(hash) = HashRef::of(entry.read()) else { return };
    let mut digits = itoa::Buffer::new();
    let shape = hash.iter().fold(Shape::empty(kind), |shape, field| shape.with(field.name.as_bytes(&mut digits)));
    let is_justified = match cause {
        Cause::Directive => shape.count_occurrence_eagerly(),
        Cause::Import => true,
        Cause::Succession => shape.admits_successor(),
        Cause::Loading => shape.is_sticky(),
    };
    if !is_justified {
        return;
    }
    let mut fields = Vec::with_capacity(hash.len());
    for (position, field) in hash.iter().enumerate() {
        fields.push(NamedValue { name: text_of(field.name.into()), value: field.value, position });
    }
    fields.sort_unstable_by(|one, other| compare_names(&one.name, &other.name));
    let Some(template) = shape.share(fields.iter().map(|field| &*field.name)) else { return };
    if cause != Cause::Directive {
        template.make_sticky();
    }
    let mut bytes = template_value(&template, std::iter::empty());
    for field in &fields {
        packed::push_back(&mut Behind::new(&mut bytes, TEMPLATE_BYTES), &[field.value.into()]);
    }
    if matches!(kind, TemplateKind::Ordered) {
        let mut order = vec![0; fields.len()];
        for (index, field) in fields.iter().enumerate() {
            order[field.position] = index;
        }
        append_order(&mut bytes, &order);
    }
    entry.replace_value(Type::Hash, NewValue::Bytes(Encoding::Template, &bytes));
}

/// The template index of each field, in the hash's own order. None if the hash has the order of its template.
fn stored_order(template: &Template, values: &[u8]) -> Option<Vec<usize>> {
    if packed::count(values) == template.len() {
        return None;
    }
    let Item::Str(order) = packed::get(values, packed::seek(values, template.len())?) else { return None };
    let decode = |bytes: &[u8]| bytes.iter().rev().fold(0, |index, &byte| (index << 8) | usize::from(byte));
    Some(order.chunks_exact(index_bytes(template.len())).map(decode).collect())
}

/// Appends the order of the fields to a hash's stored value, unless it is the order of the template.
fn append_order(value: &mut Vec<u8>, order: &[usize]) {
    if order.is_sorted() {
        return;
    }
    let width = index_bytes(order.len());
    let bytes: Vec<u8> = order.iter().flat_map(|index| index.to_le_bytes().into_iter().take(width)).collect();
    packed::push_back(&mut Behind::new(value, TEMPLATE_BYTES), &[Item::Str(&bytes)]);
}

/// The number of bytes that hold any index below `count`.
fn index_bytes(count: usize) -> usize {
    let last = count.max(2) - 1;
    last.ilog2() as usize / 8 + 1
}
