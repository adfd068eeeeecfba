/** Opens an EventSource in a page, and lets a test wait for its events. */
import type { Page } from "playwright-core";
import { expect } from "vitest";

/** Runs in the page. Describes each event by its type, key and value. */
const recorderOf = (url: string) => `(() => {
  const recorder = { source: new EventSource(${JSON.stringify(url)}), events: [], lastEventId: "" };
  for (const name of ["reset", "put", "delete", "ready", "stale"]) {
    recorder.source.addEventListener(name, ({ data, lastEventId }) => {
      const { key, value } = JSON.parse(data);
      recorder.events.push([name, key, value].filter((part) => part !== undefined).join(" "));
      recorder.lastEventId = lastEventId;
    });
  }
  return recorder;
})()`;

interface Recorder {
  readonly source: { readonly readyState: number };
  readonly events: readonly string[];
  readonly lastEventId: string;
}

const closedState = 2;

export async function openEventSource(page: Page, url: string) {
  const recorder = await page.evaluateHandle<Recorder>(recorderOf(url));
  let seen = 0;
  const unseen = async () => (await recorder.evaluate(({ events }) => events)).slice(seen);
  return {
    /** Waits for exactly these events after those of the previous call. */
    async expectNext(...expected: string[]): Promise<void> {
      await expect
        .poll(async () => (await unseen()).length)
        .toBeGreaterThanOrEqual(expected.length);
      expect(await unseen()).toEqual(expected);
      seen += expected.length;
    },
    /** Returns the events after those of the previous call, once they include all of `expected`. */
    async takeUntil(...expected: string[]): Promise<string[]> {
      await expect.poll(unseen).toEqual(expect.arrayContaining(expected));
      const events = await unseen();
      seen += events.length;
      return events;
    },
    lastEventId: () => recorder.evaluate(({ lastEventId }) => lastEventId),
    waitUntilClosed: () =>
      expect.poll(() => recorder.evaluate(({ source }) => source.readyState)).toBe(closedState),
  };
}
