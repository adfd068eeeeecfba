import { expect, test, vi } from "vitest";
import { DeferredStart } from "../../src/server/deferred-start.ts";
import { useFakeTimers } from "../support/fake-timers.ts";

function deferredCore() {
  useFakeTimers();
  const log: string[] = [];
  const core = { isLoaded: false };
  const deferred = new DeferredStart({
    start: () => log.push("start"),
    hasLoadedState: () => core.isLoaded,
  });
  const submit = (name: string) => deferred.whenReady(() => log.push(name));
  return { log, core, deferred, submit };
}

test("the core starts after one second without a request", async () => {
  const { log } = deferredCore();
  await vi.advanceTimersByTimeAsync(999);
  expect(log).toEqual([]);
  await vi.advanceTimersByTimeAsync(1);
  expect(log).toEqual(["start"]);
});

test("a request starts the core once, and requests keep their order until it has loaded its state", async () => {
  const { log, core, deferred, submit } = deferredCore();
  deferred.whenReady(() => submit("caused by the first"));
  submit("second");
  await vi.advanceTimersByTimeAsync(500);
  expect(log).toEqual(["start"]);
  core.isLoaded = true;
  await vi.advanceTimersByTimeAsync(1_000);
  submit("later");
  expect(log).toEqual(["start", "second", "caused by the first", "later"]);
});

test("a core that cannot load its state gets the requests after one second", async () => {
  const { log, submit } = deferredCore();
  submit("request");
  await vi.advanceTimersByTimeAsync(1_001);
  expect(log).toEqual(["start", "request"]);
});

test("a cancelled start never happens, and a cancellation does not drop held requests", async () => {
  const unused = deferredCore();
  unused.deferred.cancel();
  await unused.deferred.start();
  const used = deferredCore();
  used.submit("request");
  used.deferred.cancel();
  used.core.isLoaded = true;
  await vi.advanceTimersByTimeAsync(2_000);
  expect([unused.log, used.log]).toEqual([[], ["start", "request"]]);
});
