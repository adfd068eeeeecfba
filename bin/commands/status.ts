/** What operators ask: status, locate, hints, repair, versions. Each also as JSON. */
import { setTimeout } from "node:timers/promises";
import { checkBucket, keyFrom } from "../../src/client/input.ts";
import type { ClusterError, DescribedVersions, NodeStatus, Status } from "../../src/index.ts";
import { keyOf } from "../lib/arguments.ts";
import { show } from "../lib/bytes.ts";
import { exits } from "../lib/exit.ts";
import type { Invocation } from "../lib/command.ts";
import { table } from "../lib/table.ts";
import { count, duration, parseTimeout, plural } from "../lib/units.ts";
import { timeoutOf, withClient } from "../lib/connection.ts";

/** Between two looks at a cluster that is waited for. */
const lookMs = 500;
/** Of nodes that are not there yet, or not any more. */
const passing: ReadonlySet<string> = new Set([
  ...["NO_ENDPOINT", "NOT_READY", "CONNECTION_LOST", "READ_TIMEOUT", "OVERLOADED"],
]);
/** A repair compares all data, so it may take long. */
const repairMsMax = 60_000;

async function ask<T>(invocation: Invocation, name: string, args: object = {}): Promise<T> {
  const timeoutMs = timeoutOf(invocation);
  return withClient(invocation, async (client) => {
    return (await client.admin(name, args, { timeoutMs })) as T;
  });
}

/** With --wait it ends well only when one more node may be taken away and nothing is lost. */
export async function status(invocation: Invocation): Promise<number> {
  const { wait } = invocation.options;
  const waits = typeof wait === "string";
  const giveUp = performance.now() + (waits ? parseTimeout(wait) : 0);
  let found = await look(invocation, giveUp, {});
  while (!isSettled(found) && performance.now() < giveUp) {
    await setTimeout(lookMs);
    found = await look(invocation, giveUp, remembered(found));
  }
  await invocation.output.result(contractOf(found), statusText(found));
  return (waits ? isSettled(found) : isWhole(found)) ? exits.ok : exits.partial;
}

/** Whoever waits may ask before there is an answer: the cluster was just started again. */
async function look(invocation: Invocation, giveUp: number, earlier: object): Promise<Status> {
  for (;;) {
    try {
      return await ask<Status>(invocation, "status", earlier);
    } catch (error) {
      const isPassing = error instanceof Error && passing.has((error as ClusterError).code);
      if (!isPassing || performance.now() >= giveUp) throw error;
    }
    await setTimeout(lookMs);
  }
}

/** Each partition has all its owners, and each of them takes writes. */
export function isWhole({ underReplicated, nodes }: Status): boolean {
  return underReplicated === 0 && !nodes.some(({ diskFull }) => diskFull);
}

/** Every copy is there and complete, and all are the same. */
export function isSettled(found: Status): boolean {
  return isComplete(found) && found.rootsAgree;
}

function isComplete(found: Status): boolean {
  const { rebuilding, transfers, hintsPending } = found;
  return isWhole(found) && rebuilding + transfers + hintsPending === 0;
}

/**
 * What the next look is told of the last. Under steady writes some copies always differ for a
 * moment: it will do when those of each partition were the same once since all are complete.
 */
export function remembered(found: Status): Partial<Status> {
  const { epoch, differing } = found;
  return isComplete(found) ? { epoch, differing } : {};
}

/** Other programs rely on these fields; what is beyond them is for people. */
function contractOf(found: Status): object {
  const nodes = found.nodes.map(({ partitions: _owned, hints: _kept, ...node }) => node);
  const { timeLeftMs: _left, staged: _staged, differing: _differing, ...promised } = found;
  return { ...promised, nodes };
}

export function statusText(found: Status): string {
  const { clusterId, epoch, n, r, w, nodes } = found;
  const live = nodes.filter((node) => node.live).length;
  const head =
    `cluster ${clusterId.slice(0, 8)}  epoch ${epoch}  n=${n} r=${r} w=${w}  ` +
    `${live} of ${plural(nodes.length, "node")} live\n`;
  const owned = nodes.reduce((total, { partitions }) => total + partitions, 0);
  const rows = nodes.map((node) => [
    String(node.id),
    node.address,
    stateOf(node),
    node.dc,
    node.rack,
    String(node.weight),
    owned === 0 ? "-" : `${((100 * node.partitions) / owned).toFixed(1)}%`,
    count(node.hints),
    // Nodes of release 0.1.0 answer `status` without versions.
    node.version ?? "-",
  ]);
  const heads = [
    "id",
    "address",
    "state",
    "dc",
    "rack",
    "weight",
    "owns",
    "hints for it",
    "version",
  ];
  return `${head}${table(heads, rows)}${concerns(found)
    .map((line) => `${line}\n`)
    .join("")}`;
}

function stateOf({ live, state, diskFull, hasForgottenVotes }: NodeStatus): string {
  if (!live) return "DOWN";
  if (diskFull) return "FULL";
  if (hasForgottenVotes) return "up, no vote";
  return state === "member" ? "up" : state;
}

function concerns(found: Status): string[] {
  const lines: string[] = [];
  const { underReplicated, hintsPending, rebuilding, rootsAgree, n } = found;
  const { transfers, timeLeftMs, staged, nodes, membershipLock } = found;
  const full = nodes.filter(({ diskFull }) => diskFull).map(({ id }) => id);
  if (full.length > 0) {
    const whose = full.length === 1 ? "node" : "nodes";
    lines.push(`! no room on the disk of ${whose} ${full.join(", ")}: reads and deletions only`);
  }
  if (underReplicated > 0) {
    lines.push(`! ${plural(underReplicated, "partition")} with fewer than ${n} live owners`);
  }
  if (nodes.some(({ protocol }) => (protocol ?? 0) > found.clusterProtocol)) {
    const until = "until every member is up and upgraded";
    lines.push(
      `  upgrade in progress: the cluster uses protocol ${found.clusterProtocol} ${until}`,
    );
  }
  if (hintsPending === 1) lines.push("! 1 hint waits for its owner");
  if (hintsPending > 1) lines.push(`! ${count(hintsPending)} hints wait for their owners`);
  if (transfers > 0) lines.push(`  ${plural(transfers, "partition")} on the way to new owners`);
  if (membershipLock !== null) {
    lines.push("! members cannot agree on who belongs to the cluster; data is served as ever");
    lines.push(`  ${membershipLock}`);
  }
  if (staged > 0) lines.push(`  ${plural(staged, "change")} staged: kvctl plan shows more`);
  if (rebuilding > 0) {
    const left = timeLeftMs === null ? "" : `, about ${duration(timeLeftMs)} left`;
    lines.push(`! ${plural(rebuilding, "copy", "copies")} still filling${left}`);
  }
  lines.push(rootsAgree ? "  all replicas agree" : "  replicas do not (yet) agree");
  return lines;
}

interface Place {
  readonly id: number;
  readonly address: string;
  readonly live: boolean;
}

interface Located {
  readonly token: string;
  readonly partition: number;
  readonly partitions: number;
  readonly owners: readonly Place[];
  readonly standIns: readonly Place[];
  readonly future: readonly Place[] | null;
}

export async function locate(invocation: Invocation): Promise<number> {
  const found = await ask<Located>(invocation, "locate", keyArguments(invocation));
  const place = ({ id, address, live }: Place): string =>
    `${id} (${address}${live ? "" : ", down"})`;
  const line = (name: string, places: readonly Place[]): string =>
    places.length === 0 ? "" : `${name} ${places.map(place).join(", ")}\n`;
  const text =
    `token ${found.token}…  partition ${found.partition} of ${found.partitions}\n` +
    line("  owners   ", found.owners) +
    line("  moving to", found.future ?? []) +
    line("  stand-ins", found.standIns);
  await invocation.output.result(found, text);
  return exits.ok;
}

interface Hints {
  readonly hints: readonly { holder: number; target: number; keys: number }[];
}

export async function hints(invocation: Invocation): Promise<number> {
  const found = await ask<Hints>(invocation, "hints");
  const rows = found.hints.map(({ holder, target, keys }) => [
    String(holder),
    String(target),
    count(keys),
  ]);
  const text = rows.length === 0 ? "no hints\n" : table(["held by", "for node", "keys"], rows);
  await invocation.output.result(found, text);
  return exits.ok;
}

interface Cleanup {
  readonly nodes: readonly {
    readonly node: number;
    readonly reapable: number;
    readonly tombstones: number;
    readonly rounds: number;
    readonly running: number;
    readonly lastFailure: string;
  }[];
}

export async function cleanup(invocation: Invocation): Promise<number> {
  const found = await ask<Cleanup>(invocation, "cleanup");
  const rows = found.nodes.map(({ node, reapable, tombstones, rounds, running, lastFailure }) => [
    ...[String(node), count(reapable), count(tombstones), count(rounds), count(running)],
    lastFailure === "" ? "-" : lastFailure,
  ]);
  const heads = ["node", "to clean", "tombstones", "rounds led", "running", "last failure"];
  await invocation.output.result(found, table(heads, rows));
  return exits.ok;
}

interface Repaired {
  readonly nodes: readonly { node: number; partitions: number; sent: number; received: number }[];
}

export async function repair(invocation: Invocation): Promise<number> {
  const { options } = invocation;
  const patient = { ...invocation, options: { timeout: `${repairMsMax}ms`, ...options } };
  const found = await ask<Repaired>(patient, "repair");
  const rows = found.nodes.map(({ node, partitions, sent, received }) => [
    String(node),
    count(partitions),
    count(sent),
    count(received),
  ]);
  const heads = ["node", "partitions compared", "keys sent", "keys received"];
  await invocation.output.result(found, table(heads, rows));
  return exits.ok;
}

interface Versions {
  readonly partition: number;
  readonly owners: readonly number[];
  readonly replicas: readonly {
    readonly node: number;
    readonly isOwner: boolean;
    readonly standing: string;
    readonly versions: DescribedVersions;
  }[];
}

export async function versions(invocation: Invocation): Promise<number> {
  const found = await ask<Versions>(invocation, "versions", keyArguments(invocation));
  const lines = [`partition ${found.partition}, owners ${found.owners.join(", ")}`];
  for (const { node, isOwner, standing, versions: held } of found.replicas) {
    if (!isOwner && held.siblings.length === 0 && held.vector.length === 0) continue;
    const role = isOwner ? standing : "stand-in";
    lines.push(`node ${node} (${role})  vector ${pairs(held.vector)}${extra(held)}`);
    if (held.isTombstone) lines.push("  deleted");
    for (const { dot, time, bytes, head, expiresAt } of held.siblings) {
      const until = expiresAt === 0 ? "" : `  expires ${new Date(expiresAt).toISOString()}`;
      const value = show(Buffer.from(head, "hex"));
      const cut = bytes > head.length / 2 ? "…" : "";
      const when = new Date(time).toISOString();
      lines.push(`  ${pairs([dot])}  ${when}  ${count(bytes)} B  ${value}${cut}${until}`);
    }
  }
  await invocation.output.result(found, `${lines.join("\n")}\n`);
  return exits.ok;
}

function pairs(events: readonly (readonly [string, number])[]): string {
  return `[${events.map(([actor, counter]) => `${actor}:${counter}`).join(" ")}]`;
}

function extra({ dots }: DescribedVersions): string {
  return dots.length === 0 ? "" : `  and ${pairs(dots)}`;
}

/** Checked here: a node would speak of the form in which it gets the key. */
function keyArguments(invocation: Invocation): object {
  const { bucket: name } = invocation.options;
  if (typeof name === "string") checkBucket(name);
  const bucket = typeof name === "string" ? name : "";
  const { bytes } = keyFrom(bucket, keyOf(invocation));
  return { key: Buffer.from(bytes).toString("hex"), bucket };
}
