//! The fast path for calling scripts, and for commands that scripts call. It uses Lua's C API, since mlua's costs as
//! much as the command.
//!
//! Caller errors, RESP3 replies and killed scripts fall back to `scripting`. A Lua error unwinds these frames by
//! longjmp, so no frame in which one can be raised owns anything that needs dropping.

use std::borrow::Cow;
use std::ffi::{c_int, c_void};

use mlua::{Function, Lua, Result, Table, Value, ffi};

use super::lua_lists::{self, List};
use super::lua_sandbox::{russet_lua_clear, russet_lua_reserve};
use super::machine::{self, Exchange};
use crate::base::Texts;
use crate::base::number::{format_shortest, parse_i64};

/// The maximum size of the arguments on the fast path.
const USUAL_BYTES: usize = 64 << 10;
/// The largest reply whose buffer is reused for the next call.
const KEPT_MAX: usize = 64 << 10;
/// A reply larger than this is reported to the engine as memory growth.
const LARGE_BYTES: usize = 1 << 20;
/// Integers up to this value are formatted with all their digits.
const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;
/// The maximum nesting depth of arrays in a command's reply.
const DEPTH_MAX: usize = 1000;

/// The buffers of the last command call, kept for reuse. The Lua state owns them.
type Kept = Option<Box<Exchange>>;

impl Exchange {
    /// Copies the command's arguments from the Lua stack. Returns false if they need the slow path.
    ///
    /// # Safety
    /// `state` must be the state that Lua has passed to the running C function.
    unsafe fn take_arguments(&mut self, state: *mut ffi::lua_State) -> bool {
        let argv = &mut self.argv;
        argv.clear();
        let mut digits = itoa::Buffer::new();
        // SAFETY: none of these functions raises an error or allocates a value, and a string does not move while it is
        // on the stack.
        unsafe {
            for index in 1..=ffi::lua_gettop(state) {
                match ffi::lua_type(state, index) {
                    ffi::LUA_TSTRING => {
                        let mut len = 0;
                        let text = ffi::lua_tolstring(state, index, &raw mut len);
                        if len + argv.total_bytes() > USUAL_BYTES {
                            return false;
                        }
                        argv.push(std::slice::from_raw_parts(text.cast(), len));
                    }
                    ffi::LUA_TNUMBER => {
                        let number = ffi::lua_tonumber(state, index);
                        if number.is_nan() {
                            return false;
                        } else if number.abs() <= WHOLE_MAX && number as i64 as f64 == number {
                            argv.push(digits.format(number as i64).as_bytes());
                        } else {
                            argv.push(format_shortest(number).as_bytes());
                        }
                    }
                    _ => return false,
                }
            }
        }
        !argv.is_empty() && argv.total_bytes() <= USUAL_BYTES
    }
}

/// Creates the Lua function through which scripts call commands, for the API table `table` (see `machine::Outside`).
/// `at_length` is the slow path for uncommon cases. If `raises` is set, an error reply is raised instead of returned.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn caller(lua: &Lua, table: usize, at_length: Function, raises: bool) -> Result<Function> {
    // SAFETY: four values are on the stack when the closure is created, and become its upvalues.
    unsafe {
        lua.exec_raw((at_length, raises, table as f64), |state| {
            push_owned::<Kept>(state);
            ffi::lua_pushcclosure(state, call_command, 4);
        })
    }
}

/// Pushes a userdata that Lua owns and drops. Only C functions may access it.
///
/// # Safety
/// The stack must have three free slots, and no frame up to the enclosing protected call may hold anything that needs
/// dropping.
pub(super) unsafe fn push_owned<T: Default>(state: *mut ffi::lua_State) {
    const { assert!(align_of::<T>() <= 8) };
    unsafe extern "C-unwind" fn drop_owned<T>(state: *mut ffi::lua_State) -> c_int {
        // SAFETY: Lua calls this once for the memory that `push_owned` has filled.
        unsafe { ffi::lua_touserdata(state, 1).cast::<T>().drop_in_place() };
        0
    }
    // SAFETY: the caller upholds this function's safety contract. The userdata has the size of `T`, and Lua's standard
    // alignment.
    unsafe {
        ffi::lua_newuserdata(state, size_of::<T>()).cast::<T>().write(T::default());
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_pushcclosure(state, drop_owned::<T>, 0);
        ffi::lua_setfield(state, -2, c"__gc".as_ptr());
        ffi::lua_setmetatable(state, -2);
    }
}

unsafe extern "C-unwind" fn call_command(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments and twenty free stack slots. The last upvalue holds the reused buffers.
    // Access to them is exclusive, because the script is suspended until the reply arrives.
    unsafe {
        let kept = ffi::lua_touserdata(state, ffi::lua_upvalueindex(4)).cast::<Kept>();
        let Some(reply) = serve(state, kept) else { return call_slow_path(state, 1) };
        ffi::lua_settop(state, 0);
        let raises = ffi::lua_toboolean(state, ffi::lua_upvalueindex(2)) != 0;
        // The reply's buffer stays valid here, because only the next command call changes it.
        let reply = &*reply;
        push_reply(state, reply, 0);
        let is_error = raises && reply.first() == Some(&b'-');
        let len = reply.len();
        if len > KEPT_MAX {
            *kept = None;
            if len > LARGE_BYTES {
                machine::note_growth();
            }
        }
        if is_error {
            ffi::lua_error(state);
        }
        1
    }
}

/// Passes all arguments to the function in this upvalue, which is the slow path for uncommon cases.
///
/// # Safety
/// A closure with such an upvalue must be running, and no frame up to the enclosing protected call may hold anything
/// that needs dropping.
pub(super) unsafe fn call_slow_path(state: *mut ffi::lua_State, upvalue: c_int) -> c_int {
    // SAFETY: the caller upholds this function's safety contract.
    unsafe {
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(upvalue));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, ffi::lua_gettop(state) - 1, ffi::LUA_MULTRET);
        ffi::lua_gettop(state)
    }
}

/// Executes the call on the stack, if it qualifies for the fast path. The reply is kept until the next call.
///
/// # Safety
/// See `call_command`.
unsafe fn serve(state: *mut ffi::lua_State, kept: *mut Kept) -> Option<*const [u8]> {
    // SAFETY: the caller upholds this function's safety contract.
    let (kept, table) = unsafe { (&mut *kept, ffi::lua_tonumber(state, ffi::lua_upvalueindex(3))) };
    let mut exchange = kept.take().unwrap_or_default();
    // SAFETY: the caller upholds this function's safety contract.
    let answered =
        if unsafe { exchange.take_arguments(state) } { machine::call(table as usize, exchange) } else { Err(exchange) };
    let is_served = answered.is_ok();
    let (Ok(exchange) | Err(exchange)) = answered;
    let reply = &kept.insert(exchange).reply;
    if !is_served {
        return None;
    }
    machine::note_work(reply.len());
    Some(reply.as_slice())
}

/// Pushes a RESP2 reply as a Lua value. Returns the remaining bytes.
///
/// # Safety
/// The stack must have four free slots.
unsafe fn push_reply(state: *mut ffi::lua_State, reply: &[u8], depth: usize) -> &[u8] {
    // A linear search is enough, because most reply lines have only two or three bytes.
    let end = reply.iter().position(|byte| *byte == b'\r').unwrap_or(reply.len());
    let line = reply.get(1..end).unwrap_or_default();
    let rest = reply.get(end + 2..).unwrap_or_default();
    let push_text = |text: &[u8]| {
        // SAFETY: the caller upholds this function's safety contract.
        unsafe { ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len()) };
    };
    // SAFETY: by the contract. A Lua error skips no destructor.
    unsafe {
        match reply.first() {
            Some(b'$') => {
                let Some(len) = parse_i64(line).and_then(|len| usize::try_from(len).ok()) else {
                    ffi::lua_pushboolean(state, 0);
                    return rest;
                };
                push_text(rest.get(..len).unwrap_or(rest));
                rest.get(len + 2..).unwrap_or_default()
            }
            Some(b':') => {
                ffi::lua_pushnumber(state, parse_i64(line).unwrap_or_default() as f64);
                rest
            }
            Some(b'+') => {
                ffi::lua_createtable(state, 0, 1);
                push_text(line);
                ffi::lua_setfield(state, -2, c"ok".as_ptr());
                rest
            }
            Some(b'-') => {
                ffi::lua_createtable(state, 0, 2);
                push_text(line);
                ffi::lua_setfield(state, -2, c"err".as_ptr());
                ffi::lua_pushboolean(state, 1);
                ffi::lua_setfield(state, -2, c"ignore_error_stats_update".as_ptr());
                rest
            }
            Some(b'*') => {
                let count = parse_i64(line).and_then(|count| usize::try_from(count).ok());
                let Some(count) = count.filter(|_| depth < DEPTH_MAX && ffi::lua_checkstack(state, 4) != 0) else {
                    // A null reply, or one that is nested too deeply.
                    ffi::lua_pushboolean(state, 0);
                    return rest;
                };
                // Each element takes at least one byte, which bounds the count.
                let count = count.min(rest.len());
                ffi::lua_createtable(state, c_int::try_from(count).unwrap_or(0), 0);
                let mut rest = rest;
                for index in 1..=count {
                    rest = push_reply(state, rest, depth + 1);
                    ffi::lua_rawseti(state, -2, index as _);
                }
                rest
            }
            _ => {
                ffi::lua_pushnil(state);
                &[]
            }
        }
    }
}

/// A script to run, with its keys and arguments. Owned arguments are freed as soon as Lua has copied them.
pub(crate) struct Invocation<'a> {
    pub(crate) slot: u32,
    pub(crate) keys: &'a Texts,
    pub(crate) args: Cow<'a, Texts>,
}

/// What a script returned.
pub(crate) enum Returned<'a> {
    /// Nothing, or `nil`.
    Nil,
    /// `true` or `false`.
    Boolean(bool),
    /// A number.
    Number(f64),
    /// A string.
    Text(&'a [u8]),
    /// Anything else.
    Other(Value),
    /// The script raised this error.
    Raised(Value),
}

/// Runs scripts.
pub(crate) struct Runner {
    state: *mut ffi::lua_State,
    function: c_int,
    /// Keeps `function` in the registry, and the state alive.
    _kept: Function,
    /// Holds a non-scalar result until it is taken.
    other: Table,
    /// The registry index of `other`.
    other_registry_index: c_int,
    /// The registry indexes of the tables KEYS and ARGV, if scripts find them among their globals.
    reused: Option<[c_int; 2]>,
}

impl Runner {
    /// Creates a runner for the scripts in `functions`, with `report` as the error handler. `reused` are the tables KEYS
    /// and ARGV, which are filled before each script and cleared after it. Without them, a script gets new tables as
    /// its arguments.
    pub(crate) fn create(lua: &Lua, reused: Option<[Table; 2]>, functions: Table, report: Function) -> Result<Runner> {
        let other = lua.create_sequence_from([false])?;
        let (keys, argv) = reused.as_ref().map(|[keys, argv]| (keys, argv)).unzip();
        let mut state = std::ptr::null_mut();
        let mut function = 0;
        let mut registry_indexes = [0; 3];
        // SAFETY: five values are on the stack, and become the upvalues of the closure that replaces them. It is kept
        // in the registry, and returned.
        let kept = unsafe {
            lua.exec_raw((functions, report, &other, keys, argv), |own| {
                for (registry_index, stack_index) in registry_indexes.iter_mut().zip(-3..) {
                    ffi::lua_pushvalue(own, stack_index);
                    *registry_index = ffi::luaL_ref(own, ffi::LUA_REGISTRYINDEX);
                }
                ffi::lua_pushcclosure(own, run_script, 5);
                ffi::lua_pushvalue(own, -1);
                state = own;
                function = ffi::luaL_ref(own, ffi::LUA_REGISTRYINDEX);
            })?
        };
        let [other_registry_index, keys_registry_index, argv_registry_index] = registry_indexes;
        let reused = reused.map(|_| [keys_registry_index, argv_registry_index]);
        // SAFETY: the Lua state is alive, and reserved stack space is never released.
        if unsafe { ffi::lua_checkstack(state, 8 + lua_lists::STACK_SLOTS_NEEDED) } == 0 {
            return Err(mlua::Error::MemoryError("no room on the stack".to_owned()));
        }
        Ok(Runner { state, function, _kept: kept, other, other_registry_index, reused })
    }

    /// Like `run`.
    pub(crate) fn invoke<R>(
        &self,
        run: &mut Invocation<'_>,
        list: impl FnOnce(List<'_>) -> Option<R>,
        with: impl FnOnce(Returned<'_>) -> R,
    ) -> Result<R> {
        // SAFETY: `_kept` keeps the Lua state alive, and no code is running in it. Stack space is reserved for the
        // pushed values. Errors are raised only inside `lua_pcall`. The result stays on the stack until `Cleanup` pops
        // it.
        unsafe {
            let state = self.state;
            let _cleanup = Cleanup { runner: self, top: ffi::lua_gettop(state) };
            ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.function as _);
            ffi::lua_pushlightuserdata(state, std::ptr::from_mut(run).cast::<c_void>());
            if ffi::lua_pcall(state, 1, 2, 0) != ffi::LUA_OK {
                return Err(mlua::Error::MemoryError("not enough memory".to_owned()));
            }
            let is_done = ffi::lua_toboolean(state, -2) != 0;
            if !is_done || ffi::lua_islightuserdata(state, -1) != 0 {
                ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.other_registry_index as _);
                ffi::lua_rawgeti(state, -1, 1);
                let is_table = is_done && ffi::lua_type(state, -1) == ffi::LUA_TTABLE;
                if is_table && let Some(result) = list(List::on(state)) {
                    ffi::lua_pushboolean(state, 0);
                    ffi::lua_rawseti(state, -3, 1);
                    return Ok(result);
                }
                let value = self.other.raw_get(1)?;
                self.other.raw_set(1, false)?;
                return Ok(with(if is_done { Returned::Other(value) } else { Returned::Raised(value) }));
            }
            Ok(with(match ffi::lua_type(state, -1) {
                ffi::LUA_TBOOLEAN => Returned::Boolean(ffi::lua_toboolean(state, -1) != 0),
                ffi::LUA_TNUMBER => Returned::Number(ffi::lua_tonumber(state, -1)),
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let text = ffi::lua_tolstring(state, -1, &raw mut len);
                    Returned::Text(std::slice::from_raw_parts(text.cast(), len))
                }
                _ => Returned::Nil,
            }))
        }
    }
}

/// Removes what a script has left in the Lua state, however the script ended: its result, and all that it has put into
/// KEYS and ARGV.
struct Cleanup<'a> {
    runner: &'a Runner,
    /// The height of the stack before the script.
    top: c_int,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        let state = self.runner.state;
        // SAFETY: as in `invoke`. The registry has writable tables at these indexes, so clearing raises no error.
        unsafe {
            if let Some(registry_indexes) = self.runner.reused {
                for registry_index in registry_indexes {
                    ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, registry_index.into());
                    russet_lua_clear(state, -1);
                }
            }
            ffi::lua_settop(state, self.top);
        }
    }
}

unsafe extern "C-unwind" fn run_script(state: *mut ffi::lua_State) -> c_int {
    let [functions, report, other, keys, argv] = [1, 2, 3, 4, 5].map(ffi::lua_upvalueindex);
    // SAFETY: only `Runner::invoke` calls this, with an `Invocation` that it borrows exclusively. Lua guarantees twenty
    // free stack slots.
    unsafe {
        let run = ffi::lua_touserdata(state, 1).cast::<Invocation<'_>>();
        ffi::lua_settop(state, 0);
        ffi::lua_pushvalue(state, report);
        ffi::lua_rawgeti(state, functions, (*run).slot as _);
        let are_reused = ffi::lua_type(state, keys) == ffi::LUA_TTABLE;
        for (reused, texts) in [(keys, (*run).keys), (argv, (*run).args.as_ref())] {
            let count = c_int::try_from(texts.len()).unwrap_or(0);
            if are_reused {
                russet_lua_reserve(state, reused, count);
                fill_table(state, reused, texts);
            } else {
                ffi::lua_createtable(state, count, 0);
                fill_table(state, ffi::lua_gettop(state), texts);
            }
        }
        let given = if are_reused { 0 } else { 2 };
        if let Cow::Owned(args) = &mut (*run).args {
            *args = Texts::default();
        }
        let is_done = ffi::lua_pcall(state, given, 1, 1) == ffi::LUA_OK;
        let is_simple =
            matches!(ffi::lua_type(state, -1), ffi::LUA_TNIL | ffi::LUA_TBOOLEAN | ffi::LUA_TNUMBER | ffi::LUA_TSTRING);
        if !is_done || !is_simple {
            ffi::lua_rawseti(state, other, 1);
            ffi::lua_pushlightuserdata(state, std::ptr::null_mut());
        }
        ffi::lua_pushboolean(state, c_int::from(is_done));
        ffi::lua_insert(state, -2);
        2
    }
}

/// Stores `texts` as the elements of the table at the index `table`.
///
/// # Safety
/// The stack must have a free slot, and `table` must not be relative to its top.
unsafe fn fill_table(state: *mut ffi::lua_State, table: c_int, texts: &Texts) {
    // SAFETY: by the contract. Nothing here needs dropping when Lua raises an error.
    unsafe {
        for (index, text) in (1..).zip(texts.iter()) {
            ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
            ffi::lua_rawseti(state, table, index);
        }
    }
}
