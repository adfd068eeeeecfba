/** The keys and values that `bench watch` writes, and the subscriptions that receive them. */

export interface Topic {
  /** A bucket, a key prefix or a channel. Each measurement uses a new one. */
  readonly name: string;
  /** If set, write number `index` overwrites key number `index % hotKeys`. */
  readonly hotKeys?: number | undefined;
}

export interface Subscription {
  readonly topic: Topic;
  /** Watch this key instead of the prefix of all writes. Pub/sub ignores it. */
  readonly key?: string | undefined;
  /** Stop reading once the subscription is ready. */
  readonly stalls: boolean;
  /** HTTP only: resume from this cursor. */
  readonly cursor?: string | undefined;
  /** `at` is the time of arrival, by default now. */
  onWrite(index: number, at?: number): void;
  onReset(): void;
  onStale(reason: string): void;
  onError(error: unknown): void;
  /** HTTP only: called instead of `onError` if the stream ends after it was ready. */
  readonly onEnd?: ((cursor: string | undefined) => void) | undefined;
}

export const keyPrefix = "key-";
export const indexDigits = 12;
/** Brings a value to 100 bytes. */
export const valuePadding = "v".repeat(100 - keyPrefix.length - indexDigits);

export function keyOf(index: number): string {
  return `${keyPrefix}${`${index}`.padStart(indexDigits, "0")}`;
}

export function valueFor(index: number): string {
  return `${valuePadding}${keyOf(index)}`;
}

/** Returns the number in a key or a value. */
export function indexOf(text: string): number {
  return Number(text.slice(-indexDigits));
}
