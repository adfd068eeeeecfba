/** `bench publish`: measures the headline tables, and writes them and their charts to the manual. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parseBenchArguments, UsageError } from "../lib/arguments.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchOutput } from "../lib/output.ts";
import { renderBenchChart } from "../report/chart.ts";
import { describeEnvironment } from "../report/environment.ts";
import { readReport } from "../report/report.ts";
import { replaceSection, toMarkdown } from "./tables.ts";

interface Headline {
  readonly name: string;
  /** The benchmark's arguments, as the lines of a shell command. */
  readonly lines: readonly string[];
  readonly chartFile?: string;
}

const headlines: readonly Headline[] = [
  {
    name: "cluster",
    lines: [
      "cluster speed --stores everwrite-sync,everwrite-consistent,etcd,redis-wait --n 50000 --callers 64",
      "--workloads write,putMany,read,getMany,atomic-2,atomic-10,insert --rounds 1 --warm-up 20 --seconds 30",
    ],
    chartFile: "cluster.svg",
  },
  {
    name: "engine",
    lines: [
      "engine --peers classic-level,lmdb,rocksdb --rounds 3 --pause 3 --seconds 1",
      "--workloads fillrandom,fillsync,readrandom,readseq,seekrandom",
    ],
    chartFile: "chart.svg",
  },
  {
    name: "large",
    lines: ["large --shapes 100b,4k --scale 25 --peers lmdb --cache 1024 --rounds 3 --pause 3"],
  },
];
const names = headlines.map(({ name }) => name);

const publishUsage = `\
bench publish [TABLE…]  measure the manual's headline tables (default: ${names.join(", ")})

--page FILE            the page to update; charts go beside it (default: docs/benchmarks.md)
--dir D                data directory (default: the system's temporary directory)
--peers-dir D          where to install other engines and client libraries`;

/** `runBench` runs another benchmark command, and returns its exit code. */
export async function runPublishSuite(
  argv: readonly string[],
  output: BenchOutput,
  runBench: (argv: readonly string[]) => Promise<number>,
): Promise<number> {
  const { values, positionals } = parseBenchArguments(argv, {
    page: { type: "string", default: "docs/benchmarks.md" },
    dir: { type: "string" },
    "peers-dir": { type: "string" },
    help: { type: "boolean", short: "h" },
  });
  const { page, help, ...directories } = values;
  if (help) {
    output.print(publishUsage);
    return 0;
  }
  const flags = Object.entries(directories).map(([flag, path]) => `--${flag}=${path}`);
  const selected = select(positionals, page);
  return withTempDirectory(tmpdir(), async (directory) => {
    for (const headline of selected) {
      const json = join(directory, `${headline.name}.json`);
      const words = headline.lines.flatMap((line) => line.split(" "));
      const exitCode = await runBench([...words, ...flags, "--json", json]);
      if (exitCode !== 0) return exitCode;
      write(headline, json, page);
      output.note(`updated the ${headline.name} table in ${page}`);
    }
    return 0;
  });
}

/** Also checks the page, because each table takes minutes. */
function select(given: readonly string[], page: string): Headline[] {
  const unknown = given.find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new UsageError(
      `bench publish: unknown table ${unknown}; choose from ${names.join(", ")}`,
    );
  if (!existsSync(page))
    throw new UsageError(`bench publish: ${page} does not exist; run in a checkout, or use --page`);
  const selected = headlines.filter(({ name }) => given.length === 0 || given.includes(name));
  for (const { name } of selected) replaceSection(readFileSync(page, "utf8"), name, "");
  return selected;
}

function write({ name, lines, chartFile }: Headline, json: string, page: string): void {
  const report = readReport(json);
  const text = [
    toMarkdown(report),
    "",
    "```sh",
    `# ${describeEnvironment(report.environment)}`,
    `npm run bench -- ${lines.join(" \\\n  ")}`,
    "```",
  ];
  writeFileSync(page, replaceSection(readFileSync(page, "utf8"), name, text.join("\n")));
  if (chartFile !== undefined)
    writeFileSync(join(dirname(page), chartFile), renderBenchChart(report));
}
