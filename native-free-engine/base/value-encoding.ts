/** The `valueEncoding` and `keyEncoding` options, shared by the engine and the cluster client. */

import { type Buffer, isUtf8 } from "node:buffer";
import { types } from "node:util";
import { argumentError, errorMessage } from "../errors.ts";
import { asBuffer } from "./bytes.ts";
import { copyForCaller } from "./copy-out.ts";
import { withStoredDigits } from "./json-numbers.ts";
import { encodeJsonValue } from "./json-value.ts";
import type { SpellNumber } from "./raw-json.ts";
import { isReadResult, readResultRefusal } from "./read-result.ts";
import {
  decodeStructured,
  encodeStructured,
  hasTaggedArray,
  isSpreadTaggedArray,
} from "./structured.ts";
import { describeType, utf8Slice } from "./text.ts";

/** A user-defined value encoding. Both functions must be synchronous. */
export interface CustomEncoding<V> {
  /** Returns the bytes to store. A string is stored as UTF-8. */
  encode(value: V): string | Uint8Array;
  /** Returns the value, which must not be `undefined`. */
  decode(bytes: Uint8Array<ArrayBuffer>): V;
}

/**
 * How values are read: as a Uint8Array (`view`), a Buffer, a string, JSON or a custom type.
 * `structured` is JSON that also keeps a Date, Map, Set, BigInt or bytes.
 */
export type ValueEncoding<V = unknown> =
  "view" | "buffer" | "utf8" | "json" | "structured" | CustomEncoding<V>;

/** How scans return keys: as a Uint8Array (`view`) or as a string. */
export type KeyEncoding = "view" | "utf8";

/** The key encoding under which scans yield keys of type `K`. */
export type KeyEncodingFor<K> = K extends string ? "utf8" : "view";

/** The type that reads return with encoding `E`. */
export type DecodedValue<E> = E extends "view"
  ? Uint8Array<ArrayBuffer>
  : E extends "buffer"
    ? Buffer<ArrayBuffer>
    : E extends "utf8"
      ? string
      : E extends { decode(bytes: Uint8Array<ArrayBuffer>): infer V }
        ? V
        : unknown;

/** The type that writes accept if reads return `V`. Byte encodings also accept strings. */
export type ValueInput<V> = V | (V extends Uint8Array ? string | Uint8Array : never);

/** The bound of a call's type argument. For bytes, it also admits a plain `Uint8Array` or `Buffer`, as in `get<Buffer>(key)`. */
export type WithAnyBuffer<V> =
  V | (V extends Buffer ? Buffer : V extends Uint8Array ? Uint8Array : never);

/** `EngineError` or `ClusterError`. */
type ErrorClass = new (
  code: "VALUE_ENCODING" | "KEY_ENCODING",
  message: string,
  options?: { cause: unknown },
) => Error;

/** Converts values to and from their stored form. `key` is used only in error messages. */
export interface ValueCodec {
  /** True for "utf8", "json" and "structured". */
  readonly isText?: boolean;
  /** True for "json" and "structured". */
  readonly isJson?: boolean;
  readonly isStructured?: boolean;
  /** True for `{ encode, decode }`. */
  readonly isCustom?: boolean;
  /** `replaced` holds the stored values from which the caller's function computed `value`. */
  encode(
    value: unknown,
    key: string | Uint8Array,
    replaced?: readonly Uint8Array[],
  ): string | Uint8Array;
  decode(bytes: Uint8Array, key: string | Uint8Array): unknown;
  /** Throws if the caller's function must not compute a new value from the result of `decode`. */
  checkModifiable?(bytes: Uint8Array, key: string | Uint8Array): void;
}

/** Decodes a stored value for a function of the caller whose result will replace that value. */
export function decodeToModify(
  codec: ValueCodec,
  bytes: Uint8Array,
  key: string | Uint8Array,
): unknown {
  const value = codec.decode(bytes, key);
  codec.checkModifiable?.(bytes, key);
  return value;
}

/** The default codec. It checks the type of a value and converts nothing. */
export const viewCodec: ValueCodec = { encode: requireBytes, decode: (bytes) => bytes };
const bufferCodec: ValueCodec = { encode: requireBytes, decode: asBuffer };

const utf8Encoding: CustomEncoding<unknown> = {
  encode(value) {
    if (typeof value === "string") return value;
    if (types.isUint8Array(value)) return decodeUtf8(value);
    throw new Error(
      `expected a string, got ${describeType(value)}; ${remedyFor(value, 'use valueEncoding "json"')}`,
    );
  },
  decode: decodeUtf8,
};

interface JsonEncoding extends CustomEncoding<unknown> {
  encode(value: unknown, spell?: SpellNumber): string;
}

const jsonEncoding: JsonEncoding = {
  encode(value, spell) {
    const text = encodeJsonValue(value, true, spell);
    if (!isSpreadTaggedArray(text)) return text;
    throw new Error(
      'the object is a spread copy of a structured value that was read as "json"; ' +
        'read and write the key with valueEncoding "structured"',
    );
  },
  decode: (bytes) => JSON.parse(decodeUtf8(bytes)),
};

const structuredEncoding: JsonEncoding = {
  encode: encodeStructured,
  decode: (bytes) => decodeStructured(decodeUtf8(bytes)),
};

/** Describes the valid values of `valueEncoding`, for error messages. */
export const valueEncodingRule =
  'must be "view", "buffer", "utf8", "json", "structured" or { encode, decode }';

/**
 * Returns the codec for a `valueEncoding` option, or undefined if the option is invalid. The codec
 * throws `errorClass` with the code VALUE_ENCODING.
 */
export function findValueCodec(encoding: unknown, errorClass: ErrorClass): ValueCodec | undefined {
  if (encoding === "view") return viewCodec;
  if (encoding === "buffer") return bufferCodec;
  if (encoding === "utf8")
    return { ...checkedCodec(utf8Encoding, 'valueEncoding "utf8"', errorClass), isText: true };
  if (encoding === "json") {
    const codec = checkedCodec(jsonEncoding, 'valueEncoding "json"', errorClass);
    const checkModifiable = (bytes: Uint8Array, key: string | Uint8Array): void => {
      if (!hasTaggedArray(decodeUtf8(bytes))) return;
      const problem = `key ${describeKey(key)} holds a structured value, which a change with valueEncoding "json" could corrupt`;
      throw new errorClass("VALUE_ENCODING", `${problem}; pass valueEncoding "structured"`);
    };
    return { ...codec, checkModifiable, isText: true, isJson: true };
  }
  if (encoding === "structured") {
    const codec = checkedCodec(structuredEncoding, 'valueEncoding "structured"', errorClass);
    return { ...codec, isText: true, isJson: true, isStructured: true };
  }
  if (!isCustomEncoding(encoding)) return undefined;
  const { encode, decode } = checkedCodec(encoding, "the custom valueEncoding", errorClass);
  // Scans return unaligned views, but a custom decoder may create a typed array over its input.
  return {
    isCustom: true,
    encode,
    decode: (bytes, key) => decode(bytes.byteOffset % 8 === 0 ? bytes : copyForCaller(bytes), key),
  };
}

function isCustomEncoding(encoding: unknown): encoding is CustomEncoding<unknown> {
  const { encode, decode } = (encoding ?? {}) as { encode?: unknown; decode?: unknown };
  return typeof encode === "function" && typeof decode === "function";
}

/** Wraps an encoding so that its results are validated and its errors name the key. */
function checkedCodec(
  encoding: CustomEncoding<unknown>,
  name: string,
  errorClass: ErrorClass,
): ValueCodec {
  const describeFailure = (verb: string, key: string | Uint8Array, cause: unknown) =>
    `cannot ${verb} the value of key ${describeKey(key)} with ${name}: ` +
    // JSON.parse quotes stored data in its messages, so remove control characters.
    errorMessage(cause).replace(/[\0- \x7f-\x9f]+/g, " ");
  const json = [jsonEncoding, structuredEncoding].find((one) => one === encoding);
  return {
    encode(value, key, replaced) {
      try {
        if (value === undefined) throw new Error("the value is undefined; delete the key instead");
        // JSON.stringify escapes lone surrogates, which saves a pass over the text.
        if (json === undefined) return checkEncoded(encoding.encode(value));
        if (replaced === undefined) return json.encode(value);
        return withStoredDigits(replaced, (spell) => json.encode(value, spell));
      } catch (cause) {
        throw new errorClass("VALUE_ENCODING", describeFailure("encode", key, cause), { cause });
      }
    },
    decode(bytes, key) {
      try {
        // Callers pass a copy, or a block of a table. Neither is shared memory.
        const value = encoding.decode(bytes as Uint8Array<ArrayBuffer>);
        if (value !== undefined && !types.isPromise(value)) return value;
        throw new Error(`decode() must return a value, got ${describeType(value)}`);
      } catch (cause) {
        const remedy = 'read it with valueEncoding "view", or overwrite it';
        const message = `${describeFailure("decode", key, cause)}; ${remedy}`;
        throw withKeyProperty(new errorClass("VALUE_ENCODING", message, { cause }), key);
      }
    },
  };
}

function checkEncoded(encoded: unknown): string | Uint8Array {
  if (typeof encoded !== "string") {
    if (types.isUint8Array(encoded)) return encoded;
    throw new Error(`encode() must return a string or a Uint8Array, got ${describeType(encoded)}`);
  }
  if (encoded.isWellFormed()) return encoded;
  throw new Error("the string contains a lone surrogate and has no UTF-8 form");
}

function requireBytes(value: unknown): string | Uint8Array {
  if (typeof value === "string" || value instanceof Uint8Array) return value;
  if (types.isUint8Array(value)) return value;
  throw valueTypeError(value);
}

/** Builds the error for a value that is not text or bytes and has no encoding. */
export function valueTypeError(value: unknown): TypeError {
  const problem = `value must be a string or a Uint8Array, got ${describeType(value)}`;
  return argumentError(
    `${problem}; ${remedyFor(value, 'set valueEncoding: "json" to store other types')}`,
  );
}

/** Another encoding would not help with a Promise or with the result of a read. */
function remedyFor(value: unknown, otherwise: string): string {
  if (types.isPromise(value)) return "await it first";
  const isResult = typeof value === "object" && value !== null && isReadResult(value);
  return isResult
    ? `it is ${readResultRefusal.subject}, so ${readResultRefusal.remedy}`
    : otherwise;
}

/** Decodes a key for `keyEncoding: "utf8"`. Throws KEY_ENCODING if it is not valid UTF-8. */
export function decodeUtf8Key(key: Uint8Array, errorClass: ErrorClass): string {
  const text = textIfUtf8(key);
  if (text !== undefined) return text;
  const message = `key ${describeKey(key)} is not valid UTF-8; pass keyEncoding: "view" to read it as bytes`;
  throw withKeyProperty(new errorClass("KEY_ENCODING", message), key);
}

/** Sets the `key` of an error about a stored entry. Copies bytes, whose buffer may be reused. */
export function withKeyProperty<E extends Error>(error: E, key: string | Uint8Array): E {
  return Object.assign(error, { key: typeof key === "string" ? key : Uint8Array.from(key) });
}

function decodeUtf8(bytes: Uint8Array): string {
  const text = textIfUtf8(bytes);
  if (text === undefined) throw new Error("the bytes are not valid UTF-8");
  return text;
}

/** Invalid bytes decode to U+FFFD, so other text needs no check. That halves the time for short values. */
function textIfUtf8(bytes: Uint8Array): string | undefined {
  const text = utf8Slice(bytes, 0, bytes.length);
  return !text.includes("\ufffd") || isUtf8(bytes) ? text : undefined;
}

const describedKeyLengthMax = 100;

/** Formats a key for an error message: as quoted text, or as hex if it is not valid UTF-8. */
export function describeKey(key: string | Uint8Array): string {
  const truncate = (text: string) =>
    text.length > describedKeyLengthMax ? `${text.slice(0, describedKeyLengthMax)}...` : text;
  if (typeof key === "string") return JSON.stringify(truncate(key));
  if (!types.isUint8Array(key)) return `of type ${describeType(key)}`;
  const bytes = asBuffer(key);
  return isUtf8(bytes) ? describeKey(bytes.toString()) : `0x${truncate(bytes.toString("hex"))}`;
}
