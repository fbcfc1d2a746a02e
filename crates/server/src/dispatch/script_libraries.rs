//! Libraries of functions. Loading a library runs its code once, which registers its functions.

use crate::base::shown::shown;
use crate::keyspace::{Keyspace, OnExisting};
use crate::replication::Feature;
use crate::scripting::{End, Engine, Kind, Libraries, Registration, Step, library_of, parse_metadata};
use crate::state::{Freeing, Scripting, Server};

/// Microseconds that the code of a library may run when it is loaded. Redis sets no limit for FUNCTION RESTORE, so an
/// infinite loop hangs Redis forever.
const LOAD_US: u64 = 500_000;
/// The limit for a library from a file or another server. A library that was accepted once must not be lost, or keep
/// the server from starting, because the machine is slower or busier than it was then.
const REPLAYED_LOAD_US: u64 = 10_000_000;

/// What FUNCTION RESTORE does with existing libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLibrary {
    /// Existing libraries stay. A library of the same name is an error.
    Append,
    /// A library of the same name is replaced.
    Replace,
    /// All existing libraries are removed.
    Flush,
}

const NO_MEMORY: &str = "There is no memory for a Lua state";

/// Adds a library. Returns its name.
///
/// # Errors
/// The error of FUNCTION LOAD.
pub fn add_library(server: &mut Server, code: &[u8], replace: bool) -> Result<Vec<u8>, String> {
    let (name, lua) = parse_metadata(code)?;
    server.keyspace.unsynced.change_libraries();
    if !replace && server.scripting.libraries.get(&name).is_some() {
        return Err(format!("Library '{}' already exists", shown(&name)));
    }
    if server.lua_engine(Kind::Functions).is_none() {
        return Err(NO_MEMORY.to_owned());
    }
    let Some(mut engine) = server.scripting.functions.take() else { return Err(NO_MEMORY.to_owned()) };
    let mut libraries = std::mem::take(&mut server.scripting.libraries);
    let result = add_to(server, &mut engine, &mut libraries, (&name, code, lua));
    server.scripting.libraries = libraries;
    server.scripting.functions = Some(engine);
    result.map(|()| name)
}

/// Adds a library from a data file.
///
/// # Errors
/// If the library cannot be added.
pub(crate) fn add_library_of_file(server: &mut Server, code: &[u8], on_existing: OnExisting) -> Result<(), String> {
    add_library(server, code, on_existing == OnExisting::Replace).map(drop)
}

/// Adds a library to `libraries`. `name` is the library's name, `code` its full source, and `lua` the source after the
/// `#!` line.
fn add_to(
    server: &Server,
    engine: &mut Engine,
    libraries: &mut Libraries,
    (name, code, lua): (&[u8], &[u8], &[u8]),
) -> Result<(), String> {
    let registered = load(server, engine, lua)?;
    let taken = registered.iter().find(|function| libraries.has_function_elsewhere(&function.name, name));
    if let Some(function) = taken {
        return Err(format!("Function {} already exists", shown(&function.name)));
    }
    if registered.iter().any(|function| function.is_replacement) {
        check_replicas_replace_functions(server)?;
    }
    let slots = engine.adopt(registered.len());
    if let Some(old) = libraries.insert(library_of(name, code, registered, slots)) {
        for function in &old.functions {
            engine.forget(function.slot);
        }
    }
    Ok(())
}

/// Refuses a client's library that registers a function twice, if a replica would fail to load it. The releases of
/// Redis and Russet that accept such a library are those that have native bitmaps.
fn check_replicas_replace_functions(server: &Server) -> Result<(), String> {
    if server.is_replica() || server.persistence.loading.is_some() {
        return Ok(());
    }
    let subject = "A second registration of a function";
    let result = server.replication_state.older_replicas.check(Feature::Bitmaps, subject);
    result.map_err(|error| error.to_string().trim_start_matches("ERR ").to_owned())
}

/// Removes all libraries.
pub fn flush_libraries(scripting: &mut Scripting, keyspace: &mut Keyspace, freeing: Freeing) {
    replace_all(scripting, keyspace, Libraries::default(), None, freeing);
}

/// Replaces all libraries, and the Lua state that holds their functions.
fn replace_all(
    scripting: &mut Scripting,
    keyspace: &mut Keyspace,
    libraries: Libraries,
    engine: Option<Box<Engine>>,
    freeing: Freeing,
) {
    keyspace.unsynced.change_libraries();
    let old = std::mem::replace(&mut scripting.libraries, libraries);
    let count = freeing.count(old.function_count());
    let old_engine = std::mem::replace(&mut scripting.functions, engine);
    let bytes = old_engine.as_deref().map_or(0, Engine::allocated_bytes) + old.bytes();
    keyspace.garbage.push_sized((old_engine, old), count, bytes);
}

/// Adds serialised libraries: all of them or none.
///
/// # Errors
/// The error of FUNCTION RESTORE.
pub fn restore_libraries(server: &mut Server, codes: &[Vec<u8>], on_library: OnLibrary) -> Result<(), String> {
    server.keyspace.unsynced.change_libraries();
    let parsed: Vec<(Vec<u8>, &[u8], &[u8])> = codes
        .iter()
        .map(|code| parse_metadata(code).map(|(name, lua)| (name, code.as_slice(), lua)))
        .collect::<Result<_, _>>()?;
    // The retained and the new libraries are loaded into a new Lua state, which replaces the old state only if all of
    // them load.
    let mut stays = Vec::new();
    if on_library != OnLibrary::Flush {
        for library in server.scripting.libraries.iter() {
            if !parsed.iter().any(|(name, ..)| *name == library.name) {
                stays.push(library.code.clone());
            } else if on_library == OnLibrary::Append {
                return Err(format!("Library {} already exists", shown(&library.name)));
            }
        }
    }
    let mut engine = server.new_engine(Kind::Functions).ok_or(NO_MEMORY)?;
    let mut libraries = Libraries::default();
    for code in &stays {
        let (name, lua) = parse_metadata(code)?;
        add_to(server, &mut engine, &mut libraries, (&name, code, lua))?;
    }
    for (name, code, lua) in &parsed {
        add_to(server, &mut engine, &mut libraries, (name, code, lua))?;
    }
    replace_all(&mut server.scripting, &mut server.keyspace, libraries, Some(engine), Freeing::Sync);
    Ok(())
}

/// Loads a library's code into a Lua state. Returns the functions that it registers. They can be called once the caller
/// has adopted them.
///
/// # Errors
/// The error of FUNCTION LOAD.
fn load(server: &Server, engine: &mut Engine, code: &[u8]) -> Result<Vec<Registration>, String> {
    let is_replayed = server.persistence.loading.is_some() || server.keyspace.is_replaying();
    let load_us = if is_replayed { REPLAYED_LOAD_US } else { LOAD_US };
    let start = server.host.mono_us();
    let mut step = engine.load(code);
    loop {
        step = match step {
            Step::Tick if server.host.mono_us().saturating_sub(start) > load_us => {
                engine.kill("ERR FUNCTION LOAD timeout")
            }
            Step::Tick => engine.proceed(),
            Step::Call(call) => engine.answer(call.exchange),
            Step::MayCall(_) => engine.permit(Ok(false)),
            Step::End(End::Loaded(registered)) if registered.is_empty() => {
                return Err("No functions registered".to_owned());
            }
            Step::End(End::Loaded(registered)) => return Ok(registered),
            Step::End(End::Compiled(Some(why))) => return Err(format!("Error compiling function: {}", shown(&why))),
            Step::End(End::Failed { line, .. }) => {
                return Err(format!("Error registering functions: {}", shown(&line)));
            }
            Step::End(_) => return Err("Error registering functions".to_owned()),
        };
    }
}
