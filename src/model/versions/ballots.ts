/**
 * Ballots, and their place in a key's versions. A consistent bucket has no format of its own: a
 * ballot is an actor ID with a reserved prefix, and a write's dot is (ballot, sequence number).
 *
 * The highest such dot of a record is its stamp, and a merge keeps only the record with the higher
 * stamp. A value's own dot is its version. A delete, or a value that a later leader wrote again, has
 * its stamp in the version vector.
 */
import type { Actor, Millis, NodeId } from "../base/ids.ts";

interface Dot {
  readonly actor: Actor;
  readonly counter: number;
}

/** The parts of a key's versions, or of a causal context, that can hold a ballot. */
export interface StampedRecord {
  readonly vector: readonly Dot[];
  readonly dots: readonly Dot[];
  readonly siblings?: readonly { readonly dot: Dot }[];
}

/** `ff`, a 40-bit term and a 16-bit node ID, in hex. Ballots compare as strings. */
export type Ballot = Actor;

/** No ordinary actor has this prefix. */
const ballotPrefix = "ff";
const hexF = "f".charCodeAt(0);
/** Terms reserved per ring epoch. Ballots therefore rise even if every promise is lost. */
const termsPerEpoch = 1 << 12;
const nodeIdMax = 0xffff;
/** A restore starts at one term per 4 ms since 2020. Elections use up terms more slowly than that. */
const restoreClock = { origin: Date.UTC(2020, 0), msPerTerm: 4, termMax: 3 * 2 ** 38 } as const;
/** Exceeds the elections of a partition between the checkpoints of two nodes. */
const termsSkippedByRestore = 256;
const epochsSkippedByRestore = 1 << 12;

export const noBallot: Ballot = ballotOf(0, 0);

export function isBallot(actor: Actor): boolean {
  return actor.charCodeAt(0) === hexF && actor.charCodeAt(1) === hexF;
}

/** The causal context of a consistent key holds only its version. */
export function isConsistentContext({ vector, dots }: Omit<StampedRecord, "siblings">): boolean {
  return vector.length === 0 && dots.length === 1 && isBallot(dots[0]!.actor);
}

/** Returns the node's first ballot above `promised`. */
export function ballotAbove(promised: Ballot, epoch: number, node: NodeId): Ballot {
  return ballotOf(Math.max(termOf(promised) + 1, epoch * termsPerEpoch), node);
}

/** Returns a ballot above `promised` that no leader uses, and that is below every later term. */
export function fenceAbove(promised: Ballot): Ballot {
  return ballotOf(termOf(promised), nodeIdMax);
}

/**
 * Returns a ballot above those that followed a checkpoint with this promise and epoch. Only the time
 * distinguishes two restores of one checkpoint. A clock past the year 2124 would exhaust the terms, and
 * is ignored.
 */
export function ballotAfterRestore(promised: Ballot, epoch: number, wallTime: Millis): Ballot {
  const byClock = Math.floor((wallTime - restoreClock.origin) / restoreClock.msPerTerm);
  const term = Math.max(
    termOf(promised) + termsSkippedByRestore,
    (epoch + epochsSkippedByRestore) * termsPerEpoch,
    byClock <= restoreClock.termMax ? byClock : 0,
  );
  return ballotOf(term, nodeIdMax);
}

export function highestBallot(actors: Iterable<Actor>): Ballot {
  let highest = noBallot;
  for (const actor of actors) if (actor > highest) highest = actor;
  return highest;
}

const highestByWatermark = new WeakMap<object, Ballot>();

/** Returns the highest ballot among the counters of a GC watermark, which never change. */
export function highestBallotIn(counters: ReadonlyMap<Actor, number>): Ballot {
  const highest = highestByWatermark.get(counters) ?? highestBallot(counters.keys());
  highestByWatermark.set(counters, highest);
  return highest;
}

/** Returns undefined for the record of an ordinary key. Ballots sort last in each list. */
export function stampOf({ vector, dots, siblings }: StampedRecord): Dot | undefined {
  return higherStamp(higherStamp(vector.at(-1), dots.at(-1)), siblings?.at(-1)?.dot);
}

/** True if the record's value was written again under a later stamp. */
export function isRestamped(record: StampedRecord): boolean {
  const version = record.siblings?.at(-1)?.dot;
  return version !== undefined && isBallot(version.actor) && stampOf(record) !== version;
}

/** Formats the version that clients see. Later versions sort after earlier ones. */
export function formatKeyVersion({ actor, counter }: Dot): string {
  if (counter >= 1 << 24 || counter < 0)
    return actor.slice(ballotPrefix.length) + formatCounter(counter);
  // Most versions of a listing share this string, so each result keeps two strings instead of four.
  if (actor !== lastFormatted.actor)
    lastFormatted = { actor, prefix: actor.slice(ballotPrefix.length) + zerosAbove24Bits };
  return lastFormatted.prefix + hexOf24Bits(counter);
}

let lastFormatted = { actor: "", prefix: "" };

/** A receipt stores a version as numbers, so its counter must be below 2^53. */
export function isKeyVersion(text: string): boolean {
  return /^[0-9a-f]{14}[01][0-9a-f]{13}$/.test(text);
}

export function parseKeyVersion(version: string): Dot {
  const counter = Number.parseInt(version.slice(-counterDigits), 16);
  return { actor: ballotPrefix + version.slice(0, -counterDigits), counter };
}

/** Like `parseKeyVersion`, but builds no string. `version` must come from `formatKeyVersion`. */
export function splitKeyVersion(version: string): {
  term: number;
  leader: NodeId;
  counter: number;
} {
  const counterAt = version.length - counterDigits;
  return {
    term: parseHex(version, 0, counterAt - 4),
    leader: parseHex(version, counterAt - 4, counterAt),
    counter: parseHex(version, counterAt, version.length),
  };
}

/** Returns the version of the same ballot whose counter is lower by `distance`. */
export function earlierKeyVersion(version: string, distance: number): string {
  const counter = parseHex(version, version.length - counterDigits, version.length);
  return `${version.slice(0, -counterDigits)}${formatCounter(counter - distance)}`;
}

const counterDigits = 14;

const hexOfByte = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
const zerosAbove24Bits = "0".repeat(counterDigits - 6);

/** `toString(16)` is a call into the V8 runtime, and each write formats up to three versions. */
function formatCounter(counter: number): string {
  if (counter >= 1 << 24 || counter < 0) return counter.toString(16).padStart(counterDigits, "0");
  return zerosAbove24Bits + hexOf24Bits(counter);
}

function hexOf24Bits(counter: number): string {
  return hexOfByte[counter >> 16]! + hexOfByte[(counter >> 8) & 255] + hexOfByte[counter & 255];
}

function higherStamp(a: Dot | undefined, b: Dot | undefined): Dot | undefined {
  if (a === undefined || !isBallot(a.actor)) return b && isBallot(b.actor) ? b : undefined;
  if (b === undefined || b.actor < a.actor) return a;
  return b.actor > a.actor || b.counter > a.counter ? b : a;
}

export function ballotOf(term: number, node: NodeId): Ballot {
  return ballotPrefix + term.toString(16).padStart(10, "0") + node.toString(16).padStart(4, "0");
}

export function leaderOf(ballot: Ballot): NodeId {
  return parseHex(ballot, ballot.length - 4, ballot.length);
}

export function termOf(ballot: Ballot): number {
  return parseHex(ballot, ballotPrefix.length, ballot.length - 4);
}

/** Unlike `parseInt`, needs no substring. Each receipt parses a ballot. */
function parseHex(text: string, start: number, end: number): number {
  let value = 0;
  for (let at = start; at < end; at++) {
    const code = text.charCodeAt(at);
    value = 16 * value + (code & 15) + 9 * (code >>> 6);
  }
  return value;
}
