//! The isolation of the scripts that share a Lua state.

use super::{End, Engine, Globals, Kind, Random, Run, Slot, Step, Versions};
use crate::base::Texts;
use crate::resp::Proto;

const WALK: &str = include_str!("walk.lua");
/// Functions for scripts that approach Lua's limit of 200 nested C calls.
const NESTING: &str = "
    local function descend(depth, body)
      if depth == 0 then body() else pcall(descend, depth - 1, body) end
    end
    local function spin()
      redis.pcall('kill')
      while true do end
    end
    local long = ('x'):rep(1e5)
    local function make_garbage()
      for i = 1, 100 do local _ = long .. i end
    end";

#[test]
fn no_write_changes_a_value_that_scripts_or_functions_share() {
    // The globals, eleven libraries, and the metatables of the globals and of strings.
    let mut scripts = engine(Kind::Eval);
    assert_eq!(eval(&mut scripts, WALK, &[]), "14 tables; ");

    // A library can also keep the two tables that it sees while it is loaded.
    let mut functions = engine(Kind::Functions);
    let library = format!(
        "local roots = {{redis, server}}
         local function walk(...) {WALK} end
         redis.register_function('walk', function() return walk(roots) end)"
    );
    let step = functions.load(library.as_bytes());
    assert!(matches!(finish(&mut functions, step), End::Loaded(_)));
    let slot = functions.adopt(1)[0];
    assert_eq!(run(&mut functions, slot, &[]), "16 tables; ");

    for write in ["planted = 1", "redis = 1", "redis.planted = 1", "server.log = nil"] {
        let step = functions.load(write.as_bytes());
        let End::Failed { line, .. } = finish(&mut functions, step) else { panic!("a library can run {write}") };
        assert_eq!(line, b"ERR user_function:1: Attempt to modify a readonly table");
    }
}

#[test]
fn keys_and_argv_keep_nothing_of_an_earlier_script() {
    let plant = "for _, t in ipairs{KEYS, ARGV} do
          t.planted, t[2], t[40], t[0.5] = 1, 1, 1, 1
          setmetatable(t, {__index = function() return 1 end, __metatable = 1, __mode = 'kv'})
        end
        collectgarbage()";
    // The length of a table with holes reveals the size of its array part.
    let inspect = "local found = {}
        for _, t in ipairs{KEYS, ARGV} do
          for key, value in pairs(t) do found[#found + 1] = key .. '=' .. value end
          t[4] = 1
          found[#found + 1] = #t .. ' ' .. tostring(getmetatable(t))
        end
        return table.concat(found, ' ')";
    let mut engine = engine(Kind::Eval);
    for ending in [
        "return 1",
        "return KEYS",
        "error(ARGV)",
        "redis.pcall('kill') while true do end",
        "local s = ('x'):rep(2^25) s = s .. s",
    ] {
        for count in [0, 4, 200] {
            eval(&mut engine, &format!("{plant} {ending}"), &vec!["secret"; count]);
            assert_eq!(eval(&mut engine, inspect, &["own"]), "0 nil 1=own 1 nil", "{ending}");
        }
    }
}

#[test]
fn the_arguments_of_a_script_are_garbage_once_it_has_ended() {
    let mut engine = engine(Kind::Eval);
    let large = "x".repeat(1 << 20);
    eval(&mut engine, "return #ARGV[1]", &[&large]);
    let kilobytes = eval(&mut engine, "local _ = _G collectgarbage() return tostring(gcinfo())", &[]);
    assert!(kilobytes.parse::<usize>().expect("a number") < 512, "{kilobytes} KiB");
}

#[test]
fn a_script_at_the_limit_of_nested_calls_can_be_killed() {
    let mut engine = engine(Kind::Eval);
    for body in [
        "while true do pcall(spin) end",
        // The handler runs if the hook or a finalizer exceeds the limit.
        "xpcall(function() for i = 1, 3e4 do end end, spin)",
        "xpcall(make_garbage, spin)",
    ] {
        for depth in 190..=200 {
            let script = format!("{NESTING} descend({depth}, function() {body} end) spin()");
            let error = eval(&mut engine, &script, &[]);
            assert!(error.starts_with("ERR killed"), "{body} at depth {depth}: {error}");
        }
    }
}

#[test]
fn garbage_collection_is_a_checkpoint_again_after_a_finalizer_has_failed() {
    let mut engine = engine(Kind::Eval);
    eval(&mut engine, &format!("{NESTING} for depth = 200, 190, -1 do descend(depth, make_garbage) end"), &[]);
    // The engine checks the finalizer after every fifty requests.
    for _ in 0..50 {
        eval(&mut engine, "return 1", &[]);
    }
    // This script has too few instructions for the hook to suspend it.
    let error = eval(&mut engine, &format!("{NESTING} redis.pcall('kill') make_garbage()"), &[]);
    assert!(error.starts_with("ERR killed"), "{error}");
}

fn engine(kind: Kind) -> Engine {
    let versions = Versions { redis: "8.0.0", server: "0.1.0", server_name: "russet" };
    Engine::new(kind, 64 << 20, versions, Globals::Standard, Random::default()).expect("a Lua state")
}

fn eval(engine: &mut Engine, script: &str, args: &[&str]) -> String {
    let slot = engine.compile(script.as_bytes()).expect("a valid script");
    run(engine, slot, args)
}

/// Returns the script's string, or else a description of its end.
fn run(engine: &mut Engine, slot: Slot, args: &[&str]) -> String {
    let mut texts = Texts::default();
    for arg in args {
        texts.push(arg.as_bytes());
    }
    let id = b"s".as_slice().into();
    let step = engine.start(Run { slot, id, keys: Texts::default(), args: texts, proto: Proto::Resp2 });
    match finish(engine, step) {
        End::Reply(reply) => String::from_utf8_lossy(&reply).lines().last().unwrap_or_default().to_owned(),
        End::Failed { line, .. } => String::from_utf8_lossy(&line).into_owned(),
        other => format!("{other:?}"),
    }
}

/// Fails every command, and kills a script at the next tick after it has called `kill`.
fn finish(engine: &mut Engine, mut step: Step) -> End {
    let mut is_doomed = false;
    loop {
        step = match step {
            Step::End(end) => return end,
            Step::Call(mut call) => {
                is_doomed |= call.exchange.argv.iter().any(|arg| arg == b"kill");
                call.exchange.reply = b"-ERR refused\r\n".to_vec();
                engine.answer(call.exchange)
            }
            Step::MayCall(_) => engine.permit(Ok(true)),
            Step::Tick if is_doomed => engine.kill("ERR killed"),
            Step::Tick => engine.proceed(),
        };
    }
}
