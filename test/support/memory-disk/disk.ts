/**
 * An in-memory `Disk` that provides only the durability the interface guarantees. It can lose
 * unsynced data, fail any operation, fill up, delay reads, and hold or corrupt files.
 *
 *   const disk = new MemoryDisk();
 *   disk.failAt(17, "crash"); // operations count from 1
 *   try { await script(disk); } catch { }
 *   await recover(disk.crash({ survival: 0.5, random }));
 *
 * `crash` returns a new disk, so one state can yield many crash outcomes.
 */

import type { Clock } from "../../../native-free-engine/env/clock.ts";
import type { Disk, DiskFile, DiskLock, OpenMode } from "../../../native-free-engine/env/disk.ts";
import { type LockHolder, lockedError } from "../../../native-free-engine/env/lock-record.ts";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { BusyFiles } from "./busy-files.ts";
import { Directory } from "./directory.ts";
import {
  type DiskOperationKind,
  type Fault,
  FaultInjector,
  type ReadFault,
  systemError,
} from "./faults.ts";
import { MemoryFile, type Schedule } from "./file.ts";
import { Inode, type SurvivalSampler } from "./inode.ts";

export { DiskCrashed, type Fault, type ReadFault } from "./faults.ts";

export interface MemoryDiskOptions {
  /** Limit on the total size of all files. Default: no limit. */
  readonly capacityBytes?: number;
  /** Records every operation in `journal`. */
  readonly journal?: boolean;
  /**
   * Called before each operation that modifies the disk. Crash tests use it to clone the disk at
   * every possible crash point.
   */
  readonly watch?: (() => void) | undefined;
  /** Schedules asynchronous calls. Default: the next microtask. */
  readonly schedule?: Schedule;
  /** Time source for lock timestamps. Default: the system clock. */
  readonly now?: () => number;
}

export interface CrashOptions {
  /** Probability that each unsynced sector or directory change survives. */
  readonly survival: number;
  /** Returns numbers in [0, 1). Required unless `survival` is 0 or 1. */
  readonly random?: () => number;
}

/** A clock that the disk advances to simulate a slow synchronous read. */
export interface AdvanceableClock extends Clock {
  advance(ms: number): void;
}

export class MemoryDisk implements Disk {
  /** Limit on the total size of all files. May be changed at any time. */
  capacityBytes: number;
  /** Number of files that were opened and not yet closed. */
  openFileCount = 0;
  readonly busyFiles = new BusyFiles();
  readonly #options: MemoryDiskOptions;
  readonly #schedule: Schedule;
  readonly #faults: FaultInjector;
  readonly #locks = new Map<Directory, LockHolder>();
  #root = new Directory();
  #readDelay: { readonly ms: number; readonly clock: AdvanceableClock } | undefined;

  constructor(options: MemoryDiskOptions = {}) {
    this.#options = options;
    this.capacityBytes = options.capacityBytes ?? Number.POSITIVE_INFINITY;
    this.#schedule = options.schedule ?? nextMicrotask;
    this.#faults = new FaultInjector(options.journal ?? false, options.watch);
  }

  /** Number of writes, syncs and directory changes so far. */
  get operations(): number {
    return this.#faults.operations;
  }

  get reads(): number {
    return this.#faults.reads;
  }

  /**
   * The log of disk operations, such as `write 000003.log 0+4096`. Operation n is at index n - 1.
   * Empty unless the `journal` option is set.
   */
  get journal(): readonly string[] {
    return this.#faults.journal;
  }

  /**
   * Injects `fault` at the given disk operation, counting from 1. If the fault is a crash during a
   * write, `torn` is the fraction of the bytes that are written.
   */
  failAt(operation: number, fault: Fault, options: { readonly torn?: number } = {}): void {
    this.#faults.plan(operation, fault, options.torn ?? 0);
  }

  failReadAt(read: number, fault: ReadFault): void {
    this.#faults.planRead(read, fault);
  }

  /** Cancels scheduled faults and ends persistent EIO and ENOSPC errors. */
  heal(): void {
    this.#faults.heal();
    this.busyFiles.releaseAll();
  }

  /** Sets the latency of each read. 0 disables the delay. */
  slowReads(ms: number, clock: AdvanceableClock): void {
    this.#readDelay = ms > 0 ? { ms, clock } : undefined;
  }

  /**
   * Returns a new disk with the data that survives a power failure. Locks and injected faults are
   * not copied.
   */
  crash(options: CrashOptions): MemoryDisk {
    const crashed = this.#emptyCopy();
    crashed.#root = this.#root.afterCrash(survivalSampler(options), new Map());
    return crashed;
  }

  /** Copies the disk, including unsynced data but not locks or faults. */
  clone(watch?: () => void): MemoryDisk {
    const copy = this.#emptyCopy(watch);
    copy.#root = this.#root.clone(new Map());
    return copy;
  }

  /** All files, as absolute paths, sorted. */
  files(): string[] {
    const paths: string[] = [];
    const visit = (directory: Directory, prefix: string): void => {
      for (const [name, node] of directory.entries()) {
        if (node instanceof Directory) visit(node, `${prefix}${name}/`);
        else paths.push(prefix + name);
      }
    };
    visit(this.#root, "/");
    return paths.sort();
  }

  /** Returns a copy of the file's contents, including unsynced writes. */
  bytesOf(path: string): Uint8Array {
    const inode = this.#inode(path, "open");
    const bytes = new Uint8Array(inode.size);
    inode.read(bytes, 0, bytes.length, 0);
    return bytes;
  }

  /** Durably creates or overwrites a file. Open handles see the new contents. */
  replace(path: string, bytes: Uint8Array): void {
    const { directory, name } = this.#parent(path, "open");
    const node = directory.get(name);
    const inode = node instanceof Inode ? node : new Inode();
    inode.replace(bytes);
    if (inode === node) return;
    directory.change([[name, inode]]);
    directory.sync(directory.mark());
  }

  openSync(path: string, mode: OpenMode): DiskFile {
    this.#faults.assertNotCrashed();
    this.busyFiles.check("open", path);
    const inode = mode === "create" ? this.#create(path) : this.#inode(path, "open");
    this.openFileCount += 1;
    return new MemoryFile(baseName(path), mode !== "read", inode, {
      faults: this.#faults,
      schedule: this.#schedule,
      freeBytes: () => this.capacityBytes - this.#usedBytes(),
      onClose: () => this.openFileCount--,
      delayReadSync: () => this.#readDelay?.clock.advance(this.#readDelay.ms),
      delayRead: () => this.#readDelay?.clock.sleep(this.#readDelay.ms),
    });
  }

  listSync(directory: string): string[] {
    this.#faults.assertNotCrashed();
    const files: string[] = [];
    for (const [name, node] of this.#directory(directory, "scandir").entries()) {
      if (node instanceof Inode) files.push(name);
    }
    return files.sort();
  }

  isEmptySync(directory: string): boolean {
    this.#faults.assertNotCrashed();
    return this.#directory(directory, "scandir").isEmpty;
  }

  existsSync(path: string): boolean {
    this.#faults.assertNotCrashed();
    return this.#find(path) !== undefined;
  }

  makeDirectorySync(directory: string): void {
    this.#faults.assertNotCrashed();
    let at = this.#root;
    for (const name of splitPath(directory)) {
      let next = at.get(name);
      if (next === undefined) {
        this.#admit("makeDirectory", directory);
        next = new Directory();
        at.change([[name, next]]);
        at.sync(at.mark());
      }
      if (next instanceof Inode) throw systemError("ENOTDIR", "mkdir", directory);
      at = next;
    }
  }

  renameSync(from: string, to: string): void {
    this.#faults.assertNotCrashed();
    const source = this.#parent(from, "rename");
    const target = this.#parent(to, "rename");
    const node = source.directory.get(source.name);
    if (node === undefined) throw systemError("ENOENT", "rename", from);
    const replaced = target.directory.get(target.name);
    if (replaced instanceof Directory && !replaced.isEmpty) {
      throw systemError("ENOTEMPTY", "rename", to);
    }
    this.busyFiles.check("rename", from, to);
    this.#admit("rename", `${baseName(from)} -> ${baseName(to)}`);
    if (replaced === node) return;
    if (source.directory === target.directory) {
      source.directory.change([
        [source.name, undefined],
        [target.name, node],
      ]);
    } else {
      target.directory.change([[target.name, node]]);
      source.directory.change([[source.name, undefined]]);
    }
  }

  linkSync(from: string, to: string): void {
    this.#faults.assertNotCrashed();
    const inode = this.#inode(from, "link");
    const { directory, name } = this.#parent(to, "link");
    if (directory.get(name) !== undefined) throw systemError("EEXIST", "link", to);
    this.busyFiles.check("link", from);
    this.#admit("link", `${baseName(from)} -> ${baseName(to)}`);
    directory.change([[name, inode]]);
  }

  async link(from: string, to: string): Promise<void> {
    this.linkSync(from, to);
  }

  removeSync(path: string): void {
    this.#faults.assertNotCrashed();
    this.#inode(path, "unlink");
    const { directory, name } = this.#parent(path, "unlink");
    this.busyFiles.check("unlink", path);
    this.#admit("remove", name);
    directory.change([[name, undefined]]);
  }

  remove(path: string): Promise<void> {
    return this.#schedule(() => this.removeSync(path));
  }

  removeDirectorySync(path: string): void {
    this.#faults.assertNotCrashed();
    if (!this.#directory(path, "rmdir").isEmpty) throw systemError("ENOTEMPTY", "rmdir", path);
    const { directory, name } = this.#parent(path, "rmdir");
    this.#admit("removeDirectory", name);
    directory.change([[name, undefined]]);
  }

  syncDirectorySync(path: string): void {
    this.#faults.assertNotCrashed();
    const directory = this.#directory(path, "open");
    this.#syncNames(path, directory, directory.mark());
  }

  async syncDirectory(path: string): Promise<void> {
    this.#faults.assertNotCrashed();
    const directory = this.#directory(path, "open");
    const mark = directory.mark();
    await this.#schedule(() => this.#syncNames(path, directory, mark), "sync");
  }

  freeBytes(directory: string): Promise<number> {
    return this.#schedule(() => {
      this.#faults.assertNotCrashed();
      this.#directory(directory, "statfs");
      return Math.max(0, Math.min(this.capacityBytes - this.#usedBytes(), 2 ** 50));
    });
  }

  async lock(path: string): Promise<DiskLock> {
    this.#faults.assertNotCrashed();
    const directory = this.#find(path);
    if (!(directory instanceof Directory)) {
      throw new EngineError("DIRECTORY_INVALID", `${path} is not a directory`);
    }
    const holder = this.#locks.get(directory);
    if (holder !== undefined) throw lockedError(path, holder);
    const since = (this.#options.now ?? systemClock.now)();
    const newHolder: LockHolder = { pid: process.pid, hostname: "memory", since, isSelf: true };
    this.#locks.set(directory, newHolder);
    return {
      release: async () => {
        if (this.#locks.get(directory) === newHolder) this.#locks.delete(directory);
      },
    };
  }

  #emptyCopy(watch?: () => void): MemoryDisk {
    return new MemoryDisk({ ...this.#options, watch, capacityBytes: this.capacityBytes });
  }

  #create(path: string): Inode {
    const { directory, name } = this.#parent(path, "open");
    if (directory.get(name) !== undefined) throw systemError("EEXIST", "open", path);
    this.#admit("create", name);
    const inode = new Inode();
    directory.change([[name, inode]]);
    return inode;
  }

  #syncNames(path: string, directory: Directory, mark: number): void {
    const error = this.#faults.admit("syncDirectory", baseName(path));
    if (error === undefined) {
      directory.sync(mark);
      return;
    }
    if (!this.#faults.hasCrashed) directory.failSync(mark);
    throw error;
  }

  #admit(kind: DiskOperationKind, path: string): void {
    const error = this.#faults.admit(kind, path);
    if (error !== undefined) throw error;
  }

  #usedBytes(): number {
    if (this.capacityBytes === Number.POSITIVE_INFINITY) return 0;
    const inodes = new Set<Inode>();
    const visit = (directory: Directory): void => {
      for (const [, node] of directory.entries()) {
        if (node instanceof Directory) visit(node);
        else inodes.add(node);
      }
    };
    visit(this.#root);
    let bytes = 0;
    for (const inode of inodes) bytes += inode.size;
    return bytes;
  }

  #find(path: string): Directory | Inode | undefined {
    let node: Directory | Inode | undefined = this.#root;
    for (const name of splitPath(path)) {
      if (!(node instanceof Directory)) return undefined;
      node = node.get(name);
    }
    return node;
  }

  #inode(path: string, syscall: string): Inode {
    const node = this.#find(path);
    if (node === undefined) throw systemError("ENOENT", syscall, path);
    if (node instanceof Directory) throw systemError("EISDIR", syscall, path);
    return node;
  }

  #directory(path: string, syscall: string): Directory {
    const node = this.#find(path);
    if (node === undefined) throw systemError("ENOENT", syscall, path);
    if (node instanceof Inode) throw systemError("ENOTDIR", syscall, path);
    return node;
  }

  #parent(path: string, syscall: string): { directory: Directory; name: string } {
    const parts = splitPath(path);
    const name = parts.pop();
    if (name === undefined) throw systemError("EISDIR", syscall, path);
    return { directory: this.#directory(parts.join("/"), syscall), name };
  }
}

/**
 * Splits a path into its components. There is no working directory, so `db`, `/db` and `./db` are
 * the same path.
 */
function splitPath(path: string): string[] {
  const parts: string[] = [];
  // On Windows, `checkpoint` resolves "/copy" to a path with a drive letter.
  for (const part of path.replace(/^[a-z]:/i, "").split(/[\\/]/)) {
    if (part === "..") parts.pop();
    else if (part !== "" && part !== ".") parts.push(part);
  }
  return parts;
}

function baseName(path: string): string {
  return splitPath(path).pop() ?? "/";
}

/**
 * Returns a function that decides whether an unsynced change survives a crash. Probabilities 0 and
 * 1 use no random numbers, so their result is independent of the seed.
 */
function survivalSampler({ survival, random }: CrashOptions): SurvivalSampler {
  if (survival <= 0) return () => false;
  if (survival >= 1) return () => true;
  if (random === undefined)
    throw new TypeError("`random` is required when `survival` is between 0 and 1");
  return () => random() < survival;
}

async function nextMicrotask<T>(run: () => T): Promise<T> {
  await undefined;
  return run();
}
