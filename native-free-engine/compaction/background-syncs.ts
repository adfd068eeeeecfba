/**
 * Moves the fdatasync of a job's output files to the thread pool. Waiting for it took a fifth of the
 * time of a flush, during which the thread could run neither that job nor another. The job's result
 * must not be used until `finish` has resolved.
 */
import { type Disk, type DiskFile, forwardingDisk, tryRemove } from "../env/disk.ts";

/** Further syncs block. The limit leaves pool threads for the WAL, and limits the open files. */
const pendingSyncsMax = 2;

export class BackgroundSyncs {
  /** The disk for the job. On a file that it creates, `syncSync` may only start the sync. */
  readonly disk: Disk;
  readonly #createdPaths: string[] = [];
  readonly #pendingSyncs = new Set<Promise<void>>();
  readonly #errors: unknown[] = [];

  constructor(disk: Disk) {
    this.disk = {
      ...forwardingDisk(disk),
      openSync: (path, mode) => {
        const file = disk.openSync(path, mode);
        if (mode !== "create") return file;
        this.#createdPaths.push(path);
        return this.#wrap(file);
      },
    };
  }

  /** Waits for the syncs. If one failed, deletes every file that the job created, and rejects. */
  async finish(): Promise<void> {
    await Promise.all(this.#pendingSyncs);
    if (this.#errors.length === 0) return;
    for (const path of this.#createdPaths) tryRemove(this.disk, path);
    throw this.#errors[0];
  }

  #wrap(file: DiskFile): DiskFile {
    let pendingSync: Promise<void> | undefined;
    return {
      readSync: file.readSync.bind(file),
      read: file.read.bind(file),
      writeSync: file.writeSync.bind(file),
      write: file.write.bind(file),
      sync: file.sync.bind(file),
      bytesSync: file.bytesSync.bind(file),
      syncSync: () => {
        if (this.#pendingSyncs.size >= pendingSyncsMax) file.syncSync();
        else pendingSync = this.#startSync(file);
      },
      closeSync: () => {
        if (pendingSync === undefined) file.closeSync();
        else void pendingSync.then(() => file.closeSync());
      },
    };
  }

  /** Never rejects. `finish` reports the error. */
  #startSync(file: DiskFile): Promise<void> {
    const sync: Promise<void> = file
      .sync()
      .catch((error: unknown) => void this.#errors.push(error))
      .finally(() => this.#pendingSyncs.delete(sync));
    this.#pendingSyncs.add(sync);
    return sync;
  }
}
