//! Decodes RDB bytes into entries. The input is untrusted: every packed part is validated in depth, invalid content
//! (duplicate members, NaN) is rejected, and memory grows with the bytes read, not with declared lengths.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::Texts;
use crate::base::number::{parse_f64, parse_i64, parse_u64};
use crate::storage::listpack::{self, Element, backlen};
use crate::storage::{
    Array, BitmapLoader, INDEX_MAX, Item, OwnedEntry, TEXT_BYTES_MAX, Type, intset, with_large_entry,
};
use crate::types::hash::EXPIRE_AT_MAX;
use crate::types::import_template;

use super::build::{self, BuildLimits, Building, BuildingZset, Duplicate, Head};
use super::reader::{LONG_BYTES, Reader, StringHead};
use super::{
    BadFormat, VERSION_MAX, VERSION_VALKEY, VERSION_VALKEY_MAX, code, element, is_unknown_valkey_type, legacy, module,
    opcode, redis_8_12, stream,
};

/// Whether a DUMP payload ends in a known RDB version and a valid checksum. The checksum is not verified if
/// `skip_checksum` is set, or if it is zero. Servers that send values to each other leave it at zero, as in RDB files.
pub fn has_valid_footer(payload: &[u8], skip_checksum: bool) -> bool {
    let Some((_, footer)) = payload.split_last_chunk::<10>() else { return false };
    let version = u16::from_le_bytes([footer[0], footer[1]]);
    let known = version <= VERSION_MAX || (VERSION_VALKEY..=VERSION_VALKEY_MAX).contains(&version);
    known && redis_8_12::is_intact_payload(payload, skip_checksum)
}

/// Decodes a DUMP payload into an entry. The caller must have validated the footer with `has_valid_footer`.
///
/// # Errors
/// If the value is malformed.
pub fn payload(payload: &[u8], head: Head<'_>, limits: &BuildLimits) -> Result<OwnedEntry, BadFormat> {
    let body = payload.split_last_chunk::<10>().map_or(payload, |(body, _)| body);
    let mut reader = Reader::of_bytes(body);
    let is_blessed = reader.skip_prefix(&[opcode::BLESSED]);
    let Ok([kind]) = reader.array() else { return Err(reader.bad("no type")) };
    let version = payload.last_chunk::<10>().map_or(0, |footer| u16::from_le_bytes([footer[0], footer[1]]));
    if is_unknown_valkey_type(kind, version.into()) || kind == code::PATH_HASH && version <= VERSION_VALKEY {
        return Err(reader.bad(unknown(kind)));
    }
    let mut decoder = Decoder::new(*limits);
    let entry = decoder.value(&mut reader, kind, head)?;
    if !reader.is_at_end() {
        return Err(reader.bad("trailing bytes after the value"));
    }
    let mut entry = entry.ok_or_else(|| reader.bad("an empty collection"))?;
    entry.edit().set_blessed(is_blessed);
    Ok(entry)
}

/// Decodes values into entries, reusing its buffers.
pub(crate) struct Decoder {
    limits: BuildLimits,
    elements: Texts,
    scores: Vec<f64>,
    blob: Vec<u8>,
    /// The field names of the templates that the file has defined.
    templates: BTreeMap<u64, Arc<Texts>>,
}

/// How the elements of a collection are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Score {
    Text,
    Binary,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldForm {
    Plain,
    /// Valkey's format: an expiry after each field.
    Expiry,
    /// Redis's format: each field is preceded by its expiry, relative to the hash's earliest expiry.
    Relative(i64),
}

impl Decoder {
    /// A decoder that makes encodings within these limits.
    pub(crate) fn new(limits: BuildLimits) -> Decoder {
        Decoder { limits, elements: Texts::default(), scores: Vec::new(), blob: Vec::new(), templates: BTreeMap::new() }
    }

    /// Reads a value whose type byte is `kind`. Returns None for an empty collection, which no key may hold.
    ///
    /// # Errors
    /// If the value is malformed.
    pub(crate) fn value(
        &mut self,
        reader: &mut Reader<'_>,
        kind: u8,
        head: Head<'_>,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        self.elements.clear();
        self.scores.clear();
        match kind {
            code::STRING => self.string(reader, head).map(Some),
            code::LIST => {
                let count = reader.count(1)?;
                self.list(
                    head,
                    count,
                    |reader, building, _| {
                        building.push_buffer(&mut reader.string()?);
                        Ok(())
                    },
                    reader,
                )
            }
            code::LIST_QUICKLIST_2 => {
                let nodes = reader.count(2)?;
                self.list(head, nodes, quicklist_node, reader)
            }
            code::LIST_QUICKLIST => {
                let nodes = reader.count(1)?;
                self.list(
                    head,
                    nodes,
                    |reader, building, _| {
                        for element in ziplist(reader, "Quicklist ziplist integrity check failed")?.iter() {
                            building.push(element);
                        }
                        Ok(())
                    },
                    reader,
                )
            }
            code::LIST_ZIPLIST => self.list(
                head,
                1,
                |reader, building, _| {
                    for element in ziplist(reader, "List ziplist integrity check failed")?.iter() {
                        building.push(element);
                    }
                    Ok(())
                },
                reader,
            ),
            code::SET => {
                let count = reader.count(1)?;
                self.large_set(reader, head, count, None)
            }
            code::SET_METADATA => {
                let soonest = i64::from_le_bytes(reader.array()?);
                let count = reader.count(2)?;
                self.large_set(reader, head, count, Some(soonest))
            }
            code::SET_LISTPACK_EX => {
                let soonest = i64::from_le_bytes(reader.array()?);
                self.read_listpack(reader)?;
                self.set_of_pairs(reader, head, soonest)
            }
            code::BITMAP_ROARING => self.bitmap(reader, head).map(Some),
            code::PATH_HASH => module::read_untagged_path_hash(reader, &self.limits)
                .map(|paths| Some(build::module_entry(head, Type::PathHash, paths))),
            code::SET_INTSET => {
                self.read_blob(reader)?;
                intset::validate(&self.blob).map_err(|bad| reader.bad(bad.what))?;
                for number in intset::iter(&self.blob) {
                    self.elements.push(itoa::Buffer::new().format(number).as_bytes());
                }
                self.set(reader, head)
            }
            code::SET_LISTPACK => {
                self.read_listpack(reader)?;
                self.set(reader, head)
            }
            code::ZSET | code::ZSET_2 => {
                let count = reader.count(2)?;
                let form = if kind == code::ZSET_2 { Score::Binary } else { Score::Text };
                self.large_zset(reader, head, count, form)
            }
            code::ZSET_LISTPACK => {
                self.read_listpack(reader)?;
                self.zset_of_pairs(reader, head)
            }
            code::ZSET_ZIPLIST => {
                self.read_ziplist(reader, "Zset ziplist integrity check failed")?;
                self.zset_of_pairs(reader, head)
            }
            code::HASH => {
                let count = reader.count(2)?;
                self.large_hash(reader, head, count, FieldForm::Plain)
            }
            code::HASH_2 => {
                let count = reader.count(3)?;
                self.large_hash(reader, head, count, FieldForm::Expiry)
            }
            code::HASH_METADATA => {
                let soonest = i64::from_le_bytes(reader.array()?);
                let count = reader.count(3)?;
                self.large_hash(reader, head, count, FieldForm::Relative(soonest))
            }
            code::HASH_LISTPACK => {
                self.read_listpack(reader)?;
                self.hash_of_pairs(reader, head)
            }
            code::HASH_ZIPLIST => {
                self.read_ziplist(reader, "Hash ziplist integrity check failed")?;
                self.hash_of_pairs(reader, head)
            }
            code::HASH_ZIPMAP => {
                self.read_blob(reader)?;
                let all = legacy::zipmap(&self.blob)
                    .filter(|all| !all.is_empty())
                    .ok_or_else(|| reader.bad("Zipmap integrity check failed"))?;
                for element in &all {
                    self.elements.push(element);
                }
                self.hash_of_pairs(reader, head)
            }
            code::HASH_LISTPACK_EX => {
                reader.take(8)?;
                self.read_listpack(reader)?;
                self.hash_of_triples(reader, head)
            }
            code::STREAM | code::STREAM_2 | code::STREAM_3 | code::STREAM_4 | code::STREAM_5 => {
                let defaults = self.limits.idmp();
                stream::read(reader, kind, defaults, &mut self.blob)
                    .map(|stream| Some(build::stream_entry(head, stream)))
            }
            code::ARRAY => self.array(reader, head),
            code::HASH_TEMPLATE_LISTPACK => {
                let names = self.read_inline_names(reader)?;
                self.read_listpack(reader)?;
                self.hash_of_template(reader, head, &names)
            }
            code::HASH_TEMPLATE_LISTPACK_REF => {
                self.read_listpack(reader)?;
                let number = self.elements.iter().next().and_then(parse_u64);
                let names = number.and_then(|number| self.templates.get(&number)).cloned();
                let names = names.ok_or_else(|| reader.bad("a hash of an unknown template"))?;
                self.hash_of_template(reader, head, &names)
            }
            code::HASH_TEMPLATE_ARRAY => {
                let names = self.read_inline_names(reader)?;
                self.values_of_template(reader, head, &names)
            }
            code::HASH_TEMPLATE_ARRAY_REF => {
                let names = self.templates.get(&reader.number()?).cloned();
                let names = names.ok_or_else(|| reader.bad("a hash of an unknown template"))?;
                self.values_of_template(reader, head, &names)
            }
            code::MODULE_2 => {
                module::read(reader, &self.limits).map(|(type_, value)| Some(build::module_entry(head, type_, value)))
            }
            _ => Err(reader.bad(unknown(kind))),
        }
    }

    /// Reads the field names of a Redis hash template. Hashes in the same file refer to the template by its number.
    ///
    /// # Errors
    /// As `value`.
    pub(crate) fn template(&mut self, reader: &mut Reader<'_>) -> Result<(), BadFormat> {
        self.templates.insert(reader.number()?, read_names(reader)?);
        Ok(())
    }

    /// Reads the field names that precede a hash's values: a listpack, or separate strings if they do not fit in one.
    fn read_inline_names(&mut self, reader: &mut Reader<'_>) -> Result<Arc<Texts>, BadFormat> {
        match reader.number()? {
            0 => self.read_listpack(reader)?,
            1 => return read_names(reader),
            _ => return Err(reader.bad("an unknown form of template")),
        }
        Ok(Arc::new(std::mem::take(&mut self.elements)))
    }

    /// Builds a hash from these field names and the elements that were read, which are the template's number followed
    /// by the values.
    fn hash_of_template(
        &mut self,
        reader: &Reader<'_>,
        head: Head<'_>,
        names: &Texts,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        let values = std::mem::take(&mut self.elements);
        if values.len() != names.len() + 1 {
            return Err(reader.bad("a hash with more or fewer values than its template has names"));
        }
        if values.iter().next().and_then(parse_i64).is_none() {
            return Err(reader.bad("a hash whose template number is not an integer"));
        }
        for (name, value) in names.iter().zip(values.iter().skip(1)) {
            self.elements.push(name);
            self.elements.push(value);
        }
        self.hash_with_template(reader, head)
    }

    /// Builds a hash with these field names, reading its values one by one.
    fn values_of_template(
        &mut self,
        reader: &mut Reader<'_>,
        head: Head<'_>,
        names: &Texts,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        self.elements.clear();
        for name in names.iter() {
            self.elements.push(name);
            self.elements.push_with(|bytes| reader.string_to(bytes))?;
        }
        self.hash_with_template(reader, head)
    }

    /// Like `hash_of_pairs`, for a hash that has a template in Redis.
    fn hash_with_template(&mut self, reader: &Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        let mut entry = self.hash_of_pairs(reader, head)?;
        if let Some(entry) = &mut entry {
            import_template(&mut entry.edit(), self.limits.seed());
        }
        Ok(entry)
    }

    fn array(&mut self, reader: &mut Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        let (slice_size, limits) = self.limits.array();
        let mut array = Array::new(slice_size);
        let count = reader.count(3)?;
        array.cursor = match reader.number()? {
            0 => None,
            1 => Some(reader.number()?).filter(|index| *index <= INDEX_MAX),
            _ => return Err(reader.bad("an unknown form of array")),
        };
        for _ in 0..count {
            let index = reader.number()?;
            let [kind] = reader.array()?;
            self.blob.clear();
            match kind {
                element::LONG => reader.string_to(&mut self.blob)?,
                element::INT => {
                    let number = i64::from_le_bytes(reader.array()?);
                    self.blob.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
                }
                element::FLOAT => {
                    let number = f64::from_le_bytes(reader.array()?);
                    if !number.is_finite() {
                        return Err(reader.bad("a non-numeric element"));
                    }
                    self.blob.extend_from_slice(&Item::Float(number).text());
                }
                element::SHORT => {
                    let [len] = reader.array()?;
                    self.blob.extend_from_slice(reader.take(usize::from(len))?);
                }
                _ => return Err(reader.bad("an unknown kind of element")),
            }
            if index > INDEX_MAX || self.blob.len() > TEXT_BYTES_MAX {
                return Err(reader.bad("an element out of range"));
            }
            if !array.set(index, &self.blob, limits) {
                return Err(reader.bad("duplicate array index"));
            }
        }
        Ok((count > 0).then(|| build::array_entry(head, array)))
    }

    fn string(&mut self, reader: &mut Reader<'_>, head: Head<'_>) -> Result<OwnedEntry, BadFormat> {
        self.read_blob(reader)?;
        if self.blob.len() > crate::types::string::INLINE_MAX {
            return Ok(build::owned_string_entry(head, std::mem::take(&mut self.blob)));
        }
        Ok(build::string_entry(head, &self.blob))
    }

    fn bitmap(&mut self, reader: &mut Reader<'_>, head: Head<'_>) -> Result<OwnedEntry, BadFormat> {
        let len_bytes = reader.number()?;
        let mut loader = BitmapLoader::new(len_bytes).ok_or_else(|| reader.bad("a bitmap that is too long"))?;
        match reader.string_head()? {
            // The buffers for decompression in parts would cost more than the rest of a small bitmap.
            string @ StringHead::Compressed { len: ..LONG_BYTES, .. } => {
                self.blob.clear();
                reader.string_body_to(string, &mut self.blob)?;
                loader.push(&self.blob);
            }
            string => reader.long_body(string, &mut |part| loader.push(part))?,
        }
        let bitmap = loader.finish().ok_or_else(|| reader.bad("a malformed roaring bitmap"))?;
        Ok(build::module_entry(head, Type::Bitmap, Box::new(bitmap)))
    }

    fn read_blob(&mut self, reader: &mut Reader<'_>) -> Result<(), BadFormat> {
        self.blob.clear();
        reader.string_to(&mut self.blob)
    }

    fn read_listpack(&mut self, reader: &mut Reader<'_>) -> Result<(), BadFormat> {
        self.read_blob(reader)?;
        check_listpack(reader, &mut self.blob)?;
        for element in listpack::iter(&self.blob) {
            match element {
                Element::Int(number) => self.elements.push(itoa::Buffer::new().format(number).as_bytes()),
                Element::Str(bytes) => self.elements.push(bytes),
            }
        }
        Ok(())
    }

    fn read_ziplist(&mut self, reader: &mut Reader<'_>, broken: &'static str) -> Result<(), BadFormat> {
        for element in ziplist(reader, broken)?.iter() {
            self.elements.push(element);
        }
        Ok(())
    }

    /// Builds a list by calling `read` once for each of `parts`.
    fn list(
        &mut self,
        head: Head<'_>,
        parts: usize,
        mut read: impl FnMut(&mut Reader<'_>, &mut Building<'_>, &mut Vec<u8>) -> Result<(), BadFormat>,
        reader: &mut Reader<'_>,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        let mut building = Building::new(&self.limits, head, Type::List, parts, b"");
        for _ in 0..parts {
            read(reader, &mut building, &mut self.blob)?;
        }
        let entry = building.finish();
        let is_empty = crate::types::list::ListRef::of(entry.read()).is_none_or(|list| list.is_empty());
        Ok((!is_empty).then_some(entry))
    }

    /// Builds a set from `self.elements`. None if there are no elements.
    fn set(&mut self, reader: &Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        let Some(first) = self.elements.iter().next() else { return Ok(None) };
        let mut building = Building::new(&self.limits, head, Type::Set, self.elements.len(), first);
        for member in self.elements.iter() {
            building.member(member).map_err(|Duplicate| reader.bad("duplicate set member"))?;
        }
        Ok(Some(building.finish()))
    }

    /// Builds a set from pairs of a member and its expiry. Their order has only one source, so the expiries must agree
    /// with the header's earliest one.
    fn set_of_pairs(&self, reader: &Reader<'_>, head: Head<'_>, soonest: i64) -> Result<Option<OwnedEntry>, BadFormat> {
        let Some(first) = self.elements.iter().next() else { return Ok(None) };
        let mut building = Building::new(&self.limits, head, Type::Set, self.elements.len() / 2, first);
        let mut all = self.elements.iter();
        let mut earliest = None;
        while let Some(member) = all.next() {
            let at = all.next().and_then(parse_i64).filter(|at| (0..=EXPIRE_AT_MAX).contains(at));
            let expire =
                Some(at.ok_or_else(|| reader.bad("a set member without a valid expiry"))?).filter(|&at| at > 0);
            earliest = [earliest, expire].into_iter().flatten().min();
            building.expiring_member(member, expire).map_err(|Duplicate| reader.bad("duplicate set member"))?;
        }
        if earliest.is_some_and(|earliest| earliest < soonest) {
            return Err(reader.bad("a set member that expires before the set's earliest expiry"));
        }
        Ok(Some(building.finish()))
    }

    /// Reads a set. If `soonest` is given, each member is preceded by its expiry, relative to that time.
    fn large_set(
        &mut self,
        reader: &mut Reader<'_>,
        head: Head<'_>,
        count: usize,
        soonest: Option<i64>,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        let mut building: Option<Building<'_>> = None;
        for _ in 0..count {
            let expire = soonest.map_or(Ok(None), |soonest| relative_expiry(reader, soonest))?;
            self.blob.clear();
            reader.string_to(&mut self.blob)?;
            let building =
                building.get_or_insert_with(|| Building::new(&self.limits, head, Type::Set, count, &self.blob));
            let len = self.blob.len();
            with_large_entry(&mut self.blob, len, |member, _| building.expiring_member(member, expire))
                .map_err(|Duplicate| reader.bad("duplicate set member"))?;
        }
        Ok(building.map(Building::finish))
    }

    fn zset_of_pairs(&mut self, reader: &Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        if !self.elements.len().is_multiple_of(2) {
            return Err(reader.bad("odd number of elements"));
        }
        let mut members = Texts::default();
        let mut all = self.elements.iter();
        while let (Some(member), Some(score)) = (all.next(), all.next()) {
            let score = parse_f64(score).filter(|score| !score.is_nan());
            self.scores.push(score.ok_or_else(|| reader.bad("a non-numeric score"))?);
            members.push(member);
        }
        if members.is_empty() {
            return Ok(None);
        }
        let twice = |Duplicate| reader.bad("duplicate sorted set member");
        if let Some(made) = build::small_zset(&self.limits, head, &members, &self.scores) {
            return made.map(Some).map_err(twice);
        }
        let mut building = Building::new(&self.limits, head, Type::Zset, members.len(), b"");
        for (member, &score) in members.iter().zip(&self.scores) {
            building.scored(member, score).map_err(twice)?;
        }
        Ok(Some(building.finish()))
    }

    fn large_zset(
        &mut self,
        reader: &mut Reader<'_>,
        head: Head<'_>,
        count: usize,
        form: Score,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        let mut building = BuildingZset::new(&self.limits, head, count);
        for _ in 0..count {
            self.blob.clear();
            reader.string_to(&mut self.blob)?;
            let score = match form {
                Score::Binary => f64::from_le_bytes(reader.array()?),
                Score::Text => text_score(reader)?,
            };
            if score.is_nan() {
                return Err(reader.bad("a non-numeric score"));
            }
            let len = self.blob.len();
            with_large_entry(&mut self.blob, len, |member, _| building.scored(member, score))
                .map_err(|Duplicate| reader.bad("duplicate sorted set member"))?;
        }
        let entry = building.finish().map_err(|Duplicate| reader.bad("duplicate sorted set member"))?;
        Ok((count > 0).then_some(entry))
    }

    fn hash_of_pairs(&mut self, reader: &Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        if !self.elements.len().is_multiple_of(2) {
            return Err(reader.bad("odd number of elements"));
        }
        if self.elements.is_empty() {
            return Ok(None);
        }
        let twice = |Duplicate| reader.bad("Hash listpack with dup elements");
        if let Some(made) = build::small_hash(&self.limits, head, &self.elements, &mut self.blob) {
            return made.map(Some).map_err(twice);
        }
        let mut building = Building::new(&self.limits, head, Type::Hash, self.elements.len() / 2, b"");
        let mut all = self.elements.iter();
        while let (Some(name), Some(value)) = (all.next(), all.next()) {
            building.field(name, value, None).map_err(twice)?;
        }
        Ok(Some(building.finish()))
    }

    fn hash_of_triples(&mut self, reader: &Reader<'_>, head: Head<'_>) -> Result<Option<OwnedEntry>, BadFormat> {
        if !self.elements.len().is_multiple_of(3) {
            return Err(reader.bad("incomplete field, value and TTL triple in a hash"));
        }
        let mut building = None;
        let mut all = self.elements.iter();
        while let (Some(name), Some(value), Some(at)) = (all.next(), all.next(), all.next()) {
            let at = parse_i64(at).ok_or_else(|| reader.bad("a non-numeric expiry"))?;
            if !(0..=EXPIRE_AT_MAX).contains(&at) {
                return Err(reader.bad("a field whose expiry is out of range"));
            }
            let expire = (at > 0).then_some(at);
            let count = self.elements.len() / 3;
            let building = building.get_or_insert_with(|| Building::new(&self.limits, head, Type::Hash, count, b""));
            let added = building.field(name, value, expire);
            added.map_err(|Duplicate| reader.bad("Hash listpack with dup elements"))?;
        }
        Ok(building.map(Building::finish))
    }

    fn large_hash(
        &mut self,
        reader: &mut Reader<'_>,
        head: Head<'_>,
        count: usize,
        form: FieldForm,
    ) -> Result<Option<OwnedEntry>, BadFormat> {
        let mut building: Option<Building<'_>> = None;
        for _ in 0..count {
            let (name_len, expire) = read_field(reader, &mut self.blob, form)?;
            let building = building.get_or_insert_with(|| Building::new(&self.limits, head, Type::Hash, count, b""));
            let added = with_large_entry(&mut self.blob, name_len, |name, value| building.field(name, value, expire));
            added.map_err(|Duplicate| reader.bad("duplicate hash field"))?;
        }
        Ok(building.map(Building::finish))
    }
}

/// Reads a field's name and value into `buffer`. Returns the length of the name, and the field's expiry.
fn read_field(
    reader: &mut Reader<'_>,
    buffer: &mut Vec<u8>,
    form: FieldForm,
) -> Result<(usize, Option<i64>), BadFormat> {
    let mut expire = None;
    if let FieldForm::Relative(soonest) = form {
        expire = relative_expiry(reader, soonest)?;
    }
    buffer.clear();
    reader.string_to(buffer)?;
    let name_len = buffer.len();
    reader.string_to(buffer)?;
    if form == FieldForm::Expiry {
        let at = i64::from_le_bytes(reader.array()?);
        expire = (at >= 0).then_some(at.min(EXPIRE_AT_MAX));
    }
    Ok((name_len, expire))
}

/// Reads the expiry of a field or member: zero for none, or else one more than its distance from `soonest`.
fn relative_expiry(reader: &mut Reader<'_>, soonest: i64) -> Result<Option<i64>, BadFormat> {
    let expire = reader.number()?.checked_sub(1).map(|after| soonest.saturating_add_unsigned(after));
    if expire.is_some_and(|at| !(0..=EXPIRE_AT_MAX).contains(&at)) {
        return Err(reader.bad("a field whose expiry is out of range"));
    }
    Ok(expire)
}

/// Reads a template's field count and field names.
fn read_names(reader: &mut Reader<'_>) -> Result<Arc<Texts>, BadFormat> {
    let mut names = Texts::default();
    for _ in 0..reader.count(1)? {
        names.push_with(|bytes| reader.string_to(bytes))?;
    }
    Ok(Arc::new(names))
}

fn quicklist_node(reader: &mut Reader<'_>, building: &mut Building<'_>, blob: &mut Vec<u8>) -> Result<(), BadFormat> {
    let kind = reader.number()?;
    blob.clear();
    reader.string_to(blob)?;
    match kind {
        1 if blob.is_empty() => return Err(reader.bad("a list node without an element")),
        1 => building.push_buffer(blob),
        2 => {
            check_listpack(reader, blob)?;
            match listpack::count(blob) {
                0 => {}
                // Redis 7.0 keeps even a very long element in a listpack.
                1 if blob.len() >= LONG_BYTES
                    && let Element::Str(text) = listpack::get(blob, listpack::HEADER) =>
                {
                    let start = text.as_ptr().addr() - blob.as_ptr().addr();
                    let len = text.len();
                    blob.truncate(start + len);
                    blob.drain(..start);
                    building.push_buffer(blob);
                }
                _ => building.push_listpack(blob),
            }
        }
        _ => return Err(reader.bad("an unknown kind of list node")),
    }
    Ok(())
}

fn check_listpack(reader: &Reader<'_>, blob: &mut Vec<u8>) -> Result<(), BadFormat> {
    if let Some(wide) = backlen::widened(blob) {
        *blob = wide;
    }
    listpack::validate(blob).map(drop).map_err(|bad| reader.bad(bad.what))
}

fn ziplist(reader: &mut Reader<'_>, broken: &'static str) -> Result<Vec<Vec<u8>>, BadFormat> {
    let bytes = reader.string()?;
    legacy::ziplist(&bytes).ok_or_else(|| reader.bad(broken))
}

/// Reads a score in the legacy text format: digits, or a marker for NaN or an infinity.
fn text_score(reader: &mut Reader<'_>) -> Result<f64, BadFormat> {
    let [len] = reader.array()?;
    match len {
        253 => Err(reader.bad("a non-numeric score")),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        _ => {
            let score = parse_f64(reader.take(usize::from(len))?);
            score.ok_or_else(|| reader.bad("a non-numeric score"))
        }
    }
}

/// The error message for an unsupported type byte.
fn unknown(kind: u8) -> &'static str {
    match kind {
        6 => "unsupported module value",
        _ => "unsupported value type",
    }
}
