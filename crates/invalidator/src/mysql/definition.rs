//! A table as `SHOW CREATE TABLE` describes it. Unlike `information_schema`, that statement fails if a privilege is
//! missing, instead of omitting the foreign keys.

use std::fmt;

use encoding_rs::{Encoding, GBK, UTF_8, WINDOWS_1252};

use super::tokens::{Dialect, Token, Tokens, quote_name};
use super::value::Form;
use crate::rules::ColumnKind;

/// MariaDB's mark on a time of a format whose length the log does not state.
const OLD_TIME_MARK: &str = " /* mariadb-5.3 */";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    pub schema: String,
    pub table: String,
}

/// The outcome of `SHOW CREATE TABLE`.
pub enum Described {
    Table(Definition),
    View,
    Missing,
    /// The user has no privilege on the table, which may not exist either.
    Denied,
}

pub struct Definition {
    pub(super) engine: String,
    pub(super) has_old_times: bool,
    /// For a system-versioned table, the column whose update stands for a deletion in the log.
    pub(super) row_end: Option<String>,
    pub(super) columns: Vec<Column>,
    pub(super) foreign_keys: Vec<ForeignKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    /// In lower case.
    pub(super) name: String,
    /// The parts of the declaration that affect the spelling of values.
    pub(super) declaration: String,
    pub(super) kind: ColumnKind,
    /// None for a column that keys cannot use.
    pub(super) form: Option<Form>,
}

/// The names of its columns are in lower case.
pub(super) struct ForeignKey {
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    pub(super) parent: TableName,
    pub(super) parent_columns: Vec<String>,
    pub(super) on_delete: Action,
    pub(super) on_update: Action,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Restrict,
    Cascade,
    /// `SET NULL` or `SET DEFAULT`.
    Set,
}

/// A column whose character set may still come from the table's options.
struct Declared {
    name: String,
    type_name: String,
    is_one_wide: bool,
    attributes: Attributes,
}

/// The attributes of a column, or the options of a table. All names are in lower case.
#[derive(Default)]
struct Attributes {
    is_unsigned: bool,
    is_compressed: bool,
    is_row_end: bool,
    is_versioned: bool,
    charset: Option<String>,
    collation: Option<String>,
    engine: Option<String>,
}

impl TableName {
    /// Takes `TABLE` or `SCHEMA.TABLE`.
    pub(super) fn take(tokens: &mut Tokens, default_schema: &str) -> Option<TableName> {
        let first = tokens.take_name()?;
        if tokens.take_symbol('.') {
            Some(TableName { schema: first, table: tokens.take_name()? })
        } else {
            Some(TableName { schema: default_schema.to_owned(), table: first })
        }
    }

    pub fn quoted(&self) -> String {
        format!("{}.{}", quote_name(&self.schema), quote_name(&self.table))
    }

    /// The log's names are compared without case, as some servers do. Elsewhere that can only delete more keys.
    pub(super) fn folded(&self) -> TableName {
        TableName { schema: self.schema.to_lowercase(), table: self.table.to_lowercase() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.table)
    }
}

impl Described {
    /// `text` comes from a session with an empty `sql_mode` that quotes all names.
    pub fn parse(text: &str, schema: &str) -> Option<Described> {
        let mut tokens = Tokens::new(text, Dialect::default());
        if !(tokens.take_any("CREATE") && tokens.take_any("TABLE")) {
            return Some(Described::View);
        }
        TableName::take(&mut tokens, schema)?;
        tokens.take_symbol('(').then_some(())?;
        let mut declared = Vec::new();
        let mut foreign_keys = Vec::new();
        loop {
            match tokens.next()? {
                Token::Name(name) => declared.push(Declared::take(&mut tokens, &name)?),
                first => {
                    if first.is_any("CONSTRAINT") {
                        let name = tokens.take_name()?;
                        if tokens.take_any("FOREIGN") {
                            foreign_keys.push(ForeignKey::take(&mut tokens, name, schema)?);
                        }
                    }
                    Attributes::take(&mut tokens);
                }
            }
            if tokens.next()? == Token::Symbol(')') {
                break;
            }
        }
        let options = Attributes::take(&mut tokens);
        let row_end =
            declared.iter().find(|column| column.attributes.is_row_end).map_or("row_end", |column| &column.name);
        Some(Described::Table(Definition {
            row_end: options.is_versioned.then(|| row_end.to_owned()),
            columns: declared.into_iter().map(|column| column.resolve(&options)).collect(),
            engine: options.engine?,
            has_old_times: text.contains(OLD_TIME_MARK),
            foreign_keys,
        }))
    }
}

impl Declared {
    fn take(tokens: &mut Tokens, name: &str) -> Option<Declared> {
        let type_name = tokens.take_name()?.to_lowercase();
        let is_one_wide = tokens.rest().starts_with("(1)");
        Some(Declared { name: name.to_lowercase(), type_name, is_one_wide, attributes: Attributes::take(tokens) })
    }

    fn resolve(self, table: &Attributes) -> Column {
        let own = &self.attributes;
        let charset = own.charset.as_deref().or(table.charset.as_deref()).unwrap_or_default();
        let collation = if own.charset.is_some() {
            own.collation.as_ref()
        } else {
            own.collation.as_ref().or(table.collation.as_ref())
        };
        // The default collation of every character set ignores case.
        let ignores_case = collation.is_none_or(|collation| collation.ends_with("_ci"));
        let integer = Some(if own.is_unsigned { Form::Unsigned } else { Form::Signed });
        let text = encoding_of(charset).map(Form::Text);
        let (kind, form) = match self.type_name.as_str() {
            _ if own.is_compressed => (ColumnKind::Unsupported, None),
            "tinyint" if self.is_one_wide => (ColumnKind::Boolean, integer),
            "bit" if self.is_one_wide => (ColumnKind::Boolean, Some(Form::Bit)),
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => (ColumnKind::Integer, integer),
            "enum" => (ColumnKind::Text, text),
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" if ignores_case => {
                (ColumnKind::CaseInsensitiveText, text)
            }
            "char" => (ColumnKind::PaddedText, text),
            "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => (ColumnKind::Text, text),
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                (ColumnKind::Binary, Some(Form::Binary))
            }
            "uuid" => (ColumnKind::Uuid, Some(Form::Uuid)),
            "date" => (ColumnKind::Date, Some(Form::Date)),
            "decimal" => (ColumnKind::Other, Some(Form::Decimal)),
            _ => (ColumnKind::Unsupported, None),
        };
        let detail = match form {
            Some(Form::Text(encoding)) => encoding.name(),
            Some(Form::Unsigned) => "unsigned",
            _ => "",
        };
        let kind = if form.is_some() { kind } else { ColumnKind::Unsupported };
        Column { declaration: format!("{} {detail}", self.type_name), name: self.name, kind, form }
    }
}

impl Attributes {
    /// Takes everything before the next comma or closing parenthesis.
    fn take(tokens: &mut Tokens) -> Attributes {
        let mut attributes = Attributes::default();
        let value = |tokens: &mut Tokens| {
            tokens.take_any("SET");
            tokens.take_symbol('=');
            tokens.take_name().map(|name| name.to_lowercase())
        };
        while !matches!(tokens.peek(), Some(Token::Symbol(',' | ')'))) {
            match tokens.next() {
                None => break,
                Some(Token::Symbol('(')) => tokens.skip_group(),
                Some(token) if token.is_any("UNSIGNED") => attributes.is_unsigned = true,
                Some(token) if token.is_any("COMPRESSED") => attributes.is_compressed = true,
                Some(token) if token.is_any("ROW") => attributes.is_row_end = tokens.take_any("END"),
                Some(token) if token.is_any("VERSIONING") => attributes.is_versioned = true,
                Some(token) if token.is_any("CHARACTER CHARSET") => attributes.charset = value(tokens),
                Some(token) if token.is_any("COLLATE") => attributes.collation = value(tokens),
                Some(token) if token.is_any("ENGINE") => attributes.engine = value(tokens),
                Some(_) => {}
            }
        }
        attributes
    }
}

impl ForeignKey {
    /// Takes what follows `FOREIGN`.
    fn take(tokens: &mut Tokens, name: String, schema: &str) -> Option<ForeignKey> {
        tokens.take_any("KEY");
        let columns = take_columns(tokens)?;
        tokens.take_any("REFERENCES");
        let parent = TableName::take(tokens, schema)?;
        let parent_columns = take_columns(tokens)?;
        let mut key = ForeignKey {
            name,
            columns,
            parent,
            parent_columns,
            on_delete: Action::Restrict,
            on_update: Action::Restrict,
        };
        while tokens.take_any("ON") {
            let action = if tokens.next()?.is_any("DELETE") { &mut key.on_delete } else { &mut key.on_update };
            if tokens.take_any("CASCADE") {
                *action = Action::Cascade;
            } else if tokens.take_any("SET") {
                *action = Action::Set;
            }
            tokens.skip_all("NULL DEFAULT RESTRICT NO ACTION");
        }
        Some(key)
    }
}

fn take_columns(tokens: &mut Tokens) -> Option<Vec<String>> {
    let mut columns = Vec::new();
    while tokens.next()? != Token::Symbol(')') {
        columns.push(tokens.take_name()?.to_lowercase());
    }
    Some(columns)
}

fn encoding_of(charset: &str) -> Option<&'static Encoding> {
    match charset {
        "utf8mb4" | "utf8mb3" | "utf8" | "ascii" => Some(UTF_8),
        // MySQL's latin1 is not ISO 8859-1.
        "latin1" => Some(WINDOWS_1252),
        "gbk" => Some(GBK),
        _ => None,
    }
}
