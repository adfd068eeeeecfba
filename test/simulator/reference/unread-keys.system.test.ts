/** Writes that could not read their key. Each result is one that some order of the calls explains. */
import { describe, expect, test } from "vitest";
import { protocolVersionMin } from "../../../src/core/base/protocol-version.ts";
import { fromSiblings, gSet } from "../../../src/index.ts";
import { fiveNodes, runOnTwoSides, type TwoSides } from "./two-sides.ts";

const hourMs = 3_600_000;
const previousProtocol = { ...fiveNodes, protocol: protocolVersionMin };

/** The key's TTL in whole minutes, or Infinity. */
const minutesLeft = async (s: TwoSides, key: string) =>
  Math.round((await s.call(s.a.bucket.ttl(key))) / 60_000);

const addItem = (bucket, key, item, options = {}) =>
  bucket.update(key, (values) => gSet.encode(gSet.add(fromSiblings(gSet, values), item)), {
    valueEncoding: "view",
    ...options,
  });

const mergingWrites = [
  {
    name: "patch",
    write: (bucket, key, item, options) => bucket.patch(key, { [item]: 1 }, options),
  },
  { name: "increment", write: (bucket, key, _item, options) => bucket.increment(key, 1, options) },
  { name: "update of a G-Set", write: addItem },
];

describe.each(mergingWrites)("a $name without a TTL", ({ write }) => {
  test("keeps the key's TTL although it reaches no owner", () =>
    runOnTwoSides("siblings", fiveNodes, async (s) => {
      const key = s.findKey({ hasOwnerOnB: false });
      await s.call(write(s.a.bucket, key, "book", { ttlMs: hourMs }));
      await s.split();
      await s.call(write(s.b.bucket, key, "pen"));
      await s.call(write(s.b.bucket, key, "lamp"));
      await s.heal();
      expect(await minutesLeft(s, key)).toBe(60);
      await s.call(write(s.b.bucket, key, "cup"));
      expect(await minutesLeft(s, key)).toBe(60);
    }));

  test("keeps a TTL that the other side gives meanwhile", () =>
    runOnTwoSides("siblings", fiveNodes, async (s) => {
      const key = s.findKey({ hasOwnerOnB: true });
      await s.call(write(s.a.bucket, key, "book"));
      await s.split();
      await s.call(write(s.a.bucket, key, "lamp", { ttlMs: hourMs }));
      await s.call(write(s.b.bucket, key, "pen"));
      await s.heal();
      expect(await minutesLeft(s, key)).toBe(60);
    }));

  test("does not apply the bucket's TTL to a permanent key that it could not read", () =>
    runOnTwoSides("siblings", fiveNodes, async (s) => {
      const key = s.findKey({ hasOwnerOnB: false });
      await s.call(write(s.a.bucket, key, "book"));
      await s.cluster.admin(1, "bucket-set", { name: "siblings", ttlMs: hourMs });
      await s.cluster.run(2_000);
      await s.split();
      await s.call(write(s.b.bucket, key, "pen"));
      expect(await s.call(s.b.bucket.ttl(key))).toBeLessThanOrEqual(hourMs);
      await s.heal();
      expect(await minutesLeft(s, key)).toBe(Infinity);
    }));
});

describe("a write without a TTL that reaches no owner", () => {
  const expectMinutes = (minutes, topology, onA, onB) =>
    runOnTwoSides("siblings", topology, async (s) => {
      const key = s.findKey({ hasOwnerOnB: false });
      await s.call(onA(s.a.bucket, key));
      await s.split();
      await s.call(onB(s.b.bucket, key));
      await s.heal();
      expect(await minutesLeft(s, key)).toBe(minutes);
      await s.cluster.switchProtocol();
      expect(await minutesLeft(s, key)).toBe(minutes);
    });
  const setObject = (bucket, key) => bucket.set(key, { book: 1 }, { ttlMs: hourMs });
  const patchObject = (bucket, key) => bucket.patch(key, { pen: 1 });
  const openWindow = (bucket, key) => bucket.increment(key, 1, { initialTtlMs: hourMs });

  test("keeps the TTL of an object that set wrote", () =>
    expectMinutes(60, fiveNodes, setObject, patchObject));

  test("does not replace the initial TTL of a counter by its own", () =>
    expectMinutes(60, fiveNodes, openWindow, (bucket, key) =>
      bucket.increment(key, 1, { initialTtlMs: 2 * hourMs }),
    ));

  test("keeps the TTL of a counter if it is a modify", () =>
    expectMinutes(60, fiveNodes, openWindow, (bucket, key) =>
      bucket.modify(key, (count = 0) => count + 1),
    ));

  test("keeps the TTL of a G-Set if it is a modify", () =>
    expectMinutes(
      60,
      fiveNodes,
      (bucket, key) => addItem(bucket, key, "book", { ttlMs: hourMs }),
      (bucket, key) =>
        bucket.modify(key, () => gSet.encode(gSet.add(gSet.empty, "pen")), {
          valueEncoding: "view",
        }),
    ));

  test("leaves the key permanent at the previous protocol, and after the switch", () =>
    expectMinutes(Infinity, previousProtocol, setObject, patchObject));

  test("keeps a TTL that was stored at the previous protocol", () =>
    runOnTwoSides("siblings", previousProtocol, async (s) => {
      const key = s.findKey({ hasOwnerOnB: false });
      await s.call(s.a.bucket.patch(key, { book: 1 }, { initialTtlMs: hourMs }));
      await s.cluster.switchProtocol();
      await s.split();
      await s.call(patchObject(s.b.bucket, key));
      await s.heal();
      expect(await minutesLeft(s, key)).toBe(60);
    }));
});
