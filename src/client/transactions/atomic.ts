/** Implements `atomic`: checks and encodes the operations, and decodes their results. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { describeType, describeValue } from "../../../native-free-engine/base/text.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { checkedKey } from "../../calls/arguments.ts";
import { atIndex, throwIfFailed, toKeyOperation } from "../../calls/transaction-operations.ts";
import { toMapKey } from "../../core/base/key.ts";
import {
  checkOperationCount,
  checkTransactionSize,
  checkValueBytes,
  type KeyOperation,
  type OperationResult,
} from "../../core/updates/atomic.ts";
import { ClusterError, invalidArgument, invalidType, isClusterError } from "../../errors.ts";
import type { AtomicOperation, AtomicOptions, Conditions, EncodingOption } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import {
  checkedCodec,
  checkedCondition,
  checkedOwnerCodec,
  checkedValue,
  checkIncrement,
  isOptionsObject,
} from "../convert/input.ts";
import { callOverheadBytes } from "../queue/queue-memory.ts";
import { laneOf } from "../timing/lane.ts";
import { TransactionTask } from "./transaction-task.ts";

type Input = AtomicOperation<unknown> & Partial<EncodingOption>;

const fieldsByType: Readonly<Record<Input["type"], readonly string[]>> = {
  get: ["valueEncoding"],
  check: ["ifVersion", "ifAbsent"],
  set: ["value", "ttlMs", "expiresAt", "ifVersion", "ifAbsent", "valueEncoding"],
  delete: ["ifVersion"],
  increment: ["by", "initialTtlMs", "ttlMs", "expiresAt", "valueEncoding"],
};

export async function runAtomic(
  deps: ClientDeps,
  bucket: string,
  inputs: readonly Input[],
  options: AtomicOptions,
  codec: ValueCodec,
): Promise<object[]> {
  if (!Array.isArray(inputs))
    throw invalidType(`atomic takes an array of operations, got ${describeType(inputs)}`);
  throwIfFailed(checkOperationCount(inputs.length));
  let valueBytes = 0;
  const operations = Array.from(inputs, (input, index) => {
    const operation = atIndex(index, () => encodeOperation(bucket, input, codec));
    // Without this check, a transaction could copy 1 GiB before it is refused.
    if (operation.update?.kind === "set") valueBytes += operation.update.value.length;
    throwIfFailed(checkValueBytes("new", valueBytes));
    return operation;
  });
  const sent = inputs.map(({ type, key, valueEncoding }, index) => ({
    type,
    key,
    codec: atIndex(index, () => checkedCodec(valueEncoding, codec)),
  }));
  throwIfFailed(checkTransactionSize(operations));
  const keys = new Map<string, boolean>();
  let bytes = valueBytes;
  for (const { key, update } of operations) {
    const name = toMapKey(key);
    keys.set(name, update !== undefined || keys.get(name) === true);
    bytes += callOverheadBytes + 2 * name.length;
    for (const clear of deps.clears) clear.beforeCall(name);
  }
  const hasWritten = operations.some(({ update }) => update !== undefined);
  const access = hasWritten ? "write" : "read";
  const lane = laneOf(hasWritten, true);
  const spec = { keys, access, lane, bytes, limits: options, isDeferred: hasWritten } as const;
  const results = await deps.queue.run<readonly OperationResult[]>(
    spec,
    new TransactionTask(deps, operations),
  );
  return results.map((result, index) => {
    try {
      return decodeResult(sent[index]!, result);
    } catch (cause) {
      const message = `operation ${index}: ${(cause as Error).message}`;
      const code = isClusterError(cause) ? cause.code : "VALUE_ENCODING";
      throw new ClusterError(code, message, { cause, index, applied: hasWritten ? "yes" : "no" });
    }
  });
}

function encodeOperation(bucket: string, input: Input, codec: ValueCodec): KeyOperation {
  if (!isOptionsObject(input))
    throw invalidType(`an operation is an object with type and key, got ${describeType(input)}`);
  const { type } = input;
  if (typeof type !== "string" || !Object.hasOwn(fieldsByType, type)) {
    const types = Object.keys(fieldsByType).join(", ");
    throw invalidArgument(`type must be one of ${types}, got ${describeValue(type)}`);
  }
  const names = fieldsByType[type];
  for (const name in input)
    if (name !== "type" && name !== "key" && !names.includes(name))
      throw invalidArgument(
        `${type} has no field ${name}; valid fields: type, key, ${names.join(", ")}`,
      );
  const key = checkedKey(bucket, input.key);
  const condition = checkedCondition(input as Conditions);
  if (input.type === "set") {
    const value = checkedValue(
      checkedCodec(input.valueEncoding, codec).encode(input.value, input.key),
    );
    const { ttlMs, expiresAt } = input;
    return toKeyOperation(key, { type: "set", value, ttlMs, expiresAt, condition });
  }
  if (input.type !== "increment") return toKeyOperation(key, { type: input.type, condition });
  const { by = 1, initialTtlMs, ttlMs, expiresAt } = input;
  checkIncrement(by, {});
  checkedOwnerCodec("increment", input.valueEncoding, codec);
  return toKeyOperation(key, { type: "increment", by, initialTtlMs, ttlMs, expiresAt });
}

function decodeResult(
  { type, key, codec }: Pick<Input, "type" | "key"> & { readonly codec: ValueCodec },
  { value, version, count }: OperationResult,
): object {
  if (type === "get") return { value: value && codec.decode(copyForCaller(value), key), version };
  if (type === "increment") return { value: count, version };
  return type === "set" ? { version } : {};
}
