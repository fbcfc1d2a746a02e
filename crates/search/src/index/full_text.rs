//! The index of all TEXT fields. They share one dictionary, because scores count a word across fields.
//!
//! Postings have no positions. Instead each document has a record of its words in order, which serves both to verify
//! phrases and to remove the document exactly:
//!
//! ```text
//! fingerprint of the text (8 bytes), then for each value: field id, byte count, word ids    (all varints)
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;

use frostem::{Algorithm, Stemmer};

use super::column::{Cell, Column, SmallBytes};
use super::dictionary::{Dictionary, Posting, TermId};
use super::interner::NO_ID;
use super::{DocId, POSTING_NS, varint};
use crate::schema::{FieldId, FieldKind, Language, Schema};
use crate::{Budget, text};

/// Words of a document that are shorter than this are not stemmed.
const STEMMED_BYTES_MIN: usize = 4;
/// Words longer than this are used as their own stems, because some stemmers take quadratic time.
const STEMMED_BYTES_MAX: usize = 128;
/// The fraction of a field's weight with which a word's occurrence counts toward its stem.
const STEM_WEIGHT: f64 = 0.2;
/// The distance between the last word of a value and the first word of the field's next value, as in RediSearch.
const VALUE_DISTANCE: usize = 100;
const FINGERPRINT_BYTES: usize = 8;
/// The estimated memory of an entry of `TextIndex::foreign_stems`.
const FOREIGN_STEM_BYTES: usize = 24;

pub(crate) struct TextIndex {
    words: Dictionary,
    /// The dictionary of stems. It holds only stems that differ from their words.
    stems: Dictionary,
    /// The stem of each word, by word id.
    stem_of: Column<TermId>,
    /// The stem of a word in another language than the index's, by word id and language number. `NO_ID` if it has none.
    foreign_stems: BTreeMap<(TermId, u32), TermId>,
    /// The language numbers of the documents that LANGUAGE_FIELD assigns another language than the index's.
    languages: Column<u32>,
    /// For each stem, the number of words that refer to it.
    word_counts: Column<u32>,
    records: Column<Option<SmallBytes>>,
    lengths: Column<Length>,
    total_length: u64,
    /// The indexing parameters of each field, indexed by field ID.
    fields: Vec<TextField>,
    language: Language,
}

/// How the words of a field are indexed. All zero for a field without indexed text.
#[derive(Clone, Copy, Default)]
pub(crate) struct TextField {
    /// The bit in `Posting::fields`. The eighth TEXT field and all later ones share the last bit.
    pub(crate) bit: u8,
    /// The frequency that one occurrence adds to its word.
    pub(crate) word_frequency: u32,
    /// The frequency that one occurrence adds to its stem; zero with NOSTEM.
    pub(crate) stem_frequency: u32,
}

/// The size of a document's text, in weighted occurrences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Length {
    pub(crate) total: u32,
    /// The frequency of the most frequent term.
    pub(crate) frequency_max: u32,
}

/// The occurrences of one term in a document.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Count {
    term: TermId,
    frequency: u32,
    fields: u8,
}

/// The stem of a word in lower case.
pub(crate) fn stem(language: Language, word: &[u8]) -> Cow<'_, [u8]> {
    let algorithm = match language {
        Language::English => Algorithm::English,
        Language::Arabic => Algorithm::Arabic,
        Language::Armenian => Algorithm::Armenian,
        Language::Basque => Algorithm::Basque,
        Language::Catalan => Algorithm::Catalan,
        Language::Chinese => return word.into(),
        Language::Danish => Algorithm::Danish,
        // Use the Porter stemmer for Dutch, as RediSearch does, although Snowball 3 has a different default.
        Language::Dutch => Algorithm::DutchPorter,
        Language::Finnish => Algorithm::Finnish,
        Language::French => Algorithm::French,
        Language::German => Algorithm::German,
        Language::Greek => Algorithm::Greek,
        Language::Hindi => Algorithm::Hindi,
        Language::Hungarian => Algorithm::Hungarian,
        Language::Indonesian => Algorithm::Indonesian,
        Language::Irish => Algorithm::Irish,
        Language::Italian => Algorithm::Italian,
        Language::Lithuanian => Algorithm::Lithuanian,
        Language::Nepali => Algorithm::Nepali,
        Language::Norwegian => Algorithm::Norwegian,
        Language::Portuguese => Algorithm::Portuguese,
        Language::Romanian => Algorithm::Romanian,
        Language::Russian => Algorithm::Russian,
        Language::Serbian => Algorithm::Serbian,
        Language::Spanish => Algorithm::Spanish,
        Language::Swedish => Algorithm::Swedish,
        Language::Tamil => Algorithm::Tamil,
        Language::Turkish => Algorithm::Turkish,
        Language::Yiddish => Algorithm::Yiddish,
    };
    match str::from_utf8(word) {
        Ok(text) if word.len() <= STEMMED_BYTES_MAX => match Stemmer::new(algorithm).stem(text) {
            Cow::Borrowed(stem) => stem.as_bytes().into(),
            Cow::Owned(stem) => stem.into_bytes().into(),
        },
        _ => word.into(),
    }
}

impl TextIndex {
    pub(crate) fn new(language: Language, seed: u64) -> TextIndex {
        TextIndex {
            words: Dictionary::new(seed),
            stems: Dictionary::new(seed),
            stem_of: Column::default(),
            foreign_stems: BTreeMap::new(),
            languages: Column::default(),
            word_counts: Column::default(),
            records: Column::default(),
            lengths: Column::default(),
            total_length: 0,
            fields: Vec::new(),
            language,
        }
    }

    /// Updates the fields from a schema, which must start with the previous fields.
    pub(crate) fn set_fields(&mut self, schema: &Schema) {
        let mut bits = (0..).map(|ordinal: u32| 1 << ordinal.min(7));
        let frequency = |weight: f64| (weight as u32).max(1);
        let fields = schema.fields.iter().map(|field| match field.kind {
            FieldKind::Text { weight, no_stem } if !field.no_index => TextField {
                bit: bits.next().unwrap_or_default(),
                word_frequency: frequency(weight),
                stem_frequency: if no_stem { 0 } else { frequency(weight * STEM_WEIGHT) },
            },
            _ => TextField::default(),
        });
        self.fields = fields.collect();
    }

    pub(crate) fn fields(&self) -> &[TextField] {
        &self.fields
    }

    pub(crate) fn words(&self) -> &Dictionary {
        &self.words
    }

    pub(crate) fn stems(&self) -> &Dictionary {
        &self.stems
    }

    /// Maps the words of a document to their stems.
    #[inline]
    pub(crate) fn stemmer(&self, doc: DocId) -> impl Fn(TermId) -> Option<TermId> {
        let language = *self.languages.get(doc);
        move |word| {
            let stem = if language == NO_ID {
                Some(self.stem_of.get(word))
            } else {
                self.foreign_stems.get(&(word, language))
            };
            stem.copied().filter(|&stem| stem != NO_ID)
        }
    }

    #[inline]
    pub(crate) fn length(&self, doc: DocId) -> Length {
        *self.lengths.get(doc)
    }

    pub(crate) fn total_length(&self) -> u64 {
        self.total_length
    }

    /// The field and the encoded word ids of each of a document's values.
    pub(crate) fn values(&self, doc: DocId) -> impl Iterator<Item = (FieldId, &[u8])> {
        let mut rest = self.records.get(doc).as_deref().map_or(&[][..], |record| &record[FINGERPRINT_BYTES..]);
        std::iter::from_fn(move || {
            let field = varint::take(&mut rest)?;
            let len = varint::take(&mut rest)?;
            Some((field as FieldId, rest.split_off(..len)?))
        })
    }

    /// The size of a document's record: one to three bytes for most words.
    pub(super) fn record_bytes(&self, doc: DocId) -> usize {
        self.records.get(doc).as_deref().map_or(0, <[u8]>::len)
    }

    /// Like `values`, but also yields the position of each value's first word in the whole document.
    pub(crate) fn positioned_values(&self, doc: DocId) -> impl Iterator<Item = (FieldId, usize, &[u8])> {
        let mut previous = None;
        let mut end = 0;
        self.values(doc).map(move |(field, words)| {
            let first = if previous.replace(field) == Some(field) { end + VALUE_DISTANCE - 1 } else { end };
            end = first + varint::count(words);
            (field, first, words)
        })
    }

    /// Replaces the text of a document. `language` selects its stemmer.
    pub(crate) fn set(
        &mut self,
        schema: &Schema,
        doc: DocId,
        language: Option<Language>,
        values: &[(FieldId, &[u8])],
        budget: &mut Budget,
    ) {
        let bytes: usize = values.iter().map(|(_, value)| value.len()).sum();
        budget.spend(bytes / 4);
        let fingerprint = self.fingerprint(values);
        let language = language.filter(|&language| language != self.language && !values.is_empty());
        let language_number = language.map_or(NO_ID, number_of);
        let is_same =
            self.records.get(doc).as_deref().map_or(values.is_empty(), |record| record.starts_with(&fingerprint));
        if is_same && *self.languages.get(doc) == language_number {
            return;
        }
        let (old_words, old_stems) = self.counts(doc);
        let record = (!values.is_empty()).then(|| self.encode(schema, language, fingerprint, values));
        self.languages.replace(doc, language_number);
        self.records.replace(doc, record);
        let (words, stems) = self.counts(doc);
        budget.spend(20 * bytes + POSTING_NS * (old_words.len() + old_stems.len() + words.len() + stems.len()));

        let length = Length {
            total: words.iter().fold(0, |total, count| count.frequency.saturating_add(total)),
            frequency_max: words.iter().chain(&stems).map(|count| count.frequency).max().unwrap_or(0),
        };
        self.total_length += u64::from(length.total);
        self.total_length -= u64::from(self.lengths.replace(doc, length).total);

        // A stem is released with the last word that refers to it.
        replace_postings(&mut self.stems, doc, &old_stems, &stems);
        for word in replace_postings(&mut self.words, doc, &old_words, &words) {
            self.release_word(word);
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let dictionaries = self.words.memory_bytes() + self.stems.memory_bytes();
        let links = self.stem_of.memory_bytes() + self.word_counts.memory_bytes();
        let foreign = self.languages.memory_bytes() + FOREIGN_STEM_BYTES * self.foreign_stems.len();
        dictionaries + links + foreign + self.records.memory_bytes() + self.lengths.memory_bytes()
    }

    /// A seeded hash of a document's text, which detects unchanged text without tokenizing it again.
    fn fingerprint(&self, values: &[(FieldId, &[u8])]) -> [u8; FINGERPRINT_BYTES] {
        let hash = |bytes: &[u8]| self.words.terms().hash(bytes).to_le_bytes();
        values.iter().fold([0; FINGERPRINT_BYTES], |previous, (field, value)| {
            hash([previous, u64::from(*field).to_le_bytes(), hash(value)].as_flattened())
        })
    }

    /// Builds a record, and adds its words to the dictionary.
    fn encode(
        &mut self,
        schema: &Schema,
        language: Option<Language>,
        fingerprint: [u8; 8],
        values: &[(FieldId, &[u8])],
    ) -> SmallBytes {
        let mut record = fingerprint.to_vec();
        let mut ids = Vec::new();
        for &(field, value) in values {
            if value.is_empty() && schema.fields[usize::from(field)].index_empty {
                varint::push(&mut ids, self.intern_word(b"", None) as usize);
            }
            for (_, word) in text::tokens(self.language, value).filter(|(_, word)| !text::is_stop_word(schema, word)) {
                varint::push(&mut ids, self.intern_word(&word, language) as usize);
            }
            varint::push(&mut record, usize::from(field));
            varint::push(&mut record, ids.len());
            record.append(&mut ids);
        }
        record[..].into()
    }

    fn intern_word(&mut self, word: &[u8], foreign: Option<Language>) -> TermId {
        let (id, is_new) = self.words.intern(word);
        if is_new {
            let stem = self.intern_stem(self.language, word);
            self.stem_of.replace(id, stem);
        }
        if let Some(language) = foreign.filter(|&language| !self.foreign_stems.contains_key(&(id, number_of(language))))
        {
            let stem = self.intern_stem(language, word);
            self.foreign_stems.insert((id, number_of(language)), stem);
        }
        id
    }

    /// Adds a reference to the stem of a word. `NO_ID` if the word is its own stem.
    fn intern_stem(&mut self, language: Language, word: &[u8]) -> TermId {
        let stem = (word.len() >= STEMMED_BYTES_MIN).then(|| stem(language, word));
        let Some(stem) = stem.filter(|stem| **stem != *word) else { return NO_ID };
        let (id, _) = self.stems.intern(&stem);
        self.word_counts.update(id, |count| *count += 1);
        id
    }

    fn release_word(&mut self, word: TermId) {
        self.words.release(word);
        let foreign = self.foreign_stems.extract_if((word, 0)..(word, u32::MAX), |_, _| true).map(|(_, stem)| stem);
        for stem in foreign.chain([self.stem_of.take(word)]).filter(|&stem| stem != NO_ID) {
            if self.word_counts.replace(stem, self.word_counts.get(stem) - 1) == 1 {
                self.stems.release(stem);
            }
        }
    }

    /// Returns the counts of a document's distinct words, and those of its distinct stems. Both lists are sorted by
    /// term ID.
    fn counts(&self, doc: DocId) -> (Vec<Count>, Vec<Count>) {
        let mut words = Vec::new();
        let mut stems = Vec::new();
        let stem_of = self.stemmer(doc);
        for (field, ids) in self.values(doc) {
            let TextField { bit, word_frequency, stem_frequency } = self.fields[usize::from(field)];
            for word in varint::ids(ids) {
                words.push(Count { term: word, frequency: word_frequency, fields: bit });
                if let Some(stem) = stem_of(word)
                    && stem_frequency > 0
                {
                    stems.push(Count { term: stem, frequency: stem_frequency, fields: bit });
                }
            }
        }
        (merged(words), merged(stems))
    }

    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        let mut words = Vec::new();
        let mut stems = Vec::new();
        for (doc, _) in self.records.checked_cells() {
            let counts = self.counts(doc);
            words.extend(counts.0.iter().map(|count| (count.term, count.posting(doc))));
            stems.extend(counts.1.iter().map(|count| (count.term, count.posting(doc))));
        }
        words.sort_by_key(|(term, _)| *term);
        stems.sort_by_key(|(term, _)| *term);
        assert_eq!(self.words.checked_postings(), words);
        assert_eq!(self.stems.checked_postings(), stems);
        words.dedup_by_key(|(term, _)| *term);
        assert_eq!(self.words.terms().len(), words.len());
        let word_counts = self.word_counts.checked_cells();
        assert_eq!(self.stems.terms().len(), word_counts.len());
        let links = self.stem_of.checked_cells().len() + self.foreign_stems.values().filter(|&&id| id != NO_ID).count();
        assert_eq!(word_counts.iter().map(|(_, count)| **count as usize).sum::<usize>(), links);
        let lengths = self.lengths.checked_cells();
        assert_eq!(lengths.iter().map(|(_, length)| u64::from(length.total)).sum::<u64>(), self.total_length);
    }
}

/// A number for a language that differs from `NO_ID`.
fn number_of(language: Language) -> u32 {
    language as u32 + 1
}

fn merged(mut counts: Vec<Count>) -> Vec<Count> {
    counts.sort_unstable_by_key(|count| count.term);
    counts.dedup_by(|next, kept| {
        if next.term == kept.term {
            kept.frequency = kept.frequency.saturating_add(next.frequency);
            kept.fields |= next.fields;
        }
        next.term == kept.term
    });
    counts
}

/// Updates a document's postings that differ between `old` and `new`. Returns the terms that have no postings left.
fn replace_postings(dictionary: &mut Dictionary, doc: DocId, old: &[Count], new: &[Count]) -> Vec<TermId> {
    let find = |counts: &[Count], term| counts.binary_search_by_key(&term, |count| count.term).ok();
    for count in new.iter().filter(|count| find(old, count.term).is_none_or(|index| old[index] != **count)) {
        dictionary.insert(count.term, count.posting(doc));
    }
    let removed = old.iter().map(|count| count.term).filter(|&term| find(new, term).is_none());
    removed.filter(|&term| dictionary.remove(term, doc)).collect()
}

impl Count {
    fn posting(self, doc: DocId) -> Posting {
        Posting { doc, fields: self.fields, frequency: self.frequency.try_into().unwrap_or(u8::MAX) }
    }
}

impl Cell for Length {
    const VACANT: Length = Length { total: 0, frequency_max: 0 };

    fn is_vacant(&self) -> bool {
        self.total == 0
    }
}
