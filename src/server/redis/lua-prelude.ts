/**
 * Sets up the globals of scripts. The chunk receives the host's functions, and returns the function
 * that prepares each run.
 */
export const luaPrelude = `
local call, sha1hex, setresp = ...
local raw_pcall, raw_loadstring, raw_format = pcall, loadstring, string.format
local error, type, raw_tonumber, select, unpack = error, type, tonumber, select, unpack

local function is_error(value)
  return type(value) == "table" and type(rawget(value, "err")) == "string"
end

local function checked_text(text)
  if type(text) ~= "string" then error("wrong number or type of arguments", 3) end
  return text
end

redis = {
  pcall = call,
  call = function(...)
    local reply = call(...)
    if is_error(reply) then error(reply) end
    return reply
  end,
  error_reply = function(text)
    text = checked_text(text):gsub("^%-", "")
    return { err = text:find(" ") and text or "ERR " .. text }
  end,
  status_reply = function(text) return { ok = checked_text(text) } end,
  sha1hex = function(...)
    if select("#", ...) ~= 1 then error("wrong number of arguments", 2) end
    return sha1hex(type(...) == "number" and tostring(...) or ...)
  end,
  setresp = function(version)
    if version ~= 2 and version ~= 3 then error("RESP version must be 2 or 3", 2) end
    setresp(version)
  end,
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
pcall = function(...) return unwrap(raw_pcall(...)) end

-- Lua does not verify bytecode.
loadstring = function(text, name)
  if type(text) == "string" and text:byte() == 27 then return nil, "bytecode is not allowed" end
  return raw_loadstring(text, name)
end

-- A C long has 32 bits in WebAssembly, which is too few for a time in milliseconds. These
-- replacements give the results of a 64-bit build.
local function format_integer(number, flags, width, precision, conversion)
  local prefix, digits = "", raw_format("%.0f", math.abs(number))
  if conversion:find("[di]") then
    prefix = number < 0 and "-" or flags:match("%+") or flags:match(" ") or ""
  elseif conversion:find("[xX]") then
    digits = raw_format("%x%08x", math.floor(number / 2 ^ 32) % 2 ^ 32, number % 2 ^ 32):gsub("^0+", "")
    prefix = flags:find("#") and "0x" or ""
  elseif conversion == "o" or number < 0 then
    error("%" .. conversion .. " cannot format this number; use %d or %x", 0)
  end
  local zeros = precision or flags:find("0") and not flags:find("%-") and width - #prefix or 0
  local text = prefix .. ("0"):rep(zeros - #digits) .. digits
  local spaces = (" "):rep(width - #text)
  text = flags:find("%-") and text .. spaces or spaces .. text
  return conversion == "X" and text:upper() or text
end

string.format = function(pattern, ...)
  if type(pattern) ~= "string" then return raw_format(pattern, ...) end
  local values, index = { ... }, 0
  pattern = pattern:gsub("%%([-+ #0]*)(%d?%d?)%.?(%d?%d?)(.)", function(flags, width, precision, conversion)
    if conversion == "%" then return end
    index = index + 1
    local number = conversion:find("[diouxX]") and raw_tonumber(values[index])
    if not number or number < 2 ^ 31 and number > (conversion:find("[di]") and -2 ^ 31 or -1) then return end
    width, precision = raw_tonumber(width) or 0, raw_tonumber(precision)
    values[index] = format_integer((math.modf(number)), flags, width, precision, conversion)
    return "%s"
  end)
  return raw_format(pattern, unpack(values, 1, select("#", ...)))
end

tonumber = function(...)
  local number, text, base = raw_tonumber(...), ...
  if number ~= 2 ^ 32 - 1 or (base or 10) + 0 == 10 then return number end
  number = 0
  for digit in tostring(text):gmatch("%w") do number = number * base + (raw_tonumber(digit, base) or 0) end
  return math.min(number, 2 ^ 64)
end

local function clamp(index)
  return type(index) == "number" and math.max(-2 ^ 30, math.min(2 ^ 30, index)) or index
end
for _, name in ipairs { "byte", "sub" } do
  local raw = string[name]
  string[name] = function(text, from, to) return raw(text, clamp(from), clamp(to)) end
end
for _, name in ipairs { "find", "match" } do
  local raw = string[name]
  string[name] = function(text, pattern, from, ...) return raw(text, pattern, clamp(from), ...) end
end

for _, name in ipairs {
  "debug", "dofile", "io", "load", "loadfile", "module", "newproxy", "os", "package", "print", "require",
} do _G[name] = nil end
string.dump = nil

setmetatable(_G, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __metatable = false,
})
collectgarbage()

return function(script, keys, args, seed)
  rawset(_G, "KEYS", keys)
  rawset(_G, "ARGV", args)
  math.randomseed(seed)
  return script()
end
`;
