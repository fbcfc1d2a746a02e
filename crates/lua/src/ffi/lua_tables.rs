//! Wrappers of `table` and `string` functions. Per-byte conversions, insert and remove use Lua's implementation for
//! small inputs only, because it cannot be interrupted. The wrappers are C functions, which keep Lua's error messages
//! and are cheap: a type check in Lua costs a third of sorting five elements.

use std::ffi::c_int;

use mlua::{Function, Lua, Result, ffi};
use smallvec::SmallVec;

use super::machine;

/// `sort_numbers`, which cannot be interrupted, handles up to this many elements.
const SORTED_NUMBERS_MAX: usize = 5000;
/// Lua's own per-byte functions handle strings of up to this length.
const SHORT_BYTES: usize = 64 << 10;
/// The cost per element of sorting a few thousand elements, in bytes copied.
const SORT_WORK: usize = 1024;
/// The cost of moving one element, in bytes copied.
const MOVE_WORK: usize = 64;
/// Lua's own `table.insert` and `table.remove` move up to this many elements. They cannot be interrupted.
const LUA_MOVES_MAX: usize = 65_536;

/// The indexes that `table.insert` or `table.remove` moves. There can be many even in a small table: the position can
/// be negative, and a sparse table can have any length.
struct Shift {
    position: c_int,
    len: c_int,
}

/// Wraps Lua's `table.sort` with a fast path for numbers.
pub(crate) fn sorting(lua: &Lua, function: Function) -> Result<Function> {
    // SAFETY: one value is on the stack, and becomes the upvalue of the closure that replaces it.
    unsafe { lua.exec_raw(function, |state| ffi::lua_pushcclosure(state, sort_either, 1)) }
}

/// Wraps a string function. Short strings use `quickly`, Lua's own function; long ones use `slowly`, a replacement that
/// accounts for its output.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn of_text(lua: &Lua, quickly: Function, slowly: Function) -> Result<Function> {
    // SAFETY: two values are on the stack, and become the upvalues of the closure that replaces them.
    unsafe { lua.exec_raw((quickly, slowly), |state| ffi::lua_pushcclosure(state, by_length, 2)) }
}

/// Wraps Lua's `table.insert`, which shifts elements if given a position.
pub(crate) fn insertion(lua: &Lua, function: Function) -> Result<Function> {
    // SAFETY: one value is on the stack, and becomes the upvalue of the closure that replaces it.
    unsafe { lua.exec_raw(function, |state| ffi::lua_pushcclosure(state, insert, 1)) }
}

/// Wraps Lua's `table.remove`, which shifts elements if given a position.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn removing(lua: &Lua, function: Function) -> Result<Function> {
    // SAFETY: one value is on the stack, and becomes the upvalue of the closure that replaces it.
    unsafe { lua.exec_raw(function, |state| ffi::lua_pushcclosure(state, remove, 1)) }
}

/// The wrapper of `table.insert`. No local has a destructor, so a Lua error may unwind through this frame.
unsafe extern "C-unwind" fn insert(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments.
    unsafe {
        if ffi::lua_gettop(state) == 2 && ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            // The common case: appending.
            ffi::lua_rawseti(state, 1, (ffi::lua_objlen(state, 1) + 1) as _);
            return 0;
        }
        if ffi::lua_gettop(state) == 3
            && let Some(Shift { position, len }) = Shift::of_arguments(state).filter(Shift::is_long)
        {
            move_elements(state, (position..=len).rev(), 1);
            ffi::lua_rawseti(state, 1, position.into());
            return 0;
        }
        count_moves_and_delegate(state, 3)
    }
}

/// The wrapper of `table.remove`. No local has a destructor, so a Lua error may unwind through this frame.
unsafe extern "C-unwind" fn remove(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments.
    unsafe {
        if let Some(Shift { position, len }) = Shift::of_arguments(state).filter(Shift::is_long)
            && position >= 1
        {
            ffi::lua_rawgeti(state, 1, position.into());
            move_elements(state, position + 1..=len, -1);
            ffi::lua_pushnil(state);
            ffi::lua_rawseti(state, 1, len.into());
            return 1;
        }
        count_moves_and_delegate(state, 2)
    }
}

impl Shift {
    /// Reads a table and a position from the first two arguments. None if they have other types, or nothing would move.
    ///
    /// # Safety
    /// A C function must be running.
    unsafe fn of_arguments(state: *mut ffi::lua_State) -> Option<Shift> {
        // SAFETY: these functions accept the index of any argument, even of a missing one.
        unsafe {
            if ffi::lua_type(state, 1) != ffi::LUA_TTABLE || ffi::lua_isnumber(state, 2) == 0 {
                return None;
            }
            // Like Lua, truncate both numbers to an int.
            let position = ffi::lua_tointeger_(state, 2) as c_int;
            let len = ffi::lua_objlen(state, 1) as c_int;
            (position < len).then_some(Shift { position, len })
        }
    }

    fn move_count(&self) -> usize {
        self.len.abs_diff(self.position) as usize
    }

    fn is_long(&self) -> bool {
        self.move_count() > LUA_MOVES_MAX
    }
}

/// Moves the first argument's elements at `indexes` by `offset`. Stops early if the script is killed.
///
/// # Safety
/// A C function must be running whose first argument is a table. `indexes` must have no destructor.
unsafe fn move_elements(state: *mut ffi::lua_State, indexes: impl Iterator<Item = c_int>, offset: c_int) {
    for (count, index) in indexes.enumerate() {
        if count % LUA_MOVES_MAX == 0 && machine::note_work(LUA_MOVES_MAX * MOVE_WORK) {
            return;
        }
        // SAFETY: a C function has twenty free stack slots, and each move frees the one that it uses.
        unsafe {
            ffi::lua_rawgeti(state, 1, index.into());
            ffi::lua_rawseti(state, 1, index.wrapping_add(offset).into());
        }
    }
}

/// Charges the cost of shifting elements if there are at least `given` arguments, then calls Lua's own function.
///
/// # Safety
/// A closure must be running whose first upvalue is Lua's function. That function must have no upvalues, so that it can
/// run in this frame.
pub(super) unsafe fn count_moves_and_delegate(state: *mut ffi::lua_State, given: c_int) -> c_int {
    // SAFETY: the caller upholds this function's safety contract. Suspending does not touch the Lua state.
    unsafe {
        if ffi::lua_gettop(state) >= given
            && let Some(shift) = Shift::of_arguments(state)
        {
            machine::note_work(shift.move_count() * MOVE_WORK);
        }
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |function| function(state))
    }
}

unsafe extern "C-unwind" fn sort_either(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments and twenty free stack slots. The first upvalue is Lua's function for
    // sorting, which has no upvalues of its own and may run in this frame.
    unsafe {
        let has_comparator = !matches!(ffi::lua_type(state, 2), ffi::LUA_TNONE | ffi::LUA_TNIL);
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE && !has_comparator {
            let len = ffi::lua_objlen(state, 1);
            if len <= SORTED_NUMBERS_MAX {
                machine::note_work(len * SORT_WORK);
                if sort_numbers(state, len) {
                    return 0;
                }
            }
        }
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(quickly) => quickly(state),
            None => 0,
        }
    }
}

/// Sorts the table at stack index 1 if it holds exactly `len` numbers. Lua's own sort would fetch both elements for
/// each comparison.
///
/// # Safety
/// The stack must have a free slot.
unsafe fn sort_numbers(state: *mut ffi::lua_State, len: usize) -> bool {
    let mut numbers: SmallVec<f64, 64> = SmallVec::with_capacity(len);
    // SAFETY: by the contract. None of these functions raises an error: every key that is written to has a value
    // already, and no read-only table has integer keys.
    unsafe {
        for index in 1..=len {
            ffi::lua_rawgeti(state, 1, index as _);
            let number =
                if ffi::lua_type(state, -1) == ffi::LUA_TNUMBER { ffi::lua_tonumber(state, -1) } else { f64::NAN };
            ffi::lua_settop(state, -2);
            if number.is_nan() {
                return false;
            }
            numbers.push(number);
        }
        numbers.sort_unstable_by(f64::total_cmp);
        for (index, number) in (1..).zip(numbers) {
            ffi::lua_pushnumber(state, number);
            ffi::lua_rawseti(state, 1, index);
        }
    }
    true
}

/// Chooses a string function's implementation by the length of its argument. No local has a destructor, so a Lua error
/// may unwind through this frame.
unsafe extern "C-unwind" fn by_length(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments and twenty free stack slots. The first upvalue is Lua's own function,
    // which has no upvalues of its own and may run in this frame.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TSTRING && ffi::lua_objlen(state, 1) > SHORT_BYTES {
            ffi::lua_settop(state, 1);
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
            ffi::lua_insert(state, 1);
            ffi::lua_call(state, 1, 1);
            return 1;
        }
        machine::note_work(ffi::lua_objlen(state, 1));
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(quickly) => quickly(state),
            None => 0,
        }
    }
}
