/** `bench compare`: lists the changes between two reports. significance.ts filters out noise. */

import { defineCommand } from "../lib/commands.ts";
import { rowLabel, sameRow } from "../lib/measurement.ts";
import { operand } from "../lib/options.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import { median } from "../lib/statistics.ts";
import type { BenchReport } from "./report.ts";
import { readReport } from "./report.ts";
import { scenarioTitle } from "./scenario-tables.ts";
import {
  type ChangeVerdict,
  classifyChanges,
  minDetectableRegression,
  roundsNeeded,
  type SamplePair,
} from "./significance.ts";
import {
  alignColumns,
  baselineName,
  everwriteName,
  formatFigure,
  formatSpread,
  higherIsBetterUnits,
  isEverwrite,
} from "./table.ts";

export interface ResultChange extends SamplePair {
  readonly label: string;
  readonly engine: string;
  readonly verdict: ChangeVerdict;
}

/** Warn of machine noise if more than this fraction of the other databases' results changed. */
const peerChangeTolerance = 0.1;

export const compareCommand = defineCommand({
  name: "compare",
  summary: "report significant changes between two result files; exit 1 if Everwrite regressed",
  parameters: {
    before: operand("<before.json>", "file that --json saved"),
    after: operand("<after.json>", "file that --json saved in a later run"),
  },
  run: ({ before, after }, { print }) =>
    compareReports(readReport(before), readReport(after), print),
});

/** Compares the rows and metrics present in both reports, except for no-op baselines. */
export function changesBetween(before: BenchReport, after: BenchReport): ResultChange[] {
  const all = [...rowPairs(before, after), ...metricPairs(before, after)];
  const pairs = all.filter(({ engine }) => engine !== baselineName);
  const verdicts = classifyChanges(pairs);
  return pairs.map((pair, i) => ({ ...pair, verdict: verdicts[i] ?? "unsure" }));
}

/** Prints the changes. Returns 1 if Everwrite regressed, otherwise 0. */
export function compareReports(
  before: BenchReport,
  after: BenchReport,
  log: (line: string) => void,
): number {
  const changes = changesBetween(before, after);
  if (changes.length === 0) throw new Error("the two results have no row in common");
  const head = ["row", "engine", "before", "after", "change", "verdict"];
  const lines = changes.map(({ label, engine, before: from, after: to, verdict }) => {
    const percent = 100 * (median(to) / median(from) - 1);
    const change = Number.isFinite(percent) ? `${percent.toFixed(1)} %` : "";
    return [label, engine, formatSpread(from), formatSpread(to), change, verdict];
  });
  log(alignColumns([head, ...lines]).trimEnd());
  log("");
  const everwriteChanges = changes.filter(({ engine }) => isEverwrite(engine));
  const worse = everwriteChanges.filter(({ verdict }) => verdict === "worse").length;
  const better = everwriteChanges.filter(({ verdict }) => verdict === "better").length;
  log(`${everwriteName}: ${worse} worse and ${better} better, of ${everwriteChanges.length}`);
  for (const caveat of collectCaveats(changes)) log(caveat);
  return worse > 0 ? 1 : 0;
}

function collectCaveats(changes: readonly ResultChange[]): string[] {
  const caveats: string[] = [];
  const peers = changes.filter(({ isPeer, verdict }) => isPeer && verdict !== "unsure");
  const moved = peers.filter(({ verdict }) => verdict !== "same").length;
  if (moved > peerChangeTolerance * peers.length) {
    caveats.push(
      `${moved} of ${peers.length} results of other databases also changed: ` +
        "machine conditions differed, so measure again",
    );
  }
  const detectable = minDetectableRegression(changes.filter(({ isPeer }) => !isPeer));
  if (detectable !== undefined) {
    const percent = (100 * detectable).toFixed(0);
    caveats.push(`regressions below ${percent} % are within the median noise; use more --rounds`);
  }
  if (changes.some(({ verdict }) => verdict === "unsure")) {
    caveats.push(`unsure: a comparison needs ${roundsNeeded} rounds per run and positive values`);
  }
  return caveats;
}

type LabeledPair = Omit<ResultChange, "verdict">;

function rowPairs(before: BenchReport, after: BenchReport): LabeledPair[] {
  return before.rows.flatMap((row) => {
    const other = after.rows.find((candidate) => sameRow(row, candidate));
    const label = `${rowLabel(row)}, ${formatFigure(row.n)} × ${row.valueBytes} B`;
    return row.engines.flatMap(({ engine, rounds }): LabeledPair[] => {
      const counterpart = other?.engines.find((candidate) => candidate.engine === engine);
      if (counterpart === undefined || rounds.length === 0 || counterpart.rounds.length === 0)
        return [];
      const rates = {
        before: rounds.map(({ rate }) => rate),
        after: counterpart.rounds.map(({ rate }) => rate),
      };
      return [{ ...pairLabels(label, engine), lessIsBetter: false, ...rates }];
    });
  });
}

function metricPairs(before: BenchReport, after: BenchReport): LabeledPair[] {
  return before.scenes.flatMap((scene) => {
    const other = after.scenes.find(
      ({ scene: name, n, valueBytes }) =>
        name === scene.scene && n === scene.n && valueBytes === scene.valueBytes,
    );
    if (other === undefined) return [];
    return distinctMetrics(scene.facts).flatMap(({ engine, name, unit }): LabeledPair[] => {
      const values = {
        before: metricValues(scene, engine, name),
        after: metricValues(other, engine, name),
      };
      // Skip metrics without a unit. They are informational counts, neither better nor worse.
      if (values.after.length === 0 || unit === "") return [];
      const label = `${scenarioTitle(scene)}: ${name}, ${unit}`;
      return [
        {
          ...pairLabels(label, engine),
          lessIsBetter: !higherIsBetterUnits.includes(unit),
          ...values,
        },
      ];
    });
  });
}

function pairLabels(label: string, engine: string) {
  return { label, row: label, engine, isPeer: !isEverwrite(engine) };
}

function distinctMetrics(facts: readonly BenchMetric[]): BenchMetric[] {
  const seen = new Map(facts.map((metric) => [`${metric.engine}\n${metric.name}`, metric]));
  return [...seen.values()];
}

function metricValues({ facts }: ScenarioReport, engine: string, name: string): number[] {
  return facts
    .filter((metric) => metric.engine === engine && metric.name === name)
    .map((f) => f.value);
}
