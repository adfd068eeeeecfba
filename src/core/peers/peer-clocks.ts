/**
 * Converts the send time of a forwarded write between the clocks of two nodes. Nodes report their
 * monotonic clocks, so neither skew nor a step of a wall clock changes a write's age. Releases
 * before 0.4.0 report only their wall clocks, whose steps are noticed at the next pong.
 */
import { ClockOffset } from "../base/clock-offset.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { isLaterProcess, type PeerProcess } from "../base/peer-process.ts";
import { type Command, shiftSendTime } from "../commands.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";

type Forward = MessageOf<"forward">;

/** A monotonic clock starts anew with each process. */
interface PeerClock extends PeerProcess {
  readonly isMonotonic: boolean;
  readonly offset: ClockOffset;
}

export class PeerClocks {
  readonly #context: Pick<NodeContext, "startedOf" | "wallTime">;
  readonly #peers = new Map<NodeId, PeerClock>();

  constructor(context: Pick<NodeContext, "startedOf" | "wallTime">) {
    this.#context = context;
  }

  onPong(now: Millis, from: NodeId, pong: MessageOf<"pong">, askedAt: Millis): void {
    const time = pong.clock ?? pong.wallTime;
    if (time === undefined) return;
    const started = this.#context.startedOf(from) ?? 0;
    this.#offsetOf(from, started, pong.clock !== undefined)?.recordReply(time, askedAt, now);
  }

  onProbe(now: Millis, from: NodeId, { started, clock }: MessageOf<"probe">): void {
    if (clock !== undefined) this.#offsetOf(from, started, true)?.recordMessage(clock, now);
  }

  /** Returns the fields of a `forward` message that carries the command to the node. */
  toForward(now: Millis, to: NodeId, command: Command): Pick<Forward, "command" | "clock"> {
    const peer = this.#peers.get(to);
    if (peer === undefined || peer.isMonotonic) return { command, clock: now };
    const { offsetMs } = peer.offset;
    const byMs = Number.isFinite(offsetMs) ? -offsetMs : this.#context.wallTime(now) - now;
    // An older node compares the send time with its wall clock.
    return { command: shiftSendTime(command, byMs, now) };
  }

  /** Returns the forwarded command, with its send time on this node's monotonic clock. */
  fromForward(now: Millis, from: NodeId, { command, started, clock }: Forward): Command {
    const offset = this.#offsetOf(from, started, clock !== undefined);
    if (clock !== undefined) offset?.recordMessage(clock, now);
    const offsetMs = offset?.offsetMs ?? Number.POSITIVE_INFINITY;
    const sameClockMs = clock === undefined ? now - this.#context.wallTime(now) : now - clock;
    return shiftSendTime(command, Number.isFinite(offsetMs) ? offsetMs : sameClockMs, now);
  }

  /** How long the message was under way, or 0 if that is unknown. Call after `fromForward`. */
  delayOf(now: Millis, from: NodeId, { started, clock }: Forward): Millis {
    if (clock === undefined) return 0;
    const offset = this.#offsetOf(from, started, true);
    return offset === undefined ? 0 : Math.max(0, now - clock - offset.offsetMs);
  }

  /** Undefined if the message is from an earlier process, or uses another clock than the pongs. */
  #offsetOf(node: NodeId, started: Millis, isMonotonic: boolean): ClockOffset | undefined {
    let peer = this.#peers.get(node);
    // A peer forwards on its wall clock until it learns that this node was upgraded.
    const isBetterClock = started === peer?.started && isMonotonic && !peer.isMonotonic;
    if (!peer || isBetterClock || isLaterProcess(started, peer, this.#context.startedOf(node))) {
      const replaced = isBetterClock ? peer?.replaced : peer?.started;
      peer = { started, replaced, isMonotonic, offset: new ClockOffset() };
      this.#peers.set(node, peer);
    }
    return peer.started === started && peer.isMonotonic === isMonotonic ? peer.offset : undefined;
  }
}
