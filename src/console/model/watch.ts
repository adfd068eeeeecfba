/** Keeps a page current through `GET /v1/watch`, and polls while it cannot use a watch. */
import { createParser } from "eventsource-parser";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import {
  ApiError,
  type Change,
  type KeyEvent,
  openWatch,
  signedInEvent,
  toChange,
  type WatchEvent,
  type WatchSelection,
} from "./api.ts";
import { pollIntervalMs } from "./polling.ts";

export interface WatchHandlers {
  /** Changes may have been missed, so the earlier ones are outdated. */
  onReset?(): void;
  /** The watch reports every change from now on. */
  onReady?(): void;
  onChanges(changes: readonly Change[]): void;
  /** Reads the current state while there is no watch. Never rejects. */
  poll(): Promise<void>;
}

export type WatchStatus =
  | { readonly type: "live" }
  | { readonly type: "stale" | "refused"; readonly code: string }
  | { readonly type: "polling"; readonly reason: string };

/** A browser opens six HTTP/1.1 connections per origin, for all tabs. Two remain for requests. */
const streamsMax = 4;
/** A node sends a heartbeat at least every 15 s. */
const silenceMsMax = 20_000;
const renderIntervalMs = 100;
/** The node reads and sends the value of every changed key. Above these rates, polling costs less. */
const eventsPerSecondMax = 500;
const charactersPerSecondMax = 8 << 20;
/** A new watch starts after this many events, which bounds the changes that a page remembers. */
const eventsPerStreamMax = 10_000;
/** The polls between two attempts to watch, unless the failure is likely to be brief. */
const pollsPerAttempt = 5;

const pollingReasons: Readonly<Record<string, string>> = {
  OVERLOADED: "the node is overloaded",
};
/** Errors that last until the user signs in again or selects other keys. */
const refusalCodes = [
  "AUTH_FAILED",
  "AUTH_REQUIRED",
  "FORBIDDEN",
  "INVALID_ARGUMENT",
  "KEY_TOO_LARGE",
];

/** Watches while the tab is visible. `restart` discards the changes that are not yet delivered. */
export function useWatch(selection: WatchSelection, handlers: WatchHandlers) {
  const [status, setStatus] = useState<WatchStatus>({ type: "live" });
  const controller = useRef<AbortController | undefined>(undefined);
  const restart = () => {
    controller.current?.abort();
    if (document.hidden) return;
    controller.current = new AbortController();
    void new Watch(selection, handlers, setStatus, controller.current.signal).run();
  };
  const isMounted = useRef(true);
  useLayoutEffect(() => {
    restart();
    document.addEventListener("visibilitychange", restart);
    window.addEventListener(signedInEvent, restart);
    return () => {
      isMounted.current = false;
      controller.current?.abort();
      document.removeEventListener("visibilitychange", restart);
      window.removeEventListener(signedInEvent, restart);
    };
  }, []);
  return { status, restart: () => isMounted.current && restart() };
}

/** Why a stream ended, and how many polls precede the next one. */
interface Pause {
  readonly reason: string;
  readonly polls: number;
}

const reconnecting: Pause = { reason: "live updates are reconnecting", polls: 1 };

/** Uses no cursor: reading one page of keys again costs less than the backlog of a large bucket. */
class Watch {
  readonly #selection: WatchSelection;
  readonly #handlers: WatchHandlers;
  readonly #setStatus: (status: WatchStatus) => void;
  readonly #signal: AbortSignal;
  readonly #undelivered = new Map<string, KeyEvent>();

  constructor(
    selection: WatchSelection,
    handlers: WatchHandlers,
    setStatus: (status: WatchStatus) => void,
    signal: AbortSignal,
  ) {
    this.#selection = selection;
    this.#handlers = handlers;
    this.#setStatus = setStatus;
    this.#signal = signal;
  }

  /** Never rejects. */
  async run(): Promise<void> {
    while (!this.#signal.aborted) {
      let pause: Pause;
      try {
        pause = (await withStreamSlot(() => this.#stream())) ?? {
          reason: "other console windows use the browser's connections",
          polls: 1,
        };
      } catch (error) {
        const code = error instanceof ApiError ? error.code : "UNREACHABLE";
        if (refusalCodes.includes(code) && !this.#signal.aborted) {
          this.#setStatus({ type: "refused", code });
          return;
        }
        const reason = pollingReasons[code];
        pause = reason === undefined ? reconnecting : { reason, polls: pollsPerAttempt };
      }
      for (let i = 0; i < pause.polls && !this.#signal.aborted; i++) {
        this.#setStatus({ type: "polling", reason: pause.reason });
        this.#handlers.onReset?.();
        await this.#handlers.poll();
        await new Promise((resolve) => setTimeout(resolve, pollIntervalMs));
      }
    }
  }

  async #stream(): Promise<Pause> {
    const connection = new AbortController();
    let silence = setTimeout(() => connection.abort(), silenceMsMax);
    let delivery: ReturnType<typeof setTimeout> | undefined;
    let second = { start: 0, events: 0, characters: 0 };
    let eventCount = 0;
    const parser = createParser({
      onEvent: ({ event, data }) => {
        second.events += 1;
        eventCount += 1;
        // The node closes the stream after an error, and the next attempt gets it as a status.
        if (event !== "error") this.#onEvent(JSON.parse(data));
      },
    });
    try {
      const signal = AbortSignal.any([this.#signal, connection.signal]);
      const reader = await openWatch(this.#selection, signal);
      for (;;) {
        const { value: text } = await reader.read();
        if (text === undefined || signal.aborted) return reconnecting;
        clearTimeout(silence);
        silence = setTimeout(() => connection.abort(), silenceMsMax);
        const now = performance.now();
        if (now - second.start > 1000) second = { start: now, events: 0, characters: 0 };
        second.characters += text.length;
        parser.feed(text);
        if (second.events > eventsPerSecondMax || second.characters > charactersPerSecondMax)
          return { reason: "the write rate is too high for live updates", polls: pollsPerAttempt };
        if (eventCount > eventsPerStreamMax) return { ...reconnecting, polls: 0 };
        delivery ??= setTimeout(() => {
          delivery = undefined;
          this.#deliver();
        }, renderIntervalMs);
      }
    } finally {
      clearTimeout(silence);
      clearTimeout(delivery);
      this.#undelivered.clear();
      connection.abort();
    }
  }

  #onEvent(event: WatchEvent): void {
    if (event.type === "put" || event.type === "delete") this.#undelivered.set(event.key, event);
    else if (event.type === "stale") this.#setStatus(event);
    else if (event.type === "reset") {
      this.#undelivered.clear();
      this.#handlers.onReset?.();
    } else if (event.type === "ready") {
      this.#setStatus({ type: "live" });
      this.#handlers.onReady?.();
    }
  }

  #deliver(): void {
    if (this.#undelivered.size === 0 || this.#signal.aborted) return;
    this.#handlers.onChanges(Array.from(this.#undelivered.values(), toChange));
    this.#undelivered.clear();
  }
}

/** Runs `stream` unless the browser's tabs already have `streamsMax` streams to this origin. */
async function withStreamSlot(stream: () => Promise<Pause>): Promise<Pause | undefined> {
  // Web Locks need HTTPS or a loopback address. Without them, only the focused window starts one.
  if (!isSecureContext) return document.hasFocus() ? stream() : undefined;
  for (let slot = 0; slot < streamsMax; slot++) {
    const name = `everwrite-watch-${slot}`;
    const pause = await navigator.locks.request(name, { ifAvailable: true }, (lock) =>
      lock === null ? undefined : stream(),
    );
    if (pause !== undefined) return pause;
  }
  return undefined;
}
