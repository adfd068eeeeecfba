/** Counts the outcomes of calls, and runs the light reader. */
import { setTimeout as sleep } from "node:timers/promises";
import { LatencyHistogram } from "../../lib/latency.ts";
import type { Row, RowClient } from "./clients.ts";

export interface Outcomes {
  readonly succeeded: number;
  /** Failed with `applied: "no"`. */
  readonly no: number;
  /** Failed in any other way. */
  readonly maybe: number;
  /** From the first call until the last outcome. */
  readonly seconds: number;
  /** The count and the first message of each error code. */
  readonly errors: readonly string[];
}

export interface ReaderFigures extends Outcomes {
  readonly p99Ms: number;
}

export const readerKeys = Array.from({ length: 16 }, (_, i) => `reader-${i}`);
const readIntervalMs = 20;

export class OutcomeCounter {
  readonly #startedAt = performance.now();
  readonly #counts = { succeeded: 0, no: 0, maybe: 0 };
  readonly #errors = new Map<string, { count: number; readonly text: string }>();

  readonly onSuccess = (): void => {
    this.#counts.succeeded += 1;
  };

  readonly onFailure = (error: { message: string; code?: string; applied?: string }): void => {
    const { message, code, applied } = error;
    this.#counts[applied === "no" ? "no" : "maybe"] += 1;
    const kind = `${code ?? message}, applied ${applied ?? "unknown"}`;
    const entry = this.#errors.get(kind);
    if (entry !== undefined) entry.count += 1;
    else this.#errors.set(kind, { count: 1, text: code ? `${kind}: ${message}` : kind });
  };

  /** A read succeeds only if it returns its row. */
  read(client: RowClient, id: string): Promise<void> {
    return client.get(id).then(({ value }) => {
      if ((value as Row | undefined)?.id === id) this.onSuccess();
      else this.onFailure({ message: "the row is missing or wrong", applied: "no" });
    }, this.onFailure);
  }

  outcomes(): Outcomes {
    return {
      ...this.#counts,
      seconds: (performance.now() - this.#startedAt) / 1000,
      errors: [...this.#errors.values()].map(({ count, text }) => `${count} × ${text}`),
    };
  }
}

/** Reads at a fixed rate until `load` settles. Latency counts from each read's scheduled start. */
export async function readDuring(
  client: RowClient,
  load: Promise<unknown>,
): Promise<ReaderFigures> {
  const counter = new OutcomeCounter();
  const latency = new LatencyHistogram();
  const reads: Promise<void>[] = [];
  let endedAt = Number.POSITIVE_INFINITY;
  const end = (): void => {
    endedAt = performance.now();
  };
  load.then(end, end);
  for (let dueAt = performance.now(); dueAt <= endedAt; dueAt += readIntervalMs) {
    const waitMs = dueAt - performance.now();
    if (waitMs > 0) await sleep(Math.ceil(waitMs));
    const read = counter.read(client, readerKeys[reads.length % readerKeys.length]!);
    reads.push(read.then(() => latency.record(performance.now() - dueAt)));
  }
  await Promise.all(reads);
  return { ...counter.outcomes(), p99Ms: latency.percentiles().p99Ms };
}
