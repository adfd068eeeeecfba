/** Sends watches as server-sent events, and limits the streams of a node. */

import type { IncomingMessage, ServerResponse } from "node:http";
import type { WatchBudget } from "../../../native-free-engine/base/delivered-keys.ts";
import { clearInterval, setInterval } from "../../../native-free-engine/base/real-timers.ts";
import { watchReadsMax } from "../../../native-free-engine/base/watcher.ts";
import { watchesMax } from "../../core/base/watch-poll.ts";
import { ClusterError, isClusterError, messageOf } from "../../errors.ts";
import { scaleToMemory } from "../resource-limits.ts";
import { contentHeaders, problemResponse } from "./responses.ts";
import type { EventSource, HttpResponse, ServerEvent } from "./route.ts";

/** A stream is checked every 50 ticks, so it outlives its token by 5 s after the token file is read. */
const tickMs = 100;
const ticksPerCheck = 50;
/** Heartbeats for all streams at once would block the event loop. */
const checksPerTickMax = 250;
/** Every second check sends the cursor or a comment, so that proxies keep the connection. */
const checksPerHeartbeat = 2;
const reconnectMs = 1_000;
const streamType = "text/event-stream";
const aheadBytesMax = scaleToMemory(64 << 20);

/**
 * An EventSource does not reconnect after an error status, so a node that is starting or stopping
 * sends an empty stream instead. A blank line in that stream could clear the last event ID.
 */
export function askToReconnect(
  { code, message }: ClusterError,
  { headers }: IncomingMessage,
): HttpResponse | undefined {
  if (code !== "NOT_READY" || !headers.accept?.includes(streamType)) return undefined;
  const body = `retry: ${reconnectMs}\n: ${code}: ${message}\n`;
  return { status: 200, headers: contentHeaders(streamType), body, code };
}

export class EventStreams {
  readonly budget: WatchBudget = {
    keyBytes: scaleToMemory(128 << 20),
    aheadBytes: aheadBytesMax,
    reads: watchReadsMax,
  };
  /** The tick of each stream's next check, earliest first. */
  readonly #streams = new Map<EventStream, number>();
  #timer: NodeJS.Timeout | undefined;
  #tickCount = 0;

  /**
   * Waits for the first event, so that a refusal gets an error status. `isAuthorized` is called
   * periodically.
   */
  async open(source: EventSource, isAuthorized: () => boolean): Promise<HttpResponse> {
    if (this.#streams.size >= watchesMax) {
      const message = `the node is at its limit of ${watchesMax} watches; use another node`;
      throw new ClusterError("OVERLOADED", message);
    }
    const stream = new EventStream(source, this.budget, isAuthorized, () => {
      this.#streams.delete(stream);
      if (this.#streams.size > 0) return;
      clearInterval(this.#timer);
      this.#timer = undefined;
    });
    this.#streams.set(stream, this.#tickCount + ticksPerCheck);
    this.#timer ??= setInterval(() => this.#tick(), tickMs).unref();
    const first = await source.next().catch((error: unknown) => {
      stream.end();
      throw error;
    });
    if (first.done)
      throw new ClusterError("NOT_READY", "the watch ended before its first event; retry");
    const headers = { ...contentHeaders(streamType), "X-Accel-Buffering": "no" };
    const send = (response: ServerResponse): void => void stream.send(response, first.value);
    return { status: 200, headers, stream: { send, cancel: stream.end } };
  }

  /** Ends every stream. A browser then reconnects with its cursor. */
  endAll(): void {
    for (const stream of this.#streams.keys()) stream.end();
  }

  #tick(): void {
    this.#tickCount += 1;
    let left = checksPerTickMax;
    for (const [stream, dueAt] of this.#streams) {
      if (dueAt > this.#tickCount || left-- === 0) return;
      this.#streams.delete(stream);
      this.#streams.set(stream, this.#tickCount + ticksPerCheck);
      stream.check();
    }
  }
}

class EventStream {
  readonly #source: EventSource;
  readonly #budget: WatchBudget;
  readonly #isAuthorized: () => boolean;
  readonly #onEnd: () => void;
  #response: ServerResponse | undefined;
  #hasEnded = false;
  /** Set while the consumer has not read the earlier events. */
  #onDrain: (() => void) | undefined;
  /** True while the source has no event. Only then does its cursor not cover an unsent one. */
  #isIdle = false;
  #sentCursor: string | undefined;
  #checkCount = 0;

  constructor(
    source: EventSource,
    budget: WatchBudget,
    isAuthorized: () => boolean,
    onEnd: () => void,
  ) {
    this.#source = source;
    this.#budget = budget;
    this.#isAuthorized = isAuthorized;
    this.#onEnd = onEnd;
  }

  /** Never rejects. */
  async send(response: ServerResponse, first: ServerEvent): Promise<void> {
    const { socket, method } = response.req;
    this.#response = response;
    if (this.#hasEnded || method === "HEAD" || socket.destroyed || socket.readableEnded) {
      this.end();
      return;
    }
    // The listener keeps a half-closed connection open, so `close` alone would come late.
    socket.on("end", this.end);
    response.on("close", this.end).on("drain", () => this.#onDrain?.());
    response.write(`retry: ${reconnectMs}\n`);
    try {
      for (let event: ServerEvent | undefined = first; event !== undefined && !this.#hasEnded; ) {
        if (!response.write(this.#format(event))) await this.#waitForDrain(response);
        this.#isIdle = true;
        event = (await this.#source.next()).value;
        this.#isIdle = false;
      }
      this.end();
    } catch (cause) {
      this.#fail(isClusterError(cause) ? cause : new ClusterError("INTERNAL", messageOf(cause)));
    }
  }

  check(): void {
    const sendsHeartbeat = ++this.#checkCount % checksPerHeartbeat === 0;
    if (!this.#isAuthorized()) {
      const message = "the token or certificate no longer allows this watch";
      this.#fail(new ClusterError("AUTH_FAILED", message));
    } else if (sendsHeartbeat && this.#isIdle) {
      const isNew = this.#source.cursor !== this.#sentCursor;
      this.#response?.write(isNew ? `${this.#idLine()}\n` : ":\n\n");
    }
  }

  readonly end = (): void => {
    const response = this.#response;
    response?.req.socket.off("end", this.end);
    // A consumer that does not read would keep the unsent bytes, and delay a stop.
    if (this.#onDrain === undefined) response?.end();
    else response?.destroy();
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#onDrain?.();
    void this.#source.return();
    this.#onEnd();
  };

  #fail(error: ClusterError): void {
    if (!this.#hasEnded)
      this.#response?.write(`event: error\ndata: ${problemResponse(error).body}\n`);
    this.end();
  }

  #format({ type, data }: ServerEvent): string {
    return `event: ${type}\ndata: ${JSON.stringify(data)}\n${this.#idLine()}\n`;
  }

  #idLine(): string {
    this.#sentCursor = this.#source.cursor;
    return this.#sentCursor === undefined ? "id:\n" : `id: ${this.#sentCursor}\n`;
  }

  /** Unsent events count towards the budget. Far beyond it, a stream that must wait is closed. */
  async #waitForDrain({ writableLength: bytes }: ServerResponse): Promise<void> {
    this.#budget.aheadBytes -= bytes;
    await new Promise<void>((resolve) => {
      this.#onDrain = resolve;
      if (this.#budget.aheadBytes < -aheadBytesMax) this.end();
    });
    this.#onDrain = undefined;
    this.#budget.aheadBytes += bytes;
  }
}
