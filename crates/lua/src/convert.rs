//! Converts command replies to Lua values, and Lua values to replies.

use mlua::{Error, Lua, Result, Table, Value};

use super::ffi::lua_calls::Returned;
use super::ffi::lua_lists::{Item, List};
use crate::base::number::{format_shortest, parse_f64, parse_i64};
use crate::resp::output::Mark;
use crate::resp::{Output, Proto, Reply};

use super::bounds::{self, Bounds};
use super::engine::{End, mode_of};
use super::raise::{Raised, error_table};

/// The maximum nesting depth of tables in a reply.
const DEPTH_MAX: usize = 7900;
/// Integers up to this value are formatted with all their digits.
const INTEGER_MAX: f64 = 4_611_686_018_427_387_904.0;
/// The size limit for a list that is written without yielding.
const LIST_BYTES_MAX: usize = 64 << 10;
/// A longer reply is *streamed*: passed to the server in parts of `PART_BYTES`, so that the server can bound it.
const WHOLE_BYTES_MAX: usize = 1 << 20;
const PART_BYTES: usize = 256 << 10;
/// The maximum nesting depth of arrays in a command's reply.
const REPLY_DEPTH_MAX: usize = 1000;

/// Converts a command's reply to a Lua value. An error reply is raised if `raises`, and returned otherwise.
pub(super) fn from_reply(lua: &Lua, reply: &[u8], raises: bool) -> Result<Value> {
    if let Some(line) = reply.strip_prefix(b"-")
        && raises
    {
        let err = line.strip_suffix(b"\r\n").unwrap_or(line).to_vec();
        return Err(Error::external(Raised::Table { err, is_counted: true }));
    }
    let value = Reader { lua, rest: reply }.value(0)?;
    bounds::note_allocation(lua, reply.len())?;
    Ok(value)
}

struct Reader<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn line(&mut self) -> &'a [u8] {
        let end = memchr::memchr(b'\r', self.rest).unwrap_or(self.rest.len());
        let line = &self.rest[..end];
        self.rest = self.rest.get(end + 2..).unwrap_or_default();
        line
    }

    fn bulk(&mut self, len: usize) -> &'a [u8] {
        let bytes = &self.rest[..len.min(self.rest.len())];
        self.rest = self.rest.get(len + 2..).unwrap_or_default();
        bytes
    }

    fn string(&self, bytes: &[u8]) -> Result<Value> {
        Ok(Value::String(self.lua.create_string(bytes)?))
    }

    /// Builds the table `{name = value}`.
    fn named(&self, name: &str, value: Value) -> Result<Value> {
        let table = self.lua.create_table_with_capacity(0, 1)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        let Some(&kind) = self.rest.first() else { return Ok(Value::Nil) };
        if depth > REPLY_DEPTH_MAX {
            self.rest = &[];
            return Ok(Value::Nil);
        }
        self.rest = &self.rest[1..];
        let line = self.line();
        let count = parse_i64(line).and_then(|count| usize::try_from(count).ok());
        // Each element takes at least one byte, which bounds the count.
        let count_max = self.rest.len();
        match (kind, count) {
            (b'+', _) => self.named("ok", self.string(line)?),
            (b'-', _) => Ok(Value::Table(error_table(self.lua, line, true)?)),
            (b':', _) => Ok(Value::Number(parse_i64(line).unwrap_or_default() as f64)),
            (b'$', Some(len)) => {
                let bytes = self.bulk(len);
                self.string(bytes)
            }
            (b'$' | b'*', None) => Ok(Value::Boolean(false)),
            (b'*' | b'>', Some(count)) => {
                let table = self.lua.create_table_with_capacity(count.min(count_max), 0)?;
                for index in 1..=count.min(count_max) {
                    let value = self.value(depth + 1)?;
                    table.raw_set(index, value)?;
                }
                Ok(Value::Table(table))
            }
            (b'%', Some(count)) => {
                let table = self.lua.create_table()?;
                for _ in 0..count.min(count_max) {
                    let key = self.value(depth + 1)?;
                    let value = self.value(depth + 1)?;
                    if key != Value::Nil {
                        table.raw_set(key, value)?;
                    }
                }
                self.named("map", Value::Table(table))
            }
            (b'~', Some(count)) => {
                let table = self.lua.create_table()?;
                for _ in 0..count.min(count_max) {
                    let member = self.value(depth + 1)?;
                    if member != Value::Nil {
                        table.raw_set(member, true)?;
                    }
                }
                self.named("set", Value::Table(table))
            }
            (b'|', Some(count)) => {
                // Skip RESP3 attributes, which have no Lua value.
                for _ in 0..count.saturating_mul(2).min(count_max) {
                    self.value(depth + 1)?;
                }
                self.value(depth + 1)
            }
            (b',', _) => {
                let number = parse_f64(line).unwrap_or(f64::NAN);
                self.named("double", Value::Number(number))
            }
            (b'#', _) => Ok(Value::Boolean(line == b"t")),
            (b'(', _) => self.named("big_number", self.string(line)?),
            (b'=', Some(len)) => {
                let bytes = self.bulk(len);
                let (format, text) = bytes.split_at(bytes.len().min(4));
                let table = self.lua.create_table_with_capacity(0, 2)?;
                table.raw_set("format", self.string(format.get(..3).unwrap_or_default())?)?;
                table.raw_set("string", self.string(text)?)?;
                self.named("verbatim_string", Value::Table(table))
            }
            _ => Ok(Value::Nil),
        }
    }
}

/// Truncates a number towards zero. An out-of-range number becomes `i64::MIN`.
pub(super) fn whole(number: f64) -> i64 {
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) { number as i64 } else { i64::MIN }
}

/// Formats a number as a command argument.
pub(super) fn number_text(number: f64) -> Vec<u8> {
    if number.abs() <= INTEGER_MAX && whole(number) as f64 == number {
        return whole(number).to_string().into_bytes();
    }
    if number.is_nan() {
        return if number.is_sign_negative() { b"-nan".to_vec() } else { b"nan".to_vec() };
    }
    format_shortest(number).into_bytes()
}

/// Formats a number for a double reply.
fn double_text(number: f64) -> Vec<u8> {
    match number {
        _ if number.is_nan() => b"nan".to_vec(),
        _ if number == 0.0 && number.is_sign_negative() => b"-0".to_vec(),
        _ => number_text(number),
    }
}

/// Converts a script's result to a reply in the client's protocol. `is_resp3`: the script has selected RESP3.
pub(super) fn to_reply(lua: &Lua, value: &Value, proto: Proto, is_resp3: bool) -> End {
    if let Value::Table(table) = value
        && let Ok(Value::String(err)) = table.raw_get::<Value>("err")
    {
        let is_counted = table.raw_get::<Value>("ignore_error_stats_update").is_ok_and(|set| set != Value::Nil);
        return End::Failed { line: error_line(&err.as_bytes()), is_counted };
    }
    let write = |is_streamed| {
        let mut writer = Writer {
            lua,
            out: Output::default(),
            proto,
            is_resp3,
            is_streamed,
            bounds: Bounds::new(lua),
            passed_bytes: 0,
        };
        writer.write(value, 0).map(|()| writer.out.into_vec())
    };
    let written = match write(false) {
        Err(Stop::NeedsStreaming) => write(true),
        written => written,
    };
    match written {
        Ok(bytes) => End::Reply(bytes),
        Err(Stop::TableChanged) => {
            End::Failed { line: b"ERR A table changed while it was converted to a reply".to_vec(), is_counted: false }
        }
        Err(_) => End::Failed { line: b"ERR The reply of the script is too long".to_vec(), is_counted: false },
    }
}

/// Converts a script's result that is not a table.
pub(super) fn simple_reply(value: &Returned<'_>, proto: Proto, is_resp3: bool) -> Vec<u8> {
    let mut out = Output::default();
    write_simple(&mut Reply::new(&mut out, proto), value, is_resp3);
    out.into_vec()
}

/// Converts a short, plain list that a script returned to a reply. None for any other table.
pub(super) fn list_reply(list: &List<'_>, proto: Proto, is_resp3: bool) -> Option<Vec<u8>> {
    let mut out = Output::default();
    let mut reply = Reply::new(&mut out, proto);
    let is_list = list.walk(&mut |item| {
        match item {
            Item::List(len) => reply.array(len),
            Item::Value(value) => write_simple(&mut reply, &value, is_resp3),
        }
        reply.len() <= LIST_BYTES_MAX
    });
    is_list.then(|| out.into_vec())
}

fn write_simple(reply: &mut Reply<'_>, value: &Returned<'_>, is_resp3: bool) {
    match value {
        Returned::Text(text) => reply.bulk(text),
        Returned::Number(number) => reply.int(whole(*number)),
        Returned::Boolean(flag) if is_resp3 => reply.bool(*flag),
        Returned::Boolean(true) => reply.int(1),
        _ => reply.null(),
    }
}

/// Truncates a text at its first NUL byte, like a C string.
pub(super) fn up_to_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect()
}

/// Strips trailing line endings from an error.
fn error_line(text: &[u8]) -> Vec<u8> {
    let text = up_to_nul(text);
    let end = text.iter().rposition(|byte| !matches!(byte, b'\r' | b'\n')).map_or(0, |last| last + 1);
    one_line(&text[..end])
}

/// Writes a Lua value as a reply, with bounded work: a table may contain itself, or contain another table many times.
struct Writer<'a> {
    lua: &'a Lua,
    out: Output,
    proto: Proto,
    is_resp3: bool,
    /// A streamed reply must count a table's elements before it writes them, which is slower.
    is_streamed: bool,
    bounds: Bounds<'a>,
    /// The length of the parts that the server has got.
    passed_bytes: usize,
}

/// Why a `Writer` has stopped.
enum Stop {
    NeedsStreaming,
    /// The garbage collector has changed a table since its elements were counted, for example a weak one.
    TableChanged,
    /// The reply is too long, or the script was killed.
    Failed,
}

impl From<Error> for Stop {
    fn from(_: Error) -> Stop {
        Stop::Failed
    }
}

type Written<T = ()> = std::result::Result<T, Stop>;

#[derive(Clone, Copy)]
enum Aggregate {
    Array,
    Map,
    Set,
}

impl Writer<'_> {
    fn reply(&mut self) -> Reply<'_> {
        Reply::new(&mut self.out, self.proto)
    }

    fn write(&mut self, value: &Value, depth: usize) -> Written {
        let bytes_max = if self.is_streamed { PART_BYTES } else { WHOLE_BYTES_MAX };
        if self.out.len() >= bytes_max {
            self.pass_part()?;
        }
        self.bounds.step_of(self.passed_bytes + self.out.len())?;
        let mut reply = Reply::new(&mut self.out, self.proto);
        match value {
            Value::String(text) => reply.bulk(&text.as_bytes()),
            Value::Integer(number) => reply.int(*number),
            Value::Number(number) => reply.int(whole(*number)),
            Value::Boolean(flag) if self.is_resp3 => reply.bool(*flag),
            Value::Boolean(true) => reply.int(1),
            Value::Table(_) if depth >= DEPTH_MAX => reply.error("ERR reached lua stack limit"),
            Value::Table(table) => self.table(table, depth)?,
            _ => reply.null(),
        }
        Ok(())
    }

    #[cold]
    fn pass_part(&mut self) -> Written {
        if !self.is_streamed {
            return Err(Stop::NeedsStreaming);
        }
        self.passed_bytes += self.out.len();
        let part = std::mem::take(&mut self.out).into_vec();
        mode_of(self.lua).borrow_mut().reply_part = Some(part);
        Ok(bounds::pause(self.lua)?)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Written {
        let field = |name: &str| table.raw_get::<Value>(name).unwrap_or(Value::Nil);
        if let Value::String(err) = field("err") {
            self.reply().raw(&[b"-", error_line(&err.as_bytes()).as_slice(), b"\r\n"].concat());
            return Ok(());
        }
        if let Value::String(ok) = field("ok") {
            self.reply().raw(&[b"+", one_line(up_to_nul(&ok.as_bytes())).as_slice(), b"\r\n"].concat());
            return Ok(());
        }
        match field("double") {
            Value::Integer(number) => {
                self.reply().double_text(&double_text(number as f64));
                return Ok(());
            }
            Value::Number(number) => {
                self.reply().double_text(&double_text(number));
                return Ok(());
            }
            _ => {}
        }
        if let Value::Table(map) = field("map") {
            return self.aggregate(Aggregate::Map, &map, depth);
        }
        if let Value::Table(set) = field("set") {
            return self.aggregate(Aggregate::Set, &set, depth);
        }
        if let Value::String(digits) = field("big_number") {
            self.reply().big_number(&one_line(&digits.as_bytes()));
            return Ok(());
        }
        if let Value::Table(verbatim) = field("verbatim_string") {
            let part = |name: &str| verbatim.raw_get::<Value>(name).unwrap_or(Value::Nil);
            if let (Value::String(format), Value::String(text)) = (part("format"), part("string")) {
                let format = format.as_bytes();
                let format = up_to_nul(&format);
                let mut kind = [b' '; 3];
                for (to, from) in kind.iter_mut().zip(format.iter()) {
                    *to = *from;
                }
                self.reply().verbatim(&kind, &text.as_bytes());
                return Ok(());
            }
        }
        self.aggregate(Aggregate::Array, table, depth)
    }

    fn aggregate(&mut self, kind: Aggregate, table: &Table, depth: usize) -> Written {
        let mark = self.out.mark();
        if !self.is_streamed {
            let count = visit_elements(kind, table, |element| self.write(element, depth + 1))?;
            self.insert_header(kind, mark, count);
            return Ok(());
        }
        let count = visit_elements(kind, table, |_| Ok(self.bounds.step()?))?;
        self.insert_header(kind, mark, count);
        let written_count = visit_elements(kind, table, |element| self.write(element, depth + 1))?;
        if written_count == count { Ok(()) } else { Err(Stop::TableChanged) }
    }

    fn insert_header(&mut self, kind: Aggregate, mark: Mark, count: usize) {
        match kind {
            Aggregate::Array => self.reply().array_at(mark, count),
            Aggregate::Map => self.reply().map_at(mark, count),
            Aggregate::Set => self.reply().set_at(mark, count),
        }
    }
}

/// Visits the values that a table's reply consists of. Returns the count for its header.
fn visit_elements(kind: Aggregate, table: &Table, mut visit: impl FnMut(&Value) -> Written) -> Written<usize> {
    let mut count = 0;
    if let Aggregate::Array = kind {
        // An array ends at the first nil.
        while let Some(element) = table.raw_get::<Value>(count + 1).ok().filter(|element| !element.is_nil()) {
            visit(&element)?;
            count += 1;
        }
        return Ok(count);
    }
    for (key, value) in table.pairs::<Value, Value>().flatten() {
        visit(&key)?;
        if let Aggregate::Map = kind {
            visit(&value)?;
        }
        count += 1;
    }
    Ok(count)
}
