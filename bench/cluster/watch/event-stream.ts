/**
 * Subscribes with server-sent events. The viewers share the CPU with the nodes and can get 200,000
 * events a second, so the scanner searches the text of each chunk and parses no JSON.
 */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { indexDigits, keyPrefix, monotonicMs, type Subscription } from "./subscription.ts";

interface StreamListener {
  onWrite(index: number): void;
  /** Called with the type and the text of each event other than a put. */
  onOther(type: string, text: string): void;
}

const eventField = "event: ";
/** The text before the index of a write. */
const indexMarker = `"key":"${keyPrefix}`;

export class EventScanner {
  readonly #listener: StreamListener;
  /** The start of an incomplete event. */
  #rest = "";

  constructor(listener: StreamListener) {
    this.#listener = listener;
  }

  push(chunk: string): void {
    const text = this.#rest + chunk;
    let start = 0;
    for (let end = text.indexOf("\n\n"); end >= 0; end = text.indexOf("\n\n", start)) {
      this.#scanEvent(text, start, end);
      start = end + 2;
    }
    this.#rest = text.slice(start);
  }

  #scanEvent(text: string, start: number, end: number): void {
    const field = text.indexOf(eventField, start);
    if (field < 0 || field > end) return;
    const typeAt = field + eventField.length;
    const marker = text.startsWith("put\n", typeAt) ? text.indexOf(indexMarker, typeAt) : -1;
    if (marker < 0 || marker > end) {
      const type = text.slice(typeAt, text.indexOf("\n", typeAt));
      this.#listener.onOther(type, text.slice(field, end));
      return;
    }
    let index = 0;
    const digitsAt = marker + indexMarker.length;
    for (let at = digitsAt; at < digitsAt + indexDigits; at++)
      index = 10 * index + text.charCodeAt(at) - 0x30;
    this.#listener.onWrite(index);
  }
}

/** Opens a stream to the first endpoint, and resolves at its `ready` event. */
export async function subscribeOverHttp(
  endpoints: readonly string[],
  { topic, onWrite, onReset, onStale, onError }: Subscription,
): Promise<void> {
  const url = `http://${endpoints[0]}/v1/watch?bucket=${topic}&prefix=${keyPrefix}`;
  const request = get(url, { agent: false });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  if (response.statusCode !== 200) throw new Error(`${url}: ${await response.toArray()}`);
  let isReady = false;
  let arrivedAt = 0;
  let reason = "the node ended the stream";
  await new Promise<void>((resolve, reject) => {
    const scanner = new EventScanner({
      onWrite: (index) => onWrite(index, arrivedAt),
      onOther: (type, text) => {
        if (type === "ready") {
          isReady = true;
          resolve();
        } else if (type === "reset") {
          if (isReady) onReset();
        } else if (type === "stale") {
          onStale();
        } else if (type !== "delete") {
          reason = text;
          request.destroy();
        }
      },
    });
    // `close` follows an error.
    for (const emitter of [request, response]) emitter.on("error", () => undefined);
    response.on("data", (chunk: Buffer) => {
      arrivedAt = monotonicMs();
      scanner.push(chunk.toString("latin1"));
    });
    response.on("close", () => (isReady ? onError : reject)(new Error(reason)));
  });
}
