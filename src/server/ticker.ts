/**
 * How often a node looks at its clock: every 10 ms while it waits for others or they for it, and
 * five times less at rest, when being woken is most of what an idle node costs.
 */
import type { Millis } from "../core/base/ids.ts";
import type { Message } from "../core/messages.ts";

const atWorkMs = 10;
const atRestMs = 50;
/** So many ticks without work, and it rests. */
const idleTicks = 100;

/** What nodes tell each other when there is nothing to do. */
const smallTalk: ReadonlySet<Message["kind"]> = new Set<Message["kind"]>([
  ...["ping", "pong", "gossip", "gossip-reply", "lives", "lives-ask"],
  ...["tree-open", "tree-close", "rounds", "filled"],
] as const);

export class Ticker {
  readonly #tick: (everyMs: Millis) => void;
  #timer: NodeJS.Timeout | undefined;
  #everyMs = 0;
  #idle = 0;

  /** `everyMs`: after so long the next one is due. */
  constructor(tick: (everyMs: Millis) => void) {
    this.#tick = tick;
  }

  start(): void {
    this.#run(atWorkMs);
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#everyMs = 0;
  }

  /** Something may have to be seen to soon. */
  stir(): void {
    this.#idle = 0;
    if (this.#everyMs === atRestMs) this.#run(atWorkMs);
  }

  sent({ kind }: Message): void {
    if (!smallTalk.has(kind)) this.stir();
  }

  #run(everyMs: Millis): void {
    clearInterval(this.#timer);
    this.#everyMs = everyMs;
    this.#timer = setInterval(() => this.#look(), everyMs);
  }

  #look(): void {
    this.#idle += 1;
    if (this.#idle === idleTicks && this.#everyMs === atWorkMs) this.#run(atRestMs);
    this.#tick(this.#everyMs);
  }
}
