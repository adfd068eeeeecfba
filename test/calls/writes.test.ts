/** Tests the choice of the request for a write. */
import { expect, test } from "vitest";
import { chooseWrite, type WriteChoice, type WriteTraits } from "../../src/calls/writes.ts";

const plain = { isDelete: false, hasCondition: false, isConsistent: false, mayReadAtNode: true };

test.each<[Partial<WriteTraits>, WriteChoice]>([
  [{}, "set"],
  [{ hasCondition: true }, "update"],
  [{ isConsistent: true, mayReadAtNode: false }, "update"],
  [{ isConsistent: true, context: new Uint8Array(0) }, "update"],
  [{ isConsistent: true, context: Uint8Array.of(1) }, "put"],
  [{ context: new Uint8Array(0) }, "put"],
  [{ isBlind: true }, "put"],
  [{ isDelete: true }, "queued-delete"],
  [{ isDelete: true, mayReadAtNode: false }, "read-then-put"],
])("a write with %j is a %s", (traits, choice) => {
  expect(chooseWrite({ ...plain, ...traits })).toBe(choice);
});
