/** Formats a report as the Markdown tables of the manual. */

import { rowLabel, unsupportedReason } from "../lib/measurement.ts";
import type { BenchReport } from "../report/report.ts";
import { baselineName, formatSpread } from "../report/table.ts";
import { skippedMarker } from "../runner/peers.ts";

/** One round's result. */
interface Sample {
  readonly row: string;
  readonly engine: string;
  readonly value: number;
}

/** Throws if a store failed or was missing, because a table without it would mislead. */
export function toMarkdown({ rows, scenes, notes }: BenchReport): string {
  const [failure] = [
    ...notes.filter((note) => note.includes(skippedMarker)),
    ...scenes.flatMap(({ failures }) => failures),
    ...rows
      .flatMap(({ engines }) => engines)
      .filter(({ absent }) => absent !== undefined && absent !== unsupportedReason)
      .map(({ engine, absent }) => `${engine}: ${absent}`),
  ];
  if (failure !== undefined) throw new Error(`the table was not written: ${failure}`);
  const rates = rows.flatMap((row) =>
    row.engines.flatMap(({ engine, rounds }) =>
      rounds.map(({ rate }) => ({ row: rowLabel(row), engine, value: rate })),
    ),
  );
  if (rates.length > 0) return formatTable("Per second", rates);
  const tables = scenes.map(({ n, valueBytes, facts }) =>
    formatTable(
      `${n.toLocaleString("en-US")} × ${valueBytes} B`,
      facts
        // These two rows only explain the others.
        .filter(({ name }) => !name.includes("compaction"))
        .map((fact) => ({ ...fact, row: fact.unit === "MiB" ? `${fact.name}, MiB` : fact.name })),
    ),
  );
  return tables.join("\n\n");
}

/** Replaces the text between `<!-- bench NAME -->` and the next `<!-- end -->`. */
export function replaceSection(page: string, name: string, text: string): string {
  const section = new RegExp(`(?<=<!-- bench ${name} -->)(?:(?!<!--).)*(?=<!-- end -->)`, "s");
  if (!section.test(page))
    throw new Error(`the page needs the lines <!-- bench ${name} --> and <!-- end -->; add them`);
  return page.replace(section, () => `\n\n${text}\n\n`);
}

function formatTable(title: string, samples: readonly Sample[]): string {
  const distinct = (field: "row" | "engine"): string[] => [
    ...new Set(samples.map((sample) => sample[field])),
  ];
  const engines = distinct("engine").filter((engine) => engine !== baselineName);
  const lines = distinct("row").map((row) => [
    row,
    ...engines.map((engine) =>
      formatCell(samples.filter((one) => one.row === row && one.engine === engine)),
    ),
  ]);
  const [header, ...body] = [[title, ...engines], ...lines].map(
    (line) => `| ${line.join(" | ")} |`,
  );
  return [header, `|---|${"--:|".repeat(engines.length)}`, ...body].join("\n");
}

function formatCell(rounds: readonly Sample[]): string {
  return formatSpread(
    rounds.map(({ value }) => value),
    (value) => value.toLocaleString("en-US", { maximumSignificantDigits: 3 }),
  );
}
