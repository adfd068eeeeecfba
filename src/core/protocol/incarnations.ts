/** Encodes and decodes incarnation lists, for both messages and stored records. */
import type { Incarnation } from "../messages.ts";
import type { WireReader } from "./reader.ts";
import type { WireWriter } from "./writer.ts";

const incarnationBytesMin = 2;

export function writeIncarnations(writer: WireWriter, incarnations: readonly Incarnation[]): void {
  writer.count(incarnations.length);
  for (const { started, heartbeat } of incarnations) {
    writer.varint(started);
    writer.varint(heartbeat);
  }
}

export function readIncarnations(reader: WireReader, max: number): readonly Incarnation[] {
  const incarnations: Incarnation[] = [];
  for (let left = reader.count(incarnationBytesMin, max); left > 0; left--) {
    incarnations.push({ started: reader.varint(), heartbeat: reader.varint() });
  }
  return incarnations;
}
