/** Repeats the simulator runs that once failed. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "vitest";
import { expectRunToPass } from "./expect-run.ts";
import { parseCorpusEntry } from "./reproduce.ts";

const corpus = join(import.meta.dirname, "corpus");
for (const file of readdirSync(corpus).sort()) {
  const { why, run } = parseCorpusEntry(readFileSync(join(corpus, file), "utf8"));
  test(`${file.replace(".json", "")}: ${why}`, () => expectRunToPass(run));
}
