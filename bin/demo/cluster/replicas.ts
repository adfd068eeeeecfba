/**
 * Compares the data directories of stopped nodes by running `kvctl export` on each. The export is
 * deterministic and includes version metadata, so equal replicas produce identical bytes.
 */

import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { buffer } from "node:stream/consumers";
import type { Output } from "../../cli/output.ts";
import type { ExpectedValues } from "./load.ts";
import { kvctlPath } from "./node-process.ts";

export interface ReplicaExport {
  readonly digest: string;
  readonly lines: readonly string[];
}

export async function exportReplica(directory: string, output: Output): Promise<ReplicaExport> {
  const child = spawn(process.execPath, [kvctlPath, "--db", directory, "export"], {
    stdio: ["ignore", "pipe", "pipe"],
  });
  const [bytes, messages, [code]] = await Promise.all([
    buffer(child.stdout),
    buffer(child.stderr),
    once(child, "close"),
  ]);
  // A successful export only warns about a later import, which the demo does not run.
  if (code !== 0) output.note(`${messages}`.trimEnd());
  const hash = createHash("sha256").update(bytes);
  const lines = bytes.toString("utf8").split("\n").slice(0, -1);
  // A failed export counts as an empty replica, so the comparison fails.
  return code === 0 ? { digest: hash.digest("hex"), lines } : { digest: "unreadable", lines: [] };
}

export interface ReplicaComparison {
  /** Number of distinct exported entries that appear on too few or too many nodes. */
  readonly inconsistent: number;
  /** Keys that are missing, unexpected or have the wrong value. */
  readonly wrong: number;
  readonly keys: number;
}

/** Checks that each key has `copies` identical replicas with the expected value. */
export function compareReplicas(
  replicas: readonly ReplicaExport[],
  copies: number,
  expected: ExpectedValues,
): ReplicaComparison {
  const counts = new Map<string, number>();
  for (const { lines } of replicas) {
    for (const line of lines) counts.set(line, (counts.get(line) ?? 0) + 1);
  }
  let inconsistent = 0;
  let correct = 0;
  const keys = new Set<string>();
  for (const [line, count] of counts) {
    if (count !== copies) inconsistent += 1;
    const { key, value } = JSON.parse(line) as { key: string; value?: string };
    if (!keys.has(key) && expected.get(key) === value) correct += 1;
    keys.add(key);
  }
  const missing = [...expected.keys()].filter((key) => !keys.has(key)).length;
  return { inconsistent, wrong: keys.size - correct + missing, keys: keys.size };
}
