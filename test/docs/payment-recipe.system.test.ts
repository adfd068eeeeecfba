/** Runs the payment recipe of the manual in the simulator, through a lost commit or a lost reply. */
import { expect, test } from "vitest";
import {
  coordinator,
  runTransactions,
  steps,
} from "../simulator/consistent/transaction-scenario.ts";
import { importModuleOf } from "./page-modules.ts";

const { pay } = await importModuleOf("docs/transactions.md", "pay.ts");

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
      // Either the commit is lost, or its reply.
      cluster.intercept = isApplied
        ? (_from, _to, message) =>
            message.kind === "forward-reply" &&
            message.result.kind === "step" &&
            message.result.outcome === "committed"
        : steps("commit");
      const paid = pay(bucket, from, to, amount);
      await cluster.run(300);
      cluster.crash(coordinator, 1);
      cluster.intercept = () => false;
      await cluster.restart(coordinator);
      expect(await cluster.settle(paid)).toBe(true);
      expect(await cluster.settle(pay(bucket, from, to, 61))).toBe(false);
      const balances = await cluster.settle(bucket.getMany([from, to]));
      expect(balances.map(({ value }) => value)).toEqual([100 - amount, amount]);
    }),
);
