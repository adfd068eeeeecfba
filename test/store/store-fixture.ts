/** A store on an in-memory disk, with promise wrappers for its callbacks. */

import type { Durability } from "../../native-free-engine/api.ts";
import { inlineWorkers } from "../../native-free-engine/compaction/workers.ts";
import type { Engine } from "../../native-free-engine/index.ts";
import { openWithEnv } from "../../native-free-engine/open.ts";
import type { StoreOutcome } from "../../src/core/events.ts";
import type { NodeId } from "../../src/model/base/ids.ts";
import { type Key, keyOf } from "../../src/model/base/key.ts";
import { protocolVersionMax } from "../../src/model/base/protocol-version.ts";
import { ballotOf } from "../../src/model/versions/ballots.ts";
import {
  applyWrite,
  type CausalContext,
  type Change,
  emptyContext,
  noVersions,
  type Versions,
} from "../../src/model/versions/versions.ts";
import { encodeRing } from "../../src/protocol/codec/ring.ts";
import { detectStoreFormat, ringWrites } from "../../src/store/encoding/store-format.ts";
import { Store, type StoreOptions } from "../../src/store/store.ts";
import { membersOf, ringOf } from "../core/harness/rings.ts";
import { runTestWork, type TestWork } from "../core/harness/single-writes.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { ModelClock } from "../support/model-clock.ts";

export const partitions = 16;
/** Starts above the node IDs, which `MemoryStore` uses as its actors. */
let actorCount = 0x1000;

/** Returns unique actor IDs in ascending order. */
export function newActor(): string {
  actorCount += 1;
  return actorCount.toString(16).padStart(16, "0");
}

export interface OpenStore {
  readonly disk: MemoryDisk;
  readonly engine: Engine;
  readonly store: Store;
}

/** The ring of a new directory. By default, it has three members and the newest protocol. */
interface FirstRing {
  readonly protocol?: number | undefined;
  readonly memberCount?: number | undefined;
}

interface OpenStoreOptions extends Partial<StoreOptions>, FirstRing {
  readonly durability?: Durability;
}

export async function openStore(
  disk = new MemoryDisk(),
  { durability, protocol, memberCount, ...options }: OpenStoreOptions = {},
): Promise<OpenStore> {
  const engine = await openEngineOn(disk, durability);
  await saveFirstRing(engine, { protocol, memberCount });
  const store = await Store.open({ engine, partitions, newActor, ...options });
  return { disk, engine, store };
}

/** Saves a ring in a new database, as a node does before it opens its store. That sets the store version. */
export async function saveFirstRing(
  engine: Engine,
  { protocol = protocolVersionMax, memberCount = 3 }: FirstRing = {},
): Promise<void> {
  if ((await detectStoreFormat(engine)).kind !== "empty") return;
  const ring = { ...ringOf(membersOf(memberCount), partitions), protocol };
  await engine.batch(ringWrites(encodeRing(ring)), { sync: true });
}

export function openEngineOn(disk: MemoryDisk, durability: Durability = "sync"): Promise<Engine> {
  const clock = new ModelClock();
  const env = { disk, clock, workers: inlineWorkers(disk, clock) };
  return openWithEnv(
    env,
    "/db",
    { durability, groupCommit: "turn", memtableBytes: 256 << 10, cacheBytes: 1 << 20 },
    { memoryBytes: 1 << 26, newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }) },
  );
}

export async function closeStore({ store, engine }: OpenStore): Promise<void> {
  await store.close();
  await engine.close();
}

/**
 * Runs a store operation and resolves with its final outcome. Ignores the `written` outcome that a
 * write reports before it is durable.
 */
export function runWork(store: Store, work: TestWork): Promise<StoreOutcome> {
  return new Promise((resolve) => {
    runTestWork(store, work, (outcome) => {
      if (outcome.kind !== "written") resolve(outcome);
    });
  });
}

export const siblingLimits = { siblingsMax: 64, siblingBytesMax: 1 << 22 };

export type Written = Extract<StoreOutcome, { kind: "written" }>;

/**
 * Writes `change` to `key` and resolves with the `written` outcome once the write is durable.
 * Rejects if the store reports a failure.
 */
export function writeDurably(
  store: Store,
  key: Key,
  change: Change,
  overrides: { readonly context?: CausalContext; readonly targets?: readonly NodeId[] } = {},
): Promise<Written> {
  const { context = emptyContext, targets = [] } = overrides;
  return new Promise((resolve, reject) => {
    let written: Written | undefined;
    runTestWork(
      store,
      { kind: "write", key, context, change, targets, ...siblingLimits },
      (outcome) => {
        if (outcome.kind === "written") written = outcome;
        else if (outcome.kind === "durable" && written !== undefined) resolve(written);
        else reject(new Error(JSON.stringify(outcome)));
      },
    );
  });
}

export async function readVersions(
  store: Store,
  key: Key,
  targets: readonly NodeId[] = [],
): Promise<Versions> {
  const outcome = await runWork(store, { kind: "read-batch", reads: [{ key, targets }] });
  const result = outcome.kind === "read-results" ? outcome.results[0] : undefined;
  if (result?.kind !== "versions") throw new Error(JSON.stringify(outcome));
  return result.versions;
}

export function keyFrom(text: string, bucket = ""): Key {
  return keyOf(bucket, new TextEncoder().encode(text));
}

export function valuesIn(versions: Versions): string[] {
  return versions.siblings.map(({ value }) => new TextDecoder().decode(value));
}

let operations = 0;

/** Creates a change with a new operation ID. An undefined `text` makes it a delete. */
export function change(text: string | undefined, overrides: Partial<Change> = {}): Change {
  operations += 1;
  const value = text === undefined ? undefined : new TextEncoder().encode(text);
  const operation = { at: 1_700_000_000_000, nonce: operations, retried: false };
  return { operation, time: 1_700_000_000_123, expiresAt: 0, value, ...overrides };
}

/** Returns the versions of a write that another node coordinated. */
export function remoteWrite(text: string | undefined, seen: Versions = noVersions): Versions {
  return applyWrite(seen, seen, { actor: newActor(), counter: 1 }, change(text)).versions;
}

/** Returns the record of a consistent key. An undefined `text` makes it a tombstone. */
export function consistentWrite(
  text: string | undefined,
  counter: number,
  expiresAt = 0,
): Versions {
  const [dot, time] = [{ actor: ballotOf(1, 1), counter }, 1_700_000_000_000 + counter];
  if (text === undefined) return { ...noVersions, vector: [{ ...dot, time }] };
  const value = new TextEncoder().encode(text);
  return { ...noVersions, siblings: [{ dot, operation: undefined, time, expiresAt, value }] };
}
