/**
 * The file SUMMARY holds bytes that the caller derived from the data, such as a node's Merkle trees.
 * Not part of the public API. A clean close writes it, and only the next open can read it.
 *
 * The file names the state that it describes: the database, the oldest WAL, the end of the newest
 * WAL, and the live files. Every open for writing starts a new WAL, so the state no longer matches
 * after any other program has opened the database, including releases that ignore the file.
 *
 * Layout: a u32 checksum of the rest, the SHA-256 hash of the state, then the caller's bytes.
 */
import { createHash } from "node:crypto";
import { asBuffer, compare, readU32, writeU32 } from "../base/bytes.ts";
import { pathIn } from "../base/file-names.ts";
import { checksum } from "../base/hash.ts";
import type { Clock } from "../env/clock.ts";
import {
  type Disk,
  type FixedFile,
  findOwnName,
  readWholeFile,
  replaceFixedFile,
  tryRemove,
} from "../env/disk.ts";
import { briefWaitMs } from "../env/retries.ts";
import { liveFiles, type ManifestState } from "../manifest/version.ts";

const checksumBytes = 4;
const headerBytes = checksumBytes + 32;

const file: FixedFile = {
  name: "SUMMARY",
  // The file has no magic bytes. A node's summary starts with a u32 length and a JSON object.
  isOwn: (start) =>
    asBuffer(start)
      .toString("latin1", headerBytes + 4)
      .startsWith('{"version":'),
};

/** Key of the engine's `SummaryFile`. A symbol keeps it out of the engine's public names. */
export const summaryFile = Symbol("summaryFile");

export interface HasSummaryFile {
  readonly [summaryFile]: SummaryFile;
}

export function summaryFileOf(engine: object): SummaryFile {
  return (engine as HasSummaryFile)[summaryFile];
}

export interface ClosedState extends Pick<ManifestState, "databaseId" | "logNumber" | "version"> {
  /** The sequence number after the last WAL record. */
  readonly nextSequence: number;
}

interface SummaryFileDeps {
  readonly clock: Clock;
  readonly disk: Disk;
  readonly directory: string;
  /** The bytes that callers have written since the engine was opened. */
  userBytes(): number;
}

export class SummaryFile {
  readonly #deps: SummaryFileDeps;
  /** The state that recovery found. Undefined once the file may no longer be read. */
  #recoveredState: ClosedState | undefined;
  #unsaved: { readonly summary: Uint8Array; readonly userBytes: number } | undefined;

  constructor(deps: SummaryFileDeps, recoveredState: ClosedState) {
    this.#deps = deps;
    this.#recoveredState = recoveredState;
  }

  /**
   * Deletes the file, and returns its summary if that describes the data as it was at open. Call
   * before writing any key that the summary depends on.
   */
  take(): Uint8Array | undefined {
    const { disk, directory } = this.#deps;
    const state = this.#recoveredState;
    this.#recoveredState = undefined;
    let path: string;
    let bytes: Uint8Array;
    try {
      path = pathIn(directory, findOwnName(disk, directory, file));
      if (!disk.existsSync(path)) return undefined;
      bytes = readWholeFile(disk, path);
    } catch {
      // The caller derives the summary from the data again.
      return undefined;
    }
    tryRemove(disk, path);
    if (state === undefined || bytes.length < headerBytes) return undefined;
    if (readU32(bytes, 0) !== checksumOf(bytes)) return undefined;
    const isCurrent = compare(bytes.subarray(checksumBytes, headerBytes), hashOf(state)) === 0;
    return isCurrent ? bytes.subarray(headerBytes) : undefined;
  }

  /** Saves `summary` when the engine closes, unless another write precedes the close. */
  saveOnClose(summary: Uint8Array): void {
    this.#unsaved = { summary, userBytes: this.#deps.userBytes() };
  }

  /** Call when the data changes without a write, as it does when a file is damaged. */
  invalidate(): void {
    this.#recoveredState = undefined;
    this.#unsaved = undefined;
  }

  /** Called by the engine once `state` is durable. Never rejects: the file is optional. */
  async onClosed(state: ClosedState): Promise<void> {
    const { userBytes } = this.#deps;
    if (this.#unsaved?.userBytes !== userBytes()) return;
    const bytes = new Uint8Array(headerBytes + this.#unsaved.summary.length);
    bytes.set(hashOf(state), checksumBytes);
    bytes.set(this.#unsaved.summary, headerBytes);
    writeU32(bytes, 0, checksumOf(bytes));
    await replaceFixedFile(this.#deps, file, bytes, briefWaitMs).catch(() => {});
  }
}

function checksumOf(bytes: Uint8Array): number {
  return checksum(bytes, checksumBytes, bytes.length - checksumBytes, 0);
}

function hashOf({ databaseId, logNumber, nextSequence, version }: ClosedState): Uint8Array {
  const files = liveFiles(version).map(({ name, bytes }) => `${name} ${bytes}`);
  const lines = [databaseId, logNumber, nextSequence, ...files.sort()];
  return createHash("sha256").update(lines.join("\n")).digest();
}
