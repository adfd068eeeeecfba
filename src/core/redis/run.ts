/**
 * Runs a batch of Redis updates on one key. A run is a pure function of its job, so the leader can
 * do it at once, or have a thread do it if it may take long.
 */

import { toBinary, toBytes } from "../base/binary.ts";
import { decodeValue, encodeValue } from "../base/collections.ts";
import type { Millis } from "../base/ids.ts";
import { seededRandom } from "../base/random.ts";
import { checkSupport } from "../ring/features.ts";
import type {
  Argv,
  RedisUpdate,
  Transaction,
  TransactionReplies,
} from "../updates/redis-update.ts";
import { checkArity, keysOf, optionName } from "./commands/command.ts";
import { keyCommands, keylessCommands } from "./commands/table.ts";
import {
  commandError,
  isUnsupported,
  LimitError,
  limitError,
  quote,
  ReplyError,
  replyBytesMax,
  replyTooLarge,
} from "./errors.ts";
import { Items } from "./items.ts";
import { checkPublicationSize, encodePublications, type ScriptPublication } from "./publish.ts";
import { type KeyEnvironment, RedisKey, type RedisState } from "./redis-key.ts";
import { encodeError, encodeReply, type Reply } from "./reply.ts";
import { parseScript, type ScriptEngine } from "./script.ts";

export interface RedisJob {
  /** Undefined for a script that declares no key. */
  readonly key: string | undefined;
  readonly value: Uint8Array | undefined;
  readonly expiresAt: Millis;
  /** Undefined if no `WATCH` can have seen the key's state. */
  readonly revision: string | undefined;
  readonly now: Millis;
  readonly bucketTtlMs: Millis;
  readonly seed: number;
  readonly updates: readonly RedisUpdate[];
}

export interface RedisOutcome {
  /** One result for each leading update that was started. The last may lack some replies. */
  readonly results: readonly { readonly replies: TransactionReplies[]; isChanged: boolean }[];
  /** The key's new state. Undefined if no update changed it. */
  readonly written: Pick<RedisJob, "value" | "expiresAt"> | undefined;
}

interface Step {
  /** The index of the update in the job. */
  readonly index: number;
  /** Undefined for an update without transactions. */
  readonly transaction: Transaction | undefined;
}

interface Output {
  readonly replies: string[];
  readonly publications: ScriptPublication[];
  bytes: number;
}

interface FinishedStep {
  readonly replies: TransactionReplies;
  readonly state: RedisState;
  /** The bytes that the run has handled so far. */
  readonly workBytes: number;
}

/** A run stops after this much work, because a command can take time in proportion to the value. */
const workBytesMax = 8 << 20;
/** Counts towards the size of the replies, which limits a transaction to 262,144 publications. */
const publicationOverheadBytes = 128;
const inlineCommandsMax = 64;
const inlineArgumentsMax = 4_096;

/** Whether the job has a script or a transaction that could block the event loop. */
export function needsThread({ updates, value }: RedisJob): boolean {
  const isLong = ({ commands }: Transaction): boolean =>
    commands.length > inlineCommandsMax ||
    commands.length * (value?.length ?? 0) > workBytesMax ||
    commands.some(mayTakeLong);
  return updates.some(({ transactions }) => transactions.some(isLong));
}

function mayTakeLong(argv: Argv): boolean {
  if (isScript(argv) || argv.length > inlineArgumentsMax) return true;
  const hasWork = argv.length > 2 || argv[0]!.startsWith("sort");
  return hasWork && keyCommands.get(argv[0]!)?.mayBeSlow === true;
}

export function isScript([name]: Argv): boolean {
  return name === "eval" || name === "eval_ro";
}

export function runJob(job: RedisJob, engine?: ScriptEngine): RedisOutcome {
  const run = new RedisRun(job, engine);
  while (!run.isDone) run.step();
  return run.outcome();
}

export class RedisRun {
  readonly #job: RedisJob;
  readonly #engine: ScriptEngine | undefined;
  readonly #environment: KeyEnvironment;
  readonly #initial: RedisState;
  readonly #steps: Step[] = [];
  /** One push finishes a step, so a thread can interrupt `step` at any point. */
  readonly #finished: FinishedStep[] = [];
  /** The replies and publications of the running transaction. */
  #output: Output = { replies: [], publications: [], bytes: 0 };

  constructor(job: RedisJob, engine?: ScriptEngine) {
    const { value, expiresAt, now, bucketTtlMs, seed, updates } = job;
    this.#job = job;
    this.#engine = engine;
    this.#environment = { now, bucketTtlMs, random: seededRandom(seed) };
    const bytes = value?.length ?? 0;
    this.#initial = { value: value && decode(value), bytes, expiresAt };
    updates.forEach(({ transactions }, index) => {
      if (transactions.length === 0) this.#steps.push({ index, transaction: undefined });
      for (const transaction of transactions) this.#steps.push({ index, transaction });
    });
  }

  get isDone(): boolean {
    return this.#finished.length === this.#steps.length || this.workBytes >= workBytesMax;
  }

  /** The transaction that `step` runs next. */
  get next(): Transaction | undefined {
    return this.#steps[this.#finished.length]?.transaction;
  }

  step(): void {
    const { index, transaction } = this.#steps[this.#finished.length]!;
    const key = new RedisKey(this.#state, this.#environment);
    const revision = key.state === this.#initial ? this.#job.revision : undefined;
    if (transaction === undefined || (transaction.revision ?? revision) !== revision) {
      this.#finished.push({ replies: undefined, state: key.state, workBytes: this.workBytes });
      return;
    }
    const update = this.#job.updates[index]!;
    const output: Output = { replies: [], publications: [], bytes: 0 };
    this.#output = output;
    let { workBytes } = this;
    try {
      for (const argv of transaction.commands) {
        const reply = encodeReply(this.#reply(key, update, argv, "client"), update.resp);
        output.replies.push(reply);
        output.bytes += reply.length;
        workBytes += key.state.bytes;
        if (output.bytes > replyBytesMax) throw replyTooLarge();
      }
      const replies = output.replies.concat(encodePublications(output.publications));
      this.#finished.push({ replies, state: key.state, workBytes: workBytes + output.bytes });
    } catch (error) {
      if (!(error instanceof LimitError)) throw error;
      this.fail(error.message, workBytes + output.bytes + key.state.bytes);
    }
  }

  /** Every command of the next transaction gets the error, and none is applied. By default, the run ends. */
  fail(error: string, workBytes = workBytesMax): void {
    const replies = this.next?.commands.map(() => encodeError(error));
    this.#finished.push({ replies, state: this.#state, workBytes });
  }

  outcome(): RedisOutcome {
    const results: RedisOutcome["results"][number][] = [];
    let before = this.#initial;
    this.#finished.forEach(({ replies, state }, at) => {
      const { index, transaction } = this.#steps[at]!;
      results[index] ??= { replies: [], isChanged: false };
      if (transaction !== undefined) results[index].replies.push(replies);
      results[index].isChanged ||= state !== before;
      before = state;
    });
    if (before === this.#initial) return { results, written: undefined };
    const value = before.value === undefined ? undefined : encode(before.value);
    return { results, written: { value, expiresAt: before.expiresAt } };
  }

  get #state(): RedisState {
    return this.#finished.at(-1)?.state ?? this.#initial;
  }

  /** The size of the values and replies that the run has handled. */
  get workBytes(): number {
    return this.#finished.at(-1)?.workBytes ?? 0;
  }

  /** A command that fails changes nothing. Throws a `LimitError` to fail the whole transaction. */
  #reply(key: RedisKey, update: RedisUpdate, argv: Argv, caller: Caller): Reply {
    const { state } = key;
    const { publications } = this.#output;
    const publicationCount = publications.length;
    try {
      return this.#execute(key, update, argv, caller);
    } catch (error) {
      if (!(error instanceof ReplyError) || error instanceof LimitError) throw error;
      // A script may catch such a refusal. Otherwise the command has failed where Redis would succeed.
      if (caller === "client" && isUnsupported(error.message)) throw new LimitError(error.message);
      key.state = state;
      publications.length = publicationCount;
      return { type: "error", text: error.message };
    }
  }

  #execute(key: RedisKey, update: RedisUpdate, argv: Argv, caller: Caller): Reply {
    const [name = ""] = argv;
    const command = keyCommands.get(name);
    if (name === "publish" && caller !== "client") return this.#publish(update, argv, caller);
    if (command === undefined) return this.#executeKeyless(argv);
    checkArity(name, command.arity, argv);
    const keys = keysOf(command, argv);
    if (command.access === "write") checkWriteAccess(name, update, caller);
    const others = keys.filter((one) => one !== this.#job.key);
    if (others.length > 0) throw undeclaredKeyError(others, update);
    if (!isScript(argv) || caller !== "client") return command.run(key, argv.slice(2), argv);
    if (this.#engine === undefined) throw commandError("scripts run only in a thread");
    const { body, isReadOnly } = parseScript(argv[1]!);
    const kind = isReadOnly || name === "eval_ro" ? "read-only script" : "script";
    return this.#engine.run({
      source: argv[1]!,
      body,
      keys,
      args: argv.slice(3 + keys.length),
      seed: this.#environment.random.below(2 ** 31),
      call: (called) => this.#reply(key, update, called.with(0, optionName(called[0])), kind),
    });
  }

  /** The caller's node publishes once the writes have succeeded, so the count is not known yet. */
  #publish(update: RedisUpdate, argv: Argv, caller: Caller): Reply {
    const [name = "", channel = "", message = ""] = argv;
    checkArity(name, 3, argv);
    checkWriteAccess(name, update, caller);
    if (update.channelPrefixes === undefined) {
      const { code, message: problem } = checkSupport(undefined, "redisPubSub", "pub/sub")!;
      throw limitError(`${code} applied=no ${problem}`);
    }
    if (!update.channelPrefixes.some((prefix) => channel.startsWith(prefix)))
      throw new ReplyError("NOPERM this user has no permissions to access the channel");
    checkPublicationSize({ channel, message });
    const output = this.#output;
    output.bytes += channel.length + message.length + publicationOverheadBytes;
    if (output.bytes > replyBytesMax) throw replyTooLarge();
    output.publications.push({ command: output.replies.length, channel, message });
    return 0;
  }

  #executeKeyless(argv: Argv): Reply {
    const [name = ""] = argv;
    const command = keylessCommands.get(name);
    if (command === undefined)
      throw commandError(`unsupported ${quote(name)}: scripts can call the commands of one key`);
    checkArity(name, command.arity, argv);
    return command.run(argv.slice(1), this.#environment.now);
  }
}

type Caller = "client" | "script" | "read-only script";

function checkWriteAccess(name: string, { isReadOnly }: RedisUpdate, caller: Caller): void {
  if (caller === "read-only script")
    throw commandError("Write commands are not allowed from read-only scripts");
  if (isReadOnly)
    throw new ReplyError(`NOPERM this user has no permissions to run the '${name}' command`);
}

function decode(stored: Uint8Array): string | Items {
  const value = decodeValue(toBinary(stored));
  return typeof value === "string" ? value : Items.of(value.type, value.items, stored.length);
}

function encode(value: string | Items): Uint8Array {
  const plain = typeof value === "string" ? value : { type: value.type, items: value.slice() };
  return toBytes(encodeValue(plain));
}

function undeclaredKeyError(keys: Argv, { prefixes }: RedisUpdate): ReplyError {
  if (keys.some((key) => !prefixes.some((prefix) => key.startsWith(prefix))))
    return new ReplyError("NOPERM this user has no permissions to access one of the keys");
  return commandError(`unsupported key ${quote(keys[0]!)}: a script can use only KEYS[1]`);
}
