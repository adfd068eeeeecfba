/** backup create, verify and restore: all data of a cluster in one file on the client. */

import { stopSignals } from "../../src/process/child-processes.ts";
import type { Manifest } from "../backup/format.ts";
import { BackupJob } from "../backup/job.ts";
import { quote } from "../cli/bytes.ts";
import { type CommandSpec, type Invocation, targetsCluster } from "../cli/command.ts";
import { CommandError, exitCodes, usageError } from "../cli/exit.ts";
import { count, duration, plural, size } from "../cli/units.ts";

export const backupCommand: CommandSpec = {
  name: "backup",
  usesLocalNode: "always",
  onlyReads: ({ args }) => args[0] !== "restore",
  summary: "back up a cluster to one local file: create FILE, verify FILE, restore FILE",
  arguments: [
    ["<verb>", "create, verify or restore (overwrites the keys that are in the backup)"],
    ["<file>", "path of the backup file"],
  ],
  options: [
    [
      "--wait <time>",
      "wait this long for nodes, hints and transfers (default 1m, or no wait if a node is down)",
    ],
    [
      "--allow-degraded",
      "create only: if the wait fails, read a quorum and exit 9; may miss acknowledged writes",
    ],
    ["--r <n>", "with --allow-degraded: the read quorum (default: the largest r of any bucket)"],
    [
      "--bucket <name>",
      `restore only: restore just this bucket ("" is the default bucket); may be repeated`,
      "repeatable",
    ],
    [
      "--rate <bytes>",
      "create and restore: bytes of keys and values per second, such as 20MiB (default: no limit)",
    ],
    ["--yes", "restore only: overwrite a cluster that has data without asking on a terminal"],
    ["--timeout <time>", "timeout of each request, including retries (default 60s)"],
  ],
  examples: [
    "kvctl -e localhost:7400 backup create monday.backup",
    "kvctl backup verify monday.backup",
    "kvctl -e localhost:7400 backup restore monday.backup",
    "kvctl -e localhost:7400 backup restore monday.backup --bucket carts --bucket sessions",
  ],
  run: backup,
};

const actions = {
  create: { pastTense: "created", ifInterrupted: "no file was created or replaced" },
  verify: { pastTense: "verified", ifInterrupted: "the file was not verified" },
  restore: { pastTense: "restored", ifInterrupted: "some keys may have been restored" },
};

type Verb = keyof typeof actions;
type Summary = Manifest & { readonly bytes: number; readonly expired?: number };

async function backup(invocation: Invocation): Promise<number> {
  const { verb, path } = parseArguments(invocation);
  const controller = new AbortController();
  const job = new BackupJob(invocation, path, controller.signal);
  const abort = (): void => controller.abort();
  invocation.onInterrupt(abort);
  for (const name of stopSignals) process.once(name, abort);
  const started = performance.now();
  try {
    const { withHeapGrowth } = await import("../backup/heap-growth.ts");
    const growth = verb === "restore" ? "moderate" : "small";
    const action = () => runAction(verb, job);
    const summary = await withHeapGrowth(growth, action).finally(job.progress.finish);
    if (summary === undefined) {
      invocation.output.note("nothing was changed");
      return exitCodes.ok;
    }
    await printSummary(verb, job, summary, Math.round(performance.now() - started));
    return verb === "create" && (summary.degraded || job.isIncomplete)
      ? exitCodes.partial
      : exitCodes.ok;
  } catch (error) {
    if (!job.signal.aborted) throw error;
    throw new CommandError("INTERRUPTED", `interrupted; ${actions[verb].ifInterrupted}`);
  } finally {
    for (const name of stopSignals) process.off(name, abort);
  }
}

function parseArguments(invocation: Invocation): { verb: Verb; path: string } {
  const [verb = "", path = ""] = invocation.args;
  if (verb !== "create" && verb !== "verify" && verb !== "restore") {
    throw usageError(`unknown backup action ${quote(verb)}; use create, verify or restore`);
  }
  if (path === "" || path === "-") {
    throw usageError(
      "backup needs a file path",
      'for pipes, use "kvctl export" and "kvctl import"',
    );
  }
  if (verb !== "create" && invocation.options["allowDegraded"] === true) {
    throw usageError('--allow-degraded applies only to "backup create"');
  }
  if (invocation.options["r"] !== undefined && invocation.options["allowDegraded"] !== true) {
    throw usageError('--r applies only to "backup create --allow-degraded"');
  }
  if (verb !== "restore" && invocation.options["bucket"] !== undefined) {
    throw usageError('--bucket applies only to "backup restore"');
  }
  if (verb === "verify" && invocation.options["rate"] !== undefined) {
    throw usageError('--rate applies only to "backup create" and "backup restore"');
  }
  if (verb !== "verify" && !targetsCluster(invocation)) {
    const hint =
      'use -e HOST:PORT, or --db with a directory that open() has created; back up an engine with db.checkpoint(), or "kvctl checkpoint" if it is closed';
    throw usageError(`"backup ${verb}" requires a cluster`, hint);
  }
  return { verb, path };
}

/** Returns undefined if the user cancels a restore. */
async function runAction(verb: Verb, job: BackupJob): Promise<Summary | undefined> {
  if (verb === "create") return (await import("../backup/create.ts")).createBackup(job);
  const { BackupReader } = await import("../backup/file-reader.ts");
  const reader = await BackupReader.open(job);
  try {
    if (verb === "verify") return { ...(await reader.verify()), bytes: reader.bytes };
    const { restoreBackup } = await import("../backup/restore.ts");
    const restored = await restoreBackup(job, reader);
    return restored && { ...restored, bytes: reader.bytes };
  } finally {
    await reader.close();
  }
}

function printSummary(verb: Verb, job: BackupJob, summary: Summary, ms: number): Promise<void> {
  const { keys, expired, buckets, bytes, clusterId, n, startedAt, degraded } = summary;
  if (degraded) {
    const scope = summary.snapshot
      ? " of ordinary buckets; its consistent buckets are complete"
      : "";
    job.warn(
      "BACKUP_DEGRADED",
      `this backup of a degraded cluster may lack acknowledged writes${scope}`,
    );
  }
  const expiries = expired ? ` (${count(expired)} already expired)` : "";
  const text =
    `${actions[verb].pastTense} ${job.path} in ${duration(ms)}: ${plural(keys, "key")}${expiries}, ` +
    `settings of ${plural(buckets.length, "bucket")}, ${size(bytes)}\n` +
    `source: cluster ${clusterId.slice(0, 8)}, n=${n}, at ${startedAt}\n` +
    describeSnapshot(summary);
  return job.invocation.output.result({ file: job.path, ...summary, ms }, text);
}

/** Says nothing about a backup without consistent buckets. */
function describeSnapshot({ snapshot, buckets }: Manifest): string {
  const others = buckets
    .filter(({ name, consistent }) => consistent && !snapshot?.buckets.includes(name))
    .map(({ name }) => quote(name));
  const taken = snapshot
    ? `snapshot: ${plural(snapshot.buckets.length, "consistent bucket")} at ${snapshot.takenAt}\n`
    : "";
  if (others.length === 0) return taken;
  return `${taken}no snapshot: ${others.join(", ")} may hold parts of transactions\n`;
}
