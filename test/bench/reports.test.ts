/** Tests the benchmarks' key generation, significance tests and reports. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  keyAt,
  missingKeyAt,
  Permutation,
  ValuePool,
  Xorshift32,
  Zipf,
} from "../../bench/lib/keys.ts";
import type { Measurement } from "../../bench/lib/measurement.ts";
import { medianAndRange } from "../../bench/lib/statistics.ts";
import { renderBenchChart } from "../../bench/report/chart.ts";
import { changesBetween, compareReports } from "../../bench/report/compare.ts";
import { type BenchReport, ReportWriter, readReport } from "../../bench/report/report.ts";
import {
  classifyChanges,
  minDetectableRegression,
  type SamplePair,
} from "../../bench/report/significance.ts";
import { costsTable, ratesTable } from "../../bench/report/table.ts";

describe("keys", () => {
  test.each([1, 2, 1000, 4097])("a permutation of %i numbers contains each once", (n) => {
    const shuffle = new Permutation(n, 7);
    const seen = new Set(Array.from({ length: n }, (_, i) => shuffle.at(i)));
    expect(seen.size).toBe(n);
    expect(Math.max(...seen)).toBe(n - 1);
  });

  test("a missing key lies between two present ones", () => {
    expect(keyAt(41).compare(missingKeyAt(41))).toBe(-1);
    expect(missingKeyAt(41).compare(keyAt(42))).toBe(-1);
    expect(keyAt(199_999_999).toString()).toBe("0000001999999990");
  });

  test("Zipfian ranks are in range and rank 0 has the expected frequency", () => {
    const n = 1000;
    const zipf = new Zipf(n, new Xorshift32(3));
    const draws = Array.from({ length: 20_000 }, () => zipf.rank());
    expect(Math.min(...draws)).toBe(0);
    expect(Math.max(...draws)).toBeLessThan(n);
    // In a Zipfian distribution over 1,000 ranks, rank 0 has probability 1 / sum(1 / i^0.99), about
    // 0.13.
    const share = draws.filter((rank) => rank === 0).length / draws.length;
    expect(share).toBeGreaterThan(0.11);
    expect(share).toBeLessThan(0.15);
  });

  test("values are deterministic and differ between versions", () => {
    const values = new ValuePool(100);
    expect(values.valueAt(5, 1).equals(values.valueAt(5))).toBe(false);
    expect(new ValuePool(100).valueAt(5, 1).equals(values.valueAt(5, 1))).toBe(true);
  });
});

describe("significance testing", () => {
  const classify = (before: readonly number[], after: readonly number[]) =>
    classifyChanges([{ row: "a", isPeer: false, lessIsBetter: false, before, after }])[0];

  test("ranges that overlap are noise", () => {
    expect(classify([90, 100, 110], [70, 80, 91])).toBe("same");
    expect(classify([99, 100, 101], [100.5, 140, 141])).toBe("same");
  });

  test("a small gap between ranges is noise if the variance is high", () => {
    expect(classify([90, 100, 110], [75, 80, 89])).toBe("same");
    expect(classify([98, 100, 102], [75, 76, 77])).toBe("worse");
    expect(classify([98, 100, 102], [130, 131, 132])).toBe("better");
  });

  test("an increase is a regression if lower is better", () => {
    const pair = { row: "a", isPeer: false, lessIsBetter: true };
    const values = { before: [98, 100, 102], after: [130, 131, 132] };
    expect(classifyChanges([{ ...pair, ...values }])).toEqual(["worse"]);
  });

  test("the verdict is unsure with fewer than three rounds or a zero value", () => {
    expect(classify([90, 90], [10, 10, 10])).toBe("unsure");
    expect(classify([90, 95, 96], [10, 20])).toBe("unsure");
    expect(classify([0, 0, 1], [10, 20, 30])).toBe("unsure");
  });

  test("a slowdown shared by the peers is not a regression", () => {
    const ours = { row: "a", isPeer: false, lessIsBetter: false };
    const slower = { before: [99, 100, 101], after: [69, 70, 71] };
    const steady = { before: [99, 100, 101], after: [99, 100, 102] };
    const peer = { ...ours, isPeer: true };
    const first = (pairs: readonly SamplePair[]) => classifyChanges(pairs)[0];
    const mine = { ...ours, ...slower };
    expect(first([mine, { ...peer, ...slower }, { ...peer, ...slower }])).toBe("same");
    expect(first([mine, { ...peer, ...steady }, { ...peer, ...steady }])).toBe("worse");
    // A slowdown of the other engines in row "b" must not change the verdict for the first row.
    const elsewhere = { ...peer, ...slower, row: "b" };
    expect(first([mine, elsewhere, elsewhere])).toBe("worse");
  });

  test("fewer than 10 % of 40-row comparisons have a false positive", () => {
    const random = new Xorshift32(11);
    const falsePositives = Array.from({ length: 300 }, () =>
      simulateComparison(random, { slowdown: 0 }),
    ).filter((verdicts) => verdicts.some((verdict) => verdict !== "same"));
    expect(falsePositives.length, "of 300, seed 11").toBeLessThan(30);
  });

  test("a 20 % regression is detected with noise of up to 5 %", () => {
    const random = new Xorshift32(12);
    const dataset = { slowdown: 0.2, noiseMax: 0.05 };
    const found = Array.from({ length: 100 }, () => simulateComparison(random, dataset)).filter(
      ([changed]) => changed === "worse",
    );
    expect(found.length, "of 100, seed 12").toBeGreaterThan(80);
  });

  test("more rounds lower the minimum detectable regression", () => {
    const pair = { row: "a", isPeer: false, lessIsBetter: false };
    const three = [90, 100, 110];
    const nine = [...three, ...three, ...three];
    const few = minDetectableRegression([{ ...pair, before: three, after: three }]) ?? 0;
    const many = minDetectableRegression([{ ...pair, before: nine, after: nine }]) ?? 0;
    expect(few).toBeGreaterThan(1.5 * many);
    expect(many).toBeGreaterThan(0.03);
    expect(minDetectableRegression([{ ...pair, before: [1], after: three }])).toBeUndefined();
  });

  test("rows are matched by workload, callers and size", () => {
    const before = report([["everwrite", [100, 101, 102]]]);
    const after = report([["everwrite", [80, 81, 82]]]);
    expect(changesBetween(before, after).map(({ verdict }) => verdict)).toEqual(["worse"]);
    const other = { ...after, rows: after.rows.map((row) => ({ ...row, callers: 128 })) };
    expect(changesBetween(before, other)).toEqual([]);
    expect(() => compareReports(before, other, () => {})).toThrow(/no row in common/);
  });

  test("scenario metrics are compared unless they have no unit", () => {
    const metric = { engine: "everwrite", name: "open", unit: "ms", value: 1 };
    const scene = { scene: "recovery", n: 1000, valueBytes: 100, failures: [] };
    const withMetrics = (...values: number[]): BenchReport => ({
      ...report([]),
      scenes: [
        {
          ...scene,
          facts: values.flatMap((value) => [
            { ...metric, value },
            { ...metric, name: "entries", unit: "", value },
          ]),
        },
      ],
    });
    const changes = changesBetween(withMetrics(10, 10.1, 10.2), withMetrics(15, 15.1, 15.2));
    expect(changes).toMatchObject([{ label: "recovery: open, ms", verdict: "worse" }]);
  });

  test("compare exits 1 only for an Everwrite regression and warns of machine drift", () => {
    const base = report([["everwrite", [100, 101, 102]], ...peersAt(100)]);
    const faster = report([["everwrite", [130, 131, 132]], ...peersAt(100)]);
    const slower = report([["everwrite", [80, 81, 82]], ...peersAt(100)]);
    const moved = report([["everwrite", [80, 81, 82]], ...peersAt(80)]);
    expect(runCompare(base, slower)).toMatchObject({ code: 1 });
    expect(runCompare(base, slower).text).toContain("everwrite: 1 worse and 0 better, of 1");
    expect(runCompare(base, faster)).toMatchObject({ code: 0 });
    expect(runCompare(base, moved)).toMatchObject({ code: 0 });
    expect(runCompare(base, moved).text).toContain("machine conditions differed, so measure again");
    expect(runCompare(base, slower).text).not.toContain("measure again");
  });
});

describe("result file", () => {
  test("is saved after each addition", () => {
    const directory = mkdtempSync(join(tmpdir(), "everwrite-bench-test-"));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    const path = join(directory, "new", "results.json");
    const { environment } = report([]);
    const results = new ReportWriter(path, { command: "c", environment });
    const { rows } = report([["everwrite", [1]]]);
    results.add({ rows });
    expect(readReport(path)).toMatchObject({ command: "c", scenes: [], micro: [] });
    results.add({ scenes: [{ scene: "loop", n: 1, valueBytes: 1, facts: [], failures: [] }] });
    const read = readReport(path);
    expect(read.scenes.length).toBe(1);
    expect(read.rows[0]?.engines[0]?.rounds.length).toBe(1);
    writeFileSync(path, "{");
    expect(() => readReport(path)).toThrow(/not a result/);
  });

  test("an unwritable path fails before the run starts", () => {
    const head = { command: "c", environment: report([]).environment };
    expect(() => new ReportWriter(join(tmpdir(), "."), head)).toThrow();
  });
});

describe("a report", () => {
  const shown = report([
    ["everwrite", [300, 200, 400]],
    ["lmdb", [100, 150, 200]],
    ["rocksdb", []],
    ["(driver)", [9000, 9000, 9000]],
  ]);

  test("shows medians and the ratio to the best peer, excluding the baseline", () => {
    expect(medianAndRange([4, 1, 3, 2])).toEqual({ median: 2.5, min: 1, max: 4 });
    const text = ratesTable(shown.rows);
    expect(text).toContain("300 (200–400)");
    expect(text).toContain("2.00 (1.00–4.00) lmdb");
    expect(text).toMatch(/150 \(100–200\) +— /);
  });

  test("shows the median of each cost, and a dash for one that was not measured", () => {
    expect(costsTable(shown.rows)).toMatch(/^readrandom +everwrite( +1.00 ms){4} +30.0 +—$/m);
  });

  test("charts an unsupported operation as a dash", () => {
    const svg = renderBenchChart(shown);
    expect(svg).toMatch(/^<svg [^>]+>/);
    expect(svg).toContain(">300<");
    expect(svg).toContain(">—<");
    expect(svg).not.toContain("9,000");
  });
});

function report(engines: readonly (readonly [string, readonly number[]])[]): BenchReport {
  const row = { workload: "readrandom", callers: 1, n: 1000, valueBytes: 100 };
  return {
    kind: "everwrite-bench",
    version: 1,
    command: "",
    notes: [],
    micro: [],
    scenes: [],
    environment: {
      node: "v20",
      everwrite: "0",
      platform: "linux x64",
      processor: "x",
      processors: 2,
      memoryBytes: 2 ** 30,
      load: 0,
      at: "",
    },
    rows: [
      {
        ...row,
        engines: engines.map(([engine, rates]) => ({
          engine,
          absent: rates.length === 0 ? "has no such operation" : undefined,
          rounds: rates.map(measurement),
        })),
      },
    ],
  };
}

function peersAt(rate: number): [string, number[]][] {
  const rates = [0.99 * rate, rate, 1.01 * rate];
  return [
    ["lmdb", rates],
    ["sqlite", rates],
  ];
}

function runCompare(before: BenchReport, after: BenchReport): { code: number; text: string } {
  const lines: string[] = [];
  const code = compareReports(before, after, (line) => lines.push(line));
  return { code, text: lines.join("\n") };
}

/**
 * Simulates a comparison of two benchmark runs and returns Everwrite's verdict for each of 40
 * result rows. A row has five engines, three rounds and a random noise level. The only real change
 * is that Everwrite is slower in the first row, by the fraction `slowdown`.
 */
function simulateComparison(
  random: Xorshift32,
  { slowdown, noiseMax = 0.12 }: { slowdown: number; noiseMax?: number },
): (string | undefined)[] {
  const pairs: SamplePair[] = [];
  for (let row = 0; row < 40; row++) {
    for (let engine = 0; engine < 5; engine++) {
      const noise = 0.02 + (noiseMax - 0.02) * random.fraction();
      const rounds = (change: number): number[] =>
        [1, 2, 3].map(() => Math.exp(change + noise * normal(random)));
      const change = row === 0 && engine === 0 ? Math.log(1 - slowdown) : 0;
      const values = { before: rounds(0), after: rounds(change) };
      pairs.push({ row: String(row), isPeer: engine > 0, lessIsBetter: false, ...values });
    }
  }
  return classifyChanges(pairs).filter((_, i) => i % 5 === 0);
}

/** Draws from the standard normal distribution (Box-Muller transform). */
function normal(random: Xorshift32): number {
  const radius = Math.sqrt(-2 * Math.log(1 - random.fraction()));
  return radius * Math.cos(2 * Math.PI * random.fraction());
}

function measurement(rate: number): Measurement {
  return {
    rate,
    operations: 1,
    seconds: 1,
    cutShort: false,
    latency: { p50Ms: 1, p99Ms: 1, p999Ms: 1, maxMs: 1, samples: 1 },
    costs: { "CPU µs": rate / 10, "w-amp": undefined },
  };
}
