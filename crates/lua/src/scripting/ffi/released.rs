//! Functions that earlier releases exported from `lua_tables`. The engine does not use them.

use std::ffi::c_int;

use mlua::{BString, Function, Lua, Result, Table, Value, ffi};

use super::lua_tables::count_moves_and_delegate;

/// Converts two lists of strings to tables.
pub fn lists(lua: &Lua, lists: [&[Vec<u8>]; 2]) -> Result<(Table, Table)> {
    let [first, second] = lists.map(|list| lua.create_sequence_from(list.iter().cloned().map(BString::from)));
    Ok((first?, second?))
}

/// Wraps Lua's `table.insert` or `table.remove`, which moves elements when it has `given` arguments. The wrapper raises
/// `refusal` for tables that are keys of `readonly`, if that is a table.
pub fn moving(lua: &Lua, function: Function, given: i64, readonly: Value, refusal: Value) -> Result<Function> {
    // SAFETY: the four values on the stack become the closure's upvalues.
    unsafe { lua.exec_raw((function, given, readonly, refusal), |state| ffi::lua_pushcclosure(state, call_moving, 4)) }
}

unsafe extern "C-unwind" fn call_moving(state: *mut ffi::lua_State) -> c_int {
    let [given, readonly, refusal] = [2, 3, 4].map(ffi::lua_upvalueindex);
    // SAFETY: Lua calls this with the upvalues from `moving`. No local has a destructor that an error could skip.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE && ffi::lua_type(state, readonly) == ffi::LUA_TTABLE {
            ffi::lua_pushvalue(state, 1);
            if ffi::lua_rawget(state, readonly) != ffi::LUA_TNIL {
                ffi::lua_pushvalue(state, refusal);
                ffi::lua_error(state);
            }
            ffi::lua_pop(state, 1);
        }
        count_moves_and_delegate(state, ffi::lua_tointeger(state, given) as c_int)
    }
}
