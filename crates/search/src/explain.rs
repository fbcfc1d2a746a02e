//! FT.EXPLAIN: a parsed query as an indented tree, in RediSearch's notation.

use std::ops::Bound;

use super::arguments::check_limit;
use super::index::stem;
use super::query::{Node, Pattern, Query, QueryOptions};
use super::schema::{Definition, FieldId, Schema};
use super::vocabulary::Synonyms;
use super::{aggregate, results};
use crate::resp::CommandError;

/// The maximum size of the text, which is produced in one step.
const TEXT_BYTES_MAX: usize = 1 << 20;

type Written = Result<(), CommandError>;

struct Printer<'a> {
    schema: &'a Schema,
    synonyms: &'a Synonyms,
    options: &'a QueryOptions,
    text: Vec<u8>,
    depth: usize,
}

/// Explains the query of an FT.SEARCH or FT.AGGREGATE. `args` are the arguments after the index name.
pub fn explain(definition: &Definition, args: &[&[u8]]) -> Result<Vec<u8>, CommandError> {
    let schema = &*definition.schema;
    let (query, options) = match results::Request::parse(schema, args) {
        Ok(request) => (request.query, request.options),
        Err(error) => aggregate::Request::parse(schema, args).map(|it| (it.query, it.options)).or(Err(error))?,
    };
    let synonyms = &definition.synonyms;
    let mut printer = Printer { schema, synonyms, options: &options, text: Vec::new(), depth: 0 };
    printer.query(&query)?;
    Ok(printer.text)
}

impl Printer<'_> {
    fn query(&mut self, query: &Query) -> Written {
        let Some(knn) = &query.knn else { return self.node(&query.filter) };
        let field = self.name(knn.field);
        let alias = String::from_utf8_lossy(&knn.alias);
        let search = format!("{{K={} nearest vectors in field @{field}, yields distance as `{alias}`}}", knn.k);
        if query.filter == Node::All {
            return self.line(format!("VECTOR {search}"));
        }
        self.block("VECTOR {", |it| it.node(&query.filter))?;
        self.attribute(&search)
    }

    fn node(&mut self, node: &Node) -> Written {
        let all = |nodes: &[Node], it: &mut Self| nodes.iter().try_for_each(|node| it.node(node));
        match node {
            Node::All => self.line("<WILDCARD>"),
            Node::Nothing => self.line("<empty>"),
            Node::And(nodes) => self.block("INTERSECT {", |it| all(nodes, it)),
            Node::Or(nodes) => self.block("UNION {", |it| all(nodes, it)),
            Node::Not(node) => self.block("NOT{", |it| it.node(node)),
            Node::Optional(node) => self.block("OPTIONAL{", |it| it.node(node)),
            Node::Near(proximity, nodes) => {
                self.block("INTERSECT {", |it| all(nodes, it))?;
                let slop = proximity.slop.map(|slop| format!(" $slop: {slop};")).unwrap_or_default();
                self.attribute(&format!("{{{slop} $inorder: {}; }}", proximity.is_ordered))
            }
            Node::Weighted(weight, node) => {
                self.node(node)?;
                self.attribute(&format!("{{ $weight: {weight}; }}"))
            }
            Node::Word { fields, pattern: Pattern::Exact(word), stems: true } => self.word(fields, word),
            Node::Word { fields, pattern, .. } => self.pattern(&self.scope(fields), pattern),
            Node::Phrase { fields, words } | Node::Ideographs { fields, characters: words } => {
                let scope = self.scope(fields);
                let name = if matches!(node, Node::Phrase { .. }) { "EXACT" } else { "INTERSECT" };
                self.block(&format!("{scope}{name} {{"), |it| {
                    words.iter().try_for_each(|word| it.term(&scope, "", word, ""))
                })
            }
            Node::Tag { field, patterns } => self.block(&format!("TAG:@{} {{", self.name(*field)), |it| {
                patterns.iter().try_for_each(|pattern| it.pattern("", pattern))
            }),
            Node::Numeric { field, min, max } => {
                let [(min, below), (max, above)] =
                    [(min, -f64::INFINITY), (max, f64::INFINITY)].map(|bound| match bound {
                        (&Bound::Excluded(limit), _) => (limit, "<"),
                        (&Bound::Included(limit), _) | (Bound::Unbounded, limit) => (limit, "<="),
                    });
                self.line(format!("NUMERIC {{{min:.6} {below} @{} {above} {max:.6}}}", self.name(*field)))
            }
            Node::Geo { field, longitude, latitude, radius_m } => {
                self.line(format!("GEO {}:{{{longitude:.6},{latitude:.6} --> {radius_m:.6} m}}", self.name(*field)))
            }
            Node::Missing(field) => self.line(format!("ISMISSING{{{}}}", self.name(*field))),
            Node::VectorRange { field, radius, .. } => {
                self.line(format!("VECTOR {{vectors within distance {radius} in field @{}}}", self.name(*field)))
            }
        }
    }

    fn word(&mut self, fields: &[FieldId], word: &[u8]) -> Written {
        let scope = self.scope(fields);
        let expander = self.options.expander;
        let synonyms = self.synonyms;
        let stem = stem(self.options.language.unwrap_or(self.schema.language), word);
        self.block(&format!("{scope}UNION {{"), |it| {
            it.term(&scope, "", word, "")?;
            let groups = synonyms.groups_of(word).take_while(|_| expander.synonyms).map(|group| ("~", group));
            let stems = [("+", &*stem), ("", &*stem)]
                .into_iter()
                .take(usize::from(expander.stems) << usize::from(*stem != *word));
            groups.chain(stems).try_for_each(|(mark, term)| it.term(&scope, mark, term, "(expanded)"))
        })
    }

    fn pattern(&mut self, scope: &str, pattern: &Pattern) -> Written {
        match pattern {
            Pattern::Exact(term) => self.term(scope, "", term, ""),
            Pattern::Prefix(term) => self.term(scope, "PREFIX{", term, "*}"),
            Pattern::Suffix(term) => self.term(scope, "SUFFIX{*", term, "}"),
            Pattern::Infix(term) => self.term(scope, "INFIX{*", term, "*}"),
            Pattern::Wildcard(term) => self.term(scope, "WILDCARD{", term, "}"),
            Pattern::Fuzzy(term, _) => self.term(scope, "FUZZY{", term, "}"),
        }
    }

    fn term(&mut self, scope: &str, before: &str, term: &[u8], after: &str) -> Written {
        self.line([scope.as_bytes(), before.as_bytes(), term, after.as_bytes()].concat())
    }

    /// The field modifier of a term; empty if the term searches all TEXT fields.
    fn scope(&self, fields: &[FieldId]) -> String {
        if fields.len() == self.schema.fields.iter().filter(|field| field.kind.is_text() && !field.no_index).count() {
            return String::new();
        }
        format!("@{}:", fields.iter().map(|&field| self.name(field)).collect::<Vec<_>>().join("|"))
    }

    fn name(&self, field: FieldId) -> String {
        String::from_utf8_lossy(&self.schema.fields[usize::from(field)].name).into_owned()
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self) -> Written) -> Written {
        self.line(head)?;
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        self.line("}")
    }

    /// Appends to the last line.
    fn attribute(&mut self, text: &str) -> Written {
        self.text.pop();
        self.text.extend(format!(" => {text}\n").bytes());
        Ok(())
    }

    fn line(&mut self, line: impl AsRef<[u8]>) -> Written {
        self.text.extend(std::iter::repeat_n(&b' ', 2 * self.depth).chain(line.as_ref()).chain(b"\n"));
        check_limit(self.text.len(), TEXT_BYTES_MAX, "bytes in the explanation")
    }
}
