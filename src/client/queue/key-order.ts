/**
 * Keeps a client's calls of each key in call order, as a FIFO reader-writer lock does. A call enters
 * the queues of all its keys at once, so calls cannot deadlock, except through a caller's function.
 *
 * - A name is the result of `toMapKey` for a key.
 * - An entry is one call's position in the queue of one key.
 * - An entry is granted if it is first in its queue, or if it and all entries ahead of it are reads. A
 *   call may start once all its entries are granted.
 * - A guard is a read entry for a key that its call does not use. It orders the call with that key's writes.
 * - A function is the callback of a `modify` or `update`. A call that it makes is nested.
 *
 * Example: a program calls get(k), get(k), set(k) and get(k). The first two gets are granted and run
 * together. The set is granted when both have ended, and the last get when the set has ended.
 *
 * A nested call would deadlock if it queued behind the call whose function awaits it. So if the
 * function of modify(k) calls get(k), that entry is inserted ahead of the modify's.
 */
import { KeyEntry, KeyQueue, type QueuedCall } from "./queued-call.ts";

/**
 * `functionAhead` looks past at most this many reads, so that checking all waiting reads of a key
 * takes linear time.
 */
const skippedReadsMax = 64;

export class KeyOrder {
  /** By name, oldest first. */
  readonly #queues = new Map<string, KeyQueue>();
  readonly #onUnblocked: (call: QueuedCall) => void;
  #writeCount = 0;

  constructor(onUnblocked: (call: QueuedCall) => void) {
    this.#onUnblocked = onUnblocked;
  }

  get keyCount(): number {
    return this.#queues.size;
  }

  get hasWrites(): boolean {
    return this.#writeCount > 0;
  }

  has(name: string): boolean {
    return this.#queues.has(name);
  }

  /** Raises `call.blockedCount` if the call must wait for the key. See `CallSpec` for `place`. */
  add(call: QueuedCall, name: string, isWrite: boolean, place?: number): void {
    const queue = this.#queues.getOrInsertComputed(name, () => new KeyQueue(name, call.sequence));
    const entry = new KeyEntry(call, queue, isWrite);
    call.entry = entry;
    if (isWrite) this.#writeCount += 1;
    if (call.parent !== undefined) queue.hasNestedCall = true;
    if (place !== undefined) link(entry, firstEntryAfter(place, queue));
    else link(entry, call.parent && placeOfNestedCall(call, queue));
    entry.isGranted = mayGrant(entry);
    if (!entry.isGranted) call.blockedCount += 1;
  }

  /** Call before `add`, so that `call.entry` remains that of the call's own key. */
  addGuard(call: QueuedCall, name: string, place?: number): void {
    this.add(call, name, false, place);
    call.entry!.isGuard = true;
  }

  /**
   * Removes the call's entries, and grants those that follow. Their default timeouts restart at
   * `progressAt()`.
   */
  delete(call: QueuedCall, progressAt: () => number): void {
    for (let entry = call.entry; entry !== undefined; entry = entry.sibling) {
      const { queue, next } = entry;
      unlink(entry);
      if (entry.isWrite) this.#writeCount -= 1;
      if (queue.first === undefined) this.#queues.delete(queue.name);
      else if (next?.isGranted === false) this.#grantFrom(next, progressAt());
    }
    call.entry = undefined;
  }

  /** Moves a read ahead of `holder`, the entry of the running function that blocks it. */
  pass(entry: KeyEntry, holder: KeyEntry, time: number): void {
    unlink(entry);
    link(entry, holder);
    this.#grantFrom(entry, time);
  }

  /** Returns the queues of the matching keys that a call before `sequence` has yet to write. */
  writtenBefore(sequence: number, matches: (name: string) => boolean): KeyQueue[] {
    const queues: KeyQueue[] = [];
    if (this.#writeCount === 0) return queues;
    for (const one of this.#queues.values()) {
      if (one.sequence >= sequence) break;
      if (matches(one.name) && hasWriteBefore(one, sequence)) queues.push(one);
    }
    return queues;
  }

  #grantFrom(first: KeyEntry, progressAt: number): void {
    for (let entry: KeyEntry | undefined = first; entry?.isGranted === false; entry = entry.next) {
      const { call } = entry;
      if (call.state === "blocked") call.deadline.restart(progressAt);
      if (!mayGrant(entry)) return;
      entry.isGranted = true;
      if (--call.blockedCount === 0 && call.state === "blocked") this.#onUnblocked(call);
    }
  }
}

/**
 * Returns `first` and the waiting calls that can share its request, in an order that keeps the call
 * order of every key. A call can join once all calls ahead of it have joined.
 */
export function batchOf(first: QueuedCall, accepts: (call: QueuedCall) => boolean): QueuedCall[] {
  const members = new Set([first]);
  // The head of a queue is its first entry whose call has not joined.
  const heads = new Map<KeyQueue, KeyEntry | undefined>();
  const unvisited: KeyEntry[] = [];
  const headOf = (queue: KeyQueue): KeyEntry | undefined => {
    const known = heads.get(queue);
    let head = heads.has(queue) ? known : queue.first;
    while (head !== undefined && members.has(head.call)) head = head.next;
    heads.set(queue, head);
    if (head !== undefined && head !== known) unvisited.push(head);
    return head;
  };
  const advanceHeads = (member: QueuedCall): void => {
    for (let entry = member.entry; entry !== undefined; entry = entry.sibling)
      if (!entry.isGuard) headOf(entry.queue);
  };
  advanceHeads(first);
  for (const { call } of unvisited) {
    // Skip tasks of another kind. Visiting a transaction would lead a batch of one key to other keys.
    if (members.has(call) || call.task.constructor !== first.task.constructor) continue;
    let mayJoin = call.state === "ready" || (call.state === "blocked" && call.blockedCount > 0);
    if (!mayJoin) continue;
    // This also visits the calls ahead of it on its other keys. It can join once they have.
    for (let entry = call.entry; entry !== undefined; entry = entry.sibling)
      if (!entry.isGranted && (entry.isGuard || headOf(entry.queue) !== entry)) mayJoin = false;
    if (!mayJoin || !accepts(call)) continue;
    members.add(call);
    advanceHeads(call);
  }
  return [...members];
}

/** Returns the entry of a running function, if that is the last call for which the read `entry` must wait. */
export function functionAhead(entry: KeyEntry): KeyEntry | undefined {
  let ahead = entry.previous;
  for (let i = 0; i < skippedReadsMax && ahead?.isWrite === false; i++) ahead = ahead.previous;
  return ahead?.call.runningFunction === undefined ? undefined : ahead;
}

export function queuesWrittenBy(call: QueuedCall): KeyQueue[] {
  const queues: KeyQueue[] = [];
  for (let entry = call.entry; entry !== undefined; entry = entry.sibling)
    if (entry.isWrite) queues.push(entry.queue);
  return queues;
}

export function hasWriteBefore(queue: KeyQueue, sequence: number): boolean {
  let entry = queue.first;
  while (entry !== undefined && !(entry.isWrite && entry.call.sequence < sequence))
    entry = entry.next;
  return entry !== undefined;
}

/** Whether an update waits behind this call of one key. */
export function hasLaterUpdate(call: QueuedCall): boolean {
  for (let entry = call.entry?.next; entry !== undefined; entry = entry.next)
    if (entry.call.access === "update" && entry.call.state === "blocked") return true;
  return false;
}

function mayGrant({ previous, isWrite }: KeyEntry): boolean {
  return previous === undefined || (!isWrite && !previous.isWrite && previous.isGranted);
}

/** Inserts the entry before `next`, or else at the end. */
function link(entry: KeyEntry, next: KeyEntry | undefined): void {
  const { queue } = entry;
  entry.previous = next === undefined ? queue.last : next.previous;
  entry.next = next;
  if (entry.previous === undefined) queue.first = entry;
  else entry.previous.next = entry;
  if (next === undefined) queue.last = entry;
  else next.previous = entry;
  for (
    let passed = next;
    passed?.isGranted && (entry.isWrite || passed.isWrite);
    passed = passed.next
  ) {
    passed.isGranted = false;
    passed.call.blockedCount += 1;
  }
}

function unlink({ queue, previous, next }: KeyEntry): void {
  if (previous === undefined) queue.first = next;
  else previous.next = next;
  if (next === undefined) queue.last = previous;
  else next.previous = previous;
}

function firstEntryAfter(sequence: number, queue: KeyQueue): KeyEntry | undefined {
  let first: KeyEntry | undefined;
  for (let entry = queue.last; entry && entry.call.sequence >= sequence; entry = entry.previous)
    first = entry;
  return first;
}

/** A call that a function makes goes before the first entry that waits for that function. */
function placeOfNestedCall(call: QueuedCall, queue: KeyQueue): KeyEntry | undefined {
  const visited = new Set<QueuedCall>();
  for (let entry = queue.first; entry !== undefined; entry = entry.next) {
    if (!callsAwaitedBy(entry.call, visited).some((one) => one === call.parent)) continue;
    return call.access === "update" && entry.call.state === "running" ? undefined : entry;
  }
  return undefined;
}

/** Yields `call` and the calls for which it waits, directly or not. Skips those in `visited`, and adds the others. */
export function* callsAwaitedBy(call: QueuedCall, visited: Set<QueuedCall>): Generator<QueuedCall> {
  const stack = [call];
  for (let next = stack.pop(); next !== undefined; next = stack.pop()) {
    if (visited.has(next)) continue;
    visited.add(next);
    yield next;
    for (const child of next.runningFunction?.calls ?? []) stack.push(child);
    if (next.state !== "blocked") continue;
    for (let entry = next.entry; entry !== undefined; entry = entry.sibling) {
      if (entry.isGranted) continue;
      // A blocked entry waits for all entries ahead of it, so its own visit covers those.
      for (let ahead = entry.previous; ahead !== undefined; ahead = ahead.previous) {
        stack.push(ahead.call);
        if (!ahead.isGranted && ahead.call.state === "blocked") break;
      }
    }
  }
}
