//! The parts of Lua's C API that isolate scripts: read-only tables, reusable tables, the collector's settings, and
//! wrappers that a script cannot tell from Lua's own functions.

use std::ffi::c_int;

use mlua::{Function, Lua, Result, Table, ffi};

use super::lua_calls::call_slow_path;

// Defined in russet-native's lua_sandbox.c. The value at `index` must be a table.
unsafe extern "C-unwind" {
    fn russet_lua_freeze(state: *mut ffi::lua_State, index: c_int);
    pub(super) fn russet_lua_clear(state: *mut ffi::lua_State, index: c_int);
    pub(super) fn russet_lua_reserve(state: *mut ffi::lua_State, index: c_int, count: c_int);
}

/// The settings of the garbage collector that `collectgarbage` can change, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tuning {
    pause: c_int,
    step_multiplier: c_int,
}

/// Lua's defaults.
impl Default for Tuning {
    fn default() -> Tuning {
        Tuning { pause: 200, step_multiplier: 200 }
    }
}

/// Changes the collector's settings, and returns the previous ones. It cannot fail, even if memory is exhausted.
pub(crate) fn replace_tuning(lua: &Lua, tuning: Tuning) -> Tuning {
    // SAFETY: these two options only exchange an integer.
    unsafe {
        lua.exec_raw_lua(|lua| Tuning {
            pause: ffi::lua_gc(lua.state(), ffi::LUA_GCSETPAUSE, tuning.pause),
            step_multiplier: ffi::lua_gc(lua.state(), ffi::LUA_GCSETSTEPMUL, tuning.step_multiplier),
        })
    }
}

/// Makes a table read-only, irrevocably and for Rust code too.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn freeze(lua: &Lua, table: &Table) -> Result<()> {
    // SAFETY: the table is the only value on the stack.
    unsafe { lua.exec_raw(table, |state| russet_lua_freeze(state, 1)) }
}

/// Wraps one of Lua's C functions, which must have no upvalues. It runs in the wrapper's frame, so that its errors and
/// the levels of `error` are those of the function itself.
///
/// `target` is either that function, or a Lua function that gets the arguments and returns the C function to call,
/// followed by its arguments. It may return nil and the results instead.
///
/// If the C function returns a false value and an error, as `pcall` does, `convert` maps these two to the results.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn wrap(lua: &Lua, target: Function, convert: Option<Function>) -> Result<Function> {
    // SAFETY: two values are on the stack, and become the upvalues of the closure that replaces them.
    unsafe { lua.exec_raw((target, convert), |state| ffi::lua_pushcclosure(state, call_wrapped, 2)) }
}

/// No local has a destructor, so a Lua error may unwind through this frame.
unsafe extern "C-unwind" fn call_wrapped(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalues from `wrap` and twenty free stack slots. The wrapped function has no
    // upvalues, so it can run in this frame.
    unsafe {
        let mut own = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1));
        if own.is_none() {
            call_slow_path(state, 1);
            own = ffi::lua_tocfunction(state, 1);
            ffi::lua_remove(state, 1);
        }
        let Some(own) = own else { return ffi::lua_gettop(state) };
        let count = own(state);
        let has_failed = count == 2 && ffi::lua_toboolean(state, -2) == 0;
        if !has_failed {
            return count;
        }
        let below = ffi::lua_gettop(state) - 2;
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_insert(state, -3);
        ffi::lua_call(state, 2, ffi::LUA_MULTRET);
        ffi::lua_gettop(state) - below
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_c_api_and_the_table_library_refuse_a_read_only_table() {
        let lua = Lua::new();
        let table = lua.create_sequence_from([3, 1, 2]).expect("a table");
        freeze(&lua, &table).expect("memory");
        let check = |name: &str, result: Result<()>| {
            let error = result.expect_err(name).to_string();
            assert!(error.contains("Attempt to modify a readonly table"), "{name}: {error}");
        };
        for name in ["settable", "setfield", "rawset", "rawseti", "setmetatable", "clear", "reserve"] {
            // SAFETY: the stack holds the table, a key, and a table as the value. The closure owns nothing.
            let result = unsafe {
                lua.exec_raw((&table, 1, &table), |state| match name {
                    "settable" => ffi::lua_settable(state, 1),
                    "setfield" => ffi::lua_setfield(state, 1, c"field".as_ptr()),
                    "rawset" => ffi::lua_rawset(state, 1),
                    "rawseti" => ffi::lua_rawseti(state, 1, 1),
                    "setmetatable" => _ = ffi::lua_setmetatable(state, 1),
                    "clear" => russet_lua_clear(state, 1),
                    _ => russet_lua_reserve(state, 1, 0),
                })
            };
            check(name, result);
        }
        for code in ["table.remove(...)", "table.remove(..., 1)", "table.sort(...)", "table.insert(..., 1, 0)"] {
            check(code, lua.load(code).call(&table));
        }
        assert_eq!(table, [3, 1, 2]);
    }
}
