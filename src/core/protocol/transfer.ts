/** Encodes and decodes partition transfer messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { TransferMessage } from "../messages.ts";
import { readNumbers, writeNumbers } from "./anti-entropy.ts";
import { readCursor, readHash, writeCursor, writeHash } from "./key.ts";
import { kinds } from "./kinds.ts";
import type { WireReader } from "./reader.ts";
import { readEntries, writeEntries } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

const outcomes = ["equal", "differs", "busy", "refused"] as const;

export function writeTransfer(writer: WireWriter, message: TransferMessage): void {
  switch (message.kind) {
    case "transfer-ask":
      writer.varint(message.transfer);
      writer.varint(message.partition);
      writeHash(writer, message.root);
      writer.block(message.skip);
      writer.varint(message.chunks);
      writeCursor(writer, message.after);
      break;
    case "transfer-chunk":
      writer.varint(message.transfer);
      writer.varint(message.partition);
      writer.varint(message.index);
      writer.varint(message.round);
      writeCursor(writer, message.next);
      writeEntries(writer, message.entries);
      break;
    case "transfer-close":
      writer.varint(message.transfer);
      writer.varint(message.partition);
      writer.u8(outcomes.indexOf(message.outcome));
      break;
    case "filled-ask":
    case "filled":
      writer.varint(message.epoch);
      writeNumbers(writer, message.partitions);
      break;
    default:
      unreachable(message);
  }
}

export function readTransfer(reader: WireReader, code: number): TransferMessage {
  switch (code) {
    case kinds["transfer-ask"]: {
      const header = { transfer: reader.varint(), partition: reader.varint() };
      const root = readHash(reader);
      const skip = reader.block();
      const chunks = reader.varint();
      return { kind: "transfer-ask", ...header, root, skip, chunks, after: readCursor(reader) };
    }
    case kinds["transfer-chunk"]: {
      const header = { transfer: reader.varint(), partition: reader.varint() };
      const index = reader.varint();
      const round = reader.varint();
      const next = readCursor(reader);
      const entries = readEntries(reader);
      return { kind: "transfer-chunk", ...header, index, round, next, entries };
    }
    case kinds["transfer-close"]: {
      const header = { transfer: reader.varint(), partition: reader.varint() };
      const outcome = outcomes[reader.u8Below(4, "transfer outcome")]!;
      return { kind: "transfer-close", ...header, outcome };
    }
    case kinds["filled-ask"]:
      return { kind: "filled-ask", epoch: reader.varint(), partitions: readNumbers(reader) };
    case kinds.filled:
      return { kind: "filled", epoch: reader.varint(), partitions: readNumbers(reader) };
    default:
      return reader.fail(`unknown message kind ${code}`);
  }
}
