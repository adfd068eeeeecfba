/** Transfers amounts among accounts in transactions, and checks that every read sees the same sum. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Bucket } from "../../../src/client/api.ts";
import { isClusterError } from "../../../src/errors.ts";

export interface TransferResult {
  readonly transfers: number;
  /** The sum that each read of all accounts saw. The last read follows the transfers. */
  readonly sums: readonly number[];
  readonly balances: ReadonlyMap<string, string>;
}

const accounts = Array.from({ length: 5 }, (_, i) => `account/${i}`);
const initialBalance = 1_000;
export const expectedSum = accounts.length * initialBalance;
const callers = 4;
const failurePauseMs = 100;

/** Calls `work` after the first transfer, and continues until each caller has made one after it. */
export async function transferDuring(
  bucket: Bucket,
  work: () => Promise<void>,
): Promise<TransferResult> {
  const sums: number[] = [];
  let [transfers, isDone] = [0, false];
  const read = async (): Promise<Map<string, string>> => {
    const gets = accounts.map((key) => ({ type: "get", key }) as const);
    const results = await bucket.atomic(gets, { valueEncoding: "utf8" });
    sums.push(results.reduce((sum, { value }) => sum + Number(value), 0));
    return new Map(results.map(({ value }, i) => [accounts[i]!, `${value}`]));
  };
  const transfer = async (): Promise<void> => {
    const by = 1 + Math.floor(Math.random() * 100);
    await bucket.atomic([
      { type: "increment", key: anyAccount(), by: -by },
      { type: "increment", key: anyAccount(), by },
    ]);
    transfers += 1;
  };
  const repeat = async (step: () => Promise<unknown>): Promise<void> => {
    for (let isLast = false; !isLast;) {
      isLast = isDone;
      await step().catch((error: unknown) => {
        if (!isClusterError(error)) throw error;
        return sleep(failurePauseMs);
      });
    }
  };
  await bucket.atomic(accounts.map((key) => ({ type: "increment", key, by: initialBalance })));
  await transfer();
  const loops = [repeat(read), ...Array.from({ length: callers }, () => repeat(transfer))];
  const finish = (): void => {
    isDone = true;
  };
  await Promise.all([work().finally(finish), ...loops]);
  return { transfers, sums, balances: await read() };
}

function anyAccount(): string {
  return accounts[Math.floor(Math.random() * accounts.length)]!;
}
