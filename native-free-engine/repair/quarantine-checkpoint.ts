/**
 * A checkpoint of the tables as they were before a quarantine listed lost keys. If the operator puts
 * back an intact copy of the damaged files, the lost keys can be read from it.
 *
 * A returned table is not enough on its own: the quarantine also drops the older entries in the
 * table's range, and compactions delete the blob files that it refers to.
 *
 * The checkpoint has hard links to the intact files. Recovery adds the returned ones
 * (recovery/lost-directory.ts).
 */
import { createHash } from "node:crypto";
import { pathIn } from "../base/file-names.ts";
import type { EngineComponents } from "../components.ts";
import { encodeLostKeys, type LostKeys } from "../manifest/lost-keys.ts";
import { ManifestWriter, switchCurrent } from "../manifest/manifest.ts";
import { liveFiles, overlaps } from "../manifest/version.ts";
import { listedBlobFilesMaxOf } from "../options.ts";
import { quarantineCheckpointPath } from "../recovery/lost-directory.ts";

/** Call before the quarantine's edit is installed, and only if no key is listed as lost yet. */
export async function createQuarantineCheckpoint(
  components: EngineComponents,
  lostKeys: readonly LostKeys[],
): Promise<void> {
  const { disk, clock, tree, identity, settings, allocateFileNumber } = components;
  const directory = quarantineCheckpointPath(components.directory);
  const bounds = lostKeys.flatMap(({ ranges }) =>
    ranges.map(({ gte, lt }) => ({ smallest: gte, largest: lt })),
  );
  const levels = tree.tableSet.version.levels.map((tables) =>
    tables.filter((table) => bounds.some((one) => overlaps(table, one))),
  );
  const number = allocateFileNumber();
  const state = {
    ...identity,
    version: { levels },
    nextFile: number + 1,
    lastSequence: tree.activeSegment.memtable.firstSequence,
    logNumber: tree.activeSegment.memtable.logNumber,
    sealedLogs: [],
  };
  removeQuarantineCheckpoint(components);
  disk.makeDirectorySync(directory);
  const intact = new Set(disk.listSync(components.directory));
  for (const { file } of lostKeys) intact.delete(file);
  for (const { name } of liveFiles(state.version)) {
    if (intact.has(name))
      await disk.link(pathIn(components.directory, name), pathIn(directory, name));
  }
  const listMax = listedBlobFilesMaxOf(settings);
  (await ManifestWriter.create(disk, directory, number, state, listMax)).close();
  await switchCurrent(disk, directory, number, clock);
  disk.openSync(pathIn(directory, markerOf(lostKeys)), "create").closeSync();
  await disk.syncDirectory(directory);
}

/** Returns the checkpoint's directory, or undefined until every file of `lostKeys` has returned. */
export function findQuarantineCheckpoint(
  components: EngineComponents,
  lostKeys: readonly LostKeys[],
): string | undefined {
  const { disk } = components;
  const directory = quarantineCheckpointPath(components.directory);
  const needed = [markerOf(lostKeys), ...lostKeys.map(({ file }) => file)];
  return needed.every((name) => disk.existsSync(pathIn(directory, name))) ? directory : undefined;
}

export function removeQuarantineCheckpoint({ disk, directory }: EngineComponents): void {
  const path = quarantineCheckpointPath(directory);
  if (!disk.existsSync(path)) return;
  for (const name of disk.listSync(path)) disk.removeSync(pathIn(path, name));
  disk.removeDirectorySync(path);
}

/**
 * Names an empty file that ties the checkpoint to one list of lost keys. A later quarantine can lose
 * newer values than the checkpoint has. It changes the list, so the checkpoint is no longer used.
 */
function markerOf(lostKeys: readonly LostKeys[]): string {
  const list = lostKeys.map((lost) => encodeLostKeys({ ...lost, filter: undefined }));
  return `LOST-KEYS-${createHash("sha256").update(JSON.stringify(list)).digest("hex").slice(0, 16)}`;
}
