/** Damages the files of a closed database, and sorts keys by how they read afterwards. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { openLocalEngine } from "../../native-free-engine/open-local.ts";
import type { Bucket } from "../../src/index.ts";

/** Returns the file's new content, or undefined to delete it. */
export type Damage = (bytes: Buffer) => Buffer | undefined;

/** Flips one bit at a fraction of the file, or at a negative offset from its end. */
export function flipBit(at: number): Damage {
  return (bytes) => {
    bytes[at < 0 ? bytes.length + at : Math.floor(at * bytes.length)]! ^= 1;
    return bytes;
  };
}

export function zeroSectors(fraction: number): Damage {
  return (bytes) => {
    const from = Math.floor((fraction * bytes.length) / 4096) * 4096;
    return bytes.fill(0, from, Math.min(bytes.length, from + 8192));
  };
}

export const deleteFile: Damage = () => undefined;

/** Damages the file with the highest number among those that match, and returns its name. */
export function damageNewest(directory: string, pattern: RegExp, damage: Damage): string {
  const name = readdirSync(directory)
    .filter((one) => pattern.test(one))
    .sort()
    .at(-1)!;
  const bytes = damage(readFileSync(join(directory, name)));
  if (bytes === undefined) rmSync(join(directory, name));
  else writeFileSync(join(directory, name), bytes);
  return name;
}

/** Moves the WAL into a table, and with `compact` merges all tables. */
export async function writeTables(directory: string, step: "flush" | "compact"): Promise<void> {
  const engine = await openLocalEngine(directory, { workers: false, compression: "none" });
  await engine[step]().finally(() => engine.close());
}

/** Reads each key as text. A key counts as `wrong` unless it has the expected value or is absent. */
export async function sortKeys(
  bucket: Pick<Bucket, "get">,
  expected: ReadonlyMap<string, string | undefined>,
): Promise<Record<"intact" | "damaged" | "absent" | "wrong", string[]>> {
  const sorted = { intact: [], damaged: [], absent: [], wrong: [] } as Awaited<
    ReturnType<typeof sortKeys>
  >;
  const read = async ([key, value]: [string, string | undefined]): Promise<void> => {
    try {
      const found = (await bucket.get(key, { valueEncoding: "utf8" })).value;
      if (found === value) sorted.intact.push(key);
      else (found === undefined ? sorted.absent : sorted.wrong).push(key);
    } catch (error) {
      if ((error as { code?: string }).code !== "CORRUPTION") throw error;
      sorted.damaged.push(key);
    }
  };
  await Promise.all([...expected].map(read));
  for (const keys of Object.values(sorted)) keys.sort();
  return sorted;
}
