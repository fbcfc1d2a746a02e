//! Formats values as JSON text, byte for byte as RedisJSON does.

use super::{Budget, Error, Kind, Number, Value};

/// The size from which `Value::text_chunks` passes its text on.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// The whitespace options of JSON.GET. The default is compact text.
#[derive(Clone, Copy, Default)]
pub struct Style<'a> {
    /// Written once per level of nesting, before each item.
    pub indent: &'a [u8],
    /// Written before the indentation.
    pub newline: &'a [u8],
    /// Written between a name and its value.
    pub space: &'a [u8],
}

/// Writes JSON text: stored values, and arrays and objects that are assembled only for a reply.
pub struct Formatter<'a> {
    out: Vec<u8>,
    /// The whitespace options. None for compact text, and after the whitespace has exceeded its limit.
    style: Option<Style<'a>>,
    /// Bytes of whitespace that may still be written. None once that limit is exceeded.
    whitespace_left: Option<usize>,
    depth: usize,
    /// Does the innermost open container have no item yet?
    is_empty: bool,
}

impl Value<'_> {
    /// Compact JSON text.
    pub fn to_text(self) -> Vec<u8> {
        let mut formatter = Formatter::new(Style::default(), &Budget::UNLIMITED);
        formatter.value(self);
        formatter.out
    }

    /// Passes the text of `to_text` to `visit` in chunks, none of which is empty.
    pub(super) fn text_chunks(self, visit: &mut dyn FnMut(&[u8])) {
        let mut formatter = Formatter::new(Style::default(), &Budget::UNLIMITED);
        formatter.chunked(self, visit);
        visit(&formatter.out);
    }
}

impl<'a> Formatter<'a> {
    /// Creates a formatter. It charges only whitespace to the budget; the caller charges the values.
    pub fn new(style: Style<'a>, budget: &Budget) -> Formatter<'a> {
        let is_compact = style.indent.is_empty() && style.newline.is_empty() && style.space.is_empty();
        let style = (!is_compact).then_some(style);
        let whitespace_left = Some(budget.bytes_left());
        Formatter { out: Vec::with_capacity(512), style, whitespace_left, depth: 0, is_empty: true }
    }

    /// The text.
    ///
    /// # Errors
    /// If the whitespace has exceeded the budget.
    pub fn finish(self) -> Result<Vec<u8>, Error> {
        self.whitespace_left.map(|_| self.out).ok_or(Error::TooMuchWork)
    }

    pub fn value(&mut self, value: Value<'_>) {
        self.out.reserve(value.size());
        self.nested(value);
    }

    pub fn open(&mut self, kind: Kind) {
        self.out.push(if kind == Kind::Array { b'[' } else { b'{' });
        self.depth += 1;
        self.is_empty = true;
    }

    /// Starts an item. An element of an array has no name.
    #[inline]
    pub fn item(&mut self, kind: Kind, name: &[u8]) {
        if !std::mem::replace(&mut self.is_empty, false) {
            self.out.push(b',');
        }
        self.line_break();
        if kind == Kind::Object {
            write_string(&mut self.out, name);
            self.out.push(b':');
            if let Some(style) = self.style {
                self.whitespace(style.space, 1);
            }
        }
    }

    pub fn close(&mut self, kind: Kind) {
        self.depth -= 1;
        if !std::mem::replace(&mut self.is_empty, false) {
            self.line_break();
        }
        self.out.push(if kind == Kind::Array { b']' } else { b'}' });
    }

    fn nested(&mut self, value: Value<'_>) {
        match value {
            Value::Null => self.out.extend_from_slice(b"null"),
            Value::Bool(true) => self.out.extend_from_slice(b"true"),
            Value::Bool(false) => self.out.extend_from_slice(b"false"),
            Value::Number(number) => write_number(&mut self.out, number),
            Value::String(bytes) => write_string(&mut self.out, bytes),
            Value::Array(container) | Value::Object(container) => {
                let kind = container.kind();
                self.open(kind);
                for (name, value) in container.items() {
                    self.item(kind, name);
                    self.nested(value);
                }
                self.close(kind);
            }
        }
    }

    /// Like `nested`, but drains the buffer into `visit` whenever it holds a chunk.
    fn chunked(&mut self, value: Value<'_>, visit: &mut dyn FnMut(&[u8])) {
        match value {
            Value::String(bytes) if bytes.len() > CHUNK_BYTES => {
                self.out.push(b'"');
                for part in bytes.chunks(CHUNK_BYTES) {
                    write_escaped(&mut self.out, part);
                    self.drain_chunk(visit);
                }
                self.out.push(b'"');
            }
            Value::Array(container) | Value::Object(container) => {
                let kind = container.kind();
                self.open(kind);
                for (name, value) in container.items() {
                    self.item(kind, name);
                    self.chunked(value, visit);
                    self.drain_chunk(visit);
                }
                self.close(kind);
            }
            _ => self.nested(value),
        }
    }

    fn drain_chunk(&mut self, visit: &mut dyn FnMut(&[u8])) {
        if self.out.len() >= CHUNK_BYTES {
            visit(&self.out);
            self.out.clear();
        }
    }

    #[inline]
    fn line_break(&mut self) {
        if let Some(style) = self.style {
            self.whitespace(style.newline, 1);
            self.whitespace(style.indent, self.depth);
        }
    }

    fn whitespace(&mut self, bytes: &[u8], count: usize) {
        self.whitespace_left = self.whitespace_left.and_then(|left| left.checked_sub(bytes.len() * count));
        if self.whitespace_left.is_none() {
            self.style = None;
        } else if !bytes.is_empty() {
            for _ in 0..count {
                self.out.extend_from_slice(bytes);
            }
        }
    }
}

fn write_number(out: &mut Vec<u8>, number: Number) {
    match number {
        Number::Int(value) => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
        Number::Uint(value) => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
        Number::Float(value) => {
            let start = out.len();
            serde_json::to_writer(&mut *out, &value).expect("writing to a Vec succeeds");
            // RedisJSON writes 1e16, not 1e+16.
            if value.abs() >= 1e15
                && let Some(sign) = out[start..].iter().position(|byte| *byte == b'+')
            {
                out.remove(start + sign);
            }
        }
    }
}

#[inline]
fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len() + 2);
    out.push(b'"');
    // Test all bytes without an early exit, so that the compiler vectorizes the loop.
    if bytes.iter().fold(false, |found, byte| found | needs_escape(*byte)) {
        write_escaped(out, bytes);
    } else {
        out.extend_from_slice(bytes);
    }
    out.push(b'"');
}

fn write_escaped(out: &mut Vec<u8>, mut bytes: &[u8]) {
    while let Some(index) = bytes.iter().position(|byte| needs_escape(*byte)) {
        out.extend_from_slice(&bytes[..index]);
        let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
        match bytes[index] {
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)]),
        }
        bytes = &bytes[index + 1..];
    }
    out.extend_from_slice(bytes);
}

#[inline]
fn needs_escape(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\')
}
