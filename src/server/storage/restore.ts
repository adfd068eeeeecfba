/**
 * Restores a data directory from a checkpoint: verifies the checkpoint, copies it to a staging
 * directory, updates its metadata, and moves it into place once durable.
 *
 * A single restored node returns to its cluster. It lacks the writes and Paxos votes since the
 * checkpoint, so it is marked as rolled back and recovers both from its peers.
 *
 * For a whole cluster, every node is restored from the same named checkpoint with the same label
 * (`whole`). A new cluster ID is derived from the label, to fence off old nodes, clients and causal
 * contexts. It also depends on the ID of the checkpoint's hold, so that a copy from another instant
 * cannot join. Writes acknowledged before the checkpoint began are present, and hints are still
 * delivered. No replica is rebuilt from its peers.
 */

import { createHash } from "node:crypto";
import { join, resolve } from "node:path";
import { loadHash } from "../../../native-free-engine/base/hash.ts";
import { dateNow } from "../../../native-free-engine/base/real-timers.ts";
import { type Engine, verifyEngine } from "../../../native-free-engine/index.ts";
import { openLocalEngine } from "../../../native-free-engine/online-repair.ts";
import { voteRecord } from "../../core/consensus/vote.ts";
import { promisesAfterRestore, promisesRecordName } from "../../core/consistent/promises.ts";
import {
  ownIncarnationsRecordName,
  peerIncarnationsRecordName,
} from "../../core/peers/incarnations.ts";
import { ClusterError, invalidArgument, invalidType, messageOf } from "../../errors.ts";
import { findDatabaseDirectory } from "../../files/volumes.ts";
import type { NodeId } from "../../model/base/ids.ts";
import { protocolVersionMin, savedRingVersion } from "../../model/base/protocol-version.ts";
import { checkRing } from "../../model/ring/check-ring.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { decodeRing, encodeRing } from "../../protocol/codec/ring.ts";
import { metaKey } from "../../store/encoding/keyspace.ts";
import { ensureStoreFormat, ringWrites } from "../../store/encoding/store-format.ts";
import { markIncomplete } from "../../store/offline/mark-incomplete.ts";
import { parseAddress } from "../../transport/address.ts";
import { encodeIdentity, type Identity, identityRecordName } from "../membership/identity.ts";
import { checkNoReservedBuckets } from "../membership/ring-migration.ts";
import type { Membership } from "../membership/startup.ts";
import {
  copyFiles,
  findNodeCheckpoints,
  findNonRegularFile,
  holdFileName,
  pathKind,
  readHoldId,
} from "./checkpoint-files.ts";
import { readIdentity } from "./data-directory.ts";
import { installDatabase, requireEmptyTarget } from "./restore-staging.ts";

export interface RestoreOptions {
  /**
   * Path of the copy of one node's data to restore: a directory such as `node-2`, which `kvctl
   * checkpoint` created.
   */
  readonly checkpoint: string;
  /** The data directory to create. It must be missing or empty, and may be a mount point. */
  readonly data: string;
  /**
   * Set this to restore every node, as a new cluster. It is a label of your choice, from which the
   * new cluster ID is derived, so use the same label on every node. Default: restore one node into
   * its existing cluster.
   */
  readonly whole?: string | undefined;
  /**
   * New `HOST:PORT` addresses by node ID, for a restore of the whole cluster (the option `whole`).
   * Default: addresses do not change.
   */
  readonly addresses?: ReadonlyMap<NodeId, string> | undefined;
}

interface RestoreJob extends RestoreOptions {
  /** The ID of the hold in which the checkpoint was taken. Undefined if it had none. */
  readonly hold: number | undefined;
}

/** The restored node's identity, its ring epoch and the absolute path of its data directory. */
export interface Restored {
  /** The ID of the restored node. */
  readonly id: NodeId;
  /** The ID of the cluster that the restored node belongs to. */
  readonly clusterId: string;
  /** The `HOST:PORT` address of the restored node. */
  readonly address: string;
  /**
   * The version number of the ring in the restored directory. It rises with each change of the
   * cluster's members or buckets.
   */
  readonly epoch: number;
  /** The absolute path of the restored data directory. */
  readonly data: string;
}

/** Restores a checkpoint into `options.data`. Throws CHECKPOINT_INVALID or DATA_DIR_NOT_EMPTY. */
export async function restoreNode(options: RestoreOptions): Promise<Restored> {
  if (typeof options?.checkpoint !== "string" || typeof options.data !== "string") {
    throw invalidType("restoreNode takes { checkpoint, data }, and both must be directory paths");
  }
  for (const [id, address] of options.addresses ?? []) {
    if (parseAddress(address) !== undefined) continue;
    const message = `the address of node ${id} must be HOST:PORT, got ${JSON.stringify(address)}`;
    throw invalidArgument(message);
  }
  const data = resolve(options.data);
  await loadHash();
  requireEmptyTarget(data);
  // A snapshot of a volume may have the database in a subdirectory.
  const source = findDatabaseDirectory(options.checkpoint);
  await verifyCheckpoint(source);
  const hold = readHoldId(source);
  if (Number.isNaN(hold))
    throw invalidCheckpoint(source, `${holdFileName} is damaged; copy it from another node's copy`);
  const saved = await installDatabase(data, async (staging) => {
    await copyFiles(source, staging);
    return updateMetadata(staging, { ...options, hold });
  });
  const { id, clusterId, address } = saved.identity;
  return { id, clusterId, address, epoch: saved.ring.epoch, data };
}

const pathProblems = {
  missing: "the path does not exist",
  "empty directory": "the directory is empty",
  other:
    "the path is a file or symbolic link, not a directory (for a backup file, use kvctl backup restore)",
};
const pathAdvice = "pass one node's checkpoint directory, such as DATA-checkpoints/NAME/node-ID";

/** Verifies the whole checkpoint, so that corruption is found before a node uses the data. */
async function verifyCheckpoint(path: string): Promise<void> {
  const kind = pathKind(path);
  if (kind !== "directory") throw invalidCheckpoint(path, `${pathProblems[kind]}; ${pathAdvice}`);
  const nodeCheckpoints = findNodeCheckpoints(path);
  if (nodeCheckpoints.length > 0) {
    const advice = `pass the directory of the node to restore: ${nodeCheckpoints.join(" or ")}`;
    throw invalidCheckpoint(path, `each node's checkpoint is in a subdirectory; ${advice}`);
  }
  const nonRegular = findNonRegularFile(path);
  if (nonRegular !== undefined)
    throw invalidCheckpoint(path, `${join(path, nonRegular)} is not a regular file; ${pathAdvice}`);
  const report = await verifyEngine(path).catch((error: unknown) => {
    throw invalidCheckpoint(path, messageOf(error));
  });
  const [problem] = report.problems;
  if (problem !== undefined) throw invalidCheckpoint(path, problem.what);
}

function invalidCheckpoint(path: string, reason: string): ClusterError {
  return new ClusterError("CHECKPOINT_INVALID", `${path} is not a valid checkpoint: ${reason}`);
}

async function updateMetadata(path: string, options: RestoreJob): Promise<Membership> {
  // A single node may return to a cluster that still runs the release of the checkpoint.
  const engine = await openLocalEngine(path, { createIfMissing: false, formatVersion: 1 });
  try {
    return await updateRestoredMetadata(engine, options);
  } finally {
    await engine.close();
  }
}

/** Prepares the copy of a checkpoint for its node's start. */
export async function updateRestoredMetadata(
  engine: Engine,
  options: RestoreJob,
): Promise<Membership> {
  const saved = await readMembership(engine, options.checkpoint);
  const key = metaKey(promisesRecordName);
  await engine.put(key, promisesAfterRestore(await engine.get(key), saved.ring, dateNow()));
  if (options.whole === undefined) await markIncomplete(engine);
  else return assignNewCluster(engine, saved, { ...options, label: options.whole });
  return saved;
}

async function readMembership(engine: Engine, path: string): Promise<Membership> {
  const identity = await ensureStoreFormat(engine)
    .then(() => readIdentity(engine, path))
    .catch((error: Error) => {
      throw invalidCheckpoint(path, error.message);
    });
  const bytes = await engine.get(metaKey("ring"));
  const ring = bytes === undefined ? undefined : decodeRing(bytes);
  if (identity === undefined || ring === undefined || checkRing(ring).length > 0) {
    throw invalidCheckpoint(path, "the node identity or ring is missing or damaged");
  }
  return { identity, ring };
}

/**
 * Writes the new cluster ID and addresses into the saved identity, ring and Paxos vote. This also
 * saves the migration of an old ring, since the new cluster has no running member.
 */
async function assignNewCluster(
  engine: Engine,
  { identity, ring }: Membership,
  { label, addresses = new Map(), checkpoint, hold }: RestoreJob & { readonly label: string },
): Promise<Membership> {
  if (savedRingVersion((await engine.get(metaKey("ring")))!) < protocolVersionMin)
    await checkNoReservedBuckets({ path: checkpoint, engine, ring, isCheckpoint: true }, dateNow());
  const clusterId = deriveClusterId(ring.clusterId, label, hold);
  const rewriteRing = (state: RingState): RingState => {
    const members = state.members.map((member) => {
      const address = member.state === "left" ? undefined : addresses.get(member.id);
      return address === undefined ? member : { ...member, address };
    });
    return { ...state, clusterId, members };
  };
  const next = rewriteRing(ring);
  const self = next.members.find(({ id }) => id === identity.id);
  if (self === undefined)
    throw invalidCheckpoint(checkpoint, "the saved ring does not list the node");
  // The saved ring was valid, so any problem comes from the new addresses.
  const [problem] = checkRing(next);
  if (problem !== undefined) throw invalidArgument(`invalid node addresses: ${problem}`);
  const unknown = [...addresses.keys()].find((id) => !ring.members.some((one) => one.id === id));
  if (unknown !== undefined) {
    throw new ClusterError("NODE_UNKNOWN", `node ${unknown} is not a member of the cluster`);
  }
  const newIdentity: Identity = { ...identity, clusterId, address: self.address };
  const bytes = await engine.get(metaKey("vote"));
  const vote = voteRecord.decode(bytes);
  const { accepted } = vote ?? {};
  const newVote = vote && {
    ...vote,
    accepted: accepted && { ...accepted, state: rewriteRing(accepted.state) },
  };
  await engine.batch(
    [
      { type: "put", key: metaKey(identityRecordName), value: encodeIdentity(newIdentity) },
      ...ringWrites(encodeRing(next)),
      newVote === undefined
        ? { type: "del", key: metaKey("vote") }
        : { type: "put", key: metaKey("vote"), value: voteRecord.encode(newVote) },
      // Delete the restart histories (incarnations). Checkpoints taken at different times can have
      // different histories, which peers would mistake for a rolled-back data directory.
      { type: "del", key: metaKey(ownIncarnationsRecordName) },
      { type: "del", key: metaKey(peerIncarnationsRecordName) },
    ],
    { sync: true },
  );
  return { identity: newIdentity, ring: next };
}

/** Every node that is restored from one checkpoint of the cluster, with one label, gets the same ID. */
function deriveClusterId(oldClusterId: string, label: string, hold: number | undefined): string {
  const parts = hold === undefined ? [oldClusterId, label] : [oldClusterId, label, hold];
  return createHash("sha256").update(parts.join("\0")).digest("hex").slice(0, 32);
}
