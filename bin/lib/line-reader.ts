/**
 * Splits a byte stream into batches of lines. Each chunk (up to 1 MiB) is validated and decoded at
 * once, which is several times faster than line by line. Only chunks with invalid UTF-8 are decoded
 * per line. A leading byte order mark is dropped. At most `lineBytesMax` of a line is buffered.
 */

import { isUtf8 } from "node:buffer";
import { CommandError } from "./exit.ts";

/** A line without its line feed, or the reason it could not be read. */
export type InputLine = string | { readonly problem: string };

export async function* readLineBatches(
  chunks: AsyncIterable<Uint8Array>,
  lineBytesMax: number,
): AsyncGenerator<InputLine[]> {
  const pending = new PendingLine(lineBytesMax);
  let isFirst = true;
  for await (const chunk of chunks) {
    const last = chunk.lastIndexOf(lineFeed);
    if (last === -1) {
      pending.add(chunk);
      continue;
    }
    // If the previous chunk ended in mid-line, that line ends at this chunk's first line feed.
    const first = pending.isEmpty ? 0 : chunk.indexOf(lineFeed) + 1;
    const lines = first === 0 ? [] : [pending.finish(chunk.subarray(0, first - 1))];
    if (last >= first) appendLines(lines, chunk.subarray(first, last));
    pending.add(chunk.subarray(last + 1));
    if (isFirst) lines[0] = stripBom(lines[0]!);
    isFirst = false;
    yield lines;
  }
  if (pending.isEmpty) return;
  const line = pending.finish(new Uint8Array(0));
  yield [isFirst ? checkSingleLine(line) : line];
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

  add(part: Uint8Array): void {
    this.#byteCount += part.length;
    // Discard an oversized line, but keep counting its length for the error message.
    if (this.#byteCount > this.#bytesMax) this.#parts = [];
    else if (part.length > 0) this.#parts.push(part);
  }

  finish(end: Uint8Array): InputLine {
    this.add(end);
    const bytes = this.#byteCount;
    const line =
      bytes > this.#bytesMax
        ? { problem: `line is ${bytes} bytes, limit ${this.#bytesMax}` }
        : decodeLine(Buffer.concat(this.#parts));
    this.#parts = [];
    this.#byteCount = 0;
    return line;
  }
}

/**
 * Splits `bytes` into lines and appends them to `lines`. No length check is needed, because a whole
 * chunk is smaller than the line length limit.
 */
function appendLines(lines: InputLine[], bytes: Uint8Array): void {
  const block = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (isUtf8(block)) {
    for (const line of block.toString("utf8").split("\n")) lines.push(line);
    return;
  }
  for (let at = 0; at <= block.length; ) {
    const found = block.indexOf(lineFeed, at);
    const end = found === -1 ? block.length : found;
    lines.push(decodeLine(block.subarray(at, end)));
    at = end + 1;
  }
}

function decodeLine(line: Buffer): InputLine {
  return isUtf8(line) ? line.toString("utf8") : { problem: "line is not valid UTF-8" };
}

/** Checks input that contains no line feed. Reports a problem if it uses CR line endings. */
function checkSingleLine(line: InputLine): InputLine {
  if (typeof line === "string" && /\r[^\r]/.test(line)) {
    return { problem: "carriage return line endings are not supported; use LF or CRLF" };
  }
  return stripBom(line);
}

function stripBom(line: InputLine): InputLine {
  return typeof line === "string" && line.startsWith("\ufeff") ? line.slice(1) : line;
}

/**
 * Converts UTF-16 input to UTF-8, because `>` in Windows PowerShell writes UTF-16. Input without a
 * UTF-16 byte order mark passes through unchanged.
 */
export async function* transcodeToUtf8(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  let toUtf8: ((chunk?: Uint8Array) => Uint8Array) | undefined;
  let isFirst = true;
  for await (const chunk of chunks) {
    if (isFirst) toUtf8 = detectUtf16Converter(chunk);
    isFirst = false;
    yield toUtf8 === undefined ? chunk : toUtf8(chunk);
  }
  // Flush the decoder, which throws on a truncated character.
  toUtf8?.();
}

function detectUtf16Converter(start: Uint8Array): ((chunk?: Uint8Array) => Uint8Array) | undefined {
  const [first, second] = start;
  if (first === 0x1f && second === 0x8b) {
    throw new CommandError("FILE", "the input is compressed with gzip", {
      hint: 'decompress the file first: "gunzip -c FILE | kvctl … import -"',
    });
  }
  const isLittleEndian = first === 0xff && second === 0xfe;
  if (!isLittleEndian && !(first === 0xfe && second === 0xff)) return undefined;
  const decoder = new TextDecoder(isLittleEndian ? "utf-16le" : "utf-16be", { fatal: true });
  return (chunk) => {
    try {
      return Buffer.from(decoder.decode(chunk, { stream: chunk !== undefined }), "utf8");
    } catch (cause) {
      throw new CommandError("FILE", "input with a UTF-16 byte order mark is not valid UTF-16", {
        cause,
      });
    }
  };
}
