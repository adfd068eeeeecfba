/** Applies version edits in order. An edit takes effect only after it is synced to the manifest. */
import { assert } from "../base/assert.ts";
import { isDiskFullError } from "../env/disk-space.ts";
import type { RollingManifest } from "../manifest/manifest.ts";
import { type TableCache, TableSet } from "../manifest/table-set.ts";
import { applyEdit, type VersionEdit } from "../manifest/version.ts";
import type { LsmTree } from "../read/tree.ts";
import type { MetadataByTable } from "../sstable/metadata.ts";

interface VersionInstallerDeps {
  readonly tree: LsmTree;
  readonly tableCache: TableCache;
  /** Undefined in read-only mode. */
  readonly manifest: RollingManifest | undefined;
  /** Returns the next unused file number without allocating it. */
  readonly nextFile: () => number;
  readonly onInstalled: () => void;
}

export class VersionInstaller {
  readonly #deps: VersionInstallerDeps;
  #queue: Promise<void> = Promise.resolve();

  constructor(deps: VersionInstallerDeps) {
    this.#deps = deps;
  }

  /** Whether a manifest write has failed, after which no job can install its result. */
  get hasManifestFailed(): boolean {
    return this.#deps.manifest?.failure !== undefined;
  }

  /** Appends an edit to the manifest, then installs the resulting version. */
  installEdit(edit: VersionEdit, metadataByTable?: MetadataByTable): Promise<void> {
    const done = this.#queue.then(async () => {
      const { tree, tableCache, manifest, nextFile, onInstalled } = this.#deps;
      assert(manifest !== undefined, "cannot edit the manifest of a read-only database");
      const version = applyEdit(tree.tableSet.version, edit);
      await manifest.append({ nextFile: nextFile(), ...edit });
      tree.replaceTableSet(new TableSet(tableCache, version, metadataByTable, tree.tableSet));
      onInstalled();
    });
    this.#queue = done.catch((error: unknown) => this.#onEditFailed(edit, error));
    return done;
  }

  /** Starts a new manifest, which has no record of the files that have been removed. */
  rollManifest(): Promise<void> {
    const done = this.#queue.then(() => this.#deps.manifest!.roll());
    this.#queue = done.catch(() => {});
    return done;
  }

  /** Never rejects. */
  waitForEdits(): Promise<void> {
    return this.#queue;
  }

  /** Deletes the new tables of an edit that did not fit on the disk. Its retry writes them again. */
  #onEditFailed({ added }: VersionEdit, error: unknown): void {
    if (!isDiskFullError(error) || this.hasManifestFailed) return;
    const { tree, tableCache } = this.#deps;
    for (const { table } of added) {
      if (tree.tableSet.handle(table.number) === undefined) tableCache.removeUninstalled(table);
    }
  }
}
