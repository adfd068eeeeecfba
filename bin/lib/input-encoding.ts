/**
 * Text to import as UTF-8. A file that begins with the byte order mark of UTF-16 is in UTF-16, as
 * `>` writes it in Windows PowerShell; everything else is taken for UTF-8.
 */
import { CommandError } from "./exit.ts";

export async function* inUtf8(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let toUtf8: ((chunk?: Uint8Array) => Uint8Array) | undefined;
  let isFirst = true;
  for await (const chunk of chunks) {
    if (isFirst) toUtf8 = converterFor(chunk);
    isFirst = false;
    yield toUtf8 === undefined ? chunk : toUtf8(chunk);
  }
  // Half of a character at the end is refused here.
  toUtf8?.();
}

function converterFor(start: Uint8Array): ((chunk?: Uint8Array) => Uint8Array) | undefined {
  const [first, second] = start;
  if (first === 0x1f && second === 0x8b) {
    throw new CommandError("FILE", "the input is compressed with gzip", {
      hint: "gunzip -c FILE | kvctl … import -",
    });
  }
  const isLittle = first === 0xff && second === 0xfe;
  if (!isLittle && !(first === 0xfe && second === 0xff)) return undefined;
  const decoder = new TextDecoder(isLittle ? "utf-16le" : "utf-16be", { fatal: true });
  return (chunk) => {
    try {
      return Buffer.from(decoder.decode(chunk, { stream: chunk !== undefined }), "utf8");
    } catch (cause) {
      throw new CommandError("FILE", "the input is marked as UTF-16, but is not", { cause });
    }
  };
}
