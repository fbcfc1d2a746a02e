//! All unsafe code of scripting: fast paths through Lua's C API, and the coroutine stacks that scripts run on.
//! Deliberately absent: error messages and rare cases, which fall back to the safe implementations. Called by
//! `scripting`.
#![allow(unsafe_code)]

pub(super) mod c_strings;
mod codec_limits;
pub(crate) mod lua_bounded;
pub(crate) mod lua_calls;
pub(crate) mod lua_json;
pub(crate) mod lua_lists;
pub(crate) mod lua_msgpack;
pub(super) mod lua_msgpack_pack;
pub(super) mod lua_sandbox;
pub(crate) mod lua_tables;
pub(crate) mod machine;

pub use machine::Exchange;

// Compiled by russet-native. The whole archive is linked because mlua, which calls it, follows this crate on the
// linker's command line.
#[link(name = "russet_lua", kind = "static", modifiers = "+whole-archive,-bundle")]
unsafe extern "C" {}
