import { expect, test } from "vitest";
import { passesOver } from "../../../src/core/owner/slow-owner.ts";

// biome-ignore format: a table
test.each([
  // request                                       local  movable  resolvable  age    majority  passes over
  ["a read or an unsent write at a peer",          false, true,    false,      0,     false,    true],
  ["an increment that a peer may have applied",    false, false,   false,      4_000, true,     false],
  ["a recent write with an ID at a peer",          false, false,   true,       799,   true,     false],
  ["an overdue write with an ID at a peer",        false, false,   true,       800,   true,     true],
  ["an overdue write whose majority needs a peer", false, false,   true,       4_000, false,    false],
  ["a request in this node's queue",               true,  true,    false,      4_000, true,     false],
  ["a recent write with an ID on this node",       true,  false,   true,       799,   true,     false],
  ["an overdue write with an ID on this node",     true,  false,   true,       800,   true,     true],
  ["an overdue transaction step on this node",     true,  true,    true,       800,   true,     true],
])("whether %s passes over its slow owner", (_, isLocal, mayMove, canBeResolved, ageMs, hasMajorityWithoutOwner, expected) => {
  expect(passesOver({ isLocal, mayMove, canBeResolved, ageMs, hasMajorityWithoutOwner })).toBe(expected);
});
