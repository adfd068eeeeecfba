/**
 * A Unix socket or named pipe that keeps reading after a failed write. A process that was blocked
 * writes before it reads, and would otherwise lose the replies and the close frame of a stopped node.
 */
import { Socket } from "node:net";

const noBytes = new Uint8Array(0);

export class LocalStream extends Socket {
  readonly #isUnixSocket: boolean;
  #hasFailedWrite = false;

  constructor(isUnixSocket: boolean) {
    super();
    this.#isUnixSocket = isUnixSocket;
  }

  /** An empty write to a Unix socket fails at once if the other end is closed, and sends nothing. */
  isPeerClosed(): boolean {
    if (this.#isUnixSocket && this.writable && this.writableLength === 0) this.write(noBytes);
    return this.#hasFailedWrite;
  }

  override _write(chunk: unknown, encoding: BufferEncoding, done: () => void): void {
    super._write(chunk, encoding, (error) => {
      this.#hasFailedWrite ||= (error as NodeJS.ErrnoException | undefined)?.code === "EPIPE";
      done();
    });
  }

  override _writev(chunks: { chunk: unknown; encoding: BufferEncoding }[], done: () => void): void {
    super._writev?.(chunks, () => done());
  }
}
