/**
 * Starts many calls of different keys at once, during the faults and changes of a random run. The
 * progress rules judge each call.
 */
import type { Bucket, Client } from "../../../src/client/api.ts";
import { isClusterError } from "../../../src/errors.ts";
import { cpuCosts } from "../harness/cpu-costs.ts";
import { faultConditions, settleMs } from "../model/conditions.ts";
import { unlessFailed } from "./register.ts";
import type { BurstPlan, Workload, WorkloadDeps } from "./workload.ts";

const bucketName = "burst";
const utf8 = { valueEncoding: "utf8" } as const;
const eventWaitMs = 1_000;
const overloadMsMin = 1_000;
/** Without a fault, at least this many writes fit in any plan's timeout. */
const successesMin = 32;
const verifiedKeysMax = 100;

export class CallBurst implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #plan: BurstPlan;
  readonly #buckets: Bucket<string>[] = [];
  readonly #writes: { readonly key: string; readonly applied: string | undefined }[] = [];
  #hasStarted = false;
  onEvent = (): void => {};

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#plan = deps.situation.burst;
  }

  async prepare(): Promise<void> {
    const { client, network } = this.#deps;
    const { clients, isConsistent, timeoutMs } = this.#plan;
    const home = network.cluster.ring.members[0]?.dc;
    if (isConsistent) await client.createBucket(bucketName, { consistent: true, home });
    while (this.#buckets.length < clients)
      this.#buckets.push((await this.#deps.open({ timeoutMs })).bucket(bucketName, utf8));
  }

  async step(): Promise<void> {
    if (this.#hasStarted) return;
    this.#hasStarted = true;
    const { conditions, network } = this.#deps;
    const { timeline } = network.cluster;
    await network.cluster.pause(this.#plan.afterMs);
    await new Promise<void>((resolve) => {
      this.onEvent = resolve;
      timeline.after(eventWaitMs, resolve);
    });
    const span = conditions.add("disturbed", timeline.now, { fault: "burst", to: Infinity });
    network.eventLoop.charge(this.#plan.calls * cpuCosts.call);
    await Promise.all(Array.from({ length: this.#plan.calls }, (_, i) => this.#call(i)));
    span.to = timeline.now;
    if (this.#plan.calls * conditions.cpuMsPerKey > overloadMsMin)
      conditions.add("overloaded", span.from);
    conditions.sample();
    const causes = [...faultConditions, "impaired", "moving", "restarting"] as const;
    const isAlone = conditions.during(causes, span.from - settleMs, span.to).length === 1;
    if (isAlone) this.#checkOutcomes();
  }

  async verify(client: Client): Promise<void> {
    const stride = Math.ceil(this.#writes.length / verifiedKeysMax);
    const writes = this.#writes.filter((_, i) => i % stride === 0);
    const bucket = client.bucket(bucketName, utf8);
    const numbers = await Promise.all(writes.map(({ key }) => bucket.getNumber(key)));
    for (const [i, { key, applied }] of writes.entries()) {
      const isAllowed =
        numbers[i] === undefined ? applied !== "yes" : numbers[i] === 1 && applied !== "no";
      if (!isAllowed)
        this.#deps.report(
          bucketName,
          key,
          `${key} is ${numbers[i]} after a write with applied: "${applied}"`,
        );
    }
  }

  async #call(index: number): Promise<void> {
    const [bucket, key] = [this.#buckets[index % this.#buckets.length]!, `burst-${index}`];
    const choice = this.#deps.random.below(10);
    if (choice === 0) return void (await unlessFailed(bucket.get(key)));
    try {
      if (choice === 1) await bucket.increment(key);
      else if (choice === 2) await bucket.modify(key, () => "1");
      else await bucket.set(key, "1");
      this.#writes.push({ key, applied: "yes" });
    } catch (error) {
      if (!isClusterError(error)) throw error;
      this.#writes.push({ key, applied: error.applied });
    }
  }

  /** The progress rules let any call with a short timeout time out. */
  #checkOutcomes(): void {
    const count = (applied: string): number =>
      this.#writes.filter((one) => one.applied === applied).length;
    if (count("maybe") === 0 && count("yes") >= successesMin) return;
    const outcomes = `${count("yes")} writes succeeded, and ${count("maybe")} had an unknown outcome`;
    this.#deps.report(bucketName, "", `in a burst without a fault, ${outcomes}`);
  }
}
