/**
 * The fuzz loop. A decoder must accept each mutated input or reject it with a documented error. The
 * CPU time limit is 500 ms, and the memory limit is 16 MiB plus four times the input size. An input
 * depends only on the seed and the input's index, so it can be replayed alone.
 */
import { getHeapStatistics } from "node:v8";
import { randomFrom } from "../support/random.ts";
import type { Watchdog } from "./watchdog.ts";

export interface FuzzCase {
  readonly bytes: number;
  /** Returns whether the decoder accepted the input. Throws if the decoder misbehaved. */
  check(): boolean | Promise<boolean>;
  describe(): string;
}

export type CaseGenerator = (random: () => number) => FuzzCase;

export interface FuzzTarget {
  readonly name: string;
  /** This target's relative share of all fuzz inputs. Faster decoders have higher weights. */
  readonly weight: number;
  /** An input is a whole simulated run, so the time and memory limits of a decoder do not apply. */
  readonly isCluster?: boolean;
  /** Builds the samples and loads lazy dependencies before timing starts. */
  prepare(): CaseGenerator | Promise<CaseGenerator>;
}

export interface FuzzOptions {
  readonly seed: number;
  readonly inputs: number;
  /** Index of the first input. */
  readonly from?: number | undefined;
  readonly watchdog?: Watchdog | undefined;
}

export interface FuzzStats {
  readonly inputs: number;
  readonly accepted: number;
  readonly slowestMs: number;
  /**
   * The largest memory growth that any input caused, after subtracting four times the size of that
   * input.
   */
  readonly grownBytesMax: number;
}

/**
 * Time limit for decoding one input. The slowest take under 100 ms before the JIT has compiled the
 * decoder, while a decoder with quadratic run time takes seconds.
 */
const inputMsMax = 500;
/** Memory growth allowed for any input, to cover fixed-size buffers and JIT compilation. */
const memoryAllowanceBytes = 16 << 20;

export async function fuzz(decoder: FuzzTarget, options: FuzzOptions): Promise<FuzzStats> {
  const generate = await decoder.prepare();
  const { stackTraceLimit } = Error;
  // Disable stack traces. Capturing them for rejected inputs would take a third of the run time.
  Error.stackTraceLimit = 0;
  try {
    return await runCases(decoder, generate, options);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

async function runCases(
  decoder: FuzzTarget,
  generate: CaseGenerator,
  options: FuzzOptions,
): Promise<FuzzStats> {
  const { seed, inputs, from = 0, watchdog } = options;
  let accepted = 0;
  let slowestMs = 0;
  let grownBytesMax = 0;
  for (let input = from; input < from + inputs; input++) {
    watchdog?.touch(input);
    const fuzzCase = generate(randomOf(seed, input));
    const before = memoryBytes();
    const cpuBefore = process.cpuUsage();
    const start = performance.now();
    try {
      if (await fuzzCase.check()) accepted += 1;
    } catch (error) {
      const cause = await rerunWithStack(fuzzCase, error);
      throw new Error(`${replayCommand(decoder, seed, input)}: ${formatInput(fuzzCase)}`, {
        cause,
      });
    }
    // Wall time includes waiting for a CPU, and CPU time includes the threads of GC and the JIT.
    const { user, system } = process.cpuUsage(cpuBefore);
    const ms = Math.min(performance.now() - start, (user + system) / 1000);
    const grown = memoryBytes() - before - 4 * fuzzCase.bytes;
    if (!decoder.isCluster && (ms > inputMsMax || grown > memoryAllowanceBytes)) {
      const cost = ms > inputMsMax ? `${ms.toFixed(0)} ms` : `${grown} bytes more than allowed`;
      throw new Error(
        `${replayCommand(decoder, seed, input)}: took ${cost}: ${formatInput(fuzzCase)}`,
      );
    }
    slowestMs = Math.max(slowestMs, ms);
    grownBytesMax = Math.max(grownBytesMax, grown);
  }
  return { inputs, accepted, slowestMs, grownBytesMax };
}

/** Reruns a failed case with stack traces enabled and returns its error. */
async function rerunWithStack(fuzzCase: FuzzCase, first: unknown): Promise<unknown> {
  Error.stackTraceLimit = 20;
  try {
    await fuzzCase.check();
    return first;
  } catch (error) {
    return error;
  }
}

function replayCommand({ name }: FuzzTarget, seed: number, input: number): string {
  return `npm run campaign -- fuzz --decoder ${name} --seed ${seed} --input ${input}`;
}

function memoryBytes(): number {
  const { used_heap_size, external_memory } = getHeapStatistics();
  return used_heap_size + external_memory;
}

function randomOf(seed: number, input: number): () => number {
  return randomFrom(Math.imul(input + 1, 0x85ebca6b) ^ Math.imul(seed + 1, 0xc2b2ae35));
}

function formatInput(fuzzCase: FuzzCase): string {
  const text = fuzzCase.describe();
  return text.length > 4000 ? `${text.slice(0, 4000)}… (${text.length} characters)` : text;
}
