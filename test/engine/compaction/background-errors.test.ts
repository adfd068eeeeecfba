import { expect, test, vi } from "vitest";
import { BackgroundErrors } from "../../../native-free-engine/compaction/background-errors.ts";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { systemError } from "../../support/memory-disk/faults.ts";
import { ModelClock } from "../../support/model-clock.ts";

test("ENOSPC is retried unless it has failed the manifest", () => {
  const cause = systemError("ENOSPC", "fdatasync", "file");
  const error = new EngineError("IO", "sync failed", { cause });
  const manifest: { failure: Error | undefined } = { failure: undefined };
  const onFatal = vi.fn();
  const errors = new BackgroundErrors({ clock: new ModelClock(), manifest, onFatal });
  expect(errors.onError("flush", error)).toBe("back-off");
  expect(onFatal).not.toHaveBeenCalled();
  // A failed manifest rejects every append, so retries would block writes forever.
  manifest.failure = error;
  expect(errors.onError("flush", error)).toBe("stop");
  expect(onFatal).toHaveBeenCalledExactlyOnceWith(error);
});
