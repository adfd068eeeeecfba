/** Measures `kvctl backup create` and `kvctl backup restore` for `bench scale`. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { onExit } from "../../lib/cleanup.ts";
import { ScaleCluster, totalUsage } from "./cluster.ts";
import { type Figure, figureGroup } from "./table.ts";

/** Backs up the cluster, destroys it, and restores the backup into a new cluster. */
export async function measureBackup(source: ScaleCluster): Promise<Figure[]> {
  const file = join(source.options.directory, "cluster.backup");
  const created = await measureCommand(source, "create", file);
  await source.destroy();
  const target = await ScaleCluster.start(source.options);
  try {
    const restored = await measureCommand(target, "restore", file);
    const { nodes } = await target.waitForStatus(
      "the restored replicas agree",
      ({ rootsAgree }) => rootsAgree === true,
    );
    await target.verifyReplica(nodes[0]!.id);
    return [...created, ...restored];
  } finally {
    await target.destroy();
  }
}

async function measureCommand(
  cluster: ScaleCluster,
  verb: "create" | "restore",
  file: string,
): Promise<Figure[]> {
  const { build, n } = cluster.options;
  const args = [build.kvctlPath, "-e", cluster.endpoints.join(","), "backup", verb, file];
  const usage = cluster.watchUsage();
  const startedAt = performance.now();
  const command = promisify(execFile)(process.execPath, args);
  await command.finally(onExit(() => void command.child.kill("SIGKILL")));
  const seconds = (performance.now() - startedAt) / 1000;
  const figure = figureGroup(`backup ${verb}`);
  return [
    figure("rate", cluster.dataBytes / 1e6 / seconds, "MB/s"),
    figure("server CPU a key", (1000 * totalUsage(usage()).cpuMs) / n, "µs"),
  ];
}
