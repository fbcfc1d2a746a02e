//! The syntax of a key: literal text, and placeholders such as `${email|lower|null:none}`.

use super::spelling::Filter;

#[derive(Clone, Debug)]
pub struct Template {
    pub text: String,
    pub(super) parts: Vec<Part>,
}

#[derive(Clone, Debug)]
pub(super) enum Part {
    Literal(String),
    Placeholder(Placeholder),
}

#[derive(Clone, Debug)]
pub(super) struct Placeholder {
    pub(super) column: String,
    pub(super) filter: Option<Filter>,
    /// What stands for a null. Without it, a row with a null has no key.
    pub(super) null: Option<String>,
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Template, String> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((literal, after)) = rest.split_once("${") {
            let (inside, after) = after.split_once('}').ok_or("a placeholder lacks its closing brace")?;
            parts.push(Part::Literal(literal.to_owned()));
            parts.push(Part::Placeholder(Placeholder::parse(inside)?));
            rest = after;
        }
        parts.push(Part::Literal(rest.to_owned()));
        if parts.len() == 1
            && let Some(name) = mistyped_placeholder(text)
        {
            return Err(format!("write a placeholder as ${{{name}}}; the key {text:?} has none"));
        }
        Ok(Template { text: text.to_owned(), parts })
    }

    /// The text before the first placeholder.
    pub fn literal_start(&self) -> &str {
        self.text.split("${").next().unwrap_or_default()
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Literal(_) => None,
            Part::Placeholder(placeholder) => Some(placeholder.column.as_str()),
        })
    }
}

impl Placeholder {
    fn parse(text: &str) -> Result<Placeholder, String> {
        let mut words = text.split('|');
        let column = words.next().unwrap_or_default().trim();
        if column.is_empty() {
            return Err("a placeholder lacks the name of its column".to_owned());
        }
        let mut placeholder = Placeholder { column: column.to_owned(), filter: None, null: None };
        for word in words.map(str::trim) {
            if let Some(replacement) = word.strip_prefix("null:") {
                placeholder.null = Some(replacement.to_owned());
            } else if placeholder.filter.replace(Filter::parse(word)?).is_some() {
                return Err(format!("the placeholder of {column:?} may have only one filter besides null:"));
            }
        }
        Ok(placeholder)
    }
}

/// The name in a constant key that ends like `:{id}` or `:$id`. Such a key would silently never be found.
fn mistyped_placeholder(text: &str) -> Option<&str> {
    let (_, last) = text.rsplit_once(':')?;
    last.strip_prefix('$').or_else(|| last.strip_prefix('{')?.strip_suffix('}'))
}
