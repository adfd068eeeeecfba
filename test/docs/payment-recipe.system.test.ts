/** Runs the payment recipe of the manual in the simulator, through a lost commit or a lost reply. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { beforeAll, expect, test } from "vitest";
import type { Bucket } from "../../src/client/api.ts";
import {
  coordinator,
  runTransactions,
  steps,
} from "../simulator/consistent/transaction-scenario.ts";

type Bank = Pick<Bucket<number>, "atomic">;
let pay: (bank: Bank, from: string, to: string, amount: number) => Promise<boolean>;

beforeAll(async () => {
  const page = readFileSync(new URL("../../docs/transactions.md", import.meta.url), "utf8");
  const source = /```ts\n(\/\/ pay\.ts\n.*?)```/s.exec(page)![1]!;
  const errors = fileURLToPath(new URL("../../src/errors.ts", import.meta.url));
  const directory = mkdtempSync(join(tmpdir(), "everwrite-recipe-"));
  writeFileSync(join(directory, "pay.ts"), source.replace('"everwrite"', JSON.stringify(errors)));
  ({ pay } = await import(join(directory, "pay.ts")).finally(() =>
    rmSync(directory, { recursive: true }),
  ));
});

test.each([
  { isApplied: true, amount: 40 },
  { isApplied: true, amount: 100 },
  { isApplied: false, amount: 40 },
])(
  "a payment of $amount applies once after a coordinator crash (committed: $isApplied)",
  ({ isApplied, amount }) =>
    runTransactions(async ({ cluster, network, names }) => {
      const [from = "", to = ""] = names.map((name) => name.slice("locks/".length));
      const client = await network.connect({ routing: "any" }, [coordinator]);
      const bucket = client.bucket<number>("locks", { valueEncoding: "json" });
      await cluster.settle(bucket.set(from, 100));
      const outcomes: string[] = [];
      const bank: Bank = {
        atomic: ((operations) => {
          const call = bucket.atomic(operations);
          if (operations.some(({ type }) => type === "increment"))
            call.then(
              () => outcomes.push("yes"),
              ({ applied }) => outcomes.push(applied),
            );
          return call;
        }) as Bank["atomic"],
      };
      // Either the commit is lost, or its reply.
      cluster.intercept = isApplied
        ? (_from, _to, message) =>
            message.kind === "forward-reply" &&
            message.result.kind === "step" &&
            message.result.outcome === "committed"
        : steps("commit");
      const paid = pay(bank, from, to, amount);
      await cluster.run(300);
      cluster.crash(coordinator, 1);
      cluster.intercept = () => false;
      await cluster.restart(coordinator);
      expect(await cluster.settle(paid)).toBe(true);
      expect(await cluster.settle(pay(bank, from, to, 61))).toBe(false);
      expect(outcomes).toEqual(["yes"]);
      const balances = await cluster.settle(bucket.getMany([from, to]));
      expect(balances.map(({ value }) => value)).toEqual([100 - amount, amount]);
    }),
);
