/**
 * Corrupts each byte of each database file in turn. Every read must return the correct result, or
 * an error that names the file and offset. There is one exception: after an unclean shutdown, the
 * end of the WAL is not known to be durable, so corruption there may silently drop the newest
 * writes.
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import {
  buildSample,
  filesOf,
  readWalRecords,
  type Sample,
  type SampleShape,
} from "../../support/corruption-samples.ts";
import { sized } from "../../support/test-size.ts";
import { type Corruption, checkCorruption } from "./corruption-checker.ts";

interface Sweep extends SampleShape {
  /**
   * For each file kind, the cases to test: whether to open the database read-only, and which bits
   * of the byte to flip.
   */
  readonly kinds: Readonly<Record<string, readonly FlipMode[]>>;
}

interface FlipMode {
  readonly readOnly: boolean | ((at: number) => boolean);
  readonly mask: (at: number) => number;
}

/**
 * Every `stride`th byte is corrupted. Short runs use a prime, so that the tested offsets cover
 * every alignment.
 */
const stride = sized({ short: 17, long: 1 });
const oneBit = (at: number) => 1 << (at % 8);
const allBits = () => 0xff;
const readOnlyOneBit = { readOnly: true, mask: oneBit };
const readOnlyAllBits = { readOnly: true, mask: allBits };
const writableAllBits = { readOnly: false, mask: allBits };
/**
 * Returns test modes that alternate by corrupted offset: the database opens read-only if `offset %
 * 2` equals `parity`, and writable otherwise. Running parities 0 and 1 tests each offset in both
 * modes.
 */
const alternatingModes = (parity: number): Sweep["kinds"] => {
  const modes = [
    { readOnly: (at: number) => at % 2 === parity, mask: parity === 0 ? oneBit : allBits },
  ];
  return { log: modes, manifest: modes, current: [readOnlyOneBit, writableAllBits] };
};

const sweeps: readonly Sweep[] = [
  {
    name: "closed",
    closes: true,
    syncs: "never",
    logs: true,
    kinds: { table: [readOnlyOneBit], ...alternatingModes(0) },
  },
  {
    name: "killed",
    closes: false,
    syncs: "often",
    logs: true,
    kinds: { table: [readOnlyAllBits], ...alternatingModes(1) },
  },
  {
    name: "closed, one sync",
    closes: true,
    syncs: "once",
    logs: true,
    kinds: { log: [writableAllBits] },
  },
  {
    name: "killed, no sync",
    closes: false,
    syncs: "never",
    logs: true,
    kinds: { log: [readOnlyOneBit] },
  },
  {
    name: "killed, one sync",
    closes: false,
    syncs: "once",
    logs: true,
    kinds: { log: [writableAllBits] },
  },
  {
    name: "flushed",
    closes: true,
    syncs: "never",
    logs: false,
    kinds: { manifest: [readOnlyOneBit] },
  },
  {
    name: "with blobs",
    closes: true,
    syncs: "never",
    logs: false,
    blobs: true,
    kinds: { blob: [readOnlyOneBit, writableAllBits], table: [readOnlyOneBit] },
  },
];

const { stackTraceLimit } = Error;

beforeAll(() => {
  // Disable stack traces for speed, because every detected bit flip throws an error.
  Error.stackTraceLimit = 0;
});

afterAll(() => {
  Error.stackTraceLimit = stackTraceLimit;
});

test("the closed and killed samples have identical tables, so both masks cover them", async () => {
  const tables = async (sweep: Sweep) => {
    const files = filesOf((await buildSample(sweep)).disk).filter(({ kind }) => kind === "table");
    return files.map(({ file, bytes }) => [file, Buffer.from(bytes).toString("hex")]);
  };
  const swept = sweeps.filter(({ kinds, blobs }) => kinds["table"] !== undefined && !blobs);
  const [closed = [], killed = []] = await Promise.all(swept.map(tables));
  expect(closed.length).toBeGreaterThan(2);
  expect(killed).toEqual(closed);
});

for (const sweep of sweeps) {
  for (const [kind, modes] of Object.entries(sweep.kinds)) {
    test(`a flipped byte in a ${kind} file never causes a wrong result (${sweep.name})`, async () => {
      const sample = await buildSample(sweep);
      const flipped = await flipAll(sample, kind, modes);
      expect(flipped.findings).toEqual([]);
      expect(flipped.flips).toBeGreaterThan(kind === "current" ? 40 : 1000 / stride);
    });
  }
}

async function flipAll(sample: Sample, kind: string, modes: readonly FlipMode[]) {
  const records = readWalRecords(sample.disk);
  const findings: string[] = [];
  let flips = 0;
  for (const { file, kind: found, bytes } of filesOf(sample.disk)) {
    if (found !== kind) continue;
    for (let at = 0; at < bytes.length; at += kind === "current" ? 1 : stride) {
      for (const { readOnly, mask } of modes) {
        const damage = flip(file, bytes, at, mask(at));
        const isReader = typeof readOnly === "function" ? readOnly(at) : readOnly;
        const violations = await checkCorruption(sample, records, damage, { readOnly: isReader });
        flips += 1;
        for (const violation of violations)
          findings.push(`${file} byte ${at} ^ ${mask(at)}: ${violation}`);
        if (findings.length > 20) return { findings, flips };
      }
    }
  }
  return { findings, flips };
}

function flip(file: string, original: Uint8Array, at: number, mask: number): Corruption {
  const bytes = original.slice();
  bytes[at] = (bytes[at] ?? 0) ^ mask;
  return { file, bytes, from: at, to: at + 1 };
}
