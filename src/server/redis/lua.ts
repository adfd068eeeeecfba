/**
 * Runs Lua scripts. Every run starts from the same copy of the interpreter's memory, so a script
 * cannot see or change the state of another, and one that is interrupted needs no cleanup.
 */
import { createHash } from "node:crypto";
import { assert } from "../../../native-free-engine/base/assert.ts";
import { commandError, limitError, ReplyError } from "../../core/redis/errors.ts";
import { isArray, type Reply } from "../../core/redis/reply.ts";
import type { ScriptCall, ScriptEngine } from "../../core/redis/script.ts";
import type { Resp } from "../../core/updates/redis-update.ts";
import { messageOf } from "../../errors.ts";
import { LuaInstance, type MemorySnapshot } from "./lua-instance.ts";
import { luaPrelude } from "./lua-prelude.ts";
import { LuaStack } from "./lua-values.ts";

export const compileErrorText = "Error compiling script";
const errorLengthMax = 4_096;

export function sha1Of(binary: string): string {
  return createHash("sha1").update(binary, "latin1").digest("hex");
}

export class Lua implements ScriptEngine {
  readonly #instance = new LuaInstance();
  /** A `lua_State`. Its stack holds the function that the prelude returned. */
  readonly #state: number;
  readonly #snapshot: MemorySnapshot;
  #script: ScriptCall | undefined;
  /** The form in which the running script receives replies. */
  #resp: Resp = 2;

  constructor() {
    const { api } = this.#instance;
    const state = api.luaL_newstate();
    this.#state = state;
    api.luaL_openlibs(state);
    this.#load(luaPrelude, "=redis");
    const hostFunctions: ((args: string[] | undefined) => Reply)[] = [
      (args) => this.#call(args),
      (args) => sha1Of(args?.[0] ?? ""),
      (args) => {
        this.#resp = args?.[0] === "3" ? 3 : 2;
        return null;
      },
    ];
    for (const run of hostFunctions) {
      // A coroutine has its own state.
      const pointer = this.#instance.addFunction((caller) => {
        const stack = new LuaStack(this.#instance, caller);
        stack.push(run(stack.readArguments()), this.#resp);
        return 1;
      });
      api.lua_pushcclosure(state, pointer, 0);
    }
    assert(api.lua_pcall(state, hostFunctions.length, 1, 0) === 0, "the Lua prelude failed");
    this.#snapshot = this.#instance.snapshot();
  }

  /** Whether a script has used memory that only a new interpreter would free. */
  get hasGrown(): boolean {
    return this.#instance.hasGrown;
  }

  run(script: ScriptCall): Reply {
    const instance = this.#instance;
    const stack = new LuaStack(instance, this.#state);
    instance.restore(this.#snapshot);
    this.#script = script;
    this.#resp = 2;
    try {
      if (script.body.startsWith("\x1b")) throw commandError(`${compileErrorText}: it is bytecode`);
      if (!this.#load(script.body, "@user_script"))
        throw commandError(`${compileErrorText}: ${instance.readString(this.#state, -1)}`);
      for (const argument of [script.keys, script.args, script.seed]) stack.push(argument, 2);
      const hasFailed = instance.api.lua_pcall(this.#state, 4, 1, 0) !== 0;
      const result = stack.pop(this.#resp);
      if (hasFailed) throw toError(result);
      return result;
    } catch (error) {
      // V8 throws if a pattern overflows the native stack, or if the instance traps.
      throw error instanceof ReplyError
        ? error
        : limitError(`the script failed: ${messageOf(error)}`);
    } finally {
      this.#script = undefined;
    }
  }

  /** Pushes the compiled chunk and returns true, or pushes the syntax error. */
  #load(source: string, name: string): boolean {
    const instance = this.#instance;
    const code = instance.withString(name, (nameAt) =>
      instance.withString(source, (at) =>
        instance.api.luaL_loadbuffer(this.#state, at, source.length, nameAt),
      ),
    );
    return code === 0;
  }

  #call(argv: string[] | undefined): Reply {
    if (argv?.length) return this.#script!.call(argv);
    const problem = argv ? "needs at least one argument" : "takes only strings and numbers";
    return { type: "error", text: `ERR redis.call ${problem}` };
  }
}

/** Converts the value that a script raised. A command's error keeps its first word. */
function toError(raised: Reply): ReplyError {
  if (typeof raised !== "object") return commandError(`${raised}`.slice(0, errorLengthMax));
  if (raised === null || isArray(raised) || raised.type !== "error")
    return commandError("unknown error");
  return new ReplyError(raised.text.slice(0, errorLengthMax));
}
