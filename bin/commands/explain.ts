/** explain: describes the error codes of kvctl, the engine and the cluster. */

import { clusterCodes } from "../../src/errors.ts";
import { advice } from "../cli/advice.ts";
import type { CommandSpec, Invocation } from "../cli/command.ts";
import { commandCodes, usageError } from "../cli/exit.ts";
import { formatTable } from "../cli/table.ts";

export const explainCommand: CommandSpec = {
  name: "explain",
  summary: "explain an error code: its meaning, its effect on a write and the remedy",
  arguments: [["[code]", "error code; omit it to list all codes"]],
  examples: ["kvctl explain QUORUM_UNAVAILABLE", "kvctl explain --json"],
  run: explain,
};

interface Explanation {
  readonly code: string;
  /** The exit code of kvctl for this error. */
  readonly exit: number;
  /**
   * Whether a write that fails with this code took effect, unless the error itself says otherwise.
   */
  readonly applied: "no" | "maybe" | "yes";
  readonly meaning: string;
  readonly advice: string | undefined;
}

async function explain({ args, output }: Invocation): Promise<void> {
  const known = await loadExplanations();
  const [given] = args;
  if (given === undefined) {
    const table = formatTable(known, {
      code: (row) => row.code,
      exit: (row) => row.exit,
      applied: (row) => row.applied,
      meaning: (row) => row.meaning,
    });
    return output.result(known, table);
  }
  const found = known.find(({ code }) => code === given.toUpperCase());
  if (found === undefined) {
    throw usageError(
      `unknown error code ${JSON.stringify(given)}`,
      'run "kvctl explain" to list all codes',
    );
  }
  await output.result(found, explanationText(found));
}

/** Lists all error codes. If the engine and the cluster share a code, uses the cluster's text. */
async function loadExplanations(): Promise<readonly Explanation[]> {
  const { engineCodes } = await import("../../src/index.ts");
  const registry = { ...commandCodes, ...engineCodes, ...clusterCodes };
  return Object.entries(registry)
    .map(([code, info]) => ({ code, ...info, advice: advice[code] }))
    .sort((a, b) => (a.code < b.code ? -1 : 1));
}

const appliedText = {
  no: "nothing was changed",
  maybe: "the write may have been applied, or may be applied later",
  yes: "the write was applied",
} as const;

function explanationText({ code, exit, applied, meaning, advice: remedy }: Explanation): string {
  const lines = [
    `${code}: ${meaning}`,
    `  exit code  ${exit}`,
    `  applied    ${applied}: ${appliedText[applied]}`,
  ];
  if (remedy !== undefined) lines.push(`  remedy     ${remedy}`);
  return `${lines.join("\n")}\n`;
}
