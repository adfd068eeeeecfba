/** Checks the manifest and CURRENT examples in the format documentation byte for byte. */
import { expect, test } from "vitest";
import { locationSeed } from "../../../native-free-engine/base/hash.ts";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import {
  ManifestWriter,
  readCurrent,
  readManifest,
  switchCurrent,
} from "../../../native-free-engine/manifest/manifest.ts";
import {
  applyEdit,
  type ManifestState,
  type VersionEdit,
} from "../../../native-free-engine/manifest/version.ts";
import { formatVersion } from "../../../native-free-engine/wal/record.ts";
import { bytesInPage, hex } from "../../support/format-page.ts";
import { directory, newManifestDisk } from "../manifest-fixture.ts";
import { fakeTable, versionOf } from "../version-fixture.ts";

const number = 12;
const path = "/db/MANIFEST-000012";

const state: ManifestState = {
  databaseId: "00112233445566778899aabbccddeeff",
  hashSeed: 7,
  version: versionOf([], [fakeTable(3, "ant", "dog")]),
  nextFile: 13,
  lastSequence: 4096,
  logNumber: 11,
  sealedLogs: [],
};

const edit: VersionEdit = {
  nextFile: 15,
  logNumber: 14,
  lastSequence: 8192,
  added: [{ level: 0, table: fakeTable(13, "cat", "emu", { tombstones: 1 }) }],
  removed: [],
};

test("the writer produces the documented manifest", async () => {
  const disk = await newManifestDisk();
  const writer = await ManifestWriter.create(disk, directory, number, state);
  await writer.append(edit);
  await writer.finish();
  expect(hex(bytesInPage("manifest-12"))).toBe(hex(disk.bytesOf(path)));
});

test("the reader decodes the documented manifest", async () => {
  const disk = await newManifestDisk();
  disk.replace(path, bytesInPage("manifest-12"));
  const { nextFile = 0, logNumber = 0, lastSequence = 0 } = edit;
  const version = applyEdit(state.version, edit);
  const after = { ...state, version, nextFile, logNumber, lastSequence };
  expect(readManifest(disk, directory, number)).toEqual({
    kind: "ok",
    state: after,
    tornBytes: 0,
  });
});

test("CURRENT is written and read as documented", async () => {
  const disk = await newManifestDisk();
  await switchCurrent(disk, directory, number, systemClock);
  expect(hex(bytesInPage("current"))).toBe(hex(disk.bytesOf("/db/CURRENT")));
  disk.replace("/db/CURRENT", bytesInPage("current"));
  expect(readCurrent(disk, directory)).toEqual({ kind: "ok", number });
});

test("the format version and checksum seeds match the documentation", () => {
  expect(formatVersion).toBe(1);
  const documentedSeed = (file: number, offset: number) => {
    const high = BigInt(Math.floor(offset / 2 ** 32));
    const mixed = (BigInt(file) * 0x9e3779b1n) ^ (BigInt(offset) * 0x85ebca77n) ^ high;
    return Number(mixed & 0xffffffffn);
  };
  for (const offset of [0, 64, 0x7fffffff, 0x80000000, 2 ** 32 + 8, 2 ** 40]) {
    expect(locationSeed(12, offset)).toBe(documentedSeed(12, offset));
  }
});
