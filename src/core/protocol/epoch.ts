/** Encodes and decodes Paxos and ring messages. */
import type { Ballot, EpochMessage } from "../messages.ts";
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

export function readEpochMessage(reader: WireReader, kind: EpochMessage["kind"]): EpochMessage {
  switch (kind) {
    case "prepare":
    case "accepted":
    case "rejected":
      return { kind, epoch: reader.varint(), ballot: readBallot(reader) };
    case "promise": {
      const epoch = reader.varint();
      const ballot = readBallot(reader);
      const accepted =
        reader.u8Below(2, "accepted flag") === 0
          ? undefined
          : { ballot: readBallot(reader), state: readRing(reader) };
      return { kind, epoch, ballot, accepted };
    }
    case "accept":
      return { kind, epoch: reader.varint(), ballot: readBallot(reader), state: readRing(reader) };
    case "ring-ask":
      return { kind };
    case "ring":
      return { kind, state: readRing(reader) };
  }
}

export function writeBallot(writer: WireWriter, { round, node }: Ballot): void {
  writer.varint(round);
  writer.varint(node);
}

export function readBallot(reader: WireReader): Ballot {
  return { round: reader.varint(), node: reader.varint() };
}
