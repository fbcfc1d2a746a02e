//! The invalidator's TOML file. Errors never quote a value that could contain a password.

use std::fmt;
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::rules::{Rule, RuleText};

const DELAY_MS_MAX: u64 = 60_000;
/// PostgreSQL's limit for the name of a slot or a publication.
const NAME_BYTES_MAX: usize = 63;
const RULES_MAX: usize = 1000;
const DEFAULT_NAME: &str = "russet";
const TOP_KEYS: [&str; 10] = [
    "database",
    "database_password_file",
    "replicas",
    "cache",
    "master_name",
    "name",
    "publication",
    "delete_again_after_ms",
    "allow_unlimited_log",
    "rule",
];
const RULE_KEYS: [&str; 6] = ["table", "keys", "purge", "allow_colons", "purge_other_keys", "purge_on_cascade"];

#[derive(Clone)]
pub struct Settings {
    pub database: Located,
    pub database_password_file: Option<String>,
    /// The read replicas from which the application fills the cache.
    pub replicas: Vec<Located>,
    /// One server, some nodes of a cluster, or the sentinels that monitor `master_name`.
    pub cache: Vec<Located>,
    pub master_name: Option<String>,
    /// The name of the slot and the lock, which is also a part of the checkpoints' keys.
    pub name: String,
    pub publication: String,
    /// The delay of a second deletion, or zero for none.
    pub delete_again_after_ms: u64,
    pub allows_unlimited_log: bool,
    pub rules: Vec<Rule>,
}

/// A string of the file, with its line.
#[derive(Clone)]
pub struct Located {
    pub text: String,
    pub line: usize,
}

#[derive(Debug)]
pub struct FileError {
    line: usize,
    cause: String,
}

/// The top level of the file, or one rule.
struct Section<'a> {
    file: &'a str,
    table: &'a DeTable<'a>,
    line: usize,
}

impl Settings {
    pub fn parse(file: &str) -> Result<Settings, FileError> {
        let table = DeTable::parse(file).map_err(|error| FileError {
            line: line_of(file, error.span().unwrap_or_default()),
            cause: error.message().to_owned(),
        })?;
        let top = Section { file, table: table.get_ref(), line: 1 };
        top.require_known_keys(&TOP_KEYS)?;
        // The rules come first, so that a misplaced setting is reported as such, and not as missing.
        let rules = top.rules()?;
        Ok(Settings {
            database: top.required_string("database")?,
            database_password_file: top.string("database_password_file")?.map(|path| path.text),
            replicas: top.strings("replicas")?,
            cache: top.required_strings("cache")?,
            master_name: top.string("master_name")?.map(|name| name.text),
            name: top.name("name")?,
            publication: top.name("publication")?,
            delete_again_after_ms: top.delay("delete_again_after_ms")?,
            allows_unlimited_log: top.flag("allow_unlimited_log")?,
            rules,
        })
    }
}

impl Located {
    pub fn error(&self, cause: impl Into<String>) -> FileError {
        FileError { line: self.line, cause: cause.into() }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.cause)
    }
}

impl<'a> Section<'a> {
    fn rules(&self) -> Result<Vec<Rule>, FileError> {
        let value = self.table.get("rule").ok_or_else(|| self.missing("[[rule]]"))?;
        let wrong_form = || self.error(value.span(), "begin each rule with the line [[rule]]");
        let tables = value.get_ref().as_array().ok_or_else(wrong_form)?;
        if !(1..=RULES_MAX).contains(&tables.len()) {
            return Err(self.error(value.span(), format!("the file must have 1 to {RULES_MAX} rules")));
        }
        let mut rules = Vec::new();
        for element in tables.iter() {
            let table = element.get_ref().as_table().ok_or_else(wrong_form)?;
            let section = Section { file: self.file, table, line: line_of(self.file, element.span()) };
            section.require_known_keys(&RULE_KEYS)?;
            rules.push(Rule::parse(RuleText {
                table: section.required_string("table")?,
                keys: section.required_strings("keys")?,
                prefixes: section.required_strings("purge")?,
                allows_colons: section.flag("allow_colons")?,
                purges_other_keys: section.flag("purge_other_keys")?,
                accepts_cascades: section.flag("purge_on_cascade")?,
            })?);
        }
        Ok(rules)
    }

    fn require_known_keys(&self, known: &[&str]) -> Result<(), FileError> {
        let mut keys = self.table.keys();
        let Some(key) = keys.find(|key| !known.contains(&key.get_ref().as_ref())) else { return Ok(()) };
        let name = key.get_ref().as_ref();
        let cause = if TOP_KEYS.contains(&name) {
            format!("`{name}` must come before the first [[rule]]")
        } else {
            format!("unknown setting {name:?}; expected one of {}", known.join(", "))
        };
        Err(self.error(key.span(), cause))
    }

    fn string(&self, key: &str) -> Result<Option<Located>, FileError> {
        self.table.get(key).map(|value| self.located(key, value)).transpose()
    }

    fn required_string(&self, key: &str) -> Result<Located, FileError> {
        self.string(key)?.ok_or_else(|| self.missing(key))
    }

    /// An array of strings, or one string.
    fn strings(&self, key: &str) -> Result<Vec<Located>, FileError> {
        let Some(value) = self.table.get(key) else { return Ok(Vec::new()) };
        match value.get_ref().as_array() {
            Some(elements) => elements.iter().map(|element| self.located(key, element)).collect(),
            None => Ok(vec![self.located(key, value)?]),
        }
    }

    fn required_strings(&self, key: &str) -> Result<Vec<Located>, FileError> {
        let strings = self.strings(key)?;
        if strings.is_empty() { Err(self.missing(key)) } else { Ok(strings) }
    }

    fn name(&self, key: &str) -> Result<String, FileError> {
        let Some(name) = self.string(key)? else { return Ok(DEFAULT_NAME.to_owned()) };
        let has_valid_letters = name.text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if !has_valid_letters || name.text.len() > NAME_BYTES_MAX {
            let cause = format!("`{key}` may have at most {NAME_BYTES_MAX} lower-case letters, digits and underscores");
            return Err(name.error(cause));
        }
        Ok(name.text)
    }

    fn flag(&self, key: &str) -> Result<bool, FileError> {
        let Some(value) = self.table.get(key) else { return Ok(false) };
        value.get_ref().as_bool().ok_or_else(|| self.error(value.span(), format!("`{key}` must be true or false")))
    }

    fn delay(&self, key: &str) -> Result<u64, FileError> {
        let Some(value) = self.table.get(key) else { return Ok(0) };
        let integer = value.get_ref().as_integer();
        match integer.and_then(|integer| u64::from_str_radix(integer.as_str(), integer.radix()).ok()) {
            Some(ms @ ..=DELAY_MS_MAX) => Ok(ms),
            _ => Err(self.error(value.span(), format!("`{key}` must be an integer from 0 to {DELAY_MS_MAX}"))),
        }
    }

    fn located(&self, key: &str, value: &Spanned<DeValue<'a>>) -> Result<Located, FileError> {
        match value.get_ref().as_str() {
            Some("") => Err(self.error(value.span(), format!("`{key}` must not be empty"))),
            Some(text) => Ok(Located { text: text.to_owned(), line: line_of(self.file, value.span()) }),
            None => Err(self.error(value.span(), format!("`{key}` must be a string in quotes"))),
        }
    }

    fn missing(&self, key: &str) -> FileError {
        FileError { line: self.line, cause: format!("`{key}` is missing") }
    }

    fn error(&self, span: Range<usize>, cause: impl Into<String>) -> FileError {
        FileError { line: line_of(self.file, span), cause: cause.into() }
    }
}

fn line_of(file: &str, span: Range<usize>) -> usize {
    file.bytes().take(span.start).filter(|&byte| byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "database = 'postgres://u:secret@db/shop'\ncache = '6379'\n\n\
                        [[rule]]\ntable = 'users'\nkeys = ['user:${id}',\n'user:${email|lower}']\npurge = ['user:']\n";

    #[test]
    fn a_mistake_gets_its_line_and_cause() {
        assert!(Settings::parse(FILE).is_ok());
        for (valid, invalid, expected) in [
            ("shop'", "shop", "line 1: "),
            ("cache =", "cahce =", "line 2: unknown setting \"cahce\""),
            ("cache = '6379'", "cache = 6379", "line 2: `cache` must be a string"),
            ("cache = '6379'", "", "line 1: `cache` is missing"),
            ("\n\n", "\nname = 'My Shop'\n", "line 3: `name` may have"),
            ("\n\n", "\ndelete_again_after_ms = -1\n", "line 3: `delete_again_after_ms` must be"),
            ("[[rule]]", "[rule]", "line 4: begin each rule"),
            ("table =", "name = 'x'\ntable =", "line 5: `name` must come before"),
            ("purge = ['user:']", "", "line 4: `purge` is missing"),
            ("['user:']", "['']", "line 8: `purge` must not be empty"),
            ("['user:']", "['user:*']", "line 8: a prefix is literal"),
            ("['user:']", "['user:', 'r']", "line 8: the prefix \"r\" covers the invalidator's checkpoints"),
            ("'user:${id}'", "'users:${id}'", "line 6: the key \"users:${id}\" begins with none"),
            ("${id}", "${id", "line 6: a placeholder lacks its closing brace"),
            ("${id}", "{id}", "line 6: write a placeholder as ${id}"),
            ("${id}", "$id", "line 6: write a placeholder as ${id}"),
            ("lower", "lowre", "line 7: unknown filter \"lowre\""),
        ] {
            let error = Settings::parse(&FILE.replace(valid, invalid)).err().expect(invalid).to_string();
            assert!(error.starts_with(expected), "{invalid}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn layout_and_comments_do_not_change_a_rule() {
        let digest = |file: &str| Settings::parse(file).expect(file).rules[0].digest;
        assert_eq!(digest(FILE), digest(&FILE.replace('\n', " # comment\r\n")));
        assert_ne!(digest(FILE), digest(&FILE.replace("|lower", "")));
    }
}
