/** Evaluates a batch of Redis updates for the key's leader: at once, or in a thread if it may be slow. */
import { assert } from "../../../native-free-engine/base/assert.ts";
import { toBinary } from "../base/binary.ts";
import type { Failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { Evaluator, EvaluatorInput, Step, Steps } from "../updates/evaluator.ts";
import { needsThread, type RedisJob, type RedisOutcome, runJob } from "./run.ts";

/** Never calls `done` synchronously. */
type RunInThread = (job: RedisJob, done: (outcome: RedisOutcome, now: Millis) => void) => void;

export function redisEvaluator(random: Random, runInThread: RunInThread): Evaluator {
  return {
    evaluate(input, done) {
      const refusals = input.updates.map((_, index) => input.refusalOf(index, false));
      const job = jobOf(input, refusals, random.below(2 ** 32));
      if (!needsThread(job)) return stepsOf(job, runJob(job), refusals);
      runInThread(job, (outcome, now) => done(stepsOf(job, outcome, refusals), now));
      return undefined;
    },
  };
}

type Refusals = readonly (Failed | undefined)[];

function jobOf(input: EvaluatorInput, refusals: Refusals, seed: number): RedisJob {
  const { key, state, revision, now, bucketTtlMs } = input;
  const updates = input.updates.map((update, index) => {
    assert(update?.kind === "redis", "a batch has one evaluator");
    return refusals[index] === undefined ? update : { ...update, transactions: [] };
  });
  return {
    key: toBinary(key.bytes),
    value: state.values[0],
    expiresAt: state.expiresAt,
    revision,
    now: Math.floor(now),
    bucketTtlMs,
    seed,
    updates,
  };
}

function stepsOf({ updates }: RedisJob, outcome: RedisOutcome, refusals: Refusals): Steps {
  const { value, expiresAt = 0 } = outcome.written ?? {};
  // Only the last write of the batch is stored, so each can have the final value.
  const final = { values: value === undefined ? [] : [value], expiresAt };
  return outcome.results.map(({ replies, isChanged }, index): Step | Failed => {
    const reports = updates[index]!.transactions.length === 0 ? "revision" : "nothing";
    const written = isChanged ? final : undefined;
    return refusals[index] ?? { kind: "step", written, reports, replies };
  });
}
