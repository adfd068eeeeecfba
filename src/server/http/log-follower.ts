/**
 * Follows a log for an event stream. It watches the head, and reads the new entries after each event of
 * that watch. It reads a page only once the stream has taken the previous one, so a slow consumer holds
 * one page.
 */
import { type LogState, positionAtEnd } from "../../calls/log.ts";
import { type ClusterError, isClusterError } from "../../errors.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { pageKeysMax } from "../../model/base/limits.ts";
import { authorizeSelection } from "../auth/authorization.ts";
import { readLogPage, throughOutages } from "../requests/logs.ts";
import type { Operations } from "../requests/operations.ts";
import { type Subscriber, watchTarget } from "../requests/watch-target.ts";
import type { FollowedPage, FollowerReads, LogEvent } from "./follower-reads.ts";
import type { Query } from "./parameters.ts";
import type { AuthenticatedRequest, EventSource, StreamListener } from "./route.ts";
import { describeLogEntry, stringifyItem } from "./values.ts";

const pageBytesTarget = 256 << 10;
const firstPageLimit = 100;
const readyEvent: LogEvent = { text: "event: ready\ndata: {}\n" };

export class LogFollower implements EventSource {
  bufferedBytes = 0;
  readonly #operations: Operations;
  readonly #currentPrincipal: AuthenticatedRequest["currentPrincipal"];
  readonly #reads: FollowerReads;
  readonly #head: Key;
  readonly #query: Query;
  readonly #watch: Subscriber;
  /** The events that the stream has not taken, last first. */
  #events: LogEvent[] = [];
  /** The number of the last entry that the stream has taken. */
  #taken: number;
  /** The next read starts after this number. */
  #position: number;
  /** The log as the previous page has found it. */
  #seen: LogState | undefined;
  #pageLimit = firstPageLimit;
  #needsRead = true;
  #isReading = false;
  #hasLeft = false;
  #status: "ready" | "stale" | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(request: AuthenticatedRequest, query: Query, head: Key, after: number) {
    const { operations, streams } = request;
    this.#operations = operations;
    this.#currentPrincipal = request.currentPrincipal;
    this.#reads = streams.logReads;
    this.#head = head;
    this.#query = query;
    this.#taken = after;
    this.#position = after;
    const selection = { keys: [head.bytes], prefix: undefined };
    const target = watchTarget(operations, head.bucket, selection, true);
    this.#watch = streams.watches.subscribe(target, undefined);
  }

  get cursor(): string {
    return `${this.#taken}`;
  }

  listen(listener: StreamListener): void {
    this.#watch.listener = listener;
  }

  take(): string | undefined {
    const event = this.#events.pop();
    if (event !== undefined) {
      this.#taken = event.number ?? this.#taken;
      this.bufferedBytes -= event.text.length;
      return event.text;
    }
    if (this.#failure !== undefined) throw this.#failure.error;
    // The watch's `ready` also causes a read, which finds the entries appended before the watch began.
    while (this.#watch.take() !== undefined) this.#needsRead = true;
    if (this.#needsRead && !this.#isReading) void this.#readThroughOutage();
    return undefined;
  }

  leave(): void {
    this.#hasLeft = true;
    this.#watch.leave();
  }

  isAuthorized(): boolean {
    const principal = this.#currentPrincipal();
    const selection = { bucket: this.#head.bucket, prefix: undefined, keys: [this.#head.bytes] };
    return principal !== undefined && authorizeSelection(principal, selection);
  }

  /** Never rejects. */
  async #readThroughOutage(): Promise<void> {
    this.#isReading = true;
    const pages = throughOutages(() => [this.#readPage()], {
      hasLeft: () => this.#hasLeft,
      onOutage: ({ code }) => {
        this.#setStatus("stale", { text: `event: stale\ndata: {"code":"${code}"}\n` });
        this.#watch.listener?.onReadable();
      },
    });
    try {
      for await (const page of pages) this.#addPage(page);
    } catch (error) {
      this.#failure = { error };
    }
    this.#isReading = false;
    this.#watch.listener?.onReadable();
  }

  #readPage(): Promise<FollowedPage> {
    this.#needsRead = false;
    const [head, after, limit, query] = [this.#head, this.#position, this.#pageLimit, this.#query];
    const { timeoutMs, valueEncoding, onGap } = query;
    const seen = this.#seen;
    const name = `${JSON.stringify(seen)} ${after} ${limit} ${timeoutMs} ${valueEncoding} ${onGap} ${toMapKey(head)}`;
    const range = { after, before: Number.POSITIVE_INFINITY, reverse: false, limit, onGap };
    return this.#reads.run(name, {
      isAbandoned: () => this.#hasLeft,
      read: async (isAbandoned) => {
        const read = { ...range, head, bytesTarget: pageBytesTarget, timeoutMs, seen, isAbandoned };
        const { entries, next, id, last, version } = await readLogPage(this.#operations, read);
        const events: LogEvent[] = [];
        let failure: ClusterError | undefined;
        try {
          for (const entry of entries) {
            const data = stringifyItem(describeLogEntry(entry, query));
            events.push({ text: `event: entry\ndata: ${data}\n`, number: entry.number });
          }
        } catch (error) {
          if (!isClusterError(error)) throw error;
          failure = error;
        }
        const state = { id, last, version };
        const position = next ?? positionAtEnd(state, entries.at(-1)?.number ?? after);
        return { events, position, reachesHead: next === undefined, state, failure };
      },
    });
  }

  #addPage({ events, position, reachesHead, state, failure }: FollowedPage): void {
    this.#seen = state;
    this.#add(events);
    this.#position = position;
    if (failure !== undefined) this.#failure = { error: failure };
    else if (reachesHead) this.#setStatus("ready", readyEvent);
    else {
      this.#needsRead = true;
      // A page that ends at its size drops the further entries that its scan has fetched.
      const isCut = events.length < this.#pageLimit;
      this.#pageLimit = isCut ? events.length : Math.min(2 * this.#pageLimit, pageKeysMax);
    }
  }

  #setStatus(status: "ready" | "stale", event: LogEvent): void {
    if (status !== this.#status) this.#add([event]);
    this.#status = status;
  }

  #add(events: readonly LogEvent[]): void {
    this.#events = [...events.toReversed(), ...this.#events];
    for (const { text } of events) this.bufferedBytes += text.length;
  }
}
