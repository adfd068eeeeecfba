/**
 * Replaces functions of Lua's libraries with C functions. A replacement runs the original in its own
 * call frame, so an error has the script's line and the function's name. A replacement in Lua would
 * lose both.
 */
import type { LuaInstance } from "./lua-instance.ts";

type Conversion = (number: number) => number;

const globalsIndex = -10_002;
const allResults = -1;

/** A position in a string has 64 bits in Redis. No string is longer than this bound. */
const toPosition: Conversion = (number) => Math.sign(number) * 2 ** 30;
/** Redis converts other integers to 64 bits, and keeps the low 32. */
const toInt: Conversion = (number) => (Math.abs(number) < 2 ** 63 ? number | 0 : 0);

/** The conversion and the positions of the integer arguments of each function. */
const integerArguments: Readonly<Record<string, readonly [Conversion, ...number[]]>> = {
  "_G.select": [toInt, 1],
  "math.ldexp": [toInt, 2],
  "string.byte": [toPosition, 2, 3],
  "string.find": [toPosition, 3],
  "string.gsub": [toInt, 4],
  "string.match": [toPosition, 3],
  "string.rep": [toInt, 2],
  "string.sub": [toPosition, 2, 3],
  "table.concat": [toInt, 3, 4],
  "table.remove": [toInt, 2],
};

/** Converts large arguments as a 64-bit build does. This build would turn each into -2^31. */
export function convertLargeIntegers(lua: LuaInstance, state: number): void {
  const { api } = lua;
  for (const [path, [convert, ...positions]] of Object.entries(integerArguments)) {
    const [library = "", name = ""] = path.split(".");
    lua.withString(library, (at) => api.lua_getfield(state, globalsIndex, at));
    lua.withString(name, (at) => api.lua_getfield(state, -1, at));
    const original = lua.functionAt(api.lua_tocfunction(state, -1));
    const replacement = lua.addFunction((caller) => {
      for (const position of positions) {
        const number = api.lua_tonumber(caller, position);
        if (!(Math.abs(number) >= 2 ** 31)) continue;
        api.lua_pushnumber(caller, convert(number));
        api.lua_replace(caller, position);
      }
      return original(caller);
    });
    api.lua_pushcclosure(state, replacement, 0);
    lua.withString(name, (at) => api.lua_setfield(state, -3, at));
    api.lua_settop(state, -3);
  }
}

/**
 * Returns the pointer of `to_c_function(run, original)` for the prelude. The resulting C function
 * calls the Lua function `run`. If `original` is given, it receives the results as its arguments.
 */
export function addCFunctionFactory(lua: LuaInstance): number {
  const { api } = lua;
  const [runIndex, originalIndex] = [globalsIndex - 1, globalsIndex - 2];
  const closure = lua.addFunction((caller) => {
    api.lua_pushvalue(caller, runIndex);
    api.lua_insert(caller, 1);
    api.lua_call(caller, api.lua_gettop(caller) - 1, allResults);
    const original = api.lua_tocfunction(caller, originalIndex);
    return original === 0 ? api.lua_gettop(caller) : lua.functionAt(original)(caller);
  });
  return lua.addFunction((caller) => {
    api.lua_settop(caller, 2);
    api.lua_pushcclosure(caller, closure, 2);
    return 1;
  });
}
