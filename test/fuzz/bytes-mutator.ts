/**
 * Structure-aware byte mutations: boundary values in numeric fields, splicing, sector swaps,
 * truncation and concatenation.
 */
import { writeU32, writeU64 } from "../../native-free-engine/base/bytes.ts";
import { mutate } from "../support/fuzz.ts";
import { pick } from "../support/random.ts";

/** Position and encoding of a number in a sample. */
export interface NumericField {
  readonly at: number;
  readonly end: number;
  readonly form: "varint" | "u32" | "u64";
}

export interface FuzzSample {
  readonly bytes: Uint8Array;
  readonly fields: readonly NumericField[];
}

const u32s = [0, 1, 2, 7, 8, 0x7f, 0x80, 0xff, 0xffff, 0x10000, 0x7fffffff, 0xffffffff];
const u64s = [0, 1, 0xffffffff, 2 ** 32, 2 ** 48, Number.MAX_SAFE_INTEGER];
const varints = [
  0,
  1,
  2,
  0x7f,
  0x80,
  0x3fff,
  0x4000,
  0xffff,
  0x10000,
  0x10001,
  2 ** 28 - 1,
  2 ** 28,
  2 ** 31 - 1,
  2 ** 31,
  2 ** 32 - 1,
  2 ** 32,
  2 ** 48 - 1,
  2 ** 48,
  Number.MAX_SAFE_INTEGER,
  Number.MAX_SAFE_INTEGER - 1,
  2 ** 53,
].map(encodeVarint);
/** Varints that are too long or out of range. */
const invalidVarints = [
  [0x80, 0x00],
  [0xff, 0x80, 0x00],
  [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01],
  [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f],
  [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x10],
];
const sectorSizes = [16, 64, 512];

export function mutateSample(random: () => number, samples: readonly FuzzSample[]): Uint8Array {
  const sample = pickSample(random, samples);
  switch (pick(random, 10)) {
    case 0:
      return sample.bytes.slice(0, pickOffset(random, sample));
    case 1:
      return concatParts(sample.bytes, pickSample(random, samples).bytes);
    case 2:
      return swapSectors(random, sample.bytes);
    case 3:
      return spliceSamples(random, sample, pickSample(random, samples));
    case 4:
    case 5:
      return mutate(random, sample.bytes);
    default:
      return mutateFields(random, sample);
  }
}

export function pickSample(random: () => number, samples: readonly FuzzSample[]): FuzzSample {
  const sample = samples[pick(random, samples.length)];
  if (sample === undefined) throw new Error("there are no samples");
  return sample;
}

export function concatParts(...parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/**
 * Mutates one to three numeric fields. Works from the last field to the first, because a varint
 * that changes length shifts the offsets of later fields.
 */
function mutateFields(random: () => number, { bytes, fields }: FuzzSample): Uint8Array {
  if (fields.length === 0) return mutate(random, bytes);
  const chosen = Array.from({ length: 1 + pick(random, 3) }, () => pick(random, fields.length));
  let changed = bytes;
  for (const index of [...new Set(chosen)].sort((a, b) => b - a)) {
    const field = fields[index];
    if (field === undefined) continue;
    if (field.form === "varint") changed = mutateVarint(random, changed, field);
    else {
      changed = changed.slice();
      if (field.form === "u32") writeU32(changed, field.at, u32s[pick(random, u32s.length)] ?? 0);
      else writeU64(changed, field.at, u64s[pick(random, u64s.length)] ?? 0);
    }
  }
  return changed;
}

function mutateVarint(
  random: () => number,
  bytes: Uint8Array,
  { at, end }: NumericField,
): Uint8Array {
  const old = bytes[at] ?? 0;
  const kind = pick(random, 8);
  const next =
    kind < 3 && old < 0x7f
      ? // Imitate counting errors: off by one, or doubled.
        [[old + 1], [Math.max(0, old - 1)], [Math.min(0x7f, 2 * old)]][kind]
      : kind === 7
        ? invalidVarints[pick(random, invalidVarints.length)]
        : varints[pick(random, varints.length)];
  return concatParts(bytes.subarray(0, at), Uint8Array.from(next ?? [0]), bytes.subarray(end));
}

function swapSectors(random: () => number, original: Uint8Array): Uint8Array {
  const size = sectorSizes[pick(random, sectorSizes.length)] ?? 16;
  const count = Math.floor(original.length / size);
  const bytes = original.slice();
  if (count < 2) return bytes.reverse();
  const a = size * pick(random, count);
  const b = size * pick(random, count);
  bytes.set(original.subarray(b, b + size), a);
  // Swap the two sectors in 70 % of cases. Otherwise only copy sector `b` over sector `a`, as a
  // misdirected write would.
  if (random() < 0.7) bytes.set(original.subarray(a, a + size), b);
  return bytes;
}

/** Replaces a range of `sample` with a range of `other`. */
function spliceSamples(random: () => number, sample: FuzzSample, other: FuzzSample): Uint8Array {
  const [a, b] = pickRange(random, sample);
  const [c, d] = pickRange(random, other);
  const { bytes } = sample;
  return concatParts(bytes.subarray(0, a), other.bytes.subarray(c, d), bytes.subarray(b));
}

function pickRange(random: () => number, sample: FuzzSample): readonly [number, number] {
  const ends = [pickOffset(random, sample), pickOffset(random, sample)];
  return [Math.min(...ends), Math.max(...ends)];
}

/** Returns the start of a field 80 % of the time, otherwise any offset. */
function pickOffset(random: () => number, { bytes, fields }: FuzzSample): number {
  const field = fields[pick(random, fields.length)];
  return field === undefined || random() < 0.2 ? pick(random, bytes.length + 1) : field.at;
}

function encodeVarint(value: number): number[] {
  const bytes: number[] = [];
  let rest = value;
  while (rest >= 0x80) {
    bytes.push((rest % 0x80) + 0x80);
    rest = Math.floor(rest / 0x80);
  }
  return [...bytes, rest];
}
