/** export: prints entries in the format that `import` reads. A cluster export is not a snapshot. */

import type { Engine } from "../../native-free-engine/index.ts";
import type { ResolverName } from "../../src/calls/resolvers.ts";
import type { Client, ExportedSibling } from "../../src/client/api.ts";
import { valueBytesMax } from "../../src/core/base/limits.ts";
import { isClusterError } from "../../src/errors.ts";
import type { BucketRecord, Resolver } from "../../src/index.ts";
import type { NodeDirectory } from "../../src/store/node-directory.ts";
import { parseRange } from "../cli/arguments.ts";
import { quote } from "../cli/bytes.ts";
import { type CommandSpec, flags, type Invocation, targetsCluster } from "../cli/command.ts";
import { printLines, warn } from "../cli/output.ts";
import { createProgress } from "../cli/progress.ts";
import { plural, rate } from "../cli/units.ts";
import {
  parseClusterScanOptions,
  sendAdminRequest,
  timeoutOption,
  withBulkClient,
} from "../cluster/connection.ts";
import { readDirectory } from "../data/database.ts";
import { bucketSettingsLine, ExportFormatter } from "../data/export-formatter.ts";
import { scanNodeEntries, toExportEntry } from "../data/node-directory.ts";

export const exportCommand: CommandSpec = {
  name: "export",
  summary: "write entries to stdout in the format that import reads; in key order with --db",
  options: [
    ["--all-buckets", "include every bucket and its settings"],
    flags.format,
    ...flags.range,
    ...flags.order,
    flags.bucket,
    flags.timeout,
    ...flags.encodings,
  ],
  examples: [
    "kvctl --db data export > data.ndjson",
    "kvctl -e localhost:7400 export --all-buckets > data.ndjson",
    "kvctl --db data export --format tsv --prefix user:",
  ],
  run: exportEntries,
};

const progressIntervalEntries = 1000;

async function exportEntries(invocation: Invocation): Promise<void> {
  if (targetsCluster(invocation)) return exportCluster(invocation);
  const { options, output } = invocation;
  const formatter = new ExportFormatter(invocation);
  const range = { ...parseRange(options), expiries: true };
  const exportEngine = async (engine: Engine): Promise<void> => {
    const started = performance.now();
    const progress = createProgress(output);
    let done = 0;
    await printLines(output, engine.scan(range), (pair) => {
      done += 1;
      if (done % progressIntervalEntries === 0 && !output.isTerminal) {
        progress.update(() => progressLine(done, started));
      }
      const siblings = [{ value: pair[1], expiresAt: pair.expiresAtMs }];
      return formatter.formatLine({ key: pair[0], siblings });
    });
    progress.finish();
  };
  // Exports a node's data directory. Nodes with equal data produce byte-identical output.
  const exportNode = async (directory: NodeDirectory): Promise<void> => {
    if (options["allBuckets"])
      await output.write(directory.buckets.map(bucketSettingsLine).join(""));
    const entries = scanNodeEntries(invocation, directory);
    await printLines(output, entries, (entry) => formatter.formatLine(toExportEntry(entry)));
    if (!options["allBuckets"]) formatter.warnOfOmittedConsistency(directory.buckets);
  };
  await readDirectory(invocation, exportEngine, exportNode);
  formatter.warnOfOmittedFields();
}

function progressLine(done: number, started: number): string {
  return `exported ${plural(done, "entry", "entries")}, ${rate(done, performance.now() - started)}`;
}

async function exportCluster(invocation: Invocation): Promise<void> {
  const { options, output } = invocation;
  const formatter = new ExportFormatter(invocation);
  const range = parseClusterScanOptions(invocation);
  const allBuckets = options["allBuckets"] === true;
  const bucket = typeof options["bucket"] === "string" ? options["bucket"] : undefined;
  const { collapseIfEqual } = await import("../../src/client/results.ts");
  const { resolvers } = await import("../../src/calls/resolvers.ts");
  const run = async (client: Client): Promise<void> => {
    const created = await client.buckets({ timeoutMs: timeoutOption(invocation) });
    const settings = created.find(({ name }) => name === bucket);
    const started = performance.now();
    const progress = createProgress(output);
    let done = 0;
    if (allBuckets) await output.write(created.map(bucketSettingsLine).join(""));
    await printLines(output, client.exportEntries({ ...range, bucket, allBuckets }), (entry) => {
      done += 1;
      progress.update(() => progressLine(done, started));
      if (allBuckets) return formatter.formatLine(entry);
      const resolved = resolveForExport(entry.siblings, settings, resolvers, formatter.isTsv);
      // NDJSON keeps equal siblings, with the expiry time of each. TSV has room for one value.
      const isOneValue =
        formatter.isTsv && collapseIfEqual(resolved.map(({ value }) => value)).length === 1;
      const siblings = isOneValue ? resolved.slice(-1) : resolved;
      return formatter.formatLine({
        key: entry.key,
        siblings,
        hasBucketTtl: (settings?.ttlMs ?? 0) > 0,
      });
    })
      .catch(async (error: unknown) => {
        if (!isClusterError(error, "QUORUM_UNAVAILABLE") && !isClusterError(error, "READ_TIMEOUT"))
          throw error;
        const exported = created.filter(({ name }) => allBuckets || name === bucket);
        throw Object.assign(error, { hint: await quorumHint(invocation, client, exported) });
      })
      .finally(() => progress.finish());
    if (output.isClosed) return;
    formatter.warnOfOmittedFields();
    if (allBuckets) return;
    if (settings !== undefined) formatter.warnOfOmittedConsistency([settings]);
    await warnOfOmittedBuckets(invocation, client, created, bucket ?? "");
  };
  // Nodes on release 0.1.0 cannot coordinate --all-buckets. Routing mode "any" contacts only the
  // nodes listed in -e, which lets the user choose an upgraded coordinator.
  await withBulkClient(invocation, run, allBuckets ? "any" : "aware");
}

/**
 * Returns advice for an export that failed to reach its read quorum. The export command has no --r
 * option, so the advice suggests lowering the read quorum of the buckets.
 */
async function quorumHint(
  invocation: Invocation,
  client: Client,
  exported: readonly BucketRecord[],
): Promise<string> {
  const restart = 'start the nodes that "kvctl status" shows as down';
  // If the status request fails, assume that the cluster's read quorum is 1. The advice then lists
  // every bucket with r > 1.
  const status = sendAdminRequest(invocation, client, "status");
  const cluster = await status.catch(() => ({ r: 1 }));
  const stricter = exported.filter(({ r }) => r > cluster.r);
  if (stricter.length === 0) return restart;
  const list = stricter.map(({ name, r }) => `bucket ${quote(name)} has r=${r}`).join(", ");
  return (
    `${list}, and export uses the largest r; ${restart}, or lower r during the export with ` +
    `"kvctl bucket set NAME --r ${cluster.r}" (a lower r can miss recent writes)`
  );
}

/**
 * Merges siblings with the bucket's resolver, because a single-bucket export does not record the
 * resolver. Siblings stay separate if merging would lose an expiry time or produce a value too
 * large to import.
 */
function resolveForExport(
  siblings: readonly ExportedSibling[],
  settings: BucketRecord | undefined,
  resolvers: Readonly<Record<ResolverName, Resolver>>,
  isTsv: boolean,
): readonly Pick<ExportedSibling, "value" | "expiresAt">[] {
  const resolver = settings?.resolver ?? "siblings";
  if (resolver === "siblings" || siblings.length < 2) return siblings;
  if (resolver === "lww") return siblings.slice(-1);
  const expiresAt = siblings.find((sibling) => sibling.expiresAt !== undefined)?.expiresAt;
  if (!isTsv && siblings.some((sibling) => sibling.expiresAt !== expiresAt)) return siblings;
  const value = resolvers[resolver](siblings);
  return value === undefined || value.length > valueBytesMax ? siblings : [{ value, expiresAt }];
}

async function warnOfOmittedBuckets(
  invocation: Invocation,
  client: Client,
  created: readonly BucketRecord[],
  exported: string,
): Promise<void> {
  const { options, output } = invocation;
  const names = new Set(created.map(({ name }) => name));
  try {
    // A bucket can hold data without having been created explicitly. Finding such buckets takes a
    // full scan, so skip the search when --limit is set.
    if (options["limit"] === undefined) {
      const found = await client.bucketsWithData({ timeoutMs: timeoutOption(invocation) });
      for (const name of found) names.add(name);
    }
  } catch (error) {
    if (!isClusterError(error)) throw error;
    const message = `other buckets may hold data that was not exported: ${error.message}`;
    warn(output, { code: "BUCKETS_NOT_LISTED", message });
  }
  names.delete(exported);
  if (names.size === 0) return;
  const buckets = [...names].sort();
  const list = buckets.map((name) => (name === "" ? "the default bucket" : quote(name))).join(", ");
  const message = `buckets not exported: ${list}; use --all-buckets to export them too`;
  warn(output, { code: "BUCKETS_OMITTED", message, buckets });
}
