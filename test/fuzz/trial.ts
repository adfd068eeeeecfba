/**
 * The fuzz loop. A decoder must accept each mutated input or reject it with a documented error,
 * within 250 ms and with at most 16 MiB plus four times the input size in memory. An input depends
 * only on the seed and its index, so it can be replayed alone.
 */
import { getHeapStatistics } from "node:v8";
import { randomFrom } from "../support/random.ts";
import type { Watchdog } from "./watchdog.ts";

export interface Trial {
  readonly bytes: number;
  /** Returns whether the decoder accepted the input. Throws if the decoder misbehaved. */
  judge(): boolean | Promise<boolean>;
  show(): string;
}

export type Draw = (random: () => number) => Trial;

export interface Decoder {
  readonly name: string;
  /** Relative share of the inputs. Faster decoders get more. */
  readonly perMillion: number;
  /** Builds the samples and loads lazy dependencies before timing starts. */
  prepare(): Draw | Promise<Draw>;
}

export interface Work {
  readonly seed: number;
  readonly inputs: number;
  /** Index of the first input. */
  readonly from?: number | undefined;
  readonly watchdog?: Watchdog | undefined;
}

export interface Tally {
  readonly inputs: number;
  readonly taken: number;
  readonly slowestMs: number;
  /** Largest memory growth for one input, less four times the input size. */
  readonly grownBytesMax: number;
}

/** The slowest inputs take 10 ms on an idle machine. A quadratic decoder takes seconds. */
const msMax = 250;
/** Allowance for fixed-size buffers and JIT compilation. */
const constantBytes = 16 << 20;
const triesMax = 8;

export async function fuzz(decoder: Decoder, work: Work): Promise<Tally> {
  const draw = await decoder.prepare();
  const { stackTraceLimit } = Error;
  // Capturing stacks for rejected inputs would take a third of the run time.
  Error.stackTraceLimit = 0;
  try {
    return await tryAll(decoder, draw, work);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

async function tryAll(decoder: Decoder, draw: Draw, work: Work): Promise<Tally> {
  const { seed, inputs, from = 0, watchdog } = work;
  let taken = 0;
  let slowestMs = 0;
  let grownBytesMax = 0;
  for (let input = from; input < from + inputs; input++) {
    watchdog?.touch(input);
    const trial = draw(randomOf(seed, input));
    const before = memoryBytes();
    const began = performance.now();
    try {
      if (await trial.judge()) taken += 1;
    } catch (error) {
      const cause = await withStack(trial, error);
      throw new Error(`${repeat(decoder, seed, input)}: ${shortened(trial)}`, { cause });
    }
    let ms = performance.now() - began;
    let grown = memoryBytes() - before - 4 * trial.bytes;
    if (ms > msMax || grown > constantBytes) {
      ({ ms, grown } = await again(trial, { ms, grown }));
      const what = ms > msMax ? `${ms.toFixed(0)} ms` : `${grown} bytes more than allowed`;
      if (ms > msMax || grown > constantBytes) {
        throw new Error(`${repeat(decoder, seed, input)}: took ${what}: ${shortened(trial)}`);
      }
    }
    slowestMs = Math.max(slowestMs, ms);
    grownBytesMax = Math.max(grownBytesMax, grown);
  }
  return { inputs, taken, slowestMs, grownBytesMax };
}

/** Reruns a failed case with stack traces enabled and returns its error. */
async function withStack(trial: Trial, first: unknown): Promise<unknown> {
  Error.stackTraceLimit = 20;
  try {
    await trial.judge();
    return first;
  } catch (error) {
    return error;
  }
}

function repeat({ name }: Decoder, seed: number, input: number): string {
  return `npm run fuzz -- --decoder ${name} --seed ${seed} --input ${input}`;
}

/**
 * Reruns a case and returns its lowest CPU time and memory growth. This separates a slow decoder
 * from a busy machine or a JIT compilation.
 */
async function again(
  trial: Trial,
  first: { readonly ms: number; readonly grown: number },
): Promise<{ ms: number; grown: number }> {
  let { ms, grown } = first;
  for (let tries = 1; tries < triesMax && (ms > msMax || grown > constantBytes); tries++) {
    const before = memoryBytes();
    const began = process.cpuUsage();
    await trial.judge();
    const { user, system } = process.cpuUsage(began);
    ms = Math.min(ms, (user + system) / 1000);
    grown = Math.min(grown, memoryBytes() - before - 4 * trial.bytes);
  }
  return { ms, grown };
}

function memoryBytes(): number {
  const { used_heap_size, external_memory } = getHeapStatistics();
  return used_heap_size + external_memory;
}

function randomOf(seed: number, input: number): () => number {
  return randomFrom(Math.imul(input + 1, 0x85ebca6b) ^ Math.imul(seed + 1, 0xc2b2ae35));
}

function shortened(trial: Trial): string {
  const text = trial.show();
  return text.length > 4000 ? `${text.slice(0, 4000)}… (${text.length} characters)` : text;
}
