//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

use std::sync::Arc;

use crate::scripting::engine::Engine;

pub use crate::scripting::user::ScriptUser;

/// See `Engine::switch_user`.
#[inline]
pub fn switch_user(engine: &mut Engine, user: &Arc<ScriptUser>) {
    engine.switch_user(user);
}

/// Collects some of the garbage of a Lua state that has been idle since the previous call.
pub fn collect_idle_garbage(engine: &mut Engine) {
    engine.collect_if_idle();
}

/// See `Engine::take_reply_part`.
pub fn take_reply_part(engine: &mut Engine) -> Option<Vec<u8>> {
    engine.take_reply_part()
}
