/** Encodes and decodes incarnation lists, for both messages and stored records. */
import type { Incarnation } from "../messages.ts";
import type { Reader } from "./reader.ts";
import type { Writer } from "./writer.ts";

const lifeBytesMin = 2;

export function writeLives(writer: Writer, lives: readonly Incarnation[]): void {
  writer.count(lives.length);
  for (const { started, heartbeat } of lives) {
    writer.varint(started);
    writer.varint(heartbeat);
  }
}

export function readLives(reader: Reader, max: number): readonly Incarnation[] {
  const lives: Incarnation[] = [];
  for (let left = reader.count(lifeBytesMin, max); left > 0; left--) {
    lives.push({ started: reader.varint(), heartbeat: reader.varint() });
  }
  return lives;
}
