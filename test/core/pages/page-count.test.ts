/** The summary of a replica's page. */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/core/base/key.ts";
import { countPage } from "../../../src/core/pages/page-count.ts";
import { ballotOf } from "../../../src/core/versions/ballots.ts";
import { noVersions } from "../../../src/core/versions/versions.ts";

const rule = { now: 1_000, isLww: false, isConsistent: true };

function entryOf(name: string, counter: number, fields = {}) {
  const dot = { actor: ballotOf(1, 1), counter };
  const sibling = {
    dot,
    operation: undefined,
    time: 1,
    expiresAt: 0,
    value: Uint8Array.of(),
    ...fields,
  };
  return { key: keyOf("b", Buffer.from(name)), versions: { ...noVersions, siblings: [sibling] } };
}

test("the digest depends on each key, its version and whether it has a value", () => {
  const pages = [
    entryOf("a", 1),
    entryOf("b", 1),
    entryOf("a", 2),
    entryOf("a", 1, { expiresAt: 5 }),
  ];
  const digests = pages.map((entry) => JSON.stringify(countPage([entry], rule)!.digest));
  expect(new Set(digests).size).toBe(pages.length);
});

test("a page with a locked key has no summary", () => {
  const lock = entryOf("b", 2, { operation: { at: 1, nonce: 1 } });
  expect(countPage([entryOf("a", 1), lock], rule)).toBeUndefined();
});
