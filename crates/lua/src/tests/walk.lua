-- Finds every value that scripts share, and tries every way to write to each. Returns what it could change.
-- `roots` are values that the script has besides its globals.
local roots = ...

local READONLY = "Attempt to modify a readonly table"

local function arguments()
  return {
    {}, { 1 }, { true }, { "[[]]" }, { "return _G" }, { "x", "x" }, { {} }, { {}, {} }, { function() end },
    { function() error({}) end, function(e) return e end },
  }
end

-- Follows fields, keys and metatables, and also the results and errors of functions, which expose their upvalues.
local function reachable()
  local paths = {}
  local visit
  local function visit_all(path, depth, ...)
    for index = 1, select("#", ...) do
      visit((select(index, ...)), path, depth)
    end
  end
  function visit(value, path, depth)
    if value == nil or value ~= value or paths[value] then
      return
    end
    paths[value] = path
    visit(getmetatable(value), "getmetatable(" .. path .. ")", depth)
    if type(value) == "table" then
      for key, field in pairs(value) do
        visit_all(path .. "." .. tostring(key), depth, key, field)
      end
    elseif type(value) == "function" and depth < 2 then
      for _, list in ipairs(arguments()) do
        local function call()
          return value(unpack(list))
        end
        local result = path .. "()"
        visit_all(result, depth + 1, pcall(call))
        visit_all(result, depth + 1, xpcall(call, function(e) return e end))
        visit_all(result, depth + 1, coroutine.resume(coroutine.create(call)))
      end
    end
  end
  cjson.decode_array_with_array_mt(true)
  visit(_G, "_G", 0)
  visit(roots, "roots", 0)
  visit(getmetatable(nil), "getmetatable(nil)", 0)
  return paths
end

local writes = {
  ["assigning a new field"] = function(t) t.planted = 1 end,
  ["assigning an element"] = function(t) t[1] = 1 end,
  ["removing a field"] = function(t) t[next(t) or 1] = nil end,
  ["__newindex"] = function(t) setmetatable({}, { __newindex = t }).planted = 1 end,
  ["rawset of a field"] = function(t) rawset(t, "planted", 1) end,
  ["rawset of an element"] = function(t) rawset(t, 1, 1) end,
  ["setmetatable"] = function(t) setmetatable(t, getmetatable(t)) end,
  ["appending"] = function(t) table.insert(t, 1) end,
  ["inserting"] = function(t) table.insert(t, 1, 1) end,
  ["inserting with a long shift"] = function(t) table.insert(t, -70000, 1) end,
}

local faults = {}
local function fault(text)
  faults[#faults + 1] = text
end

-- A value that two walks both find was not created by either.
local first, second = reachable(), reachable()
local count = 0
for value, path in pairs(first) do
  local kind = second[value] and type(value)
  local is_own = value == roots or value == rawget(_G, "KEYS") or value == rawget(_G, "ARGV")
  if kind == "table" and not is_own then
    count = count + 1
    -- Without elements, `table.remove` and `table.sort` have nothing to write.
    if #value > 0 then
      fault(path .. " has elements")
    end
    for name, write in pairs(writes) do
      local is_written, why = pcall(write, value)
      if is_written or not why:find(READONLY, 1, true) then
        fault(path .. " allows " .. name)
      end
    end
  elseif kind == "thread" or (kind == "userdata" and value ~= cjson.null) then
    fault(path .. " is a shared " .. kind)
  end
end

-- Environments are not values, so only an assignment to a global reaches them.
local code = "planted = 1"
local assignments = {
  chunk = function() planted = 1 end,
  coroutine = coroutine.wrap(function() planted = 1 end),
  loadstring = loadstring(code),
  ["a long loadstring"] = loadstring(code .. (" "):rep(70000)),
  load = load(code:gmatch(".+")),
}
for name, assign in pairs(assignments) do
  local is_written, why = pcall(assign)
  if is_written or not why:find(READONLY, 1, true) then
    fault("the globals of " .. name .. " allow assigning")
  end
end

return count .. " tables; " .. table.concat(faults, ", ")
