/** The JSON result file. Each new result is saved immediately, because a run can take hours. */
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { ReportRow } from "../lib/measurement.ts";
import type { ScenarioReport } from "../lib/scenario.ts";
import type { BenchEnvironment } from "./environment.ts";

export interface MicroResult {
  readonly suite: string;
  readonly name: string;
  readonly nanoseconds: number;
  /** Relative margin of error of the measurement. */
  readonly marginPercent: number;
}

export interface BenchReport {
  readonly kind: "everwrite-bench";
  readonly version: 1;
  readonly command: string;
  readonly environment: BenchEnvironment;
  readonly notes: readonly string[];
  readonly rows: readonly ReportRow[];
  readonly micro: readonly MicroResult[];
  /** Results of scenario benchmarks, such as recovery time. */
  readonly scenes: readonly ScenarioReport[];
}

export type ReportSections = Pick<BenchReport, "notes" | "rows" | "micro" | "scenes">;

export class ReportWriter {
  readonly #path: string | undefined;
  #report: BenchReport;

  /** Throws if the file is not writable, so that the run fails before it starts. */
  constructor(path: string | undefined, head: Pick<BenchReport, "command" | "environment">) {
    this.#path = path;
    this.#report = {
      kind: "everwrite-bench",
      version: 1,
      ...head,
      notes: [],
      rows: [],
      micro: [],
      scenes: [],
    };
    if (path === undefined) return;
    mkdirSync(dirname(path), { recursive: true });
    closeSync(openSync(path, "a"));
  }

  get report(): BenchReport {
    return this.#report;
  }

  add({ notes = [], rows = [], micro = [], scenes = [] }: Partial<ReportSections>): void {
    const earlier = this.#report;
    this.#report = {
      ...earlier,
      // A store that fails to start reports the same error for each row and round.
      notes: [...new Set([...earlier.notes, ...notes])],
      rows: [...earlier.rows, ...rows],
      micro: [...earlier.micro, ...micro],
      scenes: [...earlier.scenes, ...scenes],
    };
    if (this.#path === undefined) return;
    writeFileSync(this.#path, `${JSON.stringify(this.#report, null, 2)}\n`);
  }
}

export function readReport(path: string): BenchReport {
  const report = tryReadJson(path);
  if (report?.kind !== "everwrite-bench" || report.version !== 1 || report.rows === undefined) {
    throw new Error(`${path} is not a result file; create one with "bench --json FILE"`);
  }
  return report as BenchReport;
}

function tryReadJson(path: string): Partial<BenchReport> | undefined {
  const text = readFileSync(path, "utf8");
  try {
    return JSON.parse(text) as Partial<BenchReport>;
  } catch {
    return undefined;
  }
}
