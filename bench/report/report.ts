/** The JSON result file. It is rewritten after every addition, because a run can take hours. */
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { Row } from "../lib/measurement.ts";
import type { SceneResult } from "../lib/scenario.ts";
import type { Environment } from "./environment.ts";

export interface MicroResult {
  readonly suite: string;
  readonly name: string;
  readonly nanoseconds: number;
  readonly marginPercent: number;
}

export interface Report {
  readonly kind: "everwrite-bench";
  readonly version: 1;
  readonly command: string;
  readonly environment: Environment;
  readonly notes: readonly string[];
  readonly rows: readonly Row[];
  readonly micro: readonly MicroResult[];
  readonly scenes: readonly SceneResult[];
}

type Parts = Pick<Report, "rows" | "micro" | "scenes">;

export class Results {
  readonly #path: string | undefined;
  #report: Report;

  /** Throws if the file is not writable, so that the run fails before it starts. */
  constructor(path: string | undefined, head: Pick<Report, "command" | "environment" | "notes">) {
    this.#path = path;
    this.#report = {
      kind: "everwrite-bench",
      version: 1,
      ...head,
      rows: [],
      micro: [],
      scenes: [],
    };
    if (path === undefined) return;
    mkdirSync(dirname(path), { recursive: true });
    closeSync(openSync(path, "a"));
  }

  get report(): Report {
    return this.#report;
  }

  add({ rows = [], micro = [], scenes = [] }: Partial<Parts>): void {
    const { rows: earlier, micro: suites, scenes: played } = this.#report;
    this.#report = {
      ...this.#report,
      rows: [...earlier, ...rows],
      micro: [...suites, ...micro],
      scenes: [...played, ...scenes],
    };
    if (this.#path === undefined) return;
    writeFileSync(this.#path, `${JSON.stringify(this.#report, null, 2)}\n`);
  }
}

export function readReport(path: string): Report {
  const report = parse(path);
  if (report?.kind !== "everwrite-bench" || report.version !== 1 || report.rows === undefined) {
    throw new Error(`${path} is not a result file; create one with bench --json`);
  }
  // Older files lack `micro` and `scenes`.
  return { micro: [], scenes: [], ...report } as Report;
}

function parse(path: string): Partial<Report> | undefined {
  const text = readFileSync(path, "utf8");
  try {
    return JSON.parse(text) as Partial<Report>;
  } catch {
    return undefined;
  }
}
