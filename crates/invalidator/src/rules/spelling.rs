//! How a column's value is written in a key. A key that differs by one byte is never deleted, so a type whose spelling
//! differs between programming languages needs an explicit filter.

/// The types of columns, and the form in which a source supplies their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnKind {
    /// Decimal digits.
    Integer,
    /// UTF-8. This includes the labels of enums.
    Text,
    /// Text that the database compares without regard to case.
    CaseInsensitiveText,
    /// Text that the database pads with spaces.
    PaddedText,
    /// Lower case, with hyphens.
    Uuid,
    /// ISO 8601.
    Date,
    /// `f` or `0` is false.
    Boolean,
    /// `\x` and lower-case hexadecimal digits.
    Binary,
    /// The database's own text form.
    Other,
    /// The source cannot supply the values.
    Unsupported,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Filter {
    Lower,
    Trim,
    Hex,
    Uuid,
    Text,
    Bool { when_true: String, when_false: String },
}

/// A column's type with a filter that suits it.
#[derive(Clone, Debug)]
pub(super) struct Spelling {
    kind: ColumnKind,
    filter: Option<Filter>,
}

const UUID_PATTERN: &str = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}";

impl Filter {
    pub(super) fn parse(word: &str) -> Result<Filter, String> {
        if let Some((when_true, when_false)) = word.strip_prefix("bool:").and_then(|words| words.split_once('/')) {
            return Ok(Filter::Bool { when_true: when_true.to_owned(), when_false: when_false.to_owned() });
        }
        match word {
            "lower" => Ok(Filter::Lower),
            "trim" => Ok(Filter::Trim),
            "hex" => Ok(Filter::Hex),
            "uuid" => Ok(Filter::Uuid),
            "text" => Ok(Filter::Text),
            _ => {
                Err(format!("unknown filter {word:?}; expected lower, trim, hex, uuid, text, bool:YES/NO or null:TEXT"))
            }
        }
    }
}

impl Spelling {
    /// # Errors
    /// The filters that the column allows, as the end of a sentence about the column.
    pub(super) fn new(kind: ColumnKind, filter: Option<Filter>) -> Result<Spelling, &'static str> {
        match (kind, &filter) {
            (ColumnKind::Unsupported, _) => {
                Err("has a type or character set that keys cannot use; add a generated column of text")
            }
            (_, Some(Filter::Text))
            | (ColumnKind::Integer | ColumnKind::Text | ColumnKind::Uuid | ColumnKind::Date, None)
            | (ColumnKind::Text | ColumnKind::CaseInsensitiveText, Some(Filter::Lower))
            | (ColumnKind::PaddedText, Some(Filter::Trim))
            | (ColumnKind::Uuid | ColumnKind::Binary, Some(Filter::Hex))
            | (ColumnKind::Binary, Some(Filter::Uuid))
            | (ColumnKind::Boolean, Some(Filter::Bool { .. })) => Ok(Spelling { kind, filter }),
            (ColumnKind::Integer | ColumnKind::Date, _) => Err("takes no filter"),
            (ColumnKind::Text, _) => Err("takes only the filter `lower`"),
            (ColumnKind::Uuid, _) => Err("takes only the filter `hex`"),
            (ColumnKind::CaseInsensitiveText, _) => {
                Err("ignores case, so it needs `lower`, in the application too; or `text` if keys have the stored case")
            }
            (ColumnKind::PaddedText, _) => Err("is padded with spaces, so it needs `trim`, or `text` to keep them"),
            (ColumnKind::Boolean, _) => Err("needs a filter such as `bool:true/false`"),
            (ColumnKind::Binary, _) => Err("needs the filter `hex` or `uuid`"),
            (ColumnKind::Other, _) => Err("has no common spelling; add `text` if keys use the database's own"),
        }
    }

    pub(super) fn write(&self, value: &[u8], key: &mut Vec<u8>) {
        let hex_digits = || value.strip_prefix(b"\\x").unwrap_or(value).iter().filter(|&&digit| digit != b'-');
        match &self.filter {
            None | Some(Filter::Text) => key.extend_from_slice(value),
            Some(Filter::Lower) => key.extend_from_slice(String::from_utf8_lossy(value).to_lowercase().as_bytes()),
            Some(Filter::Trim) => {
                let padding = value.iter().rev().take_while(|&&byte| byte == b' ').count();
                key.extend_from_slice(&value[..value.len() - padding]);
            }
            Some(Filter::Hex) => key.extend(hex_digits()),
            Some(Filter::Uuid) => {
                for (index, &digit) in hex_digits().enumerate() {
                    if matches!(index, 8 | 12 | 16 | 20) {
                        key.push(b'-');
                    }
                    key.push(digit);
                }
            }
            Some(Filter::Bool { when_true, when_false }) => {
                let word = if matches!(value, b"f" | b"0") { when_false } else { when_true };
                key.extend_from_slice(word.as_bytes());
            }
        }
    }

    /// A regular expression for what `write` can produce. `excluded` has the characters that text must not contain.
    pub(super) fn pattern(&self, excluded: &str) -> String {
        match (self.kind, &self.filter) {
            (_, Some(Filter::Bool { when_true, when_false })) => {
                format!("{}|{}", regex::escape(when_true), regex::escape(when_false))
            }
            (_, Some(Filter::Hex)) => "(?:[0-9a-f]{2})*".to_owned(),
            (_, Some(Filter::Lower)) => format!("[^A-Z{excluded}]*"),
            (ColumnKind::Uuid, _) | (_, Some(Filter::Uuid)) => UUID_PATTERN.to_owned(),
            (ColumnKind::Integer, _) => "0|-?[1-9][0-9]*".to_owned(),
            (ColumnKind::Date, _) => "[0-9]{4,}-[0-9]{2}-[0-9]{2}".to_owned(),
            _ => format!("[^\\x00{excluded}]*"),
        }
    }
}
