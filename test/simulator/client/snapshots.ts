/** Exports snapshots, and takes checkpoints, while transactions transfer amounts and rename records. */
import type { AtomicOperation, Client, ExportOptions } from "../../../src/client/api.ts";
import { isClusterError } from "../../../src/errors.ts";
import { deadlineMsDefault } from "../../../src/model/base/limits.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { type Conditions, faultConditions, settleMs } from "../model/conditions.ts";
import { unlessFailed } from "./register.ts";
import type { Workload, WorkloadDeps } from "./workload.ts";

const bucketName = "ledger";
const accounts = ["account-a", "account-b", "account-c", "account-d"];
const records = ["x", "y"];
const places = ["new", "old"];
/** Incremented in this order, each after the previous one's acknowledgement. */
const counters = ["counter-1", "counter-2"];
const utf8 = { valueEncoding: "utf8" } as const;
/** A hold can outlast its limit until the node's next tick. */
const holdOverrunMsMax = 500;
/** Below the 100 ms that a coordinator adds to its timeout for `open`. */
const openDelayMsMax = 70;
const leaseMs = 30_000;

type Values = ReadonlyMap<string, number>;

export class Snapshots implements Workload {
  readonly lockedKeys = [
    ...accounts,
    ...records.flatMap((record) => places.map((place) => `${place}-${record}`)),
  ].map((key) => `${bucketName}/${key}`);
  readonly #deps: WorkloadDeps;
  /** Each transfer also increments the key `transfers`. */
  readonly #acknowledged = new Map<string, number>();

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  async prepare(): Promise<void> {
    const { client, network } = this.#deps;
    const home = network.cluster.ring.members[0]?.dc;
    await client.createBucket(bucketName, { consistent: true, home });
    for (const record of records) await client.bucket(bucketName, utf8).set(`new-${record}`, "1");
    this.#delayOpens();
  }

  /** Otherwise the owners take their snapshots within 2 ms, and no write fits between them. */
  #delayOpens(): void {
    const { network, random } = this.#deps;
    const { cluster } = network;
    const { intercept } = cluster;
    cluster.intercept = (from, to, message, send) => {
      const isOpen = message.kind === "survey" && message.question.includes('"step":"open"');
      if (!isOpen || random.below(2) === 0) return intercept(from, to, message, send);
      const sender = cluster.hostOf(from)?.incarnation;
      cluster.timeline.after(random.below(openDelayMsMax), () => {
        if (cluster.hostOf(from)?.incarnation === sender) cluster.connections.send(from, to, send);
      });
      return true;
    };
  }

  async step(): Promise<void> {
    const { client, rival, random, network } = this.#deps;
    let isExporting = true;
    const repeat = async (write: () => Promise<unknown>): Promise<void> => {
      for (let left = 4; left > 0 && isExporting; left--) await unlessFailed(write());
    };
    const exportLater = async (one: Client): Promise<void> => {
      await network.cluster.pause(random.below(30));
      await (random.below(4) === 0 ? this.#checkpoint(one) : this.#exportUnderFaults(one));
      isExporting = false;
    };
    await Promise.all([
      repeat(() => this.#transfer()),
      repeat(() => this.#rename()),
      repeat(() => this.#count()),
      ...(random.below(5) === 0 ? [client, rival] : [client]).map(exportLater),
    ]);
    await network.cluster.pause(random.below(800));
  }

  async verify(client: Client): Promise<void> {
    await this.#export(client);
    // A snapshot releases no lock, but a scan does.
    await client.bucket(bucketName).keys().toArray();
  }

  async #transfer(): Promise<void> {
    const { rival, random } = this.#deps;
    const [from, by] = [random.below(accounts.length), 1 + random.below(1_000)];
    const to = (from + 1 + random.below(accounts.length - 1)) % accounts.length;
    const [, , count] = await rival.bucket(bucketName, utf8).atomic([
      { type: "increment", key: accounts[from]!, by: -by },
      { type: "increment", key: accounts[to]!, by },
      { type: "increment", key: "transfers" },
    ]);
    this.#acknowledged.set("transfers", count.value);
  }

  #rename(): Promise<unknown> {
    const { client, random } = this.#deps;
    const [record, to] = [records[random.below(records.length)], random.below(places.length)];
    const operations = places.map((place, at): AtomicOperation<string> => {
      const key = `${place}-${record}`;
      return at === to ? { type: "set", key, value: "1" } : { type: "delete", key };
    });
    return client.bucket(bucketName, utf8).atomic(operations);
  }

  async #count(): Promise<void> {
    const bucket = this.#deps.rival.bucket(bucketName, utf8);
    for (const key of counters) this.#acknowledged.set(key, await bucket.increment(key));
  }

  #checkpoint(client: Client): Promise<void> {
    const acknowledged = new Map(this.#acknowledged);
    return this.#deps.checkpoint(client, async (restored) => {
      const entries = await restored.bucket(bucketName, utf8).scan().toArray();
      const values = new Map(
        entries.map(([key, { value }]) => [`${Buffer.from(key)}`, Number(value)]),
      );
      for (const problem of findProblems(values, acknowledged))
        this.#deps.consistentViolations.push(`a checkpoint ${problem}: ${[...values].join(" ")}`);
    });
  }

  async #exportUnderFaults(client: Client): Promise<void> {
    const { network, conditions, consistentViolations } = this.#deps;
    const { timeline } = network.cluster;
    const since = timeline.now - settleMs;
    try {
      await this.#export(client);
    } catch (error) {
      if (!isClusterError(error)) throw error;
      const causes = [...faultConditions, "moving", "restarting", "rebuilding"] as const;
      // The fault may be younger than the last periodic sample.
      conditions.sample();
      if (conditions.during(causes, since, timeline.now).length === 0)
        consistentViolations.push(`a snapshot of a healthy cluster failed: ${error.message}`);
    }
  }

  async #export(client: Client): Promise<void> {
    const { random, consistentViolations } = this.#deps;
    const options: ExportOptions = { bucket: bucketName, reverse: random.below(4) === 0 };
    const acknowledged = new Map(this.#acknowledged);
    const values = new Map<string, number>();
    const entries = client.exportEntries({
      ...options,
      timeoutMs: deadlineMsDefault,
      snapshot: true,
    });
    for await (const { key, siblings } of entries)
      values.set(`${Buffer.from(key)}`, Number(`${Buffer.from(siblings[0]!.value)}`));
    for (const problem of findProblems(values, acknowledged))
      consistentViolations.push(`a snapshot ${problem}: ${[...values].join(" ")}`);
  }
}

function* findProblems(values: Values, acknowledged: Values): Generator<string> {
  const sumOf = (...keys: string[]): number =>
    keys.reduce((sum, key) => sum + (values.get(key) ?? 0), 0);
  if (sumOf(...accounts) !== 0) yield "has a wrong sum";
  for (const record of records) {
    const count = sumOf(...places.map((place) => `${place}-${record}`));
    if (count !== 1) yield `has record ${record} ${count} times`;
  }
  if (sumOf(counters[1]!) > sumOf(counters[0]!)) yield "has a write but not an earlier one";
  for (const [key, count] of acknowledged)
    if (sumOf(key) < count) yield `lacks the acknowledged value ${count} of ${key}`;
}

/** Checks that each hold of a running node was short, and that every snapshot closes. */
export async function checkSnapshotsEnded(
  cluster: SimCluster,
  conditions: Conditions,
): Promise<string[]> {
  const longHolds = cluster.notices.flatMap(({ node, at, notice, lateMs }) =>
    notice.kind === "snapshot-hold" &&
    notice.ms >= notice.msMax + holdOverrunMsMax + lateMs &&
    !conditions.heldAt([node], ["paused"], at - notice.ms, at)
      ? `node ${node} withheld its acknowledgements for ${notice.ms} ms`
      : [],
  );
  const holders = (): number[] =>
    cluster.live.filter((id) => cluster.coreOf(id).snapshots.openCount > 0);
  if (holders().length > 0) await cluster.pollUntil(() => holders().length === 0, leaseMs + 2_000);
  return [...longHolds, ...holders().map((id) => `node ${id} keeps a snapshot open`)];
}
