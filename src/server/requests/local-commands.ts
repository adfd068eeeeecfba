/** The `stats` and `rotate-context-key` admin commands, which bypass the node's state machine. */
import type { Engine } from "../../../native-free-engine/index.ts";
import { failed } from "../../core/base/failure.ts";
import type { NodeId } from "../../core/base/ids.ts";
import type { Result } from "../../core/commands.ts";
import { messageOf } from "../../errors.ts";
import type { ContextKeys } from "../auth/context-keys.ts";
import type { Log } from "../logging/log.ts";
import { droppedLogLines } from "../logging/log-sink.ts";
import type { NodeCounters } from "../metrics/counters.ts";

interface LocalNode {
  readonly id: NodeId;
  readonly engine: Engine;
  readonly counters: NodeCounters;
  readonly contextKeys: ContextKeys;
  readonly log: Log;
}

/** Runs `stats` or `rotate-context-key` for the caller `by`. Returns false for any other `name`. */
export function runLocalCommand(
  node: LocalNode,
  name: string,
  by: string,
  reply: (result: Result) => void,
): boolean {
  if (name === "stats") {
    reply({ kind: "answer", json: JSON.stringify(collectStats(node)) });
  } else if (name === "rotate-context-key") void rotateContextKey(node, by).then(reply);
  else return false;
  return true;
}

async function rotateContextKey({ contextKeys, log }: LocalNode, by: string): Promise<Result> {
  const result = await contextKeys.rotate().then(
    (number): Result => ({ kind: "answer", json: JSON.stringify({ number }) }),
    (error) => failed("IO", `cannot save the new context key: ${messageOf(error)}`),
  );
  const outcome = result.kind === "failed" ? result.code : "ok";
  log.audit("command.done", { act: "rotate-context-key", by, outcome });
  return result;
}

function collectStats(node: LocalNode) {
  const { levels: _, backgroundError: __, ...engine } = node.engine.stats();
  const { user, system } = process.cpuUsage();
  return {
    node: node.id,
    uptimeMs: Math.round(1000 * process.uptime()),
    cpuMs: Math.round((user + system) / 1000),
    residentBytes: process.memoryUsage.rss(),
    droppedLogLines: droppedLogLines(),
    ...node.counters.snapshot(),
    engine,
  };
}
