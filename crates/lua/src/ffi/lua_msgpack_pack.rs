//! The fast path of `cmsgpack.pack`, for short results. Anything else is redone by `scripting::cmsgpack`.
//!
//! A Lua error unwinds these frames by longjmp, so none owns anything that needs dropping.

use std::ffi::c_int;

use mlua::{Function, Lua, Result, ffi};

use super::codec_limits::{BYTE_WORK, BYTES_MAX, KEPT_MAX, TABLE_WORK};
use super::lua_calls::{call_slow_path, push_owned};
use super::machine;
use crate::msgpack_writer::{
    NESTING_MAX, write_array_header, write_boolean, write_map_header, write_nil, write_number, write_string,
};

/// The stack slots that packing needs: a key and a value for each level of nesting.
const STACK_SLOTS: c_int = 2 * NESTING_MAX as c_int + 2;

/// How a table is packed, with its number of entries.
enum Shape {
    Array(usize),
    Map(usize),
}

/// Creates `cmsgpack.pack`. `general` is the slow path for errors and long results.
pub(crate) fn packer(lua: &Lua, general: Function) -> Result<Function> {
    // SAFETY: two values are on the stack when the closure is created, and become its upvalues.
    unsafe {
        lua.exec_raw(general, |state| {
            push_owned::<Vec<u8>>(state);
            ffi::lua_pushcclosure(state, pack, 2);
        })
    }
}

unsafe extern "C-unwind" fn pack(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments. The last upvalue is a buffer that only this function uses. It is not
    // reentered, because it calls no metamethod, and scripts cannot create finalizers.
    unsafe {
        let out = &mut *ffi::lua_touserdata(state, ffi::lua_upvalueindex(2)).cast::<Vec<u8>>();
        out.clear();
        let count = ffi::lua_gettop(state);
        let is_packed = write_arguments(state, out, count).is_some();
        ffi::lua_settop(state, count);
        machine::note_work(out.len() * BYTE_WORK);
        if is_packed {
            ffi::lua_pushlstring(state, out.as_ptr().cast(), out.len());
        }
        if out.capacity() > KEPT_MAX {
            *out = Vec::new();
        }
        if is_packed { 1 } else { call_slow_path(state, 1) }
    }
}

/// Writes the call's `count` arguments. None if the call needs the slow path, in which case extra values may be left on
/// the stack.
///
/// # Safety
/// The stack must hold `count` values.
unsafe fn write_arguments(state: *mut ffi::lua_State, out: &mut Vec<u8>, count: c_int) -> Option<()> {
    // SAFETY: the caller upholds this function's safety contract, and `lua_checkstack` reserves the stack slots.
    unsafe {
        if count == 0 || ffi::lua_checkstack(state, STACK_SLOTS) == 0 {
            return None;
        }
        for index in 1..=count {
            write_value(state, out, index, 0)?;
        }
    }
    Some(())
}

/// Writes the value at the stack index `index`. None if it needs the slow path.
///
/// # Safety
/// `index` must be positive and valid. The stack must have two free slots for each remaining level of nesting.
unsafe fn write_value(state: *mut ffi::lua_State, out: &mut Vec<u8>, index: c_int, depth: usize) -> Option<()> {
    // SAFETY: the caller upholds this function's safety contract. A string stays on the stack while it is read.
    unsafe {
        match ffi::lua_type(state, index) {
            ffi::LUA_TSTRING => {
                let mut len = 0;
                let text = ffi::lua_tolstring(state, index, &raw mut len);
                if len > BYTES_MAX {
                    return None;
                }
                write_string(out, std::slice::from_raw_parts(text.cast(), len));
            }
            ffi::LUA_TNUMBER => write_number(out, ffi::lua_tonumber(state, index)),
            ffi::LUA_TBOOLEAN => write_boolean(out, ffi::lua_toboolean(state, index) != 0),
            ffi::LUA_TTABLE if depth < NESTING_MAX => write_table(state, out, index, depth + 1)?,
            _ => write_nil(out),
        }
    }
    (out.len() <= BYTES_MAX).then_some(())
}

/// Writes the table at the stack index `table`. `depth` is that of its entries.
///
/// # Safety
/// See `write_value`.
unsafe fn write_table(state: *mut ffi::lua_State, out: &mut Vec<u8>, table: c_int, depth: usize) -> Option<()> {
    let is_killed = machine::note_work(TABLE_WORK);
    if is_killed {
        return None;
    }
    // SAFETY: the caller upholds this function's safety contract. `lua_next` receives only keys of the table.
    unsafe {
        let top = ffi::lua_gettop(state);
        match shape_of(state, table)? {
            Shape::Array(count) => {
                write_array_header(out, count);
                for position in 1..=count {
                    ffi::lua_rawgeti(state, table, position as _);
                    write_value(state, out, top + 1, depth)?;
                    ffi::lua_settop(state, top);
                }
            }
            Shape::Map(count) => {
                write_map_header(out, count);
                ffi::lua_pushnil(state);
                while ffi::lua_next(state, table) != 0 {
                    write_value(state, out, top + 1, depth)?;
                    write_value(state, out, top + 2, depth)?;
                    ffi::lua_settop(state, top + 1);
                }
            }
        }
    }
    Some(())
}

/// A table is an array if its keys are the integers from 1 to their number. None if it is too large for the fast path.
///
/// # Safety
/// `table` must be the positive stack index of a table, and the stack must have two free slots.
unsafe fn shape_of(state: *mut ffi::lua_State, table: c_int) -> Option<Shape> {
    let mut count = 0;
    let mut position_max = 0;
    let mut has_other_keys = false;
    // SAFETY: the caller upholds this function's safety contract. `lua_next` receives only keys of the table.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, table) != 0 {
            ffi::lua_settop(state, -2);
            count += 1;
            if count > BYTES_MAX {
                return None;
            }
            let key = if ffi::lua_type(state, -1) == ffi::LUA_TNUMBER { ffi::lua_tonumber(state, -1) } else { 0.0 };
            let position = key as u32;
            has_other_keys |= position == 0 || f64::from(position) != key;
            position_max = position_max.max(position as usize);
        }
    }
    let is_array = !has_other_keys && position_max == count;
    Some(if is_array { Shape::Array(count) } else { Shape::Map(count) })
}
