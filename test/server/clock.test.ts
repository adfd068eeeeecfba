/** Tests that the node clock tracks the wall clock and is monotonic. */
import { expect, test } from "vitest";
import { NodeClock } from "../../src/server/clock.ts";

/** A simulated machine that runs a `NodeClock`. The machine's wall clock is off by `offsetMs`. */
class Machine {
  elapsed = 500;
  offsetMs: number;
  readonly clock: NodeClock;
  #last = 0;

  constructor(offsetMs: number) {
    this.offsetMs = offsetMs;
    this.clock = new NodeClock(
      () => 10_000_000 + this.elapsed + this.offsetMs,
      () => this.elapsed,
    );
  }

  /** Advances time by `ms` in 10 ms ticks. Returns how far the node clock is from the true time. */
  errorAfter(ms: number): number {
    for (let passed = 0; passed < ms; passed += 10) {
      this.elapsed += 10;
      for (const step of [() => {}, () => this.clock.syncToWallClock()]) {
        step();
        const now = this.clock.now();
        expect(now).toBeGreaterThanOrEqual(this.#last);
        this.#last = now;
      }
    }
    return this.clock.now() - 10_000_000 - this.elapsed;
  }
}

test("does not drift from a correct wall clock", () => {
  expect(new Machine(0).errorAfter(60_000)).toBeCloseTo(0, 6);
});

test("follows a forward jump of the wall clock immediately", () => {
  const machine = new Machine(-3_600_000);
  expect(machine.errorAfter(100)).toBeCloseTo(-3_600_000, 6);
  machine.offsetMs = 0;
  expect(machine.errorAfter(10)).toBeCloseTo(0, 6);
});

test("converges gradually after the wall clock is set back", () => {
  const machine = new Machine(5_000);
  machine.errorAfter(100);
  machine.offsetMs = 0;
  expect(machine.errorAfter(10_000)).toBeCloseTo(4_000, -2);
  expect(Math.abs(machine.errorAfter(60_000))).toBeLessThan(10);
});
