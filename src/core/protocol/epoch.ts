/** Encodes and decodes Paxos and ring messages. */
import type { Ballot, EpochMessage } from "../messages.ts";
import { kinds } from "./kinds.ts";
import type { WireReader } from "./reader.ts";
import { readRing, writeRing } from "./ring.ts";
import type { WireWriter } from "./writer.ts";

export function writeEpochMessage(writer: WireWriter, message: EpochMessage): void {
  if (message.kind === "ring-ask") return;
  if (message.kind !== "ring") {
    writer.varint(message.epoch);
    writeBallot(writer, message.ballot);
  }
  if (message.kind === "ring" || message.kind === "accept") writeRing(writer, message.state);
  else if (message.kind === "promise") {
    writer.u8(message.accepted === undefined ? 0 : 1);
    if (message.accepted === undefined) return;
    writeBallot(writer, message.accepted.ballot);
    writeRing(writer, message.accepted.state);
  }
}

export function readEpochMessage(reader: WireReader, code: number): EpochMessage {
  switch (code) {
    case kinds.prepare:
      return { kind: "prepare", epoch: reader.varint(), ballot: readBallot(reader) };
    case kinds.promise: {
      const epoch = reader.varint();
      const ballot = readBallot(reader);
      const accepted =
        reader.u8Below(2, "accepted flag") === 0
          ? undefined
          : { ballot: readBallot(reader), state: readRing(reader) };
      return { kind: "promise", epoch, ballot, accepted };
    }
    case kinds.accept: {
      const epoch = reader.varint();
      return { kind: "accept", epoch, ballot: readBallot(reader), state: readRing(reader) };
    }
    case kinds.accepted:
      return { kind: "accepted", epoch: reader.varint(), ballot: readBallot(reader) };
    case kinds.rejected:
      return { kind: "rejected", epoch: reader.varint(), ballot: readBallot(reader) };
    case kinds["ring-ask"]:
      return { kind: "ring-ask" };
    case kinds.ring:
      return { kind: "ring", state: readRing(reader) };
    default:
      return reader.fail(`unknown message kind ${code}`);
  }
}

export function writeBallot(writer: WireWriter, { round, node }: Ballot): void {
  writer.varint(round);
  writer.varint(node);
}

export function readBallot(reader: WireReader): Ballot {
  return { round: reader.varint(), node: reader.varint() };
}
