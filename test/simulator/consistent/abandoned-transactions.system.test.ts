/** A transaction whose caller has given up does not undo that caller's next write. */
import { describe, expect, test } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import { callerOf } from "../../../src/server/auth/authorization.ts";
import { checkedOperations } from "../../../src/server/requests/atomic-operations.ts";
import { Operations } from "../../../src/server/requests/operations.ts";
import { grant } from "../client/client-network.ts";
import {
  coordinator,
  runTransactions,
  steps,
  type TransactionScenario,
} from "./transaction-scenario.ts";

const laterWrites: Record<string, (bucket: Bucket<string>) => Promise<unknown>> = {
  set: (bucket) => bucket.set("user", "new"),
  put: (bucket) => bucket.put("user", "new"),
  setMany: (bucket) => bucket.setMany([["user", "new"]]),
  atomic: (bucket) => bucket.atomic([{ type: "set", key: "user", value: "new" }]),
  delete: (bucket) => bucket.delete("user"),
  deleteMany: (bucket) => bucket.deleteMany(["user"]),
};

const isResolve = (message) => message.command?.update?.kind === "resolve";

/** Delays the lock of the primary by `delayMs`, so that `user` stays free meanwhile. */
async function prepare(s: TransactionScenario, delayMs = 400, { holdsResolve = true } = {}) {
  const client = await s.network.connect({ routing: "any" }, [coordinator]);
  const bucket = client.bucket("locks", { valueEncoding: "utf8" });
  await s.cluster.settle(bucket.set("user", "first"));
  await s.cluster.run(500);
  let lockCount = 0;
  s.cluster.timeline.after(
    delayMs,
    s.hold(
      (...sent) =>
        (holdsResolve && isResolve(sent[2])) || (steps("lock")(...sent) && ++lockCount === 1),
    ),
  );
  const keys = [s.names[0].slice("locks/".length), "user"];
  return { client, bucket, sets: keys.map((key) => ({ type: "set", key, value: "old" }) as const) };
}

function abortSoon({ cluster }: TransactionScenario): { signal: AbortSignal } {
  const controller = new AbortController();
  cluster.timeline.after(1, () => controller.abort());
  return { signal: controller.signal };
}

async function finalValue(s: TransactionScenario): Promise<string | undefined> {
  await s.cluster.run(2_000);
  return (await s.cluster.settle((await s.connect()).get("user"))).value;
}

describe.each(["aborted", "timed-out"])("after the client's %s transaction", (how) => {
  test.each(Object.keys(laterWrites))("its next %s wins", (method) =>
    runTransactions(async (s) => {
      const { bucket, sets } = await prepare(s);
      if (how === "timed-out") s.network.holdRequests(coordinator, 310);
      const call = bucket.atomic(sets, how === "aborted" ? abortSoon(s) : { timeoutMs: 300 });
      await expect(s.cluster.settle(call)).rejects.toMatchObject({ applied: "maybe" });
      await s.cluster.settle(laterWrites[method]!(bucket));
      expect(await finalValue(s)).toBe(method.startsWith("delete") ? undefined : "new");
    }),
  );
});

test("an aborted transaction delays only writes of its keys, each until its own timeout", () =>
  runTransactions(async (s) => {
    const { bucket, sets } = await prepare(s, 900);
    await s.cluster.settle(bucket.atomic(sets, abortSoon(s)).catch(() => {}));
    const options = { timeoutMs: 200 };
    await s.cluster.settle(bucket.set("other", "1", options));
    expect((await s.cluster.settle(bucket.get("user", options))).value).toBe("first");
    await expect(s.cluster.settle(bucket.set("user", "new", options))).rejects.toMatchObject({
      code: "OVERLOADED",
      applied: "no",
      message: expect.stringContaining("aborted"),
    });
    expect(await finalValue(s)).not.toBe("new");
  }));

test("an aborted transaction is cancelled while its first lock is delayed", () =>
  runTransactions(async (s) => {
    const { bucket, sets } = await prepare(s, 900, { holdsResolve: false });
    await s.cluster.settle(bucket.atomic(sets, abortSoon(s)).catch(() => {}));
    await s.cluster.settle(bucket.set("user", "new", { timeoutMs: 200 }));
    expect(await finalValue(s)).toBe("new");
    expect((await s.cluster.settle(bucket.get(sets[0].key))).value).not.toBe("old");
  }));

test.each(Object.keys(laterWrites))(
  "a transaction whose connection has closed does not undo a later %s",
  (method) =>
    runTransactions(async (s) => {
      const other = await s.connect();
      const { client, bucket, sets } = await prepare(s);
      const call = bucket.atomic(sets).catch(() => {});
      await s.cluster.run(20);
      await s.cluster.settle(Promise.all([client.close(), call]));
      await s.cluster.settle(laterWrites[method]!(other));
      expect(await finalValue(s)).toBe(method.startsWith("delete") ? undefined : "new");
    }),
);

test.each([
  { closes: "later", isWritten: true, value: "new" },
  { closes: "later", isWritten: false, value: "old" },
  { closes: "with its request", isWritten: true, value: "old" },
  { closes: "soon", isWritten: true, value: "old" },
  { closes: "never", isWritten: true, value: "old" },
])(
  "an HTTP caller that closes $closes leaves the $value value (key written: $isWritten)",
  ({ closes, isWritten, value }) =>
    runTransactions(async (s) => {
      const { bucket, sets } = await prepare(s);
      const http = new Operations(
        s.network.requestServiceOf(coordinator)!,
        callerOf(grant.principal, "client"),
      );
      const decoded = checkedOperations("locks", sets, (one) => ({
        type: "set",
        key: Buffer.from(one.key),
        value: Buffer.from(one.value),
      }));
      let isClosed = closes === "with its request";
      const outcome = http
        .atomic(decoded, () => isClosed, {})
        .then(
          () => "yes",
          (error) => error.applied,
        );
      await s.cluster.run(closes === "soon" ? 5 : 120);
      isClosed = closes !== "never";
      if (isWritten) await s.cluster.settle(bucket.set("user", "new"));
      expect(await finalValue(s)).toBe(value);
      expect(await outcome).toBe(value === "old" ? "yes" : "no");
    }),
);
