-- The globals of Redis, which every script finds, and the functions that execute the engine's requests.
-- `native` holds what Rust provides, `kind` is "eval" or "function", `has_deprecated` is `lua-enable-deprecated-api`.
local native, kind, has_deprecated = ...

local value_of, pause, freeze, wrap = native.value_of, native.pause, native.freeze, native.wrap

local function copy(from, names)
  local to = {}
  for name in names:gmatch("%S+") do
    to[name] = from[name]
  end
  return to
end

local globals = copy(_G, [[_VERSION assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset select
  setmetatable tonumber tostring type unpack]])

-- Errors of Rust functions come as objects of their own; scripts see strings and tables.
local function plain(e)
  if type(e) == "userdata" then
    return value_of(e)
  end
  return e
end

-- An error of a script's as it sees it. One for lack of memory may come after much work that has left nothing behind.
local function seen(e)
  e = plain(e)
  if e == "not enough memory" then
    pcall(pause)
  end
  return e
end

local function failed(status, e)
  return status, seen(e)
end

globals.pcall = wrap(pcall, function(_, e)
  e = seen(e)
  if type(e) == "table" then
    local err = e.err
    if type(err) == "string" or type(err) == "number" then
      return false, err
    end
    return false, e, err
  end
  return false, e
end)

globals.xpcall = wrap(function(...)
  if select("#", ...) < 2 then
    return xpcall, ...
  end
  local f, handler = ...
  return xpcall, f, function(e)
    return handler(plain(e))
  end
end, failed)

globals.load = wrap(load, failed)

-- Longer code is compiled in pieces of this many bytes, with a checkpoint before each.
local LONG_CODE = 65536

globals.loadstring = wrap(function(...)
  local code, name = ...
  if type(code) ~= "string" or #code <= LONG_CODE then
    return loadstring, ...
  end
  local at = 1
  local function read()
    pause()
    local piece = code:sub(at, at + LONG_CODE - 1)
    at = at + LONG_CODE
    return piece
  end
  return load, read, name == nil and code or name
end, failed)

-- With more kilobytes in use, garbage is collected in steps, because Lua cannot interrupt a collection.
local CALM = 8 * 1024

-- All of the garbage, in steps. What was garbage when the first round began goes in the second.
local function collect_all()
  for _ = 1, 2 do
    local steps = 0
    while not collectgarbage("step", 0) do
      steps = steps + 1
      if steps % 64 == 0 then
        pause()
      end
    end
  end
end

local function collect_some(kilobytes)
  pause()
  for _ = 1, kilobytes / 64 do
    if collectgarbage("step", 64) then
      return true
    end
    pause()
  end
  return collectgarbage("step", 0)
end

globals.collectgarbage = wrap(function(...)
  local what, amount = ...
  if what == nil then
    what = "collect"
  end
  if amount == nil then
    amount = 0
  end
  if type(what) ~= "string" or not tonumber(amount) then
    -- Lua's function raises the error.
    return collectgarbage, ...
  end
  -- Lua reads the option as a C string.
  what = what:sub(1, 16):match("^%Z*")
  if what ~= "collect" and what ~= "step" then
    if what ~= "count" then
      native.note_collector_change()
    end
  elseif gcinfo() <= CALM then
    pause()
  elseif what == "step" then
    return nil, collect_some(tonumber(amount))
  else
    collect_all()
    return nil, 0
  end
  return collectgarbage, ...
end)

if has_deprecated then
  -- The environment of a function, or of the function at a stack level of the script. Nil for anything else, such as
  -- level 0, which stands for the globals of all scripts.
  local function environment_of(target)
    if type(target) == "function" then
      return getfenv(target)
    end
    local level = tonumber(target)
    if level and level >= 1 and level < 1e6 then
      -- This function, its caller and the wrapper lie above the script's frame.
      local environment = getfenv(level + 3)
      return environment
    end
  end

  -- The functions of this file have Lua's own globals, which a script must neither read nor replace.
  globals.getfenv = wrap(function(target)
    if target == nil then
      target = 1
    end
    local environment = environment_of(target)
    if environment == nil and tonumber(target) ~= 0 then
      error("bad argument #1 to 'getfenv' (invalid level)", 3)
    elseif environment == nil or environment == _G then
      environment = globals
    end
    return nil, environment
  end)

  globals.setfenv = wrap(function(target, ...)
    local environment = environment_of(target)
    if environment == nil or environment == _G then
      error("'setfenv' cannot change environment of given object", 3)
    end
    return setfenv, target, ...
  end)

  -- A finalizer could run during another user's script. A script therefore gets a stand-in for a proxy's metatable,
  -- to which every event but `__gc` is forwarded.
  local stand_ins = setmetatable({}, { __mode = "kv" })
  local forwarding = "__add __call __concat __div __le __len __lt __mod __mul __pow __sub __unm"

  local function forward(metatable, stand_in)
    for event in forwarding:gmatch("%S+") do
      metatable[event] = function(...)
        return stand_in[event](...)
      end
    end
    function metatable.__index(proxy, key)
      local handler = stand_in.__index
      if type(handler) == "function" then
        return handler(proxy, key)
      end
      return handler[key]
    end
    function metatable.__newindex(proxy, key, value)
      local handler = stand_in.__newindex
      if type(handler) == "function" then
        return handler(proxy, key, value)
      end
      handler[key] = value
    end
    function metatable.__eq(one, other)
      return stand_in.__eq and stand_in.__eq(one, other)
    end
    function metatable.__tostring(proxy)
      if stand_in.__tostring then
        return stand_in.__tostring(proxy)
      end
      return "userdata: <opaque>"
    end
  end

  function globals.newproxy(model)
    if model and model ~= true then
      if not stand_ins[model] then
        error("bad argument #1 to 'newproxy' (boolean or proxy expected)", 2)
      end
      local sibling = newproxy(model)
      stand_ins[sibling] = stand_ins[model]
      return sibling
    end
    local proxy, stand_in = newproxy(true), {}
    local metatable = getmetatable(proxy)
    forward(metatable, stand_in)
    metatable.__metatable = model and stand_in or false
    stand_ins[proxy] = model and stand_in or nil
    return proxy
  end
end

-- The libraries.
local string_table = copy(string, "byte char dump find format gfind gmatch gsub len lower match rep reverse sub upper")
for name, f in pairs(native.string) do
  string_table[name] = f
end
string_table.gfind = string_table.gmatch
local math_table = copy(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod
  modf pi pow rad sin sinh sqrt tan tanh]])
math_table.random, math_table.randomseed = native.random, native.randomseed
local table_table = copy(table, "foreach foreachi getn maxn setn")
table_table.concat = native.concat
table_table.remove = native.removing(table.remove)
table_table.insert = native.insertion(table.insert)
table_table.sort = native.sorting(table.sort)
local coroutine_table = copy(coroutine, "create resume running status wrap yield")
coroutine_table.resume = wrap(coroutine.resume, failed)

globals.string = string_table
globals.math = math_table
globals.table = table_table
globals.coroutine = coroutine_table
globals.os = copy(os, "clock")
globals.bit = native.bit
globals.struct = native.struct
globals.cmsgpack = native.cmsgpack
globals.cjson = native.cjson
globals.redis = native.redis
globals.server = native.server
globals._G = globals
if kind ~= "eval" then
  for _, t in ipairs({ native.redis, native.server }) do
    t.breakpoint, t.debug, t.replicate_commands = nil, nil, nil
  end
end
getmetatable("").__index = string_table

local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
setmetatable(globals, strict)

-- While a library is loaded it sees little more than how to register functions; its functions see what scripts see.
local loading_globals = setmetatable({}, strict)
loading_globals.redis = setmetatable(native.redis_loading, strict)
loading_globals.server = setmetatable(native.server_loading, strict)

local engine = {}

-- KEYS and ARGV stay writable, and the engine clears them after each script. Functions get new tables as arguments,
-- because they can keep them.
local visited = {}
if kind == "eval" then
  globals.KEYS, globals.ARGV = {}, {}
  engine.reused = { globals.KEYS, globals.ARGV }
  visited[globals.KEYS], visited[globals.ARGV] = true, true
end

-- Makes every table read-only that can be reached from `value`.
local function freeze_all(value)
  if value == nil or visited[value] then
    return
  end
  visited[value] = true
  freeze_all(getmetatable(value))
  if type(value) == "table" then
    freeze(value)
    for key, field in pairs(value) do
      freeze_all(key)
      freeze_all(field)
    end
  end
end
freeze_all(globals)
freeze_all(loading_globals)
visited = nil

-- Every chunk that is compiled from now on gets these globals. Only the functions of this file keep Lua's own.
setfenv(0, globals)

-- What the engine asks for.
local where = native.where
local functions = {}

-- Runs where the error happened: what it says, and where.
local function report(e)
  e = plain(e)
  if type(e) ~= "table" then
    e = { err = "ERR " .. tostring(e) }
  end
  local source, line = where()
  if source then
    -- The script may have raised a read-only table.
    local is_written, why = pcall(rawset, e, "source", source)
    if not is_written then
      e = { err = "ERR " .. why, source = source }
    end
    rawset(e, "line", line)
  end
  return e
end

-- Compiles a chunk and keeps it. Returns why not.
function engine.compile(slot, code, name)
  local f, why = loadstring(code, name)
  if not f then
    return why
  end
  functions[slot] = f
  return nil
end

function engine.forget(slot)
  functions[slot] = false
end

engine.report, engine.functions = report, functions

-- The functions of the library that is loaded, and where each name (which counts in lower case) is among them.
local pending, places = {}, {}

-- Runs a library's code, which registers its functions.
function engine.load(code, name)
  pending, places = {}, {}
  local f, why = loadstring(code, name)
  if not f then
    return nil, why
  end
  -- Each library has its own environment, because a load that is killed cannot restore a shared one.
  local of_library = { __index = loading_globals }
  local environment = setmetatable({}, of_library)
  freeze(environment)
  local ok, e = xpcall(setfenv(f, environment), report)
  of_library.__index = globals
  return ok, e
end

-- Returns the function's index. It replaces an earlier function of the same name.
function engine.register(name, f)
  name = name:lower()
  local at = places[name] or #pending + 1
  pending[at] = f
  places[name] = at
  return at
end

-- Keeps what the library registered, in these slots.
function engine.adopt(slots)
  for at, f in ipairs(pending) do
    functions[slots[at]] = f
  end
  pending, places = {}, {}
end

-- Calls and looks up what is the script's, and gives what went wrong as a value.
engine.call = pcall

function engine.index(t, k)
  return pcall(function()
    return t[k]
  end)
end

-- Each garbage collection cycle is a checkpoint, because a few instructions can process many bytes. The cycle finalizes
-- a sentinel, whose finalizer creates the next one. If that fails for lack of memory or stack, the engine creates it
-- between scripts.
local watched
local current = setmetatable({}, { __mode = "v" })

local function watch()
  current.sentinel = newproxy(watched)
end

function engine.resume_watching()
  if not current.sentinel then
    pcall(watch)
  end
end

function engine.watch_garbage(tick)
  watched = newproxy(true)
  getmetatable(watched).__gc = function(proxy)
    if proxy ~= watched then
      engine.resume_watching()
      pcall(tick)
    end
  end
  watch()
end

-- Closing the state runs the finalizer when `tick` is no longer valid, and the resulting error would never be freed.
function engine.unwatch_garbage()
  getmetatable(watched).__gc = nil
end

return engine
