//! The reply of FT.INFO. Clients read the definition and the attributes by position, so their order matches RediSearch.

use serde::{Deserialize, Serialize};

use super::vector::algorithm_name;
use super::{Algorithm, Element, Field, FieldKind, KeyType, Language, Metric, Schema};
use crate::arguments::keyword_of;
use crate::base::number::format_f64;
use crate::resp::Reply;

/// The statistics of an index on one shard, or on several after `merge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    pub documents: u64,
    /// The number of distinct words. A word counts once for each shard that has it.
    pub terms: u64,
    pub records: u64,
    /// The memory of the whole index, including `vector_bytes`.
    pub memory_bytes: u64,
    pub vector_bytes: u64,
    pub failures: u64,
    /// The message and the key of the last failure.
    pub last_error: Option<(String, Vec<u8>)>,
    pub is_indexing: bool,
    /// The progress of indexing the existing keys, from 0 to 1. It is ignored unless `is_indexing`.
    pub percent_indexed: f64,
    pub cursors: u64,
}

/// A value in the reply.
enum Item<'a> {
    /// A simple string, or a bulk string if a simple string cannot hold the bytes.
    Name(&'a [u8]),
    Bulk(&'a [u8]),
    Count(u64),
    Number(f64),
    List(Vec<Item<'a>>),
    Map(Vec<(&'static str, Item<'a>)>),
    /// A field's name-value pairs and flags. RESP3 nests the flags in the map; RESP2 appends them to the pairs.
    Attribute(Vec<(&'static str, Item<'a>)>, Vec<&'static str>),
}

impl Summary {
    /// Adds the statistics of another shard. The progress is that of the slowest shard.
    pub(crate) fn merge(&mut self, other: Summary) {
        self.percent_indexed = self.progress().min(other.progress());
        self.is_indexing |= other.is_indexing;
        self.last_error = self.last_error.take().or(other.last_error);
        for (sum, count) in [
            (&mut self.documents, other.documents),
            (&mut self.terms, other.terms),
            (&mut self.records, other.records),
            (&mut self.memory_bytes, other.memory_bytes),
            (&mut self.vector_bytes, other.vector_bytes),
            (&mut self.failures, other.failures),
            (&mut self.cursors, other.cursors),
        ] {
            *sum = sum.saturating_add(count);
        }
    }

    fn progress(&self) -> f64 {
        if self.is_indexing { self.percent_indexed } else { 1.0 }
    }
}

/// Writes the reply of FT.INFO. `all_cursors` is the number of open cursors on all indexes.
pub(crate) fn write(schema: &Schema, summary: &Summary, all_cursors: u64, reply: &mut Reply<'_>) {
    let attributes = schema.fields.iter().map(attribute);
    let mut pairs = vec![
        ("index_name", Item::Name(&schema.name)),
        ("index_options", Item::List(Vec::new())),
        ("index_definition", index_definition(schema)),
        ("attributes", Item::List(attributes.collect())),
    ];
    pairs.extend(statistics(summary, all_cursors));
    if let Some(stop_words) = &schema.stop_words {
        pairs.push(("stopwords_list", Item::List(stop_words.iter().map(|word| Item::Bulk(word)).collect())));
    }
    let (error, key) = summary.last_error.as_ref().map_or(("N/A", &b"N/A"[..]), |(error, key)| (error, key));
    let errors = vec![
        ("indexing failures", Item::Count(summary.failures)),
        ("last indexing error", name(error)),
        ("last indexing error key", Item::Bulk(key)),
    ];
    pairs.push(("Index Errors", Item::Map(errors)));
    Item::Map(pairs).write(reply);
}

fn index_definition(schema: &Schema) -> Item<'_> {
    let mut pairs = vec![
        ("key_type", name(keyword_of(&KeyType::NAMES, schema.key_type))),
        ("prefixes", Item::List(schema.prefixes.iter().map(|prefix| Item::Name(prefix)).collect())),
    ];
    if schema.language != Language::default() {
        pairs.push(("default_language", name(schema.language.name())));
    }
    pairs.extend(schema.language_field.as_deref().map(|field| ("language_field", Item::Name(field))));
    pairs.push(("default_score", Item::Number(schema.default_score)));
    pairs.extend(schema.score_field.as_deref().map(|field| ("score_field", Item::Name(field))));
    pairs.extend(schema.payload_field.as_deref().map(|field| ("payload_field", Item::Name(field))));
    Item::Map(pairs)
}

fn attribute(field: &Field) -> Item<'_> {
    let mut pairs = vec![
        ("identifier", Item::Name(&field.identifier)),
        ("attribute", Item::Name(&field.name)),
        ("type", name(field.kind.name())),
    ];
    match &field.kind {
        FieldKind::Text { weight, .. } => pairs.push(("WEIGHT", Item::Number(*weight))),
        FieldKind::Tag { separator, .. } => pairs.push(("SEPARATOR", Item::Name(separator.as_slice()))),
        FieldKind::Vector(spec) => {
            pairs.extend([
                ("algorithm", name(algorithm_name(spec))),
                ("data_type", name(keyword_of(&Element::NAMES, spec.element))),
                ("dim", Item::Count(spec.dim as u64)),
                ("distance_metric", name(keyword_of(&Metric::NAMES, spec.metric))),
            ]);
            if let Algorithm::Hnsw { m, ef_construction, .. } = spec.algorithm {
                let counts = match spec.recorded.vamana_degree {
                    Some(degree) => [("graph_max_degree", degree), ("construction_window_size", ef_construction)],
                    None => [("M", m), ("ef_construction", ef_construction)],
                };
                pairs.extend(counts.map(|(option, count)| (option, Item::Count(count as u64))));
            }
            match spec.recorded.compression {
                Some((compression, threshold)) => pairs.extend([
                    ("compression", name(compression)),
                    ("training_threshold", Item::Count(threshold as u64)),
                ]),
                None => pairs.extend(spec.recorded.vamana_degree.map(|_| ("compression", name("NO_COMPRESSION")))),
            }
            pairs.extend(spec.recorded.reduce.map(|dim| ("reduced_dim", Item::Count(dim as u64))));
        }
        FieldKind::Numeric | FieldKind::Geo => {}
    }
    let flags = [
        ("CASESENSITIVE", field.is_case_sensitive()),
        ("SORTABLE", field.is_sortable),
        ("UNF", field.is_unnormalized),
        ("NOSTEM", field.is_unstemmed()),
        ("NOINDEX", field.no_index),
        ("WITHSUFFIXTRIE", field.with_suffix_trie),
        ("INDEXEMPTY", field.index_empty),
        ("INDEXMISSING", field.index_missing),
    ];
    Item::Attribute(pairs, flags.iter().filter(|(_, is_set)| *is_set).map(|&(flag, _)| flag).collect())
}

/// The statistics of FT.INFO. All memory other than vectors is reported as `inverted_sz_mb`. The other memory fields,
/// which clients expect, are zero.
fn statistics(summary: &Summary, all_cursors: u64) -> Vec<(&'static str, Item<'static>)> {
    let megabytes = |bytes: u64| Item::Number(bytes as f64 / f64::from(1 << 20));
    let average = |sum: u64, count: u64| Item::Number(if count == 0 { 0.0 } else { sum as f64 / count as f64 });
    let inverted_bytes = summary.memory_bytes.saturating_sub(summary.vector_bytes);
    // go-redis reads these four by position.
    let cursors = [
        ("global_idle", all_cursors),
        ("global_total", all_cursors),
        ("index_capacity", 128),
        ("index_total", summary.cursors),
    ];
    vec![
        ("num_docs", Item::Count(summary.documents)),
        ("max_doc_id", Item::Count(summary.documents)),
        ("num_terms", Item::Count(summary.terms)),
        ("num_records", Item::Count(summary.records)),
        ("inverted_sz_mb", megabytes(inverted_bytes)),
        ("vector_index_sz_mb", megabytes(summary.vector_bytes)),
        ("offset_vectors_sz_mb", Item::Number(0.0)),
        ("doc_table_size_mb", Item::Number(0.0)),
        ("sortable_values_size_mb", Item::Number(0.0)),
        ("key_table_size_mb", Item::Number(0.0)),
        ("total_index_memory_sz_mb", megabytes(summary.memory_bytes)),
        ("records_per_doc_avg", average(summary.records, summary.documents)),
        ("bytes_per_record_avg", average(inverted_bytes, summary.records)),
        ("offsets_per_term_avg", Item::Number(0.0)),
        ("offset_bits_per_record_avg", Item::Number(0.0)),
        ("hash_indexing_failures", Item::Count(summary.failures)),
        ("indexing", Item::Count(summary.is_indexing.into())),
        ("percent_indexed", Item::Number(summary.progress())),
        ("cursor_stats", Item::Map(cursors.map(|(name, count)| (name, Item::Count(count))).into())),
    ]
}

fn name(text: &str) -> Item<'_> {
    Item::Name(text.as_bytes())
}

impl Item<'_> {
    fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Item::Name(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) if !text.contains(['\r', '\n']) => reply.simple(text),
                _ => reply.bulk(bytes),
            },
            Item::Bulk(bytes) => reply.bulk(bytes),
            Item::Count(count) => reply.int(i64::try_from(*count).unwrap_or(i64::MAX)),
            Item::Number(number) => reply.double_text(format_f64(*number).as_bytes()),
            Item::List(items) => {
                reply.array(items.len());
                for item in items {
                    item.write(reply);
                }
            }
            Item::Map(pairs) => {
                reply.map(pairs.len());
                write_pairs(pairs, reply);
            }
            Item::Attribute(pairs, flags) => {
                if reply.is_resp3() {
                    reply.map(pairs.len() + 1);
                    write_pairs(pairs, reply);
                    reply.simple("flags");
                    reply.array(flags.len());
                } else {
                    reply.array(2 * pairs.len() + flags.len());
                    write_pairs(pairs, reply);
                }
                for flag in flags {
                    reply.simple(flag);
                }
            }
        }
    }
}

fn write_pairs(pairs: &[(&str, Item<'_>)], reply: &mut Reply<'_>) {
    for (key, item) in pairs {
        reply.simple(key);
        item.write(reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Output, Proto};

    fn info(schema: Schema, proto: Proto) -> String {
        let mut out = Output::default();
        write(&schema, &Summary { documents: 7, ..Summary::default() }, 0, &mut Reply::new(&mut out, proto));
        String::from_utf8(out.into_vec()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn resp2_has_the_positions_of_redisearch() {
        let line = "i PREFIX 1 h: SCHEMA u TEXT NOSTEM WEIGHT 2 INDEXEMPTY cs TAG CASESENSITIVE SORTABLE \
            w VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE INDEXMISSING";
        let expected = "*48 +index_name +i +index_options *0 \
            +index_definition *6 +key_type +HASH +prefixes *1 +h: +default_score $1 1 +attributes *3 \
            *10 +identifier +u +attribute +u +type +TEXT +WEIGHT $1 2 +NOSTEM +INDEXEMPTY \
            *11 +identifier +cs +attribute +cs +type +TAG +SEPARATOR +, +CASESENSITIVE +SORTABLE +UNF \
            *19 +identifier +w +attribute +w +type +VECTOR +algorithm +HNSW +data_type +FLOAT32 +dim :2 \
            +distance_metric +COSINE +M :16 +ef_construction :200 +INDEXMISSING +num_docs :7 ";
        assert_eq!(&info(Schema::from_line(line).unwrap(), Proto::Resp2)[..expected.len()], expected);
    }

    #[test]
    fn resp3_nests_the_flags() {
        let line =
            "j ON JSON LANGUAGE german SCORE 0.5 SCORE_FIELD $.s STOPWORDS 2 Foo bar SCHEMA $.b AS b TAG SORTABLE";
        let expected = "%25 +index_name +j +index_options *0 +index_definition %5 +key_type +JSON +prefixes *1 + \
            +default_language +german +default_score ,0.5 +score_field +$.s +attributes *1 \
            %5 +identifier +$.b +attribute +b +type +TAG +SEPARATOR + +flags *2 +SORTABLE +UNF +num_docs :7 ";
        let reply = info(Schema::from_line(line).unwrap(), Proto::Resp3);
        assert_eq!(&reply[..expected.len()], expected);
        assert!(reply.contains("+percent_indexed ,1 "));
        assert!(reply.contains("+stopwords_list *2 $3 bar $3 foo "));
    }

    #[test]
    fn a_name_with_a_line_end_is_a_bulk_string() {
        let schema = Schema::parse(&[b"a\nb", b"SCHEMA", b"t", b"TEXT"]).unwrap();
        assert!(info(schema, Proto::Resp2).starts_with("*48 +index_name $3 a\nb "));
    }

    #[test]
    fn merged_progress_is_that_of_the_slowest_shard() {
        let mut summary = Summary { documents: 1, ..Summary::default() };
        summary.merge(Summary { documents: 2, is_indexing: true, percent_indexed: 0.5, ..Summary::default() });
        summary.merge(Summary { documents: 4, ..Summary::default() });
        assert_eq!((summary.documents, summary.is_indexing, summary.progress()), (7, true, 0.5));
    }
}
