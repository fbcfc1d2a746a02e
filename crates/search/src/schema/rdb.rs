//! Index definitions in RediSearch's AUX record `ft_index0`. Contents are not saved; they are rebuilt from the keys.
//!
//! ```text
//! record: index count, indexes
//! index:  name, flags, field count, fields, HASH or JSON, prefixes, [filter], [language field], [score field],
//!         [payload field], default score, language, index-all (24+), stop words if flagged, synonyms if flagged,
//!         timeout, aliases
//! field:  name, [path], type, options, sort position, then a part that depends on the type
//! ```
//!
//! Each list is preceded by its count, and each optional `[x]` by a flag. Strings end with a NUL, except stop words and
//! tag separators. Synonyms are a list of terms, each with a list of groups.

use std::ops::RangeInclusive;

use super::vector::{DEGREES, EPSILON, m_of_degree};
use super::{
    Algorithm, Definition, EF_CONSTRUCTION_MAX, EF_RUNTIME_MAX, Element, Field, FieldKind, KeyType, Language, M_MAX,
    Metric, RecordedOptions, Schema, VectorSpec,
};
use crate::arguments::{excerpt, keyword_of, lookup};
use crate::base::log;
use crate::catalog::Catalog;
use crate::storage::{FieldReader, FieldWriter};
use crate::vocabulary::Synonyms;

/// The record's encoding version in RediSearch 2.8 and 2.10, which Redis 8 loads too.
pub const VERSION_WRITTEN: u64 = 23;
/// The encoding versions that `load` reads: those of RediSearch 2.2 to Redis 8.12.
pub const VERSIONS_LOADED: RangeInclusive<u64> = 18..=28;

const MALFORMED: &str = "a malformed search index definition";
const NO_SORT_POSITION: u64 = u64::MAX;
const NO_TEXT_NUMBER: u64 = u16::MAX as u64;
const NO_TIMEOUT: u64 = -1000_i64 as u64;
/// RediSearch's default for the initial capacity and the block size of a vector index.
const VECTOR_BLOCK_SIZE: u64 = 1024;
/// A list with at least this many items certainly exceeds the limits of an index.
const LIST_ITEMS_MAX: usize = 4096;

mod index_flag {
    pub(crate) const TERM_OFFSETS: u64 = 0x1;
    pub(crate) const FIELD_BITS: u64 = 0x2;
    pub(crate) const STOP_WORDS: u64 = 0x8;
    pub(crate) const FREQUENCIES: u64 = 0x10;
    pub(crate) const BYTE_OFFSETS: u64 = 0x40;
    pub(crate) const MAXTEXTFIELDS: u64 = 0x80;
    pub(crate) const SYNONYMS: u64 = 0x100;
    pub(crate) const TEMPORARY: u64 = 0x200;
    pub(crate) const SKIPINITIALSCAN: u64 = 0x1000;
    pub(crate) const FIELD_ALIASES: u64 = 0x4000;
    pub(crate) const VECTORS: u64 = 0x8000;
    pub(crate) const SUFFIX_TRIE: u64 = 0x10000;
    pub(crate) const NON_EMPTY_FIELDS: u64 = 0x80000;
}

mod field_type {
    pub(crate) const TEXT: u64 = 1;
    pub(crate) const NUMERIC: u64 = 2;
    pub(crate) const GEO: u64 = 4;
    pub(crate) const TAG: u64 = 8;
    pub(crate) const VECTOR: u64 = 16;
    pub(crate) const GEOSHAPE: u64 = 32;
}

mod field_option {
    pub(crate) const SORTABLE: u64 = 0x1;
    pub(crate) const NOSTEM: u64 = 0x2;
    pub(crate) const NOINDEX: u64 = 0x4;
    pub(crate) const PHONETIC: u64 = 0x8;
    pub(crate) const UNF: u64 = 0x20;
    pub(crate) const WITHSUFFIXTRIE: u64 = 0x40;
    pub(crate) const INDEXEMPTY: u64 = 0x100;
    pub(crate) const INDEXMISSING: u64 = 0x200;
}

mod tag_flag {
    pub(crate) const CASESENSITIVE: u64 = 1;
    pub(crate) const DEFAULT: u64 = 6;
}

mod algorithm {
    pub(crate) const FLAT: u64 = 0;
    pub(crate) const HNSW: u64 = 1;
    /// The tiered vector algorithm, which wraps another algorithm.
    pub(crate) const TIERED: u64 = 2;
    pub(crate) const SVS_VAMANA: u64 = 3;
}

/// Reads one index, and records the features that Russet lacks.
struct Loader<'a> {
    fields: &'a mut dyn FieldReader,
    version: u64,
    buffer: Vec<u8>,
    synonyms: Synonyms,
    /// The first unsupported feature that would change the results of queries.
    blocker: Option<&'static str>,
    /// The unsupported features that are ignored, because they change no query result.
    ignored: Vec<&'static str>,
}

/// Writes the body of the module AUX record, which follows the record's "when" integer.
/// Vector options are not part of it.
pub fn save(catalog: &Catalog, out: &mut dyn FieldWriter) {
    out.number(catalog.definitions().len() as u64);
    for definition in catalog.definitions() {
        save_index(definition, out);
    }
}

/// Reads the body of the module AUX record, which follows the record's "when" integer. An index with an unsupported
/// feature is left out, or loaded without the feature if no result changes. Both cases add a message to `warnings`.
pub fn load(fields: &mut dyn FieldReader, version: u64, warnings: &mut Vec<String>) -> Result<Catalog, &'static str> {
    Ok(Catalog::new(0, load_definitions(fields, version, warnings)?))
}

fn load_definitions(
    fields: &mut dyn FieldReader,
    version: u64,
    warnings: &mut Vec<String>,
) -> Result<Vec<Definition>, &'static str> {
    let count = fields.number()?;
    if count > 0 && !VERSIONS_LOADED.contains(&version) {
        return Err("search index definitions of an unsupported version");
    }
    let mut definitions = Vec::new();
    for _ in 0..count {
        let mut loader = Loader {
            fields,
            version,
            buffer: Vec::new(),
            synonyms: Synonyms::default(),
            blocker: None,
            ignored: Vec::new(),
        };
        let schema = loader.schema()?;
        let aliases = loader.list(Loader::text)?;
        let name = log::user_data(&excerpt(&schema.name)).to_owned();
        let checked = match loader.blocker {
            Some(feature) => Err(format!("{feature} is not supported")),
            None => schema
                .reparsed()
                .and_then(Schema::checked)
                .map_err(|error| log::user_data(&error.to_string()).to_owned()),
        };
        match checked {
            Ok(schema) => {
                warnings.extend(loader.ignored.iter().map(|feature| {
                    format!("Search index '{name}' was loaded without {feature}, which is not supported")
                }));
                definitions.push(Definition { schema: schema.into(), aliases, synonyms: loader.synonyms.into() });
            }
            Err(reason) => warnings.push(format!("Search index '{name}' was not loaded: {reason}")),
        }
    }
    Ok(definitions)
}

fn save_index(definition: &Definition, out: &mut dyn FieldWriter) {
    let schema = &*definition.schema;
    save_text(&schema.name, out);
    let synonyms = &definition.synonyms;
    out.number(index_flags(schema) | bits(&[(index_flag::SYNONYMS, synonyms.len() > 0)]));
    out.number(schema.fields.len() as u64);
    let mut sort_positions = 0..;
    let mut text_numbers = 0..;
    for field in &schema.fields {
        save_text(&field.name, out);
        save_optional((field.name != field.identifier).then_some(&field.identifier), out);
        out.number(type_number(&field.kind));
        out.number(field_options(field));
        out.number(field.is_sortable.then(|| sort_positions.next()).flatten().unwrap_or(NO_SORT_POSITION));
        match &field.kind {
            FieldKind::Text { weight, .. } => {
                out.number((!field.no_index).then(|| text_numbers.next()).flatten().unwrap_or(NO_TEXT_NUMBER));
                out.double(*weight);
            }
            FieldKind::Tag { separator, is_case_sensitive } => {
                out.number(tag_flag::DEFAULT | bits(&[(tag_flag::CASESENSITIVE, *is_case_sensitive)]));
                out.string(&[separator.unwrap_or(0)]);
            }
            FieldKind::Vector(spec) => {
                save_vector(spec, schema.key_type == KeyType::Json && may_match_several(&field.identifier), out);
            }
            FieldKind::Numeric | FieldKind::Geo => {}
        }
    }
    save_text(keyword_of(&KeyType::NAMES, schema.key_type).as_bytes(), out);
    save_list(&schema.prefixes, out);
    for optional in [&None, &schema.language_field, &schema.score_field, &schema.payload_field] {
        save_optional(optional.as_ref(), out);
    }
    out.double(schema.default_score);
    out.number(schema.language as u64);
    if let Some(stop_words) = &schema.stop_words {
        out.number(stop_words.len() as u64);
        for word in stop_words {
            out.string(word);
        }
    }
    if synonyms.len() > 0 {
        out.number(synonyms.term_count() as u64);
        for term in synonyms.terms() {
            save_text(term, out);
            save_list(&synonyms.groups_of(term).map(<[u8]>::to_vec).collect::<Vec<_>>(), out);
        }
    }
    out.number(NO_TIMEOUT);
    save_list(&definition.aliases, out);
    out.end_element();
}

fn save_vector(spec: &VectorSpec, is_multi_value: bool, out: &mut dyn FieldWriter) {
    let common = [spec.element as u64, spec.dim as u64, spec.metric as u64, is_multi_value.into(), VECTOR_BLOCK_SIZE];
    let numbers = match spec.algorithm {
        Algorithm::Flat => [&[algorithm::FLAT][..], &common, &[VECTOR_BLOCK_SIZE]].concat(),
        Algorithm::Hnsw { m, ef_construction, ef_runtime, .. } => {
            let graph = [m, ef_construction, ef_runtime].map(|count| count as u64);
            [&[algorithm::TIERED, algorithm::HNSW, 0][..], &common, &graph].concat()
        }
    };
    out.number((spec.dim * spec.element.size()) as u64);
    for number in numbers {
        out.number(number);
    }
}

/// Does a JSON path have a wildcard, a descent, a slice, a union or a filter? A false positive is harmless.
fn may_match_several(path: &[u8]) -> bool {
    path.iter().any(|byte| b"*:,?".contains(byte)) || path.windows(2).any(|pair| pair == b"..")
}

fn index_flags(schema: &Schema) -> u64 {
    use index_flag::*;
    let any = |is_set: fn(&Field) -> bool| schema.fields.iter().any(is_set);
    bits(&[
        (TERM_OFFSETS | FIELD_BITS | FREQUENCIES | BYTE_OFFSETS, true),
        (STOP_WORDS, schema.stop_words.is_some()),
        (MAXTEXTFIELDS, schema.needs_maxtextfields()),
        (SKIPINITIALSCAN, schema.skips_initial_scan),
        (FIELD_ALIASES, any(|field| field.name != field.identifier)),
        (VECTORS, any(|field| matches!(field.kind, FieldKind::Vector(_)))),
        (SUFFIX_TRIE, any(|field| field.with_suffix_trie)),
        (
            NON_EMPTY_FIELDS,
            any(|field| matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { .. }) && !field.index_empty),
        ),
    ])
}

fn type_number(kind: &FieldKind) -> u64 {
    match kind {
        FieldKind::Text { .. } => field_type::TEXT,
        FieldKind::Tag { .. } => field_type::TAG,
        FieldKind::Numeric => field_type::NUMERIC,
        FieldKind::Geo => field_type::GEO,
        FieldKind::Vector(_) => field_type::VECTOR,
    }
}

fn field_options(field: &Field) -> u64 {
    use field_option::*;
    bits(&[
        (SORTABLE, field.is_sortable),
        (NOSTEM, field.is_unstemmed()),
        (NOINDEX, field.no_index),
        (UNF, field.is_unnormalized),
        (WITHSUFFIXTRIE, field.with_suffix_trie),
        (INDEXEMPTY, field.index_empty),
        (INDEXMISSING, field.index_missing),
    ])
}

fn bits(flags: &[(u64, bool)]) -> u64 {
    flags.iter().filter(|(_, is_set)| *is_set).fold(0, |bits, (flag, _)| bits | flag)
}

fn save_list(texts: &[Vec<u8>], out: &mut dyn FieldWriter) {
    out.number(texts.len() as u64);
    for text in texts {
        save_text(text, out);
    }
}

fn save_optional(text: Option<&Vec<u8>>, out: &mut dyn FieldWriter) {
    out.number(text.is_some().into());
    if let Some(text) = text {
        save_text(text, out);
    }
}

pub(crate) fn save_text(text: &[u8], out: &mut dyn FieldWriter) {
    out.string(&[text, b"\0"].concat());
}

pub(crate) fn load_text(fields: &mut dyn FieldReader) -> Result<Vec<u8>, &'static str> {
    Ok(fields.string(&mut Vec::new())?.strip_suffix(b"\0").ok_or(MALFORMED)?.to_vec())
}

impl Loader<'_> {
    fn schema(&mut self) -> Result<Schema, &'static str> {
        let name = self.text()?;
        let flags = self.fields.number()?;
        let fields: Vec<Field> = self.list(Loader::field)?.into_iter().flatten().collect();
        let key_type = lookup(&KeyType::NAMES, &self.text()?).ok_or(MALFORMED)?;
        let prefixes = self.list(Loader::text)?;
        let [filter, language_field, score_field, payload_field] =
            [self.optional()?, self.optional()?, self.optional()?, self.optional()?];
        let default_score = self.fields.double()?;
        let language_number = self.fields.number()?;
        let language = Language::NAMES.iter().map(|&(_, language)| language).find(|&it| it as u64 == language_number);
        self.skip_numbers(usize::from(self.version >= 24))?;
        let stop_words = (flags & index_flag::STOP_WORDS != 0).then(|| self.list(Loader::bytes)).transpose()?;
        if flags & index_flag::SYNONYMS != 0 {
            self.synonyms()?;
        }
        self.skip_numbers(1)?;

        if filter.is_some() {
            self.block("FILTER");
        }
        let text_features = [
            ("its LANGUAGE", language.is_none()),
            ("NOOFFSETS", flags & index_flag::TERM_OFFSETS == 0),
            ("NOFIELDS", flags & index_flag::FIELD_BITS == 0),
            ("NOFREQS", flags & index_flag::FREQUENCIES == 0),
        ];
        let has_text = fields.iter().any(|field| field.kind.is_text());
        for (feature, _) in text_features.into_iter().filter(|(_, is_used)| *is_used) {
            if has_text { self.block(feature) } else { self.ignored.push(feature) }
        }
        self.ignored.extend((flags & index_flag::TEMPORARY != 0).then_some("TEMPORARY"));
        Ok(Schema {
            name,
            key_type,
            prefixes,
            language: language.unwrap_or_default(),
            default_score,
            score_field,
            language_field,
            payload_field,
            stop_words,
            skips_initial_scan: flags & index_flag::SKIPINITIALSCAN != 0,
            fields,
        })
    }

    /// Reads a field definition. None if the field's type is unsupported.
    fn field(&mut self) -> Result<Option<Field>, &'static str> {
        let name = self.text()?;
        let identifier = self.optional()?.unwrap_or_else(|| name.clone());
        let [type_number, options, _sort_position] = self.numbers()?;
        let has = |option: u64| options & option != 0;
        if has(field_option::PHONETIC) {
            self.block("PHONETIC");
        }
        let kind = match type_number {
            field_type::TEXT => {
                self.skip_numbers(1)?;
                Some(FieldKind::Text { weight: self.fields.double()?, no_stem: has(field_option::NOSTEM) })
            }
            field_type::TAG => {
                let is_case_sensitive = self.fields.number()? & tag_flag::CASESENSITIVE != 0;
                let [separator] = self.bytes()?[..] else { return Err(MALFORMED) };
                Some(FieldKind::Tag { separator: (separator != 0).then_some(separator), is_case_sensitive })
            }
            field_type::NUMERIC => Some(FieldKind::Numeric),
            field_type::GEO => Some(FieldKind::Geo),
            field_type::VECTOR => Some(FieldKind::Vector(self.vector()?)),
            field_type::GEOSHAPE => {
                self.skip_numbers(usize::from(self.version >= 22))?;
                self.block("GEOSHAPE");
                None
            }
            _ => return Err(MALFORMED),
        };
        Ok(kind.map(|kind| Field {
            identifier,
            name,
            kind,
            is_sortable: has(field_option::SORTABLE),
            is_unnormalized: has(field_option::UNF),
            no_index: has(field_option::NOINDEX),
            index_empty: has(field_option::INDEXEMPTY),
            index_missing: has(field_option::INDEXMISSING),
            with_suffix_trie: has(field_option::WITHSUFFIXTRIE),
        }))
    }

    /// Reads the options of a vector field. The graph's parameters are clamped to Russet's limits, and a compression
    /// is discarded.
    fn vector(&mut self) -> Result<VectorSpec, &'static str> {
        let [_vector_bytes, mut algorithm_number] = self.numbers()?;
        if algorithm_number == algorithm::TIERED {
            [algorithm_number, _] = self.numbers()?;
        }
        let [element, dim, metric] = self.numbers()?;
        let has_multi_value_flag = self.version >= 21;
        self.skip_numbers(usize::from(has_multi_value_flag))?;
        let has_capacities = self.version <= 24;
        let graph = |m: u64, ef_construction: u64, ef_runtime: u64| Algorithm::Hnsw {
            m: m.clamp(2, M_MAX as u64) as usize,
            ef_construction: ef_construction.clamp(1, EF_CONSTRUCTION_MAX as u64) as usize,
            ef_runtime: ef_runtime.clamp(1, EF_RUNTIME_MAX as u64) as usize,
            epsilon: EPSILON,
        };
        let mut recorded = RecordedOptions::default();
        let algorithm = match algorithm_number {
            algorithm::FLAT => {
                self.skip_numbers(2 * usize::from(has_capacities))?;
                Algorithm::Flat
            }
            algorithm::HNSW => {
                self.skip_numbers(usize::from(has_capacities))?;
                let [m, ef_construction, ef_runtime] = self.numbers()?;
                if self.version >= 25 {
                    self.fields.double()?;
                }
                // The rerank flag; since version 28 also the compression and its training threshold.
                self.skip_numbers(usize::from(self.version >= 27) + 2 * usize::from(self.version >= 28))?;
                graph(m, ef_construction, ef_runtime)
            }
            algorithm::SVS_VAMANA => {
                let [_compression, degree, construction_window, _reduce, search_window] = self.numbers()?;
                self.fields.double()?;
                let degree = degree.clamp(*DEGREES.start() as u64, *DEGREES.end() as u64) as usize;
                recorded.vamana_degree = Some(degree);
                graph(m_of_degree(degree) as u64, construction_window, search_window)
            }
            _ => return Err(MALFORMED),
        };
        Ok(VectorSpec {
            element: Element::NAMES.iter().find(|(_, it)| *it as u64 == element).ok_or(MALFORMED)?.1,
            dim: dim.try_into().map_err(|_| MALFORMED)?,
            metric: Metric::NAMES.iter().find(|(_, it)| *it as u64 == metric).ok_or(MALFORMED)?.1,
            algorithm,
            recorded,
        })
    }

    fn synonyms(&mut self) -> Result<(), &'static str> {
        for _ in 0..self.fields.number()? {
            let term = self.text()?;
            for _ in 0..self.fields.number()? {
                let group = self.text()?;
                if self.blocker.is_none() && self.synonyms.insert(&group, &term).is_err() {
                    self.block("a synonym map of this size or with NUL bytes");
                }
            }
        }
        Ok(())
    }

    /// Reads a whole list, but keeps only as many items as are needed to detect that it exceeds a limit.
    fn list<T>(&mut self, item: fn(&mut Self) -> Result<T, &'static str>) -> Result<Vec<T>, &'static str> {
        let mut items = Vec::new();
        for _ in 0..self.fields.number()? {
            items.push(item(self)?);
            items.truncate(LIST_ITEMS_MAX);
        }
        Ok(items)
    }

    fn optional(&mut self) -> Result<Option<Vec<u8>>, &'static str> {
        (self.fields.number()? != 0).then(|| self.text()).transpose()
    }

    fn text(&mut self) -> Result<Vec<u8>, &'static str> {
        load_text(self.fields)
    }

    fn bytes(&mut self) -> Result<Vec<u8>, &'static str> {
        Ok(self.fields.string(&mut self.buffer)?.to_vec())
    }

    fn numbers<const N: usize>(&mut self) -> Result<[u64; N], &'static str> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = self.fields.number()?;
        }
        Ok(numbers)
    }

    fn skip_numbers(&mut self, count: usize) -> Result<(), &'static str> {
        (0..count).try_for_each(|_| self.fields.number().map(drop))
    }

    fn block(&mut self, feature: &'static str) {
        self.blocker.get_or_insert(feature);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::base::Rng;
    use crate::schema::create::tests::random_line;
    use crate::storage::PagedBytes;

    /// A textual form of a record's fields for tests. Each word is an integer, `d` and a double, or `'` and a string in
    /// which `~` stands for NUL.
    #[derive(Default)]
    struct Words(VecDeque<String>);

    impl FieldWriter for Words {
        fn number(&mut self, value: u64) {
            self.0.push_back((value as i64).to_string());
        }

        fn double(&mut self, value: f64) {
            self.0.push_back(format!("d{value:?}"));
        }

        fn string(&mut self, bytes: &[u8]) {
            self.0.push_back(format!("'{}", String::from_utf8_lossy(bytes).replace('\0', "~")));
        }

        fn incompressible(&mut self, _: &[u8]) {
            unreachable!()
        }

        fn paged(&mut self, _: PagedBytes) {
            unreachable!()
        }

        fn end_element(&mut self) {}
    }

    impl Words {
        fn next<T: std::str::FromStr>(&mut self, tag: &str) -> Result<T, &'static str> {
            self.0.pop_front().and_then(|word| word.strip_prefix(tag)?.parse().ok()).ok_or("another type of field")
        }
    }

    impl FieldReader for Words {
        fn number(&mut self) -> Result<u64, &'static str> {
            Ok(self.next::<i64>("")? as u64)
        }

        fn double(&mut self) -> Result<f64, &'static str> {
            self.next("d")
        }

        fn paged(&mut self) -> Result<PagedBytes, &'static str> {
            unreachable!()
        }

        fn string<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], &'static str> {
            *buffer = self.next::<String>("'")?.replace('~', "\0").into();
            Ok(buffer)
        }
    }

    /// Arguments of FT.CREATE, and the record that RediSearch 2.10.5 saved for them.
    const RECORDED: [(&str, &str); 4] = [
        (
            "i PREFIX 1 h: SCHEMA t TEXT SORTABLE u TEXT NOSTEM WEIGHT 2 INDEXEMPTY INDEXMISSING WITHSUFFIXTRIE \
             g TAG INDEXEMPTY INDEXMISSING cs TAG CASESENSITIVE SORTABLE UNF n NUMERIC SORTABLE m NUMERIC loc GEO \
             v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 \
             w VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE INDEXMISSING x AS y TAG SORTABLE NOINDEX",
            "1 'i~ 639059 10 't~ 0 1 1 0 0 d1.0 'u~ 0 1 834 -1 1 d2.0 'g~ 0 8 768 -1 6 ', 'cs~ 0 8 33 1 7 ', \
             'n~ 0 2 33 2 'm~ 0 2 0 -1 'loc~ 0 4 0 -1 'v~ 0 16 0 -1 8 0 0 2 0 0 1024 1024 \
             'w~ 0 16 512 -1 8 2 1 0 0 2 2 0 1024 16 200 10 'y~ 1 'x~ 8 5 3 6 ', 'HASH~ 1 'h:~ 0 0 0 0 d1.0 0 -1000 0",
        ),
        (
            "j ON JSON PREFIX 1 j: LANGUAGE german SCORE 0.5 SCORE_FIELD $.s STOPWORDS 2 Foo bar SKIPINITIALSCAN SCHEMA \
             $.t AS t TEXT SORTABLE $.g[*] AS g TAG $.n AS n NUMERIC SORTABLE $.m AS m NUMERIC $.b AS b TAG SORTABLE \
             $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 $.l AS l GEO SORTABLE",
            "1 'j~ 577627 7 't~ 1 '$.t~ 1 33 0 0 d1.0 'g~ 1 '$.g[*]~ 8 0 -1 6 '~ 'n~ 1 '$.n~ 2 33 1 'm~ 1 '$.m~ 2 0 -1 \
             'b~ 1 '$.b~ 8 33 2 6 '~ 'v~ 1 '$.v~ 16 0 -1 8 0 0 2 0 0 1024 1024 'l~ 1 '$.l~ 4 33 3 \
             'JSON~ 1 'j:~ 0 0 1 '$.s~ 0 d0.5 9 2 'bar 'foo -1000 0",
        ),
        (
            "e PREFIX 1 e: SCORE_FIELD s SCHEMA a TEXT NOINDEX SORTABLE b TEXT g GEO SORTABLE \
             c TAG CASESENSITIVE SORTABLE n NUMERIC INDEXMISSING",
            "1 'e~ 524371 5 'a~ 0 1 5 0 65535 d1.0 'b~ 0 1 0 -1 0 d1.0 'g~ 0 4 1 1 'c~ 0 8 33 2 7 ', 'n~ 0 2 512 -1 \
             'HASH~ 1 'e:~ 0 0 1 's~ 0 d1.0 0 -1000 0",
        ),
        ("k ON JSON SCHEMA a TEXT", "1 'k~ 524371 1 'a~ 0 1 0 -1 0 d1.0 'JSON~ 1 '~ 0 0 0 0 d1.0 0 -1000 0"),
    ];

    fn words(text: &str) -> Words {
        Words(text.split_whitespace().map(str::to_owned).collect())
    }

    fn definition(line: &str) -> Definition {
        Definition::new(Schema::from_line(line).unwrap().into())
    }

    /// Unlike those of a catalog, these definitions may share names.
    fn save_plain(definitions: &[Definition], out: &mut dyn FieldWriter) {
        out.number(definitions.len() as u64);
        for definition in definitions {
            save_index(definition, out);
        }
    }

    fn load_all(mut fields: Words, version: u64) -> (Vec<Definition>, Vec<String>) {
        let mut warnings = Vec::new();
        let definitions = load_definitions(&mut fields, version, &mut warnings).unwrap();
        assert!(fields.0.is_empty());
        (definitions, warnings)
    }

    #[test]
    fn records_equal_those_of_redisearch() {
        for (line, record) in RECORDED {
            let mut saved = Words::default();
            save_plain(&[definition(line)], &mut saved);
            assert_eq!(saved.0, words(record).0);
            assert_eq!(load_all(saved, 23), (vec![definition(line)], Vec::new()));
        }
    }

    #[test]
    fn vector_fields_load_in_every_version() {
        let expected = definition(
            "i SCHEMA h VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP M 8 \
             f VECTOR FLAT 6 TYPE FLOAT64 DIM 3 DISTANCE_METRIC L2",
        );
        let layouts = [
            (20, "1 0 2 1 1000 8 200 10", "1000 1024", ""),
            (21, "1 0 2 1 0 1000 8 200 10", "0 1000 1024", ""),
            (24, "2 1 0 0 2 1 0 1000 8 200 10", "0 1000 1024", "0"),
            (25, "2 1 0 0 2 1 0 8 200 10 d0.01", "0", "0"),
            (27, "2 1 0 0 2 1 0 8 200 10 d0.01 1", "0", "1"),
        ];
        for (version, hnsw, flat, index_all) in layouts {
            let record = format!(
                "1 'i~ 32851 2 'h~ 0 16 0 -1 8 {hnsw} 'f~ 0 16 0 -1 24 0 1 3 0 {flat} \
                 'HASH~ 1 '~ 0 0 0 0 d1.0 0 {index_all} -1000 0"
            );
            assert_eq!(load_all(words(&record), version), (vec![expected.clone()], Vec::new()));
        }
        assert!(load(&mut words(RECORDED[0].1), 28, &mut Vec::new()).is_err());
    }

    #[test]
    fn synonyms_and_the_language_and_payload_fields_equal_those_of_redisearch() {
        let record = "1 'i~ 524627 1 't~ 0 1 0 -1 0 d1.0 'HASH~ 1 '~ 0 1 'l~ 0 1 'p~ d1.0 0 \
            2 'boy~ 1 'g1~ 'child~ 2 'g1~ 'g2~ -1000 0";
        let catalog = Catalog::new(0, load_definitions(&mut words(record), 23, &mut Vec::new()).unwrap());
        let commands: Vec<_> =
            catalog.commands().iter().map(|words| words.join(&b' ').escape_ascii().to_string()).collect();
        let create = "FT.CREATE i ON HASH PREFIX 1  LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA t TEXT WEIGHT 1.0";
        assert_eq!(commands, [create, "FT.SYNUPDATE i g1 boy child", "FT.SYNUPDATE i g2 child"]);
        let mut saved = Words::default();
        save(&catalog, &mut saved);
        assert_eq!(saved.0, words(record).0);
    }

    #[test]
    fn a_vamana_field_loads_as_a_graph() {
        let record =
            "1 'i~ 32851 1 'v~ 0 16 0 -1 8 2 3 10240 0 2 1 0 8 40 250 0 20 d0.01 'HASH~ 1 '~ 0 0 0 0 d1.0 0 0 -1000 0";
        let line = "i SCHEMA v VECTOR SVS-VAMANA 12 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP GRAPH_MAX_DEGREE 40 \
            CONSTRUCTION_WINDOW_SIZE 250 SEARCH_WINDOW_SIZE 20";
        let loaded = load_definitions(&mut words(record), 25, &mut Vec::new()).unwrap().remove(0);
        assert_eq!(loaded, definition(line));
    }

    #[test]
    fn unsupported_features_are_reported() {
        let record = "3 'f~ 788307 2 'a~ 0 1 8 -1 0 d1.0 'b~ 0 32 0 -1 1 'HASH~ 1 '~ 1 '@a>1~ 1 'l~ 0 1 'p~ d1.0 0 \
            2 'aa~ 1 'g1~ 'bb~ 1 'g1~ 1000000 0 \
            'n~ 83 1 'a~ 0 2 0 -1 'HASH~ 1 '~ 1 '@a>1~ 0 0 0 d1.0 0 -1000 0 \
            't~ 595 1 'a~ 0 2 0 -1 'HASH~ 1 '~ 0 0 0 0 d1.0 0 5000 1 'alias~";
        let (definitions, warnings) = load_all(words(record), 23);
        assert_eq!(definitions, [Definition { aliases: vec!["alias".into()], ..definition("t SCHEMA a NUMERIC") }]);
        let expected = [
            "Search index 'f' was not loaded: PHONETIC is not supported",
            "Search index 'n' was not loaded: FILTER is not supported",
            "Search index 't' was loaded without TEMPORARY, which is not supported",
        ];
        assert_eq!(warnings, expected);
    }

    #[test]
    fn random_definitions_round_trip() {
        let mut rng = Rng::new(2);
        let schemas = (0..1000).filter_map(|_| Schema::from_line(&random_line(&mut rng)).ok());
        let definitions: Vec<_> = schemas
            .map(|schema| Definition { aliases: vec!["x".into(), "y".into()], ..Definition::new(schema.into()) })
            .collect();
        assert!(definitions.len() > 100);
        let mut saved = Words::default();
        save_plain(&definitions, &mut saved);
        assert_eq!(load_all(saved, VERSION_WRITTEN), (definitions, Vec::new()));
    }

    #[test]
    fn a_damaged_record_yields_only_valid_definitions() {
        let mut rng = Rng::new(3);
        let replacements = ["0", "1", "2", "3", "16", "32", "-1", "99999999999", "dNaN", "d-1.0", "'", "'~", "'AS~"];
        for _ in 0..3000 {
            let mut fields = words(RECORDED[rng.below(4) as usize].1);
            let position = rng.below(fields.0.len() as u64) as usize;
            fields.0[position] = replacements[rng.below(replacements.len() as u64) as usize].to_owned();
            for loaded in load_definitions(&mut fields, 23, &mut Vec::new()).unwrap_or_default() {
                assert_eq!(loaded.schema.reparsed().as_ref(), Ok(&*loaded.schema));
            }
        }
    }
}
