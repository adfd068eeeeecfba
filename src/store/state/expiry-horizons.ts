/**
 * Lets a sole member report consistent keys as expired without a write for each. A key that was reported
 * expired must stay expired after a crash, after a step back of the clock, and on a new node with a slower
 * clock. A tombstone ensures that for one key, and an expiry horizon for many.
 *
 * A horizon is a stored time, by which the values that it covers have expired for good. The store decodes
 * each such value with the expiry time `sealedExpiry`, which every clock has passed. Gets, scans,
 * transactions and the copies that a new node receives therefore agree.
 *
 * A wrong clock must do no damage after its correction, so three limits apply:
 *
 * - A horizon covers only values whose TTL has passed on the monotonic clock, which means those written
 *   since the process started or the wall clock last stepped. It covers older values only after the wall
 *   clock has run for `trustedAfterMs` without a step, as tombstone GC does. Until then they need tombstones.
 * - A horizon covers only records up to one ballot. After a step back, the store fences that ballot when
 *   it gets a value that the horizon would expire early. The executor or leader then writes under a higher ballot.
 * - The stored time is `leaseMs` ahead of the clock, so that it serves the keys that expire next. The
 *   process applies it only as far as reads have needed, and the next process first waits for that time.
 *
 * Example: at time 1,000, a get finds a value that expired at 900. The executor writes a tombstone, and the
 * same sync stores the horizon 1,100. At 1,050, a get finds a value that expired at 1,040, and writes nothing.
 */

import type { Engine } from "../../../native-free-engine/index.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Ballot, fenceAbove, highestBallot, stampOf } from "../../model/versions/ballots.ts";
import { sealedExpiry, storedValueOf } from "../../model/versions/locks.ts";
import type { Sibling, Versions } from "../../model/versions/versions.ts";
import { list, storedRecord, struct, varint } from "../../protocol/codec/layout.ts";
import { metaKey } from "../encoding/keyspace.ts";

interface Clock {
  /** Wall-clock time. */
  now(): Millis;
  /** Monotonic time. */
  elapsed(): Millis;
}

interface StoredHorizon {
  /** The highest ballot of a covered record's stamp. */
  readonly ballot: Ballot;
  /** The earliest write time of a covered value. */
  readonly writtenFrom: Millis;
  /** The latest expiry time of a covered value. */
  readonly storedUntil: Millis;
}

export interface Horizon extends StoredHorizon {
  /** Replaces `storedUntil` in the process that stored the horizon. */
  appliedUntil: Millis;
}

/** A span of time in which the wall clock has not stepped. */
interface SteadyPeriod {
  /** Values with a write time from this on may be covered. 0 after `trustedAfterMs`. */
  writtenFrom: Millis;
  /** The wall-clock time minus the monotonic time, as measured at the monotonic time `measuredAt`. */
  offsetMs: Millis;
  measuredAt: Millis;
  /** The latest horizon that was stored in this period. */
  horizon: Horizon | undefined;
}

/** Expired reads cause at most one sync in this time. It is also the least change that counts as a step. */
const leaseMs = 100;
const trustedAfterMs = 120_000;
/** Each step of the clock and each process can add a horizon. */
const horizonsMax = 16;

const horizonsKey = metaKey("expiry");
const horizonsRecord = storedRecord(
  1,
  list(
    struct<StoredHorizon>({
      ballot: { write: (writer, one) => writer.hex(one, 8), read: (reader) => reader.actor() },
      writtenFrom: varint,
      storedUntil: varint,
    }),
    10,
  ),
);

export class ExpiryHorizons {
  /** True while this node is a sole member, at a protocol that has horizons. Otherwise none advances. */
  mayAdvance = false;
  readonly #engine: Engine;
  readonly #clock: Clock;
  /** Durable, and oldest first. */
  #horizons: readonly Horizon[];
  /** The list that is being stored. */
  #unsynced: readonly Horizon[] | undefined;
  #period: SteadyPeriod;
  /** The highest ballot of the expired values that a new horizon would have covered. */
  #wantedBallot: Ballot | undefined;

  static async load(
    engine: Engine,
    clock: Clock,
    sleep: (ms: Millis) => Promise<void>,
  ): Promise<ExpiryHorizons> {
    const stored = horizonsRecord.decode(await engine.get(horizonsKey)) ?? [];
    const aheadMs = Math.max(0, ...stored.map(({ storedUntil }) => storedUntil - clock.now()));
    if (aheadMs > 0) await sleep(Math.min(aheadMs, leaseMs));
    const horizons = stored.map((one) => ({ ...one, appliedUntil: one.storedUntil }));
    return new ExpiryHorizons(engine, clock, horizons);
  }

  private constructor(engine: Engine, clock: Clock, horizons: readonly Horizon[]) {
    this.#engine = engine;
    this.#clock = clock;
    this.#horizons = horizons;
    this.#period = newPeriod(clock.now(), clock.elapsed());
  }

  /** No value with a later expiry time is sealed. */
  get sealedUntil(): Millis {
    let until = 0;
    for (const { appliedUntil } of this.#horizons) until = Math.max(until, appliedUntil);
    return until;
  }

  /** Returns the horizons as they are now, for a snapshot. */
  copy(): readonly Horizon[] {
    return this.#horizons.map((one) => ({ ...one }));
  }

  /** Gives a covered value the expiry time `sealedExpiry`. */
  apply(versions: Versions, horizons = this.#horizons): Versions {
    const value = horizons.length === 0 ? undefined : expiringValueOf(versions);
    if (value === undefined) return versions;
    for (const one of horizons)
      if (covers(one, one.appliedUntil, versions, value)) return sealed(versions, value);
    return versions;
  }

  /** Like `apply`, for the read of one key. If the value has expired, the horizon first advances if it can. */
  reveal(versions: Versions, now: Millis): Versions {
    const value = this.mayAdvance ? expiringValueOf(versions) : undefined;
    if (value === undefined || value.expiresAt > now) return versions;
    const { horizon, writtenFrom } = this.#periodAt(now);
    if (horizon !== undefined && covers(horizon, horizon.storedUntil, versions, value)) {
      horizon.appliedUntil = Math.max(horizon.appliedUntil, value.expiresAt);
      return sealed(versions, value);
    }
    if (value.time >= writtenFrom)
      this.#wantedBallot = highestBallot([stampOf(versions)!.actor, this.#wantedBallot ?? ""]);
    return versions;
  }

  /**
   * Stores a new horizon if a read has missed one. Call before a consistent write, such as that read's
   * tombstone, so that both share a sync. If this write fails, reads keep writing tombstones.
   */
  advance(): void {
    const wanted = this.#wantedBallot;
    if (wanted === undefined || this.#unsynced !== undefined || !this.mayAdvance) return;
    this.#wantedBallot = undefined;
    const now = Math.floor(this.#clock.now());
    const period = this.#periodAt(now);
    const ballot = highestBallot([wanted, ...this.#horizons.map((one) => one.ballot)]);
    const { writtenFrom } = period;
    const horizon = { ballot, writtenFrom, storedUntil: now + leaseMs, appliedUntil: 0 };
    const isReplaced = (one: Horizon): boolean =>
      one.writtenFrom >= writtenFrom && one.storedUntil <= horizon.storedUntil;
    const replaced = this.#horizons.filter(isReplaced);
    const horizons = [
      ...withRoom(
        this.#horizons.filter((one) => !isReplaced(one)),
        now,
      ),
      horizon,
    ];
    if (horizons.length > horizonsMax) return;
    this.#unsynced = horizons;
    const options = { sync: true, useReservedSpace: true };
    this.#engine.put(horizonsKey, horizonsRecord.encode(horizons), options).then(
      () => {
        horizon.appliedUntil = Math.max(0, ...replaced.map(({ appliedUntil }) => appliedUntil));
        period.horizon = horizon;
        this.#horizons = horizons;
        this.#unsynced = undefined;
      },
      () => {
        this.#unsynced = undefined;
      },
    );
  }

  /** Returns the ballot to fence with, if the clock has stepped back, and a horizon covers the new value. */
  fenceFor(versions: Versions, now: Millis): Ballot | undefined {
    const horizons = this.#unsynced ?? this.#horizons;
    const value = horizons.length === 0 ? undefined : expiringValueOf(versions);
    if (value === undefined || value.expiresAt <= now) return undefined;
    const horizon = horizons.findLast(
      (one) => isAheadOf(one, now) && covers(one, one.storedUntil, versions, value),
    );
    return horizon && fenceAbove(horizon.ballot);
  }

  /** Returns the highest ballot that a horizon covers, among those that the clock has stepped back behind. */
  ballotAheadOf(now: Millis): Ballot | undefined {
    return (this.#unsynced ?? this.#horizons).findLast((one) => isAheadOf(one, now))?.ballot;
  }

  #periodAt(now: Millis): SteadyPeriod {
    const [period, elapsed] = [this.#period, this.#clock.elapsed()];
    if (Math.abs(now - elapsed - period.offsetMs) > leaseMs) this.#period = newPeriod(now, elapsed);
    else if (elapsed - period.measuredAt >= trustedAfterMs) {
      // A new measurement keeps the drift between the two clocks from adding up to a step.
      [period.offsetMs, period.measuredAt] = [now - elapsed, elapsed];
      period.writtenFrom = 0;
    }
    return this.#period;
  }
}

function newPeriod(now: Millis, elapsed: Millis): SteadyPeriod {
  const writtenFrom = Math.floor(now);
  return { writtenFrom, offsetMs: now - elapsed, measuredAt: elapsed, horizon: undefined };
}

/** If the list is full, merges its two oldest horizons, provided that the current clock has passed them too. */
function withRoom(horizons: readonly Horizon[], now: Millis): readonly Horizon[] {
  if (horizons.length < horizonsMax) return horizons;
  const [first, second] = horizons as [Horizon, Horizon];
  const storedUntil = Math.max(first.storedUntil, second.storedUntil);
  if (storedUntil > now) return horizons;
  const writtenFrom = Math.min(first.writtenFrom, second.writtenFrom);
  const merged = { ballot: second.ballot, writtenFrom, storedUntil, appliedUntil: storedUntil };
  return [merged, ...horizons.slice(2)];
}

/** Returns the value of an unlocked consistent key, if it has an expiry time and is not sealed. */
function expiringValueOf(versions: Versions): Sibling | undefined {
  const { siblings } = versions;
  if (siblings.length !== 1 || siblings[0]!.expiresAt <= sealedExpiry) return undefined;
  // The digest includes an expiry time that an ordinary bucket has set after a drop.
  return siblings[0]!.expirySetAt === undefined ? storedValueOf(versions) : undefined;
}

function isAheadOf({ appliedUntil, storedUntil }: Horizon, now: Millis): boolean {
  return now < Math.max(appliedUntil, storedUntil - leaseMs);
}

function covers(horizon: StoredHorizon, until: Millis, record: Versions, value: Sibling): boolean {
  if (value.expiresAt > until || value.time < horizon.writtenFrom) return false;
  return stampOf(record)!.actor <= horizon.ballot;
}

function sealed(versions: Versions, value: Sibling): Versions {
  return { ...versions, siblings: [{ ...value, expiresAt: sealedExpiry }] };
}
