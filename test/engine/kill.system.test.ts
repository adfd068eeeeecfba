/**
 * Sends SIGKILL at random times to a process that writes, flushes and compacts. The recovered
 * database must contain a prefix of the issued writes, and that prefix must include every
 * acknowledged write. The environment variable KILLS sets the number of kills.
 */
import { spawn } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { pick, randomFrom, seed } from "../support/random.ts";
import { sized } from "../support/test-size.ts";

const kills = Number(process.env["KILLS"] ?? sized({ short: 8, long: 50 }));
/**
 * Number of writes that the child must complete before the kill timer starts, so that a short run
 * on a slow machine still reaches a compaction.
 */
const writesMin = sized({ short: 50, long: 0 });
/** Maximum delay of the kill timer. */
const killDelayMsMax = 250;
const child = fileURLToPath(new URL("../support/kill-child.mjs", import.meta.url));

test(
  `no acknowledged write is lost in ${kills} kills`,
  async () => {
    const directory = mkdtempSync(join(tmpdir(), "everwrite-kill-"));
    const random = randomFrom(seed);
    try {
      let acknowledged = 0;
      let recovered = 0;
      let killsDuringOpen = 0;
      for (let i = 0; i < kills; i++) {
        const workers = pick(random, 2) === 0 ? "on" : "off";
        // In one run out of six, the kill timer starts when the process starts, so the kill may
        // interrupt recovery.
        const isEarly = pick(random, 6) === 0;
        const killDelayMs = pick(random, killDelayMsMax);
        const result = await runAndKill([directory, String(acknowledged), "1e9", workers], {
          isEarly,
          killDelayMs,
        });
        expect(result.stderr, `kill ${i}, SEED=${seed}`).toBe("");
        if (result.recovered === undefined) {
          killsDuringOpen += 1;
          continue;
        }
        recovered = result.recovered;
        acknowledged = Math.max(recovered, result.lastAcknowledged + 1);
      }
      const last = await runAndKill([directory, String(acknowledged), "1e9", "check"], {});
      expect(last.stderr).toBe("");
      expect(last.recovered).toBeGreaterThanOrEqual(acknowledged);
      const { levels, report } = JSON.parse(last.otherOutput) as {
        levels: { level: number; tables: number }[];
        report: { ok: boolean; blobFiles: number };
      };
      expect(report.ok).toBe(true);
      expect(report.blobFiles).toBeGreaterThan(0);
      const blobNames = readdirSync(directory).filter((name) => name.endsWith(".blob"));
      expect(blobNames).toHaveLength(report.blobFiles);
      expect(killsDuringOpen).toBeLessThan(kills / 2);
      expect(acknowledged).toBeGreaterThan(10 * kills);
      const deep = levels.filter(({ level }) => level > 0);
      expect(deep.reduce((sum, { tables }) => sum + tables, 0)).toBeGreaterThan(0);
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  },
  60_000 + kills * 2000,
);

interface ChildResult {
  /** Number of operations recovered, or undefined if the child died while opening the database. */
  recovered: number | undefined;
  /** Index of the last acknowledged operation. */
  lastAcknowledged: number;
  otherOutput: string;
  stderr: string;
}

function runAndKill(
  args: readonly string[],
  killPlan: { readonly isEarly?: boolean; readonly killDelayMs?: number },
): Promise<ChildResult> {
  return new Promise((resolve, reject) => {
    const result: ChildResult = {
      recovered: undefined,
      lastAcknowledged: -1,
      otherOutput: "",
      stderr: "",
    };
    const running = spawn(process.execPath, [child, ...args], {
      stdio: ["ignore", "pipe", "pipe"],
    });
    const kill = (): void => {
      running.kill("SIGKILL");
    };
    if (killPlan.isEarly === true) setTimeout(kill, 30 + (killPlan.killDelayMs ?? 0));
    let isKillScheduled = false;
    const scheduleKill = (): void => {
      const written = Math.max(0, result.lastAcknowledged + 1 - (result.recovered ?? 0));
      if (killPlan.killDelayMs === undefined || written < writesMin) return;
      if (!isKillScheduled) setTimeout(kill, killPlan.killDelayMs);
      isKillScheduled = true;
    };
    let line = "";
    running.stdout.setEncoding("utf8").on("data", (chunk: string) => {
      const lines = (line + chunk).split("\n");
      line = lines.pop() ?? "";
      for (const outputLine of lines) {
        if (outputLine.startsWith("found ")) {
          result.recovered = Number(outputLine.slice(6));
          scheduleKill();
        } else if (/^\d+$/.test(outputLine)) {
          result.lastAcknowledged = Number(outputLine);
          scheduleKill();
        } else {
          result.otherOutput += outputLine;
        }
      }
    });
    running.stderr.setEncoding("utf8").on("data", (chunk: string) => {
      result.stderr += chunk;
    });
    running.on("error", reject);
    running.on("close", () => resolve(result));
  });
}
