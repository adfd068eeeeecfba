/**
 * Subscribes with server-sent events. The consumer shares the CPU with the nodes and can get 200,000
 * events a second, so it searches the text of each chunk and parses no JSON.
 */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { monotonicMs } from "./consumer.ts";
import { indexDigits, keyPrefix, type Subscription } from "./subscription.ts";

interface StreamListener {
  onWrite(index: number): void;
  /** Called with the type and the text of each event other than a put. */
  onOther(type: string, text: string): void;
}

const eventField = "event: ";

export class EventScanner {
  /** The last event ID. */
  cursor: string | undefined;
  readonly #listener: StreamListener;
  /** The text before the index of a write. */
  readonly #marker: string;
  /** The start of an incomplete event. */
  #rest = "";

  constructor(indexField: "key" | "value", listener: StreamListener) {
    this.#listener = listener;
    this.#marker = `${indexField === "key" ? '"key":"' : "v"}${keyPrefix}`;
  }

  push(chunk: string): void {
    const text = this.#rest + chunk;
    let start = 0;
    for (let end = text.indexOf("\n\n"); end >= 0; end = text.indexOf("\n\n", start)) {
      this.#scanEvent(text, start, end);
      start = end + 2;
    }
    this.#rest = text.slice(start);
    const id = start === 0 ? -1 : text.lastIndexOf("id:", start - 1);
    if (id >= 0) this.cursor = text.slice(id + 3, text.indexOf("\n", id)).trim() || undefined;
  }

  #scanEvent(text: string, start: number, end: number): void {
    const field = text.indexOf(eventField, start);
    if (field < 0 || field > end) return;
    const typeAt = field + eventField.length;
    const marker = text.startsWith("put\n", typeAt) ? text.indexOf(this.#marker, typeAt) : -1;
    if (marker < 0 || marker > end) {
      const type = text.slice(typeAt, text.indexOf("\n", typeAt));
      this.#listener.onOther(type, text.slice(field, end));
      return;
    }
    let index = 0;
    const digitsAt = marker + this.#marker.length;
    for (let at = digitsAt; at < digitsAt + indexDigits; at++)
      index = 10 * index + text.charCodeAt(at) - 0x30;
    this.#listener.onWrite(index);
  }
}

/** Opens a stream to the first endpoint, and resolves at its `ready` event. */
export async function subscribeOverHttp(
  endpoints: readonly string[],
  { topic, key, stalls, cursor, onWrite, onReset, onStale, onError, onEnd }: Subscription,
): Promise<void> {
  const selection = key === undefined ? `prefix=${keyPrefix}` : `key=${key}`;
  const encoding = topic.hotKeys === undefined ? "" : "&valueEncoding=utf8";
  const url = `http://${endpoints[0]}/v1/watch?bucket=${topic.name}&${selection}${encoding}`;
  const headers = cursor === undefined ? {} : { "Last-Event-ID": cursor };
  const request = get(url, { agent: false, headers });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  if (response.statusCode !== 200) throw new Error(`${url}: ${await response.toArray()}`);
  let isReady = false;
  let arrivedAt = 0;
  let reason = "the node ended the stream";
  await new Promise<void>((resolve, reject) => {
    const scanner = new EventScanner(topic.hotKeys === undefined ? "key" : "value", {
      onWrite: (index) => onWrite(index, arrivedAt),
      onOther: (type, text) => {
        if (type === "ready") {
          isReady = true;
          if (stalls) response.pause();
          resolve();
        } else if (type === "reset") {
          if (isReady || cursor !== undefined) onReset();
        } else if (type === "stale") {
          onStale(text);
        } else if (type !== "delete") {
          reason = text;
          request.destroy();
        }
      },
    });
    scanner.cursor = cursor;
    // `close` follows an error.
    for (const emitter of [request, response]) emitter.on("error", () => undefined);
    response.on("data", (chunk: Buffer) => {
      arrivedAt = monotonicMs();
      scanner.push(chunk.toString("latin1"));
    });
    response.on("close", () => {
      if (!isReady) reject(new Error(reason));
      else if (onEnd === undefined) onError(new Error(reason));
      else onEnd(scanner.cursor);
    });
  });
}
