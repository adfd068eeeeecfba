/** The prefix of a view, which it adds to the keys of calls and strips from those of results. */

import { types } from "node:util";
import { describeType } from "../../../native-free-engine/base/text.ts";
import { warnOnce } from "../../../native-free-engine/base/warnings.ts";
import { copyInputBytes } from "../../calls/arguments.ts";
import { invalidType, throwIfFailed } from "../../errors.ts";
import { checkPartitionKey } from "../../model/base/rows.ts";
import type { BytesInput, KeyBounds, ScanOptions, WatchOptions } from "../api.ts";
import { checkedBound, copyOptions } from "./input.ts";

const boundNames = ["gt", "gte", "lt", "lte"] as const;

export class KeyPrefix {
  static readonly none: KeyPrefix = new KeyPrefix("");
  /** In bytes. */
  readonly length: number;
  /** Stays text while all of its parts are, because text keys take a faster path. */
  readonly #prefix: BytesInput;
  /** The prefix, if it is text that ends in a separator. A key rarely starts with it on purpose. */
  readonly #separated: string | undefined;

  private constructor(prefix: BytesInput) {
    this.#prefix = prefix;
    this.#separated = typeof prefix === "string" && /.[/:]$/.test(prefix) ? prefix : undefined;
    this.length = Buffer.byteLength(prefix);
  }

  /** Undefined if a part of the prefix was given as bytes. */
  get text(): string | undefined {
    return typeof this.#prefix === "string" ? this.#prefix : undefined;
  }

  /** Returns the prefix of a nested view. */
  extend(bucket: string, input: BytesInput): KeyPrefix {
    if (typeof input !== "string" && !types.isUint8Array(input))
      throw invalidType(`prefix must be a string or a Uint8Array, got ${describeType(input)}`);
    const prefix = this.add(input, "prefix");
    const bytes = checkedBound(prefix, "prefix")!;
    throwIfFailed(checkPartitionKey(bucket, bytes));
    return new KeyPrefix(typeof prefix === "string" ? prefix : Uint8Array.from(bytes));
  }

  /** `label` names the argument in error messages. */
  add(key: BytesInput, label = "key"): BytesInput {
    const prefix = this.#prefix;
    if (this.length === 0) return key;
    if (typeof prefix === "string" && typeof key === "string") {
      if (this.#separated !== undefined && key.startsWith(this.#separated)) warnOfRepeatedPrefix();
      return prefix + key;
    }
    return Buffer.concat([Buffer.from(prefix), copyInputBytes(key, label)]);
  }

  strip(key: Uint8Array): Uint8Array {
    return this.length === 0 ? key : key.subarray(this.length);
  }

  /** Confines a listing to the view. */
  addToRange<O extends KeyBounds & Pick<ScanOptions, "prefix">>(options: O): O {
    if (this.length === 0) return options;
    const { prefix = "" } = options;
    const copy = Object.assign(copyOptions(options), { prefix: this.add(prefix, "prefix") });
    for (const name of boundNames) {
      const bound = options[name];
      if (bound !== undefined) Object.assign(copy, { [name]: this.add(bound, name) });
    }
    return copy;
  }

  /** Leaves an invalid selection to the watch, which refuses it. */
  addToSelection(options: WatchOptions): WatchOptions {
    if (this.length === 0) return options;
    const { key, keys, prefix } = options;
    return {
      ...copyOptions(options),
      key: key === undefined ? key : this.add(key),
      keys: Array.isArray(keys) ? Array.from(keys, (one) => this.add(one)) : keys,
      prefix: prefix === undefined ? prefix : this.add(prefix, "prefix"),
    };
  }
}

/** Such a key is valid, and may be a user's text, so the call is not refused. */
function warnOfRepeatedPrefix(): void {
  const problem =
    "a key that was passed to a view starts with the view's prefix, so the stored key has the prefix twice";
  warnOnce("EVERWRITE_PREFIX_REPEATED", `${problem}; pass keys without the prefix`);
}
