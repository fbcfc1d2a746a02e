//! Functions that earlier releases exported from `lua_calls` and `lua_tables`. The engine does not use them.

use std::ffi::c_int;

use mlua::{BString, Function, Lua, Result, Table, Value, ffi};

use super::lua_calls::Runner;
use super::lua_tables::{count_moves_and_delegate, sorting};

#[doc(hidden)]
impl Runner {
    /// Creates a runner whose scripts find KEYS and ARGV in each of the three environments. If `globals` is None, they
    /// get them as arguments instead.
    pub fn new(
        lua: &Lua,
        globals: Option<Table>,
        (quick, lending): (Table, Table),
        functions: Table,
        report: Function,
    ) -> Result<Runner> {
        let Some(globals) = globals else { return Runner::create(lua, None, functions, report) };
        let keys = lua.create_table()?;
        let argv = lua.create_table()?;
        for environment in [globals, quick, lending] {
            environment.raw_set("KEYS", &keys)?;
            environment.raw_set("ARGV", &argv)?;
        }
        Runner::create(lua, Some([keys, argv]), functions, report)
    }
}

/// Wraps `quickly`, Lua's `table.sort`. That function is interruptible, so the other two are not needed.
pub fn sort(lua: &Lua, quickly: Function, _slowly: Function, _counted: Function) -> Result<Function> {
    sorting(lua, quickly)
}

/// Wraps Lua's `table.insert`. The wrapper raises `refusal` for tables that are keys of `readonly`.
pub fn inserting(lua: &Lua, function: Function, readonly: Table, refusal: Value) -> Result<Function> {
    moving(lua, function, 3, Value::Table(readonly), refusal)
}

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
