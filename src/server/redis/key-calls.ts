/** Runs commands that name keys: as one transaction, or key by key with their replies combined. */

import { toBinary, toBytes } from "../../model/base/binary.ts";
import { decodeValue } from "../../model/base/collections.ts";
import { keyBytesMax, transactionLimits } from "../../model/base/limits.ts";
import type { Publication } from "../../model/base/pubsub-messages.ts";
import type { Argv, TransactionReplies } from "../../model/updates/redis-update.ts";
import { hasViews } from "../../protocol/view-entries.ts";
import { keysOf, type RedisKeyCommand } from "../../redis/commands/command.ts";
import {
  commandError,
  LimitError,
  ReplyError,
  replyBytesMax,
  replyTooLarge,
  valueTooLarge,
} from "../../redis/errors.ts";
import { decodePublications } from "../../redis/publish.ts";
import { checkValueSize } from "../../redis/redis-key.ts";
import { encodeAll, isEncodedError } from "../../redis/reply.ts";
import { isScript } from "../../redis/run.ts";
import { Operations } from "../requests/operations.ts";
import { bytesOf } from "./batches.ts";
import { errorReply } from "./failures.ts";
import type { Fallback, RunRequest } from "./key-pipeline.ts";
import { compileErrorText, sha1Of } from "./script-text.ts";
import type { Session } from "./session.ts";
import { type LockedKeys, TransactionKeys } from "./transaction-keys.ts";

export interface KeyCall {
  readonly command: RedisKeyCommand;
  readonly argv: Argv;
  readonly bucket: string;
  /** Empty for a script without a key. */
  readonly keys: Argv;
  /** Set if the call is a transaction over several keys even outside `MULTI`. */
  locked?: LockedKeys | undefined;
  /** What the script has published. The dispatcher sends these after the call has run. */
  publications?: Publication[];
}

export interface Watch {
  readonly bucket: string;
  /** By key. Not empty. */
  readonly revisions: ReadonlyMap<string, string>;
}

/** Consecutive commands for one key, or the commands for all keys of a transaction. */
interface Group {
  readonly bucket: string;
  readonly key: string;
  readonly commands: Argv[];
  /** The call of each command. */
  readonly calls: KeyCall[];
  isReadOnly: boolean;
  replies: TransactionReplies;
}

interface RunOptions {
  readonly locked?: LockedKeys | undefined;
  readonly watch?: Watch | undefined;
  readonly run?: RunRequest;
  /** Counts towards the limit of the replies. */
  readonly earlierReplyBytes?: number;
}

/** Keys whose updates one command has in flight. */
const concurrentKeysMax = 64;
/** A long `MGET` starts with this many, and keeps them while its values are large. */
const concurrentKeysMin = 8;
const sliceReplyBytesTarget = 8 << 20;

function hasSeveralKeys({ keys }: KeyCall): boolean {
  return keys.some((key) => key !== keys[0]);
}

/** Whether later commands must wait, because not all keys of the call are queued at once. */
export function hasManyKeys({ keys, locked }: KeyCall): boolean {
  return locked === undefined && keys.length > concurrentKeysMax;
}

/** Whether the command runs key by key if it cannot be a transaction, as `MGET` and `DEL` do. */
export function hasFallback({ command: { combine } }: KeyCall): boolean {
  return combine === "sum" || combine === "array";
}

/** Whether the call has one key, or can run key by key. */
export function maySplit(call: KeyCall): boolean {
  return call.command.combine !== undefined || !hasSeveralKeys(call);
}

/** Checks what does not depend on the key's value. Throws NOPERM before any other error. */
export function checkKeyCall(
  session: Session,
  command: RedisKeyCommand,
  argv: Argv,
  bucket: string,
) {
  const name = argv[0]!;
  if (command.access === "write") session.checkWriteAccess(name);
  const keys = keysOf(command, argv);
  for (const key of keys) session.checkKeyAccess(name, bucket, key);
  const call: KeyCall = { command, argv, bucket, keys };
  for (const { length } of keys) {
    const limits = `applied=no the key is ${length} bytes; it must have 1 to ${keyBytesMax}`;
    if (length === 0) throw commandError(`KEY_EMPTY ${limits}`);
    if (length > keyBytesMax) throw commandError(`KEY_TOO_LARGE ${limits}`);
  }
  if (!hasSeveralKeys(call)) return call;
  if (hasFallback(call)) {
    if (session.server.splitsMulti && !mayLookUp(session, call)) return call;
    const distinct = new Set(keys);
    if (distinct.size <= transactionLimits.keys) call.locked = { bucket, keys: [...distinct] };
    return call;
  }
  const transactionKeys = new TransactionKeys(session.server);
  transactionKeys.add(`'${name}'`, bucket, keys, maySplit(call));
  call.locked = transactionKeys.locked;
  if (call.locked === undefined) for (const { length } of argv) checkValueSize(length);
  return call;
}

/** Counts each key of the call for the `top` command. */
export function sampleKeyCall(session: Session, call: KeyCall): void {
  const isWrite = !isReadOnly(session, call);
  for (const key of call.keys) session.server.requests.keySampler.record(isWrite, call.bucket, key);
}

/** Runs a command outside `MULTI`. */
export async function runKeyCall(session: Session, call: KeyCall): Promise<string> {
  const { bucket, keys, locked } = call;
  if (locked === undefined && hasSeveralKeys(call))
    return hasManyKeys(call)
      ? runInSlices(session, call)
      : (await runKeyCalls(session, [call]))![0]!;
  const onReply = cacheScript(session, call.argv);
  const argv = withScriptSource(session, call.argv);
  const request = {
    bucket,
    keys: locked?.keys ?? keys.slice(0, 1),
    commands: [argv],
    isReadOnly: isReadOnly(session, call),
    isOrdered: locked !== undefined || call.command.access === "script",
  };
  const fallback: Fallback | undefined =
    locked && hasFallback(call)
      ? async (run) => [await runInSlices(session, call, run)]
      : undefined;
  const replies = await (keys.length === 0
    ? session.evaluate({ commands: request.commands, revision: undefined })
    : session.pipeline.run(request, fallback));
  const reply = replies![0]!;
  if (replies!.length > 1) call.publications = decodePublications(replies!, 1);
  onReply?.(reply);
  return reply;
}

/** Runs a command key by key, a few keys at a time, and stops at the first error. */
async function runInSlices(
  session: Session,
  call: KeyCall,
  run = session.pipeline.run,
): Promise<string> {
  const { command, argv, keys } = call;
  const step = (argv.length - 1) / keys.length;
  const isArray = command.combine === "array";
  const lookedUp = mayLookUp(session, call) ? await lookUpStrings(session, call) : undefined;
  if (lookedUp !== undefined) return lookedUp;
  let [total, items, size] = [0, "", isArray ? concurrentKeysMin : concurrentKeysMax];
  let reply = "";
  for (let from = 0; from < keys.length;) {
    const to = Math.min(keys.length, from + size);
    const sliceArgv = [argv[0]!, ...argv.slice(1 + from * step, 1 + to * step)];
    const slice = { ...call, argv: sliceArgv, keys: keys.slice(from, to), locked: undefined };
    reply = await runKeyCalls(session, [slice], { run, earlierReplyBytes: items.length }).then(
      (replies) => replies![0]!,
      errorReply,
    );
    if (isEncodedError(reply)) return from === 0 ? reply : asPartial(call, reply);
    if (command.combine === "sum") total += Number(reply.slice(1));
    if (isArray) {
      items += reply.slice(reply.indexOf("\n") + 1);
      if (items.length > replyBytesMax) throw replyTooLarge();
      const fitting = Math.floor((sliceReplyBytesTarget * (to - from)) / reply.length);
      size = Math.max(concurrentKeysMin, Math.min(concurrentKeysMax, fitting));
    }
    from = to;
  }
  if (isArray) return `*${keys.length}\r\n${items}`;
  return command.combine === "sum" ? `:${total}\r\n` : reply;
}

/** Whether the call is an `MGET` that a sole member can read at one instant, whatever its size. */
function mayLookUp({ server: { requests } }: Session, { command, bucket }: KeyCall): boolean {
  return command.combine === "array" && requests.isReady && hasViews(requests.node.ring(), bucket);
}

/** Returns the reply to an `MGET`, or undefined if the node has got another member. */
async function lookUpStrings(session: Session, call: KeyCall): Promise<string | undefined> {
  const operations = new Operations(session.server.requests, session.caller);
  let items = "";
  for await (const entries of operations.lookUp(call.bucket, call.keys.map(toBytes), {}, false)) {
    const values = entries.map(({ versions: { siblings } }) => {
      const value = siblings[0] && decodeValue(toBinary(siblings[0].value));
      return typeof value === "string" ? value : null;
    });
    items += encodeAll(values, session.resp);
    if (items.length > replyBytesMax) throw replyTooLarge();
  }
  return items === "" ? undefined : `*${call.keys.length}\r\n${items}`;
}

/** Returns the error of a command whose other keys may have been written. */
function asPartial({ command }: KeyCall, error: string): string {
  return command.access === "write" ? error.replace(" applied=no ", " applied=maybe ") : error;
}

/**
 * Returns the reply to each call, or undefined if a watched key has changed. Each call must have a
 * key. Without `locked`, the calls run key by key, and at most one key is watched. If they run as one
 * transaction, a failure of the cluster rejects.
 */
export async function runKeyCalls(
  session: Session,
  calls: readonly KeyCall[],
  { locked, watch, run = session.pipeline.run, earlierReplyBytes = 0 }: RunOptions = {},
): Promise<string[] | undefined> {
  const groups: Group[] = [];
  const latestGroups = new Map<string, Group>();
  let lastWritten: Group | undefined;
  const addGroup = (name: string, bucket: string, key: string): Group => {
    const group = { bucket, key, commands: [], calls: [], isReadOnly: true, replies: undefined };
    groups.push(group);
    latestGroups.set(name, group);
    return group;
  };
  const nameOf = (bucket: string, key: string): string => (locked ? bucket : `${bucket} ${key}`);
  const [watchedKey = ""] = watch?.revisions.keys() ?? [];
  const watched = watch && addGroup(nameOf(watch.bucket, watchedKey), watch.bucket, watchedKey);
  const groupOf = (call: KeyCall, key: string): Group => {
    const [name, isWrite] = [nameOf(call.bucket, key), !isReadOnly(session, call)];
    const latest = latestGroups.get(name);
    // A write that joined an earlier group would overtake the writes of other keys.
    const mayJoin =
      locked ||
      !isWrite ||
      latest === watched ||
      latest === lastWritten ||
      latest?.calls[0] === call;
    const group = latest && mayJoin ? latest : addGroup(name, call.bucket, key);
    if (isWrite) lastWritten = group;
    return group;
  };
  const readers = calls.map((call): (() => string) => {
    try {
      const onReply = cacheScript(session, call.argv);
      const parts = partsOf(session, call, locked !== undefined).map(([key, argv]) => {
        const group = groupOf(call, key);
        group.isReadOnly &&= isReadOnly(session, call);
        group.calls.push(call);
        return { group, index: group.commands.push(argv) - 1 };
      });
      return () => {
        const replies = parts.map(({ group, index }) => group.replies![index]!);
        onReply?.(replies[0]!);
        return combine(call, replies);
      };
    } catch (error) {
      if (error instanceof LimitError) throw error;
      return () => errorReply(error);
    }
  });
  const [first = undefined, ...rest] = groups;
  if (earlierReplyBytes > replyBytesMax && groups.every(({ isReadOnly }) => isReadOnly))
    throw replyTooLarge();
  const runsAlone = first !== undefined && (watched !== undefined || rest.length === 0);
  if (runsAlone) {
    first.replies = await runGroup(run, first, { locked, watch });
    if (first.replies === undefined) return undefined;
  }
  const others = runsAlone ? rest : groups;
  let [replyBytes, writeReplyBytes] = [earlierReplyBytes, 0];
  for (let at = 0; at < others.length; at += concurrentKeysMax) {
    const runs = others.slice(at, at + concurrentKeysMax).map(async (group) => {
      // A write that has run keeps its reply. Once those replies pass the limit too, no more writes run.
      try {
        if (group.isReadOnly ? replyBytes > replyBytesMax : writeReplyBytes > replyBytesMax)
          throw replyTooLarge();
        group.replies = await runGroup(run, group);
        const bytes = bytesOf([group.replies!]);
        replyBytes += bytes;
        if (!group.isReadOnly) writeReplyBytes += bytes;
        else if (replyBytes > replyBytesMax) throw replyTooLarge();
      } catch (error) {
        group.replies = group.commands.map(() => errorReply(error));
      }
    });
    await Promise.all(runs);
  }
  for (const { replies, calls: grouped } of groups)
    for (const publication of decodePublications(replies!, grouped.length)) {
      const call = grouped[publication.command]!;
      call.publications ??= [];
      call.publications.push(publication);
    }
  return readers.map((read) => read());
}

/** Without `transaction`, the group is one of several that run concurrently. */
async function runGroup(run: RunRequest, group: Group, transaction?: RunOptions) {
  const { bucket, key, commands, calls, isReadOnly } = group;
  // The queue of `MULTI` has a lower limit, but EVALSHA has since been replaced by its script.
  const bytes = bytesOf(commands);
  if (bytes > replyBytesMax) throw valueTooLarge("the transaction", bytes, replyBytesMax);
  return run({
    bucket,
    keys: transaction?.locked?.keys ?? [key],
    commands,
    watched: transaction?.watch?.revisions,
    isReadOnly,
    isOrdered: transaction !== undefined,
    partOf: calls[0] === calls.at(-1) ? calls[0] : undefined,
  });
}

/** A script of a read-only caller runs, and gets NOPERM if it tries to write. */
function isReadOnly(session: Session, { command: { access }, argv }: KeyCall): boolean {
  return (
    access === "read" || (access === "script" && (!session.mayWrite || argv[0]!.endsWith("_ro")))
  );
}

/** Splits a call into one command for each of its keys, unless it runs in a transaction. */
function partsOf(session: Session, call: KeyCall, isAtomic: boolean): [key: string, argv: Argv][] {
  const { argv, keys } = call;
  if (isAtomic || !hasSeveralKeys(call)) return [[keys[0]!, withScriptSource(session, argv)]];
  const step = (argv.length - 1) / keys.length;
  return keys.map((key, i) => [key, [argv[0]!, ...argv.slice(1 + i * step, 1 + (i + 1) * step)]]);
}

function combine(call: KeyCall, replies: readonly string[]): string {
  const { command } = call;
  const error = replies.find(isEncodedError);
  if (replies.length === 1 || (error === undefined && command.combine === "ok")) return replies[0]!;
  if (error !== undefined) return asPartial(call, error);
  if (command.combine === "sum")
    return `:${replies.reduce((sum, reply) => sum + Number(reply.slice(1)), 0)}\r\n`;
  return `*${replies.length}\r\n${replies.map((reply) => reply.slice("*1\r\n".length)).join("")}`;
}

/** Returns the digest of an `EVALSHA` whose script this node must fetch first. */
export function missingScriptOf({ server }: Session, [name = "", sha1 = ""]: Argv) {
  return name.startsWith("evalsha") && server.sharedScripts.isMissing(sha1) ? sha1 : undefined;
}

/**
 * Caches the script of an `EVAL` at once, for a pipelined `EVALSHA`. If it is new, returns a function
 * for the reply, which shares the script unless it failed to compile.
 */
function cacheScript({ server }: Session, argv: Argv): ((reply: string) => void) | undefined {
  if (!isScript(argv)) return undefined;
  const sha1 = sha1Of(argv[1]!);
  if (server.scriptCache.get(sha1) !== undefined) return undefined;
  server.scriptCache.add(argv[1]!, sha1);
  return (reply) => {
    if (reply.startsWith(`-ERR ${compileErrorText}`)) server.scriptCache.delete(sha1);
    else void server.sharedScripts.share(sha1);
  };
}

/** Sends a script's text with each call, so that the key's leader needs no cache. */
function withScriptSource({ server: { scriptCache } }: Session, argv: Argv): Argv {
  const [name = "", script = ""] = argv;
  if (!name.startsWith("evalsha")) return argv;
  const source = scriptCache.get(script);
  if (source === undefined) throw new ReplyError("NOSCRIPT No matching script. Please use EVAL.");
  return [name.replace("sha", ""), source].concat(argv.slice(2));
}
