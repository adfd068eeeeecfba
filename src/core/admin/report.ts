/**
 * Builds a node's JSON replies to surveys. Reports come from current local state, because gossip
 * may be stale.
 */

import type { Hash, Millis, NodeId, Partition } from "../base/ids.ts";
import { type Key, keyOf } from "../base/key.ts";
import { protocolVersionMax, releaseVersion } from "../base/protocol-version.ts";
import type { StoreOutcome } from "../events.ts";
import type { ReplicaStatus } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import type { TransferReport } from "../rebalance/transfers.ts";
import { movesUnderWay } from "../ring/active-moves.ts";
import type { RingState } from "../ring/ring-state.ts";
import { type DescribedVersions, describeVersions } from "./describe.ts";

export type Question =
  /** `partitions` limits the Merkle roots in the report. The default is all local partitions. */
  | { readonly ask: "state"; readonly partitions?: readonly Partition[] | undefined }
  | { readonly ask: "transfers" }
  | { readonly ask: "versions"; readonly bucket: string; readonly key: string };

export interface StateReport {
  /** The release and the newest protocol of the node. Release 0.1.0 reports neither. */
  readonly version?: string;
  readonly protocol?: number;
  readonly epoch: number;
  /** True while the node is in vote recovery and cannot vote. */
  readonly hasForgottenVotes: boolean;
  readonly hints: readonly { readonly target: NodeId; readonly keys: number }[];
  /** Number of partitions with data that the node has lost or has not yet received. */
  readonly rebuilding: number;
  readonly catchingUp: number;
  /** Estimated size of the node's data on disk. */
  readonly bytes: number;
  /** True while the node rejects writes for lack of disk space. */
  readonly diskFull: boolean;
  /** Estimated time until all inbound transfers finish; null if there is no estimate yet. */
  readonly timeLeftMs: Millis | null;
  /** Merkle root of each requested partition; null while the tree is being built. */
  readonly roots: Readonly<Record<string, string | null>>;
}

export interface VersionsReport {
  readonly standing: ReplicaStatus;
  readonly versions: DescribedVersions;
}

export interface TransfersReport {
  readonly transfers: readonly TransferReport[];
}

export interface ReportParts extends NodeContext {
  readonly standing: ReplicaStateView;
  hasForgottenVotes(): boolean;
  transfers(): readonly TransferReport[];
}

export function answerQuestion(
  parts: ReportParts,
  question: Question,
  answer: (
    report: StateReport | VersionsReport | TransfersReport | { readonly failure: string },
  ) => void,
): void {
  if (question.ask === "state") reportState(parts, question.partitions, answer);
  else if (question.ask === "transfers") answer({ transfers: parts.transfers() });
  else reportVersions(parts, keyFromHex(question.bucket, question.key), answer);
}

function reportState(
  parts: ReportParts,
  partitions: readonly Partition[] | undefined,
  answer: (report: StateReport) => void,
): void {
  const ring = parts.ring();
  const held = ring.held();
  const wanted = new Set(partitions ?? held);
  const rooted = held.filter((partition) => wanted.has(partition));
  const standings = held.map((partition) => parts.standing.of(partition));
  const roots: Record<string, string | null> = {};
  let hints: StateReport["hints"] = [];
  let measured = { bytes: 0, diskFull: false };
  let waiting = rooted.length + 2;
  const done = (): void => {
    waiting -= 1;
    if (waiting > 0) return;
    answer({
      version: releaseVersion,
      protocol: protocolVersionMax,
      epoch: ring.state.epoch,
      hasForgottenVotes: parts.hasForgottenVotes(),
      hints,
      rebuilding: standings.filter((standing) => standing === "rebuilding").length,
      catchingUp: standings.filter((standing) => standing === "catching-up").length,
      bytes: measured.bytes,
      diskFull: measured.diskFull,
      timeLeftMs: timeLeftOf(parts.transfers()),
      roots,
    });
  };
  parts.out.store({ kind: "count-hints" }, (outcome) => {
    if (outcome.kind === "counts") hints = outcome.hints;
    done();
  });
  parts.out.store({ kind: "measure" }, (outcome) => {
    if (outcome.kind === "measured") measured = outcome;
    done();
  });
  for (const partition of rooted) {
    parts.out.store(rootOf(partition), (outcome) => {
      roots[partition] = rootText(outcome);
      done();
    });
  }
}

/** Assumes that queued transfers take as long as the running ones, at the same concurrency. */
export function timeLeftOf(transfers: readonly TransferReport[]): Millis | null {
  if (transfers.length === 0) return 0;
  const running = transfers.filter(({ phase }) => phase === "streaming");
  const told = running.flatMap(({ etaMs, keysDone, keysTotal }) =>
    etaMs === undefined || keysTotal === undefined || keysTotal <= keysDone
      ? []
      : [{ etaMs, wholeMs: (etaMs * keysTotal) / (keysTotal - keysDone) }],
  );
  if (told.length === 0) return null;
  const waiting = transfers.filter(({ phase }) => phase === "waiting").length;
  const wholeMs = told.reduce((sum, one) => sum + one.wholeMs, 0) / told.length;
  const lastMs = Math.max(...told.map(({ etaMs }) => etaMs));
  return Math.round(lastMs + (wholeMs * waiting) / running.length);
}

/** Extrapolates the nodes' estimates for the active moves to all planned moves. */
export function timeLeftIn(ring: RingState, lefts: readonly (Millis | null)[]): Millis | null {
  if (lefts.includes(null)) return null;
  const leftMs = Math.max(0, ...lefts.map(Number));
  if (ring.moves.length === 0) return leftMs;
  // The nodes have not started their transfers yet.
  if (leftMs === 0) return null;
  return Math.round((leftMs * ring.moves.length) / movesUnderWay(ring).length);
}

function reportVersions(
  parts: ReportParts,
  key: Key,
  answer: (report: VersionsReport | { readonly failure: string }) => void,
): void {
  const ring = parts.ring();
  const partition = ring.partitionOf(key);
  const isHolder = ring.holders(partition).includes(ring.self);
  const targets = isHolder ? [] : ring.owners(partition);
  parts.out.store({ kind: "read", key, targets }, (outcome) => {
    if (outcome.kind === "versions") {
      const standing = parts.standing.of(partition);
      answer({ standing, versions: describeVersions(outcome.versions) });
    } else if (outcome.kind === "failed") answer({ failure: outcome.message });
  });
}

function rootOf(partition: Partition) {
  return { kind: "tree", partition, level: "root", parents: [] } as const;
}

function rootText(outcome: StoreOutcome): string | null {
  const root = outcome.kind === "tree" && outcome.ready ? outcome.hashes[0] : undefined;
  return root === undefined ? null : hashText(root);
}

export function hashText({ high, low }: Hash): string {
  return high.toString(16).padStart(8, "0") + low.toString(16).padStart(8, "0");
}

export function keyFromHex(bucket: string, hex: string): Key {
  const bytes = new Uint8Array(hex.length / 2);
  for (let i = 0; i < bytes.length; i++) {
    bytes[i] = Number.parseInt(hex.slice(i * 2, i * 2 + 2), 16);
  }
  return keyOf(bucket, bytes);
}
