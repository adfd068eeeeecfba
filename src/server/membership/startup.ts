/**
 * Establishes membership at startup. A new node creates or joins a cluster. An existing node
 * resumes from its saved ring and needs no peer to be up. The identity and ring are durable before
 * the node acts as a member.
 */

import { type Engine, isEngineError } from "../../../native-free-engine/index.ts";
import { ClusterError } from "../../errors.ts";
import { nDefault, partitionsDefault } from "../../model/base/limits.ts";
import {
  protocolVersionMax,
  protocolVersionMin,
  savedRingVersion,
} from "../../model/base/protocol-version.ts";
import { checkRing } from "../../model/ring/check-ring.ts";
import { createBootstrapRing } from "../../model/ring/membership-changes.ts";
import { beginCreation, endCreation } from "../../model/ring/pending-buckets.ts";
import type { JoinCandidate, RingState } from "../../model/ring/ring-state.ts";
import { decodeRing, encodeRing } from "../../protocol/codec/ring.ts";
import { metaKey } from "../../store/encoding/keyspace.ts";
import { ringWrites } from "../../store/encoding/store-format.ts";
import type { OutboundAuth } from "../auth/authenticator.ts";
import { invalidConfig, type NodeConfig, type Settings } from "../config/config.ts";
import type { Log } from "../logging/log.ts";
import { duplicateClusterRecordName } from "./duplicate-cluster.ts";
import {
  decodeIdentity,
  encodeIdentity,
  type Identity,
  identityRecordName,
  joinAttemptRecordName,
  newClusterId,
  newMacKey,
  nextStartTime,
} from "./identity.ts";
import { initialMemberWrites } from "./initial-members.ts";
import { type FixedRingSettings, type JoinOptions, type JoinResult, joinCluster } from "./join.ts";
import { checkLocation, checkOnlyMember, checkRestart } from "./restart-checks.ts";
import {
  checkNoReservedBuckets,
  checkOldMembersStopped,
  saveMigratedRing,
} from "./ring-migration.ts";
import type { RingReport } from "./ring-report.ts";

export interface Membership {
  readonly identity: Identity;
  readonly ring: RingState;
  /** True if this node created the cluster during this startup. */
  readonly isFounder?: boolean;
  /** The replies of the members that were reachable during a restart. */
  readonly reports?: readonly RingReport[];
  /** Set if the disk was too full to save `identity`. Does nothing once the save has succeeded. */
  readonly retryIdentitySave?: () => void;
}

interface LocalStart {
  readonly hasPort: boolean;
  /** A consistent bucket for the first ring. Set only if the database has no data. */
  readonly firstBucket?: string | undefined;
}

export interface StartupDeps {
  readonly engine: Engine;
  readonly settings: Settings;
  /** The settings as the operator gave them, without defaults. */
  readonly config: NodeConfig;
  /** This node's advertised address. */
  readonly address: string;
  readonly log: Log;
  readonly auth: OutboundAuth;
  /** Set for a node of `open`, which must be its cluster's only member. */
  readonly local?: LocalStart | undefined;
  now(): number;
}

/** Name of the metadata record that stores the ring. Later ring changes overwrite this record. */
const ringRecordName = "ring";

/** Saves a first ring that lists all `candidates`. This node is the first of them. */
export async function createCluster(
  deps: StartupDeps,
  candidates = [describeJoiningNode(deps)],
  initialMembers?: readonly string[],
): Promise<Membership> {
  const { n = nDefault, partitions = partitionsDefault } = deps.settings;
  checkFixedSettings(deps.settings, { n, partitions });
  const clusterId = newClusterId();
  const ring = withFirstBucket(createBootstrapRing({ clusterId, n, partitions }, candidates), deps);
  const contextKeys = [newMacKey()] as const;
  const membership = await saveMembership(deps, { id: 1, ring, contextKeys, initialMembers });
  deps.log.info("cluster.founded", { clusterId, n, partitions });
  return { ...membership, isFounder: true };
}

/**
 * Creates the bucket before the node serves, which saves two rounds of consensus and their four syncs. If
 * the bucket is invalid, the caller's request to create it reports that.
 */
function withFirstBucket(ring: RingState, { local, settings }: StartupDeps): RingState {
  const name = local?.firstBucket;
  if (name === undefined) return ring;
  const pending = beginCreation(ring, { name, consistent: true }, settings.dc);
  if ("kind" in pending) return ring;
  return endCreation(pending, { name, epoch: pending.epoch, isEmpty: true });
}

export async function joinAsNewNode(deps: StartupDeps): Promise<Membership> {
  return saveJoin(deps, await joinCluster(await prepareJoin(deps)));
}

export function saveJoin(deps: StartupDeps, joined: JoinResult): Promise<Membership> {
  deps.log.info("cluster.joined", { clusterId: joined.ring.clusterId, id: joined.id });
  return saveMembership(deps, joined);
}

export async function prepareJoin(deps: StartupDeps): Promise<JoinOptions> {
  const { engine, settings } = deps;
  // Seed nodes deduplicate join requests by attempt ID. The ID is saved, so it survives a restart.
  const attempt = await loadOrCreateAttemptId(engine);
  const candidate = describeJoiningNode(deps);
  const checkCompatible = (ring: FixedRingSettings) => checkFixedSettings(settings, ring);
  const inheritsRack = deps.config.rack === undefined;
  return { ...deps, candidate, inheritsRack, attempt, checkCompatible };
}

/**
 * Throws IDENTITY_MISMATCH if the saved identity conflicts with the ring or a running node. Migrates
 * a ring of an old protocol, after all checks have passed.
 */
export async function resumeMembership(deps: StartupDeps, saved: Identity): Promise<Membership> {
  const { engine, settings, address, now } = deps;
  const duplicateRecord = await engine.get(metaKey(duplicateClusterRecordName));
  if (duplicateRecord !== undefined) {
    const message = `${settings.data}: ${Buffer.from(duplicateRecord)}`;
    throw new ClusterError("IDENTITY_MISMATCH", message);
  }
  const { ring, savedProtocol } = await readSavedRing(deps);
  const { id, clusterId } = saved;
  const errorPrefix = `${settings.data} belongs to node ${id} of cluster ${clusterId}`;
  const member = ring.members.find((one) => one.id === id);
  if (ring.clusterId !== clusterId || member === undefined) {
    const message = `${errorPrefix}, but the saved ring does not list that node`;
    throw new ClusterError("IDENTITY_MISMATCH", message);
  }
  if (member.state === "left") {
    const message = `${errorPrefix}, which has left; rejoin with an empty data directory`;
    throw new ClusterError("IDENTITY_MISMATCH", message);
  }
  checkFixedSettings(settings, { n: ring.n, partitions: ring.owners.length });
  checkLocation(deps.config, ring, saved);
  if (deps.local !== undefined) checkOnlyMember(deps, ring);
  // Without a port, the node's address may belong to any program.
  const hasPort = deps.local?.hasPort !== false;
  const reports = hasPort ? await checkRestart(deps, saved, ring) : [];
  if (savedProtocol < protocolVersionMin) {
    // A member with an old ring gives no report.
    const hasMigratedPeer = reports.length > 0;
    await checkNoReservedBuckets({ path: settings.data, engine, ring, hasMigratedPeer }, now());
    if (hasPort) await checkOldMembersStopped(deps, ring);
    await saveMigratedRing(engine, ring, settings.data);
    deps.log.info("node.migrated", { from: savedProtocol, to: ring.protocol });
  }
  if (address !== saved.address)
    deps.log.info("node.address-changed", { id, from: saved.address, to: address });
  const identity = { ...saved, address, started: nextStartTime(saved.started, now()) };
  // Use reserved space, so that the node can start on a full disk and serve reads and deletes.
  const options = { sync: true, useReservedSpace: true };
  try {
    await engine.put(metaKey(identityRecordName), encodeIdentity(identity), options);
  } catch (error) {
    if (!isEngineError(error, "DISK_FULL")) throw error;
    return { identity, ring, reports, retryIdentitySave: identitySaver(deps, identity) };
  }
  return { identity, ring, reports };
}

/** `savedProtocol` is the cluster protocol on disk. `ring` is already migrated. */
async function readSavedRing({
  engine,
  settings,
}: StartupDeps): Promise<{ ring: RingState; savedProtocol: number }> {
  const bytes = (await engine.get(metaKey(ringRecordName))) ?? new Uint8Array(0);
  const savedProtocol = savedRingVersion(bytes);
  if (savedProtocol > protocolVersionMax) {
    const problem = `${settings.data} uses cluster protocol ${savedProtocol}`;
    throw new ClusterError("FORMAT_TOO_NEW", `${problem}; start it with a newer Everwrite`);
  }
  const ring = decodeRing(bytes);
  if (ring === undefined || checkRing(ring).length > 0) {
    throw new ClusterError("CORRUPTION", `${settings.data}: the saved ring is damaged`);
  }
  return { ring, savedProtocol };
}

function identitySaver({ engine, settings }: StartupDeps, identity: Identity): () => void {
  let isNeeded = true;
  // Keep the stored context keys, which may have been rotated since the start.
  const merge = (stored: Uint8Array | undefined): Uint8Array => {
    const { contextKeys } = stored === undefined ? identity : decodeIdentity(stored, settings.data);
    return encodeIdentity({ ...identity, contextKeys });
  };
  return () => {
    if (!isNeeded) return;
    isNeeded = false;
    engine.update(metaKey(identityRecordName), merge, { sync: true }).catch(() => {
      isNeeded = true;
    });
  };
}

async function saveMembership(deps: StartupDeps, joined: JoinResult): Promise<Membership> {
  const { engine, address, now } = deps;
  const { id, ring, contextKeys } = joined;
  const { clusterId } = ring;
  const identity = { clusterId, id, address, started: Math.floor(now()), contextKeys };
  await engine.batch(
    [
      { type: "put", key: metaKey(identityRecordName), value: encodeIdentity(identity) },
      ...ringWrites(encodeRing(ring)),
      ...initialMemberWrites(joined),
      { type: "del", key: metaKey(joinAttemptRecordName) },
    ],
    { sync: true },
  );
  // A repeated join keeps the location of its first attempt.
  checkLocation(deps.config, ring, identity);
  return { identity, ring };
}

function describeJoiningNode({ settings, address }: StartupDeps): JoinCandidate {
  const { dc, rack, weight } = settings;
  return { address, dc, rack, weight };
}

async function loadOrCreateAttemptId(engine: Engine): Promise<string> {
  const existing = await engine.get(metaKey(joinAttemptRecordName));
  if (existing !== undefined) return existing.toHex();
  const attempt = crypto.getRandomValues(new Uint8Array(16));
  await engine.put(metaKey(joinAttemptRecordName), attempt, { sync: true });
  return attempt.toHex();
}

/** Throws CONFIG_INVALID if the settings conflict with the cluster's fixed `n` or `partitions`. */
export function checkFixedSettings(settings: Settings, ring: FixedRingSettings): void {
  const problems: string[] = [];
  for (const field of ["n", "partitions"] as const) {
    const configured = settings[field];
    if (configured === undefined || configured === ring[field]) continue;
    problems.push(
      `${field} was fixed at ${ring[field]} when the cluster was created, got ${configured}`,
    );
  }
  for (const field of ["r", "w"] as const) {
    const configured = settings[field];
    if (configured === undefined || configured <= ring.n) continue;
    problems.push(`${field} must be from 1 to n, got ${configured} with n ${ring.n}`);
  }
  if (problems.length > 0) throw invalidConfig(problems);
}
