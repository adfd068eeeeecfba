/** scan: lists entries, in key order, except that a node's directory may be in token order. */

import type { Engine, ScanOptions } from "../../native-free-engine/index.ts";
import type { Client, Found } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import { type KeyBounds, keyRangeOf } from "../../src/model/base/key-range.ts";
import { isRowBucket, rowPrefixOf } from "../../src/model/base/rows.ts";
import type { NodeDirectory } from "../../src/store/offline/node-directory.ts";
import { advice } from "../cli/advice.ts";
import { parseRange } from "../cli/arguments.ts";
import { parseEncoding } from "../cli/bytes.ts";
import { type CommandSpec, flags, type Invocation, targetsCluster } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { type Output, printLines } from "../cli/output.ts";
import { withOutputFile } from "../cli/output-file.ts";
import { EntryProgress, printLinesWithProgress } from "../cli/progress.ts";
import {
  parseClusterScanOptions,
  selectBucket,
  warnOfDegradedRead,
  withBulkClient,
} from "../cluster/connection.ts";
import { readDirectory } from "../data/database.ts";
import { decodedMember, entryFormatter } from "../data/entry-formatter.ts";
import { withMembers } from "../data/entry-lines.ts";
import { nodeEntryLine, scanNodeEntries } from "../data/node-directory.ts";

export const scanCommand: CommandSpec = {
  name: "scan",
  usesLocalNode: "with-cluster-options",
  onlyReads: () => true,
  summary: "list entries, in key order; --json prints one object per line",
  options: [
    ...flags.range,
    ...flags.order,
    ["--keys-only", "omit values"],
    ["--count", "print only the number of entries"],
    [
      "--number",
      "print each value as a counter's total; report each other value on stderr, and then exit 4",
    ],
    flags.bucket,
    flags.defaultBucket,
    flags.readQuorum,
    ["--strict", "within one partition key of a row bucket: exclude fallback nodes"],
    flags.timeout,
    ...flags.encodings,
    flags.out,
  ],
  examples: [
    "kvctl --db data scan --prefix user: --limit 10",
    "kvctl --db data scan --gte 2024-01 --lt 2024-02 --keys-only",
    "kvctl --db data scan --count",
    "kvctl -e localhost:7400 scan --prefix user: --reverse --limit 10",
    "kvctl -e localhost:7400 scan --bucket chat@rows --prefix channel:42/ --reverse",
  ],
  run: withOutputFile("replace", scan),
};

const countBatchSize = 1000;

async function scan(invocation: Invocation): Promise<void> {
  const { options } = invocation;
  if (options["number"] && (options["keysOnly"] || options["count"]))
    throw usageError("--number cannot be combined with --keys-only or --count");
  if (targetsCluster(invocation)) return scanCluster(invocation);
  const format = entryFormatter(invocation);
  const range = { ...parseRange(options), values: !options["keysOnly"] && !options["count"] };
  const scanEngine = (engine: Engine) =>
    options["count"] === true
      ? printEngineCount(invocation.output, engine, range)
      : printEntries(invocation, engine.scan(range), (pair) => format(pair[0], [pair[1]]));
  await readDirectory(invocation, scanEngine, (directory) =>
    scanNodeDirectory(invocation, directory),
  );
}

/** Shows progress only with --out. A program that reads the entries from a pipe may print to the terminal. */
function printEntries<T>(
  { options, output }: Invocation,
  entries: AsyncIterable<T>,
  format: (entry: T) => string,
): Promise<void> {
  if (options["out"] === undefined) return printLines(output, entries, format);
  return printLinesWithProgress(output, "scanned", entries, format);
}

async function printCount(output: Output, entries: AsyncIterable<unknown>): Promise<void> {
  const progress = new EntryProgress(output, "counted");
  for await (const _ of entries) progress.add(1);
  await printTotal(output, progress);
}

function printTotal(output: Output, progress: EntryProgress): Promise<void> {
  progress.finish();
  return output.result({ count: progress.count }, `${progress.count}\n`);
}

async function printEngineCount(output: Output, engine: Engine, range: ScanOptions): Promise<void> {
  const iterator = engine.scan(range);
  const progress = new EntryProgress(output, "counted");
  for (;;) {
    const pairs = await iterator.nextMany(countBatchSize);
    if (pairs.length === 0) break;
    progress.add(pairs.length);
  }
  await iterator.close();
  await printTotal(output, progress);
}

async function scanNodeDirectory(invocation: Invocation, directory: NodeDirectory): Promise<void> {
  const { options, output } = invocation;
  const keysOnly = options["keysOnly"] === true;
  if (options["count"] === true) return printCount(output, scanNodeEntries(invocation, directory));
  const format = entryFormatter(invocation);
  const { collapseIfEqual } = await import("../../src/client/convert/results.ts");
  await printEntries(invocation, scanNodeEntries(invocation, directory), (entry) => {
    const values = collapseIfEqual(entry.values);
    if (!output.json || keysOnly || options["number"])
      return format(entry.key, values, entry.number);
    const line = nodeEntryLine(entry, options);
    return parseEncoding(options) === "text" ? withMembers(line, decodedMember(values)) : line;
  });
}

/** Scans a cluster. The scan is not a snapshot, so the output may include concurrent writes. */
async function scanCluster(invocation: Invocation): Promise<void> {
  const { options, output } = invocation;
  const format = entryFormatter(invocation);
  const range = {
    ...parseClusterScanOptions(invocation),
    strict: options["strict"] === true,
    onDegraded: () => warnOfDegradedRead(output),
  };
  const { collapseIfEqual, mergedValues, verdictOf } = await import(
    "../../src/client/convert/results.ts"
  );
  const line = (key: Uint8Array, found?: Found): string =>
    format(key, found ? collapseIfEqual(mergedValues(found)) : [], found && verdictOf(found));
  const print = (client: Client) => {
    const bucket = selectBucket(client, invocation);
    if (options["count"] === true) return printCount(output, bucket.keys(range));
    return options["keysOnly"] === true
      ? printEntries(invocation, bucket.keys(range), (key) => line(key))
      : printEntries(invocation, bucket.scan(range), ([key, found]) => line(key, found));
  };
  await withBulkClient(invocation, print, "aware").catch((error: unknown) => {
    throw withRowHint(error, String(options["bucket"] ?? ""), range);
  });
}

/** Tells how a listing of a row bucket can succeed with fewer nodes. */
function withRowHint(
  error: unknown,
  bucket: string,
  range: KeyBounds & { readonly strict: boolean },
): unknown {
  if (!isRowBucket(bucket) || !isClusterError(error, "QUORUM_UNAVAILABLE")) return error;
  const isRowRead = rowPrefixOf(bucket, keyRangeOf(range)) !== undefined;
  if (isRowRead && !range.strict) return error;
  const remedy = isRowRead
    ? "in an ordinary bucket, omit --strict to list the reachable rows"
    : 'a --prefix that includes the "/", such as channel:42/, needs only the owners of its partition key';
  return Object.assign(error, { hint: `${advice[error.code]}; ${remedy}` });
}
