/**
 * Frees the space of expired, deleted and overwritten values before the node of `open` stops. Its
 * program may never run long enough for a GC round, or for the engine's periodic checks. The node
 * still serves other openers meanwhile, and the next run continues any unfinished work.
 */
import {
  clearTimeout,
  performance,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { reclaimSpace } from "../../../native-free-engine/online-repair.ts";
import type { Healer } from "../../store/healing/healer.ts";

const scanMsMax = 5_000;
/** Includes the wait for the startup scan. */
const gcMsMax = 15_000;
const compactionMsMax = 15_000;

interface ReclaimDeps {
  readonly engine: Engine;
  readonly store: Healer["store"];
  /** Runs the immediate GC rounds, and waits for them until `deadline`. */
  drainCollector(deadline: number): Promise<void>;
}

/** Never rejects. */
export async function reclaimAtClose({
  engine,
  store,
  drainCollector,
}: ReclaimDeps): Promise<void> {
  if (!store.isLarge && !engine.stats().diskFull) return;
  const deadline = performance.now() + gcMsMax;
  await store.finishScanWithin(scanMsMax);
  // A partition has no GC round during a sweep, such as one that the previous run left unfinished.
  await waitUntil(deadline, store.waitForSweeps());
  await drainCollector(deadline);
  await waitUntil(deadline, store.waitForSweeps());
  await waitUntil(performance.now() + compactionMsMax, reclaimSpace(engine));
}

function waitUntil(deadline: number, work: Promise<void>): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.max(0, deadline - performance.now()));
    const done = (): void => {
      clearTimeout(timer);
      resolve();
    };
    work.then(done, done);
  });
}
