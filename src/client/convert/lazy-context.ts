/** A context that is signed when its bytes are first read. Signing takes a tenth of the CPU time of a scan. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { Context } from "../../calls/context.ts";
import type { Key } from "../../core/base/key.ts";
import type { SignVersion } from "../../core/protocol/signed-context.ts";
import type { Dot } from "../../core/versions/versions.ts";

/** It cannot extend `Context`, whose constructor defines `bytes` as a data property. */
class LazyContext implements Context {
  /** An own, enumerable property, so that a spread and `structuredClone` include it. */
  static readonly #bytesProperty: PropertyDescriptor = {
    enumerable: true,
    get(this: LazyContext): Uint8Array {
      this.#bytes ??= copyForCaller(this.#sign(this.#key, this.#dot));
      return this.#bytes;
    },
  };
  declare readonly bytes: Uint8Array;
  declare readonly fastest: number;
  declare readonly toJSON: Context["toJSON"];
  readonly #sign: SignVersion;
  readonly #key: Key;
  readonly #dot: Dot;
  #bytes: Uint8Array | undefined;

  constructor(sign: SignVersion, key: Key, dot: Dot) {
    this.#sign = sign;
    this.#key = key;
    this.#dot = dot;
    Object.defineProperty(this, "bytes", LazyContext.#bytesProperty);
    this.fastest = 0;
  }
}
Object.setPrototypeOf(LazyContext.prototype, Context.prototype);

export function lazyContextOf(sign: SignVersion, key: Key, dot: Dot): Context {
  return new LazyContext(sign, key, dot);
}
