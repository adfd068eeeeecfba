/** A context that is signed when its bytes are read. Signing would take a fifth of the CPU time of a local read. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { checkedKey } from "../../calls/arguments.ts";
import { Context } from "../../calls/context.ts";
import type { NodeId } from "../../model/base/ids.ts";
import { isSameKey, type Key } from "../../model/base/key.ts";
import type { Condition } from "../../model/updates/update.ts";
import { formatKeyVersion, noBallot } from "../../model/versions/ballots.ts";
import type { Dot } from "../../model/versions/versions.ts";
import type { SignVersion } from "../../protocol/codec/signed-context.ts";
import type { BytesInput } from "../api.ts";

// The getter could not read private fields through a Proxy, and `structuredClone` would copy named properties.
const signField = Symbol("sign");
const bucketField = Symbol("bucket");
const keyField = Symbol("key");
const dotField = Symbol("dot");

/** The dot in the context of a key that has no value. */
const absentDot: Dot = { actor: noBallot, counter: 1 };

/** The context of a key in a consistent bucket. It is an `instanceof Context`. */
export class LazyContext implements Context {
  declare readonly fastest: NodeId;
  declare readonly [signField]: SignVersion;
  declare readonly [bucketField]: string;
  declare readonly [keyField]: BytesInput;
  declare readonly [dotField]: Dot;
  declare readonly toJSON: Context["toJSON"];

  /**
   * `dot` is the version of the key's value, or undefined if the key is absent. Pass `key` as text where the
   * caller has it: its bytes would keep the buffer of other keys in memory.
   */
  constructor(
    sign: SignVersion,
    bucket: string,
    key: BytesInput,
    dot: Dot | undefined,
    fastest: NodeId,
  ) {
    this.fastest = fastest;
    this[signField] = sign;
    this[bucketField] = bucket;
    this[keyField] = key;
    this[dotField] = dot ?? absentDot;
  }

  /** Returns the condition of a write with this context, if `sign` would sign it for that key. */
  conditionFor(sign: SignVersion, key: Key): Condition | undefined {
    if (sign !== this[signField]) return undefined;
    if (!isSameKey(key, checkedKey(this[bucketField], this[keyField]))) return undefined;
    const dot = this[dotField];
    return dot.actor === noBallot
      ? { kind: "absent" }
      : { kind: "version", versions: [formatKeyVersion(dot)] };
  }

  get bytes(): Uint8Array {
    const key = checkedKey(this[bucketField], this[keyField]);
    return copyForCaller(this[signField](key, this[dotField], this.fastest));
  }
}

// A subclass would call the constructor of `Context`, whose `bytes` property would hide the getter.
Object.setPrototypeOf(LazyContext.prototype, Context.prototype);
