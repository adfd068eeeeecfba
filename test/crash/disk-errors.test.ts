/**
 * Every disk operation of a script fails once, or all do from then on, or is short. Whatever was
 * acknowledged is there after reopening; until then reads are right, and writes go on or are
 * refused with a code. A forgotten promise would fail the run.
 */
import { afterAll, describe, expect, test } from "vitest";
import { afterKill, afterPowerCut, checkRecovery } from "../support/crash-checker.ts";
import { diskFor, generateScript, runScript, type Script } from "../support/crash-scripts.ts";
import {
  countState,
  crashTestTimeoutMs,
  firstSeed,
  reportStates,
  requiredStates,
  scale,
  statesChecked,
} from "../support/crash-states.ts";
import { randomFrom } from "../support/random.ts";
import { ScriptDriver } from "../support/script-driver.ts";
import { sized } from "../support/test-size.ts";

const faults = ["EIO", "EIO-sticky", "ENOSPC", "ENOSPC-sticky", "short"] as const;
/** In this script a failed sync of the directory is followed by one that succeeds. */
const found = [3201];
const fresh = Array.from({ length: scale }, (_, i) => firstSeed + 200 + i);
const scripts = [...found, ...fresh].map((seed) => generateScript(seed, 12));
/** Operations after which the device is replaced or the disk has room again. */
const healAfter = 40;
/** Distance between the disk operations that are tested. */
const stride = sized({ short: 11, long: 1 });

/** The script with one fault; the disk heals by itself, else a full one would be waited for. */
async function runWithFault(
  script: Script,
  fault: (typeof faults)[number],
  operation: number,
): Promise<ScriptDriver> {
  let failed: ReturnType<typeof diskFor> | undefined;
  const disk = diskFor(script, () => {
    if (failed !== undefined && failed.operations >= operation + healAfter) failed.heal();
  });
  failed = disk;
  disk.failAt(operation, fault);
  const driver = new ScriptDriver(disk, script.setup, script.seed);
  await script.run(driver);
  return driver;
}

/** Reopened as it is, and after a power cut that takes nothing, some or all of what it may. */
async function judgeAfterFault(driver: ScriptDriver, seed: number): Promise<void> {
  const { disk, history, setup } = driver;
  disk.heal();
  const cuts = [0, 0.5, 1].map((survival) => {
    return disk.crash({ survival, random: randomFrom(seed) });
  });
  for (const cut of cuts) {
    await checkRecovery(cut, setup, history, afterPowerCut(history.counts));
  }
  await checkRecovery(disk.clone(), setup, history, afterKill(history.counts), { writes: true });
}

describe.each(scripts)("$name", { timeout: crashTestTimeoutMs }, (script) => {
  test.each(faults)("%s at any disk operation", async (fault) => {
    const { operations, journal } = (await runScript(script, diskFor(script))).disk;
    for (let operation = 1; operation <= operations; operation++) {
      const isRegression =
        found.includes(script.seed) && journal[operation - 1]?.startsWith("syncDirectory");
      if (!isRegression && (operation + faults.indexOf(fault)) % stride !== 0) continue;
      try {
        const driver = await runWithFault(script, fault, operation);
        countState();
        if (fault === "short") expect(driver.errors).toEqual([]);
        expect(driver.violations).toEqual([]);
        await judgeAfterFault(driver, operation);
      } catch (cause) {
        const where = `${script.name}: ${fault} at operation ${operation}`;
        throw new Error(`${where}: ${String(cause)}`, { cause });
      }
    }
  });
});

describe.each(scripts)("reads of $name", { timeout: crashTestTimeoutMs }, (script) => {
  test.each(["EIO", "EIO-sticky"] as const)("%s at any read", async (fault) => {
    const closed = await runScript(script, diskFor(script));
    const readAll = async (read: number): Promise<{ driver: ScriptDriver; reads: number }> => {
      const disk = closed.disk.clone();
      if (read > 0) disk.failReadAt(read, fault);
      const setup = { ...script.setup, options: { ...script.setup.options, cacheBytes: 0 } };
      const driver = new ScriptDriver(disk, setup, script.seed, closed.history);
      await driver.open();
      if (driver.hasEngine) {
        await driver.checkReads();
        await driver.compact();
        await driver.checkReads();
        await driver.close();
      }
      disk.heal();
      return { driver, reads: disk.reads };
    };
    const { reads } = await readAll(0);
    for (let read = 1; read <= reads; read += sized({ short: 3, long: 1 })) {
      const { driver } = await readAll(read);
      countState();
      const where = `${script.name}: ${fault} at read ${read}`;
      expect(driver.violations, where).toEqual([]);
      const all = driver.history.issued;
      await checkRecovery(driver.disk, script.setup, driver.history, { from: all, to: all });
    }
  });
});

test("that was enough states", () => {
  expect(statesChecked()).toBeGreaterThanOrEqual(requiredStates(9000));
});

afterAll(() => reportStates("disk errors"));
