/**
 * Splits a stream of valid UTF-8 into batches of lines. Each chunk (about 1 MiB) is decoded at once,
 * which is several times faster than line by line. A line is reported as soon as it exceeds
 * `lineBytesMax`, and its rest is discarded.
 *
 * split2 cannot replace this module. It either ends the stream at a line over its limit or drops the
 * line without a report, and its time is quadratic in the length of a line that spans chunks.
 */

import type { InvalidLine } from "./entry-lines.ts";

/** A line without its line feed, or the reason it could not be read. */
export type InputLine = string | InvalidLine;

export async function* readLineBatches(
  chunks: AsyncIterable<Uint8Array>,
  lineBytesMax: number,
): AsyncGenerator<InputLine[]> {
  const pending = new PendingLine(lineBytesMax);
  for await (const chunk of chunks) {
    const lines: InputLine[] = [];
    const last = chunk.lastIndexOf(lineFeed);
    if (last !== -1) {
      // If the previous chunk ended in mid-line, that line ends at this chunk's first line feed.
      const first = chunk.indexOf(lineFeed);
      pending.add(chunk.subarray(0, first), lines);
      pending.finish(lines);
      if (last > first) appendLines(lines, chunk.subarray(first + 1, last));
    }
    pending.add(chunk.subarray(last + 1), lines);
    yield lines;
  }
  const lines: InputLine[] = [];
  if (!pending.isEmpty) pending.finish(lines);
  yield lines;
}

const lineFeed = 10;

/** Buffers a line that spans chunks. */
class PendingLine {
  readonly #bytesMax: number;
  #parts: Uint8Array[] = [];
  #byteCount = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get isEmpty(): boolean {
    return this.#byteCount === 0;
  }

  /** Appends a problem to `lines` if this part takes the line over the limit. */
  add(part: Uint8Array, lines: InputLine[]): void {
    if (this.#byteCount > this.#bytesMax) return;
    this.#byteCount += part.length;
    this.#parts.push(part);
    if (this.#byteCount <= this.#bytesMax) return;
    this.#parts = [];
    lines.push({ problem: `line is over the limit of ${this.#bytesMax} bytes` });
  }

  /** Appends the line to `lines`, unless it was already reported as too long. */
  finish(lines: InputLine[]): void {
    if (this.#byteCount <= this.#bytesMax)
      lines.push(stripBom(Buffer.concat(this.#parts).toString()));
    this.#parts = [];
    this.#byteCount = 0;
  }
}

/**
 * Splits `bytes` into lines and appends them to `lines`. No length check is needed, because a whole
 * chunk is smaller than the line length limit.
 */
function appendLines(lines: InputLine[], bytes: Uint8Array): void {
  const block = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (const line of block.toString().split("\n")) lines.push(stripBom(line));
}

/** Any line can start with a byte order mark, because files may have been concatenated. */
function stripBom(line: string): string {
  return line.charCodeAt(0) === 0xfeff ? line.replace(/^\ufeff+/, "") : line;
}
