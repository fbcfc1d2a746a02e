//! What a script can change for later scripts: the random numbers, the options of `cjson` and the collector's settings.
//! Each ACL user has its own.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use mlua::{Lua, Result};

use super::cjson::{Options, SharedOptions};
use super::engine::Kind;
use super::ffi::lua_sandbox::{Tuning, replace_tuning};
use super::random::Random;

/// The scripting state of an ACL user. It is kept outside the Lua states, so that dropping it frees everything.
#[derive(Debug, Default)]
pub struct ScriptUser {
    random: Random,
    /// For each `Kind` of Lua state. Out of date while this user is that state's `CurrentUser`.
    saved: Mutex<[Saved; 2]>,
}

/// A user's settings in one Lua state.
#[derive(Debug, Default)]
struct Saved {
    /// The state's `CurrentUser::identity`. The state that replaces it after a flush starts with the defaults.
    state: Weak<()>,
    json: Options,
    tuning: Tuning,
}

impl ScriptUser {
    /// Creates a user whose scripts draw from `random`.
    pub fn new(random: Random) -> ScriptUser {
        ScriptUser { random, saved: Mutex::default() }
    }

    fn saved(&self) -> MutexGuard<'_, [Saved; 2]> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The user whose settings are in effect in a Lua state.
pub(super) struct CurrentUser {
    kind: Kind,
    identity: Arc<()>,
    user: RefCell<Arc<ScriptUser>>,
    json: SharedOptions,
    /// In effect only while a script runs: the collections between scripts serve all users.
    tuning: Cell<Tuning>,
    is_collector_changed: Cell<bool>,
}

impl CurrentUser {
    pub(super) fn new(kind: Kind, random: Random, json: SharedOptions) -> CurrentUser {
        CurrentUser {
            kind,
            identity: Arc::new(()),
            user: RefCell::new(Arc::new(ScriptUser::new(random))),
            json,
            tuning: Cell::default(),
            is_collector_changed: Cell::new(false),
        }
    }

    /// Saves the settings of the current user, and restores those of `user`.
    pub(super) fn switch_to(&self, user: Arc<ScriptUser>) -> Result<()> {
        let index = self.kind as usize;
        let state = Arc::downgrade(&self.identity);
        let current = Saved { state: state.clone(), json: self.json.get(), tuning: self.tuning.get() };
        self.user.borrow().saved()[index] = current;
        let mut next = std::mem::take(&mut user.saved()[index]);
        if !next.state.ptr_eq(&state) {
            next = Saved::default();
        }
        self.user.replace(user);
        self.tuning.set(next.tuning);
        self.json.set(next.json)
    }

    pub(super) fn with_random<R>(&self, body: impl FnOnce(&Random) -> R) -> R {
        body(&self.user.borrow().random)
    }

    /// Applies the user's settings to the collector, before a script starts.
    pub(super) fn tune_collector(&self, lua: &Lua) {
        if self.tuning.get() != Tuning::default() {
            replace_tuning(lua, self.tuning.get());
            self.note_collector_change();
        }
    }

    /// Records that the running script may stop the collector or change its settings.
    pub(super) fn note_collector_change(&self) {
        self.is_collector_changed.set(true);
    }

    /// Restarts the collector with its default settings, after a script has ended.
    pub(super) fn reset_collector(&self, lua: &Lua) {
        if self.is_collector_changed.take() {
            self.tuning.set(replace_tuning(lua, Tuning::default()));
            lua.gc_restart();
        }
    }
}
