/** Kills the demo's writer process while it is writing, and checks the recovered records. */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import type { Engine } from "../../native-free-engine/index.ts";
import { recordKey, recordValue } from "./records.ts";

export interface Crash {
  /** Record numbers of the acknowledged puts. */
  readonly acknowledged: readonly number[];
  /** False if the writer exited by itself or timed out. */
  readonly isKilled: boolean;
}

export interface CrashPlan {
  readonly directory: string;
  readonly first: number;
  /** The writer is killed after at least this number of acknowledgements and `durationMs`. */
  readonly least: number;
  readonly ms: number;
}

const patienceMs = 20_000;

export function writeAndKill({ directory, first, least, ms }: CrashPlan): Promise<Crash> {
  const script = fileURLToPath(new URL("../bin/writer.js", import.meta.url));
  const child = spawn(process.execPath, [script, directory, `${first}`], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  return new Promise((resolve, reject) => {
    let said = "";
    let lines = 0;
    let started = 0;
    const giveUp = setTimeout(() => child.kill("SIGKILL"), patienceMs);
    child.stdout.setEncoding("latin1");
    child.stdout.on("data", (text: string) => {
      said += text;
      started ||= performance.now();
      for (const character of text) if (character === "\n") lines += 1;
      if (lines >= least && performance.now() - started >= ms) child.kill("SIGKILL");
    });
    child.on("error", reject);
    child.on("close", (_code, signal) => {
      clearTimeout(giveUp);
      // Discard the last line, which may be incomplete.
      const acknowledged = said.split("\n").slice(0, -1).map(Number);
      resolve({ acknowledged, isKilled: signal === "SIGKILL" && lines >= least });
    });
  });
}

/** Returns the numbers of acknowledged records that are missing or changed. */
export async function lostRecords(engine: Engine, numbers: readonly number[]): Promise<number[]> {
  const lost: number[] = [];
  for (const n of numbers) {
    const value = await engine.get(recordKey(n));
    if (value === undefined || Buffer.compare(value, recordValue(n)) !== 0) lost.push(n);
  }
  return lost;
}

/** Counts stored records with an incorrect value, including unacknowledged ones. */
export async function wrongRecords(engine: Engine): Promise<number> {
  let wrong = 0;
  for await (const [key, value] of engine.scan({ gte: "visit/", lt: "visit0" })) {
    const n = Number(Buffer.from(key).toString("latin1").slice("visit/".length));
    if (Buffer.compare(value, recordValue(n)) !== 0) wrong += 1;
  }
  return wrong;
}
