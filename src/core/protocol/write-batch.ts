/** Encodes and decodes batches of replica writes and their acknowledgements (protocol 2). */
import type { NodeId } from "../base/ids.ts";
import { writesPerBatchMax } from "../base/limits.ts";
import type { MessageOf, WriteBatchMessage } from "../messages.ts";
import { encodedKeyBytesMin, readKey, writeKey } from "./key.ts";
import { kinds } from "./kinds.ts";
import type { WireReader } from "./reader.ts";
import { readNodes, writeNodes } from "./replica.ts";
import { readVersions, writeVersions } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

const noNodes: readonly NodeId[] = [];

export function writeBatchMessage(writer: WireWriter, message: WriteBatchMessage): void {
  if (message.kind === "write-batch-reply") {
    writer.count(message.stored.length);
    for (const request of message.stored) writer.varint(request);
    return;
  }
  writer.count(message.writes.length);
  for (const { request, key, versions, round, hintFor, deadlineMs } of message.writes) {
    writer.varint(request);
    writeKey(writer, key);
    writeVersions(writer, versions);
    writer.varint(round);
    writeNodes(writer, hintFor);
    writer.millis(deadlineMs);
  }
}

export function readBatchMessage(reader: WireReader, code: number): WriteBatchMessage {
  if (code === kinds["write-batch"]) {
    const writes = reader.list(readBatchedWrite, encodedKeyBytesMin, writesPerBatchMax);
    return { kind: "write-batch", writes };
  }
  if (code !== kinds["write-batch-reply"]) reader.fail(`unknown message kind ${code}`);
  const stored = reader.list(() => reader.varint(), 1, writesPerBatchMax);
  return { kind: "write-batch-reply", stored };
}

function readBatchedWrite(reader: WireReader): MessageOf<"write"> {
  return {
    kind: "write",
    request: reader.varint(),
    key: readKey(reader),
    versions: readVersions(reader),
    round: reader.varint(),
    hintFor: readNodes(reader),
    relay: noNodes,
    repair: false,
    deadlineMs: reader.varint(),
  };
}
