/** The keys and values that `bench watch` writes, and the subscriptions that receive them. */

export interface Subscription {
  /** A bucket, a key prefix or a channel. */
  readonly topic: string;
  /** `at` is the time of arrival, by default now. */
  onWrite(index: number, at?: number): void;
  onReset(): void;
  onStale(): void;
  onError(error: unknown): void;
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

/** A clock that all processes of a machine share. */
export function monotonicMs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return 1e3 * seconds + nanoseconds / 1e6;
}
