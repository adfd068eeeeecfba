/**
 * `npm run campaign -- fuzz [--inputs N] [--seed S] [--decoder NAME…] [--input I]` divides N
 * mutated inputs among the named decoders (default: all). --input replays the input with index I.
 */
import { parseArgs } from "node:util";
import { decoders, inputCountOf } from "./decoders.ts";
import { type FuzzTarget, fuzz } from "./fuzzer.ts";
import { startWatchdog } from "./watchdog.ts";

const { values } = parseArgs({
  options: {
    inputs: { type: "string", default: "2000000" },
    seed: { type: "string", default: "1" },
    decoder: { type: "string", multiple: true },
    input: { type: "string" },
  },
});
const seed = Number(values.seed);
const totalInputs = Number(values.inputs);
const selected = decoders.filter(({ name }) => values.decoder?.includes(name) ?? true);
const print = (line: string): void => void process.stdout.write(`${line}\n`);

if (selected.length === 0 || !Number.isSafeInteger(seed) || !(totalInputs > 0)) {
  print(
    `bad --decoder, --seed or --inputs; decoders: ${decoders.map(({ name }) => name).join(", ")}`,
  );
  process.exitCode = 2;
}
let inputs = 0;
for (const decoder of selected) {
  if (process.exitCode !== undefined) break;
  inputs += await run(decoder);
}
if (process.exitCode === undefined) print(`fuzz: ${inputs} inputs, seed ${seed}: ok`);

async function run(decoder: FuzzTarget): Promise<number> {
  const share =
    values.decoder === undefined
      ? inputCountOf(decoder, totalInputs)
      : totalInputs / selected.length;
  const replayIndex = values.input === undefined ? undefined : Number(values.input);
  const watchdog = startWatchdog(
    `npm run campaign -- fuzz --decoder ${decoder.name} --seed ${seed}`,
  );
  const cpuBefore = process.cpuUsage();
  try {
    const options = {
      seed,
      inputs: replayIndex === undefined ? Math.ceil(share) : 1,
      from: replayIndex,
      watchdog,
    };
    const { accepted, slowestMs, grownBytesMax, ...stats } = await fuzz(decoder, options);
    const { user, system } = process.cpuUsage(cpuBefore);
    print(
      `${decoder.name.padEnd(18)} ${String(stats.inputs).padStart(9)} inputs, ` +
        `${((100 * accepted) / stats.inputs).toFixed(1).padStart(5)} % accepted, ` +
        `${((user + system) / stats.inputs).toFixed(1).padStart(7)} µs each, ` +
        `slowest ${slowestMs.toFixed(1)} ms, memory +${(grownBytesMax / 2 ** 20).toFixed(1)} MiB`,
    );
    return stats.inputs;
  } catch (error) {
    print(`FAILED ${error instanceof Error ? error.message : String(error)}`);
    const cause = error instanceof Error ? error.cause : undefined;
    print(cause instanceof Error ? `${cause.stack}` : String(cause ?? ""));
    process.exitCode = 1;
    return 0;
  } finally {
    await watchdog.close();
  }
}
