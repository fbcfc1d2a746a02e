//! The patches in crates/native/lua/patches.rs. Most tests use a bare Lua state, because the sandbox would mask
//! the bugs.

use mlua::Lua;

use crate::runner::check;

#[test]
fn every_byte_of_a_string_affects_its_hash() {
    // Keys that all collide iterate in an order that depends only on the order of insertion.
    let script = "
        local function order(len, offset, first_byte)
          local keys, values = {}, {}
          for i = 1, 32 do
            keys[('x'):rep(offset) .. string.char(first_byte + i * 3) .. ('x'):rep(len - offset - 1)] = i
          end
          for _, i in pairs(keys) do values[#values + 1] = i end
          return table.concat(values, ' ')
        end
        for _, len in ipairs{32, 64, 65, 80, 300} do
          for offset = 0, len - 1 do
            assert(order(len, offset, 0) ~= order(len, offset, 101), 'byte ' .. offset .. ' of ' .. len)
          end
        end";
    Lua::new().load(script).exec().expect("no byte is ignored");
}

#[test]
fn tables_with_short_keys_iterate_as_on_redis() {
    check(
        "> EVAL \"local t, r = {}, '' for i = 1, 9 do t[i .. ('x'):rep(39)] = i end \
                  for _, i in pairs(t) do r = r .. i end return r\" 0
         436521879",
    );
}

#[test]
fn the_name_of_a_chunk_survives_garbage_collection_in_its_reader() {
    // The lexer first calls the reader before any function refers to the name.
    let script = "
        local calls, reused = 0, {}
        local chunk = load(function()
          calls = calls + 1
          if calls > 1 then return nil end
          collectgarbage()
          for i = 1, 1000 do reused[i] = '=' .. 100000 + i end
          return 'error(\"x\")'
        end)
        return select(2, pcall(chunk))";
    assert_eq!(Lua::new().load(script).eval::<String>().expect("an error message"), "(load):1: x");
}

#[test]
fn long_brackets_match_by_their_level() {
    let script = "
        for _, level in ipairs{1, 2, 70000} do
          local signs = ('='):rep(level)
          assert(loadstring('return [' .. signs .. '[a]]b]' .. signs .. ']')() == 'a]]b')
          assert(loadstring('--[' .. signs .. '[\\n]' .. signs .. '] return 1')() == 1)
          assert(select(2, loadstring('return [' .. signs)):find('invalid long string delimiter'))
        end";
    Lua::new().load(script).exec().expect("the brackets match");
}

#[test]
fn the_fast_paths_of_cmsgpack_agree_with_the_general_ones() {
    let values = [
        "{-33, -129, -32769, -2^31 - 1, 2^32, 2^62, 2^63, 1.5, 0.1, 1/0, -0}",
        "{true, false, '', string.rep('x', 300), tostring, {}}",
        "{1, nil, 3}",
        "{[0] = 1}",
        "{1, [1.5] = 2}",
        "{['1'] = 1}",
        "{[2^32 + 1] = 1}",
        "{[{1}] = {a = {2}}}",
        "(function() local t = {} t.t = t return t end)()",
    ];
    let mut node = crate::runner::TestNode::new(&[]);
    for value in values {
        // A long second argument selects the general path of `pack`, and `unpack_one` has no fast path.
        let script = format!(
            "local value = {value} \
             local fast = cmsgpack.pack(value) \
             local general = cmsgpack.pack(value, string.rep('x', 300000)) \
             local _, unpacked = cmsgpack.unpack_one(fast) \
             return {{fast == general:sub(1, -300006), \
                 cmsgpack.pack(cmsgpack.unpack(fast)) == cmsgpack.pack(unpacked)}}"
        );
        assert_eq!(node.ask(&format!("EVAL \"{script}\" 0")), "[(int) 1 (int) 1]", "{value}");
    }
}

#[test]
fn a_remainder_is_rounded_alike_on_every_architecture() {
    let mut node = crate::runner::TestNode::new(&[]);
    // A fused multiply-subtract gives -27.
    assert_eq!(node.ask("EVAL \"return ARGV[1] % 1000003\" 0 1e18"), "(int) 0");
}

#[test]
fn preallocation_in_cmsgpack_unpack_changes_neither_length_nor_key_order() {
    // Holes and later insertions reveal the size of a table's array part. `unpack_one` never preallocates.
    let script = "local function describe(t, count) \
             local parts = {#t} \
             t[count + 3], t[count + 2], t[2] = 1, 1, nil \
             parts[2] = #t \
             for key in pairs(t) do parts[#parts + 1] = key end \
             return table.concat(parts, ' ') \
         end \
         for count = 0, 40 do \
             for hole = 0, count do \
                 local packed = string.char(0xdc, 0, count) \
                 for index = 1, count do packed = packed .. string.char(index == hole and 0xc0 or 1) end \
                 local _, grown = cmsgpack.unpack_one(packed) \
                 if describe(cmsgpack.unpack(packed), count) ~= describe(grown, count) then return {count, hole} end \
             end \
         end \
         return 1";
    let mut node = crate::runner::TestNode::new(&[]);
    assert_eq!(node.ask(&format!("EVAL \"{script}\" 0")), "(int) 1");
}

#[test]
fn bytecode_is_never_loaded() {
    let script = "return select(2, loadstring(string.dump(function() end), '=code'))";
    let error = Lua::new().load(script).eval::<String>().expect("an error message");
    assert_eq!(error, "code:1: unexpected symbol near 'char(27)'");
}

#[test]
fn lua_has_no_function_that_accesses_the_operating_system() {
    let script = "
        local names = {}
        for _, library in ipairs{os, io, package} do
          for name, value in pairs(library) do
            if type(value) == 'function' then names[#names + 1] = name end
          end
        end
        for _, name in ipairs{'dofile', 'loadfile', 'print', 'require', 'module'} do
          if _G[name] then names[#names + 1] = name end
        end
        return table.concat(names, ' ')";
    // This `loadlib` is mlua's, and only raises an error.
    assert_eq!(Lua::new().load(script).eval::<String>().expect("the names"), "clock loadlib");
}

/// An instrumented build keeps every function of mlua-sys, so it links only if this test does.
#[test]
fn the_c_api_refuses_to_run_a_file() {
    let file = c"/dev/null";
    // SAFETY: the stack has room for the error message, and the file's name ends with a NUL.
    let result = unsafe {
        Lua::new().exec_raw::<String>((), |state| {
            mlua::ffi::luaL_dofile(state, file.as_ptr());
        })
    };
    assert_eq!(result.expect("an error message"), "loading files is not supported");
}

#[test]
fn scripts_see_no_heap_address() {
    let mut node = crate::runner::TestNode::new(&[]);
    for (expression, expected) in [
        ("tostring({})", "table: <opaque>"),
        ("tostring(type)", "function: <opaque>"),
        ("tostring(redis.call)", "function: <opaque>"),
        ("tostring(function() end)", "function: <opaque>"),
        ("tostring(coroutine.create(function() end))", "thread: <opaque>"),
        ("tostring(cjson.null)", "userdata: <opaque>"),
        ("error(function() end)", "ERR function: <opaque>"),
        ("_G[{}]", "variable 'table: <opaque>'"),
        ("string.format('%s', {})", "string expected, got table"),
        ("string.format('%p', {})", "invalid option '%p'"),
        ("tostring(setmetatable({}, {__tostring = function() return 'own text' end}))", "own text"),
        ("tostring(1.5) .. tostring(nil) .. tostring(true)", "1.5niltrue"),
    ] {
        let reply = node.ask(&format!("EVAL \"return {expression}\" 0"));
        assert!(reply.contains(expected) && !reply.contains("0x"), "{expression}: {reply}");
    }
}
