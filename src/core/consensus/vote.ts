/**
 * The durable state of a Paxos acceptor for one epoch (Lamport, "Paxos Made Simple").
 *
 * Record format: a version byte, then varints for the generation, the epoch and the promised ballot
 * (round, node), then a flag byte. If the flag is 1, the accepted ballot and the encoded ring
 * follow.
 */

import type { Ballot } from "../messages.ts";
import { MalformedError, WireReader } from "../protocol/reader.ts";
import { decodeRing, encodeRing } from "../protocol/ring.ts";
import { WireWriter } from "../protocol/writer.ts";
import type { RingState } from "../ring/ring-state.ts";

export interface Accepted {
  readonly ballot: Ballot;
  readonly state: RingState;
}

export interface Vote {
  readonly generation: number;
  readonly epoch: number;
  readonly promised: Ballot;
  readonly accepted: Accepted | undefined;
}

export const noBallot: Ballot = { round: 0, node: 0 };
const recordVersion = 1;

/** Orders ballots by round, then by node ID, so ballots of different nodes never tie. */
export function compareBallots(a: Ballot, b: Ballot): number {
  return a.round - b.round || a.node - b.node;
}

/** Returns the accepted value with the highest ballot, the only one that may have been chosen. */
export function latestAccepted(accepted: readonly (Accepted | undefined)[]): Accepted | undefined {
  return accepted.reduce(
    (best, one) =>
      one !== undefined && (best === undefined || compareBallots(one.ballot, best.ballot) > 0)
        ? one
        : best,
    undefined,
  );
}

export function encodeVote(vote: Vote): Uint8Array {
  const { generation, epoch, promised, accepted } = vote;
  const writer = new WireWriter(64);
  writer.u8(recordVersion);
  for (const number of [generation, epoch, promised.round, promised.node]) writer.varint(number);
  writer.u8(accepted === undefined ? 0 : 1);
  if (accepted !== undefined) {
    writer.varint(accepted.ballot.round);
    writer.varint(accepted.ballot.node);
    writer.raw(encodeRing(accepted.state));
  }
  return writer.bytes.slice(0, writer.at);
}

/** Returns undefined for a malformed record. */
export function decodeVote(bytes: Uint8Array): Vote | undefined {
  const reader = new WireReader(bytes);
  try {
    if (reader.u8() !== recordVersion) return undefined;
    const generation = reader.varint();
    const epoch = reader.varint();
    const promised = { round: reader.varint(), node: reader.varint() };
    if (reader.u8Below(2, "vote") === 0) {
      reader.finish();
      return { generation, epoch, promised, accepted: undefined };
    }
    const ballot = { round: reader.varint(), node: reader.varint() };
    const state = decodeRing(bytes.subarray(reader.at));
    return state === undefined
      ? undefined
      : { generation, epoch, promised, accepted: { ballot, state } };
  } catch (error) {
    if (error instanceof MalformedError) return undefined;
    throw error;
  }
}
