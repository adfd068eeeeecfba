/**
 * A shared scratch buffer for lookup keys. Each key is copied here (about 10 ns), so that the read
 * path sees only Uint8Array. V8 runs code that sees both Buffer and Uint8Array 1.7 times slower.
 * The next lookup overwrites the buffer, so its contents are invalid after an await.
 */
import { types } from "node:util";
import { argumentError, EngineError } from "../errors.ts";
import { keyBytesMax } from "./limits.ts";
import { describeType, rejectLoneSurrogates, utf8Bytes } from "./text.ts";

export const keyBuffer = new Uint8Array(keyBytesMax);
const keyNodeBuffer = Buffer.from(keyBuffer.buffer);
/** Up to this length, a JavaScript loop copies faster than a native call. */
const copyLoopBytesMax = 40;

/** Validates a key, copies it into `keyBuffer` and returns its length in bytes. */
export function loadKey(key: string | Uint8Array): number {
  return typeof key === "string" ? loadStringKey(key) : loadBinaryKey(key);
}

/** Validates a key and returns its bytes in a new buffer. */
export function copyKey(key: string | Uint8Array): Uint8Array {
  const length = loadKey(key);
  if (length > copyLoopBytesMax) return keyBuffer.slice(0, length);
  const copy = new Uint8Array(length);
  for (let i = 0; i < length; i++) copy[i] = keyBuffer[i]!;
  return copy;
}

export function keyTooLargeError(bytes: number): EngineError {
  return new EngineError(
    "KEY_TOO_LARGE",
    `key is ${bytes} bytes, over the limit of ${keyBytesMax}; use a shorter key`,
  );
}

function loadStringKey(key: string): number {
  const length = key.length;
  if (length <= copyLoopBytesMax) {
    let i = 0;
    for (; i < length; i++) {
      const unit = key.charCodeAt(i);
      if (unit > 0x7f) break;
      keyBuffer[i] = unit;
    }
    if (i === length) return length;
    rejectLoneSurrogates(key);
    return keyNodeBuffer.write(key, 0, "utf8");
  }
  const bytes = utf8Bytes(key);
  if (bytes > keyBytesMax) throw keyTooLargeError(bytes);
  return keyNodeBuffer.write(key, 0, "utf8");
}

function loadBinaryKey(key: Uint8Array): number {
  // `instanceof` fails for arrays from another realm, such as a test runner's vm context.
  if (!(key instanceof Uint8Array) && !types.isUint8Array(key)) {
    throw argumentError(`key must be a string or a Uint8Array, got ${describeType(key)}`);
  }
  const length = key.length;
  if (length > keyBytesMax) throw keyTooLargeError(length);
  if (length <= copyLoopBytesMax) {
    for (let i = 0; i < length; i++) keyBuffer[i] = key[i]!;
  } else {
    keyBuffer.set(key);
  }
  return length;
}
