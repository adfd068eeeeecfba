/**
 * Tracks this node's membership state in the current ring. Peers refuse a node that was removed
 * while it was down, so a refused node fetches the ring from a peer to learn its state.
 */
import type { NodeId } from "../../core/base/ids.ts";
import { decodeRing } from "../../core/protocol/ring.ts";
import type { Member, RingState } from "../../core/ring/ring-state.ts";
import type { Dialler } from "../auth/authenticator.ts";
import { ask } from "./seed-request.ts";

export interface BelongingParts {
  readonly self: NodeId;
  readonly gate: Dialler;
  now(): number;
  /** Called if this node's staged join is aborted. */
  onRefused(): void;
  onLeft(): void;
  /** Called with the ring fetched from the address of peer `from`. */
  onRing(from: NodeId, state: RingState): void;
}

const askMsMin = 2_000;
const answerMs = 5_000;

export class Belonging {
  /** Resolves when the node is a member: immediately, unless its join is staged. */
  readonly joined: Promise<void>;
  readonly left: Promise<void>;
  readonly #parts: BelongingParts;
  #state: Member["state"];
  #onJoined: () => void = () => undefined;
  #onLeft: () => void = () => undefined;
  #askAt = 0;
  #members: readonly Member[] = [];

  constructor(parts: BelongingParts, ring: RingState) {
    this.#parts = parts;
    this.joined = new Promise((resolve) => {
      this.#onJoined = resolve;
    });
    this.left = new Promise((resolve) => {
      this.#onLeft = resolve;
    });
    this.#state = "joining";
    this.follow(ring);
  }

  get state(): Member["state"] {
    return this.#state;
  }

  follow({ members }: RingState): void {
    this.#members = members;
    const before = this.#state;
    const member = members.find(({ id }) => id === this.#parts.self);
    this.#state = member?.state ?? "left";
    if (this.#state === "member" || this.#state === "leaving") this.#onJoined();
    if (this.#state !== "left" || before === "left") return;
    if (before === "joining") this.#parts.onRefused();
    else {
      this.#parts.onLeft();
      this.#onLeft();
    }
  }

  /** Fetches the ring from a peer that refused this node with NODE_UNKNOWN. */
  async doubted(by: NodeId, address: string): Promise<void> {
    const { gate, now } = this.#parts;
    if (now() < this.#askAt || this.#state === "left") return;
    // A staged replacement shares the old member's address, so the refusal may not be from `by`.
    const there = this.#members.filter((one) => one.address === address && one.state !== "left");
    if (there.length > 1) return;
    this.#askAt = now() + askMsMin;
    const command = { name: "ring-record", arguments: {}, timeoutMs: answerMs };
    const answer = await ask(address, command, gate);
    const record = answer.kind === "answer" ? (answer.json as { ring?: unknown } | null) : null;
    if (typeof record?.ring !== "string") return;
    const state = decodeRing(new Uint8Array(Buffer.from(record.ring, "base64")));
    if (state !== undefined) this.#parts.onRing(by, state);
  }
}
