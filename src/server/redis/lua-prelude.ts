/**
 * Sets up the globals of scripts. The chunk receives the host's functions, and returns the function
 * that prepares each run.
 *
 * A function that can fail goes through `to_c_function` (lua-library.ts), because a tail call of a
 * Lua function discards the caller's line. Within such a function, error level 3 is the script.
 */
export const luaPrelude = `
local to_c_function, call, protected_call, sha1hex, setresp = ...
local raw_pcall, raw_loadstring, raw_format = pcall, loadstring, string.format
local error, type, raw_tonumber, select, raw_unpack = error, type, tonumber, select, unpack
local floor, modf = math.floor, math.modf

local function is_error(value)
  return type(value) == "table" and type(rawget(value, "err")) == "string"
end

local function checked_text(text)
  if type(text) ~= "string" then error("wrong number or type of arguments", 4) end
  return text
end

-- Returns the argument at a position, which must convert to the type "number" or "string".
local function checked_argument(name, position, expected, ...)
  local value = select(position, ...)
  local actual = select("#", ...) < position and "no value" or type(value)
  if expected == "number" then value = raw_tonumber(value) end
  if value and (actual == "number" or actual == "string") then return value end
  error(raw_format("bad argument #%d to '%s' (%s expected, got %s)", position, name, expected, actual), 4)
end

-- Keeps the low 32 bits, as Redis does. Returns nil for a value that is not a number.
local function to_int(value)
  local number = raw_tonumber(value)
  if not number then return nil end
  if not (number > -2 ^ 63 and number < 2 ^ 63) then return 0 end
  return (modf(number) % 2 ^ 32 + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

redis = {
  call = call,
  pcall = protected_call,
  error_reply = to_c_function(function(text)
    text = checked_text(text):gsub("^%-", "")
    return { err = text:find(" ") and text or "ERR " .. text }
  end),
  status_reply = to_c_function(function(text) return { ok = checked_text(text) } end),
  sha1hex = to_c_function(function(...)
    if select("#", ...) ~= 1 then error("wrong number of arguments", 3) end
    return sha1hex(type(...) == "number" and tostring(...) or ...)
  end),
  setresp = to_c_function(function(version)
    if version ~= 2 and version ~= 3 then error("RESP version must be 2 or 3", 3) end
    setresp(version)
  end),
  log = function() end,
  replicate_commands = function() return true end,
  set_repl = function() end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.0.0", REDIS_VERSION_NUM = 0x70000,
}

-- As in Redis, pcall returns the text of a command's error.
local function unwrap(ok, ...)
  if not ok and is_error((...)) then return false, (...).err end
  return ok, ...
end
pcall = function(run, ...) return unwrap(raw_pcall(run, ...)) end

-- Lua does not verify bytecode.
loadstring = to_c_function(function(...)
  local text, name = checked_argument("loadstring", 1, "string", ...), select(2, ...)
  if name ~= nil then checked_argument("loadstring", 2, "string", ...) end
  if type(text) == "string" and text:byte() == 27 then return nil, "bytecode is not allowed" end
  return raw_loadstring(text, name)
end)

-- The original counts its results in an int, which can overflow (CVE-2025-46817).
unpack = to_c_function(function(...)
  local list, from, to = ...
  if type(list) ~= "table" then return ... end
  from, to = to_int(from == nil and 1 or from), to_int(to == nil and #list or to)
  if not (from and to) then return ... end
  if to - from >= 8000 then error("too many results to unpack", 3) end
  -- The arguments and the results share 8,000 stack slots, so keep the number of arguments.
  local count = select("#", ...)
  if count == 1 then return list end
  if count == 2 then return list, from end
  return list, from, to, select(4, ...)
end, unpack)

-- A C long has 32 bits in WebAssembly, which is too few for a time in milliseconds. These
-- replacements give the results of a 64-bit build.
local function format_integer(number, flags, width, precision, conversion)
  local prefix, digits = "", raw_format("%.0f", math.abs(number))
  if conversion:find("[di]") then
    prefix = number < 0 and "-" or flags:match("%+") or flags:match(" ") or ""
  elseif conversion ~= "u" then
    local high, middle, low = floor(number / 2 ^ 48) % 2 ^ 16, floor(number / 2 ^ 24) % 2 ^ 24, number % 2 ^ 24
    digits = raw_format(conversion == "o" and "%o%08o%08o" or "%x%06x%06x", high, middle, low):gsub("^0+", "")
    prefix = flags:find("#") and (conversion == "o" and "0" or "0x") or ""
  elseif number < 0 then
    -- Adds 2^64 in two parts, because a double cannot hold the sum.
    local low = 3709551616 + number
    digits = raw_format("%.0f%010.0f", 1844674407 + floor(low / 1e10), low % 1e10)
  end
  local zeros = precision or flags:find("0") and not flags:find("%-") and width - #prefix or 0
  local text = prefix .. ("0"):rep(zeros - #digits) .. digits
  local spaces = (" "):rep(width - #text)
  text = flags:find("%-") and text .. spaces or spaces .. text
  return conversion == "X" and text:upper() or text
end

-- Like unpack, without its limit.
local function spread(values, from, to)
  if to - from < 7997 then return raw_unpack(values, from, to) end
  return values[from], spread(values, from + 1, to)
end

string.format = to_c_function(function(...)
  local pattern = ...
  if type(pattern) ~= "string" then return ... end
  local values, index = { ... }, 1
  values[1] = pattern:gsub("%%([-+ #0]*)(%d?%d?)%.?(%d?%d?)(.)", function(flags, width, precision, conversion)
    if conversion == "%" then return end
    index = index + 1
    local number = conversion:find("[diouxX]") and raw_tonumber(values[index])
    if not number or number < 2 ^ 31 and number > (conversion:find("[di]") and -2 ^ 31 or -1) then return end
    width, precision = raw_tonumber(width) or 0, raw_tonumber(precision)
    values[index] = format_integer((modf(number)), flags, width, precision, conversion)
    return "%s"
  end)
  return spread(values, 1, select("#", ...))
end, raw_format)

tonumber = to_c_function(function(...)
  local text, base = ...
  if base == nil or raw_tonumber(base) == 10 then return ... end
  local ok, number = raw_pcall(raw_tonumber, ...)
  if not (ok and number) then return ... end
  number = 0
  for digit in tostring(text):gmatch("%w") do number = number * base + (raw_tonumber(digit, base) or 0) end
  if number >= 2 ^ 64 then return 2 ^ 64 end
  return number > 0 and tostring(text):find("-", 1, true) and 2 ^ 64 - number or number
end, raw_tonumber)

-- POSIX's lrand48, so that a seed gives the same sequence as in Redis. The state has two halves of
-- 24 bits, whose products fit in a double.
local state_high, state_low
local function set_seed(seed)
  local state = to_int(seed) % 2 ^ 32 * 2 ^ 16 + 0x330e
  state_high, state_low = floor(state / 2 ^ 24), state % 2 ^ 24
end
math.randomseed = to_c_function(function(...) set_seed(checked_argument("randomseed", 1, "number", ...)) end)

math.random = to_c_function(function(...)
  local low = state_low * 0xece66d + 11
  state_high = (state_high * 0xece66d + state_low * 0x5de + floor(low / 2 ^ 24)) % 2 ^ 24
  state_low = low % 2 ^ 24
  local fraction = (state_high * 2 ^ 7 + floor(state_low / 2 ^ 17)) % (2 ^ 31 - 1) / (2 ^ 31 - 1)
  local count = select("#", ...)
  if count == 0 then return fraction end
  if count > 2 then error("wrong number of arguments", 3) end
  -- Redis keeps only 32 bits of each bound, and can then return a number outside the interval.
  local from = count == 1 and 1 or modf(checked_argument("random", 1, "number", ...))
  local to = modf(checked_argument("random", count, "number", ...))
  if not (from <= to and to - from < math.huge) then
    error("bad argument #" .. count .. " to 'random' (interval is empty)", 3)
  end
  return floor(fraction * (to - from + 1)) + from
end)

for _, name in ipairs {
  "debug", "dofile", "io", "load", "loadfile", "module", "newproxy", "os", "package", "print", "require",
} do _G[name] = nil end
string.dump = nil

local redis_libraries = { bit = true, cjson = true, cmsgpack = true, struct = true }
setmetatable(_G, {
  __index = function(_, name)
    if redis_libraries[name] then
      error({ err = "ERR unsupported library '" .. name .. "': scripts have string, table, math and coroutine" })
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __metatable = false,
})
collectgarbage()

return function(script, keys, args, seed)
  rawset(_G, "KEYS", keys)
  rawset(_G, "ARGV", args)
  set_seed(seed)
  return script()
end
`;
