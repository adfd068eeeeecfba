/** Converts import input to a UTF-8 stream: decompresses gzip and decodes other character sets. */

import { pipeline, Readable } from "node:stream";
import { createGunzip } from "node:zlib";
import { getBOMEncoding, TextDecoder } from "@exodus/bytes/encoding.js";
import { messageOf } from "../../src/errors.ts";
import { magic as backupMagic } from "../backup/format.ts";
import { CommandError } from "../cli/exit.ts";

export type Chunks = AsyncIterable<Uint8Array>;

/** Detection looks at this many bytes at the start of the input. */
export const sampleBytes = 64 << 10;

/** One complete NDJSON line settles the format, so a slow pipe need not fill the sample. */
const startsWithJsonLine = (head: Buffer) => /^\{"[^\t\n]*\}\r?\n/.test(head.toString("latin1"));

/** Returns the start of a stream, and a stream that still yields all of its bytes. */
export async function peek(
  source: Chunks,
  isEnough: (head: Buffer) => boolean = startsWithJsonLine,
): Promise<{ head: Buffer; chunks: Chunks }> {
  const iterator = source[Symbol.asyncIterator]();
  let buffered = Buffer.alloc(0);
  while (buffered.length < sampleBytes && !isEnough(buffered)) {
    const next = await iterator.next();
    if (next.done) break;
    buffered = Buffer.concat([buffered, next.value]);
  }
  async function* replay(): Chunks {
    yield buffered;
    yield* { [Symbol.asyncIterator]: () => iterator };
  }
  return { head: buffered.subarray(0, sampleBytes), chunks: replay() };
}

/**
 * Decodes the input with the encoding of its byte order mark, or else `charset`, or else UTF-8. Invalid
 * bytes end the import. Node's own TextDecoder is not used, because it differs from the WHATWG Encoding
 * Standard for Shift_JIS, EUC-JP, EUC-KR and Big5.
 */
export async function* decodeInput(source: Chunks, charset?: string): Chunks {
  let { head, chunks } = await peek(source);
  if (isGzip(head)) ({ head, chunks } = await peek(gunzip(chunks)));
  rejectUnsupportedFile(head);
  const declared = getBOMEncoding(head) ?? charset;
  if (declared === undefined && utf16Start.test(head.toString("latin1"))) {
    const hint = "name its character set with --encoding utf-16le, utf-16be or utf-8";
    throw new CommandError("FILE", "input may be UTF-16 without a byte order mark", { hint });
  }
  const name = declared ?? "utf-8";
  // The UTF-8 byte order mark is part of the header that identifies a CSV export.
  const decoder = new TextDecoder(name, { fatal: true, ignoreBOM: name === "utf-8" });
  let lineCount = 0;
  const convert = (chunk?: Uint8Array): Uint8Array => {
    try {
      const text = decoder.decode(chunk, { stream: chunk !== undefined });
      lineCount += countLineFeeds(text);
      // Valid UTF-8 passes unchanged, which saves encoding it again.
      return name === "utf-8" && chunk !== undefined ? chunk : Buffer.from(text);
    } catch (cause) {
      // A later chunk can start within a character, which also decodes as U+FFFD.
      const text = new TextDecoder(name).decode(chunk);
      const at = text.search(lineCount > 0 ? /[^\ufffd]\ufffd/ : /.?\ufffd/s);
      const line = lineCount + countLineFeeds(text.slice(0, at + 1)) + 1;
      const hint =
        "name the character set with --encoding, such as windows-1252, or check that the file is complete";
      const message = `line ${line} is not valid ${name.toUpperCase()}`;
      throw new CommandError("FILE", message, { cause, hint, line });
    }
  };
  for await (const chunk of chunks) yield convert(chunk);
  yield convert();
}

/**
 * UTF-16 is often valid UTF-8, and a TSV export may contain NUL. This pattern matches a NUL beside
 * each of the first two characters, or beside both the tab and the line feed of the first line.
 */
const utf16Start = /^(.\0.\0|\0.\0.|[^\t\n]*\t\0[^\n]*(\0\n|\n\0))/s;

function countLineFeeds(text: string): number {
  let count = 0;
  for (let at = text.indexOf("\n"); at !== -1; at = text.indexOf("\n", at + 1)) count += 1;
  return count;
}

/** Converts CRLF and CR to LF. */
export async function* normalizeLineEnds(chunks: Chunks): Chunks {
  let endedWithCr = false;
  for await (const chunk of chunks) {
    if (chunk.length === 0) continue;
    const start: number = endedWithCr && chunk[0] === 0x0a ? 1 : 0;
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset + start, chunk.length - start);
    endedWithCr = chunk.at(-1) === 0x0d;
    if (!bytes.includes(0x0d)) yield bytes;
    else yield Buffer.from(bytes.toString("latin1").replace(/\r\n?/g, "\n"), "latin1");
  }
}

/** Converts a lone CR to CR CR LF, so that every line ends in LF and `splitLineEnd` can undo it. */
export async function* markLineEnds(chunks: Chunks): Chunks {
  let heldCr = "";
  for await (const chunk of chunks) {
    if (heldCr === "" && !chunk.includes(0x0d)) {
      yield chunk;
      continue;
    }
    const text = heldCr + Buffer.from(chunk).toString("latin1");
    // The next chunk decides whether a final CR is part of a CRLF.
    heldCr = text.endsWith("\r") ? "\r" : "";
    const complete = text.slice(0, text.length - heldCr.length);
    yield Buffer.from(complete.replace(/\r(?!\n)/g, "\r\r\n"), "latin1");
  }
  if (heldCr !== "") yield Buffer.from("\r\r\n");
}

/** Splits a line from `markLineEnds`, without its LF, into its text and its original line end. */
export function splitLineEnd(line: string): [text: string, lineEnd: string] {
  if (!line.endsWith("\r")) return [line, "\n"];
  return line.endsWith("\r\r") ? [line.slice(0, -2), "\r"] : [line.slice(0, -1), "\r\n"];
}

/** Throws if the input is gzip and is truncated or fails its checksum. */
export async function verifyGzip(source: Chunks, isCancelled: () => boolean): Promise<void> {
  const { head, chunks } = await peek(source);
  if (!isGzip(head)) return;
  for await (const _ of gunzip(chunks)) if (isCancelled()) return;
}

function isGzip(head: Buffer): boolean {
  return head[0] === 0x1f && head[1] === 0x8b;
}

async function* gunzip(chunks: Chunks): Chunks {
  try {
    // The callback can ignore errors, because iterating over the last stream throws them too.
    const source = Readable.from(chunks, { objectMode: false });
    yield* pipeline(source, createGunzip({ chunkSize: 256 << 10 }), () => {});
  } catch (cause) {
    if (cause instanceof CommandError) throw cause;
    const message = `gzip input is truncated or corrupt: ${messageOf(cause)}`;
    throw new CommandError("FILE", message, { cause, hint: "import an intact copy of the file" });
  }
}

/** Signature in hex, description and remedy. */
const unsupportedFiles = [
  [
    new RegExp(`^${Buffer.from(backupMagic).toString("hex")}(3\\d)+0a`),
    "a backup file",
    'restore it with "kvctl -e HOST:PORT backup restore FILE"',
  ],
  [/^504b0(304|506)/, "a zip archive or an xlsx or ods workbook", "unzip it, or save it as CSV"],
  [/^d0cf11e0/, "an Excel xls workbook", "save the sheet as CSV"],
  [/^1f8b/, "compressed with gzip twice", "decompress it with gunzip"],
  [/^28b52ffd/, "compressed with zstd", "decompress it with zstd -d"],
  [/^fd377a585a00/, "compressed with xz", "decompress it with xz -d"],
  [/^425a683.314159265359/, "compressed with bzip2", "decompress it with bzip2 -d"],
  [/^.{512}007573746172/, "a tar archive", "extract it with tar -xf"],
  [/^53514c69746520666f726d6174203300/, "an SQLite database", "export the table as CSV"],
  [/^5041523115/, "a Parquet file", "convert it to CSV or NDJSON"],
  [
    /^(fffe0000|0000feff|([02-7][^0]000000|[2-7]0000000){4}|(000000[2-7].)(000000..){3})/,
    "UTF-32 text",
    "convert it to UTF-8 with iconv",
  ],
] as const;

function rejectUnsupportedFile(head: Buffer): void {
  const hex = head.toString("hex", 0, 512);
  for (const [signature, description, hint] of unsupportedFiles) {
    if (signature.test(hex)) throw new CommandError("FILE", `input is ${description}`, { hint });
  }
}
