/** Workloads for retried and aborted writes of ordinary keys. Each step uses a new key. */
import type { Bucket, Client, Stored } from "../../../src/client/api.ts";
import { keyOf } from "../../../src/core/base/key.ts";
import { deadlineMsMax, retriedOperationsMax } from "../../../src/core/base/limits.ts";
import { decodeUnverifiedContext } from "../../../src/core/protocol/signed-context.ts";
import {
  type Feature,
  orderedIds,
  repeatedIds,
  replacedIds,
} from "../../../src/core/ring/features.ts";
import { isClusterError } from "../../../src/errors.ts";
import { unlessFailed } from "./register.ts";
import type { Workload, WorkloadDeps } from "./workload.ts";

const bucketName = "plain";
/** A read that a node can serve alone lets it store a write while it is cut off. */
const localRead = { r: 1 };
const abortMsMax = 30;
const runLength = retriedOperationsMax + 8;
const runsMax = 2;
const runMsMax = 10_000;

interface Expectation {
  readonly key: string;
  /** Returns true if the key's final values are right. */
  holds(values: readonly Record<string, unknown>[]): boolean;
}

abstract class RetryWorkload implements Workload {
  protected readonly deps: WorkloadDeps;
  protected readonly bucket: Bucket<object>;
  protected abstract readonly feature: Feature;
  protected abstract readonly violation: string;
  readonly #expectations: (Expectation & { readonly start: number })[] = [];
  #keyCount = 0;

  constructor(deps: WorkloadDeps) {
    this.deps = deps;
    this.bucket = bucketOf(deps.client);
  }

  /** Returns undefined if the calls' outcomes promise nothing. */
  protected abstract write(key: string): Promise<Expectation["holds"] | undefined>;

  async step(): Promise<void> {
    const key = `${this.constructor.name}-${++this.#keyCount}`;
    const start = this.deps.network.cluster.timeline.now;
    const holds = await this.write(key);
    if (holds !== undefined) this.#expectations.push({ key, holds, start });
  }

  async verify(client: Client): Promise<void> {
    const { conditions, report } = this.deps;
    for (const { key, holds, start } of this.#expectations) {
      const { values } = await bucketOf(client).get(key);
      const isWrong = !holds(values);
      const isOld = isWrong && !conditions.hadFeature(this.feature, start);
      if (isWrong && !conditions.exemptions.applies("retries-protocol-6", isOld))
        report(bucketName, key, `${key}: ${this.violation}: ${JSON.stringify(values)}`);
    }
  }

  /** False if tombstone GC may remove an ID while an attempt of its write is under way. */
  protected get keepsIds(): boolean {
    return this.deps.conditions.gcRestMs >= 2 * deadlineMsMax;
  }
}

/** Two clients move an item between two fields in opposite directions. One of the fields remains. */
export class CrossedPatches extends RetryWorkload {
  protected readonly feature = orderedIds;
  protected readonly violation = "two patches have removed each other's field";

  protected async write(key: string) {
    const { rival, random, network } = this.deps;
    const toCart = unlessFailed(this.bucket.patch(key, { cart: 1, saved: null }, localRead));
    await network.cluster.pause(random.below(3));
    const toSaved = unlessFailed(bucketOf(rival).patch(key, { saved: 1, cart: null }, localRead));
    const isAcknowledged = (await Promise.all([toCart, toSaved])).some(Boolean);
    return isAcknowledged ? (values) => values.length === 1 : undefined;
  }
}

/** A write that its caller has aborted does not undo the caller's next write. */
export class AbortedWrites extends RetryWorkload {
  protected readonly feature = replacedIds;
  protected readonly violation = "an aborted write has undone its caller's next write";

  protected async write(key: string) {
    const { random, network } = this.deps;
    const method = (["set", "put", "patch"] as const)[random.below(3)]!;
    const controller = new AbortController();
    void network.cluster.pause(random.below(abortMsMax) / 2).then(() => controller.abort());
    const options = { ...(method !== "put" && localRead), signal: controller.signal };
    const isUncertain = await this.bucket[method](key, { old: 1 }, options).then(
      () => false,
      (error) => (isClusterError(error) ? error.applied === "maybe" : Promise.reject(error)),
    );
    const laterWrites = [
      () => this.bucket.delete(key),
      () => this.bucket.set(key, { fresh: 1 }),
      () => this.bucket.patch(key, { old: null, fresh: 1 }),
    ];
    const later = await unlessFailed(laterWrites[random.below(method === "patch" ? 3 : 2)]!());
    if (!isUncertain || later === undefined || !this.keepsIds) return undefined;
    return (values) => values.every((value) => !("old" in value));
  }
}

/** A field that a retried patch wrote stays removed, however many other patches follow. */
export class LongRuns extends RetryWorkload {
  protected readonly feature = repeatedIds;
  protected readonly violation = "a removed field is back";
  #runCount = 0;

  protected async write(key: string) {
    const { cluster } = this.deps.network;
    // Strict quorums make the removal read the acknowledged attempt.
    const strict = { strict: true };
    const stored = await unlessFailed(this.bucket.patch(key, { book: 1 }, strict));
    if (stored === undefined || !isFromRetry(stored) || !this.keepsIds) return undefined;
    if (!(await unlessFailed(this.bucket.patch(key, { book: null }, strict)))) return undefined;
    if (!cluster.monitor.strictQuorums.haveOverlapped(keyOf(bucketName, Buffer.from(key))))
      return undefined;
    const until = this.#runCount++ < runsMax ? cluster.timeline.now + runMsMax : 0;
    for (let pen = 0; pen < runLength && cluster.timeline.now < until; pen++)
      await unlessFailed(this.bucket.patch(key, { pen }));
    return (values) => values.every((value) => !("book" in value));
  }
}

/** The write must be its key's first, so that the context has no other ID. */
function isFromRetry({ context }: Stored): boolean {
  return decodeUnverifiedContext(context.bytes).operations.some(({ retried }) => retried);
}

function bucketOf(client: Client): Bucket<object> {
  return client.bucket<object>(bucketName, { valueEncoding: "json" });
}
