/** Workloads in which real clients update keys at their owners. */
import type { Bucket } from "../../../src/client/api.ts";
import { isClusterError } from "../../../src/errors.ts";
import type { Observed, Request } from "../consistent/recorder.ts";
import type { ConsistentWorkload } from "../consistent/workload.ts";
import type { Workload, WorkloadDeps } from "./workloads.ts";

/** Adds a client's calls, with its retries and hedging, to the histories of the consistent keys. */
export class ConsistentCalls implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #shared: ConsistentWorkload;

  constructor(deps: WorkloadDeps, shared: ConsistentWorkload) {
    this.#deps = deps;
    this.#shared = shared;
  }

  async step(): Promise<void> {
    const { client, random } = this.#deps;
    const shared = this.#shared;
    // `modify` and `increment` treat a TTL differently, so they share only a key without one.
    const isCounter = random.below(4) === 0;
    const name = isCounter ? `${shared.buckets[0]}/counter` : shared.nextKey(random);
    const request: Request = isCounter ? { kind: "increment" } : shared.nextRequest(name, random);
    if (request.condition === "present") return;
    const [bucketName = "", key = ""] = name.split("/");
    const bucket = client.bucket(bucketName, { valueEncoding: "utf8" });
    const usesModify = isCounter && random.below(2) === 0;
    const call = await shared.recorder.record(name, request, () =>
      (usesModify ? addOne(bucket, key) : perform(bucket, key, request)).catch(observeError),
    );
    shared.onEnded(name, call);
  }

  /** The run checks the shared histories. */
  async verify(): Promise<void> {}
}

/** In an ordinary bucket, a client's retries neither lose nor repeat an increment. */
export class Increments implements Workload {
  readonly #deps: WorkloadDeps;
  #min = 0;
  #max = 0;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  async step(): Promise<void> {
    const { outcome } = await this.#deps.client
      .increment("client counter")
      .then(() => ({ outcome: "ok" }), observeError);
    if (outcome === "ok") this.#min += 1;
    if (outcome !== "failed") this.#max += 1;
    await this.#deps.network.cluster.pause(200);
  }

  async verify(): Promise<void> {
    const total = (await this.#deps.client.getNumber("client counter")) ?? 0;
    if (total < this.#min || total > this.#max)
      this.#deps.violations.push(`a counter is ${total}, not from ${this.#min} to ${this.#max}`);
  }
}

async function addOne(bucket: Bucket<string>, key: string): Promise<Observed> {
  const value = await bucket.modify(key, (old) => `${Number(old ?? 0) + 1}`);
  return { outcome: "ok", result: Number(value) };
}

async function perform(bucket: Bucket<string>, key: string, request: Request): Promise<Observed> {
  const { kind, condition, ttlMs = 0 } = request;
  const ifVersion = typeof condition === "object" && { ifVersion: condition.version };
  if (kind === "get") {
    const { value, version } = await bucket.get(key);
    return { outcome: "ok", result: value === undefined ? undefined : Number(value), version };
  }
  if (kind === "set") {
    const options = { ttlMs, ...ifVersion, ifAbsent: condition === "absent" };
    return { outcome: "ok", version: (await bucket.set(key, `${request.value}`, options)).version };
  }
  if (kind === "increment")
    return { outcome: "ok", result: await bucket.increment(key, 1, { initialTtlMs: ttlMs }) };
  await (kind === "delete" ? bucket.delete(key, { ...ifVersion }) : bucket.expire(key, ttlMs));
  return { outcome: "ok" };
}

function observeError(error: unknown): Observed {
  if (!isClusterError(error) || error.code === "INVALID_ARGUMENT") throw error;
  if (error.applied !== "no") return { outcome: "unknown" };
  return { outcome: error.code === "PRECONDITION_FAILED" ? "refused" : "failed" };
}
