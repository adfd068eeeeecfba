/** Encodes and decodes messages between a client and a node. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { ClientMessage } from "../messages.ts";
import { readCommand, writeCommand } from "./command.ts";
import type { WireReader } from "./reader.ts";
import { readNodes } from "./replica.ts";
import { readResult, writeResult } from "./result.ts";
import { readRing, writeRing } from "./ring.ts";
import type { WireWriter } from "./writer.ts";

export function writeClientMessage(writer: WireWriter, message: ClientMessage): void {
  switch (message.kind) {
    case "request":
    case "result":
      writer.varint(message.request);
      writer.u8(message.signedContext === undefined ? 0 : 1);
      if (message.signedContext !== undefined) writer.block(message.signedContext);
      if (message.kind === "request") writeCommand(writer, message.command);
      else writeResult(writer, message.result);
      break;
    case "watch-ring":
    case "go-away":
      break;
    case "ring-news":
      writeRing(writer, message.state);
      writer.varints(message.down);
      break;
    default:
      unreachable(message);
  }
}

export function readClientMessage(reader: WireReader, kind: ClientMessage["kind"]): ClientMessage {
  switch (kind) {
    case "request": {
      const request = reader.varint();
      const signedContext = readSignedContext(reader);
      return { kind, request, command: readCommand(reader), signedContext };
    }
    case "result": {
      const request = reader.varint();
      const signedContext = readSignedContext(reader);
      return { kind, request, result: readResult(reader), signedContext };
    }
    case "ring-news":
      return { kind, state: readRing(reader), down: readNodes(reader) };
    case "watch-ring":
    case "go-away":
      return { kind };
  }
}

function readSignedContext(reader: WireReader): Uint8Array | undefined {
  return reader.u8Below(2, "context flag") === 0 ? undefined : reader.block();
}
