/** Write operations of the model test. The oracle applies each write once it is acknowledged. */
import type { BatchOperation, BytesInput } from "../../../native-free-engine/api.ts";
import { pick } from "../../support/random.ts";
import type { IssuedWrite, ModelDriver } from "./model-driver.ts";
import { bytesOf, type Change, type Stored } from "./model-oracle.ts";

export type Random = () => number;

export function issuePut(driver: ModelDriver, random: Random, ttlMs?: number): IssuedWrite {
  const key = driver.preset.key(random);
  const stored = randomValue(driver, random, ttlMs);
  const sync = pick(random, 8) === 0;
  const bytes = keyInput(key, random);
  const value = stored.value.slice();
  const promise = driver.engine.put(bytes, value, {
    sync: sync || undefined,
    ttlMs,
  });
  overwriteBuffers(bytes, value);
  return { changes: [{ key, stored }], promise, sync };
}

export function issueDelete(driver: ModelDriver, random: Random): IssuedWrite {
  const key = driver.preset.key(random);
  const sync = pick(random, 8) === 0;
  const bytes = keyInput(key, random);
  const promise = driver.engine.delete(bytes, { sync: sync || undefined });
  overwriteBuffers(bytes);
  return { changes: [{ key, stored: undefined }], promise, sync };
}

export function issueBatch(driver: ModelDriver, random: Random): IssuedWrite {
  const changes: Change[] = [];
  const batch: BatchOperation[] = [];
  const buffers: BytesInput[] = [];
  for (let left = pick(random, 12); left > 0; left--) {
    const key = driver.preset.key(random);
    const bytes = keyInput(key, random);
    buffers.push(bytes);
    if (pick(random, 3) === 0) {
      changes.push({ key, stored: undefined });
      batch.push({ type: "del", key: bytes });
      continue;
    }
    const ttlMs = pick(random, 6) === 0 ? randomTtl(random) : undefined;
    const stored = randomValue(driver, random, ttlMs);
    const value = stored.value.slice();
    buffers.push(value);
    changes.push({ key, stored });
    batch.push({ type: "put", key: bytes, value, ttlMs });
  }
  const sync = changes.length > 0 && pick(random, 4) === 0;
  const promise = driver.engine.batch(batch, { sync: sync || undefined });
  overwriteBuffers(...buffers);
  batch.length = 0;
  return { changes, promise, sync };
}

export function issueBurst(driver: ModelDriver, random: Random): IssuedWrite[] {
  return Array.from({ length: pick(random, 20) }, () => {
    const kind = pick(random, 10);
    if (kind < 2) return issueDelete(driver, random);
    if (kind < 4) return issueBatch(driver, random);
    return issuePut(driver, random, kind === 4 ? randomTtl(random) : undefined);
  });
}

/**
 * Starts several writes and lets a random number of microtasks run. The writes may still be in
 * flight when this function returns.
 */
export async function issueInFlight(driver: ModelDriver, random: Random): Promise<IssuedWrite[]> {
  const issued = issueBurst(driver, random);
  for (let ticks = pick(random, 6); ticks > 0; ticks--) await undefined;
  if (pick(random, 3) === 0) await driver.clock.sleep(0);
  return issued;
}

export async function awaitWrite(driver: ModelDriver, issued: IssuedWrite): Promise<void> {
  await issued.promise;
  driver.acknowledge(issued);
}

export function randomTtl(random: Random): number {
  return pick(random, 3) === 0 ? 1 + pick(random, 5) : 1 + pick(random, 2000);
}

/**
 * Converts a key to an engine argument. An ASCII key is passed as a string half of the time. In all
 * other cases, the key is passed as bytes.
 */
export function keyInput(key: string, random: Random): BytesInput {
  const isAscii = !/[\x80-\xff]/.test(key);
  return isAscii && pick(random, 2) === 0 ? key : bytesOf(key);
}

/** Overwrites input buffers after a call, to check that the engine copied them. */
export function overwriteBuffers(...inputs: BytesInput[]): void {
  for (const bytes of inputs) if (typeof bytes !== "string") bytes.fill(0xee);
}

function randomValue(driver: ModelDriver, random: Random, ttlMs: number | undefined): Stored {
  const value = new Uint8Array(Math.floor(driver.preset.valueBytes(random)));
  if (driver.preset.compressible === true && pick(random, 2) === 0) {
    value.fill(pick(random, 256));
  } else {
    const salt = Math.floor(random() * 2 ** 32);
    for (let i = 0; i < value.length; i++) value[i] = Math.imul(salt + i, 0x9e3779b1) >>> 24;
  }
  const expiry = ttlMs === undefined ? Number.POSITIVE_INFINITY : driver.clock.now() + ttlMs;
  return { value, expiry };
}
