/**
 * Establishes membership at startup. A new node creates or joins a cluster. An existing node
 * resumes from its saved ring and needs no peer to be up. The identity and ring are durable before
 * the node acts as a member.
 */

import type { Engine } from "../../../native-free-engine/index.ts";
import { nDefault, partitionsDefault } from "../../core/base/limits.ts";
import { protocolVersionMax, savedRingVersion } from "../../core/base/protocol-version.ts";
import { decodeRing, encodeRing } from "../../core/protocol/ring.ts";
import { checkRing } from "../../core/ring/check-ring.ts";
import { foundRing } from "../../core/ring/membership-changes.ts";
import type { Candidate, RingState } from "../../core/ring/ring-state.ts";
import { ClusterError } from "../../errors.ts";
import { metaKey } from "../../store/keyspace.ts";
import { ringWrites } from "../../store/store-format.ts";
import type { Dialler } from "../auth/authenticator.ts";
import { invalidConfig, type Settings } from "../config/config.ts";
import type { Log } from "../logging/log.ts";
import { rivalName } from "./duplicate-cluster.ts";
import {
  encodeIdentity,
  type Identity,
  identityName,
  joiningName,
  newClusterId,
  newMacKey,
} from "./identity.ts";
import { joinCluster } from "./join.ts";
import { ask } from "./seed-request.ts";

export interface Membership {
  readonly identity: Identity;
  readonly ring: RingState;
  /** True if this node created the cluster during this startup. */
  readonly isFounder?: boolean;
}

export interface MembershipParts {
  readonly engine: Engine;
  readonly settings: Settings;
  /** This node's advertised address. */
  readonly address: string;
  readonly log: Log;
  readonly gate: Dialler;
  now(): number;
}

/** Must match the record name that the core uses in `save-meta`. */
const ringName = "ring";
const foundersId = 1;
/** Long enough for a live seed to reply, and short so that a dead seed barely delays a restart. */
const lookMs = 500;

export async function found(parts: MembershipParts): Promise<Membership> {
  const { settings, log } = parts;
  const clusterId = newClusterId();
  const { n = nDefault, partitions = partitionsDefault } = settings;
  const member = { id: foundersId, ...candidateOf(parts), state: "member" } as const;
  const ring = foundRing({ clusterId, member, n, partitions });
  log.info("cluster.founded", { clusterId, n, partitions });
  const settled = await settle(parts, { id: foundersId, ring, contextKeys: [newMacKey()] });
  return { ...settled, isFounder: true };
}

export async function join(parts: MembershipParts): Promise<Membership> {
  const { engine, settings, log, gate, now } = parts;
  // The attempt ID is persisted, so a restart during the join continues the same attempt.
  const attempt = await attemptOf(engine);
  const joined = await joinCluster({
    seeds: settings.join,
    candidate: candidateOf(parts),
    attempt,
    stage: settings.stage,
    timeoutMs: settings.joinMsMax,
    log,
    gate,
    now,
    check: (ring) => checkFounded(settings, ring),
  });
  log.info("cluster.joined", { clusterId: joined.ring.clusterId, id: joined.id });
  return settle(parts, joined);
}

/** Throws IDENTITY_MISMATCH if the saved identity conflicts with the ring, address or seeds. */
export async function resume(parts: MembershipParts, known: Identity): Promise<Membership> {
  const { engine, settings, address, gate, now } = parts;
  const rival = await engine.get(metaKey(rivalName));
  if (rival !== undefined) {
    throw new ClusterError("IDENTITY_MISMATCH", `${settings.data}: ${Buffer.from(rival)}`);
  }
  const bytes = await engine.get(metaKey(ringName));
  if (bytes !== undefined && savedRingVersion(bytes) > protocolVersionMax) {
    const problem = `${settings.data} uses cluster protocol ${savedRingVersion(bytes)}`;
    throw new ClusterError("FORMAT_TOO_NEW", `${problem}; start it with a newer Everwrite`);
  }
  const ring = bytes === undefined ? undefined : decodeRing(bytes);
  if (ring === undefined || checkRing(ring).length > 0) {
    throw new ClusterError("CORRUPTION", `${settings.data}: the saved ring is damaged`);
  }
  const { id, clusterId } = known;
  const belongs = `${settings.data} belongs to node ${id} of cluster ${clusterId}`;
  const member = ring.members.find((one) => one.id === id);
  if (ring.clusterId !== clusterId || member === undefined) {
    throw new ClusterError(
      "IDENTITY_MISMATCH",
      `${belongs}, but the saved ring does not list that node`,
    );
  }
  if (member.state === "left") {
    const message = `${belongs}, which has left; rejoin with an empty data directory`;
    throw new ClusterError("IDENTITY_MISMATCH", message);
  }
  if (address !== member.address) {
    throw new ClusterError(
      "IDENTITY_MISMATCH",
      `${belongs} at ${member.address}, and its address cannot change to ${address}; ` +
        `set listen or advertise to ${member.address}`,
    );
  }
  checkFounded(settings, { n: ring.n, partitions: ring.owners.length });
  await checkSeeds(settings.join, { clusterId, belongs, gate });
  const identity = { ...known, started: Math.max(Math.floor(now()), known.started + 1) };
  // `frees` permits this write on a full disk, so the node can still serve reads and deletes.
  const options = { sync: true, useReservedSpace: true };
  await engine.put(metaKey(identityName), encodeIdentity(identity), options);
  return { identity, ring };
}

async function settle(
  { engine, address, now }: MembershipParts,
  { id, ring, contextKeys }: Pick<Identity, "id" | "contextKeys"> & { readonly ring: RingState },
): Promise<Membership> {
  const { clusterId } = ring;
  const identity = { clusterId, id, address, started: Math.floor(now()), contextKeys };
  await engine.batch(
    [
      { type: "put", key: metaKey(identityName), value: encodeIdentity(identity) },
      ...ringWrites(encodeRing(ring)),
      { type: "del", key: metaKey(joiningName) },
    ],
    { sync: true },
  );
  return { identity, ring };
}

function candidateOf({ settings, address }: MembershipParts): Candidate {
  const { dc, rack, weight } = settings;
  return { address, dc, rack, weight };
}

async function attemptOf(engine: Engine): Promise<string> {
  const begun = await engine.get(metaKey(joiningName));
  if (begun !== undefined) return Buffer.from(begun).toString("hex");
  const attempt = crypto.getRandomValues(new Uint8Array(16));
  await engine.put(metaKey(joiningName), attempt, { sync: true });
  return Buffer.from(attempt).toString("hex");
}

/** Throws CONFIG_INVALID if the settings conflict with the cluster's fixed `n` or `partitions`. */
function checkFounded(
  settings: Settings,
  ring: { readonly n: number; readonly partitions: number },
): void {
  const problems: string[] = [];
  for (const field of ["n", "partitions"] as const) {
    const wanted = settings[field];
    if (wanted === undefined || wanted === ring[field]) continue;
    problems.push(
      `${field} was fixed at ${ring[field]} when the cluster was created, got ${wanted}`,
    );
  }
  for (const field of ["r", "w"] as const) {
    const wanted = settings[field];
    if (wanted === undefined || wanted <= ring.n) continue;
    problems.push(`${field} must be from 1 to n, got ${wanted} with n ${ring.n}`);
  }
  if (problems.length > 0) throw invalidConfig(problems);
}

/** Throws IDENTITY_MISMATCH if a reachable seed belongs to another cluster. */
async function checkSeeds(
  seeds: readonly string[],
  more: { readonly clusterId: string; readonly belongs: string; readonly gate: Dialler },
): Promise<void> {
  const { clusterId, belongs, gate } = more;
  const command = { name: "ring", arguments: {}, timeoutMs: lookMs };
  for (const [i, answer] of (
    await Promise.all(seeds.map((seed) => ask(seed, command, gate)))
  ).entries()) {
    if (answer.kind !== "answer") continue;
    const other = (answer.json as { clusterId?: unknown } | null)?.clusterId;
    if (typeof other !== "string" || other === clusterId) continue;
    const message = `${belongs}, but seed ${seeds[i]} belongs to cluster ${other}`;
    throw new ClusterError("IDENTITY_MISMATCH", message);
  }
}
