/**
 * scan of a cluster: every key once, partition after partition in the order of the ring,
 * which says nothing about the order of keys. Not a snapshot: what is written meanwhile may show.
 */
import type { Client, ScanOptions } from "../../src/client/api.ts";
import { mergedValues } from "../../src/client/results.ts";
import { limitOf } from "../lib/arguments.ts";
import { decodeArgument, encode, encodingOf, show } from "../lib/bytes.ts";
import { exits } from "../lib/exit.ts";
import type { Invocation } from "../lib/command.ts";
import type { Output } from "../lib/output.ts";
import { bucketOf, timeoutOf, withClient } from "../lib/connection.ts";
import { entryLine } from "../lib/entry-lines.ts";

const chunkCharacters = 64 << 10;

export async function scan(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  const encoding = encodingOf(options);
  const keysOnly = options["keysOnly"] === true;
  let total = 0;
  const inWords = (bytes: Uint8Array): string =>
    encoding === "text" ? show(bytes) : encode(bytes, encoding);
  await printAll(invocation, (key, values) => {
    total += 1;
    if (options["count"] === true) return "";
    if (output.json) return entryLine(key, keysOnly ? undefined : values, encoding);
    const shown = keysOnly ? [] : values.map(inWords);
    return `${[inWords(key), ...shown].join("\t")}\n`;
  });
  if (options["count"] === true) await output.result({ count: total }, `${total}\n`);
  return exits.ok;
}

export function scanOptionsOf(invocation: Invocation): ScanOptions {
  const { options } = invocation;
  const given = options["prefix"];
  const prefix =
    typeof given === "string" ? decodeArgument(given, encodingOf(options), "--prefix") : undefined;
  return { prefix, limit: limitOf(options["limit"]), timeoutMs: timeoutOf(invocation) };
}

export async function printLines<T>(
  output: Output,
  entries: AsyncIterable<T>,
  format: (entry: T) => string,
): Promise<void> {
  let text = "";
  for await (const entry of entries) {
    text += format(entry);
    if (output.isClosed) break;
    if (text.length < chunkCharacters) continue;
    await output.write(text);
    text = "";
  }
  if (text !== "") await output.write(text);
}

async function printAll(
  invocation: Invocation,
  format: (key: Uint8Array, values: readonly Uint8Array[]) => string,
): Promise<void> {
  const options = scanOptionsOf(invocation);
  const print = (client: Client): Promise<void> =>
    printLines(invocation.output, bucketOf(client, invocation).scan(options), ([key, found]) =>
      format(key, mergedValues(found)),
    );
  await withClient(invocation, print, "aware");
}
