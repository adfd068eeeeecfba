/**
 * A Unix socket or named pipe that keeps reading after a failed write. A process that was blocked
 * writes before it reads, and would otherwise lose the replies and the close frame of a stopped node.
 */
import { Socket } from "node:net";

export class LocalStream extends Socket {
  override _write(chunk: unknown, encoding: BufferEncoding, done: () => void): void {
    super._write(chunk, encoding, () => done());
  }

  override _writev(chunks: { chunk: unknown; encoding: BufferEncoding }[], done: () => void): void {
    super._writev?.(chunks, () => done());
  }
}
