/** Stub values for a `NodeContext`, so that a test sets only the fields that it needs. */

import { seededRandom } from "../../../src/core/base/random.ts";
import { Liveness } from "../../../src/core/failure-detector/liveness.ts";
import type { NodeContext } from "../../../src/core/node-context.ts";

export function stubContext(): Omit<NodeContext, "effects" | "ring"> {
  return {
    self: 1,
    started: 1,
    random: seededRandom(1),
    liveness: new Liveness(1),
    wallTime: (now) => now,
    startedOf: () => undefined,
    share: () => 1,
  };
}
