/** Encodes and decodes hinted handoff messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { HintMessage } from "../messages.ts";
import type { WireReader } from "./reader.ts";
import { readEntries, writeEntries } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

/** Encodes "no node". Real node IDs start at 1. */
const noNode = 0;

export function writeHintMessage(writer: WireWriter, message: HintMessage): void {
  switch (message.kind) {
    case "hints":
      writer.varint(message.request);
      writer.u8(0); // Reserved.
      writer.varint(message.keepFor ?? noNode);
      writeEntries(writer, message.entries);
      break;
    case "hints-reply":
      writer.varint(message.request);
      writer.u8(Number(message.stored));
      break;
    case "no-hints":
      writer.varint(message.since);
      break;
    default:
      unreachable(message);
  }
}

export function readHintMessage(reader: WireReader, kind: HintMessage["kind"]): HintMessage {
  switch (kind) {
    case "hints": {
      const request = reader.varint();
      reader.reserved();
      const keepFor = reader.varint() || undefined;
      return { kind, request, entries: readEntries(reader), keepFor };
    }
    case "hints-reply":
      return { kind, request: reader.varint(), stored: reader.u8Below(2, "stored flag") === 1 };
    case "no-hints":
      return { kind, since: reader.varint() };
  }
}
