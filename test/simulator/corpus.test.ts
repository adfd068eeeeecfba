/**
 * Replays the simulator runs saved in corpus/. The `why` field of each file explains what the run
 * tests.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { parseCorpusEntry, reproCommand } from "./reproduce.ts";
import { runSeed } from "./run.ts";

const corpus = fileURLToPath(new URL("corpus", import.meta.url));

for (const file of readdirSync(corpus).sort()) {
  const { why, run } = parseCorpusEntry(readFileSync(join(corpus, file), "utf8"));
  test(`${file.replace(".json", "")}: ${why}`, { timeout: 300_000 }, async () => {
    const { violations, report } = await runSeed(run);
    expect(violations, `${reproCommand(run)}\n${report}`).toEqual([]);
  });
}
