/** Identifiers and scalar types of the replication protocol. */

/** Identifies a cluster member. Assigned by consensus, starting at 1, and never reused. */
export type NodeId = number;

/**
 * Identifies a writer in version vectors: 64 bits of timestamp and randomness, as 16 lower-case hex
 * digits. A node gets a new ID at each start and whenever it loses or acquires a partition's data.
 */
export type Actor = string;

/** Milliseconds. Stored timestamps count from the Unix epoch; timers may use any origin. */
export type Millis = number;

/** Identifies a pending request within the node or connection that issued it. */
export type RequestId = number;

/** Matches a store operation to its outcome. Unique within one process. */
export type Ticket = number;

/** Zero-based index of one of the ring's equal token ranges. */
export type Partition = number;

/** A 64-bit hash as two unsigned 32-bit halves. */
export interface Hash {
  readonly high: number;
  readonly low: number;
}

export const zeroHash: Hash = { high: 0, low: 0 };

export function wordToHex(word: number): string {
  return (word >>> 0).toString(16).padStart(8, "0");
}

/** Identifies a client connection, or an HTTP caller, for a fair share under overload. */
export type CallerId = number;

/** Distinguishes a log from earlier logs of the same name. It is stored with the head (updates/append.ts). */
export interface LogId {
  /** A 32-bit number: random for a new head, and otherwise a hash of the version of the head without an ID. */
  readonly nonce: number;
  /** The number of the first entry that is appended under this ID. */
  readonly first: number;
}
