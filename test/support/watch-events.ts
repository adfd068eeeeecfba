/** Reads the events of a watch as short texts, such as "put a 1". */
import type { WatchEvent } from "../../native-free-engine/index.ts";

interface Watch {
  next(): Promise<IteratorResult<WatchEvent<unknown, unknown>, undefined>>;
}

export async function nextEvent(watch: Watch): Promise<string> {
  const { value: event } = await watch.next();
  if (event === undefined) return "done";
  if (event.type === "put") return `put ${event.key} ${JSON.stringify(event.value)}`;
  return event.type === "delete" ? `delete ${event.key}` : event.type;
}

/** Returns the events up to and including `last`. */
export async function eventsUntil(watch: Watch, last = "ready"): Promise<string[]> {
  const events = [await nextEvent(watch)];
  while (events.at(-1) !== last && events.at(-1) !== "done") events.push(await nextEvent(watch));
  return events;
}
