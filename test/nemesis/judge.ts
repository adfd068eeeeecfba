/** Checks the client history against exports of the stopped nodes, using the simulator's rules. */
import { spawn } from "node:child_process";
import { keyOf, partitionOf } from "../../src/core/base/key.ts";
import type { RingState } from "../../src/index.ts";
import { findWrongs, type Held } from "../simulator/checks.ts";
import type { Door } from "./cluster.ts";
import type { HistoryWrite } from "./history.ts";
import { workloadOf, workloads } from "./workloads.ts";

/** One line of `kvctl export`. */
export interface Entry {
  readonly key: string;
  readonly value?: string;
  readonly values?: readonly string[];
  readonly versions: string;
}

export type Contents = ReadonlyMap<string, Entry>;

export interface Evidence {
  readonly door: Door;
  readonly writes: readonly HistoryWrite[];
  readonly ring: Pick<RingState, "owners" | "n">;
  /** Exports by node ID. */
  readonly contents: ReadonlyMap<number, Contents>;
  /** Results of the final client reads, by key. */
  readonly reads: ReadonlyMap<string, readonly string[]>;
}

const absent: Held = { values: [], versions: "" };

/** Returns one message per violation. */
export function judge({ door, writes, ring, contents, reads }: Evidence): string[] {
  const wrongs: string[] = [];
  const held = new Map<string, readonly Held[]>();
  const keys = new Set(writes.map(({ key }) => key));
  for (const key of keys) {
    const owners = ownersOf(key, ring);
    const copies = comparable(owners.map((id) => heldOf(door, contents.get(id)?.get(key))));
    held.set(key, copies);
    const missing = owners.filter((id) => !contents.has(id));
    if (missing.length > 0) wrongs.push(`${key}: owner ${missing.join()} has no directory`);
    const [first = absent] = copies;
    const read = reads.get(key);
    if (read !== undefined && !isSameSet(read, first.values)) {
      wrongs.push(
        `${key}: client read ${read.join()}, but the replica holds ${first.values.join()}`,
      );
    }
  }
  for (const [id, entries] of contents) {
    for (const key of entries.keys()) {
      if (!keys.has(key)) wrongs.push(`node ${id} holds ${key}, which was never written`);
    }
  }
  return [...wrongs, ...findWrongs(writes, held)];
}

/** Compares only dots if tombstone GC has stripped the version metadata from some replicas. */
function comparable(copies: readonly Held[]): readonly Held[] {
  const isBare = ({ versions }: Held): boolean => versions === "" || versions.startsWith(";;");
  if (!copies.some(isBare)) return copies;
  return copies.map(({ values, versions }) => {
    const [, , dots = versions] = versions.split(";");
    return { values, versions: dots };
  });
}

function ownersOf(key: string, { owners }: Evidence["ring"]): readonly number[] {
  return owners[partitionOf(keyOf("", Buffer.from(key)), owners.length)] ?? [];
}

function heldOf(door: Door, entry: Entry | undefined): Held {
  if (entry === undefined) return absent;
  const values = entry.values ?? (entry.value === undefined ? [] : [entry.value]);
  const bytes = values.map((value) => Buffer.from(value));
  return { values: shownIn(door, entry.key, bytes), versions: entry.versions };
}

/** Returns the IDs of the writes that the stored values represent. */
export function shownIn(door: Door, key: string, values: readonly Uint8Array[]): readonly string[] {
  const workload = workloads[workloadOf(key)];
  if (workload === undefined) return values.map((bytes) => Buffer.from(bytes).toString());
  try {
    return workload.shown(door, values);
  } catch (error) {
    return [`corrupt value (${String(error)})`];
  }
}

function isSameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((item) => b.includes(item));
}

export async function exportOf(kvctl: string, directory: string): Promise<Contents> {
  const child = spawn(process.execPath, [kvctl, "--db", directory, "export"], {
    stdio: ["ignore", "pipe", "pipe"],
    env: { ...process.env, KVCTL_DB: "", KVCTL_ENDPOINTS: "" },
  });
  let [stdout, stderr] = ["", ""];
  child.stdout.setEncoding("utf8").on("data", (text: string) => {
    stdout += text;
  });
  child.stderr.setEncoding("utf8").on("data", (text: string) => {
    stderr += text;
  });
  const code = await new Promise((resolve) => child.on("close", resolve));
  if (code !== 0) throw new Error(`exporting ${directory}: exit ${code}: ${stderr}`);
  const entries = stdout
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => JSON.parse(line) as Entry);
  return new Map(entries.map((entry) => [entry.key, entry]));
}
