/** A queued read of one key. It takes half the memory of the equivalent closures. */

import type { ListMemory } from "../../../native-free-engine/base/list-memory.ts";
import { type ValueCodec, viewCodec } from "../../../native-free-engine/base/value-encoding.ts";
import type { BytesInput, Found, GetOptions } from "../api.ts";
import { keyOfName } from "../convert/key-names.ts";
import { decodeFound } from "../convert/results.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import type { UpdateTarget } from "../updates/update.ts";

/** `key` is the key as the caller passed it. */
export type ConvertRead<T> = (found: Found, key: BytesInput, codec: ValueCodec) => T;

/** The conversion of a plain `get`. */
export const decoded: ConvertRead<Found<unknown>> = (found, key, codec) =>
  codec === viewCodec ? found : decodeFound(found, codec, key);

export class ReadTask<T> implements Task<T> {
  readonly #target: UpdateTarget;
  readonly #key: BytesInput;
  readonly #options: GetOptions;
  readonly #codec: ValueCodec;
  readonly #convert: ConvertRead<T>;
  /** Set for a key of `getMany`. */
  readonly #memory: ListMemory | undefined;

  constructor(
    target: UpdateTarget,
    key: BytesInput,
    options: GetOptions,
    codec: ValueCodec,
    convert: ConvertRead<T>,
    memory: ListMemory | undefined,
  ) {
    this.#target = target;
    this.#key = key;
    this.#options = options;
    this.#codec = codec;
    this.#convert = convert;
    this.#memory = memory;
  }

  run(call: QueuedCall): Promise<T> {
    // The call has already failed if its earlier values were too large.
    this.#memory?.check();
    const { bucket, requests } = this.#target;
    return requests.get(keyOfName(bucket, call.keyName), this.#options, call).then((found) => {
      if (found.degraded) this.#options.onDegraded?.(this.#key);
      return this.#convert(found, this.#key, this.#codec);
    });
  }
}

/** Wraps `convert`, so that it counts each value towards the limit of its `getMany`. */
export function countingValues(
  convert: ConvertRead<Found<unknown>>,
  memory: ListMemory,
): ConvertRead<Found<unknown>> {
  return (found, key, codec) => {
    memory.check();
    const converted = convert(found, key, codec);
    for (const bytes of found.values) countValue(memory, bytes, converted.values[0]);
    return converted;
  };
}

export function countValue(memory: ListMemory, bytes: Uint8Array, value: unknown): void {
  if (ArrayBuffer.isView(value)) memory.addValue(bytes);
  else memory.addDecoded(bytes, value);
}
