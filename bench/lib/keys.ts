/**
 * Generates keys, values and access orders. As in db_bench, keys have 16 digits and values compress
 * to about half their size. All generators are seeded, so that every engine does the same work.
 */
export const keyBytes = 16;
/** Numeric gap between consecutive keys, which leaves room for lookups of absent keys. */
const keyStride = 10;
/** Maximum number of keys. Keeps key numbers within 32-bit integers, which are fast in V8. */
export const keysMax = 200_000_000;

export function keyAt(index: number): Buffer {
  return encodeDecimalKey(index * keyStride);
}

/** Returns a key that is never written and sorts between the keys `index` and `index + 1`. */
export function missingKeyAt(index: number): Buffer {
  return encodeDecimalKey(index * keyStride + 5);
}

/** Returns a key that sorts after all keys of a data set of `n` keys. */
export function keyPastEnd(n: number, index: number): Buffer {
  return encodeDecimalKey(Math.min(n * keyStride + index, 2 ** 31 - 1));
}

function encodeDecimalKey(number: number): Buffer {
  const key = Buffer.allocUnsafe(keyBytes);
  let rest = number | 0;
  for (let at = keyBytes - 1; at >= 0; at--) {
    const tenth = (rest / 10) | 0;
    key[at] = 48 + rest - tenth * 10;
    rest = tenth;
  }
  return key;
}

/** A random number generator chosen for its low overhead. */
export class Xorshift32 {
  #state: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed + 1, 0x9e3779b1) | 1;
  }

  /** Returns an integer in [0, bound). */
  below(bound: number): number {
    return this.#next() % bound;
  }

  /** Returns a number in [0, 1). */
  fraction(): number {
    return this.#next() / 2 ** 32;
  }

  #next(): number {
    let x = this.#state;
    x ^= x << 13;
    x ^= x >>> 17;
    x ^= x << 5;
    this.#state = x;
    return x >>> 0;
  }
}

/** A pseudo-random permutation of [0, n) in constant memory, built on a Feistel network. */
export class Permutation {
  readonly #itemCount: number;
  readonly #halfBitCount: number;
  readonly #halfBitMask: number;
  readonly #seed: number;

  constructor(n: number, seed: number) {
    this.#itemCount = n;
    this.#halfBitCount = Math.max(1, Math.ceil(Math.log2(Math.max(2, n)) / 2));
    this.#halfBitMask = 2 ** this.#halfBitCount - 1;
    this.#seed = seed;
  }

  at(position: number): number {
    let x = position;
    do x = this.#applyFeistelRounds(x);
    while (x >= this.#itemCount);
    return x;
  }

  #applyFeistelRounds(x: number): number {
    let left = x >>> this.#halfBitCount;
    let right = x & this.#halfBitMask;
    for (let round = 1; round <= 4; round++) {
      const hash = Math.imul(right + round * 0x85ebca77 + this.#seed, 0x9e3779b1);
      const next = left ^ ((hash ^ (hash >>> 15)) & this.#halfBitMask);
      left = right;
      right = next;
    }
    return ((left << this.#halfBitCount) | right) >>> 0;
  }
}

/** Hashes `number` to an integer in [0, n). */
export function hashToRange(number: number, n: number): number {
  let hash = Math.imul(number + 1, 0x9e3779b1);
  hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca77);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return ((hash ^ (hash >>> 16)) >>> 0) % n;
}

const zipfConstant = 0.99;

/** YCSB's Zipfian generator (Gray et al., SIGMOD 1994). */
export class Zipf {
  readonly #itemCount: number;
  readonly #zeta: number;
  readonly #alpha = 1 / (1 - zipfConstant);
  readonly #eta: number;
  readonly #random: Xorshift32;

  constructor(n: number, random: Xorshift32) {
    let zeta = 0;
    for (let i = 1; i <= n; i++) zeta += 1 / i ** zipfConstant;
    const zetaOfTwo = 1 + 1 / 2 ** zipfConstant;
    this.#itemCount = n;
    this.#zeta = zeta;
    this.#eta = (1 - (2 / n) ** (1 - zipfConstant)) / (1 - zetaOfTwo / zeta);
    this.#random = random;
  }

  /** Draws a popularity rank in [0, n). Rank 0 is drawn most often. */
  rank(): number {
    const u = this.#random.fraction();
    const uz = u * this.#zeta;
    if (uz < 1) return 0;
    if (uz < 1 + 0.5 ** zipfConstant) return 1;
    const rank = Math.floor(this.#itemCount * (this.#eta * u - this.#eta + 1) ** this.#alpha);
    return Math.min(rank, this.#itemCount - 1);
  }
}

/** Fixed-size values sliced from a 1 MiB pool that compresses to about half, as in db_bench. */
export class ValuePool {
  /** Size of each value. */
  readonly bytes: number;
  readonly #pool: Buffer;

  constructor(valueBytes: number) {
    this.bytes = valueBytes;
    const random = new Xorshift32(301);
    this.#pool = Buffer.alloc((1 << 20) + valueBytes);
    for (let at = 0; at < this.#pool.length; at += 100) {
      for (let i = 0; i < 50 && at + i < this.#pool.length; i++) {
        this.#pool[at + i] = 32 + random.below(95);
        if (at + 50 + i < this.#pool.length) this.#pool[at + 50 + i] = this.#pool[at + i]!;
      }
    }
  }

  /**
   * Returns a deterministic value for the key `index`, so that reads can be verified. Each
   * `version` gives a different value, so that an engine cannot skip an overwrite as unchanged.
   */
  valueAt(index: number, version = 0): Buffer {
    const at = (Math.imul(index, 0x61c88647) + version) & 0xfffff;
    return this.#pool.subarray(at, at + this.bytes);
  }
}
