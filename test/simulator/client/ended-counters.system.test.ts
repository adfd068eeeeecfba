/** A key whose counter has ended keeps concurrent integers as siblings, as any other key does. */
import { describe, expect, test } from "vitest";
import { runInBucket } from "./scenario.ts";

const endings = {
  delete: (_, bucket) => bucket.delete("k"),
  async "other value"(s, bucket) {
    await bucket.set("k", "text", { ttlMs: 100 });
    await s.cluster.pause(300);
  },
  async "expiry after a set"(s, bucket) {
    await bucket.set("k", 5, { ttlMs: 100 });
    await s.cluster.pause(300);
  },
  async expiry(s, bucket) {
    await bucket.expire("k", 100);
    await s.cluster.pause(300);
  },
  async "dropped bucket"(s, _bucket, client) {
    await client.dropBucket(s.kind);
    await client.createBucket(s.kind);
  },
};

const firstWrites = {
  set: (bucket, options) => bucket.set("k", 16, options),
  async put(bucket, options) {
    const { context } = await bucket.get("k");
    await bucket.put("k", 16, { ...options, context });
  },
  "put without a context": (bucket, options) => bucket.put("k", 16, options),
  modify: (bucket, options) => bucket.modify("k", () => 16, options),
  "second set": async (bucket, options) => {
    await bucket.set("k", 1);
    await bucket.set("k", 16, options);
  },
};

function withCounter(body) {
  return runInBucket("siblings", {}, async (s) => {
    const client = await s.network.connect({ routing: "any" }, [1]);
    const bucket = client.bucket(s.kind, { valueEncoding: "json" });
    const values = async () => (await bucket.get("k")).values.toSorted((a, b) => a - b);
    await s.settle(bucket.increment("k"));
    await s.settle(body({ s, client, bucket, values }));
  });
}

describe.each(Object.keys(endings))("after a counter's %s", (ending) => {
  test.each(Object.keys(firstWrites))("a %s stays beside later puts until it expires", (write) =>
    withCounter(async ({ s, client, bucket, values }) => {
      await endings[ending](s, bucket, client);
      await firstWrites[write](bucket, { ttlMs: 1_000 });
      await bucket.put("k", 64);
      await bucket.put("k", 256);
      expect(await values()).toEqual([16, 64, 256]);
      await s.cluster.pause(1_500);
      expect(await values()).toEqual([64, 256]);
      expect(await bucket.increment("k")).toBe(257);
    }),
  );

  test.each([[[]], [[9]]])("siblings that are imported over %j keep their expiry times", (puts) =>
    withCounter(async ({ s, client, bucket, values }) => {
      await endings[ending](s, bucket, client);
      for (const value of puts) await bucket.put("k", value);
      const context = puts.length > 0 ? (await bucket.get("k")).context : undefined;
      const siblings = [{ value: 1, expiresAt: Date.now() + 1_000 }, { value: 2 }];
      await bucket.putSiblings("k", siblings, { context });
      expect(await values()).toEqual([1, 2]);
      await s.cluster.pause(1_500);
      expect(await values()).toEqual([2]);
      await bucket.put("k", 3);
      expect(await values()).toEqual([2, 3]);
    }),
  );

  test("an increment makes the key a counter again", () =>
    withCounter(async ({ s, client, bucket, values }) => {
      await endings[ending](s, bucket, client);
      await bucket.set("k", 4);
      expect(await bucket.increment("k")).toBe(5);
      await bucket.set("k", 8);
      await bucket.set("k", 16);
      await bucket.put("k", 64);
      expect(await values()).toEqual([64]);
    }));
});

test("text that replaces a counter ends it, although the text has no TTL", () =>
  withCounter(async ({ s, bucket, values }) => {
    await bucket.set("k", "text");
    await bucket.set("k", 16, { ttlMs: 1_000 });
    await bucket.put("k", 64);
    expect(await values()).toEqual([16, 64]);
    await s.cluster.pause(1_500);
    expect(await values()).toEqual([64]);
  }));
