/** Encodes and decodes tombstone GC messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { GcMessage } from "../messages.ts";
import type { Dot } from "../versions/versions.ts";
import type { WireReader } from "./reader.ts";
import type { WireWriter } from "./writer.ts";

const dotBytesMin = 9;

export function writeGcMessage(writer: WireWriter, message: GcMessage): void {
  if (message.kind === "rounds") {
    writer.count(message.rounds.length);
    for (const { partition, round } of message.rounds) {
      writer.varint(partition);
      writer.varint(round);
    }
    return;
  }
  writer.varint(message.partition);
  if (message.kind === "floor") {
    writer.varint(message.watermark.round);
    writer.varint(message.watermark.expiredBefore);
    writeDots(writer, message.watermark.events);
    return;
  }
  writer.varint(message.attempt);
  switch (message.kind) {
    case "cut-ask":
      writer.varint(message.epoch);
      writer.varint(message.expiredBefore);
      break;
    case "cut":
      writer.u8(Number(message.isReady));
      writer.varint(message.round);
      writer.varint(message.promised);
      writeDots(writer, message.events);
      break;
    case "loose-ask":
      writer.varint(message.epoch);
      break;
    case "loose":
      writer.u8(Number(message.hasNoStrays));
      break;
    case "seal":
      writer.varint(message.epoch);
      writer.varint(message.round);
      break;
    case "sealed":
      writer.u8(Number(message.isSealed));
      break;
    default:
      unreachable(message);
  }
}

export function readGcMessage(reader: WireReader, kind: GcMessage["kind"]): GcMessage {
  if (kind === "rounds") {
    const rounds = reader.list(() => ({ partition: reader.varint(), round: reader.varint() }), 2);
    return { kind, rounds };
  }
  const partition = reader.varint();
  if (kind === "floor") {
    const [round, expiredBefore] = [reader.varint(), reader.varint()];
    const watermark = { round, expiredBefore, events: readDots(reader) };
    return { kind, partition, watermark };
  }
  const header = { partition, attempt: reader.varint() };
  switch (kind) {
    case "cut-ask":
      return { kind, ...header, epoch: reader.varint(), expiredBefore: reader.varint() };
    case "cut": {
      const isReady = reader.u8Below(2, "ready flag") === 1;
      const [round, promised] = [reader.varint(), reader.varint()];
      return { kind, ...header, isReady, round, promised, events: readDots(reader) };
    }
    case "loose-ask":
      return { kind, ...header, epoch: reader.varint() };
    case "loose":
      return { kind, ...header, hasNoStrays: reader.u8Below(2, "stray data flag") === 1 };
    case "seal":
      return { kind, ...header, epoch: reader.varint(), round: reader.varint() };
    case "sealed":
      return { kind, ...header, isSealed: reader.u8Below(2, "sealed flag") === 1 };
  }
}

export function writeDots(writer: WireWriter, events: readonly Dot[]): void {
  writer.count(events.length);
  for (const { actor, counter } of events) {
    writer.hex(actor, 8);
    writer.varint(counter);
  }
}

export function readDots(reader: WireReader): readonly Dot[] {
  const events: Dot[] = [];
  for (let left = reader.count(dotBytesMin); left > 0; left--) {
    const start = reader.offset;
    const actor = reader.actor();
    const last = events.at(-1);
    if (last !== undefined && last.actor >= actor) reader.fail("dots out of order", start);
    const counter = reader.varint();
    if (counter === 0) reader.fail("dot counter must be at least 1", start);
    events.push({ actor, counter });
  }
  return events;
}
