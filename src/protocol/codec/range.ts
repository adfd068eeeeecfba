/** Encodes and decodes the parts of listings in key order. */

import type { Partition } from "../../model/base/ids.ts";
import { membersMax } from "../../model/base/limits.ts";
import type { SnapshotPlan, SnapshotSource } from "../../model/base/snapshot.ts";
import type { RangeQuery } from "../commands.ts";
import { type ViewRequest, viewSteps } from "../local-reads.ts";
import type { MessageOf } from "../messages.ts";
import { readBucket, readCursor, writeCursor } from "./key.ts";
import { list, oneOf, struct, text, varint } from "./layout.ts";
import type { WireReader } from "./reader.ts";
import { readEntries, writeEntries } from "./versions.ts";
import type { WireWriter } from "./writer.ts";

const reverseFlag = 1;
const keysOnlyFlag = 2;
const endFlag = 4;
const startingFlag = 1;
const failureFlag = 2;
const partitionsMax = 1 << 12;

const perPartition = list(varint, 1, partitionsMax);
const snapshotSource = struct<SnapshotSource>({
  node: varint,
  handle: varint,
  partitions: perPartition,
});

export const snapshotPlan = struct<SnapshotPlan>({
  time: varint,
  sources: list(snapshotSource, 3, membersMax),
  quorums: perPartition,
});

export const viewRequest = struct<ViewRequest>({ id: text, step: oneOf(viewSteps, "view step") });

export function writeRangeQuery(writer: WireWriter, query: RangeQuery): void {
  const { gte, lt } = query.range;
  writer.u8(
    (query.reverse ? reverseFlag : 0) | (query.keysOnly ? keysOnlyFlag : 0) | (lt ? endFlag : 0),
  );
  writer.text(query.bucket);
  writer.block(gte);
  if (lt !== undefined) writer.block(lt);
  writer.varint(query.limit);
}

export function readRangeQuery(reader: WireReader): RangeQuery {
  const flags = reader.u8Below(8, "range flags");
  return {
    bucket: readBucket(reader),
    range: { gte: reader.block(), lt: (flags & endFlag) === 0 ? undefined : reader.block() },
    reverse: (flags & reverseFlag) !== 0,
    keysOnly: (flags & keysOnlyFlag) !== 0,
    limit: reader.varint(),
  };
}

export function writeRangeReply(writer: WireWriter, reply: MessageOf<"range-reply">): void {
  const { isStarting, failure } = reply;
  writer.u8((isStarting ? startingFlag : 0) | (failure === undefined ? 0 : failureFlag));
  writeEntries(writer, reply.entries);
  writeCursor(writer, reply.scannedTo);
  writer.varints(reply.excluded);
  if (failure !== undefined) writer.text(failure);
}

export function readRangeReply(reader: WireReader, request: number): MessageOf<"range-reply"> {
  const flags = reader.u8Below(4, "range-reply flags");
  return {
    kind: "range-reply",
    request,
    entries: readEntries(reader),
    scannedTo: readCursor(reader),
    excluded: readPartitions(reader),
    isStarting: (flags & startingFlag) !== 0,
    failure: (flags & failureFlag) === 0 ? undefined : reader.text(),
  };
}

export function readPartitions(reader: WireReader): readonly Partition[] {
  return reader.varints(partitionsMax);
}
