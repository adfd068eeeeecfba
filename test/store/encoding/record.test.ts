import { expect, test } from "vitest";
import { withOptionalFields } from "../../../src/model/versions/sibling.ts";
import { ActorTable } from "../../../src/store/encoding/actor-table.ts";
import { decodeRecord, encodeRecord } from "../../../src/store/encoding/record.ts";
import { versionsWith } from "../../core/harness/versions.ts";

const actors = new ActorTable();
const written = versionsWith("on", 1, 5_000);

const withFields = (fields) => ({
  ...written,
  siblings: [withOptionalFields(written.siblings[0], fields)],
});
const encode = (versions) => encodeRecord(versions, actors, { keepTimes: true }).slice();
const { time } = written.siblings[0];

test.each([
  ["the role of a set", {}, { role: "overwrite" }],
  [
    "a field's mark that its patch gave no TTL",
    { field: "a" },
    { field: "a", followsExpiry: true },
  ],
  ["the same mark of an increment", { role: "crdt" }, { role: "crdt", followsExpiry: true }],
  ["the same mark of a plain value", {}, { followsExpiry: true }],
  ["the time of a TTL that the write gave", { role: "crdt" }, { role: "crdt", expirySetAt: time }],
])("%s is stored, and takes no space", (_name, unmarked, marked) => {
  const record = encode(withFields(marked));
  expect(decodeRecord(record, actors).versions).toEqual(withFields(marked));
  expect(record.length).toBe(encode(withFields(unmarked)).length);
});

test.each([
  ["receipts", { ...withFields({ role: "overwrite" }), receipts: Uint8Array.of(1) }],
  ["a changed expiry time", withFields({ role: "overwrite", expirySetAt: 7 })],
])("a record with %s keeps the role of a set", (_name, versions) => {
  expect(decodeRecord(encode(versions), actors).versions).toEqual(versions);
});

test.each([
  ["receipts", { ...withFields({ followsExpiry: true }), receipts: Uint8Array.of(1) }],
  ["the role of a set", withFields({ role: "overwrite", followsExpiry: true })],
  ["a creation time", withFields({ since: time - 1, followsExpiry: true })],
])("a record with %s keeps the mark of a write without a TTL", (_name, versions) => {
  expect(decodeRecord(encode(versions), actors).versions).toEqual(versions);
});

test.each([0x00, 0x01, 0x80])("a record with the header byte %i is invalid", (header) => {
  expect(decodeRecord(Uint8Array.of(header, 0), actors).why).toContain("unknown header byte");
});

test("a record decodes from the middle of a buffer, and an error gives the offset in the record", () => {
  const record = encode(written);
  const block = new Uint8Array([9, 9, 9, ...record, 9]).subarray(1);
  const decodeFirst = (length: number) => decodeRecord(block, actors, 2, 2 + length);
  expect(decodeFirst(record.length)).toEqual(decodeRecord(record, actors));
  expect(decodeFirst(2)).toEqual({ kind: "invalid", why: expect.stringContaining("at byte 2:") });
});
