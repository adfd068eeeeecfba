/** Tests the interleaved rounds that compare engines and stores. */
import { readdirSync } from "node:fs";
import { expect, test } from "vitest";
import { ratesTable } from "../../bench/report/table.ts";
import { compareEngines } from "../../bench/runner/rounds.ts";
import { scratch } from "../cli/run-kvctl.ts";

/** Runs two rounds of the workloads "write" and "read". */
async function compare(names: string[], start) {
  const [failures, footnotes]: string[][] = [[], []];
  const run = {
    directory: scratch(),
    step() {},
    note() {},
    fail: (problem) => failures.push(problem),
    footnote: (line) => footnotes.push(line),
  };
  const rows = ["write", "read"].map((workload) => ({ workload, callers: 1, n: 1, valueBytes: 1 }));
  const engines = names.map((name) => ({ name }));
  const results = await compareEngines({ title: "", engines, rows, rounds: 2, start }, run);
  expect(readdirSync(run.directory)).toEqual([]);
  return { table: ratesTable(results), failures, footnotes };
}

test("engines take turns, and each turn's cleanup runs before the next turn", async () => {
  const events: string[] = [];
  await compare(["a", "b"], async ({ name }, { round, cleanup }) => {
    events.push(`${name}${round}`);
    cleanup.defer(() => events.push("."));
    return async () => ({ rate: 1 });
  });
  expect(events.join("")).toBe("a1.b1.a2.b2.");
});

test("one failed round invalidates only its row, and an unsupported row shows a dash", async () => {
  const { table, failures, footnotes } = await compare(
    ["everwrite-sync", "etcd"],
    async ({ name }, { round }) =>
      async ({ workload }) => {
        if (name === "etcd" && workload === "read") return undefined;
        if (name === "etcd" && round === 2) throw new Error("no leader");
        return { rate: 100 * round };
      },
  );
  expect(table).toMatch(/^write +150 \(100–200\) +failed\nread +150 \(100–200\) +—$/m);
  expect({ failures, footnotes }).toEqual({ failures: [], footnotes: ["etcd: no leader"] });
});

test("a failed start of Everwrite fails each row and the run", async () => {
  const { table, failures } = await compare(["everwrite"], () => Promise.reject(new Error("full")));
  expect(table).toMatch(/^write +failed\nread +failed$/m);
  expect(failures).toContain("everwrite: full");
});
