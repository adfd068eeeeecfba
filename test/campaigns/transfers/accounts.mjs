/** Transfers among accounts, and audits: read-only transactions that add up all accounts. */
import { setTimeout as sleep } from "node:timers/promises";
import { randomBelow } from "../linearizability/history.mjs";

export const accounts = Array.from({ length: 20 }, (_, i) => `account-${i}`);
const initialBalance = 1_000;
export const expectedSum = accounts.length * initialBalance;
const retryMs = 100;
/** An audit locks every account, so audits without a pause would leave little time for transfers. */
const auditPauseMs = 500;

export async function openAccounts(bucket) {
  const value = `${initialBalance}`;
  await bucket.atomic(accounts.map((key) => ({ type: "set", key, value, ifAbsent: true })));
}

export function sumOf(entries) {
  return entries.reduce((sum, { value }) => sum + Number(value), 0);
}

export class AccountLoad {
  /** Every error other than a false condition. */
  failures = [];
  /** The results of the audits that saw another sum. */
  wrongAudits = [];
  /** For each kind of transaction: `{ outcomes, latenciesMs }`, with the latencies of successes. */
  #statistics = new Map();
  #pending = new Set();
  #isStopping = false;
  #callers;

  /** Takes bucket handles with the utf8 encoding. The auditors take turns. */
  constructor({ transferrers, auditors }) {
    this.#callers = [
      ...transferrers.map((bucket) => this.#repeat(() => this.#transfer(bucket))),
      this.#repeat(() => this.#audit(auditors[randomBelow(auditors.length)])),
    ];
  }

  async stop() {
    this.#isStopping = true;
    await Promise.all(this.#callers);
  }

  /** Resolves when the transactions that are running now have ended. */
  async settle() {
    await Promise.all(this.#pending);
  }

  /** Counts the transactions of a kind that had the outcome, or any outcome. */
  count(kind, outcome) {
    const outcomes = this.#statistics.get(kind)?.outcomes ?? {};
    if (outcome !== undefined) return outcomes[outcome] ?? 0;
    return Object.values(outcomes).reduce((sum, count) => sum + count, 0);
  }

  /** Returns one line for each kind of transaction. */
  describe() {
    return [...this.#statistics].map(([kind, { outcomes, latenciesMs }]) => {
      const sorted = Float64Array.from(latenciesMs).sort();
      const at = (share) => Math.round(sorted[Math.ceil(share * sorted.length) - 1]);
      const counts = Object.entries(outcomes).map(([outcome, count]) => `${count} ${outcome}`);
      return `${kind}: ${counts.join(", ")}; p50 ${at(0.5)} ms, p99 ${at(0.99)} ms, max ${at(1)} ms`;
    });
  }

  async #repeat(operation) {
    while (!this.#isStopping) {
      const running = operation();
      this.#pending.add(running);
      await running;
      this.#pending.delete(running);
    }
  }

  async #transfer(bucket) {
    const from = randomBelow(accounts.length);
    const to = (from + 1 + randomBelow(accounts.length - 1)) % accounts.length;
    const amount = 1 + randomBelow(100);
    const changes = [
      { key: accounts[from], by: -amount },
      { key: accounts[to], by: amount },
    ];
    if (randomBelow(2) === 0) {
      const increments = changes.map((change) => ({ type: "increment", ...change }));
      await this.#run("transfer by increments", bucket, increments);
      return;
    }
    const gets = changes.map(({ key }) => ({ type: "get", key }));
    const read = await this.#run("read of two accounts", bucket, gets);
    if (read === undefined) return;
    const sets = changes.map(({ key, by }, i) => {
      const { value, version } = read[i];
      return { type: "set", key, value: `${Number(value) + by}`, ifVersion: version };
    });
    await this.#run("transfer with ifVersion", bucket, sets);
  }

  async #audit(bucket) {
    const gets = accounts.map((key) => ({ type: "get", key }));
    const read = await this.#run("audit", bucket, gets);
    if (read !== undefined && sumOf(read) !== expectedSum) this.wrongAudits.push(read);
    await sleep(auditPauseMs);
  }

  /** Returns undefined after an error. */
  async #run(kind, bucket, operations) {
    if (!this.#statistics.has(kind)) this.#statistics.set(kind, { outcomes: {}, latenciesMs: [] });
    const { outcomes, latenciesMs } = this.#statistics.get(kind);
    const count = (outcome) => {
      outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
    };
    const startedAt = performance.now();
    try {
      const results = await bucket.atomic(operations);
      count("ok");
      latenciesMs.push(performance.now() - startedAt);
      return results;
    } catch ({ code, applied, message }) {
      count(applied === "no" ? code : `${code} (${applied})`);
      if (code === "PRECONDITION_FAILED") return undefined;
      this.failures.push(`${kind}: ${code} applied=${applied}: ${message}`);
      await sleep(retryMs);
      return undefined;
    }
  }
}
