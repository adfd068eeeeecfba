/** Kills the demo's writer process while it is writing, and checks the recovered records. */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import type { Engine } from "../../native-free-engine/index.ts";
import { recordKey, recordValue } from "./records.ts";

export interface WriterCrashResult {
  /** Record numbers of the acknowledged puts. */
  readonly acknowledged: number[];
  /** True if the writer was killed mid-write as planned; false if it exited early or timed out. */
  readonly isKilled: boolean;
}

const acksBeforeKill = 200;
const writerTimeoutMs = 20_000;

/**
 * Starts the writer process. Kills it after a random 800 to 1,600 ms of writing, but not before
 * `acksBeforeKill` puts have been acknowledged.
 */
export function writeAndKill(directory: string, firstRecord: number): Promise<WriterCrashResult> {
  const durationMs = 800 + Math.random() * 800;
  const script = fileURLToPath(new URL("../bin/writer.js", import.meta.url));
  const child = spawn(process.execPath, [script, directory, `${firstRecord}`], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  return new Promise((resolve, reject) => {
    let stdout = "";
    let lines = 0;
    let started = 0;
    const killTimer = setTimeout(() => child.kill("SIGKILL"), writerTimeoutMs);
    child.stdout.setEncoding("latin1");
    child.stdout.on("data", (text: string) => {
      stdout += text;
      started ||= performance.now();
      for (const character of text) if (character === "\n") lines += 1;
      if (lines >= acksBeforeKill && performance.now() - started >= durationMs)
        child.kill("SIGKILL");
    });
    child.on("error", reject);
    child.on("close", (_code, signal) => {
      clearTimeout(killTimer);
      // Discard the last line, which may be incomplete.
      const acknowledged = stdout.split("\n").slice(0, -1).map(Number);
      resolve({ acknowledged, isKilled: signal === "SIGKILL" && lines >= acksBeforeKill });
    });
  });
}

/** Returns the record number of each acknowledged record that is missing or has changed. */
export async function findLostRecords(engine: Engine, numbers: number[]): Promise<number[]> {
  const lost: number[] = [];
  for (const n of numbers) {
    const value = await engine.get(recordKey(n));
    if (value === undefined || Buffer.compare(value, recordValue(n)) !== 0) lost.push(n);
  }
  return lost;
}

/** Counts stored records that have a wrong value. Also checks records from unacknowledged puts. */
export async function countCorruptRecords(engine: Engine): Promise<number> {
  let wrong = 0;
  for await (const [key, value] of engine.scan({ gte: "visit/", lt: "visit0" })) {
    const n = Number(Buffer.from(key).toString("latin1").slice("visit/".length));
    if (Buffer.compare(value, recordValue(n)) !== 0) wrong += 1;
  }
  return wrong;
}
