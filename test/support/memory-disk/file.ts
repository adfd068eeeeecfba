/**
 * An open file of a `MemoryDisk`. Calls pass through fault injection before they reach the inode.
 * An asynchronous sync covers only the writes made before it was called.
 */
import type { DiskFile } from "../../../native-free-engine/env/disk.ts";
import { type FaultInjector, systemError } from "./faults.ts";
import type { Inode } from "./inode.ts";

/** Schedules `run` asynchronously and resolves with its result. */
export type Schedule = <T>(run: () => T, kind?: "sync") => Promise<T>;

export interface MemoryFileDeps {
  readonly faults: FaultInjector;
  readonly schedule: Schedule;
  freeBytes(): number;
  onClose(): void;
  /** Advances the clock by the read latency. */
  delayReadSync(): void;
  /** Resolves after the read latency, if one is set. */
  delayRead(): Promise<void> | undefined;
}

export class MemoryFile implements DiskFile {
  readonly #name: string;
  readonly #isWritable: boolean;
  readonly #inode: Inode;
  readonly #disk: MemoryFileDeps;
  #isClosed = false;

  constructor(name: string, isWritable: boolean, inode: Inode, disk: MemoryFileDeps) {
    this.#name = name;
    this.#isWritable = isWritable;
    this.#inode = inode;
    this.#disk = disk;
  }

  readSync(target: Uint8Array, at: number, length: number, position: number): number {
    this.#assertUsable("read");
    this.#disk.delayReadSync();
    return this.#read(target, at, length, position);
  }

  async read(target: Uint8Array, at: number, length: number, position: number): Promise<number> {
    this.#assertUsable("read");
    await this.#disk.delayRead();
    return this.#disk.schedule(() => this.#read(target, at, length, position));
  }

  writeSync(source: Uint8Array, at: number, length: number, position: number): number {
    this.#assertUsable("write");
    return this.#write(source, at, length, position);
  }

  async write(source: Uint8Array, at: number, length: number, position: number): Promise<number> {
    this.#assertUsable("write");
    return this.#disk.schedule(() => this.#write(source, at, length, position));
  }

  syncSync(): void {
    this.#assertUsable("fdatasync");
    this.#sync(this.#inode.mark());
  }

  async sync(): Promise<void> {
    this.#assertUsable("fdatasync");
    const mark = this.#inode.mark();
    await this.#disk.schedule(() => this.#sync(mark), "sync");
  }

  bytesSync(): number {
    this.#assertUsable("fstat");
    return this.#inode.size;
  }

  closeSync(): void {
    if (!this.#isClosed) this.#disk.onClose();
    this.#isClosed = true;
  }

  #read(target: Uint8Array, at: number, length: number, position: number): number {
    this.#disk.faults.admitRead(this.#name);
    assertWithin(target, at, length);
    return this.#inode.read(target, at, length, position);
  }

  #write(source: Uint8Array, at: number, length: number, position: number): number {
    if (!this.#isWritable) throw systemError("EBADF", "write", this.#name);
    assertWithin(source, at, length);
    const room = this.#writableBytes(position, length);
    const { bytes, error } = this.#disk.faults.admitWrite(this.#name, position, length, room);
    this.#inode.write(source, at, bytes, position);
    if (error !== undefined) throw error;
    return bytes;
  }

  #sync(mark: number): void {
    const { faults } = this.#disk;
    const error = faults.admit("sync", this.#name);
    if (error === undefined) {
      this.#inode.sync(mark);
      return;
    }
    if (!faults.hasCrashed) this.#inode.failSync(mark);
    throw error;
  }

  /** Returns how many bytes of the write fit within the disk's capacity. */
  #writableBytes(position: number, length: number): number {
    const growth = position + length - this.#inode.size;
    return growth <= 0
      ? length
      : Math.max(0, length - Math.max(0, growth - this.#disk.freeBytes()));
  }

  #assertUsable(syscall: string): void {
    this.#disk.faults.assertNotCrashed();
    if (this.#isClosed) throw systemError("EBADF", syscall, this.#name);
  }
}

function assertWithin(bytes: Uint8Array, at: number, length: number): void {
  if (at >= 0 && length >= 0 && at + length <= bytes.length) return;
  throw new RangeError(`range ${at}+${length} is outside a buffer of ${bytes.length} bytes`);
}
