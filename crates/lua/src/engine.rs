//! One Lua state and the stack it runs on. A script runs in a native coroutine. It suspends and yields a `Step`
//! whenever it calls the server, and every ten thousand instructions (more often if single instructions may be slow).
//! The driver may then do anything, for any time, except start another script. The engine never calls back into the
//! server, so no command is nested in a script: a long script simply stays suspended while the event loop runs.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use corosensei::Yielder;
use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};

use super::ffi::Exchange;
use super::ffi::lua_calls::{self, Returned, Runner};
use super::ffi::lua_lists::List;
use super::ffi::machine::{self, Machine};
use crate::base::number::format_g;
use crate::base::{Texts, log};
use crate::resp::Proto;
use crate::storage::alloc;

use super::cjson::SharedOptions;
use super::convert::up_to_nul;
use super::raise::{self, Raised, value_of};
use super::random::Random;
use super::user::{CurrentUser, ScriptUser};
use super::words::Words;
use super::{api, bounds, convert};

/// The purpose of a Lua state: EVAL scripts or functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Scripts run by EVAL.
    Eval,
    /// Functions run by FCALL.
    Functions,
}

/// The server versions that scripts see.
#[derive(Clone, Copy, Debug)]
pub struct Versions {
    pub redis: &'static str,
    pub server: &'static str,
    pub server_name: &'static str,
}

/// The global functions that scripts find.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Globals {
    #[default]
    Standard,
    /// Also `getfenv`, `setfenv` and `newproxy`.
    WithDeprecated,
}

/// The index at which a Lua state stores a compiled script or function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slot(u32);

/// A script to be run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The script's slot in the Lua state.
    pub slot: Slot,
    /// The name in error messages: the script's digest, or the function's name.
    pub id: Arc<[u8]>,
    /// The script's KEYS.
    pub keys: Texts,
    /// The script's ARGV.
    pub args: Texts,
    /// The protocol version of its result.
    pub proto: Proto,
}

/// Where a script's writes are propagated (AOF, replicas), as selected by `redis.set_repl`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Repeated {
    #[default]
    Everywhere,
    InFile,
    OnReplicas,
    Nowhere,
}

/// A command that a script calls.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// The request, and an empty buffer for the reply.
    pub exchange: Box<Exchange>,
    /// The protocol of the reply.
    pub proto: Proto,
    /// Where its changes are propagated.
    pub repeated: Repeated,
    /// The wording of its errors: Redis's or Valkey's.
    pub words: Words,
}

/// A function that a library registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    pub name: Vec<u8>,
    pub(crate) description: Option<Vec<u8>>,
    pub(crate) flags: Vec<Vec<u8>>,
    pub(crate) words: Words,
    /// Whether the library had already registered a function of this name.
    pub is_replacement: bool,
}

/// How a script ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The script returned this encoded reply.
    Reply(Vec<u8>),
    /// The script failed with an error, which may already be counted in the error statistics.
    Failed {
        /// The error line, without the leading `-`.
        line: Vec<u8>,
        /// Whether the error was already counted when the command failed.
        is_counted: bool,
    },
    /// A library is loaded.
    Loaded(Vec<Registration>),
    /// Compilation has finished, with an error message if it failed.
    Compiled(Option<Vec<u8>>),
    /// A request to the Lua state that has no result has completed.
    Done,
}

/// Why a script is suspended.
#[derive(Debug)]
pub enum Step {
    /// The script calls a command. Resume it with `answer`.
    Call(Call),
    /// The script asks whether a command is permitted. Resume it with `permit`.
    MayCall(Call),
    /// The instruction hook has fired. Resume the script with `proceed` or `kill`.
    Tick,
    /// The script has finished.
    End(End),
}

enum Request {
    Compile {
        slot: Slot,
        code: Vec<u8>,
    },
    Forget(Slot),
    SwitchUser(Arc<ScriptUser>),
    Run(Arc<Run>),
    Load(Vec<u8>),
    Adopt(Vec<Slot>),
    Answer(Box<Exchange>),
    Permit(Result<bool, String>),
    Continue,
    Kill(&'static str),
    /// Runs some steps of the garbage collector, unless two cycles have passed since the last other request.
    Collect,
    Stop,
}

enum Pause {
    Idle(End, usize),
    Call(Call),
    MayCall(Call),
    Tick,
    /// A tick that passes on the next bytes of a long reply.
    ReplyPart(Vec<u8>),
}

/// The API tables through which scripts call commands: `redis` and `server`.
const TABLES: [Words; 2] = [Words::Redis, Words::Valkey];
/// The reply to a command call whose script was terminated in the meantime.
const SCRIPT_TERMINATED: &[u8] = b"-ERR The script was ended\r\n";
/// The instruction hook runs every `HOOK_INSTRUCTIONS` VM instructions, and every `HOOKS_PER_TICK` runs of the hook
/// cause a tick, which suspends the script.
const HOOK_INSTRUCTIONS: u32 = 1000;
const HOOKS_PER_TICK: u32 = 10;
/// The memory use above which a script is checked more often. One instruction can take time proportional to memory,
/// such as a string comparison or a table move. Above this size every hook check suspends the script, and the interval
/// shrinks as memory grows.
pub(super) const SMALL_HEAP_BYTES: usize = 8 << 20;
const HOOK_INSTRUCTIONS_MIN: usize = 10;
/// The amount of garbage that triggers a full collection, if the memory limit is much higher.
const GARBAGE_MAX: usize = 64 << 20;
/// The garbage threshold for a small Lua state. It is lower because garbage takes working memory away from clients and
/// snapshots.
const GARBAGE_SMALL_MAX: usize = 8 << 20;
/// The amount of garbage that may accumulate across small scripts.
const GARBAGE_MIN: usize = 128 << 10;
/// An incremental garbage collection runs after every `COLLECT_EVERY` scripts that are run or compiled. It makes up to
/// `COLLECT_STEPS` steps of two kilobytes each.
const COLLECT_EVERY: u32 = 50;
const COLLECT_STEPS: usize = 64;
/// The number of collection cycles after which an idle state rests. The first may have begun before the last script.
const IDLE_CYCLES: u32 = 2;
/// The address space reserved for the coroutine's stack. Only the part that is used becomes resident. Debug builds have
/// larger frames.
const STACK_BYTES: usize = if cfg!(any(fuzzing, debug_assertions)) { 64 << 20 } else { 16 << 20 };

/// A Lua state. Nothing outside its `Machine` points into it, so another thread may free it.
pub struct Engine {
    machine: Machine<Request, Pause>,
    used_memory: usize,
    /// See `allocated_bytes`.
    allocated: i64,
    is_running: bool,
    /// Has the state executed anything since the last call of `collect_if_idle`?
    was_used: bool,
    /// The number of slots ever used, and the slots that are free for reuse.
    slots: u32,
    free: Vec<Slot>,
    /// The bytes of the running script's reply that `take_reply_part` has not returned.
    reply_part: Vec<u8>,
    /// The argument of the last `switch_user`.
    user: Option<Arc<ScriptUser>>,
}

impl Engine {
    /// Creates a Lua state that may use `memory_max` bytes. None if its stack cannot be allocated.
    pub fn new(kind: Kind, memory_max: usize, versions: Versions, globals: Globals, random: Random) -> Option<Engine> {
        let machine = Machine::new(STACK_BYTES, move |yielder: &Yielder<Request, Pause>, request: Request| {
            // If the state cannot be created, the coroutine ends and `resume` reports the failure.
            if let Err(error) = live(yielder, request, kind, memory_max, globals, (versions, random)) {
                log::warning(&format!("Cannot create a Lua state: {error}"));
            }
        });
        let mut engine = Engine {
            machine: machine.ok()?,
            used_memory: 0,
            allocated: 0,
            is_running: false,
            was_used: false,
            slots: 0,
            free: Vec::new(),
            reply_part: Vec::new(),
            user: None,
        };
        engine.resume(Request::Continue);
        (!engine.machine.is_done()).then_some(engine)
    }

    /// Bytes that the Lua state takes, as of the end of the last script.
    pub fn used_memory(&self) -> usize {
        self.used_memory
    }

    /// The state's memory as the allocator counts it: `used_memory`, rounded up to size classes.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        self.allocated.max(0) as usize
    }

    /// Compiles a script and keeps it.
    ///
    /// # Errors
    /// The compiler's error message.
    pub fn compile(&mut self, code: &[u8]) -> Result<Slot, Vec<u8>> {
        let slot = self.free_slot();
        // Count this copy of the code as the Lua state's memory, because the state frees it.
        self.allocated += alloc::good_size(code.len()) as i64;
        match self.execute(Request::Compile { slot, code: code.to_vec() }) {
            End::Compiled(Some(why)) => {
                self.free.push(slot);
                Err(why)
            }
            _ => Ok(slot),
        }
    }

    /// Removes a script or function from the Lua state.
    pub fn forget(&mut self, slot: Slot) {
        self.execute(Request::Forget(slot));
        self.free.push(slot);
    }

    fn free_slot(&mut self) -> Slot {
        self.free.pop().unwrap_or_else(|| {
            self.slots += 1;
            Slot(self.slots)
        })
    }

    /// Runs the following scripts with this user's random numbers and settings.
    #[inline]
    pub fn switch_user(&mut self, user: &Arc<ScriptUser>) {
        if !self.user.as_ref().is_some_and(|current| Arc::ptr_eq(current, user)) {
            self.user = Some(user.clone());
            self.execute(Request::SwitchUser(user.clone()));
        }
    }

    /// Begins to run a script that was compiled, or a function that was adopted.
    pub fn start(&mut self, run: impl Into<Arc<Run>>) -> Step {
        self.resume(Request::Run(run.into()))
    }

    /// Begins to load a library; its functions take effect only after `adopt`.
    pub fn load(&mut self, code: &[u8]) -> Step {
        self.allocated += alloc::good_size(code.len()) as i64;
        self.resume(Request::Load(code.to_vec()))
    }

    /// Adopts the `count` functions of the last loaded library. Returns their slots, in order.
    pub fn adopt(&mut self, count: usize) -> Vec<Slot> {
        let slots: Vec<Slot> = (0..count).map(|_| self.free_slot()).collect();
        self.execute(Request::Adopt(slots.clone()));
        slots
    }

    /// Resumes the script with the reply to its command call. `exchange` must be the one that the call passed out.
    pub fn answer(&mut self, exchange: Box<Exchange>) -> Step {
        self.resume(Request::Answer(exchange))
    }

    /// Resumes the script with the result of a permission check.
    pub fn permit(&mut self, allowed: Result<bool, String>) -> Step {
        self.resume(Request::Permit(allowed))
    }

    /// Resumes the script after a tick.
    pub fn proceed(&mut self) -> Step {
        self.resume(Request::Continue)
    }

    /// After a tick: takes the next bytes of the script's reply, if it is long. `End::Reply` has the bytes that were not
    /// taken. If the script fails instead, the caller must discard the parts.
    pub fn take_reply_part(&mut self) -> Option<Vec<u8>> {
        Some(std::mem::take(&mut self.reply_part)).filter(|part| !part.is_empty())
    }

    /// Terminates the script with an error that it cannot catch.
    pub fn kill(&mut self, why: &'static str) -> Step {
        self.resume(Request::Kill(why))
    }

    /// Collects some garbage if the state has been idle since the previous call. A state that runs scripts collects
    /// between them instead.
    pub fn collect_if_idle(&mut self) {
        if !self.was_used && !self.is_running {
            self.execute(Request::Collect);
        }
        self.was_used = false;
    }

    /// Executes a request that runs no script code, but may still trigger the instruction hook.
    fn execute(&mut self, request: Request) -> End {
        let mut step = self.resume(request);
        loop {
            step = match step {
                Step::End(end) => return end,
                Step::Tick => self.proceed(),
                Step::Call(call) => self.answer(call.exchange),
                Step::MayCall(_) => self.permit(Ok(false)),
            };
        }
    }

    fn resume(&mut self, request: Request) -> Step {
        if self.machine.is_done() {
            let line = b"ERR The Lua state is gone".to_vec();
            return Step::End(End::Failed { line, is_counted: false });
        }
        let (pause, growth) = alloc::measure(|| self.machine.resume(request).unwrap_or(Pause::Idle(End::Done, 0)));
        self.allocated += growth;
        self.was_used = true;
        self.is_running = !matches!(pause, Pause::Idle(..));
        match pause {
            Pause::Idle(mut end, used_memory) => {
                self.used_memory = used_memory;
                // Argument and reply buffers are allocated or freed outside the measurement, so clamp the sum to what
                // size-class rounding can explain.
                let reply = if let End::Reply(bytes) = &end { alloc::good_size(bytes.capacity()) } else { 0 };
                let used = used_memory as i64;
                self.allocated = (self.allocated - reply as i64).clamp(used, used + used / 3);
                if let Some(part) = self.take_reply_part()
                    && let End::Reply(rest) = &mut end
                {
                    rest.splice(..0, part);
                }
                Step::End(end)
            }
            Pause::ReplyPart(part) => {
                self.allocated -= alloc::good_size(part.capacity()) as i64;
                if self.reply_part.is_empty() {
                    self.reply_part = part;
                } else {
                    self.reply_part.extend(part);
                }
                Step::Tick
            }
            Pause::Call(call) => Step::Call(call),
            Pause::MayCall(call) => Step::MayCall(call),
            Pause::Tick => Step::Tick,
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // The coroutine's stack holds C frames, so kill the script and let it unwind before the stack is freed.
        while self.is_running {
            self.resume(Request::Kill("ERR The script was ended with its Lua state"));
        }
        // Stopping runs some Lua code, which a tick may suspend.
        while !self.machine.is_done() {
            self.resume(Request::Stop);
        }
    }
}

/// The state of the running script, for the functions that it calls.
#[derive(Debug)]
pub(super) struct Mode {
    pub(super) proto: Proto,
    pub(super) repeated: Repeated,
    pub(super) is_loading: bool,
    /// Whether a script is running and can be killed.
    is_running: bool,
    pub(super) registered: Vec<Registration>,
    /// The error with which the script must terminate, once it has been killed.
    killed: Option<&'static str>,
    /// The script's source position when it was killed.
    killed_at: Option<(String, usize)>,
    /// Whether the interrupt hook has a changed interval, which is reset when the script ends.
    has_changed_pace: bool,
    /// The bytes of a long reply that the next tick passes on.
    pub(super) reply_part: Option<Vec<u8>>,
}

/// The running script's state, as stored in a Lua state.
pub(super) type SharedMode = Rc<RefCell<Mode>>;

/// The state of the running script.
pub(super) fn mode_of(lua: &Lua) -> SharedMode {
    lua.app_data_ref::<SharedMode>().map(|mode| SharedMode::clone(&mode)).unwrap_or_default()
}

impl Default for Mode {
    fn default() -> Mode {
        Mode {
            proto: Proto::Resp2,
            repeated: Repeated::Everywhere,
            is_loading: false,
            is_running: false,
            registered: Vec::new(),
            killed: None,
            killed_at: None,
            has_changed_pace: false,
            reply_part: None,
        }
    }
}

impl Mode {
    /// The error that terminates the script, if it was killed.
    pub(super) fn killed(&self) -> Option<&'static str> {
        self.killed
    }
}

/// The main loop of a Lua state, which executes requests on its own stack.
fn live(
    yielder: &Yielder<Request, Pause>,
    mut request: Request,
    kind: Kind,
    memory_max: usize,
    globals: Globals,
    (versions, random): (Versions, Random),
) -> mlua::Result<()> {
    let libs = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::OS;
    let lua = Lua::new_with(libs, LuaOptions::default())?;
    let mode = SharedMode::default();
    lua.set_app_data(mode.clone());
    bounds::set_memory_max(&lua, memory_max);
    lua.scope(|scope| {
        let json = SharedOptions::new(&lua)?;
        let user = Rc::new(CurrentUser::new(kind, random, json.clone()));
        let native = api::natives(&lua, versions, &user, &json)?;
        let call = |lua: &Lua, args: MultiValue, words: Words| -> mlua::Result<Vec<u8>> {
            let call = api::call_of(lua, &args, words)?;
            bounds::killed(lua)?;
            match yielder.suspend(Pause::Call(call)) {
                Request::Answer(exchange) => Ok(exchange.reply),
                _ => Ok(SCRIPT_TERMINATED.to_vec()),
            }
        };
        for (index, words) in TABLES.into_iter().enumerate() {
            let table: Table = native.raw_get(words.table())?;
            let call_slow_path = scope.create_function(move |lua, args: MultiValue| {
                convert::from_reply(lua, &call(lua, args, words)?, true)
            })?;
            table.raw_set("call", lua_calls::caller(&lua, index, call_slow_path, true)?)?;
            let pcall_at_length = scope.create_function(move |lua, args: MultiValue| {
                let reply = match call(lua, args, words) {
                    Ok(reply) => reply,
                    Err(error) => return api::caught(lua, error),
                };
                convert::from_reply(lua, &reply, false)
            })?;
            table.raw_set("pcall", lua_calls::caller(&lua, index, pcall_at_length, false)?)?;
            table.raw_set(
                "acl_check_cmd",
                scope.create_function(move |lua, args: MultiValue| {
                    let call = api::call_of(lua, &args, words)?;
                    match yielder.suspend(Pause::MayCall(call)) {
                        Request::Permit(Ok(allowed)) => Ok(allowed),
                        Request::Permit(Err(why)) => raise::fail_table(why),
                        _ => raise::fail_table("ERR The script was ended"),
                    }
                })?,
            )?;
        }
        let tick = scope.create_function(move |lua, (): ()| {
            suspend_for_tick(lua, yielder);
            adapt_pace_to_memory(lua)
        })?;
        lua.set_named_registry_value("russet.tick", tick)?;
        let kind_name = if kind == Kind::Eval { "eval" } else { "function" };
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=russet");
        let parts: Table = prelude.call((native, kind_name, globals == Globals::WithDeprecated))?;
        let engine = Parts {
            compile: parts.raw_get("compile")?,
            forget: parts.raw_get("forget")?,
            runner: Runner::create(
                &lua,
                parts.raw_get("reused")?,
                parts.raw_get("functions")?,
                parts.raw_get("report")?,
            )?,
            load: parts.raw_get("load")?,
            adopt: parts.raw_get("adopt")?,
            resume_watching: parts.raw_get("resume_watching")?,
        };
        for name in ["register", "call", "index"] {
            lua.set_named_registry_value(&format!("russet.{name}"), parts.raw_get::<Function>(name)?)?;
        }
        // Collect the garbage from initialization, so that it does not count as the state's memory.
        lua.gc_collect()?;
        parts.raw_get::<Function>("watch_garbage")?.call::<()>(lua.named_registry_value::<Function>("russet.tick")?)?;
        let unwatch_garbage: Function = parts.raw_get("unwatch_garbage")?;
        lua.set_memory_limit(memory_max)?;
        let used = lua.used_memory();
        let watcher = Rc::new(Watch { hook_calls: Cell::new(0), before: Cell::new(used), collected: Cell::new(used) });
        lua.set_app_data(watcher.clone());
        watch(&lua, watcher.clone(), Pace::NORMAL)?;
        machine::interruptible(&Server { lua: &lua, mode: &mode, yielder }, || {
            let mut end = End::Done;
            let mut uncollected = 0;
            let mut idle_cycles_left = 0;
            loop {
                if matches!(request, Request::Compile { .. } | Request::Run(_) | Request::Load(_) | Request::Forget(_))
                {
                    idle_cycles_left = IDLE_CYCLES;
                }
                uncollected += match request {
                    Request::Compile { .. } | Request::Run(_) => 1,
                    // Loading a library counts double, because it leaves its source code behind as garbage.
                    Request::Load(_) => 2,
                    _ => 0,
                };
                if uncollected >= COLLECT_EVERY {
                    uncollected = 0;
                    collect_incrementally(&lua, &watcher);
                    resume_watching(&engine);
                }
                request = match request {
                    Request::Stop => return unwatch_garbage.call::<()>(()),
                    Request::Compile { slot, code } => {
                        end = End::Compiled(compile(&lua, &engine, slot, &code, kind));
                        Request::Continue
                    }
                    Request::Forget(slot) => {
                        end = engine.forget.call(slot.0).map_or_else(|error| failed(&lua, error), |()| End::Done);
                        Request::Continue
                    }
                    Request::Adopt(slots) => {
                        let slots: Vec<u32> = slots.into_iter().map(|slot| slot.0).collect();
                        end = engine.adopt.call(slots).map_or_else(|error| failed(&lua, error), |()| End::Done);
                        Request::Continue
                    }
                    Request::SwitchUser(next) => {
                        if let Err(error) = user.switch_to(next) {
                            log::warning(&format!("Cannot restore a user's cjson options: {error}"));
                        }
                        Request::Continue
                    }
                    Request::Run(mut run) => {
                        user.tune_collector(&lua);
                        begin(&lua, &mode, &watcher);
                        end = run_script(&lua, &mode, &engine, &mut run).unwrap_or_else(|error| failed(&lua, error));
                        end = killed_result(&mode, Some(&run.id)).unwrap_or(end);
                        user.reset_collector(&lua);
                        finish(&lua, &mode, &engine, &watcher, memory_max);
                        Request::Continue
                    }
                    Request::Load(code) => {
                        begin(&lua, &mode, &watcher);
                        end = load_library(&lua, &mode, &engine, &code).unwrap_or_else(|error| failed(&lua, error));
                        end = killed_result(&mode, None).unwrap_or(end);
                        finish(&lua, &mode, &engine, &watcher, memory_max);
                        Request::Continue
                    }
                    Request::Collect => {
                        if idle_cycles_left > 0 && run_collector_steps(&lua, &watcher) {
                            idle_cycles_left -= 1;
                        }
                        Request::Continue
                    }
                    Request::Answer(..) | Request::Permit(_) | Request::Continue | Request::Kill(_) => {
                        let end = std::mem::replace(&mut end, End::Done);
                        yielder.suspend(Pause::Idle(end, lua.used_memory()))
                    }
                };
            }
        })
    })
}

/// The prelude functions that execute requests.
struct Parts {
    compile: Function,
    forget: Function,
    runner: Runner,
    load: Function,
    adopt: Function,
    resume_watching: Function,
}

/// The server interface for the fast paths in `ffi`.
struct Server<'a> {
    lua: &'a Lua,
    mode: &'a SharedMode,
    yielder: &'a Yielder<Request, Pause>,
}

impl machine::Outside for Server<'_> {
    fn rest(&self) -> bool {
        suspend_for_tick(self.lua, self.yielder)
    }

    fn call(&self, table: usize, mut exchange: Box<Exchange>) -> Result<Box<Exchange>, Box<Exchange>> {
        let Some(words) = TABLES.get(table).copied() else { return Err(exchange) };
        let mode = self.mode.borrow();
        let is_usual = mode.proto == Proto::Resp2 && mode.killed.is_none();
        let repeated = mode.repeated;
        drop(mode);
        if !is_usual {
            return Err(exchange);
        }
        exchange.reply.clear();
        match self.yielder.suspend(Pause::Call(Call { exchange, proto: Proto::Resp2, repeated, words })) {
            Request::Answer(exchange) => Ok(exchange),
            _ => Ok(Box::new(Exchange { reply: SCRIPT_TERMINATED.to_vec(), ..Exchange::default() })),
        }
    }

    fn note_growth(&self) {
        if adapt_pace_to_memory(self.lua).is_err() {
            log::verbose("Cannot shorten the hook interval for a script with high memory usage");
        }
    }
}

/// Suspends the script, and returns whether it was killed. May run in the middle of an instruction, so it touches only
/// Lua's hook.
fn suspend_for_tick(lua: &Lua, yielder: &Yielder<Request, Pause>) -> bool {
    let mode = mode_of(lua);
    let pause = mode.borrow_mut().reply_part.take().map_or(Pause::Tick, Pause::ReplyPart);
    if mode.borrow().killed.is_some() {
        return true;
    }
    let Request::Kill(why) = yielder.suspend(pause) else { return false };
    let is_killed = mode.borrow().is_running;
    if is_killed {
        let place = raise::script_location(lua, 0);
        let mut mode = mode.borrow_mut();
        mode.killed = Some(why);
        mode.killed_at = place;
    }
    // From now on every instruction fails, so that `pcall` cannot keep the script alive.
    let watcher = lua.app_data_ref::<Rc<Watch>>().map(|watcher| Rc::clone(&watcher));
    if is_killed
        && let Some(watcher) = watcher
        && let Err(error) = change_pace(lua, watcher, Pace::KILLED)
    {
        log::warning(&format!("Cannot interrupt a killed script immediately: {error}"));
    }
    is_killed
}

/// How often the instruction hook checks a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pace {
    hook_instructions: u32,
    hooks_per_tick: u32,
}

impl Pace {
    const NORMAL: Pace = Pace { hook_instructions: HOOK_INSTRUCTIONS, hooks_per_tick: HOOKS_PER_TICK };
    const KILLED: Pace = Pace { hook_instructions: 1, hooks_per_tick: 1 };

    /// The pace for a script that uses this much memory.
    fn of(bytes: usize) -> Pace {
        if bytes <= SMALL_HEAP_BYTES {
            return Pace::NORMAL;
        }
        let instructions = (HOOK_INSTRUCTIONS as usize * SMALL_HEAP_BYTES / bytes).max(HOOK_INSTRUCTIONS_MIN);
        Pace { hook_instructions: instructions as u32, hooks_per_tick: 1 }
    }
}

/// The state of the instruction hook.
struct Watch {
    /// Hook checks since the last tick.
    hook_calls: Cell<u32>,
    /// The memory in use when the script began. `collected` is the memory in use after the last completed garbage
    /// collection.
    before: Cell<usize>,
    collected: Cell<usize>,
}

/// Installs the hook that checks and suspends scripts at this pace.
fn watch(lua: &Lua, watcher: Rc<Watch>, pace: Pace) -> mlua::Result<()> {
    let triggers = HookTriggers::new().every_nth_instruction(pace.hook_instructions);
    lua.set_global_hook(triggers, move |lua, _| {
        let used = lua.used_memory().saturating_sub(watcher.before.get());
        watcher.hook_calls.set(watcher.hook_calls.get() + 1);
        if watcher.hook_calls.get() < pace.hooks_per_tick && used <= SMALL_HEAP_BYTES {
            return Ok(VmState::Continue);
        }
        watcher.hook_calls.set(0);
        let killed = |lua: &Lua| mode_of(lua).borrow().killed;
        if killed(lua).is_none() {
            // A call through Lua would fail at the limit of nested calls, where a script can stay for ever.
            machine::stand_still();
            adapt_pace_to_memory(lua)?;
        }
        let Some(why) = killed(lua) else {
            // Restore the normal check rate if memory use is low again. For high memory use, the tick has already
            // raised the rate.
            if used <= SMALL_HEAP_BYTES && pace != Pace::NORMAL {
                watch(lua, watcher.clone(), Pace::NORMAL)?;
            }
            return Ok(VmState::Continue);
        };
        // From now on every instruction fails, so that `pcall` cannot keep the script alive.
        change_pace(lua, watcher.clone(), Pace::KILLED)?;
        Err(mlua::Error::external(Raised::Table { err: why.into(), is_counted: false }))
    })
}

/// Raises the check rate if the script uses much memory, for example after a large allocation.
pub(super) fn adapt_pace_to_memory(lua: &Lua) -> mlua::Result<()> {
    let Some(watcher) = lua.app_data_ref::<Rc<Watch>>().map(|watcher| Rc::clone(&watcher)) else { return Ok(()) };
    let used = lua.used_memory().saturating_sub(watcher.before.get());
    let is_killed = mode_of(lua).borrow().killed.is_some();
    if used > SMALL_HEAP_BYTES && !is_killed { change_pace(lua, watcher, Pace::of(used)) } else { Ok(()) }
}

/// Changes the pace until the script ends. It applies to the running Lua coroutine and to those that it creates.
fn change_pace(lua: &Lua, watcher: Rc<Watch>, pace: Pace) -> mlua::Result<()> {
    mode_of(lua).borrow_mut().has_changed_pace = true;
    watch(lua, watcher, pace)
}

/// Runs some incremental garbage collection if much garbage may have accumulated. Lua's own collector waits until
/// memory use has doubled.
fn collect_incrementally(lua: &Lua, watcher: &Watch) {
    if lua.used_memory().saturating_sub(watcher.collected.get()) < GARBAGE_MIN {
        return;
    }
    run_collector_steps(lua, watcher);
}

/// Runs up to `COLLECT_STEPS` steps of the collector. Returns whether its cycle has ended or failed.
fn run_collector_steps(lua: &Lua, watcher: &Watch) -> bool {
    for _ in 0..COLLECT_STEPS {
        match lua.gc_step() {
            Ok(false) => {}
            Ok(true) => {
                watcher.collected.set(lua.used_memory());
                return true;
            }
            Err(_) => {
                log::warning("Lua garbage collection failed");
                return true;
            }
        }
    }
    false
}

/// Runs a full collection, yielding periodically. The second cycle frees the garbage that existed when the first began.
fn collect_all(lua: &Lua) -> mlua::Result<()> {
    for _ in 0..2 {
        let mut steps = 0;
        while !lua.gc_step()? {
            steps += 1;
            // Run the tick periodically, but skip it if memory is exhausted.
            if steps % COLLECT_STEPS == 0
                && let Ok(tick) = lua.named_registry_value::<Function>("russet.tick")
                && tick.call::<()>(()).is_err()
            {
                continue;
            }
        }
    }
    Ok(())
}

/// Prepares the state for a script that is about to start.
fn begin(lua: &Lua, mode: &SharedMode, watcher: &Watch) {
    watcher.before.set(lua.used_memory());
    mode.borrow_mut().is_running = true;
}

/// Resets the state for the next script.
fn finish(lua: &Lua, mode: &SharedMode, engine: &Parts, watcher: &Rc<Watch>, memory_max: usize) {
    // Clear the running state first, so that a kill in reply to a tick below cannot affect the next script.
    let was_watched_closely = mode.take().has_changed_pace;
    if was_watched_closely && let Err(error) = watch(lua, watcher.clone(), Pace::NORMAL) {
        log::warning(&format!("Cannot install the Lua hook that interrupts scripts: {error}"));
    }
    // Lua collects only at its own pace, so force a collection before one script's garbage starves the next script of
    // memory. Garbage may use at most half of the memory that live data leave free.
    let kept = watcher.collected.get();
    let garbage_max =
        kept.clamp(GARBAGE_SMALL_MAX, GARBAGE_MAX).min(memory_max.saturating_sub(kept) / 2).min(memory_max / 4);
    if lua.used_memory().saturating_sub(kept) > garbage_max {
        if collect_all(lua).is_err() {
            log::warning("Lua garbage collection failed for a script");
        }
        watcher.collected.set(lua.used_memory());
        resume_watching(engine);
    }
}

/// Makes garbage collection cycles checkpoints again, if a script has ended that by running out of memory or stack.
fn resume_watching(engine: &Parts) {
    if engine.resume_watching.call::<()>(()).is_err() {
        log::warning("Cannot watch the Lua garbage collector after a script");
    }
}

fn compile(lua: &Lua, engine: &Parts, slot: Slot, code: &[u8], kind: Kind) -> Option<Vec<u8>> {
    let name = if kind == Kind::Eval { "@user_script" } else { "@user_function" };
    let compiled = (|| engine.compile.call::<Value>((slot.0, lua.create_string(code)?, name)))();
    match compiled {
        Ok(Value::Nil) => None,
        Ok(Value::String(why)) => Some(why.as_bytes().to_vec()),
        Ok(_) => Some(Vec::new()),
        Err(error) => Some(text_of(lua, error)),
    }
}

fn run_script(lua: &Lua, mode: &SharedMode, engine: &Parts, run: &mut Arc<Run>) -> mlua::Result<End> {
    // Reading the count first spares a shared request the atomic write of `get_mut`.
    let args = if Arc::strong_count(run) == 1
        && let Some(unshared) = Arc::get_mut(run)
    {
        Cow::Owned(std::mem::take(&mut unshared.args))
    } else {
        Cow::Borrowed(&run.args)
    };
    let mut given = lua_calls::Invocation { slot: run.slot.0, keys: &run.keys, args };
    let is_resp3 = || mode.borrow().proto == Proto::Resp3;
    let list = |list: List<'_>| Some(End::Reply(convert::list_reply(&list, run.proto, is_resp3())?));
    engine.runner.invoke(&mut given, list, |returned| {
        let is_resp3 = is_resp3();
        match returned {
            Returned::Raised(value) => failure(&value, Some(&run.id)),
            Returned::Other(value) => convert::to_reply(lua, &value, run.proto, is_resp3),
            simple => End::Reply(convert::simple_reply(&simple, run.proto, is_resp3)),
        }
    })
}

fn load_library(lua: &Lua, mode: &SharedMode, engine: &Parts, code: &[u8]) -> mlua::Result<End> {
    mode.borrow_mut().is_loading = true;
    let (ok, value): (Value, Value) = engine.load.call((lua.create_string(code)?, "@user_function"))?;
    if ok == Value::Nil {
        let why = value.as_string().map(|why| why.as_bytes().to_vec()).unwrap_or_default();
        return Ok(End::Compiled(Some(why)));
    }
    if ok != Value::Boolean(true) {
        return Ok(failure(&value, None));
    }
    let registered = std::mem::take(&mut mode.borrow_mut().registered);
    Ok(End::Loaded(registered))
}

/// The result of a killed script, however it handled the error.
fn killed_result(mode: &SharedMode, id: Option<&[u8]>) -> Option<End> {
    let mode = mode.borrow();
    let place = mode.killed_at.as_ref().map(|(source, line)| (source.as_bytes(), *line));
    Some(End::Failed { line: with_source_location(mode.killed?.as_bytes(), place, id), is_counted: false })
}

/// The result of a script that raised this value. The error includes the script's id, if known.
fn failure(value: &Value, id: Option<&[u8]>) -> End {
    let field = |name: &str| value.as_table().and_then(|table| table.raw_get::<Value>(name).ok());
    let mut is_counted = false;
    let text = match (value, field("err")) {
        (_, Some(Value::String(err))) => {
            is_counted = field("ignore_error_stats_update") == Some(Value::Boolean(true));
            up_to_nul(&err.as_bytes()).to_vec()
        }
        (_, Some(Value::Integer(err))) => format_g(err as f64, 14).into_bytes(),
        (_, Some(Value::Number(err))) => format_g(err, 14).into_bytes(),
        (Value::String(text), _) => [b"ERR ".as_slice(), up_to_nul(&text.as_bytes())].concat(),
        _ => b"ERR unknown error".to_vec(),
    };
    let line = match (field("source"), field("line")) {
        (Some(Value::String(source)), Some(Value::Integer(line))) => {
            with_source_location(&text, Some((&source.as_bytes(), usize::try_from(line).unwrap_or(0))), id)
        }
        _ => text,
    };
    End::Failed { line, is_counted }
}

fn with_source_location(text: &[u8], place: Option<(&[u8], usize)>, id: Option<&[u8]>) -> Vec<u8> {
    let mut line = text.to_vec();
    if let (Some((source, at)), Some(id)) = (place, id) {
        line.extend_from_slice(b" script: ");
        line.extend_from_slice(id);
        line.extend_from_slice(b", on ");
        line.extend_from_slice(source);
        line.extend_from_slice(format!(":{at}.").as_bytes());
    }
    line
}

fn text_of(lua: &Lua, error: mlua::Error) -> Vec<u8> {
    match value_of(lua, Value::Error(Box::new(error))) {
        Ok(Value::String(text)) => text.as_bytes().to_vec(),
        Ok(Value::Table(table)) => {
            table.raw_get::<mlua::LuaString>("err").map_or_else(|_| Vec::new(), |err| err.as_bytes().to_vec())
        }
        _ => b"not enough memory".to_vec(),
    }
}

/// The result of a script whose error was not caught in Lua.
fn failed(lua: &Lua, error: mlua::Error) -> End {
    End::Failed { line: [b"ERR ".as_slice(), &text_of(lua, error)].concat(), is_counted: false }
}
