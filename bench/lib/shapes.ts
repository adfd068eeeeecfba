/**
 * Data sets that are larger than an engine's cache. Keys are hashes, so index order is a random key
 * order. Values are slices of a prepared pool, so generating one copies nothing.
 */
import { keyBytes, Xorshift32 } from "./keys.ts";

export const shapeNames = ["100b", "4k", "json"] as const;
export type ShapeName = (typeof shapeNames)[number];

export interface Shape {
  /** Default number of keys. */
  readonly n: number;
  /** Size of each value. For JSON documents, the approximate mean. */
  readonly valueBytes: number;
}

export const shapes: Readonly<Record<ShapeName, Shape>> = {
  "100b": { n: 8_000_000, valueBytes: 100 },
  "4k": { n: 400_000, valueBytes: 4096 },
  json: { n: 1_000_000, valueBytes: 1024 },
};

export interface ValueSource {
  /** Returns a deterministic value for the key `index`. Each `version` gives a different value. */
  valueAt(index: number, version: number): Buffer;
}

export function createValueSource(shape: ShapeName): ValueSource {
  return shape === "json" ? jsonValues() : randomValues(shapes[shape].valueBytes);
}

const firstMultiplier = 0x9e3779b1;
const secondMultiplier = 0x85ebca6b;
/** The inverses of the multipliers, modulo 2^32. */
const firstInverse = 0x0e8b2f51;
const secondInverse = 0xa5cb9243;

/** A bijection of the 32-bit integers. `indexOfKey` inverts it. */
export function hashIndex(index: number): number {
  let hash = Math.imul(index + 1, firstMultiplier);
  hash = Math.imul(hash ^ (hash >>> 16), secondMultiplier);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/** Returns 16 pseudo-random bytes. Keys sort by their first four bytes, `hashIndex(index)`. */
export function hashedKeyAt(index: number): Buffer {
  const key = Buffer.allocUnsafe(keyBytes);
  let word = index;
  for (let at = 0; at < keyBytes; at += 4) {
    word = hashIndex(word);
    key[at] = word >>> 24;
    key[at + 1] = word >>> 16;
    key[at + 2] = word >>> 8;
    key[at + 3] = word;
  }
  return key;
}

/** Returns the index of a key from `hashedKeyAt`, so that scanned entries can be verified. */
export function indexOfKey(key: Uint8Array): number {
  let hash = (key[0]! << 24) | (key[1]! << 16) | (key[2]! << 8) | key[3]!;
  hash = Math.imul(hash ^ (hash >>> 16), secondInverse);
  return (Math.imul(hash ^ (hash >>> 16), firstInverse) - 1) >>> 0;
}

/** Far larger than a compression window or dictionary, so that repeated values save no space. */
const poolBytes = 8 << 20;

/** Returns incompressible values. */
export function randomValues(valueBytes: number): ValueSource {
  const random = new Xorshift32(302);
  const pool = Buffer.alloc(poolBytes + valueBytes);
  const words = new Uint32Array(pool.buffer, pool.byteOffset, pool.length >>> 2);
  for (let i = 0; i < words.length; i++) words[i] = random.fraction() * 2 ** 32;
  return {
    valueAt(index, version) {
      const at = (hashIndex(index) + version) & (poolBytes - 1);
      return pool.subarray(at, at + valueBytes);
    },
  };
}

function jsonValues(): ValueSource {
  const count = poolBytes / shapes.json.valueBytes;
  const generator = new OrderGenerator(new Xorshift32(303));
  const documents = Array.from({ length: count }, () =>
    Buffer.from(JSON.stringify(generator.order())),
  );
  return { valueAt: (index, version) => documents[(hashIndex(index) + version) & (count - 1)]! };
}

/** Generates shop orders with random identifiers, numbers, dates and words, and 1 to 6 items. */
class OrderGenerator {
  readonly #random: Xorshift32;
  readonly #vocabulary: readonly string[];

  constructor(random: Xorshift32) {
    this.#random = random;
    const syllable = (): string => this.#pick("bcdfghklmnprstvw") + this.#pick("aeiou");
    this.#vocabulary = Array.from({ length: 5000 }, () =>
      Array.from({ length: 2 + random.below(3) }, syllable).join(""),
    );
  }

  order(): object {
    const random = this.#random;
    return {
      id: this.#hex(32),
      status: this.#pick(["open", "paid", "shipped", "delivered", "returned"]),
      createdAt: this.#date(),
      updatedAt: this.#date(),
      customer: {
        id: random.below(10_000_000),
        name: this.#words(2),
        email: `${this.#words(1)}${random.below(100)}@example.com`,
        locale: this.#pick(["en-US", "en-GB", "de-DE", "fr-FR", "ja-JP", "pt-BR"]),
      },
      address: {
        street: `${1 + random.below(300)} ${this.#words(2)}`,
        city: this.#words(1),
        postalCode: String(10_000 + random.below(90_000)),
      },
      items: Array.from({ length: 1 + random.below(6) }, () => ({
        sku: this.#hex(10),
        title: this.#words(2 + random.below(4)),
        quantity: 1 + random.below(4),
        price: random.below(20_000) / 100,
        tags: this.#words(1 + random.below(3)).split(" "),
      })),
      payment: { method: this.#pick(["card", "invoice", "transfer"]), reference: this.#hex(24) },
      note: random.below(4) === 0 ? undefined : this.#words(random.below(100)),
    };
  }

  #pick(choices: ArrayLike<string>): string {
    return choices[this.#random.below(choices.length)]!;
  }

  #hex(digits: number): string {
    return Array.from({ length: digits }, () => this.#pick("0123456789abcdef")).join("");
  }

  #date(): string {
    return new Date(Date.UTC(2024, 0) + Math.floor(this.#random.fraction() * 6e10)).toISOString();
  }

  /** Cubing the draw makes some words far more frequent than others, as in natural text. */
  #words(count: number): string {
    const vocabulary = this.#vocabulary;
    const word = () => vocabulary[Math.floor(this.#random.fraction() ** 3 * vocabulary.length)];
    return Array.from({ length: count }, word).join(" ");
  }
}
