/** A queued read of one key. It takes half the memory of the equivalent closures. */
import type { ValueCodec } from "../../native-free-engine/base/value-encoding.ts";
import type { BytesInput, Found, GetOptions } from "./api.ts";
import { keyOfName } from "./key-names.ts";
import type { QueuedCall, Task } from "./queued-call.ts";
import type { UpdateTarget } from "./update.ts";

/** `key` is the key as the caller passed it. */
export type ConvertRead<T> = (found: Found, key: BytesInput, codec: ValueCodec) => T;

export class ReadTask<T> implements Task<T> {
  readonly #target: UpdateTarget;
  readonly #key: BytesInput;
  readonly #options: GetOptions;
  readonly #codec: ValueCodec;
  readonly #convert: ConvertRead<T>;

  constructor(
    target: UpdateTarget,
    key: BytesInput,
    options: GetOptions,
    codec: ValueCodec,
    convert: ConvertRead<T>,
  ) {
    this.#target = target;
    this.#key = key;
    this.#options = options;
    this.#codec = codec;
    this.#convert = convert;
  }

  run(call: QueuedCall): Promise<T> {
    const { bucket, requests } = this.#target;
    return requests.get(keyOfName(bucket, call.keyName), this.#options, call).then((found) => {
      if (found.degraded) this.#options.onDegraded?.(this.#key);
      return this.#convert(found, this.#key, this.#codec);
    });
  }
}
