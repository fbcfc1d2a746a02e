//! Rules, which derive keys from the rows of a table.
//!
//! A [`Rule`] is what the file says. With the types of the table's columns it becomes a [`BoundRule`], which spells
//! keys. Nothing here is particular to one kind of database.

mod bound;
mod spelling;
mod template;

pub use bound::{BoundRule, Matcher, Rendered, Value};
pub use spelling::ColumnKind;
pub use template::Template;

use crate::{Digest, FileError, Located, checkpoint};

/// The limit of `CACHE.PURGE`.
const PREFIX_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub struct Rule {
    pub table: String,
    /// The line of the file that names the table.
    pub line: usize,
    pub templates: Vec<Template>,
    pub prefixes: Vec<String>,
    /// May the values of text columns contain colons? This affects only which keys count as the rule's own.
    allows_colons: bool,
    /// May the first purge delete keys that match no template?
    pub purges_other_keys: bool,
    /// Has the user accepted a purge for each cascade that the log omits?
    pub(crate) accepts_cascades: bool,
    pub(crate) digest: Digest,
}

/// A rule's settings, before they are checked.
pub(crate) struct RuleText {
    pub(crate) table: Located,
    pub(crate) keys: Vec<Located>,
    pub(crate) prefixes: Vec<Located>,
    pub(crate) allows_colons: bool,
    pub(crate) purges_other_keys: bool,
    pub(crate) accepts_cascades: bool,
}

impl Rule {
    pub(crate) fn parse(text: RuleText) -> Result<Rule, FileError> {
        for prefix in &text.prefixes {
            check_prefix(&prefix.text).map_err(|cause| prefix.error(cause))?;
        }
        let prefixes: Vec<String> = text.prefixes.into_iter().map(|prefix| prefix.text).collect();
        let mut templates = Vec::new();
        for key in &text.keys {
            let template = Template::parse(&key.text).map_err(|cause| key.error(cause))?;
            // The keys of an outbox table begin with a placeholder, and are compared with the prefixes one by one.
            let start = template.literal_start();
            if !start.is_empty() && !prefixes.iter().any(|prefix| start.starts_with(prefix)) {
                return Err(key.error(format!("the key {:?} begins with none of the prefixes in `purge`", key.text)));
            }
            templates.push(template);
        }
        let digest = Digest::of([
            text.table.text.clone(),
            Digest::of(templates.iter().map(|template| &template.text)).to_string(),
            Digest::of(&prefixes).to_string(),
        ]);
        Ok(Rule {
            table: text.table.text,
            line: text.table.line,
            templates,
            prefixes,
            allows_colons: text.allows_colons,
            purges_other_keys: text.purges_other_keys,
            accepts_cascades: text.accepts_cascades,
            digest,
        })
    }

    /// Would a purge for this rule delete the key?
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// The prefixes that cover more than their templates need: each of those continues with a further fixed segment.
    pub fn wide_prefixes(&self) -> impl Iterator<Item = &String> {
        self.prefixes.iter().filter(|prefix| {
            let starts = self.templates.iter().map(Template::literal_start);
            let rests: Vec<&str> = starts.filter_map(|start| start.strip_prefix(prefix.as_str())).collect();
            !rests.is_empty() && rests.iter().all(|rest| rest.trim_start_matches(':').contains(':'))
        })
    }

    /// The names of the columns that the keys need, each once.
    pub fn columns(&self) -> Vec<&str> {
        let mut columns: Vec<&str> = self.templates.iter().flat_map(Template::columns).collect();
        columns.sort_unstable();
        columns.dedup();
        columns
    }
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    if prefix.ends_with('*') || prefix.contains("${") {
        return Err(format!("a prefix is literal, so {prefix:?} must have no * and no placeholder"));
    }
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(format!("a prefix may have at most {PREFIX_BYTES_MAX} bytes"));
    }
    if checkpoint::PREFIX.starts_with(prefix) || prefix.starts_with(checkpoint::PREFIX) {
        return Err(format!("the prefix {prefix:?} covers the invalidator's checkpoints, {}*", checkpoint::PREFIX));
    }
    Ok(())
}
