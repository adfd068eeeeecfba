/** Implements `atomic` and `append`: queues the operations as one call, and decodes their results. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { describeType } from "../../../native-free-engine/base/text.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { atIndex } from "../../calls/transaction-operations.ts";
import { ClusterError, invalidType, isClusterError, throwIfFailed } from "../../errors.ts";
import { toMapKey } from "../../model/base/key.ts";
import {
  checkHeadWrites,
  checkOperationCount,
  checkTransactionSize,
  checkValueBytes,
  type KeyOperation,
  type OperationResult,
  valueBytesOf,
} from "../../model/updates/atomic.ts";
import type { AtomicOptions } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { checkedCodec } from "../convert/input.ts";
import { withKey } from "../convert/key-errors.ts";
import type { KeyScope } from "../key-scope.ts";
import { addAppendKeys } from "../listings/append-order.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { guardsOf } from "../queue/entry-guards.ts";
import { callOverheadBytes } from "../queue/queue-memory.ts";
import type { Deadline } from "../timing/deadline.ts";
import { laneOf } from "../timing/lane.ts";
import { checkOperationFields, encodeOperation, type OperationInput } from "./operations.ts";
import { TransactionTask } from "./transaction-task.ts";

export async function runAtomic(
  scope: KeyScope,
  inputs: readonly OperationInput[],
  options: AtomicOptions,
  codec: ValueCodec,
): Promise<object[]> {
  if (!Array.isArray(inputs))
    throw invalidType(`atomic takes an array of operations, got ${describeType(inputs)}`);
  throwIfFailed(checkOperationCount(inputs.length));
  let valueBytes = 0;
  const operations = Array.from(inputs, (input, index) => {
    const operation = atIndex(index, () => {
      checkOperationFields(input);
      return encodeOperation(scope, input, codec);
    });
    // Without this check, a transaction could copy 1 GiB before it is refused.
    valueBytes += valueBytesOf(operation);
    throwIfFailed(checkValueBytes("new", valueBytes));
    return operation;
  });
  const sent = inputs.map(({ type, key, valueEncoding }, index) => ({
    type,
    key,
    codec: atIndex(index, () => checkedCodec(valueEncoding, codec)),
  }));
  throwIfFailed(checkTransactionSize(operations) ?? checkHeadWrites(operations));
  const results = await scope.runOperations(operations, options);
  return results.map((result, index) => {
    try {
      return decodeResult(sent[index]!, result);
    } catch (cause) {
      const message = `operation ${index}: ${(cause as Error).message}`;
      const code = isClusterError(cause) ? cause.code : "VALUE_ENCODING";
      const applied = operations.some(({ update }) => update) ? "yes" : "no";
      throw new ClusterError(code, message, { cause, index, applied });
    }
  });
}

/** Takes unchecked input. */
export function onlyReads(inputs: readonly OperationInput[]): boolean {
  return (
    Array.isArray(inputs) && inputs.every((one) => one?.type === "get" || one?.type === "check")
  );
}

/** Returns the entry's number. */
export async function runAppend(
  scope: KeyScope,
  input: OperationInput,
  options: AtomicOptions,
): Promise<number> {
  const operations = [encodeOperation(scope, input, scope.codec)];
  try {
    return (await scope.runOperations(operations, options))[0]!.count!;
  } catch (error) {
    throw withKeyOfOperation(error, operations);
  }
}

/** Throws synchronously if the call is refused. `deadline` replaces `limits.timeoutMs`. */
export function queueOperations(
  deps: ClientDeps,
  operations: readonly KeyOperation[],
  limits: CallLimits,
  deadline?: Deadline,
  task: TransactionTask = new TransactionTask(deps, operations),
): Promise<readonly OperationResult[]> {
  const keys = new Map<string, boolean>();
  let bytes = 0;
  let hasWrites = false;
  for (const operation of operations) {
    const { key, update } = operation;
    const name = toMapKey(key);
    hasWrites ||= update !== undefined;
    keys.set(name, update !== undefined || keys.get(name) === true);
    if (update?.kind === "append") addAppendKeys(keys, name, deps);
    bytes += callOverheadBytes + 2 * name.length + valueBytesOf(operation);
    for (const clear of deps.clears)
      clear.beforeCall(name, update !== undefined && update.kind !== "append");
  }
  const access = hasWrites ? "write" : "read";
  const lane = laneOf(hasWrites, true);
  return deps.queue.run(
    { keys, guards: guardsOf(keys), access, lane, bytes, limits, deadline, isDeferred: hasWrites },
    task,
  );
}

/** For a caller that passed no list of operations, names the failed operation's key instead of its index. */
export function withKeyOfOperation(error: unknown, operations: readonly KeyOperation[]): unknown {
  if (!isClusterError(error) || error.index === undefined) return error;
  const { code, message, applied, index } = error;
  const problem = message.replace(`operation ${index}: `, "");
  return new ClusterError(code, withKey(operations[index]!.key.bytes, problem), { applied });
}

function decodeResult(
  { type, key, codec }: Pick<OperationInput, "type" | "key"> & { readonly codec: ValueCodec },
  { value, version, count }: OperationResult,
): object {
  switch (type) {
    case "get":
      return { value: value && codec.decode(copyForCaller(value), key), version };
    case "increment":
      return { value: count, version };
    case "set":
    case "patch":
      return { version };
    case "expire":
      return { existed: count === 1, version };
    case "append":
      return { number: count };
    case "check":
    case "delete":
      return {};
  }
}
