//! The `cmsgpack` library: encodes and decodes MessagePack (<https://github.com/msgpack/msgpack/blob/master/spec.md>),
//! without the binary and extension types.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::ffi::{lua_msgpack, lua_msgpack_pack};

use super::bounds::Bounds;
use super::msgpack_writer::{
    NESTING_MAX, write_array_header, write_boolean, write_integer, write_map_header, write_nil, write_number,
    write_string,
};
use super::raise::{
    Raised, WRAPPED_CALLER_LEVEL, bad_argument_from, fail_from, integer_arg, optional_integer, string_arg, type_name,
};

/// The maximum nesting depth when unpacking.
const DEPTH_MAX: usize = 3900;
/// The maximum number of values that one call unpacks.
const RESULTS_MAX: usize = 7900;

/// Creates the `cmsgpack` table.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    let general_pack = lua.create_function(pack)?;
    table.raw_set("pack", lua_msgpack_pack::packer(lua, general_pack)?)?;
    let at_length = lua.create_function(|lua, args: MultiValue| unpack(lua, WRAPPED_CALLER_LEVEL, &args, (0, 0)))?;
    table.raw_set("unpack", lua_msgpack::unpacker(lua, at_length)?)?;
    table.raw_set(
        "unpack_one",
        lua.create_function(|lua, args: MultiValue| {
            let offset = optional_integer(lua, &args, 1, 0)?;
            unpack(lua, 1, &args, (1, offset))
        })?,
    )?;
    table.raw_set(
        "unpack_limit",
        lua.create_function(|lua, args: MultiValue| {
            let limit = integer_arg(lua, &args, 1)?;
            let offset = optional_integer(lua, &args, 2, 0)?;
            unpack(lua, 1, &args, (limit, offset))
        })?,
    )?;
    Ok(table)
}

fn pack(lua: &Lua, args: MultiValue) -> Result<LuaString> {
    if args.is_empty() {
        return bad_argument_from(lua, WRAPPED_CALLER_LEVEL, 0, "MessagePack pack needs input.");
    }
    let mut out = Vec::new();
    let mut bounds = Bounds::at(lua, WRAPPED_CALLER_LEVEL);
    for arg in &args {
        write(&mut out, arg, 0, &mut bounds)?;
    }
    lua.create_string(out)
}

fn write(out: &mut Vec<u8>, value: &Value, depth: usize, bounds: &mut Bounds<'_>) -> Result<()> {
    bounds.step_of(out.len())?;
    match value {
        Value::String(text) => write_string(out, &text.as_bytes()),
        Value::Boolean(flag) => write_boolean(out, *flag),
        Value::Integer(number) => write_integer(out, *number),
        Value::Number(number) => write_number(out, *number),
        Value::Table(table) if depth < NESTING_MAX => write_table(out, table, depth, bounds)?,
        _ => write_nil(out),
    }
    Ok(())
}

fn write_table(out: &mut Vec<u8>, table: &Table, depth: usize, bounds: &mut Bounds<'_>) -> Result<()> {
    let mut count = 0usize;
    let mut last = 0;
    let mut is_array = true;
    for pair in table.pairs::<Value, Value>() {
        count += 1;
        match pair?.0 {
            Value::Integer(index) if index > 0 => last = last.max(index),
            _ => is_array = false,
        }
    }
    if is_array && last == count as i64 {
        write_array_header(out, count);
        for index in 1..=count {
            write(out, &table.raw_get::<Value>(index)?, depth + 1, bounds)?;
        }
        return Ok(());
    }
    write_map_header(out, count);
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        write(out, &key, depth + 1, bounds)?;
        write(out, &value, depth + 1, bounds)?;
    }
    Ok(())
}

/// Unpacks `limit` values from `offset`, and also returns the next offset. If both are zero, unpacks all values.
/// `level` is the caller's stack level.
fn unpack(lua: &Lua, level: usize, args: &MultiValue, (limit, offset): (i64, i64)) -> Result<MultiValue> {
    let is_all = limit == 0 && offset == 0;
    let fail = |text: String| fail_from(lua, level, text);
    let data = match args.front() {
        Some(Value::String(_) | Value::Integer(_) | Value::Number(_)) => string_arg(lua, args, 0)?,
        other => {
            let got = other.map_or("no value", type_name);
            return bad_argument_from(lua, level, 1, format!("string expected, got {got}"));
        }
    };
    let data = data.as_bytes();
    let start = match usize::try_from(offset) {
        Ok(start) if limit >= 0 => start,
        _ => {
            let len = data.len();
            return fail(format!("Invalid request to unpack with offset of {offset} and limit of {len}."));
        }
    };
    let Some(rest) = data.get(start..) else {
        return fail(format!("Start offset {start} greater than input length {}.", data.len()));
    };
    let mut reader = Reader { lua, level, rest, bounds: Bounds::new(lua) };
    let mut values = Vec::new();
    while !reader.rest.is_empty() && (is_all || (values.len() as i64) < limit) {
        if values.len() >= RESULTS_MAX {
            return fail("stack overflow (in function mp_unpack)".to_owned());
        }
        values.push(reader.value(0)?);
    }
    let next = if reader.rest.is_empty() { -1 } else { (data.len() - reader.rest.len()) as i64 };
    Ok((!is_all).then_some(Value::Integer(next)).into_iter().chain(values).collect())
}

struct Reader<'a> {
    lua: &'a Lua,
    /// The Lua stack level of the function's caller.
    level: usize,
    rest: &'a [u8],
    bounds: Bounds<'a>,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let Some((taken, rest)) = self.rest.split_at_checked(count) else {
            return fail_from(self.lua, self.level, "Missing bytes in input.");
        };
        self.rest = rest;
        Ok(taken)
    }

    fn unsigned(&mut self, bytes: usize) -> Result<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn signed(&mut self, bytes: usize) -> Result<i64> {
        let unused = 64 - 8 * bytes as u32;
        Ok(((self.unsigned(bytes)? << unused) as i64) >> unused)
    }

    fn string(&mut self, len: u64) -> Result<Value> {
        let bytes = self.take(usize::try_from(len).unwrap_or(usize::MAX))?;
        Ok(Value::String(self.lua.create_string(bytes)?))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.bounds.step()?;
        let kind = self.unsigned(1)? as u8;
        Ok(match kind {
            0x00..=0x7f => Value::Integer(i64::from(kind)),
            0xe0..=0xff => Value::Integer(i64::from(kind as i8)),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(kind == 0xc3),
            0xcc..=0xce => Value::Number(self.unsigned(1 << (kind - 0xcc))? as f64),
            // A uint64 with the highest bit set becomes negative.
            0xcf => Value::Number(self.signed(8)? as f64),
            0xd0..=0xd3 => Value::Number(self.signed(1 << (kind - 0xd0))? as f64),
            0xca => Value::Number(f64::from(f32::from_bits(self.unsigned(4)? as u32))),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            0xa0..=0xbf => self.string(u64::from(kind & 31))?,
            0xd9..=0xdb => {
                let len = self.unsigned(1 << (kind - 0xd9))?;
                self.string(len)?
            }
            0x90..=0x9f => self.array(u64::from(kind & 15), depth)?,
            0x80..=0x8f => self.map(u64::from(kind & 15), depth)?,
            0xdc | 0xdd => {
                let count = self.unsigned(2 << (kind - 0xdc))?;
                self.array(count, depth)?
            }
            0xde | 0xdf => {
                let count = self.unsigned(2 << (kind - 0xde))?;
                self.map(count, depth)?
            }
            _ => return fail_from(self.lua, self.level, "Bad data format in input."),
        })
    }

    fn array(&mut self, count: u64, depth: usize) -> Result<Value> {
        if depth > DEPTH_MAX {
            return fail_from(self.lua, self.level, "stack overflow (in function mp_decode_to_lua_array)");
        }
        let table = self.lua.create_table()?;
        for index in 1..=count {
            let value = self.value(depth + 1)?;
            table.raw_set(index, value)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, count: u64, depth: usize) -> Result<Value> {
        if depth > DEPTH_MAX {
            return fail_from(self.lua, self.level, "stack overflow (in function mp_decode_to_lua_hash)");
        }
        let table = self.lua.create_table()?;
        for _ in 0..count {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            let bad = match key {
                Value::Nil => Some("table index is nil"),
                Value::Number(number) if number.is_nan() => Some("table index is NaN"),
                _ => None,
            };
            if let Some(bad) = bad {
                return Err(Error::external(Raised::Text(bad.into())));
            }
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }
}
