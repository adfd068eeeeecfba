/** Encodes and decodes partition transfer messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Message, MessageOf, TransferMessage } from "../messages.ts";
import { readCursor, readHash, writeCursor, writeHash } from "./key.ts";
import type { WireReader } from "./reader.ts";
import { readEntries, writeEntries } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

/** The leaves of a Merkle tree. Clients load this codec, but not the tree. */
const leavesMax = 1_024;
const outcomes = ["equal", "differs", "busy", "refused"] as const;

export function writeTransfer(writer: WireWriter, message: TransferMessage): void {
  if ("epoch" in message) {
    writer.varint(message.epoch);
    writer.varints(message.partitions);
    return;
  }
  writer.varint(message.transfer);
  writer.varint(message.partition);
  switch (message.kind) {
    case "transfer-ask":
      writeHash(writer, message.root);
      writer.block(message.skip);
      writer.varint(message.chunks);
      writeCursor(writer, message.after);
      break;
    case "transfer-chunk":
      writer.varint(message.index);
      writer.varint(message.round);
      writeCursor(writer, message.next);
      writeEntries(writer, message.entries);
      break;
    case "transfer-close":
      writer.u8(outcomes.indexOf(message.outcome));
      break;
    default:
      unreachable(message);
  }
}

/** Writes the extension field that compares Merkle leaves. Returns false if there is none. */
export function writeTransferLeaves(
  writer: WireWriter,
  message: MessageOf<"transfer-ask" | "transfer-close">,
): boolean {
  if (message.kind === "transfer-close") {
    if (message.equalLeaves !== undefined) writer.block(message.equalLeaves);
    return message.equalLeaves !== undefined;
  }
  if (message.leafHashes === undefined) return false;
  writer.count(message.leafHashes.length);
  for (const hash of message.leafHashes) writeHash(writer, hash);
  return true;
}

/** Reads that field into `message`. Returns false if its kind has no such field. */
export function readTransferLeaves(reader: WireReader, message: Message): boolean {
  if (message.kind === "transfer-close") Object.assign(message, { equalLeaves: reader.block() });
  else if (message.kind === "transfer-ask") {
    const length = reader.count(8, leavesMax);
    Object.assign(message, { leafHashes: Array.from({ length }, () => readHash(reader)) });
  } else return false;
  return true;
}

export function readTransfer(reader: WireReader, kind: TransferMessage["kind"]): TransferMessage {
  if (kind === "filled-ask" || kind === "filled")
    return { kind, epoch: reader.varint(), partitions: reader.varints() };
  const header = { transfer: reader.varint(), partition: reader.varint() };
  switch (kind) {
    case "transfer-ask": {
      const root = readHash(reader);
      const skip = reader.block();
      const chunks = reader.varint();
      return { kind, ...header, root, skip, chunks, after: readCursor(reader) };
    }
    case "transfer-chunk": {
      const index = reader.varint();
      const round = reader.varint();
      const next = readCursor(reader);
      return { kind, ...header, index, round, next, entries: readEntries(reader) };
    }
    case "transfer-close":
      return { kind, ...header, outcome: outcomes[reader.u8Below(4, "transfer outcome")]! };
  }
}
