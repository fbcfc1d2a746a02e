//! Compares two replies to FT.SEARCH, document by document. Everything here is pure.
//!
//! Correct servers differ in their scores, in the order without SORTBY, in the order of ties, and in the last digits of
//! vector distances. Where LIMIT or KNN truncates the result, they can therefore also select different documents.

use std::collections::BTreeMap;

use super::Pair;
use super::reply::Reply;
use super::request::Request;
use super::verdict::{Reason, Verdict};
use crate::base::number::{parse_f64, parse_u64};

/// Covers the rounding of 32-bit floats. It is relative for distances above 1.
const DISTANCE_PRECISION: f64 = 1e-6;
const DEFAULT_PAGE_LEN: usize = 10;

/// The result of comparing one aspect. The greatest of them decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Same,
    Unknown,
    Different,
}

/// What the request shows about the order and the distances of its results.
struct Query<'a> {
    sort_field: Option<&'a [u8]>,
    is_knn: bool,
    /// An optimized query can stop counting once its page is full.
    is_optimized: bool,
    page_len_max: usize,
    /// The names that the query gives to vector distances.
    distance_aliases: Vec<&'a [u8]>,
}

struct Results {
    total: i64,
    documents: Vec<Document>,
    /// The other entries of a reply in RESP3, such as warnings.
    remarks: Entries,
}

struct Document {
    id: Reply,
    score: Option<Reply>,
    sort_key: Option<Reply>,
    /// The payload, and any other entries of a document in RESP3.
    extras: Entries,
    /// Names and values, sorted.
    fields: Vec<[Reply; 2]>,
}

type Entries = BTreeMap<Vec<u8>, Reply>;

pub(super) fn judge_search(request: &Request<'_>, replies: &Pair<Reply>) -> Verdict {
    let likeness = match [&replies.reference, &replies.candidate].map(|reply| Results::parse(request, reply)) {
        [Some(reference), Some(candidate)] => Query::of(request).compare(&reference, &candidate),
        [None, None] if total(&replies.reference) == total(&replies.candidate) => Likeness::Unknown,
        _ => Likeness::Different,
    };
    match likeness {
        Likeness::Same => Verdict::Equal,
        Likeness::Unknown => Verdict::Unchecked(Reason::Varies),
        Likeness::Different => Verdict::Different,
    }
}

impl<'a> Query<'a> {
    fn of(request: &'a Request<'_>) -> Query<'a> {
        let mut is_knn = false;
        let mut distance_aliases = Vec::new();
        // A vector clause is `[KNN k @field $vector AS alias]`, or is followed by `=>{$yield_distance_as: alias}`.
        for clause in request.word(2).split(|byte| b"[]{}".contains(byte)) {
            let is_separator = |byte: &u8| byte.is_ascii_whitespace() || b":;".contains(byte);
            let words: Vec<&[u8]> = clause.split(is_separator).filter(|word| !word.is_empty()).collect();
            let is_knn_clause = words.len() >= 4 && words[0].eq_ignore_ascii_case(b"knn");
            is_knn |= is_knn_clause;
            let keyword: &[u8] = if is_knn_clause { b"as" } else { b"$yield_distance_as" };
            let aliases = words.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(keyword));
            distance_aliases.extend(aliases.map(|pair| resolve_parameter(request, pair[1])));
        }
        let sort_field = option_value(request, b"sortby").map(|name| name.strip_prefix(b"@").unwrap_or(name));
        let is_optimized_by_default = option_value(request, b"dialect") == Some(b"4");
        let is_optimized =
            has_flag(request, "withoutcount") || is_optimized_by_default && !has_flag(request, "withcount");
        Query { sort_field, is_knn, is_optimized, page_len_max: page_len_max(request), distance_aliases }
    }

    fn is_distance(&self, field: &[u8]) -> bool {
        let is_default_name = field.starts_with(b"__") && field.ends_with(b"_score");
        self.distance_aliases.contains(&field) || self.is_knn && is_default_name
    }

    fn has_exact_total(&self, results: &Results) -> bool {
        !self.is_optimized || results.documents.len() < self.page_len_max
    }

    fn compare(&self, reference: &Results, candidate: &Results) -> Likeness {
        if reference.documents.len() != candidate.documents.len() {
            return Likeness::Different;
        }
        let has_same_total = reference.total == candidate.total;
        if !has_same_total && self.has_exact_total(reference) {
            return Likeness::Different;
        }
        let has_same_remarks = reference.remarks == candidate.remarks;
        let mut likeness = if has_same_total && has_same_remarks { Likeness::Same } else { Likeness::Unknown };
        let mut unmatched: BTreeMap<&Reply, &Document> =
            candidate.documents.iter().map(|document| (&document.id, document)).collect();
        let mut missing = Vec::new();
        for expected in &reference.documents {
            match unmatched.remove(&expected.id) {
                Some(actual) => likeness = likeness.max(self.compare_contents(expected, actual)),
                None => missing.push(expected),
            }
        }
        if missing.is_empty() {
            return likeness.max(self.compare_order(reference, candidate));
        }
        if self.can_select_differently(reference, candidate, &missing) {
            likeness.max(Likeness::Unknown)
        } else {
            Likeness::Different
        }
    }

    fn compare_contents(&self, one: &Document, other: &Document) -> Likeness {
        let is_same_field = |([name, value], [other_name, other_value]): (&[Reply; 2], &[Reply; 2])| {
            name == other_name
                && (value == other_value || self.is_distance(name.text()) && is_same_distance(value, other_value))
        };
        let has_same_fields =
            one.fields.len() == other.fields.len() && one.fields.iter().zip(&other.fields).all(is_same_field);
        if !has_same_fields || one.extras != other.extras {
            return Likeness::Different;
        }
        let scores = if one.score == other.score { Likeness::Same } else { Likeness::Unknown };
        if one.sort_key == other.sort_key { scores } else { scores.max(self.compare_ranks(one, other)) }
    }

    /// Two documents may exchange their positions only if they tie.
    fn compare_order(&self, reference: &Results, candidate: &Results) -> Likeness {
        if self.sort_field.is_none() {
            return Likeness::Same;
        }
        let displaced = reference.documents.iter().zip(&candidate.documents).filter(|(one, other)| one.id != other.id);
        displaced.map(|(one, other)| self.compare_ranks(one, other)).max().unwrap_or(Likeness::Same)
    }

    /// Do the documents tie in the order of SORTBY? That is unknown if the reply does not show their values.
    fn compare_ranks(&self, one: &Document, other: &Document) -> Likeness {
        let Some(field) = self.sort_field else { return Likeness::Unknown };
        match (one.rank(field), other.rank(field)) {
            (None, None) => Likeness::Unknown,
            (Some(one), Some(other)) if one == other => Likeness::Same,
            (Some(one), Some(other)) if self.is_distance(field) && is_same_distance(one, other) => Likeness::Same,
            (Some(one), Some(other)) if can_tie(one, other) => Likeness::Unknown,
            _ => Likeness::Different,
        }
    }

    /// Can a correct candidate have returned other documents instead of the `missing` ones?
    fn can_select_differently(&self, reference: &Results, candidate: &Results, missing: &[&Document]) -> bool {
        let is_whole = self.has_exact_total(reference) && reference.documents.len() as i64 == reference.total;
        if self.is_knn && !self.sort_field.is_some_and(|field| self.is_distance(field)) {
            // A tie for the last neighbor can change any position.
            let [expected, actual] = [reference, candidate].map(|results| self.sorted_distances(results));
            return !is_whole || expected.iter().zip(&actual).all(|(one, other)| is_close(*one, *other));
        }
        if is_whole && !self.is_knn {
            return false;
        }
        let edges = [reference.documents.first(), reference.documents.last()];
        let can_tie_with_edge = |document: &&Document| {
            edges.iter().flatten().any(|edge| self.compare_ranks(document, edge) != Likeness::Different)
        };
        self.compare_order(reference, candidate) != Likeness::Different && missing.iter().all(can_tie_with_edge)
    }

    fn sorted_distances(&self, results: &Results) -> Vec<f64> {
        let fields = results.documents.iter().flat_map(|document| &document.fields);
        let values = fields.filter(|[name, _]| self.is_distance(name.text()));
        let mut distances: Vec<f64> = values.filter_map(|[_, value]| number(value)).collect();
        distances.sort_unstable_by(f64::total_cmp);
        distances
    }
}

impl Results {
    /// None if the reply does not have the form that the request implies.
    fn parse(request: &Request<'_>, reply: &Reply) -> Option<Results> {
        let total = total(reply)?;
        if reply.kind() == b'%' {
            let mut remarks = entries(reply);
            let listed = remarks.remove(&b"results"[..])?.elements();
            let documents = listed.iter().map(|document| Document::parse(entries(document))).collect::<Option<_>>()?;
            return Some(Results { total, documents, remarks });
        }
        let names = entry_names(request);
        let elements = reply.elements();
        let mut documents = Vec::new();
        for values in elements.get(1..)?.chunks(names.len()) {
            if values.len() < names.len() {
                return None;
            }
            let keys = names.iter().map(|name| name.as_bytes().to_vec());
            documents.push(Document::parse(keys.zip(values.iter().cloned()).collect())?);
        }
        Some(Results { total, documents, remarks: Entries::new() })
    }
}

impl Document {
    fn parse(mut extras: Entries) -> Option<Document> {
        let id = extras.remove(&b"id"[..])?;
        let score = extras.remove(&b"score"[..]);
        let sort_key = extras.remove(&b"sortkey"[..]);
        let content = extras.remove(&b"extra_attributes"[..]).unwrap_or_else(|| Reply::array(&[]));
        let elements = content.elements();
        let (pairs, rest) = elements.as_chunks();
        let has_pairs = (content.is_aggregate() || content.is_null()) && rest.is_empty();
        if id.is_aggregate() || !has_pairs {
            return None;
        }
        let mut fields = pairs.to_vec();
        fields.sort_unstable();
        Some(Document { id, score, sort_key, extras, fields })
    }

    /// The value by which the document was sorted, if the reply shows it.
    fn rank(&self, sort_field: &[u8]) -> Option<&Reply> {
        let field = self.fields.iter().find(|[name, _]| name.text() == sort_field);
        self.sort_key.as_ref().or(field.map(|[_, value]| value))
    }
}

fn total(reply: &Reply) -> Option<i64> {
    match reply.kind() {
        b'%' => reply.field("total_results")?.integer(),
        _ => Reply::new(reply.encoded_elements().next()?).integer(),
    }
}

fn entries(map: &Reply) -> Entries {
    let elements = map.elements();
    let (pairs, _) = elements.as_chunks();
    pairs.iter().map(|[name, value]| (name.text().to_vec(), value.clone())).collect()
}

/// The elements that each document has in RESP2, by their names in RESP3.
fn entry_names(request: &Request<'_>) -> Vec<&'static str> {
    let mut names = vec!["id"];
    for (option, name) in [("withscores", "score"), ("withpayloads", "payload"), ("withsortkeys", "sortkey")] {
        if has_flag(request, option) {
            names.push(name);
        }
    }
    if !has_flag(request, "nocontent") && option_value(request, b"return") != Some(b"0") {
        names.push("extra_attributes");
    }
    names
}

/// The count of `LIMIT offset count`.
fn page_len_max(request: &Request<'_>) -> usize {
    let limit = request.words.windows(3).skip(3).find(|words| words[0].eq_ignore_ascii_case(b"limit"));
    limit.and_then(|words| parse_u64(&words[2])).map_or(DEFAULT_PAGE_LEN, |count| count as usize)
}

/// Is this keyword among the arguments after the query?
fn has_flag(request: &Request<'_>, keyword: &str) -> bool {
    request.words.iter().skip(3).any(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
}

/// The argument that follows a keyword after the query.
fn option_value<'a>(request: &'a Request<'_>, keyword: &[u8]) -> Option<&'a [u8]> {
    let pair = request.words.windows(2).skip(3).find(|pair| pair[0].eq_ignore_ascii_case(keyword))?;
    Some(&pair[1])
}

/// Replaces `$name` with its value in PARAMS.
fn resolve_parameter<'a>(request: &'a Request<'_>, word: &'a [u8]) -> &'a [u8] {
    let Some(name) = word.strip_prefix(b"$") else { return word };
    let mut parameters = request.words.windows(2).skip_while(|pair| !pair[0].eq_ignore_ascii_case(b"params"));
    parameters.find(|pair| pair[0] == name).map_or(word, |pair| &pair[1])
}

/// Depending on its type, a field can sort without regard to case, or by its numeric value.
fn can_tie(one: &Reply, other: &Reply) -> bool {
    let [one_text, other_text] = [one, other].map(|value| String::from_utf8_lossy(value.text()).to_lowercase());
    one_text == other_text || number(one).is_some_and(|value| Some(value) == number(other))
}

fn is_same_distance(one: &Reply, other: &Reply) -> bool {
    number(one).zip(number(other)).is_some_and(|(one, other)| is_close(one, other))
}

fn is_close(one: f64, other: f64) -> bool {
    one == other || one.is_finite() && (one - other).abs() <= DISTANCE_PRECISION * one.abs().max(1.0)
}

/// A numeric sort key begins with `#`.
fn number(value: &Reply) -> Option<f64> {
    parse_f64(value.text().strip_prefix(b"#").unwrap_or(value.text()))
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Different, Equal, Unchecked};
    use super::*;

    #[test]
    fn searches_differ_in_documents_but_not_in_unspecified_order() {
        let ascending = "*5|:2|+a|*2|+n|+1|+b|*2|+n|+2";
        let descending = "*5|:2|+b|*2|+n|+2|+a|*2|+n|+1";
        for (options, reference, candidate, expected) in [
            ("*", ascending, descending, Equal),
            ("* SORTBY n", ascending, descending, Different),
            ("* SORTBY n", "*5|:2|+a|*2|+n|+1|+b|*2|+n|+1", "*5|:2|+b|*2|+n|+1|+a|*2|+n|+1", Equal),
            ("*", ascending, "*5|:2|+a|*2|+n|+2|+b|*2|+n|+1", Different),
            ("* NOCONTENT", "*2|:1|+a", "*2|:1|+b", Different),
            ("* NOCONTENT LIMIT 0 1", "*2|:2|+a", "*2|:2|+b", Unchecked(Reason::Varies)),
            ("* NOCONTENT LIMIT 0 1", "*2|:2|+a", "*2|:3|+a", Different),
        ] {
            let request = Request::of(&format!("FT.SEARCH i {options}"));
            let replies = Pair { reference: Reply::of(reference), candidate: Reply::of(candidate) };
            assert_eq!(judge_search(&request, &replies), expected, "{options}: {candidate}");
        }
    }
}
