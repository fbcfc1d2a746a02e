//! Limits on the work of native functions. Lua's hook counts only VM instructions, but a tiny script can make a native
//! function traverse a cyclic table or repeat a long string endlessly. Such functions count their steps, yield
//! periodically like the script itself, and limit the size of their results.

use mlua::{Error, Function, Lua, Result};

use super::ffi::machine;

use super::engine::{self, mode_of};
use super::raise::{Raised, fail_from};

/// The maximum size of a result in bytes. Results of up to `UNCHECKED_BYTES_MAX` bytes are not checked against the
/// limit.
const BUILT_MAX: usize = 1 << 30;
const UNCHECKED_BYTES_MAX: usize = 1 << 20;
/// Native functions count their work in steps. The time limit is checked every `TICK_STEPS` steps, and each value built
/// costs `VALUE_STEPS`.
const TICK_STEPS: u32 = 100_000;
const VALUE_STEPS: u32 = 16;
/// The cost of one step, in the unit of `machine::note_work`: bytes compared or copied.
const STEP_WORK: usize = machine::WORK_MAX / TICK_STEPS as usize;

/// How much memory a Lua state may use.
struct MemoryMax(usize);

/// Records the memory limit of a Lua state.
pub(super) fn set_memory_max(lua: &Lua, bytes: usize) {
    lua.set_app_data(MemoryMax(bytes));
}

/// The size limit of one string, reply or argument list. It never exceeds the state's memory limit.
pub(super) fn built_max(lua: &Lua) -> usize {
    lua.app_data_ref::<MemoryMax>().map_or(BUILT_MAX, |max| max.0.min(BUILT_MAX))
}

/// Accounts for a new string of this size. This is needed because a script can create a large string with every
/// instruction.
pub(super) fn note_allocation(lua: &Lua, bytes: usize) -> Result<()> {
    if bytes > engine::SMALL_HEAP_BYTES / 2 {
        engine::adapt_pace_to_memory(lua)?;
    }
    if machine::note_work(bytes) { killed(lua) } else { Ok(()) }
}

/// Counts the work of one native function call.
pub(super) struct Bounds<'a> {
    lua: &'a Lua,
    /// The caller's level on the Lua stack.
    level: usize,
    steps: u32,
}

impl<'a> Bounds<'a> {
    pub(super) fn new(lua: &'a Lua) -> Bounds<'a> {
        Bounds::at(lua, 1)
    }

    /// A counter for a function whose caller is at this Lua stack level.
    pub(super) fn at(lua: &'a Lua, level: usize) -> Bounds<'a> {
        Bounds { lua, level, steps: 0 }
    }

    /// Counts a step.
    ///
    /// # Errors
    /// The script was killed.
    #[inline]
    pub(super) fn step(&mut self) -> Result<()> {
        self.steps += 1;
        if self.steps < TICK_STEPS { Ok(()) } else { self.tick() }
    }

    /// Counts the steps for one more value. `built` is the size of the result so far.
    ///
    /// # Errors
    /// If the script was killed, or the result is too large.
    #[inline]
    pub(super) fn step_of(&mut self, built: usize) -> Result<()> {
        if built > UNCHECKED_BYTES_MAX && built > built_max(self.lua) {
            return fail_from(self.lua, self.level, "resulting string too large");
        }
        self.steps += VALUE_STEPS;
        if self.steps < TICK_STEPS { Ok(()) } else { self.tick() }
    }

    #[cold]
    fn tick(&mut self) -> Result<()> {
        self.steps = 0;
        pause(self.lua)
    }
}

/// Carries leftover steps over to later work, since a function may be called many times without a VM instruction in
/// between.
impl Drop for Bounds<'_> {
    fn drop(&mut self) {
        machine::note_work(self.steps as usize * STEP_WORK);
    }
}

/// Suspends the script.
///
/// # Errors
/// The script was killed.
pub(super) fn pause(lua: &Lua) -> Result<()> {
    let tick: Function = lua.named_registry_value("russet.tick")?;
    tick.call::<()>(())?;
    killed(lua)
}

/// Fails if the script has been killed.
///
/// # Errors
/// The error that terminates the script.
pub(super) fn killed(lua: &Lua) -> Result<()> {
    match mode_of(lua).borrow().killed() {
        Some(why) => Err(Error::external(Raised::Table { err: why.into(), is_counted: false })),
        None => Ok(()),
    }
}
