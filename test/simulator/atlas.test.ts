/** What a run may destroy, and what an acknowledgement stands on. */
import { expect, test } from "vitest";
import type { Member } from "../../src/core/ring/ring-state.ts";
import { Atlas, standsOnW } from "./atlas.ts";
import { filledOptions, foundedRing } from "./founding.ts";

const dcOf = (id: number): string => (id <= 3 ? "west" : "east");

/** Two data centres of three; of each partition the first nodes of the west are gone already. */
function ringWith(gone: readonly number[], state: Member["state"]) {
  const ring = foundedRing(filledOptions({ seed: 1, nodes: 6, dcOf }));
  const members = ring.members.map((member) =>
    dcOf(member.id) === "west" ? { ...member, state } : member,
  );
  return {
    ...ring,
    members,
    owners: ring.owners.map((row) => row.filter((id) => !gone.includes(id))),
  };
}

test("three owners in each data centre: a write stands on two of them", () => {
  expect(standsOnW({ ring: ringWith([], "member"), w: 2 })).toBe(true);
});

test("where only the last owner of a data centre is left, a write stands on it alone", () => {
  expect(standsOnW({ ring: ringWith([1, 2], "member"), w: 2 })).toBe(false);
  expect(standsOnW({ ring: ringWith([1, 2], "leaving"), w: 2 })).toBe(false);
});

test("a data centre that nobody serves any more does not count", () => {
  expect(standsOnW({ ring: ringWith([1, 2, 3], "left"), w: 2 })).toBe(true);
});

test("nobody leaves while a disk is damaged, but where anything may be lost", () => {
  const [within, beyond] = [false, true].map((isBeyond) => new Atlas({ isBeyond }));
  expect([within?.mayLeave, beyond?.mayLeave]).toEqual([true, true]);
  for (const atlas of [within, beyond]) atlas?.damaged.add(6);
  expect([within?.mayLeave, beyond?.mayLeave]).toEqual([false, true]);
});
