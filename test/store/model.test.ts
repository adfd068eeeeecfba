/**
 * Runs random store operations against a model, with crashes, restarts and failed writes.
 * Acknowledged writes must survive, and Merkle trees and counts must match the data. No dot may be
 * reused, and a write may supersede only the writes that it has seen. SEED sets the first seed, and
 * SEEDS sets the number of runs.
 */
import { describe, test } from "vitest";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { pick, randomFrom, seed } from "../support/random.ts";
import { sized } from "../support/test-size.ts";
import { CostModel, valueBytesMax } from "./cost-model.ts";
import { modelPartitions, modelTargets, StoreModel } from "./store-model.ts";

const seeds = Number(process.env["SEEDS"] ?? sized({ short: 1, long: 6 }));
const steps = 250;
const timeoutMs = 10_000 + seeds * 2_000;

describe(`the store matches its model, from seed ${seed}`, () => {
  test(
    "with crashes and restarts",
    async () => {
      for (let i = 0; i < seeds; i++) await runSeed(seed + i, { faultRate: 0 });
    },
    timeoutMs,
  );

  test(
    "with DISK_FULL errors as well",
    async () => {
      for (let i = 0; i < seeds; i++) await runSeed(seed + 1000 + i, { faultRate: 0.1 });
    },
    timeoutMs,
  );

  test(
    "in its costs and counts, with large values and tombstone GC",
    async () => {
      for (let i = 0; i < seeds; i++) {
        await runCostSeed(seed + 2000 + i).catch((cause: unknown) => {
          throw new Error(`seed ${seed + 2000 + i}: ${cause}`, { cause });
        });
      }
    },
    3 * timeoutMs,
  );
});

/** Writes overlap with sweeps and the startup scan, and restarts interrupt both. */
async function runCostSeed(modelSeed: number): Promise<void> {
  const random = randomFrom(modelSeed);
  const model = new CostModel();
  await model.open();
  const pending: Promise<void>[] = [];
  for (let step = 0; step < steps; step++) {
    const key = model.keys[pick(random, model.keys.length)]!;
    const roll = random() * 100;
    if (roll < 70) {
      const bytes = 1 + pick(random, [200, 2_000, valueBytesMax][pick(random, 3)]!);
      const value = roll < 10 ? undefined : new Uint8Array(bytes).fill(step);
      pending.push(model.write(key, value, roll > 62));
    } else if (roll < 90) await model.startSweep(pick(random, modelPartitions));
    else {
      await Promise.all(pending.splice(0));
      if (roll < 96) await model.checkDerivedState();
      else await model.close(roll < 98).then(() => model.open());
    }
  }
  await Promise.all(pending);
  await model.checkIdleCosts();
  await model.checkDerivedState();
  await model.checkListingCosts();
  await model.close(false);
}

async function runSeed(modelSeed: number, { faultRate }: { faultRate: number }): Promise<void> {
  const random = randomFrom(modelSeed);
  let faultsEnabled = false;
  const model = new StoreModel(
    new MemoryDisk(),
    faultRate === 0 ? undefined : () => faultsEnabled && random() < faultRate,
  );
  await model.open();
  faultsEnabled = true;
  try {
    for (let step = 0; step < steps; step++) {
      faultsEnabled = false;
      const needsVerify = await runRandomAction(model, step, random, () => {
        faultsEnabled = true;
      });
      if (needsVerify || random() < 0.15) await model.verify();
      else if (random() < 0.5) await Promise.resolve();
    }
    faultsEnabled = false;
    await model.checkDerivedState();
    await model.store.close();
    await model.engine.close();
  } catch (error) {
    throw new Error(`seed ${modelSeed}: ${error instanceof Error ? error.message : error}`, {
      cause: error,
    });
  }
}

/** Runs one random action. Returns true if the action was a full check, a restart or a crash. */
async function runRandomAction(
  model: StoreModel,
  step: number,
  random: () => number,
  enableFaults: () => void,
): Promise<boolean> {
  const key = model.keys[pick(random, model.keys.length)]!;
  const other = model.keys[pick(random, model.keys.length)]!;
  // When faults are injected, store a hint for only one target node per write. The model cannot
  // track a write that succeeds for one target and fails for the other.
  const pairs = model.injectsFaults ? 0 : 1;
  const targets = [modelTargets.slice(0, 1), modelTargets.slice(1), modelTargets][
    pick(random, 2 + pairs)
  ]!;
  const text = `${step}`;
  const seen = random() < 0.6 ? model.contextOf(key) : { vector: [], dots: [], operations: [] };
  const roll = random() * 100;
  if (roll < 94) enableFaults();
  if (roll < 35) model.write(key, seen, random() < 0.15 ? undefined : text, []);
  else if (roll < 50) model.write(key, seen, random() < 0.15 ? undefined : text, targets);
  else if (roll < 65) {
    const entries = key === other ? [key] : [key, other];
    model.merge(
      entries,
      entries.map((one) => model.writeAtPeer(one, `${text} from elsewhere`)),
    );
  } else if (roll < 75)
    model.keepHints(key, targets, model.writeAtPeer(key, `${text} for another`));
  else if (roll < 85) await model.deliver(targets[0]!, pick(random, 600) + 1);
  else if (roll < 88) await model.dropPartition(pick(random, modelPartitions));
  else if (roll < 94) return false;
  else if (roll < 96) await model.checkDerivedState();
  else if (roll < 98) await model.reopen();
  else await model.crash([0, 0.5, 1][pick(random, 3)]!, random);
  return roll >= 94;
}
