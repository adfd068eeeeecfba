/**
 * The single-writer lock of a database directory. Node has no flock(), so it takes three steps:
 *
 * 1. Take a kernel lock, which is released when the process dies. macOS and Windows can open a
 *    file exclusively. Linux has abstract sockets, which cover only one network namespace. Any
 *    user can bind their names, so this step is skipped if an unrelated process has the name.
 * 2. On Linux, listen on a uniquely named liveness socket in the directory, then probe all others.
 *    If two processes compete, the later one always finds the other, even across containers.
 * 3. Create the LOCK file, or replace it if its holder is dead. The file identifies the holder.
 *    It also locks out other hosts, and processes that had to skip steps 1 and 2.
 *
 * process.exit() leaves the lock files behind, as a crash does. An "exit" listener must not remove
 * them: later listeners, compaction threads and queued file operations can still write, and a
 * contender in another container treats a missing socket as a dead holder. Only a caller that knows
 * that none of these can write may call `removeLivenessSocket`.
 */
import { randomUUID } from "node:crypto";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import { join } from "node:path";
import { fileIdSync } from "../base/file-id.ts";
import { EngineError, errorMessage, hasCode } from "../errors.ts";
import type { DiskLock } from "./disk.ts";
import {
  decodeLockRecord,
  encodeLockRecord,
  holderLiveness,
  isLivenessSocketName,
  isOwnLockText,
  type Liveness,
  type LivenessEvidence,
  type LockHolder,
  type LockRecord,
  lockedError,
  type SocketState,
} from "./lock-record.ts";
import { retryWhileBusy } from "./retries.ts";
import { systemClock } from "./system-clock.ts";

const heldLocksKey = Symbol.for("everwrite.locks");
const pollIntervalMs = 25;
/** How many times to poll for competing processes to give up before failing with LOCKED. */
const contenderPollsMax = 80;
/** Age at which an empty LOCK file is stale. Without hard links, a new LOCK is briefly empty. */
const emptyFileGraceMs = 1000;
const takeoverAttemptsMax = 8;
const lockFileBytesMax = 4096;
/** Size of `sun_path` on Linux. */
const socketAddressBytes = 108;
/** The host's PID namespace, which contains every process. Its number is a kernel constant. */
const rootPidNamespace = "pid:[4026531836]";
/** O_EXLOCK | O_NONBLOCK. */
const macExclusiveFlags = 0x20 | 0x4;
/** UV_FS_O_EXLOCK | UV_FS_O_TEMPORARY: no sharing, delete on close. */
const windowsExclusiveFlags = 0x10000000 | 0x40;
/** Linux statfs() types of the file systems that only one kernel can mount at a time. */
const localFileSystems = Object.values({
  bcachefs: 0xca451a4e,
  btrfs: 0x9123683e,
  ecryptfs: 0xf15f,
  exfat: 0x2011bab0,
  ext: 0xef53,
  f2fs: 0xf2f52010,
  fat: 0x4d44,
  jffs2: 0x72b6,
  jfs: 0x3153464a,
  nilfs: 0x3434,
  ntfs3: 0x7366746e,
  overlay: 0x794c7630,
  ramfs: 0x858458f6,
  reiserfs: 0x52654973,
  tmpfs: 0x01021994,
  ubifs: 0x24051905,
  xfs: 0x58465342,
  zfs: 0x2fc12fc1,
});

/** Takes the single-writer lock. Rejects with LOCKED, DIRECTORY_INVALID, DISK_FULL or IO. */
export async function lockDirectory(directory: string): Promise<DiskLock> {
  let lock: DirectoryLock | undefined;
  try {
    lock = new DirectoryLock(directory);
    await lock.acquire();
    return lock;
  } catch (cause) {
    await lock?.release();
    if (cause instanceof EngineError) throw cause;
    const isReadOnly = hasCode(cause, "EACCES", "EPERM", "EROFS");
    const isInvalid = isReadOnly || hasCode(cause, "ENOENT", "ENOTDIR", "ELOOP", "ENAMETOOLONG");
    const advice = isReadOnly ? "; make it writable, or open it with `readOnly: true`" : "";
    const message = `${directory} cannot be locked: ${errorMessage(cause)}${advice}`;
    if (hasCode(cause, "ENOSPC", "EDQUOT")) throw new EngineError("DISK_FULL", message, { cause });
    throw new EngineError(isInvalid ? "DIRECTORY_INVALID" : "IO", message, { cause });
  }
}

/** Removes this process's socket, on which `fs.cp` fails. Call only at exit, after the last write. */
export function removeLivenessSocket(directory: string): void {
  const record = decodeLockRecord(readLockFile(join(directory, "LOCK")) ?? "");
  if (record?.pid === process.pid && record.pids === ownNamespaceId("pid") && record.livenessSocket)
    fs.rmSync(join(directory, record.livenessSocket), { force: true });
}

class DirectoryLock implements DiskLock {
  /** The path as the caller gave it, for messages. */
  readonly #displayPath: string;
  readonly #directory: string;
  readonly #lockPath: string;
  readonly #temporaryPath: string;
  /** The directory's device and inode numbers, which identify it regardless of the path. */
  readonly #directoryId: string;
  /** True if other users can write to the directory. They then need access to the lock files. */
  readonly #isWritableByOthers: boolean;
  /** Actions that undo the steps of acquiring the lock. `release` runs them in reverse order. */
  readonly #cleanups: (() => unknown)[] = [];
  #socketDirectory: string;
  #ownRecord: LockRecord;
  /** True if an unrelated process has bound the name of the abstract socket. */
  #hasUnrelatedListener = false;
  #descriptor: number | undefined;
  #releasePromise: Promise<void> | undefined;

  constructor(directory: string) {
    const stat = fs.statSync(directory, { bigint: true });
    if (!stat.isDirectory()) {
      throw new EngineError("DIRECTORY_INVALID", `${directory} is not a directory`);
    }
    this.#directoryId = `${stat.dev}:${stat.ino}`;
    this.#isWritableByOthers =
      (stat.mode & 0o022n) !== 0n || Number(stat.uid) !== process.geteuid?.();
    this.#displayPath = directory;
    // Fall back to the JavaScript realpath, because the native one fails on some Windows drives.
    this.#directory =
      tryOptionalCall(() => fs.realpathSync.native(directory)) ?? fs.realpathSync(directory);
    this.#socketDirectory = this.#directory;
    this.#ownRecord = newLockRecord(this.#directory);
    this.#lockPath = join(this.#directory, "LOCK");
    this.#temporaryPath = join(this.#directory, `LOCK-${this.#ownRecord.nonce}.tmp`);
  }

  async acquire(): Promise<void> {
    this.#registerInThread();
    if (process.platform === "linux") {
      this.#shortenSocketDirectory();
      await this.#takeKernelLock();
      await this.#createLivenessSocket();
      // LOCK alone does not exclude a process that replaces a stale record at the same time.
      if (this.#hasUnrelatedListener && this.#ownRecord.livenessSocket === "")
        throw await this.#lockedError();
    } else await this.#openExclusively();

    const contenders = await this.#findContenders();
    // Break ties between competing processes: all but the one with the lowest socket name give up.
    if (contenders.some((name) => name < this.#ownRecord.livenessSocket))
      throw await this.#lockedError();
    await this.#waitForContendersToGiveUp(contenders);
    // Check that our socket file still exists. A socket refuses connections between bind() and
    // listen(), so another process may have mistaken ours for a stale socket and deleted it.
    if ((await this.#probeSocket(this.#ownRecord.livenessSocket)) === "missing")
      throw await this.#lockedError();

    if (await this.#writeLockFile()) {
      // A process that had to skip steps 1 and 2 may have removed our record while it replaced a stale one.
      const isOwner = () => this.#retry(() => this.#ownsLockFile());
      if (!(await isOwner())) await systemClock.sleep(pollIntervalMs);
      if (!(await isOwner())) throw await this.#lockedError();
    }
    await this.#removeStaleSockets();
  }

  release(): Promise<void> {
    this.#releasePromise ??= this.#runCleanups();
    return this.#releasePromise;
  }

  async #runCleanups(): Promise<void> {
    for (const cleanup of this.#cleanups.reverse()) {
      try {
        await cleanup();
      } catch {
        // Ignore the error. The next lock holder removes leftover files, as after a crash.
      }
    }
  }

  /** Throws LOCKED if this thread already holds the lock, even via another copy of the package. */
  #registerInThread(): void {
    const scope = globalThis as { [heldLocksKey]?: Map<string, LockHolder> };
    scope[heldLocksKey] ??= new Map();
    const registry = scope[heldLocksKey];
    const holder = registry.get(this.#directoryId);
    if (holder !== undefined) throw lockedError(this.#displayPath, holder);
    registry.set(this.#directoryId, { ...this.#ownRecord, isSelf: true });
    this.#cleanups.push(() => registry.delete(this.#directoryId));
  }

  // Locking step 1: take an OS-level lock, which the kernel releases if the process dies.

  /**
   * Takes the kernel lock on Linux by binding an abstract socket named after the directory. Node 20
   * pads socket names with zeros and Node 22 does not (nodejs/node#50889). Padding explicitly gives
   * this process the same name as an earlier release that runs on either version.
   */
  async #takeKernelLock(): Promise<void> {
    const name = `\0everwrite:${this.#directoryId}`;
    if (!(await this.#bindAbstractSocket(name.padEnd(socketAddressBytes, "\0")))) return;
    this.#ownRecord = { ...this.#ownRecord, kernelLock: ownNamespaceId("net") };
  }

  /** Returns false if sockets are not permitted, or if an unrelated process has the name. */
  async #bindAbstractSocket(name: string): Promise<boolean> {
    for (let poll = 0; ; poll++) {
      const result = await this.#listen(name);
      if (result !== "busy") return result === "listening";
      const holder = await this.#findLiveHolder();
      if (holder !== undefined) throw lockedError(this.#displayPath, holder);
      if ((await this.#findContenders()).length > 0) throw await this.#lockedError();
      // A competing process creates its files soon after it has bound the name.
      if (poll === contenderPollsMax) break;
      await systemClock.sleep(pollIntervalMs);
    }
    await this.#requireUnrelatedListener();
    return false;
  }

  /** Throws LOCKED if the abstract socket may belong to a holder whose lock files were deleted. */
  async #requireUnrelatedListener(): Promise<void> {
    const record = tryOptionalCall(() => this.#readRecord());
    // A holder in another container may share this network namespace, and has no visible process.
    const evidence = record && (await this.#probeHolder(record));
    const mayBeHidden =
      record?.kernelLock === ownNamespaceId("net") &&
      evidence?.socket !== "refused" &&
      evidence?.process !== "dead";
    if (mayBeHidden || hasVisibleHolder(this.#directoryId, this.#descriptor))
      throw lockedError(this.#displayPath, undefined);
    this.#hasUnrelatedListener = true;
  }

  /** Locks the directory on macOS and Windows, using an exclusive open. */
  async #openExclusively(): Promise<void> {
    const { platform } = process;
    if (platform !== "darwin" && platform !== "win32") return;
    const { O_CREAT, O_RDWR } = fs.constants;
    const [path, flags] =
      platform === "darwin"
        ? [this.#directory, macExclusiveFlags]
        : [`${this.#lockPath}.exclusive`, windowsExclusiveFlags | O_CREAT | O_RDWR];
    const tryOpen = (): "opened" | "busy" | "unsupported" => {
      try {
        this.#open(path, flags);
        return "opened";
      } catch (error) {
        rethrowIfResourceExhausted(error);
        return hasCode(error, "EAGAIN", "EBUSY") ? "busy" : "unsupported";
      }
    };
    const result = tryOpen();
    if (result === "busy") throw await this.#lockedError();
    // A file system may ignore the exclusive flag. Rely on the lock only if a second open fails.
    if (result === "opened" && tryOpen() === "busy") {
      this.#ownRecord = { ...this.#ownRecord, kernelLock: platform };
    }
  }

  /** Opens a file descriptor, which stays open until the lock is released. */
  #open(path: string, flags: number): number {
    const descriptor = fs.openSync(path, flags);
    this.#cleanups.push(() => fs.closeSync(descriptor));
    return descriptor;
  }

  /** Listens on `path` until the lock is released. */
  async #listen(path: string): Promise<"listening" | "busy" | "unsupported"> {
    const server = net.createServer((connection) => connection.destroy()).unref();
    try {
      await new Promise<void>((resolve, reject) => {
        // This handler also absorbs later accept() errors, which do not affect the lock.
        server.on("error", reject);
        // Without `exclusive`, node:cluster workers would share the primary's socket.
        server.listen({ path, exclusive: true }, resolve);
      });
    } catch (error) {
      if (hasCode(error, "EADDRINUSE")) return "busy";
      rethrowIfResourceExhausted(error);
      return "unsupported";
    }
    // Closing the server also removes its socket file.
    this.#cleanups.push(() => new Promise((resolve) => server.close(resolve)));
    return "listening";
  }

  // Locking step 2: listen on a socket in the directory, and connect to other processes' sockets.

  /** Refers to the directory as /proc/self/fd/N, so that socket paths always fit in `sun_path`. */
  #shortenSocketDirectory(): void {
    this.#descriptor = this.#open(this.#directory, fs.constants.O_RDONLY);
    const path = `/proc/self/fd/${this.#descriptor}`;
    if (tryOptionalCall(() => fs.existsSync(path))) this.#socketDirectory = path;
  }

  /** Returns the path of socket `name`, or undefined if it is too long for a socket address. */
  #socketAddress(name: string): string | undefined {
    const path = join(this.#socketDirectory, name);
    return Buffer.byteLength(path) < socketAddressBytes ? path : undefined;
  }

  async #createLivenessSocket(): Promise<void> {
    const name = `LOCK-${this.#ownRecord.nonce}`;
    const path = this.#socketAddress(name);
    if (path === undefined || (await this.#listen(path)) !== "listening") return;
    // Let other users probe the socket: connecting requires write permission.
    if (this.#isWritableByOthers) tryOptionalCall(() => fs.chmodSync(path, 0o666));
    this.#ownRecord = { ...this.#ownRecord, livenessSocket: name };
  }

  async #probeSocket(name: string): Promise<SocketState> {
    const path = this.#socketAddress(name);
    if (name === "" || path === undefined) return "unknown";
    const socket = new net.Socket();
    try {
      await new Promise<void>((resolve, reject) => {
        socket.on("error", reject).connect({ path }, resolve);
      });
      return "listening";
    } catch (error) {
      rethrowIfResourceExhausted(error);
      // EAGAIN means that the accept backlog is full: the lock holder is alive but paused.
      if (hasCode(error, "EAGAIN")) return "listening";
      if (hasCode(error, "ENOENT")) return "missing";
      return hasCode(error, "ECONNREFUSED") ? "refused" : "unknown";
    } finally {
      socket.destroy();
    }
  }

  #otherSocketNames(): string[] {
    const names = fs.readdirSync(this.#directory).filter(isLivenessSocketName);
    return names.filter((name) => name !== this.#ownRecord.livenessSocket);
  }

  /** Returns the socket names of the other processes that hold the lock or are acquiring it. */
  async #findContenders(): Promise<string[]> {
    const names: string[] = [];
    for (const name of this.#otherSocketNames()) {
      if ((await this.#probeSocket(name)) === "listening") names.push(name);
    }
    return names;
  }

  /** Waits for competing processes to give up. Throws LOCKED on timeout or if one of them wins. */
  async #waitForContendersToGiveUp(contenders: readonly string[]): Promise<void> {
    let remaining = contenders;
    for (let poll = 0; remaining.length > 0; poll++) {
      const holder = await this.#findLiveHolder();
      if (holder !== undefined || poll === contenderPollsMax)
        throw lockedError(this.#displayPath, holder);
      await systemClock.sleep(pollIntervalMs);
      const current = await this.#findContenders();
      remaining = remaining.filter((name) => current.includes(name));
    }
  }

  async #removeStaleSockets(): Promise<void> {
    for (const name of this.#otherSocketNames()) {
      if ((await this.#probeSocket(name)) !== "refused") continue;
      for (const file of [`${name}.tmp`, name]) {
        tryOptionalCall(() => fs.unlinkSync(join(this.#directory, file)));
      }
    }
  }

  // Locking step 3: write the LOCK file, which identifies the lock holder.

  /**
   * Writes the LOCK file. On a full disk, or if an unrelated file has that name, returns false and
   * holds the lock without the file.
   */
  async #writeLockFile(): Promise<boolean> {
    const { livenessSocket, kernelLock } = this.#ownRecord;
    const isExclusive = (process.platform === "linux" ? livenessSocket : kernelLock) !== "";
    this.#cleanups.push(() => this.#retry(() => this.#removeLockFile()));
    for (let attempt = 0; attempt < takeoverAttemptsMax; attempt++) {
      const existing = await this.#retry(() => readLockFile(this.#lockPath));
      if (existing !== undefined && !isOwnLockText(existing)) {
        // Only LOCK excludes a process on another host.
        if (isExclusive && !this.#ownRecord.isRemote) return false;
        const message = `${this.#lockPath} is not a lock file of Everwrite; move it, or use another directory`;
        throw new EngineError("DIRECTORY_INVALID", message);
      }
      if (existing !== undefined) {
        await this.#throwUnlessLockIsStale(existing);
        await this.#removeStaleRecord(existing);
      }
      try {
        await this.#createRecord();
      } catch (error) {
        if (hasCode(error, "EEXIST")) continue;
        // A database on a full disk must still open, so that data can be deleted.
        if (isExclusive && hasCode(error, "ENOSPC", "EDQUOT")) return false;
        throw error;
      }
      // Another process may be replacing LOCK too. Let it finish before the caller rereads LOCK.
      if (!isExclusive) await systemClock.sleep(pollIntervalMs);
      return true;
    }
    throw lockedError(this.#displayPath, undefined, `; ${this.#lockPath} keeps changing`);
  }

  /** If the directory has moved, a LOCK at its old path belongs to another database. */
  #removeLockFile(): void {
    const directory = [this.#directory, this.#socketDirectory].find(
      (path) => fileIdSync(path) === this.#directoryId,
    );
    if (directory === undefined) return;
    const path = join(directory, "LOCK");
    if (this.#ownsLockFile(path)) fs.unlinkSync(path);
  }

  /**
   * Creates LOCK atomically by linking a complete temporary file into place, because another
   * process treats an incomplete LOCK as stale.
   */
  async #createRecord(): Promise<void> {
    try {
      await this.#retry(() =>
        fs.writeFileSync(this.#temporaryPath, encodeLockRecord(this.#ownRecord), { mode: 0o644 }),
      );
      if (this.#isWritableByOthers) tryOptionalCall(() => fs.chmodSync(this.#temporaryPath, 0o644));
      await this.#retry(() => linkOrCopy(this.#temporaryPath, this.#lockPath));
    } finally {
      await this.#retry(() => fs.rmSync(this.#temporaryPath, { force: true }));
    }
  }

  async #throwUnlessLockIsStale(text: string): Promise<void> {
    const record = decodeLockRecord(text);
    if (record === undefined) {
      const modified = fs.statSync(this.#lockPath, { throwIfNoEntry: false })?.mtimeMs ?? 0;
      const graceMs = emptyFileGraceMs - Math.max(0, systemClock.now() - modified);
      if (text === "" && graceMs > 0) await systemClock.sleep(graceMs);
      return;
    }
    if (holderLiveness(record, this.#ownRecord, await this.#probeHolder(record)) === "dead") return;
    const holder = this.#toLockHolder(record);
    const advice = `; if that process no longer uses it, remove ${this.#lockPath} and try again`;
    throw lockedError(this.#displayPath, holder, advice);
  }

  /**
   * Deletes LOCK if its content equals `stale`. Another process may replace LOCK at any time, so
   * the file is first renamed and checked again. If the content has changed, LOCK is restored.
   */
  async #removeStaleRecord(stale: string): Promise<void> {
    const renameIfStale = (): boolean => {
      if (readLockFile(this.#lockPath) !== stale) return false;
      fs.renameSync(this.#lockPath, this.#temporaryPath);
      return true;
    };
    let isStale = false;
    try {
      if (!(await this.#retry(renameIfStale))) return;
      try {
        isStale = await this.#retry(() => readLockFile(this.#temporaryPath) === stale);
      } finally {
        if (!isStale) await this.#retry(() => linkOrCopy(this.#temporaryPath, this.#lockPath));
      }
    } catch (error) {
      if (!hasCode(error, "ENOENT", "EEXIST")) throw error;
    } finally {
      await this.#retry(() => fs.rmSync(this.#temporaryPath, { force: true }));
    }
  }

  /** Waits for a busy file, but reports at once that the directory is not writable. */
  #retry<T>(operation: () => T): Promise<T> {
    const isWritable = tryOptionalCall(() => {
      fs.accessSync(this.#directory, fs.constants.W_OK);
      return true;
    });
    return retryWhileBusy(systemClock, operation, isWritable ? undefined : 0);
  }

  #readRecord(path = this.#lockPath): LockRecord | undefined {
    return decodeLockRecord(readLockFile(path) ?? "");
  }

  #ownsLockFile(path = this.#lockPath): boolean {
    return this.#readRecord(path)?.nonce === this.#ownRecord.nonce;
  }

  async #probeHolder(record: LockRecord): Promise<LivenessEvidence> {
    const socket = await this.#probeSocket(record.livenessSocket || record.socket);
    const { pids, hostname } = this.#ownRecord;
    // The holder's PID is meaningful only in its own PID namespace. Comparing namespace IDs is
    // safe, because Linux reuses an ID only after all processes in the namespace have exited.
    if (record.pids === "" ? record.hostname === hostname : record.pids === pids) {
      return { socket, process: processLiveness(record) };
    }
    const shouldSearch =
      (socket === "unknown" || socket === "missing") && pids === rootPidNamespace;
    const isInOtherNetwork = ![ownNamespaceId("net"), ""].includes(
      record.namespace || record.kernelLock,
    );
    if (!shouldSearch || !isInOtherNetwork) return { socket, process: "unknown" };
    return { socket, process: containerLiveness(record.pid, this.#directoryId) };
  }

  async #findLiveHolder(): Promise<LockHolder | undefined> {
    const record = tryOptionalCall(() => this.#readRecord());
    if (record === undefined || record.nonce === this.#ownRecord.nonce) return undefined;
    const liveness = holderLiveness(record, this.#ownRecord, await this.#probeHolder(record));
    return liveness === "alive" ? this.#toLockHolder(record) : undefined;
  }

  /** Builds the LOCKED error. Waits briefly for a LOCK file, so the error can name the holder. */
  async #lockedError(): Promise<EngineError> {
    let holder = await this.#findLiveHolder();
    for (let poll = 0; holder === undefined && poll < 2; poll++) {
      await systemClock.sleep(pollIntervalMs);
      holder = await this.#findLiveHolder();
    }
    return lockedError(this.#displayPath, holder);
  }

  #toLockHolder(record: LockRecord): LockHolder {
    const fields = ["pid", "startTime", "pids", "bootId"] as const;
    return { ...record, isSelf: fields.every((field) => record[field] === this.#ownRecord[field]) };
  }
}

function newLockRecord(directory: string): LockRecord {
  return {
    pid: process.pid,
    startTime: isProcFromOtherPidNamespace() ? "" : processStat(process.pid).startTime,
    bootId: readProc("sys/kernel/random/boot_id")?.trim() ?? "",
    pids: ownNamespaceId("pid"),
    hostname: os.hostname(),
    since: systemClock.now(),
    nonce: randomUUID(),
    kernelLock: "",
    livenessSocket: "",
    isRemote: !tryOptionalCall(() => isOnLocalFileSystem(directory)),
    namespace: "",
    socket: "",
  };
}

function isOnLocalFileSystem(realPath: string): boolean {
  // A mapped network drive resolves to a UNC path.
  if (process.platform === "win32") return !realPath.startsWith("\\\\");
  const { type } = fs.statfsSync(realPath, { bigint: true });
  if (process.platform === "linux") return localFileSystems.includes(Number(type & 0xffffffffn));
  // Other platforms have no fixed type IDs. Assume that only the root file system's type is local.
  return type === fs.statfsSync("/", { bigint: true }).type;
}

/**
 * Reads LOCK, or returns undefined if it does not exist. Throws on any other error, because an
 * unreadable file may belong to a live holder.
 */
function readLockFile(path: string): string | undefined {
  let descriptor: number;
  try {
    descriptor = fs.openSync(path, "r");
  } catch (error) {
    if (hasCode(error, "ENOENT")) return undefined;
    throw error;
  }
  try {
    const bytes = Buffer.alloc(lockFileBytesMax);
    return bytes.toString("utf8", 0, fs.readSync(descriptor, bytes, 0, lockFileBytesMax, 0));
  } finally {
    fs.closeSync(descriptor);
  }
}

/** Hard-links a file, or copies it if linking fails. Throws EEXIST if `target` exists. */
function linkOrCopy(source: string, target: string): void {
  try {
    fs.linkSync(source, target);
  } catch (error) {
    if (hasCode(error, "EEXIST")) throw error;
    fs.writeFileSync(target, fs.readFileSync(source), { flag: "wx", mode: 0o644 });
  }
}

/** Checks whether the lock holder's process is still running in this PID namespace. */
function processLiveness(record: LockRecord): Liveness {
  try {
    process.kill(record.pid, 0);
  } catch (error) {
    // Only ESRCH proves that the process is dead. EPERM means that it exists.
    if (hasCode(error, "ESRCH")) return "dead";
  }
  if (isProcFromOtherPidNamespace()) return "unknown";
  const { isZombie, startTime } = processStat(record.pid);
  const isReused = startTime !== "" && record.startTime !== "" && startTime !== record.startTime;
  return isZombie || isReused ? "dead" : "alive";
}

/** True if /proc belongs to another PID namespace. Local PIDs cannot be looked up there. */
function isProcFromOtherPidNamespace(): boolean {
  const pid = tryOptionalCall(() => fs.readlinkSync("/proc/self"));
  return pid !== undefined && Number(pid) !== process.pid;
}

function processStat(pid: number): { isZombie: boolean; startTime: string } {
  // Field 2, the command, may contain spaces. Field 3 is the state and field 22 the start time.
  const stat = readProc(`${pid}/stat`) ?? "";
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return { isZombie: fields[0] === "Z" || fields[0] === "X", startTime: fields[19] ?? "" };
}

/**
 * Checks from the host whether a lock holder in a container is alive. Used when the holder has no
 * liveness socket. Searches /proc for processes whose PID inside their container is `innerPid`. The
 * holder is alive if one of their network namespaces has the directory's abstract socket.
 */
function containerLiveness(innerPid: number, directoryId: string): Liveness {
  const ownSockets = abstractSockets("self", directoryId);
  // If PID 1 is hidden, /proc hides other users' processes (hidepid) and may hide the holder.
  if (ownSockets === undefined || !readProc("1/status")?.includes("NSpid:")) return "unknown";
  for (const pid of fs.readdirSync("/proc").filter((name) => /^\d+$/.test(name))) {
    const match = /^NSpid:.*\t(\d+)$/m.exec(readProc(`${pid}/status`) ?? "");
    if (Number(match?.[1]) !== innerPid) continue;
    const sockets = abstractSockets(pid, directoryId);
    if (sockets === undefined && !processStat(Number(pid)).isZombie) return "unknown";
    if (sockets?.some((entry) => !ownSockets.includes(entry))) return "alive";
  }
  return "dead";
}

/** True if a process in /proc has both the directory's abstract socket and the directory open. */
function hasVisibleHolder(directoryId: string, ownDescriptor: number | undefined): boolean {
  const entries = abstractSockets("self", directoryId) ?? [];
  const sockets = entries.map((entry) => `socket:[${Number.parseInt(entry, 10)}]`);
  const ownPid = tryOptionalCall(() => fs.readlinkSync("/proc/self"));
  const pids = tryOptionalCall(() => fs.readdirSync("/proc")) ?? [];
  return pids
    .filter((name) => /^\d+$/.test(name))
    .some((pid) => {
      const paths = (tryOptionalCall(() => fs.readdirSync(`/proc/${pid}/fd`)) ?? [])
        .filter((descriptor) => pid !== ownPid || Number(descriptor) !== ownDescriptor)
        .map((descriptor) => `/proc/${pid}/fd/${descriptor}`);
      return (
        paths.some((path) =>
          sockets.includes(tryOptionalCall(() => fs.readlinkSync(path)) ?? ""),
        ) && paths.some((path) => tryOptionalCall(() => fileIdSync(path)) === directoryId)
      );
    });
}

/**
 * Lists the abstract sockets that lock the directory, as seen from the network namespace of process
 * `pid`. /proc prints each zero byte of a socket name as "@".
 */
function abstractSockets(pid: string, directoryId: string): string[] | undefined {
  const table = readProc(`${pid}/net/unix`);
  if (table === undefined) return undefined;
  return table.match(new RegExp(` \\d+ @everwrite:${directoryId}@*$`, "gm")) ?? [];
}

function ownNamespaceId(kind: "net" | "pid"): string {
  return tryOptionalCall(() => fs.readlinkSync(`/proc/self/ns/${kind}`)) ?? "";
}

function readProc(path: string): string | undefined {
  return tryOptionalCall(() => fs.readFileSync(`/proc/${path}`, "latin1"));
}

/** Runs `call`. Returns undefined if it fails, for example on an unsupported platform. */
function tryOptionalCall<T>(call: () => T): T | undefined {
  try {
    return call();
  } catch (error) {
    rethrowIfResourceExhausted(error);
    return undefined;
  }
}

/** Rethrows if descriptors or memory ran out. Ignoring such an error would skip a locking step. */
function rethrowIfResourceExhausted(error: unknown): void {
  if (hasCode(error, "EMFILE", "ENFILE", "ENOMEM", "ENOBUFS")) throw error;
}
