//! Scripts and functions: the Lua engine with its libraries, the cache of scripts, the libraries of functions. The
//! engine suspends whenever a script needs the server, and its driver decides when to resume it. Deliberately absent:
//! commands, clients, replies to them, and the clock. Called by `dispatch`, `commands`.

mod api;
pub mod bit;
mod bounds;
pub mod cache;
pub mod cjson;
pub mod cmsgpack;
mod convert;
pub mod engine;
pub mod ffi;
pub mod functions;
mod msgpack_writer;
mod patterns;
mod raise;
mod random;
pub mod shebang;
pub mod structs;
mod tables;
#[cfg(test)]
mod tests;
pub mod user;
pub mod words;

pub use cache::{ScriptCache, Sha, Stay};
pub use engine::{Call, End, Engine, Kind, Repeated, Run, Slot, Step, Versions};
pub use functions::{Function, Libraries, Library};
pub use random::Random;
pub use shebang::{ScriptFlags, Shebang};
pub use words::Words;
