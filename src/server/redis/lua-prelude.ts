/**
 * Sets up the globals of scripts. The chunk receives the host's functions, and returns the function
 * that prepares each run.
 */
export const luaPrelude = `
local call, sha1hex, setresp = ...
local raw_pcall, raw_loadstring, raw_format = pcall, loadstring, string.format
local error, type, tonumber, select, unpack = error, type, tonumber, select, unpack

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
    return sha1hex(...)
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

-- A C long has 32 bits in WebAssembly, which is too few for a time in milliseconds.
string.format = function(pattern, ...)
  if type(pattern) ~= "string" then return raw_format(pattern, ...) end
  local values, index = { ... }, 0
  pattern = pattern:gsub("%%([-+ #%d]*)%.?%d*(.)", function(flags, conversion)
    if conversion == "%" then return end
    index = index + 1
    local number = conversion:find("[diu]") and tonumber(values[index])
    if not number or math.abs(number) < 2 ^ 31 then return end
    values[index] = math.modf(number)
    return "%" .. flags .. ".0f"
  end)
  return raw_format(pattern, unpack(values, 1, select("#", ...)))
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
