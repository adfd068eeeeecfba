/**
 * Reserves a busy key for one `modify` at a time, oldest call first. The key's owner delays other
 * writes from the holder's read until its write. The delayed writes run before the next holder's read.
 *
 * A reservation affects only progress: the holder's write keeps its condition. So it is kept in memory,
 * and can end at any time.
 */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import { failed, overloaded } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { reservationMsMax } from "../../model/base/limits.ts";
import { isTransactionStep } from "../../model/updates/transaction-step.ts";
import {
  type AtomicCommand,
  isReadOnly,
  type OwnerCommand,
  type PutCommand,
  type Result,
} from "../../protocol/commands.ts";
import { timeoutCheckIntervalMs } from "../requests/pending-request.ts";
import type { WaitSample } from "../requests/waits.ts";

export interface KeyRequest {
  readonly command: OwnerCommand | PutCommand | AtomicCommand;
  readonly deadlineAt: Millis;
  readonly isAnswered: boolean;
  finish(now: Millis, result: Result): void;
}

interface Waiter {
  readonly request: KeyRequest;
  readonly run: () => void;
  readonly waitsUntil: Millis;
}

interface ReservingRead extends Waiter {
  readonly id: number;
  readonly durationMs: Millis;
  readonly callBeganAt: Millis;
  readonly arrivedAt: Millis;
}

export class Reservations {
  /** By the result of `toMapKey`. */
  readonly #keys = new Map<string, ReservedKey>();

  /** False if `submit` would run the command at once. Saves most requests a closure and a lookup. */
  affects(command: KeyRequest["command"]): boolean {
    if (command.kind === "get") return command.reservation !== undefined;
    return this.has(command.key) && !isReadOnly(command);
  }

  has(key: Key): boolean {
    return this.#keys.size > 0 && this.#keys.has(toMapKey(key));
  }

  /** Calls `run` now or later, or else finishes the request. Requires `affects`. */
  submit(now: Millis, request: KeyRequest, run: () => void, of = request.command.key): void {
    // Most of the timeout remains for the request itself.
    const waitsUntil = now + Math.min(reservationMsMax, (request.deadlineAt - now) / 3);
    const key = this.#keyOf(of);
    key.add(now, { request, run, waitsUntil });
    key.advance(now);
  }

  tick(now: Millis): void {
    for (const [name, key] of this.#keys) {
      key.checkTimeouts(now);
      key.advance(now);
      if (key.isIdle) this.#keys.delete(name);
    }
  }

  sampleWaits(sample: WaitSample): void {
    const waits = sample.here("lock");
    for (const key of this.#keys.values())
      for (const { request } of key.waiters) sample.set(request.command, waits);
  }

  #keyOf(key: Key): ReservedKey {
    const name = toMapKey(key);
    if (!this.#keys.has(name)) this.#keys.set(name, new ReservedKey());
    return this.#keys.get(name)!;
  }
}

class ReservedKey {
  #holder: ReservingRead | undefined;
  #grantedAt: Millis = 0;
  /** Unknown until the holder's read is answered. */
  #endsAt: Millis | undefined;
  #reads: ReservingRead[] = [];
  #delayedWrites: Waiter[] = [];
  /** The requests that no reservation delays, in the order in which they must take effect. */
  #ready: Waiter[] = [];
  #lastStarted: KeyRequest | undefined;

  get isIdle(): boolean {
    return this.#holder === undefined && this.#ready.length === 0;
  }

  get waiters(): readonly Waiter[] {
    return [...this.#reads, ...this.#delayedWrites, ...this.#ready];
  }

  add(now: Millis, waiter: Waiter): void {
    const { command } = waiter.request;
    const holder = this.#holder;
    if (command.kind === "get") {
      const { id, durationMs, ageMs } = command.reservation!;
      this.#addRead({ id, durationMs, callBeganAt: now - ageMs, arrivedAt: now, ...waiter });
    } else if (holder === undefined || endsTransaction(command)) waiter.run();
    else if (command.kind !== "atomic" && command.reservationId === holder.id) {
      this.#ready.push(waiter);
      this.#release();
    } else {
      const refusal = refusalOfLock(now, waiter, holder);
      if (refusal === undefined) this.#delayedWrites.push(waiter);
      else waiter.request.finish(now, refusal);
    }
  }

  #addRead(read: ReservingRead): void {
    const isHolder = read.id === this.#holder?.id;
    if (isHolder || read.durationMs === 0) this.#ready.push(read);
    else this.#reads.push(read);
    if (read.durationMs > 0) return;
    this.#startReadsOf(read.id);
    if (isHolder) this.#release();
  }

  checkTimeouts(now: Millis): void {
    const isDue = ({ waitsUntil }: Waiter): boolean => now >= waitsUntil;
    if (this.#holder?.request.isAnswered)
      this.#endsAt ??= now + Math.min(reservationMsMax, this.#holder.durationMs);
    if (now >= (this.#endsAt ?? Infinity) || this.#delayedWrites.some(isDue)) this.#release();
    const due = this.#reads.filter(isDue);
    this.#reads = this.#reads.filter((read) => !isDue(read));
    for (const read of due) {
      // A refusal tells the caller that the queue makes progress, which is false during an outage.
      if (this.#holder?.request.isAnswered === false && this.#grantedAt <= read.arrivedAt)
        this.#ready.push(read);
      // A live caller asks again, and its age keeps its position. A dead one gets no reservation.
      else
        read.request.finish(now, failed("CONFLICT", "other clients have reserved the key; retry"));
    }
  }

  /** Grants the next reservation if the key is free, and starts the requests that are ready. */
  advance(now: Millis): void {
    if (this.#holder === undefined && this.#reads.length > 0) {
      this.#holder = this.#reads.reduce((a, b) => (b.callBeganAt < a.callBeganAt ? b : a));
      this.#grantedAt = now;
      this.#startReadsOf(this.#holder.id);
    }
    while (this.#ready.length > 0 && this.#mayStartNext(now)) {
      const { request, run } = this.#ready.shift()!;
      this.#lastStarted = request;
      if (!request.isAnswered) run();
    }
  }

  /** The key's queue orders reads and updates. A put does not enter it, and could overtake them. */
  #mayStartNext(now: Millis): boolean {
    const last = this.#lastStarted;
    if (last === undefined || last.isAnswered) return true;
    if (isPut(last) === isPut(this.#ready[0]!.request)) return true;
    return this.#ready.some(({ waitsUntil }) => now >= waitsUntil);
  }

  /** A hedged read waits more than once. */
  #startReadsOf(id: number): void {
    this.#ready.push(...this.#reads.filter((read) => read.id === id));
    this.#reads = this.#reads.filter((read) => read.id !== id);
  }

  #release(): void {
    this.#holder = undefined;
    this.#endsAt = undefined;
    this.#ready = this.#ready.concat(this.#delayedWrites.splice(0));
  }
}

function isPut({ command }: KeyRequest): boolean {
  return command.kind === "put";
}

/** The holder's read may be waiting for that transaction's lock. A `resolve` changes no value. */
function endsTransaction(command: KeyRequest["command"]): boolean {
  if (command.kind !== "update") return false;
  if (command.update.kind === "resolve") return true;
  return isTransactionStep(command.update) && command.update.kind !== "lock";
}

/**
 * A transaction that waited here would keep its other keys locked, and the holder's function may read
 * them. So it starts again, until it is older than the holder's call or has waited as long as any write.
 */
function refusalOfLock(now: Millis, waiter: Waiter, holder: ReservingRead): Result | undefined {
  const { command } = waiter.request;
  if (command.kind !== "update" || command.update.kind !== "lock") return undefined;
  const { waits, primary, ageMs } = command.update;
  if (!waits) return { kind: "step", outcome: "refused", locked: undefined, writes: [] };
  const isOld = ageMs >= Math.min(now - holder.callBeganAt, waiter.waitsUntil - now);
  if (isOld || compare(primary, command.key.bytes) === 0) return undefined;
  return overloaded("another client has reserved the key; retry", timeoutCheckIntervalMs);
}
