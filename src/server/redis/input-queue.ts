/**
 * The input of a connection that its parser has not received yet. It can reach hundreds of MiB, so it
 * stays outside the JavaScript heap, and the parser never has to copy it.
 */

/** A smaller chunk absorbs the next one, which bounds the overhead per byte. */
const chunkBytesMin = 16 << 10;

export class InputQueue {
  readonly #chunks: Buffer[] = [];
  #bytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  push(chunk: Buffer): void {
    const isLastSmall = (this.#chunks.at(-1)?.length ?? chunkBytesMin) < chunkBytesMin;
    this.#chunks.push(isLastSmall ? concatUnpooled(this.#chunks.pop()!, chunk) : chunk);
    this.#bytes += chunk.length;
  }

  /** Returns the oldest chunk as a binary string. */
  shift(): string | undefined {
    const chunk = this.#chunks.shift();
    this.#bytes -= chunk?.length ?? 0;
    return chunk?.toString("latin1");
  }
}

/** `Buffer.concat` uses Node's Buffer pool, so a result under 32 KiB would retain 64 KiB. */
function concatUnpooled(first: Buffer, second: Buffer): Buffer {
  const joined = Buffer.allocUnsafeSlow(first.length + second.length);
  joined.set(first);
  joined.set(second, first.length);
  return joined;
}
