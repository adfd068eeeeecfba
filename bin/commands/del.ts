/** del: deletes one key, or every key with a prefix. */

import type { Engine } from "../../native-free-engine/index.ts";
import { parseCondition, parseKeyArgument, parseKeyOption } from "../cli/arguments.ts";
import {
  type CommandSpec,
  flags,
  type Invocation,
  targetsCluster,
  writeFlags,
} from "../cli/command.ts";
import { doubleDashHint } from "../cli/command-line.ts";
import { usageError } from "../cli/exit.ts";
import { withProgress } from "../cli/progress.ts";
import { plural } from "../cli/units.ts";
import {
  parseContextOption,
  parseQuorumOptions,
  printWriteResult,
  selectBucket,
  withBulkClient,
  withClient,
} from "../cluster/connection.ts";
import { writeDirectory } from "../data/database.ts";

export const delCommand: CommandSpec = {
  name: "del",
  usesLocalNode: "always",
  summary: "delete a key, or all keys with a prefix; succeeds even if none exists",
  arguments: [["[key]", "the key; omit it with --prefix"]],
  options: [
    ["--prefix <p>", "delete every key with this non-empty prefix; not atomic"],
    flags.sync,
    flags.context,
    flags.ifVersion,
    ...writeFlags,
  ],
  examples: [
    "kvctl --db data del user:42",
    "kvctl -e localhost:7400 del user:42",
    "kvctl --db data del --prefix session:",
  ],
  run: del,
};

async function del(invocation: Invocation): Promise<void> {
  const prefix = parseKeyOption(invocation.options, "prefix");
  const condition = parseCondition(invocation.options);
  if (prefix !== undefined) return delPrefix(invocation, prefix);
  if (invocation.args[0] === undefined) {
    throw usageError(
      "missing required argument 'key'",
      `give KEY or --prefix P; ${doubleDashHint}`,
    );
  }
  if (targetsCluster(invocation)) return delOnCluster(invocation, condition);
  const { options, output } = invocation;
  const key = parseKeyArgument(invocation);
  const sync = options["sync"] === true ? true : undefined;
  const write = (engine: Engine) => engine.delete(key, { sync });
  await writeDirectory(invocation, "write", write, { workers: false });
  await output.result({ deleted: true, keyBytes: key.length }, "");
}

async function delOnCluster(
  invocation: Invocation,
  condition: { ifVersion?: string },
): Promise<void> {
  const key = parseKeyArgument(invocation);
  const { r, w, strict } = parseQuorumOptions(invocation);
  const context = await parseContextOption(invocation);
  const stored = await withClient(invocation, (client) =>
    selectBucket(client, invocation).delete(key, { context, r, w, strict, ...condition }),
  );
  const fields = { deleted: true, existed: stored.existed, keyBytes: key.length };
  await printWriteResult(invocation.output, fields, stored);
}

async function delPrefix(invocation: Invocation, prefix: Uint8Array): Promise<void> {
  const { args, options, output } = invocation;
  if (args[0] !== undefined) throw usageError("give either KEY or --prefix, not both");
  if (options["context"] !== undefined) {
    throw usageError("--context belongs to one key and cannot be combined with --prefix");
  }
  // An unset shell variable must not delete the whole database.
  if (prefix.length === 0) {
    throw usageError("--prefix is empty and would match every key", "give at least one byte");
  }
  const count = await withProgress(output, "deleting keys", () => clear(invocation, prefix));
  await output.result({ deleted: true, count }, `deleted ${plural(count, "key")}\n`);
}

function clear(invocation: Invocation, prefix: Uint8Array): Promise<number> {
  if (!targetsCluster(invocation)) {
    const sync = invocation.options["sync"] === true ? true : undefined;
    return writeDirectory(invocation, "write", (engine) => engine.clear({ prefix, sync }));
  }
  const quorum = parseQuorumOptions(invocation);
  return withBulkClient(
    invocation,
    (client) => selectBucket(client, invocation).clear({ prefix, ...quorum }),
    "aware",
  );
}
