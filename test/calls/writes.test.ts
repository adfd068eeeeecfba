/** Tests the choice of the request for a write. */
import { expect, test } from "vitest";
import { chooseWrite, type WriteChoice, type WriteTraits } from "../../src/calls/writes.ts";
import { protocolVersionMax } from "../../src/core/base/protocol-version.ts";
import type { RingState } from "../../src/core/ring/ring-state.ts";

const plain = { isDelete: false, hasCondition: false, isConsistent: false, mayReadAtNode: true };

test.each<[Partial<WriteTraits>, number, WriteChoice]>([
  [{}, protocolVersionMax, "set"],
  [{ hasCondition: true }, protocolVersionMax, "update"],
  [{ isConsistent: true, mayReadAtNode: false }, protocolVersionMax, "update"],
  [{ isConsistent: true, context: new Uint8Array(0) }, protocolVersionMax, "update"],
  [{ isConsistent: true, context: Uint8Array.of(1) }, protocolVersionMax, "put"],
  [{ context: new Uint8Array(0) }, protocolVersionMax, "put"],
  [{ isBlind: true }, protocolVersionMax, "put"],
  [{ isDelete: true }, protocolVersionMax, "queued-delete"],
  [{ isDelete: true }, 2, "set"],
  [{ isDelete: true, mayReadAtNode: false }, protocolVersionMax, "read-then-put"],
])("a write with %j under protocol %i is a %s", (traits, protocol, choice) => {
  expect(chooseWrite({ protocol } as RingState, { ...plain, ...traits })).toBe(choice);
});
