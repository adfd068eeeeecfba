import { expect, test } from "vitest";
import { keyOf } from "../../src/core/base/key.ts";
import { RecordLog } from "../../src/store/record-log.ts";

test("returns only a key's own records, newest first, also if keys share a slot", () => {
  const log = new RecordLog();
  const keys = Array.from({ length: 2_000 }, (_, i) =>
    keyOf(`b${i % 2}`, Buffer.from(`${i >> 1}`)),
  );
  keys.push({ ...keys[0], bytes: Buffer.from("same hash") });
  for (const age of ["old", "new"])
    for (const [i, key] of keys.entries()) log.append(key, Buffer.from(`${age} ${i}`));
  const found = keys.map((key) => [...log.recordsOf(key)].join());
  expect(found).toEqual(keys.map((_, i) => `new ${i},old ${i}`));
  expect([...log.recordsOf(keyOf("b0", Buffer.from("absent")))]).toEqual([]);
});

test("a cleared log returns only later records", () => {
  const log = new RecordLog();
  const key = keyOf("b", Buffer.from("k"));
  log.append(key, Buffer.from("old"));
  log.clear();
  log.append(key, Buffer.from("new"));
  expect([...log.recordsOf(key)].join()).toBe("new");
});
