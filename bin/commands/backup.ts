/** backup create, verify and restore: all data of a cluster in one file on the client. */

import { stopSignals } from "../../src/process/child-processes.ts";
import type { Manifest } from "../backup/format.ts";
import { BackupJob } from "../backup/job.ts";
import { quote } from "../cli/bytes.ts";
import { type CommandSpec, type Invocation, targetsCluster } from "../cli/command.ts";
import { CommandError, exitCodes, usageError } from "../cli/exit.ts";
import { count, duration, plural, size } from "../cli/units.ts";
import { isPromptVisible } from "../cluster/membership.ts";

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
      "--prefix <p>",
      "restore only: restore just the keys with this prefix, and no bucket settings",
    ],
    ["--replace", "with --prefix: also delete the keys with the prefix that the backup lacks"],
    ["--dry-run", "with --prefix: show how many keys would change, and change nothing"],
    ["--allow-partial-name", "with --prefix: let a prefix such as tenant/1 match tenant/10 too"],
    ["--hex", "the value of --prefix is hex"],
    ["--base64", "the value of --prefix is base64"],
    [
      "--rate <bytes>",
      "create and restore: bytes of keys and values per second, such as 20MiB (default: no limit)",
    ],
    ["--yes", "restore only: do not ask for confirmation (--replace needs it without a terminal)"],
    ["--timeout <time>", "timeout of each request, including retries (default 60s)"],
  ],
  examples: [
    "kvctl -e localhost:7400 backup create monday.backup",
    "kvctl backup verify monday.backup",
    "kvctl -e localhost:7400 backup restore monday.backup",
    "kvctl -e localhost:7400 backup restore monday.backup --bucket carts --bucket sessions",
    "kvctl -e localhost:7400 backup restore monday.backup --prefix tenant/7/ --replace",
  ],
  run: backup,
};

const actions = {
  create: { pastTense: "created", ifInterrupted: "no file was created or replaced" },
  verify: { pastTense: "verified", ifInterrupted: "the file was not verified" },
  restore: { pastTense: "restored", ifInterrupted: "some keys may have been restored" },
};

type Verb = keyof typeof actions;
type Summary = Manifest & {
  readonly bytes: number;
  readonly expired?: number;
  /** The number of keys that --replace has deleted. */
  readonly deleted?: number;
  /** The changes that a dry run would make, as text. */
  readonly plan?: string;
};

async function backup(invocation: Invocation): Promise<number> {
  const { verb, path } = parseArguments(invocation);
  const controller = new AbortController();
  const job = new BackupJob(invocation, path, controller.signal);
  checkConfirmable(job);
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
  for (const name of ["bucket", "prefix"]) {
    if (verb !== "restore" && invocation.options[name] !== undefined)
      throw usageError(`--${name} applies only to "backup restore"`);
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

/** As for `bucket drop`, a command that deletes keys needs --yes if it cannot ask. */
function checkConfirmable({ prefix, invocation: { options, output } }: BackupJob): void {
  if (!prefix?.replaces || prefix.isDryRun || options["yes"] === true) return;
  if (process.stdin.isTTY === true && isPromptVisible() && !output.json) return;
  throw usageError(
    `--replace permanently deletes the keys with ${prefix.label} that the backup lacks`,
    "add --dry-run to see the changes, or --yes to confirm them",
  );
}

/** Returns undefined if the user cancels a restore. */
async function runAction(verb: Verb, job: BackupJob): Promise<Summary | undefined> {
  if (verb === "create") return (await import("../backup/create.ts")).createBackup(job);
  const { BackupReader } = await import("../backup/file-reader.ts");
  const reader = await BackupReader.open(job);
  try {
    if (verb === "verify") return { ...(await reader.verify()), bytes: reader.bytes };
    const restored = job.prefix
      ? await (await import("../backup/prefix-restore.ts")).restorePrefix(job, reader, job.prefix)
      : await (await import("../backup/restore.ts")).restoreBackup(job, reader);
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
  const { plan, ...fields } = summary;
  const result = { file: job.path, ...fields, ms };
  if (plan !== undefined)
    return job.invocation.output.result(result, `${plan}dry run: nothing was changed\n`);
  const expiries = expired ? ` (${count(expired)} already expired)` : "";
  const contents = job.prefix
    ? ` with ${job.prefix.label}, ${plural(summary.deleted ?? 0, "other key")} deleted`
    : `, settings of ${plural(buckets.length, "bucket")}, ${size(bytes)}`;
  const text =
    `${actions[verb].pastTense} ${job.path} in ${duration(ms)}: ${plural(keys, "key")}${expiries}${contents}\n` +
    `source: cluster ${clusterId.slice(0, 8)}, n=${n}, at ${startedAt}\n` +
    describeSnapshot(summary);
  return job.invocation.output.result(result, text);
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
