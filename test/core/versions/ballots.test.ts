/** The merge of records that leaders wrote, mixed with ordinary writes. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { ballotAbove, noBallot, stampOf } from "../../../src/core/versions/ballots.ts";
import {
  compareDots,
  type Dot,
  isEqual,
  isNoOpMerge,
  merge,
  noVersions,
  type Sibling,
  type Versions,
} from "../../../src/core/versions/versions.ts";

function siblingOf(dot: Dot): Sibling {
  return { dot, operation: undefined, time: 1, expiresAt: 0, value: Uint8Array.of(dot.counter) };
}

/** A stamp identifies its record: a value, a delete, or an earlier term's value written again. */
function stampedRecord(term: number, counter: number): Versions {
  const actor = ballotAbove(noBallot, term, 1);
  if (counter % 3 === 0) return { ...noVersions, siblings: [siblingOf({ actor, counter })] };
  const earlier = siblingOf({ actor: ballotAbove(noBallot, term - 1, 1), counter: 3 });
  const siblings = counter % 3 === 1 ? [] : [earlier];
  return { ...noVersions, vector: [{ actor, counter, time: 1 }], siblings };
}

function ordinaryRecord(actor: string, counter: number): Versions {
  const siblings = counter % 2 === 0 ? [] : [siblingOf({ actor, counter })];
  return { ...noVersions, vector: [{ actor, counter, time: 1 }], siblings };
}

const counter = fc.integer({ min: 1, max: 6 });
const stamped = fc.tuple(fc.integer({ min: 1, max: 3 }), counter).map((at) => stampedRecord(...at));
const ordinary = fc
  .tuple(fc.constantFrom("0000000000000001", "0000000000000002"), counter)
  .map((at) => ordinaryRecord(...at));
const record = fc
  .array(fc.oneof(stamped, ordinary), { maxLength: 3 })
  .map((parts) => parts.reduce(merge, noVersions));
const options = { seed: 20251121, numRuns: 500 };

test("the merge is commutative, associative and idempotent with stamps", () => {
  const property = fc.property(record, record, record, (a, b, c) => {
    const merged = merge(a, b);
    expect(merge(b, a)).toEqual(merged);
    expect(merge(merged, c)).toEqual(merge(a, merge(b, c)));
    expect(merge(merged, b)).toEqual(merged);
    expect(merge(a, { ...a })).toEqual(a);
    if (isNoOpMerge(a, b)) expect(isEqual(merged, a)).toBe(true);
  });
  fc.assert(property, options);
});

test("the record with the higher stamp replaces the other", () => {
  const property = fc.property(stamped, stamped, (a, b) => {
    expect(merge(a, b)).toEqual(compareDots(stampOf(a)!, stampOf(b)!) > 0 ? a : b);
  });
  fc.assert(property, options);
});
