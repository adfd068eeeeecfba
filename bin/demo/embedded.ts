/**
 * demo --embedded: imports, reads and scans the cities, then repeatedly kills a writer process and
 * verifies that every acknowledged write is recovered. Exits 0 only if every check passes.
 */
import { type Engine, openEngine, verifyEngine } from "../../native-free-engine/index.ts";
import type { Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { makeTempDirectory } from "../cli/files.ts";
import { createProgress, progressBar } from "../cli/progress.ts";
import { count, duration, plural, rate, size } from "../cli/units.ts";
import { BatchWriter } from "../data/batch-writer.ts";
import { type City, countCityMismatches, loadCities, parseRecordCount } from "./cities.ts";
import { countCorruptRecords, findLostRecords, writeAndKill } from "./crash.ts";
import { createDemoReporter, type DemoReporter } from "./reporter.ts";

const killCount = 3;
const measuredReadCount = 100_000;
const country = { name: "Iceland", code: "IS" };

export async function embeddedDemo(invocation: Invocation): Promise<number> {
  const records = parseRecordCount(invocation.options);
  const scratch = makeTempDirectory();
  invocation.onInterrupt(() => {
    scratch.remove();
    process.exit(exitCodes.interrupted);
  });
  const reporter = createDemoReporter(invocation.output);
  try {
    await reporter.info(
      "Everwrite, an embedded database in plain TypeScript: no server, no native add-on.",
    );
    const cities = await loadCities(records, reporter);
    {
      await using engine = await openEngine(scratch.path);
      await importCities(reporter, engine, cities);
      await readCities(reporter, engine, cities);
      await scanCountry(reporter, engine, cities);
    }
    await crashAndRecover(reporter, scratch.path, cities);
    await verifyAll(reporter, scratch.path);
    return await reporter.end();
  } finally {
    scratch.remove();
  }
}

async function crashAndRecover(reporter: DemoReporter, directory: string, cities: City[]) {
  const acknowledged: number[] = [];
  for (let kill = 1; kill <= killCount; kill++) {
    acknowledged.push(...(await crashOnce(reporter, directory, kill)));
  }
  await using engine = await openEngine(directory);
  const wrong = await countCityMismatches(engine, cities);
  const lost = await findLostRecords(engine, acknowledged);
  await reporter.check(wrong === 0, "compared", {
    pass: `all ${count(cities.length)} cities match, in order and byte for byte`,
    fail: `${plural(wrong, "city", "cities")} missing or changed`,
  });
  await reporter.check(lost.length === 0 && acknowledged.length > 0, "kept", {
    pass: `${count(acknowledged.length)} acknowledged writes survived ${killCount} kills`,
    fail: `${plural(lost.length, "acknowledged write")} lost: ${lost.slice(0, 5).join(", ")}`,
  });
}

async function importCities(reporter: DemoReporter, engine: Engine, cities: readonly City[]) {
  const done = { imported: 0 };
  const writer = new BatchWriter(engine, done);
  const progress = createProgress(reporter.output);
  const started = performance.now();
  for (const { key, value } of cities) {
    if (!writer.add({ type: "put", key, value })) continue;
    await writer.waitForCapacity();
    const fraction = done.imported / cities.length;
    progress.update(() => `  ${progressBar(fraction, 32)} ${count(done.imported)} cities`);
  }
  await writer.finish();
  progress.finish();
  const ms = performance.now() - started;
  await reporter.check(done.imported === cities.length, "imported", {
    pass: `${count(done.imported)} cities in ${duration(ms)}, ${rate(done.imported, ms)}`,
    fail: `only ${count(done.imported)} of ${count(cities.length)} cities`,
  });
}

/** Times random point reads and verifies the values. Verification is not timed. */
async function readCities(reporter: DemoReporter, engine: Engine, cities: readonly City[]) {
  let wrong = 0;
  let ms = 0;
  // A prime stride visits the cities in scattered order.
  let at = 0;
  for (let done = 0; done < measuredReadCount; done += 1000) {
    const batch = Array.from({ length: 1000 }, () => {
      at = (at + 70_001) % cities.length;
      return cities[at]!;
    });
    const started = performance.now();
    const values: (Uint8Array | undefined)[] = [];
    for (const { key } of batch) values.push(await engine.get(key));
    ms += performance.now() - started;
    for (const [i, value] of values.entries()) {
      if (value === undefined || Buffer.from(value).toString("utf8") !== batch[i]!.value)
        wrong += 1;
    }
  }
  await reporter.check(wrong === 0, "read", {
    pass: `${count(measuredReadCount)} scattered point reads, ${rate(measuredReadCount, ms)}`,
    fail: `${count(wrong)} of ${count(measuredReadCount)} reads returned a wrong value`,
  });
}

async function scanCountry(reporter: DemoReporter, engine: Engine, cities: readonly City[]) {
  const prefix = `city/${country.code}/`;
  const expected = cities.filter(({ key }) => key.startsWith(prefix)).map(({ key }) => key);
  expected.sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  const started = performance.now();
  const found: string[] = [];
  for await (const key of engine.keys({ gte: prefix, lt: `city/${country.code}0` })) {
    found.push(Buffer.from(key).toString("utf8"));
  }
  const ms = performance.now() - started;
  const names = found.slice(0, 3).map((key) => key.split("/")[2]);
  await reporter.check(found.join("\n") === expected.join("\n"), "scanned", {
    pass: `${found.length} towns of ${country.name} in ${ms.toFixed(1)} ms: ${names.join(", ")} …`,
    fail: `the scan of ${country.name} returned ${found.length} of ${expected.length} towns`,
  });
}

/** Kills one writer and verifies recovery. Returns the record numbers of the acknowledged puts. */
async function crashOnce(reporter: DemoReporter, directory: string, killNumber: number) {
  // Give each writer its own range of record numbers. Otherwise a record left by an earlier writer
  // could hide a lost write.
  const crash = await writeAndKill(directory, killNumber * 1_000_000);
  const started = performance.now();
  await using engine = await openEngine(directory);
  const openMs = performance.now() - started;
  const { entries, droppedBytes } = engine.stats().recovery;
  const lost = await findLostRecords(engine, crash.acknowledged);
  const wrong = await countCorruptRecords(engine);
  const torn = droppedBytes === 0 ? "" : `, ${size(droppedBytes)} of a torn write dropped`;
  const recoveryText = `reopened in ${duration(openMs)} (${count(entries)} replayed${torn})`;
  await reporter.check(
    crash.isKilled && lost.length === 0 && wrong === 0,
    `kill -9 #${killNumber}`,
    {
      pass: `${count(crash.acknowledged.length)} acknowledged sync puts; ${recoveryText}`,
      fail: crash.isKilled
        ? `${count(lost.length)} acknowledged writes lost, ${count(wrong)} records corrupt`
        : "the writer exited early or timed out",
    },
  );
  return crash.acknowledged;
}

async function verifyAll(reporter: DemoReporter, directory: string): Promise<void> {
  const started = performance.now();
  const report = await verifyEngine(directory);
  const ms = performance.now() - started;
  const files = `${plural(report.tables, "table")} and ${plural(report.logs, "log")}`;
  await reporter.check(report.ok, "verified", {
    pass: `all checksums of ${files} in ${duration(ms)}`,
    fail: report.problems.map(({ what }) => what).join("; "),
  });
}
