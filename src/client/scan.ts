/** A scan of all data: partition after partition, in pages, each read from r replicas. */
import { type Key, partitionOf } from "../core/key.ts";
import { partitionsDefault } from "../core/limits.ts";
import type { Result } from "../core/message.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import type { Found, ScanOptions } from "./api.ts";
import type { Calls } from "./calls.ts";
import { foundIn, resolvedAs, unexpected } from "./found.ts";
import { checkOptions, limitFrom, prefixFrom, signalFrom, timeoutFrom } from "./input.ts";
import { resolverOf } from "./resolve/bucket-resolver.ts";

const pageKeys = 500;
const partitionsAhead = 8;

type Page = Result & { readonly kind: "page" };

export interface ScanParts {
  readonly calls: Calls;
  readonly timeoutMs: number;
  ring(): RingState | undefined;
}

interface Scan {
  readonly bucket: string;
  readonly prefix: Uint8Array;
  readonly limit: number;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Looks at what it was given at once, so that the caller may reuse its buffer. */
export function scanAll(
  parts: ScanParts,
  bucket: string,
  options: ScanOptions,
): AsyncGenerator<[key: Uint8Array, found: Found]> {
  checkOptions("scan", options);
  return pages(parts, {
    bucket,
    prefix: prefixFrom(options.prefix),
    limit: limitFrom(options.limit),
    timeoutMs: timeoutFrom(options.timeoutMs, parts.timeoutMs),
    signal: signalFrom(options.signal),
  });
}

/**
 * The first pages of some partitions are asked for before their turn, as long as other calls have
 * room. Where partitions are short it is the way there that takes long: a whole scan of 600 keys
 * then takes a quarter of the time.
 */
async function* pages(
  { calls, ring }: ScanParts,
  { bucket, prefix, limit, timeoutMs, signal }: Scan,
): AsyncGenerator<[key: Uint8Array, found: Found]> {
  const partitions = ring()?.owners.length ?? partitionsDefault;
  // One that is to end early asks for nothing that it may not need.
  const aheadMax = limit === Number.POSITIVE_INFINITY ? partitionsAhead : 1;
  const ahead: Promise<Page>[] = [];
  let left = limit;
  let asked = 0;
  const ask = async (partition: number, after: Key | undefined): Promise<Page> => {
    const limit = Math.min(left, pageKeys);
    const { result } = await calls.run({
      command: { kind: "scan", partition, after, limit, bucket, prefix, deadlineMs: 0 },
      place: { high: partition * (0x100000000 / partitions) },
      token: undefined,
      preferred: 0,
      timeoutMs,
      signal,
    });
    if (result.kind !== "page") throw unexpected(result);
    return result;
  };
  for (let partition = 0; partition < partitions && left > 0; partition++) {
    const end = Math.min(partitions, partition + aheadMax);
    for (; asked < end && (asked === partition || calls.hasRoomToSpare); asked++) {
      const first = ask(asked, undefined);
      // Whoever comes to it is told; a scan that ends before has no use for the failure.
      first.catch(() => undefined);
      ahead.push(first);
    }
    let page = await ahead.shift();
    while (page !== undefined) {
      for (const { key, versions } of page.entries) {
        yield [key.bytes, resolvedAs(foundIn(versions), resolverOf(ring(), bucket))];
        left -= 1;
        if (left === 0) return;
      }
      page = page.next === undefined ? undefined : await ask(partition, page.next);
    }
  }
}

/** Finds one key by scanning its partition, which is far slower than a `get`. */
export async function scanForKey(
  { calls, ring }: ScanParts,
  key: Key,
  { remainingMs, signal }: { remainingMs(): number; readonly signal: AbortSignal | undefined },
): Promise<Found | undefined> {
  const partition = partitionOf(key, ring()?.owners.length ?? partitionsDefault);
  const { bucket, bytes: prefix } = key;
  let after: Key | undefined;
  do {
    const { result } = await calls.run({
      command: { kind: "scan", partition, after, limit: pageKeys, bucket, prefix, deadlineMs: 0 },
      place: key,
      token: undefined,
      preferred: 0,
      timeoutMs: remainingMs(),
      signal,
    });
    if (result.kind !== "page") throw unexpected(result);
    const entry = result.entries.find((one) => one.key.bytes.length === prefix.length);
    if (entry !== undefined) return foundIn(entry.versions);
    after = result.next;
  } while (after !== undefined);
  return undefined;
}
