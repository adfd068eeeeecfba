import { expect, onTestFinished, test, vi } from "vitest";
import { forwardChanges } from "../../src/adapters/changes.ts";
import type { WatchEvent } from "../../src/index.ts";

/** Yields the events of a script such as "reset, put KEY VERSION, ready". "fail" throws. */
async function* watchOf(script: string): AsyncGenerator<WatchEvent<Uint8Array, string>> {
  for (const [type, key, version] of script.split(", ").map((step) => step.split(" "))) {
    if (type === "fail") throw new Error("the token expired");
    yield { type, key, version } as WatchEvent<Uint8Array, string>;
  }
}

test("after a reset, only the keys that changed are reported", async () => {
  const before = "reset, put same 1, put changed 1, put gone 1, ready";
  const after = "stale, reset, put same 1, put changed 2, put new 1, ready";
  const events: string[] = [];
  await forwardChanges(watchOf(`${before}, ${after}`), (...event) => events.push(event.join(" ")));
  await expect.poll(() => events).toEqual(["update changed", "update new", "remove gone"]);
});

test("a failure before the initial state rejects", async () => {
  await expect(forwardChanges(watchOf("reset, fail"), String)).rejects.toThrow("the token expired");
});

test("later failures of the listener and of the watch become warnings", async () => {
  const emitWarning = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => emitWarning.mockRestore());
  await forwardChanges(watchOf("reset, ready, put a 1, fail"), () => {
    throw new Error("a bug");
  });
  await expect
    .poll(() => emitWarning.mock.calls.map(([message]) => message))
    .toEqual([
      "everwrite/unstorage: a watch listener failed: a bug",
      "everwrite/unstorage: a watch ended: the token expired",
    ]);
});
