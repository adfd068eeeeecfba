/** Keeps one copy of a large pub/sub message for all its subscribers. */

/** A smaller message is copied to each subscriber, where it shares a write with others. */
export const sharedPayloadBytesMin = 64 << 10;

export interface SharedPayload {
  readonly bytes: Buffer;
  /** Call once for each `acquire`. */
  release(): void;
}

export class SharedPayloads {
  /** The size of the payloads that are in use. Counts towards the listener's buffer budget. */
  bytes = 0;
  /** A message goes to all its subscribers before the next one does. */
  #last: { readonly message: string; acquire(): SharedPayload } | undefined;

  acquire(message: string): SharedPayload {
    if (this.#last?.message !== message)
      this.#last = { message, acquire: this.#share(Buffer.from(message, "latin1")) };
    return this.#last.acquire();
  }

  #share(bytes: Buffer): () => SharedPayload {
    let userCount = 0;
    const payload = {
      bytes,
      release: (): void => {
        if (--userCount > 0) return;
        this.bytes -= bytes.length;
        if (this.#last?.acquire === acquire) this.#last = undefined;
      },
    };
    const acquire = (): SharedPayload => {
      userCount += 1;
      return payload;
    };
    this.bytes += bytes.length;
    return acquire;
  }
}
