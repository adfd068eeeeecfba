/**
 * Wraps messages to and from worker threads. Deno enumerates every property of a received message,
 * including each byte of a typed array, which takes seconds for a memtable. It skips a Map's entries.
 */
export type Envelope<T> = ReadonlyMap<"message", T>;

export function wrap<T>(message: T): Envelope<T> {
  return new Map([["message", message]]);
}

export function unwrap<T>(envelope: Envelope<T>): T {
  return envelope.get("message")!;
}
