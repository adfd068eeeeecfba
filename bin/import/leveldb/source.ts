/**
 * Reads a LevelDB database without modifying it. LevelDB has no read-only mode: opening a database
 * rewrites its manifest and WAL. This module therefore opens a temporary checkpoint, which holds
 * copies of those files and symbolic links to the immutable tables.
 */

import { constants } from "node:fs";
import { access, copyFile, mkdir, readdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { openLocalEngine } from "../../../native-free-engine/open-local.ts";
import { messageOf } from "../../../src/errors.ts";
import { retryFileCall } from "../../../src/files/busy-files.ts";
import { CommandError } from "../../cli/exit.ts";
import { makeTempDirectory } from "../../cli/files.ts";
import {
  type LevelConstructor,
  type LevelDatabase,
  type LevelEntry,
  loadClassicLevel,
} from "./classic-level.ts";
import { parseLog, parseManifest, UnsupportedFormatError, verifyTable } from "./format.ts";

const batchEntriesMax = 1000;
const batchBytesMax = 1 << 20;
/** LevelDB's minimum. Open tables are memory-mapped, so this limits resident memory. */
const maxOpenFiles = 74;

export interface SourceListener {
  onTableVerified(done: number, total: number): void;
  /** A WAL file is corrupt or missing. Throw to stop, or return to read the remaining data. */
  onLogDamage(error: CommandError): void;
  /** The LOCK file is not writable, so a running application cannot be detected. */
  onLockUnavailable(): void;
}

export class LevelDbSource {
  readonly #path: string;
  readonly #listener: SourceListener;
  readonly #temp = makeTempDirectory();
  readonly #checkpoint = join(this.#temp.path, "checkpoint");
  readonly #databases: LevelDatabase[] = [];

  constructor(path: string, listener: SourceListener) {
    this.#path = path;
    this.#listener = listener;
    // Ctrl-C can exit the process before close() runs.
    process.once("exit", this.#temp.remove);
  }

  /** Locks and verifies the database, then returns its entries in batches, in key order. */
  async open(): Promise<AsyncIterable<LevelEntry[]>> {
    try {
      await rejectOtherDirectory(this.#path);
      const Level = loadClassicLevel();
      await this.#lock(Level);
      await this.#createCheckpoint();
      const database = new Level(this.#checkpoint, { createIfMissing: false, maxOpenFiles });
      await database.open();
      this.#databases.push(database);
      return this.#batches(database);
    } catch (error) {
      throw this.#toCommandError(error);
    }
  }

  /** Releases the lock and deletes the checkpoint. Call this even if `open` failed. */
  async close(): Promise<void> {
    for (const database of this.#databases.reverse()) await database.close();
    process.off("exit", this.#temp.remove);
    this.#temp.remove();
  }

  /** Node has no fcntl locks, so this opens an empty database that shares the source's LOCK file. */
  async #lock(Level: LevelConstructor): Promise<void> {
    const lockFile = resolve(this.#path, "LOCK");
    const directory = join(this.#temp.path, "lock");
    await mkdir(directory);
    try {
      await access(lockFile, constants.W_OK);
      await symlink(lockFile, join(directory, "LOCK"));
    } catch (error) {
      if (codeOf(error) !== "ENOENT") this.#listener.onLockUnavailable();
      return;
    }
    const database = new Level(directory);
    await database.open();
    this.#databases.push(database);
  }

  async #createCheckpoint(): Promise<void> {
    await mkdir(this.#checkpoint);
    const names = new Set(await readdir(this.#path));
    const manifestName = this.#parse("CURRENT", await this.#read("CURRENT"), parseCurrent);
    // LevelDB does not accept the CRLF of a checkout with core.autocrlf.
    await writeFile(join(this.#checkpoint, "CURRENT"), `${manifestName}\n`);
    const { tables, logNumber } = await this.#copyAndParse(manifestName, parseManifest);
    await this.#copyLogs(names, logNumber);
    // Link only live tables. LevelDB can reuse the file number of an unfinished table, and would
    // then overwrite the source's file through the link.
    for (const [index, number] of [...tables].entries()) {
      const legacyName = fileName(number, "sst");
      const name = names.has(legacyName) ? legacyName : fileName(number, "ldb");
      this.#parse(name, await this.#read(name), verifyTable);
      const [from, to] = [resolve(this.#path, name), join(this.#checkpoint, name)];
      // Windows restricts symbolic links to privileged users.
      await symlink(from, to).catch(() => retryFileCall(() => copyFile(from, to)));
      this.#listener.onTableVerified(index + 1, tables.size);
    }
  }

  async #copyLogs(names: ReadonlySet<string>, oldest: number): Promise<void> {
    const logs = [...names].filter((name) => Number(/^(\d+)\.log$/.exec(name)?.[1]) > oldest);
    if (oldest > 0) logs.unshift(fileName(oldest, "log"));
    for (const name of logs) {
      try {
        await this.#copyAndParse(name, parseLog);
      } catch (error) {
        if (!(error instanceof CommandError)) throw error;
        const hint = "restore a backup, or use --on-error skip to import without the lost writes";
        this.#listener.onLogDamage(new CommandError(error.code, error.message, { hint }));
      }
    }
  }

  async #copyAndParse<T>(name: string, parse: (file: Buffer) => T): Promise<T> {
    const file = await this.#read(name);
    await writeFile(join(this.#checkpoint, name), file);
    return this.#parse(name, file, parse);
  }

  #read(name: string): Promise<Buffer> {
    return retryFileCall(() => readFile(join(this.#path, name))).catch((error: unknown) => {
      throw codeOf(error) === "ENOENT" ? this.#damaged(`${name} is missing`) : error;
    });
  }

  #parse<T>(name: string, file: Buffer, parse: (file: Buffer) => T): T {
    try {
      return parse(file);
    } catch (error) {
      if (!(error instanceof UnsupportedFormatError)) {
        throw this.#damaged(`${name}: ${messageOf(error)}`);
      }
      const message = `${this.#path} uses ${error.message}, which classic-level cannot read`;
      const hint = "export it as NDJSON with the library that wrote it, and import that file";
      throw new CommandError("FILE", message, { hint });
    }
  }

  async *#batches(database: LevelDatabase): AsyncIterable<LevelEntry[]> {
    const encodings = { keyEncoding: "buffer", valueEncoding: "buffer" };
    const iterator = database.iterator({ ...encodings, highWaterMarkBytes: batchBytesMax });
    for (;;) {
      const batch = await iterator.nextv(batchEntriesMax).catch((error: unknown) => {
        throw this.#toCommandError(error);
      });
      if (batch.length === 0) return;
      yield batch;
    }
  }

  #toCommandError(error: unknown): CommandError {
    if (error instanceof CommandError) return error;
    // classic-level reports the reason for a failed open as the error's cause.
    const cause = error instanceof Error ? (error.cause ?? error) : error;
    if (codeOf(cause) === "LEVEL_LOCKED") {
      const message = `the LevelDB database ${this.#path} is locked by another process`;
      return new CommandError("SOURCE_LOCKED", message);
    }
    if (codeOf(cause) === "LEVEL_CORRUPTION") return this.#damaged(messageOf(cause));
    return new CommandError("FILE", `cannot import ${this.#path}: ${messageOf(cause)}`, { cause });
  }

  #damaged(problem: string): CommandError {
    const message = `the LevelDB database ${this.#path} is damaged: ${problem}`;
    return new CommandError("SOURCE_DAMAGED", message);
  }
}

/** Throws FILE if the directory has no LevelDB files, or is an Everwrite database. */
async function rejectOtherDirectory(path: string): Promise<void> {
  const names = await readdir(path);
  if (!names.some((name) => /^(CURRENT|MANIFEST-\d+|\d+\.ldb)$/.test(name))) {
    throw new CommandError("FILE", `${path} is a directory, but not a LevelDB database`, {
      hint: "pass a file, or the directory that contains LevelDB's CURRENT and MANIFEST files",
    });
  }
  // Everwrite uses the same file names, so only the engine can tell the two formats apart.
  const options = { readOnly: true, createIfMissing: false, workers: false };
  const engine = await openLocalEngine(path, options).catch(() => undefined);
  if (engine === undefined) return;
  await engine.close();
  throw new CommandError("FILE", `${path} is an Everwrite database, not a LevelDB database`, {
    hint: 'pipe "kvctl --db DIR export" into "kvctl import -"',
  });
}

function parseCurrent(file: Buffer): string {
  const name = /^(MANIFEST-\d+)\r?\n$/.exec(file.toString())?.[1];
  if (name === undefined) throw new Error("the file does not name a manifest");
  return name;
}

function fileName(number: number, extension: string): string {
  return `${String(number).padStart(6, "0")}.${extension}`;
}

function codeOf(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : undefined;
}
