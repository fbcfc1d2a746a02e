//! The fast path for scripts that return plain lists. It uses Lua's C API, since mlua's costs more than the rest of a
//! small script.

use std::ffi::c_int;
use std::marker::PhantomData;

use mlua::ffi;

use super::lua_calls::Returned;

/// The maximum nesting depth of lists.
const DEPTH_MAX: c_int = 10;
/// The number of stack slots needed per nested list: the list, a key and a value.
const SLOTS: c_int = 3;
/// The free Lua stack slots needed to read a list.
pub(super) const STACK_SLOTS_NEEDED: c_int = DEPTH_MAX * SLOTS;

/// A table on top of a Lua stack that has `STACK_SLOTS_NEEDED` free slots.
pub(crate) struct List<'a> {
    state: *mut ffi::lua_State,
    _stack: PhantomData<&'a ()>,
}

/// An item in the traversal of a list and its nested lists.
pub(crate) enum Item<'a> {
    /// A list of this many values, which follow.
    List(usize),
    /// A value that is not a table.
    Value(Returned<'a>),
}

impl List<'_> {
    /// The table on top of this stack.
    ///
    /// # Safety
    /// The top of the stack must be a table, with `STACK_SLOTS_NEEDED` free slots above it, for the lifetime of the
    /// result. No code may run in the state meanwhile.
    pub(super) unsafe fn on(state: *mut ffi::lua_State) -> Self {
        List { state, _stack: PhantomData }
    }

    /// Visits the list's contents. False if it is not a plain list, or if `see` returns false.
    pub(crate) fn walk(&self, see: &mut dyn FnMut(Item<'_>) -> bool) -> bool {
        // SAFETY: by the contract of `on`.
        unsafe {
            let top = ffi::lua_gettop(self.state);
            let is_seen = walk(self.state, 1, see);
            ffi::lua_settop(self.state, top);
            is_seen
        }
    }
}

/// Visits the table on top of the stack. Extra values may be left on the stack.
///
/// # Safety
/// See `List::on`.
unsafe fn walk(state: *mut ffi::lua_State, depth: c_int, see: &mut dyn FnMut(Item<'_>) -> bool) -> bool {
    // SAFETY: by the contract. None of these functions raises an error: the keys that `lua_next` gets are those of the table.
    unsafe {
        let len = ffi::lua_objlen(state, -1);
        if depth >= DEPTH_MAX || !see(Item::List(len)) {
            return false;
        }
        let mut count: u32 = 0;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            count += 1;
            // Any key other than the next index means that this is not a plain list.
            if ffi::lua_type(state, -2) != ffi::LUA_TNUMBER || ffi::lua_tonumber(state, -2) != f64::from(count) {
                return false;
            }
            let is_seen = match ffi::lua_type(state, -1) {
                ffi::LUA_TNUMBER => see(Item::Value(Returned::Number(ffi::lua_tonumber(state, -1)))),
                ffi::LUA_TBOOLEAN => see(Item::Value(Returned::Boolean(ffi::lua_toboolean(state, -1) != 0))),
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let text = ffi::lua_tolstring(state, -1, &raw mut len);
                    see(Item::Value(Returned::Text(std::slice::from_raw_parts(text.cast(), len))))
                }
                ffi::LUA_TTABLE => walk(state, depth + 1, see),
                _ => false,
            };
            if !is_seen {
                return false;
            }
            ffi::lua_settop(state, -2);
        }
        count as usize == len
    }
}
