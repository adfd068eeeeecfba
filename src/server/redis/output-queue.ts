/**
 * Writes a connection's text and shared payloads in order. The socket gets one slice of a payload at
 * a time, because TLS keeps an encrypted copy of all that it is given.
 */
import type { Socket } from "node:net";
import type { SharedPayload } from "./shared-payloads.ts";

interface Entry {
  readonly data: string | SharedPayload;
  readonly onSent: (() => void) | undefined;
}

const sliceBytes = 64 << 10;

export class OutputQueue {
  readonly #socket: Socket;
  /** Empty, or starts with the payload that is being sent. */
  readonly #entries: Entry[] = [];
  #textBytes = 0;
  #sharedBytes = 0;
  #isEnding = false;

  constructor(socket: Socket) {
    this.#socket = socket;
  }

  /** The unsent bytes that only this connection holds. */
  get ownBytes(): number {
    return this.#textBytes + this.#socket.writableLength;
  }

  get sharedBytes(): number {
    return this.#sharedBytes;
  }

  get needsDrain(): boolean {
    return this.#entries.length > 0 || this.#socket.writableNeedDrain;
  }

  writeText(text: string, onSent: (() => void) | undefined): void {
    if (this.#entries.length === 0) {
      this.#socket.write(text, "latin1", onSent);
      return;
    }
    this.#entries.push({ data: text, onSent });
    this.#textBytes += text.length;
  }

  /** Releases the payload once it is sent, or at `clear`. */
  writePayload(payload: SharedPayload, onSent: () => void): void {
    this.#sharedBytes += payload.bytes.length;
    if (this.#entries.push({ data: payload, onSent }) === 1) this.#sendFirst(0);
  }

  /** Ends the socket after the queued output. */
  end(): void {
    this.#isEnding = true;
    if (this.#entries.length === 0) this.#socket.end();
  }

  /** Call when the socket is destroyed. */
  clear(): void {
    for (const { data } of this.#entries.splice(0)) if (typeof data !== "string") data.release();
    this.#textBytes = 0;
    this.#sharedBytes = 0;
  }

  #sendFirst(startOffset: number): void {
    let offset = startOffset;
    while (this.#entries.length > 0) {
      const { data, onSent } = this.#entries[0]!;
      if (typeof data !== "string" && offset < data.bytes.length) {
        const end = offset + sliceBytes;
        this.#socket.write(data.bytes.subarray(offset, end), (error) => {
          if (!error && !this.#socket.destroyed) this.#sendFirst(end);
        });
        return;
      }
      this.#entries.shift();
      offset = 0;
      if (typeof data === "string") {
        this.#textBytes -= data.length;
        this.#socket.write(data, "latin1", onSent);
      } else {
        this.#sharedBytes -= data.bytes.length;
        data.release();
        onSent?.();
      }
    }
    if (this.#isEnding) this.#socket.end();
  }
}
