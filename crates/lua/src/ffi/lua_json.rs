//! The fast path of `cjson.encode` and `decode`, for short, shallow, valid values. Anything else is redone by
//! `scripting::cjson`.
//!
//! A Lua error unwinds these frames by longjmp, so none owns anything that needs dropping.

use std::ffi::{CStr, c_int};

use mlua::{Function, Lua, Result, Table, ffi};

use super::codec_limits::{BYTE_WORK, BYTES_MAX, KEPT_MAX, TABLE_WORK};
use super::lua_calls::{call_slow_path, push_owned};
use super::machine;
use crate::base::number::format_g;

/// A table whose metatable has this field is encoded as an array, whatever its keys are.
pub(crate) const ARRAY_MARK: &CStr = c"__is_cjson_array";
/// The maximum nesting depth of tables.
const DEPTH_MAX: usize = 100;
/// Integers up to this value are formatted without losing digits.
const WHOLE_MAX: f64 = 99_999_999_999_999.0;
const DIGITS: usize = 14;
/// An array is not considered too sparse if its highest index is at most this number, or at most twice its element
/// count.
const SPARSE_SAFE: i64 = 10;

/// Creates `cjson.encode`. `at_length` is the slow path for uncommon cases, and for all calls while `options[1]` is
/// true.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn encoder(lua: &Lua, options: &Table, at_length: Function) -> Result<Function> {
    closure(lua, options, at_length, encode)
}

/// Like `encoder`, for decoding.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn decoder(lua: &Lua, options: &Table, at_length: Function) -> Result<Function> {
    closure(lua, options, at_length, decode)
}

fn closure(lua: &Lua, options: &Table, at_length: Function, function: ffi::lua_CFunction) -> Result<Function> {
    // SAFETY: three values are on the stack when the closure is created, and become its upvalues.
    unsafe {
        lua.exec_raw((options, at_length), |state| {
            push_owned::<Vec<u8>>(state);
            ffi::lua_pushcclosure(state, function, 3);
        })
    }
}

/// Is there one argument, and are the options the defaults?
///
/// # Safety
/// A closure created by this module must be running.
unsafe fn is_default_call(state: *mut ffi::lua_State) -> bool {
    // SAFETY: the caller upholds this function's safety contract.
    unsafe {
        ffi::lua_rawgeti(state, ffi::lua_upvalueindex(1), 1);
        let are_changed = ffi::lua_toboolean(state, -1) != 0;
        ffi::lua_settop(state, -2);
        !are_changed && ffi::lua_gettop(state) == 1
    }
}

unsafe extern "C-unwind" fn encode(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments. The last upvalue is a buffer that nobody else uses.
    unsafe {
        let out = ffi::lua_touserdata(state, ffi::lua_upvalueindex(3)).cast::<Vec<u8>>();
        (*out).clear();
        if !is_default_call(state) {
            return call_slow_path(state, 2);
        }
        if !write_value(state, out, 0) {
            ffi::lua_settop(state, 1);
            return call_slow_path(state, 2);
        }
        machine::note_work((*out).len().saturating_mul(BYTE_WORK));
        ffi::lua_pushlstring(state, (*out).as_ptr().cast(), (*out).len());
        if (*out).capacity() > KEPT_MAX {
            *out = Vec::new();
        }
        1
    }
}

/// Writes the value on top of the stack. Returns false if it needs the slow path, in which case extra values may be
/// left on the stack.
///
/// # Safety
/// `out` must be a buffer that nobody else uses.
unsafe fn write_value(state: *mut ffi::lua_State, out: *mut Vec<u8>, depth: usize) -> bool {
    // SAFETY: the caller upholds this function's safety contract. Nothing here raises an error unless memory is
    // exhausted.
    unsafe {
        match ffi::lua_type(state, -1) {
            ffi::LUA_TSTRING => {
                let mut len = 0;
                let text = ffi::lua_tolstring(state, -1, &raw mut len);
                if len > BYTES_MAX {
                    return false;
                }
                write_text(&mut *out, std::slice::from_raw_parts(text.cast(), len));
            }
            ffi::LUA_TNUMBER => {
                if !write_number(&mut *out, ffi::lua_tonumber(state, -1)) {
                    return false;
                }
            }
            ffi::LUA_TBOOLEAN => {
                let text: &[u8] = if ffi::lua_toboolean(state, -1) != 0 { b"true" } else { b"false" };
                (*out).extend_from_slice(text);
            }
            ffi::LUA_TNIL => (*out).extend_from_slice(b"null"),
            ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, -1).is_null() => (*out).extend_from_slice(b"null"),
            ffi::LUA_TTABLE => {
                let has_room = depth < DEPTH_MAX && ffi::lua_checkstack(state, 8) != 0;
                return has_room && write_table(state, out, depth + 1);
            }
            _ => return false,
        }
        (*out).len() <= BYTES_MAX
    }
}

fn write_number(out: &mut Vec<u8>, number: f64) -> bool {
    if number.abs() <= WHOLE_MAX && number.trunc() == number && (number != 0.0 || number.is_sign_positive()) {
        out.extend_from_slice(itoa::Buffer::new().format(number as i64).as_bytes());
    } else if number.is_finite() {
        out.extend_from_slice(format_g(number, DIGITS).as_bytes());
    } else {
        return false;
    }
    true
}

fn write_text(out: &mut Vec<u8>, text: &[u8]) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    let mut rest = text;
    while let Some(at) = rest.iter().position(|byte| matches!(byte, 0..32 | b'"' | b'\\' | b'/' | 127)) {
        out.extend_from_slice(&rest[..at]);
        match rest[at] {
            byte @ (b'"' | b'\\' | b'/') => out.extend_from_slice(&[b'\\', byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => {
                let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                out.extend_from_slice(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// The array length of the table on top of the stack, or 0 if it is not an array. None if it needs the slow path.
///
/// # Safety
/// The stack must have two free slots.
unsafe fn array_len(state: *mut ffi::lua_State) -> Option<i64> {
    let mut count = 0;
    let mut last = 0;
    // SAFETY: the caller upholds this function's safety contract. `lua_next` receives only keys of the table.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_settop(state, -2);
            let index = if ffi::lua_type(state, -1) == ffi::LUA_TNUMBER { ffi::lua_tonumber(state, -1) } else { 0.0 };
            if !(1.0..=BYTES_MAX as f64).contains(&index) || index.trunc() != index {
                // A key that is not a positive integer makes the table an object. Very large indexes are rare, so they
                // are left to the slow path.
                ffi::lua_settop(state, -2);
                return (index <= BYTES_MAX as f64).then_some(0);
            }
            count += 1;
            last = last.max(index as i64);
        }
    }
    (last <= SPARSE_SAFE || last <= count * 2).then_some(last)
}

/// Writes the table on top of the stack.
///
/// # Safety
/// See `write_value`.
unsafe fn write_table(state: *mut ffi::lua_State, out: *mut Vec<u8>, depth: usize) -> bool {
    if machine::note_work(TABLE_WORK) {
        return false;
    }
    // SAFETY: the caller upholds this function's safety contract. The stack has eight free slots.
    unsafe {
        if ffi::luaL_getmetafield(state, -1, ARRAY_MARK.as_ptr()) != ffi::LUA_TNIL {
            return false;
        }
        let Some(len) = array_len(state) else { return false };
        if len > 0 {
            (*out).push(b'[');
            for index in 1..=len {
                if index > 1 {
                    (*out).push(b',');
                }
                ffi::lua_rawgeti(state, -1, index as _);
                if !write_value(state, out, depth) {
                    return false;
                }
                ffi::lua_settop(state, -2);
            }
            (*out).push(b']');
            return true;
        }
        (*out).push(b'{');
        let mut is_first = true;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            if !is_first {
                (*out).push(b',');
            }
            is_first = false;
            match ffi::lua_type(state, -2) {
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let key = ffi::lua_tolstring(state, -2, &raw mut len);
                    if len > BYTES_MAX {
                        return false;
                    }
                    write_text(&mut *out, std::slice::from_raw_parts(key.cast(), len));
                }
                ffi::LUA_TNUMBER => {
                    (*out).push(b'"');
                    if !write_number(&mut *out, ffi::lua_tonumber(state, -2)) {
                        return false;
                    }
                    (*out).push(b'"');
                }
                _ => return false,
            }
            (*out).push(b':');
            if !write_value(state, out, depth) {
                return false;
            }
            ffi::lua_settop(state, -2);
        }
        (*out).push(b'}');
        true
    }
}

unsafe extern "C-unwind" fn decode(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: as in `encode`. The text stays on the stack while it is read.
    unsafe {
        let scratch = ffi::lua_touserdata(state, ffi::lua_upvalueindex(3)).cast::<Vec<u8>>();
        if is_default_call(state) && ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let mut len = 0;
            let text = ffi::lua_tolstring(state, 1, &raw mut len);
            let text: &[u8] = std::slice::from_raw_parts(text.cast(), len);
            let end = if len <= BYTES_MAX { read_value(state, scratch, text, blanks(text, 0), 0) } else { None };
            if end.is_some_and(|end| blanks(text, end) == len) {
                machine::note_work(len.saturating_mul(BYTE_WORK));
                if (*scratch).capacity() > KEPT_MAX {
                    *scratch = Vec::new();
                }
                return 1;
            }
            ffi::lua_settop(state, 1);
        }
        call_slow_path(state, 2)
    }
}

/// Skips whitespace, and returns the offset after it.
fn blanks(text: &[u8], mut at: usize) -> usize {
    while text.get(at).is_some_and(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')) {
        at += 1;
    }
    at
}

/// Parses and pushes the JSON value at `at`, and returns its end offset. None if it needs the slow path, in which case
/// extra values may be left on the stack.
///
/// # Safety
/// `scratch` must be a buffer that nobody else uses, and the stack must have a free slot.
unsafe fn read_value(
    state: *mut ffi::lua_State,
    scratch: *mut Vec<u8>,
    text: &[u8],
    at: usize,
    depth: usize,
) -> Option<usize> {
    // SAFETY: by the contract. A Lua error skips no destructor.
    unsafe {
        match text.get(at)? {
            b'"' => read_text(state, scratch, text, at),
            b'{' | b'[' if depth >= DEPTH_MAX || ffi::lua_checkstack(state, 8) == 0 => None,
            b'{' => read_object(state, scratch, text, at + 1, depth + 1),
            b'[' => read_array(state, scratch, text, at + 1, depth + 1),
            b't' if text[at..].starts_with(b"true") => {
                ffi::lua_pushboolean(state, 1);
                Some(at + 4)
            }
            b'f' if text[at..].starts_with(b"false") => {
                ffi::lua_pushboolean(state, 0);
                Some(at + 5)
            }
            b'n' if text[at..].starts_with(b"null") => {
                ffi::lua_pushlightuserdata(state, std::ptr::null_mut());
                Some(at + 4)
            }
            b'-' | b'0'..=b'9' => {
                let (number, end) = number(text, at)?;
                ffi::lua_pushnumber(state, number);
                Some(end)
            }
            _ => None,
        }
    }
}

/// Parses a JSON number, and returns it with its end offset.
fn number(text: &[u8], begin: usize) -> Option<(f64, usize)> {
    let digits = |at: usize| text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let first = begin + usize::from(text[begin] == b'-');
    let whole = digits(first);
    if whole == 0 || (whole > 1 && text[first] == b'0') || matches!(text.get(first + whole), Some(b'x' | b'X')) {
        return None;
    }
    let mut end = first + whole;
    let is_whole = !matches!(text.get(end), Some(b'.' | b'e' | b'E'));
    if is_whole && whole <= 15 {
        let number = text[first..end].iter().fold(0u64, |sum, digit| sum * 10 + u64::from(digit - b'0')) as f64;
        return Some((if first > begin { -number } else { number }, end));
    }
    if text.get(end) == Some(&b'.') {
        let fraction = digits(end + 1);
        if fraction == 0 {
            return None;
        }
        end += 1 + fraction;
    }
    if matches!(text.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        let exponent = digits(end + 1 + sign);
        if exponent == 0 {
            return None;
        }
        end += 1 + sign + exponent;
    }
    Some((std::str::from_utf8(&text[begin..end]).ok()?.parse().ok()?, end))
}

/// Pushes the JSON string that begins at offset `at` of `text`, and returns its end offset. None if it needs the slow
/// path.
///
/// # Safety
/// See `read_value`.
unsafe fn read_text(state: *mut ffi::lua_State, scratch: *mut Vec<u8>, text: &[u8], at: usize) -> Option<usize> {
    let begin = at + 1;
    let len = text[begin..].iter().position(|byte| matches!(byte, b'"' | b'\\' | 0))?;
    if text[begin + len] == b'"' {
        // SAFETY: the caller upholds this function's safety contract.
        unsafe { ffi::lua_pushlstring(state, text[begin..].as_ptr().cast(), len) };
        return Some(begin + len + 1);
    }
    // SAFETY: the caller upholds this function's safety contract.
    let plain = unsafe { &mut *scratch };
    plain.clear();
    let mut at = begin;
    loop {
        let len = text[at..].iter().position(|byte| matches!(byte, b'"' | b'\\' | 0))?;
        plain.extend_from_slice(&text[at..at + len]);
        at += len;
        match (text[at], text.get(at + 1)) {
            (b'"', _) => break,
            (b'\\', Some(escape @ (b'"' | b'\\' | b'/'))) => plain.push(*escape),
            (b'\\', Some(b'b')) => plain.push(0x08),
            (b'\\', Some(b'f')) => plain.push(0x0c),
            (b'\\', Some(b'n')) => plain.push(b'\n'),
            (b'\\', Some(b'r')) => plain.push(b'\r'),
            (b'\\', Some(b't')) => plain.push(b'\t'),
            _ => return None,
        }
        at += 2;
    }
    // SAFETY: the caller upholds this function's safety contract.
    unsafe { ffi::lua_pushlstring(state, plain.as_ptr().cast(), plain.len()) };
    Some(at + 1)
}

/// Pushes the JSON object whose content begins at offset `begin` of `text`, and returns its end offset. None if it
/// needs the slow path.
///
/// # Safety
/// See `read_value`. The stack must have three free slots.
unsafe fn read_object(
    state: *mut ffi::lua_State,
    scratch: *mut Vec<u8>,
    text: &[u8],
    begin: usize,
    depth: usize,
) -> Option<usize> {
    // SAFETY: the caller upholds this function's safety contract.
    unsafe {
        ffi::lua_createtable(state, 0, 0);
        let mut at = blanks(text, begin);
        if text.get(at) == Some(&b'}') {
            return Some(at + 1);
        }
        loop {
            if text.get(at) != Some(&b'"') {
                return None;
            }
            at = blanks(text, read_text(state, scratch, text, at)?);
            if text.get(at) != Some(&b':') {
                return None;
            }
            at = blanks(text, read_value(state, scratch, text, blanks(text, at + 1), depth)?);
            ffi::lua_rawset(state, -3);
            match text.get(at)? {
                b',' => at = blanks(text, at + 1),
                b'}' => return Some(at + 1),
                _ => return None,
            }
        }
    }
}

/// Pushes the JSON array whose content begins at offset `begin` of `text`, and returns its end offset. None if it needs
/// the slow path.
///
/// # Safety
/// See `read_object`.
unsafe fn read_array(
    state: *mut ffi::lua_State,
    scratch: *mut Vec<u8>,
    text: &[u8],
    begin: usize,
    depth: usize,
) -> Option<usize> {
    // SAFETY: the caller upholds this function's safety contract.
    unsafe {
        ffi::lua_createtable(state, 0, 0);
        let mut at = blanks(text, begin);
        if text.get(at) == Some(&b']') {
            return Some(at + 1);
        }
        for index in 1.. {
            at = blanks(text, read_value(state, scratch, text, at, depth)?);
            ffi::lua_rawseti(state, -2, index);
            match text.get(at)? {
                b',' => at = blanks(text, at + 1),
                b']' => break,
                _ => return None,
            }
        }
        Some(at + 1)
    }
}
