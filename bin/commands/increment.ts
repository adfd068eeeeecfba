/** increment: adds to a counter and prints the new total. */

import type { Engine } from "../../native-free-engine/index.ts";
import { parseKeyArgument, parseTtls } from "../cli/arguments.ts";
import { quote } from "../cli/bytes.ts";
import {
  type CommandSpec,
  flags,
  type Invocation,
  targetsCluster,
  writeFlags,
} from "../cli/command.ts";
import { usageError, wrongTypeError } from "../cli/exit.ts";
import {
  parseQuorumOptions,
  selectBucket,
  warnOfDegradedWrite,
  withClient,
} from "../cluster/connection.ts";
import { writeDirectory } from "../data/database.ts";

export const incrementCommand: CommandSpec = {
  name: "increment",
  usesLocalNode: "always",
  summary: "add to a counter and print the total; exit 4 if the value is not a counter",
  arguments: [
    ["<key>", "the key; an absent key counts as 0"],
    ["[by]", "the integer to add, which may be negative (default: 1)"],
  ],
  options: [...flags.ttls, flags.sync, ...writeFlags],
  examples: [
    "kvctl --db data increment visits",
    "kvctl -e localhost:7400 increment stock -2",
    "kvctl -e localhost:7400 increment requests:ada --initial-ttl 1m",
  ],
  run: increment,
};

async function increment(invocation: Invocation): Promise<void> {
  const { output } = invocation;
  let degraded: true | undefined;
  const onDegraded = (): void => {
    degraded = true;
    warnOfDegradedWrite(
      output,
      "the total may lack earlier counts; the increment is stored, so do not repeat it",
    );
  };
  const value = await add(invocation, onDegraded).catch(rethrowAsWrongType);
  await output.result({ value, degraded }, `${value}\n`);
}

async function add(invocation: Invocation, onDegraded: () => void): Promise<number> {
  const { args, options } = invocation;
  const isCluster = targetsCluster(invocation);
  const key = parseKeyArgument(invocation);
  const by = parseBy(args[1] ?? "1");
  const { ttlMs, initialTtlMs } = parseTtls(options);
  if (isCluster) {
    const settings = { ...parseQuorumOptions(invocation), ttlMs, initialTtlMs, onDegraded };
    return withClient(invocation, (client) =>
      selectBucket(client, invocation).increment(key, by, settings),
    );
  }
  const sync = options["sync"] === true ? true : undefined;
  const write = (engine: Engine) => engine.increment(key, by, { ttlMs, initialTtlMs, sync });
  return writeDirectory(invocation, "create", write, { workers: false });
}

function parseBy(text: string): number {
  if (/^[+-]?\d+$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  throw usageError(`BY must be an integer below 2^53 in magnitude, got ${quote(text)}`);
}

/** The engine's and the client's `increment` report a wrong type under older codes. */
async function rethrowAsWrongType(error: unknown): Promise<never> {
  const { isWrongTypeError } = await import("../../native-free-engine/base/wrong-type.ts");
  throw isWrongTypeError(error) ? wrongTypeError() : error;
}
