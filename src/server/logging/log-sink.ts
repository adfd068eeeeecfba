/**
 * Writes lines to stdout or stderr without blocking, throwing or keeping the process alive. While
 * the destination is full, closed or blocked, lines are buffered up to a limit, then dropped.
 */
import { constants, fstatSync, openSync, writeSync } from "node:fs";
import { isatty } from "node:tty";
import { setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { escapeControls } from "../../process/terminal-text.ts";

const bufferBytesMax = 1 << 20;
const retryMs = 50;

export class LogSink {
  /** Lines dropped since the process started. */
  droppedLineCount = 0;
  /** Called with the number of newly dropped lines once the destination accepts writes again. */
  onRecovered: ((droppedLineCount: number) => void) | undefined;
  readonly #write: (bytes: Uint8Array) => number;
  readonly #isTerminal: boolean;
  readonly #buffer: Uint8Array[] = [];
  #bufferBytes = 0;
  #reportedDropCount = 0;
  #retryTimer: NodeJS.Timeout | undefined;

  /** `write` returns the number of bytes written, or throws. */
  constructor(write: (bytes: Uint8Array) => number, isTerminal = false) {
    this.#write = write;
    this.#isTerminal = isTerminal;
  }

  /** Escapes control characters on a terminal, because a line may contain a key or a name. */
  write(line: string | Uint8Array): void {
    const bytes = Buffer.from(
      this.#isTerminal && typeof line === "string" ? escapeControls(line) : line,
    );
    if (this.#bufferBytes + bytes.length > bufferBytesMax) this.droppedLineCount += 1;
    else {
      // Copy the line out of Node's Buffer pool, where a queued line would retain 64 KiB.
      const copy = Buffer.allocUnsafeSlow(bytes.length);
      copy.set(bytes);
      this.#buffer.push(copy);
      this.#bufferBytes += bytes.length;
    }
    this.flush();
  }

  /** Writes as much as the destination accepts now, and schedules a retry for the rest. */
  flush(): void {
    for (let line = this.#buffer[0]; line !== undefined; line = this.#buffer[0]) {
      const written = this.#tryWrite(line);
      this.#bufferBytes -= written;
      if (written < line.length) {
        this.#buffer[0] = line.subarray(written);
        this.#retryTimer ??= setTimeout(() => {
          this.#retryTimer = undefined;
          this.flush();
        }, retryMs).unref();
        return;
      }
      this.#buffer.shift();
    }
    const unreported = this.droppedLineCount - this.#reportedDropCount;
    this.#reportedDropCount = this.droppedLineCount;
    if (unreported > 0) this.onRecovered?.(unreported);
  }

  #tryWrite(bytes: Uint8Array): number {
    try {
      return this.#write(bytes);
    } catch {
      // Retry after any error. Even EPIPE can be temporary: a named pipe may get a new reader.
      return 0;
    }
  }
}

const sinks = new Map<number, LogSink>();

/** Returns the sink of stdout (1) or stderr (2). Callers share it, so lines never interleave. */
export function logSink(descriptor: number): LogSink {
  const existing = sinks.get(descriptor);
  if (existing !== undefined) return existing;
  const target = openNonBlocking(descriptor);
  const sink = new LogSink((bytes) => writeSync(target, bytes), isatty(descriptor));
  process.once("exit", () => sink.flush());
  sinks.set(descriptor, sink);
  return sink;
}

export function droppedLogLines(): number {
  return [...sinks.values()].reduce((sum, sink) => sum + sink.droppedLineCount, 0);
}

/**
 * Returns a non-blocking descriptor for the same destination, if possible. The sink avoids
 * asynchronous writes, because a blocked write in the thread pool prevents the process from
 * exiting.
 */
function openNonBlocking(descriptor: number): number {
  try {
    // Accessing process.stdout or process.stderr puts a pipe or socket into non-blocking mode.
    const { isTTY } = descriptor === 1 ? process.stdout : process.stderr;
    if (!isTTY && !fstatSync(descriptor).isFIFO()) return descriptor;
    // Terminals stay in blocking mode, and another process can set a shared pipe back to blocking.
    // Reopen the destination (Linux only), so that this process has its own O_NONBLOCK flag.
    const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants;
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY);
  } catch {
    return descriptor;
  }
}
