/** Maps Redis databases to consistent buckets, and creates each on first use. */
import { performance, sleep } from "../../../native-free-engine/base/real-timers.ts";
import { type Failed, failed, retryableCodes } from "../../core/base/failure.ts";
import { deadlineMsDefault } from "../../core/base/limits.ts";
import { ordinaryBucketRefusal } from "../../core/owner/to-owner-command.ts";
import { findBucket } from "../../core/ring/buckets.ts";
import { consistentBucketsOf } from "../../core/ring/consistent-buckets.ts";
import { isClusterError } from "../../errors.ts";
import type { RequestService } from "./request-service.ts";
import { failureError } from "../redis/failures.ts";

/** The bucket of each database. */
export const databaseBuckets = Array.from({ length: 16 }, (_, database) => `redis${database}`);

const retryMs = 50;

export class Databases {
  readonly #requests: RequestService;
  /** Connections that need the same bucket share one attempt to create it. */
  readonly #creations = new Map<string, Promise<Failed | undefined>>();

  constructor(requests: RequestService) {
    this.#requests = requests;
  }

  isReady(bucket: string): boolean {
    if (!this.#requests.isReady) return false;
    const consistency = consistentBucketsOf(this.#requests.node.ring()).get(bucket);
    return consistency !== undefined && consistency.pending === undefined;
  }

  /** Resolves when the bucket accepts requests. `by` names the caller in the audit log. */
  async open(bucket: string, by: string): Promise<void> {
    const deadlineAt = performance.now() + deadlineMsDefault;
    while (!this.isReady(bucket)) {
      const creation = this.#creations.get(bucket) ?? this.#create(bucket, by);
      this.#creations.set(bucket, creation);
      const failure = await creation;
      if (this.#creations.get(bucket) === creation) this.#creations.delete(bucket);
      if (this.isReady(bucket)) return;
      const mayRetry = failure === undefined || retryableCodes.has(failure.code);
      if (!mayRetry || this.#requests.isDraining || performance.now() >= deadlineAt) {
        const timeout = failed("NOT_READY", `bucket ${bucket} is being created; retry`);
        // The bucket may have been created, but the command has not run.
        throw failureError({ ...(failure ?? timeout), applied: "no" });
      }
      await sleep(retryMs);
    }
  }

  async #create(name: string, by: string): Promise<Failed | undefined> {
    try {
      this.#requests.checkServing();
    } catch (error) {
      if (!isClusterError(error)) throw error;
      return failed(error.code, error.message);
    }
    const record = findBucket(this.#requests.node.ring(), name);
    // A pending bucket needs no second request, and an ordinary one must not be converted.
    if (record !== undefined) return record.consistency ? undefined : ordinaryBucketRefusal(name);
    const command = {
      kind: "admin",
      name: "bucket-create",
      arguments: JSON.stringify({ name, consistent: true }),
      deadlineMs: deadlineMsDefault,
    } as const;
    return new Promise((resolve) =>
      this.#requests.submit(command, by, (result) => {
        if (result.kind !== "failed") resolve(undefined);
        else resolve(result.code === "BUCKET_EXISTS" ? ordinaryBucketRefusal(name) : result);
      }),
    );
  }
}
