/** Encodes and decodes partition transfer messages. */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Hash } from "../base/ids.ts";
import type { TransferMessage } from "../messages.ts";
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

export function writeLeafHashes(writer: WireWriter, hashes: readonly Hash[]): void {
  writer.count(hashes.length);
  for (const hash of hashes) writeHash(writer, hash);
}

export function readLeafHashes(reader: WireReader): Hash[] {
  return reader.list(readHash, 8, leavesMax);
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
