/** Restores a whole cluster from a checkpoint at the end of a random run, and reads it. */
import type { NodeId } from "../../../src/model/base/ids.ts";
import { currentMemberIds } from "../../../src/model/ring/ring-state.ts";
import { converge } from "../checkers/convergence.ts";
import { ClientNetwork } from "../client/client-network.ts";
import { RealClients } from "../client/real-clients.ts";
import { restoreNode } from "../faults/restore.ts";
import { catchUpMs } from "../model/conditions.ts";
import { isWrite, type KeyCall, ModelBucket, ModelKey, mayBeApplied } from "../model/history.ts";
import { replicationMs } from "../model/key-rules.ts";
import { type Checkpoint, Model } from "../model/model.ts";
import type { Situation } from "../situation.ts";
import { SimCluster } from "./cluster.ts";
import { DiskLossBudget } from "./disk-loss-budget.ts";
import { describeRing } from "./inspect.ts";
import { Operator } from "./operator.ts";

/**
 * Restores the model's last checkpoint into a new cluster, and removes the members without a copy. Returns a model of that
 * cluster, with the calls from before the checkpoint and a read of every key.
 */
export async function restoreCluster(
  old: SimCluster,
  lost: Model,
  situation: Situation,
): Promise<Model | undefined> {
  const checkpoint = lost.checkpoints.at(-1);
  const copies = old.checkpoints.filter(
    ({ name, node }) => name === checkpoint?.name && checkpoint.nodes.includes(node),
  );
  // A node that had left by the time of its checkpoint does not start, so no other learns its ring.
  const usable = copies.filter((copy) => currentMemberIds(copy.ring).includes(copy.node));
  const ring = usable.map((copy) => copy.ring).sort((a, b) => b.epoch - a.epoch)[0];
  const copyOf = (id: NodeId) => copies.find(({ node }) => node === id);
  if (checkpoint === undefined || ring === undefined) return undefined;
  if (!checkpoint.simultaneous && !currentMemberIds(ring).every(copyOf)) return undefined;
  const cluster = new SimCluster(situation.cluster, { ring, now: old.timeline.now + 60_000 });
  cluster.timeline.eventsMax = old.timeline.eventsMax;
  // With the same seed, its clients would have the sender IDs of the restored receipts.
  const network = new ClientNetwork(cluster, situation.cluster.seed + 2 ** 30);
  const model = new Model(cluster.timeline, lost.conditions);
  model.buckets.push(...checkpoint.buckets.map((bucket) => bucketAt(checkpoint, bucket, lost)));
  model.isFinal = true;
  await network.run(async () => {
    for (const id of cluster.ids) {
      if (usable.includes(copyOf(id)!)) await restoreNode(cluster, id, copyOf(id)!, "label");
      else cluster.destroy(id);
    }
    await cluster.start();
    // Until the nodes have their hints, a read of an absent key is degraded.
    await cluster.run(catchUpMs);
    // Beyond the budget of lost disks, several voters can have been in vote recovery at the checkpoint.
    // They then wait for each other in the restored cluster too, until the operator runs `ring force`.
    const operator = new Operator(new DiskLossBudget(situation));
    // The nodes without a copy can be a whole data centre. The model still checks every key.
    if (!(await operator.finish(cluster, true)))
      throw new Error(`the restored ring did not stabilize\n${describeRing(cluster)}`);
    await operator.retireLeftNodes(cluster, (node) => network.drain(node));
    model.violations.push(...(await converge(cluster, [])).violations);
    await new RealClients(network, model, situation).readAll();
    if (checkpoint.simultaneous && checkpoint.verify !== undefined)
      await network.settle(checkpoint.verify(await network.connect({}, cluster.serving)));
    for (const bucket of checkpoint.buckets.filter(({ isConsistent }) => isConsistent))
      model.violations.push(...(await checkNewVersion(network, bucket)));
  });
  return model;
}

/**
 * A write that overlapped the checkpoint may be in it or not. Before the protocol switch, the nodes
 * copy at separate instants, so the same holds for each part of a transaction.
 */
function bucketAt(
  { start, end, simultaneous }: Checkpoint,
  { name, kind, keys, groups }: ModelBucket,
  { conditions }: Model,
): ModelBucket {
  // A transaction releases its locks after its reply, or after a fault when a request meets them.
  const mayHoldLock = (call: KeyCall): boolean =>
    !simultaneous &&
    call.transaction !== undefined &&
    isWrite(call) &&
    (call.end + replicationMs > start ||
      !conditions.isHealthy(call.start, call.end + replicationMs));
  const truncate = (key: ModelKey): ModelKey => {
    const copy = new ModelKey(key.name, key.encoding, key.firstAmount);
    // A conditional write needs the version of the write that it followed.
    const isNamed = (version: string | undefined): boolean =>
      key.calls.some(
        ({ condition }) => typeof condition === "object" && condition.version === version,
      );
    // The reads of such a transaction can show its own writes.
    const uncertain = new Set(key.calls.filter(mayHoldLock).map(({ transaction }) => transaction));
    for (const call of key.calls) {
      if (call.end < start && !uncertain.has(call.transaction)) copy.calls.push(call);
      else if (call.start <= end && isWrite(call) && mayBeApplied(call))
        copy.calls.push({
          ...call,
          // Only a read that overlaps the checkpoint may have revealed the version.
          condition: typeof call.condition === "object" ? undefined : call.condition,
          outcome: "unknown",
          values: undefined,
          version: isNamed(call.version) ? call.version : undefined,
          existed: undefined,
          transaction: simultaneous ? call.transaction : undefined,
        });
    }
    return copy;
  };
  const bucket = new ModelBucket(name, kind, keys.map(truncate));
  const copyOf = (key: ModelKey): ModelKey => bucket.keys[keys.indexOf(key)]!;
  if (simultaneous) bucket.groups.push(...groups.map((group) => group.map(copyOf)));
  return bucket;
}

/** New versions sort after those that the restore lost. */
async function checkNewVersion(network: ClientNetwork, bucket: ModelBucket): Promise<string[]> {
  const [key] = bucket.keys;
  if (key === undefined) return [];
  const client = await network.connect({}, network.cluster.serving);
  const { version = "" } = await network.settle(client.bucket(bucket.name).set(key.name, "1"));
  const later = key.calls.find((call) => call.version !== undefined && call.version >= version);
  return later ? [`version ${version} sorts before the lost version ${later.version}`] : [];
}
