/** Transactions of a client whose clock, or whose release, differs from the cluster's. */
import { expect, test } from "vitest";
import { runInBucket } from "./scenario.ts";

test("a function reads its increment of a key that has expired only by the client's clock", () =>
  runInBucket("consistent", {}, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.set("n", 1, { ttlMs: 5_000 }));
    s.network.globals.clock.setOffset(20_000);
    const incrementThenRead = async (tx) => {
      tx.increment("n");
      return (await tx.get("n")).value;
    };
    expect(await s.settle(bucket.transaction(incrementThenRead))).toBe(2);
  }));

test("a transaction that needs protocol 7 does not fail the others of its batch", () =>
  runInBucket("consistent", { protocol: 6 }, async (s) => {
    const bucket = await s.via([1]);
    const increment = { type: "increment", key: "n" } as const;
    const expire = { type: "expire", key: "n", ttlMs: 5_000 } as const;
    const calls = [increment, increment, expire, increment].map((operation) =>
      bucket.atomic([operation]).then(
        ([{ value }]) => value,
        ({ code }) => code,
      ),
    );
    expect(await s.settle(Promise.all(calls))).toEqual([1, 2, "PROTOCOL_UNSUPPORTED", 3]);
  }));
