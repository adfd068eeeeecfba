/**
 * Runs the commands that the core has admitted (core/consistent/executions.ts): those of other processes, of
 * HTTP and of Redis, and the calls of this thread that could not run at once. The core times them out.
 *
 * An execution runs at once unless an earlier one holds one of its keys. If it must wait, it holds its own
 * keys meanwhile, and then runs again from its start. It waits for a slow read, for a script in a thread, for
 * the search of a log's last entry, and after a batch has reached its limit on work.
 */

import type { Execution, ExecutorTask, KeyExecution } from "../core/base/execution.ts";
import { Receipts } from "../core/consistent/receipts.ts";
import {
  applyBatch,
  type BatchOptions,
  batchUpdateOf,
  evaluatorInputOf,
} from "../core/consistent/register.ts";
import { groupRefusal, isCompleteStep } from "../core/consistent/write-groups.ts";
import { LateCheck } from "../core/requests/late-writes.ts";
import { EntrySearches } from "../core/transactions/entry-searches.ts";
import type { Evaluation } from "../core/transactions/group-evaluation.ts";
import { evaluateOperations } from "../core/transactions/operations.ts";
import { Transaction } from "../core/transactions/transaction.ts";
import { type Failed, overloaded } from "../model/base/failure.ts";
import type { Millis } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { Random } from "../model/base/random.ts";
import { retryMs } from "../model/base/timeouts.ts";
import { type Evaluator, type Steps, valueEvaluator } from "../model/updates/evaluator.ts";
import type { Entry, Versions } from "../model/versions/versions.ts";
import {
  type CommandOf,
  isReadOnly,
  isResolve,
  type Result,
  type ResultOf,
} from "../protocol/commands.ts";
import type { Commit } from "../protocol/local-calls.ts";
import { type RunInThread, redisEvaluator, redisTransactionEvaluator } from "../redis/evaluator.ts";
import type { RedisJob, RedisOutcome } from "../redis/run.ts";
import { Holds } from "./holds.ts";
import { type KeyAccess, MustWait } from "./key-access.ts";
import { runTransaction } from "./transactions.ts";

export interface CommandsDeps {
  readonly clock: { now(): Millis };
  readonly random: Random;
  readonly batchWorkBytesMax: number | undefined;
  /** Runs scripts in a thread. Never rejects. */
  evaluate(job: RedisJob): Promise<RedisOutcome>;
  /** Resolves in a later turn of the event loop. */
  yieldTurn(): Promise<void>;
  /** Starts a run. Returns undefined if the bucket is not served. Throws `MustWait` or an error of the store. */
  access(bucket: string): KeyAccess | undefined;
  hasLogIds(): boolean;
  /** Lists the keys with values, including those of all earlier writes. */
  list(command: CommandOf<"range">, done: (result: ResultOf<"page"> | Failed) => void): void;
  failureOf(error: unknown): Failed;
}

/** Receives undefined for a task that the executor has not applied, and no longer serves. */
export type Report = (task: ExecutorTask, result: Result | undefined) => void;

interface TaskOutcome {
  readonly task: ExecutorTask;
  readonly result: Result;
  readonly hasWritten: boolean;
}

/** A read that depends on a failed write runs again, at most this many times. */
const rerunsMax = 3;
/** Commands yield the event loop after this time. */
const sliceMs = 5;

class Job {
  readonly execution: Execution;
  readonly report: Report;
  readonly keys: readonly Key[];
  /** The tasks that have not run. */
  tasks: readonly ExecutorTask[];
  readonly rerunCount: number;
  readonly transaction: Transaction | undefined;
  /** The most tasks of a key's batch that share one write. */
  batchSizeMax = Number.POSITIVE_INFINITY;
  /** Ends the wait for a log's search. */
  onSearched: ((failure?: Failed) => void) | undefined;
  /** What threads have computed, by the first task, and the versions from which they did. */
  evaluations: Map<ExecutorTask, { readonly input: string; readonly output: unknown }> | undefined;

  constructor(
    now: Millis,
    execution: Execution,
    report: Report,
    tasks: readonly ExecutorTask[] = execution.tasks,
    rerunCount = 0,
  ) {
    const { command } = tasks[0]!;
    this.execution = execution;
    this.report = report;
    this.tasks = tasks;
    this.rerunCount = rerunCount;
    if (command.kind === "atomic") {
      const onFailure = (result: Result): void => this.onSearched?.(result as Failed);
      this.transaction = new Transaction(now, 0, command, onFailure);
      this.keys = [...this.transaction.keys.values()];
    } else if (execution.kind === "batch") this.keys = [command.key];
    else this.keys = tasks.map((task) => task.command.key);
  }
}

export class Commands {
  readonly #deps: CommandsDeps;
  readonly #holds = new Holds<Job>();
  /** The jobs that hold their keys, and wait only for their turn. Oldest first. */
  readonly #backlog = new Set<Job>();
  #isRunningBacklog = false;
  readonly #searches: EntrySearches;
  readonly #searchingJobs = new WeakMap<Transaction, Job>();
  readonly #values: Evaluator;
  readonly #redis: Evaluator;
  readonly #evaluateRedis: ReturnType<typeof redisTransactionEvaluator>;

  constructor(deps: CommandsDeps) {
    const { clock, random } = deps;
    const runInThread: RunInThread = (job, done) =>
      void deps.evaluate(job).then((outcome) => done(outcome, clock.now()));
    this.#deps = deps;
    this.#values = valueEvaluator(deps.batchWorkBytesMax);
    this.#redis = redisEvaluator(random, runInThread);
    this.#evaluateRedis = redisTransactionEvaluator(random, runInThread);
    this.#searches = new EntrySearches({
      now: () => clock.now(),
      list: deps.list,
      requeue: (member) => this.#searchingJobs.get(member)?.onSearched?.(),
    });
  }

  /** True while a command that waits has the key. */
  holds(key: Key): boolean {
    return this.#holds.has(key);
  }

  /** Reports each task once, possibly synchronously, unless it has been answered before it runs. */
  submit(executions: readonly Execution[], report: Report): void {
    const { clock } = this.#deps;
    const startedAt = clock.now();
    let now = startedAt;
    for (const execution of executions) {
      const job = new Job(now, execution, report);
      if (this.#isRunningBacklog || now >= startedAt + sliceMs) this.#defer(job);
      else this.#start(job);
      now = clock.now();
    }
    if (this.#backlog.size > 0 && !this.#isRunningBacklog) void this.#runBacklog(startedAt);
  }

  tick(now: Millis): void {
    this.#searches.tick(now);
  }

  #start(job: Job): void {
    if (this.#holds.mayRun(job)) this.#run(job);
    else this.#defer(job);
  }

  #defer(job: Job): void {
    this.#holds.add(job);
    if (this.#holds.mayRun(job)) this.#backlog.add(job);
    else {
      job.execution.waitsFor = "lock";
      for (const task of job.tasks) task.hasMetLock = true;
    }
  }

  #run(job: Job): void {
    const hadAllTasks = job.tasks.every(({ isAnswered }) => !isAnswered);
    if (!hadAllTasks) job.tasks = job.tasks.filter(({ isAnswered }) => !isAnswered);
    if (job.tasks.length === 0 || (!hadAllTasks && job.execution.kind === "group")) {
      this.#end(job, groupRefusal);
      return;
    }
    let access: KeyAccess | undefined;
    job.execution.waitsFor = "replica";
    try {
      access = this.#deps.access(job.keys[0]!.bucket);
      if (access === undefined) this.#end(job, undefined);
      else this.#finish(job, this.#apply(job, access), access.commit);
      access?.release();
    } catch (error) {
      if (error instanceof MustWait) this.#wait(job, error.until, access);
      else {
        access?.release();
        this.#onError(job, error);
      }
    }
  }

  #wait(job: Job, until: Promise<unknown>, access?: KeyAccess): void {
    this.#holds.add(job);
    until.then(
      () => {
        this.#run(job);
        access?.release();
      },
      (error: unknown) => {
        access?.release();
        this.#end(job, isFailed(error) ? error : this.#refusalFor(error));
      },
    );
  }

  /** On a full disk, a delete or a read may succeed without the other tasks of its batch. */
  #onError(job: Job, error: unknown): void {
    const refusal = this.#refusalFor(error);
    if (job.execution.kind === "group") this.#end(job, groupRefusal);
    else if (job.batchSizeMax > 1 && job.tasks.length > 1) {
      job.batchSizeMax = 1;
      this.#run(job);
    } else {
      job.report(job.tasks[0]!, refusal);
      this.#continue(job, 1);
    }
  }

  #refusalFor(error: unknown): Failed {
    const failure = this.#deps.failureOf(error);
    // A run writes last, so only a bug can throw after the write.
    return failure.code === "INTERNAL" ? failure : { ...failure, applied: "no" };
  }

  /** Returns the outcomes of the job's first tasks. */
  #apply(job: Job, access: KeyAccess): readonly TaskOutcome[] {
    const lateCheck = new LateCheck(job.execution.clocks, access.now);
    if (job.transaction !== undefined)
      return [this.#applyTransaction(job, job.transaction, access, lateCheck)];
    const { now, wallTime, term, leader, receiptLimits, bucketEpoch, bucketTtlMs } = access;
    const options: BatchOptions = {
      now,
      wallTime,
      term,
      leader,
      receiptLimits,
      bucketEpoch,
      bucketTtlMs,
      lateCheck,
      gcRound: 0,
      acks: 1,
      isOnlyCopy: true,
    };
    const tasks = job.tasks as KeyExecution["tasks"];
    if (job.execution.kind === "group") return this.#applyGroup(job, tasks, access, options);
    const batch = tasks.length > job.batchSizeMax ? tasks.slice(0, job.batchSizeMax) : tasks;
    const { outcomes, record } = this.#evaluateBatch(job, batch, access, options);
    if (record !== undefined) access.write(job.keys[0]!, record);
    return outcomes;
  }

  /** Applies all writes of a Redis pipeline's group, or refuses all (core/consistent/write-groups.ts). */
  #applyGroup(
    job: Job,
    tasks: KeyExecution["tasks"],
    access: KeyAccess,
    options: BatchOptions,
  ): readonly TaskOutcome[] {
    const outcomes: TaskOutcome[] = [];
    const entries: Entry[] = [];
    access.prefetch(job.keys);
    for (const task of tasks) {
      const { steps, record, outcomes: own } = this.#evaluateBatch(job, [task], access, options);
      const step = steps[0]!;
      if (!isCompleteStep(task.command, step))
        return tasks.map((one) => {
          const result = one === task && step.kind === "failed" ? step : groupRefusal;
          return { task: one, result, hasWritten: false };
        });
      outcomes.push(own[0]!);
      if (record !== undefined) entries.push({ key: task.command.key, versions: record });
    }
    access.writeAll(entries);
    return outcomes;
  }

  /** Evaluates the leading tasks of one key, at least one, as a key's leader does. */
  #evaluateBatch(
    job: Job,
    tasks: KeyExecution["tasks"],
    access: KeyAccess,
    options: BatchOptions,
  ): { steps: Steps; outcomes: TaskOutcome[]; record: Versions | undefined } {
    const commands = tasks.map(({ command }) => command);
    const { key } = commands[0]!;
    const stored = access.read(key, commands.every(isReadOnly));
    const receipts = new Receipts(stored, options);
    const input = evaluatorInputOf(key, stored, receipts, commands, options);
    const steps =
      batchUpdateOf(commands[0]!)?.kind === "redis"
        ? evaluateOnce<Steps>(job, tasks[0]!, `${tasks.length} ${input.version}`, (done) => {
            const inline = this.#redis.evaluate(input, done);
            if (inline !== undefined) done(inline);
          })
        : this.#values.evaluate(input, () => {})!;
    const evaluated = steps.length < tasks.length ? tasks.slice(0, steps.length) : tasks;
    const { results, hasChanged, record } = applyBatch(stored, receipts, evaluated, steps, options);
    const outcomes = evaluated.map((task, index) => {
      return { task, result: results[index]!, hasWritten: hasChanged[index]! };
    });
    return { steps, outcomes, record };
  }

  #applyTransaction(
    job: Job,
    member: Transaction,
    access: KeyAccess,
    lateCheck: LateCheck,
  ): TaskOutcome {
    const task = job.tasks[0]!;
    const outcome = runTransaction(access, member, {
      random: this.#deps.random,
      hasLogIds: this.#deps.hasLogIds(),
      lateCheck,
      evaluate: (command, input, done) => {
        if (command.redis === undefined) return done(evaluateOperations(command, input));
        const versions = [...input.keys.values()].map((key) => key.state.values[0] && key.revision);
        done(
          evaluateOnce<Evaluation>(job, task, versions.join(), (onEvaluated) =>
            this.#evaluateRedis(command, input, onEvaluated),
          ),
        );
      },
    });
    if (outcome.kind === "ended")
      return { task, result: outcome.result, hasWritten: outcome.hasWritten };
    const searched = Promise.withResolvers<void>();
    job.onSearched = (failure) => (failure ? searched.reject(failure) : searched.resolve());
    this.#searchingJobs.set(member, job);
    this.#searches.add(member, outcome.requests);
    throw new MustWait(searched.promise);
  }

  #finish(job: Job, outcomes: readonly TaskOutcome[], commit: Commit | undefined): void {
    for (const { task, hasWritten } of outcomes) task.mayBeApplied = hasWritten;
    if (commit === undefined) for (const { task, result } of outcomes) job.report(task, result);
    else commit.onEnd((failure) => this.#onCommit(job, outcomes, failure));
    this.#continue(job, outcomes.length);
  }

  #onCommit(job: Job, outcomes: readonly TaskOutcome[], failure: Failed | undefined): void {
    const { execution, report, rerunCount } = job;
    if (failure === undefined) {
      for (const { task, result } of outcomes) report(task, result);
      return;
    }
    const repeated: ExecutorTask[] = [];
    for (const { task, hasWritten } of outcomes) {
      if (hasWritten) report(task, failure);
      else if (execution.kind === "group") report(task, groupRefusal);
      else if (rerunCount < rerunsMax) repeated.push(task);
      else report(task, { ...failure, applied: "no" });
    }
    if (repeated.length > 0)
      this.#start(new Job(this.#deps.clock.now(), execution, report, repeated, rerunCount + 1));
  }

  /** Runs the tasks after the first `count` in a later turn. Refuses those that could time out in their write. */
  #continue(job: Job, count: number): void {
    if (count === job.tasks.length) {
      this.#release(job);
      return;
    }
    const now = this.#deps.clock.now();
    const isLate = ({ command, deadlineAt }: ExecutorTask): boolean =>
      deadlineAt - now < command.deadlineMs / 2 && !isResolve(command);
    const rest = job.tasks.slice(count);
    const problem = `the key has ${rest.length} waiting requests, and cannot serve this one in time`;
    for (const task of rest.filter(isLate))
      job.report(task, overloaded(`${problem}; retry later, or send fewer at a time`, retryMs));
    job.tasks = rest.filter((task) => !isLate(task));
    job.execution.waitsFor = "queue";
    this.#wait(job, this.#deps.yieldTurn());
  }

  #end(job: Job, result: Result | undefined): void {
    for (const task of job.tasks) job.report(task, result);
    this.#release(job);
  }

  #release(job: Job): void {
    const next = this.#holds.remove(job);
    for (const one of next) this.#backlog.add(one);
    if (next.length > 0 && !this.#isRunningBacklog) void this.#runBacklog(this.#deps.clock.now());
  }

  async #runBacklog(sliceStartedAt: Millis): Promise<void> {
    const { clock } = this.#deps;
    this.#isRunningBacklog = true;
    let yieldsAt = sliceStartedAt + sliceMs;
    for (const job of this.#backlog) {
      if (clock.now() >= yieldsAt) {
        await this.#deps.yieldTurn();
        yieldsAt = clock.now() + sliceMs;
      }
      this.#backlog.delete(job);
      this.#run(job);
    }
    this.#isRunningBacklog = false;
  }
}

/**
 * Returns what `evaluate` passes to its callback. If that needs a thread, throws `MustWait`. The job's next run
 * then gets the thread's output, unless `input` has changed, as when a value has expired meanwhile.
 */
function evaluateOnce<T>(
  job: Job,
  task: ExecutorTask,
  input: string,
  evaluate: (done: (output: T) => void) => void,
): T {
  const known = job.evaluations?.get(task);
  // Each task has one kind of output.
  if (known?.input === input) return known.output as T;
  let [inline, resume]: [T | undefined, (() => void) | undefined] = [undefined, undefined];
  evaluate((output) => {
    inline = output;
    if (resume === undefined) return;
    job.evaluations ??= new Map();
    job.evaluations.set(task, { input, output });
    resume();
  });
  if (inline !== undefined) return inline;
  job.execution.waitsFor = "script";
  throw new MustWait(
    new Promise<void>((resolve) => {
      resume = resolve;
    }),
  );
}

function isFailed(error: unknown): error is Failed {
  return (error as Partial<Failed> | undefined)?.kind === "failed";
}
