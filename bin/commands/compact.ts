/** compact: manual compaction of a database or of running nodes. */

import { setTimeout } from "node:timers/promises";
import type { Client } from "../../src/client/api.ts";
import { boundFlags, parseRange } from "../cli/arguments.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { exitCodes, usageError } from "../cli/exit.ts";
import { createProgress, withProgress } from "../cli/progress.ts";
import { size } from "../cli/units.ts";
import { withClient } from "../cluster/connection.ts";
import {
  type MissingNode,
  missingNodesText,
  nodeFlag,
  rejectNodeFlag,
  requestStorage,
} from "../cluster/node-storage.ts";
import { diskBytes, withDatabase } from "../data/database.ts";

export const compactCommand: CommandSpec = {
  name: "compact",
  summary: "compact SSTables and blob files to reclaim the space of deleted entries",
  options: [...flags.range, ...flags.encodings, nodeFlag, flags.timeout],
  examples: [
    "kvctl --db data compact",
    "kvctl --db data compact --prefix log:",
    "kvctl -e localhost:7400 compact",
  ],
  run: compact,
};

const pollIntervalMs = 200;

interface CompactedNode {
  readonly node: number;
  readonly bytesBefore: number;
  readonly bytesAfter: number;
}

async function compact(invocation: Invocation): Promise<number> {
  if (invocation.endpoints) return compactCluster(invocation);
  rejectNodeFlag(invocation);
  const { options, output } = invocation;
  const { prefix, gte, gt, lt, lte } = parseRange(options);
  const [before, after] = await withDatabase(invocation, "write", async (engine) => {
    const first = engine.stats();
    await withProgress(
      output,
      () => `compacting: ${size(diskBytes(engine.stats()))} on disk`,
      () => engine.compact({ prefix, gte, gt, lt, lte }),
    );
    return [diskBytes(first), diskBytes(engine.stats())] as const;
  });
  const text = `compacted: ${size(before)} before, ${size(after)} after\n`;
  await output.result({ bytesBefore: before, bytesAfter: after }, text);
  return exitCodes.ok;
}

/** Compacts one node at a time, so that at most one replica of a key is slowed down. */
async function compactCluster(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  const rangeFlag = ["prefix", ...boundFlags].find((name) => options[name] !== undefined);
  if (rangeFlag !== undefined) {
    throw usageError(
      `--${rangeFlag} requires --db, because nodes store keys in hash order`,
      "omit it to compact whole nodes",
    );
  }
  return withClient(invocation, async (client) => {
    const targets = await requestStorage(invocation, client, "storage");
    const nodes: CompactedNode[] = [];
    const missing = [...targets.missing];
    for (const { node, engine } of targets.nodes) {
      const result = await compactNode(invocation, client, node, diskBytes(engine));
      if ("message" in result) missing.push(result);
      else {
        nodes.push(result);
        const sizes = `${size(result.bytesBefore)} before, ${size(result.bytesAfter)} after`;
        if (!output.json) await output.write(`compacted node ${node}: ${sizes}\n`);
      }
    }
    await output.result({ nodes, missing }, missingNodesText(missing));
    return missing.length === 0 ? exitCodes.ok : exitCodes.partial;
  });
}

async function compactNode(
  invocation: Invocation,
  client: Client,
  node: number,
  bytesBefore: number,
): Promise<CompactedNode | MissingNode> {
  const progress = createProgress(invocation.output);
  let [report] = (await requestStorage(invocation, client, "compact", node)).nodes;
  try {
    while (report?.compaction === "running") {
      const bytes = diskBytes(report.engine);
      progress.update(() => `compacting node ${node}: ${size(bytes)} on disk`);
      await setTimeout(pollIntervalMs);
      [report] = (await requestStorage(invocation, client, "storage", node)).nodes;
    }
  } finally {
    progress.finish();
  }
  if (report?.compaction === "done")
    return { node, bytesBefore, bytesAfter: diskBytes(report.engine) };
  return {
    node,
    message:
      report?.compactionError ?? "the node restarted, stopped answering or has a stalled disk",
  };
}
