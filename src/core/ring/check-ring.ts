/**
 * What must be true of every ring state, whoever made it: asked of each state that is decoded,
 * voted on or taken into force, so that no bug of a planner and no forged bytes become ownership.
 * Answers with what is wrong, in words; an empty list is a sound state.
 */
import type { NodeId } from "../base/ids.ts";
import {
  bucketBytesMax,
  bucketsMax,
  membersMax,
  nMax,
  stagedChangesMax,
  ttlMsMax,
} from "../base/limits.ts";
import { protocolVersionMax } from "../base/protocol-version.ts";
import { clusterProtocolOf, type Member, type RingState } from "./ring-state.ts";

const partitionsMax = 1 << 12;
const weightMax = 100;
const addressCharactersMax = 300;
const nameCharactersMax = 64;

export function checkRing(state: RingState): string[] {
  const { clusterId, generation, epoch, n, owners } = state;
  const faults: string[] = [];
  if (!/^[0-9a-f]{32}$/.test(clusterId)) faults.push(`${clusterId} is no cluster id`);
  if (!isCounter(generation)) faults.push(`${generation} is no generation`);
  if (!isCounter(epoch)) faults.push(`${epoch} is no epoch`);
  if (!isCounter(n) || n > nMax) faults.push(`n is ${n}, not 1 to ${nMax}`);
  const { protocol } = state;
  if (protocol !== undefined && !(protocol >= 2 && protocol <= protocolVersionMax)) {
    faults.push(`cluster protocol ${protocol} is not supported`);
  }
  const { length } = owners;
  if (length < 2 || length > partitionsMax || (length & (length - 1)) !== 0) {
    faults.push(`${length} partitions are no power of two from 2 to ${partitionsMax}`);
  }
  checkMembers(state, faults);
  checkOwners(state, faults);
  checkMoves(state, faults);
  checkBuckets(state, faults);
  checkStaged(state, faults);
  return faults;
}

/** Whether `after` can follow `before` by agreement: one epoch on, with the same foundations. */
export function checkSuccessor(before: RingState, after: RingState): string[] {
  const faults: string[] = [];
  const claim = (isTrue: boolean, fault: string): void => {
    if (!isTrue) faults.push(fault);
  };
  claim(after.clusterId === before.clusterId, `it is of cluster ${after.clusterId}`);
  claim(after.generation === before.generation, `it is of generation ${after.generation}`);
  claim(after.epoch === before.epoch + 1, `epoch ${after.epoch} does not follow ${before.epoch}`);
  claim(clusterProtocolOf(after) >= clusterProtocolOf(before), "the protocol would be downgraded");
  claim(after.n === before.n, `n would become ${after.n}`);
  claim(after.owners.length === before.owners.length, "the number of partitions would change");
  const next = new Map(after.members.map((member) => [member.id, member]));
  const last = lastNumber(before.members);
  for (const { id, state } of before.members) {
    const member = next.get(id);
    claim(member !== undefined, `member ${id} would be forgotten`);
    claim(state !== "left" || member?.state === "left", `member ${id} would come back`);
    next.delete(id);
  }
  for (const id of next.keys()) claim(id > last, `number ${id} was used before`);
  return faults;
}

/** The highest number that any member ever had. */
export function lastNumber(members: readonly Member[]): NodeId {
  return members.reduce((last, { id }) => Math.max(last, id), 0);
}

/** Parameters that a member record may have, however it came about. */
export function checkParameters(member: Pick<Member, "address" | "dc" | "rack" | "weight">) {
  const faults: string[] = [];
  const { address, dc, rack, weight } = member;
  if (address === "" || address.length > addressCharactersMax) faults.push("a bad address");
  if (dc.length > nameCharactersMax) faults.push("too long a name of a data centre");
  if (rack.length > nameCharactersMax) faults.push("too long a name of a rack");
  if (!(weight > 0 && weight <= weightMax)) faults.push(`weight ${weight}, not in (0, 100]`);
  return faults;
}

function checkMembers({ members, moves, staged }: RingState, faults: string[]): void {
  if (members.length > membersMax) faults.push(`there are ${members.length} members`);
  const numbers = new Set<NodeId>();
  const addresses = new Set<string>();
  // A node that waits to take a member's place stands where that one stood.
  const replacing = new Set(
    staged.flatMap((one) => (one.kind === "join" && one.replaces !== undefined ? [one.node] : [])),
  );
  for (const member of members) {
    const { id, address, weightBefore, state } = member;
    if (!isCounter(id) || numbers.has(id)) faults.push(`member number ${id} is used twice or bad`);
    numbers.add(id);
    for (const fault of checkParameters(member)) faults.push(`member ${id} has ${fault}`);
    if (weightBefore !== undefined && moves.length === 0) {
      faults.push(`member ${id} has a weight to go back to, and nothing moves`);
    }
    if (state === "left" || (state === "joining" && replacing.has(id))) continue;
    if (addresses.has(address)) faults.push(`${address} is the address of two members`);
    addresses.add(address);
  }
  if (addresses.size === 0) faults.push("nobody is a member");
}

function checkOwners({ members, n, owners }: RingState, faults: string[]): void {
  const owning = members.filter(({ state }) => state === "member" || state === "leaving");
  const faultOf = rowJudge(new Map(owning.map(({ id, dc }) => [id, dc])), n);
  for (const [partition, row] of owners.entries()) {
    const fault = faultOf(row);
    if (fault !== undefined) faults.push(`partition ${partition} is owned by ${fault}`);
  }
}

function checkMoves({ members, n, owners, moves }: RingState, faults: string[]): void {
  const remaining = members.filter(({ state }) => state === "member");
  const faultOf = rowJudge(new Map(remaining.map(({ id, dc }) => [id, dc])), n);
  let last = -1;
  for (const { partition, to } of moves) {
    const row = owners[partition];
    const fault = faultOf(to);
    if (row === undefined) faults.push(`partition ${partition}, which moves, does not exist`);
    else if (isSameSet(row, to)) faults.push(`partition ${partition} moves to where it is`);
    if (partition <= last) faults.push(`the move of partition ${partition} is out of order`);
    if (fault !== undefined) faults.push(`partition ${partition} moves to ${fault}`);
    last = partition;
  }
}

function checkBuckets({ buckets, n }: RingState, faults: string[]): void {
  if (buckets.length > bucketsMax) faults.push(`there are ${buckets.length} buckets`);
  let last = "";
  for (const { name, r, w, ttlMs } of buckets) {
    const bytes = new TextEncoder().encode(name).length;
    if (name === "" || bytes > bucketBytesMax) faults.push(`a bucket's name has ${bytes} bytes`);
    if (name <= last) faults.push(`bucket ${name} is out of order`);
    if (!isQuorum(r, n)) faults.push(`bucket ${name} has r = ${r}`);
    if (!isQuorum(w, n)) faults.push(`bucket ${name} has w = ${w}`);
    const isTtl = Number.isSafeInteger(ttlMs) && ttlMs >= 0 && ttlMs <= ttlMsMax;
    if (!isTtl) faults.push(`bucket ${name} has a time to live of ${ttlMs} ms`);
    last = name;
  }
}

function checkStaged({ members, staged }: RingState, faults: string[]): void {
  if (staged.length > stagedChangesMax) faults.push(`${staged.length} changes are staged`);
  const stateOf = new Map(members.map(({ id, state }) => [id, state]));
  const touched = new Set<NodeId>();
  for (const change of staged) {
    const { kind, node } = change;
    const state = stateOf.get(node);
    const isFit = kind === "join" ? state === "joining" : state === "member" || state === "leaving";
    if (!isFit || touched.has(node)) faults.push(`a ${kind} of node ${node} is staged`);
    touched.add(node);
    if (kind !== "join" || change.replaces === undefined) continue;
    const replaced = stateOf.get(change.replaces);
    const isThere = replaced === "member" || replaced === "leaving";
    if (!isThere || touched.has(change.replaces)) {
      faults.push(`node ${node} is staged to replace ${change.replaces}`);
    }
    touched.add(change.replaces);
  }
}

function isQuorum(value: number, n: number): boolean {
  return Number.isSafeInteger(value) && value >= 0 && value <= n;
}

/**
 * Judges each kind of row once: hundreds of partitions have the same few, and a ring is checked
 * too seldom for this to be compiled. `allowed`: who may own at all, and in which data centre.
 */
function rowJudge(
  allowed: ReadonlyMap<NodeId, string>,
  n: number,
): (row: readonly NodeId[]) => string | undefined {
  const known = new Map<string, string | undefined>();
  return (row) => {
    const name = row.join();
    if (!known.has(name)) known.set(name, faultOfRow(row, allowed, n));
    return known.get(name);
  };
}

function faultOfRow(
  row: readonly NodeId[],
  allowed: ReadonlyMap<NodeId, string>,
  n: number,
): string | undefined {
  if (row.length === 0) return "nobody";
  for (const [index, node] of row.entries()) {
    const dc = allowed.get(node);
    if (dc === undefined) return `${node}, which cannot`;
    if (row.indexOf(node) !== index) return `[${row}], one of them twice`;
    let copies = 0;
    for (const other of row) if (allowed.get(other) === dc) copies += 1;
    if (copies > n) return `${copies} nodes of a data centre, more than n = ${n}`;
  }
  return undefined;
}

/**
 * Both lists, each node once; neither has one twice. A `Set` spread into a list makes one that V8
 * takes for another kind than lists of numbers; compiled code that meets both is thrown away.
 */
export function unionOf(a: readonly NodeId[], b: readonly NodeId[]): readonly NodeId[] {
  return [...a, ...b.filter((node) => !a.includes(node))];
}

export function isSameSet(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((node) => b.includes(node));
}

function isCounter(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 1;
}
