/** Exhaustive tests of simple quorums up to n = 7, and of joint quorums. */
import { describe, expect, test } from "vitest";
import {
  evaluateJointQuorum,
  evaluateQuorum,
  type QuorumTally,
} from "../../../src/core/requests/quorum.ts";

function* tallies(n: number): Generator<QuorumTally> {
  for (let need = 1; need <= n; need++) {
    for (let acked = 0; acked <= n; acked++) {
      for (let failed = 0; acked + failed <= n; failed++) yield { need, asked: n, acked, failed };
    }
  }
}

/** Evaluates a quorum by enumerating every outcome of the outstanding requests. */
function bruteForce({ need, asked, acked, failed }: QuorumTally): string {
  const open = asked - acked - failed;
  const outcomes = Array.from({ length: open + 1 }, (_, more) => acked + more >= need);
  if (acked >= need) return "met";
  return outcomes.some(Boolean) ? "pending" : "impossible";
}

describe("evaluateQuorum", () => {
  test("matches brute force for every n up to 7", () => {
    let cases = 0;
    for (let n = 1; n <= 7; n++) {
      for (const tally of tallies(n)) {
        expect(evaluateQuorum(tally)).toBe(bruteForce(tally));
        cases += 1;
      }
    }
    expect(cases).toBe(1 * 3 + 2 * 6 + 3 * 10 + 4 * 15 + 5 * 21 + 6 * 28 + 7 * 36);
  });

  test("never changes a final result after another reply", () => {
    for (let n = 1; n <= 7; n++) {
      for (const tally of tallies(n)) {
        if (tally.acked + tally.failed === n || evaluateQuorum(tally) === "pending") continue;
        expect(evaluateQuorum({ ...tally, acked: tally.acked + 1 })).toBe(evaluateQuorum(tally));
        expect(evaluateQuorum({ ...tally, failed: tally.failed + 1 })).toBe(evaluateQuorum(tally));
      }
    }
  });

  test("throws if replies outnumber requests", () => {
    expect(() => evaluateQuorum({ need: 1, asked: 1, acked: 1, failed: 1 })).toThrow(
      /must not outnumber/,
    );
  });
});

describe("the joint quorum of a move", () => {
  test("is met when both quorums are met, and impossible when either is impossible", () => {
    for (const present of tallies(3)) {
      for (const future of tallies(4)) {
        const verdicts = [evaluateQuorum(present), evaluateQuorum(future)];
        const joint = evaluateJointQuorum(present, future);
        if (verdicts.includes("impossible")) expect(joint).toBe("impossible");
        else expect(joint).toBe(verdicts.includes("pending") ? "pending" : "met");
      }
      expect(evaluateJointQuorum(present, undefined)).toBe(evaluateQuorum(present));
    }
  });
});

describe("quorum overlap", () => {
  /** Returns true if every write quorum intersects every read quorum. */
  function overlap(n: number, r: number, w: number): boolean {
    const sets = Array.from({ length: 2 ** n }, (_, bits) => bits);
    const size = (bits: number) => [...bits.toString(2)].filter((bit) => bit === "1").length;
    const writes = sets.filter((bits) => size(bits) === w);
    const reads = sets.filter((bits) => size(bits) === r);
    return writes.every((write) => reads.every((read) => (write & read) !== 0));
  }

  test("reads see the last write exactly when r + w > n", () => {
    for (let n = 1; n <= 7; n++) {
      for (let r = 1; r <= n; r++) {
        for (let w = 1; w <= n; w++) expect(overlap(n, r, w)).toBe(r + w > n);
      }
    }
    expect(overlap(3, 2, 2)).toBe(true);
    expect(overlap(3, 1, 3)).toBe(true);
    expect(overlap(3, 3, 1)).toBe(true);
    expect(overlap(3, 1, 1)).toBe(false);
  });
});
