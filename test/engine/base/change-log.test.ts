import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ChangeLog, changeKinds } from "../../../native-free-engine/base/change-log.ts";

const anyKey = fc.string({
  unit: fc.constantFrom("a", "b", "\xff", "\0"),
  maxLength: 300,
  size: "max",
});

test("a read returns every later key, or a gap once the log has wrapped", async () => {
  const property = fc.property(fc.array(anyKey, { maxLength: 30 }), (keys) => {
    const log = new ChangeLog(256, 7);
    for (const key of keys) log.append(key);
    for (let at = 0; at <= keys.length; at++) {
      const later = keys.slice(at);
      const fits = later.length <= 4 && later.join("").length <= 256;
      const unique = [...new Set(later)];
      const kinds = unique.map(() => changeKinds.removal);
      const page = { keys: unique, kinds, position: 7 + keys.length, hasMore: false };
      expect(log.read(7 + at, { prefix: "" })).toEqual(fits ? page : undefined);
    }
    expect(log.read(8 + keys.length, { prefix: "" })).toBeUndefined();
  });
  await fc.assert(property);
});

test("the default size keeps 100,000 keys of 64 bytes in a bucket with the longest name", () => {
  const log = new ChangeLog(16 << 20);
  for (let i = 0; i < 100_000; i++) log.append("x".repeat(64 + 1 + 64));
  expect(log.first).toBe(0);
});

test("a waiter wakes once, at the first key that it selects", async () => {
  const log = new ChangeLog(1024);
  const woken: string[] = [];
  log.wait({ prefix: "ab" }, (at) => woken.push(`prefix ${at}`));
  log.wait({ keys: new Set(["a", "b"]) }, (at) => woken.push(`keys ${at}`));
  const end = log.wait({ prefix: "z" }, (at) => woken.push(`ended ${at}`));
  for (const key of ["c", "abc", "b", "ab", "a"]) log.append(key);
  await Promise.resolve();
  end();
  log.append("z");
  await Promise.resolve();
  expect(woken).toEqual(["prefix 1", "keys 2", "ended 5"]);
});

test("a page has the highest kind of each key's changes", () => {
  const log = new ChangeLog(1024);
  const { value, expiringValue, removal } = changeKinds;
  for (const kind of [value, removal, value]) log.append("deleted", kind);
  for (const kind of [expiringValue, value]) log.append("expiring", kind);
  expect(log.read(0, { prefix: "" })?.kinds).toEqual([removal, expiringValue]);
  expect(log.read(2, { prefix: "" })?.kinds).toEqual([value, expiringValue]);
});
