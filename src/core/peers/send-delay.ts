/**
 * Measures how long requests queue on the way to one peer, including in the kernel and the network.
 * A probe follows them on the data lane, and the peer confirms it on the control lane.
 */
import type { Millis } from "../../model/base/ids.ts";
import { Samples } from "./samples.ts";

const congestedMs = 200;
const probesMax = 64;

export class SendDelay {
  isCongested = false;
  readonly #samples = new Samples();
  #unconfirmed: Millis[] = [];
  #confirmedMs: Millis = 0;
  #isMeasured = false;

  get ms(): Millis {
    return this.#samples.latest;
  }

  get isShort(): boolean {
    return this.#samples.reported < congestedMs / 2;
  }

  /** A link that has just regained contact may be as congested as the others, until it confirms a probe. */
  get isFree(): boolean {
    return this.#isMeasured && this.isShort;
  }

  onContactChanged(): void {
    this.#isMeasured = false;
  }

  onProbeSent(clock: Millis): void {
    if (this.#unconfirmed.length < probesMax) this.#unconfirmed.push(clock);
  }

  /** Earlier probes have arrived too, or are lost. */
  onConfirmed(now: Millis, clock: Millis): void {
    if (!this.#unconfirmed.some((sentAt) => sentAt <= clock)) return;
    this.#unconfirmed = this.#unconfirmed.filter((sentAt) => sentAt > clock);
    this.#confirmedMs = now - clock;
    this.#isMeasured = true;
  }

  /** `roundTripMs` is that of the control lane. Without a free link, the cause may be a burst. */
  sample(now: Millis, roundTripMs: Millis, hasFreeLink: boolean): void {
    const ms = Math.max(this.#confirmedMs, now - (this.#unconfirmed[0] ?? now));
    this.#confirmedMs = 0;
    this.#samples.add(Math.max(0, ms - roundTripMs));
    this.isCongested = this.isCongested
      ? this.#samples.exceeds(congestedMs, true)
      : this.#samples.staysAbove(congestedMs, hasFreeLink ? 3 : 4);
  }
}
