/**
 * The durable state of a Paxos acceptor for one epoch (Lamport, "Paxos Made Simple").
 *
 * Record format: a version byte, then varints for the generation, the epoch and the promised ballot
 * (round, node), then a flag byte. If the flag is 1, the accepted ballot and the encoded ring
 * follow.
 */

import type { Ballot } from "../messages.ts";
import { readBallot, writeBallot } from "../protocol/epoch.ts";
import { tryDecode } from "../protocol/reader.ts";
import { decodeRing, encodeRing } from "../protocol/ring.ts";
import { encodeVersioned } from "../protocol/writer.ts";
import type { RingState } from "../ring/ring-state.ts";

export interface AcceptedProposal {
  readonly ballot: Ballot;
  readonly state: RingState;
}

export interface Vote {
  readonly generation: number;
  readonly epoch: number;
  readonly promised: Ballot;
  readonly accepted: AcceptedProposal | undefined;
}

export const noBallot: Ballot = { round: 0, node: 0 };
const recordVersion = 1;

/** Orders ballots by round, then by node ID, so ballots of different nodes never tie. */
export function compareBallots(a: Ballot, b: Ballot): number {
  return a.round - b.round || a.node - b.node;
}

/** Returns the accepted value with the highest ballot, the only one that may have been chosen. */
export function latestAccepted(
  accepted: readonly (AcceptedProposal | undefined)[],
): AcceptedProposal | undefined {
  const values = accepted.filter((one) => one !== undefined);
  return values.sort((a, b) => compareBallots(b.ballot, a.ballot))[0];
}

export function encodeVote({ generation, epoch, promised, accepted }: Vote): Uint8Array {
  return encodeVersioned(recordVersion, (writer) => {
    for (const number of [generation, epoch, promised.round, promised.node]) writer.varint(number);
    writer.u8(accepted === undefined ? 0 : 1);
    if (accepted !== undefined) {
      writeBallot(writer, accepted.ballot);
      writer.raw(encodeRing(accepted.state));
    }
  });
}

export function decodeVote(bytes: Uint8Array): Vote | undefined {
  return tryDecode(bytes, (reader) => {
    if (reader.u8() !== recordVersion) return undefined;
    const generation = reader.varint();
    const epoch = reader.varint();
    const promised = readBallot(reader);
    const hasAccepted = reader.u8Below(2, "vote") === 1;
    if (!hasAccepted) return { generation, epoch, promised, accepted: undefined };
    const ballot = readBallot(reader);
    const state = decodeRing(bytes.subarray(reader.at));
    reader.at = reader.end;
    return state && { generation, epoch, promised, accepted: { ballot, state } };
  });
}
