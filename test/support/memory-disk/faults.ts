/**
 * Counts `MemoryDisk` operations and injects scheduled faults. A test first runs a script without
 * faults to count the operations. It then reruns the script for each combination of operation and
 * fault.
 */

/**
 * Injectable faults:
 * - `crash`: power fails before the operation; every later call throws `DiskCrashed`.
 * - `EIO`: the operation fails. Data covered by a failed sync never becomes durable.
 * - `ENOSPC`: a multi-byte write is cut short, and the next operation that needs space fails.
 *   A sync can also fail, because many file systems delay allocation until then.
 * - `short`: a write stores half its bytes; other operations are unaffected.
 * - `-sticky`: later operations fail too. A full disk can still sync and remove files.
 */
export type Fault = "crash" | "EIO" | "EIO-sticky" | "ENOSPC" | "ENOSPC-sticky" | "short";

export type ReadFault = "crash" | "EIO" | "EIO-sticky";

/** Operations that modify the disk. Listing files and reading sizes are not counted. */
export type DiskOperationKind =
  | "create"
  | "write"
  | "sync"
  | "rename"
  | "link"
  | "remove"
  | "removeDirectory"
  | "makeDirectory"
  | "syncDirectory";

/** The number of bytes to write, and the error to throw afterwards. */
export interface WriteAllowance {
  readonly bytes: number;
  readonly error: Error | undefined;
}

/** Thrown after a simulated power failure. `MemoryDisk.crash` returns the surviving state. */
export class DiskCrashed extends Error {
  override readonly name = "DiskCrashed";
}

interface ScheduledFault {
  readonly fault: Fault;
  readonly torn: number;
}

export class FaultInjector {
  operations = 0;
  reads = 0;
  readonly journal: string[] = [];
  readonly #keepsJournal: boolean;
  readonly #watch: (() => void) | undefined;
  readonly #plans = new Map<number, ScheduledFault>();
  readonly #readPlans = new Map<number, ReadFault>();
  #crashedAt: string | undefined;
  #isBroken = false;
  #cannotRead = false;
  #isFull = false;
  /**
   * Set after an ENOSPC fault cuts a write short. The next operation that needs space then fails.
   */
  #isNextFull = false;

  constructor(keepsJournal: boolean, watch: (() => void) | undefined) {
    this.#keepsJournal = keepsJournal;
    this.#watch = watch;
  }

  get hasCrashed(): boolean {
    return this.#crashedAt !== undefined;
  }

  plan(operation: number, fault: Fault, torn: number): void {
    this.#plans.set(operation, { fault, torn });
  }

  planRead(read: number, fault: ReadFault): void {
    this.#readPlans.set(read, fault);
  }

  /** Clears all faults except a crash that has already happened. */
  heal(): void {
    this.#plans.clear();
    this.#readPlans.clear();
    this.#isBroken = false;
    this.#cannotRead = false;
    this.#isFull = false;
    this.#isNextFull = false;
  }

  assertNotCrashed(): void {
    if (this.#crashedAt !== undefined) throw new DiskCrashed(this.#crashedAt);
  }

  /** Counts an operation and returns its injected error, if any. */
  admit(kind: DiskOperationKind, path: string): Error | undefined {
    const plan = this.#count(kind, path);
    if (plan?.fault === "crash") return this.#crash(kind, path);
    const failed = this.#persistentError(kind, path);
    if (failed !== undefined || plan === undefined) return failed;
    switch (plan.fault) {
      case "EIO-sticky":
        this.#isBroken = true;
        return systemError("EIO", kind, path);
      case "EIO":
        return systemError("EIO", kind, path);
      case "ENOSPC-sticky":
        this.#isFull = true;
        return canLackSpace(kind) ? systemError("ENOSPC", kind, path) : undefined;
      case "ENOSPC":
        return canLackSpace(kind) ? systemError("ENOSPC", kind, path) : undefined;
      default:
        return undefined;
    }
  }

  /**
   * Counts a write of `length` bytes, of which `availableBytes` fit on the disk. Returns how many
   * bytes to write and the error to throw, if any.
   */
  admitWrite(
    path: string,
    position: number,
    length: number,
    availableBytes: number,
  ): WriteAllowance {
    const plan = this.#count("write", `${path} ${position}+${length}`);
    if (plan?.fault === "crash") {
      const bytes = Math.floor(length * plan.torn);
      return { bytes, error: this.#crash("write", `${path} ${position}+${length}`) };
    }
    const failed = this.#persistentError("write", path);
    if (failed !== undefined) return { bytes: 0, error: failed };
    if (plan?.fault === "EIO" || plan?.fault === "EIO-sticky") {
      this.#isBroken = plan.fault === "EIO-sticky";
      return { bytes: 0, error: systemError("EIO", "write", path) };
    }
    if (availableBytes <= 0 && length > 0)
      return { bytes: 0, error: systemError("ENOSPC", "write", path) };
    if (plan?.fault === "ENOSPC" || plan?.fault === "ENOSPC-sticky") {
      this.#isFull = plan.fault === "ENOSPC-sticky";
      if (length <= 1) return { bytes: 0, error: systemError("ENOSPC", "write", path) };
      this.#isNextFull = true;
      return { bytes: Math.min(length >> 1, availableBytes), error: undefined };
    }
    const bytes = plan?.fault === "short" ? Math.max(1, length >> 1) : length;
    return { bytes: Math.min(bytes, length, availableBytes), error: undefined };
  }

  /** Counts a read and throws its injected error, if any. */
  admitRead(path: string): void {
    this.assertNotCrashed();
    this.reads += 1;
    const fault = this.#readPlans.get(this.reads);
    if (fault === "crash") {
      this.#crashedAt = `crash at read ${this.reads}: read ${path}`;
      this.assertNotCrashed();
    }
    if (fault === "EIO-sticky") this.#cannotRead = true;
    if (fault === "EIO" || this.#cannotRead) throw systemError("EIO", "read", path);
  }

  #count(kind: DiskOperationKind, detail: string): ScheduledFault | undefined {
    this.assertNotCrashed();
    this.#watch?.();
    this.operations += 1;
    if (this.#keepsJournal) this.journal.push(`${kind} ${detail}`);
    return this.#plans.get(this.operations);
  }

  #crash(kind: DiskOperationKind, detail: string): DiskCrashed {
    this.#crashedAt = `crash at operation ${this.operations}: ${kind} ${detail}`;
    return new DiskCrashed(this.#crashedAt);
  }

  #persistentError(kind: DiskOperationKind, path: string): Error | undefined {
    if (this.#isBroken) return systemError("EIO", kind, path);
    if (!needsSpace(kind)) return undefined;
    const isFull = this.#isFull || this.#isNextFull;
    this.#isNextFull = false;
    return isFull ? systemError("ENOSPC", kind, path) : undefined;
  }
}

function needsSpace(kind: DiskOperationKind): boolean {
  return (
    kind === "write" ||
    kind === "create" ||
    kind === "link" ||
    kind === "rename" ||
    kind === "makeDirectory"
  );
}

function canLackSpace(kind: DiskOperationKind): boolean {
  return needsSpace(kind) || kind === "sync" || kind === "syncDirectory";
}

const errnoMessages: Record<string, string> = {
  EBADF: "file is closed",
  EEXIST: "file already exists",
  EIO: "i/o error",
  EISDIR: "illegal operation on a directory",
  ENOENT: "no such file or directory",
  ENOSPC: "no space left on device",
  ENOTDIR: "not a directory",
  ENOTEMPTY: "directory not empty",
};

/** Builds an error with the same fields as a Node.js system error. */
export function systemError(code: string, syscall: string, path: string): NodeJS.ErrnoException {
  const message = `${code}: ${errnoMessages[code] ?? "failed"}, ${syscall} '${path}'`;
  return Object.assign(new Error(message), { code, syscall, path });
}
