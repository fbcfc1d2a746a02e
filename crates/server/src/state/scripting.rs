//! The server's scripting state: the cached scripts, the Lua states, and the running script.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::acl::{Acl, DEFAULT_USER};
use crate::base::{CommitEpoch, Now, PropagationOffset, Slot};
use crate::config::Config;
use crate::keyspace::{DbIndex, LAZYFREE_EFFORT_MIN};
use crate::resp::output::Mark;
use crate::resp::{Output, Proto};
use crate::scripting::{
    Engine, Globals, Kind, Libraries, Random, Run, ScriptCache, ScriptFlags, ScriptUser, Sha, Step, Versions, Words,
};
use crate::state::client::Fieldsets;

use super::client::{ClientFlags, ClientId, QueuedCommand};
use super::propagation::Unit;
use super::table::CommandId;
use super::{REDIS_VERSION, Server};

/// A client's request to run a script, which is already found and compiled.
#[derive(Clone, Debug)]
pub struct ScriptRequest {
    /// The kind of script: EVAL's or FCALL's.
    pub kind: Kind,
    /// The script itself.
    pub run: Arc<Run>,
    /// The flags that the script declares; None for an EVAL script without a `#!` line.
    pub flags: Option<ScriptFlags>,
    /// Was the script called by a read-only command, such as EVAL_RO?
    pub by_read_only: bool,
    /// Whether the error of a killed script has Redis's or Valkey's wording.
    pub words: Words,
    /// The script's digest, if it can be evicted from the cache when unused.
    pub touched: Option<Sha>,
}

/// The rest of an EXEC that a script interrupted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remaining {
    /// Commands that are not executed yet.
    pub(crate) queue: std::collections::VecDeque<QueuedCommand>,
    /// The EXEC request as it was sent.
    pub(crate) argv: Vec<Vec<u8>>,
    /// The command number of EXEC.
    pub(crate) exec: Option<CommandId>,
    /// Where the reply of EXEC begins in the client's output.
    pub(crate) position: u64,
    /// When the first of its commands began.
    pub(crate) begun_us: u64,
}

/// The client's state before its script began, to be restored at the end.
#[derive(Debug)]
pub(crate) struct ClientBefore {
    pub(crate) db: DbIndex,
    pub(crate) proto: Proto,
    pub(crate) flags: ClientFlags,
    pub(crate) out: Output,
    /// A script has fieldsets of its own, which end with it.
    pub(crate) fieldsets: Option<Box<Fieldsets>>,
}

/// State that is saved when a command starts, and is needed to complete the command after its script has finished.
#[derive(Clone, Debug)]
pub struct CallBefore {
    pub(crate) id: CommandId,
    pub argv: Vec<Vec<u8>>,
    pub(crate) db: DbIndex,
    pub(crate) start_us: u64,
    pub(crate) out_bytes: usize,
    pub(crate) position: u64,
    pub(crate) offset: PropagationOffset,
}

/// The running script.
pub struct Running {
    /// The client's request.
    pub request: Box<ScriptRequest>,
    /// Its Lua state.
    pub(crate) engine: Box<Engine>,
    /// The client that sent it.
    pub client: ClientId,
    /// The client's state before the script began.
    pub(crate) before: ClientBefore,
    /// The frozen time that the script sees.
    pub(crate) now: Now,
    /// When the script began, by the monotonic clock.
    pub started_us: u64,
    /// In a cluster, the slot of the script's first key.
    pub(crate) slot: Option<Slot>,
    /// Is the script forbidden to write?
    pub(crate) is_read_only: bool,
    /// Was memory exhausted when the script began?
    pub(crate) is_out_of_memory: bool,
    /// Whether the script has called a write command.
    pub has_written: bool,
    /// Whether the script has run long enough that other clients get BUSY errors.
    pub(crate) is_slow: bool,
    /// Why the script must end, if it was killed.
    pub killed: Option<&'static str>,
    /// Whether the Lua state has been notified of the kill. Its garbage collection may take a while, and runs in time
    /// slices like the script itself.
    pub(crate) is_told: bool,
    /// What the Lua state does next.
    pub(crate) step: Step,
    /// The command that runs the script. It completes when the script finishes.
    pub call: Option<CallBefore>,
    /// The rest of the transaction that the script belongs to.
    pub(crate) remaining: Option<Remaining>,
    /// The propagation unit (atomic group of commands) that was open when the script was suspended.
    pub(crate) unit: Option<Unit>,
    /// The latest commit epoch whose writes the script may have seen.
    pub(crate) seen: CommitEpoch,
    /// Has the script's client disconnected?
    pub is_orphan: bool,
}

/// The scripts, the libraries and their Lua states.
#[derive(Default)]
pub struct Scripting {
    /// The globals of new Lua states.
    pub(crate) globals: Globals,
    /// The scripts of EVAL and SCRIPT LOAD.
    pub scripts: ScriptCache,
    /// The libraries of FUNCTION LOAD.
    pub libraries: Libraries,
    /// The Lua state of EVAL. None if it has not been created yet, or if an EVAL script is running in it.
    pub eval: Option<Box<Engine>>,
    /// The Lua state of functions. None if it has not been created yet, or if a function is running in it.
    pub functions: Option<Box<Engine>>,
    /// A long-running script that is suspended between time slices, so that the event loop can respond to other
    /// clients.
    pub parked: Option<Box<Running>>,
    /// Whether the script that called the running command is read-only. Meaningful only while `Keyspace::for_script` is
    /// set.
    pub is_caller_read_only: bool,
    /// The default user's state of `math.random`, which continues from script to script.
    pub(crate) random: Random,
    /// The number of scripts that were evicted from the cache.
    pub evicted_scripts: u64,
    pub(crate) users: ScriptUsers,
    /// Where the running script's reply begins in its client's output, once a part of it has been written.
    pub(crate) reply_start: Option<Mark>,
}

/// The scripting state of the ACL users that have run a script, by name.
#[derive(Debug, Default)]
pub(crate) struct ScriptUsers(BTreeMap<Vec<u8>, Arc<ScriptUser>>);

impl ScriptUsers {
    /// Makes `engine` run its next script as the named user. `default_random` is the default user's generator.
    pub(crate) fn select(&mut self, engine: &mut Engine, name: &[u8], default_random: &Random) {
        if let Some(user) = self.0.get(name) {
            engine.switch_user(user);
            return;
        }
        let random = if name == DEFAULT_USER { default_random.clone() } else { Random::default() };
        let user = Arc::new(ScriptUser::new(random));
        engine.switch_user(&user);
        self.0.insert(name.to_vec(), user);
    }

    /// Drops the state of deleted users. The empty name belongs to the master's stream and to files, and stays.
    pub(crate) fn remove_deleted(&mut self, acl: &Acl) {
        self.0.retain(|name, _| name.is_empty() || acl.user(name).is_some());
    }
}

/// The memory of scripting, in bytes: that of the Lua states, and that of the server's own copies of scripts and
/// libraries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptMemory {
    pub(crate) eval_vm: usize,
    pub(crate) functions_vm: usize,
    pub eval: usize,
    pub functions: usize,
}

/// The memory limit of a Lua state in bytes, or half of the machine's memory if that is less. It bounds the data that a
/// single Lua instruction can traverse, and the garbage that can accumulate between two collection cycles. Other
/// clients are served between those cycles.
const MEMORY_MAX: usize = 1 << 30;

impl Scripting {
    /// The field that holds the Lua state of this kind.
    pub(crate) fn engine(&mut self, kind: Kind) -> &mut Option<Box<Engine>> {
        match kind {
            Kind::Eval => &mut self.eval,
            Kind::Functions => &mut self.functions,
        }
    }

    /// The memory of all Lua states and sources, for the account of scripts.
    #[inline]
    pub(crate) fn allocated_bytes(&self) -> usize {
        let of = |engine: Option<&Engine>| engine.map_or(0, Engine::allocated_bytes);
        let parked = of(self.parked.as_ref().map(|running| &*running.engine));
        // Allocator size classes add less than 25% to the memory of the sources.
        let sources = (self.scripts.bytes() + self.libraries.bytes()) / 4 * 5;
        of(self.eval.as_deref()) + of(self.functions.as_deref()) + parked + sources
    }

    /// Bytes that scripts and functions take.
    pub fn memory(&self) -> ScriptMemory {
        let of = |engine: &Option<Box<Engine>>| engine.as_ref().map_or(0, |engine| engine.used_memory());
        ScriptMemory {
            eval_vm: of(&self.eval),
            functions_vm: of(&self.functions),
            eval: self.scripts.bytes(),
            functions: self.libraries.bytes(),
        }
    }
}

/// The mode of a script flush (SYNC or ASYNC). A background thread frees the scripts in both modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeing {
    /// To the client, the flush appears complete before the reply.
    Sync,
    /// The scripts are freed later, and count as pending lazy-free objects until then.
    Async,
}

impl Freeing {
    /// Parses the SYNC or ASYNC argument of a FLUSH command. Without an argument, returns the configured default. None
    /// if the argument is unknown.
    pub fn of(server: &Server, word: Option<&[u8]>) -> Option<Freeing> {
        match word {
            None if server.config.lazyfree_lazy_user_flush => Some(Freeing::Async),
            None => Some(Freeing::Sync),
            Some(word) if word.eq_ignore_ascii_case(b"sync") => Some(Freeing::Sync),
            Some(word) if word.eq_ignore_ascii_case(b"async") => Some(Freeing::Async),
            Some(_) => None,
        }
    }

    /// The number of lazily freed objects that a flushed Lua state counts as, given the number of its scripts or
    /// functions.
    pub fn count(self, scripts: usize) -> u64 {
        if self == Freeing::Async && scripts > LAZYFREE_EFFORT_MIN { scripts as u64 + 1 } else { 0 }
    }
}

impl Server {
    /// A fresh Lua state. None if there is no memory for it.
    pub(crate) fn new_engine(&mut self, kind: Kind) -> Option<Box<Engine>> {
        self.scripting.new_engine(kind, self.memory.process_limit)
    }

    /// See `Scripting::lua_engine`.
    pub(crate) fn lua_engine(&mut self, kind: Kind) -> Option<&mut Engine> {
        self.scripting.lua_engine(kind, self.memory.process_limit)
    }
}

impl Scripting {
    /// No scripts or libraries, and no Lua state yet.
    pub fn new(config: &Config) -> Scripting {
        let globals = if config.lua_enable_deprecated_api { Globals::WithDeprecated } else { Globals::Standard };
        Scripting { globals, ..Scripting::default() }
    }

    fn new_engine(&self, kind: Kind, process_limit: usize) -> Option<Box<Engine>> {
        let memory_max = if process_limit == 0 { MEMORY_MAX } else { MEMORY_MAX.min(process_limit / 2) };
        let versions = Versions { redis: REDIS_VERSION, server: env!("CARGO_PKG_VERSION"), server_name: "russet" };
        Engine::new(kind, memory_max, versions, self.globals, self.random.clone()).map(Box::new)
    }

    /// The Lua state of this kind, created on first use. None if there is no memory for it.
    pub fn lua_engine(&mut self, kind: Kind, process_limit: usize) -> Option<&mut Engine> {
        if self.engine(kind).is_none() {
            *self.engine(kind) = self.new_engine(kind, process_limit);
        }
        self.engine(kind).as_deref_mut()
    }
}
