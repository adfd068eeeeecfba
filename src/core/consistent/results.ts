/** What a key's leader and the executor report alike about a command of a consistent key. */

import { type Failed, failed } from "../../model/base/failure.ts";
import { type Command, isResolve, type Result } from "../../protocol/commands.ts";
import type { EffectSink } from "../events.ts";

/** Emits the notices that the metrics count. */
export function noticeResult(effects: EffectSink, command: Command, result: Result): void {
  if (result.kind === "failed" && result.code === "PRECONDITION_FAILED")
    effects.notice({ kind: "condition-refused" });
  else if (isResolve(command)) {
    const isUnknown = result.kind === "step" && result.outcome !== "cancelled";
    const outcome = result.kind !== "step" ? "applied" : isUnknown ? "unknown" : "cancelled";
    effects.notice({ kind: "write-resolved", outcome });
  }
}

export function bucketDropped(bucket: string): Failed {
  const message = `bucket ${JSON.stringify(bucket)} was dropped while the request waited; retry`;
  return failed("NOT_READY", message, { retry: "reroute" });
}
