/**
 * Records the writes that a test script issued, and tracks which are acknowledged or durable. A
 * write is one atomic put, delete or batch. After each write, the history saves the expected
 * database contents as one string, for exact comparison.
 */

export interface Change {
  readonly key: Buffer;
  /** The new value, or undefined for a delete. */
  readonly value: Buffer | undefined;
}

/** Write counts at one point in time. */
export interface WriteCounts {
  readonly issued: number;
  /**
   * Number of writes that must survive a power failure. `acked` is the number that must survive a
   * process kill.
   */
  readonly durable: number;
  readonly acked: number;
}

export class History {
  readonly #live = new Map<string, string>();
  readonly #contents: string[] = [""];
  readonly #writes: (readonly Change[])[] = [];
  readonly #keys = new Set<string>();
  #durable = 0;
  #acked = 0;

  /** Starts a new history from the contents of `other` after `writeCount` writes. */
  static after(writeCount: number, other: History): History {
    const history = new History();
    const contents = other.#contents[writeCount] ?? "";
    for (const [key, value] of decodePairs(contents)) history.#live.set(key, value);
    history.#contents[0] = contents;
    for (const key of other.#keys) history.#keys.add(key);
    return history;
  }

  get issued(): number {
    return this.#contents.length - 1;
  }

  get counts(): WriteCounts {
    return { issued: this.issued, durable: this.#durable, acked: this.#acked };
  }

  /** Keeps the writes that recovery found, and discards the rest. */
  truncate(writeCount: number, { durable } = { durable: true }): void {
    this.#rewind(writeCount);
    if (durable) this.#durable = writeCount;
    this.#acked = writeCount;
  }

  /** Replaces a write that was not applied with an empty one. Later writes keep their numbers. */
  discard(write: number): void {
    const later = this.#writes.slice(write);
    this.#rewind(write - 1);
    for (const each of [[], ...later]) this.issue(each);
  }

  /** Every key ever written. */
  get keys(): Buffer[] {
    return [...this.#keys].map((key) => Buffer.from(key, "latin1"));
  }

  /** Records a write and returns its 1-based number. */
  issue(write: readonly Change[]): number {
    for (const { key, value } of write) {
      const name = latin1(key);
      this.#keys.add(name);
      if (value === undefined) this.#live.delete(name);
      else this.#live.set(name, latin1(value));
    }
    this.#writes.push(write);
    this.#contents.push(this.#serialize());
    return this.issued;
  }

  /** Acknowledges this write and all earlier ones. */
  acknowledge(write: number, options: { readonly durable: boolean }): void {
    this.#acked = Math.max(this.#acked, write);
    if (options.durable) this.#durable = Math.max(this.#durable, write);
  }

  contentsAfter(writeCount: number): string | undefined {
    return this.#contents[writeCount];
  }

  /**
   * Returns the largest k within `bounds` such that the first k writes produce `contents`. Returns
   * -1 if there is none.
   */
  findPrefix(contents: string, bounds: { readonly from: number; readonly to: number }): number {
    for (let writeCount = bounds.to; writeCount >= bounds.from; writeCount--) {
      if (this.#contents[writeCount] === contents) return writeCount;
    }
    return -1;
  }

  #rewind(writeCount: number): void {
    this.#writes.length = writeCount;
    this.#contents.length = writeCount + 1;
    this.#live.clear();
    for (const [key, value] of decodePairs(this.#contents[writeCount]!)) this.#live.set(key, value);
  }

  #serialize(): string {
    const pairs = [...this.#live].sort(([a], [b]) => (a < b ? -1 : 1));
    return pairs.map(([key, value]) => encodePair(key, value)).join("");
  }
}

/** Serializes sorted pairs into an unambiguous string. */
export function contentsOf(pairs: readonly (readonly [Uint8Array, Uint8Array])[]): string {
  return pairs.map(([key, value]) => encodePair(latin1(key), latin1(value))).join("");
}

function encodePair(key: string, value: string): string {
  return `${key.length}:${value.length}:${key}${value}`;
}

function* decodePairs(contents: string): Generator<readonly [string, string]> {
  for (let at = 0; at < contents.length;) {
    const keyEnds = contents.indexOf(":", at);
    const headEnds = contents.indexOf(":", keyEnds + 1);
    const keyAt = headEnds + 1;
    const valueAt = keyAt + Number(contents.slice(at, keyEnds));
    at = valueAt + Number(contents.slice(keyEnds + 1, headEnds));
    yield [contents.slice(keyAt, valueAt), contents.slice(valueAt, at)];
  }
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
}
