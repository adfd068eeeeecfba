/** get, put and del: one entry at a time. */
import type { Engine } from "../../native-free-engine/index.ts";
import { keyOf, readValue } from "../lib/arguments.ts";
import { encodingOf, show } from "../lib/bytes.ts";
import { readDirectory, writeDirectory } from "../lib/database.ts";
import { entryObject } from "../lib/entry-lines.ts";
import { CommandError, exits } from "../lib/exit.ts";
import { type Invocation, isForCluster } from "../lib/command.ts";
import { parseDuration } from "../lib/units.ts";

export async function get(invocation: Invocation): Promise<number> {
  if (isForCluster(invocation)) return (await import("./get.ts")).get(invocation);
  const key = keyOf(invocation);
  return readDirectory(invocation, "get", async (engine) => {
    const value = await engine.get(key);
    if (value === undefined) throw new CommandError("NOT_FOUND", `not found: ${show(key)}`);
    return print(invocation, key, value);
  });
}

async function print(invocation: Invocation, key: Uint8Array, value: Uint8Array): Promise<number> {
  const { output, options } = invocation;
  if (output.json) {
    await output.result(entryObject(key, value, encodingOf(options)), "");
  } else {
    await output.write(value);
    // A prompt must not stand behind the value; a file must hold nothing but the value.
    if (output.isTerminal) await output.write("\n");
  }
  return exits.ok;
}

export async function put(invocation: Invocation): Promise<number> {
  if (isForCluster(invocation)) return (await import("./get.ts")).put(invocation);
  const { options, output } = invocation;
  const key = keyOf(invocation);
  const ttlMs = typeof options["ttl"] === "string" ? parseDuration(options["ttl"]) : undefined;
  const value = await valueFrom(invocation);
  const sync = options["sync"] === true ? true : undefined;
  const write = (engine: Engine) => engine.put(key, value, { ttlMs, sync });
  await writeDirectory(invocation, "create", write, { workers: false });
  await output.result({ put: true, keyBytes: key.length, valueBytes: value.length }, "");
  return exits.ok;
}

export async function del(invocation: Invocation): Promise<number> {
  if (isForCluster(invocation)) return (await import("./get.ts")).del(invocation);
  const { options, output } = invocation;
  const key = keyOf(invocation);
  const sync = options["sync"] === true ? true : undefined;
  const write = (engine: Engine) => engine.delete(key, { sync });
  await writeDirectory(invocation, "write", write, { workers: false });
  await output.result({ deleted: true, keyBytes: key.length }, "");
  return exits.ok;
}

async function valueFrom(invocation: Invocation): Promise<Uint8Array> {
  const { valueBytesMax } = await import("../../native-free-engine/index.ts");
  return readValue(invocation, valueBytesMax);
}
