/**
 * Detects that another process has written to a database. Every write appends to a WAL or creates one.
 * File sizes and times cannot show an append: a WAL is preallocated, and times are coarse. So the
 * detector compares the bytes after each WAL's last record.
 */
import { compare } from "../base/bytes.ts";
import { parseFileName, pathIn } from "../base/file-names.ts";
import { type Disk, readFullySync, sectorBytes } from "../env/disk.ts";
import { fileHeaderBytes, readRecord, recordHeaderBytes } from "../wal/record.ts";
import { loadLog } from "../wal/replay.ts";

/** A file's size, and the part of it that changes first. */
interface Sample {
  readonly name: string;
  readonly fileBytes: number;
  readonly offset: number;
  readonly bytes: Uint8Array;
}

/**
 * Returns a function that reports whether the database has changed since this call. After an I/O
 * error, such as a file that a writer has just deleted, it reports a change.
 */
export function changeDetector(disk: Disk, directory: string): () => boolean {
  const list = (): string[] =>
    disk
      .listSync(directory)
      .filter((name) => ["log", "manifest"].includes(parseFileName(name).kind));
  const isUnchanged = ({ name, fileBytes, offset, bytes }: Sample): boolean => {
    const current = readSample(disk, directory, name, offset, bytes.length);
    return current.fileBytes === fileBytes && compare(current.bytes, bytes) === 0;
  };
  let samples: Sample[];
  try {
    samples = list().map((name) => firstSample(disk, directory, name));
  } catch {
    return () => true;
  }
  const names = samples.map(({ name }) => name).join();
  return () => {
    try {
      // List last: a writer may create a WAL and delete an older one between the two steps.
      return !samples.every(isUnchanged) || list().join() !== names;
    } catch {
      return true;
    }
  };
}

function firstSample(disk: Disk, directory: string, name: string): Sample {
  const { kind, number } = parseFileName(name);
  // The start of a manifest has the database ID, which tells a replaced directory from the original.
  if (kind === "manifest") return readSample(disk, directory, name, 0, sectorBytes);
  const { arena, bytes: fileBytes, header } = loadLog(disk, directory, number);
  const sample = (offset: number, end: number): Sample => {
    const bytes = Uint8Array.from(arena.subarray(offset, Math.min(end, fileBytes)));
    return { name, fileBytes, offset, bytes };
  };
  if (header.kind !== "header") return sample(0, fileHeaderBytes);
  for (let at = fileHeaderBytes; ;) {
    const record = readRecord(arena, at, fileBytes, number);
    if (record.kind === "end") return sample(at, at + recordHeaderBytes);
    // A writer may be in the middle of this record, so any of its bytes may change next.
    if (record.kind === "unreadable") return sample(at, fileBytes);
    at = record.next;
  }
}

function readSample(
  disk: Disk,
  directory: string,
  name: string,
  offset: number,
  length: number,
): Sample {
  const file = disk.openSync(pathIn(directory, name), "read");
  try {
    const buffer = new Uint8Array(length);
    const bytes = buffer.subarray(0, readFullySync(file, buffer, 0, length, offset));
    return { name, fileBytes: file.bytesSync(), offset, bytes };
  } finally {
    file.closeSync();
  }
}
