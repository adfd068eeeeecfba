/** Manifest fixtures: an initial state, numbered edits and hand-built files. */
import { loadHash } from "../../native-free-engine/base/hash.ts";
import { ManifestWriter, readManifest } from "../../native-free-engine/manifest/manifest.ts";
import {
  applyEdit,
  type ManifestState,
  type VersionEdit,
} from "../../native-free-engine/manifest/version.ts";
import {
  fileHeaderBytes,
  manifestMagic,
  recordHeaderBytes,
  recordTypeEdit,
  recordTypeSeal,
  writeFileHeader,
  writeRecordHeader,
} from "../../native-free-engine/wal/record.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { fakeTable, versionOf } from "./version-fixture.ts";

export const directory = "/db";
export const number = 12;
export const path = "/db/MANIFEST-000012";

export const initialManifestState: ManifestState = {
  databaseId: "00112233445566778899aabbccddeeff",
  hashSeed: 7,
  version: versionOf([], [fakeTable(3, "a", "m")]),
  nextFile: 13,
  lastSequence: 100,
  logNumber: 5,
  sealedLogs: [],
};

/**
 * Returns the `k`th version edit of a test sequence. It adds a table, removes the table that edit k
 * - 1 added, and increments every manifest counter.
 */
export function numberedEdit(k: number): VersionEdit {
  const added = [{ level: 0, table: fakeTable(100 + k, "c", "x") }];
  const removed = k > 1 ? [{ level: 0, number: 99 + k }] : [];
  return { added, removed, nextFile: 13 + k, lastSequence: 100 + k, logNumber: 5 + k };
}

export function stateAfter(edits: number): ManifestState {
  let state = initialManifestState;
  for (let k = 1; k <= edits; k++) {
    const { lastSequence = 0, logNumber = 0, nextFile = 0, ...edit } = numberedEdit(k);
    const version = applyEdit(state.version, edit);
    state = { ...state, version, lastSequence, logNumber, nextFile };
  }
  return state;
}

export async function newManifestDisk(): Promise<MemoryDisk> {
  await loadHash();
  const disk = new MemoryDisk({ journal: true });
  disk.makeDirectorySync(directory);
  return disk;
}

export function createTestManifest(disk: MemoryDisk): Promise<ManifestWriter> {
  return ManifestWriter.create(disk, directory, number, initialManifestState);
}

export function readTestManifest(disk: MemoryDisk) {
  return readManifest(disk, directory, number);
}

/**
 * Builds a manifest file from arbitrary record payloads. Adds valid checksums, and the seals that
 * mark the records as complete.
 */
export function encodeRawManifest(payloads: readonly string[]): Uint8Array {
  const file: number[] = [];
  const header = new Uint8Array(fileHeaderBytes);
  const fields = { firstSequence: 0, previousNumber: 0, previousEnd: 0 };
  writeFileHeader(header, 0, { magic: manifestMagic, number, ...fields });
  file.push(...header);
  let durableSequence = 0;
  for (const payload of payloads) {
    const text = Buffer.from(payload.padEnd(Math.ceil(payload.length / 8) * 8));
    const edit = new Uint8Array(recordHeaderBytes + text.length);
    edit.set(text, recordHeaderBytes);
    const counts = { payloadBytes: text.length, operations: 0, durableSequence };
    writeRecordHeader(edit, 0, number, { type: recordTypeEdit, ...counts }, file.length);
    file.push(...edit);
    durableSequence = file.length;
    const seal = new Uint8Array(recordHeaderBytes);
    const none = { payloadBytes: 0, operations: 0, durableSequence };
    writeRecordHeader(seal, 0, number, { type: recordTypeSeal, ...none }, file.length);
    file.push(...seal);
  }
  return Uint8Array.from(file);
}
