/** Lets a test treat each client write of a `write-batch` as its own store operation. */
import type { ClientWrite, StoreOutcome, StoreWork } from "../../../src/core/events.ts";

export type SingleWrite = ClientWrite & { readonly kind: "write" };
export type TestWork = StoreWork | SingleWrite;

/** A single write reports `written` and then its commit, or one failure. */
export function runTestWork(
  store: { run(work: StoreWork, done: (outcome: StoreOutcome) => void): void },
  work: TestWork,
  done: (outcome: StoreOutcome) => void,
): void {
  if (work.kind !== "write") {
    store.run(work, done);
    return;
  }
  const batch = { kind: "write-batch", writes: [work] } as const;
  store.run(batch, (outcome) => forEachOutcome(batch, outcome, (_write, own) => done(own)));
}

const singleWrites = new WeakMap<ClientWrite, SingleWrite | "finished">();

/** Visits the outcome of each write of a batch, except the repetition of a failure. */
export function forEachOutcome(
  work: TestWork,
  outcome: StoreOutcome,
  visit: (work: TestWork, outcome: StoreOutcome) => void,
): void {
  if (work.kind !== "write-batch") {
    visit(work, outcome);
    return;
  }
  work.writes.forEach((write, index) => {
    const single = singleWrites.get(write) ?? { ...write, kind: "write" };
    if (single === "finished") return;
    const own = outcome.kind === "write-results" ? outcome.results[index]! : outcome;
    singleWrites.set(write, own.kind === "written" ? single : "finished");
    visit(single, own);
  });
}
