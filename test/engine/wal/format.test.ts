/** Checks the WAL example in the format documentation byte for byte. */
import { beforeAll, expect, test } from "vitest";
import { kindExpiring, kindTombstone, kindValue } from "../../../native-free-engine/base/cursor.ts";
import { hash32, loadHash } from "../../../native-free-engine/base/hash.ts";
import { newLookupResult } from "../../../native-free-engine/base/lookup-result.ts";
import { Memtable } from "../../../native-free-engine/memtable/memtable.ts";
import { forEachOperation } from "../../../native-free-engine/wal/operation.ts";
import {
  recordTypeGroup,
  recordTypeSeal,
  writeRecordHeader,
} from "../../../native-free-engine/wal/record.ts";
import { replayLogs } from "../../../native-free-engine/wal/replay.ts";
import { WalWriter } from "../../../native-free-engine/wal/writer.ts";
import { bytesInPage, hex } from "../../support/format-page.ts";
import { newDisk, text } from "../table-fixture.ts";

const number = 34;
const path = "/db/000034.log";
const identity = { logNumber: number, firstSequence: 4096, hashSeed: 7 };

type Write = readonly [kind: number, key: string, value: string, expiry: number];

const first: readonly Write[] = [
  [kindValue, "cart", "milk", 0],
  [kindTombstone, "cat", "", 0],
];
const second: readonly Write[] = [
  [kindExpiring, "dog", "rex", 1_700_000_000_000],
  [kindValue, "cart", "eggs", 0],
];

beforeAll(loadHash);

test("the writer produces the documented WAL", () => {
  const disk = newDisk();
  const previous = { number: 31, end: 1016 };
  const memtable = new Memtable({
    ...identity,
    previous,
    bytesMax: 4096,
    allocatesFullSize: false,
  });
  writeGroup(memtable, first, 4096);
  writeGroup(memtable, second, 4096 + 0x80);
  finishRecord(memtable, memtable.beginRecord(), {
    type: recordTypeSeal,
    operations: 0,
    durable: 4096 + 0x80,
  });
  const log = new WalWriter(disk, "/db", "000034.log");
  log.writeSync(memtable.arena, memtable.end, false);
  expect(hex(bytesInPage("log-34"))).toBe(hex(disk.bytesOf(path)));
});

test("replay decodes the documented WAL", () => {
  const disk = newDisk();
  disk.replace(path, bytesInPage("log-34"));
  const { logs, nextSequence, droppedBytes } = replayLogs({
    disk,
    directory: "/db",
    numbers: [number],
    oldestNeeded: number,
    sealed: [],
    nextSequence: 4096,
  });
  const [log] = logs;
  if (log === undefined) throw new Error("no log was read");
  expect(log).toMatchObject({ records: 3, operations: 4, firstSequence: 4096 });
  expect([nextSequence, droppedBytes]).toEqual([4096 + log.end, 0]);
  const offsets: number[] = [];
  forEachOperation(log.arena, log.end, (at) => offsets.push(at));
  expect(offsets).toEqual([0x58, 0x6c, 0x98, 0xb4]);
  const memtable = Memtable.fromLog(identity, log);
  const found = newLookupResult();
  const valueAt = (key: string, limit: number) => {
    const hash = hash32(text(key), 0, key.length, identity.hashSeed);
    expect(memtable.find(text(key), key.length, hash, limit, found)).toBe(true);
    return Buffer.from(found.bytes).toString("latin1", found.at, found.at + found.length);
  };
  expect(valueAt("cart", log.end)).toBe("eggs");
  expect(valueAt("cart", 0xb4)).toBe("milk");
  expect(valueAt("dog", log.end)).toBe("rex");
  expect(found).toMatchObject({ kind: kindExpiring, expiry: 1_700_000_000_000 });
});

function writeGroup(memtable: Memtable, writes: readonly Write[], durable: number): void {
  const at = memtable.beginRecord();
  for (const [kind, key, value, expiry] of writes) {
    memtable.index(memtable.encode(kind, key, value, expiry));
  }
  finishRecord(memtable, at, { type: recordTypeGroup, operations: writes.length, durable });
}

function finishRecord(
  memtable: Memtable,
  at: number,
  fields: { readonly type: number; readonly operations: number; readonly durable: number },
): void {
  const { type, operations, durable: durableSequence } = fields;
  const payloadBytes = memtable.endRecord(at);
  writeRecordHeader(memtable.arena, at, number, {
    type,
    operations,
    payloadBytes,
    durableSequence,
  });
}
