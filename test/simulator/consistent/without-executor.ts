import { onTestFinished, vi } from "vitest";
import { Executions } from "../../../src/core/consistent/executions.ts";
import { Executor } from "../../../src/executor/executor.ts";

/**
 * Makes a sole member use leaders and store locks, as release 0.6.0 did, until the test ends or calls the
 * returned function. Restart the node after that call, because the executor must not run beside a leader.
 */
export function disableExecutor(): () => void {
  const spies = [
    vi.spyOn(Executions.prototype, "isActive", "get").mockReturnValue(false),
    vi.spyOn(Executor.prototype, "serves").mockReturnValue(false),
    ...(["read", "update", "runOperations"] as const).map((name) =>
      vi.spyOn(Executor.prototype, name).mockReturnValue(undefined),
    ),
  ];
  const enable = (): void => {
    for (const spy of spies) spy.mockRestore();
  };
  onTestFinished(enable);
  return enable;
}
