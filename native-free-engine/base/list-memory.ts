/**
 * Limits the memory of one call that takes a list, such as `getMany` or `setMany`. The call holds all its
 * items and results at once, so an unlimited list would abort the process.
 */
import { EngineError } from "../errors.ts";
import { availableMemoryBytes } from "./memory.ts";
import { oldGenerationBytes } from "./old-generation.ts";

/** Creates the error of a call that has too many items, or too large values. */
type ListRefusal = (message: string, cause: "items" | "values") => Error;

const batchTooLarge: ListRefusal = (message) => new EngineError("BATCH_TOO_LARGE", message);

/** The heap that a `Uint8Array` takes, besides its bytes. */
export const byteArrayHeapBytes = 200;

/** A smaller call fits in any process, and need not look up the limits. */
const uncheckedBytes = 2 << 20;
/** JSON such as `[{},{}]` decodes to about 20 times its size. */
const jsonGrowthMax = 32;
const decodedObjectBytes = 56;
const decodedElementBytes = 16;

let limits: { readonly heapBytes: number; readonly bufferBytes: number } | undefined;

function currentLimits(): NonNullable<typeof limits> {
  limits ??= { heapBytes: oldGenerationBytes() / 2, bufferBytes: availableMemoryBytes() / 2 };
  return limits;
}

/** Each method throws once the call is over a limit. */
export class ListMemory {
  readonly #refuse: ListRefusal;
  #heapBytes = 0;
  #bufferBytes = 0;
  #decodedBytes = 0;
  #error: Error | undefined;

  constructor(refuse = batchTooLarge) {
    this.#refuse = refuse;
  }

  get isExceeded(): boolean {
    return this.#error !== undefined;
  }

  /** Counts what the call keeps in the heap for its items, besides their values. */
  addItems(bytes: number): void {
    this.#addToHeap(bytes, "items");
  }

  /** Counts an encoded value. A string is in the heap, and bytes are outside it. */
  addValue(value: string | Uint8Array): void {
    if (typeof value === "string") {
      this.#addToHeap(value.length, "values");
      return;
    }
    this.#bufferBytes += value.length;
    if (this.#bufferBytes <= uncheckedBytes || this.#bufferBytes <= currentLimits().bufferBytes)
      return;
    const problem = `the values of the call exceed ${mebibytes(currentLimits().bufferBytes)}, half of the memory`;
    this.#fail(`${problem}; split the list across several calls`, "values");
  }

  /** Counts the result of decoding `bytes`, unless it is bytes too. */
  addDecoded(bytes: Uint8Array, decoded: unknown): void {
    if (ArrayBuffer.isView(decoded)) return;
    if (typeof decoded === "string") {
      const isAscii = decoded.length === bytes.length;
      this.#addToHeap(isAscii ? bytes.length : 2 * decoded.length, "values");
      return;
    }
    this.#decodedBytes += bytes.length;
    // Saves the estimate's pass over the bytes while any value would fit.
    const mostBytes = jsonGrowthMax * this.#decodedBytes;
    const fits = mostBytes <= uncheckedBytes || mostBytes <= currentLimits().heapBytes / 4;
    this.#addToHeap(fits ? bytes.length : decodedBytesOf(bytes), "values");
  }

  /** Throws the error that an earlier method has thrown, if any. */
  check(): void {
    if (this.#error !== undefined) throw this.#error;
  }

  #addToHeap(bytes: number, cause: "items" | "values"): void {
    this.#heapBytes += bytes;
    if (this.#heapBytes <= uncheckedBytes || this.#heapBytes <= currentLimits().heapBytes) return;
    const limit = `${mebibytes(currentLimits().heapBytes)}, half of the heap's old generation`;
    const remedy = "split the list across several calls, or raise --max-old-space-size";
    this.#fail(`the ${cause} of the call need more than ${limit}; ${remedy}`, cause);
  }

  #fail(message: string, cause: "items" | "values"): never {
    this.#error ??= this.#refuse(message, cause);
    throw this.#error;
  }
}

/** Estimates the heap that parsed JSON takes. A string with a character above U+00FF takes two bytes for each. */
function decodedBytesOf(json: Uint8Array): number {
  let [structureBytes, characterBytes] = [0, 1];
  for (let at = 0; at < json.length; at++) {
    const byte = json[at]!;
    if (byte === 0x7b || byte === 0x5b) structureBytes += decodedObjectBytes;
    else if (byte === 0x2c) structureBytes += decodedElementBytes;
    else if (byte >= 0xc4) characterBytes = 2;
  }
  return structureBytes + characterBytes * json.length;
}

function mebibytes(bytes: number): string {
  return `${Math.floor(bytes / 2 ** 20)} MiB`;
}
