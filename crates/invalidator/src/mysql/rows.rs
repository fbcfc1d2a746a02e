//! The rows of a table in the binlog: the table map that describes them, and their images.

use mysql_common::constants::ColumnType;
use mysql_common::io::ParseBuf;

use super::definition::TableName;
use super::event::{Operation, RowsEvent};
use super::value::decimal_bytes;
use crate::rules::Value;

/// The optional fields of a table map, which `binlog_row_metadata = FULL` adds.
const COLUMN_NAMES_FIELD: u8 = 4;
const ENUM_LABELS_FIELD: u8 = 6;
/// MariaDB's types for columns with the attribute `COMPRESSED`.
const COMPRESSED_BLOB_TYPE: u8 = 140;
const COMPRESSED_VARCHAR_TYPE: u8 = 141;
/// An option of a partial update: a bit for each JSON column precedes the image.
const PARTIAL_JSON_OPTION: u64 = 1;

/// A table map whose columns have not been parsed, because most tables have no rule.
pub(super) struct TableMap<'a> {
    pub(super) table_id: u64,
    pub(super) name: TableName,
    columns: &'a [u8],
}

pub(super) struct LoggedColumn<'a> {
    /// Empty without the full metadata.
    pub(super) name: &'a [u8],
    pub(super) layout: Layout,
    /// The labels of an enum, each after its length.
    pub(super) labels: &'a [u8],
}

/// How an image stores a column's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Integer {
        bytes: usize,
    },
    Bit {
        bytes: usize,
    },
    Enum {
        bytes: usize,
    },
    Date,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// `CHAR` or `BINARY`, whose padding the log omits.
    Padded {
        bytes: usize,
    },
    /// Text or bytes after their length.
    Variable {
        length_bytes: usize,
    },
    Json {
        length_bytes: usize,
    },
    /// Values that no key can use.
    OtherFixed {
        bytes: usize,
    },
    OtherVariable {
        length_bytes: usize,
    },
}

/// A changed row. Its values are as the log stores them.
pub(super) enum Change<'r, 'a> {
    Insert { new: &'r [Value<'a>] },
    Update { old: &'r [Value<'a>], new: &'r [Value<'a>] },
    Delete { old: &'r [Value<'a>] },
}

impl<'a> TableMap<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Option<TableMap<'a>> {
        let mut reader = ParseBuf(body);
        let table_id = reader.checked_eat_u48_le()?;
        let _flags = reader.checked_eat_u16_le()?;
        let mut name = || {
            let name = String::from_utf8_lossy(reader.checked_eat_lenenc_str()?).into_owned();
            let _terminator = reader.checked_eat_u8()?;
            Some(name)
        };
        let name = TableName { schema: name()?, table: name()? };
        Some(TableMap { table_id, name, columns: reader.eat_all() })
    }

    /// None if the length of some column's values is unknown.
    pub(super) fn columns(&self) -> Option<Vec<LoggedColumn<'a>>> {
        let mut reader = ParseBuf(self.columns);
        let types = reader.checked_eat_lenenc_str()?;
        let mut metadata = ParseBuf(reader.checked_eat_lenenc_str()?);
        let column_of =
            |&code| Some(LoggedColumn { name: &[], layout: Layout::parse(code, &mut metadata)?, labels: &[] });
        let mut columns: Vec<LoggedColumn> = types.iter().map(column_of).collect::<Option<_>>()?;
        let _nullable = reader.checked_eat(columns.len().div_ceil(8))?;
        while let Some(field) = reader.checked_eat_u8() {
            let mut content = ParseBuf(reader.checked_eat_lenenc_str()?);
            if field == COLUMN_NAMES_FIELD {
                for column in &mut columns {
                    column.name = content.checked_eat_lenenc_str()?;
                }
            } else if field == ENUM_LABELS_FIELD {
                for column in columns.iter_mut().filter(|column| matches!(column.layout, Layout::Enum { .. })) {
                    column.labels = take_labels(&mut content)?;
                }
            }
        }
        Some(columns)
    }
}

impl Layout {
    fn parse(code: u8, metadata: &mut ParseBuf<'_>) -> Option<Layout> {
        use ColumnType::*;
        let mut byte = || metadata.checked_eat_u8().map(usize::from);
        // A time has a byte for every two digits of its fraction.
        let time = |bytes: usize, digits: usize| Layout::OtherFixed { bytes: bytes + digits.div_ceil(2) };
        let length_bytes_of = |low: usize, high: usize| length_bytes(high << 8 | low);
        let layout = match ColumnType::try_from(code) {
            Ok(MYSQL_TYPE_TINY) => Layout::Integer { bytes: 1 },
            Ok(MYSQL_TYPE_SHORT) => Layout::Integer { bytes: 2 },
            Ok(MYSQL_TYPE_INT24) => Layout::Integer { bytes: 3 },
            Ok(MYSQL_TYPE_LONG) => Layout::Integer { bytes: 4 },
            Ok(MYSQL_TYPE_LONGLONG) => Layout::Integer { bytes: 8 },
            Ok(MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE) => Layout::Date,
            Ok(MYSQL_TYPE_YEAR) => Layout::OtherFixed { bytes: 1 },
            Ok(MYSQL_TYPE_FLOAT | MYSQL_TYPE_DOUBLE) => Layout::OtherFixed { bytes: byte()? },
            Ok(MYSQL_TYPE_TIME2) => time(3, byte()?),
            Ok(MYSQL_TYPE_TIMESTAMP2) => time(4, byte()?),
            Ok(MYSQL_TYPE_DATETIME2) => time(5, byte()?),
            Ok(MYSQL_TYPE_NEWDECIMAL) => Layout::Decimal { precision: byte()? as u8, scale: byte()? as u8 },
            Ok(MYSQL_TYPE_BIT) => Layout::Bit { bytes: byte()?.div_ceil(8) + byte()? },
            Ok(MYSQL_TYPE_VARCHAR) => Layout::Variable { length_bytes: length_bytes_of(byte()?, byte()?) },
            Ok(MYSQL_TYPE_BLOB) => Layout::Variable { length_bytes: byte()? },
            Ok(MYSQL_TYPE_JSON) => Layout::Json { length_bytes: byte()? },
            Ok(MYSQL_TYPE_GEOMETRY | MYSQL_TYPE_VECTOR) => Layout::OtherVariable { length_bytes: byte()? },
            Ok(MYSQL_TYPE_STRING) => Layout::of_string(byte()?, byte()?),
            _ if code == COMPRESSED_BLOB_TYPE => Layout::OtherVariable { length_bytes: byte()? },
            _ if code == COMPRESSED_VARCHAR_TYPE => {
                Layout::OtherVariable { length_bytes: length_bytes_of(byte()?, byte()?) }
            }
            _ => return None,
        };
        Some(layout)
    }

    /// Enums and sets are logged as strings with their real type. Two bits of that type, inverted, extend the length.
    fn of_string(real_type: usize, length: usize) -> Layout {
        match ColumnType::try_from(real_type as u8) {
            Ok(ColumnType::MYSQL_TYPE_ENUM) => Layout::Enum { bytes: length },
            Ok(ColumnType::MYSQL_TYPE_SET) => Layout::OtherFixed { bytes: length },
            _ => Layout::Padded { bytes: (!real_type & 0x30) << 4 | length },
        }
    }

    /// The next value of an image, without its length.
    fn take<'a>(self, reader: &mut ParseBuf<'a>) -> Option<&'a [u8]> {
        let mut stated_length = |bytes: usize| usize::try_from(little_endian(reader.checked_eat(bytes)?)).ok();
        let length = match self {
            Layout::Integer { bytes }
            | Layout::Bit { bytes }
            | Layout::Enum { bytes }
            | Layout::OtherFixed { bytes } => bytes,
            Layout::Date => 3,
            Layout::Decimal { precision, scale } => decimal_bytes(precision.checked_sub(scale)?) + decimal_bytes(scale),
            Layout::Padded { bytes } => stated_length(length_bytes(bytes))?,
            Layout::Variable { length_bytes }
            | Layout::Json { length_bytes }
            | Layout::OtherVariable { length_bytes } => stated_length(length_bytes)?,
        };
        reader.checked_eat(length)
    }
}

/// Passes each row of an event to `visit`. Returns None if the rows do not fit the layouts.
pub(super) fn for_each_change(event: &RowsEvent, layouts: &[Layout], mut visit: impl FnMut(Change)) -> Option<()> {
    if event.column_count != layouts.len() {
        return None;
    }
    let rows = event.rows()?;
    let mut reader = ParseBuf(&rows);
    let mut first = vec![Value::Unknown; layouts.len()];
    let mut second = first.clone();
    loop {
        let remaining = reader.len();
        read_image(&mut reader, layouts, event.first_columns, &mut first)?;
        match event.operation {
            Operation::Insert => visit(Change::Insert { new: &first }),
            Operation::Delete => visit(Change::Delete { old: &first }),
            Operation::Update | Operation::PartialUpdate => {
                if event.operation == Operation::PartialUpdate {
                    skip_partial_options(&mut reader, layouts)?;
                }
                // The columns that the new image omits have kept their values.
                second.copy_from_slice(&first);
                read_image(&mut reader, layouts, event.second_columns, &mut second)?;
                visit(Change::Update { old: &first, new: &second });
            }
        }
        if reader.is_empty() {
            return Some(());
        }
        if reader.len() == remaining {
            return None;
        }
    }
}

pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte))
}

/// Sets the values of the columns that the image has. It begins with a bit for each of them, which marks a null.
fn read_image<'a>(reader: &mut ParseBuf<'a>, layouts: &[Layout], present: &[u8], row: &mut [Value<'a>]) -> Option<()> {
    let indexes = || (0..layouts.len()).filter(|&index| has_bit(present, index));
    let nulls = reader.checked_eat(indexes().count().div_ceil(8))?;
    for (rank, index) in indexes().enumerate() {
        row[index] = if has_bit(nulls, rank) { Value::Null } else { Value::Present(layouts[index].take(reader)?) };
    }
    Some(())
}

fn skip_partial_options(reader: &mut ParseBuf<'_>, layouts: &[Layout]) -> Option<()> {
    if reader.checked_eat_lenenc_int()? & PARTIAL_JSON_OPTION != 0 {
        let json_count = layouts.iter().filter(|layout| matches!(layout, Layout::Json { .. })).count();
        reader.checked_eat(json_count.div_ceil(8))?;
    }
    Some(())
}

/// The labels of one enum, which follow their number.
fn take_labels<'a>(reader: &mut ParseBuf<'a>) -> Option<&'a [u8]> {
    let count = reader.checked_eat_lenenc_int()?;
    let start = reader.0;
    for _ in 0..count {
        reader.checked_eat_lenenc_str()?;
    }
    Some(&start[..start.len() - reader.len()])
}

fn has_bit(bitmap: &[u8], index: usize) -> bool {
    bitmap[index / 8] >> (index % 8) & 1 == 1
}

/// The size of the length before a string of at most `bytes_max` bytes.
fn length_bytes(bytes_max: usize) -> usize {
    if bytes_max < 256 { 1 } else { 2 }
}
