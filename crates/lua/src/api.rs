//! The script API beyond standard Lua: `redis` and `server`, the libraries, and bounded versions of `string` functions.

use std::rc::Rc;

use mlua::{Function, Lua, MultiValue, Result, Table, Value};

use super::ffi::lua_bounded::{self, Kind};
use super::ffi::{Exchange, lua_sandbox, lua_tables};
use crate::base::Texts;
use crate::base::log::{self, Level};
use crate::base::sha::sha1_hex;
use crate::base::shown::shown;
use crate::resp::Proto;

use super::cjson::SharedOptions;
use super::engine::{Call, Registration, Repeated, Versions, mode_of};
use super::raise::{self, Raised, error_table, fail_table, integer_arg, number_arg, string_arg};
use super::random::Random;
use super::user::CurrentUser;
use super::words::Words;
use super::{bit, bounds, cjson, cmsgpack, convert, functions, patterns, structs, tables};

const REPL_AOF: i64 = 1;
const REPL_REPLICA: i64 = 2;

/// The table of native functions that is passed to the prelude.
pub(super) fn natives(lua: &Lua, versions: Versions, user: &Rc<CurrentUser>, json: &SharedOptions) -> Result<Table> {
    let native = lua.create_table()?;
    native.raw_set("value_of", lua.create_function(raise::value_of)?)?;
    native.raw_set("freeze", lua.create_function(|lua, table: Table| lua_sandbox::freeze(lua, &table))?)?;
    native.raw_set("wrap", lua.create_function(|lua, (target, convert)| lua_sandbox::wrap(lua, target, convert))?)?;
    native.raw_set("pause", lua.create_function(|lua, (): ()| bounds::pause(lua))?)?;
    native.raw_set("where", lua.create_function(|lua, (): ()| Ok(raise::script_location(lua, 1).unzip()))?)?;
    let current = user.clone();
    let random = move |lua: &Lua, args: MultiValue| current.with_random(|random| random_number(lua, &args, random));
    native.raw_set("random", lua.create_function(random)?)?;
    let current = user.clone();
    let randomseed = move |lua: &Lua, args: MultiValue| {
        let seed = integer_arg(lua, &args, 0)?;
        current.with_random(|random| random.seed(seed as u64));
        Ok(())
    };
    native.raw_set("randomseed", lua.create_function(randomseed)?)?;
    let current = user.clone();
    let note_collector_change = move |_: &Lua, (): ()| {
        current.note_collector_change();
        Ok(())
    };
    native.raw_set("note_collector_change", lua.create_function(note_collector_change)?)?;
    native.raw_set("string", patterns::library(lua)?)?;
    let own: Function = lua.globals().raw_get::<Table>("table")?.raw_get("concat")?;
    native.raw_set("concat", lua_bounded::bounded(lua, Kind::Concat, own, lua.create_function(tables::concat)?)?)?;
    native.raw_set("sorting", lua.create_function(lua_tables::sorting)?)?;
    native.raw_set("insertion", lua.create_function(lua_tables::insertion)?)?;
    native.raw_set("removing", lua.create_function(lua_tables::removing)?)?;
    native.raw_set("bit", bit::library(lua)?)?;
    native.raw_set("struct", structs::library(lua)?)?;
    native.raw_set("cmsgpack", cmsgpack::library(lua)?)?;
    native.raw_set("cjson", cjson::library_with(lua, json)?)?;
    for words in [Words::Redis, Words::Valkey] {
        native.raw_set(words.table(), commands(lua, versions, words)?)?;
        native.raw_set(format!("{}_loading", words.table()), loading(lua, versions, words)?)?;
    }
    Ok(native)
}

/// Implements `math.random`.
fn random_number(lua: &Lua, args: &MultiValue, random: &Random) -> Result<f64> {
    let max = f64::from(i32::MAX);
    // Draw the number first, so that the generator advances even if the arguments are invalid.
    let part = (random.next() % (i32::MAX as u64)) as f64 / max;
    let (low, high) = match args.len() {
        0 => (None, 0.0),
        1 => (Some(1.0), number_arg(lua, args, 0)?.trunc()),
        2 => (Some(number_arg(lua, args, 0)?.trunc()), number_arg(lua, args, 1)?.trunc()),
        _ => return raise::fail(lua, "wrong number of arguments"),
    };
    if let Some(low) = low
        && low > high
    {
        return raise::bad_argument(lua, args.len(), "interval is empty");
    }
    Ok(low.map_or(part, |low| (part * (high - low + 1.0)).floor() + low))
}

fn constants(lua: &Lua, table: &Table, versions: Versions, words: Words) -> Result<()> {
    for (level, name) in ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"].into_iter().enumerate() {
        table.raw_set(name, level)?;
    }
    let number = |version: &str| {
        version.split('.').take(3).fold(0u32, |sum, part| sum * 256 + part.parse::<u32>().unwrap_or_default())
    };
    table.raw_set("REDIS_VERSION", versions.redis)?;
    table.raw_set("REDIS_VERSION_NUM", number(versions.redis))?;
    table.raw_set("SERVER_NAME", versions.server_name)?;
    table.raw_set("SERVER_VERSION", versions.server)?;
    table.raw_set("SERVER_VERSION_NUM", number(versions.server))?;
    table.raw_set("log", lua.create_function(move |lua, args: MultiValue| write_log(lua, &args, words))?)
}

/// The API available to a library while it is being loaded.
fn loading(lua: &Lua, versions: Versions, words: Words) -> Result<Table> {
    let table = lua.create_table()?;
    constants(lua, &table, versions, words)?;
    let register = move |lua: &Lua, args: MultiValue| register_function(lua, &args, words);
    table.raw_set("register_function", lua.create_function(register)?)?;
    Ok(table)
}

/// Builds the `redis` or `server` table, without the functions that call into the server.
fn commands(lua: &Lua, versions: Versions, words: Words) -> Result<Table> {
    let table = lua.create_table()?;
    constants(lua, &table, versions, words)?;
    let flags = [("NONE", 0), ("AOF", REPL_AOF), ("SLAVE", REPL_REPLICA), ("REPLICA", REPL_REPLICA)];
    for (name, flag) in flags.into_iter().chain([("ALL", REPL_AOF | REPL_REPLICA)]) {
        table.raw_set(format!("REPL_{name}"), flag)?;
    }
    table.raw_set("error_reply", lua.create_function(|lua, args: MultiValue| single_field(lua, &args, "err"))?)?;
    table.raw_set("status_reply", lua.create_function(|lua, args: MultiValue| single_field(lua, &args, "ok"))?)?;
    table.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    table.raw_set("setresp", lua.create_function(move |lua, args: MultiValue| set_resp(lua, &args, words))?)?;
    table.raw_set("set_repl", lua.create_function(move |lua, args: MultiValue| set_repl(lua, &args, words))?)?;
    table.raw_set("replicate_commands", lua.create_function(|_, _: MultiValue| Ok(true))?)?;
    table.raw_set("breakpoint", lua.create_function(|_, _: MultiValue| Ok(false))?)?;
    table.raw_set("debug", lua.create_function(|_, _: MultiValue| Ok(()))?)?;
    Ok(table)
}

fn single_field(lua: &Lua, args: &MultiValue, field: &str) -> Result<Table> {
    let (Some(Value::String(text)), 1) = (args.front(), args.len()) else {
        return error_table(lua, b"ERR wrong number or type of arguments", false);
    };
    if field == "ok" {
        let table = lua.create_table()?;
        table.raw_set(field, text)?;
        return Ok(table);
    }
    let text = text.as_bytes();
    let line = convert::up_to_nul(text.strip_prefix(b"-").unwrap_or(&text));
    let (code, message) = match memchr::memchr(b' ', line) {
        Some(at) => (&line[..at], &line[at + 1..]),
        None => (b"ERR".as_slice(), line),
    };
    let is_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let start = message.iter().position(|byte| !is_end(byte)).unwrap_or(message.len());
    let end = message.iter().rposition(|byte| !is_end(byte)).map_or(start, |last| last + 1);
    error_table(lua, &[code, b" ", &message[start..end]].concat(), false)
}

fn sha1hex(lua: &Lua, args: MultiValue) -> Result<mlua::LuaString> {
    if args.len() != 1 {
        return fail_table("ERR wrong number of arguments");
    }
    let text = match args.front() {
        Some(Value::String(_) | Value::Integer(_) | Value::Number(_)) => string_arg(lua, &args, 0)?.as_bytes().to_vec(),
        _ => Vec::new(),
    };
    lua.create_string(sha1_hex(&text))
}

/// Coerces a value to a number, truncated towards zero.
fn whole_number(lua: &Lua, value: Option<&Value>) -> Result<Option<i64>> {
    Ok(match value {
        Some(value @ (Value::Integer(_) | Value::Number(_) | Value::String(_))) => {
            // NaN becomes `i64::MIN`.
            lua.coerce_number(value.clone())?.map(|number| if number.is_nan() { i64::MIN } else { number as i64 })
        }
        _ => None,
    })
}

fn set_resp(lua: &Lua, args: &MultiValue, words: Words) -> Result<()> {
    if args.len() != 1 {
        return fail_table(format!("ERR {}.setresp() requires one argument.", words.table()));
    }
    let proto = match whole_number(lua, args.front())? {
        Some(2) => Proto::Resp2,
        Some(3) => Proto::Resp3,
        _ => return fail_table("ERR RESP version must be 2 or 3."),
    };
    mode_of(lua).borrow_mut().proto = proto;
    Ok(())
}

fn set_repl(lua: &Lua, args: &MultiValue, words: Words) -> Result<()> {
    if args.len() != 1 {
        return fail_table(format!("ERR {}.set_repl() requires one argument.", words.table()));
    }
    let flags = whole_number(lua, args.front())?.unwrap_or(0);
    if flags & !(REPL_AOF | REPL_REPLICA) != 0 {
        return fail_table("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    }
    mode_of(lua).borrow_mut().repeated = match (flags & REPL_AOF != 0, flags & REPL_REPLICA != 0) {
        (true, true) => Repeated::Everywhere,
        (true, false) => Repeated::InFile,
        (false, true) => Repeated::OnReplicas,
        (false, false) => Repeated::Nowhere,
    };
    Ok(())
}

fn write_log(lua: &Lua, args: &MultiValue, words: Words) -> Result<()> {
    if args.len() < 2 {
        return fail_table(format!("ERR {}.log() requires two arguments or more.", words.table()));
    }
    let Some(level) = whole_number(lua, args.front())? else {
        return fail_table("ERR First argument must be a number (log level).");
    };
    let level = match level {
        0 => Level::Debug,
        1 => Level::Verbose,
        2 => Level::Notice,
        3 => Level::Warning,
        _ => return fail_table("ERR Invalid log level."),
    };
    let mut parts = Vec::new();
    for index in 1..args.len() {
        if let Some(Value::String(_) | Value::Integer(_) | Value::Number(_)) = args.get(index) {
            parts.push(shown(&string_arg(lua, args, index)?.as_bytes()));
        }
    }
    log::log(level, &parts.join(" "));
    Ok(())
}

/// Builds a command call from these Lua arguments.
pub(super) fn call_of(lua: &Lua, args: &MultiValue, words: Words) -> Result<Call> {
    if args.is_empty() {
        return fail_table(words.no_argument());
    }
    let mut argv = Texts::default();
    let built_max = bounds::built_max(lua);
    for arg in args {
        match arg {
            Value::String(text) => argv.push(&text.as_bytes()),
            Value::Integer(number) => argv.push(&convert::number_text(*number as f64)),
            Value::Number(number) => argv.push(&convert::number_text(*number)),
            _ => return fail_table(words.bad_argument()),
        }
        if argv.total_bytes() > built_max {
            return fail_table("ERR The arguments of the command are too long");
        }
    }
    let mode = mode_of(lua);
    let proto = mode.borrow().proto;
    let repeated = mode.borrow().repeated;
    Ok(Call { exchange: Box::new(Exchange { argv, reply: Vec::new() }), proto, repeated, words })
}

/// Converts an error that occurred before a command ran to a return value, as `pcall` requires.
pub(super) fn caught(lua: &Lua, error: mlua::Error) -> Result<Value> {
    match error.downcast_ref::<Raised>() {
        Some(Raised::Table { err, is_counted }) => Ok(Value::Table(error_table(lua, err, *is_counted)?)),
        _ => Err(error),
    }
}

/// Implements `redis.register_function`, which takes either a name and a callback, or a table of named arguments.
fn register_function(lua: &Lua, args: &MultiValue, words: Words) -> Result<()> {
    let table = words.table();
    if !mode_of(lua).borrow().is_loading {
        return fail_table(format!("ERR {table}.register_function can only be called on FUNCTION LOAD command"));
    }
    let mut registration = Registration { words, ..Registration::default() };
    let callback = match (args.len(), args.front(), args.get(1)) {
        (1, Some(Value::Table(named)), _) => named_arguments(lua, named, &mut registration)?,
        (1, ..) => {
            return fail_table(format!(
                "ERR calling {table}.register_function with a single argument is only applicable to Lua table \
                 (representing named arguments)."
            ));
        }
        (2, Some(name), callback) => {
            let Some(name) = text_of(lua, name)? else {
                return fail_table(format!("ERR first argument to {table}.register_function must be a string"));
            };
            registration.name = name;
            match callback {
                Some(Value::Function(callback)) => callback.clone(),
                _ => return fail_table(format!("ERR second argument to {table}.register_function must be a function")),
            }
        }
        _ => return fail_table(format!("ERR wrong number of arguments to {table}.register_function")),
    };
    if !functions::is_valid_name(&registration.name) {
        return fail_table(format!("ERR {}", functions::BAD_NAME));
    }
    let register: Function = lua.named_registry_value("russet.register")?;
    let position: usize = register.call((lua.create_string(&registration.name)?, callback))?;
    let mode = mode_of(lua);
    let registered = &mut mode.borrow_mut().registered;
    match registered.get_mut(position - 1) {
        Some(earlier) => *earlier = Registration { is_replacement: true, ..registration },
        None => registered.push(registration),
    }
    Ok(())
}

fn text_of(lua: &Lua, value: &Value) -> Result<Option<Vec<u8>>> {
    match value {
        Value::String(_) | Value::Integer(_) | Value::Number(_) => {
            Ok(lua.coerce_string(value.clone())?.map(|text| text.as_bytes().to_vec()))
        }
        _ => Ok(None),
    }
}

fn named_arguments(lua: &Lua, named: &Table, registration: &mut Registration) -> Result<Function> {
    let table = registration.words.table();
    let mut has_name = false;
    let mut callback = None;
    for pair in named.pairs::<Value, Value>() {
        let (name, value) = pair?;
        let Some(name) = text_of(lua, &name)? else {
            return fail_table(format!("ERR named argument key given to {table}.register_function is not a string"));
        };
        match (name.to_ascii_lowercase().as_slice(), value) {
            (b"function_name", name) => {
                let Some(name) = text_of(lua, &name)? else {
                    return fail_table(format!(
                        "ERR function_name argument given to {table}.register_function must be a string"
                    ));
                };
                registration.name = name;
                has_name = true;
            }
            (b"description", text) => {
                let Some(text) = text_of(lua, &text)? else {
                    return fail_table(format!(
                        "ERR description argument given to {table}.register_function must be a string"
                    ));
                };
                registration.description = Some(text);
            }
            (b"callback", Value::Function(function)) => callback = Some(function),
            (b"callback", _) => {
                return fail_table(format!(
                    "ERR callback argument given to {table}.register_function must be a function"
                ));
            }
            (b"flags", Value::Table(flags)) => registration.flags = flags_of(&flags)?,
            (b"flags", _) => {
                return fail_table(format!(
                    "ERR flags argument to {table}.register_function must be a table representing function flags"
                ));
            }
            _ => return fail_table(format!("ERR unknown argument given to {table}.register_function")),
        }
    }
    if !has_name {
        return fail_table(format!("ERR {table}.register_function must get a function name argument"));
    }
    callback.map_or_else(|| fail_table(format!("ERR {table}.register_function must get a callback argument")), Ok)
}

fn flags_of(flags: &Table) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for index in 1..=flags.raw_len() {
        match flags.raw_get(index)? {
            Value::String(name) if super::ScriptFlags::named(&name.as_bytes()).is_some() => {
                names.push(name.as_bytes().to_vec());
            }
            Value::Nil => break,
            _ => return fail_table("ERR unknown flag given"),
        }
    }
    Ok(names)
}
