//! The fast path of `cmsgpack.unpack`, for short, shallow, valid input. Anything else is redone by
//! `scripting::cmsgpack`.
//!
//! A Lua error unwinds these frames by longjmp, so none owns anything that needs dropping.

use std::ffi::c_int;

use mlua::{Function, Lua, Result, ffi};

use super::lua_calls::call_slow_path;
use super::machine;

/// The maximum input length on the fast path.
const BYTES_MAX: usize = 256 << 10;
/// The cost of reading one byte, in bytes copied.
const BYTE_WORK: usize = 16;
/// The maximum nesting depth of arrays and maps.
const DEPTH_MAX: usize = 100;
/// The maximum number of top-level values.
const VALUES_MAX: usize = 100;

/// Creates `cmsgpack.unpack`. `at_length` is the slow path for uncommon cases.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn unpacker(lua: &Lua, at_length: Function) -> Result<Function> {
    // SAFETY: one value is on the stack, and becomes the upvalue of the closure that replaces it.
    unsafe { lua.exec_raw(at_length, |state| ffi::lua_pushcclosure(state, unpack, 1)) }
}

unsafe extern "C-unwind" fn unpack(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments. The text stays on the stack while it is read.
    unsafe {
        if ffi::lua_gettop(state) == 1 && ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let mut len = 0;
            let text = ffi::lua_tolstring(state, 1, &raw mut len);
            if len <= BYTES_MAX && read_all(state, std::slice::from_raw_parts(text.cast(), len)) {
                machine::note_work(len.saturating_mul(BYTE_WORK));
                return ffi::lua_gettop(state) - 1;
            }
            ffi::lua_settop(state, 1);
        }
        call_slow_path(state, 1)
    }
}

/// Unpacks and pushes all values of the input. Returns false if one needs the slow path, in which case some may be left
/// on the stack.
///
/// # Safety
/// See `read`.
unsafe fn read_all(state: *mut ffi::lua_State, mut rest: &[u8]) -> bool {
    for _ in 0..VALUES_MAX {
        if rest.is_empty() {
            return true;
        }
        // SAFETY: the caller upholds this function's safety contract, and `lua_checkstack` reserves the stack slots.
        let next = unsafe { if ffi::lua_checkstack(state, 8) == 0 { None } else { read(state, rest, 0) } };
        let Some(next) = next else { return false };
        rest = next;
    }
    rest.is_empty()
}

/// Parses an unsigned integer of this many bytes, and returns it with the remaining input.
fn number(rest: &[u8], bytes: usize) -> Option<(u64, &[u8])> {
    let (taken, rest) = rest.split_at_checked(bytes)?;
    Some((taken.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)), rest))
}

/// Unpacks and pushes the first value of the input, and returns the remaining input. None if it needs the slow path, in
/// which case extra values may be left on the stack.
///
/// # Safety
/// The stack must have a free slot.
unsafe fn read(state: *mut ffi::lua_State, text: &[u8], depth: usize) -> Option<&[u8]> {
    let (&kind, rest) = text.split_first()?;
    let push = |number: f64| {
        // SAFETY: the caller upholds this function's safety contract.
        unsafe { ffi::lua_pushnumber(state, number) };
    };
    match kind {
        0x00..=0x7f => push(f64::from(kind)),
        0xe0..=0xff => push(f64::from(kind as i8)),
        // SAFETY: the caller upholds this function's safety contract.
        0xc0 => unsafe { ffi::lua_pushnil(state) },
        // SAFETY: the caller upholds this function's safety contract.
        0xc2 | 0xc3 => unsafe { ffi::lua_pushboolean(state, c_int::from(kind == 0xc3)) },
        0xcc..=0xce => {
            let (value, rest) = number(rest, 1 << (kind - 0xcc))?;
            push(value as f64);
            return Some(rest);
        }
        0xcf..=0xd3 => {
            // As on the slow path, a uint64 (0xcf) is read as a signed number.
            let bytes = if kind == 0xcf { 8 } else { 1 << (kind - 0xd0) };
            let (bits, rest) = number(rest, bytes)?;
            let unused_bits = 64 - 8 * bytes;
            let value = (bits << unused_bits) as i64 >> unused_bits;
            push(value as f64);
            return Some(rest);
        }
        0xca => {
            let (bits, rest) = number(rest, 4)?;
            push(f64::from(f32::from_bits(bits as u32)));
            return Some(rest);
        }
        0xcb => {
            let (bits, rest) = number(rest, 8)?;
            push(f64::from_bits(bits));
            return Some(rest);
        }
        0xa0..=0xbf => {
            // SAFETY: the caller upholds this function's safety contract.
            return unsafe { read_text(state, rest, usize::from(kind & 31)) };
        }
        0xd9..=0xdb => {
            let (len, rest) = number(rest, 1 << (kind - 0xd9))?;
            // SAFETY: the caller upholds this function's safety contract.
            return unsafe { read_text(state, rest, len as usize) };
        }
        0x80..=0x9f => {
            // SAFETY: the caller upholds this function's safety contract.
            return unsafe { read_table(state, rest, usize::from(kind & 15), kind < 0x90, depth + 1) };
        }
        0xdc..=0xdf => {
            let (count, rest) = number(rest, if kind & 1 == 0 { 2 } else { 4 })?;
            // SAFETY: the caller upholds this function's safety contract.
            return unsafe { read_table(state, rest, count as usize, kind >= 0xde, depth + 1) };
        }
        // The slow path reports an invalid type.
        _ => return None,
    }
    Some(rest)
}

/// Pushes the first `len` bytes of `rest` as a string, and returns the remaining input.
///
/// # Safety
/// See `read`.
unsafe fn read_text(state: *mut ffi::lua_State, rest: &[u8], len: usize) -> Option<&[u8]> {
    let (text, rest) = rest.split_at_checked(len)?;
    // SAFETY: the caller upholds this function's safety contract.
    unsafe { ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len()) };
    Some(rest)
}

/// Pushes an array or a map of `count` elements, and returns the remaining input. None if it needs the slow path.
///
/// # Safety
/// See `read`.
unsafe fn read_table(
    state: *mut ffi::lua_State,
    mut rest: &[u8],
    count: usize,
    is_map: bool,
    depth: usize,
) -> Option<&[u8]> {
    // SAFETY: the caller upholds this function's safety contract, and `lua_checkstack` reserves the stack slots. A Lua
    // error skips no destructor.
    unsafe {
        // Each value takes at least one byte, which bounds the count.
        if depth > DEPTH_MAX || count > rest.len() || ffi::lua_checkstack(state, 8) == 0 {
            return None;
        }
        // The table must end up as if it had grown element by element, because scripts see its key order and length.
        let capacity = if is_map { 0 } else { array_capacity(count, rest) };
        ffi::lua_createtable(state, capacity as c_int, 0);
        for index in 1..=count {
            if is_map {
                rest = read(state, rest, depth)?;
                // Lua raises an error for such table keys.
                if matches!(ffi::lua_type(state, -1), ffi::LUA_TNIL)
                    || ffi::lua_type(state, -1) == ffi::LUA_TNUMBER && ffi::lua_tonumber(state, -1).is_nan()
                {
                    return None;
                }
                rest = read(state, rest, depth)?;
                ffi::lua_rawset(state, -3);
            } else {
                rest = read(state, rest, depth)?;
                ffi::lua_rawseti(state, -2, index as _);
            }
        }
    }
    Some(rest)
}

/// The number of slots to preallocate for an array of `count` elements, which start at `rest`. An array without a nil
/// always grows to the next power of two. An array that may contain a nil gets no slots.
fn array_capacity(count: usize, rest: &[u8]) -> usize {
    /// Longer input is not searched for a nil, because each of its arrays would repeat the search.
    const SEARCHED_BYTES_MAX: usize = 512;
    const NIL: u8 = 0xc0;
    let may_have_nil = rest.len() > SEARCHED_BYTES_MAX || rest.contains(&NIL);
    if count == 0 || may_have_nil { 0 } else { count.next_power_of_two() }
}
