/** A node's clock follows that of the machine, and never goes back. */
import { expect, test } from "vitest";
import { NodeClock } from "../../src/server/clock.ts";

/** A machine whose clock is set to be off by so much, and a node's clock upon it. */
class Machine {
  elapsed = 500;
  off: number;
  readonly clock: NodeClock;
  #last = 0;

  constructor(off: number) {
    this.off = off;
    this.clock = new NodeClock(
      () => 10_000_000 + this.elapsed + this.off,
      () => this.elapsed,
    );
  }

  /** How far the node is from the right time after so long, looking each 10 ms. */
  errorAfter(ms: number): number {
    for (let passed = 0; passed < ms; passed += 10) {
      this.elapsed += 10;
      for (const look of [() => {}, () => this.clock.syncToWallClock()]) {
        look();
        const now = this.clock.now();
        expect(now).toBeGreaterThanOrEqual(this.#last);
        this.#last = now;
      }
    }
    return this.clock.now() - 10_000_000 - this.elapsed;
  }
}

test("a clock that was set right keeps its pace", () => {
  expect(new Machine(0).errorAfter(60_000)).toBeCloseTo(0, 6);
});

test("where the machine's clock turns out to be ahead, it is followed at once", () => {
  const machine = new Machine(-3_600_000);
  expect(machine.errorAfter(100)).toBeCloseTo(-3_600_000, 6);
  machine.off = 0;
  expect(machine.errorAfter(10)).toBeCloseTo(0, 6);
});

test("started before the machine's clock was set back, it comes back to the right time", () => {
  const machine = new Machine(5_000);
  machine.errorAfter(100);
  machine.off = 0;
  expect(machine.errorAfter(10_000)).toBeCloseTo(4_000, -2);
  expect(Math.abs(machine.errorAfter(60_000))).toBeLessThan(10);
});
