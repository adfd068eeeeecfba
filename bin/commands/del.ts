/** del: deletes one key. */

import type { Engine } from "../../native-free-engine/index.ts";
import { parseKeyArgument } from "../lib/arguments.ts";
import { type CommandSpec, flags, type Invocation, targetsCluster } from "../lib/command.ts";
import {
  parseContextOption,
  parseQuorumOptions,
  printWriteResult,
  selectBucket,
  withClient,
} from "../lib/connection.ts";
import { writeDirectory } from "../lib/database.ts";

export const delCommand: CommandSpec = {
  name: "del",
  summary: "delete a key; succeeds even if the key does not exist",
  arguments: [["<key>", "the key"]],
  options: [
    flags.sync,
    flags.context,
    flags.bucket,
    flags.readQuorum,
    flags.writeQuorum,
    flags.strict,
    flags.timeout,
    ...flags.encodings,
  ],
  examples: ["kvctl --db data del user:42", "kvctl -e localhost:7400 del user:42"],
  run: del,
};

async function del(invocation: Invocation): Promise<void> {
  if (targetsCluster(invocation)) return delOnCluster(invocation);
  const { options, output } = invocation;
  const key = parseKeyArgument(invocation);
  const sync = options["sync"] === true ? true : undefined;
  const write = (engine: Engine) => engine.delete(key, { sync });
  await writeDirectory(invocation, "write", write, { workers: false });
  await output.result({ deleted: true, keyBytes: key.length }, "");
}

async function delOnCluster(invocation: Invocation): Promise<void> {
  const key = parseKeyArgument(invocation);
  const { r, w, strict } = parseQuorumOptions(invocation);
  const explicitContext = await parseContextOption(invocation);
  const stored = await withClient(invocation, async (client) => {
    const bucket = selectBucket(client, invocation);
    // Without a causal context, delete() reads the key first, using the default read quorum. To
    // honour --r, read the context here instead.
    const readsFirst = explicitContext === undefined && r !== undefined;
    const context = readsFirst ? (await bucket.get(key, { r, strict })).context : explicitContext;
    return bucket.delete(key, { context, w, strict });
  });
  await printWriteResult(invocation.output, { deleted: true, keyBytes: key.length }, stored);
}
