/** Tests the choice of the request for a write. */
import { expect, test } from "vitest";
import { chooseWrite, type WriteChoice, type WriteTraits } from "../../src/calls/writes.ts";
import type { RingState } from "../../src/core/ring/ring-state.ts";

const plain = { isDelete: false, hasCondition: false, isConsistent: false, mayReadAtNode: true };

test.each<[Partial<WriteTraits>, number, WriteChoice]>([
  [{}, 3, "set"],
  [{ hasCondition: true }, 3, "update"],
  [{ isConsistent: true, mayReadAtNode: false }, 3, "update"],
  [{ isConsistent: true, context: new Uint8Array(0) }, 3, "update"],
  [{ isConsistent: true, context: Uint8Array.of(1) }, 3, "put"],
  [{ context: new Uint8Array(0) }, 3, "put"],
  [{ isBlind: true }, 3, "put"],
  [{ isDelete: true }, 3, "queued-delete"],
  [{ isDelete: true }, 2, "set"],
  [{ isDelete: true, mayReadAtNode: false }, 3, "read-then-put"],
])("a write with %j under protocol %i is a %s", (traits, protocol, choice) => {
  expect(chooseWrite({ protocol } as RingState, { ...plain, ...traits })).toBe(choice);
});
