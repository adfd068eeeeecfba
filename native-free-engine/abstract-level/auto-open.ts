/**
 * abstract-level opens each new database and sublevel from the global `queueMicrotask`. Jest's fake
 * timers hold that callback back, so operations would wait forever for the database to open.
 */
import { isFake, queueMicrotask } from "../base/real-timers.ts";

interface Openable {
  readonly status: string;
  open(): Promise<void>;
  sublevel(...args: never[]): Openable;
}

/** Makes a new database and its future sublevels open even if `queueMicrotask` is faked. */
export function ensureAutoOpen(db: Openable): void {
  if (isFake(globalThis.queueMicrotask)) {
    queueMicrotask(() => {
      // As in abstract-level, a failure to open is reported by the operations that wait for it.
      if (db.status === "opening") db.open().catch(() => {});
    });
  }
  // Wrap the method instead of adding a `newsub` hook, because the hooks belong to the application.
  const { sublevel } = db;
  Object.defineProperty(db, "sublevel", {
    configurable: true,
    writable: true,
    value(...args: never[]): Openable {
      const child = sublevel.apply(db, args);
      ensureAutoOpen(child);
      return child;
    },
  });
}
