/** Creates a backup by exporting all buckets from every owner of each partition. */

import type { Client } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import { withClient } from "../lib/connection.ts";
import { CommandError } from "../lib/exit.ts";
import { jsonLine } from "../lib/export-formatter.ts";
import { writeBackupFile } from "./file-writer.ts";
import type { Manifest } from "./format.ts";
import type { BackupJob } from "./job.ts";
import { waitUntilReady } from "./readiness.ts";

/** Lines are batched, because each write to the compressor is a thread pool task. */
const batchCharacters = 32 << 10;

export function createBackup(job: BackupJob): Promise<Manifest & { readonly bytes: number }> {
  return withClient(job.invocation, async (client) => {
    const { path, signal } = job;
    const source = await checkSource(job, client);
    const manifest = { ...source, keys: 0, buckets: await client.buckets() };
    async function* lines(): AsyncGenerator<string> {
      const allOwners = !source.degraded;
      let batch = "";
      for await (const entry of client.exportEntries({ allBuckets: true, allOwners, signal })) {
        batch += jsonLine(entry, "text");
        manifest.keys += 1;
        if (batch.length < batchCharacters) continue;
        yield batch;
        batch = "";
        job.reportProgress("backed up", manifest.keys, "keys");
      }
      // The scan may have read keys of buckets that were created or dropped while it ran.
      const buckets = [...manifest.buckets, ...(await client.buckets())];
      manifest.buckets = [...new Map(buckets.map((bucket) => [bucket.name, bucket])).values()];
      yield `${batch}${JSON.stringify({ manifest })}\n`;
    }
    const bytes = await writeBackupFile(path, lines(), signal).catch((error: unknown) => {
      if (!isClusterError(error, "QUORUM_UNAVAILABLE")) throw error;
      const hint = source.degraded
        ? 'a degraded backup uses the largest r of any bucket; start more nodes, or lower r with "kvctl bucket set"'
        : "a backup reads every owner; run it again with --wait 10m";
      throw Object.assign(error, { hint });
    });
    return { ...manifest, bytes };
  });
}

async function checkSource(job: BackupJob, client: Client) {
  const startedAt = new Date(Date.now()).toISOString();
  const { status, problem } = await waitUntilReady(job, client);
  const degraded = problem !== undefined;
  if (degraded && job.invocation.options["allowDegraded"] !== true) {
    const message = `a backup could miss acknowledged writes: ${problem}`;
    throw new CommandError("CLUSTER_DEGRADED", message);
  }
  return { clusterId: status.clusterId, n: status.n, startedAt, degraded };
}
