/**
 * The receiving side of one partition transfer. Requests a few chunks at a time in token order, and
 * makes them durable before requesting more. Merging is idempotent, so a lost, duplicate or late
 * chunk costs only a retry.
 *
 * Progress is not saved. After a restart, the transfer skips Merkle leaves that already have keys,
 * and the anti-entropy exchange that follows completes any partly transferred leaf.
 */

import { leavesPerTree } from "../anti-entropy/merkle.ts";
import type { Hash, Millis, NodeId, Partition } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { TransferMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import type { Entry } from "../versions/versions.ts";
import { countMarked } from "./leaves.ts";

/**
 * `here`: the local replica is nearly complete. `differs`: the probe found that a stream is needed.
 * `busy`, `refused` and `silent` are failures of the source, and `store` is a local failure.
 */
export type InboundEnd = "streamed" | "here" | "differs" | "busy" | "refused" | "silent" | "store";

export interface InboundTuning {
  /** Chunks per request. */
  readonly chunks: number;
  readonly timeoutMs: Millis;
  /**
   * Maximum fraction of time that a transfer may work, even on an idle node. The pauses lower
   * request latency during a join: requests wait behind one chunk instead of a continuous stream.
   */
  readonly shareMax: number;
}

export interface InboundParts extends NodeContext {
  readonly partition: Partition;
  readonly tuning: InboundTuning;
  nextTransfer(): number;
  onEnd(now: Millis, end: InboundEnd): void;
}

type Chunk = TransferMessage & { readonly kind: "transfer-chunk" };
type Close = TransferMessage & { readonly kind: "transfer-close" };

interface Asked {
  readonly transfer: number;
  /** Time of the request or of its latest chunk. */
  at: Millis;
  /** Index of the next chunk to merge. */
  index: number;
  readonly held: Map<number, Chunk>;
}

/** With fewer empty leaves, anti-entropy is cheaper than a stream. */
const emptyLeavesMin = leavesPerTree / 4;
const triesMax = 3;
/** Limit on the pause after a chunk. The pauses of one request must fit in the source's lease. */
const restMsMax = 500;
const shareMin = 0.01;

export class Inbound {
  readonly #parts: InboundParts;
  source: NodeId | undefined;
  startedAt: Millis | undefined;
  /** All keys up to this one are durable locally. */
  after: Key | undefined;
  /** Number of received keys that changed local data. `bytes` also includes unchanged keys. */
  keys = 0;
  keysAgain = 0;
  bytes = 0;
  #root: Hash = { high: 0, low: 0 };
  #skip: Uint8Array = new Uint8Array(0);
  #isProbed = false;
  #asked: Asked | undefined;
  #isMerging = false;
  #tries = 0;
  /** Start of the work on the current chunk. The first chunk includes the request's round trip. */
  #busySince: Millis = 0;
  #resumeAt: Millis | undefined;

  constructor(parts: InboundParts) {
    this.#parts = parts;
  }

  get partition(): Partition {
    return this.#parts.partition;
  }

  /** Checks whether the partition needs a stream, without fetching keys. */
  probe(source: NodeId): void {
    this.source = source;
    this.#tries = 0;
    this.#look(source);
  }

  /** Starts streaming, or resumes where the previous source stopped. */
  stream(now: Millis, source: NodeId): void {
    this.source = source;
    this.#isProbed = true;
    this.startedAt ??= now;
    this.#tries = 0;
    this.#ask(now);
  }

  /** Abandons the current request but keeps the progress. */
  stop(): void {
    this.source = undefined;
    this.#asked = undefined;
    this.#resumeAt = undefined;
  }

  receive(now: Millis, from: NodeId, message: Chunk | Close): void {
    const asked = this.#asked;
    if (asked?.transfer !== message.transfer || from !== this.source) return;
    if (message.kind === "transfer-close") {
      this.#end(now, message.outcome === "equal" ? "here" : message.outcome);
      return;
    }
    const isSound = message.entries.every(
      ({ key }) => this.#parts.ring().partitionOf(key) === this.partition,
    );
    if (!isSound || message.index >= this.#parts.tuning.chunks) {
      this.#end(now, "refused");
      return;
    }
    if (message.index < asked.index) return;
    asked.at = now;
    asked.held.set(message.index, message);
    this.#mergeNext(now, asked);
  }

  tick(now: Millis): void {
    if (this.#resumeAt !== undefined) {
      if (now < this.#resumeAt) return;
      this.#resumeAt = undefined;
      this.#goOn(now);
    }
    const asked = this.#asked;
    if (asked === undefined || this.#isMerging) return;
    if (now - asked.at < this.#parts.tuning.timeoutMs) return;
    this.#tries += 1;
    if (this.#tries >= triesMax) this.#end(now, "silent");
    else this.#ask(now);
  }

  /** Returns the pause that keeps the transfer within its share of time. */
  restMs(now: Millis): Millis {
    const share = Math.max(shareMin, this.#parts.tuning.shareMax * this.#parts.share());
    return Math.min(restMsMax, (now - this.#busySince) * (1 / share - 1));
  }

  #look(source: NodeId): void {
    const { partition, out } = this.#parts;
    out.store({ kind: "occupied", partition }, (outcome, now) => {
      if (this.source !== source) return;
      if (outcome.kind !== "occupied" || !outcome.ready) {
        this.#end(now, "store");
        return;
      }
      this.#root = outcome.root;
      this.#skip = outcome.leaves;
      const empty = leavesPerTree - countMarked(this.#skip);
      if (empty < emptyLeavesMin) this.#end(now, "here");
      else this.#ask(now);
    });
  }

  #ask(now: Millis): void {
    const { source, partition, after } = this;
    if (source === undefined) return;
    const { out, tuning } = this.#parts;
    const transfer = this.#parts.nextTransfer();
    this.#asked = { transfer, at: now, index: 0, held: new Map() };
    this.#busySince = now;
    const [root, skip] = [this.#root, this.#skip];
    const chunks = this.#isProbed ? tuning.chunks : 0;
    out.send(source, { kind: "transfer-ask", transfer, partition, root, skip, chunks, after });
  }

  #mergeNext(now: Millis, asked: Asked): void {
    if (this.#isMerging || this.#resumeAt !== undefined) return;
    const chunk = asked.held.get(asked.index);
    if (chunk === undefined) return;
    asked.held.delete(asked.index);
    if (asked.index > 0) this.#busySince = now;
    if (chunk.entries.length === 0) {
      this.#merged(now, asked, chunk);
      return;
    }
    this.#isMerging = true;
    const { entries, round } = chunk;
    this.#parts.out.store({ kind: "merge", entries, round }, (outcome, later) => {
      this.#isMerging = false;
      const isMerged = outcome.kind === "merged";
      if (outcome.kind === "merged") {
        this.keys += outcome.changed;
        this.keysAgain += entries.length - outcome.changed;
        this.bytes += bytesOf(entries);
      }
      if (this.#asked !== asked) {
        // A newer request replaced this one during the merge. Continue with its chunks.
        if (this.#asked !== undefined) this.#mergeNext(later, this.#asked);
      } else if (isMerged) this.#merged(later, asked, chunk);
      else this.#end(later, "store");
    });
  }

  #merged(now: Millis, asked: Asked, { next }: Chunk): void {
    asked.index += 1;
    asked.at = now;
    this.#tries = 0;
    if (next === undefined) {
      this.#end(now, "streamed");
      return;
    }
    this.after = next;
    const rest = this.restMs(now);
    // Pause after every chunk, so that client requests wait for at most one merge.
    if (rest >= 1) this.#resumeAt = now + rest;
    else this.#goOn(now);
  }

  #goOn(now: Millis): void {
    const asked = this.#asked;
    if (asked !== undefined && asked.index < this.#parts.tuning.chunks) {
      asked.at = now;
      this.#mergeNext(now, asked);
    } else this.#ask(now);
  }

  #end(now: Millis, end: InboundEnd): void {
    this.#asked = undefined;
    this.#resumeAt = undefined;
    this.#parts.onEnd(now, end);
  }
}

function bytesOf(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const { key, versions } of entries) {
    bytes += key.bytes.length;
    for (const { value } of versions.siblings) bytes += value.length;
  }
  return bytes;
}
