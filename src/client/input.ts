/** What callers pass in, checked before anything is sent; a wrong type is a `TypeError`. */

import { types } from "node:util";
import { describeType, findLoneSurrogate } from "../../native-free-engine/base/text.ts";
import { type Key, keyOf } from "../core/base/key.ts";
import {
  bucketBytesMax,
  contextBytesMax,
  deadlineMsDefault,
  deadlineMsMax,
  deadlineMsMin,
  expiresAtMax,
  keyBytesMax,
  nMax,
  siblingSetBytesMax,
  siblingSetMax,
  ttlMsMax,
  valueBytesMax,
} from "../core/base/limits.ts";
import { copyToSlab, tryEncodeAscii } from "../core/base/slab.ts";
import type { ExpiringValue } from "../core/commands.ts";
import { validateBucketName } from "../core/ring/buckets.ts";
import { ClusterError } from "../errors.ts";
import type {
  BucketProperties,
  BytesInput,
  CallOptions,
  ConnectOptions,
  DeleteOptions,
  GetOptions,
  PutOptions,
  ScanOptions,
  SiblingInput,
} from "./api.ts";
import { Context } from "./context.ts";
import { tlsFrom } from "./tls.ts";

/** Programs start a call for each item of a long list at once, and hold its values anyway. */
const callsMaxDefault = 32_768;

type NamesOf<T> = Readonly<Record<keyof T, true>>;

const ofCalls: NamesOf<CallOptions> = { timeoutMs: true, signal: true, strict: true, trace: true };
const ofGets: NamesOf<GetOptions> = { ...ofCalls, r: true, resolve: true };
const ofPuts: NamesOf<PutOptions> = {
  ...ofCalls,
  context: true,
  w: true,
  ttlMs: true,
  expiresAt: true,
};
const ofDeletes: NamesOf<DeleteOptions> = { ...ofCalls, context: true, w: true };
const ofScans: NamesOf<ScanOptions> = { prefix: true, limit: true, timeoutMs: true, signal: true };
const ofConnect: NamesOf<ConnectOptions> = {
  routing: true,
  dc: true,
  timeoutMs: true,
  requestsMax: true,
  token: true,
  tls: true,
  hedge: true,
};
const optionsOf = {
  connect: ofConnect,
  get: ofGets,
  getMany: ofGets,
  put: ofPuts,
  delete: ofDeletes,
  putSiblings: ofDeletes,
  update: { ...ofGets, ...ofPuts },
  scan: ofScans,
  admin: ofCalls,
} as const;

const encoder = new TextEncoder();

/** A copy, so that the caller may reuse the buffer: `slice` of a Buffer would be a view of it. */
export function bytesOf(input: BytesInput, what: string): Uint8Array {
  // Another realm, as that of a test runner, has a class of its own.
  if (input instanceof Uint8Array || types.isUint8Array(input)) return copyToSlab(input);
  if (typeof input !== "string") {
    throw new TypeError(`a ${what} is a string or a Uint8Array, not ${describeType(input)}`);
  }
  const ascii = tryEncodeAscii(input);
  if (ascii !== undefined) return ascii;
  if (findLoneSurrogate(input) >= 0) {
    throw new ClusterError(
      "KEY_ENCODING",
      `the ${what} is a string with half of a surrogate pair, which UTF-8 cannot hold; pass bytes`,
    );
  }
  return encoder.encode(input);
}

export function keyFrom(bucket: string, input: BytesInput): Key {
  const bytes = bytesOf(input, "key");
  if (bytes.length === 0) {
    throw new ClusterError("KEY_EMPTY", `a key has 1 to ${keyBytesMax} bytes, this one has none`);
  }
  if (bytes.length > keyBytesMax) {
    const message = `a key has at most ${keyBytesMax} bytes, this one has ${bytes.length}`;
    throw new ClusterError("KEY_TOO_LARGE", message);
  }
  return keyOf(bucket, bytes);
}

/** A string is no list of its letters. */
export function listFrom(keys: readonly BytesInput[]): readonly BytesInput[] {
  if (Array.isArray(keys)) return keys;
  throw new TypeError(`keys are an array of strings or Uint8Arrays, not ${describeType(keys)}`);
}

export function valueFrom(input: BytesInput): Uint8Array {
  const value = bytesOf(input, "value");
  if (value.length <= valueBytesMax) return value;
  const message = `a value has at most ${valueBytesMax} bytes, this one has ${value.length}`;
  throw new ClusterError("VALUE_TOO_LARGE", message);
}

export function prefixFrom(input: BytesInput | undefined): Uint8Array {
  const bytes = input === undefined ? new Uint8Array(0) : bytesOf(input, "prefix");
  if (bytes.length <= keyBytesMax) return bytes;
  const message = `a prefix has at most ${keyBytesMax} bytes, as a key, not ${bytes.length}`;
  throw new ClusterError("KEY_TOO_LARGE", message);
}

/** A longer one would end the connection, and with it the calls of others. */
export function contextFrom(given: Context | undefined): Context | undefined {
  if (given === undefined) return undefined;
  if (!(given instanceof Context)) {
    throw new TypeError(`a context is what get or put returned, or Context.parse made of its text`);
  }
  if (given.bytes.length <= contextBytesMax) return given;
  const message = `a context has at most ${contextBytesMax} bytes, this one ${given.bytes.length}`;
  throw new ClusterError("CONTEXT_TOO_LARGE", `${message}; use the one of a new read`);
}

export function signalFrom(given: AbortSignal | undefined): AbortSignal | undefined {
  if (given === undefined || given instanceof AbortSignal) return given;
  throw new TypeError(`a signal is an AbortSignal, not ${describeType(given)}`);
}

export function limitFrom(given: number | undefined): number {
  if (given === undefined) return Number.POSITIVE_INFINITY;
  if (Number.isInteger(given) && given >= 0) return given;
  throw new ClusterError("RANGE_INVALID", `limit is a whole number from 0, not ${String(given)}`);
}

/** Only what is known: a scan whose prefix is misspelt would go through everything. */
export function checkOptions(call: keyof typeof optionsOf, options: object): void {
  const names: Readonly<Record<string, true>> = optionsOf[call];
  for (const name in options) {
    if (names[name] === true) continue;
    const message = `${call} has no option ${name}; there are ${Object.keys(names).join(", ")}`;
    throw new ClusterError("INVALID_ARGUMENT", message);
  }
}

/** What `connect` was given, with the defaults filled in. */
export function settingsFrom(options: ConnectOptions) {
  checkOptions("connect", options);
  const { routing, requestsMax: most, token, hedge, dc } = options;
  if (routing !== undefined && routing !== "aware" && routing !== "any") {
    const message = `routing is "aware" or "any", not ${JSON.stringify(routing)}`;
    throw new ClusterError("INVALID_ARGUMENT", message);
  }
  if (most !== undefined && !(Number.isInteger(most) && most >= 1)) {
    const message = `requestsMax is a whole number from 1, not ${String(most)}`;
    throw new ClusterError("INVALID_ARGUMENT", message);
  }
  if (dc !== undefined && typeof dc !== "string") {
    throw new TypeError(`dc is the name of a data centre, not ${describeType(dc)}`);
  }
  // Others would end the header, or could not be sent in one.
  if (token !== undefined && !/^[\x21-\x7e]+$/.test(token)) {
    const message = "a token is made of printable ASCII characters without spaces";
    throw new ClusterError("INVALID_ARGUMENT", message);
  }
  return {
    isAware: routing !== "any",
    callsMax: most ?? callsMaxDefault,
    headers: token === undefined ? {} : { authorization: `Bearer ${token}` },
    tls: tlsFrom(options.tls),
    hedge: hedge !== false,
    dc,
  };
}

export function checkBucket(name: string): void {
  if (typeof name !== "string") throw new TypeError(`a bucket's name is a string`);
  const fault = validateBucketName(name);
  if (fault === undefined) return;
  const shown = JSON.stringify(name.slice(0, bucketBytesMax));
  throw new ClusterError("INVALID_ARGUMENT", `${fault}: ${shown}`);
}

/** Only what is known, so that a misspelt property is not silently dropped. */
export function propertiesFrom(given: BucketProperties): BucketProperties {
  const { r, w, resolver, ttlMs, ...unknown } = given;
  const [other] = Object.keys(unknown);
  const lifeMs = ttlMs === Number.POSITIVE_INFINITY ? 0 : ttlMs;
  if (other === undefined) return { r, w, resolver, ttlMs: lifeMs };
  const message = `a bucket has r, w, resolver and ttlMs, but no ${JSON.stringify(other)}`;
  throw new ClusterError("INVALID_ARGUMENT", message);
}

export function timeoutFrom(given: number | undefined, fallback = deadlineMsDefault): number {
  const timeoutMs = given ?? fallback;
  const isNumber = typeof timeoutMs === "number";
  if (!isNumber || !(timeoutMs >= deadlineMsMin && timeoutMs <= deadlineMsMax)) {
    const bounds = `${deadlineMsMin} to ${deadlineMsMax} milliseconds`;
    throw new ClusterError("DEADLINE_INVALID", `timeoutMs is ${bounds}, not ${String(timeoutMs)}`);
  }
  return timeoutMs;
}

export function quorumFrom(name: "r" | "w", given: number | undefined): number | undefined {
  if (given === undefined || (Number.isInteger(given) && given >= 1 && given <= nMax)) return given;
  const message = `${name} is a whole number from 1 to n (at most ${nMax}), not ${String(given)}`;
  throw new ClusterError("QUORUM_INVALID", message);
}

/** As a command says it: 0 is never. A caller's 0 is none: a time that has run out is no time. */
export function ttlFrom(given: number | undefined): number | undefined {
  if (given === undefined) return undefined;
  if (given === Number.POSITIVE_INFINITY) return 0;
  if (Number.isFinite(given) && given > 0 && given <= ttlMsMax) return Math.ceil(given);
  const message =
    "ttlMs is above 0 and at most ten years in milliseconds, or Infinity for never, not " +
    String(given);
  throw new ClusterError("TTL_INVALID", message);
}

/** Converts an expiry time to its wire form, in which 0 means never. */
export function expiryFrom(given: number | undefined): number {
  if (given === undefined || given === Number.POSITIVE_INFINITY) return 0;
  if (Number.isFinite(given) && given > 0 && given <= expiresAtMax) return Math.ceil(given);
  const expected = "milliseconds since 1970, or Infinity for never";
  throw new ClusterError("TTL_INVALID", `expiresAt must be ${expected}, got ${String(given)}`);
}

export function siblingsFrom(given: readonly SiblingInput[]): ExpiringValue[] {
  if (!Array.isArray(given) || given.length === 0) {
    const expected = "a non-empty array of { value, expiresAt }";
    throw new ClusterError("INVALID_ARGUMENT", `siblings must be ${expected}`);
  }
  const siblings = given.map(({ value, expiresAt }) => ({
    value: valueFrom(value),
    expiresAt: expiryFrom(expiresAt),
  }));
  const bytes = siblings.reduce((sum, { value }) => sum + value.length, 0);
  if (siblings.length <= siblingSetMax && bytes < siblingSetBytesMax) return siblings;
  const limit = `the limit of ${siblingSetMax} siblings and ${siblingSetBytesMax} bytes`;
  const problem = `${siblings.length} siblings of ${bytes} bytes exceed ${limit}`;
  throw new ClusterError("TOO_MANY_SIBLINGS", `${problem}; merge some of them first`);
}

/** Shares one timeout between calls. The function returns the ms left, at least `deadlineMsMin`. */
export function deadlineAfter(timeoutMs: number): () => number {
  const until = performance.now() + timeoutMs;
  return () => Math.max(deadlineMsMin, until - performance.now());
}
