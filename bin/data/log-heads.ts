/**
 * Handles the heads of logs in an import or a restore. If the cluster stores no log IDs yet, a head must not be
 * lowered: readers would miss the entries above it, and every append would fail. Otherwise each head is written
 * again after its entries.
 */

import type { Bucket, Client } from "../../src/client/api.ts";
import { type KeyScope, scopeKey } from "../../src/client/key-scope.ts";
import { isClusterError } from "../../src/errors.ts";
import { entrySuffixBytes } from "../../src/model/base/limits.ts";
import { logIds, supports } from "../../src/model/ring/features.ts";
import { lastNumberOf, logNameBytesMax } from "../../src/model/updates/append.ts";
import { decimalBytesMax, numberOf, parseDecimal } from "../../src/model/updates/counter.ts";
import { repeatIfUnknown } from "./consistent-buckets.ts";

interface ImportedKey {
  readonly key: string | Uint8Array;
  readonly value: string | Uint8Array;
}

/** The importer writes the heads again once it has collected this many, which bounds its memory. */
const pendingHeadsMax = 10_000;
const headsPerBatch = 256;
const entrySuffix = /^\/0\d{15}$/;

/**
 * The logs whose entries an import has written. Entries arrive in any order, so a follower can pass a number whose
 * entry is still to come. A write of the head after the last entry makes that follower fail with RANGE_INVALID, and
 * wakes a follower that has read nothing yet.
 */
export class ImportedLogs {
  readonly #heads = new Map<string, { readonly bucket: string; readonly key: Uint8Array }>();

  get isFull(): boolean {
    return this.#heads.size >= pendingHeadsMax;
  }

  /** `name` identifies the bucket and the key, and ends with the key. Returns the head's name for an entry. */
  add(name: string, bucket: string, key: string | Uint8Array): string | undefined {
    if (key.length <= entrySuffixBytes || !entrySuffix.test(name.slice(-entrySuffixBytes)))
      return undefined;
    const headName = name.slice(0, -entrySuffixBytes);
    if (!this.#heads.has(headName))
      this.#heads.set(headName, { bucket, key: Buffer.from(key).subarray(0, -entrySuffixBytes) });
    return headName;
  }

  /** Call once the entries are written. Keeps each head's number and TTL. */
  async rewriteHeads(
    client: Client,
    isConsistent: (bucket: string) => boolean,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const heads = [...this.#heads.values()].filter(({ bucket }) => isConsistent(bucket));
    this.#heads.clear();
    if (heads.length === 0 || !hasLogIds(client)) return;
    for (let at = 0; at < heads.length; at += headsPerBatch) {
      const batch = heads.slice(at, at + headsPerBatch);
      await Promise.all(
        batch.map(({ bucket, key }) => rewriteHead(client.bucket(bucket), key, signal)),
      );
    }
  }
}

async function rewriteHead(bucket: Bucket, key: Uint8Array, signal?: AbortSignal): Promise<void> {
  try {
    const { values } = await bucket.get(key, { signal, valueEncoding: "view" });
    if (values.length > 0 && typeof lastNumberOf(values) === "number")
      await repeatIfUnknown(() => bucket.increment(key, 0, { signal }));
  } catch (error) {
    // A token's prefixes can cover the entries and not the head.
    if (!isClusterError(error, "FORBIDDEN")) throw error;
  }
}

function hasLogIds(client: Client): boolean {
  const ring = (Reflect.get(client, scopeKey) as KeyScope).deps.ring();
  return ring !== undefined && supports(ring, logIds);
}

/** Returns the imported number, if the key could be a head that the cluster cannot repair. */
export function unrepairedHeadOf(client: Client, { key, value }: ImportedKey): number | undefined {
  if (value.length > decimalBytesMax) return undefined;
  if (hasLogIds(client)) return undefined;
  const number = parseDecimal(Buffer.from(value));
  const mayBeHead =
    number !== undefined && number >= 0 && Buffer.byteLength(key) <= logNameBytesMax;
  return mayBeHead ? number : undefined;
}

/** Whether the key is the head of a log that has an entry above the imported number. */
export async function hasNewerEntries(
  client: Client,
  bucketName: string,
  imported: ImportedKey,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  const after = unrepairedHeadOf(client, imported);
  if (after === undefined) return false;
  const bucket = client.bucket(bucketName);
  const { values } = await bucket.get(imported.key, { signal, valueEncoding: "view" });
  if ((numberOf(values) ?? 0) <= after) return false;
  const newer = await bucket.readLog(imported.key, { after, limit: 1, signal }).toArray();
  return newer.length > 0;
}
